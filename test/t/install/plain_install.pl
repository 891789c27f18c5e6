# The plain SQL install: its functions and columns beside the extension's, its privileges, its settings, and
# where the file refuses to run.
#
# forms: both

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::Cluster;
use Idem::Readme;

my $node = Idem::Cluster->start_new('main', plain => 1, extension => 0, conf => "fsync = off\n");
my $install = $node->plain_sql;

sub owner { my ($sql, $database) = @_; return $node->try("SET SESSION AUTHORIZATION idem_owner;\n$sql", $database // 'shop') }
sub dump_of_shop { return (PostgreSQL::Test::Utils::run_command([ 'pg_dump', $node->connstr('shop') ]))[0] =~ s/^\\(?:un)?restrict .*//gmr }

sub gives
{
	my ($sql, $wanted, $name) = @_;
	my $result = owner($sql);

	return is($result->{sqlstate} || $result->{output}, $wanted, $name) || diag $result->{error};
}

$node->value(<<'END');
CREATE EXTENSION idem;
CREATE ROLE anon; CREATE ROLE shop_app ROLE idem_owner; CREATE ROLE shop_consumer;
CREATE DATABASE shop OWNER idem_owner;
CREATE DATABASE latin OWNER idem_owner ENCODING LATIN1 LOCALE 'C' TEMPLATE template0
END
is(owner($install, 'latin')->{sqlstate}, '0A000', 'refused: another encoding');
is(owner($install, 'postgres')->{sqlstate}, '42710', 'refused: beside the extension');
gives("BEGIN; CREATE SCHEMA idem CREATE TABLE mine ();\n$install", '42P06', 'refused: the schema is in use');
gives("BEGIN; CREATE FUNCTION idem_hash(integer) RETURNS integer RETURN 1;\n$install", '42723', 'refused: a name is in use');
like(eval { $node->plain_sql($_) } // $@, qr/^IDEM_SCHEMA must/, "refused: IDEM_SCHEMA=$_") foreach 'idem', 'a b', '';

unlike($install, qr/[?]|[\$][{]|\\:|(?<![:\w]):\w/, 'the file has nothing that Knex, Flyway or SQLAlchemy take for a parameter');
is($node->plain_sql('idem_api'), $install =~ s/"public"/"idem_api"/gr, 'a replacement in the ready file chooses another schema');

# As a provider refuses these commands.
foreach my $refusal ([ 'CREATE EXTENSION', qr/0A000.* needs the extension pgcrypto.*not allowed\nHINT: .*azure[.]extensions/ ],
	[ 'CREATE CAST', qr/42501.* needs casts.*not allowed\nHINT: .*azure_pg_admin/ ])
{
	my ($command, $explanation) = @$refusal;
	my $result = $node->try(<<"END", 'shop');
BEGIN;
CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN RAISE insufficient_privilege USING MESSAGE = ''not allowed''; END';
CREATE EVENT TRIGGER refuse ON ddl_command_start WHEN TAG IN ('$command') EXECUTE FUNCTION refuse();
SET ROLE idem_owner;
$install
END

	like("$result->{sqlstate} $result->{error}", $explanation, "a refused $command is explained");
	cmp_ok(length $result->{error}, '<', 1000, 'without the text of the file');
}

# A trigger stands for a role that creates a function after the file's first look, or gives everything to a team's role.
my $racer = 'CREATE FUNCTION public.idem_key(header text) RETURNS text RETURN header; '
  . 'ALTER FUNCTION public.idem_key OWNER TO shop_app';
foreach my $case (
	[ $racer, q{'CREATE SCHEMA'}, '42723', "refused: another role's function appears during a first install" ],
	[ 'REASSIGN OWNED BY idem_owner TO shop_app', q{'CREATE SCHEMA', 'CREATE TABLE', 'CREATE FUNCTION'}, '',
		'a trigger may give all objects to one role' ])
{
	my ($action, $tags, $sqlstate, $name) = @$case;
	my $result = $node->try(<<"END", 'shop');
BEGIN;
CREATE FUNCTION meddle() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN $action; END';
CREATE EVENT TRIGGER meddle ON ddl_command_end WHEN TAG IN ($tags) EXECUTE FUNCTION meddle();
SET ROLE idem_owner;
$install
END

	is($result->{sqlstate}, $sqlstate, $name) or diag $result->{error};
}

# As some providers and migration tools prepare a database.
gives(join('', map { "ALTER DEFAULT PRIVILEGES GRANT ALL ON $_ TO PUBLIC, anon;" } qw(TABLES SEQUENCES FUNCTIONS TYPES SCHEMAS))
	  . 'CREATE SCHEMA extensions; CREATE EXTENSION pgcrypto SCHEMA extensions; CREATE SCHEMA idem', '', 'default privileges give everything away');
gives("BEGIN; SET search_path = extensions; SET standard_conforming_strings = off;\n$install SHOW search_path; SHOW standard_conforming_strings; SHOW client_min_messages; COMMIT",
	"extensions\noff\nnotice", 'the file installs, and leaves the settings of the session alone');
gives('SELECT idem.plain_version()', $node->value(q{SELECT extversion FROM pg_extension WHERE extname = 'idem'}), 'it has the version of the extension');

my $functions = q{pg_proc AS p WHERE pronamespace IN ('public'::regnamespace, 'idem'::regnamespace)};
gives(<<"END", '', 'PUBLIC and other roles got nothing');
SELECT proname FROM $functions AND has_function_privilege('anon', oid, 'EXECUTE');
SELECT relname FROM pg_class, aclexplode(relacl) WHERE relnamespace = 'idem'::regnamespace AND grantee IN (0, 'anon'::regrole);
SELECT relname FROM pg_class WHERE relnamespace = 'idem'::regnamespace AND relkind = 'c' AND has_type_privilege('anon', reltype, 'USAGE');
SELECT 'schema' WHERE has_schema_privilege('anon', 'idem', 'USAGE, CREATE')
END

#
# Both forms have the same interface
#

sub only_in_one
{
	my ($query) = @_;
	my %forms;

	foreach my $database (qw(postgres shop))
	{
		$forms{ s/\b(?:idem\.id|anycompatible)\b/text/gr =~ s/anycompatiblearray/text[]/r }{$database} = 1 foreach split /\n/, $node->value($query, $database);
	}
	die "too few rows: $query" if keys %forms < 50;
	return [ sort map { ($forms{$_}{shop} ? 'plain ' : 'extension ') . s/\|.*//r } grep { keys %{ $forms{$_} } == 1 } keys %forms ];
}

is_deeply(
	only_in_one(<<"END"),
SELECT proname, pronamespace::regnamespace, prokind, proisstrict, provolatile, pg_get_function_arguments(oid), pg_get_function_result(oid) FROM $functions
	AND (pronamespace = 'public'::regnamespace OR coalesce(obj_description(oid, 'pg_proc'), '') !~ '^internal:')
END
	[
		(map { "extension $_" } qw(definition_change id_from_bytes id_from_character id_in id_out id_recv id_send refuse_change)),
		(map { "plain $_" } qw(plain_version uninstall))
	],
	'functions, with their arguments, defaults and results');
is_deeply(only_in_one(<<'END'), [ map { "plain $_" } qw(id.value outbox.xid settings.name settings.value) ], 'columns');
SELECT relname || '.' || attname, attnum, atttypid::regtype FROM pg_class AS c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0
WHERE relnamespace = 'idem'::regnamespace AND relkind IN ('r', 'p', 'v', 'c') AND NOT relispartition
	AND coalesce(obj_description(c.oid, 'pg_class'), obj_description(reltype, 'pg_type'), '') !~ '^internal:'
END
gives("SELECT proname FROM $functions AND prosrc LIKE '%plain SQL install of idem does not have%'", '', 'every function in C has a replacement');

gives(q{SELECT FROM unnest('{application,consumer,operator,backup}'::text[]) AS kind, idem.grant_rights(kind, 'shop_app')}, '', 'the owner grants rights');
# A procedure that commits can have no SET clause.  It runs with the rights of its caller.
gives(<<"END", '', 'what a role can call does not depend on its search_path');
SELECT proname FROM $functions AND (prosecdef OR (has_function_privilege('shop_app', oid, 'EXECUTE') AND prosqlbody IS NULL AND prokind = 'f'))
	AND ('search_path=pg_catalog, pg_temp' = ANY (proconfig)) IS NOT TRUE
END

# Each type of id in each position, and a literal or a parameter beside it.
my $uuid = '8e03978e-40d5-43dd-bc93-6894a57f9324';
my @ids = (q{'7'}, (map { "'7'::$_" } qw(text varchar char(3) name smallint integer bigint bytea)), "'$uuid'::uuid");
my $calls = "BEGIN; SET ROLE shop_app;\n";
foreach my $id (@ids)
{
	$calls .= <<"END" foreach q{'7'}, '7';
SELECT outcome FROM idem_try_insert($id, $_, sha256('')) UNION ALL SELECT outcome FROM idem_lookup($_, $id);
SELECT idempotency_key, outcome FROM idem_try_insert_many($_, ARRAY[$id], ARRAY[sha256('')]);
SELECT outcome FROM idem_try_insert_many($id, '{7}', ARRAY[sha256('')]);
SELECT FROM outbox_emit('t', $id, 'e', '1') AS a, outbox_emit('t', $_, 'e', '1', aggregate_id => $id) AS b;
SELECT inbox_apply('c', $id), inbox_apply_many('c', ARRAY[$id]), idem_step_key($id, 's'), idem_requeue(key => $id, dry_run => true);
END
}
$calls .= <<"END";
PREPARE untyped AS SELECT inbox_apply_many(\$1, \$2), idem_discard(\$3, dry_run => true) FROM outbox_emit('t', \$4, 'e', '1', aggregate_id => \$5);
EXECUTE untyped('c', '{7,8}', '$uuid', 'k', 'a');
SELECT partition_key, aggregate_id FROM idem.outbox ORDER BY seq;
ROLLBACK
END
$node->value(q{SELECT idem.grant_rights(kind, 'shop_app') FROM unnest('{application,consumer,operator}'::text[]) AS kind});
gives($calls, $node->safe_psql('postgres', $calls), 'ids of every type are read as the extension reads them');
gives("SELECT $_", '42883', "a number with several spellings is no id: $_") foreach 'idem_key(1.0)', q{inbox_apply_many('c', ARRAY[1.0])};

# Each overload of the other functions acts on the record that its ids name.
my @bodies = map { "201, '{}'::$_" } qw(bytea text jsonb);
my $claimed = "SELECT attempt FROM idem_try_insert('1', '2', sha256('')) \\gset\n";
my $scheduled = "SELECT FROM idem_schedule('1', '2', 'refund');";
my $called = "$claimed SELECT FROM idem_before_call('1', '2', :attempt, '1 h', '1 day');";
my $unknown = $called . <<'END';
SELECT FROM idem_mark_unknown('1', '2', :attempt);
UPDATE idem.idempotency SET call_started_at = now() - interval '2 days', call_deadline = now() - interval '1 day';
END
$calls = '';
foreach my $case (
	[ '', q{idem_call_key('n', IDS, sha256(''))}, q{claim_context IS NULL FROM idem_schedule(IDS, 'refund')} ],
	[ $scheduled, q{idem_unschedule(IDS, 'refund')}, q{idem_cancel(IDS, 'why')} ],
	[ $claimed, 'idem_renew(IDS, :attempt) IS NULL', q{idem_before_call(IDS, :attempt, '1 h') IS NULL} ],
	[ $claimed, q{idem_defer(IDS, :attempt, 'why', '1 h')} ],
	[ $claimed, map { "(idem_yield(IDS, :attempt$_)).status" } '', q{, '1 h'} ],
	[ $claimed, map { "idem_complete(IDS, :attempt, $_)" } @bodies ],
	[ "$claimed SELECT FROM idem_complete('1', '2', :attempt, 400, '');", q{idem_withdraw(IDS, 'why')} ],
	[ $called, 'idem_confirm(IDS, :attempt)', '(idem_mark_unknown(IDS, :attempt)).status' ],
	[ $unknown, map { "idem_resolve(IDS, 'completed', '{}', $_)" } @bodies ],
	[ "SELECT FROM idem.mark_for_tests(); $claimed", 'idem.test_end_lease(IDS)' ])
{
	my ($before, @verbs) = @$case;

	$calls .= "DELETE FROM idem.idempotency; $before\n";
	$calls .= "BEGIN; SELECT $_; SELECT principal_id, idempotency_key, state FROM idem.idempotency; ROLLBACK;\n"
	  foreach map { (s/IDS/1, 2/r, s/IDS/'1', 2/r, s/IDS/1, '2'/r) } @verbs;
}
$calls = "SET idem.lease = '1h'; $calls DELETE FROM idem.idempotency; DELETE FROM idem.paused;";
is($node->safe_psql('shop', $calls), $node->safe_psql('postgres', $calls), 'each overload passes its ids on');

#
# Settings
#

foreach my $name (split /\n/, $node->value('SELECT jsonb_object_keys(idem.setting_definitions())', 'shop'))
{
	my $default = $node->value("SELECT idem.setting('$name')");

	is($node->value("SELECT idem.setting_value('$name', '$default') = idem.setting_value('$name', idem.setting_definitions() -> '$name' ->> 0)", 'shop'),
		't', "$name has the default of the extension");
}
my $session = $node->session('shop');
is($session->try("INSERT INTO idem.settings VALUES ('$_->[0]', '$_->[1]')")->{sqlstate}, '22023', "refused: @$_")
  foreach [ lease => '0' ], [ lease => '-1' ], [ record_retention => '30' ], [ record_retention => '1 month' ], [ inbox_retention => '61d' ],
  [ max_tries => '1kB' ], [ max_tries => '0' ], [ max_response_bytes => '1GB' ], [ mismatch_status => '410' ], [ retention_at => '3:00' ], [ source => 'a b' ];
gives(q{INSERT INTO idem.settings VALUES ('leese', '1s')}, '42704', 'refused: an unknown setting');
my ($change) = blocks('Settings in a table', 'sql');
gives("SET ROLE shop_app; $change", '42501', 'only the owner changes a setting');
gives(<<"END", '5|30', 'the table counts, and SET only for the lease');
$change
SET idem.record_retention = '1h'; SET idem.lease = 5000;
SELECT attempt FROM idem_try_insert(1, 1, sha256('')) \\gset
SELECT extract(epoch FROM lease_expires_at - claimed_at)::integer AS lease FROM idem.idempotency \\gset
SELECT FROM idem_complete(1, 1, :attempt, 200, '');
SELECT :lease, extract(day FROM expires_at - completed_at) FROM idem.idempotency
END

#
# Running the file again, and removal
#

gives(q{GRANT SELECT ON idem.outbox TO anon; SELECT FROM outbox_emit('t', 1, 'e', '1')}, '', 'a grant by hand, and an event');
my $before = dump_of_shop();
like($before, qr/^GRANT SELECT ON TABLE idem.outbox TO anon/m, 'a dump shows it');
is(owner($install)->{error}, '', 'the file runs again, without a notice');
ok(dump_of_shop() eq $before, 'and changes nothing');
is($node->try($install, 'shop')->{sqlstate}, '42501', 'refused: another role, whose objects the owner could not use');
gives($node->plain_sql('extensions'), '3F000', 'refused: another schema');
my $version = 'BEGIN; CREATE OR REPLACE FUNCTION idem.plain_version() RETURNS text RETURN';
gives("$version '10.0.0';\n$install SELECT idem.plain_version()", '10.0.0', 'a newer install stays');
is($node->try('CREATE EXTENSION idem', 'shop')->{sqlstate}, '42710', 'the extension refuses beside the plain install');

gives("BEGIN; CREATE $_; SELECT idem.uninstall()", '2BP01', "no removal with $_")
  foreach 'VIEW mine AS TABLE idem.unresolved', 'TABLE mine (id uuid DEFAULT idem_uuid7())', 'TABLE mine (answer idem.idem_http)', 'TABLE mine (t text REFERENCES idem.topic)';
gives("BEGIN; CREATE $_; SELECT idem.uninstall()", '2BP01', "no removal with $_")
  foreach 'TABLE idem.orders (id serial PRIMARY KEY)', 'TABLE idem.outbox_archive () INHERITS (idem.topic)',
  'TABLE idem.mine (n integer) PARTITION BY LIST (n)', 'SEQUENCE idem.mine',
  'TABLE mine (n integer) PARTITION BY LIST (n); CREATE TABLE idem.part PARTITION OF mine DEFAULT',
  'VIEW idem.mine AS TABLE idem.unresolved', 'MATERIALIZED VIEW idem.mine AS SELECT 1',
  'TYPE idem.mine AS ENUM ()', 'COLLATION idem.mine FROM "C"; CREATE TABLE mine (t text COLLATE idem.mine)',
  'FUNCTION idem.mine() RETURNS integer RETURN 1', 'PROCEDURE idem.mine() BEGIN ATOMIC END';
gives("BEGIN; CREATE FUNCTION idem.mine() RETURNS integer RETURN 1;\n$install"
	  . q{SELECT has_function_privilege('public', 'idem.mine()', 'EXECUTE')},
	't', "the file leaves the rights on a function that is not idem's");
gives(<<'END', '', "an index, a trigger, a policy and statistics are added to idem's tables");
CREATE INDEX ON idem.outbox (aggregate_id);
CREATE TRIGGER mine BEFORE UPDATE ON idem.topic FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
CREATE POLICY mine ON idem.topic USING (topic <> 't');
CREATE STATISTICS idem.mine ON operation, state FROM idem.idempotency
END
gives(q{SELECT FROM idem.uninstall(); SELECT to_regnamespace('idem'), count(*) FROM pg_proc WHERE pronamespace = 'public'::regnamespace}, '|0', 'removal leaves nothing');
gives('CREATE SCHEMA "order";' . $node->plain_sql('order') . q{SELECT outcome FROM "order".idem_try_insert(1, 1, "order".idem_hash('{}'))},
	'STARTED', 'the functions work in another schema');

# Some migration tools reset a database by dropping their schema, and with it pgcrypto.
gives('SET client_min_messages = warning; DROP SCHEMA "order", extensions CASCADE; CREATE SCHEMA "order";' . $node->plain_sql('order')
		. q{SELECT FROM idem.grant_rights('application', 'shop_app') AS a, idem.grant_rights('operator', 'shop_consumer') AS o;
			SELECT outcome FROM "order".idem_lookup(1, 1)}, 'IN_PROGRESS', 'after a reset of that schema, the file repairs the install, whose records stay');
gives(q{BEGIN; INSERT INTO idem.outbox (topic, payload) VALUES ('t', '1') RETURNING event_id IS NOT NULL; ROLLBACK}, 't', 'an event gets its id by default again');
gives('BEGIN; SET client_min_messages = warning; DROP SCHEMA "order" CASCADE;' . $install, '3F000', 'refused: a repair into another schema');
$before = dump_of_shop();
gives('SET client_min_messages = warning; DROP SCHEMA "order" CASCADE; CREATE SCHEMA "order";' . $node->plain_sql('order'), '', 'another reset');
is(join("\n", sort split /\n/, dump_of_shop()), join("\n", sort split /\n/, $before), 'the repair brings back all objects, defaults and rights');
gives('SELECT FROM idem.uninstall();' . $install =~ s/\n/\r\n/gr
		. q{SELECT FROM outbox_emit('t', 1, 'e', '1', '{"ce_source": "/shop"}'); SELECT headers FROM idem.outbox},
	'[["ce_source", "/shop"]]', 'the file installs with CRLF too');

$node->value($_) foreach 'CREATE ROLE idem', 'CREATE DATABASE namesake OWNER idem';
like($node->try("BEGIN; $_", 'namesake')->{error}, qr/WARNING: .*role "idem" has the name of the schema/,
	'each form warns of a role named idem') foreach 'CREATE EXTENSION idem', "SET ROLE idem;\n$install";

done_testing();
