# Spring's listeners on three brokers, with Spring Boot 4: a wrong deserializer and an Error under auto-commit lose nothing,
# requeued letters get their inbox's effect, deleted records are logged, and a leader may stop.
# A thread whose record waits stays in its group and skips nothing, and the status shows that the brokers are away.
# With the new group protocol and kafka-clients 4.2, a member that joins during a wait leaves no partition paused.
#
# needs: kafka kafka42 python java_package
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Shop qw(library);
use Idem::Wait;

my @TOPICS = qw(paid auto single batch);

my $python = (library('python') // die 'no Python libraries') . '/bin/python';
my $jars = library('java') // die 'no Java libraries';
my $classes = PostgreSQL::Test::Utils::tempdir('java');
system_or_bail(qw(javac -J-XX:TieredStopAtLevel=1 -proc:none -parameters -d), $classes,
	'-cp', "$ENV{IDEM_JAVA_PACKAGE}:" . slurp_file("$jars/boot3"), 'test/support/clients/spring-consumer/Wallet.java');
my $class_path = join ':', $classes, $ENV{IDEM_JAVA_PACKAGE},
  grep { !m{(?:/jooq|-data-|aspect|spring-web|hibernate|jakarta.persistence|spring-orm|-jpa)[^/]*$} } split /:/, slurp_file("$jars/boot4");

my $kafka = Idem::Kafka->new(nodes => 3);
$kafka->create_topics(\@TOPICS, 1);
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "listen_addresses = '127.0.0.1'\nmax_prepared_transactions = 1\n");
$node->value(q{CREATE ROLE service LOGIN; SELECT idem.grant_rights('consumer', 'service');
	CREATE TABLE entry (topic text, kind text, n integer); GRANT SELECT, INSERT ON entry TO service});

my ($service, $log);

sub start
{
	my ($state, $program, @options) = @_;

	$log = "$PostgreSQL::Test::Utils::log_path/spring_consumers_$state.log";
	$service = IPC::Run::start([
		qw(setpriv --pdeathsig KILL env PGHOST=127.0.0.1 PGUSER=service PGDATABASE=postgres), 'PGPORT=' . $node->port,
		qw(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp), $class_path, @options, "-D$state=true",
		'-Dbrokers=' . $kafka->brokers, $program // 'shop.Wallet'
	], '<', \undef, '>', $log, '2>&1');
	return;
}

sub stop
{
	$service->signal('TERM');
	return $service->finish;
}

# Events FIRST to LAST of each topic.
sub produce
{
	my ($first, $last, @topics) = @_;

	return system_or_bail($python, '-c', <<'END', $kafka->brokers, $first, $last, @topics);
import sys
from confluent_kafka import Producer

brokers, first, last, *topics = sys.argv[1:]
producer = Producer({'bootstrap.servers': brokers, 'enable.idempotence': True})
for topic in topics:
    for n in range(int(first), int(last) + 1):
        partition = n % 4 if topic in ('wide', 'shared') else 0
        producer.produce(topic, str(n), 'acme', partition, headers={'ce_id': f'{topic}-{n}'})
sys.exit(producer.flush(120))
END
}

sub entries_are
{
	my ($topic, $numbers, $what) = @_;
	my $entries = "FROM entry WHERE topic = '$topic' AND n > 0";

	wait_until($what, sub { my $seen = $node->value("SELECT count(*) $entries"); return ($seen >= @$numbers, $seen) });
	return is($node->value("SELECT string_agg(n::text, ' ' ORDER BY n) $entries"), "@$numbers", $what);
}

sub wait_for_log
{
	my ($pattern) = @_;

	return wait_until("the log has $pattern", sub { return scalar(slurp_file($log) =~ $pattern) });
}

produce(1, 20, @TOPICS);
start('broken');
entries_are('paid', [ 1 .. 20 ], 'a sound listener applies its events');
wait_for_log(qr{the deserializer failed on $_/0/0}) foreach qw(single batch);
wait_for_log(qr/Stopping container due to an Error/);
stop();
entries_are('auto', [ 1 .. 5 ], 'an Error stops its container');
is($node->value('SELECT count(*) FROM idem.dead_letter'), 0, 'no fault of the deployment has made a letter');

produce(21, 30, 'paid');
$kafka->administrate('truncate', 'paid');
my %inbox_of = (paid => 'credits', single => 'debits', batch => 'debits', another => 'nobody');
$node->value(qq{SELECT inbox_fail('$inbox_of{$_}', '$_', 0, 0, 'bug', 'letter-$_', 'acme', '0', max_attempts => 1),
	inbox_requeue('$inbox_of{$_}', 'letter-$_')}) foreach sort keys %inbox_of;

start('repaired');
entries_are($_, [ 1 .. 20 ], "$_: after the repair, no event is missing") foreach qw(auto single batch);
wait_until('the letters are applied', sub { return $node->value('SELECT count(*) FROM entry WHERE n = 0') >= 3 });
is($node->value('SELECT topic, kind FROM entry WHERE n = 0 ORDER BY topic'), "batch|debit\npaid|credit\nsingle|debit",
	'a letter gets the effect of its inbox, also on a quiet topic');
is($node->value(q{SELECT topic FROM idem.dead_letter WHERE state = 'requeued'}), 'another', 'that of another inbox stays requeued');

produce(31, 40, 'paid');
wait_for_log(qr/Kafka no longer has/);
is_deeply([ slurp_file($log) =~ /ERROR.*Kafka no longer has (offsets .*?),/g ], ['offsets 20 to 29 of paid/0'], 'deleted records are logged once');

my $leader = $kafka->leader('paid', 0);
$kafka->stop($leader);
produce(41, 60, 'paid');
entries_are('paid', [ 1 .. 20, 31 .. 60 ], 'the listener follows a new leader');
stop();

sub status_becomes
{
	my ($state) = @_;

	wait_until("the status is $state", sub { my $last = (slurp_file($log) =~ /^status (\w+)/mg)[-1] // ''; return ($last eq $state, $last) });
	return pass("the status is $state");
}

# Two threads have partitions 0 and 1, and 2 and 3.  Event 4 is the first of partition 0.
$kafka->start($leader);
$kafka->create_topics(['wide'], 4);
$node->value(q{BEGIN; SELECT inbox_apply('wide', 'wide-4'::bytea); PREPARE TRANSACTION 'frozen'});
start('watched', 'idem.Watched');
status_becomes('WORKING');
produce(4, 11, 'wide');
wait_for_log(qr/(?:waits for another transaction.*?){12}/s);    # three times max.poll.interval.ms
status_becomes('RETRYING');
produce(14, 15, 'wide');
wait_until('the other thread goes on', sub { return $node->value(q{SELECT count(*) FROM entry WHERE topic = 'wide' AND n > 13}) == 2 });

# The waiting thread is given all partitions, and their records.
$node->value(q{INSERT INTO entry (topic) VALUES ('stop the second thread')});
wait_for_log(qr/^the first thread has 4 partitions after the stop/m);
produce(16, 40, 'wide');
$node->value(q{ROLLBACK PREPARED 'frozen'});
entries_are('wide', [ 4 .. 11, 14 .. 40 ], 'a rebalance during the wait skips nothing');
unlike(slurp_file($log), qr/poll timeout has expired/, 'no thread was evicted');

$node->value(q{INSERT INTO entry (topic) VALUES ('start the second thread')});
status_becomes('WORKING');
$kafka->kill9;
status_becomes('WAITING_FOR_KAFKA');
$kafka->start;
status_becomes('WORKING');
stop();

sub tell_service
{
	my ($command) = @_;

	return $node->value(qq{DELETE FROM entry WHERE n IS NULL; INSERT INTO entry (topic) VALUES ('$command')});
}

sub first_thread_gets
{
	my ($count) = @_;

	return wait_until("the first thread has $count partitions", sub {
		my $last = (slurp_file($log) =~ /^status .* with (\d+) partitions/mg)[-1] // '';
		return ($last eq $count, $last);
	});
}

IPC::Run::run([ 'bash', '-c', '. test/lib.sh && kafka42_jars' ], '>', \my $client) or BAIL_OUT('no jars');
chomp $client;
$class_path = join ':', glob("$client/kafka-clients-*.jar"), $class_path;
$node->value('DELETE FROM entry');
# With this name, a HashSet has a partition that the first thread gives up before those that it keeps.
$kafka->create_topics(['shared'], 4);
start('new_protocol', 'idem.Watched',
	qw(-Dtopic=shared -Dprotocol=consumer -Dlogging.level.org.apache.kafka.common.utils=info));
wait_for_log(qr/Kafka version: 4\.2\./);
first_thread_gets(2);

# The client's own thread may win the race, so there are several rounds.
foreach my $first (100, 108, 116, 124)
{
	tell_service('stop the second thread');
	first_thread_gets(4);
	$node->value(qq{BEGIN; SELECT inbox_apply('wide', 'shared-$first'::bytea); PREPARE TRANSACTION 'frozen'});
	produce($first, $first + 3, 'shared');
	wait_for_log(qr/'shared-$first' .* waits for another transaction/);
	tell_service('start the second thread');
	first_thread_gets(2);
	$node->value(q{ROLLBACK PREPARED 'frozen'});
	produce($first + 4, $first + 7, 'shared');
	entries_are('wide', [ 100 .. $first + 7 ], 'with the new protocol, all partitions go on after the wait');
}
unlike(slurp_file($log), qr/IllegalStateException/, 'a revoked partition is no error');

stop();
$node->stop;
done_testing();
