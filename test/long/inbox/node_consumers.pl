# The TypeScript package's consume on three brokers, with KafkaJS, Platformatic and the documented settings:
# deleted records, aborted transactions, added partitions, moved leaders, a moved and a stopped coordinator, and a clean
# stop of two consumers in a process.
#
# needs: kafka python typescript alone
# forms: extension:long

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use JSON::PP qw(encode_json);
use POSIX qw(WNOHANG);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Shop qw(library);
use Idem::Wait;

my @clients = qw(kafkajs platformatic);
my @topics = map { ($_, "$_-second") } @clients;    # each has a group of its name
my $partitions = 2;
my $produced = 0;
my $deleted = 0;
my %pid;

my %listing = (
	kafkajs => slurp_file('clients/node/src/inbox/inbox-methods.ts') =~ /kafka\.consumer\((\{.*?\})/,
	platformatic => slurp_file('clients/node/README.md') =~ /^const settings = (.*)/m);
my $python = (library('python') // die 'no Python libraries') . '/bin/python';
my $kafka = Idem::Kafka->new(nodes => 3, conf => "auto.leader.rebalance.enable=false\ntransaction.state.log.num.partitions=1\n");
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "listen_addresses = '127.0.0.1'\n");
$node->value(q{CREATE ROLE service LOGIN; SELECT idem.grant_rights('consumer', 'service');
	CREATE TABLE credit (n integer); GRANT INSERT ON credit TO service});

sub log_of { return "$PostgreSQL::Test::Utils::log_path/node_consumers_$_[0].log" }

sub start
{
	my ($client) = @_;
	my %settings = $listing{$client} =~ /(\w+): (\d+)/g;

	$pid{$client} = fork // die "fork: $!";
	return if $pid{$client};
	open STDOUT, '>>', log_of($client) or POSIX::_exit(127);
	open STDERR, '>&', \*STDOUT or POSIX::_exit(127);
	exec qw(setpriv --pdeathsig KILL env PGHOST=127.0.0.1 PGUSER=service PGDATABASE=postgres), 'PGPORT=' . $node->port,
	  'node', 'test/support/consumers/consumer.cjs', $client, $kafka->brokers, "$client,$client-second", 1,
	  encode_json({ map { $_ => $settings{$_} + 0 } keys %settings })
	  or POSIX::_exit(127);
}

# Runs Python with a client of the cluster, and returns what it prints.
sub python
{
	my ($code) = @_;
	my $output;

	IPC::Run::run([ $python, '-c', <<'END' . $code, $kafka->brokers, @topics ], '>', \$output) or die "Python has failed: $code";
import sys
from confluent_kafka import ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions

cluster, topics = {'bootstrap.servers': sys.argv[1], 'log_level': 0}, sys.argv[2:]
admin = AdminClient(cluster)

def results(futures):
    return [future.result() for future in futures.values()]

END
	chomp $output;
	return $output;
}

# Five events for each partition.
sub produce
{
	my ($in_transaction) = @_;
	my $transactional = $in_transaction ? 'True' : 'False';

	$produced = python(<<"END");
producer = Producer(cluster | ({'transactional.id': 'test'} if $transactional else {'enable.idempotence': True}))
if $transactional:
    producer.init_transactions()
    producer.begin_transaction()
n = $produced
for topic in topics:
    for partition in [*range($partitions)] * 5:
        n += 1
        producer.produce(topic, str(n), headers={'ce_id': f'event-{n}'}, partition=partition)
if $transactional:
    producer.commit_transaction()
assert producer.flush(120) == 0
print(n)
END
	return;
}

# With a long linger, Kafka gets only the marker of the aborted transaction, and not its records.
sub abort_transaction
{
	my ($linger_ms) = @_;

	python(<<"END");
from confluent_kafka import Consumer
observer = Consumer(cluster | {'group.id': 'observer', 'isolation.level': 'read_uncommitted'})
producer = Producer(cluster | {'transactional.id': 'test', 'linger.ms': $linger_ms})
producer.init_transactions()

def ends():
    return [observer.get_watermark_offsets(TopicPartition(topic, 0), 120)[1] for topic in topics]

# An abort leaves no marker in a partition that has yet to join the transaction.
before = ends()
for attempt in range(1000):
    producer.begin_transaction()
    for topic in topics:
        producer.produce(topic, '0', headers={'ce_id': f'aborted-{topic}'}, partition=0)
    assert $linger_ms or producer.flush(120) == 0
    is_marked = all(end > start for end, start in zip(ends(), before))
    producer.abort_transaction()
    if is_marked:
        break
assert is_marked
END
	return;
}

# Waits until each event is applied once, and each group has committed the end of each partition.
sub wait_consumed
{
	my $wanted = join '|', ($produced - $deleted) x 2;
	my $lag = <<"END";
from confluent_kafka.admin import OffsetSpec
for topic in topics:
    asked = [TopicPartition(topic, partition) for partition in range($partitions)]
    [group] = results(admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(topic, asked)]))
    ends = results(admin.list_offsets({one: OffsetSpec.latest() for one in asked}))
    if lag := sum(end.offset for end in ends) - sum(one.offset for one in group.topic_partitions):
        print(topic, lag)
END

	wait_until("the credits are $wanted",
		sub { my $seen = $node->value('SELECT count(*), count(DISTINCT n) FROM credit'); return ($seen eq $wanted, $seen) }, deadline => 300);
	wait_until('no group lags', sub { my $seen = python($lag); return ($seen eq '', $seen) });
	return;
}

sub resumes_ok
{
	my ($limit, $what) = @_;
	my $seconds = seconds_of(sub { produce(); wait_consumed() });

	note sprintf '%s: %.1f s', $what, $seconds;
	return in_time_ok($seconds, $limit, "new events are applied and committed after $what");
}

sub stops_ok
{
	my ($when) = @_;

	foreach my $client (@clients)
	{
		kill 'TERM', $pid{$client};
		in_time_ok(seconds_of(sub { wait_until("$client exits", sub { return waitpid $pid{$client}, WNOHANG }) }), 15, "$client exits $when");
		is($?, 0, 'with status 0');
	}
	return is(python('print(sum(len(group.members) for group in results(admin.describe_consumer_groups(topics))))'), 0, 'all have left their groups');
}

# Gives partition 0 of each of these topics the replicas that a function chooses for it.
sub reassign
{
	my ($replicas_of, @moving) = @_;
	my $file = PostgreSQL::Test::Utils::tempdir('plan') . '/plan.json';
	my @plan = map { { topic => $_, partition => 0, replicas => [ $replicas_of->($_) ] } } @moving;

	append_to_file($file, encode_json({ version => 1, partitions => \@plan }));
	$kafka->run_java('org.apache.kafka.tools.reassign.ReassignPartitionsCommand',
		'--bootstrap-server', $kafka->brokers, '--execute', '--reassignment-json-file', $file);
	wait_until('the partitions have moved', sub { return replicas_in_sync($_->{topic}) eq "@{ $_->{replicas} }" }) foreach @plan;
	return;
}

sub replicas_in_sync { return python("print(*sorted(admin.list_topics().topics['$_[0]'].partitions[0].isrs))") }

sub all_but_leader
{
	my ($topic) = @_;
	my $leader = $kafka->leader($topic, 0);

	return grep { $_ != $leader } 1 .. 3;
}

$kafka->create_topics(\@topics, $partitions);
produce('in a transaction') foreach 1, 2;    # the markers have the offsets 5 and 11
start($_) foreach @clients;
wait_consumed();
stops_ok('when it is idle');

# Partition 0 loses three unread events, and partition 1 only what was read, with its last marker.
produce();
python('results(admin.delete_records([TopicPartition(topic, *start) for topic in topics for start in [(0, 15), (1, 12)]]))');
$deleted = 3 * @topics;

# One fetch will have committed records between the two kinds of abort.
foreach my $linger_ms (0, 50_000)
{
	abort_transaction($linger_ms);
	produce('in a transaction');
}
start($_) foreach @clients;
wait_consumed();

$partitions = 4;
python("results(admin.create_partitions([NewPartitions(topic, $partitions) for topic in topics]))");
resumes_ok(300, 'partitions were added');

reassign(\&all_but_leader, @topics);
resumes_ok(30, 'a reassignment');

reassign(\&all_but_leader, '__consumer_offsets');
resumes_ok(30, 'the coordinator has moved');

reassign(sub { return 1 .. 3 }, '__consumer_offsets', @topics);
$kafka->stop($kafka->leader('__consumer_offsets', 0));
resumes_ok(30, "the coordinator's broker has stopped");

my $locker = $node->session;
$locker->query('BEGIN; LOCK credit');
produce();
wait_until('each consumer is in an effect', sub { return $node->value('SELECT count(*) FROM pg_locks WHERE NOT granted') == @topics });
stops_ok('while its effects wait, after clients that could not leave');
$locker->quit;
start($_) foreach @clients;
wait_consumed();
stops_ok('after it has applied the rest');

is( $node->value(q{SELECT string_agg(format('%s/%s %s', topic, kafka_partition, substring(error, '^\D+\d+ to \d+')), ', '
		ORDER BY topic COLLATE "C") FROM idem.dead_letter}),
	join(', ', map { "$_/0 Lost: Kafka has deleted offsets 12 to 14" } sort @topics),
	'the deleted events have dead letters, and there is no other');

$node->stop;
done_testing();
