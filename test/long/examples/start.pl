# examples/start, which follows a README's "Set up" as an administrator of a server without the extension, and the lines that it prints.
# Here with FastAPI; with IDEM_LONG with the other three, and with failures.
#
# needs: psycopg python curl
# long needs: kafka node maven
# forms: extension extension:long

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Readme;
use Idem::Shop qw(library);
use Idem::Wait;

# Not in the test's folder, whose path is too long for a socket.
my $temporary = PostgreSQL::Test::Utils::tempdir_short();
my $caches = PostgreSQL::Test::Utils::tempdir('caches');
my $python = library('python') // die 'no Python libraries';
my $checkout = ls_examples();

# pip finds the tests' libraries installed, and builds the package with them.  (It reads 0 as "no isolation".)
local @ENV{qw(PYTHONPATH PIP_NO_INDEX PIP_NO_BUILD_ISOLATION)} = (glob("$python/lib/*/site-packages"), 1, 0);
local @ENV{qw(TMPDIR COPT)} = ($temporary, '-O0 -g0');

sub ls_examples { return (run_command([ 'find', glob('examples/{django,fastapi,express,spring}'), qw(-name __pycache__ -prune -o -print) ]))[0] }

sub output_of
{
	my ($commands) = @_;

	IPC::Run::run([ qw(bash -e -o pipefail -c), $commands ], '<', \undef, '>&', \my $said) or return "failed: $commands";
	return $said;
}

# The processes that work in the temporary folder, with their command lines.
sub processes
{
	return map { $_ => eval { slurp_file("/proc/$_/cmdline") } // '' }
	  grep { (readlink("/proc/$_/cwd") // '') =~ /^\Q$temporary\E/ } map { /(\d+)$/ } glob '/proc/[0-9]*';
}

# Reads what it has printed meanwhile.
sub has_ended
{
	my ($process) = @_;

	$process->pump_nb if $process->pumpable;
	return !$process->pumpable;
}

sub start
{
	my ($example) = @_;
	my $run = { example => $example, said => '' };

	# Such variables of the user's must not reach the temporary server's clients.
	$run->{process} = IPC::Run::start([ qw(setpriv --pdeathsig TERM env PGSERVICE=missing examples/start), $example ], '<', \undef, '>&', \$run->{said});
	wait_until("$example has started or failed",
		sub { return (has_ended($run->{process}) || $run->{said} =~ /^Ctrl-C stops/m ? 1 : 0, $run->{said}) }, deadline => 600);
	return $run;
}

sub try_lines
{
	my ($run) = @_;
	my $example = $run->{example};
	my ($curl, $psql) = $run->{said} =~ /^    (curl .*)\n(?s:.*?)^    (\S*psql .*)/m or die $run->{said};
	my ($first, $second) = map { output_of("$curl -s") } 1, 2;
	my ($body, $id) = $first =~ /\r\n\r\n(.*?([0-9a-f-]{36}).*)/s or die $first;

	like($first, qr/\AHTTP\S+ 201(?!.*idempotent-replayed: true)/si, "$example: the request succeeds");
	like($second, qr/\AHTTP\S+ 201.*idempotent-replayed: true.*\r\n\r\n\Q$body\E\z/si, "$example: and is replayed");
	my $rows = wait_until("$example: the consumer's row", sub {
		die $run->{said} if has_ended($run->{process});
		my $seen = output_of($psql);
		return ($seen =~ /$id/ && $seen, $seen);
	});
	like($rows, qr/^\(1 row\)$/m, "$example: the consumer has written one row");
	is(output_of($psql =~ s/-c .*//r . q{-Atc "SELECT rolsuper, (SELECT count(*) FROM pg_available_extensions WHERE name = 'idem')
		FROM pg_roles JOIN pg_namespace ON nspowner = pg_roles.oid WHERE nspname = 'idem'"}), "f|0\n", "$example: without a superuser or the extension");

	my @logins = $run->{said} =~ /^    (\S*psql \S+)$/mg or die $run->{said};
	is(output_of(qq{$logins[0] -Atc "SELECT r.state FROM idem.relay_status AS r, idem_health(), idem.outbox LIMIT 1"}),
		"running\n", "$example: the operator sees the relay and the event");
	is(output_of(qq{$logins[-1] -Atc "SELECT count(*) FROM idem.dead_letter"}), "0\n", "$example: and no dead letter");
	return;
}

# Follows the README's "Test" in the copy that runs.
sub own_tests
{
	my ($run, $passed) = @_;
	my $example = $run->{example};
	my ($folder) = glob "$temporary/idem-start.*";
	my ($port) = $run->{said} =~ m{\@127\.0\.0\.1:(\d+)/};
	my ($commands) = map { s{//localhost/}{//127.0.0.1:$port/}r } example_commands($example, 'Test');

	local @ENV{qw(PGHOST PGPORT PGUSER)} = ($folder, $port, 'admin');
	ok(IPC::Run::run([ qw(bash -e -o pipefail -c), "cd $folder/stage/build/examples/$example\n$commands" ], '<', \undef, '>&', \my $said),
		"$example: its own tests pass on the plain SQL install");
	like($said, $passed, "$example: and have run");
	return;
}

sub ends_ok
{
	my ($run, $status, $how) = @_;

	wait_until("$run->{example} ends", sub { return has_ended($run->{process}) });
	$run->{process}->finish;
	is($run->{process}->full_result(0), $status << 8, "$run->{example}: $how ends it with status $status") or diag $run->{said};
	is_deeply([ processes(), glob "$temporary/idem-*" ], [], "$run->{example}: and leaves no process or folder");
	return;
}

sub try_example
{
	my ($example, $passed) = @_;
	my $run = start($example);

	try_lines($run);
	own_tests($run, $passed) if $passed;
	$run->{process}->signal('INT');
	return ends_ok($run, 0, 'Ctrl-C');
}

sub try_failures
{
	my $run = start('django');
	try_lines($run);
	my %command = processes();
	kill 'KILL', grep { $command{$_} =~ /manage\.py\0enroll\0/ } keys %command;
	ends_ok($run, 1, 'the death of a program');
	like($run->{said}, qr/^Failed: consumer ended with status -9$/m, 'django: it names that program');

	delete local @ENV{qw(PYTHONPATH PIP_NO_BUILD_ISOLATION)};
	$run = start('fastapi');
	ends_ok($run, 1, 'a failed step');
	like($run->{said}, qr/No matching distribution found.*This command failed: venv\/bin\/pip install/s, 'fastapi: it says which, and why');
	return;
}

command_exit_is([ 'examples/start', @$_ ], 2, "\"@$_\" is no example") foreach [], ['rails'], [qw(django spring)];
if ($ENV{IDEM_LONG})
{
	system_or_bail('cp', '-R', "$ENV{IDEM_NODE}/cache", $caches);
	local @ENV{qw(npm_config_cache npm_config_offline)} = ("$caches/cache", 'true');
	my $maven = library('maven') // die 'no Java libraries';
	local $ENV{MAVEN_OPTS} =
	  "-XX:TieredStopAtLevel=1 -Dmaven.repo.local=$caches/repository -Dmaven.repo.local.tail=$maven/repository";

	try_failures();
	try_example('express', qr/\bpass [1-9]/);
	try_example('spring', qr/Tests run: [1-9]\d*, Failures: 0, Errors: 0, Skipped: 0\b/);
}
else
{
	try_example('fastapi');
}
is(ls_examples(), $checkout, 'the checkout has no new file');

done_testing();
