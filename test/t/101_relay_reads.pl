# How much the relay reads for an event does not depend on what the statistics said when its statements were planned,
# and a burst has each payload fetched about once.  The server counts.

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;

my $ROWS = 6000;
my $TOAST_INDEXES = q{oid IN (SELECT indexrelid FROM pg_index JOIN pg_class AS leaf ON indrelid = leaf.reltoastrelid
	WHERE leaf.relname ~ '^outbox_\d\d$')};

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 3);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "autovacuum = off\nfsync = off\n");
$node->wait_state('running');

sub publish_one
{
	$node->emit('t', key => 'lone', payload => '1');
	return $node->wait_published;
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

	return "INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 't', n % 100, $payload FROM generate_series(1, $ROWS) AS n";
}

# With a trigger, the extension marks by a statement too.  An operator's index must not attract it.
$node->alter(<<~'SQL');
	CREATE TRIGGER unchanged BEFORE UPDATE ON idem.outbox FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
	CREATE INDEX by_published_at ON idem.outbox (published_at);
	ANALYZE;
	SQL
publish_one();

my $before = index_entries_read();
$node->value(burst(q{'1'}));
$node->wait_published;
cmp_ok(index_entries_read() - $before, '<', 20 * $ROWS, 'index entries read for a burst onto a leaf that was analyzed while empty');

# A payload in TOAST is counted each time it is fetched.  These fill more than half of the window, so the relay steps over
# them in search of other topics.
$node->value('DROP INDEX idem.by_published_at; DROP TRIGGER unchanged ON idem.outbox');
$before = payloads_fetched();
my $writer = $node->session;
$writer->query('BEGIN');
$writer->query(burst(q{(SELECT to_jsonb(string_agg(md5(n || '/' || i), '')) FROM generate_series(1, 70) AS i)}));
my $by_writer = $writer->query("SELECT sum(pg_stat_get_xact_numscans(oid)) FROM pg_class WHERE $TOAST_INDEXES");
$writer->query('SELECT pg_stat_force_next_flush()');
$writer->query('COMMIT');
$node->wait_published;
my $fetches = (payloads_fetched() - $before - $by_writer) / $ROWS;
note("$fetches fetches a payload");
# The rest of a batch is lost a few times while idem-relay learns its size, which weighs in so short a burst.
ok($fetches >= 1 && $fetches < 1.7, 'a payload is fetched about once') or diag($fetches);

delivered_ok(compare($node, $kafka, 't'), 'both bursts', repeats => 0);

$writer->quit;
$node->stop;
done_testing;
