# The record functions against the model in test/random/model: every state × event, and
# every order of the statements of small histories.  Without IDEM_LONG, a seeded sample of both.
#
# needs: psycopg
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use File::Basename;
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;

my $model = dirname(__FILE__) . '/../../random/model';
my $seed = $ENV{IDEM_SEED} // 1;

# Thousands of small transactions; what is on disk is for other tests.
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "fsync = off\n");
my $connstr = $node->connstr('postgres') . ($ENV{IDEM_PLAIN} ? ' user=idem_owner' : '');

$node->allow_set;

# Runs a program of the model; returns how many of what it counted.
sub model
{
	my ($program, $counted, @arguments) = @_;
	my ($out, $err) = run_command([ 'python3', "$model/$program", $connstr, @arguments ]);
	my ($count) = $out =~ /(\d+) $counted\b.* 0 differ/;

	is($err, '', "$program raises no error");
	ok($count, "$program: nothing differs from the model") or diag($out);
	note($out);
	return $count // 0;
}

# With a clock ten days ahead, so that a function that reads another one is seen.
my @clock = ('--clock', 10 * 24 * 60 * 60 * 1000);
if ($ENV{IDEM_LONG})
{
	cmp_ok(model('states', 'cases', @clock), '>', 15_000, 'enough cases of the state table');
	cmp_ok(model('interleave', 'orders', '--seed', $seed), '>', 9_000, 'enough orders of statements');
}
else
{
	is(model('states', 'cases', @clock, '--sample', 1500, '--seed', $seed), 1500, 'a sample of the state table');
	cmp_ok(model('interleave', 'orders', '--orders', 2, '--lots', 10, '--seed', $seed), '>', 1_000, 'some orders of each race');
}

# The keys above have blanks, so the plain install claimed them by its general path.  These take the fast one where they can.
if ($ENV{IDEM_PLAIN} && $ENV{IDEM_LONG})
{
	cmp_ok(model('states', 'cases', @clock, '--ordinary'), '>', 15_000, 'ordinary keys: enough cases of the state table');
	cmp_ok(model('interleave', 'orders', '--ordinary', '--seed', $seed), '>', 9_000, 'ordinary keys: enough orders of statements');
}
elsif ($ENV{IDEM_PLAIN})
{
	# A sample would miss most of the few cases that a fast path decides.
	foreach my $cases ('never used × claim,', 'own: claimed × ')
	{
		cmp_ok(model('states', 'cases', @clock, '--ordinary', '--only', $cases), '>', 50, "ordinary keys: $cases");
	}
	foreach my $cases ('× claim, same, call none, window None, lease None, retention None', '× claim, other', '× complete')
	{
		cmp_ok(model('states', 'cases', @clock, '--ordinary', '--only', $cases, '--level', 'READ COMMITTED'), '>', 100, "ordinary keys: $cases");
	}
	cmp_ok(model('interleave', 'orders', '--ordinary', '--orders', 2, '--lots', 10, '--seed', $seed), '>', 1_000, 'ordinary keys: some orders of each race');
}

# Each program notices when the rules are not what the model says.
$node->safe_psql('postgres', 'ALTER SEQUENCE idem.attempt INCREMENT 2 MAXVALUE 2 RESTART CYCLE');
foreach my $program ([ 'states', '--only', 'lease over × claim, same' ], [ 'interleave', '--only', 'over: claim and complete RC RC' ])
{
	my ($name, @arguments) = @$program;
	my ($out, $err) = run_command([ 'python3', "$model/$name", $connstr, @arguments ]);

	like($out, qr/^\d+ (?:cases|histories).* [1-9]\d* differ/m, "$name sees that an attempt number is used twice");
}

done_testing();
