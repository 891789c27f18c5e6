# The listings of docs/calls.md against a fake bank, and those of docs/scheduled-calls.md with Twilio's SDK against a
# mock.  Both are in test/support/providers.
#
# needs: python
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use Test::More;

use Idem::Cluster;
use Idem::Shop ();

my $python = (Idem::Shop::library('python') // die 'no Python libraries') . '/bin/python';
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "fsync = off\n");
$node->value('SELECT idem.mark_for_tests(); CREATE ROLE shop_app');

local @ENV{qw(PGHOST PGPORT PGDATABASE PYTHONPATH)} = ($node->host, $node->port, 'postgres',
	'clients/python:clients/python/tests:test/conformance');
my $said;
ok(IPC::Run::run([ $python, qw(-m pytest -p no:django -p no:cacheprovider test/support/providers/test_guide.py) ], '>&', \$said), 'the listings work')
  or diag $said;
like($said, qr/ \d{2,} passed/, 'and their tests are found');

done_testing();
