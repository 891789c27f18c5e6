# The last release's calls of the SQL functions have the same results in both forms, and so have its command lines of
# idem-relay and idem-audit.  See test/releases/README.md.
#
# needs: relay audit
# forms: both

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::LastRelease qw(keeps_ok keeps_plain_ok keeps_before_update_ok);
use Idem::Release qw(last_release install_release plain_file);

my $folder = 'test/releases';
my $node = Idem::Cluster->start_new('main', preload => 0, extension => 0, conf => "fsync = off\n");
my $rows = slurp_file("$folder/rows.sql");
my $plain_sql = slurp_file('clients/python/idem/idem-plain.sql');
local @ENV{qw(PGHOST PGPORT PGDATABASE)} = ($node->host, $node->port, 'shop');

$node->value($_) foreach slurp_file("$folder/roles.sql"), map { "CREATE DATABASE $_" } qw(shop plain audited);

install_release($node, last_release(), 'shop');
$node->safe_psql('shop', $rows);
keeps_before_update_ok('the extension before its update', "$folder/ask", "$folder/last/calls");
my %columns = map { $_ => 1 } columns();
my %symbols = symbols();
$node->safe_psql('shop', 'ALTER EXTENSION idem UPDATE');
delete @columns{ columns() };
is_deeply([ sort keys %columns ], [], 'tables and views keep their columns, in their places');
new_symbols_ok(\%symbols, { symbols() });
keeps_ok($_, "the extension, $_", "$folder/ask", "$folder/last/$_") foreach qw(calls sweep);

$node->safe_psql('plain', plain_file(last_release()) . $plain_sql);
my $no_broker = '127.0.0.1:' . PostgreSQL::Test::Cluster::get_free_port();
keeps_ok('relay', 'idem-relay', "$folder/ask-relay", $ENV{IDEM_RELAY}, $no_broker, "$folder/last/relay");

$node->leave('shop');
$node->value($_) foreach 'DROP DATABASE shop WITH (FORCE)', 'CREATE DATABASE shop';
$node->safe_psql('shop', plain_file(last_release()) . $rows . $plain_sql);
keeps_plain_ok('the plain SQL install, calls', "$folder/ask", "$folder/last/calls");
keeps_ok('sweep', 'the plain SQL install, sweep', "$folder/ask", "$folder/last/sweep");

$node->safe_psql('audited', $plain_sql . slurp_file("$folder/audit-rows.sql"));
keeps_ok('audit', 'idem-audit', "$folder/ask-audit", $ENV{IDEM_AUDIT}, "$folder/last/audit");

$node->stop;
done_testing;

sub columns
{
	return split /\n/, $node->value(<<'END', 'shop');
SELECT relname, attname, atttypid::regtype, attnum
FROM pg_class AS c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0
WHERE relnamespace = 'idem'::regnamespace AND relkind IN ('r', 'p', 'v') AND NOT relispartition
END
}

# The functions in C, each with its symbol.
sub symbols
{
	return split /[|\n]/, $node->value(q{SELECT oid::regprocedure, prosrc FROM pg_proc WHERE probin = 'idem'}, 'shop');
}

# On a standby with the last release's library, a new function with an old symbol would ignore what is new about it.
sub new_symbols_ok
{
	my ($before, $after) = @_;
	my %released = reverse %$before;

	ok($released{outbox_emit}, 'the functions in C are found');
	return is_deeply([ grep { !$before->{$_} && $released{ $after->{$_} } } sort keys %$after ], [],
		'new functions have new symbols');
}
