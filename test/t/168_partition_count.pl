# After a pause of a topic or of the whole relay, the first event uses the partition count that Kafka has now.  So no
# key moves later, when a consumer that lags would apply its events out of order.

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Wait;

my %new_count = (grown => 6, more => 6, fewer => 2, same => 3);
my @changes = sort keys %new_count;
my @topics = ('outage', map { ("topic.$_", "relay.$_") } @changes);
my $kafka = Idem::Kafka->new(proxy => 1);
$kafka->create_topics([ 'other', @topics ], 3);
my $node = Idem::Cluster->start_new('main', kafka => $kafka,
	conf => "fsync = off\nidem.kafka_brokers = '@{[ $kafka->proxied ]}'\n");

my $consumer = <<'END';
import sys
import idem, psycopg

def effect(db, message):
    db.execute('INSERT INTO effect VALUES (%s, %s, %s)', [message.topic, message.key.decode(), int(message.value)])

inbox = idem.Inbox('wallet', lambda: psycopg.connect(sys.argv[1]), effect)
inbox.consume({'bootstrap.servers': sys.argv[2]}, sys.argv[3:])
END

# An event with this number for each of 30 keys.
sub emit
{
	my ($number, @names) = @_;

	$node->value("SELECT outbox_emit('$_', key, 'e', '$number') FROM generate_series(1, 30) AS key") for @names;
	return;
}

sub pending
{
	my ($topic) = @_;

	return $node->value("SELECT count(*) FROM idem.outbox WHERE topic = '$topic' AND published_at IS NULL");
}

# The relay reads the pauses before it sends, so it has seen those that precede these events.
sub publish_other
{
	emit(0, 'other');
	return wait_until('another topic is published', sub { return pending('other') == 0 });
}

sub grow
{
	my ($topic) = @_;

	$kafka->administrate('partitions', $topic, 6);
	return wait_until("$topic has grown", sub { return eval { $kafka->leader($topic, 5) } // (0, $@) });
}

sub change_topics
{
	my ($scope) = @_;

	grow("$scope.grown");
	for my $change (qw(more fewer same))
	{
		$kafka->delete_topic("$scope.$change");
		$kafka->create_topic("$scope.$change", $new_count{$change});
	}
	return emit(1, map { "$scope.$_" } @changes);
}

emit(0, @topics);
$node->wait_published;
my $relay = $node->relay_process;

$node->value("SELECT idem_pause('topic.$_')") for @changes;
publish_other();
change_topics('topic');
$node->value("SELECT idem_resume('topic.$_')") for @changes;
$node->wait_published;

$node->value('SELECT idem_pause()');
$node->wait_state('paused');
change_topics('relay');
$node->value('SELECT idem_resume()');
$node->wait_published;

$node->value(q{SELECT idem_pause('outage')});
publish_other();
grow('outage');
emit(1, 'outage');
$kafka->stop;
$node->value(q{SELECT idem_resume('outage')});
$node->wait_state('waiting for broker');
$kafka->start;
$node->wait_published;

is($node->relay_process, $relay, 'no resume has restarted the relay');
is_deeply(
	[ sort(slurp_file($node->logfile) =~ /partition count of topic (.*)/g) ],
	[ sort map { qq{"$_" has changed from 3 to } . (/fewer/ ? 2 : 6) } grep { !/same/ } @topics ],
	'each changed count is logged once');

# A new relay has the current counts, as the old one would after five minutes.
my $backend = $node->relay_status->{pid};
kill 'TERM', $relay;
wait_until('the relay has ended', sub { return !kill 0, $relay });
emit(2, @topics);
$node->wait_new_worker($backend);
$node->wait_published;

$node->value('CREATE TABLE effect (topic text, key text, number integer, n serial)');
my $process = IPC::Run::start([ qw(setpriv --pdeathsig KILL env PYTHONPATH=clients/python python3 -B -c),
	$consumer, $node->connstr('postgres'), $kafka->brokers, @topics ], '<', '/dev/null');
wait_until('the consumer has caught up', sub {
	my $seen = $node->value('SELECT count(*) FROM effect WHERE number > 0');

	return ($seen >= 2 * 30 * @topics, $seen);
});
$process->signal('TERM');
$process->finish or die 'the consumer has failed';
for my $topic (@topics)
{
	is($node->value("SELECT DISTINCT array_agg(number ORDER BY n) FROM effect
		WHERE topic = '$topic' AND number > 0 GROUP BY key"), '{1,2}', "$topic: each key is applied once, in order");
	is($node->value("SELECT count(DISTINCT (partition_key, kafka_partition)) FROM idem.outbox
		WHERE topic = '$topic' AND payload <> '0'"), 30, "$topic: no key has moved since the resume");
}

# The relay asks over a new connection, which the proxy leaves without an answer.
$node->value(q{SELECT idem_pause('outage')});
publish_other();
$kafka->{proxy}->slow(3600, 0);
emit(3, 'outage');
$node->value(q{SELECT idem_resume('outage')});
publish_other() for 1, 2;
is(pending('outage'), 30, "only the resumed topic waits for Kafka's answer");

done_testing();
