# The packages' work in both forms, with workers that are stopped and killed during outages of the provider and the database,
# and during a failover to a synchronous standby.
# No call is made twice or vanishes, each UNKNOWN record has a cause, and a clean stop is none.
#
# The programs are those of test/bench/workers.  A payment has a window, and an SMS has none.  IDEM_SEED repeats the order of the faults.
#
# needs: python typescript java_package alone
# forms: both

use strict;
use warnings FATAL => 'all';

use File::Path qw(rmtree);
use IPC::Open2 qw(open2);
use IPC::Run ();
use List::Util qw(any max min shuffle sum0);
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes qw(time);

use Idem::Cluster;
use Idem::Shop qw(library);
use Idem::Wait;
use Idem::Workers qw(worker_commands);

my $PROGRAMS = 'test/bench/workers';
my $CONCURRENCY = 3;
my $BACKLOG = 60;
my $MARGIN = 2;		# idem.call_margin, in seconds
my @OPERATIONS = qw(sms payment);

my $seed = $ENV{IDEM_SEED} // int rand 2**31;
note "seed $seed";

my $python = (library('python') // die 'no Python libraries') . '/bin/python';
my %COMMAND = worker_commands();
my @KINDS = sort keys %COMMAND;

# Of the form that is being tested.  @cuts has the kills, and the outages that break connections.
my ($form, $node, $provider, %worker, @ending, @cuts, $scheduled);

#
# The provider
#

sub start_provider
{
	my $ledger = "$PostgreSQL::Test::Utils::log_path/workers_$form.ledger";

	$provider = { ledger => $ledger, read => 0, requests => [], latest => {} };
	$provider->{pid} = open2($provider->{output}, $provider->{input}, $python, "$PROGRAMS/provider.py", $ledger, $seed);
	chomp($provider->{port} = readline $provider->{output});
	return;
}

sub set_provider
{
	my ($mode) = @_;

	print { $provider->{input} } "$mode\n";
	return readline($provider->{output}) // die 'the provider has ended';
}

# All lines of the ledger so far.
sub requests
{
	foreach my $line (slurp_file($provider->{ledger}, $provider->{read}) =~ /.*\n/g)
	{
		my %request;

		@request{qw(time operation key pid effect answer)} = split ' ', $line;
		push @{ $provider->{requests} }, \%request;
		$provider->{latest}{ $request{pid} } = $request{time};
		$provider->{read} += length $line;
	}
	return @{ $provider->{requests} };
}

#
# Workers
#

sub start_worker
{
	my ($kind) = @_;
	my $log = "$PostgreSQL::Test::Utils::log_path/workers_${form}_$kind.log";

	append_to_file($log, "--- a new worker\n");
	$worker{$kind} = { kind => $kind, log => $log, log_start => -s $log };
	$worker{$kind}{process} = IPC::Run::start([
		'env', 'PGPORT=' . $node->port, @{ $COMMAND{$kind} }, $CONCURRENCY, $provider->{port}, @OPERATIONS
	], '<', '/dev/null', '>>', $log, '2>&1');
	$worker{$kind}{pid} = $worker{$kind}{process}{KIDS}[0]{PID};
	return;
}

sub end_worker
{
	my ($kind, $signal) = @_;
	my $worker = delete $worker{$kind};
	my $from = time;

	die "the $kind worker has ended by itself" unless $worker->{process}->pumpable;
	$worker->{process}->signal($signal);
	$worker->{process}->finish if $signal eq 'KILL';
	push @cuts, { of => $worker->{pid}, from => $from, until => time } if $signal eq 'KILL';
	push @ending, $worker if $signal eq 'TERM';
	return;
}

# The JVM tells the signal in its status even after its shutdown hooks.
sub wait_for_exits
{
	foreach my $worker (splice @ending)
	{
		wait_until("the $worker->{kind} worker exits", sub { $worker->{process}->reap_nb; return !kill 0, $worker->{pid} });
		$worker->{process}->finish;
		my $status = $worker->{process}->full_result(0);
		die "the $worker->{kind} worker has exited with $status" if $status != ($worker->{kind} eq 'java' ? 143 << 8 : 0);
	}
	return;
}

sub keep_calls_due
{
	foreach my $operation (@OPERATIONS)
	{
		next if $node->value("SELECT count(*) FROM idem.idempotency WHERE operation = '$operation' AND yielded AND lease_expires_at < now()") >= $BACKLOG;
		my ($first, $last) = ($scheduled + 1, $scheduled += $BACKLOG);
		$node->value("SELECT idem_schedule('shop', 'call-' || n, '$operation', namespace => 'workers') FROM generate_series($first, $last) AS n");
	}
	return;
}

# Returns while the provider is still working on a request of this worker, unless the machine is very busy.
sub wait_for_request
{
	my ($kind) = @_;
	my $start = time;

	return wait_until("a request of the $kind worker", sub {
		keep_calls_due();
		requests();
		return ($provider->{latest}{ $worker{$kind}{pid} } // 0) > $start;
	});
}

sub let_time_pass
{
	my ($seconds) = @_;
	my $end = time + $seconds;

	return wait_until('a moment has passed', sub { return time >= $end });
}

sub drain
{
	start_worker($_) foreach grep { !$worker{$_} } @KINDS;
	return wait_until("$form: no call is left", sub {
		my $left = $node->value(q{SELECT count(*) FROM idem.idempotency WHERE state = 'IN_PROGRESS'});
		return ($left == 0, $left);
	});
}

#
# Faults
#

# The provider begins to refuse while no worker runs, since that resets the connections that it has not yet accepted.
sub stop_cleanly
{
	my ($mode) = @_;

	set_provider($mode);
	keep_calls_due();
	start_worker($_) foreach @KINDS;
	foreach my $kind (shuffle @KINDS)
	{
		wait_until("the $kind worker is refused", sub { return slurp_file(@{ $worker{$kind} }{qw(log log_start)}) =~ /not sent/ ? 1 : 0 });
		wait_for_request($kind) if $mode ne 'refusing';
		end_worker($kind, 'TERM');
	}
	return wait_for_exits();
}

sub start_standby
{
	my $standby = Idem::Cluster->new("${form}_standby");

	$node->backup('standby');
	$standby->init_from_backup($node, 'standby', has_streaming => 1);
	$standby->start;
	$node->set(synchronous_standby_names => '*');
	wait_until('the standby is synchronous', sub { return $node->value('SELECT sync_state FROM pg_stat_replication') eq 'sync' });
	return $standby;
}

# The primary ends with commits that the standby lacks.  The standby then moves into its place, where the workers find it.
sub fail_over
{
	my ($standby) = @_;
	my $receiver = $standby->value('SELECT pid FROM pg_stat_wal_receiver');

	kill 'STOP', $receiver or die $!;
	wait_until('commits wait for the standby', sub { return $node->value(q{SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'}) });
	let_time_pass(0.5);
	$node->stop('immediate');
	kill 'KILL', $receiver or die $!;
	$standby->stop('immediate');
	$standby->start;
	$standby->promote;
	$standby->stop;
	rename($node->data_dir . '/postgresql.conf', $standby->data_dir . '/postgresql.conf') or die $!;
	rmtree($node->data_dir);
	return rename($standby->data_dir, $node->data_dir) || die $!;
}

# Three of the workers get the signal, and one has to outlast the outage.
sub end_during
{
	my ($outage, $signal, $survivor) = @_;
	my $standby = $outage eq 'failover' && start_standby();
	my $is_database = $standby || $outage eq 'database';

	note "$form: $signal during $outage, except for $survivor";
	start_worker($_) foreach grep { !$worker{$_} } @KINDS;
	wait_for_request($_) foreach @KINDS;

	my $from = time;
	if ($standby) { fail_over($standby) }
	elsif ($is_database) { rand() < 0.5 ? $node->crash : $node->stop('fast') }
	else { set_provider($outage) }
	push @cuts, { of => 'listener', from => $from, until => time } if $outage eq 'refusing';

	foreach my $kind (shuffle grep { $_ ne $survivor } @KINDS)
	{
		let_time_pass(rand 0.5);
		end_worker($kind, $signal);
		start_worker($kind);
	}
	let_time_pass(rand 1);

	if ($is_database) { $node->start }
	else { set_provider('healthy') }
	push @cuts, { of => 'database', from => $from, until => time } if $is_database;
	return wait_for_exits();
}

#
# Checks
#

# Each record, with its requests and the number of their effects.
sub calls
{
	my %requests;
	my @calls = $node->rows(q{SELECT idempotency_key AS key, operation, state, unknown_reason, extract(epoch FROM unknown_at) AS unknown_at,
		extract(epoch FROM call_started_at) AS marked, extract(epoch FROM call_deadline) AS deadline FROM idem.idempotency});

	push @{ $requests{ $_->{key} } }, $_ foreach requests();
	foreach my $call (@calls)
	{
		$call->{requests} = $requests{ $call->{key} } // [];
		$call->{effects} = sum0 map { $_->{effect} } @{ $call->{requests} };
	}
	return @calls;
}

# Whether its answer was lost or late, or its last attempt was cut off.  If the provider has seen that attempt, only a kill
# of that worker or an outage of the database counts.
sub has_cause
{
	my ($call) = @_;

	return 0 unless $call->{marked};
	my ($request) = grep { $_->{time} >= $call->{marked} } @{ $call->{requests} };
	return 1 if $request && $request->{answer} eq 'lost';
	return 1 if $call->{unknown_reason} =~ /timeout/i && $call->{unknown_at} > $call->{deadline} - 1;

	my $end = min($call->{unknown_at}, $call->{deadline} + $MARGIN);
	my @during = grep { $_->{until} >= $call->{marked} && $_->{from} <= $end } @cuts;
	return any { !$request || $_->{of} eq 'database' || $_->{of} eq $request->{pid} } @during;
}

sub is_made_twice
{
	my ($call) = @_;

	return $call->{effects} > 1 || 1 < grep { $_->{answer} ne '429' } @{ $call->{requests} };
}

sub none_ok
{
	my ($name, @calls) = @_;

	return is(scalar @calls, 0, "$form: $name") || diag explain [ splice @calls, 0, 3 ];
}

sub check_outages
{
	my @calls = calls();
	my @unknown = grep { $_->{state} eq 'UNKNOWN' } @calls;
	my %reasons;

	$reasons{ $_->{unknown_reason} }++ foreach @unknown;
	note "$form: $scheduled calls, ", scalar(requests()), ' requests; UNKNOWN: ', explain \%reasons;
	is(scalar @calls, $scheduled, "$form: each call has its record");
	none_ok('no SMS is made twice', grep { $_->{operation} eq 'sms' && is_made_twice($_) } @calls);
	none_ok('each payment takes effect once, and is completed',
		grep { $_->{operation} eq 'payment' && ($_->{effects} != 1 || $_->{state} ne 'COMPLETED') } @calls);
	none_ok('each call was received and is completed, or is UNKNOWN',
		grep { $_->{state} ne 'UNKNOWN' && !($_->{state} eq 'COMPLETED' && any { $_->{answer} eq '200' } @{ $_->{requests} }) } @calls);
	none_ok('each UNKNOWN call was cut off, or has lost its answer', grep { !has_cause($_) } @unknown);
	ok((any { $_->{effects} } @unknown), "$form: some of them have taken effect");
	return;
}

sub check_retry
{
	my $until = $node->value('SELECT now()');
	my @unsent = grep { $_->{state} eq 'UNKNOWN' && !$_->{effects} } calls();
	my %before = map { $_->{key} => scalar @{ $_->{requests} } } @unsent;

	ok(scalar @unsent, "$form: and some have not");
	let_time_pass(max(0, map { $_->{deadline} - time } @unsent));
	$node->value(qq{SELECT idem_retry('shop', '$_->{key}', until => '$until', evidence => '"not in the ledger"')}) foreach @unsent;
	drain();

	my @calls = calls();
	none_ok('idem_retry sends each of those once',
		grep { exists $before{ $_->{key} } && (@{ $_->{requests} } != $before{ $_->{key} } + 1 || $_->{state} ne 'COMPLETED') } @calls);
	return none_ok('in the end, each call has taken effect once', grep { $_->{effects} != 1 } @calls);
}

# A provider that acts and answers 429 makes the workers' NotSent wrong.
sub check_planted_fault
{
	set_provider('lying');
	$node->value(q{SELECT idem_schedule('shop', 'planted', 'sms', namespace => 'workers')});
	wait_until('the planted call is made', sub { return any { $_->{key} eq 'planted' } requests() });
	set_provider('healthy');
	drain();
	return ok((any { $_->{key} eq 'planted' && is_made_twice($_) } calls()), "$form: a planted fault is found");
}

sub start_database
{
	my %settings = (lease => '1s', call_margin => "${MARGIN}s", call_grace => '0s');

	$node = Idem::Cluster->start_new($form, plain => $form eq 'plain', databases => '',
		conf => "listen_addresses = '127.0.0.1'\nmax_connections = 100\nwal_level = replica\nmax_wal_senders = 4\nwal_keep_size = 256MB\n");
	$node->value(q{CREATE ROLE service LOGIN; SELECT idem.grant_rights('application', 'service')});
	return $node->set(map { ("idem.$_" => $settings{$_}) } keys %settings) if $form ne 'plain';
	$node->value("INSERT INTO idem.settings VALUES ('$_', '$settings{$_}')") foreach keys %settings;
	return;
}

foreach my $name (qw(extension plain))
{
	($form, $scheduled, @cuts) = ($name, 0);
	start_database();
	start_provider();
	srand $seed + ($form eq 'plain');

	stop_cleanly($_) foreach qw(refusing throttling throttling);
	is($node->value(q{SELECT count(*) FROM idem.idempotency WHERE state = 'UNKNOWN' OR state = 'IN_PROGRESS' AND NOT yielded}), 0,
		"$form: clean stops during refusals leave no call UNKNOWN or open");
	set_provider('healthy');

	my @survivors = shuffle((@KINDS) x 3);
	my @faults = ([qw(failover KILL)], map { ([ $_, 'KILL' ], [ $_, 'TERM' ]) } qw(refusing throttling losing database));
	end_during(@$_, pop @survivors) foreach shuffle @faults;
	wait_for_request($_) foreach @KINDS;
	drain();
	check_outages();
	check_retry();
	check_planted_fault();

	end_worker($_, 'TERM') foreach @KINDS;
	wait_for_exits();
	close $provider->{input};
	waitpid $provider->{pid}, 0;
	$node->stop;
}

done_testing();
