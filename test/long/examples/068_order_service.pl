# The examples that people copy: a service that takes orders, its consumer, and a client that asks
# until it knows.  Here with Express; with IDEM_LONG also with FastAPI and Spring, and behind a silent proxy.
#
# needs: kafka psycopg typescript python maven alone
# forms: both:long

use strict;
use warnings FATAL => 'all';

use HTTP::Tiny ();
use IPC::Run ();
use JSON::PP qw(decode_json);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Readme;
use Idem::Shop;
use Idem::Wait;

my $folder = PostgreSQL::Test::Utils::tempdir('examples');

# Starts a program whose log can be waited for.
sub background
{
	my ($node, @command) = @_;
	my $said = '';
	my $process = IPC::Run::start([ 'setpriv', '--pdeathsig', 'KILL', 'env', environment($node), @command ], '<', \undef, '>&', \$said);

	return { process => $process, said => \$said };
}

sub wait_to_hear
{
	my ($program, $words) = @_;

	wait_until("\"$words\"", sub { $program->{process}->pump_nb; my $said = ${ $program->{said} }; return (scalar($said =~ /$words/s), $said) });
	return;
}

# Every order has one parcel, however often its event came.
sub parcels
{
	my ($node, $what) = @_;
	my $query = 'SELECT count(*), count(order_id), count(DISTINCT order_id) FROM orders LEFT JOIN parcel USING (order_id)';

	wait_until('the last order has a parcel',
		sub { return $node->value('SELECT count(*) = 0 FROM orders WHERE order_id NOT IN (SELECT order_id FROM parcel)', 'shop') eq 't' });
	my $orders = $node->value('SELECT count(*) FROM orders', 'shop');
	is($node->value($query, 'shop'), "$orders|$orders|$orders", $what);
	return;
}

# Gives the copy of an example a mistake that its readers make.
sub edit
{
	my ($file, $pattern, $replace) = @_;
	my $text = slurp_file("$folder/$file");

	$text =~ s/($pattern)/$replace->($1)/e or die "$file has no $pattern";
	unlink "$folder/$file" or die "$file: $!";
	append_to_file("$folder/$file", $text);
	return;
}

sub exit_status
{
	my ($process) = @_;

	local $SIG{ALRM} = sub { die 'the program does not exit' };
	alarm $Idem::Wait::deadline;
	$process->finish;
	alarm 0;
	return $process->result(0);
}

# Each event is named after the fault that the effect of its order meets.  Those with a sequence meet it once.
my $faults = <<'END';
CREATE SEQUENCE shutdown; CREATE SEQUENCE commit; CREATE SEQUENCE wrapped; CREATE SEQUENCE silence; CREATE SEQUENCE delivered;
CREATE FUNCTION strikes(id uuid, fault text) RETURNS boolean
	RETURN CASE WHEN id <> md5(fault)::uuid THEN false WHEN to_regclass(fault) IS NULL THEN true ELSE nextval(fault::regclass) = 1 END;
CREATE FUNCTION fault() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
	IF TG_NAME = 'in_commit' THEN
		IF strikes(NEW.order_id, 'commit') THEN RAISE WARNING 'wire: cut'; RAISE 'rolled back'; END IF;
	ELSIF strikes(NEW.order_id, 'hidden') THEN RAISE unique_violation;
	ELSIF strikes(NEW.order_id, 'timeout') THEN RAISE query_canceled;
	ELSIF strikes(NEW.order_id, 'wrapped') THEN RAISE disk_full;
	ELSIF strikes(NEW.order_id, 'shutdown') THEN LOOP PERFORM pg_terminate_backend(pg_backend_pid()); END LOOP;
	ELSIF strikes(NEW.order_id, 'lost') OR strikes(NEW.order_id, 'delivered') THEN RAISE NOTICE 'wire: cut';
	ELSIF strikes(NEW.order_id, 'silence') THEN RAISE NOTICE 'wire: silence';
	END IF;
	RETURN NULL;
END $$;
CREATE TRIGGER in_effect AFTER INSERT ON parcel FOR EACH ROW EXECUTE FUNCTION fault();
CREATE CONSTRAINT TRIGGER in_commit AFTER INSERT ON parcel INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fault();
CREATE TABLE event (name text, id uuid GENERATED ALWAYS AS (md5(name)::uuid) STORED);
END

# Sends events to the consumer: through $kafka, or else as requeued letters.  Each has failed so many times before.
sub send_events
{
	my ($node, $kafka, %attempts) = @_;

	foreach my $event (sort keys %attempts)
	{
		my $id = $node->value("INSERT INTO event VALUES ('$event') RETURNING id", 'shop');
		my $value = qq({"order": "$id"});
		my $letter = $kafka ? '' : "SELECT inbox_fail('warehouse', 'shop.orders', 0, 0, 'bug', '$id', '$event', '$value', '{ce_type,order-placed}', 1);
			SELECT inbox_requeue('warehouse', '$id', reason => 'fixed');";

		$node->value("BEGIN; $letter INSERT INTO idem.inbox_attempt VALUES ('warehouse', '$id', $attempts{$event}, now()); COMMIT", 'shop');
		next unless $kafka;
		IPC::Run::run([ qw(kcat -P -t shop.orders -H ce_type=order-placed -H), "ce_id=$id", '-b', $kafka->brokers ], '<', \"$value\n") or die 'kcat failed';
	}
	return;
}

# Waits until an event is packed, is settled otherwise, or has a long pause before its next attempt.
sub fate
{
	my ($node, $event) = @_;

	return wait_until("the fate of the event \"$event\"", sub { return $node->value(<<"END", 'shop') });
SELECT coalesce(
	(SELECT 'packed ' || count(*) FROM parcel WHERE order_id = id HAVING count(*) > 0),
	(SELECT state FROM idem.dead_letter WHERE event_id = id AND state <> 'requeued'),
	(SELECT 'failed ' || attempts FROM idem.inbox_attempt WHERE event_id = id AND retry_at > now() + interval '2 s'))
FROM event WHERE name = '$event'
END
}

# Which faults count as attempts, and up to how many.  After 19 attempts, any fault that counts makes a dead letter.
sub check_faults
{
	my ($name, $node, $kafka, $shop, $wire) = @_;

	$node->value($faults, 'shop');
	send_events($node, undef, hidden => 4, timeout => 18, lost => 18, shutdown => 19, commit => 19, wrapped => 19);
	is(fate($node, 'hidden'), 'dead', "$name: an effect that catches a database error is not done");
	is(fate($node, 'timeout'), 'failed 19', "$name: a statement timeout counts, and the 19th is not the last");
	is(fate($node, 'lost'), 'failed 19', "$name: so does a session that is lost in the effect");
	is(fate($node, 'shutdown'), 'packed 1', "$name: 57P01 does not count");
	is(fate($node, 'commit'), 'packed 1', "$name: nor does a lost COMMIT");
	is(fate($node, 'wrapped'), 'packed 1', "$name: nor a full disk, however the error is wrapped");
	$node->value('UPDATE idem.inbox_attempt SET retry_at = now()', 'shop');
	is(fate($node, $_), 'dead', "$name: $_ for the 20th time makes a dead letter") foreach qw(timeout lost);

	my $session = $node->session('shop');
	$session->query('BEGIN; LOCK idem.inbox IN SHARE MODE');
	send_events($node, $kafka, before => 19);
	wait_until('inbox_apply waits', sub { return $node->value(q{SELECT count(*) FROM pg_locks WHERE relation = 'idem.inbox'::regclass AND NOT granted}, 'shop') });
	$wire->{process}->signal('USR2');
	wait_to_hear($wire, 'all cut');
	$session->quit;
	is(fate($node, 'before'), 'packed 1', "$name: a connection that is lost before the effect does not count");
	send_events($node, $kafka, delivered => 0);
	is(fate($node, 'delivered'), 'packed 1', "$name: an event from Kafka is tried again after its pause");

	# The pool may still have connections that were cut.
	my $failed = wait_until('the service has a connection', sub { my $seen = $shop->answer_to(key('mistake')); return ($seen !~ /^503/ && $seen, $seen) });
	like($failed, qr/^500 /, "$name: a request that catches a database error, or throws a checked exception, fails");
	is($node->value(q{SELECT count(*) FROM idem.idempotency WHERE idempotency_key = 'mistake'}, 'shop'), 0, "$name: and commits nothing");

	if ($ENV{IDEM_LONG})
	{
		$node->value(<<'END', 'shop');
CREATE FUNCTION silence() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE 'wire: silence'; RETURN NULL; END $$;
CREATE TRIGGER silence AFTER INSERT ON orders EXECUTE FUNCTION silence()
END
		my $seconds = seconds_of(sub {
			send_events($node, $kafka, silence => 0);
			like($shop->answer_to(key('silence')), qr/^503 /, "$name: the service notices a silent server");
			is(fate($node, 'silence'), 'packed 1', "$name: so does the consumer, which goes on");
		});
		in_time_ok($seconds, 100, "$name: after about a minute");
	}
	$node->value(q{SET client_min_messages = warning; DROP FUNCTION IF EXISTS fault, silence CASCADE;
		DELETE FROM idem.dead_letter USING event WHERE event_id = id; DELETE FROM idem.inbox_attempt USING event WHERE event_id = id}, 'shop');
	return;
}

# Writes the event of a new order, long enough that kcat compresses it, and that Java's snappy takes two blocks.
sub produce
{
	my ($node, $kafka, $event, @options) = @_;
	my $id = $node->value("INSERT INTO event VALUES ('$event') RETURNING id", 'shop');
	my $value = qq({"order": "$id") . ' ' x 50_000 . "}\n";

	IPC::Run::run([ qw(kcat -P -t shop.orders -H ce_type=order-placed -H), "ce_id=$id", '-b', $kafka->brokers, @options ], '<', \$value)
	  or die 'kcat failed';
	return;
}

# Runs JavaScript that has an admin and a consumer of Express's Kafka client; gives what it printed.
sub ask_kafka
{
	my ($kafka, $code) = @_;
	my $printed = '';

	IPC::Run::run([ 'env', '-C', "$folder/express", qw(node --input-type=module -), $kafka->brokers ], '<', \<<"END", '>', \$printed) or die 'node failed';
import { Admin, Consumer } from '\@platformatic/kafka';
const options = { clientId: 'test', bootstrapBrokers: [process.argv[2]] };
const admin = new Admin(options);
const consumer = new Consumer({ ...options, groupId: 'warehouse' });
$code
process.exit();
END
	chomp $printed;
	return $printed;
}

# How many members the consumer's group has, and how many records are behind its committed offset.
sub group_state
{
	my ($kafka) = @_;

	return ask_kafka($kafka, <<'END');
const groups = await admin.describeGroups({ groups: ['warehouse'] });
const ends = await consumer.listOffsets({ topics: ['shop.orders'] });
const committed = await consumer.listCommittedOffsets({ topics: [{ topic: 'shop.orders', partitions: [0] }] });
console.log(`${groups.get('warehouse').members.size} members, lag ${ends.get('shop.orders')[0] - committed.get('shop.orders')[0]}`);
END
}

# Restarts Kafka, and then Express's consumer; gives the new one.
sub check_restarts
{
	my ($node, $kafka, $consumer, @command) = @_;

	$kafka->kill9;
	wait_to_hear($consumer, 'idem: Kafka: metadata failed');    # that is the next client, which can't start
	$kafka->start;
	produce($node, $kafka, 'restart');
	is(fate($node, 'restart'), 'packed 1', 'Express: the consumer outlasts a crash of Kafka');

	wait_until('all offsets are committed', sub { my $seen = group_state($kafka); return ($seen eq '1 members, lag 0', $seen) });
	$consumer->{process}->signal('TERM');
	is(exit_status($consumer->{process}), 0, 'Express: SIGTERM ends the consumer');
	is(group_state($kafka), '0 members, lag 0', 'Express: which leaves the group');

	ask_kafka($kafka, <<'END');
await admin.alterConsumerGroupOffsets({ groupId: 'warehouse', topics: [{ name: 'shop.orders', partitionOffsets: [{ partition: 0, offset: 1000n }] }] });
END
	produce($node, $kafka, 'range');
	my $next = background($node, @command);
	is(fate($node, 'range'), 'packed 1', 'Express: a committed offset that Kafka does not have stops nothing');
	return $next;
}

# Express's use of its Kafka client.  The last consumer has ended at an event that it could not apply.
sub check_kafka_client
{
	my ($node, $kafka, @command) = @_;

	is(group_state($kafka), '0 members, lag 1', 'Express: a consumer that fails leaves the group, and its event uncommitted') if $ENV{IDEM_LONG};
	my $consumer = background($node, @command);
	parcels($node, 'Express: the next consumer packs the order at which the last has failed');
	foreach my $codec (qw(gzip snappy lz4 zstd))
	{
		produce($node, $kafka, $codec, '-z', $codec);
		is(fate($node, $codec), 'packed 1', "Express: a batch compressed with $codec is read");
	}
	foreach my $codec (qw(snappy lz4))
	{
		$kafka->configure_topic('shop.orders', 'compression.type' => $codec);
		produce($node, $kafka, "broker $codec");
		is(fate($node, "broker $codec"), 'packed 1', "Express: and one that the broker compressed with $codec");
	}
	$kafka->configure_topic('shop.orders', 'compression.type' => 'producer');
	produce($node, $kafka, 'headers', qw(-H null -H twice=1 -H twice=2));
	is(fate($node, 'headers'), 'packed 1', 'Express: so is a record with null and repeated headers');
	$consumer = check_restarts($node, $kafka, $consumer, @command) if $ENV{IDEM_LONG};
	$consumer->{process}->kill_kill;
	return;
}

# Adds Express's payments to a shop that has run without their table.  The bank's answer to the first is lost.
sub begin_payment
{
	my ($node, $kafka, $shop, $bank) = @_;
	my $tell_bank = sub { HTTP::Tiny->new(no_proxy => '127.0.0.1')->put("$bank/control", { content => $_[0] })->{success} };
	my @request = (key('payment'), path => '/payments', body => '{"amount_cents": 490, "currency": "EUR", "payment_method_token": "tok_1"}');

	$kafka->create_topic('shop.payments');
	$node->value(slurp_file('examples/express/payments.sql'), 'shop');
	wait_until('the bank takes settings', sub { return $tell_bank->('{"reply": "drop"}') });
	like($shop->answer_to(@request), qr/^503 no .*"operation_in_progress"/, 'Express: a payment without an answer of the bank stays open');
	is($node->value(q{SELECT max(dedup_until) <= now() + '5 min' FROM idem.idempotency}, 'shop'), 't', 'Express: for minutes');
	$tell_bank->('{"reply": "at once"}') or die 'the bank has gone';
	return @request;
}

sub check_payment
{
	my ($node, $shop, $bank, @request) = @_;

	wait_until('work recovers the payment', sub { return $node->value('SELECT state FROM payment', 'shop') eq 'AUTHORIZED' });
	my $answer = wait_until('the service has a connection', sub { my $seen = $shop->answer_to(@request); return ($seen !~ /^503/ && $seen, $seen) });
	like($answer, qr/^201 yes .*"AUTHORIZED"/, 'Express: the retry hears of the recovered payment');
	is(decode_json(HTTP::Tiny->new(no_proxy => '127.0.0.1')->get("$bank/control")->{content})->{captures}, 1, 'Express: which was charged once');
	return;
}

# Express's second consumer starts late, on a topic that has duplicates and a record that is no event.
sub check_cashback
{
	my ($node, $kafka, $shop) = @_;

	$node->value(slurp_file('examples/express/cashback.sql'), 'shop');
	my $wallet = background($node, 'node', "$folder/express/wallet.js", $kafka->brokers);
	my ($orders, $order) = split /\|/, $node->value('SELECT count(*), min(order_id::text) FROM orders', 'shop');
	$node->value("SELECT outbox_emit('shop.orders', '$order', 'order-returned', '{}')", 'shop') foreach 1 .. 2;
	like($shop->answer_to(key('cancel'), path => "/orders/$order/cancellation", body => ''), qr/^200 $_ /, "Express: a cancellation, replayed: $_")
	  foreach qw(no yes);
	my $letters = qq{SELECT string_agg(event_type || ' ' || held, ', ' ORDER BY kafka_offset)
		FROM idem.open_letters WHERE consumer = 'wallet' AND key = '$order'};
	wait_until('an unknown type holds the later events of its order', sub {
		my $seen = $node->value($letters, 'shop');
		return ($seen eq 'order-returned false, order-returned true, order-cancelled true', $seen);
	});
	$node->value((blocks('Add a type', 'sql'))[1] =~ s/order-viewed/order-returned/r, 'shop');
	wait_until('the credit is taken back', sub { return $node->value('SELECT count(*) FROM cashback WHERE amount_cents < 0', 'shop') });
	is($node->value('SELECT sum(amount_cents) FROM cashback', 'shop'), 50 * ($orders - 1), 'Express: each other order has one cashback');
	is($node->value(q{SELECT string_agg(value, ', ') FROM idem.open_letters WHERE consumer = 'wallet'}, 'shop'),
		'hello', 'Express: the manual\'s discard leaves only the record that is no event');
	wait_to_hear($wallet, "(?:SMS to customer.*?){$orders}");
	$wallet->{process}->signal('TERM');
	is(exit_status($wallet->{process}), 0, 'Express: SIGTERM ends the wallet');
	is(scalar(() = ${ $wallet->{said} } =~ /^SMS to customer/mg), $orders, 'Express: which has sent one SMS for each order');

	$node->value('ALTER FUNCTION idem_claim_calls RENAME TO missing', 'shop');
	$wallet = background($node, 'node', "$folder/express/wallet.js", $kafka->brokers);
	is(exit_status($wallet->{process}), 1, 'Express: a fault of work ends the wallet');
	# The service has to start its work again, for check_payment.
	wait_until('the fault meets the service too',
		sub { return scalar slurp_file($node->logfile) =~ /(?:function idem_claim_calls\([^)]*\) does not exist.*){2}/s });
	$node->value('ALTER FUNCTION missing RENAME TO idem_claim_calls', 'shop');
	my $returns = q{idem.open_letters WHERE consumer = 'warehouse' AND event_type = 'order-returned'};
	wait_until('the warehouse has kept the unknown type too',
		sub { return $node->value("SELECT count(*) FROM $returns", 'shop') == 2 });
	$node->value(
		"DELETE FROM idem.dead_letter WHERE consumer = 'wallet' OR event_id IN (SELECT event_id FROM $returns)",
		'shop');
	# The release of a held letter leaves a counter without attempts.
	$node->value(q{DELETE FROM idem.inbox_attempt WHERE consumer = 'wallet' AND attempts = 0}, 'shop');
	return;
}

# Starts the example's own tests, on the database that the README of 0.6.0 makes, and without the mistakes of the copy.
sub start_npm_test
{
	my ($node) = @_;
	my $schema = '';

	$node->value('CREATE DATABASE shop_test');
	IPC::Run::run([ 'pg_dump', '--schema-only', $node->connstr('shop') ], '>', \$schema) or die 'pg_dump failed';
	$node->safe_psql('shop_test', $schema);
	$node->value(slurp_file('examples/express/test/setup.sql'), 'shop_test');
	return background($node, 'env', '-C', "$folder/unchanged", qw(npm test --no-update-notifier));
}

# What is said of the service, the consumer and the client of a folder; each is a function that gives its
# command.
sub try_example
{
	my ($name, %command) = @_;
	my $kafka = Idem::Kafka->new;
	$kafka->create_topic('shop.orders');
	# JDBC and Node know no Unix sockets.
	my $node = Idem::Cluster->start_new(lc $name, kafka => $kafka, databases => 'shop', extension => 0, conf => "listen_addresses = '127.0.0.1'\n");
	$node->value('CREATE DATABASE shop');
	$node->set_up('shop', 'examples/shop.sql');

	# An example with fault rules of its own reaches the database through a proxy.
	my $port = $command{faults} ? PostgreSQL::Test::Cluster::get_free_port() : $node->port;
	my $wire = $command{faults} && background($node, 'node', 'test/support/programs/wire.mjs', $port, $node->port);
	wait_to_hear($wire, 'listening') if $wire;
	my $shop = Idem::Shop->new($name, $node, "PGPORT=$port", $command{service}->($port, $kafka));
	my $consumer = $command{consumer} && background($node, "PGPORT=$port", $command{consumer}->($kafka));
	$shop->check_readme("examples/\L$name\E/README.md");
	$shop->check;
	like($shop->answer_to(key('empty'), body => ''), qr/^400 no \{"status":400,"code":"request_malformed"\}$/, "$name: a body is empty") if $name eq 'Express';

	foreach my $table (qw(customer orders))
	{
		$node->value("ALTER TABLE $table RENAME TO missing", 'shop');
		like($shop->answer_to(key('missing')), qr/^500 /, "$name: without the table $table, it asks for no retry");
		$node->value("ALTER TABLE missing RENAME TO $table", 'shop');
	}
	$node->value('REVOKE SELECT ON customer FROM shop_app', 'shop');
	like($shop->answer_to(key('missing')), qr/^500 /, "$name: without the privilege to sign in, it asks for no retry");
	$node->value('GRANT SELECT ON customer TO shop_app', 'shop');

	# The client's request hangs until it gives up, then it hears that it is at work, then the
	# server crashes, and at last it is back.
	my $session = $node->session('shop');
	$session->query('BEGIN; LOCK TABLE orders IN EXCLUSIVE MODE');
	my $client = background($node, $command{client}->($shop->url, 'patient', '{"item": "tea"}'));
	wait_to_hear($client, 'no answer.*status 409');
	$node->stop('immediate');
	wait_to_hear($client, 'status 503');
	my ($away, $headers) = answer($shop->ask(key('away')));
	like($away, qr/^503 no .*"try_again"/, "$name: the database is away");
	like($headers, qr/^retry-after: 1\r?$/mi, "$name: and the client hears when to ask again");
	$node->start;
	wait_to_hear($client, '201 \{"order": "[0-9a-f-]{36}"\}');
	$client->{process}->finish;
	orders($node, 6, "$name: a client that goes on asking gets one order");

	# All events again; another one behind them tells when they were read.
	parcels($node, "$name: one parcel for each order");
	$node->wait_published('shop');
	is($node->value(q{SELECT idem_resend(topic => 'shop.orders', since => '-infinity')}, 'shop'), 6, "$name: all events are sent again");
	$node->wait_published('shop');
	answer($shop->ask(key('last')));
	parcels($node, "$name: and no order is packed twice");

	my $letters = sub {
		my ($wanted) = @_;
		wait_until("the letters are: $wanted", sub {
			my $seen = $node->value(q{SELECT string_agg(state || ' ' || attempts, ', ' ORDER BY kafka_offset) FROM idem.dead_letter}, 'shop');
			return ($seen eq $wanted, $seen);
		});
	};
	$node->value(q{SELECT inbox_fail('warehouse', 'shop.orders', 0, 0, 'bug', 'other', headers => '{ce_type,other}', max_attempts => 1)}, 'shop');
	IPC::Run::run([ qw(kcat -P -t shop.orders -b), $kafka->brokers ], '<', \"hello\n") or die 'kcat failed';
	$node->value('ALTER TABLE parcel ADD CONSTRAINT closed CHECK (parcel_id / 0 = 1) NOT VALID', 'shop');
	answer($shop->ask(key('letter')));
	$letters->('dead 1, dead 1, dead 1');
	$node->value(q{ALTER TABLE parcel DROP CONSTRAINT closed; SELECT inbox_requeue('warehouse', reason => 'open again')}, 'shop');
	$letters->('requeued 1, dead 2, applied 1');
	parcels($node, "$name: a bad message stops nothing, and a requeued letter is packed");
	is($node->value(q{DELETE FROM idem.dead_letter WHERE message_id = 'other' RETURNING state}, 'shop'),
		'requeued', "$name: a letter of an unknown type is left for another inbox");

	check_cashback($node, $kafka, $shop) if $name eq 'Express';

	# The payment's backoff passes, and the example's tests run, while the faults strike.
	my @payment = $command{bank} ? begin_payment($node, $kafka, $shop, $command{bank}) : ();
	my $tests = $name eq 'Express' && start_npm_test($node);
	check_faults($name, $node, $kafka, $shop, $wire) if $wire;
	if ($tests)
	{
		ok(exit_status($tests->{process}) == 0 && ${ $tests->{said} } =~ /\bpass [1-9]/, "$name: npm test passes") or diag ${ $tests->{said} };
	}
	check_payment($node, $shop, $command{bank}, @payment) if @payment;

	$node->value('REVOKE INSERT ON parcel FROM shop_app', 'shop');
	answer($shop->ask(key('denied')));
	if ($consumer)
	{
		is(exit_status($consumer->{process}), 1, "$name: a missing privilege ends the consumer");
	}
	else
	{
		wait_until('the consumer retries', sub { return scalar slurp_file($node->logfile) =~ /(?:denied for table parcel.*){2}/s });
	}
	is($node->value('SELECT count(*), (SELECT count(*) FROM idem.inbox_attempt) FROM idem.dead_letter', 'shop'), '2|0', "$name: it costs no attempt");

	if ($wire)
	{
		unlink $node->data_dir . '/pg_hba.conf';
		$node->append_conf('pg_hba.conf', "local all all trust\nhost all all 127.0.0.1/32 scram-sha-256");
		$node->value(q{ALTER ROLE shop_app PASSWORD 'rotated'; GRANT INSERT ON parcel TO shop_app}, 'shop');
		$node->restart;
		my @refused = $consumer ? map { background($node, "PGPASSWORD=$_", $command{consumer}->($kafka)) } 'shop', '' : ();
		is(exit_status($_->{process}), 1, "$name: a refused login ends the consumer") foreach @refused;
		like($shop->answer_to(key('refused')), qr/^503 no .*"try_again"/, "$name: and the service asks for a retry") if $name eq 'Express';
		$wire->{process}->kill_kill;
	}
	check_kafka_client($node, $kafka, 'PGPASSWORD=rotated', $command{consumer}->($kafka)) if $name eq 'Express';

	$shop->stop;
	$node->stop;
	return;
}

# As "npm install" leaves it.
mkdir "$folder/node_modules" or die "mkdir: $!";
symlink $ENV{IDEM_NODE_PACKAGE}, "$folder/node_modules/pg-idem" or die "symlink: $!";
foreach my $copy (qw(express unchanged))
{
	mkdir "$folder/$copy" or die "mkdir: $!";
	system_or_bail('cp', '-R', glob('examples/express/{*.js,package.json,test}'), "$folder/$copy");
	symlink "$ENV{IDEM_NODE}/node_modules", "$folder/$copy/node_modules" or die "symlink: $!";
}
edit('express/parcels.js', qr/\[order\]\)/, sub { return "$_[0].catch((error) => { if (error.code !== '23505') throw error; })" });
edit('express/orders.js', qr/await this\.idem\.emit\(.*/, sub { return "$_[0] if (key === 'mistake') await db.query('SELECT 1 / 0').catch(() => {});" });
my $bank_port = PostgreSQL::Test::Cluster::get_free_port();
my $bank = "http://127.0.0.1:$bank_port";
my $acquirer = IPC::Run::start([ qw(setpriv --pdeathsig KILL examples/acquirer --port), $bank_port ], '<', \undef, '>&', \my $bank_log);
try_example('Express',
	faults => 1,
	bank => $bank,
	service => sub { return ('PORT=' . PORT, "BANK_URL=$bank", 'node', "$folder/express/service.js") },
	consumer => sub { return ('node', "$folder/express/consumer.js", $_[0]->brokers) },
	client => sub { return ('node', "$folder/express/client.js", @_) });
$acquirer->kill_kill;

SKIP:
{
	skip 'FastAPI only with IDEM_LONG', 1 unless $ENV{IDEM_LONG};
	my $python = library('python') // die 'no Python libraries';

	try_example('FastAPI',
		service => sub { return ('env', 'PYTHONPATH=clients/python', "$python/bin/uvicorn", '--app-dir', 'examples/fastapi', '--port', PORT, 'service:app') },
		consumer => sub { return ('PYTHONPATH=clients/python', "$python/bin/python", 'examples/fastapi/consumer.py', $_[0]->brokers) },
		client => sub { return ("$python/bin/python", 'examples/fastapi/client.py', @_) });
}

# Its consumer is in the service, and its client is that of Express.
SKIP:
{
	skip 'Spring only with IDEM_LONG', 1 unless $ENV{IDEM_LONG};
	my $maven = library('maven') // die 'no Java libraries';

	system_or_bail('cp', '-R', '--parents', 'examples/spring', 'clients/java', 'clients/python/idem/idem-plain.sql', $folder);
	edit('examples/spring/src/main/java/shop/Parcels.java', qr/db\.update\("INSERT INTO parcel.*/, sub { return <<"END" });
try { $_[0] }
catch (org.springframework.dao.DuplicateKeyException ignored) {}
catch (RuntimeException error) { throw new RuntimeException("as JPA wraps it", error); }
END
	edit('examples/spring/src/main/java/shop/Orders.java', qr/byte\[\] body\)/, sub { return "$_[0] throws java.io.IOException" });
	edit('examples/spring/src/main/java/shop/Orders.java', qr/db\.update\(ORDER.*/, sub { return qq($_[0] if (key.equals("mistake")) throw new java.io.IOException();) });
	system_or_bail('mvn', '-o', '-q', '-B', '-f', "$folder/examples/spring/pom.xml",
		"-Dmaven.repo.local=$folder/repository", "-Dmaven.repo.local.tail=$maven/repository", 'package');
	try_example('Spring',
		faults => 1,
		service => sub {
			my ($port, $kafka) = @_;
			return ('java', '-jar', "$folder/examples/spring/target/shop-1.jar", '--server.port=' . PORT,
				"--spring.datasource.url=jdbc:postgresql://127.0.0.1:$port/shop", '--spring.kafka.bootstrap-servers=' . $kafka->brokers);
		},
		client => sub { return ('node', "$folder/express/client.js", @_) });
}

done_testing();
