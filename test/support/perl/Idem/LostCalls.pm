# A process of examples/lost-calls, started as in docs/recovery.md.
#
#	my $script = Idem::LostCalls->start;
#	$script->wait_for(qr/idle\n\z/);
#	like($script->interrupt, qr/^0 /);

package Idem::LostCalls;

use strict;
use warnings FATAL => 'all';

use Carp qw(croak);
use IPC::Run ();

use Idem::Recovery qw(step command_of);
use Idem::Wait;

sub start
{
	my ($class) = @_;
	my $self = bless { said => '' }, $class;
	my $command = 'exec ./' . (step(9, 'sh'))[0];

	$self->{process} = IPC::Run::start(command_of($command), '<', '/dev/null', '>&', \$self->{said});
	return $self;
}

# Waits until all that it has printed matches.
sub wait_for
{
	my ($self, $pattern) = @_;

	return wait_until("lost-calls prints $pattern", sub {
		croak "lost-calls has ended: $self->{said}" unless $self->{process}->pumpable;
		$self->{process}->pump_nb;
		return (scalar $self->{said} =~ $pattern, $self->{said});
	});
}

# Waits for its end, and returns its exit code and all that it has printed.
sub finish
{
	my ($self) = @_;

	wait_until('lost-calls has ended', sub {
		$self->{process}->pump_nb if $self->{process}->pumpable;
		return (!$self->{process}->pumpable, $self->{said});
	});
	$self->{process}->finish;
	return ($self->{process}->full_result(0) >> 8) . " $self->{said}";
}

sub interrupt
{
	my ($self) = @_;

	$self->{process}->signal('INT');
	return $self->finish;
}

1;
