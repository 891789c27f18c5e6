# What records and the sweep of the plain SQL install do by other means than the extension.
#
# forms: plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Wait;

my $node = Idem::Cluster->start_new('main', plain => 1,
	conf => "wal_level = replica\nmax_wal_senders = 4\nbgwriter_lru_maxpages = 0\n");

sub claim
{
	my ($key) = @_;

	return "SELECT attempt FROM idem_try_insert('p', '$key', sha256('one'))";
}

sub complete
{
	my ($key, $attempt) = @_;

	return "SELECT status FROM idem_complete('p', '$key', $attempt, 201, 'done')";
}

# The SQLSTATE, or else the output.
sub result
{
	my ($session, $sql) = @_;

	$session->send($sql);
	my $answer = $session->answer;
	return $answer->{sqlstate} || $answer->{output};
}

# From now on, only a session writes WAL.
sub stop_wal_writer
{
	my $pid = $node->value("CHECKPOINT; SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'") or die "no WAL writer\n";

	wait_until('the WAL writer is stopped while it holds no lock', sub {
		kill 'STOP', $pid;
		wait_until('the signal has arrived', sub { return scalar(slurp_file("/proc/$pid/stat") =~ /\) T /) });
		return 1 if $node->value("SELECT wait_event_type = 'Activity' IS TRUE FROM pg_stat_activity WHERE pid = $pid") eq 't';
		kill 'CONT', $pid;
		return 0;
	});
	return;
}

sub fenced_ok
{
	my ($server, $key, $lost) = @_;
	my ($retry, $other) = map { $server->session } 1, 2;
	my $attempt = $retry->query('BEGIN; ' . claim($key));

	is(result($other, "SET lock_timeout = '1 s'; " . claim("beside $key")), $attempt + 1, "$key: the first claim holds up no other");
	$retry->query('COMMIT');
	is(result($other, complete($key, $lost)), 'ID001', "$key: the lost attempt is fenced");
	is($other->query("SELECT state, attempt > $lost FROM idem.idempotency WHERE idempotency_key = '$key'"), 'IN_PROGRESS|t', "$key: the retry owns the record");
	$_->quit foreach $retry, $other;
	return;
}

# A crash keeps the commit, though the caller turned synchronous_commit off, and loses a claim that was told its attempt.
foreach my $state ('IN_PROGRESS', 'COMPLETED')
{
	my $session = $node->session;
	my $change = $state eq 'IN_PROGRESS' ? claim('durable') : complete('durable', 1);

	stop_wal_writer();
	$session->query("BEGIN; $change; SELECT nextval('idem.attempt'); SET LOCAL synchronous_commit = off; COMMIT");
	# past the numbers that the sequence has logged in advance
	$session->query("BEGIN; SELECT nextval('idem.attempt') FROM idem.attempt, generate_series(1, log_cnt)");
	my $lost = $session->query(claim("crash $state"));
	$node->crash;
	$node->start;
	is($node->value("SELECT state FROM idem.idempotency WHERE idempotency_key = 'durable'"), $state, "$state survives a crash");
	cmp_ok($node->value('SELECT last_value FROM idem.attempt'), '<', $lost, 'control: the sequence went back');
	fenced_ok($node, "crash $state", $lost);
}

stop_wal_writer();
$node->value("SET synchronous_commit = off; SELECT inbox_apply('c', 'durable')");
$node->crash;
$node->start;
is($node->value("SELECT inbox_apply('c', 'durable')"), 'f', 'an inbox id survives a crash');

$node->backup('b');
my $lost = $node->value(claim('failover'));
my $standby = Idem::Cluster->new('standby');
$standby->init_from_backup($node, 'b');
$standby->set_standby_mode;
$standby->start;
is($standby->value("SELECT outcome FROM idem_try_insert('p', 'durable', sha256('one'))"), 'REPLAY', 'a standby replays');
$standby->promote;
fenced_ok($standby, 'failover', $lost);
$standby->stop;

# A claim whose snapshot hides a record that is being changed.  An INSERT would wait for the writer.
my ($late, $owner) = map { $node->session } 1, 2;
foreach my $level ('REPEATABLE READ', 'SERIALIZABLE')
{
	$late->query("BEGIN ISOLATION LEVEL $level; SELECT 1; SAVEPOINT s");
	my $attempt = $owner->query(claim($level));
	$owner->query('BEGIN; ' . complete($level, $attempt));
	is(result($late, claim($level)), '40001', "$level: a claim beside an unseen completion fails");
	is($owner->query('SELECT last_value FROM idem.attempt'), $attempt, "$level: before it tries to write");
	$owner->query("ROLLBACK; BEGIN; DELETE FROM idem.idempotency WHERE idempotency_key = '$level'");
	is(result($late, 'ROLLBACK TO s; ' . claim($level)), '40001', "$level: so does one beside an unseen DELETE");
	$_->query('ROLLBACK') foreach $late, $owner;
}

# idem_confirm with a snapshot from before another attempt took over.
foreach my $level ('REPEATABLE READ', 'SERIALIZABLE')
{
	my $key = "call $level";
	my $attempt = $owner->query(claim($key));
	my $confirm = "SELECT 'confirmed' FROM idem_confirm('p', '$key', $attempt)";

	$owner->query("SELECT idem_before_call('p', '$key', $attempt, '1 h', '1 d')");
	is(result($late, "BEGIN ISOLATION LEVEL $level; $confirm"), 'confirmed', "$level: the owner may call");
	is(result($owner, "BEGIN; SET LOCAL lock_timeout = '1 s'; SELECT status FROM idem_yield('p', '$key', $attempt)"), 503, "$level: and keeps no lock");
	is(result($late, $confirm), 'confirmed', "$level: it waits for no writer");
	cmp_ok($owner->query('COMMIT; ' . claim($key)), '>', $attempt, "$level: a retry takes over");
	is(result($late, $confirm), '40001', "$level: the stale attempt may not call");
	$late->query('ROLLBACK');
}

# The sweep, by an operator.
my $slot = $node->value('SELECT (idem.outbox_slot() + 54) % 64');
my $leaf = sprintf 'idem.outbox_%02d', $slot;
my $expired = "INSERT INTO idem.outbox (topic, slot, published_at) SELECT 'old', $slot, now() - interval '9 d' FROM generate_series(1, 3000)";
my $operator = $node->session;
$operator->query(q{CREATE ROLE operator; SELECT idem.grant_rights('operator', 'operator'); SET ROLE operator;
	SET default_transaction_isolation = 'repeatable read'; SET client_min_messages = error});

$owner->query($expired);
is($operator->query('SELECT outbox FROM idem.kept_leaves()'), 1, 'a leaf is overdue');
$owner->query("BEGIN; INSERT INTO idem.outbox (topic, slot) VALUES ('late', $slot)");
is($operator->query('CALL idem_sweep()'), '0|0|0|0|0|1', 'a leaf with an uncommitted event is kept');
$operator->query('BEGIN; SELECT 1');
$owner->query('COMMIT');
is(result($operator, "SELECT idem.sweep_part('outbox', $slot, 0)"), '22023', 'no part runs with an old snapshot');
$operator->query('ROLLBACK');
is($operator->query('CALL idem_sweep()'), '0|0|3000|0|0|0', 'expired events go by rows');
is($node->value('SELECT topic FROM idem.outbox'), 'late', 'the unpublished event stays');

$owner->query("DELETE FROM idem.outbox; $expired; SET client_min_messages = error; CREATE PUBLICATION events FOR TABLE idem.outbox");
is($operator->query('CALL idem_sweep()'), '0|0|3000|0|0|0', 'a leaf in a publication is swept');
isnt($node->value("SELECT pg_relation_size('$leaf')"), 0, 'but not truncated');
$owner->query("DROP PUBLICATION events; $expired");
is($operator->query('CALL idem_sweep()'), '0|0|3000|0|0|0', 'a leaf of expired events is swept');
is($node->value("SELECT pg_relation_size('$leaf'), outbox FROM idem.kept_leaves()"), '0|0', 'and truncated');

# An event commits after the sweep's first scan, while it waits for its lock.  That wait usually ends after 100 ms.
$owner->query('ALTER FUNCTION idem.sweep_truncate SET lock_timeout = 0');
foreach my $published_at ('NULL', 'now()')
{
	my $insert = "INSERT INTO idem.outbox (slot, topic, published_at) SELECT $slot,";

	$owner->query("$insert 'old', now() - interval '9 d'");
	$owner->query("BEGIN; $insert 'late', $published_at");
	$operator->send('CALL idem_sweep()');
	$node->wait_blocked($operator, 'the sweep waits for the writer');
	$owner->query('COMMIT');
	$operator->answer;
	is($owner->query('DELETE FROM idem.outbox RETURNING topic'), 'late',
		"an event that commits after the first scan stays (published_at = $published_at)");
}

# Whether the relay would start the daily sweep after these statements.
sub is_sweep_due
{
	my ($statements) = @_;

	$owner->query("BEGIN; INSERT INTO idem.relay_report (origin, swept_at) VALUES (idem.origin()::text, now());
		SELECT idem.note_sweep(); $statements");
	return $owner->query('SELECT idem.relay_sweep_due(false) IS NOT NULL; ROLLBACK') eq 't';
}

my $day_passed = q{UPDATE idem.relay_report SET swept_at = now() - interval '2 d'};
my $missed = q{SELECT setval('idem.last_sweep', extract(epoch FROM now() - interval '2 d')::bigint)};
my $pause = q{INSERT INTO idem.paused (reason, topic) SELECT 'operator',};
ok(is_sweep_due("$day_passed; $pause NULL"), 'the daily sweep is due on time, also during a pause');
ok(!is_sweep_due("$day_passed; $missed; SELECT idem.relay_sweep_due(true)"), 'but only once');
ok(is_sweep_due("$missed; $pause 't'"), 'a missed one is made up while a topic is paused');
ok(!is_sweep_due("$missed; $pause NULL"), 'but not while the relay is paused');
ok(!is_sweep_due("$missed; INSERT INTO idem.installation (database, published) VALUES (0, true)"),
	'nor in a restored copy that is not yet paused');

$_->quit foreach $late, $owner, $operator;
$node->stop;
done_testing();
