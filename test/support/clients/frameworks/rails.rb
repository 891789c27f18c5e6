# Runs a step of shop_rails.rb in the executor of a Rails application, as a job does, so that the query cache is on.
# Usage: ruby rails.rb PROGRAM order KEY BODY | recover | consume HEX... | requeued | credit SQL | break SQL
#                              | deliver OFFSET ID KEY SOURCE HEX | ask

require 'logger'
require 'rails'
require 'active_record/railtie'

ENV['DATABASE_URL'] = "postgresql:///#{ENV.fetch('PGDATABASE')}"

class Shop < Rails::Application
  config.eager_load = false
  config.secret_key_base = 'test'
  config.logger = Logger.new($stderr)
  config.log_level = :warn
end
Shop.initialize!

program, step, *arguments = ARGV
load program

Rails.application.executor.wrap do
  abort 'the query cache is off' unless Idem.connection.query_cache_enabled

  case step
  when 'order'
    puts Orders.place(42, *arguments).values_at(:status, :body).join(' ')
  when 'recover'
    provider = PG.connect
    PaymentRecovery.new(lambda do |key, amount, _deadline|
      provider.exec_params('SELECT bank($1, $2)', [key, amount]).getvalue(0, 0) or raise Timeout::Error
    rescue PG::Error => e
      abort e.message
    end).run
  when 'consume'
    arguments.each_with_index do |hex, offset|
      message = { topic: 't', kafka_partition: 0, kafka_offset: offset, event_id: "e-#{hex}", key: nil,
                  value: [hex].pack('H*'), headers: ['a', "\0", 'b', nil] }
      nil while WalletConsumer.new.consume(message)
    end
  when 'deliver'
    offset, id, key, source, hex = arguments
    message = { topic: 't', kafka_partition: 0, kafka_offset: offset.to_i, event_id: id, key: key,
                value: [hex].pack('H*'), headers: ['ce_source', source] }
    nil while WalletConsumer.new.consume(message)
  when 'ask'
    print WalletConsumer.new.may_run? ? 'run' : 'wait'
  when 'credit'
    Idem.transaction do
      Wallet.find(7)
      Idem.row(*arguments)
      Wallet.find(7).then { _1.update!(balance: _1.balance + 1) }
    end
  when 'break'
    recovery = -> { PaymentRecovery.new(proc { 'DECLINED' }).run }
    [-> { Idem.row(*arguments) }, recovery, recovery].each do |action|
      action.call
    rescue StandardError => e
      warn e.message
    end
  when 'requeued'
    WalletConsumer.new.apply_requeued
  end
end
