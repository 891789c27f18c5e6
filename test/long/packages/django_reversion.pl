# The recipe of docs/existing-django-service.md for django-reversion keeps the audit trail of a wrapped view.
#
# needs: python reversion
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Shop ();

my $python = (Idem::Shop::library('python') // die 'no Python libraries') . '/bin/python';
my $reversion = (Idem::Shop::library('reversion') // die 'no django-reversion') . '/packages';
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "fsync = off\n");
$node->value('SELECT idem.mark_for_tests()');

my $project = PostgreSQL::Test::Utils::tempdir('project');
append_to_file("$project/settings.py", <<'END');
from django_shop.settings import *

INSTALLED_APPS.append('reversion')
MIGRATION_MODULES['reversion'] = None
END

local @ENV{qw(PGHOST PGPORT PGDATABASE)} = ($node->host, $node->port, 'postgres');
local $ENV{PYTHONPATH} = "clients/python:clients/python/tests:$reversion:$project";
foreach my $setting (qw(on off))
{
	local $ENV{ATOMIC_REQUESTS} = $setting;
	my $said;
	ok( IPC::Run::run([ $python, qw(-m django test --settings settings --keepdb django_shop.with_reversion) ],
			'>&', \$said),
		"the recipe works with ATOMIC_REQUESTS $setting")
	  or diag $said;
	like($said, qr/^Ran [1-9]/m, 'and its tests are found');
}

done_testing();
