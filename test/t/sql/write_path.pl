# The extension writes its own rows without a statement or their CHECK, and searches a stored key once.  What a
# superuser has added to the outbox still takes effect.
#
# forms: extension

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::Cluster;

my $node = Idem::Cluster->start_new('main', conf => "track_functions = all\n");
my $key = '8e03978e-40d5-43dd-bc93-6894a57f9324';
my $emit = q{SELECT FROM outbox_emit('t', 'k', 'placed', '1', '{"h": "v"}', aggregate_type => 'a', aggregate_id => 'i');};

# What statements print last, or the SQLSTATE of their error.  They have a session of their own, and are rolled back.
sub outcome
{
	my ($sql) = @_;
	my $result = $node->try("BEGIN; $sql; ROLLBACK");

	return $result->{sqlstate} || (split /\n/, $result->{output})[-1];
}

my $order = qq{SELECT status FROM idem_try_insert('p', '$key', sha256('')) AS claim,
	LATERAL (SELECT (idem_complete('p', '$key', claim.attempt, 201, '{}'::jsonb)).status AS stored) AS done WHERE stored = 201;};
my $checks = q{SELECT count(*) FROM pg_stat_xact_user_functions WHERE funcname IN ('record_valid', 'outbox_valid')};
my $searches = q{SELECT pg_stat_get_xact_numscans('idem.idempotency_pkey'::regclass)};

is(outcome("$order $emit $checks"), 0, 'an order runs no CHECK');
is(outcome("INSERT INTO idem.outbox (topic) VALUES ('t'); $checks"), 1, 'an INSERT does');
is(outcome("$order $searches"), 4, 'an order searches in both spellings, again under the lock, and once to complete');
$node->value($order);
is(outcome("SELECT FROM idem_try_insert('p', '$key', sha256('')); $searches"), 1, 'a replay searches once');

# 0.1.0 stored a UUID as it was given.
$node->value(q{UPDATE idem.idempotency SET idempotency_key = upper(idempotency_key)});
my $unfinished = q{UPDATE idem.idempotency SET state = 'IN_PROGRESS', completed_at = NULL, lease_expires_at = now(),
	yielded = true;};
my $records = q{SELECT string_agg(idempotency_key || ' ' || state, ', ') FROM idem.idempotency};
is(outcome("SELECT outcome FROM idem_try_insert('p', '$key', sha256(''))"), 'REPLAY', 'a record in capitals is replayed');
is(outcome("SELECT outcome FROM idem_lookup('p', '$key')"), 'REPLAY', 'is looked up');
is(outcome("SELECT idempotency_key, outcome FROM idem_try_insert_many('p', ARRAY['$key'], ARRAY[sha256('')])"),
	uc "$key|REPLAY", 'is found in a list');
like($node->try("SELECT idem_confirm('p', '$key', 0)")->{error}, qr/attempt 0 does not own/, 'is found by idem_confirm');
is(outcome("$unfinished $order $records"), uc "$key COMPLETED", 'and is taken over and completed');

my $row = q{SELECT to_jsonb(o) - '{seq,event_id,created_at}'::text[], created_at > now() FROM idem.outbox AS o};
my $leaf = $node->value(q{SELECT 'idem.outbox_' || to_char(idem.outbox_slot(), 'FM00')});
my $retype = q{CREATE FUNCTION retype() RETURNS trigger LANGUAGE plpgsql AS $$
	BEGIN NEW.event_type := 'changed'; RETURN NEW; END $$;};
my $note = q{CREATE TABLE noted (what text); CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
	BEGIN INSERT INTO public.noted VALUES (TG_LEVEL); RETURN NULL; END $$;};

# What an event comes to after a change to the outbox.
sub after
{
	my ($change, $query) = @_;

	return outcome("SET session_replication_role = replica; $change; RESET session_replication_role; $emit $query");
}

like(outcome("$emit $row"), qr/"topic": "t".*"partition_key": "k"/, 'the event is written');
is(outcome("$emit $row"), after('ALTER TABLE idem.outbox ADD CHECK (true)', $row), 'an INSERT writes the same row');
is(outcome("SET TRANSACTION READ ONLY; $emit SELECT 1"), '25006', 'a read-only transaction writes no event');

my @changes = (
	[ "$retype CREATE TRIGGER t BEFORE INSERT ON idem.outbox FOR EACH ROW EXECUTE FUNCTION retype()", 'SELECT event_type FROM idem.outbox', 'changed' ],
	[ "$note CREATE TRIGGER t AFTER INSERT ON $leaf FOR EACH ROW EXECUTE FUNCTION note()", 'TABLE noted', 'ROW' ],
	[ "$note CREATE TRIGGER t AFTER INSERT ON idem.outbox EXECUTE FUNCTION note()", 'TABLE noted', 'STATEMENT' ],
	[ "$note CREATE RULE r AS ON INSERT TO idem.outbox DO ALSO INSERT INTO noted VALUES (NEW.topic)", 'TABLE noted', 't' ],
	[ "ALTER TABLE idem.outbox ADD COLUMN tenant text; ALTER TABLE idem.outbox ALTER COLUMN tenant SET DEFAULT 'ours'",
		'SELECT tenant FROM idem.outbox', 'ours' ],
	[ "ALTER TABLE idem.outbox ALTER last_error SET DEFAULT 'none'", 'SELECT last_error FROM idem.outbox', 'none' ],
	[ "ALTER TABLE idem.outbox ALTER created_at SET DEFAULT 'epoch'", "SELECT created_at = 'epoch' FROM idem.outbox", 't' ],
	[ 'ALTER TABLE idem.outbox ALTER slot SET DEFAULT 7', 'SELECT tableoid::regclass FROM idem.outbox', 'idem.outbox_07' ],
	[ 'ALTER TABLE idem.outbox ALTER slot SET DEFAULT 64', 'SELECT 1', '23514' ],
	[ "ALTER TABLE $leaf ADD CHECK (topic <> 't')", 'SELECT 1', '23514' ],
	[ 'ALTER TABLE idem.outbox ALTER payload_bytes SET NOT NULL', 'SELECT 1', '23502' ],
	[ 'CREATE UNIQUE INDEX ON idem.outbox (topic, slot)', "$emit SELECT 1", '23505' ],
	[ 'CREATE TABLE topics (name text PRIMARY KEY); ALTER TABLE idem.outbox ADD FOREIGN KEY (topic) REFERENCES topics', 'SELECT 1', '23503' ],
	[ "ALTER TABLE idem.outbox DROP CONSTRAINT outbox_valid, ADD CONSTRAINT outbox_valid CHECK (topic <> 't')", 'SELECT 1', '23514' ],
	[ "ALTER TABLE idem.outbox DETACH PARTITION $leaf", 'SELECT 1', '23514' ],
	[ 'ALTER TABLE idem.outbox ALTER slot SET DEFAULT 7; ALTER TABLE idem.outbox DETACH PARTITION idem.outbox_03; '
		  . 'CREATE TABLE rest PARTITION OF idem.outbox DEFAULT', 'SELECT tableoid::regclass FROM idem.outbox', 'idem.outbox_07' ]);
foreach my $case (@changes)
{
	my ($change, $query, $expected) = @$case;

	is(after($change, $query), $expected, $change =~ s/.*; //sr);
}

$node->stop;
done_testing;
