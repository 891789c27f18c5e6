# The Java package as its users meet it: its README's first example in a project of its own, and the payment story of
# examples/spring, whose services are killed during calls and during messages.
#
# needs: kafka psycopg maven
# forms: both

use strict;
use warnings FATAL => 'all';

use HTTP::Tiny;
use IPC::Run ();
use JSON::PP qw(decode_json);
use List::Util qw(uniq);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Shop qw(answer key library PORT);
use Idem::Wait;

my $TOPIC = 'payments.payment-authorized';
my $AT_ONCE = 14;	# more than the pool has connections
my $ROUNDS = 2;

local $ENV{JAVA_TOOL_OPTIONS} = '-XX:TieredStopAtLevel=1 -XX:+UseSerialGC';
my $folder = PostgreSQL::Test::Utils::tempdir('spring');
my $kafka = Idem::Kafka->new;
$kafka->create_topic($_, 3) foreach $TOPIC, 'shop.orders';
my $node = Idem::Cluster->start_new('main', kafka => $kafka, databases => '*', extension => 0,
	conf => "listen_addresses = '127.0.0.1'\nidem.lease = '1s'\n");
my $server = 'jdbc:postgresql://127.0.0.1:' . $node->port;

# The repository has the libraries, but not the package.
my $libraries = library('maven') // die 'no Java libraries';
my @repositories = ("-Dmaven.repo.local=$folder/repository", "-Dmaven.repo.local.tail=$libraries/repository");
system_or_bail('cp', '-R', '--parents', 'LICENSE', 'examples/spring', 'clients/java', 'clients/python/idem/idem-plain.sql', $folder);

sub maven
{
	my ($project, @arguments) = @_;
	my $said;

	ok(IPC::Run::run([ qw(mvn -o -B -f), "$folder/$project/pom.xml", @repositories, @arguments ], '>&', \$said),
		"$project: mvn @arguments") or diag $said;
	return $said;
}

# ---- the example's own tests ----

$node->set_up('postgres', 'examples/spring/setup.sql');
{
	local $ENV{TEST_DATABASE_URL} = "$server/school_test";
	like(maven('examples/spring', 'package'), qr/Tests run: [1-9]\d*, Failures: 0, Errors: 0, Skipped: 0$/m, 'its tests have run');
}

# ---- the first example ----

$node->value('CREATE DATABASE shop');
$node->value(q{CREATE EXTENSION idem; CREATE TABLE orders (order_id uuid PRIMARY KEY); CREATE ROLE shop_app LOGIN;
	GRANT INSERT ON orders TO shop_app; SELECT idem.grant_rights('application', 'shop_app')}, 'shop');
maven('clients/java', 'install', '-DskipTests');
system_or_bail('cp', '-R', 'test/support/clients/spring', "$folder/first");
system_or_bail('mkdir', '-p', map { "$folder/first/src/$_/java/shop" } qw(main test));
my ($shop_source, $errors_source) = listings_of('clients/java/README.md', 'A request', 'java');
append_to_file("$folder/first/src/main/java/shop/Shop.java", $shop_source);
append_to_file("$folder/first/src/main/java/shop/Errors.java",
	"package shop; import idem.*; import org.springframework.http.*; import org.springframework.web.bind.annotation.*;\n"
	  . $errors_source);
$node->value('CREATE DATABASE shop_test');
$node->value(q{CREATE EXTENSION idem; CREATE TABLE orders (order_id uuid PRIMARY KEY); GRANT ALL ON orders TO shop_app;
	SELECT idem.grant_rights('application', 'shop_app'), idem.mark_for_tests()}, 'shop_test');

my $guide = 'docs/existing-spring-service.md';
append_to_file("$folder/first/src/main/java/shop/Orders.java", <<~"JAVA");
	package shop; import idem.*; import org.springframework.http.*; import org.springframework.web.bind.annotation.*;
	\@RestController
	record Orders(org.springframework.jdbc.core.JdbcTemplate db) {
		record Order(java.util.UUID id) { }
		@{[ listing_of($guide, 'Annotate the handler', 'java') =~ s{"/orders"}{"/v1/orders"}r ]}
	}
	JAVA
my @guide_tests = map { s{"/orders"}{"/v1/orders"}gr } listings_of($guide, 'Test the handler', 'java');

# The tests of docs/testing.md and docs/existing-spring-service.md.
sub save_slices
{
	my @slices = qw(jdbc.test.autoconfigure webmvc.test.autoconfigure);
	my @imports = (
		qw(idem java.util org.junit.jupiter.api),
		(map { "org.springframework.$_" } qw(beans.factory.annotation boot.autoconfigure boot.test.context jdbc.core transaction.annotation test.web.servlet test.context.bean.override.mockito)),
		(map { "org.springframework.boot.$_" } @slices),
		(map { "static org.$_" } qw(junit.jupiter.api.Assertions mockito.Mockito)),
		map { "static org.springframework.test.web.servlet.$_" } qw(request.MockMvcRequestBuilders result.MockMvcResultMatchers));

	return append_to_file("$folder/first/src/test/java/shop/OrdersTest.java",
		join '', "package shop;\n", (map { "import $_.*;\n" } @imports),
		listing_of('docs/testing.md', "Spring's test slices", 'java'), @guide_tests);
}

save_slices();
like(maven('first', "-Dspring.datasource.url=$server/shop_test", '-Dspring.datasource.username=shop_app', 'package'),
	qr/Tests run: 4, Failures: 0, Errors: 0, Skipped: 0$/m, 'the test slices pass');
my $shop = Idem::Shop->new('first', $node, 'java', '-jar', "$folder/first/target/first-1.jar",
	'--server.address=127.0.0.1', '--server.port=' . PORT, "--spring.datasource.url=$server/shop",
	'--spring.datasource.username=shop_app');
my $first = $shop->answer_to(key('key'));
like($first, qr/^201 no \{"order":"[-0-9a-f]{36}"\}$/, 'an order is placed');
is($shop->answer_to(key('key')), $first =~ s/no/yes/r, 'and replayed');
like($shop->answer_to(key(undef)), qr/^400 no .*"idempotency_key_missing"/,
	'a missing key is a 400, despite a catch-all handler');
$shop->stop;
is($node->value('SELECT (SELECT count(*) FROM orders), count(*) FROM idem.outbox', 'shop'), '1|1',
	'it has one row and one event');

# ---- payments and seats ----

my ($bank, $port) = map { PostgreSQL::Test::Cluster::get_free_port() } 1, 2;
my $http = HTTP::Tiny->new(no_proxy => '127.0.0.1');

sub start
{
	my ($name, @command) = @_;

	return IPC::Run::start([ qw(setpriv --pdeathsig KILL), @command ], '<', \undef, '>>', "$PostgreSQL::Test::Utils::log_path/spring_$name.log", '2>&1');
}

sub service
{
	my ($name, @options) = @_;

	return start($name, 'java', '-jar', "$folder/examples/spring/target/shop-1.jar", "--spring.profiles.active=$name", "--server.port=$port",
		"--spring.datasource.url=$server/school_$name", '--spring.kafka.bootstrap-servers=' . $kafka->brokers,
		"--spring.kafka.consumer.properties.group.instance.id=$name", "--bank.url=http://127.0.0.1:$bank", '--bank.recover-every=1s', @options);
}

sub kill_hard
{
	my ($program) = @_;

	$program->signal('KILL');
	return $program->finish;
}

sub bank { return decode_json($http->get("http://127.0.0.1:$bank/control")->{content}) }
sub bank_replies { return $http->put("http://127.0.0.1:$bank/control", { content => qq({"reply": "$_[0]"}) })->{success} }

sub payment
{
	my ($offering) = @_;

	return [ qw(curl -s --noproxy * -w), ' %{http_code}', "http://127.0.0.1:$port/payments", '-H', 'Authorization: Bearer token-of-asha',
		'-H', "Idempotency-Key: $offering", '-H', 'Content-Type: application/json',
		'-d', qq({"offering_id": "$offering", "amount_cents": 4990, "currency": "EUR", "payment_method_token": "tok_1"}) ];
}

sub pay_until_done
{
	my ($offering) = @_;

	return wait_until("$offering is paid", sub { IPC::Run::run(payment($offering), '>', \my $said); return (scalar($said =~ / 201$/), $said) });
}

sub wait_count
{
	my ($database, $rows, $count) = @_;

	return wait_until("$count of $rows", sub { my $seen = $node->value("SELECT count(*) FROM $rows", "school_$database"); return ($seen == $count, $seen) });
}

# The group has already read past this record, which would become a letter.
IPC::Run::run([ qw(kcat -P -p 0 -H ce_id=card-old -t), $TOPIC, '-b', $kafka->brokers ], '<', \qq({"pan": "4111"}\n)) or die 'kcat failed';
system_or_bail(qw(kcat -q -e -X auto.offset.reset=earliest -b), $kafka->brokers, '-G', 'enrollment', $TOPIC);

my $acquirer = start('bank', 'python3', 'examples/acquirer', '--port', $bank);
# At first without the migrations that install idem.
my ($payments, $enrollment) = (service('payments', '--spring.flyway.target=1'), service('enrollment', '--spring.flyway.target=2'));
my $paid = 1;
pay_until_done('first');
wait_until('enrollment has its tables', sub { return $node->value(q{SELECT to_regclass('refund')}, 'school_enrollment') });
wait_count('enrollment', 'seat', $paid);

my $locker = $node->session('school_enrollment');
foreach my $round (1 .. $ROUNDS)
{
	my @offerings = map { "course-$round-$_" } 1 .. $AT_ONCE;

	$locker->query('BEGIN; LOCK seat IN SHARE MODE');
	bank_replies('hold');
	my @clients = map { start('clients', @{ payment($_) }) } @offerings;
	$paid += $AT_ONCE;
	wait_until('the bank has charged them all, and answered none', sub { my $seen = bank()->{captures}; return ($seen == $paid, $seen) });
	kill_hard($payments);
	$_->finish foreach @clients;
	bank_replies('at once');
	$payments = service('payments');

	# Half of the clients never come back.
	pay_until_done($_) foreach @offerings[ 0 .. $AT_ONCE / 2 - 1 ];
	wait_count('payments', q{payment WHERE state = 'AUTHORIZED'}, $paid);

	wait_count('enrollment', q{pg_locks WHERE relation = 'seat'::regclass AND NOT granted}, 1);
	kill_hard($enrollment);
	$locker->query('COMMIT');
	$enrollment = service('enrollment');
	wait_count('enrollment', 'seat', $paid);
}

$node->value("SELECT idem_resend(topic => '$TOPIC', since => '-infinity')", 'school_payments');
$node->wait_published('school_payments');
foreach my $partition (0 .. 2)
{
	IPC::Run::run([ qw(kcat -P -t), $TOPIC, '-p', $partition, '-H', "ce_id=card-$partition", '-b', $kafka->brokers ], '<', \qq({"pan": "4111"}\n))
	  or die 'kcat failed';
}
wait_count('enrollment', q{idem.dead_letter WHERE message_id <> 'card-old'}, 3);

my $ids = 'SELECT string_agg(payment_id::text, \' \' ORDER BY payment_id) FROM';
my @events = grep { !/^card/ } map { scalar header($_, 'ce_id') } read_topic($kafka, $TOPIC);
is(bank()->{captures}, $paid, 'one charge for each payment');
cmp_ok(bank()->{calls}, '>=', 2 * $paid - 1, 'though the interrupted calls were repeated');
is(scalar(uniq @events), $paid, 'one event');
is($node->value("$ids seat", 'school_enrollment'), $node->value("$ids payment", 'school_payments'), 'and one seat');
is($node->value('SELECT count(*) FROM refund', 'school_enrollment'), 0, 'a duplicate event is no second payment');
is($node->value(q{SELECT count(*) FROM idem.dead_letter WHERE message_id = 'card-old'}, 'school_enrollment'), 0, 'the consumer went on at the offsets of its group');
is($node->value(q{SELECT DISTINCT convert_from(value, 'UTF8') FROM idem.dead_letter}, 'school_enrollment'), '{"pan": "***"}', 'letters keep no card data');
my $history = q{SELECT string_agg(version, ' ' ORDER BY installed_rank), to_regproc('idem.plain_version') FROM flyway_schema_history WHERE type <> 'BASELINE'};
is(join(', ', map { $node->value($history, "school_$_") } qw(payments enrollment)), '1 3|, 2 4|', 'the restarts have applied the later migrations, which left the extension alone');

kill_hard($_) foreach $payments, $enrollment, $acquirer;
$locker->quit;
$node->stop;
done_testing;
