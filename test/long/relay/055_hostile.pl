# A failing or busy topic does not stop others: events of a topic that was used before, and of
# one that never was, go out while its rows still wait.
#
# What roles may not do at all is in test/sql/hostile.sql.  The rows that they can't write are
# written here all the same, by a superuser: honest failures leave such rows behind as well.
#
# The log has how long events of the other application took beside each attack.  The long form
# (IDEM_LONG) adds events that are slow to convert, and 40,000 refusals.
#
# needs: kafka alone
# forms: extension:long

use strict;
use warnings FATAL => 'all';

use List::Util qw(max);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Session;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topics([ 'victim', 'hostile', map({ "new-$_" } 1 .. 19), map { "many-$_" } 0 .. 99 ], 2);
# A record without a key has no place in a compacted topic.
$kafka->create_topic('compacted', 2, 'cleanup.policy' => 'compact');
$kafka->create_topic('tiny', 2, 'max.message.bytes' => 1200);
# The look at all that was read in the last minutes would count below, now and then.
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "idem.test_look_again = 3600000\n");
my $worker = $node->wait_state('running')->{pid};

$node->value(q{CREATE ROLE hostile LOGIN; CREATE ROLE victim LOGIN; CREATE ROLE nobody LOGIN;
	SELECT idem.grant_rights('application', 'hostile'), idem.grant_rights('application', 'victim')});
my $hostile = as_role('hostile');
my $victim = as_role('victim');
my $nobody = as_role('nobody');
my $published = 50_000;
my %events;
my $new = 0;

sub as_role { return Idem::Session->new($node->connstr('postgres') . " user=$_[0]") }

sub emit
{
	my ($topic) = @_;

	$events{$topic}++;
	return $victim->query("SELECT outbox_emit('$topic', 'key', 'e', '{}')");
}

sub is_published { return $node->value("SELECT published_at IS NOT NULL FROM idem.outbox WHERE event_id = '$_[0]'") eq 't' }

# Rows of others than the victim that wait: neither published nor parked.
sub left { return $node->value(q{SELECT count(*) FROM idem.outbox WHERE topic <> 'victim' AND topic NOT LIKE 'new-%' AND published_at IS NULL AND parked_at IS NULL}) }

# Writes an event of the other application; the seconds until it is published.
sub publish
{
	my ($topic, $what) = @_;
	my $id = emit($topic);

	return seconds_of(sub { wait_until($what, sub { return (is_published($id), $node->relay_status) }) });
}

# Events of the other application are published while so many rows of the attacker wait.
sub others_go_on
{
	my ($attack, $least) = @_;

	my @took;

	$new++;
	push @took, publish($_, "$attack: an event of topic $_ is published") foreach 'victim', "new-$new", 'victim';
	my $left = left();
	note sprintf '%s: events of others took %s s', $attack, join(', ', map { sprintf '%.3f', $_ } @took);
	cmp_ok($left, '>=', $least, "$attack: others are published while $left rows of the attacker wait");
	is($node->relay_status->{pid}, $worker, "$attack: the worker lives");
	return;
}

# The relay does not read all of the outbox for events of the other application while an attack goes on.
sub reads_little
{
	my ($name, $do) = @_;
	my $before = rows_read();
	my $last;

	foreach (1 .. 20)
	{
		$do->();
		$last = emit('victim');
	}
	wait_until("$name: the events are published", sub { return (is_published($last), $node->relay_status) });
	my $read = rows_read() - $before;
	cmp_ok($read, '>', 0, "$name: rows that are read are counted");
	# A busy relay may do so now and then: "each time" is twenty times.
	cmp_ok($read, '<', 10 * $published, "$name: the relay did not read all of the outbox each time ($read rows)");
	return;
}

# A figure of the indexes of all leaves that begin with a column, when the relay has told of its reads.
sub index_figure
{
	my ($figure, $column) = @_;

	rows_read();
	return $node->value("SELECT sum($figure) FROM pg_stat_all_indexes WHERE schemaname = 'idem' AND indexrelname ~ '^outbox_\\d\\d_$column'");
}

sub rows_read
{
	publish('victim', 'an event is published');
	return $node->outbox_rows_read;
}

emit('victim');
$node->wait_published;

# ---- topics that are not there ----

my $missing = 100_000;
$hostile->query("SELECT count(outbox_emit('missing-' || i, 'k', 'e', '{}')) FROM generate_series(1, $missing) AS i");
others_go_on("events for $missing topics that do not exist", $missing);
ok(wait_until('the view names a missing topic',
	sub { my $seen = $node->relay_status->{last_error}; return (scalar($seen =~ /^topic "missing-\d+" does not exist$/), $seen) }), 'the view says so');
is($node->value('SELECT rebuilds FROM idem.relay_status'), 0, 'no producer was made anew for them');

# More topics than there is room for: they take turns, and one that is made later has its events.
$node->set('idem.test_topics' => 1000);
$node->value("SELECT pg_terminate_backend($worker)");
$worker = $node->wait_new_worker($worker);
others_go_on('more topics than there is room for', $missing);
$node->reset('idem.test_topics');
$node->value(q{DELETE FROM idem.outbox WHERE topic LIKE 'missing-%'});
$node->value("SELECT pg_terminate_backend($worker)");
$worker = $node->wait_new_worker($worker);

# ---- events that can't be sent ----

# Small in the table, and too large for the relay: what the CHECK refuses.
my $check = $node->value(q{SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'outbox_valid' AND conrelid = 'idem.outbox'::regclass});
$node->alter(qq{ALTER TABLE idem.outbox DROP CONSTRAINT outbox_valid;
	INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 'hostile', 'over-' || i, ('[' || repeat('1e131071,', 200) || '1]')::jsonb FROM generate_series(1, 500) AS i;
	ALTER TABLE idem.outbox ADD CONSTRAINT outbox_valid $check NOT VALID; SELECT idem_relay_sweep()});
wait_until('one of them is parked', sub { return $node->value(q{SELECT count(*) FROM idem.outbox WHERE topic = 'hostile' AND parked_at IS NOT NULL}) });
others_go_on('events that can not be converted', 1);
is($node->value(q{SELECT string_agg(DISTINCT attempts::text, ' ') FROM idem.outbox WHERE topic = 'hostile' AND parked_at IS NOT NULL}), '1', 'each is parked at the first refusal');
$node->value(q{DELETE FROM idem.outbox WHERE topic = 'hostile'});

if ($ENV{IDEM_LONG})
{
	# What takes long to write as text: many small numbers.
	$node->value(q{CREATE TABLE numbers AS SELECT ('[' || repeat('1,', 1000000) || '1]')::jsonb AS payload; GRANT SELECT ON numbers TO hostile});
	$hostile->query(q{SELECT count(outbox_emit('hostile', 'numbers-' || i, 'e', payload)) FROM numbers, generate_series(1, 40) AS i});
	others_go_on('events that take long to convert', 10);
	$node->value(q{DELETE FROM idem.outbox WHERE topic = 'hostile'});

	# What has a few bytes in the table, and a megabyte as text.
	$hostile->query(q{SELECT count(outbox_emit('hostile', 'digits-' || i, 'e', payload)) FROM (SELECT ('[' || repeat('1e131000,', 7) || '1e131000]')::jsonb AS payload) AS p, generate_series(1, 10000) AS i});
	others_go_on('events of many digits', 5000);
	$node->value(q{DELETE FROM idem.outbox WHERE topic = 'hostile'});

	# The same with nearly as much text as an event may have: each goes by itself.
	$hostile->query(q{SELECT count(outbox_emit('hostile', 'digits-' || i, 'e', payload)) FROM (SELECT ('[' || repeat('1e131071,', 121) || '1]')::jsonb AS payload) AS p, generate_series(1, 3000) AS i});
	others_go_on('events of nearly 16 MB', 500);
	$node->value(q{DELETE FROM idem.outbox WHERE topic = 'hostile'});
}

# What Kafka refuses: a topic is asked first whether it takes events without a key.
my $rebuilds = $node->value('SELECT rebuilds FROM idem.relay_status');
$hostile->query(q{SELECT count(outbox_emit('compacted', NULL, 'e', '{}')) FROM generate_series(1, 50000) AS i});
wait_until('some of them were refused', sub { my $n = $node->value(q{SELECT count(*) FROM idem.outbox WHERE topic = 'compacted' AND attempts > 0}); return ($n > 3, $n) });
others_go_on('events that Kafka refuses', 1);
is($node->value('SELECT rebuilds FROM idem.relay_status'), $rebuilds, 'they do not end the producer of all topics');
$node->value(q{DELETE FROM idem.outbox WHERE topic = 'compacted'});

# ---- parked rows ----

# As many as hold more keys than there is room for; after a restart as well.
$node->value(q{INSERT INTO idem.outbox (topic, partition_key, payload, parked_at, attempts) SELECT 'hostile', 'parked-' || i, '1', now(), 5 FROM generate_series(1, 45000) AS i});
$hostile->query(q{SELECT count(outbox_emit('hostile', 'parked-' || i, 'e', '{}')) FROM generate_series(1, 100) AS i});
others_go_on('a full table of held keys', 100);
$node->value("SELECT pg_terminate_backend($worker)");
$worker = $node->wait_new_worker($worker);
others_go_on('a full table of held keys, after a restart', 100);
is($node->value('SELECT stopped_topics FROM idem.relay_status'), 1, 'the topic that filled it waits as a whole');
like($node->relay_status->{last_error}, qr/too many keys have parked events/, 'and the status says why');
$node->value(q{DELETE FROM idem.outbox WHERE topic = 'hostile' AND parked_at IS NOT NULL});
wait_until('the others of the topic are published when it has room', sub { my $n = left(); return ($n == 0, $n) });

# A number of attempts that can't grow.
$node->value(q{INSERT INTO idem.outbox (topic, payload, attempts) VALUES ('compacted', '1', 2147483647)});
wait_until('a row with the highest number of attempts is parked', sub { return $node->value(q{SELECT count(*) FROM idem.outbox WHERE topic = 'compacted' AND parked_at IS NOT NULL}) });
is($node->value(q{SELECT attempts FROM idem.outbox WHERE topic = 'compacted'}), 2147483647, 'the number stays');

# ---- what makes the relay read ----

$node->value("INSERT INTO idem.outbox (topic, payload, published_at) SELECT 'hostile', '1', now() FROM generate_series(1, $published)");
$node->value("INSERT INTO idem.topic (topic, on_failure) SELECT 'topic-' || i, 'skip' FROM generate_series(1, $published) AS i");
others_go_on('many settings', 0);
foreach my $attack (
	[ 'a role without rights that drops what is not there' => sub { $nobody->try('DROP EXTENSION IF EXISTS nosuch') } ],
	[ 'a role without rights that commits what was not prepared' => sub { $nobody->try(q{COMMIT PREPARED 'nosuch'}) } ],
	[ 'a role without rights that has everybody forget what they know of tables' => sub { $nobody->try('CREATE TEMP TABLE t (' . join(', ', map { "c$_ int UNIQUE" } 1 .. 50) . '); DROP TABLE t') } ],
	[ 'changes of settings' => sub { $node->value(q{UPDATE idem.topic SET on_failure = 'block' WHERE topic = 'topic-1'}) } ])
{
	reads_little(@$attack);
}

my $changes = $node->session;

# Transactions that began long ago, each with more rows than can be named one by one.
my @late = map { as_role('hostile') } 1 .. 20;
$_->query(q{BEGIN; INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 'hostile', 'late', '1' FROM generate_series(1, 1500)}) foreach @late;
$node->value("INSERT INTO idem.outbox (topic, payload, published_at) SELECT 'hostile', '1', now() FROM generate_series(1, $published)");
publish('victim', 'the relay has gone on');
reads_little('transactions that commit late', sub { my $late = shift @late; $late->query('COMMIT'); $late->quit });

# Another session commits what a role without rights is just preparing.
my $other = as_role('nobody');
reads_little('a role without rights that commits what is being prepared', sub {
	$nobody->send(q{BEGIN; SELECT pg_current_xact_id(); PREPARE TRANSACTION 'hasty'});
	wait_until('it is committed', sub { my $seen = $other->try(q{COMMIT PREPARED 'hasty'}); return ($seen->{sqlstate} eq '', $seen->{sqlstate}) });
	$nobody->answer;
});

# What a role may not do does not wait for a lock, behind which all others would.
$hostile->query(q{BEGIN; SELECT outbox_emit('hostile', 'k', 'e', '{}')});
$other->quit;
$other = as_role('hostile');
$other->query(q{SET lock_timeout = '1s'; CREATE TEMP TABLE parts (seq bigint) PARTITION BY RANGE (seq); CREATE INDEX ON parts (seq)});
foreach my $statement (
	'CREATE TRIGGER t AFTER INSERT ON idem.outbox FOR EACH ROW EXECUTE FUNCTION idem.parked_deleted()',
	'CREATE RULE r AS ON INSERT TO idem.outbox DO NOTHING',
	'CREATE TEMP TABLE t (seq bigint REFERENCES idem.outbox)',
	'CREATE TEMP TABLE t (seq bigint, FOREIGN KEY (seq) REFERENCES idem.outbox (seq))',
	'ALTER TABLE parts ADD FOREIGN KEY (seq) REFERENCES idem.outbox (seq)',
	'ALTER TABLE parts ADD COLUMN slot smallint REFERENCES idem.outbox (slot)',
	'ALTER TABLE parts ATTACH PARTITION idem.outbox DEFAULT',
	'CREATE TEMP TABLE t PARTITION OF idem.outbox FOR VALUES IN (99)',
	'ALTER TABLE parts DETACH PARTITION idem.outbox_10',
	'ALTER TABLE parts INHERIT idem.outbox_10',
	'VACUUM FULL idem.outbox',
	'ANALYZE idem.outbox',
	'COMMENT ON TABLE idem.outbox_10 IS NULL',
	'COMMENT ON COLUMN idem.outbox_10.seq IS NULL',
	'CREATE STATISTICS s ON seq, slot FROM idem.outbox_10',
	'ALTER INDEX idem.outbox DEPENDS ON EXTENSION plpgsql',
	'ALTER INDEX parts_seq_idx ATTACH PARTITION idem.outbox_once_pkey')
{
	is($other->try($statement)->{sqlstate}, '42501', "refused at once: $statement");
}

# A table of the user's own may be gone when the statement has waited for it, and idem's has the same name.
$node->value('CREATE SCHEMA mine AUTHORIZATION hostile');
my $leaf = $node->value(q{SELECT 'outbox_' || lpad(idem.outbox_slot()::text, 2, '0')});
my $trigger = 'FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()';
$other->query("CREATE TABLE mine.$leaf (i int); SET search_path = mine, idem");
is($other->try("CREATE TRIGGER t AFTER INSERT ON $leaf $trigger")->{sqlstate}, '42501', 'refused at once: a name that could come to mean a table of idem');
is($other->try("CREATE TRIGGER t AFTER INSERT ON mine.$leaf $trigger")->{sqlstate}, '', 'a name with its schema is clear');
$other->quit;
$hostile->query('ROLLBACK');

# Who calls the function of the CHECK writes no row by it, and can have the COMMIT wait for a lock.
my $helper = as_role('hostile');
my $table = $hostile->query(q{CREATE TEMP TABLE waiting (i int) ON COMMIT DELETE ROWS; SELECT 'waiting'::regclass::oid});
my $note = q{SELECT idem.outbox_valid(idem.outbox_next_seq(), idem.outbox_slot(), NULL, NULL, 'x', 'k', NULL, NULL, NULL, NULL, NULL, NULL)};
wait_until('a transaction without an id has noted a row', sub {
	$hostile->query("ROLLBACK; BEGIN; $note; SELECT count(*) FROM waiting");
	return $hostile->query('SELECT pg_current_xact_id_if_assigned() IS NULL') eq 't';
});
$helper->query("BEGIN; DO \$\$ BEGIN PERFORM currval($table\:\:regclass); EXCEPTION WHEN OTHERS THEN NULL; END \$\$");
$hostile->send('COMMIT');
wait_until('the COMMIT waits', sub { return $node->value(q{SELECT count(*) FROM pg_stat_activity WHERE usename = 'hostile' AND wait_event_type = 'Lock'}) });
$node->value("INSERT INTO idem.outbox (topic, payload, published_at) SELECT 'hostile', '1', now() FROM generate_series(1, $published)");
reads_little('a commit that noted a row, and waits', sub { });
$helper->quit;
$hostile->answer;

# Whose client reads no answers has a session stand still, also when its rows are visible.
$changes->query(q{SELECT pg_advisory_lock(7357, hashtext('prepared-visible'))});
$hostile->query(q{BEGIN; SELECT outbox_emit('hostile', 'k', 'e', '{}'); PREPARE TRANSACTION 'stands'});
$node->set('idem.test_points' => 'prepared-visible=wait');
wait_until('the setting has arrived', sub { return $hostile->query('SHOW idem.test_points') });
$hostile->send(q{COMMIT PREPARED 'stands'});
wait_until('the commit stands', sub { return $node->value(q{SELECT count(*) FROM pg_stat_activity WHERE usename = 'hostile' AND wait_event_type = 'Lock'}) });
$node->value("INSERT INTO idem.outbox (topic, payload, published_at) SELECT 'hostile', '1', now() FROM generate_series(1, $published)");
reads_little('a commit that is visible, and stands still', sub { });
$node->reset('idem.test_points');
$changes->query(q{SELECT pg_advisory_unlock_all()});
$hostile->answer;

$node->value(q{CREATE ROLE operator LOGIN; SELECT idem.grant_rights('operator', 'operator')});
my $operator = as_role('operator');
$changes->query(q{INSERT INTO idem.topic (topic) VALUES ('hostile')});

# Whose transaction stays open holds up who calls idem_resume(), and not all others behind that.
# An attempt of another server makes it lock the tables; an event of one would also pause the relay.
$node->value(q{SELECT idem_try_insert('p', 'foreign', idem_hash('1')); UPDATE idem.idempotency SET attempt = attempt + 1000});
$hostile->query(q{BEGIN; SELECT outbox_emit('hostile', 'k', 'e', '{}')});
$operator->query("SET statement_timeout = '60s'");
is($operator->try('SELECT idem_resume()')->{sqlstate}, '55P03', 'idem_resume() gives up when a transaction stays open');
others_go_on('a transaction that stays open', 0);
$hostile->query('COMMIT');
is($operator->try('SELECT idem_resume()')->{sqlstate}, '', 'and succeeds when that is over');
$_->quit foreach $operator, $changes;

my $settings = $node->value(q{SELECT coalesce(idx_tup_fetch, 0) + seq_tup_read FROM pg_stat_all_tables WHERE schemaname = 'idem' AND relname = 'topic'});
cmp_ok($settings, '>', 0, 'settings that are read are counted');
cmp_ok($settings, '<', 2 * $published, "nor all settings each time ($settings rows)");

# ---- event ids and settings ----

# Many rows may have one event id.  Those that are refused or marked are found without reading the others.
my $id = 'aaaaaaaa-aaaa-4aaa-8aaa-aaaaaaaaaaaa';
my $by_id = index_figure('idx_tup_read', 'event_id');
$hostile->query("INSERT INTO idem.outbox (event_id, topic, partition_key, payload) SELECT '$id', 'hostile', 'k' || i % 50, '1' FROM generate_series(1, 5000) AS i");
$hostile->query("INSERT INTO idem.outbox (event_id, topic, payload) SELECT '$id', 'compacted', '1' FROM generate_series(1, 100)");
wait_until('they were refused', sub { my $n = $node->value(q{SELECT count(*) FROM idem.outbox WHERE topic = 'compacted' AND attempts > 0}); return ($n >= 100, $n) });
$by_id = index_figure('idx_tup_read', 'event_id') - $by_id;
cmp_ok($by_id, '>', 0, 'index entries that are read are counted');
cmp_ok($by_id, '<', 50_000, "refusals read no other rows of the same event id ($by_id index entries)");
$node->value(q{DELETE FROM idem.outbox WHERE topic IN ('compacted', 'hostile')});

# Parked rows are read once a second at most, however often settings change that concern them.
$node->value(q{INSERT INTO idem.outbox (topic, partition_key, payload, parked_at, attempts) SELECT 'hostile', 'parked-' || i, '1', now(), 5 FROM generate_series(1, 5000) AS i});
$hostile->query(q{SELECT outbox_emit('hostile', 'k', 'e', '{}')});
$node->wait_published;
my $scans = index_figure('idx_scan', 'topic');
my $took = seconds_of(sub {
	foreach my $policy (('skip', 'block') x 100)
	{
		$node->value("UPDATE idem.topic SET on_failure = '$policy' WHERE topic = 'hostile'");
		emit('victim');
	}
	$scans = wait_until('a read of the parked rows is counted', sub { return index_figure('idx_scan', 'topic') - $scans }) / 64;
});
cmp_ok($scans, '<=', $took + 2, "parked rows were read $scans times in $took seconds of changes");
$node->value(q{DELETE FROM idem.outbox WHERE topic = 'hostile'});

# ---- more than others can wait for ----

$hostile->query(q{INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 'hostile', 'k' || i % 50, '1' FROM generate_series(1, 200000) AS i});
others_go_on('many events of one commit', 30_000);
$node->value(q{DELETE FROM idem.outbox WHERE topic = 'hostile'});
# The other application may write much at once as well.  (Kafka stands still until both have.)
$kafka->freeze;
$hostile->query(q{INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 'hostile', 'k' || i % 50, '1' FROM generate_series(1, 200000) AS i});
$events{victim} += $victim->query(q{SELECT count(outbox_emit('victim', 'k' || i, 'e', to_jsonb(repeat('x', 250)))) FROM generate_series(1, 20000) AS i});
$kafka->thaw;
others_go_on('many events of one commit, and many of others', 30_000);
$node->value(q{DELETE FROM idem.outbox WHERE topic = 'hostile'});
# The same, with unused numbers between them: each group of rows is a place of old rows.
$hostile->query(q{DO $$ BEGIN FOR i IN 1 .. 40 LOOP
	INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 'hostile', 'k' || n % 50, '1' FROM generate_series(1, 5000) AS n;
	PERFORM count(idem.outbox_next_seq()) FROM generate_series(1, 60);
	END LOOP; END $$});
others_go_on('many events of one commit, with gaps', 30_000);
$node->value(q{DELETE FROM idem.outbox WHERE topic = 'hostile'});
$hostile->query(q{INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 'many-' || i % 100, 'k', '1' FROM generate_series(1, 200000) AS i});
others_go_on('many events of many topics', 30_000);
# Another application that writes much, too, but not all at once, need not wait for the rest of them.
$events{victim} += $victim->query(q{SELECT count(outbox_emit('victim', 'k' || i, 'e', to_jsonb(repeat('x', 4000)))) FROM generate_series(1, 400) AS i});
others_go_on('many events of many topics, and some of others', 10_000);
$node->value(q{DELETE FROM idem.outbox WHERE topic LIKE 'many-%'});

# What goes out a few rows at a time.
$hostile->query(q{SELECT count(outbox_emit('tiny', 'k' || i, 'e', '{}')) FROM generate_series(1, 50000) AS i});
others_go_on('a topic that takes tiny batches', 40_000);
$node->value(q{DELETE FROM idem.outbox WHERE topic = 'tiny'});

delivered_ok(compare($node, $kafka, 'victim'), 'the events of the other application', rows => $events{victim}, published => $events{victim}, repeats => $events{victim});

refuse_many() if $ENV{IDEM_LONG};

$_->quit foreach $hostile, $victim, $nobody;
$node->stop;
done_testing;

# Each refusal takes one of the 32,768 epochs of the probe, which then begin anew.
sub refuse_many
{
	$hostile->query(q{SELECT count(outbox_emit('compacted', NULL, 'e', '{}')) FROM generate_series(1, 8000)});
	wait_until('all are parked', sub { my $n = $node->value(q{SELECT count(*) FROM idem.outbox WHERE topic = 'compacted' AND parked_at IS NULL}); return ($n == 0, $n) }, deadline => 600);
	my $id = $victim->query(q{SELECT outbox_emit('victim', 'k', 'e', NULL, payload_bytes => decode(repeat('ab', 1000050), 'hex'))});
	wait_until('an event of the other application goes through the probe', sub { return (is_published($id), $node->relay_status) });
	pass('the probe is of use after 40,000 refusals');
	return;
}
