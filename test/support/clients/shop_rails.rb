# A request, recovery and a consumer with Rails, following docs/other-languages.md.  The tables are in
# frameworks/schema.sql.
#
# Call these methods outside any transaction.  Work that you add must neither commit nor raise ActiveRecord::Rollback,
# which Rails swallows.

class Order < ActiveRecord::Base; end
class Payment < ActiveRecord::Base; end
class Wallet < ActiveRecord::Base; end

module Idem
  class UncertainCommit < StandardError; end

  def self.connection = ActiveRecord::Base.connection

  # Returns the first row or nil, with bytea and jsonb decoded.  Never use select_all, select_one or select_value here:
  # in a request or a job, the query cache would answer a repeated statement without running it.
  def self.row(sql, *binds)
    result = connection.exec_query(sql, 'idem', binds)
    connection.clear_query_cache # or a model could read a row as it was before this statement
    return if result.empty?

    result.columns.zip(result.columns.one? ? result.cast_values : result.cast_values.first).to_h.symbolize_keys
  end

  # A plain string would be read as an escaped bytea, and lose backslashes.
  def self.bytes(string) = string && ActiveModel::Type::Binary::Data.new(string)

  def self.bytes_array(strings) = PG::TextEncoder::Array.new.encode(strings.to_a.map { _1 && "\\x#{_1.unpack1('H*')}" })

  def self.transaction
    connection.verify!
    driver = connection.raw_connection
    uncertain = false
    previous = driver.set_notice_receiver do |notice|
      Rails.logger.warn(notice.error_message)
      uncertain ||= notice.error_field(PG::PG_DIAG_SOURCE_FUNCTION) == 'SyncRepWaitForLSN'
    end
    result = connection.transaction do
      # This last statement also fails if the block has rescued a database error.
      yield.tap { row('SET LOCAL client_min_messages = warning') }
    end
    raise UncertainCommit, 'a failover may lose this commit' if uncertain

    result
  rescue ActiveRecord::StatementInvalid => e
    connection.disconnect! if e.cause.is_a?(PG::ReadOnlySqlTransaction) # a new one may reach the primary
    raise
  ensure
    driver.set_notice_receiver(&previous) if driver && !driver.finished?
  end

  def self.error_field(error, field) = error.cause.try(:result)&.error_field(field)

  # Classifies an error as in docs/packages.md, except that a lost connection is always transient.  Add the exceptions
  # of your own libraries.
  def self.kind(error)
    case error_field(error, PG::PG_DIAG_SQLSTATE) || error
    when /^(40001|40P01|55P03|25006|57P|08|53|58)/, UncertainCommit then :transient
    when ActiveRecord::ConnectionNotEstablished, ActiveRecord::StatementInvalid, PG::Error then :transient # no SQLSTATE
    when /^(57014|25P03|25P04|26000)/, ActiveRecord::PreparedStatementCacheExpired then :ambiguous
    when /^(55000|28|3D|3F|42|XX)/, NameError then :configuration
    when /^(ID006|ID009|22)/, ArgumentError then :malformed
    else :other
    end
  end

  def self.retryable?(error) = kind(error).in?(%i[transient ambiguous])
end

module Orders
  # Returns the status, headers and body to send.
  def self.place(customer, key, body)
    return Idem.row("SELECT * FROM idem_http_problem('idempotency_key_missing')") unless key

    Idem.transaction do
      claim = Idem.row("SELECT * FROM idem_try_insert($1, $2, idem_hash($3::bytea), 'order')",
                       customer, key, Idem.bytes(body))
      next claim unless claim[:run]

      order = Order.create!(id: claim[:resource_id], details: JSON.parse(body))
      json = { order: order.id }.to_json
      Idem.row("SELECT outbox_emit('shop.orders', $1, 'order-placed', $2::jsonb)", order.id, json)
      Idem.row('SELECT * FROM idem_complete($1, $2, $3, 201, $4::jsonb)', customer, key, claim[:attempt], json)
    end
  rescue StandardError => e
    invalid = Idem.error_field(e, PG::PG_DIAG_COLUMN_NAME).in?(%w[idempotency_key body]) &&
              Idem.error_field(e, PG::PG_DIAG_TABLE_NAME).nil?
    raise unless invalid || Idem.retryable?(e)

    { status: invalid ? 400 : 503, headers: [], body: '' }
  end
end

# Run this every minute.  The provider must deduplicate by the call key for a day.  It gets that key, the amount and a
# deadline, and returns 'AUTHORIZED' or 'DECLINED'.  It raises an exception if it has no definite answer by then.
class PaymentRecovery
  def initialize(provider)
    @provider = provider
    @rolled_back = 0
  end

  def run
    return if Idem.transaction { Idem.row('SELECT idem_copy_reason() AS reason') }[:reason]

    while (claim = next_claim)
      finish(claim) if claim[:run]
    end
  end

  private

  def owner(claim) = claim.values_at(:principal_id, :idempotency_key, :attempt)

  def next_claim
    claim = nil
    Idem.transaction do
      claim = skipping_rolled_back { Idem.row("SELECT * FROM idem_claim_stale('payment')") }
      next unless claim

      if claim[:run]
        claim.merge!(Idem.row("SELECT idem_before_call($1, $2, $3, '30 s', '1 day') AS call_deadline", *owner(claim)))
      else
        Payment.update(claim[:resource_id], state: 'UNKNOWN')
      end
      claim
    end
  rescue StandardError => e
    raise unless claim

    Rails.logger.error("payment #{claim[:resource_id]}: #{e.message}")
    @rolled_back += 1
    retry
  end

  # A record whose claim was rolled back is the oldest again, so a second connection locks those.
  def skipping_rolled_back
    return yield if @rolled_back.zero?

    other = ActiveRecord::Base.connection_pool.checkout
    claim = nil
    other.transaction do
      other.exec_query("SELECT FROM idem_claim_stale('payment', $1)", 'idem', [@rolled_back])
      claim = yield
      raise ActiveRecord::Rollback
    end
    claim
  ensure
    other&.close
  end

  def finish(claim)
    Idem.transaction { Idem.row('SELECT 1 FROM idem_confirm($1, $2, $3)', *owner(claim)) }
    state = ask_provider(claim) if claim[:call_deadline].future?
    retrying { Idem.transaction { store(claim, state) } }
  rescue StandardError => e
    Rails.logger.error("payment #{claim[:resource_id]}: #{e.message}")
  end

  def call_key(claim)
    claim[:context]['call_key'] || claim[:resource_id]
  end

  def ask_provider(claim)
    @provider.call(call_key(claim), claim[:context]['amount'], claim[:call_deadline])
  rescue StandardError => e
    Rails.logger.error("no answer for #{claim[:resource_id]}: #{e.class}")
    nil
  end

  def store(claim, state)
    return Idem.row("SELECT idem_defer($1, $2, $3, 'no answer', '5 min')", *owner(claim)) unless state

    json = { state: state }.to_json
    status = state == 'AUTHORIZED' ? 201 : 402
    Idem.row('SELECT * FROM idem_complete($1, $2, $3, $4, $5::jsonb)', *owner(claim), status, json)
    Payment.update(claim[:resource_id], state: state)
    event = { call_id: Digest::SHA256.hexdigest(call_key(claim)), state: state }.to_json
    Idem.row("SELECT outbox_emit('shop.payments', $1, 'payment-settled', $2::jsonb)", claim[:resource_id], event)
  end

  # Only this process knows the provider's answer, so it keeps trying to store it.
  def retrying(deadline = 1.minute.from_now)
    yield
  rescue StandardError => e
    raise unless Idem.retryable?(e) && deadline.future?

    sleep rand
    retry
  end
end

# A message has the columns of inbox_take, with its headers as [name, value, name, value, ...].  Transient and
# configuration errors are raised: leave the offset uncommitted, and retry or exit according to Idem.kind.
class WalletConsumer
  MAX_ATTEMPTS = { malformed: 1, ambiguous: 20, other: 5 }.freeze

  # Join the consumer group only once this is true.  A consumer in a copy would take the original's events.
  def may_run? = Idem.transaction { Idem.row('SELECT inbox_copy_reason() AS reason') }[:reason].nil?

  # Returns nil if you may commit the offset, or else the seconds after which to try this message again.
  def consume(message)
    Idem.transaction { hold(message) if apply(message) == 'hold' }
    nil
  rescue StandardError => e
    count_failure(message, e)
  end

  # Run this every few seconds.
  def apply_requeued
    loop do
      letter = nil
      Idem.transaction do
        letter = Idem.row("SELECT * FROM inbox_take('wallet')")
        apply(letter.merge(key: nil)) if letter # or it would be held again
      end
      break unless letter
    rescue StandardError => e
      raise unless letter

      count_failure(letter, e)
    end
  end

  private

  def position(message) = message.values_at(:topic, :kafka_partition, :kafka_offset)

  def content(message)
    [*message.values_at(:event_id, :key, :value).map { Idem.bytes(_1) }, Idem.bytes_array(message[:headers])]
  end

  # Returns the inbox's answer: new, duplicate or hold.
  def apply(message)
    source = message[:headers].to_a.each_slice(2).to_h['ce_source']
    binds = [Idem.bytes(message[:event_id]), message[:topic], Idem.bytes(message[:key]), Idem.bytes(source)]
    answer = Idem.row(<<~SQL, *binds)[:answer]
      SELECT unnest(inbox_apply_ordered('wallet', ARRAY[$1::bytea], ARRAY[$2], ARRAY[$3::bytea], ARRAY[$4::bytea]))
        AS answer
    SQL
    credit(message) if answer == 'new'
    answer
  end

  def hold(message)
    Idem.row("SELECT 1 FROM inbox_hold('wallet', $1, $2, $3, $4::bytea, $5::bytea, $6::bytea, $7::bytea[])",
             *position(message), *content(message))
  end

  def credit(message)
    raise ArgumentError, 'expected two 32-bit integers' unless message[:value]&.bytesize == 8

    wallet, points = message[:value].unpack('NN')
    Wallet.find(wallet).increment!(:balance, points)
  end

  def count_failure(message, error)
    max_attempts = MAX_ATTEMPTS.fetch(Idem.kind(error)) { raise error }
    text = "#{error.class}: #{error.message.dump}" # escapes NUL and invalid UTF-8
    failure = Idem.transaction do
      Idem.row(<<~SQL, *position(message), text, *content(message), max_attempts)
        SELECT dead, extract(epoch FROM retry_after)::float8 AS seconds
        FROM inbox_fail('wallet', $1, $2, $3, $4, $5::bytea, $6::bytea, $7::bytea, $8::bytea[], $9)
      SQL
    end
    failure[:seconds] unless failure[:dead]
  end
end
