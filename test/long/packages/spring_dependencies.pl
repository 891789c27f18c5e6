# A Spring service that declares no Kafka dependency starts, and needs none of the Java package's optional libraries.
# With IDEM_LONG, it also starts with all of them but one, and the wrapper's advice holds for @Retryable and MyBatis.
#
# needs: java mybatis
# forms: both:long

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Shop qw(library);

my $libraries = library('java') // die 'no Java libraries';
my $folder = PostgreSQL::Test::Utils::tempdir('spring');
my $service = "$folder/test/support/clients/spring-plain";
my $pom = slurp_file('clients/java/pom.xml');
my ($version) = $pom =~ /<version>(.*?)</;
my ($boot) = $pom =~ /<boot\.version>(.*?)</;

local $ENV{JAVA_TOOL_OPTIONS} = '-XX:TieredStopAtLevel=1 -XX:+UseSerialGC';
my @maven = (qw(mvn -o -q -B), "-Dmaven.repo.local=$folder/repository",
	"-Dmaven.repo.local.tail=$libraries/repository", '-f');
system_or_bail(qw(cp -R --parents clients/java clients/python/idem/idem-plain.sql test/support/clients/spring-plain), $folder);
system_or_bail(@maven, "$folder/clients/java", qw(install -Dmaven.test.skip));
system_or_bail(@maven, $service, qw(compile dependency:build-classpath), "-Dmdep.outputFile=$folder/resolved", "-Didem.version=$version", "-Dboot.version=$boot");
my @resolved = split /:/, slurp_file("$folder/resolved");

my $node = Idem::Cluster->start_new('main', conf => "listen_addresses = '127.0.0.1'\nfsync = off\n");
$node->value(q{CREATE TABLE parcel (name text); CREATE ROLE service LOGIN; GRANT INSERT ON parcel TO service;
	SELECT idem.grant_rights('consumer', 'service')});
local @ENV{qw(SPRING_DATASOURCE_URL SPRING_DATASOURCE_USERNAME)} = ('jdbc:postgresql://127.0.0.1:' . $node->port . '/postgres', 'service');

# With spring-web and the tests' Tomcat, the service also starts a web server.
local @ENV{qw(SERVER_ADDRESS SERVER_PORT)} = ('127.0.0.1', 0);

sub packs_parcel
{
	my ($name, @jars) = @_;
	my $said;

	ok(IPC::Run::run([ 'java', '-cp', join(':', "$service/target/classes", @jars), 'shop.Warehouse', $name ], '>&', \$said), "$name: it starts")
	  or diag $said;
	return is($node->value("SELECT count(*) FROM parcel WHERE name = '$name'"), 1, "$name: its effect writes a row");
}

# The service's own starter for JDBC brings two of them.
my @optional = map { m{<groupId>(.*?)<.*?<artifactId>(.*?)<}s && ($1 =~ tr{.}{/}r) . "/$2" }
  grep { /<optional>true/ && !/spring-boot-jdbc|HikariCP/ } split /<dependency>/, $pom;
ok(@optional > 0, 'the pom has optional libraries');
is_deeply([ grep { my $path = $_; grep { m{/\Q$path\E/} } @resolved } @optional ], [], 'Maven gives the service none of them');
packs_parcel('as Maven resolves it', @resolved);

# One library must not make the package count on another.  Spring Data and jOOQ have needs of their own.
my @others = grep { !m{/spring-data-|/jooq|/aspectj|/spring-aspects} } split /:/, slurp_file("$libraries/class-path");
foreach my $path ($ENV{IDEM_LONG} ? @optional : ())
{
	packs_parcel("all but $path", @resolved, grep { !m{/\Q$path\E/} } @others);
}

if ($ENV{IDEM_LONG})
{
	IPC::Run::run([ 'bash', '-c', '. test/lib.sh && mybatis_jars' ], '>', \my $jars) or BAIL_OUT('no jars');
	chomp $jars;
	my @without_jpa = grep { !m{(?:jooq|-data-|aspect|hibernate|jpa)[^/]*$} }
	  split /:/, slurp_file("$libraries/class-path");
	my $path = join ':', "$folder/classes", "$folder/clients/java/target/classes", glob("$jars/mybatis*.jar"),
	  @without_jpa;
	system_or_bail(qw(javac -proc:none -cp), $path, '-d', "$folder/classes",
		'test/support/clients/spring-remedies/Remedies.java');
	$node->value(q{CREATE SEQUENCE numbers; GRANT USAGE ON numbers TO service;
		SELECT idem.grant_rights('application', 'service')});

	my ($setting) = slurp_file('docs/existing-spring-service.md') =~ /`(mybatis\..*?)`/;
	foreach my $case ([ 'MyBatis repeats a number', 1 ], [ 'but not with the setting', 2, "--$setting" ])
	{
		my ($name, $numbers, @options) = @$case;

		$node->value('TRUNCATE parcel');
		IPC::Run::run([ 'java', '-cp', $path, 'remedies.Remedies', @options ], '>&', \my $said);
		is($node->value(q{SELECT count(DISTINCT name) FROM parcel WHERE name LIKE 'number%'}), $numbers, $name);
		like($said, qr/^retried: 500 200$/m, 'Retryable cannot commit, but the retry of the client does');
		like($said, qr/Packer\.pack is called in a .* only roll back.*Retryable/, 'the refusal names the danger');
		is($node->value(q{SELECT count(*) FROM parcel WHERE name = 'retried'}), 1, 'that retry writes one row');
		is($node->value(q{SELECT count(*) FROM parcel WHERE name = 'exempt'}), 2, 'noRollbackFor would write two');
	}
}

$node->stop;
done_testing;
