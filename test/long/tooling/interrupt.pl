# SIGTERM and Ctrl-C end a run of the tests with all of its processes.

use strict;
use warnings FATAL => 'all';

use Cwd qw(realpath);
use File::Temp qw(tempdir);
use POSIX qw(setsid WNOHANG);
use Test::More;

use Idem::Wait;

# A copy of the tree, whose only part starts two processes through the keeper and one in a session of its own, and never ends.
my $tree = realpath(tempdir(CLEANUP => 1));
system('bash', '-ec', <<'SCRIPT', 'copy', $tree) == 0 or die 'could not copy the tree';
. test/lib.sh
copy_source "$1"
cd "$1"
cat >test/checks/check-includes <<'PART'
#!/bin/bash
printf '%s\t' /dev/null "$PWD/kept" tail -f /dev/null | sed 's/.*/&\n&\n/' >"$IDEM_KEEPER/wanted"
setsid sh -c 'echo $$ >detached; exec tail -f /dev/null' &
wait
PART
SCRIPT

sub processes
{
	return map { /(\d+)$/ } grep { index(readlink("$_/cwd") // '', $tree) == 0 } glob '/proc/[0-9]*';
}

# Root's run waits in forward_signals for that of the plain user.
foreach my $command ('exec test/run includes', '. test/lib.sh; forward_signals test/run includes')
{
	# "-INT" goes to the process group, as Ctrl-C does.
	foreach my $signal ('TERM', '-INT')
	{
		unlink "$tree/kept", "$tree/detached";
		my $run = fork // die "fork: $!";
		if ($run == 0)
		{
			setsid;
			exec 'env', '--default-signal', '--chdir', $tree, 'bash', '-c', "$command >log 2>&1" or die "exec: $!";
		}
		wait_until('the part has started its processes', sub { return -s "$tree/kept" && -s "$tree/detached" });
		cmp_ok(scalar(processes()), '>=', 5, "$command: processes run");

		kill $signal, $run;
		wait_until('the run has ended', sub { return waitpid($run, WNOHANG) == $run });
		is($? >> 8, 130, "$signal ends it with status 130");
		ok(wait_until('no process is left', sub { my @left = processes(); return (!@left, "@left") }), 'and leaves no process');
	}
}

done_testing();
