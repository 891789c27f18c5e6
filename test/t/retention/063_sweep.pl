# The sweep beside others: it keeps what came since, nobody waits for it, and a forgotten event is
# never applied a second time.  The relay goes on with a leaf that was emptied.  A foreign key keeps what it
# refers to and nothing else, and a subscriber keeps what is its own.
#
# needs: kafka
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Wait;

use constant ROWS => 1000;

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, tells_waits => 1, conf => "wal_level = logical\nmax_wal_senders = 5\n");
my ($sweeper, $reader, $writer) = map { $node->session } 1 .. 3;

# The leaf of five days ago, full of events that were published then.
my $leaf = $node->value('SELECT (extract(epoch FROM now())::bigint / 86400 - 5) % 64');
my $table = sprintf 'idem.outbox_%02d', $leaf;
my $old_event = "INSERT INTO idem.outbox (topic, slot, published_at) SELECT 't', $leaf, now() - interval '5 days'";
my $rows = "SELECT count(*) FROM $table";
$node->value("$old_event FROM generate_series(1, @{[ROWS]})");

# ---- a reader that stays ----

# Begins a sweep that has found all rows to be old, and waits for the reader.
sub sweep_beside_the_reader
{
	$sweeper->send('CALL idem_sweep()');
	wait_until('the sweep has the leaf against writers, or has given it up', sub {
		return $sweeper->answered || $node->value("SELECT count(*) FROM pg_locks WHERE relation = '$table'::regclass AND mode = 'ShareRowExclusiveLock' AND granted") eq '1';
	});
	return;
}

$reader->query("BEGIN; SELECT FROM $table LIMIT 1");
sweep_beside_the_reader();
is($node->value('SELECT count(*) FROM idem.outbox'), ROWS, 'others read all leaves');
$node->emit('t', key => 'new', payload => '"today"');
is_deeply([ $node->waits_told ], [], 'nobody has waited');

# After 5 seconds it gives the leaf up in any case, which may be before the writer comes.
my ($begun, $answer) = (1);
wait_until('the sweep makes way for a writer', sub {
	sweep_beside_the_reader() unless $begun;
	$begun = 0;
	$writer->query("UPDATE $table SET event_type = 'changed'");
	$answer = $sweeper->answer;
	return (scalar($answer->{error} =~ /WARNING: .*"$table" keeps expired rows until the next sweep: another session waits for the table/), $answer->{error});
});
is($answer->{output}, '0|0|0|0|0|1', 'and leaves the leaf for another time');
is($node->value($rows), ROWS, 'all rows are there');
$reader->query('COMMIT');

# ---- rows that are not committed ----

$writer->query('BEGIN');
my $event = $writer->query("INSERT INTO idem.outbox (topic, slot, parked_at) VALUES ('t', $leaf, now()) RETURNING event_id");
is($sweeper->query('CALL idem_sweep()'), '0|0|0|0|0|1', 'a leaf with a row that is not committed stays');
$writer->query("PREPARE TRANSACTION 'old'");
is($sweeper->query('CALL idem_sweep()'), '0|0|0|0|0|1', 'nor with one of a prepared transaction');
$writer->query("COMMIT PREPARED 'old'");
$answer = $sweeper->try('CALL idem_sweep()');
is($answer->{output}, '0|0|' . ROWS . '|0|0|0', 'committed, the parked event lets the others go');
like($answer->{error}, qr/NOTICE: .*removed @{[ROWS]} rows of "$table"/, 'which it says');
is($node->value("SELECT event_id FROM $table"), $event, 'and is still there');
$node->value("DELETE FROM idem.outbox WHERE event_id = '$event'");
is($sweeper->query('CALL idem_sweep()'), '0|0|0|0|0|0', 'given up, it has left nothing to remove');
is($node->value("SELECT pg_relation_size('$table')"), 0, 'but an empty file');

# ---- the relay ----

$event = $node->value("INSERT INTO idem.outbox (topic, slot, payload) VALUES ('t', $leaf, '1') RETURNING event_id");
$node->wait_published;
is((event_ids(read_topic($kafka, 't')))[-1], $event, 'an event in a leaf that was emptied is published');

# ---- a consumer ----

# An id of so many days ago, which a consumer applied then.
sub old_id
{
	my ($days, $consumer, $database) = (@_, 'c');
	my $id = $node->value("SELECT (lpad(to_hex((extract(epoch FROM now()) * 1000)::bigint - $days * 86400000), 12, '0') || '70008000000000000000')::uuid", $database);

	$node->value("INSERT INTO idem.inbox VALUES ('$consumer', '$id', idem.inbox_slot('$id'), now() - interval '$days days')", $database);
	return $id;
}

foreach my $level ('READ COMMITTED', 'REPEATABLE READ', 'SERIALIZABLE')
{
	my $id = old_id(17);

	$writer->query("BEGIN ISOLATION LEVEL $level");
	is($writer->query('SELECT count(*) FROM idem.inbox_forgotten'), 0, "$level: nothing is forgotten");
	is($sweeper->query('CALL idem_sweep()'), '0|0|0|1|0|0', "$level: the id is forgotten");
	is($writer->try("SELECT inbox_apply('c', '$id')")->{sqlstate}, 'ID006', "$level: who began before is not told that it is new");
	$writer->query('ROLLBACK');
	is($node->value("SELECT inbox_apply('newer', '$id')"), 't', "$level: for a newer consumer it is new");
	$node->value('TRUNCATE idem.inbox, idem.inbox_forgotten');
}

# A leaf that no sweep has emptied is an alarm.  The block that stays when a few ids were deleted is none: autovacuum leaves
# so small a table alone.
my $kept_leaves = 'SELECT inbox FROM idem.kept_leaves()';
old_id(17);
is($sweeper->query('CALL idem_sweep()'), '0|0|0|1|0|0', 'an id is deleted');
is($node->value($kept_leaves), 0, 'and nothing seems to stay');
old_id(17);
$node->value("INSERT INTO idem.inbox SELECT consumer || i, event_id, slot, applied_at FROM idem.inbox, generate_series(1, @{[ROWS]}) AS i");
is($node->value($kept_leaves), 1, 'ids that no sweep has deleted stay');
$node->value('TRUNCATE idem.inbox, idem.inbox_forgotten');

# ---- foreign keys ----

# One that lets go, and one that does not, and would say so only when the sweep commits.
my $id = old_id(17);
my ($kept, $free) = map { $node->value("INSERT INTO idem.outbox (topic, slot, published_at) VALUES ('t', ($leaf + $_) % 64, now() - interval '5 days') RETURNING seq || ',' || slot") } 0, 63;
$node->while_relay_held(sub { $node->value(<<"END") });
CREATE TABLE invoice (seq bigint, slot smallint, FOREIGN KEY (seq, slot) REFERENCES idem.outbox ON DELETE SET NULL);
CREATE TABLE delivery (consumer text COLLATE "C", event_id uuid, slot smallint, FOREIGN KEY (consumer, event_id, slot) REFERENCES idem.inbox ON DELETE SET NULL);
CREATE TABLE audit (seq bigint, slot smallint, FOREIGN KEY (seq, slot) REFERENCES idem.outbox DEFERRABLE INITIALLY DEFERRED);
INSERT INTO invoice VALUES ($free);
INSERT INTO delivery SELECT consumer, event_id, slot FROM idem.inbox;
INSERT INTO audit VALUES ($kept);
SELECT idem_try_insert('p', 'k', sha256('1'));
UPDATE idem.idempotency SET expires_at = '2000-01-01', sweep_at = '2000-01-01';
END
$answer = $sweeper->try('CALL idem_sweep()');
is($answer->{output}, '1|0|1|1|0|1', 'a foreign key keeps the event that it refers to, and nothing else');
like($answer->{error}, qr/WARNING:  23503: "$table" keeps expired rows until the next sweep: .* violates foreign key constraint "audit_seq_slot_fkey/, 'which it says');
is($node->value("SELECT string_agg(seq || ',' || slot, ' ') FROM idem.outbox WHERE published_at < now() - interval '3 days'"), $kept, 'the event is there');
is($node->value('SELECT count(seq) FROM invoice') . $node->value('SELECT count(event_id) FROM delivery'), '00', 'ON DELETE SET NULL has done so');
is($node->try("SELECT inbox_apply('c', '$id')")->{sqlstate}, 'ID006', 'the id is noted');
$node->while_relay_held(sub { $node->value('DROP TABLE invoice, delivery, audit') });
$node->value("TRUNCATE idem.inbox, idem.inbox_forgotten; DELETE FROM idem.outbox WHERE published_at < now() - interval '3 days'");

# ---- a subscriber ----

# Two databases: each has the rows of the publisher and some of its own.
foreach my $database ('publisher', 'subscriber')
{
	$node->value("CREATE DATABASE $database");
	$node->value('CREATE EXTENSION idem', $database);
}
$node->value($_, 'publisher') foreach 'CREATE PUBLICATION everything FOR ALL TABLES', q{SELECT pg_create_logical_replication_slot('sweep', 'pgoutput')};
$node->value(q{SELECT setval('idem.outbox_seq', 1000)}, 'subscriber');
$node->value(sprintf(q{CREATE SUBSCRIPTION sweep CONNECTION '%s dbname=publisher' PUBLICATION everything WITH (create_slot = false, copy_data = false)}, $node->connstr), 'subscriber');

# Waits until the subscriber has all that the publisher has written.
sub wait_replicated
{
	my $mark = $node->emit('mark', database => 'publisher');

	wait_until('the changes have come to the subscriber', sub { return $node->value("SELECT count(*) FROM idem.outbox WHERE event_id = '$mark'", 'subscriber') eq '1' });
	return;
}

# An event that was published then, and an id that was applied then.
sub old_rows
{
	my ($database, $consumer) = @_;

	$node->value($old_event, $database);
	return old_id(17, $consumer, $database);
}

my $common = old_rows('publisher', 'c');
wait_replicated();
my $own = old_rows('subscriber', 'own');
$event = $node->value("INSERT INTO idem.outbox (topic, slot) VALUES ('own', $leaf) RETURNING event_id", 'subscriber');
is($node->value('CALL idem_sweep()', 'publisher'), '0|0|1|1|0|0', 'the publisher removes what has expired');
wait_replicated();
is($node->value("SELECT count(*) FROM idem.outbox WHERE event_id = '$event'", 'subscriber'), '1', 'an unpublished event of the subscriber is still there');
is($node->value("SELECT inbox_apply('own', '$own')", 'subscriber'), 'f', 'and what the subscriber alone has applied is still known');
is($node->try("SELECT inbox_apply('c', '$common')", 'subscriber')->{sqlstate}, 'ID006', 'what the publisher has forgotten is forgotten there, and not new');

# Both forget the same ids.
$common = old_rows('publisher', $_) foreach 'c', 'own';
wait_replicated();
is($node->value('CALL idem_sweep()', 'subscriber'), '0|0|3|3|0|0', 'the subscriber removes what has expired');
is($node->value('CALL idem_sweep()', 'publisher'), '0|0|2|2|0|0', 'and so does the publisher');
wait_replicated();
is($node->try("SELECT inbox_apply('own', '$_')", 'subscriber')->{sqlstate}, 'ID006', 'the subscriber has forgotten it, and knows that') foreach $own, $common;
$node->value('DROP SUBSCRIPTION sweep', 'subscriber');

# ---- a dump ----

# pg_dump has its snapshot, and waits for a table, while the sweep removes what it has still to read.
$node->value('CREATE DATABASE dumped');
$node->value('CREATE TABLE locked ()', 'dumped');
$node->value('CREATE EXTENSION idem', 'dumped');
$id = old_rows('dumped', 'c');
$event = $node->emit('t', database => 'dumped');
my $locker = $node->session('dumped');
$locker->query('BEGIN; LOCK TABLE locked');
my $folder = PostgreSQL::Test::Utils::tempdir;
my $dump = IPC::Run::start([ 'pg_dump', '-f', "$folder/dump", '-d', $node->connstr('dumped') ]);
wait_until('pg_dump waits', sub { return $node->value(q{SELECT count(*) FROM pg_locks WHERE relation = 'locked'::regclass AND NOT granted}, 'dumped') });
is($node->value('CALL idem_sweep()', 'dumped'), '0|0|1|1|0|0', 'the sweep does not wait for a pg_dump');
$locker->query('COMMIT');
$locker->quit;
ok(IPC::Run::finish($dump), 'pg_dump ends');
$node->value('CREATE DATABASE restored');
$node->command_ok([ 'psql', '-X', '-q', '-v', 'ON_ERROR_STOP=1', '-f', "$folder/dump", 'restored' ], 'it can be restored');
is($node->value("SELECT inbox_apply('c', '$id')", 'restored'), 'f', 'and knows what was applied');
is($node->value('SELECT event_id FROM idem.outbox WHERE published_at IS NULL', 'restored'), $event, 'and what is to be published');

# ---- the worker ----

$node->value("CREATE FUNCTION $_ AS 'idem' LANGUAGE C") foreach 'test_sweep() RETURNS void', 'test_sweep_next_time(timestamptz) RETURNS timestamptz STRICT';
$node->value("UPDATE idem.outbox SET published_at = now() - interval '4 days' WHERE slot = $leaf");
my $seen = -s $node->logfile;
$node->value('SELECT test_sweep()');
is($node->value($rows), 0, 'the worker sweeps');
like(slurp_file($node->logfile, $seen), qr/LOG:  idem sweep of database "postgres" removed 0 records, 0 responses, 1 events, 0 event ids and 0 once keys/, 'and says so');

# Where the extension is missing.
$node->value('CREATE DATABASE other');
$node->value("CREATE FUNCTION test_sweep() RETURNS void AS 'idem' LANGUAGE C", 'other');
$seen = -s $node->logfile;
$node->value('SELECT test_sweep()', 'other');
unlike(slurp_file($node->logfile, $seen), qr/ERROR|FATAL|idem sweep/, 'without the extension it does nothing');

# ---- bad input ----

# Each reload has one new mistake; the value before it stays.
foreach my $mistake ([ 'idem.event_retention', '0', '3d' ], [ 'idem.inbox_retention', '61d', '15d' ], [ 'idem.retention_at', '25:00', $node->value('SHOW idem.retention_at') ])
{
	my ($name, $value, $before) = @$mistake;

	$node->append_conf('postgresql.conf', "$name = '$value'\n");
	$seen = -s $node->logfile;
	$node->reload;
	wait_until("the log tells of $name", sub { return slurp_file($node->logfile, $seen) =~ /LOG:  .*"$name"/ });
	is($node->safe_psql('postgres', "SHOW $name"), $before, "$name = $value: the value before it stays");
}
$node->append_conf('postgresql.conf', "$_->[0] = '$_->[1]'\n") foreach [ 'idem.event_retention', '3d' ], [ 'idem.inbox_retention', '15d' ];

# ---- when it begins ----

$node->set('log_timezone' => 'Europe/Berlin', 'idem.retention_at' => '02:30');
wait_until('the settings are there', sub { return $node->value('SHOW idem.retention_at') eq '02:30' });
my %next = (
	'2026-06-01 00:29:59+00' => '2026-06-01 00:30:00+00',
	'2026-06-01 00:30:00+00' => '2026-06-02 00:30:00+00',
	'2026-12-31 12:00:00+00' => '2027-01-01 01:30:00+00',
	# clocks are put forward from 2:00 to 3:00, and back from 3:00 to 2:00
	'2026-03-28 12:00:00+00' => '2026-03-29 01:30:00+00',
	'2026-10-24 12:00:00+00' => '2026-10-25 01:30:00+00');
is($node->value("SET timezone = 'UTC'; SELECT test_sweep_next_time('$_')"), $next{$_}, "after $_") foreach sort keys %next;

$_->quit foreach $sweeper, $reader, $writer;
$node->stop;
done_testing;
