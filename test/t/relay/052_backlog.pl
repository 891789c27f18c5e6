# What was held up for long goes out beside new events, which don't wait for it: the
# rows of a topic that was away, and those of a key that was held.  An old event that is
# to be sent again goes out too, however many were published since.
#
# needs: kafka
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Wait;

my $many = $ENV{IDEM_LONG} ? 500_000 : 100_000;
my $kafka = Idem::Kafka->new;
$kafka->create_topics([qw(live held)], 2);
my $node = Idem::Cluster->start_new('main', kafka => $kafka);
my $session = $node->session;
my %rows;

$node->wait_state('running');

# Writes events; gives the seq of the last one.
sub write_rows
{
	my ($topic, $key, $count) = @_;

	$rows{$topic} += $count;
	return $session->query(qq{WITH rows AS (INSERT INTO idem.outbox (topic, partition_key, payload)
		SELECT '$topic', $key, to_jsonb(i) FROM generate_series(1, $count) AS i RETURNING seq) SELECT max(seq) FROM rows});
}

sub is_published { return $session->query("SELECT published_at IS NOT NULL FROM idem.outbox WHERE seq = $_[0]") eq 't' }

sub wait_published
{
	my ($name, $seq) = @_;

	wait_until("$name is published", sub { return is_published($seq) });
	return;
}

# Writes events to the live topic until a row is published.  Those that wait for it are
# published after it; most are not.
sub others_go_on
{
	my ($name, $last, @live) = @_;

	wait_until("$name is published", sub { push @live, write_rows('live', q('one'), 1); return is_published($last) });
	wait_published("$name: the last live event", $live[-1]);

	my $seqs = join ', ', @live;
	my $before = $session->query("SELECT count(*) FROM idem.outbox WHERE seq IN ($seqs) AND published_at < (SELECT published_at FROM idem.outbox WHERE seq = $last)");
	cmp_ok($before, '>=', @live / 2, "new events go out beside $name: $before of " . @live);
	return;
}

# A key that is held; its rows lie before and behind all that follow.
my $held = $session->query(q{INSERT INTO idem.outbox (topic, partition_key, payload, attempts, parked_at)
	VALUES ('held', 'key', '0', 5, now()) RETURNING seq});
$rows{held}++;
write_rows('held', q('key'), 10);

# A topic that is not there, with a large backlog.
my $last = write_rows('late', q('key-' || i % 100), $many);
wait_published('the live topic', write_rows('live', q('one'), 1));
$kafka->create_topic('late', 2);
wait_until('the late topic goes on', sub { return is_published($last - $many + 1) });
others_go_on('the backlog of a topic', $last);

# The key is let go.
$last = write_rows('held', q('key'), 10);
wait_published('what came after the held rows', write_rows('live', q('one'), 1));
ok(!is_published($last), 'the key is held');
$session->query("BEGIN; UPDATE idem.outbox SET parked_at = NULL, attempts = 0 WHERE seq = $held");
# This backlog is gone so soon that a slow test would write too few events beside it.
my @with_release = map { write_rows('live', q('one'), 1) } 1 .. 5;
$session->query('COMMIT');
others_go_on('the backlog of a key', $last, @with_release);

# One of the first events is to be sent again: by a worker that has just started, and so was not
# there when the others were published.
my $position = $node->{plain} ? '(idem.logged_position()).oldest' : 'idem.stored_position()';
wait_until('the stored position has passed the backlogs', sub { return $node->value("SELECT $position > $last - 1000") eq 't' });
# The server restarts, since a worker that ends alone hands its position to the next.
$session->quit;
$node->stop_relay('postgres');
$node->restart;
$node->start_relay('postgres');
$session = $node->session;
wait_published('what comes after the restart', write_rows('live', q('one'), 1));
# An event of a topic that the new worker does not know yet is deferred, and resumed with the backlog.
wait_published('an event of the topic', write_rows('held', q('key'), 1));
my $again = 0;
foreach my $way (q{}, q{PREPARE TRANSACTION 'again'; COMMIT PREPARED 'again'})
{
	my $name = 'an old event that is sent again' . ($way ? ' by a prepared transaction' : '');

	$session->query("BEGIN; UPDATE idem.outbox SET published_at = NULL WHERE seq = $held; " . ($way || 'COMMIT'));
	$again++;
	wait_published($name, $held);
}

foreach my $topic (sort keys %rows)
{
	my $seen = compare($node, $kafka, $topic);

	delivered_ok($seen, "topic $topic", rows => $rows{$topic}, published => $rows{$topic}, repeats => $topic eq 'held' ? $again : 0);
}
is($node->value('SELECT order_violations FROM idem.relay_status'), 0, 'no violation of the order');

$session->quit;
$node->stop;
done_testing;
