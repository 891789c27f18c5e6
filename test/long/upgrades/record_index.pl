# The update replaces the index of open records only on a small table that is not in use.  Everything works with the old
# index, and the steps of docs/upgrading.md give that of a new install.
#
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Readme;
use Idem::Release qw(plain_file install_sql set_version_sql);

my $node = Idem::Cluster->start_new('main', preload => 0, conf => "fsync = off\n");
my $is_plain = $node->{plain};
my $as_owner = $is_plain ? "SET ROLE idem_owner;\n" : '';
# The library would refuse the calls that fill a database of that version.
my $install_old = $is_plain ? plain_file('0.6.0') : install_sql($node, '0.6.0') . set_version_sql('99.0.0');
my $update = $is_plain ? $node->plain_sql : set_version_sql('0.6.0') . 'ALTER EXTENSION idem UPDATE';
my ($lift_guard, $replace) = blocks('Replace the index of open records', 'sql');
my $long_name = q{(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 500) AS n)};
my $new_indexes = indexes('postgres');

old_database('small');
is(update('small'), '', 'a small table: no warning');
is(indexes('small'), $new_indexes, 'the update replaces its index');
works('small');

old_database('busy');
my $reader = $node->session('busy');
$reader->query('BEGIN; SELECT FROM idem.idempotency');
like(update('busy'), qr/WARNING: .* the table is in use/, 'a table in use: the update warns');
$reader->quit;
isnt(indexes('busy'), $new_indexes, 'and keeps its index');
works('busy');

old_database('large');
$node->value(<<'END', 'large');
ALTER TABLE idem.idempotency SET (fillfactor = 10);
INSERT INTO idem.idempotency (principal_id, idempotency_key, request_hash, state, attempt, claim_xid, resource_id,
	created_at, claimed_at, lease_expires_at, context)
SELECT 'q', n, sha256(''), 'IN_PROGRESS', 0, '3', gen_random_uuid(), now(), now(), now() + '1 day', to_jsonb(repeat('x', 500))
FROM generate_series(1, 4200) AS n
END
like(update('large'), qr/WARNING: .* the table is large/, 'a large table: the update warns');
isnt(indexes('large'), $new_indexes, 'and keeps its index');
$node->safe_psql('large', ($is_plain ? $as_owner : $lift_guard) . $replace);
is(indexes('large'), $new_indexes, "the manual's steps replace it");
works('large');

$node->value('CREATE DATABASE restored');
system_or_bail('bash', '-o', 'pipefail', '-c', 'pg_dump "$0" | psql -Xq -v ON_ERROR_STOP=1 "$1"', map { $node->connstr($_) } qw(large restored));
is(indexes('restored'), $new_indexes, 'and a dump restores it');
$node->stop;
done_testing;

sub indexes
{
	my ($database) = @_;

	return $node->value(<<~'SQL', $database);
		SELECT pg_get_indexdef(indexrelid), indisvalid, obj_description(indexrelid, 'pg_class')
		FROM pg_index WHERE indrelid = 'idem.idempotency'::regclass ORDER BY 1
		SQL
}

sub old_database
{
	my ($database) = @_;

	$node->value("CREATE DATABASE $database" . ($is_plain ? ' OWNER idem_owner' : ''));
	$node->safe_psql($database, $as_owner . $install_old);
	return $node->value(<<~"SQL", $database);
		SELECT idem_schedule('p', 'long', $long_name);
		SELECT idem_schedule('p', 'mail', 'mail');
		SELECT idem_try_insert('p', 'unnamed', sha256(''), lease => '1 us');
		SELECT idem_mark_unknown('p', 'lost', attempt) FROM idem_try_insert('p', 'lost', sha256(''), 'mail')
		SQL
}

# Gives its warnings.
sub update
{
	my ($database) = @_;
	my $result = $node->try($as_owner . $update, $database);

	die $result->{error} if $result->{sqlstate};
	return $result->{error};
}

sub works
{
	my ($database) = @_;

	return is($node->value(<<~"SQL", $database), "3\n1\nmail\nlong\nlost", "$database: metrics and recovery, also of a very long operation");
		SELECT value FROM idem.metrics WHERE name IN ('idem_records_stale', 'idem_records_unknown') ORDER BY name;
		SELECT idempotency_key FROM idem_claim_stale('mail', 10);
		SELECT idempotency_key FROM idem_claim_stale($long_name, 10);
		SELECT idempotency_key FROM idem_list_unknown('mail')
		SQL
}
