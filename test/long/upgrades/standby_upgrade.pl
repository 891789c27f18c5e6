# A standby that keeps the library of the last release, while its primary has today's SQL, says so and fails
# idem_health, before and after a promotion.
#
# forms: extension

use strict;
use warnings FATAL => 'all';

use File::Basename qw(dirname);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Release qw(last_release release_source);

my $released = release_source(last_release());

my $primary = Idem::Cluster->start_new('primary', conf => "fsync = off\nwal_level = replica\nmax_wal_senders = 4\n");
$primary->value('CREATE ROLE watcher IN ROLE pg_monitor');
$primary->backup('b');
is($primary->value(q{SELECT extversion = current_setting('idem.library_version') FROM pg_extension WHERE extname = 'idem'}),
	't', 'a setting shows the version of the library');

# Other tests use the staged server, so the standby has a copy.
my $copy = PostgreSQL::Test::Utils::tempdir();
my ($bindir) = run_command([ $ENV{PG_CONFIG}, '--bindir' ]);
system_or_bail('cp', '-aT', dirname($ENV{IDEM_BUILT}), $copy);

sub install
{
	my ($source, @options) = @_;

	return system_or_bail('make', '-s', '-C', $source, "PG_CONFIG=$ENV{PG_CONFIG}", "DESTDIR=$copy", @options, 'install');
}

sub says_outdated
{
	my ($node, $when) = @_;
	my $hint = qr/this server has loaded an older library.*restart the server/;

	like($node->value('SET ROLE watcher; SELECT hint FROM idem.relay_status'), $hint, "$when: the status says so");
	like($node->try('SET ROLE watcher; SELECT idem_health()')->{error}, qr/ID007.*$hint/s, "$when: idem_health fails");
	return;
}

my $standby = Idem::Cluster->new('standby', install_path => $copy . dirname($bindir));
install($released, 'COPT=-O0 -g0', 'with_llvm=no');
$standby->init_from_backup($primary, 'b', has_streaming => 1);
$standby->start;
says_outdated($standby, 'a standby');
$standby->promote;
says_outdated($standby, 'promoted');
install($ENV{IDEM_BUILT}, 'IDEM_TEST=1');
says_outdated($standby, 'with the new files but no restart');
$standby->restart;
is($standby->try('SELECT idem_health()')->{error}, '', 'healthy after the restart');
$standby->stop;
$primary->stop;
done_testing;
