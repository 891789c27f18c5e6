# With synchronous_commit = off, as some providers set it, what idem acknowledges is on the synchronous standby all the
# same.  A session that chooses "local" does not wait, and neither does the sweep.  standby and plain_standby
# have the relays.
#
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::Cluster;
use Idem::Wait;

my $primary = Idem::Cluster->start_new('primary', preload => 0, conf => <<'END');
fsync = off
wal_level = replica
max_wal_senders = 4
wal_keep_size = 64MB
synchronous_commit = off
synchronous_standby_names = '*'
END
my $claim = sub { return "idem_try_insert('p', '$_[0]', sha256(''))" };
my $request = sub {
	return "SELECT (idem_complete('p', '$_[0]', attempt, 201, '{}'::jsonb)).status FROM " . $claim->($_[0]);
};
my %writes = (
	$request->('new') => 201,
	q{SELECT inbox_apply('c', 'new')} => 't',
	q{SELECT idem_unschedule('p', 'old', 'sms')} => 'cancelled');
my %repeats = ('SELECT outcome FROM ' . $claim->('local') => 'REPLAY', q{SELECT inbox_apply('c', 'local')} => 'f');
my %answers = (%writes, %repeats);

is(run('local', q{SELECT count(*) FROM idem_schedule('p', 'old', 'sms')})->{output}, 1, 'a call is scheduled');
$primary->backup('b');
my $standby = Idem::Cluster->new('standby');
$standby->init_from_backup($primary, 'b', has_streaming => 1);

# ---- the standby is down ----

is(run('local', $request->('local'))->{output}, 201, 'with local, a request does not wait');
is(run('local', q{SELECT inbox_apply('c', 'local')})->{output}, 't', 'nor does an inbox id');
is(run('local', $_)->{output}, $repeats{$_}, "nor a repeat: $_") foreach sort keys %repeats;
is(run('off', 'CREATE TABLE other ()')->{error}, '', 'nor a transaction without idem');

run('local', $request->($_)) foreach qw(expired gone);
run('local', <<'END');
UPDATE idem.idempotency
SET sweep_at = '2000-01-01', response_expires_at = '2000-01-01',
	expires_at = CASE idempotency_key WHEN 'expired' THEN '2000-01-01' ELSE expires_at END
WHERE idempotency_key IN ('expired', 'gone')
END
like(run('off', 'CALL idem_sweep()')->{output}, qr/^1\|1\|/, 'nor the sweep, which removes a record and a response');

my @waiting = map { [ $_, start('off', $_) ] } sort keys %answers;
is(progress($_->[1]), 'waits', "with off, this waits: $_->[0]") foreach @waiting;

# ---- it comes back, and is promoted ----

$standby->start;
is($_->[1]->answer->{output}, $answers{ $_->[0] }, "it returns when the standby is back: $_->[0]") foreach @waiting;
is($waiting[0][1]->query('SHOW synchronous_commit'), 'off', 'the session keeps its setting');
$primary->stop('immediate');
$standby->promote;
$standby->set(synchronous_standby_names => '');
foreach my $key (qw(new local))
{
	is($standby->value('SELECT outcome FROM ' . $claim->($key)), 'REPLAY', "after a failover, request $key is replayed");
	is($standby->value("SELECT inbox_apply('c', '$key')"), 'f', "and event $key is a duplicate");
}
is($standby->value(q{SELECT count(*) FROM idem_claim_stale('sms')}), 0, 'and the cancelled call is not made');
$standby->stop;
done_testing;

sub start
{
	my ($synchronous_commit, $sql) = @_;
	my $session = $primary->session;

	$session->query("SET synchronous_commit = $synchronous_commit");
	$session->send($sql);
	return $session;
}

# Whether the statement that was sent waits for the standby, or ends.
sub progress
{
	my ($session) = @_;
	my $sql = <<"END";
SELECT CASE WHEN wait_event = 'SyncRep' THEN 'waits' WHEN state = 'idle' AND query ~ 'idem_|inbox_' THEN 'ends' END
FROM pg_stat_activity WHERE pid = ${\ $session->pid}
END

	return wait_until('the statement waits or ends', sub { return $primary->value($sql) });
}

sub run
{
	my ($synchronous_commit, $sql) = @_;

	return start($synchronous_commit, $sql)->answer;
}
