# The recipe examples/recipes/stripe-checkout in its three languages, with Stripe's SDKs against a mock on loopback:
# fixed stories on the real loops of work.  The long form runs Python without a pool, and adds the README's workers,
# its restore, the time limits and the migration of its tables.
#
# needs: python typescript java_package java_sdks slow
# forms: extension
# release: extension:long plain:long

use strict;
use warnings FATAL => 'all';

use Cwd qw(getcwd);
use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Shop qw(library);

my $python = (library('python') // die 'no Python libraries') . '/bin/python';
my $sdks = library('java_sdks') // die 'no SDKs';
my ($spring) = run_command([ 'bash', '-c', '. test/lib.sh && java_class_path jdbc' ]);
# Without a WAL sender, no commit would wait for a standby.
my $node = Idem::Cluster->start_new('main',
	preload => 0, conf => "listen_addresses = '127.0.0.1'\nfsync = off\nwal_level = replica\nmax_wal_senders = 1\n");

local @ENV{qw(PGHOST PGPORT PGDATABASE)} = ($node->host, $node->port, 'postgres');
local $ENV{PYTHONPATH} = join ':', map { getcwd() . "/$_" } qw(clients/python clients/python/tests test/conformance);
local $ENV{SHOP_CLASS_PATH} = join ':', $ENV{IDEM_JAVA_PACKAGE}, $spring, glob "$sdks/{stripe-java,gson}-*.jar";
my @pytest = ($python, qw(-m pytest -p no:django -p no:cacheprovider --tb=short test/support/providers/checkout));
push @pytest, map { "--ignore=test/support/providers/checkout/test_$_.py" } qw(programs migration) unless $ENV{IDEM_LONG};
my $said;
ok(IPC::Run::run([ @pytest, '--basetemp', PostgreSQL::Test::Utils::tempdir() ], '>&', \$said), 'the recipe works')
  or diag $said;
like($said, qr/ \d{3,} passed/, 'and its tests are found');

$node->stop;
done_testing;
