# Events stay in their partitions when a topic grows, until an operator moves its keys during a pause.  The first event
# after a pause has the count that then holds.  So no key moves while a consumer that lags could apply its events out
# of order.
#
# needs: kafka psycopg
# forms: extension
# release: plain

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
$kafka->create_topics([ qw(other busy gone unstored), @topics ], 3);
my $node = Idem::Cluster->start_new('main', kafka => $kafka,
	conf => "fsync = off\nidem.kafka_brokers = '@{[ $kafka->proxied ]}'\nwal_writer_delay = 10s\n");
$node->value(q{CREATE ROLE operator; SELECT idem.grant_rights('operator', 'operator')});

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

sub pause_relay
{
	$node->value('SELECT idem_pause()');
	return wait_until('the pause has taken effect', sub {
		my $seen = $node->value('SELECT state, in_flight FROM idem.relay_state()');

		return ($seen eq 'paused|0', $seen);
	});
}

# A new relay asks for the current counts, as the old one would after five minutes.
sub restart_relay
{
	my $process = $node->relay_process;
	my $backend = $node->relay_status->{pid};

	kill 'TERM', $process;
	wait_until('the relay has ended', sub { return !kill 0, $process });
	emit(0, 'other');
	return $node->wait_new_worker($backend);
}

# How many partitions have events of a topic with this number.
sub spread
{
	my ($topic, $number) = @_;

	return $node->value("SELECT max(kafka_partition) + 1 FROM idem.outbox
		WHERE topic = '$topic' AND payload = '$number'");
}

sub wait_stopped
{
	my ($topic, $cause) = @_;

	return wait_until("$topic is stopped", sub {
		my $seen = $node->value("SELECT cause FROM idem.stopped_topics WHERE topic = '$topic'");

		return (scalar $seen =~ $cause, $seen);
	});
}

# ---- partitions that are added without a pause ----

emit(0, 'busy');
$node->wait_published;
$node->crash;
$node->start;
is($node->value('TABLE idem.topic_partitions'), 'busy|3|3', 'the count outlasts a crash');
publish_other();
$node->wait_published;
grow('busy');
restart_relay();
emit(1, 'busy');
$node->value(q{SELECT outbox_emit('busy', NULL, 'e', '2') FROM generate_series(1, 5000)});
$node->wait_published;
is($node->value(q{SELECT count(DISTINCT (partition_key, kafka_partition)) FROM idem.outbox
	WHERE topic = 'busy' AND partition_key IS NOT NULL}), 30, 'no key has moved');
cmp_ok(spread('busy', 2), '<=', 3, 'events without a key stay out of the new partitions too');

my $hint = $node->wait_state('running')->{hint};
my ($move) = $hint =~ /^Partitions are unused: topic busy has 6, .* first 3\. .* run (SELECT .*)\.$/
  or die "no statement in the hint: $hint";
is($node->try('SELECT idem_health(each_topic => true)')->{error}, '', 'unused partitions are healthy');
is($node->try("SET ROLE operator; $move")->{sqlstate}, '55000', 'keys do not move without a pause');
is($node->try("SELECT idem_pause() \\; $move")->{sqlstate}, '55000', 'nor in the transaction that begins one');
pause_relay();
unlike($node->relay_status->{hint}, qr/unused/, 'the hint of a pause comes first');
$node->value("SET ROLE operator; $move");
$node->value('SELECT idem_resume()');
emit(3, 'busy');
$node->wait_published;
is(spread('busy', 3), 6, "after the hint's statement, all partitions are used");
is($node->value('SELECT hint FROM idem.relay_status'), '', 'and the hint is gone');

# ---- a topic that the relay has found missing ----

emit(0, 'gone');
$node->wait_published;
$kafka->delete_topic('gone');
restart_relay();
emit(1, 'gone');
wait_stopped('gone', qr/gone/);
$kafka->create_topic('gone', 6);
$node->wait_published;
is(spread('gone', 1), 6, 'a topic that was missing starts afresh');

# ---- a count that can't be stored ----

$node->alter('ALTER TABLE idem.topic_partitions ADD CONSTRAINT as_if_full CHECK (false) NOT VALID');
restart_relay();
emit(0, 'unstored');
wait_stopped('unstored', qr/as_if_full/);
publish_other();
is(pending('unstored'), 30, 'only a topic without a stored count waits for the write');
$node->alter('ALTER TABLE idem.topic_partitions DROP CONSTRAINT as_if_full');

# ---- changes during a pause ----

emit(0, @topics);
$node->wait_published;
my $relay = $node->relay_process;
my $logged = -s $node->logfile;

$node->value("SELECT idem_pause('topic.$_')") for @changes;
publish_other();
change_topics('topic');
$node->value("SELECT idem_resume('topic.$_')") for @changes;
$node->wait_published;

pause_relay();
change_topics('relay');
$node->value("SELECT idem_move_keys('relay.$_')") for @changes;
$node->value('SELECT idem_resume()');
$node->wait_published;

pause_relay();
grow('outage');
$node->value(q{SELECT idem_move_keys('outage')});
emit(1, 'outage');
$kafka->stop;
$node->value('SELECT idem_resume()');
$node->wait_state('waiting for broker');
$kafka->start;
$node->wait_published;

is($node->relay_process, $relay, 'no resume has restarted the relay');
is_deeply(
	[ sort(slurp_file($node->logfile, $logged) =~ /partition count of topic (.*)/g) ],
	[ sort map { qq{"$_" has changed from 3 to } . (/fewer/ ? 2 : 6) } grep { !/same|topic.(?:grown|more)/ } @topics ],
	'each changed count is logged once');
is_deeply([ map { spread("topic.$_", 1) } @changes ], [ 2, 3, 3, 3 ], 'a resume alone adds no partitions');
is_deeply([ map { spread("relay.$_", 1) } @changes ], [ @new_count{@changes} ], 'idem_move_keys does');

restart_relay();
emit(2, @topics);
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
