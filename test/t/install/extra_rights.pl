# Rights that idem.grant_rights did not give are listed, counted and revoked, however they came.
#
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Readme;
use Idem::Release qw(lacks_source plain_file);

my $node = Idem::Cluster->start_new('main', extension => 0, conf => "fsync = off\n");
my $owner = $ENV{IDEM_PLAIN} ? 'idem_owner' : $node->value('SELECT current_user');
my $install = $ENV{IDEM_PLAIN} ? $node->plain_sql : 'CREATE EXTENSION idem;';
my @kinds = (qw(application consumer operator backup), $ENV{IDEM_PLAIN} ? 'relay' : ());
my $rights = join '', map { "SELECT FROM idem.grant_rights('$_', 'shop_$_');" } @kinds;
my $everything = join '', map { "ALTER DEFAULT PRIVILEGES GRANT ALL ON $_ TO anon, shop_application;" } qw(TABLES SEQUENCES FUNCTIONS TYPES SCHEMAS);
my ($look, $revoke) = blocks('Extra rights', 'sql');
my $roles = 'SELECT array_agg(DISTINCT role COLLATE "C") FROM idem.extra_rights()';
my $public = q{SELECT value FROM idem.metrics WHERE name = 'idem_public_functions'};
my $read = q{SELECT convert_from(body, 'UTF8') FROM idem_lookup('1', '1')};
local @ENV{qw(PGHOST PGPORT)} = ($node->host, $node->port);
$node->value(join '', map { "CREATE ROLE $_;" } 'anon', '"Odd one"', map { "shop_$_" } @kinds);

sub as
{
	my ($role, $database, $sql) = @_;
	my $result = $node->try("SET SESSION AUTHORIZATION $role;\n$sql", $database);

	return $result->{sqlstate} || $result->{output};
}

sub new_database
{
	my ($name, $sql) = @_;

	$node->value("CREATE DATABASE $name OWNER $owner");
	$node->value("SET SESSION AUTHORIZATION $owner;\n$sql", $name);
	return;
}

sub dump_of
{
	my (@arguments) = @_;

	IPC::Run::run([ 'pg_dump', @arguments ], '>', \my $dump) or die 'pg_dump failed';
	return $dump;
}

# All privileges on idem's objects.
sub privileges
{
	my ($database) = @_;

	return $node->value(<<'END', $database);
SELECT object, grantee::regrole::text, privilege_type, is_grantable
FROM (
	SELECT oid::regprocedure::text, coalesce(proacl, acldefault('f', proowner)) FROM pg_proc
	WHERE pronamespace = 'idem'::regnamespace OR proname ~ '^(idem|inbox|outbox)_'
	UNION ALL SELECT oid::regclass::text, relacl FROM pg_class WHERE relnamespace = 'idem'::regnamespace
	UNION ALL SELECT attrelid::regclass || '.' || attname, attacl FROM pg_attribute WHERE attrelid::regclass::text ~ '^idem[.]'
	UNION ALL SELECT oid::regtype::text, typacl FROM pg_type WHERE typnamespace = 'idem'::regnamespace
	UNION ALL SELECT nspname, nspacl FROM pg_namespace WHERE nspname = 'idem'
) AS o (object, acl), aclexplode(acl)
WHERE grantee <> grantor
ORDER BY 1, 2, 3
END
}

new_database('shop', $install . $rights . q{SELECT FROM idem_try_insert(1, 1, sha256('')) AS c, idem_complete(1, 1, c.attempt, 200, 'secret'::text)});
my $right = privileges('shop');
is(as('shop_operator', 'shop', "$look $public"), 0, 'nothing is extra after the install and idem.grant_rights');
is(as('shop_operator', 'shop', $revoke), '42501', 'an operator can look, but not revoke');

as($owner, 'shop', <<'END');
GRANT SELECT (topic), DELETE ON idem.outbox TO "Odd one";
GRANT INSERT ON idem.outbox TO shop_application;
GRANT EXECUTE ON FUNCTION idem_uuid7() TO PUBLIC;
GRANT EXECUTE ON FUNCTION idem_uuid7() TO shop_application WITH GRANT OPTION;
RESET SESSION AUTHORIZATION; SET ROLE shop_application; GRANT EXECUTE ON FUNCTION idem_uuid7() TO anon
END
is(as('shop_operator', 'shop', $look), <<'END' =~ s/\n\z//r, 'grants by hand are listed');
"Odd one"|TABLE idem.outbox|DELETE, SELECT (topic)
PUBLIC|ROUTINE public.idem_uuid7()|EXECUTE
anon|ROUTINE public.idem_uuid7()|EXECUTE
shop_application|ROUTINE public.idem_uuid7()|EXECUTE WITH GRANT OPTION
shop_application|TABLE idem.outbox|INSERT
END
is(as('pg_monitor', 'shop', $public), 1, 'monitoring counts the function that is open');
is(as($owner, 'shop', "SELECT idem.revoke_extra_rights('$_->[0]')"), $_->[1], "revoking from $_->[0]: $_->[1]")
  foreach [ nobody => '42704' ], [ anon => '2BP01' ], [ '"Odd one"' => 1 ], [ public => 1 ];
is(as($owner, 'shop', $roles), '{anon,shop_application}', 'the other roles keep theirs');
is(as($owner, 'shop', $revoke), 3, 'one call revokes the rest');
is(privileges('shop'), $right, 'and leaves what idem.grant_rights gave, on columns too');

new_database('defaults', $everything . dump_of('shop'));
is(as('anon', 'defaults', $read), 'secret', 'a restore under default privileges opens idem');
is(as($owner, 'defaults', $roles), '{anon,shop_application}', 'those roles are listed');
as($owner, 'defaults', $revoke);
is(as('anon', 'defaults', $read), '42501', 'one call closes it');
is(privileges('defaults'), $right, 'and the application keeps its rights');

if ($ENV{IDEM_PLAIN})
{
	new_database('no_acl', dump_of('--no-acl', 'shop'));
	cmp_ok(as($owner, 'no_acl', $public), '>', 200, 'after a restore with --no-acl, monitoring counts the open functions');
	is(as($owner, 'no_acl', $roles), '{PUBLIC}', 'PUBLIC is listed');
	as($owner, 'no_acl', $revoke . $rights);
	is(privileges('no_acl'), $right, 'the call and idem.grant_rights bring back all privileges');

	my ($schema) = blocks('A schema of its own', 'sql');
	new_database('apart', $schema =~ s/\bshop_app\b/shop_application/gr =~ s/\bshop\b/apart/gr . $node->plain_sql('idem_api') . $rights);
	is(as('shop_application', 'apart', q{SELECT outcome FROM idem_try_insert(1, 1, sha256(''))}), 'STARTED', 'an application calls the functions in their own schema');
	new_database('closed', 'ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON FUNCTIONS TO anon;' . dump_of('--no-acl', 'apart'));
	is(as('anon', 'closed', q{SELECT idem_api.idem_lookup('1', '1')}), '42501', 'there they stay closed after such a restore');

  SKIP:
	{
		skip 'the git history lacks release 0.3.0', 2 if lacks_source('0.3.0');
		recognizes_old_kinds();
	}
}

# An update tells the kinds that a role of 0.3.0 was given from what it has by default privileges.
sub recognizes_old_kinds
{
	new_database('earlier', plain_file('0.3.0') . $rights . <<'END');
GRANT USAGE ON SCHEMA idem TO "Odd one";
GRANT SELECT ON ALL TABLES IN SCHEMA idem TO "Odd one";
GRANT SELECT ON ALL SEQUENCES IN SCHEMA idem TO "Odd one";
END
	new_database('restored', $everything . dump_of('earlier') . "RESET search_path; $install");
	is(as('shop_operator', 'restored', $roles), '{"\"Odd one\"",anon,shop_application}', 'after an update, the roles of each kind are not listed');
	as($owner, 'restored', $revoke);
	is(privileges('restored'), $right, 'and keep their rights, while anon and a reader of all tables keep none');
	return;
}

$node->stop;
done_testing;
