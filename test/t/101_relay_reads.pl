# How much the relay reads for an event does not depend on what the statistics said when its statements were planned,
# and a burst has each payload fetched about once.  The server counts.

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Wait;

my $ROWS = 6000;
my $TOAST_INDEXES = q{oid IN (SELECT indexrelid FROM pg_index JOIN pg_class AS leaf ON indrelid = leaf.reltoastrelid
	WHERE leaf.relname ~ '^outbox_\d\d$')};

my $kafka = Idem::Kafka->new;
$kafka->create_topic($_, 3) foreach qw(t rare);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "autovacuum = off\nfsync = off\n");
$node->wait_state('running');

# wait_published would use the operator's index below, and each of its polls would count as the relay's reads.
sub wait_without_index
{
	return wait_until('all is published, as seen without an index',
		sub { return $node->value('SELECT count(*) FROM idem.outbox WHERE coalesce(published_at, parked_at) IS NULL') eq '0' });
}

sub publish_one
{
	$node->emit('t', key => 'lone', payload => '1');
	return wait_without_index();
}

# The relay's counts reach the server with those of its marks.
sub counted
{
	my ($function, $relations) = @_;

	$node->outbox_rows_read(\&publish_one);
	return $node->value("SELECT sum($function(oid)) FROM pg_class WHERE $relations");
}

sub index_entries_read { return counted('pg_stat_get_tuples_returned', q{relkind = 'i' AND relname ~ '^outbox_\d\d'}) }

sub payloads_fetched { return counted('pg_stat_get_numscans', $TOAST_INDEXES) }

sub burst
{
	my ($payload) = @_;

	return "INSERT INTO idem.outbox (topic, partition_key, payload)
		SELECT CASE n % 100 WHEN 0 THEN 'rare' ELSE 't' END, n % 99, $payload FROM generate_series(1, $ROWS) AS n";
}

# With a trigger, the extension marks by a statement too.  An operator's index must not attract it.
$node->alter(<<~'SQL');
	CREATE TRIGGER unchanged BEFORE UPDATE ON idem.outbox FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
	CREATE INDEX by_published_at ON idem.outbox (published_at);
	ANALYZE;
	SQL
publish_one();

sub entries_per_event
{
	my $before = index_entries_read();

	$node->value(burst(q{'1'}));
	wait_without_index();
	return (index_entries_read() - $before) / $ROWS;
}

# A payload in TOAST is counted each time it is fetched.  These fill more than half of the window, so the relay steps over
# them in search of the other topic.
sub fetches_per_event
{
	my $before = payloads_fetched();
	my $writer = $node->session;

	$writer->query('BEGIN');
	$writer->query(burst(q{(SELECT to_jsonb(string_agg(md5(n || '/' || i), '')) FROM generate_series(1, 70) AS i)}));
	my $by_writer = $writer->query("SELECT sum(pg_stat_get_xact_numscans(oid)) FROM pg_class WHERE $TOAST_INDEXES");
	$writer->query('SELECT pg_stat_force_next_flush()');
	$writer->query('COMMIT');
	$writer->quit;
	$node->wait_published;
	return (payloads_fetched() - $before - $by_writer) / $ROWS;
}

# When the broker stalls, rows are deferred and read again.  So a burst is repeated until one has met no stall.
sub least_of
{
	my ($measure, $limit) = @_;

	return wait_until("a burst with a count below $limit", sub { my $seen = $measure->(); note($seen); return ($seen < $limit && $seen, $seen) });
}

cmp_ok(least_of(\&entries_per_event, 6), '>=', 2, 'a few index entries are read for each event on a leaf that was analyzed while empty');

# idem-relay loses the rest of a batch a few times while it learns its size, which weighs in so short a burst.
$node->value('DROP INDEX idem.by_published_at');
$node->drop_trigger('unchanged');
cmp_ok(least_of(\&fetches_per_event, 1.7), '>=', 1, 'a payload is fetched about once');

delivered_ok(compare($node, $kafka, $_), "all bursts, topic $_", repeats => 0) foreach qw(t rare);

$node->stop;
done_testing;
