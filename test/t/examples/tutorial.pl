# docs/tutorial.md from top to bottom, in one bash session: with the extension, or with the
# plain SQL install.
#
# test/platforms/use-conda runs it with IDEM_TOOLS_IN_PATH, and without PostgreSQL's Perl modules.
#
# needs: kafka psycopg slow system_server
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use if !$ENV{IDEM_TOOLS_IN_PATH}, 'PostgreSQL::Test::Utils';    # for its log
use Test::More;

use Idem::Tutorial qw(follow_tutorial);
use Idem::Wait;

my ($input, $output) = ('', '');
my $bash = IPC::Run::start([ '/usr/bin/setpriv', '--pdeathsig', 'TERM', 'bash', '-e' ], \$input, '>&', \$output);

END { local $? = $?; $bash->finish if $bash }

# Runs commands in the session, which ends at the first that fails, and returns what they print.
sub shell
{
	my ($commands) = @_;

	$output = '';
	$input = "{\n$commands\n} </dev/null\necho '<done>'\n";
	wait_until($commands, sub {
		die "failed:\n$commands\n$output" unless $bash->pumpable;
		$bash->pump_nb;
		return (scalar $output =~ /<done>\n\z/, $output);
	});
	return $output =~ s/<done>\n\z//r;
}

follow_tutorial(\&shell);

done_testing();
