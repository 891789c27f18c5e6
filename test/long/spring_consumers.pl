# Spring's listeners on three brokers, with Spring Boot 4: a wrong deserializer and an Error under auto-commit lose nothing,
# requeued letters get their listener's effect and tenant, deleted records are logged, and a leader may stop.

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
system_or_bail('cp', '-R', "clients/java/src/$_/resources/.", $classes) foreach qw(main test);
system_or_bail(qw(javac -J-XX:TieredStopAtLevel=1 -proc:none -parameters -d), $classes, '-cp', slurp_file("$jars/boot3"),
	glob('clients/java/src/main/java/idem/*.java'), 'test/clients/spring-consumer/Wallet.java');
my $class_path = join ':', $classes,
  grep { !m{(?:/jooq|-data-|aspect|spring-web|hibernate|jakarta.persistence|spring-orm|-jpa)[^/]*$} } split /:/, slurp_file("$jars/boot4");

my $kafka = Idem::Kafka->new(nodes => 3);
$kafka->create_topics(\@TOPICS, 1);
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "listen_addresses = '127.0.0.1'\n");
$node->value(q{CREATE ROLE service LOGIN; SELECT idem.grant_rights('consumer', 'service');
	CREATE TABLE entry (topic text, kind text, tenant text, n integer); GRANT INSERT ON entry TO service});

my ($service, $log);

sub start
{
	my ($state) = @_;

	$log = "$PostgreSQL::Test::Utils::log_path/spring_consumers_$state.log";
	$service = IPC::Run::start([
		qw(setpriv --pdeathsig KILL env PGHOST=127.0.0.1 PGUSER=service PGDATABASE=postgres), 'PGPORT=' . $node->port,
		qw(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp), $class_path, "-D$state=true", '-Dbrokers=' . $kafka->brokers, 'shop.Wallet'
	], '<', \undef, '>', $log, '2>&1');
	return;
}

sub stop
{
	$service->signal('TERM');
	return $service->finish;
}

# Events FIRST to LAST of each topic, whose key is the tenant.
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
        producer.produce(topic, str(n), 'acme', headers={'ce_id': f'{topic}-{n}'})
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
$node->value(qq{SELECT inbox_fail('wallet', '$_', 0, 0, 'bug', 'letter-$_', 'globex', '0', max_attempts => 1), inbox_requeue('wallet', 'letter-$_')})
  foreach qw(another paid single batch);

start('repaired');
entries_are($_, [ 1 .. 20 ], "$_: after the repair, no event is missing") foreach qw(auto single batch);
wait_until('the letters are applied', sub { return $node->value('SELECT count(*) FROM entry WHERE n = 0') >= 3 });
is($node->value('SELECT topic, kind, tenant FROM entry WHERE n = 0 ORDER BY topic'), "batch|debit|default\npaid|credit|globex\nsingle|debit|globex",
	'a letter gets the effect and the tenant of its listener, also on a quiet topic');
is($node->value(q{SELECT topic FROM idem.dead_letter WHERE state = 'requeued'}), 'another', 'that of another topic stays requeued');

produce(31, 40, 'paid');
wait_for_log(qr/Kafka no longer has/);
is_deeply([ slurp_file($log) =~ /ERROR.*Kafka no longer has (offsets .*?),/g ], ['offsets 20 to 29 of paid/0'], 'deleted records are logged once');

$kafka->stop($kafka->leader('paid', 0));
produce(41, 60, 'paid');
entries_are('paid', [ 1 .. 20, 31 .. 60 ], 'the listener follows a new leader');

stop();
$node->stop;
done_testing();
