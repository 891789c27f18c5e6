# The TypeScript package passes its own tests, and its tarball runs the README's consumer and test in a project of its own.
# The long form (IDEM_LONG) also tries the arguments of "npm test", which builds the package each time.
#
# needs: kafka typescript slow
# forms: both
# release: both:long

use strict;
use warnings FATAL => 'all';

use File::Path qw(rmtree);
use IPC::Run ();
use JSON::PP qw(decode_json);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

# Runs a shell command in a folder, connected to a server, and returns what it prints.
sub succeeds
{
	my ($node, $folder, $command) = @_;
	my $said;

	ok(IPC::Run::run([ 'env', connection($node), 'sh', '-c', "cd \"\$0\" && $command", $folder ], '<', \undef, '>&', \$said), $command) or diag $said;
	return $said;
}

sub connection
{
	my ($node) = @_;

	return ('PGHOST=127.0.0.1', 'PGPORT=' . $node->port, 'PGDATABASE=postgres', 'PGUSER=service');
}

# A checkout in which "npm test" finds its libraries installed.  Other tests use the build in IDEM_NODE_PACKAGE meanwhile.
my $checkout = PostgreSQL::Test::Utils::tempdir('checkout');
my $package = "$checkout/clients/node";
system_or_bail('cp', '--parents', 'docs/testing.md', glob('examples/recipes/existing-typescript/*'), 'docs/tenants.md',
	'examples/recipes/tracing/traced-sms.ts', 'clients/python/idem/idem-plain.sql', 'docs/changing-consumers.md',
	$checkout);
system_or_bail('cp', '-R', $ENV{IDEM_NODE_PACKAGE}, $package);
rmtree("$package/dist");

my $listen = "listen_addresses = '127.0.0.1'\nfsync = off\n";
my $node = Idem::Cluster->start_new('tests', conf => $listen);
my $all = 'SELECT ARRAY(SELECT datname FROM pg_database UNION ALL SELECT rolname FROM pg_roles ORDER BY 1)';
$node->value('CREATE ROLE service LOGIN CREATEDB CREATEROLE');
my $before = $node->value($all);
like(succeeds($node, $package, 'npm test -- --test-reporter=tap'), qr/^# pass \d{3,}\n# fail 0\n# cancelled 0\n# skipped 0$/m, 'none is skipped');
if ($ENV{IDEM_LONG})
{
	my $one_test = q{test/batches.test.js --test-name-pattern='take one transaction'};

	like(succeeds($node, $package, "npm test -- --test-reporter=tap $one_test"), qr/^# pass 1\n# fail 0$/m,
		'one test runs alone');
	append_to_file("$package/test/failing.js", 'throw new Error("planted");');
	like(succeeds($node, $package, '! npm test -- test/failing.js'), qr/planted/, 'a failure is reported');
}
is($node->value($all), $before, 'no database and no role is left');
$node->stop;
like(succeeds($node, $package, '! npm test --silent'), qr/\AThe tests need PostgreSQL.* Set PGHOST.*\n\z/, 'without a server, it says what to set');

my $kafka = Idem::Kafka->new;
$kafka->create_topic('shop.orders');
$node = Idem::Cluster->start_new('main', kafka => $kafka, conf => $listen);

# npm gets what it needs from the cache that test/lib.sh has filled.
my $folder = PostgreSQL::Test::Utils::tempdir('node');
my $readme = slurp_file('clients/node/README.md');
local @ENV{qw(npm_config_cache npm_config_offline npm_config_audit)} = ("$folder/cache", 'true', 'false');
mkdir "$folder/$_" or die "$_: $!" foreach qw(idem project);
system_or_bail('cp', '-R', "$ENV{IDEM_NODE}/cache", $folder);
system_or_bail('cp', '-R', '--parents', glob('clients/node/{LICENSE,README.md,package.json,tsconfig.json,src,test/package.json}'),
	'clients/python/idem/idem-plain.sql', "$folder/idem");
my ($pack, $install) = $readme =~ /^    (\(cd idem.*)\n    (npm install .*)$/m or BAIL_OUT('the README has no commands');
my ($install_client) = $readme =~ /`(npm install \@platformatic.*?)`/ or BAIL_OUT('the README installs no Kafka client');
my ($set_type) = $readme =~ /`(npm pkg set .*?)`/ or BAIL_OUT('the README sets no type');
$install = "$install && $install_client && $set_type";
# The cache has the versions that are installed.
my $cached = decode_json(slurp_file("$ENV{IDEM_NODE}/package-lock.json"))->{packages};
my %version = map { s{^node_modules/}{}r => $cached->{$_}{version} } keys %$cached;
succeeds($node, $folder, $pack);
ok(!-e "$folder/idem/clients/node/$_", "npm pack installs no $_") foreach qw(test/node_modules node_modules/prisma);
succeeds($node, $folder, 'mv idem/clients/node/*.tgz project && rm -r idem');
# The README names no exact versions, and the cache has only these.
$install =~ s{ \K(pg|\@platformatic/kafka)(?:\@\d+)?(?= |$)}{$1\@$version{$1}}g;
succeeds($node, "$folder/project", 'echo {} >package.json && ' . $install =~ s{idem/clients/node}{.}r);

succeeds($node, "$folder/project", 'npx --no pg-idem sql >idem.sql');
ok(slurp_file("$folder/project/idem.sql") eq $node->plain_sql . "\n", 'it prints the plain SQL install');

my %headings = ('shop.js' => 'A request', 'cashback.js' => 'A consumer', 'shop.test.js' => 'Tests');
append_to_file("$folder/project/$_", listing_of('clients/node/README.md', $headings{$_}, 'js')) foreach keys %headings;
my $tables = listing_of('clients/node/README.md', 'Install', 'sql');
append_to_file("$folder/project/shop.sql", $tables);
$node->value($tables);
$node->value(q{CREATE ROLE service LOGIN CREATEDB; GRANT ALL ON wallet TO service; SELECT idem.grant_rights('consumer', 'service')});

my @test_commands = $readme =~ /^## Tests\n.*?^    (\N*)\n    (\N*)\n.*?run `(.*?)`/ms or BAIL_OUT('the README has no commands for tests');
like(succeeds($node, "$folder/project", join ' && ', @test_commands), qr/\bpass 1$/m, "the README's test passes, for an ordinary owner");

$node->value(q{SELECT outbox_emit('shop.orders', key => 'order-8812', event_type => 'order-placed', payload => '{"customer": 42}')});
$node->wait_published;
is($node->value(q{SELECT idem_resend(topic => 'shop.orders', since => '-infinity')}), 1, 'the event is delivered twice');
$node->wait_published;
$node->value(q{INSERT INTO wallet VALUES (43, 0);
	SELECT outbox_emit('shop.orders', key => 'order-8812', event_type => 'order-placed', payload => '{"customer": 43}')});

my @command = (qw(setpriv --pdeathsig KILL env), connection($node), 'node', "$folder/project/cashback.js");
my $consumer = IPC::Run::start([ @command, $kafka->brokers ], '<', \undef);
my $balance_of = sub { return $node->value("SELECT balance FROM wallet WHERE customer_id = $_[0]") };

wait_until('the last event is applied', sub { return $balance_of->(43) });
is($node->value('SELECT array_agg(balance) FROM wallet'), '{50,50}', 'each order is credited once');
$node->value(q{SELECT outbox_emit('shop.orders', 'order-8812', 'order-cancelled', '{"customer": 42}')});
wait_until('a cancellation takes the credit back', sub { return $balance_of->(42) == 0 });
$consumer->kill_kill;

$node->stop;
done_testing;
