# The relay where it is easily got wrong: several leaves at once, rows that take
# the place of others, rows that can't be sent, and errors at bad moments.
#
# needs: kafka
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Process;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topics([qw(t old)], 1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka);
$node->wait_state('running');

# The worker sleeps when it has nothing to do.
sub comes_to_rest
{
	my ($when) = @_;

	$node->wait_rest(10);
	pass("$when: the worker comes to rest");
	return;
}

sub values_read { return join(' ', map { $_->{value} // 'NULL' } read_topic($kafka, 't')) }

# Rows of several leaves go out in the order of seq, and the worker then rests.
$node->value(q(INSERT INTO idem.outbox (topic, partition_key, payload, slot)
	SELECT 't', 'k', to_jsonb(i), i % 2 + 10 FROM generate_series(1, 10) AS i));
$node->wait_published;
is(values_read(), join(' ', 1 .. 10), 'rows of two leaves are published in the order of seq');
comes_to_rest('two leaves');
$node->value(q(INSERT INTO idem.outbox (topic, partition_key, payload, slot)
	SELECT 't', 'k', to_jsonb(10 + i), (i * 37) % 64 FROM generate_series(1, 640) AS i));
$node->wait_published;
is(values_read(), join(' ', 1 .. 650), 'rows of all leaves are published in the order of seq');
comes_to_rest('all leaves');

# A topic for rows that will stay in flight, since a partition that is silent for a second takes no more.
foreach (1 .. 2)
{
	$node->emit('old', payload => '0');
	$node->wait_published;
}

# Far ends of seq.
$node->value(q{SELECT setval('idem.outbox_seq', 9223372036854775807)});
my @far = ('9223372036854775807', '1000000000000', '-9223372036854775808', '0');
$node->value("INSERT INTO idem.outbox (seq, topic, payload) SELECT seq, 't', to_jsonb(seq) FROM unnest('{" . join(',', @far) . "}'::bigint[]) AS seq");
$node->wait_published;
is(join(' ', sort split / /, (values_read() =~ s/^.*? 650 //r)), join(' ', sort @far), 'the lowest and the highest seq are published');
comes_to_rest('far ends of seq');

# Other rows with the same seq and place, while the old ones are in flight.
my $before = scalar(read_topic($kafka, 't'));
$node->while_relay_held(sub { $node->value('TRUNCATE idem.outbox; ALTER SEQUENCE idem.outbox_seq RESTART WITH 1000') });
$kafka->kill9;
$node->value(q(INSERT INTO idem.outbox (seq, topic, payload) SELECT i, 'old', to_jsonb('old' || i) FROM generate_series(1, 3) AS i));
wait_until('the old rows are in flight', sub { my $seen = $node->relay_status->{in_flight}; return ($seen == 3, $seen) });
$node->value('TRUNCATE idem.outbox');
$node->value(q(INSERT INTO idem.outbox (seq, topic, payload) SELECT i, 't', to_jsonb('new' || i) FROM generate_series(1, 3) AS i));
wait_until('the new rows are in flight, too', sub { my $seen = $node->relay_status->{in_flight}; return ($seen == 6, $seen) });
$kafka->start;
$node->wait_published;
my @after = map { $_->{value} } read_topic($kafka, 't');
splice @after, 0, $before;
is(scalar(grep { $_ eq '"new1"' || $_ eq '"new2"' || $_ eq '"new3"' } @after), 3, 'rows that took the place of others are published');
is($node->value(q(SELECT count(*) FROM idem.outbox WHERE published_at IS NOT NULL AND kafka_offset IS NOT NULL)), '3', 'and marked once they were');

# A row that can't be made into a record: its text would take a gigabyte.
my $huge = '[' . join(',', ('1e131071') x 9000) . ']';
$node->write_unchecked("INSERT INTO idem.outbox (topic, payload) VALUES ('t', '\"before\"'), ('t', '$huge'), ('t', '\"behind\"')");
wait_until('the rows around a broken one are published, and that is parked',
	sub { my $seen = $node->value('SELECT count(published_at), count(parked_at) FROM idem.outbox'); return ($seen eq '5|1', $seen) });
like($node->value('SELECT last_error FROM idem.outbox WHERE parked_at IS NOT NULL'), $node->{plain} ? qr/out of memory|exceeds maximum/ : qr/too large/, 'the row says why');
my $rss = memory_of($node->relay_process, 'VmHWM');
cmp_ok($rss, '<', 200_000, "the worker stays small ($rss kB)");
$node->value(q(DELETE FROM idem.outbox WHERE published_at IS NULL));
$node->wait_state('running');

# A cancelled worker goes on.
my $worker = $node->relay_status->{pid};
$node->value("SELECT pg_cancel_backend($worker)");
$node->emit('t', payload => '"cancelled"');
$node->wait_published;
is($node->relay_status->{pid}, $worker, 'pg_cancel_backend does not end the worker');

# A first read that fails is tried again, without another commit.
my ($locker, $other) = ($node->session, $node->session);
$locker->query('BEGIN');
$locker->query('LOCK TABLE idem.paused IN ACCESS EXCLUSIVE MODE');
$other->query("INSERT INTO idem.outbox (topic, payload) VALUES ('t', '\"late\"')");
$other->query("SELECT pg_terminate_backend($worker)");
wait_until('the new worker has failed to read',
	sub { my $log = slurp_file($node->logfile); return (scalar($log =~ /canceling statement due to lock timeout.*canceling statement due to lock timeout/s), substr($log, -300)) });
$locker->query('ROLLBACK');
$node->wait_published;
pass('a failed first read is tried again');

# A commit, and a signal, that come while a mark waits are not slept over.
$locker->query(q{SELECT pg_advisory_lock(7357, hashtext('relay-before-mark'))});
$node->set('idem.test_points' => 'relay-before-mark=wait');
$node->emit('t', payload => '"marked late"');
wait_until('the mark waits', sub { return $node->value(q{SELECT count(*) FROM pg_stat_activity WHERE 'idem relay' IN (backend_type, usename) AND wait_event_type = 'Lock'}) });
$node->reset('idem.test_points');
$node->emit('t', payload => '"behind it"');
# after a second the worker tells its statistics at once, and has no reason of its own to wake up
wait_until('the mark has waited for two seconds', sub { return $node->value(q{SELECT count(*) FROM pg_stat_activity WHERE 'idem relay' IN (backend_type, usename) AND xact_start < clock_timestamp() - interval '2 s'}) });
$locker->query('SELECT pg_advisory_unlock_all()');
$node->wait_published;
pass('an event that commits while a mark waits is published');

# A lock on the outbox delays marks; the acknowledgements are kept.  (A worker that does not
# know the topic yet sends nothing to it while Kafka is away.)
$node->emit('t', payload => '"known"');
$node->wait_published;
$kafka->freeze;
my $id = $node->emit('t', payload => '"acknowledged"');
wait_until('the row is in flight', sub { my $seen = $node->relay_status->{in_flight}; return ($seen == 1, $seen) });
$locker->query('BEGIN');
$locker->query('LOCK TABLE idem.outbox IN SHARE MODE');
$kafka->thaw;
$node->wait_state('retrying');
is($node->value("SELECT published_at FROM idem.outbox WHERE event_id = '$id'"), '', 'a row that is locked is not marked');
$locker->query('COMMIT');
$node->wait_published;
is(scalar(grep { $_ eq $id } event_ids(read_topic($kafka, 't'))), 1, 'it is marked later, and was sent once');

$node->stop;
done_testing;
