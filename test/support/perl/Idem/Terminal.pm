# An interactive psql or bash on a pseudo-terminal, which gets its input as a terminal sends what somebody pastes.
#
#	my $psql = Idem::Terminal->psql($node->connstr('postgres'));
#	my $printed = $psql->paste("SELECT 1;\nSELECT 2;\n");

package Idem::Terminal;

use strict;
use warnings FATAL => 'all';

use Carp qw(croak);
use IPC::Run ();

use Idem::Wait;

# Readline turns bracketed paste on at each prompt, and off once it has read a line.
my ($READING, $RUNNING) = (qr/\e\[\?2004h/, qr/\e\[\?2004l/);

sub new
{
	my ($class, @command) = @_;
	my $self = bless { keys => '', screen => '' }, $class;

	local @ENV{qw(TERM INPUTRC HISTFILE PSQL_HISTORY PSQL_PAGER)} = ('xterm', ('/dev/null') x 3, '');
	local $SIG{HUP} = 'DEFAULT';    # under nohup, the program would ignore hang_up
	$self->{process} = IPC::Run::start(\@command, '<pty<', \$self->{keys}, '>pty>', \$self->{screen});
	$self->_wait_for($READING);
	return $self;
}

sub psql
{
	my ($class, $connstr, @options) = @_;

	return $class->new(qw(psql --no-psqlrc --no-align --tuples-only --quiet --dbname), $connstr, @options);
}

# Pastes a text and presses Enter.  Returns the output and the errors up to the next prompt.
sub paste
{
	my ($self, $text) = @_;
	my $output = qr/$RUNNING(.*)$READING/s;

	chomp $text;
	@$self{qw(screen keys)} = ('', "\e[200~$text\e[201~\r");
	$self->_wait_for($output);
	return ($self->{screen} =~ $output)[0] =~ tr/\r//dr;
}

# Ends the program as a closed window does.
sub hang_up
{
	my ($self) = @_;

	$self->{process}->signal('HUP');
	$self->{process}->finish;
	return;
}

sub _wait_for
{
	my ($self, $pattern) = @_;

	return wait_until('the next prompt', sub {
		croak "the program has ended: $self->{screen}" unless $self->{process}->pumpable;
		$self->{process}->pump_nb;
		return (scalar $self->{screen} =~ $pattern, $self->{screen});
	});
}

1;
