# The Python package: its own tests, and its installation.  The suite conformance has what every package must do.
#
# needs: python slow
# forms: plain

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Shop ();

my $python = (Idem::Shop::library('python') // die 'no Python libraries') . '/bin/python';
my $node = Idem::Cluster->start_new('pytest', extension => 0, preload => 0, conf => "listen_addresses = '127.0.0.1'\nfsync = off\n");
$node->value('CREATE ROLE contributor LOGIN CREATEDB');
note((run_command([ $python, qw(-m pip freeze) ]))[0]);

# Returns whether the tests passed, and what they printed.
sub pytest
{
	my ($host) = @_;
	local @ENV{qw(PGHOST PGPORT PGUSER PGDATABASE)} = ($host, $node->port, 'contributor', 'postgres');
	my $said;
	my $passed = IPC::Run::run([ qw(env --chdir clients/python), $python, qw(-m pytest) ], '>&', \$said);

	return ($passed, $said);
}

my ($passed, $said) = pytest('127.0.0.1');
ok($passed, 'its tests pass') or diag $said;
like($said, qr/ \d{3,} passed/, 'and are found');
is($node->value('SELECT count(*) FROM pg_database WHERE datdba = $$contributor$$::regrole'), 0, 'they leave no database behind');

($passed, $said) = pytest(PostgreSQL::Test::Utils::tempdir_short);
ok(!$passed, 'without a server they fail');
is(scalar(() = $said =~ /Set PGHOST/g), 1, 'and say once what to set') or diag $said;

my $folder = PostgreSQL::Test::Utils::tempdir;
my @pip = ($python, qw(-m pip --quiet --no-cache-dir --disable-pip-version-check));
my @offline = qw(--no-index --no-deps --no-build-isolation);
my @git = ('git', '-C', "$folder/repository", qw(-c user.name=test -c user.email=test@localhost));
system_or_bail('mkdir', '-p', "$folder/repository/clients");
system_or_bail(qw(cp -R clients/python), "$folder/repository/clients");
system_or_bail(@git, @$_) foreach [qw(init --quiet)], [qw(add .)], [qw(commit --quiet -m package)];
command_ok([ @pip, 'wheel', @offline, '--wheel-dir', $folder, "$folder/repository/clients/python" ], 'a wheel is built');

my %sources = (wheel => glob("$folder/pg_idem-*.whl"), git => "git+file://$folder/repository#subdirectory=clients/python");
foreach my $kind (sort keys %sources)
{
	command_ok([ @pip, 'install', @offline, '--target', "$folder/$kind", $sources{$kind} ], "$kind: it installs");
	command_like([ 'env', "PYTHONPATH=$folder/$kind", $python, '-c', 'import idem.sqlalchemy; print(idem.aio.__file__)' ],
		qr{/$kind/idem/aio\.py$}, "$kind: it can be imported");
	is(slurp_file((glob "$folder/$kind/pg_idem-*.dist-info/licenses/LICENSE")[0]), slurp_file('LICENSE'), "$kind: with the project's licence");
	ok((run_command([ 'env', "PYTHONPATH=$folder/$kind", $python, qw(-m idem sql) ]))[0] eq $node->plain_sql, "$kind: it prints the plain SQL install");
	ok(-e "$folder/$kind/idem/py.typed", "$kind: and its types");
}

done_testing();
