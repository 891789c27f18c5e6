# Runs the listings of docs/recovery.md as idem's owner, in a folder that has the examples.
#
#	operate_on($node);
#	sql((step(3, 'sql'))[0]);
#	like(shell(step(5, 'sh')), qr/^0 /);

package Idem::Recovery;

use strict;
use warnings FATAL => 'all';

use Cwd qw(getcwd);
use Exporter 'import';
use IPC::Run ();
use PostgreSQL::Test::Utils;

use Idem::Cluster;
use Idem::Readme;
use Idem::Wait;

our @EXPORT_OK = qw($folder operate_on step command_of shell succeed sql pause restore save_records);

our $folder;

# Until PostgreSQL::Test::Utils has run its own INIT block, its tempdir makes folders in the source tree.
INIT
{
	$folder = PostgreSQL::Test::Utils::tempdir();
	symlink getcwd() . '/examples', "$folder/examples" or die "symlink: $!";
}

my ($node, $owner);

sub operate_on
{
	($node) = @_;
	$owner = $node->{plain} ? 'idem_owner' : $node->value('SELECT current_user');
	return $node;
}

sub step
{
	my ($number, $language) = @_;

	return blocks(slurp_file('docs/recovery.md') =~ /^### ($number\. .*)/m, $language);
}

# The arguments that start these commands, with the test's database and brokers in place of the page's.
sub command_of
{
	my ($commands) = @_;
	my @environment = ('PGHOST=' . $node->host, 'PGPORT=' . $node->port, "PGUSER=$owner", 'PGDATABASE=postgres');

	$commands =~ s/(-d |dbname=)shop\b/$1postgres/g;
	$commands =~ s/kafka1:9092/$node->{kafka}->brokers/e;
	$commands =~ s{ python3 }{ python3 -B };
	return [ qw(setpriv --pdeathsig KILL env --chdir), $folder, @environment, 'sh', '-ec', $commands ];
}

# Returns their exit code and all that they print.
sub shell
{
	my ($commands, $input) = @_;

	IPC::Run::run(command_of($commands), '<', \($input // ''), '>&', \my $said,
		IPC::Run::timeout($Idem::Wait::deadline));
	return ($? >> 8) . " $said";
}

sub succeed
{
	my ($commands, $input) = @_;
	my $said = shell($commands, $input);

	$said =~ s/^0 // or die "$commands has failed: $said";
	chomp $said;
	return $said;
}

sub sql { my (@listings) = @_; return succeed('psql -XAtq -v ON_ERROR_STOP=1 -d shop', join "\n", @listings) }

sub pause
{
	my ($pause, $state) = step(3, 'sql');

	sql($pause);
	return wait_until('the relay has stopped', sub { return scalar sql($state) =~ /^(?:paused|not \w+)$/ });
}

# Starts a server from the original's backup "base", with these lines in postgresql.auto.conf.
sub restore
{
	my ($original, $name, $settings) = @_;
	my $copy = Idem::Cluster->new($name);

	$copy->init_from_backup($original, 'base');
	@$copy{qw(plain kafka)} = @$original{qw(plain kafka)};
	$copy->append_conf('postgresql.auto.conf', $settings);
	$copy->set_standby_mode if $settings =~ /recovery_target/;
	$copy->start;
	wait_until('the recovery has ended', sub { return $copy->value('SELECT pg_is_in_recovery()') eq 'f' });
	return $copy;
}

# Takes step 4, for a recovery point.
sub save_records
{
	my ($point) = @_;

	return succeed((step(4, 'sh'))[0] =~ s/point='.*'/point='$point'/r);
}

1;
