# The external call of the TypeScript package's README, with Stripe's SDK, against the mock of test/providers.

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;

my $node = Idem::Cluster->start_new('main', preload => 0, conf => "listen_addresses = '127.0.0.1'\nfsync = off\n");
my ($table) = slurp_file('clients/node/README.md') =~ /^CREATE TABLE (payment .*);$/m;
$node->value("SELECT idem.mark_for_tests(); CREATE TABLE $table");

# Node looks for a library in each folder above the program.
my $folder = PostgreSQL::Test::Utils::tempdir('stripe');
mkdir "$folder/$_" or die "$_: $!" foreach qw(node_modules shop);
my %links = (
	'node_modules/pg-idem' => $ENV{IDEM_NODE_PACKAGE},
	'shop/node_modules' => "$ENV{IDEM_NODE_PACKAGE}/test/node_modules");
symlink $links{$_}, "$folder/$_" or die "$_: $!" foreach keys %links;
system_or_bail('cp', 'test/providers/node-readme.test.mjs', "$folder/shop");
append_to_file("$folder/shop/package.json", '{"type": "module"}');

local @ENV{qw(PGHOST PGPORT PGDATABASE PGUSER)} = ('127.0.0.1', $node->port, 'postgres', $node->value('SELECT current_user'));
my $said;
ok(IPC::Run::run([ 'node', '--test-reporter=tap', "$folder/shop/node-readme.test.mjs" ], '>&', \$said), 'the listing works') or diag $said;
like($said, qr/^# pass \d{2,}$/m, 'and its tests are found');

$node->stop;
done_testing;
