# examples/go: go vet, the conformance cases on its transactions in both forms, and its real program with
# Kafka and the example bank.  test/conformance/go has the conformance service, and the cases that are left out.
#
# needs: kafka psycopg go
# forms: both

use strict;
use warnings FATAL => 'all';

use HTTP::Tiny ();
use IPC::Open3 qw(open3);
use IPC::Run ();
use JSON::PP qw(decode_json encode_json);
use POSIX qw(:sys_wait_h);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Shop;
use Idem::Wait;

my $folder = PostgreSQL::Test::Utils::tempdir('go');
my $http = HTTP::Tiny->new(timeout => $Idem::Wait::deadline, keep_alive => 0, http_proxy => undef);
my $consumer_log = "$PostgreSQL::Test::Utils::log_path/go_example_consumer.log";
my $parcels = 'SELECT count(*), count(DISTINCT order_id) FROM parcel';
my ($kafka, $node, $shop, $bank);

# The conformance service imports an internal package of the example, so it is built inside a copy of that.
sub build
{
	my $library = library('go') // die 'no Go libraries';
	local @ENV{qw(PATH GOPATH GOCACHE GOFLAGS)} = ("$ENV{PATH}:/usr/local/go/bin", "$library/path", "$library/cache", '-modcacherw -buildvcs=false');

	system_or_bail('cp', '-R', 'examples/go', "$folder/module");
	system_or_bail('cp', '-R', 'test/conformance/go', "$folder/module/conformance");
	system_or_bail('env', '--chdir', "$folder/module", 'go', 'build', '-o', "$folder/", './...');
	ok(run_log([ 'env', '--chdir', "$folder/module", 'go', 'vet', './...' ]), 'go vet finds nothing');
	ok(run_log([ 'env', '--chdir', "$folder/module", 'go', 'test', './...' ]), 'its own tests pass');
	return;
}

sub conforms
{
	my ($form, @options) = @_;
	my $passed = IPC::Run::run(
		[ 'python3', '-B', 'test/conformance/run', '--without', 'test/conformance/go/left-out.toml', @options, "$folder/conformance" ],
		'>&', \my $said);

	note $said;
	ok($passed, "it passes the conformance cases on $form") or diag $said =~ s/^ok .*\n//mgr;
	return;
}

sub in_shop
{
	my ($sql) = @_;

	return $node->value($sql, 'shop');
}

sub comes_to
{
	my ($query, $expected, $name) = @_;

	wait_until($name, sub { my $seen = in_shop($query); return ($seen eq $expected, $seen) });
	return pass($name);
}

sub start_shop { return Idem::Shop->new('Go', $node, 'PORT=' . PORT, "BANK_URL=http://127.0.0.1:$bank->{port}", "$folder/shop", 'serve') }

# Gives its process id.
sub start_consumer
{
	my ($name, @settings) = @_;

	$name //= 'shop';
	open my $log, '>>', $consumer_log or die "$consumer_log: $!";
	my $pid = open3(my $input, '>&' . fileno $log, undef,
		'setpriv', '--pdeathsig', 'KILL', 'env', environment($node), "PGAPPNAME=$name", @settings,
		"$folder/shop", 'consume', $kafka->brokers);

	close $log or die "$consumer_log: $!";
	return $pid;
}

sub exit_status
{
	my ($pid) = @_;
	my $status;

	wait_until('the consumer ends', sub { my $ended = waitpid($pid, WNOHANG); $status = $?; return $ended == $pid });
	return WIFEXITED($status) ? WEXITSTATUS($status) : 'killed';
}

sub stop_consumer
{
	my ($pid) = @_;

	kill 'TERM', $pid;
	return is(exit_status($pid), 0, 'the consumer stops when it is told to');
}

# Each of these events has the same key, a new order and an idempotent producer of its own, as after a relay's restart.
sub produce_to
{
	my (@partitions) = @_;

	foreach my $partition (@partitions)
	{
		my $id = in_shop('SELECT gen_random_uuid()');
		my @kcat = (qw(kcat -P -t shop.orders -k k -X enable.idempotence=true -H ce_type=order-placed -H), "ce_id=$id");

		IPC::Run::run([ @kcat, '-b', $kafka->brokers, '-p', $partition ], '<', \qq({"order": "$id"}\n))
		  or die 'kcat failed';
	}
	return;
}

# Runs a Python statement with a client of the group that is not a member, and gives what it prints.
sub in_group
{
	my ($statement) = @_;

	IPC::Run::run([ 'python3', '-c', <<"END", $kafka->brokers ], '>', \my $printed) or die "$statement failed";
import sys
from confluent_kafka import Consumer, TopicPartition
group = Consumer({'bootstrap.servers': sys.argv[1], 'group.id': 'parcels'})
$statement
group.close()
END
	return $printed =~ s/\n\z//r;
}

sub offsets
{
	return in_group('print(*(p.offset for p in group.committed([TopicPartition("shop.orders", n) for n in (0, 1)])))');
}

sub offsets_come_to
{
	my ($expected, $name) = @_;

	wait_until($name, sub { my $seen = offsets(); return ($seen eq $expected, $seen) });
	return pass($name);
}

# The group's offsets go with the topic.
sub delete_topic_and_parcels
{
	$kafka->delete_topic('shop.orders');
	in_shop('TRUNCATE parcel');
	return;
}

sub place_orders
{
	my (@keys) = @_;

	return is(scalar(grep { $shop->answer_to(key($_)) =~ /^201 no / } @keys), scalar @keys, 'orders are placed');
}

sub control_bank
{
	my (%settings) = @_;

	return decode_json($http->put("http://127.0.0.1:$bank->{port}/control", { content => encode_json(\%settings) })->{content});
}

sub payment
{
	my ($key) = @_;

	return (key($key), path => '/payments', body => '{"amount_cents": 490, "currency": "EUR", "payment_method_token": "tok_1"}');
}

sub end_leases { return in_shop(q{UPDATE idem.idempotency SET lease_expires_at = '2000-01-01' WHERE state = 'IN_PROGRESS'}) }

sub check_consumer
{
	my $causes = q{SELECT string_agg(cause, ' ' ORDER BY cause) FROM idem.open_letters};
	my $letters = q{SELECT string_agg(state || ' ' || attempts, ', ' ORDER BY state, attempts) FROM idem.dead_letter};

	$shop->check_readme('examples/go/README.md');
	place_orders(map { "early-$_" } 1 .. 20);
	comes_to('SELECT count(*) FROM idem.outbox WHERE published_at IS NULL', 0, 'their events are in Kafka before the group exists');

	in_shop('REVOKE INSERT ON parcel FROM shop_app');
	is(exit_status(start_consumer()), 1, "without its grant, the consumer ends at start $_") foreach 1 .. 3;
	like(slurp_file($consumer_log), qr/permission denied for table parcel/, 'and says why');
	in_shop('GRANT INSERT ON parcel TO shop_app');
	my $consumer = start_consumer();
	comes_to($parcels, '21|21', 'after the repair, each order has one parcel');
	is(in_shop($letters), '', 'and there is no dead letter');

	$kafka->produce_with_java('shop.orders', [ 'no event', 'secret-1' ]);
	in_shop(q{SELECT outbox_emit('shop.orders', 'bad order', 'order-placed', '{"order": "secret-2"}'),
		outbox_emit('shop.orders', 'other type', 'order-cancelled', '{}')});
	comes_to($letters, 'dead 1, dead 1, dead 1',
		'a message that is no event, one with a bad order and one of another type become dead letters at once');
	is(in_shop($causes), '22004 22P02 malformed', 'each with its own cause');
	in_shop(q{SELECT inbox_discard('parcels', reason => 'no orders')});

	in_shop('ALTER TABLE parcel ADD CONSTRAINT closed CHECK (false) NOT VALID');
	place_orders('refused');
	comes_to($letters, 'dead 5' . ', discarded 1' x 3, 'an effect that keeps failing makes a dead letter');
	is(in_shop($causes), '23514', 'whose cause is the SQLSTATE');
	in_shop(q{ALTER TABLE parcel DROP CONSTRAINT closed; SELECT inbox_requeue('parcels')});
	comes_to($letters, 'applied 5' . ', discarded 1' x 3, 'which is applied when it is requeued');
	is(in_shop($parcels), '22|22', 'with its parcel');

	$node->restart;
	wait_until('the service takes orders again', sub { my $seen = $shop->answer_to(key('restarted')); return (scalar($seen =~ /^201 /), $seen) });
	comes_to($parcels, '23|23', 'both programs outlast a restart of the database');
	stop_consumer($consumer);
	unlike(slurp_file($consumer_log), qr/secret-/, 'its log quotes no message');
	return;
}

sub check_missing_topic
{
	my $log_start = -s $consumer_log;
	my $complaints = sub { return scalar grep { /unknown.topic/i } split /\n/, slurp_file($consumer_log, $log_start) };
	my ($consumer, $lines);

	delete_topic_and_parcels();
	my $seconds = seconds_of(sub {
		$consumer = start_consumer();
		wait_until('the consumer keeps reporting its missing topic', sub { return $complaints->() >= 3 });
		$kafka->create_topic('shop.orders');
		produce_to(0, 0);
		comes_to($parcels, '2|2', 'the consumer finds a topic that is created after its start');
		$lines = slurp_file($consumer_log, $log_start) =~ tr/\n//;
	});
	cmp_ok($lines, '<=', $seconds + 2, 'and has logged at most a line a second');

	delete_topic_and_parcels();
	$kafka->create_topic('shop.orders');
	produce_to(0, 0, 0);
	comes_to($parcels, '3|3', 'it reads a topic that is deleted and created again from its start');
	stop_consumer($consumer);
	return;
}

# Of each producer, compaction keeps the last batch, even if that has no record left.
sub check_compacted_topic
{
	delete_topic_and_parcels();
	$kafka->create_topic('shop.orders', 1,
		'cleanup.policy' => 'compact', 'segment.ms' => 1, 'min.cleanable.dirty.ratio' => 0);
	produce_to((0) x 5);
	wait_until('the first three batches are empty', sub {
		IPC::Run::run([ qw(kcat -C -e -q -t shop.orders -f %o -b), $kafka->brokers ], '>', \my $offsets)
		  or die 'kcat failed';
		return ($offsets eq '34', $offsets);
	});
	my $consumer = start_consumer();
	comes_to($parcels, '2|2', 'the consumer applies what compaction has left');
	stop_consumer($consumer);
	return;
}

sub check_offset_beyond_end
{
	delete_topic_and_parcels();
	$kafka->create_topic('shop.orders');
	produce_to(0, 0);
	in_group('group.commit(offsets=[TopicPartition("shop.orders", 0, 4)], asynchronous=False)');
	my $consumer = start_consumer();
	comes_to($parcels, '2|2', "with an offset beyond the log's end, the consumer starts at the beginning");
	produce_to(0, 0, 0);
	comes_to($parcels, '5|5', 'and skips nothing up to that offset');
	stop_consumer($consumer);
	return;
}

# A group's first member is its leader.  A lock holds that one in a transaction while the other joins.
sub check_shared_group
{
	my ($leader, $joiner) = qw(shop-first shop-second);
	my $blocked = q{SELECT string_agg(DISTINCT application_name, ' ' ORDER BY application_name) FROM pg_stat_activity
		WHERE wait_event_type = 'Lock' AND application_name LIKE 'shop%'};
	my $holder = $node->session('shop');

	delete_topic_and_parcels();
	$kafka->create_topic('shop.orders', 2);
	produce_to(0, 1);
	my %consumer = ($leader => start_consumer($leader));
	offsets_come_to('1 1', "$leader commits its offsets");

	# From here on, a member that ignored those offsets would pack a second parcel.
	in_shop('DELETE FROM idem.inbox');
	$holder->query('BEGIN; LOCK parcel IN SHARE MODE');
	produce_to(0, 1, 0, 1);
	comes_to($blocked, $leader, 'it waits in a transaction');
	$consumer{$joiner} = start_consumer($joiner);
	comes_to($blocked, "$leader $joiner", "$joiner gets a partition");
	is(offsets(), '1 1', 'the rebalance commits no offset');
	$holder->query('COMMIT');
	comes_to($parcels, '6|6', 'together, they apply each event once');
	produce_to(0, 1);
	offsets_come_to('4 4', 'and commit the offsets');

	$holder->query('BEGIN; LOCK parcel IN SHARE MODE');
	produce_to(0, 1);
	comes_to($blocked, "$leader $joiner", 'both wait in a transaction');
	stop_consumer($consumer{$leader});
	is(offsets(), '4 4', 'a shutdown commits no offset');
	$holder->quit;
	comes_to($parcels, '10|10', "$joiner takes over the interrupted message");
	offsets_come_to('5 5', 'and commits its offset');
	stop_consumer($consumer{$joiner});
	return;
}

# The group has the offsets of check_shared_group.
sub check_copy
{
	my $log_start = -s $consumer_log;
	my $server_log_start = -s $node->logfile;
	my $in_copy = sub { return $node->value($_[0], 'copy') };

	$node->value('CREATE DATABASE copy');
	system_or_bail('pg_dump', '-d', $node->connstr('shop'), '-f', "$folder/dump.sql");
	system_or_bail(qw(psql -Xq -v ON_ERROR_STOP=1 -d), $node->connstr('copy'), '-f', "$folder/dump.sql");
	$node->value(q{ALTER ROLE shop_app IN DATABASE copy SET log_statement = 'all'});
	produce_to(0, 1);
	my $consumer = start_consumer('shop', 'PGDATABASE=copy');
	wait_until('the consumer keeps asking',
		sub { return 3 <= (() = slurp_file($node->logfile, $server_log_start) =~ /coalesce\(inbox_copy_reason/g) });
	is(scalar(() = slurp_file($consumer_log, $log_start) =~ /reads no events: .* \(restored copy\)/g),
		1, 'in a restored copy, the consumer says once why it waits');
	is(offsets(), '5 5', "and leaves the group's offsets alone");
	is($in_copy->($parcels), '10|10', 'and its events');
	stop_consumer($consumer);

	$consumer = start_consumer('shop', 'PGDATABASE=copy');
	wait_until('it waits again',
		sub { return 2 == (() = slurp_file($consumer_log, $log_start) =~ /reads no events/g) });
	$in_copy->('SELECT idem_resume()');
	offsets_come_to('6 6', 'after idem_resume(), it consumes');
	is($in_copy->($parcels), '12|12', 'the events that have waited');
	stop_consumer($consumer);
	return;
}

sub check_payments
{
	my $states = q{SELECT string_agg(state, ' ' ORDER BY payment_id) FROM payment};
	my $first = $shop->answer_to(payment('paid'));

	like($first, qr/^201 no .*"AUTHORIZED"/, 'a payment is authorized');
	is($shop->answer_to(payment('paid')), $first =~ s/no/yes/r, 'and replayed');
	like($shop->answer_to(payment('bad'), body => '{"amount_cents": 0}'), qr/^400 .*request_malformed/, 'one without an amount is refused');
	control_bank(decision => 'decline');
	like($shop->answer_to(payment('declined')), qr/^402 no .*"DECLINED"/, 'a payment is declined');
	in_shop('TRUNCATE payment');

	control_bank(decision => 'approve', reply => 'drop');
	like($shop->answer_to(payment('dropped')), qr/^503 /, 'without an answer from the bank, the client gets 503');
	$shop->stop;
	control_bank(reply => 'at once');
	end_leases();
	$shop = start_shop();
	comes_to($states, 'AUTHORIZED', 'recovery finishes that payment');
	in_shop('TRUNCATE payment');

	control_bank(reply => 'drop');
	like($shop->answer_to(payment('late')), qr/^503 /, 'another gets no answer');
	$shop->stop;
	my $calls = control_bank(reply => 'at once')->{calls};
	in_shop(q{UPDATE idem.idempotency SET call_deadline = '2000-01-01', dedup_until = '2000-01-01' WHERE idempotency_key = 'late'});
	end_leases();
	$shop = start_shop();
	comes_to($states, 'AUTHORIZED', 'after its window, the bank is asked');
	is(control_bank()->{calls}, $calls, 'and not called again');

	is(control_bank()->{captures}, 3, 'each authorized payment has one charge');
	is(in_shop(q{SELECT count(*) FROM idem.outbox WHERE topic = 'shop.payments'}), 3, 'and one event');
	is(in_shop(<<'END'), 3, 'which has its call id');
SELECT count(*) FROM idem.outbox JOIN idem.idempotency ON partition_key = resource_id::text
WHERE payload ->> 'call_id' = encode(sha256(convert_to(context ->> 'call_key', 'UTF8')), 'hex')
END
	return;
}

# Evidence clears the window of the declined payment, so recovery has to set a new one.
sub check_recovery_after_repair
{
	my $record = q{FROM idem.idempotency WHERE idempotency_key = 'declined'};
	my $calls = control_bank(reply => 'drop')->{calls};

	in_shop(q{UPDATE idem.idempotency SET call_deadline = '2000-01-01' WHERE idempotency_key = 'declined'});
	in_shop(qq{SELECT idem_withdraw(principal_id, idempotency_key, 'wrong', evidence => '{"charges": 0}') $record});
	wait_until('recovery calls the bank', sub { return control_bank()->{calls} > $calls });
	$shop->stop;
	is(in_shop("SELECT state, dedup_until > call_deadline $record"), 'IN_PROGRESS|t',
		'a repaired payment without an answer stays open, within a window');
	$calls = control_bank(reply => 'at once')->{calls};
	end_leases();
	$shop = start_shop();
	comes_to("SELECT state $record", 'COMPLETED', 'recovery finishes it');
	cmp_ok(control_bank()->{calls}, '>', $calls, 'with another call');
	return;
}

build();

$kafka = Idem::Kafka->new(conf => "log.cleaner.backoff.ms=200\n");
$kafka->create_topics([ 'shop.orders', 'shop.payments' ], 3);
$node = Idem::Cluster->start_new('main', kafka => $kafka, databases => 'shop', extension => 0, conf => "listen_addresses = '127.0.0.1'\n");
$node->value('CREATE DATABASE shop');
$node->set_up('shop', 'examples/shop.sql');
in_shop(slurp_file('examples/express/payments.sql'));
$bank = Idem::Shop->new('bank', $node, 'PYTHONDONTWRITEBYTECODE=1', 'examples/acquirer', '--port', PORT);
$shop = start_shop();

check_consumer();
check_missing_topic();
check_compacted_topic();
check_offset_beyond_end();
check_shared_group();
check_copy();
check_payments();
check_recovery_after_repair();
$_->stop foreach $shop, $bank, $node;

conforms('the extension');
conforms('the plain SQL install', '--quick', '--plain', 'clients/python/idem/idem-plain.sql');

done_testing();
