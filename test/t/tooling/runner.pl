# A test that fails makes its run fail, however it does so, and no server outlives a run.

use strict;
use warnings FATAL => 'all';

use File::Path qw(make_path);
use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Wait;

# A copy of the runner, whose only area has these tests.
my $tree = PostgreSQL::Test::Utils::tempdir;
my $DAEMON = q{setsid --fork sh -c 'echo $$ >daemon; exec tail -f /dev/null'};
my %tests = (
	'passes.pl' => 'use Test::More; pass; done_testing;',
	'fails.pl' => 'use Test::More; fail("the cause"); done_testing;',
	'bails_out.pl' => 'use Test::More; BAIL_OUT("no listing");',
	'asserts_nothing.pl' => '1;',
	'breaks_its_plan.pl' => 'print qq{1..2\nok 1\n};',
	'is_skipped.pl' => 'use Test::More skip_all => "it needs a tool";',
	'stops.sh' => "false\ntell 'it went on'",
	'hangs.sh' => "$DAEMON\ntail -f /dev/null");

make_path("$tree/test/t/area", "$tree/test/long");
system_or_bail(qw(cp -R --parents tools test/run test/lib.sh), glob('test/support/{coverage,libraries,runner}'),
	'clients/java/pom.xml', glob('{clients/node,examples/express}/package.json'), 'examples/fastapi/requirements.txt',
	$tree);
append_to_file("$tree/test/t/area/$_", "$tests{$_}\n") foreach keys %tests;

# Starts test/run in the copy.  Its results must not count as those of a release.
sub start_run
{
	my ($output, $ci, @names) = @_;

	return IPC::Run::start([ qw(env -u IDEM_PASSED --chdir), $tree, "CI=$ci", 'IDEM_JOBS=1', 'test/run', @names ],
		'>&', $output);
}

sub outcome
{
	my ($ci, @names) = @_;
	my $run = start_run(\my $said, $ci, @names);

	$run->finish;
	return "${said}status " . ($run->full_result >> 8);
}

like(outcome('', qw(passes is_skipped)), qr/^1 passed, 0 failed, 1 skipped\nstatus 0\z/m, 'outside CI, a skip passes');

my $said = outcome('true', qw(bails_out fails asserts_nothing breaks_its_plan is_skipped stops passes));
like($said, qr/^1 passed, 6 failed, 0 skipped\nstatus 1\z/m, 'CI counts each kind of failure, and goes on after it');
like($said, qr{^Result: FAIL\n.*^FAILED area/fails\n.*the cause}ms, 'the end of its output has the cause');

my $run = start_run(\$said, '', 'hangs');
my $daemon = wait_until('the server runs', sub { return -s "$tree/daemon" && slurp_file("$tree/daemon") + 0 });
$run->signal('TERM');
$run->finish;
is($run->full_result >> 8, 130, 'SIGTERM ends a run') or diag $said;
ok(!kill(0, $daemon), 'and the server that a test has detached');

done_testing;
