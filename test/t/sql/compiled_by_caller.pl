# A caller can't make a function use its types, collations, tables, functions or operators, although it can have the
# function compiled under its own search_path.  That holds for a new install, and after an update from 0.14.0.
#
# forms: extension plain
# release: extension:long plain:long

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Release qw(plain_file install_sql);
use Idem::Session;

my $node = Idem::Cluster->start_new('main', preload => 0, extension => 0, conf => "fsync = off\n");
my $routines = <<'END';
WITH routine AS MATERIALIZED (
	SELECT p.*, l.lanname FROM pg_proc AS p JOIN pg_language AS l ON l.oid = prolang
	WHERE p.oid IN (SELECT idem.routines()))
END

$node->value($_) foreach 'CREATE ROLE caller LOGIN', 'CREATE DATABASE installed', 'CREATE DATABASE updated';
install('installed');
is_deeply([ compiled_with_path('installed') ], [], 'no function of a new install takes a declaration from the path');
install('updated', '0.14.0');
like(join("\n", compiled_with_path('updated')), qr/^inbox_fail\(/m, 'the check finds those of 0.14.0');

my $caller = $ENV{IDEM_LONG} && caller_with_twins('updated');
ok((grep { /inbox_fail/ } run_as_owner($caller, 'updated')), "0.14.0 runs a caller's code as its owner") if $caller;
$node->{plain} ? $node->install('updated') : $node->value('ALTER EXTENSION idem UPDATE', 'updated');
is_deeply([ compiled_with_path('updated') ], [], 'no function takes a declaration from the path after the update');
if ($caller)
{
	is_deeply([ run_as_owner($caller, 'updated') ], [], 'the update also cures a session that stays open');
	$caller->quit;
	$caller = caller_with_twins('installed');
	is_deeply([ run_as_owner($caller, 'installed') ], [], "a new install runs none of the caller's code as its owner");
	$caller->quit;
}
$node->stop;
done_testing;

sub install
{
	my ($database, $version) = @_;

	return $node->install($database) unless $version;
	return $node->value(install_sql($node, $version), $database) unless $node->{plain};
	return $node->safe_psql($database,
		"ALTER DATABASE $database OWNER TO idem_owner; SET SESSION AUTHORIZATION idem_owner;" . plain_file($version));
}

# The PL/pgSQL functions whose declarations depend on the path.  Each built-in type gets a twin in front that can't be
# used, so that the compiler fails if it takes one.  Collations and tables have no such twin, hence the patterns.
sub compiled_with_path
{
	my ($database) = @_;
	my $shells = <<'END';
CREATE SCHEMA shells;
SELECT format('CREATE TYPE shells.%I', typname) FROM pg_type
WHERE typnamespace = 'pg_catalog'::regnamespace AND typname !~ '^_' \gexec
CREATE FUNCTION pg_temp.error_of(routine oid) RETURNS text LANGUAGE plpgsql SET search_path = shells, pg_catalog
AS $$ BEGIN
	PERFORM plpgsql_validator(routine);
	RETURN NULL;
EXCEPTION WHEN undefined_object THEN
	RETURN SQLERRM;
END $$;
END

	return split /\n/, $node->safe_psql($database, "BEGIN; $shells $routines" . <<'END');
SELECT oid::regprocedure, fault
FROM (SELECT * FROM routine WHERE lanname = 'plpgsql' OFFSET 0) AS compiled,
	coalesce(pg_temp.error_of(oid),
		substring(prosrc, '(?i)\S+%(?:ROW)?TYPE\M'),
		substring(prosrc, '(?n)^\t+\w+\s+(?:CONSTANT )?[\w.]+(?:\[\])? COLLATE (?!pg_catalog\.)[^\s;]+(?:;| :=)')
	) AS fault
WHERE fault IS NOT NULL
ORDER BY proname;
ROLLBACK;
END
}

# A session of a role that may call every function, as default privileges can allow.  In front of its path are twins of
# the built-in types, catalogs, functions and operators, which say as whom they run.  Its settings change how literals
# are read.
sub caller_with_twins
{
	my ($database) = @_;
	my $session = Idem::Session->new($node->connstr($database) . ' user=caller');

	$node->value(<<'END', $database);
SELECT idem.grant_rights(kind, 'caller') FROM unnest('{application,consumer,operator}'::text[]) AS kind;
GRANT USAGE ON SCHEMA public, idem TO caller;
GRANT EXECUTE ON ALL ROUTINES IN SCHEMA public, idem TO caller;
CREATE SCHEMA twins AUTHORIZATION caller;
GRANT USAGE ON SCHEMA twins TO PUBLIC;
END
	$session->query(<<'END');
SET search_path = pg_catalog, pg_temp;
CREATE FUNCTION twins.tell() RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
	AS $$ BEGIN RAISE INFO 'a twin ran as %', current_user; RETURN true; END $$;
SELECT '{bool,bytea,name,int8,int4,text,oid,text[],timestamptz,interval,uuid,jsonb}'::regtype[]::oid[] AS usual \gset

SELECT format('CREATE DOMAIN %s.%I AS pg_catalog.%2$I CHECK (twins.tell())', schema, typname)
FROM pg_type, unnest('{twins,pg_temp}'::text[]) AS schema
WHERE typnamespace = 'pg_catalog'::regnamespace AND typtype IN ('b', 'r') AND typname !~ '^_' \gexec

SELECT format('CREATE TEMP VIEW %I AS SELECT ctid FROM pg_catalog.pg_am WHERE twins.tell()', relname)
FROM pg_class WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind IN ('r', 'v') \gexec

SELECT format(
	'CREATE FUNCTION twins.%I(%s) RETURNS %s BEGIN ATOMIC SELECT twins.tell(); SELECT pg_catalog.%1$I(%4$s); END',
	proname, oidvectortypes(proargtypes), prorettype::regtype,
	(SELECT string_agg('$' || n, ', ') FROM generate_series(1, pronargs) AS n))
FROM pg_proc
WHERE pronamespace = 'pg_catalog'::regnamespace AND prokind = 'f' AND NOT proretset AND provariadic = 0
	AND (proargtypes::oid[] || prorettype) <@ :'usual' \gexec

SELECT format('CREATE OPERATOR twins.%s (LEFTARG = %s, RIGHTARG = %s, FUNCTION = twins.%I)',
	oprname, oprleft::regtype, oprright::regtype, proname)
FROM pg_operator JOIN pg_proc AS p ON p.oid = oprcode
WHERE oprnamespace = 'pg_catalog'::regnamespace AND provariadic = 0
	AND ARRAY[oprleft, oprright, oprresult] <@ :'usual' \gexec

SET search_path = pg_temp, twins, pg_catalog;
SET standard_conforming_strings = off;
SET array_nulls = off;
SET transform_null_equals = on;
SET IntervalStyle = sql_standard;
END
	like($session->try(q{SELECT length('a'::text)})->{error}, qr/a twin ran as caller/, "$database: twins are used");
	return $session;
}

# The functions in whose calls a twin ran as another role.  The caller compiles each, and then calls each, helpers
# first.  A session keeps one compiled copy for each collation, so there is a call with one and a call without.
sub run_as_owner
{
	my ($session, $database) = @_;
	my @functions = $node->rows(<<"END", $database);
$routines
SELECT oid, format('%s.%I', pronamespace::regnamespace, proname) AS name, lanname, prokind,
	ARRAY(
		SELECT format('%s.%s', typnamespace::regnamespace, typname)
		FROM unnest(proargtypes) WITH ORDINALITY AS a (type, n) JOIN pg_type AS t ON t.oid = type ORDER BY n) AS types
FROM routine WHERE proname <> 'uninstall' ORDER BY prosecdef, oid
END
	my (%hit, $succeeded);
	my %validator = (plpgsql => 'pg_catalog.plpgsql_validator', sql => 'pg_catalog.fmgr_sql_validator');

	$session->try("SELECT $validator{ $_->{lanname} }($_->{oid})") for grep { $validator{ $_->{lanname} } } @functions;
	foreach my $function (grep { $_->{prokind} eq 'f' } @functions)
	{
		foreach my $text ('a OPERATOR(pg_catalog.||) b', q{'k1'::pg_catalog.text})
		{
			my $arguments = join ', ', map { $_ eq 'pg_catalog.text' ? $text : value_of($_) } @{ $function->{types} };
			my $answer = $session->try(<<"END");
BEGIN;
SET LOCAL statement_timeout = '2s';		-- with these arguments, some helpers never end
SELECT $function->{name}($arguments)
FROM (SELECT 'k' COLLATE pg_catalog."C", '1' COLLATE pg_catalog."POSIX") AS v (a, b);
ROLLBACK
END

			$succeeded++ unless $answer->{sqlstate};
			$hit{ $function->{name} } = 1 if $answer->{error} =~ /a twin ran as (?!caller\b)/;
		}
	}
	cmp_ok($succeeded, '>', 100, "$database: many calls run to their end");
	my @names = sort keys %hit;
	return @names;
}

sub value_of
{
	my ($type) = @_;
	my $id = '019b5a41-03c2-7d5e-8b17-6f2a9c4e70d3';
	my %values = (
		bytea => 'x' x 32, uuid => $id, json => '[]', jsonb => '[]', interval => '1 min', timestamptz => 'now',
		bool => 'f', int2 => 1, int4 => 1, int8 => 1, id => 'k1', _text => '{k1}', _bytea => '{k1}', _uuid => "{$id}");
	my $name = $type =~ s/.*\.//r;

	return 'NULL' if $name =~ /^any/;
	return exists $values{$name} ? "'$values{$name}'::$type" : "NULL::$type";
}
