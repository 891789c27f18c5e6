# Random walks through examples/recipes/stripe-checkout in Python, with lost answers, crashes, races and restores.  At
# the end of each, the shop's rows must agree with the ledger of Stripe's mock.  With IDEM_LONG, there are thousands.
#
# needs: python
# long needs: slow
# forms: extension
# release: extension:long plain:long

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use Test::More;

use Idem::Cluster;
use Idem::Shop qw(library);

my $python = (library('python') // die 'no Python libraries') . '/bin/python';
my $node = Idem::Cluster->start_new('main', preload => 0, extension => 0, conf => "fsync = off\n");
my %walks = $ENV{IDEM_LONG} ? (committed => 4000, repeatable => 1000) : (committed => 150, repeatable => 50);
my $first_seed = 10_000 * ($ENV{IDEM_SEED} // 1);

$node->value("CREATE DATABASE $_") foreach keys %walks;
$node->value(q{ALTER DATABASE repeatable SET default_transaction_isolation = 'repeatable read'});
foreach my $database (sort keys %walks)
{
	local @ENV{qw(PGHOST PGPORT PGDATABASE PYTHONPATH)} =
	  ($node->host, $node->port, $database, 'clients/python:test/conformance');

	$node->install($database);
	my @walk = ($python, 'test/support/providers/checkout/walk.py', $first_seed, $walks{$database});
	my $said;
	ok(IPC::Run::run(\@walk, '>&', \$said), "$database: no walk fails") ? note $said : diag $said;
	$first_seed += $walks{$database};
}

$node->stop;
done_testing;
