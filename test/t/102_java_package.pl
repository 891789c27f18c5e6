# The Java package compiles without a warning, and passes its own tests: with Spring Boot 3.5, and with IDEM_LONG also with 4.

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Release qw(names_ok);
use Idem::Shop qw(library);

my $libraries = library('java') // die 'no Java libraries';
my $node = Idem::Cluster->start_new('main', conf => "listen_addresses = '127.0.0.1'\nfsync = off\n");
$node->safe_psql('postgres', slurp_file('test/conformance/schema.sql'));
$node->value(q{SELECT idem.grant_rights('operator', 'service'); ALTER TABLE effect OWNER TO service; GRANT CREATE ON SCHEMA public TO service;
	GRANT SELECT ON idem.idempotency, idem.outbox TO service});

local @ENV{qw(IDEM_JAVA_TESTS PGHOST PGPORT PGDATABASE PGUSER)} = ('on', '127.0.0.1', $node->port, 'postgres', 'service');
local $ENV{JAVA_TOOL_OPTIONS} = '-XX:TieredStopAtLevel=1 -XX:+UseSerialGC';
my ($boot4) = slurp_file('test/lib.sh') =~ /^BOOT_4_VERSION=(\S+)/m;

foreach my $options ([], $ENV{IDEM_LONG} ? ["-Dboot.version=$boot4"] : ())
{
	my $folder = PostgreSQL::Test::Utils::tempdir('java');
	my $said;

	system_or_bail('cp', '-R', '--parents', 'clients/java', 'clients/python/idem/idem-plain.sql', $folder);
	ok(IPC::Run::run([ qw(mvn -o -B -Dmaven.compiler.failOnWarning -f), "$folder/clients/java/pom.xml",
		"-Dmaven.repo.local=$libraries/repository", @$options, 'test' ], '>&', \$said), "mvn test @$options") or diag $said;
	like($said, qr/Tests run: \d\d, Failures: 0, Errors: 0, Skipped: 0$/m, 'none is skipped');
	ok(slurp_file("$folder/clients/java/target/classes/idem/idem-plain.sql") eq $node->plain_sql . "\n", 'the plain SQL install is a resource');
	names_ok('java.txt', 'test/releases/java-names', "$folder/clients/java/target/classes");
}

$node->stop;
done_testing;
