# The recipe examples/recipes/send-webhooks, against endpoints that answer, refuse, fail and hang.
#
# needs: python
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use Test::More;

use Idem::Cluster;
use Idem::Shop ();

my $python = (Idem::Shop::library('python') // die 'no Python libraries') . '/bin/python';
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "fsync = off\n");
$node->value('SELECT idem.mark_for_tests()');

local @ENV{qw(PGHOST PGPORT PGDATABASE PYTHONPATH)} = ($node->host, $node->port, 'postgres',
	'clients/python:clients/python/tests:test/conformance');
my @pytest = ($python, qw(-m pytest -p no:django -p no:cacheprovider test/support/providers/test_webhooks.py));
my $said;
ok(IPC::Run::run(\@pytest, '>&', \$said), 'the recipe works') or diag $said;

done_testing();
