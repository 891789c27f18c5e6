# Nothing leaves a primary that its standby lacks: no event, no replay and no permission to call.
#
# needs: kafka psycopg
# forms: extension

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use IPC::Run ();
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Process;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 3);
my $primary = Idem::Cluster->start_new('primary', kafka => $kafka, conf => <<'END');
wal_level = replica
max_wal_senders = 4
wal_keep_size = 64MB
wal_receiver_status_interval = 1
synchronous_commit = local
idem.relay_window_rows = 100
END
my $EMIT = q{SELECT outbox_emit('t', 'key-1', 'e', '1')};
my $MANY = q{SELECT count(outbox_emit('t', 'key-' || i % 7, 'e', to_jsonb(i))) FROM generate_series(1, 200) AS i};
my $sent = 0;

sub standby_of
{
	my ($node, $name) = @_;
	my $new = Idem::Cluster->new($name);

	$node->backup($name);
	$new->init_from_backup($node, $name, has_streaming => 1);
	return $new;
}

sub configure
{
	my ($name, $value) = @_;

	$primary->set($name => $value);
	wait_until("$name is set", sub { return $primary->safe_psql('postgres', "SHOW $name") eq $value });
	return;
}

sub claim
{
	my ($column, $key, $timeout) = @_;

	return "SELECT $column FROM idem_try_insert('p', '$key', sha256('')" . ($timeout ? ", call_timeout => '$timeout')" : ')');
}

# Returns a session whose statement waits for the standby.
sub waiting
{
	my ($sql) = @_;
	my $session = $primary->session;

	$session->query('SET synchronous_commit = on');
	$session->send($sql);
	wait_until("\"$sql\" waits for the standby",
		sub { return $primary->value('SELECT wait_event FROM pg_stat_activity WHERE pid = ' . $session->pid) eq 'SyncRep' });
	return $session;
}

sub interrupted
{
	my ($how, $sql) = @_;
	my $session = waiting($sql);

	$primary->value("SELECT pg_${how}_backend(" . $session->pid . ')');
	return $session->answer;
}

sub held_ok
{
	my ($name) = @_;

	$primary->wait_state('waiting for standby');
	return is(scalar(() = delivered($kafka, 't')), $sent, "$name: nothing is sent");
}

sub released_ok
{
	my ($rows, $name) = @_;

	$sent += $rows;
	$primary->wait_published;
	return delivered_ok(compare($primary, $kafka, 't'), $name, published => $sent);
}

# ---- a single server ----

my $attempt = $primary->value(claim('attempt', 'pay', '10 min'));
my $confirm = "SELECT idem_confirm('p', 'pay', $attempt)";
is($attempt, 1, 'attempt numbers are small before a promotion');
is($primary->try($confirm)->{sqlstate}, '', 'a committed attempt is confirmed');
is($primary->try($_)->{sqlstate}, 'ID001', "not confirmed: $_")
  foreach q{SELECT idem_confirm('p', 'pay', 2)}, q{SELECT idem_confirm('p', 'none', 1)}, claim(q{idem_confirm('p', 'open', attempt)}, 'open', '1 min'),
  "BEGIN; SELECT idem_before_call('p', 'unmarked', " . $primary->value(claim('attempt', 'unmarked'))
  . q{, '1 s'); SELECT idem_confirm('p', 'unmarked', attempt) FROM idem.idempotency WHERE idempotency_key = 'unmarked'},
  q{SELECT idem_confirm('p', 'unmarked', attempt) FROM idem.idempotency WHERE idempotency_key = 'unmarked'};

$primary->value(q{SELECT idem_complete('erased', 'k', attempt, 200, 'x'::text) FROM idem_try_insert('erased', 'k', sha256('')); SELECT idem_erase('erased')});
$primary->value(claim(q{idem_complete('p', 'done', attempt, 200, 'x'::text)}, 'done'));
my $replay = claim('outcome', 'done');

# ---- an asynchronous standby ----

$primary->value(q{SELECT pg_create_physical_replication_slot('s', true)});
my $standby = standby_of($primary, 'standby');
$standby->append_conf('postgresql.conf', "primary_slot_name = 's'");
configure('idem.standby_slots', 's');
$primary->value($EMIT);
held_ok('a slot without its standby');
is(interrupted('cancel', $confirm)->{sqlstate}, '57014', 'idem_confirm waits for a slot');
is($primary->value("SET synchronous_commit = on; $replay"), 'REPLAY', 'a replay does not');
$standby->start;
released_ok(1, 'the slot has its standby');
configure('idem.standby_slots', 's,missing');
$primary->value($EMIT);
held_ok('one of two slots is missing');
configure('idem.standby_slots', '');
released_ok(1, 'the slots are no longer named');

# ---- a synchronous standby: events ----

configure('synchronous_standby_names', '*');
$primary->value($EMIT);
released_ok(1, 'a synchronous standby');
my %commits = (
	cancel => sub { return like(interrupted('cancel', $EMIT)->{error}, qr/WARNING.*canceling wait/, 'a cancelled COMMIT succeeds') },
	terminate => sub { return interrupted('terminate', $EMIT) },
	'synchronous_commit = off' => sub { return $primary->value("SET synchronous_commit = off; $EMIT") });
foreach my $name (sort keys %commits)
{
	$standby->stop;
	$commits{$name}->();
	held_ok($name);
	$standby->start;
	released_ok(1, $name);
}
$standby->stop;
my $committing = waiting($EMIT);
$primary->restart;
held_ok('restart');
like($primary->try(q{SELECT idem_health('0')})->{error}, qr/ID007.*waiting for standby.*pg_stat_replication/s, 'idem_health names the cause');
is($primary->value(q{SELECT count(*) FROM idem.metrics WHERE labels ->> 'state' = 'waiting for standby' AND value = 1}), 1, 'so do the metrics');
$primary->wait_rest(3);
is($primary->value(q{SELECT count(*) FROM pg_locks WHERE pid = (SELECT pid FROM idem.relay_status) AND locktype = 'relation'}), 0, 'the relay waits without a lock');

my $worker = $primary->relay_status->{pid};
my ($program) = children_of($worker);
kill 'KILL', $program;
wait_until('another Kafka program', sub { return scalar grep { $_ != $program } children_of($worker) });
$primary->value($MANY);
held_ok('a crash of the Kafka program');
is($primary->value(q{SELECT value FROM idem.metrics WHERE name = 'idem_relay_program_failures_total'}), 1, 'the next program works');

# ---- answers and calls ----

my %answers = (
	REPLAY => $replay,
	RESULT_GONE => q{SELECT outcome FROM idem_try_insert('erased', 'k', sha256(''))},
	f => q{SELECT inbox_apply('c', 'id')});
my $once = q{SELECT outbox_emit('t', 'key-1', 'e', '1', once_key => 'once')};
my $dead = q{SELECT dead FROM inbox_fail('c', 't', 0, 0, 'bad', max_attempts => 1)};
$primary->value("$answers{f}; $once; $dead");
is(interrupted('cancel', $_)->{sqlstate}, '57014', "a cancel is an error: $_")
  foreach sort(values %answers), $once, $confirm, q{SELECT inbox_apply_many('c', ARRAY['id'])},
  q{SELECT outcome FROM idem_try_insert_many('erased', ARRAY['k'], ARRAY[sha256('')])}, q{SELECT idem_lookup('erased', 'k')}, "BEGIN; $replay; PREPARE TRANSACTION 'x'", "BEGIN; SAVEPOINT s; $replay; ROLLBACK TO s; COMMIT";
is($primary->value("SET synchronous_commit = local; $replay"), 'REPLAY', 'no wait with synchronous_commit = local');
is($primary->value("SET synchronous_commit = on; BEGIN; $replay; ROLLBACK; SELECT 1"), "REPLAY\n1", 'no wait in or after a rollback');
$attempt = $primary->value(claim('attempt', 'late', '100 ms'));
like($primary->try("SELECT idem_confirm('p', 'late', $attempt)")->{error}, qr/57014.*deadline/, 'idem_confirm gives up at call_deadline');

# The Python package does not let the offset be committed after a cancelled COMMIT: it tries again, and waits again.
my $consumer = IPC::Run::start([ 'python3', '-B', '-c', <<'PYTHON', $primary->connstr('postgres') ], '2>', \my $logged);
import sys
sys.path.insert(0, 'clients/python')
import idem, psycopg
connect = lambda: psycopg.connect(sys.argv[1], application_name='consumer', options='-c synchronous_commit=on')
idem.Inbox('python', connect, lambda db, message: None).handle(idem.Message('t', 0, 0, b'id', None, None, []))
PYTHON
my $consuming = q{SELECT pid FROM pg_stat_activity WHERE application_name = 'consumer' AND wait_event = 'SyncRep'};
my $cancelled = wait_until('the consumer commits', sub { return $primary->value($consuming) });
$primary->value("SELECT pg_cancel_backend($cancelled)");
wait_until('the consumer ends or waits again', sub { $consumer->pump_nb; return !$consumer->pumpable || $primary->value("$consuming AND pid <> $cancelled") });
$consumer->pump_nb if $consumer->pumpable;
like($logged, qr/OperationalError; trying again/, 'a consumer retries after a cancelled COMMIT');
$consumer->kill_kill;

@answers{ '', 't' } = ($confirm, $dead);
my %sessions = map { $_ => waiting($answers{$_}) } keys %answers;
$standby->append_conf('postgresql.conf', "synchronous_standby_names = '*'");
$standby->start;
is_deeply([ @{ $sessions{$_}->answer }{qw(output error)} ], [ $_, '' ], "the standby is back: $answers{$_}") foreach sort keys %answers;
released_ok(202, 'the standby is back');
is($standby->value("SET synchronous_commit = on; $replay"), 'REPLAY', 'no wait in recovery');

# ---- a pause while records are held ----

$standby->stop;
$primary->value($MANY);
held_ok('before a pause');
$primary->value('SELECT idem_pause()');
wait_until('the held records are dropped', sub { my $seen = $primary->relay_status; return ($seen->{state} eq 'paused' && !$seen->{in_flight}, $seen) });
$standby->start;
$primary->value($confirm);
is(scalar(() = delivered($kafka, 't')), $sent, 'a paused relay sends nothing when the standby is back');
$primary->value('SELECT idem_resume()');
released_ok(200, 'after the pause');

# ---- two standbys: ANY and FIRST ----

my $second = standby_of($primary, 'second');
$second->start;
# A standby that is behind stays connected, however long that takes.
configure('wal_sender_timeout', '0');

# Writes an event while one standby receives nothing, and the other has it.  Returns the stopped WAL receiver.
sub emit_without
{
	my ($behind, $names) = @_;
	my $states = $names =~ /^ANY/ ? 'quorum quorum' : 'sync potential';

	configure('synchronous_standby_names', $names);
	wait_until("the standbys are $states", sub {
		my $seen = $primary->value(q{SELECT string_agg(sync_state, ' ' ORDER BY application_name) FROM pg_stat_replication WHERE state = 'streaming'});
		return ($seen eq $states, $seen);
	});
	my $receiver = $behind->value('SELECT pid FROM pg_stat_wal_receiver');
	kill 'STOP', $receiver;
	wait_until('the WAL receiver has stopped', sub { return is_stopped($receiver) });
	$primary->value($EMIT);
	my $written = $primary->lsn('flush');
	wait_until('the other standby has the event', sub { return $primary->value("SELECT count(*) FROM pg_stat_replication WHERE flush_lsn >= '$written'") });
	return $receiver;
}

foreach my $case ([ 'ANY 1', $standby ], [ 'ANY 1', $second ], [ 'FIRST 1', $standby ])
{
	my ($method, $behind) = @$case;
	my $name = "$method (second, standby) without " . $behind->name;
	my $receiver = emit_without($behind, "$method (second, standby)");

	released_ok(1, $name);
	is($primary->value("SET synchronous_commit = on; $replay"), 'REPLAY', "$name: a replay is answered");
	kill 'CONT', $receiver;
}
foreach my $method ('ANY 2', 'FIRST 1')
{
	my $name = "$method (second, standby) without second";
	my $receiver = emit_without($second, "$method (second, standby)");
	my $replaying = waiting($replay);

	held_ok($name);
	ok(!$replaying->answered, "$name: a replay is held back");
	kill 'CONT', $receiver;
	is($replaying->answer->{output}, 'REPLAY', "$method: and answered when second has caught up");
	released_ok(1, "$method: second has caught up");
	$replaying->quit;
}
$second->stop;
$primary->value($EMIT);
released_ok(1, 'FIRST 1: the next standby replaces one that has left');
configure('synchronous_standby_names', '*');

# ---- promotions ----

# More claims than a sequence logs in advance.  Returns the last attempt number.
sub lost_claims
{
	my ($node) = @_;

	return $node->value(q{SELECT max(attempt) FROM generate_series(1, 100) AS i, idem_try_insert('lost', i, sha256(''))});
}

$primary->value($confirm);
$standby->stop;
interrupted('cancel', $EMIT);
my $lost = lost_claims($primary);
$primary->crash;
$standby->append_conf('postgresql.conf', "synchronous_standby_names = ''");
$standby->start;
$standby->promote;
$primary->start;
held_ok('the old primary returns');
delivered_ok(compare($standby, $kafka, 't'), 'the new primary', published => $sent);

my $stalled = waiting($replay);
configure('idem.wait_for_standby', 'off');
is($stalled->answer->{output}, 'REPLAY', 'the switch ends the wait of a replay');
is($primary->try("SET synchronous_commit = on; $replay; $confirm")->{sqlstate}, '', 'and nothing waits from then on');
$primary->wait_published;
is(scalar @{ compare($standby, $kafka, 't')->{unknown} }, 1, 'with the switch off, Kafka gets a phantom event');
$primary->stop;

is($standby->try($confirm)->{sqlstate}, '', 'a confirmed attempt survives');
is($standby->try("SELECT idem_confirm('lost', 100, $lost)")->{sqlstate}, 'ID001', 'a lost one is not confirmed');
$standby->value(q{CREATE ROLE app; SELECT idem.grant_rights('application', 'app')});
cmp_ok($standby->value('SET ROLE app; ' . claim('attempt', 'first')), '>', $lost, 'no attempt number is issued again');

my $third = standby_of($standby, 'third');
$lost = lost_claims($standby);
$standby->stop;
$third->start;
$third->promote;
$attempt = $third->value(claim('attempt', 'second'));
cmp_ok($attempt, '>', $lost, 'nor after a second promotion');
cmp_ok($attempt, '<', 2**53, 'a double holds it exactly');
is($third->safe_psql('postgres', claim('attempt', 'next')), $attempt + 1, 'the numbers jump only once');
$third->stop;

done_testing;
