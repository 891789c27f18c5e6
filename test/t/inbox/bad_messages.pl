# The consumer of docs/consumers.md among bad messages, kills and a replay: effects equal good events, letters equal bad ones.
# And examples/enrollment, which keeps secrets out of its letters.
#
# needs: kafka psycopg
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use POSIX qw(WNOHANG);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

my ($events, $kills, $large) = $ENV{IDEM_LONG} ? (20_000, 20, 16 << 20) : (1000, 2, 1 << 20);
my $kafka = Idem::Kafka->new;
my $brokers = $kafka->brokers;
$kafka->create_topic($_, 1, 'max.message.bytes' => 20_000_000) foreach qw(shop.orders payments.payment-authorized);
my $node = Idem::Cluster->start_new('main', preload => 0, extension => 0);
$node->set_up('postgres', 'examples/enrollment.sql');
$node->value('CREATE TABLE effect (n integer CHECK (n >= 0))');
my $log = "$PostgreSQL::Test::Utils::log_path/bad_messages_consumers.log";
my $consumer;

sub start
{
	my @arguments = @_;

	$consumer = fork // die "fork: $!";
	return if $consumer;
	open STDERR, '>>', $log or POSIX::_exit(127);
	exec qw(setpriv --pdeathsig KILL env PYTHONPATH=clients/python python3), @arguments or POSIX::_exit(127);
}

sub crash
{
	kill 'KILL', $consumer;
	return waitpid $consumer, 0;
}

sub reach
{
	my ($table, $count) = @_;

	return wait_until("$count rows in $table", sub {
		waitpid($consumer, WNOHANG) == 0 or die 'the consumer has ended: ' . substr(slurp_file($log), -1500);
		my $seen = $node->value("SELECT count(*) FROM $table");
		# A replay adds no rows, so only the log shows its progress.
		return ($seen >= $count, { rows => $seen, logged => -s $log });
	});
}

sub produce
{
	my ($topic, $value, @headers) = @_;

	return IPC::Run::run([ qw(kcat -P -b), $brokers, '-t', $topic, map { ('-H', $_) } @headers ], '<', \"$value\n") || die 'kcat failed';
}

system_or_bail('python3', '-c', <<'END', $brokers, $events, $large);
import sys
from confluent_kafka import Producer

producer = Producer({'bootstrap.servers': sys.argv[1], 'message.max.bytes': 20_000_000, 'enable.idempotence': True})
for n in range(int(sys.argv[2])):
    typed = {'ce_type': 'order-placed'}
    record = {'value': str(n), 'headers': {**typed, 'ce_id': f'event-{n}'}}
    if n == 50:
        record['value'] = b'x' * int(sys.argv[3])
    elif n % 100 == 50:
        record |= [{'headers': {}, 'value': 'hello'}, {'headers': typed}, {'value': None}, {'value': b'hello\0', 'key': b'\0'},
                   {'value': b'\xff', 'key': b'\xff'}, {'headers': {**typed, 'ce_id': b'\xff\0', 'empty': None}},
                   {'headers': {**typed, 'ce_id': '00000000-0000-0000-0000-000000000000'}}, {'value': '9' * 30}][n // 100 % 8]
    if n == 950:
        record = {'value': '-1', 'headers': {**typed, 'ce_id': 'retried'}}
    producer.produce('shop.orders', **record)
sys.exit(producer.flush(120))
END

# The effect names its event.  A static member takes over from its killed predecessor at once.
my ($program) = blocks('A consumer in Python', 'python');
my $database = $node->connstr('postgres');
$program =~ s/'UPDATE points[^']*'/'INSERT INTO effect VALUES (%s)', [int(message.value or b'')]/ or die 'no effect';
$program =~ s/'kafka1:9092'/'$brokers', 'group.id': 'wallet', 'group.instance.id': 'only'/;
$program =~ s/'dbname=wallet'/"$database"/;
$program =~ s/, effects,/, effects, max_attempts=2,/ or die 'no inbox';

# Advisory locks stop the consumer at an event: (1, n) in its effect, and (2, n) in its COMMIT.  The server completes
# that COMMIT without its client, so the event has its effect, and Kafka delivers it again.
$node->value(<<'END');
CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock_shared(TG_ARGV[0]::integer, NEW.n); RETURN NULL; END $$;
CREATE TRIGGER in_effect AFTER INSERT ON effect FOR EACH ROW EXECUTE FUNCTION hold(1);
CREATE CONSTRAINT TRIGGER in_commit AFTER INSERT ON effect INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION hold(2)
END
my $locker = $node->session;
foreach my $kill (1 .. $kills)
{
	my $event = ($kill - 0.5) * $events / $kills + 1;
	my ($lock, $place, $last) = $kill % 2 ? (1, 'effect', $event - 1) : (2, 'COMMIT', $event);
	my $waiting = q{pg_locks WHERE locktype = 'advisory' AND NOT granted AND } . $locker->pid . ' = ANY (pg_blocking_pids(pid))';

	$locker->query("SELECT pg_advisory_lock($lock, $event)");
	start('-c', $program);
	# in steps, so that a slow consumer shows progress
	reach('effect', scalar grep { $_ % 100 != 50 } 0 .. $event - 1);
	reach($waiting, 1);
	crash();
	my $backend = $node->value("SELECT pid FROM $waiting");
	is($node->value("SELECT backend_xid IS NOT NULL FROM pg_stat_activity WHERE pid = $backend"), 't', "kill $kill hit a transaction that has written");
	$locker->query('SELECT pg_advisory_unlock_all()');
	wait_until('its backend has ended', sub { return !$node->value("SELECT count(*) FROM pg_stat_activity WHERE pid = $backend") });
	is_deeply([ split /\n/, $node->value('SELECT n FROM effect ORDER BY n') ], [ grep { $_ % 100 != 50 } 0 .. $last ],
		"kill $kill, in the $place of event $event: the effects are those up to $last");
}
$locker->quit;
$node->value('DROP FUNCTION hold CASCADE');

# The second group replays from offset 0.  A last bad message tells when a group has read everything.
my $letters = $events / 100;
foreach my $group (qw(wallet replay))
{
	produce('shop.orders', 'hello', "\xff=a name that is not UTF-8");
	start('-c', $program =~ s/'group.id': 'wallet'/'group.id': '$group'/r);
	reach('idem.dead_letter', ++$letters);
	crash();
	is_deeply([ split /\n/, $node->value('SELECT n FROM effect ORDER BY n') ], [ grep { $_ % 100 != 50 } 0 .. $events - 1 ], "$group: one effect per good event");
	is_deeply([ split /\n/, $node->value("SELECT kafka_offset FROM idem.dead_letter WHERE kafka_offset < $events ORDER BY 1") ],
		[ grep { $_ % 100 == 50 } 0 .. $events - 1 ], "$group: one letter per bad event");
}
is($node->value('SELECT max(length(value)), max(attempts) FROM idem.dead_letter'), "$large|2", 'a large value is kept, and a violated constraint was retried');

# Faults of the environment, more of them than max_attempts, and then one of the deployment.
$node->value(<<'END');
ALTER TABLE effect DROP CONSTRAINT effect_n_check;
CREATE SEQUENCE fault;
CREATE FUNCTION fault() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE USING ERRCODE = ('{53100,40001,25006,42501}'::text[])[nextval('fault')]; END $$;
CREATE TRIGGER fault AFTER INSERT ON effect EXECUTE FUNCTION fault();
SELECT inbox_requeue('wallet', 'retried', reason => 'allowed now')
END
# Not as a static member: librdkafka 2.0.2 can hang when one closes before it has polled its assignment.
start('-c', $program =~ s/, 'group.instance.id': 'only'//r =~ s/'group.id': 'wallet'/'group.id': 'faults'/r);
wait_until('the consumer exits', sub { return waitpid $consumer, WNOHANG });
my $status = $? >> 8;
is("$status|" . $node->value('SELECT last_value, (SELECT count(*) FROM idem.inbox_attempt) FROM fault'), '1|4|0', 'only the last fault ends the consumer, and none costs an attempt');
$node->value('DROP TRIGGER fault ON effect');
start('-c', $program);
reach('effect WHERE n = -1', 1);
is($node->value('SELECT state FROM idem.dead_letter WHERE kafka_offset = 950'), 'applied', 'the requeued letter is applied');
crash();

my $paid = '"call_id": "c1", "offering_id": "sql", "principal_id": "asha", "payment_id": "0f6c1d2e-0000-4000-8000-000000000001"';
produce('payments.payment-authorized', @$_) foreach ['hello'], [ qq({$paid, "payment_method_token": "s3cret"}), 'ce_id=a' ],
  [ qq({$paid, "cards": [{"card_number": "s3cret"}]}), 'ce_id=b' ], [ "{$paid}", 'ce_id=c', 'cvv=s3cret' ], [ "{$paid}", 'ce_id=d' ];
start('examples/enrollment', '--brokers', $brokers, '--database', "$database user=enrollment_service");
reach('enrollment.seat', 1);
crash();
is($node->value(q{SELECT count(*) FROM idem.dead_letter AS l WHERE masked AND l::text !~ ('s3cret|' || encode('s3cret', 'hex'))}), 4, 'enrollment: letters are masked');
like(slurp_file($log), qr{'event-50' from shop\.orders/0/50: }, 'the log has id and position');
unlike(slurp_file($log), qr/hello|s3cret/, 'and no payload');

done_testing();
