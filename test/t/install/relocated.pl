# idem's files are not in the server's folders, as in an extension image of CloudNativePG.  Before PostgreSQL 18, only
# the libraries can be elsewhere.
#
# needs: kafka
# forms: extension

use strict;
use warnings FATAL => 'all';

use File::Basename qw(dirname);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Release qw(install_release);

my $kafka = Idem::Kafka->new;
$kafka->create_topic('events', 1);

# A server without idem, and an image with what "make install" writes.
my $folder = PostgreSQL::Test::Utils::tempdir();
my %path = map { $_ => (run_command([ $ENV{PG_CONFIG}, "--$_" ]))[0] } qw(bindir pkglibdir sharedir);
my ($major) = (run_command([ $ENV{PG_CONFIG}, '--version' ]))[0] =~ /(\d+)/;
system_or_bail('bash', '-ec', '. tools/lib.sh; stage_server "$1"', 'stage', "$folder/server");
system_or_bail('make', '-s', '-C', $ENV{IDEM_BUILT}, "DESTDIR=$folder/image", 'install');

my $conf = "dynamic_library_path = '\$libdir:$folder/image$path{pkglibdir}'\n";
if ($major >= 18)
{
	$conf .= "extension_control_path = '\$system:$folder/image$path{sharedir}'\n";
}
else
{
	system_or_bail('cp', '-R', "$folder/image$path{sharedir}/extension", "$folder/server$path{sharedir}");
}
my $node = Idem::Cluster->start_new('main', kafka => $kafka, installation => dirname("$folder/server$path{bindir}"), conf => $conf);
is($node->value(q{SELECT count(*) FROM pg_config, pg_ls_dir(setting) AS file WHERE name = 'PKGLIBDIR' AND file LIKE 'idem%'}), 0,
	"the server's own folder has no file of idem");

$node->emit('events', payload => '1');
$node->wait_published;
delivered_ok(compare($node, $kafka, 'events'), 'the worker finds its Kafka program', rows => 1, published => 1);

# That update loads the library by its name.
$node->value('CREATE DATABASE old');
install_release($node, '0.1.0', 'old');
my $update = q{ALTER EXTENSION idem UPDATE; SELECT inbox_apply('c', 'event')};
is($node->safe_psql('old', $update), 't', 'the update from the first release finds the library');

$node->stop;
done_testing;
