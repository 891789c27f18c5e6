# The Kafka program crashes, is killed and hangs under load.  No session ends, and every event arrives in order.
#
# needs: kafka
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Process;
use Idem::Wait;

my $faults = $ENV{IDEM_LONG} ? 200 : 5;
my $window = 100;
my %cause = (SEGV => 'was terminated by signal 11', KILL => 'was terminated by signal 9', STOP => 'gave no heartbeat, and was killed');

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 3);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "idem.relay_window_rows = $window\n");
my $worker = $node->wait_state('running')->{pid};
my $session = $node->session;

# One writer, so the order of seq is that of the commits.  The advisory lock holds it back.
my $script = PostgreSQL::Test::Utils::tempdir() . '/load.sql';
append_to_file($script, q{SELECT outbox_emit('t', 'k' || i % 5, 'e', to_jsonb(i)) FROM pg_advisory_xact_lock_shared(1), generate_series(1, 10) AS i});
my $load = IPC::Run::start([ qw(pgbench -n -R 30 -T 7200 -f), $script, $node->connstr('postgres') ], '<', \undef, '>&', "$script.out");

sub failures { return $session->query(q{SELECT value FROM idem.metrics WHERE name = 'idem_relay_program_failures_total'}) }

sub published { return $session->query('SELECT count(published_at) FROM idem.outbox') }
sub in_flight { return $node->relay_status->{in_flight} }
sub burst { return $session->query(q{SELECT count(outbox_emit('t', 'burst' || i % 5, 'e', to_jsonb(i))) FROM generate_series(1, 200) AS i}) }

# The signal comes wherever the program happens to be.
sub hit_at_random
{
	my ($signal, $program) = @_;

	burst();
	return kill $signal, $program;
}

# The signal comes while the program has records that can't be acknowledged: all were sent after the broker froze.
sub hit_in_flight
{
	my ($signal, $program) = @_;

	$session->query('SELECT pg_advisory_lock(1)');
	$node->wait_published;
	wait_until('nothing is in flight', sub { my $seen = in_flight(); return ($seen eq '0', $seen) });
	my $published = published();
	$kafka->freeze;
	burst();
	$session->query('SELECT pg_advisory_unlock(1)');
	my $records = wait_until('records are in flight', \&in_flight);
	kill $signal, $program;
	wait_until('the program has stopped or is gone', sub { return is_stopped($program) });
	is(published(), $published, "SIG$signal hit $records records in flight, none of them acknowledged");
	return $kafka->thaw;
}

my @expected;
foreach my $fault (1 .. $faults)
{
	my $signal = $fault % 12 == 3 ? 'STOP' : $fault % 2 ? 'SEGV' : 'KILL';
	my $id = $node->emit('t', key => 'marker', payload => $fault);

	wait_until('the program publishes', sub { return $session->query("SELECT published_at FROM idem.outbox WHERE event_id = '$id'") });
	my @programs = children_of($node->relay_process);
	is(scalar @programs, 1, "fault $fault, SIG$signal: the worker has one program, and no zombie");
	# The first three faults are one of each signal.
	my $hit = ($fault - 1) % 5 < 3 ? \&hit_in_flight : \&hit_at_random;
	$hit->($signal, $programs[0]);
	push @expected, $cause{$signal};
	wait_until('the failure is counted', sub { return failures() >= $fault });
}
$load->reap_nb;
ok($load->pumpable, 'the writer has not been interrupted');
$load->kill_kill;
wait_until('the writer is gone', sub { return !$session->query(q{SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgbench'}) });
$node->wait_published;

is($session->query('SELECT pid, order_violations FROM idem.relay_status'), "$worker|0", 'the same session sees the same worker');
is(failures(), $faults, 'each failure is counted once');
is_deeply([ slurp_file($node->logfile) =~ /LOG:  idem relay: the Kafka program (.*)/g ], \@expected, 'and logged with its cause');
my $seen = compare($node, $kafka, 't');
delivered_ok($seen, "$seen->{rows} events", published => $seen->{rows}, repeats => $faults * $window);

$session->quit;
$node->stop;
done_testing;
