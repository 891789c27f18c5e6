# The sweep gives back the space of indexes, and needs neither more pages for each record beside an open snapshot, nor more memory
# for each batch.  Only rows that it should have removed are an alarm.
#
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::Cluster;

my ($page, $rows) = (8192, 20_000);

my $node = Idem::Cluster->start_new('main', conf => "wal_level = logical\nidem.databases = ''\n");
my ($sweeper, $other) = map { $node->session } 1 .. 2;
$sweeper->query(q{CREATE ROLE operator; SELECT idem.grant_rights('operator', 'operator'); SET ROLE operator});

my $day = int(time / 86_400) - 20;
my $slot = $day % 64;
my ($inbox, $outbox) = map { sprintf 'idem.%s_%02d', $_, $slot } qw(inbox outbox);
my $id_prefix = sprintf '%012x70008000', $day * 86_400_000;

sub add_ids
{
	my ($consumer, $count, $age) = @_;

	return $node->value("INSERT INTO idem.inbox SELECT '$consumer', ('$id_prefix' || lpad(n::text, 12, '0'))::uuid, $slot, now() - interval '$age'
		FROM generate_series(1, $count) AS n");
}

sub add_events
{
	my ($count, $age) = @_;

	return $node->value("INSERT INTO idem.outbox (event_id, topic, slot, published_at)
		SELECT gen_random_uuid(), 't', $slot, now() - interval '$age' FROM generate_series(1, $count)");
}

sub sweep { return $sweeper->query('CALL idem_sweep()') }

sub index_pages
{
	my ($leaf) = @_;

	return $node->value("SELECT max(pg_relation_size(indexrelid)) FROM pg_index WHERE indrelid = '$leaf'::regclass") / $page;
}

# ---- the indexes of emptied leaves ----

$node->value('CREATE PUBLICATION events FOR TABLE idem.outbox');
add_ids('c', $rows, '20 d');
add_events($rows, '20 d');
is(sweep(), join('|', 0, 0, $rows, $rows, 0, 0), 'events and ids are deleted by rows');
$node->value("VACUUM $inbox, $outbox");
cmp_ok(index_pages($_), '>', 50, "VACUUM leaves the indexes of $_") foreach $inbox, $outbox;

add_ids('late', 1, '0');
$other->query("BEGIN; SELECT FROM $inbox");
my $answer = $sweeper->try('CALL idem_sweep()');
like($answer->{error}, qr/55P03: "$inbox" keeps the space of its indexes/, 'the sweep gives way to a reader');
is($answer->{output}, '0|0|0|0|0|0', 'and does not count the leaf as kept');
cmp_ok(index_pages($outbox), '<=', 32, 'it rebuilds the large indexes of an empty leaf');
$other->query('COMMIT');

sweep();
is(index_pages($inbox), 2, 'and those of a leaf with a late id');
is($node->value("SELECT inbox_apply('late', '${id_prefix}000000000001')"), 'f', 'which is still known');
my $index_file = "SELECT pg_relation_filenode('${inbox}_pkey')";
my $rebuilt = $node->value($index_file);
sweep();
is($node->value($index_file), $rebuilt, 'but only once');

# ---- the alarm ----

sub kept_leaves { return $sweeper->query('SELECT * FROM idem.kept_leaves()') }

$node->value("TRUNCATE $inbox");
add_ids('c', 1000, '20 d');
add_events(1000, '20 d');
add_ids('new consumer', 1000, '1 h');
add_events(1000, '1 h');
is(kept_leaves(), '1|1', 'expired rows are an alarm, also with newer ones behind them');
sweep();
is(kept_leaves(), '0|0', 'old events that were applied or published only now are none');
add_ids('behind', 1000, '20 d');
$node->value("INSERT INTO idem.outbox (topic, slot, parked_at) SELECT 't', $slot, now() FROM generate_series(1, 100)");
is(kept_leaves(), '1|1', 'expired ids and parked events at the end of a leaf are one');
$other->query("BEGIN; REINDEX INDEX ${inbox}_pkey");
like(kept_leaves(), qr/^1\|/, 'the figure does not wait for an index that is being rebuilt');
$other->query("ROLLBACK; TRUNCATE $inbox, $outbox");

# ---- records ----

# Seven records share each sweep_at, so batches end among equal ones.
sub add_records
{
	my ($count) = @_;

	return $node->value(<<"END");
TRUNCATE idem.idempotency;
SELECT idem_try_insert('p', 'k', sha256('1'));
INSERT INTO idem.idempotency
SELECT copy.*
FROM idem.idempotency AS original, generate_series(1, $count) AS n, jsonb_populate_record(original,
	jsonb_build_object('idempotency_key', n::text, 'expires_at', '2001-01-01', 'sweep_at', to_timestamp(n / 7))) AS copy
ORDER BY md5(n::text);
SELECT pg_stat_force_next_flush();
END
}

sub record_pages_read
{
	$sweeper->query('SELECT pg_stat_force_next_flush()');
	return $node->value(q{SELECT heap_blks_hit + heap_blks_read + idx_blks_hit + idx_blks_read
		FROM pg_statio_all_tables WHERE relid = 'idem.idempotency'::regclass});
}

sub pages_per_record
{
	my ($count) = @_;

	add_records($count);
	$other->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
	my $before = record_pages_read();
	is(sweep(), "$count|0|0|0|0|0", "all of $count records are deleted beside an open snapshot");
	$other->query('COMMIT');
	return (record_pages_read() - $before) / $count;
}

my ($few, $many) = map { pages_per_record($_) } $rows / 10, $rows;
cmp_ok($many, '<', 1.2 * $few, "ten times as many records take no more pages each: $few and $many");

add_records(6000);
$node->alter(<<'END');
CREATE TABLE memory (bytes bigint);
CREATE FUNCTION note_memory() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
	INSERT INTO public.memory SELECT sum(total_bytes) FROM pg_backend_memory_contexts WHERE name = 'SPI TupTable';
	RETURN NULL;
END $$;
CREATE TRIGGER note_memory AFTER DELETE ON idem.idempotency EXECUTE FUNCTION note_memory();
END
sweep();
is($node->value('SELECT count(*), max(bytes) - min(bytes) FROM memory'), '7|0', 'no batch leaves its result in memory');

$node->value(q{UPDATE idem.idempotency SET expires_at = '2001-01-01', sweep_at = '2001-01-01'});
$node->alter(<<'END');
CREATE FUNCTION keep_row() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER keep_row BEFORE DELETE ON idem.idempotency FOR EACH ROW EXECUTE FUNCTION keep_row();
END
is($node->value('SELECT * FROM idem.sweep_records(1)'), '0|0|f', 'a full batch that a trigger keeps is the last');
$node->value('TRUNCATE idem.idempotency');

# ---- ids that only look like version 7: see docs/interoperability.md ----

# Their leaf is the same, and the last id lies between the others.
my ($lowest, $highest, $between) = map { sprintf '%012x7abc9def0123456789ab', ($day - 64 * $_) * 86_400_000 } 300, 100, 200;
$node->value("SELECT inbox_apply('bare', '$_'), inbox_apply('named', 'hash:$_')") foreach $lowest, $highest;
$node->value(q{UPDATE idem.inbox SET applied_at = now() - interval '20 d'});
is(sweep(), '0|0|0|4|0|0', 'ids that were made of a hash expire');
is($node->try("SELECT inbox_apply('bare', '$lowest')")->{sqlstate}, 'ID006', 'one that looks decades old is not applied again');
is($node->value("SELECT inbox_apply('named', 'hash:$between')"), 't', 'with a prefix, a new one is not taken for an old event');

$_->quit foreach $sweeper, $other;
$node->stop;
done_testing;
