# "make installcheck" as a DBA runs it: on a stock server that is set up for idem afterwards, and on one that is set up
# already.  Neither server changes, and Kafka gets no event of the tests.  The part "regress" runs all files on a stock
# server, and so does the long form (IDEM_LONG) on both.
#
# needs: kafka
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;

# The file "outbox" leaves an event of this topic unpublished.
my $TOPIC = 'payments.payment-authorized';
my @some_files = ('REGRESS=outbox service status', 'ISOLATION=once prepared');

my $kafka = Idem::Kafka->new;
$kafka->create_topic($TOPIC, 1);
my $node = Idem::Cluster->start_new('main', preload => 0, extension => 0,
	conf => "fsync = off\nmax_prepared_transactions = 0\nshared_preload_libraries = 'pg_stat_statements'\n");
my ($bindir) = run_command([ 'sh', '-c', 'dirname "$(command -v psql)"' ]);
my $source = PostgreSQL::Test::Utils::tempdir();
system_or_bail('cp', '-R', qw(Makefile idem.control sql test expected), $source);

my $output = installcheck_ok('a stock server', PGHOST => $node->host, PGPORT => $node->port);
like($output, qr/The test "prepared" is left out/, 'a stock server: it says which test needs another setting');
unlike($output, qr/temporary instance/, 'a stock server: the tests run on it');

my $before = server_state();
append_to_file("$source/interrupted", <<'END');
#!/bin/sh
psql -X postgres -c 'CREATE ROLE regress_idem_owner SUPERUSER'
kill -TERM $PPID
END
chmod 0755, "$source/interrupted" or die $!;
IPC::Run::run([ 'test/installcheck', $bindir, "$source/interrupted", '--host=' . $node->host, '--port=' . $node->port, '--dbname=absent' ], '>&', \$output);
like($output, qr/CREATE ROLE/, 'a run is interrupted after a test has made a role');
is(server_state(), $before, 'that role is dropped');

$node->set(shared_preload_libraries => 'idem');
$node->restart;
$node->set('idem.kafka_brokers' => $kafka->brokers);
$node->install('postgres');

$output = installcheck_ok('a server with idem', EXTRA_REGRESS_OPTS => '--host=' . $node->host . ' --port=' . $node->port);
like($output, qr/so they run in a temporary instance/, 'a server with idem: it says where the tests run');

$node->emit($TOPIC, payload => '"real"');
$node->wait_published($_) foreach databases_with_idem();
is_deeply([ map { $_->{value} } read_topic($kafka, $TOPIC) ], ['"real"'], 'Kafka has only the real event');
$node->stop;
done_testing;

sub databases_with_idem
{
	my @databases = split /\n/, $node->value('SELECT datname FROM pg_database WHERE datallowconn');

	return grep { $node->safe_psql($_, q{SELECT to_regclass('idem.outbox')}) } @databases;
}

sub server_state
{
	return $node->value(<<'END');
SELECT datname FROM pg_database UNION ALL SELECT rolname FROM pg_roles
UNION ALL SELECT setconfig::text FROM pg_db_role_setting UNION ALL SELECT pg_read_file('postgresql.auto.conf')
ORDER BY 1
END
}

# Returns what make has printed.
sub installcheck_ok
{
	my ($what, %variables) = @_;
	my $before = server_state();
	local @ENV{ keys %variables } = values %variables;

	my $passed = IPC::Run::run([ 'make', '-C', $source, "bindir=$bindir", $ENV{IDEM_LONG} ? () : @some_files, 'installcheck' ], '>&', \my $printed);
	ok($passed, "$what: make installcheck passes") or diag $printed;
	is(scalar(() = $printed =~ /All \d+ tests? passed/g), 2, "$what: it runs the regression and the isolation tests");
	is(server_state(), $before, "$what: its databases, roles and settings are as before");
	return $printed;
}
