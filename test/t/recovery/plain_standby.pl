# The plain SQL install with a synchronous standby: nothing leaves a primary that its standby lacks.  standby has
# the extension.
#
# needs: kafka relay
# forms: plain

use strict;
use warnings FATAL => 'all';

use List::Util qw(uniq);
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Relay;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topic($_, 1) foreach qw(t many);
$kafka->create_topic('small', 1, 'max.message.bytes' => 2000);

# With "local", a commit is visible at once, as after a cancelled wait or a restart.  The relay's role hides warnings.
my $primary = Idem::Cluster->start_new('primary', plain => 1, conf => <<'END');
fsync = off
wal_level = replica
max_wal_senders = 4
wal_keep_size = 64MB
synchronous_commit = local
END
$primary->value(q{CREATE ROLE relay LOGIN; ALTER ROLE relay SET client_min_messages = error; SELECT idem.grant_rights('relay', 'relay');
	CREATE ROLE app; SELECT idem.grant_rights(kind, 'app') FROM unnest('{application,consumer}'::text[]) AS kind;
	CREATE ROLE monitor IN ROLE pg_monitor});
$primary->backup('b');
my $standby = Idem::Cluster->new('standby');
$standby->init_from_backup($primary, 'b', has_streaming => 1);

my $hosts = sprintf 'host=%s,%s port=%d,%d', $primary->host, $standby->host, $primary->port, $standby->port;
local $ENV{IDEM_TEST_MINUTE} = 6;
my $relay = Idem::Relay->start([ '--dbname', "$hosts dbname=postgres user=relay", '--brokers', $kafka->brokers ]);

sub emit { return $primary->value("SELECT outbox_emit('t', 'k', 'e', '$_[0]')") }
sub values_read { return join ' ', uniq map { $_->{value} } read_topic($kafka, 't') }
sub claim { return "SELECT outcome FROM idem_try_insert('p', '$_[0]', sha256(''))" }

sub is_waiting
{
	my ($pid) = @_;

	return $primary->value("SELECT wait_event FROM pg_stat_activity WHERE pid = $pid") eq 'SyncRep';
}

sub application
{
	my ($synchronous_commit) = @_;
	my $session = $primary->session;

	$session->query("SET ROLE app; SET client_min_messages = error; SET synchronous_commit = $synchronous_commit");
	return $session;
}

sub waiting
{
	my ($sql, $synchronous_commit) = @_;
	my $session = application($synchronous_commit // 'on');

	$session->send($sql);
	wait_until("\"$sql\" waits for the standby", sub { return is_waiting($session->pid) });
	return $session;
}

# The barrier is all that such a statement writes.
sub writes { return application('local')->query("BEGIN; $_[0] \\gset\nSELECT pg_current_xact_id_if_assigned() IS NOT NULL; COMMIT") }

$primary->value(q{SELECT idem_complete('p', key, attempt, 201, '{}'::jsonb)
	FROM unnest('{done,gone}'::text[]) AS key, idem_try_insert('p', key, sha256(''));
	UPDATE idem.idempotency SET response_expires_at = now() WHERE idempotency_key = 'gone';
	SELECT inbox_apply('c', 'id'), outbox_emit('t', 'k', 'e', '1', once_key => 'once')});
my $attempt = $primary->value(q{SELECT attempt FROM idem_try_insert('p', 'call', sha256(''), call_timeout => '1 h')});
my $confirm = "SELECT 'confirmed' FROM idem_confirm('p', 'call', $attempt)";
my %answers = (
	claim('done') => 'REPLAY',
	claim('gone') => 'RESULT_GONE',
	q{SELECT outcome FROM idem_try_insert_many('p', '{done}'::text[], ARRAY[sha256('')])} => 'REPLAY',
	q{SELECT outcome FROM idem_lookup('p', 'done')} => 'REPLAY',
	q{SELECT inbox_apply('c', 'id')} => 'f',
	q{SELECT inbox_apply_many('c', '{id}'::text[])} => '{f}',
	$confirm => 'confirmed');
my $once = q{SELECT outbox_emit('t', 'k', 'e', '1', once_key => 'once') IS NOT NULL};

$primary->wait_published;
is(writes($_), 'f', "without a standby, nothing is written: $_") foreach sort keys %answers;
is($primary->value('SELECT is_called FROM idem.barrier_seq'), 'f', 'nor by the relay');

# ---- the standby is away ----

$primary->set(synchronous_standby_names => '*');
wait_until('the standby is expected', sub { return $primary->value('SHOW synchronous_standby_names') eq '*' });
$primary->value('CHECKPOINT');
my $backend = $primary->relay_status->{pid};
emit(2);
$primary->wait_state('waiting for standby');
is($primary->value('SET ROLE monitor; SELECT state, pid FROM idem.relay_status'), "waiting for standby|$backend", 'monitoring sees the wait');

my %sessions = map { $_ => waiting($_) } $once, keys %answers;
foreach my $level (qw(off local))
{
	my $session = waiting($confirm, $level);

	$primary->value('SELECT pg_cancel_backend(' . $session->pid . ')');
	like($session->answer->{error}, qr/WARNING.*canceling wait/, "idem_confirm waits with synchronous_commit = $level, and a cancel shows");
}
is(application('local')->query(claim('done')), 'REPLAY', 'a replay does not wait with local');
is(application('on')->query("BEGIN READ ONLY; $_; COMMIT"), $answers{$_}, "read-only: $_") foreach grep { !/inbox/ } sort keys %answers;
is(application('on')->query(claim('call')), 'IN_PROGRESS', 'an answer that promises nothing does not wait');

$relay->wait_logged(qr/WARNING.*events wait for a standby/);
$primary->value("SELECT pg_cancel_backend($backend)");
$relay->wait_logged(qr/wait for the standby was cancelled/);
wait_until('the relay waits again', sub { return is_waiting($backend) });
my $again = $primary->value('SELECT clock_timestamp()');
wait_until('for longer than it bears silence', sub { return $primary->value("SELECT clock_timestamp() > '$again'::timestamptz + '11 s'") eq 't' });
is($primary->relay_status->{pid}, $backend, 'the wait is no silence: the relay keeps its session and its lock');
is(values_read(), '1', 'and has sent nothing');

$standby->start;
$answers{$once} = 't';
is_deeply([ @{ $sessions{$_}->answer }{qw(output error)} ], [ $answers{$_}, '' ], "the standby is back: $_") foreach sort keys %sessions;
$primary->wait_published;
$primary->wait_state('running');
is(values_read(), '1 2', 'and the event is sent');
unlike($relay->logged, qr/Kafka does not acknowledge/, 'the wait is not blamed on Kafka');
is($standby->value('SET synchronous_commit = on;' . claim('done')), 'REPLAY', 'a standby replays too');

# A server near wraparound warns in each transaction that writes.
my $barrier = $primary->value(q{SELECT pg_get_functiondef('idem.barrier'::regproc)});
$primary->value($barrier =~ s/^BEGIN$/BEGIN RAISE WARNING 'time to vacuum';/mr);
emit(2);
$relay->wait_logged(qr/time to vacuum/);
$primary->wait_published;
is(scalar(() = read_topic($kafka, 't')), 3, 'another warning is no cancelled wait');
$primary->value($barrier);

# ---- a pause, and a read-only server, while records are held ----

$standby->stop;
emit('"paused"');
$primary->wait_state('waiting for standby');
$primary->value('SELECT idem_pause()');
$standby->start;
$relay->wait_logged(qr/publishing is paused/);
is(values_read(), '1 2', 'a pause that begins during the wait holds the event back');
$primary->value(q{DELETE FROM idem.outbox WHERE published_at IS NULL; SELECT idem_resume()});
$backend = $primary->wait_state('running')->{pid};

is($primary->try('SET ROLE relay; BEGIN READ ONLY; SELECT idem.relay_barrier()')->{sqlstate}, '25006', 'a barrier that cannot write fails');

# ---- switched off ----

$standby->stop;
is($primary->try(q{INSERT INTO idem.settings VALUES ('wait_for_standby', 'no')})->{sqlstate}, '22023', 'the setting is on or off');
$primary->value(q{INSERT INTO idem.settings VALUES ('wait_for_standby', 'off')});
emit(3);
$primary->wait_published;
is(values_read(), '1 2 3', 'with wait_for_standby off, the relay does not wait');
is(application('on')->query($confirm), 'confirmed', 'nor does idem_confirm');

# The relay flushes the count of a refusal, and its marks after each window, but only to the local disk.
$primary->value(q{INSERT INTO idem.settings VALUES ('relay_window_rows', '10');
	INSERT INTO idem.outbox (topic, payload_bytes)
	SELECT 'small', string_agg(sha512(i::text::bytea), '') FROM generate_series(1, 100) AS i});
wait_until('a refusal is counted', sub { return $primary->value('SELECT max(attempts) FROM idem.outbox') > 0 });
$primary->value(q{DELETE FROM idem.outbox WHERE topic = 'small';
	SELECT outbox_emit('many', 'k', 'e', to_jsonb(i)) FROM generate_series(1, 100) AS i});
$primary->wait_published;
is(scalar(uniq map { $_->{value} } read_topic($kafka, 'many')), 100, 'nor do the flushes of the relay');
is($primary->value(<<'END'), 'local', "nor would a subscription's worker");
BEGIN;
SET LOCAL session_replication_role = replica;
SET LOCAL synchronous_commit = off;
INSERT INTO idem.outbox (topic, xid) VALUES ('many', '3');
SHOW synchronous_commit;
ROLLBACK
END
$primary->value(q{DELETE FROM idem.settings WHERE name = 'wait_for_standby'});
$standby->start;
$primary->wait_for_catchup($standby, 'flush', $primary->lsn('insert'));

# ---- a failover loses a commit that was visible ----

$standby->stop;
emit('"lost"');
wait_until('the relay waits', sub { return is_waiting($backend) });
$primary->value("SELECT pg_terminate_backend($backend)");
$backend = $primary->wait_new_worker($backend);
wait_until('its next session waits too', sub { return is_waiting($backend) });
$primary->restart;
$primary->wait_state('waiting for standby');
$primary->stop('immediate');
$standby->start;
$standby->promote;
$standby->value(q{SELECT outbox_emit('t', 'k', 'e', '4')});
$standby->wait_published;
is(values_read(), '1 2 3 4', 'no phantom after a terminated wait, a restart and a promotion');

is($relay->end('TERM'), 0, 'all in one process');
$standby->stop;
done_testing;
