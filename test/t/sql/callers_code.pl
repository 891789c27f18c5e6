# Nothing that a caller has defined runs with the rights of idem's owner: no function offers it a way in, and the casts
# and domains of a caller's types are not run.
#
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use FindBin;
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Readme;

my $node = Idem::Cluster->start_new('main', preload => 0, conf => "fsync = off\n");
my @kinds = (qw(application consumer operator support backup), $ENV{IDEM_PLAIN} ? 'relay' : ());

$node->value("CREATE ROLE $_; SELECT idem.grant_rights('$_', '$_')") foreach @kinds;

# The functions that another role can make run.
my $entries = <<'END';
WITH entry AS (
	SELECT p.*, l.lanname
	FROM pg_proc AS p JOIN pg_language AS l ON l.oid = p.prolang
	WHERE p.oid IN (SELECT idem.routines())
		AND (p.prosecdef OR p.prorettype IN ('trigger'::regtype, 'event_trigger'::regtype) OR p.proacl IS NULL
			OR EXISTS (SELECT FROM aclexplode(p.proacl) WHERE grantee <> p.proowner)))
END
cmp_ok($node->value("$entries SELECT count(*) FROM entry"), '>', 50, 'other roles can run many functions');

# On entry, PL/pgSQL runs the CHECK of a domain over a row type.  It does not do so for the elements of an array.
is($node->value(<<"END"), '', 'none takes the name of an object, or a value of any type other than to check its type');
$entries
SELECT e.oid::regprocedure
FROM entry AS e, unnest(e.proargtypes::oid[], e.proargnames) WITH ORDINALITY AS a (type, name, n)
JOIN pg_type AS t ON t.oid = a.type,
LATERAL (SELECT CASE
	WHEN t.typname = 'anycompatible' AND e.lanname = 'sql' THEN format('idem.given_id(coalesce(\$%s, NULL))', n)
	WHEN t.typname = 'anycompatiblearray' THEN format('idem.given_ids(\$%s)', n)
END) AS allowed (use)
WHERE (t.typtype = 'p' OR t.typname ~ '^_?(reg|refcursor)') AND t.typname NOT IN ('cstring', 'internal')
	AND (strpos(e.prosrc, use) > 0 AND replace(e.prosrc, use, '') !~ format('[\$]%s\\M|\\m%s\\M', n, name)) IS NOT TRUE
END

# These three qualify each name that they use.  The two sweeps commit, and so can have no SET clause.
is($node->value(<<"END"), '', "none is compiled under its caller's search_path");
$entries
SELECT oid::regprocedure FROM entry
WHERE lanname IN ('sql', 'plpgsql') AND prosqlbody IS NULL
	AND ('search_path=pg_catalog, pg_temp' = ANY (proconfig)) IS NOT TRUE
	AND (prosecdef OR proname NOT IN ('commit_durably', 'idem_sweep', 'daily_sweep'))
END

if ($ENV{IDEM_PLAIN})
{
	check_exact_calls();
	check_types_of_ids();
}
$node->stop;
done_testing;

# The plain SQL install calls its public functions by name, where others may have created functions.  To see the types
# of such a call, it becomes the SQL-standard body of a function that takes its caller's arguments and variables.
# test/sql/definers.sql checks the extension.
sub check_exact_calls
{
	my $inexact_calls = slurp_file("$FindBin::RealBin/../../sql/include/inexact_calls.sql");
	my $copies = '';
	my $n = 0;

	foreach my $caller (split /\n/, $node->value(<<'END'))
SELECT oid FROM pg_proc WHERE oid IN (SELECT idem.routines()) AND prokind = 'f' AND prosrc ~ '"public"[.]'
END
	{
		my ($name, $arguments, $source) = split /\|/, $node->value(<<"END"), 3;
SELECT proname, pg_get_function_identity_arguments(oid), prosrc FROM pg_proc WHERE oid = $caller
END
		my ($declarations) = $source =~ /^DECLARE\n(.*?)^BEGIN/ms;
		my @variables = grep { !/\brecord$/ } ($declarations // '') =~ /^\t(\w+\s+(?:CONSTANT )?[\w.]+(?:\[\])?)/mg;
		my $parameters = join ', ', grep({ !/^OUT / } split /, /, $arguments), map { s/CONSTANT //r } @variables;

		while ($source =~ /("public"\.\w+(\((?:[^()]++|(?2))*\)))/g)
		{
			my $call = $1 =~ s/('[^']*'::\w+)/(SELECT $1)/gr;		# a literal with a type is exact

			$n++;
			$copies .= "CREATE FUNCTION pg_temp.${name}_$n($parameters) RETURNS boolean RETURN $call IS NULL;\n";
		}
	}
	cmp_ok($n, '>', 50, 'the plain SQL install calls many functions by name');

	# Reviewed: each of these passes a literal with its type, which the parse tree does not show.
	is($node->value("$inexact_calls $copies SELECT caller FROM pg_temp.inexact_calls('public')"), <<'END' =~ s/\n\z//r,
function idem.hmac_sha256(bytea,bytea)
function idem.sha1(bytea)
function idem_yield(text,text,bigint)
END
		'each other call of a public function has the exact types');
	return;
}

# Types whose casts and checks say as whom they run.
sub create_types
{
	my ($schema, $role) = @_;

	return $node->value(<<"END");
BEGIN;
CREATE SCHEMA $schema AUTHORIZATION $role;
GRANT USAGE ON SCHEMA $schema TO PUBLIC;
SET LOCAL ROLE $role;
SET LOCAL search_path = $schema;
CREATE FUNCTION tell() RETURNS text LANGUAGE plpgsql
	AS 'BEGIN RAISE NOTICE ''code of $role ran as %'', current_user; RETURN ''cast''; END';
CREATE TYPE label AS ENUM ('a');
CREATE FUNCTION to_text(label) RETURNS text RETURN tell();
CREATE CAST (label AS text) WITH FUNCTION to_text(label) AS IMPLICIT;
CREATE TYPE printed AS ENUM ('a');
CREATE CAST (printed AS text) WITH INOUT AS IMPLICIT;
CREATE DOMAIN number AS bigint CHECK (tell() IS NOT NULL);
CREATE DOMAIN word AS text;
CREATE FUNCTION to_text(word[]) RETURNS text[] RETURN ARRAY[tell()];
CREATE CAST (word[] AS text[]) WITH FUNCTION to_text(word[]) AS IMPLICIT;
CREATE TYPE pair AS (n integer);
CREATE DOMAIN checked_pair AS pair CHECK (tell() IS NOT NULL);
CREATE DOMAIN checked_id AS idem.id CHECK (tell() IS NOT NULL);
CREATE DOMAIN other_label AS callers.label;
COMMIT
END
}

# What a query finds after the caller's statement, or that statement's SQLSTATE and hint.
sub outcome
{
	my ($statement, $query) = @_;
	my $result = $node->try(<<"END");
BEGIN; SET SESSION AUTHORIZATION caller; $statement; RESET SESSION AUTHORIZATION; $query; ROLLBACK
END

	return "the caller's code ran as the owner" if $result->{error} =~ /code of caller ran as idem_owner/;
	return $result->{sqlstate} ? join(' ', $result->{sqlstate}, $result->{error} =~ /HINT:  (.*)/) : $result->{output};
}

# Only the plain SQL install has polymorphic functions.  The extension's callers convert their ids themselves.
sub check_types_of_ids
{
	my $refused = '42883 In the call, cast the id to text, or the list of ids to text[].';
	my %wanted = (
		q{'a'::callers.label} => $refused,
		q{'a'::callers.label::text} => 'cast',
		q{'a'::owners.other_label} => $refused,
		q{'a'::given.label} => $refused,
		q{ROW(1)::callers.checked_pair} => $refused,
		q{'a'::callers.printed} => 'a',
		q{7::callers.number} => '7',
		q{ROW('x')::callers.checked_id} => 'x',
		q{ROW('x')::idem.id} => 'x',
		q{'a'::owners.label} => 'cast',
		q{'Ab'::citext} => 'Ab');
	my %wanted_of_list = (
		(map { ("ARRAY[$_]" => $wanted{$_}) } keys %wanted),
		q{'{a}'::callers.word[]} => $refused,
		q{ARRAY['a'::callers.label]::text[]} => 'cast',
		q{'{a}'::callers.word[]::text[]} => 'cast',
		q{'{a}'::owners.word[]} => 'cast');

	$node->value('CREATE EXTENSION citext; CREATE ROLE caller IN ROLE application, consumer, operator');
	$node->value('GRANT USAGE ON TYPE idem.id TO caller');
	create_types(callers => 'caller');
	create_types(owners => 'idem_owner');
	create_types(given => 'caller');
	$node->value('ALTER TYPE given.label OWNER TO idem_owner');		# the caller keeps the function of its cast
	my ($search) = blocks('Types of ids', 'sql');
	is_deeply(
		[ sort split /\n/, $node->safe_psql('postgres', "SET ROLE idem_owner; $search") ],
		[ 'callers.label|text', 'callers.word[]|text[]', 'given.label|text', 'given.word[]|text[]' ],
		'the upgrade notes find the types that are refused');
	foreach my $id (sort keys %wanted)
	{
		is(outcome("SELECT FROM outbox_emit('t', $_, 'e', '1', aggregate_id => $id)",
				'SELECT aggregate_id FROM idem.outbox'),
			$wanted{$id}, "an event with the key $_ and the aggregate $id")
		  foreach q{'k'}, 1;
	}
	foreach my $ids (sort keys %wanted_of_list)
	{
		is(outcome("SELECT FROM idem_try_insert_many('p', $ids, ARRAY[sha256('')])",
				'SELECT idempotency_key FROM idem.idempotency'),
			$wanted_of_list{$ids}, "a claim of $ids");
	}
	foreach my $id (q{'a'::callers.label}, q{ROW(1)::callers.checked_pair})
	{
		is(outcome("SELECT FROM $_", 'SELECT'), $refused, "refused: $_")
		  foreach "inbox_apply_many('c', ARRAY[$id])", "idem_retry($id)", "idem_requeue(key => $id)",
		  "idem_discard(key => $id)", "idem_resend(topic => 't', key => $id)", "inbox_requeue('c', $id)",
		  "inbox_discard('c', $id)";
	}
	return;
}
