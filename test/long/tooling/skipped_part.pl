# A part of the tests that could not run is reported as skipped, and fails in CI.  A run of several parts repeats its
# failures at the end.

use strict;
use warnings FATAL => 'all';

use File::Temp qw(tempdir);
use IPC::Run ();
use Test::More;

# A copy of the tree, in which the part "includes" can't run, and "meta" fails.
my $tree = tempdir(CLEANUP => 1);
system('bash', '-ec', <<'SCRIPT', 'copy', $tree) == 0 or die 'could not copy the tree';
. test/lib.sh
copy_source "$1"
printf '#!/bin/sh\necho "SKIPPED: needs a tool"\n' >"$1/test/checks/check-includes"
printf '#!/bin/sh\necho "the cause" >&2; exit 1\n' >"$1/test/checks/check-meta"
SCRIPT

sub run_with
{
	my ($variable, @other_parts) = @_;

	IPC::Run::run([ 'env', '--chdir', $tree, $variable, 'test/run', 'includes', @other_parts ], '>&', \my $said);
	return "${said}status " . ($? >> 8);
}

like(run_with('CI='), qr/skip +includes .* needs a tool\n0 passed, 0 failed, 1 skipped\nstatus 0\z/, 'it is a skip for a developer');
like(run_with('CI=true'), qr/FAILED includes .* needs a tool\n.*^0 passed, 1 failed, 0 skipped\nstatus 1\z/ms, 'and a failure in CI');
like(run_with('CI=', 'meta'), qr/^longest:\n.*^FAILED meta *\n +the cause\n.*^0 passed, 1 failed, 1 skipped\n/ms,
	'the end of the output has the part that failed, and its log');

done_testing;
