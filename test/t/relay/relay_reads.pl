# What the relay reads, as the server counts it: at its start, it does not scan the outbox.
#
# The long form (IDEM_LONG) adds the other costs.  How much it reads for an event does not depend on what the statistics
# said when its statements were planned, and a burst has each payload fetched about once.  Neither parked rows nor an
# old event that is sent again make it read much.
#
# needs: kafka
# forms: extension plain
# release: extension:long plain:long

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Events;
use Idem::Kafka;
use Idem::Wait;

my $ROWS = 6000;
my $HISTORY = 30_000;
my $TOAST_INDEXES = q{oid IN (SELECT indexrelid FROM pg_index JOIN pg_class AS leaf ON indrelid = leaf.reltoastrelid
	WHERE leaf.relname ~ '^outbox_\d\d$')};

my $kafka = Idem::Kafka->new;
$kafka->create_topics([qw(t rare)], 3);
$kafka->create_topic('live', 1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "fsync = off\n");
$node->wait_state('running');

bursts() if $ENV{IDEM_LONG};
my $oldest = add_history();
starts();
if ($ENV{IDEM_LONG})
{
	resends();
	parked_rows() unless $node->{plain};
}
scan();
$node->stop;
done_testing;

# ---- steps ----

sub times_delivered
{
	my ($id) = @_;

	return scalar grep { $_ eq $id } event_ids(read_topic($kafka, 'live'));
}

# It asks Kafka, since a look into the outbox would count as a read.
sub publish_one
{
	my $id = $node->emit('live', key => 'k', payload => '1');

	wait_until('Kafka has the event', sub { return times_delivered($id) });
	return $id;
}

# Publishes an event, and buries it under published rows of yesterday and today.  Returns its id.
sub add_history
{
	my $id = publish_one();
	my $position = $node->{plain} ? '(idem.logged_position()).oldest' : 'idem.stored_position()';

	$node->value("INSERT INTO idem.outbox (topic, slot, published_at)
		SELECT 'history', (idem.outbox_slot() + 64 - n % 2) % 64, now() FROM generate_series(1, $HISTORY) AS n");
	publish_one();
	wait_until('the stored position has passed the history',
		sub { return $node->value("SELECT $position > last_value - 1100 FROM idem.outbox_seq") eq 't' });
	return $id;
}

sub counted
{
	my ($function, $relations) = @_;

	return $node->value_at_rest("SELECT sum($function(oid)) FROM pg_class WHERE $relations");
}

sub index_entries_read { return counted('pg_stat_get_tuples_returned', q{relkind = 'i' AND relname ~ '^outbox_\d\d'}) }

sub payloads_fetched { return counted('pg_stat_get_numscans', $TOAST_INDEXES) }

sub parked_rows_read { return counted('pg_stat_get_tuples_returned', q{relname ~ '^outbox_\d\d_topic_idx$'}) }

sub rows_scanned { return counted('pg_stat_get_tuples_returned', q{relname ~ '^outbox_\d\d$'}) }

sub burst
{
	my ($payload) = @_;

	return "INSERT INTO idem.outbox (topic, partition_key, payload)
		SELECT CASE n % 100 WHEN 0 THEN 'rare' ELSE 't' END, n % 99, $payload FROM generate_series(1, $ROWS) AS n";
}

sub entries_per_event
{
	my $before = index_entries_read();

	$node->value(burst(q{'1'}));
	# wait_published would use the operator's index, and each of its polls would count as the relay's reads.
	wait_until('all is published, as seen without an index',
		sub { return $node->value('SELECT count(*) FROM idem.outbox WHERE coalesce(published_at, parked_at) IS NULL') eq '0' });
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

# ---- cases ----

sub bursts
{
	# With a trigger, the extension marks by a statement too.  An operator's index must not attract it.
	$node->alter(<<~'SQL');
		CREATE TRIGGER unchanged BEFORE UPDATE ON idem.outbox FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
		CREATE INDEX by_published_at ON idem.outbox (published_at);
		ANALYZE;
		SQL
	publish_one();
	cmp_ok(least_of(\&entries_per_event, 6), '>=', 2, 'a few index entries are read for each event on a leaf that was analyzed while empty');

	# idem-relay loses the rest of a batch a few times while it learns its size, which weighs in so short a burst.
	$node->alter('DROP INDEX idem.by_published_at');
	$node->drop_trigger('unchanged');
	cmp_ok(least_of(\&fetches_per_event, 1.7), '>=', 1, 'a payload is fetched about once');

	delivered_ok(compare($node, $kafka, $_), "all bursts, topic $_", repeats => 0) foreach qw(t rare);
	return;
}

# The server restarts too, since a worker that ends alone hands its position to the next.  A relay reads the old rows,
# if it does, before it sends a new one.
sub starts
{
	my $before = $node->outbox_rows_read;

	$node->stop_relay('postgres');
	$node->restart;
	$node->start_relay('postgres');
	publish_one();
	my $read = $node->outbox_rows_read - $before;
	cmp_ok($read, '>', 0, 'the reads of a new relay are counted');
	return cmp_ok($read, '<', $HISTORY / 4, "it does not scan the outbox ($read rows)");
}

# This relay was not there when the history was written.
sub resends
{
	my $seq = $node->value("SELECT seq FROM idem.outbox WHERE event_id = '$oldest'");

	foreach my $commit ('COMMIT', q{PREPARE TRANSACTION 'again'; COMMIT PREPARED 'again'})
	{
		my ($before, $times) = ($node->outbox_rows_read, times_delivered($oldest));

		$node->value("BEGIN; UPDATE idem.outbox SET published_at = NULL WHERE seq = $seq; $commit");
		wait_until('the oldest event is sent again', sub { return times_delivered($oldest) > $times });
		publish_one();
		my $read = $node->outbox_rows_read - $before;
		cmp_ok($read, '<', $HISTORY / 2, "$commit: the relay sends an old event again without reading all that came since ($read rows)");
	}
	return;
}

# The worker reads the parked rows by their index, and of a topic that skips them only the first.  idem-relay reads them all.
sub parked_rows
{
	$node->value(q{INSERT INTO idem.topic (topic, on_failure) VALUES ('live', 'skip')});
	publish_one();    # by then the relay knows that setting
	my ($before, $scanned) = (parked_rows_read(), rows_scanned());

	$node->value(q{INSERT INTO idem.outbox (topic, partition_key, payload, parked_at) SELECT 'live', i, '1', now() FROM generate_series(1, 1000) AS i});
	my $read = wait_until('the relay has read the parked rows', sub { return parked_rows_read() - $before });
	cmp_ok($read, '<', 1000, 'it reads few parked rows of a topic that skips them');
	return is(rows_scanned(), $scanned, 'and does not scan the outbox');
}

sub scan
{
	my $before = $node->outbox_rows_read;

	$node->value('SELECT idem_relay_sweep()');
	wait_until('the relay has read the history', sub { my $read = $node->outbox_rows_read - $before; return ($read >= $HISTORY, $read) });
	return pass('the count does show a scan that was asked for');
}
