# The TypeScript package passes its own tests, and its tarball runs the README's first listing in a project of its own.

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use JSON::PP qw(decode_json);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Release qw(names_ok);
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

my $listen = "listen_addresses = '127.0.0.1'\nfsync = off\n";
my $node = Idem::Cluster->start_new('tests', conf => $listen);
$node->safe_psql('postgres', slurp_file('test/conformance/schema.sql'));
$node->value(q{CREATE TABLE orders (order_id uuid); CREATE TABLE payment (id uuid PRIMARY KEY, state text);
	SELECT idem.grant_rights('operator', 'service'); GRANT ALL ON effect, orders, payment TO service; GRANT pg_read_all_data TO service});
like(succeeds($node, $ENV{IDEM_NODE_PACKAGE}, 'node --test --test-concurrency=1 --test-reporter=tap test/*.test.js'),
	qr/^# pass \d{2,}\n# fail 0\n# cancelled 0\n# skipped 0$/m, 'none is skipped');
$node->stop;
names_ok('typescript.txt', 'node', 'test/releases/typescript-names.cjs', $ENV{IDEM_NODE_PACKAGE});

my $kafka = Idem::Kafka->new;
$kafka->create_topic('shop.orders');
$node = Idem::Cluster->start_new('main', kafka => $kafka, conf => $listen);

# npm gets what it needs from the cache that test/lib.sh has filled.
my $folder = PostgreSQL::Test::Utils::tempdir('node');
my $readme = slurp_file('clients/node/README.md');
local @ENV{qw(npm_config_cache npm_config_offline npm_config_audit)} = ("$folder/cache", 'true', 'false');
mkdir "$folder/$_" or die "$_: $!" foreach qw(idem project);
system_or_bail('cp', '-R', "$ENV{IDEM_NODE}/cache", $folder);
system_or_bail('cp', '-R', '--parents', 'clients/node', 'clients/python/idem/idem-plain.sql', "$folder/idem");
my ($pack, $install) = $readme =~ /^    (\(cd idem.*)\n    (npm install .*)$/m or BAIL_OUT('the README has no commands');
succeeds($node, $folder, $pack);
succeeds($node, $folder, 'mv idem/clients/node/*.tgz project && rm -r idem');
# The README names no exact versions, and the cache has only these.
my $cached = decode_json(slurp_file("$ENV{IDEM_NODE}/package.json"))->{dependencies};
$install =~ s{ \K(pg|\@platformatic/kafka)(?:\@\d+)?(?= |$)}{$1\@$cached->{$1}}g;
succeeds($node, "$folder/project", 'echo {} >package.json && ' . $install =~ s{idem/clients/node}{.}r);

ok(succeeds($node, "$folder/project", 'npx --no pg-idem sql') eq $node->plain_sql . "\n", 'it prints the plain SQL install');

append_to_file("$folder/project/cashback.mjs", $readme =~ /^## A consumer\n.*?^```js\n(.*?)^```$/ms);
$node->value(($readme =~ /^```sql\n(.*?)^```$/ms)[0]);
$node->value(q{CREATE ROLE service LOGIN; GRANT ALL ON wallet TO service; SELECT idem.grant_rights('consumer', 'service')});
$node->wait_published;
is($node->value(q{SELECT idem_resend(topic => 'shop.orders', since => '-infinity')}), 1, 'the event is delivered twice');
$node->wait_published;
$node->value(q{INSERT INTO wallet VALUES (43, 0);
	SELECT outbox_emit('shop.orders', key => 'order-8812', event_type => 'order-placed', payload => '{"customer": 43}')});

my $consumer = IPC::Run::start([ qw(setpriv --pdeathsig KILL env), connection($node), 'node', "$folder/project/cashback.mjs", $kafka->brokers ], '<', \undef);
wait_until('the last event is applied', sub { return $node->value('SELECT balance FROM wallet WHERE customer_id = 43') });
is($node->value('SELECT array_agg(balance) FROM wallet'), '{50,50}', 'each order is credited once');
$consumer->kill_kill;

$node->stop;
done_testing;
