# A broker that is away, or stands still, for long: no attempt is used, nothing
# is parked, the worker's memory stays as it is, writers notice nothing, and all
# is delivered when it is back.
#
# The long form (IDEM_LONG) has a broker away for 13 minutes: the relay replaces its
# connection after 1, 3, 7 and 15, and by itself the client library gives records up when
# they are five minutes old.
#
# needs: kafka
# long needs: slow
# forms: extension
# release: plain extension:long

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Process;
use Idem::Wait;

my $away = $ENV{IDEM_LONG} ? 780 : 10;
my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 6);
my $node = Idem::Cluster->start_new('main', kafka => $kafka);
my $worker = $node->wait_state('running')->{pid};
my $process = $node->relay_process;
my $rows = 0;

sub write_rows
{
	my ($count) = @_;

	$node->value(qq{INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 't', 'key-' || i % 997, to_jsonb(repeat('x', 400)) FROM generate_series(1, $count) AS i});
	$rows += $count;
	return;
}

sub count { return $node->value("SELECT count(*) FROM idem.outbox WHERE $_[0]") }

# Writes rows now and then until so many seconds have passed; gives the most
# memory that the worker had, and its processor time per second.
sub pass_seconds
{
	my ($seconds) = @_;
	my $end = $node->value("SELECT extract(epoch FROM clock_timestamp()) + $seconds");
	my ($most, $begun, $looks) = (0, cpu_seconds($process), 0);

	wait_until(
		"$seconds s pass",
		sub {
			write_rows(10) if $looks++ % 20 == 0;
			my $memory = memory_of($process);
			$most = $memory if $memory > $most;
			return $node->value("SELECT extract(epoch FROM clock_timestamp()) > $end") eq 't';
		},
		deadline => $seconds + 60);
	return ($most, (cpu_seconds($process) - $begun) / $seconds);
}

# Makes the relay rebuild its producer in an iteration that sends no row: after a resume, it reads the pauses first.
sub rebuild_without_sending
{
	my $rebuilds = $node->value_at_rest('SELECT rebuilds FROM idem.relay_status');

	$node->while_relay_held(sub {
		kill 'KILL', children_of($process);
		$node->value(q{SELECT idem_pause('t'), idem_resume('t')});
	});
	wait_until('the new producer has rows, and the view shows the outage', sub {
		return $node->value(qq{SELECT count(*) FROM idem.relay_status
			WHERE rebuilds > $rebuilds AND in_flight > 0 AND state = 'waiting for broker'});
	});
	return;
}

# A full window first, so that the worker has all the memory that it takes.
write_rows(20_000);
$node->wait_published;

foreach my $case ([ 'away', sub { $kafka->kill9 }, sub { $kafka->start }, $away ], [ 'frozen', sub { $kafka->freeze }, sub { $kafka->thaw }, $ENV{IDEM_LONG} ? 120 : 10 ])
{
	my ($name, $go, $come, $seconds) = @$case;

	$go->();
	write_rows(30_000);
	# The window fills, and whatever else is allocated once.
	my ($first_most, $first_cpu) = pass_seconds(5);
	$node->wait_state('waiting for broker');
	my $memory = memory_of($process);
	my $logged = -s $node->logfile;
	my ($most, $cpu) = pass_seconds($seconds);
	rebuild_without_sending() if $name eq 'away';
	# A frozen broker accepts a new producer's connection, so the relay needs ten seconds to notice it again.
	unlike(slurp_file($node->logfile, $logged), qr/: publishing$/m, "$name: the log does not say that it publishes")
	  if $name eq 'away';
	note sprintf 'broker %s: %.0f %% of a core in the first 5 s, %.0f %% in %d s more; %d kB of memory, at most %d kB',
		$name, $first_cpu * 100, $cpu * 100, $seconds, $memory, $most;
	cmp_ok($most - $memory, '<', 4096, "$name: the worker's memory stays as it is ($memory kB, at most $most kB)");
	cmp_ok($most, '<', 100_000, "$name: and is under 100 MB");
	cmp_ok($cpu, '<', 0.5, "$name: the worker is not busy") if $name eq 'away';
	is(count('attempts > 0'), 0, "$name: no attempt is used");
	is($node->value('SELECT stopped_topics FROM idem.relay_status'), 0, "$name: no record is given up");
	is(count('parked_at IS NOT NULL'), 0, "$name: nothing is parked");
	is($node->relay_status->{state}, 'waiting for broker', "$name: the view says so");
	wait_until("$name: the worker holds no transaction",
		sub { return $node->value(q{SELECT count(*) FROM pg_stat_activity WHERE 'idem relay' IN (backend_type, usename) AND (xact_start IS NOT NULL OR backend_xmin IS NOT NULL)}) eq '0' });
	$come->();
	$node->wait_published;
	is($node->relay_status->{pid}, $worker, "$name: the same worker goes on");
	delivered_ok(compare($node, $kafka, 't'), $name, rows => $rows, published => $rows, repeats => $name eq 'away' ? 5000 : 15000);
}
is($node->value('SELECT order_violations FROM idem.relay_status'), 0, 'no violation of the order');

$node->stop;
done_testing;
