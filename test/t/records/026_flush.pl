# On disk before the client hears of it: the commit of everything that permits a
# call or a reply is flushed, with synchronous_commit = off too.  And to a standby it is an ordinary commit.
#
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;

# Unless somebody flushes, WAL stays in memory for ten seconds, or until there is a lot of it.
# (With 0 in place of a lot, PostgreSQL 17 flushes after each commit.)
my $node = Idem::Cluster->start_new('main', preload => 0, conf => <<'EOF_CONF');
synchronous_commit = off
wal_writer_delay = '10s'
wal_writer_flush_after = '1GB'
EOF_CONF
$node->allow_set;
my $session = $node->session;
my $hash = "decode(repeat('01', 32), 'hex')";

$node->value('CREATE EXTENSION pg_walinspect; CREATE TABLE plain (n int)');

my $begun = $session->query('SELECT pg_current_wal_insert_lsn()');

# Runs a statement in a transaction of its own and says whether its commit record
# was on disk at the moment when the client had heard of the commit.
sub flushed
{
	my ($sql) = @_;
	my $start = $session->query('SELECT pg_current_wal_insert_lsn()');
	my $xid = $session->query("BEGIN; $sql; SELECT 'xid', pg_current_xact_id()") =~ /xid\|(\d+)/ && $1;
	$session->query('COMMIT');
	my $flushed = $session->query('SELECT pg_current_wal_flush_lsn()');

	# A commit that does wait takes all before it to the disk, where it can be read.
	$session->query('SET synchronous_commit = on; INSERT INTO plain VALUES (0); SET synchronous_commit = off');
	my $end = $session->query(
		"SELECT end_lsn FROM pg_get_wal_records_info('$start', pg_current_wal_flush_lsn()) WHERE resource_manager = 'Transaction' AND record_type = 'COMMIT' AND xid = '$xid'");
	BAIL_OUT("no commit record of transaction $xid") if $end eq '';
	return $session->query("SELECT '$end'::pg_lsn <= '$flushed'::pg_lsn");
}

# Whether a commit can be heard of before it is on disk: in one of some tries, since those ten
# seconds are over now and then.
sub can_wait
{
	my ($sql) = @_;

	foreach (1 .. 20)
	{
		return 1 if flushed($sql) eq 'f';
	}
	return 0;
}

sub attempt { return $session->query("SELECT attempt FROM idem.idempotency WHERE idempotency_key = '$_[0]'") }

# Something in flight, without and with an unrepeatable call, both overdue.
sub in_progress
{
	my ($key, $more) = @_;

	$session->query("SELECT outcome FROM idem_try_insert('p', '$key', $hash, 'flush', lease => '1 us'" . ($more // '') . ')');
	return attempt($key);
}

# The control: an ordinary transaction is not on disk yet.
ok(can_wait('INSERT INTO plain VALUES (1)'), 'an insert is not flushed');

is(flushed("SELECT outcome FROM idem_try_insert('p', 'claim', $hash)"), 't', 'a claim is flushed');
is(flushed("SELECT outcome FROM idem_try_insert('p', 'call', $hash, call_timeout => '1 h')"), 't', 'a claim with a call mark is flushed');
is(flushed("SELECT count(*) FROM idem_try_insert_many('p', '{many 1,many 2}', ARRAY[$hash, $hash])"), 't', 'claims of many keys are flushed');
is(flushed("SAVEPOINT s; SELECT outcome FROM idem_try_insert('p', 'savepoint', $hash); RELEASE SAVEPOINT s"), 't', 'a claim in a savepoint is flushed');
in_progress('taken over');
is(flushed("SELECT outcome FROM idem_try_insert('p', 'taken over', $hash, lease => '1 h')"), 't', 'a take-over is flushed');
in_progress('expired', ", retention => '1 us'");
is(flushed("SELECT outcome FROM idem_try_insert('p', 'expired', $hash)"), 't', 'the renewal of an expired record is flushed');
in_progress('stale');
is(flushed("SELECT count(*) FROM idem_claim_stale('flush', 1)"), 't', "a sweeper's claim is flushed");
my $marked = in_progress('marked');
is(flushed("SELECT idem_renew('p', 'marked', $marked, '1 h')"), 't', 'a renewal is flushed');
is(flushed("SELECT idem_before_call('p', 'marked', $marked, '1 h')"), 't', 'a call mark is flushed');
is(flushed("SELECT status FROM idem_complete('p', 'marked', $marked, 201, '{}'::text)"), 't', 'a completion is flushed');
my $unknown = in_progress('unknown');
is(flushed("SELECT status FROM idem_mark_unknown('p', 'unknown', $unknown)"), 't', 'UNKNOWN, marked by the owner, is flushed');
is(flushed("SELECT status FROM idem_resolve('p', 'unknown', 'completed', '{}', 201, '{}'::text)"), 't', 'a verdict is flushed');
# a claim that finds the lease over, of a call that can't be repeated
$session->query('SET idem.test_clock = 10800000');
is(flushed("SELECT outcome FROM idem_try_insert('p', 'call', $hash, call_timeout => '1 h')"), 't', 'UNKNOWN, found out by a claim, is flushed');
is($session->query("SELECT state FROM idem.idempotency WHERE idempotency_key = 'call'"), 'UNKNOWN', 'it was that');

# A consumer commits its offset next.
is(flushed("SELECT inbox_apply('c', 'one')"), 't', 'a new inbox id is flushed');
is(flushed("SELECT inbox_apply_many('c', '{one,two}')"), 't', 'so is one among repeats');
is(flushed("SAVEPOINT s; SELECT inbox_apply('c', 3); RELEASE SAVEPOINT s"), 't', 'and one in a savepoint');
is(flushed("SELECT dead FROM inbox_fail('c', 't', 0, 1, 'bug', 'failed', 'k', max_attempts => 1)"), 't', 'a dead letter is flushed');
is(flushed("SELECT inbox_hold('c', 't', 0, 2, 'held', 'k', '{}')"), 't', 'a held letter is flushed');

# What was stopped, discarded or erased must not come back after a crash.
$session->query(<<'END');
SELECT idem_schedule('p', 'unscheduled', 'sms');
SELECT idem_schedule('p', 'cancelled', 'sms');
SELECT idem.hash_key_add('old');
INSERT INTO idem.outbox (topic, parked_at) VALUES ('t', now());
END
is(flushed("SELECT $_"), 't', "$_ is flushed")
  foreach q{idem_unschedule('p', 'unscheduled', 'sms')}, q{idem_cancel('p', 'cancelled', 'a test')},
  q{idem_pause('t')}, q{idem_pause()}, q{idem_discard(topic => 't', reason => 'a test')},
  q{inbox_discard('c', 'failed', reason => 'a test')}, q{inbox_mark_applied('c', 'held', 'a test')},
  q{idem_erase('another')}, q{idem.hash_key_retire('old')};

# Nothing that follows the call takes that back.
$session->query(q{CREATE FUNCTION claim_without_waiting(key text) RETURNS text LANGUAGE plpgsql SET synchronous_commit = off
	AS $$ BEGIN RETURN (SELECT outcome FROM idem_try_insert('p', key, sha256(''))); END $$});
is(flushed("SELECT claim_without_waiting('in a function')"), 't', 'the end of a function with settings of its own does not');
is(flushed("SELECT outcome FROM idem_try_insert('p', 'undone', $hash); SAVEPOINT s; SELECT inbox_apply('c', 'undone'); ROLLBACK TO s"), 't',
	'nor does a savepoint that is rolled back later');
is(flushed("SELECT outcome FROM idem_try_insert('p', 'set', $hash); SET LOCAL synchronous_commit = off"), 't', 'nor does a SET');
my $prepared = $session->query("BEGIN; SELECT FROM idem_try_insert('p', 'prepared', $hash) \\gset\nSELECT pg_current_wal_insert_lsn(); PREPARE TRANSACTION 'p'");
is($session->query("SELECT pg_current_wal_flush_lsn() > '$prepared'"), 't', 'a prepared claim is flushed');
$prepared = $session->query('SELECT pg_current_wal_insert_lsn()');
is($session->query("COMMIT PREPARED 'p'; SELECT pg_current_wal_flush_lsn() > '$prepared'"), 't', 'and so is its commit');

# What says nothing that others could rely on does not flush, and the setting is
# left as it was.
ok(can_wait('INSERT INTO plain VALUES (2)'), 'the next insert is not flushed');
ok(can_wait("SELECT outcome FROM idem_try_insert('p', 'marked', $hash); INSERT INTO plain VALUES (3)"), 'nor one with a replay in its transaction');
ok(can_wait("SELECT inbox_apply('c', 'one'); INSERT INTO plain VALUES (4)"), 'nor one with a repeated event');
is($session->query('SHOW synchronous_commit'), 'off', 'the setting is as it was');

# A standby fsyncs pg_control for each commit record that is marked "sync".
sub commits
{
	$session->query('SET synchronous_commit = on; INSERT INTO plain VALUES (0)');
	return split /\|/, $session->query(<<"END");
SELECT count(*), count(*) FILTER (WHERE description ~ '; sync') FROM pg_get_wal_records_info('$begun', pg_current_wal_flush_lsn())
WHERE resource_manager = 'Transaction' AND record_type LIKE 'COMMIT%'
END
}

is(flushed("SELECT idem_withdraw('p', 'marked', 'a test')"), 't', 'a withdrawal is flushed');
my ($commits, $marked_sync) = commits();
cmp_ok($commits, '>', 40, 'the WAL has these commits');
is($marked_sync, 0, 'and none costs a standby an fsync');
$session->query('CREATE DATABASE control');
is((commits())[1], 1, 'as that of CREATE DATABASE does');

$session->quit;
$node->stop;
done_testing;
