# The shortcuts of the plain SQL install change nothing but the cost.  020_model.pl holds the fast paths to the rules;
# this file has what the model leaves out: stored settings, spellings, locks and the writer's search_path.
#
# forms: plain

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::Cluster;

my $node = Idem::Cluster->start_new('main', plain => 1, conf => "fsync = off\ntrack_functions = pl\n");
my $session = $node->session;
my $uuid = '8e03978e-40d5-43dd-bc93-6894a57f9324';
my $hash = "sha256('')";
my $locks = q{SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()};

# The clock stands still on the eve of summer time, so that rows can be compared, and a day differs from 24 hours.
$session->query(<<'END');
SET timezone = 'Europe/Berlin';
CREATE OR REPLACE FUNCTION idem.clock() RETURNS timestamptz LANGUAGE SQL RETURN timestamptz '2027-03-27 12:00+00'
END

# What a claim, its completion and a replay answer, write and lock, and which of some functions they call.
sub order
{
	my ($key, $options) = @_;
	my $claim = "SELECT to_jsonb(c) - '{attempt,resource_id}'::text[] FROM idem_try_insert('c1', '$key', $hash$options) AS c";
	my $row = q{SELECT to_jsonb(r) - '{attempt,resource_id,claim_xid,call_xid}'::text[] FROM idem.idempotency AS r};
	my $complete = qq{SELECT idem_complete('c1', '$key', (SELECT attempt FROM idem.idempotency), 201, '{"a": 1}'::jsonb)};
	my @statements = ($claim, $row, $locks, $options =~ /call_timeout/ ? () : ($complete, $row, $locks, $claim));

	$session->query('SELECT pg_stat_force_next_flush()');
	$session->query('BEGIN');
	my @seen = map { $session->query($_) } @statements;
	my $called = $session->query(<<~'END');
		SELECT string_agg(funcname, ' ' ORDER BY funcname) FROM pg_stat_xact_user_functions
		WHERE funcname IN ('fast_start', 'record_claim', 'owner_complete') AND calls > 0
		END
	$session->query('ROLLBACK');
	return (\@seen, $called);
}

is((order($uuid, q{}))[1], 'fast_start', 'an order with ordinary ids takes the fast paths');
is((order(uc $uuid, q{}))[1], 'owner_complete record_claim', 'the same key in capitals takes the general ones');

foreach my $settings (
	'{}',
	'{source,/shop}',
	'{lease,1d,record_retention,7d,response_retention,2d}',
	'{lease,1.000001ms,record_retention,90.5 min,response_retention,3660d}',
	'{record_retention,-1,response_retention,-1,max_response_bytes,8B}',
	'{max_response_bytes,7,call_margin,1h}')
{
	$session->query("DELETE FROM idem.settings; INSERT INTO idem.settings SELECT * FROM jsonb_each_text(jsonb_object('$settings'))");
	is( $session->query('SELECT l.lease, l.record_retention, l.response_retention, l.max_response_bytes FROM idem.read_limits() AS l'),
		$session->query(<<~'END'), "$settings: settings that are read together have their values");
		SELECT idem.duration('lease'), idem.duration('record_retention'), idem.duration('response_retention'),
			pg_size_bytes(idem.setting('max_response_bytes'))
		END
	foreach my $options (q{}, q{, 'order'}, q{, lease => '2 d', context => '1', retention => '1 d'},
		q{, call_timeout => '1 min'}, q{, call_timeout => '1 min', dedup_window => '1 d'})
	{
		is_deeply((order($uuid, $options))[0], (order(uc $uuid, $options))[0], "$settings$options: both paths do the same");
	}
}

$session->query(q{SET idem.lease = '5min'});
is_deeply((order($uuid, q{}))[0], (order(uc $uuid, q{}))[0], 'both paths honour SET idem.lease');
$session->query('RESET idem.lease; DELETE FROM idem.settings');

# 0.1.0 stored a UUID as it was given.
$session->query(<<"END");
SELECT idem_complete('c1', '$uuid', attempt, 201, 'old'::text) FROM idem_try_insert('c1', '$uuid', $hash);
UPDATE idem.idempotency SET idempotency_key = upper(idempotency_key);
END
$session->query('BEGIN');
is($session->query("SELECT outcome FROM idem_try_insert('c1', '$uuid', $hash)"), 'REPLAY', 'a UUID in capitals is found');
is($session->query($locks), 0, 'and its replay takes no lock');
$session->query('ROLLBACK');

# Each of these ids, also with one character more or one replaced.  A blank before a key has idem_key check it in full.
is($session->query(<<"END"), 't|', 'an ordinary id passes every check, and has no other spelling');
SELECT count(*) > 1000, string_agg(id, ' ') FILTER (
	WHERE idem.is_odd(id) OR idem.check_name(id, 'id') <> id OR idem_key(' ' || id) <> id)
FROM unnest(ARRAY['null', 'undefined', 'None', 'nil', 'NaN', '<nil>', '(null)', '[object Object]', '[object Promise]',
		'00000000-0000-0000-0000-000000000000', '$uuid', upper('$uuid'), '"k1"', 'k,1', 'cus_Ab', repeat('k', 255)]) AS sample,
	generate_series(1, 160) AS code, generate_series(1, least(length(sample) + 1, 37)) AS place, generate_series(0, 1) AS replaced,
	overlay(sample PLACING chr(code) FROM place FOR replaced) AS id
WHERE idem.is_ordinary(id)
END

# The plain install cannot refuse a user's trigger.  If one drops a write, no path may answer as if it had written.
my $drop_writes = <<'END';
CREATE FUNCTION drop_write() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER drop_write BEFORE INSERT OR UPDATE ON idem.idempotency FOR EACH ROW EXECUTE FUNCTION drop_write();
END
foreach my $key ($uuid, uc $uuid)
{
	my $claim = "SELECT attempt FROM idem_try_insert('c2', '$key', $hash) \\gset\n";

	foreach my $call (
		"idem_try_insert('c3', '$key', $hash)",
		"idem_yield('c2', '$key', :attempt)",
		"idem_complete('c2', '$key', :attempt, 201, '{}'::jsonb)")
	{
		my (undef, undef, $error) = $node->psql('postgres', "BEGIN; $claim $drop_writes SELECT $call; ROLLBACK");

		like($error, qr/ERROR:  cannot write a record/, "$call fails if its write is dropped");
	}
}

# The CHECK of a record and the triggers at COMMIT run with the search_path of the writer.  Here that begins with a
# schema that shadows the functions, operators and types of pg_catalog that they could use.
$session->query(<<'SQL');
CREATE SCHEMA shadow;
CREATE DOMAIN shadow.int4range AS boolean;
CREATE DOMAIN shadow.text AS boolean;
DO $do$
DECLARE
	types	CONSTANT oid[] := '{text,bytea,boolean,integer,timestamptz,anyelement,anyrange}'::regtype[];
	it		record;
BEGIN
	FOR it IN
		SELECT proname, oidvectortypes(proargtypes) AS arguments, prorettype::regtype AS result
		FROM pg_proc
		WHERE pronamespace = 'pg_catalog'::regnamespace AND prokind = 'f' AND proargtypes::oid[] <@ types AND prorettype = ANY (types)
	LOOP
		EXECUTE format($$CREATE FUNCTION shadow.%I(%s) RETURNS %s LANGUAGE plpgsql AS 'BEGIN RAISE SQLSTATE ''XX666''; END'$$,
			it.proname, it.arguments, it.result);
	END LOOP;
	FOR it IN
		SELECT oprname, oprleft::regtype, oprright::regtype, proname
		FROM pg_operator JOIN pg_proc ON pg_proc.oid = oprcode
		WHERE ARRAY[oprleft, oprright, oprresult] <@ types
	LOOP
		EXECUTE format('CREATE OPERATOR shadow.%s (FUNCTION = shadow.%I, LEFTARG = %s, RIGHTARG = %s)',
			it.oprname, it.proname, it.oprleft, it.oprright);
	END LOOP;
END
$do$;
CREATE ROLE writer;
SELECT idem.grant_rights('application', 'writer');
GRANT USAGE ON SCHEMA shadow TO writer;
GRANT UPDATE ON idem.idempotency TO writer;
GRANT EXECUTE ON FUNCTION idem.record_valid TO writer
SQL
my $shadowed = 'SET ROLE writer; SET search_path = shadow, pg_catalog;';

foreach my $expression (q{current_setting('timezone')}, q{length('a'::bytea)}, q{current_user::pg_catalog.text = 'a'}, q{1 <@ '[1,2]'::pg_catalog.int4range})
{
	is($node->try("$shadowed SELECT $expression")->{sqlstate}, 'XX666', "control: $expression is shadowed");
}
foreach my $change (
	[ q{state = 'COMPLETED', verdict = 'completed'}, 'valid' ],
	[ q{request_hash = 'short'}, '23514' ],
	[ q{state = 'IN_PROGRESS', verdict = NULL, completed_at = NULL}, 'valid' ],
	[ q{state = 'UNKNOWN', unknown_at = '2027-01-01', expires_at = NULL}, 'valid' ])
{
	my ($columns, $wanted) = @$change;

	is($node->try("$shadowed UPDATE idem.idempotency SET $columns")->{sqlstate} || 'valid', $wanted, "shadowed: $columns");
}
is($node->value(<<"END"), "t\non", 'shadowed: a writer with few rights still commits durably');
$shadowed
BEGIN;
SET LOCAL synchronous_commit = off;
SELECT run FROM public.idem_try_insert('c1', 'k1', pg_catalog.sha256(''));
SET CONSTRAINTS ALL IMMEDIATE;
SHOW synchronous_commit;
COMMIT
END

$session->quit;
$node->stop;
done_testing();
