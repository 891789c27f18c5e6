# What the kernel says of a process.  The figures of a worker include its Kafka program.

package Idem::Process;

use strict;
use warnings FATAL => 'all';

use Carp qw(croak);
use Exporter qw(import);
use List::Util qw(sum);
use POSIX ();
use PostgreSQL::Test::Utils;

our @EXPORT = qw(children_of is_stopped memory_of cpu_seconds);

# The fields after the name; none if the process is gone.
sub _stat
{
	my ($pid) = @_;

	return split / /, (eval { slurp_file("/proc/$pid/stat") } // '') =~ s/^.*\) //sr;
}

# Also those that have ended and are not reaped.
sub children_of
{
	my ($pid) = @_;

	return grep { ((_stat($_))[1] // 0) == $pid } map { /(\d+)$/ } glob '/proc/[0-9]*';
}

# Whether all of its threads have stopped.  They run on after SIGSTOP until the one that got the signal is scheduled.
sub is_stopped
{
	my ($pid) = @_;

	return !grep { ((_stat($_))[0] // 'T') ne 'T' } map { s{^/proc/}{}r } glob "/proc/$pid/task/*";
}

# Private memory in kB, without the server's shared memory; or another line of its status.
sub memory_of
{
	my ($pid, $line) = @_;

	$line //= 'RssAnon';
	return sum map { slurp_file("/proc/$_/status") =~ /^$line:\s+(\d+) kB/m ? $1 + 0 : croak "process $_ has no $line" } $pid, children_of($pid);
}

# Seconds of processor time that it has used, also in children that have ended.
sub cpu_seconds
{
	my ($pid) = @_;

	return sum(map { (_stat($_))[ 11 .. 14 ] } $pid, children_of($pid)) / POSIX::sysconf(POSIX::_SC_CLK_TCK());
}

1;
