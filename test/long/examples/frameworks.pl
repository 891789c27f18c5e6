# The advice of docs/other-languages.md for Rails, PDO, Laravel, MyBatis, postgres.js and JDBC's batches, in both forms,
# and what goes wrong without it.
#
# needs: rails php jdbc mybatis node
# forms: both

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Shop;
use Idem::Wait;

my $clients = 'test/support/clients/frameworks';
my @rails = ('ruby', "$clients/rails.rb", 'test/support/clients/shop_rails.rb');
my @pdo = ('php', "$clients/pdo.php", 'test/support/clients/shop_pdo.php');
my ($jars) = run_command([ 'bash', '-c', '. test/lib.sh && mybatis_jars' ]);
my @java = ('java', '-cp', join ':', '/usr/share/java/postgresql.jar', glob "$jars/mybatis-[0-9]*.jar");
my $folder = PostgreSQL::Test::Utils::tempdir;
my $credit = unpack 'H*', pack 'NN', 7, 200;
my $backslashes = unpack 'H*', 'a\\\\b';
my @stale_cache = ('connection.clear_query_cache' => '');
my $node;

my $fixtures = <<'EOF_SQL';
-- The provider is silent for an amount of 1, and ends a loop that would be endless.
CREATE TABLE calls (n serial CHECK (n <= 10), call_key text, amount integer);
CREATE FUNCTION bank(text, integer) RETURNS text LANGUAGE sql
	AS $$ INSERT INTO calls VALUES (DEFAULT, $1, $2) RETURNING ('{NULL,AUTHORIZED,DECLINED}'::text[])[amount] $$;

-- As a trigger, this cuts the connection the first time that it runs.
CREATE SEQUENCE cuts;
CREATE FUNCTION cut() RETURNS trigger LANGUAGE plpgsql
	AS $$ BEGIN PERFORM pg_terminate_backend(pg_backend_pid()) WHERE nextval('cuts') = 1; RETURN NEW; END $$;

CREATE TABLE due AS SELECT generate_series(200, 1, -1) AS id;
CREATE ROLE shop_app LOGIN;
GRANT ALL ON ALL TABLES IN SCHEMA public TO shop_app;
GRANT ALL ON ALL SEQUENCES IN SCHEMA public TO shop_app;
SELECT idem.grant_rights(kind, 'shop_app') FROM unnest('{application,consumer}'::text[]) AS kind;
EOF_SQL

sub value
{
	my ($sql) = @_;

	return $node->value($sql, 'shop');
}

sub new_shop
{
	$node->leave('shop');
	$node->safe_psql('template1', 'DROP DATABASE IF EXISTS shop (FORCE); CREATE DATABASE shop TEMPLATE empty_shop');
	return;
}

# Returns all that a program has printed.
sub client
{
	my @command = @_;

	IPC::Run::run([ 'env', environment($node), @command ], '>&', \my $said);
	note $said;
	return $said;
}

# The command for a copy of the program, in which each key of %mistakes is replaced by its value.
sub mistaken
{
	my ($command, %mistakes) = @_;
	my $text = slurp_file($command->[2]);

	$text =~ s/\Q$_/$mistakes{$_}/g or die "the program has no $_" foreach sort keys %mistakes;
	unlink "$folder/mistaken";
	append_to_file("$folder/mistaken", $text);
	return (@$command[ 0, 1 ], "$folder/mistaken");
}

sub schedule_payments
{
	value(qq{INSERT INTO payments SELECT resource_id, 'PENDING'
		FROM idem_schedule(42, $_, 'payment', '{"amount": $_, "call_key": "c$_"}')}) foreach 1 .. 3;
	return;
}

sub calls { return value(q{SELECT string_agg(call_key, ' ' ORDER BY n) FROM calls}) }

sub letters { return value(q{SELECT state, encode(value, 'hex') FROM idem.dead_letter ORDER BY kafka_offset}) }

sub requeue { return value(q{INSERT INTO wallets VALUES (7, 0); SELECT inbox_requeue('wallet', reason => 'fixed')}) }

sub request
{
	my @program = @_;
	my $body = '{"item": "th\u00e9 \\\\"}';

	value('CREATE TRIGGER cut BEFORE INSERT ON orders EXECUTE FUNCTION cut()');
	my @responses = map { client(@program, 'order', 'k', $body) } 1 .. 3;
	my $id = value("SELECT id FROM orders WHERE details = '$body'");
	is_deeply(\@responses, [ "503 \n", (qq{201 {"order": "$id"}\n}) x 2 ], 'a lost connection, the order, its replay');
	is(client(@program, 'order', 'a,b', $body), "400 \n", 'a bad key');
	is(client(@program, 'order', 'k2', '{'), "400 \n", 'a bad body');
	is(value(q{SELECT payload ->> 'order' FROM idem.outbox}), $id, 'one order has one event');
	return;
}

sub recovery
{
	my @program = @_;

	# The two oldest calls can't be repeated, and the claim of the first is rolled back each time.
	value(qq{INSERT INTO payments SELECT resource_id, '$_'
		FROM idem_try_insert(42, '$_', sha256(''), 'payment', call_timeout => '1 s')}) foreach qw(STUCK PENDING);
	value(q{UPDATE idem.idempotency SET lease_expires_at = lease_expires_at - interval '1 h',
		call_started_at = call_started_at - interval '1 h', call_deadline = call_deadline - interval '1 h'});
	my $stuck = value(q{SELECT id FROM payments WHERE state = 'STUCK'});
	value(qq{ALTER TABLE payments ADD CHECK (id <> '$stuck') NOT VALID;
		CREATE TRIGGER cut BEFORE UPDATE ON payments FOR ROW WHEN (NEW.state = 'AUTHORIZED') EXECUTE FUNCTION cut()});
	schedule_payments();

	is_deeply([ client(@program, 'recover') =~ /payment (\S+):/g ], [$stuck], 'only the failed claim is logged');
	is(calls(), 'c1 c2 c3', 'each call is made once');
	is(value(q{SELECT string_agg(payments.state, ' ' ORDER BY idempotency_key)
			FROM payments JOIN idem.idempotency ON id = resource_id}),
		'PENDING AUTHORIZED DECLINED UNKNOWN STUCK', 'the answers are stored, also after a lost connection');
	is(value(q{SELECT idempotency_key FROM idem.idempotency WHERE unknown_reason LIKE '%no answer%'}),
		1, 'the call without an answer is deferred');
	return;
}

sub reconnection
{
	my @program = @_;

	foreach my $fault ('SELECT pg_terminate_backend(pg_backend_pid())', 'SET default_transaction_read_only = on')
	{
		new_shop();
		schedule_payments();
		client(@program, 'break', $fault);
		is(value('SELECT DISTINCT state FROM payments'), 'DECLINED', "recovery goes on after $fault");
	}
	return;
}

sub consumer
{
	my @program = @_;

	is(client(@program, 'consume', $credit, $backslashes), '', 'two messages are consumed');
	is(letters(), "dead|$credit\ndead|$backslashes", 'their dead letters have all bytes');
	requeue();
	is(client(@program, 'requeued') . client(@program, 'consume', $credit), '', 'they are requeued, and one is resent');
	like(letters(), qr/^applied\|\w*\ndead\|$backslashes$/, 'only the malformed one fails again');
	is(value(q{SELECT key IS NULL AND headers = ARRAY['a', '\x00', 'b', NULL]::bytea[]
		FROM idem.dead_letter WHERE state = 'dead'}), 't', 'it keeps its key and headers');
	is(value('SELECT balance FROM wallets'), 200, 'the other has one effect');
	return;
}

# The first credit fails, since its wallet is missing.  The second is for another wallet, but has the same key.
sub order_and_sources
{
	my @program = @_;
	my $other = unpack 'H*', pack 'NN', 8, 1;
	my $balances = q{SELECT string_agg(balance::text, ' ' ORDER BY id) FROM wallets};
	my $causes = q{SELECT string_agg(cause, ' ' ORDER BY kafka_offset) FROM idem.open_letters};

	value('INSERT INTO wallets VALUES (8, 0)');
	client(@program, 'deliver', @$_) foreach [ 0, 1, 'a', '/shop', $credit ], [ 1, 2, 'a', '/shop', $other ];
	like(value($balances) . ' ' . value($causes), qr/^0 \S+ held$/, 'a message waits behind a letter of its key');
	requeue();
	client(@program, 'requeued');
	is(value($balances), '200 1', 'and follows it');

	client(@program, 'deliver', @$_) foreach [ 2, 2, 'a', '/shop', $other ], [ 3, 2, 'b', '/till', $other ];
	is(value($balances) . ' ' . value(q{SELECT kafka_offset, attempts FROM idem.open_letters}), '200 1 3|1',
		'a repeat is skipped, and the same id of another source is a dead letter at once');
	value(q{SELECT inbox_requeue('wallet', reason => 'another event')});
	client(@program, 'requeued');
	is(value($balances), '200 2', 'which a requeue applies');

	is(client(@program, 'ask'), 'run', 'the consumer may run in the original');
	$node->leave('shop');
	$node->safe_psql('template1', 'ALTER DATABASE shop RENAME TO original; CREATE DATABASE shop TEMPLATE original');
	is(client(@program, 'ask'), 'wait', 'but not in its clone');
	return $node->safe_psql('template1', 'DROP DATABASE original (FORCE)');
}

sub cancelled_commit
{
	$node->set(synchronous_standby_names => 'absent');
	$node->restart;

	my $client = IPC::Run::start([ 'env', environment($node), @rails, qw(order k {}) ], '>&', \my $said);
	wait_until('the wait for the standby is cancelled',
		sub { return value(q{SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'}) });
	$client->finish;
	like($said, qr/canceling wait.*^503 $/ms, 'the warning is logged, and the client is told to retry');
	is(value('SELECT count(*) FROM orders'), 1, 'although the primary has the order');
	$node->reset('synchronous_standby_names');
	return;
}

sub rails_mistakes
{
	schedule_payments();
	client(mistaken(\@rails, @stale_cache, exec_query => 'select_all'), 'recover');
	is(calls(), join(' ', ('c1') x 10), 'with select_all, recovery repeats one call and never makes the others');
	client(mistaken(\@rails, 'ActiveModel::Type::Binary::Data' => 'String'), 'consume', $backslashes);
	is(letters(), 'dead|615c62', 'a plain string loses a backslash');
	like(client(mistaken(\@rails, 'cast_values.first' => 'rows.first'), qw(order k {})),
		qr/^201 \\x7b/, 'without cast_values, the body is in hex');

	my @credit = ('credit', 'UPDATE wallets SET balance = balance + 50');
	value('INSERT INTO wallets VALUES (7, 0)');
	client(mistaken(\@rails, @stale_cache), @credit);
	is(value('SELECT balance FROM wallets'), 1, 'without clear_query_cache, a model overwrites an update');
	client(@rails, @credit);
	is(value('SELECT balance FROM wallets'), 52, 'with it, both count');
	return;
}

sub pdo_mistakes
{
	my @cast = ("decode(?, 'hex')" => '?::bytea', 'hex($message' => '($message');

	client(mistaken(\@pdo, @cast), 'consume', $credit, $backslashes);
	is(letters(), "dead|\ndead|615c62", 'with a cast, bytes end at a zero and lose a backslash');

	new_shop();
	client(@pdo, 'consume', $credit);
	requeue();
	client(mistaken(\@pdo, stream_get_contents => 'strval', 'while ($letter)' => 'while (false)'), 'requeued');
	is(value(q{SELECT balance FROM wallets, idem.dead_letter WHERE error LIKE '%22023%Resource id #%'}),
		0, 'the inbox refuses an unread stream as an id');
	return;
}

sub laravel
{
	my $standby = Idem::Cluster->new($node->name . '_standby');

	$node->backup('backup');
	$standby->init_from_backup($node, 'backup', has_streaming => 1);
	$standby->append_conf('postgresql.conf', "listen_addresses = '127.0.0.1'\nrecovery_min_apply_delay = '1d'");
	$standby->start;

	my @program = ('php', "$clients/laravel.php", $standby->port);
	like(client(@program, 'select'), qr/ID001.*HINT:[^\n]*primary/s, 'select sends idem_confirm to the standby');
	is(client(@program, 'selectFromWriteConnection'), '00ff', 'selectFromWriteConnection does not');
	is(value(q{SELECT idempotency_key FROM idem.idempotency WHERE state = 'COMPLETED'}),
		'selectFromWriteConnection', 'only that call is completed');
	$standby->stop;
	return;
}

sub url { return 'jdbc:postgresql://127.0.0.1:' . $node->port . '/shop?user=shop_app' }

sub mybatis
{
	my %effects = (advised => 1, 'without affectData' => 0, 'without flushCache' => 2);

	is(client(@java, "$clients/Mappers.java", url()), '', 'no error');
	is(value("SELECT count(*) FROM idem.outbox WHERE event_type = '$_'"), $effects{$_}, "effects $_: $effects{$_}")
	  foreach sort keys %effects;
	return;
}

sub jdbc_batch
{
	my $keys = q{SELECT string_agg(partition_key, ' ' ORDER BY seq) FROM idem.outbox WHERE topic =};

	is(client(@java, "$clients/Batch.java", url(), $_), '', 'no error')
	  foreach q{SELECT outbox_emit('bare', id, 'e', '{}') FROM due ORDER BY id},
	  q{SELECT count(*) FROM (SELECT outbox_emit('counted', id, 'e', '{}') FROM due ORDER BY id) AS done};
	is(value("$keys 'bare'"), 1, 'a bare SELECT emits one event of 200');
	is(value("$keys 'counted'"), join(' ', 1 .. 200), 'a counted subquery emits all, in order');
	return;
}

sub postgres_js
{
	is(client("NODE_PATH=$ENV{IDEM_NODE}/node_modules", 'node', "$clients/postgres.js"), '', 'no error');
	is(value('SELECT event_type, jsonb_typeof(payload), payload_bytes FROM idem.outbox ORDER BY seq'),
		"jsonb|string|\ntext|object|\nbytes||\\x00ff", 'JSON text is encoded twice, unless it is cast to text first');
	return;
}

my @cases = (
	[ 'a request in Rails', \&request, @rails ],
	[ 'recovery in Rails', \&recovery, @rails ],
	[ 'a broken connection in Rails', \&reconnection, @rails ],
	[ 'a consumer in Rails', \&consumer, @rails ],
	[ 'order, sources and copies in Rails', \&order_and_sources, @rails ],
	[ 'a cancelled COMMIT in Rails', \&cancelled_commit ],
	[ 'Rails without the advice', \&rails_mistakes ],
	[ 'a request with PDO', \&request, @pdo ],
	[ 'recovery with PDO', \&recovery, @pdo ],
	[ 'a broken connection with PDO', \&reconnection, @pdo ],
	[ 'a consumer with PDO', \&consumer, @pdo ],
	[ 'order, sources and copies with PDO', \&order_and_sources, @pdo ],
	[ 'PDO without the advice', \&pdo_mistakes ],
	[ 'Laravel', \&laravel ],
	[ 'MyBatis', \&mybatis ],
	[ 'a JDBC batch', \&jdbc_batch ],
	[ 'postgres.js', \&postgres_js ]);

foreach my $form (qw(extension plain))
{
	$node = Idem::Cluster->start_new($form, plain => $form eq 'plain', preload => 0, extension => 0,
		conf => "listen_addresses = '127.0.0.1'\nwal_level = replica\nmax_wal_senders = 4\n");
	$node->value('CREATE DATABASE empty_shop');
	$node->install('empty_shop');
	$node->safe_psql('empty_shop', slurp_file("$clients/schema.sql") . $fixtures);
	foreach my $case (@cases)
	{
		my ($name, @test) = @$case;

		new_shop();
		subtest("$form: $name", @test);
	}
	$node->stop;
}

done_testing();
