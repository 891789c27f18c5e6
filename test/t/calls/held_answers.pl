# Each package's work stores a provider's answer across a restart behind pgpool-II, also if SIGTERM comes meanwhile.
#
# needs: python typescript java_package pgpool2
# forms: extension

use strict;
use warnings FATAL => 'all';

use IO::Socket::INET ();
use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Pgpool;
use Idem::Wait;
use Idem::Workers qw(worker_commands);

my %command = worker_commands();
my $node = Idem::Cluster->start_new('main', databases => '', conf => "max_connections = 50\n");
$node->value(q{CREATE ROLE service LOGIN; SELECT idem.grant_rights('application', 'service')});
my $pgpool = Idem::Pgpool->start([$node], <<'END');
num_init_children = 16
backend_weight0 = 1
backend_flag0 = 'DISALLOW_TO_FAILOVER'
failover_on_backend_error = off
END
my $provider = IO::Socket::INET->new(LocalAddr => '127.0.0.1', Listen => 5, Timeout => 60) or die $!;

# Returns when the worker has the answer to a new call, and has failed to store it.
sub answer_during_outage
{
	my ($key, $log) = @_;

	$node->value("SELECT idem_schedule('shop', '$key', 'sms')");
	my $call = $provider->accept or die "$key was not sent";
	like(do { local $/ = "\r\n\r\n"; readline $call }, qr{^POST /sms/$key/}, "$key is the next call");
	my $logged = -s $log;
	$node->stop('fast');
	print {$call} "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
	close $call or die $!;
	return wait_until("the worker repeats the transaction of $key after pgpool's error", sub {
		my $said = slurp_file($log, $logged);

		die "the answer was dropped: $said" if $said =~ /may be lost/;
		return (scalar($said =~ /sms \S+: XX000; trying again/), $said);
	});
}

sub state_of
{
	my ($key) = @_;

	return $node->value("SELECT state FROM idem.idempotency WHERE idempotency_key = '$key'");
}

foreach my $kind (sort keys %command)
{
	my $log = "$PostgreSQL::Test::Utils::log_path/held_answers_$kind.log";
	my @command = ('env', 'PGPORT=' . $pgpool->port, @{ $command{$kind} }, 1, $provider->sockport, 'sms');
	my $worker = IPC::Run::start(\@command, '<', '/dev/null', '>>', $log, '2>&1');

	answer_during_outage("$kind-restart", $log);
	$node->start;
	ok(wait_until('the call is completed', sub { return state_of("$kind-restart") eq 'COMPLETED' }),
		"$kind: the answer outlasts a restart");

	answer_during_outage("$kind-sigterm", $log);
	$worker->signal('TERM');
	$node->start;
	$worker->finish;
	is($worker->full_result(0) + 0, $kind eq 'java' ? 143 << 8 : 0, "$kind: it ends in order after SIGTERM");
	is(state_of("$kind-sigterm"), 'COMPLETED', "$kind: and has stored the answer first");
}

$provider->blocking(0);
$provider->timeout(0);
ok(!$provider->accept, 'no call was sent again');

$pgpool->stop;
$node->stop;
done_testing;
