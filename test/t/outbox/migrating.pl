# "Migrate from another producer" in docs/changing-kafka.md: the partitioners against librdkafka's,
# and the trigger on Debezium's table.
#
# needs: kafka
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use List::Util qw(uniq);
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

my %theirs = (murmur2 => 'murmur2_random', accounts => 'consistent_random', fnv1a => 'fnv1a_random');
my @keys = map { "acct-$_" . "\xc3\xa9" x ($_ % 3) } 1 .. 100;
my $kafka = Idem::Kafka->new;
$kafka->create_topics([ keys %theirs, 'outbox.event.order' ], 7);
my $node = Idem::Cluster->start_new('main', kafka => $kafka);

sub emit_keys
{
	my ($topic, $value) = @_;

	return $node->value("SELECT count(outbox_emit('$topic', 'acct-' || i || repeat(chr(233), i % 3), 'e', '$value')) FROM generate_series(1, 100) AS i");
}

# key => partition, of the records with a value
sub partitions
{
	my ($topic, $value) = @_;

	return { map { $_->{key} => $_->{partition} } grep { $_->{value} eq $value } read_topic($kafka, $topic) };
}

my %expected;
foreach my $topic (sort keys %theirs)
{
	my $lines = join '', map { "$_:0\n" } @keys;

	IPC::Run::run([ qw(kcat -P -K: -b), $kafka->brokers, '-t', $topic, '-X', "partitioner=$theirs{$topic}" ], '<', \$lines) or BAIL_OUT('kcat failed');
	$expected{$topic} = partitions($topic, 0);
	is(scalar(uniq(values %{ $expected{$topic} })), 7, "kcat uses every partition of $topic");
}

emit_keys('murmur2', 1);
$node->wait_published;
is_deeply(partitions('murmur2', 1), $expected{murmur2}, 'a topic without settings has the partitioner of Java');

$node->value((blocks('Keep keys in their partitions', 'sql'))[0]);
$node->value(q{INSERT INTO idem.topic (topic, partitioner) VALUES ('fnv1a', 'fnv1a')});
my $session = $node->session;
is($session->try(q{UPDATE idem.topic SET partitioner = 'random'})->{sqlstate}, '23514', 'an unknown partitioner is refused');

$session->query('BEGIN; LOCK TABLE idem.topic');
emit_keys($_, 2) foreach keys %theirs;
wait_until('the relay gives up on the locked settings', sub { return scalar($node->relay_status->{last_error} =~ /lock timeout/) });
$session->query('COMMIT');
$session->quit;
$node->wait_published;
is_deeply(partitions($_, 2), $expected{$_}, "keys go where $theirs{$_} puts them") foreach sort keys %theirs;

$kafka->freeze;
emit_keys('accounts', 3);
wait_until('events are in flight', sub { return $node->value('SELECT in_flight FROM idem.relay_status') });
$node->value(q{UPDATE idem.topic SET partitioner = 'fnv1a' WHERE topic = 'accounts'});
emit_keys('accounts', 4);
$kafka->thaw;
$node->wait_published;
is(scalar(keys %{ partitions('accounts', 3) }), 100, 'a change loses no event in flight');
is_deeply(partitions('accounts', 4), $expected{fnv1a}, 'later events follow the new partitioner');

$node->value(q{CREATE TABLE outboxevent (id uuid PRIMARY KEY, aggregatetype varchar(255), aggregateid varchar(255), type varchar(255), payload jsonb);
	CREATE ROLE shop; GRANT INSERT, DELETE ON outboxevent TO shop; SELECT idem.grant_rights('application', 'shop'), idem_pause()});
$node->safe_psql('postgres', (blocks("From Debezium's outbox table", 'sql'))[0]);
my @ids = map { "aaaaaaaa-aaaa-4aaa-8aaa-aaaaaaaaaaa$_" } 1, 2;
$node->safe_psql('postgres', qq{SET ROLE shop; BEGIN;
	INSERT INTO outboxevent VALUES ('$ids[0]', 'order', 'acct-3', 'placed', '{"total":1.50}'), ('$ids[1]', 'order', 'acct-3', 'erased', NULL);
	DELETE FROM outboxevent; COMMIT});
$node->value('SELECT idem_resume()');
$node->wait_published;
my $partition = $expected{murmur2}{'acct-3'};
is_deeply(
	[ map { [ header($_, 'id'), @$_{qw(key partition value)} ] } read_topic($kafka, 'outbox.event.order') ],
	[ [ $ids[0], 'acct-3', $partition, '{"total": 1.50}' ], [ $ids[1], 'acct-3', $partition, undef ] ],
	'the trigger keeps topic, id, key, partition and value');

$node->stop;
done_testing;
