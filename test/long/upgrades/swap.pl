# Each release is built and fills a database.  Then today's files are installed over its own, and the server restarts.
#
# needs: kafka
# forms: extension:long

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Release qw(releases release_source dump_of upgrade_ok);

my $kafka = Idem::Kafka->new;
$kafka->create_topics([qw(t paused)], 1);

# Other tests use the staged server, so this one has a copy.
my $staged = $ENV{IDEM_BUILT} =~ s{/build$}{}r;
my $copy = PostgreSQL::Test::Utils::tempdir();
system_or_bail('cp', '-aT', $staged, $copy);
local $ENV{PATH} = $ENV{PATH} =~ s/^\Q$staged\E/$copy/r;
my ($share) = run_command([ $ENV{PG_CONFIG}, '--sharedir' ]);
my $todays_scripts = scripts_in("$ENV{IDEM_BUILT}/sql");

foreach my $version (releases())
{
	my $source = release_source($version);
	my $skip = () = read_topic($kafka, 't');

	install($source, 'COPT=-O0', 'PG_CFLAGS=', 'with_llvm=no');
	my $node = Idem::Cluster->start_new("release_$version", databases => 'shop', extension => 0, conf => "timezone = UTC\n");
	$node->value('CREATE DATABASE shop');
	$node->safe_psql('shop', slurp_file("test/releases/$_.sql")) foreach qw(roles rows);
	is($node->value(q{SELECT extversion FROM pg_extension WHERE extname = 'idem'}, 'shop'), $version, "the server runs $version");
	my $dump = dump_of($node);

	install($ENV{IDEM_BUILT}, 'IDEM_TEST=1');
	is(scripts_in("$copy$share/extension"), $todays_scripts, "$version: its scripts are gone");
	$node->append_conf('postgresql.conf', "idem.kafka_brokers = '" . $kafka->brokers . "'");
	$node->restart;
	upgrade_ok($node, $kafka, $version, $dump, $skip);
	$node->stop;
	unlike(slurp_file($node->logfile), qr/terminated by signal/, "$version: nothing has crashed");
}
done_testing;

sub scripts_in
{
	my ($folder) = @_;

	return join ' ', map { s{.*/}{}r } glob "$folder/idem--*.sql $folder/idem_compat*";
}

# In two steps, since "make -j install" of 0.2.0 builds the relay twice at once, and can install half of it.
sub install
{
	my ($source, @options) = @_;
	# Some releases don't compile as C23 on PostgreSQL 15.
	my @make = (qw(make -s -j2 PROFILE=-std=gnu17 -C), $source, "PG_CONFIG=$ENV{PG_CONFIG}", "DESTDIR=$copy", @options);

	system_or_bail(@make, 'all');
	return system_or_bail(@make, 'install');
}
