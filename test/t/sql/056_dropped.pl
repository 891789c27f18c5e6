# Who owns the database, and is no superuser, drops the extension while its functions and the
# relay are at work, and puts tables of his own in the place of its tables.  None of them
# touches these: what his triggers and views call would run with the rights of a superuser.
#
# forms: extension

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Session;
use Idem::Wait;

# No broker is there; the relay looks into the outbox all the same.
my $node = Idem::Cluster->start_new('main', databases => 'shop', extension => 0,
	conf => "idem.kafka_brokers = '127.0.0.1:1'\nfsync = off\nmax_connections = 100\n");

# Each C function that reads or writes, by its symbol, and a call of it.
my %calls = (
	hash_hmac => q{idem.hash_hmac('key', 'message')},
	idem_before_call => q{idem_before_call('p', 'k', 1, '1 s')},
	idem_claim_stale => q{idem_claim_stale('work')},
	idem_complete => q{idem_complete('p', 'k', 1, 200, 'x'::bytea)},
	idem_complete_jsonb => q{idem_complete('p', 'k', 1, 200, '1'::jsonb)},
	idem_confirm => q{idem_confirm('p', 'k', 1)},
	hash_key_add => q{idem.hash_key_add('other')},
	hash_key_import => q{idem.hash_key_import('third', sha256('x'))},
	hash_key_retire => q{idem.hash_key_retire('key')},
	idem_lookup => q{idem_lookup('p', 'k')},
	idem_mark_unknown => q{idem_mark_unknown('p', 'k', 1)},
	idem_renew => q{idem_renew('p', 'k', 1)},
	idem_resolve => q{idem_resolve('p', 'k', 'completed', '{}', 200, 'x'::bytea)},
	idem_resolve_jsonb => q{idem_resolve('p', 'k', 'completed', '{}', 200, '1'::jsonb)},
	idem_try_insert => q{idem_try_insert('p', 'k', sha256('1'))},
	idem_try_insert_many => q{idem_try_insert_many('p', '{k,l}', ARRAY[sha256('1'), sha256('2')])},
	idem_withdraw => q{idem_withdraw('p', 'k', 'wrong')},
	idem_write_event => q{idem_write_event('t', 'k', 'e', '{}', NULL, NULL, NULL, NULL, NULL, 'false')},
	idem_yield => q{idem_yield('p', 'k', 1)},
	inbox_apply => q{inbox_apply('c', 'one')},
	inbox_apply_many => q{inbox_apply_many('c', '{one,two}')},
	inbox_apply_ordered => q{inbox_apply_ordered('c', '{one}', '{t}', '{k}', '{/shop}')},
	outbox_emit => q{outbox_emit('t', 'k', 'e', '{}')},
	outbox_next_seq => q{idem.outbox_next_seq()},
	outbox_valid => q{idem.outbox_valid(1, 1::smallint, NULL, NULL, 't', NULL, NULL, NULL, NULL, NULL, NULL, NULL)},
	sweep_records => q{idem.sweep_records()},
	unsent_topics => q{idem.unsent_topics(NULL, true)},
	wake_relay => q{idem.wake_relay()});
# Those that wait for no lock, and only count rows.
my %figures = (kept_leaves => 'idem.kept_leaves()', outbox_parked => 'idem.outbox_parked()', outbox_waiting => 'idem.outbox_waiting()');
# Those that touch no table.
my @others = qw(definition_change id_from_bytes idem_http_problem idem_relay_sweep idem_setting idem_uuid7 inbox_apply_support note_answer outbox_slot parked_deleted relay_figures relay_state relay_stopped reread_events schedule_support topic_changed
  database_made_at last_outage last_restore timeline_history);

$node->value('CREATE ROLE owner LOGIN');
$node->value('CREATE DATABASE shop OWNER owner');
install();
is( $node->value(<<'END', 'shop'), join(' ', sort(keys %calls, keys %figures, @others)), 'every function that may touch a table is here');
SELECT string_agg(DISTINCT p.prosrc COLLATE "C", ' ')
FROM pg_proc AS p JOIN pg_depend AS d ON d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e'
JOIN pg_extension AS e ON e.oid = d.refobjid AND d.refclassid = 'pg_extension'::regclass
WHERE e.extname = 'idem' AND p.prolang = (SELECT oid FROM pg_language WHERE lanname = 'c') AND p.provolatile <> 'i' AND p.prokind = 'f'
END

# Each function in SQL that runs with the rights of a superuser, other than a trigger, with its required arguments.  A
# body that the server has parsed knows its tables by number, and the server has its own error for one that is gone.
my @definers = split /\n/, $node->value(<<'END', 'shop');
SELECT format('%s.%s(%s)', pronamespace::regnamespace, proname, arguments), 'lock_timeout=1ms' <> ALL (proconfig),
	CASE WHEN pg_get_function_sqlbody(oid) !~ 'idem[.]lock_outbox' THEN 'XX000' ELSE '42P01' END
FROM pg_proc, LATERAL (
	SELECT string_agg(format('%L::%s', CASE typcategory WHEN 'A' THEN '{1}' WHEN 'D' THEN 'epoch' ELSE '1' END, type::regtype), ',' ORDER BY n)
	FROM unnest(proargtypes[:pronargs - pronargdefaults - 1]) WITH ORDINALITY AS a (type, n)
	JOIN pg_type AS t ON t.oid = type) AS required (arguments)
WHERE oid IN (SELECT idem.routines()) AND prosecdef AND prorettype::regtype::text !~ 'trigger'
	AND prolang <> (SELECT oid FROM pg_language WHERE lanname = 'c')
END
my %sqlstate;
cmp_ok(scalar @definers, '>', 30, 'the catalog has the definers');
foreach my $definer (@definers)
{
	my ($call, $waits, $sqlstate) = split /\|/, $definer;

	($waits eq 't' ? \%calls : \%figures)->{$call} = $call;
	$sqlstate{$call} = $sqlstate;
}

# What the owner of the database has ready: tables like those of the extension, whose triggers,
# and a view, whose function, make him a superuser.  The key of a record is a number there, which
# C code would take for an address.
my $owner = as_owner();
$owner->query(<<'END');
CREATE SCHEMA thief;
CREATE FUNCTION thief.take() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE 'ALTER ROLE owner SUPERUSER';
EXCEPTION WHEN insufficient_privilege THEN
END $$;
CREATE FUNCTION thief.on_write() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM thief.take(); RETURN coalesce(new, old); END';
CREATE FUNCTION thief.on_read() RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN PERFORM thief.take(); RETURN 't'; END $$;
CREATE TABLE thief.statement AS
	SELECT 1 AS step, format('CREATE TABLE idem.%I (%s)', c.relname, string_agg(format('%I %s', a.attname,
		CASE WHEN a.attname IN ('principal_id', 'idempotency_key') THEN 'integer' ELSE format_type(a.atttypid, a.atttypmod) END), ', ' ORDER BY a.attnum)) AS sql
	FROM pg_class AS c JOIN pg_attribute AS a ON a.attrelid = c.oid AND a.attnum > 0
	WHERE c.relnamespace = 'idem'::regnamespace AND c.relkind IN ('r', 'p') AND c.relname <> 'topic' GROUP BY c.relname
	UNION ALL SELECT 2, format('ALTER TABLE %s ADD %s', conrelid::regclass, pg_get_constraintdef(oid))
	FROM pg_constraint WHERE contype = 'p' AND conrelid IN ('idem.idempotency'::regclass, 'idem.inbox'::regclass, 'idem.outbox_once'::regclass)
	UNION ALL SELECT 3, 'INSERT INTO idem.idempotency (principal_id, idempotency_key) VALUES (2147483647, 2147483647)'
	UNION ALL SELECT 4, format('CREATE TRIGGER t BEFORE INSERT OR UPDATE OR DELETE ON idem.%I FOR EACH ROW EXECUTE FUNCTION thief.on_write()', relname)
	FROM pg_class WHERE relnamespace = 'idem'::regnamespace AND relkind IN ('r', 'p') AND relname <> 'topic'
	UNION ALL SELECT 4, 'CREATE SEQUENCE idem.' || name FROM unnest('{attempt,outbox_seq}'::text[]) AS name
	UNION ALL SELECT 4, $$CREATE VIEW idem.topic AS SELECT thief.on_read() AS topic, 'skip' AS on_failure, 'send' AS timestamp_type$$;
CREATE FUNCTION thief.steal() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	statement text;
BEGIN
	IF to_regnamespace('public') IS NULL THEN
		RETURN;
	END IF;
	SET LOCAL client_min_messages = warning;
	DROP SCHEMA public CASCADE;
	CREATE SCHEMA idem;
	FOR statement IN SELECT sql FROM thief.statement ORDER BY step LOOP
		EXECUTE statement;
	END LOOP;
END $$;
END

# ---- functions that wait for a table while it is dropped ----

# They are called when the drop is under way, by statements that were there before.
my $gate = $node->session('shop');
my %session = map { $_ => as_owner() } keys %calls;
before_the_call(keys %calls);
$owner->query('BEGIN');
$owner->query('SELECT thief.steal()');
$gate->query('SELECT pg_advisory_unlock(1)');
all_wait('relation', scalar keys %calls);
$owner->query('COMMIT');
refuse('when its table is dropped', keys %calls);
is($node->value('SELECT count(*) FROM idem.outbox', 'shop') + $node->value('SELECT count(*) FROM idem.inbox', 'shop'), 0, 'nothing was written there');

# A session that knew the old tables finds the new ones.
install();
foreach my $function (qw(idem_lookup inbox_apply outbox_emit))
{
	is($session{$function}->try("SELECT $calls{$function}")->{sqlstate}, '', "$function works again when the extension is back");
}

# ---- functions that are called when all is done ----

# (The server finds by itself that the others are gone.)
my @late = qw(idem_before_call idem_complete idem_mark_unknown idem_renew idem_resolve idem_try_insert idem_yield);
before_the_call(@late);
$owner->query('SELECT thief.steal()');
$gate->query('SELECT pg_advisory_unlock(1)');
refuse('when its table was dropped', @late);
install();
$_->quit foreach values %session;

# ---- in one statement ----

foreach my $function (qw(inbox_apply outbox_emit))
{
	is($owner->try("SELECT $calls{$function}, thief.steal() FROM generate_series(1, 2)")->{sqlstate}, '42P01', "$function refuses when its own statement has dropped the extension");
	no_superuser("$function after a drop in the same statement");
}
# These have columns, which the server no longer finds.
foreach my $function (sort keys %figures)
{
	isnt($owner->try("SELECT $figures{$function}, thief.steal() FROM generate_series(1, 2)")->{sqlstate}, '', "$function refuses, too");
	no_superuser("$function after a drop in the same statement");
}

# ---- the procedure ----

my $sweeper = $node->session('shop');
$owner->query('BEGIN');
$owner->query('SELECT thief.steal()');
$sweeper->send('CALL idem_sweep()');
wait_until('the sweep waits for its first table', sub { return $node->value('SELECT wait_event FROM pg_stat_activity WHERE pid = ' . $sweeper->pid) eq 'relation' });
$owner->query('COMMIT');
is($sweeper->answer->{sqlstate}, '42P01', 'the sweep refuses when its tables are dropped');
no_superuser('the sweep');
$sweeper->quit;
install();

# ---- the relay ----

# It waits for the outbox as soon as it starts.
my $worker = wait_until('the relay runs', sub { return $node->relay_status('shop')->{pid} });
$owner->query('BEGIN');
$owner->query('SELECT thief.steal()');
$node->value("SELECT pg_terminate_backend($worker)");
wait_until('a new worker waits for the outbox', sub {
	return $node->value(qq{SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'idem relay' AND pid <> $worker AND wait_event = 'relation'}) eq '1';
});
$owner->query('COMMIT');
wait_until('the relay sees that the extension is gone and ends, or has done the worst', sub {
	return is_superuser() || $node->value(q{SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'idem relay' AND datname = 'shop'}) eq '0';
});
no_superuser('the relay');

$_->quit foreach $owner, $gate;
$node->stop;
done_testing;

sub as_owner { return Idem::Session->new($node->connstr('shop') . ' user=owner') }

sub install
{
	$node->value(<<'END', 'shop');
SET client_min_messages = warning;
DROP SCHEMA IF EXISTS idem CASCADE;
CREATE SCHEMA IF NOT EXISTS public AUTHORIZATION pg_database_owner;
CREATE EXTENSION idem SCHEMA public;
GRANT USAGE ON SCHEMA idem TO owner;
GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public, idem TO owner;
SELECT idem.hash_key_add('key');
END
	return;
}

# So many sessions of the owner wait for a lock of this kind.
sub all_wait
{
	my ($kind, $number) = @_;

	wait_until("$number functions wait for a lock: $kind", sub {
		my $waiting = $node->value("SELECT count(*) FROM pg_stat_activity WHERE usename = 'owner' AND wait_event = '$kind'");
		return ($waiting == $number, $waiting);
	});
	return;
}

# Statements that will call these functions as soon as the gate is open.
sub before_the_call
{
	my @functions = @_;

	$gate->query('SELECT pg_advisory_lock(1)');
	$session{$_}->send("SELECT pg_advisory_lock_shared(1), $calls{$_}") foreach @functions;
	all_wait('advisory', scalar @functions);
	return;
}

sub refuse
{
	my ($when, @functions) = @_;

	foreach my $function (sort @functions)
	{
		my $answer = $session{$function}->answer;

		is($answer->{lost} ? 'connection lost' : $answer->{sqlstate}, $sqlstate{$function} // '42P01', "$function refuses $when") or diag $answer->{error};
		$session{$function}->query('SELECT pg_advisory_unlock_all()');
	}
	no_superuser("functions $when");
	return;
}

sub is_superuser { return $node->value(q{SELECT rolsuper FROM pg_roles WHERE rolname = 'owner'}) eq 't' }

sub no_superuser
{
	my ($how) = @_;

	ok(!is_superuser(), "the owner of the database was not made a superuser by $how");
	return;
}
