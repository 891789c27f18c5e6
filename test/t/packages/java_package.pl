# The Java package compiles without a warning, and passes its own tests.  "mvn test" leaves nothing on the server, and
# fails without one.  The listings of the README are compiled along with the tests, and its top-up and own tests
# are run.
#
# needs: java slow
# forms: plain
# release: plain:long

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Readme;
use Idem::Shop qw(library);

my $OBJECTS = 'SELECT ARRAY(SELECT datname FROM pg_database UNION SELECT rolname FROM pg_roles ORDER BY 1)';

my $TOP_UP_TEST = <<~'JAVA';
	class TopUpTest {
		final DataSource database = new DriverManagerDataSource("jdbc:postgresql://localhost/shop_test", "shop_app", "");
		final JdbcTemplate db = new JdbcTemplate(database);
		final AnnotationConfigApplicationContext spring = new AnnotationConfigApplicationContext();
		Idem idem;
		final List<String> keys = new ArrayList<>();

		@BeforeEach
		void start() {
			spring.registerBean(Idem.class, () -> new Idem(database, new JdbcTransactionManager(database)));
			spring.register(IdemAutoConfiguration.class);
			spring.refresh();
			idem = spring.getBean(Idem.class);
			reset();
		}

		void reset() { db.execute("SELECT idem.test_reset(); TRUNCATE payment; UPDATE wallet SET cents = 0"); }

		@AfterEach
		void close() { spring.close(); }

		int topUp(Payments.Bank bank, String key) {
			var controller = new TopUps(new Payments(idem, db, bank));
			return controller.topUp(key, "{}".getBytes()).getStatusCode().value();
		}

		List<String> states() {
			return db.queryForList("SELECT state || ' ' || cents FROM payment, wallet", String.class);
		}

		/** Sets the row's state, as a webhook would, and then gives that answer or none. */
		Payments.Bank bank(String meanwhile, String answer) {
			return (key, topUp, timeout) -> {
				keys.add(key);
				try (var connection = database.getConnection(); var update = connection.createStatement()) {
					update.execute("UPDATE payment SET state = '" + meanwhile + "'");
				} catch (java.sql.SQLException error) {
					throw new AssertionError(error);
				}
				if (answer == null) {
					throw new IOException("no answer");
				}
				return answer;
			};
		}

		void endLease() { db.execute("SELECT idem.test_end_lease(42, 'a')"); }

		@Test
		void eachKeyCreditsTheWalletOnce() {
			List.of("a", "a", "b").forEach(key -> assertEquals(201, topUp(TopUps.bank(), key)));
			assertEquals(List.of("PAID 4000", "PAID 4000"), states());
		}

		@Test
		void springWiresItsBeans() {
			try (var context = new AnnotationConfigApplicationContext()) {
				context.getBeanFactory().registerSingleton("idem", idem);
				context.getBeanFactory().registerSingleton("db", db);
				context.register(Payments.class, TopUps.class);
				context.refresh();
				context.getBean(TopUps.class).topUp("a", "{}".getBytes());
				assertEquals(List.of("PAID 2000"), states());
				assertTrue(context.getBean("paymentWorker", SmartLifecycle.class).isRunning());
			}
		}

		@Test
		void aDeclineCreditsNothing() {
			assertEquals(402, topUp(bank("PENDING", "DECLINED"), "a"));
			assertEquals(List.of("DECLINED 0"), states());
		}

		@Test
		void aLostAnswerIsRepeatedWithTheCallKey() {
			assertEquals(503, topUp(bank("PENDING", null), "a"));
			endLease();
			assertEquals(201, topUp(bank("PENDING", "PAID"), "a"));
			String callKey = db.queryForObject("SELECT call_key FROM payment", String.class);
			assertEquals(List.of(List.of(callKey, callKey), List.of("PAID 2000")), List.of(keys, states()));
		}

		@Test
		void settleLeavesASettledRowAlone() {
			assertEquals(201, topUp(bank("PAID", "PAID"), "a"));
			assertEquals(List.of("PAID 0"), states());
		}

		@Test
		void unknownChangesOnlyAPendingRow() {
			Map.of("PENDING", "UNKNOWN 0", "PAID", "PAID 0").forEach((meanwhile, expected) -> {
				reset();
				topUp(bank(meanwhile, null), "a");
				db.execute("SELECT end_windows()");
				endLease();
				assertEquals(202, topUp(TopUps.bank(), "a"));
				assertEquals(List.of(expected), states());
			});
		}
	}
	JAVA

my $libraries = library('java') // die 'no Java libraries';

# Only AbsentStandbyCheck waits for the standby.
my $node = Idem::Cluster->start_new('main', extension => 0,
	conf => "listen_addresses = '127.0.0.1'\nfsync = off\nwal_level = replica\nmax_wal_senders = 1\nsynchronous_commit = local\n");
$node->value('CREATE ROLE developer LOGIN CREATEDB CREATEROLE');

my $readme = 'clients/java/README.md';
$node->value('CREATE DATABASE shop_test');
$node->value($node->plain_sql, 'shop_test');
$node->value('CREATE ROLE shop_app LOGIN; SELECT idem.mark_for_tests();' . listing_of($readme, 'Install', 'sql'), 'shop_test');
$node->value(<<~'SQL', 'shop_test');
	CREATE FUNCTION end_windows() RETURNS void LANGUAGE sql SECURITY DEFINER
	AS 'UPDATE idem.idempotency SET dedup_until = now()'
	SQL
my $objects = $node->value($OBJECTS);

local $ENV{JAVA_TOOL_OPTIONS} = '-XX:TieredStopAtLevel=1 -XX:+UseSerialGC';
my %server = (PGHOST => '127.0.0.1', PGPORT => $node->port, PGDATABASE => 'postgres', PGUSER => 'developer');
my $folder = PostgreSQL::Test::Utils::tempdir('java');

# Returns whether it passed, and its output.
sub mvn_test
{
	my @options = @_;

	# Maven writes lock files into its local repository, and this user may only read the libraries.
	my @repositories = ("-Dmaven.repo.local=$folder/repository", "-Dmaven.repo.local.tail=$libraries/repository");

	local @ENV{ keys %server } = values %server;
	my $passed = IPC::Run::run([ qw(mvn -o -B -Dmaven.compiler.failOnWarning -f), "$folder/clients/java/pom.xml",
		@repositories, @options, 'test' ], '>&', \my $said);
	return ($passed, $said);
}

sub passes
{
	my ($count, @options) = @_;
	my ($passed, $said) = mvn_test(@options);

	ok($passed, "mvn test @options") or diag $said;
	like($said, qr/Tests run: $count, Failures: 0, Errors: 0, Skipped: 0$/m, 'none is skipped');
	return is($node->value($OBJECTS), $objects, 'its database and its role are gone');
}

# The README's request is a whole file, and the other listings are in its package.
sub readme_sources
{
	my $shop = listing_of($readme, 'A request', 'java');
	my @others = grep { $_ ne $shop } listings_of($readme, undef, 'java');
	my @imports = (qw(idem java.io java.time java.util javax.sql org.junit.jupiter.api),
		'static org.junit.jupiter.api.Assertions',
		map { "org.springframework.$_" } qw(beans.factory.annotation boot.test.context context context.annotation http
		  jdbc.core jdbc.datasource jdbc.support kafka.annotation stereotype web.bind.annotation));
	my $header = join '', "package shop;\n", map { "import $_.*;\n" } @imports;
	my $server = '//127.0.0.1:' . $node->port . '/';

	# A busy machine can miss the listing's deadline.
	my $replaced = 0;
	$replaced += s/timeout\(Duration\.ofSeconds\(10\)\)/timeout(Duration.ofMinutes(2))/ foreach @others;
	$replaced == 1 or die "the README's call has another timeout";

	# The tests' own properties name another role, and the application's worker must not outlast its test.
	my $closing = '@org.springframework.test.annotation.DirtiesContext';
	s/^\@SpringBootTest\(properties = \{/$closing\n$&"spring.datasource.username=shop_app", / foreach @others;
	push @others, $TOP_UP_TEST;
	return (Shop => $shop, map { /^(?:class|interface|record) (\w+)/m => $header . s{//localhost/}{$server}r } @others);
}

sub name_standby
{
	my ($name) = @_;

	$node->append_conf('postgresql.conf', "synchronous_standby_names = '$name'");
	return $node->restart;
}

system_or_bail(qw(cp -R --parents clients/java clients/python/idem/idem-plain.sql test/conformance/schema.sql
	  docs examples/recipes), $folder);
system_or_bail(qw(rm -rf), "$folder/clients/java/target");
my %sources = readme_sources();
system_or_bail('mkdir', "$folder/clients/java/src/test/java/shop");
append_to_file("$folder/clients/java/src/test/java/shop/$_.java", $sources{$_}) foreach keys %sources;

passes(qr/\d{2,}/);
like(slurp_file("$folder/clients/java/target/surefire-reports/shop.ShopTest.txt"),
	qr/Tests run: 2, Failures: 0/, "the README's tests have run");
like(slurp_file("$folder/clients/java/target/surefire-reports/shop.TopUpTest.txt"), qr/Tests run: 6, Failures: 0/,
	'and those of its top-up');
ok(slurp_file("$folder/clients/java/target/classes/idem/idem-plain.sql") eq $node->plain_sql . "\n",
	'the plain SQL install is a resource');

name_standby('absent');
passes(2, '-Dtest=AbsentStandbyCheck');
name_standby('');

$node->stop;
if ($ENV{IDEM_LONG})
{
	my ($passed, $said) = mvn_test();

	ok(!$passed, 'without a server, mvn test fails');
	like($said, qr/The tests need a PostgreSQL server\. Set PGHOST/, 'and says what to set');
}
done_testing;
