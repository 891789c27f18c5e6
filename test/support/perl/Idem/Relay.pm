# A process of idem-relay, the program that IDEM_RELAY names.
#
#	my $relay = Idem::Relay->start([ '--dbname', $connstr, '--brokers', $kafka->brokers ]);
#	is($relay->end('TERM'), 0);

package Idem::Relay;

use strict;
use warnings FATAL => 'all';

use Carp qw(croak);
use File::Basename qw(basename);
use POSIX qw(WNOHANG);
use PostgreSQL::Test::Utils;

use Idem::Process;
use Idem::Wait;

# Logs each end in the postmaster's words.  The child checks its parent, which may be killed before setpriv has acted.
my $supervisor = <<'END';
while :; do
	setpriv --pdeathsig KILL sh -c '[ $PPID = $0 ] && exec "$@"' $$ "$@" &
	wait $!
	status=$?
	if [ $status -gt 128 ]; then
		echo "\"idem relay\" (PID $!) was terminated by signal $((status - 128))"
	else
		echo "\"idem relay\" (PID $!) exited with exit code $status"
	fi
done
END

my $started = 0;

#	log => $path		appends to this file
#	supervised => 1		starts it again whenever it ends
sub start
{
	my ($class, $arguments, %options) = @_;
	my $self = bless { log => "$PostgreSQL::Test::Utils::log_path/" . basename($0, '.pl') . '_relay_' . ++$started . '.log', %options }, $class;
	my @command = (qw(setpriv --pdeathsig KILL), $self->{supervised} ? ('sh', '-c', $supervisor, 'sh') : (), $ENV{IDEM_RELAY}, @$arguments);

	append_to_file($self->{log}, '');
	$self->{child} = fork // croak "fork: $!";
	if (!$self->{child})
	{
		delete $ENV{PGAPPNAME};
		POSIX::dup2(POSIX::open($self->{log}, POSIX::O_WRONLY | POSIX::O_APPEND), $_) foreach 1, 2;
		exec @command or POSIX::_exit(127);
	}
	return $self;
}

sub pid
{
	my ($self) = @_;

	return $self->{supervised} ? wait_until('idem-relay runs', sub { return (children_of($self->{child}))[0] }) : $self->{child};
}

sub logged
{
	my ($self) = @_;

	return slurp_file($self->{log});
}

sub wait_logged
{
	my ($self, $pattern) = @_;

	return wait_until("idem-relay logs $pattern", sub { my $log = $self->logged; return (scalar($log =~ $pattern), $log) });
}

# Sends the signal, if one is given, and returns the wait status.
sub end
{
	my ($self, $signal) = @_;

	kill $signal, $self->{child} if $signal;
	wait_until('idem-relay ends', sub { return (waitpid($self->{child}, WNOHANG), $self->{log}) });
	return $?;
}

1;
