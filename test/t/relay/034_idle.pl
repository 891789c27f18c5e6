# An idle relay runs no transaction, so it reads no table and no catalog; a look
# for rows that finds none costs the same while another session holds a snapshot
# under which nothing that was marked can be removed, and beside rows of a held key.
#
# Only the long form (IDEM_LONG) counts those costs.
#
# needs: kafka
# long needs: alone
# forms: extension
# release: extension:long

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka);
$node->wait_state('running');

sub number_of_read
{
	my $number = $node->relay_transactions('t');

	$node->wait_published;
	return $number;
}

# The first event raises the stored position, which takes a transaction of its own up to a second later.
number_of_read();
wait_until('the position is stored', sub { return $node->value('SELECT idem.stored_position() >= 0') eq 't' });
my @busy = map { number_of_read() } 1 .. 2;
$node->wait_rest(100);
$node->reload;
$node->wait_rest(20);
my $idle = number_of_read();
is($idle - $busy[1], $busy[1] - $busy[0], 'no transaction was run while the worker was idle, also for a reload');

# Commits that wrote no event wake nobody.
$node->value('CREATE TABLE other (id int)');
my $session = $node->session;
$session->query('INSERT INTO other VALUES (1)') foreach 1 .. 50;
$session->query(q{BEGIN; INSERT INTO idem.outbox (topic, payload) VALUES ('t', '1'); ROLLBACK}) foreach 1 .. 50;
is(number_of_read() - $idle, $idle - $busy[1], 'nor for commits without events and events rolled back');

# What a read costs, in blocks of the outbox, of its indexes and TOAST: all
# sessions' together, for 50 single events.  Nobody else may look into the outbox
# meanwhile, so the relay's counter says what is published.
sub published { return $node->relay_status->{published} }

sub emit_one
{
	my $before = published();

	$session->query(q{SELECT outbox_emit('t', 'k', 'e', '1')});
	wait_until('it is published', sub { my $seen = published(); return ($seen == $before + 1, $seen) });
	return;
}

# Lets the relay finish what came before, and has the writer report its statistics.
sub settle
{
	$node->wait_rest(3);
	emit_one();
	$node->wait_rest(3);
	$session->query('SELECT pg_stat_force_next_flush()');
	return;
}

sub blocks
{
	return $node->value_at_rest(q{SELECT sum(coalesce(heap_blks_read + heap_blks_hit, 0) + coalesce(idx_blks_read + idx_blks_hit, 0)
			+ coalesce(toast_blks_read + toast_blks_hit, 0) + coalesce(tidx_blks_read + tidx_blks_hit, 0))
		FROM pg_statio_all_tables WHERE schemaname = 'idem' AND relname LIKE 'outbox%'});
}

sub marks { return $node->value_at_rest(q{SELECT sum(n_tup_upd) FROM pg_stat_all_tables WHERE schemaname = 'idem' AND relname LIKE 'outbox%'}) }

sub cost_of_50
{
	settle();
	my ($before, $marks) = (blocks(), marks());
	emit_one() foreach 1 .. 50;
	settle();
	# The writer touches blocks too, but only the relay updates rows.
	cmp_ok(marks(), '>', $marks, 'the statistics include the work of the relay');
	return (blocks() - $before) / 50;
}

# Transactions that are prepared, of which the relay can't be told at their commit.
sub cost_of_prepared
{
	my ($statement, $events) = @_;

	settle();
	my ($before, $published) = (blocks(), published());
	foreach my $n (1 .. 20)
	{
		$session->query("BEGIN; $statement; PREPARE TRANSACTION 'p$n'");
		$session->query("COMMIT PREPARED 'p$n'");
	}
	wait_until('their events are published', sub { my $seen = published(); return ($seen == $published + $events, $seen) });
	settle();
	return (blocks() - $before) / 20;
}

# Rows that take hours at one a second; the indexes are as deep with more of them.
sub publish_many
{
	$node->value(q{INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 't', 'k' || i % 100, to_jsonb(i) FROM generate_series(1, 20000) AS i});
	$node->wait_published;
	$node->value('VACUUM idem.outbox');
	return;
}

if ($ENV{IDEM_LONG})
{
	publish_many();
	my $without = cost_of_50();
	# None of their old versions can be removed, by vacuum or on the way.
	my $holder = $node->session;
	$holder->query('BEGIN ISOLATION LEVEL REPEATABLE READ');
	$holder->query('SELECT count(*) FROM idem.outbox');
	publish_many();
	my $with = cost_of_50();
	$holder->quit;
	cmp_ok($with, '<', $without * 2, sprintf 'an event costs %.1f blocks with a snapshot held, %.1f without', $with, $without);
	cmp_ok($without, '<', 100, 'which are few');

	my $look = cost_of_prepared('SELECT 1', 0);
	cmp_ok($look, '<', 100, "a prepared transaction without events costs $look blocks");
	my $emits = cost_of_prepared(q{INSERT INTO idem.outbox (topic, payload) VALUES ('t', '1')}, 20);
	cmp_ok($emits, '>', 0, 'the blocks of prepared transactions are counted');
	cmp_ok($emits - $look, '<', $without * 2, "one with an event costs $emits");

	# Unpublished rows behind a parked one are passed once, and not with each event.
	$node->value(q{INSERT INTO idem.outbox (topic, partition_key, payload, attempts, parked_at) VALUES ('t', 'held', '0', 5, now())});
	$node->value(q{INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 't', 'held', to_jsonb(i) FROM generate_series(1, 20000) AS i});
	my $behind = cost_of_50();
	cmp_ok($behind, '<', $without * 2, sprintf 'an event costs %.1f blocks with 20,000 rows of a held key', $behind);
	$node->value('UPDATE idem.outbox SET parked_at = NULL, attempts = 0 WHERE parked_at IS NOT NULL');
	$node->wait_published;
}

# What the server has forgotten by a restart is found all the same.
$session->query(q{BEGIN; INSERT INTO idem.outbox (topic, payload) VALUES ('t', '"kept"'); PREPARE TRANSACTION 'kept'});
$session->quit;
$node->restart;
$node->emit('t', payload => '1');
$node->wait_published;
$node->value(q{COMMIT PREPARED 'kept'});
$node->wait_published;
is($node->value(q{SELECT count(*) FROM idem.outbox WHERE payload = '"kept"' AND published_at IS NOT NULL}), 1, 'an event that was prepared before a restart is published');

$node->stop;
done_testing;
