-- make puts this script together from sql/parts/; sql/README.md says how.
\echo Use "CREATE EXTENSION idem" or "ALTER EXTENSION idem UPDATE" to load this file. \quit

-- This script runs with the rights of a superuser, and so do some of the expressions that it
-- stores, such as CHECKs.  They must not find functions or operators of other roles.  So every
-- script of this extension begins with this statement: a name without a schema is looked up in
-- pg_catalog.  Objects of the extension are always written with their schema.
SET LOCAL search_path = pg_catalog, pg_temp;
--
-- Start of every update: notes who may call what.  after.sql uses the table and drops it.
--

-- Unlogged, or a publication of all tables would send its rows to subscribers, which lack the table.
CREATE UNLOGGED TABLE idem.routines_before AS
	SELECT p.oid AS routine, p.proname AS name, p.proowner AS owner, p.proacl AS acl
	FROM pg_proc AS p
	-- extension only
	JOIN pg_depend AS d ON d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e'
	JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND e.extname = 'idem';
	-- end of extension only
	-- plain: WHERE p.oid IN (SELECT idem.routines());
--
-- From 0.11.0 to 0.12.0
--

-- No table changes.
--
-- Idempotency records
--

-- Numbers of attempts.  Each claim that runs gets a new one.  The owner gives it to idem_complete,
-- which refuses it if another attempt owns the record by now (a fencing token).  A sequence never
-- gives a number twice, not even after a rollback.
DO $$ BEGIN IF to_regclass('idem.attempt') IS NULL THEN
	CREATE SEQUENCE idem.attempt AS bigint;
	PERFORM pg_extension_config_dump('idem.attempt', '');
END IF; END $$;
COMMENT ON SEQUENCE idem.attempt IS 'numbers of attempts';

DO $$ BEGIN IF to_regclass('idem.idempotency') IS NULL THEN
	CREATE TABLE idem.idempotency (
		principal_id		text COLLATE "C" NOT NULL,
		idempotency_key		text COLLATE "C" NOT NULL,
		request_hash		bytea NOT NULL,
		operation			text,
		state				text COLLATE "C" NOT NULL,
		attempt				bigint NOT NULL,
		tries				integer NOT NULL DEFAULT 0,
		claim_xid			xid8 NOT NULL,
		call_xid			xid8,
		resource_id			uuid NOT NULL,
		created_at			timestamptz NOT NULL,
		claimed_at			timestamptz NOT NULL,
		lease_expires_at	timestamptz NOT NULL,
		call_started_at		timestamptz,
		call_deadline		timestamptz,
		dedup_until			timestamptz,
		yielded				boolean NOT NULL DEFAULT false,
		context				jsonb,
		retention			interval,
		unknown_at			timestamptz,
		unknown_reason		text,
		external_ref		text,
		verdict				text COLLATE "C",
		response_status		integer,
		response_headers	jsonb,
		response_body		bytea,
		response_size		bigint,
		response_digest		bytea,
		completed_at		timestamptz,
		response_expires_at	timestamptz,
		expires_at			timestamptz,
		sweep_at			timestamptz NOT NULL DEFAULT '-infinity',
		PRIMARY KEY (principal_id, idempotency_key)
	);
	PERFORM pg_extension_config_dump('idem.idempotency', '');

	-- For idem_claim_stale and the view idem.unresolved.  A completed record leaves it with the next vacuum.
	-- It has the hash of the operation, since the name may be too long for an index.  An updated database may still
	-- have it on lease_expires_at alone: see 82_index_update.sql.
	CREATE INDEX idempotency_unsettled ON idem.idempotency ((state = 'UNKNOWN'), hashtext(operation), lease_expires_at)
		WHERE state <> 'COMPLETED';

	-- For idem_sweep.  The claim sets sweep_at to the earliest time at which something of the record can
	-- expire.  So this index need not change when the record is completed.
	CREATE INDEX idempotency_sweep ON idem.idempotency (sweep_at);
END IF; END $$;

-- idem.record_valid(record) -> boolean
--
-- Whether a record is valid: the state is known, the hash has 16 to 64 bytes, a completed record has a
-- response, and the columns of an external call are all set or all NULL.  The table has one CHECK
-- for all of this, because the server parses the expressions of all CHECKs for each statement.
CREATE OR REPLACE FUNCTION idem.record_valid(record idem.idempotency) RETURNS boolean
	AS 'MODULE_PATHNAME', 'record_valid'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem.record_valid(idem.idempotency) IS 'whether the columns of a record fit together';
DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = 'idem.idempotency'::regclass AND conname = 'idempotency_valid') THEN
	ALTER TABLE idem.idempotency ADD CONSTRAINT idempotency_valid CHECK (idem.record_valid(idempotency));
END IF; END $$;

COMMENT ON TABLE idem.idempotency IS 'records: one for each principal and key, with the attempt that owns it, and then the answer';
COMMENT ON COLUMN idem.idempotency.principal_id IS 'whoever the key belongs to: tenant, user or API client, from the credentials';
COMMENT ON COLUMN idem.idempotency.idempotency_key IS 'the client''s Idempotency-Key';
COMMENT ON COLUMN idem.idempotency.request_hash IS 'hash of the request that claimed the key; another hash is a mismatch';
COMMENT ON COLUMN idem.idempotency.operation IS 'name of what was asked for; a claim with another name is a mismatch';
COMMENT ON COLUMN idem.idempotency.state IS 'IN_PROGRESS, UNKNOWN or COMPLETED';
COMMENT ON COLUMN idem.idempotency.attempt IS 'number of the attempt that owns the record';
COMMENT ON COLUMN idem.idempotency.tries IS 'how many earlier attempts ended without an answer';
COMMENT ON COLUMN idem.idempotency.claim_xid IS 'transaction of the claim';
COMMENT ON COLUMN idem.idempotency.call_xid IS 'transaction that marked the call; the same transaction cannot complete the record';
COMMENT ON COLUMN idem.idempotency.resource_id IS 'id for the row that the work creates, the same in every attempt';
COMMENT ON COLUMN idem.idempotency.created_at IS 'time of the first claim';
COMMENT ON COLUMN idem.idempotency.claimed_at IS 'time of the claim of the present attempt';
COMMENT ON COLUMN idem.idempotency.lease_expires_at IS 'end of the lease: before this time, no other attempt can take the record over';
COMMENT ON COLUMN idem.idempotency.call_started_at IS 'when the present attempt marked its call to another service';
COMMENT ON COLUMN idem.idempotency.call_deadline IS 'time by which the present attempt must have sent its call';
COMMENT ON COLUMN idem.idempotency.dedup_until IS 'before this time, the called service recognises a repeat of the first call; NULL: it never does';
COMMENT ON COLUMN idem.idempotency.yielded IS 'whether idem_yield or idem_withdraw ended the lease; such an attempt does not count towards idem.max_tries';
COMMENT ON COLUMN idem.idempotency.retention IS 'how long the key is remembered after the completion; NULL: idem.record_retention';
-- idem_defer also sets these two while a call keeps failing, and the completion leaves them.
COMMENT ON COLUMN idem.idempotency.unknown_at IS 'when the record became UNKNOWN';
COMMENT ON COLUMN idem.idempotency.unknown_reason IS 'why the record is UNKNOWN';
COMMENT ON COLUMN idem.idempotency.external_ref IS 'id of the operation at the called service';
COMMENT ON COLUMN idem.idempotency.verdict IS 'how an operator settled an UNKNOWN record: completed or not_applied';
COMMENT ON COLUMN idem.idempotency.context IS 'what a later attempt needs to continue the work: ids and references, never secrets';
COMMENT ON COLUMN idem.idempotency.response_status IS 'HTTP status of the stored response; while the record is UNKNOWN, of the answer that clients get';
COMMENT ON COLUMN idem.idempotency.response_headers IS 'headers of the stored response: [[name, value], ...]';
COMMENT ON COLUMN idem.idempotency.response_body IS 'body of the stored response; NULL if it was larger than idem.max_response_bytes';
COMMENT ON COLUMN idem.idempotency.response_size IS 'bytes of the response body';
COMMENT ON COLUMN idem.idempotency.response_digest IS 'SHA-256 of a response body that was not kept';
COMMENT ON COLUMN idem.idempotency.completed_at IS 'when the response was stored';
COMMENT ON COLUMN idem.idempotency.response_expires_at IS 'the response is kept until this time';
COMMENT ON COLUMN idem.idempotency.sweep_at IS 'the sweep has nothing to do before this time';
COMMENT ON COLUMN idem.idempotency.expires_at IS 'the key is forgotten at this time; NULL: never';

CREATE OR REPLACE FUNCTION idem.spellings(principal_id text) RETURNS text[]
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN ARRAY[principal_id] || CASE WHEN principal_id ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN ARRAY[lower(principal_id), upper(principal_id)] END;
COMMENT ON FUNCTION idem.spellings(text) IS 'internal: how a principal may be stored';

-- Locks and reads a record; NULL if there is none, or it has expired.  The caller has locked the table by its OID, and has
-- read the key with idem_key.
CREATE OR REPLACE FUNCTION idem.record_for_update(principal_id text, idempotency_key text, OUT stored idem.idempotency)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
	PERFORM idem.require('principal_id', principal_id <> '', 'Give the principal of the record.'),
		idem.require('idempotency_key', idempotency_key <> '', 'Give the key of the record.');
	-- Each spelling by its whole key: for a list, the planner could read all records of the principal.
	SELECT r.* INTO stored
	FROM unnest(idem.spellings(principal_id)) AS p (principal), unnest(idem.spellings(idempotency_key)) AS k (key), LATERAL (
		SELECT * FROM idem.idempotency AS i
		WHERE i.principal_id = p.principal AND i.idempotency_key = k.key OFFSET 0 FOR NO KEY UPDATE) AS r
	WHERE coalesce(r.expires_at > clock_timestamp(), true)
	LIMIT 1;
END
$$;
COMMENT ON FUNCTION idem.record_for_update(text, text) IS 'internal: locks and reads a record';

CREATE OR REPLACE FUNCTION idem.is_waiting(state text, yielded boolean, lease_expires_at timestamptz) RETURNS boolean
	LANGUAGE SQL VOLATILE PARALLEL SAFE
	RETURN state = 'IN_PROGRESS' AND (yielded OR lease_expires_at <= clock_timestamp());
COMMENT ON FUNCTION idem.is_waiting(text, boolean, timestamptz) IS 'internal: whether a record waits for its next attempt';
--
-- What operators do with records
--

-- What operators did, one row for each action.  idem never deletes these rows, and only idem_erase changes them.
DO $$ BEGIN IF to_regclass('idem.resolution') IS NULL THEN
	CREATE TABLE idem.resolution (
		resolution_id	bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
		principal_id	text COLLATE "C",
		idempotency_key	text COLLATE "C",
		attempt			bigint,
		verdict			text NOT NULL,
		evidence		jsonb NOT NULL,
		response_status	integer,
		resolved_by		name NOT NULL,
		resolved_at		timestamptz NOT NULL,
		reason			text,
		taken_until		timestamptz,
		CONSTRAINT resolution_taken CHECK (taken_until > resolved_at)
	);
	CREATE INDEX resolution_record ON idem.resolution (principal_id, idempotency_key);
	PERFORM pg_extension_config_dump('idem.resolution', '');
	PERFORM pg_extension_config_dump('idem.resolution_resolution_id_seq', '');
END IF; END $$;
COMMENT ON TABLE idem.resolution IS 'what operators did with records, events and the relay';
COMMENT ON COLUMN idem.resolution.resolution_id IS 'number of the row';
COMMENT ON COLUMN idem.resolution.principal_id IS 'principal of the record; NULL: the row is about events or the relay';
COMMENT ON COLUMN idem.resolution.idempotency_key IS 'key of the record';
COMMENT ON COLUMN idem.resolution.attempt IS 'attempt whose outcome was not known, or whose answer was withdrawn';
COMMENT ON COLUMN idem.resolution.verdict IS 'records: completed, not_applied, withdrawn, taken or erased; events: requeued, discarded or resent; relay: paused or resumed';
COMMENT ON COLUMN idem.resolution.evidence IS 'records: how the operator knew the verdict; events: their number, and how they were chosen; relay: the topic, if it was only one';
COMMENT ON COLUMN idem.resolution.response_status IS 'HTTP status of the response that was stored or withdrawn';
COMMENT ON COLUMN idem.resolution.resolved_by IS 'role that the operator was logged in as';
COMMENT ON COLUMN idem.resolution.resolved_at IS 'when the operator did it';
COMMENT ON COLUMN idem.resolution.reason IS 'why, in the words of the operator';
COMMENT ON COLUMN idem.resolution.taken_until IS 'for the verdict taken: from this time on, others can reserve the record';

-- idem_resolve(principal_id, idempotency_key, verdict, evidence, status, body,
--	headers) -> idem.idem_http, one row
--
-- For operators: settles an UNKNOWN record.  It becomes COMPLETED with the given response, and the
-- client's next retry gets that.  The work never runs again, and no callback of the service runs.  So write its
-- business rows and events in the same transaction, as the application does.  A package's reconcile does all of that.
--
--	verdict		'completed' (it was done) or 'not_applied' (it was not, and never
--				will be)
--	evidence	how the operator knows that; kept in idem.resolution
--	status, body, headers	as for idem_complete
--
-- A record can be settled once.  The second time is an error, even with the same verdict, and rolls
-- back the whole transaction.  Take the key from a subquery on the attempt that you have checked, so that it is
-- NULL if the call has been sent again since.
--
-- Raises ID001 (there is no record), ID002 (the record is not UNKNOWN, or it is earlier than
-- idem.call_grace after the call's deadline, and the call may still arrive), 22004, 22023, 40001.
CREATE OR REPLACE FUNCTION @extschema@.idem_resolve(
	principal_id idem.id,
	idempotency_key idem.id,
	verdict text,
	evidence jsonb,
	status integer,
	body bytea,
	headers jsonb DEFAULT '[["content-type", "application/json"]]')
	RETURNS idem.idem_http
	AS 'MODULE_PATHNAME', 'idem_resolve'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION @extschema@.idem_resolve(idem.id, idem.id, text, jsonb, integer, bytea, jsonb)
	IS 'settles an UNKNOWN record with a verdict and a response';

CREATE OR REPLACE FUNCTION @extschema@.idem_resolve(
	principal_id idem.id,
	idempotency_key idem.id,
	verdict text,
	evidence jsonb,
	status integer,
	body text,
	headers jsonb DEFAULT '[["content-type", "application/json"]]')
	RETURNS idem.idem_http
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN @extschema@.idem_resolve(principal_id, idempotency_key, verdict, evidence, status, convert_to(body, 'UTF8'), headers);
COMMENT ON FUNCTION @extschema@.idem_resolve(idem.id, idem.id, text, jsonb, integer, text, jsonb)
	IS 'settles an UNKNOWN record with a verdict and a response';

CREATE OR REPLACE FUNCTION @extschema@.idem_resolve(
	principal_id idem.id,
	idempotency_key idem.id,
	verdict text,
	evidence jsonb,
	status integer,
	body jsonb,
	headers jsonb DEFAULT '[["content-type", "application/json"]]')
	RETURNS idem.idem_http
	AS 'MODULE_PATHNAME', 'idem_resolve_jsonb'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION @extschema@.idem_resolve(idem.id, idem.id, text, jsonb, integer, jsonb, jsonb)
	IS 'settles an UNKNOWN record with a verdict and a response';

-- idem_withdraw(principal_id, idempotency_key, reason, evidence) -> text, the state of the record
--
-- For operators: deletes a response that was stored by mistake, such as a 500.  The client's next
-- retry runs the work again, with the same resource_id.  The returned state is IN_PROGRESS.  It is
-- UNKNOWN if a call was marked that can't be repeated: then settle the record with idem_resolve, and correct its rows and events with it.
-- Business rows and events of the attempt stay as they are.
--
-- It also undoes an idem_cancel that returned COMPLETED.  That call is due at its earlier time, and does not expire.
--
-- Evidence holds for one attempt.  Take the key from a subquery on the attempt that you have checked, so that it is
-- NULL after a later one.
--
-- Evidence starts a new dedup_window under the same call key.  If the provider remembers a refusal under that key,
-- wait until it has forgotten it.  Otherwise one attempt can store the old refusal while an overlapping one is charged.
--
--	reason		why; kept in idem.resolution
--	evidence	how the operator knows that the call did nothing.  Then the work runs again, even if
--				the call can't be repeated.  NULL: the operator does not know
--
-- The commit waits until this is on disk, even if synchronous_commit is off.
--
-- Raises ID001 (there is no record), ID002 (the record has no response, or idem_resolve stored it, or
-- it is earlier than idem.call_grace after the call's deadline), 22004, 22023, 40001.
CREATE OR REPLACE FUNCTION @extschema@.idem_withdraw(
	principal_id idem.id,
	idempotency_key idem.id,
	reason text,
	evidence jsonb DEFAULT NULL)
	RETURNS text
	AS 'MODULE_PATHNAME', 'idem_withdraw'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION @extschema@.idem_withdraw(idem.id, idem.id, text, jsonb) IS 'deletes a response that was stored by mistake, so that the work can run again';

-- Records that somebody has to look at: UNKNOWN ones, and those in progress whose lease is over.
CREATE OR REPLACE VIEW idem.unresolved AS
	SELECT r.principal_id, r.idempotency_key, r.operation, r.state, r.resource_id, r.attempt, r.tries,
		CASE r.state WHEN 'UNKNOWN' THEN r.unknown_at ELSE r.lease_expires_at END AS since,
		clock_timestamp() - CASE r.state WHEN 'UNKNOWN' THEN r.unknown_at ELSE r.lease_expires_at END AS age,
		r.call_started_at, r.call_deadline, r.dedup_until,
		CASE r.state WHEN 'UNKNOWN' THEN r.unknown_reason END AS unknown_reason, r.external_ref, r.context,
		taken.resolved_by AS taken_by, taken.taken_until
	FROM idem.idempotency AS r
	LEFT JOIN LATERAL (
		SELECT t.resolved_by, t.taken_until FROM idem.resolution AS t
		WHERE t.principal_id = r.principal_id AND t.idempotency_key = r.idempotency_key
			AND t.attempt = r.attempt AND t.taken_until > clock_timestamp()
		LIMIT 1) AS taken ON true
	WHERE r.state = 'UNKNOWN' OR (r.state = 'IN_PROGRESS' AND r.lease_expires_at <= clock_timestamp())
	ORDER BY since;
COMMENT ON VIEW idem.unresolved IS 'records that are UNKNOWN, or whose lease is over, oldest first';
COMMENT ON COLUMN idem.unresolved.principal_id IS 'whoever the key belongs to';
COMMENT ON COLUMN idem.unresolved.idempotency_key IS 'the client''s key';
COMMENT ON COLUMN idem.unresolved.operation IS 'name of the operation';
COMMENT ON COLUMN idem.unresolved.state IS 'UNKNOWN, or IN_PROGRESS with a lease that is over';
COMMENT ON COLUMN idem.unresolved.resource_id IS 'id of the row that the work creates';
COMMENT ON COLUMN idem.unresolved.attempt IS 'number of the last attempt';
COMMENT ON COLUMN idem.unresolved.tries IS 'how many attempts ended without an answer';
COMMENT ON COLUMN idem.unresolved.since IS 'when the record became UNKNOWN, or when its lease ended';
COMMENT ON COLUMN idem.unresolved.age IS 'time since then';
COMMENT ON COLUMN idem.unresolved.call_started_at IS 'when the call to another service was marked';
COMMENT ON COLUMN idem.unresolved.call_deadline IS 'time by which the call had to be sent';
COMMENT ON COLUMN idem.unresolved.dedup_until IS 'before this time, the called service recognises a repeat of the first call';
COMMENT ON COLUMN idem.unresolved.unknown_reason IS 'why the record is UNKNOWN';
COMMENT ON COLUMN idem.unresolved.external_ref IS 'id of the operation at the called service';
COMMENT ON COLUMN idem.unresolved.context IS 'what a later attempt needs to continue the work';
COMMENT ON COLUMN idem.unresolved.taken_by IS 'role that has reserved the record with idem_take_unresolved; NULL: none';
COMMENT ON COLUMN idem.unresolved.taken_until IS 'from this time on, others can reserve the record';

-- idem_take_unresolved(max_rows, lease) -> one row per record
--
-- For operators: reserves UNKNOWN records for the caller to settle, the oldest first.  Until the lease
-- is over, other callers get other records.  So several people can work at the same time, and no
-- transaction has to stay open.  Everybody can still settle every record: taken_by in
-- idem.unresolved says who works on it.
--
--	max_rows	how many at most; NULL: 1
--	lease		for how long they are reserved, > 0; NULL: 15 minutes
--
-- Waits until other transactions that have called it end.  Raises 2201W (max_rows is negative), 23514
-- (lease is not above 0), 40001, 55P03.
CREATE OR REPLACE FUNCTION @extschema@.idem_take_unresolved(
	max_rows integer DEFAULT 1,
	lease interval DEFAULT '15 min')
	RETURNS TABLE (principal_id text, idempotency_key text, operation text, resource_id uuid, since timestamptz,
		call_started_at timestamptz, unknown_reason text, external_ref text, context jsonb)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET jit = off
BEGIN ATOMIC
	-- Two callers must not take the same record: the second one waits here for the first.  The UPDATE changes
	-- nothing, but it is an error if the second one is REPEATABLE READ and can't see what the first has taken.
	UPDATE idem.installation SET database = database WHERE true;
	WITH next AS (
		SELECT u.* FROM idem.unresolved AS u
		WHERE u.state = 'UNKNOWN' AND u.taken_by IS NULL
		ORDER BY u.since LIMIT coalesce(max_rows, 1)
	), taken AS (
		INSERT INTO idem.resolution (principal_id, idempotency_key, attempt, verdict, evidence, resolved_by, resolved_at, taken_until)
		SELECT n.principal_id, n.idempotency_key, n.attempt, 'taken', '{}', session_user, statement_timestamp(),
			statement_timestamp() + coalesce(lease, '15 min')
		FROM next AS n
	)
	SELECT n.principal_id, n.idempotency_key, n.operation, n.resource_id, n.since,
		n.call_started_at, n.unknown_reason, n.external_ref, n.context
	FROM next AS n ORDER BY n.since;
END;
COMMENT ON FUNCTION @extschema@.idem_take_unresolved(integer, interval) IS 'reserves UNKNOWN records for an operator, who then settles them';
--
-- External calls: their key, and those whose outcome is not known
--
-- SELECT FROM idem.idempotency LIMIT 0 is a guard: a SQL-standard body locks that table by its OID, or fails if it is
-- gone.  The owner of the database then can't drop idem in order to replace objects that PL/pgSQL looks up by name.
--

-- idem_call_key(namespace, principal_id, idempotency_key, request_hash) -> uuid
--
-- An idempotency key for the called service that is the same for every retry of a request, also after a claim was
-- lost.  Store it as call_key in the claim's context, and use the stored one.  It is the version 5 UUID of the four
-- values, read as a claim reads them, with the hash in hexadecimal and line feeds between them.
--
--	namespace	names the service and its environment, such as payments/production
--
-- Raises 22004, 22023.
CREATE OR REPLACE FUNCTION @extschema@.idem_call_key(namespace text, principal_id idem.id, idempotency_key idem.id, request_hash bytea)
	RETURNS uuid
	AS 'MODULE_PATHNAME', 'idem_call_key'
	LANGUAGE C IMMUTABLE PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_call_key(text, idem.id, idem.id, bytea) IS 'a key for the called service that survives a lost claim';

-- idem_confirm(principal_id, idempotency_key, attempt) -> void
--
-- Call it between COMMIT and the external call, and make the call only if it succeeds: a COMMIT whose wait for the
-- standby is cancelled succeeds with a mere warning.  Waits until the standbys have the attempt, at most until
-- call_deadline.  Writes nothing, but must reach the primary: a standby may lag, and its success proves nothing.
--
-- Raises ID001 (this server has not committed the attempt and its call mark), 57014 (cancelled, or the time is
-- over), 22004, 22023.
--
-- In the plain SQL install and above READ COMMITTED, it also raises 40001 if the record has changed since the
-- snapshot, and 25006 in a read-only transaction.
CREATE OR REPLACE FUNCTION @extschema@.idem_confirm(principal_id idem.id, idempotency_key idem.id, attempt bigint) RETURNS void
	AS 'MODULE_PATHNAME', 'idem_confirm'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION @extschema@.idem_confirm(idem.id, idem.id, bigint) IS 'makes sure that an attempt is committed and on the standby, before its call';

-- idem_list_unknown(operation) -> one row per record, the oldest first
--
-- UNKNOWN records whose call can no longer be on its way (idem.call_grace), and that no operator has reserved.
-- The application asks the called service about each, and gives the answer to idem_complete with this attempt.
-- Writes nothing.  Raises 22004.
CREATE OR REPLACE FUNCTION @extschema@.idem_list_unknown(operation text)
	RETURNS TABLE (principal_id text, idempotency_key text, attempt bigint, resource_id uuid, context jsonb, external_ref text, since timestamptz)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT idem.require('operation', length(operation) >= 0, 'Give the same operation as to idem_try_insert, such as payment.');
	SELECT u.principal_id, u.idempotency_key, u.attempt, u.resource_id, u.context, u.external_ref, u.since
	FROM idem.unresolved AS u
	WHERE u.operation = idem_list_unknown.operation AND u.state = 'UNKNOWN' AND u.taken_by IS NULL
		AND coalesce(u.call_deadline + idem.setting('call_grace')::interval <= clock_timestamp(), true)
	ORDER BY u.since;
END;
COMMENT ON FUNCTION @extschema@.idem_list_unknown(text) IS 'UNKNOWN records that the application may settle by asking the called service';

-- The rest of idem_defer, which has locked idem.idempotency by its OID.
CREATE OR REPLACE FUNCTION idem.defer_call(principal_id text, idempotency_key text, attempt bigint, reason text,
	delay interval, max_delay interval, not_sent boolean)
	RETURNS boolean
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	stored		CONSTANT idem.idempotency := idem.record_for_update(principal_id, idempotency_key);
	now			CONSTANT timestamptz := clock_timestamp();
	-- A call that is repeated by then still ends within the window, with the shortest delay to spare.
	last_chance	CONSTANT timestamptz := stored.dedup_until - (stored.call_deadline - stored.call_started_at) - delay;
	-- To wait for as long as the call has been failing doubles the delay each time.
	grown		CONSTANT interval := least(now - coalesce(stored.unknown_at, now), coalesce(max_delay, delay), last_chance - now);
BEGIN
	-- Without a window, no attempt can follow one that has marked a call.  So the mark is this attempt's own.
	IF not_sent AND stored.dedup_until IS NULL THEN
		UPDATE idem.idempotency AS i SET call_xid = NULL, call_started_at = NULL, call_deadline = NULL
		WHERE i.principal_id = stored.principal_id AND i.idempotency_key = stored.idempotency_key;
	END IF;
	-- If this refuses the attempt, the error restores the mark.
	PERFORM @extschema@.idem_yield(principal_id::idem.id, idempotency_key::idem.id, attempt);
	UPDATE idem.idempotency AS i
	SET lease_expires_at = now + greatest(delay, grown), expires_at = NULL,
		unknown_at = coalesce(stored.unknown_at, CASE WHEN reason IS NOT NULL THEN now END),
		unknown_reason = coalesce(reason, stored.unknown_reason)
	WHERE i.principal_id = stored.principal_id AND i.idempotency_key = stored.idempotency_key;
	RETURN stored.unknown_at IS NOT NULL;
END
$$;
COMMENT ON FUNCTION idem.defer_call(text, text, bigint, text, interval, interval, boolean) IS 'internal: use idem_defer';

-- idem_defer(principal_id, idempotency_key, attempt, reason, delay, max_delay, not_sent) -> boolean
--
-- For recovery: an idem_yield that notes in unknown_reason why the call failed, and in unknown_at since when it has been
-- failing.  The record does not expire before it is completed.  Returns whether the call had failed before.
--
--	reason		for operators; never secrets.  NULL: nothing has failed, as when recovery is stopped before the call
--	delay		until the next attempt, from 0 to 100 years
--	max_delay	the delay doubles with each failure, up to this, but not past the dedup_window; NULL: it does not grow
--	not_sent	true only if the called service has certainly not acted.  Without a dedup_window, that takes the call
--				mark back, so that the call can be made again
--
-- Raises what idem_yield raises, and 22023.
CREATE OR REPLACE FUNCTION @extschema@.idem_defer(
	principal_id idem.id,
	idempotency_key idem.id,
	attempt bigint,
	reason text,
	delay interval,
	max_delay interval DEFAULT NULL,
	not_sent boolean DEFAULT false)
	RETURNS boolean
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.idempotency LIMIT 0;
	SELECT idem.require('delay', delay BETWEEN interval '0' AND interval '100 years', 'Give from 0 to 100 years.');
	SELECT idem.defer_call(principal_id::text, @extschema@.idem_key(idempotency_key::text), attempt, reason, delay, max_delay, not_sent);
END;
COMMENT ON FUNCTION @extschema@.idem_defer(idem.id, idem.id, bigint, text, interval, interval, boolean)
	IS 'puts off a call that has failed, and notes the reason';
--
-- What operators do with calls: cancel one that waits, or make UNKNOWN ones due again
--
-- SELECT FROM idem.idempotency LIMIT 0 is a guard: a SQL-standard body locks that table by its OID, or fails if it is
-- gone.  The owner of the database then can't drop idem in order to replace objects that PL/pgSQL looks up by name.
--

-- The rest of idem_cancel, which has locked idem.idempotency by its OID.
CREATE OR REPLACE FUNCTION idem.cancel_call(principal_id text, idempotency_key text, reason text) RETURNS text
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	stored	CONSTANT idem.idempotency := idem.record_for_update(principal_id, idempotency_key);
	state	CONSTANT text := CASE WHEN stored.call_started_at IS NULL THEN 'COMPLETED' ELSE 'UNKNOWN' END;
	answer	idem.idem_http;
BEGIN
	IF stored.state IS NULL THEN
		RAISE EXCEPTION 'there is no idempotency record'
			USING ERRCODE = 'ID001', HINT = 'Look for the principal and the key in idem.idempotency. An expired record counts as none.';
	ELSIF NOT idem.is_waiting(stored.state, stored.yielded, stored.lease_expires_at) THEN
		RAISE EXCEPTION 'the idempotency record does not wait for an attempt'
			USING ERRCODE = 'ID002', HINT = CASE stored.state
				WHEN 'IN_PROGRESS' THEN format('An attempt is running. Try again when it has ended, at the latest after %s.', stored.lease_expires_at)
				WHEN 'UNKNOWN' THEN 'It is UNKNOWN. Settle it with idem_resolve, and write the service''s rows and event in the same transaction.'
				ELSE 'It is completed.'
			END;
	ELSIF state = 'COMPLETED' THEN
		answer := @extschema@.idem_complete(principal_id::idem.id, idempotency_key::idem.id, stored.attempt, 410,
			convert_to('{"title":"Cancelled by an operator","status":410}', 'UTF8'), '[["content-type", "application/problem+json"]]'::jsonb);
	ELSE
		answer := @extschema@.idem_mark_unknown(principal_id::idem.id, idempotency_key::idem.id, stored.attempt, 'cancelled by an operator'::text);
	END IF;
	INSERT INTO idem.resolution (principal_id, idempotency_key, attempt, verdict, evidence, response_status, reason, resolved_by, resolved_at)
	VALUES (stored.principal_id, stored.idempotency_key, stored.attempt, 'discarded', '{}', answer.status, reason, session_user, clock_timestamp());
	RETURN state;
END
$$;
COMMENT ON FUNCTION idem.cancel_call(text, text, text) IS 'internal: use idem_cancel';

-- idem_cancel(principal_id, idempotency_key, reason) -> text, the state of the record
--
-- For operators: makes sure that a waiting call gets no further attempt.  The key stays taken, and no callback of the
-- application runs.
--
--	COMPLETED	the call was never sent, and the record has the response 410.  idem_withdraw undoes that,
--				until the record expires
--	UNKNOWN		an earlier attempt may have got through.  Settle the record with idem_resolve,
--				together with the service's rows and event
--
-- Raises ID001 (there is no record), ID002 (it is UNKNOWN or completed, or an attempt is running), 22004, 22023, 40001.
CREATE OR REPLACE FUNCTION @extschema@.idem_cancel(principal_id idem.id, idempotency_key idem.id, reason text)
	RETURNS text
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.idempotency LIMIT 0;
	SELECT idem.require('reason', reason <> '', 'Say why the call is cancelled.');
	SELECT idem.cancel_call(principal_id::text, @extschema@.idem_key(idempotency_key::text), reason);
END;
COMMENT ON FUNCTION @extschema@.idem_cancel(idem.id, idem.id, text) IS 'gives a waiting call no further attempt, and keeps its key';

-- The UNKNOWN records that fit the arguments of idem_retry, and that the caller may change.
CREATE OR REPLACE FUNCTION idem.records_to_retry(principal text, key text, operation text, since timestamptz, until timestamptz, unknown_reason text)
	RETURNS TABLE (principal_id text, idempotency_key text, attempt bigint, reason text)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SET enable_seqscan = off SET jit = off
BEGIN ATOMIC
	SELECT u.principal_id, u.idempotency_key, u.attempt, u.unknown_reason
	FROM idem.unresolved AS u
	WHERE u.state = 'UNKNOWN'
		AND (principal IS NULL OR (u.principal_id = ANY (idem.spellings(principal)) AND u.idempotency_key = ANY (idem.spellings(key))))
		AND (records_to_retry.operation IS NULL OR u.operation = records_to_retry.operation)
		AND (records_to_retry.unknown_reason IS NULL OR u.unknown_reason = records_to_retry.unknown_reason)
		AND u.since >= coalesce(records_to_retry.since, '-infinity') AND u.since < coalesce(until, 'infinity')
		AND coalesce(u.call_deadline + idem.setting('call_grace')::interval <= clock_timestamp(), true)
		AND coalesce(u.taken_by = session_user, true);
END;
COMMENT ON FUNCTION idem.records_to_retry(text, text, text, timestamptz, timestamptz, text) IS 'internal: use idem_retry';

-- The rest of idem_retry, which has locked idem.idempotency by its OID.
CREATE OR REPLACE FUNCTION idem.retry_calls(principal text, key text, operation text, since timestamptz, until timestamptz,
	unknown_reason text, evidence jsonb, dry_run boolean, expected bigint)
	RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	is_one	CONSTANT boolean := num_nonnulls(principal, key) > 0;
	records	bigint := 0;
	repeats	bigint := 0;	-- of them, those that were retried before
	chosen	record;
	created_at	timestamptz;
BEGIN
	IF (CASE WHEN is_one THEN num_nulls(principal, key) ELSE num_nulls(operation, since, unknown_reason) END) > 0 THEN
		RAISE EXCEPTION 'the arguments do not say which records are meant'
			USING ERRCODE = 'null_value_not_allowed', HINT = 'Give principal_id and idempotency_key, or else operation, since and unknown_reason.';
	ELSIF dry_run THEN
		RETURN count(*) FROM idem.records_to_retry(principal, key, operation, since, until, unknown_reason);
	END IF;
	PERFORM idem.require('evidence', evidence <> 'null',
		'Say how you know that the called service has not acted, for example evidence => ''{"ticket": 4711}''.');

	UPDATE idem.installation SET database = database WHERE true;	-- waits for idem_take_unresolved
	-- Each by its key: for a join, the planner could read all records.
	FOR chosen IN SELECT * FROM idem.records_to_retry(principal, key, operation, since, until, unknown_reason) LOOP
		-- Nobody is told the new attempt, so a late answer or a status query can no longer complete the record.
		UPDATE idem.idempotency AS r
		SET state = 'IN_PROGRESS', attempt = greatest(nextval('idem.attempt'), r.attempt + 1), claim_xid = pg_current_xact_id(),
			tries = 0, yielded = true, lease_expires_at = clock_timestamp(),
			call_xid = NULL, call_started_at = NULL, call_deadline = NULL, dedup_until = NULL,
			unknown_at = NULL, unknown_reason = NULL, response_status = NULL
		WHERE r.principal_id = chosen.principal_id AND r.idempotency_key = chosen.idempotency_key
			AND r.attempt = chosen.attempt AND r.completed_at IS NULL
		RETURNING r.created_at INTO created_at;
		CONTINUE WHEN NOT FOUND;	-- somebody has settled it meanwhile
		repeats := repeats + EXISTS (
			SELECT FROM idem.resolution AS a
			WHERE a.principal_id = chosen.principal_id AND a.idempotency_key = chosen.idempotency_key
				AND a.verdict = 'requeued' AND a.resolved_at >= created_at)::integer;
		INSERT INTO idem.resolution (principal_id, idempotency_key, attempt, verdict, evidence, reason, resolved_by, resolved_at)
		VALUES (chosen.principal_id, chosen.idempotency_key, chosen.attempt, 'requeued', evidence, chosen.reason, session_user, clock_timestamp());
		records := records + 1;
	END LOOP;

	IF records = 0 THEN
		RAISE EXCEPTION 'there is no such UNKNOWN record that can be retried now'
			USING ERRCODE = 'no_data_found',
				HINT = 'idem.unresolved lists them. Those that another role has reserved are left out, and so are those whose call_deadline is less than idem.call_grace ago. Those that became UNKNOWN after until may have been sent again, so check them anew. unknown_reason must match in full, including a suffix such as "; last failure: HTTP 503".';
	ELSIF records <> coalesce(expected, is_one::integer) THEN
		RAISE EXCEPTION 'expected must be the number of records that would change, which is %', records
			USING ERRCODE = 'invalid_parameter_value', COLUMN = 'expected', HINT = format('If you want to change all of them, add expected => %s.', records);
	ELSIF repeats > 0 AND until IS NULL THEN
		RAISE WARNING 'records that were retried before are sent again: %', repeats
			USING DETAIL = 'If your evidence is older than their last attempt, the called service may now act twice.',
				HINT = 'Give until, a time from before you looked. To stop a call that is not sent yet, roll back, or use idem_cancel.';
	END IF;
	RETURN records;
END
$$;
COMMENT ON FUNCTION idem.retry_calls(text, text, text, timestamptz, timestamptz, text, jsonb, boolean, bigint) IS 'internal: use idem_retry';

-- idem_retry(principal_id, idempotency_key, operation, since, until, unknown_reason, evidence, dry_run, expected)
--	-> bigint, the number of records
--
-- For operators: makes UNKNOWN records due again.  Recovery sends their calls with the same call key, so use it only if the
-- called service has not acted.  They do not expire before they are completed.  It leaves out records that another role
-- has reserved, and those whose call may still be on its way (idem.call_grace).  Give the arguments by name.
--
--	principal_id, idempotency_key		one record, as idem.unresolved has it
--	operation, since, unknown_reason	or all that have become UNKNOWN at or after since, with exactly this reason
--	until		only those that became UNKNOWN before this time.  Give a literal time from before you checked, so that
--				a repeat of this statement can't send a later attempt again.  Without it, a record that was retried
--				before gets a warning
--	evidence	how the operator knows that the calls did nothing; kept in idem.resolution
--	dry_run		true: changes nothing, and returns how many records fit
--	expected	how many records fit; needed unless one is named
--
-- Raises 22004 (no records are named, or evidence is missing), 22023 (expected is another number, or missing), P0002 (no
-- record fits), 40001.
CREATE OR REPLACE FUNCTION @extschema@.idem_retry(
	principal_id idem.id DEFAULT NULL,
	idempotency_key text DEFAULT NULL,
	operation text DEFAULT NULL,
	since timestamptz DEFAULT NULL,
	until timestamptz DEFAULT NULL,
	unknown_reason text DEFAULT NULL,
	evidence jsonb DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.idempotency LIMIT 0;
	SELECT idem.retry_calls(principal_id::text, idempotency_key, operation, since, until, unknown_reason, evidence, dry_run, expected);
END;
COMMENT ON FUNCTION @extschema@.idem_retry(idem.id, text, text, timestamptz, timestamptz, text, jsonb, boolean, bigint)
	IS 'makes UNKNOWN records due again, whose calls did nothing';
--
-- The order of a worker that has slowed down: new calls pass those that keep failing
--
-- SELECT FROM idem.idempotency LIMIT 0 is a guard: a SQL-standard body locks that table by its OID, or fails if it is
-- gone.  The owner of the database then can't drop idem in order to replace objects that PL/pgSQL looks up by name.
--

-- The search of idem_claim_newest, which has locked idem.idempotency by its OID.  A row of NULLs: take the oldest.
CREATE OR REPLACE FUNCTION idem.lock_newest(operation text)
	RETURNS TABLE (principal_id text, idempotency_key text, request_hash bytea)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 1 SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	now		CONSTANT timestamptz := clock_timestamp();
	recent	CONSTANT timestamptz := now - interval '5 min';
	-- The healthy calls of an old backlog may be at either of its ends, so each end gets half of the tries.
	since	timestamptz := CASE WHEN random() < 0.5 THEN recent ELSE '-infinity' END;
	newest	record;
	retry	record;
BEGIN
	-- The conditions on the state and the hash lead idempotency_unsettled.
	SELECT i.principal_id, i.idempotency_key, i.request_hash, i.lease_expires_at INTO newest FROM idem.idempotency AS i
	WHERE i.state = 'IN_PROGRESS' AND (i.state = 'UNKNOWN') IS FALSE AND hashtext(i.operation) = hashtext(operation)
		AND i.operation = operation AND i.lease_expires_at BETWEEN since AND now AND i.unknown_at IS NULL
		AND (i.expires_at <= now OR i.claim_xid = pg_current_xact_id_if_assigned()) IS NOT TRUE
	ORDER BY i.lease_expires_at DESC LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED;

	-- A call fails before it is due again.  So none that was due before that one can be newer, and this search need not
	-- read a backlog.  After one failure, claimed_at is when that try began, which is earlier if it has timed out.
	since := greatest(recent, newest.lease_expires_at);
	SELECT i.principal_id, i.idempotency_key, i.request_hash INTO retry FROM idem.idempotency AS i
	WHERE i.state = 'IN_PROGRESS' AND (i.state = 'UNKNOWN') IS FALSE AND hashtext(i.operation) = hashtext(operation)
		AND i.operation = operation AND i.lease_expires_at BETWEEN since AND now
		AND i.unknown_at >= since AND i.claimed_at >= since
		AND (i.expires_at <= now OR i.claim_xid = pg_current_xact_id_if_assigned()) IS NOT TRUE
	ORDER BY least(i.unknown_at, i.claimed_at) DESC LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED;
	IF FOUND THEN
		newest := retry;
	END IF;
	RETURN QUERY SELECT newest.principal_id, newest.idempotency_key, newest.request_hash;
END
$$;
COMMENT ON FUNCTION idem.lock_newest(text) IS 'internal: use idem_claim_newest';

-- idem_claim_newest(operation) -> one row as from idem_claim_stale, or none
--
-- For a worker whose calls keep failing.  Like idem_claim_stale for one record, but it takes the newest due call, so that a
-- backlog of calls that always fail does not hold it up.  A call is as new as the time at which it became due.  Once
-- idem_defer has noted a failure, it is as new as its first failure, so its early retries go before that backlog too.
-- If no due call is newer than five minutes, it takes at random the oldest, or the newest that has never failed.
--
-- Raises what idem_claim_due raises.
CREATE OR REPLACE FUNCTION @extschema@.idem_claim_newest(operation text)
	RETURNS TABLE (principal_id text, idempotency_key text, outcome text, run boolean, changed boolean, attempt bigint, resource_id uuid,
		call_deadline timestamptz, context jsonb, retry_after integer, expires_at timestamptz, status integer, headers jsonb, body bytea)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE ROWS 1 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.idempotency LIMIT 0;
	SELECT claim.*
	FROM idem.lock_newest(operation) AS n,
		idem.claim_by_key(operation, n.principal_id, n.idempotency_key, n.request_hash) AS claim;
END;
COMMENT ON FUNCTION @extschema@.idem_claim_newest(text) IS 'claims the newest due call of an operation, or else the oldest';
--
-- Scheduled calls: records that begin without an owner, and wait for recovery
--
-- SELECT FROM idem.idempotency LIMIT 0 is a guard: a SQL-standard body locks that table by its OID, or fails if it is
-- gone.  The owner of the database then can't drop idem in order to replace objects that PL/pgSQL looks up by name.
--

-- Makes idem_schedule and idem_unschedule wait for each other's transaction.
CREATE OR REPLACE FUNCTION idem.lock_schedule(principal_id text, idempotency_key text) RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN pg_advisory_xact_lock(hashtextextended(concat_ws(E'\n', 'idem_schedule', lower(principal_id), idempotency_key), 0));
COMMENT ON FUNCTION idem.lock_schedule(text, text) IS 'internal: use idem_schedule';

-- idem.note_answer() -> void
--
-- Has the commit of this transaction wait for a synchronous standby, as that of a replay does.  The caller is told that
-- something was done before, by a transaction whose own wait may have been cancelled.
CREATE OR REPLACE FUNCTION idem.note_answer() RETURNS void
	AS 'MODULE_PATHNAME', 'note_answer'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem.note_answer() IS 'internal: has the commit of this transaction wait for the standby';

CREATE OR REPLACE FUNCTION idem.require_operation(operation text, stored text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF stored IS DISTINCT FROM operation THEN
		RAISE EXCEPTION 'this key belongs to an operation other than "%"', operation
			USING ERRCODE = 'invalid_parameter_value', DETAIL = format('Its record has the operation %L.', stored),
				HINT = 'Give each operation a principal or a prefix of its own.';
	END IF;
END
$$;
COMMENT ON FUNCTION idem.require_operation(text, text) IS 'internal: refuses the key of another operation';

-- The claim of idem_schedule, which has locked idem.idempotency by its OID.  With a random hash, a record that exists
-- is a MISMATCH, and so is never taken over.
--
-- A transaction that rolls back releases its locks one by one.  So the one that idem_schedule has waited for may hold
-- the key a moment longer, and a busy key is tried again for a quarter of a second.
CREATE OR REPLACE FUNCTION idem.claim_to_schedule(principal_id text, idempotency_key text, operation text, context jsonb, retention interval)
	RETURNS idem.idem_claim
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	claim		idem.idem_claim;
	pause_ms	integer := 1;
BEGIN
	LOOP
		-- With the exact types, no other function of this name can be a better match.
		claim := @extschema@.idem_try_insert(principal_id::idem.id, idempotency_key::idem.id, uuid_send(gen_random_uuid()), operation,
			context => context, retention => retention);
		IF claim.outcome <> 'IN_PROGRESS' OR pause_ms > 128 THEN
			RETURN claim;
		END IF;
		PERFORM pg_sleep(pause_ms / 1000.0);
		pause_ms := 2 * pause_ms;
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem.claim_to_schedule(text, text, text, jsonb, interval) IS 'internal: use idem_schedule';

-- The rest of idem_schedule after its claim, whose outcome and attempt it gets.
CREATE OR REPLACE FUNCTION idem.leave_to_recovery(principal_id text, idempotency_key text, operation text, delay interval, outcome text, attempt bigint)
	RETURNS boolean
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	stored	record;
BEGIN
	-- Each spelling by its whole key: for a list, the planner could read all records of the principal.
	SELECT r.* INTO stored
	FROM unnest(idem.spellings(principal_id)) AS p (principal), unnest(idem.spellings(idempotency_key)) AS k (key), LATERAL (
		SELECT i.principal_id, i.idempotency_key, i.operation, i.attempt FROM idem.idempotency AS i
		WHERE i.principal_id = p.principal AND i.idempotency_key = k.key OFFSET 0) AS r
	WHERE outcome = 'MISMATCH' OR r.attempt = attempt
	LIMIT 1;

	IF NOT FOUND THEN
		RAISE EXCEPTION 'another transaction is claiming or removing this key'
			USING ERRCODE = 'serialization_failure', HINT = 'Run the whole transaction again.';
	END IF;
	PERFORM idem.require_operation(operation, stored.operation);
	IF outcome = 'STARTED' THEN
		UPDATE idem.idempotency AS i SET yielded = true, lease_expires_at = i.claimed_at + delay, expires_at = NULL, sweep_at = i.sweep_at + delay
		WHERE i.principal_id = stored.principal_id AND i.idempotency_key = stored.idempotency_key;
	ELSE
		PERFORM idem.note_answer();
	END IF;
	RETURN outcome = 'STARTED';
END
$$;
COMMENT ON FUNCTION idem.leave_to_recovery(text, text, text, interval, text, bigint) IS 'internal: use idem_schedule';

-- idem_schedule(principal_id, idempotency_key, operation, context, delay, retention, namespace) -> one row, or none
--
-- Records in the caller's transaction that a call is due.  idem_claim_stale returns the record after the delay.  It does
-- not expire before it is completed.  If the key has a record of this operation, in any state, nothing changes and
-- there is no row, and the commit waits for a synchronous standby as that of a replay does.  Waits for another transaction
-- that has scheduled the same key.
--
-- Since it returns a set, another call in its statement can run twice or not at all.  The extension warns of a volatile
-- function that is not built in and stands in the same select list, but not of one in FROM or in a subquery.  For
-- written rows, use RETURNING (SELECT attempt FROM idem_schedule(...)).  A LIMIT counts only the new calls.
--
--	context, retention	as for idem_try_insert; context is an object
--	delay				up to 100 years; NULL or less than 0: none
--	namespace			adds call_key to the context, from idem_call_key with the SHA-256 of the operation
--
-- Raises 22004, 22023 (also for a key of another operation), 25006, 40001, 55P03.
CREATE OR REPLACE FUNCTION @extschema@.idem_schedule(
	principal_id idem.id,
	idempotency_key idem.id,
	operation text,
	context jsonb DEFAULT NULL,
	delay interval DEFAULT NULL,
	retention interval DEFAULT NULL,
	namespace text DEFAULT NULL)
	RETURNS TABLE (attempt bigint, resource_id uuid, claim_context jsonb)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE ROWS 1 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.idempotency LIMIT 0;
	SELECT idem.require('operation', length(operation) > 0, 'Give the operation by which recovery finds the call, such as refund.'),
		idem.require('context', context IS NULL OR jsonb_typeof(context) = 'object', 'Give a JSON object.'),
		idem.require('delay', delay IS NULL OR delay <= interval '100 years', 'Give at most 100 years.');
	-- A claim never waits, but this call must not be lost if the other transaction rolls back.
	SELECT idem.lock_schedule(principal_id::text, @extschema@.idem_key(idempotency_key::text));
	SELECT c.attempt, c.resource_id, c.context
	FROM idem.claim_to_schedule(principal_id::text, idempotency_key::text, operation, retention => retention,
		context => coalesce(context, '{}') || CASE WHEN namespace IS NULL THEN '{}' ELSE jsonb_build_object('call_key',
			@extschema@.idem_call_key(namespace, principal_id, idempotency_key, sha256(convert_to(operation, 'UTF8')))) END) AS c
	WHERE idem.leave_to_recovery(
		principal_id::text, @extschema@.idem_key(idempotency_key::text), operation, greatest(delay, '0'), c.outcome, c.attempt);
END;
COMMENT ON FUNCTION @extschema@.idem_schedule(idem.id, idem.id, text, jsonb, interval, interval, text)
	IS 'records that a call is due, for recovery to make it';

-- extension only
CREATE OR REPLACE FUNCTION idem.schedule_support(request internal) RETURNS internal
	AS 'MODULE_PATHNAME', 'schedule_support'
	LANGUAGE C STRICT;
COMMENT ON FUNCTION idem.schedule_support(internal) IS 'internal: warns of a call that may write beside idem_schedule';
ALTER FUNCTION @extschema@.idem_schedule(idem.id, idem.id, text, jsonb, interval, interval, text)
	SUPPORT idem.schedule_support;
-- end of extension only

-- The rest of idem_unschedule, which has locked idem.idempotency by its OID.
CREATE OR REPLACE FUNCTION idem.remove_waiting_call(principal_id text, idempotency_key text, operation text) RETURNS text
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	stored	CONSTANT idem.idempotency := idem.record_for_update(principal_id, idempotency_key);
BEGIN
	IF stored.state IS NULL THEN
		PERFORM idem.note_answer();
		RETURN 'absent';
	END IF;
	PERFORM idem.require_operation(operation, stored.operation);
	IF NOT idem.is_waiting(stored.state, stored.yielded, stored.lease_expires_at) OR stored.call_started_at IS NOT NULL THEN
		RETURN 'too_late';
	END IF;
	DELETE FROM idem.idempotency AS i WHERE i.principal_id = stored.principal_id AND i.idempotency_key = stored.idempotency_key;
	PERFORM idem.durable();
	RETURN 'cancelled';
END
$$;
COMMENT ON FUNCTION idem.remove_waiting_call(text, text, text) IS 'internal: use idem_unschedule';

-- idem_unschedule(principal_id, idempotency_key, operation) -> text
--
-- Removes a call that waits and has no call mark, in the caller's transaction.  Waits for another transaction that is
-- scheduling or claiming it.
--
-- Results:
--	cancelled	the record is deleted, and the key can be scheduled again
--	absent		the key has no record.  The commit waits for a synchronous standby all the same
--	too_late	the call may have been sent, or an operator has settled it.  Nothing changes
--
-- Raises 22004, 22023 (also for a key of another operation), 25006, 40001, 55P03.
CREATE OR REPLACE FUNCTION @extschema@.idem_unschedule(principal_id idem.id, idempotency_key idem.id, operation text)
	RETURNS text
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.idempotency LIMIT 0;
	SELECT idem.require('operation', length(operation) > 0, 'Give the same operation as to idem_schedule.');
	SELECT idem.lock_schedule(principal_id::text, @extschema@.idem_key(idempotency_key::text));
	SELECT idem.remove_waiting_call(principal_id::text, @extschema@.idem_key(idempotency_key::text), operation);
END;
COMMENT ON FUNCTION @extschema@.idem_unschedule(idem.id, idem.id, text) IS 'removes a scheduled call that has not been sent, and frees its key';
--
-- Outbox
--
-- The table has 64 partitions.  They are called leaves, because Kafka's topics have partitions as
-- well.  A row goes to the leaf of the UTC day on which it is inserted: the number of the day modulo
-- 64 (the slot).  All leaves exist from the start.  So no insert fails because a leaf is missing, and
-- pg_dump knows all of them.
--
-- In the plain SQL install, the table has one more column, xid.  With row_security = off, as in a restore, its CHECK
-- skips the roles that may update it.
--

-- idem.outbox_slot() -> smallint
--
-- The slot of the leaf for rows that are inserted now.
CREATE OR REPLACE FUNCTION idem.outbox_slot() RETURNS smallint
	AS 'MODULE_PATHNAME', 'outbox_slot'
	LANGUAGE C VOLATILE PARALLEL SAFE;
COMMENT ON FUNCTION idem.outbox_slot() IS 'number of the outbox partition for rows that are written now: UTC day modulo 64';

CREATE OR REPLACE FUNCTION idem.outbox_slots(since timestamptz, until timestamptz) RETURNS SETOF smallint
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE ROWS 2
BEGIN ATOMIC
	SELECT (day % 64)::smallint
	FROM floor(extract(epoch FROM until) / 86400) AS last_day,
		generate_series(greatest(floor(extract(epoch FROM since) / 86400), last_day - 63), last_day) AS day;
END;
COMMENT ON FUNCTION idem.outbox_slots(timestamptz, timestamptz) IS 'internal: the outbox partitions for rows that were written in a range of time';

-- idem.kafka_topic_valid(topic) -> boolean
--
-- Whether Kafka allows this name for a topic: 1 to 249 characters of a-z, A-Z, 0-9, dot, underscore
-- and hyphen, but not "." or "..".
CREATE OR REPLACE FUNCTION idem.kafka_topic_valid(topic text) RETURNS boolean
	AS 'MODULE_PATHNAME', 'kafka_topic_valid'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem.kafka_topic_valid(text) IS 'whether Kafka allows this name for a topic';

DO $$ BEGIN IF to_regclass('idem.outbox_seq') IS NULL THEN
	CREATE SEQUENCE idem.outbox_seq AS bigint;
	PERFORM pg_extension_config_dump('idem.outbox_seq', '');
END IF; END $$;
COMMENT ON SEQUENCE idem.outbox_seq IS 'numbers of events: events of one key are sent in this order';

-- idem.outbox_next_seq() -> bigint
--
-- The next number of idem.outbox_seq: default of the column idem.outbox.seq.  The caller needs no right
-- on the sequence.  The function also notes that this transaction has taken the number.
CREATE OR REPLACE FUNCTION idem.outbox_next_seq() RETURNS bigint
	AS 'MODULE_PATHNAME', 'outbox_next_seq'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem.outbox_next_seq() IS 'next seq of the outbox';

-- idem.outbox_valid(seq, slot, published_at, parked_at, topic, partition_key,
--		aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers) -> true
--
-- The CHECK of the outbox.  Raises 23514 if an unpublished row can't be sent to Kafka:
--	the name of the topic is not allowed;
--	both payload and payload_bytes are set;
--	headers is not [[name, value], ...], with names that are not empty, and values that are strings
--		or null;
--	CloudEvents does not allow a header (see outbox_emit);
--	the event is too large: it may have 16 MB, as a Kafka record and as jsonb; 64 kB without the
--		payload; and 1 kB in the key.
-- Raises 22021 if a string has no UTF-8 form.  A restore (a superuser with row_security off) is not checked: an
-- earlier release may have had wider limits, and the relay sends or parks such a row.
--
-- A CHECK runs for every row, whether INSERT, COPY, logical replication or an UPDATE writes it.  So this
-- function also remembers which rows are unpublished, and whether one is parked.  When the transaction
-- commits, the relay is told.  A role that can only add events can't call it for other rows (42501).
CREATE OR REPLACE FUNCTION idem.outbox_valid(seq bigint, slot smallint, published_at timestamptz, parked_at timestamptz,
	topic text, partition_key text, aggregate_type text, aggregate_id text, event_type text,
	payload jsonb, payload_bytes bytea, headers jsonb) RETURNS boolean
	AS 'MODULE_PATHNAME', 'outbox_valid'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem.outbox_valid(bigint, smallint, timestamptz, timestamptz, text, text, text, text, text, jsonb, bytea, jsonb)
	IS 'refuses a row that is not a valid event, and tells the relay about new events when the transaction commits';

-- idem.parked_deleted() -> trigger
--
-- Tells the relay, when the transaction commits, that parked rows were deleted.  Later events of their
-- keys can then be sent.
CREATE OR REPLACE FUNCTION idem.parked_deleted() RETURNS trigger
	AS 'MODULE_PATHNAME', 'parked_deleted'
	LANGUAGE C VOLATILE;
COMMENT ON FUNCTION idem.parked_deleted() IS 'tells the relay that parked events were deleted, so that later events of their keys are sent';

DO $$ BEGIN IF to_regclass('idem.outbox') IS NULL THEN
	CREATE TABLE idem.outbox (
		seq				bigint NOT NULL DEFAULT idem.outbox_next_seq(),
		event_id		uuid NOT NULL DEFAULT @extschema@.idem_uuid7(),
		topic			text NOT NULL,
		partition_key	text,
		aggregate_type	text,
		aggregate_id	text,
		event_type		text,
		payload			jsonb,
		payload_bytes	bytea,
		headers			jsonb,
		created_at		timestamptz NOT NULL DEFAULT clock_timestamp(),
		slot			smallint NOT NULL DEFAULT idem.outbox_slot(),
		published_at	timestamptz,
		kafka_partition	integer,
		kafka_offset	bigint,
		attempts		integer NOT NULL DEFAULT 0,
		parked_at		timestamptz,
		last_error		text,
		-- plain: xid	xid8 NOT NULL DEFAULT pg_current_xact_id(),
		PRIMARY KEY (seq, slot)
	) PARTITION BY LIST (slot);

	-- When an event was published, the relay sets published_at and other columns (the mark).  No index uses
	-- these columns, neither as a key nor in its predicate.  So marks are HOT updates.
	CREATE INDEX outbox_event_id ON idem.outbox (event_id);
	CREATE INDEX outbox_parked ON idem.outbox (topic) WHERE parked_at IS NOT NULL;

	-- ALWAYS, so that the triggers also fire for changes that come by logical replication.  There is none for
	-- UPDATE: the relay would then have to mark rows by UPDATE, which takes twice as long.
	CREATE TRIGGER parked_deleted AFTER DELETE ON idem.outbox
		FOR EACH ROW WHEN (OLD.parked_at IS NOT NULL) EXECUTE FUNCTION idem.parked_deleted();
	CREATE TRIGGER parked_truncated AFTER TRUNCATE ON idem.outbox
		FOR EACH STATEMENT EXECUTE FUNCTION idem.parked_deleted();
	ALTER TABLE idem.outbox ENABLE ALWAYS TRIGGER parked_deleted;
	ALTER TABLE idem.outbox ENABLE ALWAYS TRIGGER parked_truncated;
END IF; END $$;
DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = 'idem.outbox'::regclass AND conname = 'outbox_valid') THEN
	ALTER TABLE idem.outbox ADD CONSTRAINT outbox_valid CHECK (idem.outbox_valid(seq, slot, published_at, parked_at,
		topic, partition_key, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers));
END IF; END $$;

DO $$
DECLARE
	leaf text;
	remark text;
BEGIN
	FOR slot IN 0 .. 63 LOOP
		leaf := 'outbox_' || lpad(slot::text, 2, '0');
		IF to_regclass('idem.' || leaf) IS NULL THEN
			EXECUTE format('CREATE TABLE idem.%I PARTITION OF idem.outbox FOR VALUES IN (%s) WITH (fillfactor = 46)', leaf, slot);
			PERFORM pg_extension_config_dump(('idem.' || leaf)::regclass, '');
		END IF;
		remark := 'partition of idem.outbox for events of the UTC days whose number since 1970, modulo 64, is ' || slot;
		IF obj_description(('idem.' || leaf)::regclass, 'pg_class') IS DISTINCT FROM remark THEN	-- COMMENT takes a lock
			EXECUTE format('COMMENT ON TABLE idem.%I IS %L', leaf, remark);
		END IF;
	END LOOP;
END
$$;

COMMENT ON TABLE idem.outbox IS 'events to publish: written with the business rows, sent to Kafka by the relay';
COMMENT ON COLUMN idem.outbox.seq IS 'order in which events of one topic and key are sent';
COMMENT ON COLUMN idem.outbox.event_id IS 'id of the event, the same each time it is sent';
COMMENT ON COLUMN idem.outbox.topic IS 'Kafka topic';
COMMENT ON COLUMN idem.outbox.partition_key IS 'key of the Kafka record; events of one key keep their order; NULL: no order';
COMMENT ON COLUMN idem.outbox.aggregate_type IS 'kind of the thing the event is about';
COMMENT ON COLUMN idem.outbox.aggregate_id IS 'id of the thing the event is about; sent as ce_subject';
COMMENT ON COLUMN idem.outbox.event_type IS 'what happened; sent as ce_type';
COMMENT ON COLUMN idem.outbox.payload IS 'value of the Kafka record, as JSON; if payload_bytes is NULL as well, the record is a tombstone';
COMMENT ON COLUMN idem.outbox.payload_bytes IS 'value of the Kafka record, sent byte for byte';
COMMENT ON COLUMN idem.outbox.headers IS 'own headers of the Kafka record, [[name, value or null], ...]; ce_type, ce_source, ce_subject, ce_time and content-type replace those that the relay writes';
COMMENT ON COLUMN idem.outbox.created_at IS 'when the event was written; sent as ce_time';
COMMENT ON COLUMN idem.outbox.slot IS 'number of the partition of this table: UTC day modulo 64 when the row was written';
COMMENT ON COLUMN idem.outbox.published_at IS 'when the relay marked the event as published, after Kafka had acknowledged it; NULL: not published';
COMMENT ON COLUMN idem.outbox.kafka_partition IS 'partition that Kafka stored the record in';
COMMENT ON COLUMN idem.outbox.kafka_offset IS 'offset of the record in its partition';
COMMENT ON COLUMN idem.outbox.attempts IS 'how often Kafka refused the event because of the event itself';
COMMENT ON COLUMN idem.outbox.parked_at IS 'when the event was parked: it is not sent until an operator requeues it; NULL: not parked';
COMMENT ON COLUMN idem.outbox.last_error IS 'why the event was refused';
--
-- What operators do with events
--
-- Each call writes a row into idem.resolution.  It is an error if there is no such event (P0002).  To
-- change more than 10,000 events, give their number as expected; else it is an error (22023).
--
-- Each verb counts its events without row locks, checks that number, and then changes those that fit by then.  Its
-- statements are planned for each call, because the arguments that are given decide which index fits.
--

-- idem.unsent_topics(topic, keep) -> text[]
--
-- Topics that have events but do not exist in Kafka.  topic: only this one, if it is one of them; NULL: all.
-- keep: locks each, so that the relay sends nothing to it until the transaction has ended.
CREATE OR REPLACE FUNCTION idem.unsent_topics(topic text, keep boolean) RETURNS text[]
	AS 'MODULE_PATHNAME', 'unsent_topics'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem.unsent_topics(text, boolean) IS 'topics that have events but do not exist in Kafka; for idem_discard';

-- Warns if events are released of which the oldest was written before the inbox's retention.
CREATE OR REPLACE FUNCTION idem.warn_if_old(oldest timestamptz) RETURNS void
	LANGUAGE plpgsql VOLATILE STRICT SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF clock_timestamp() - oldest > nullif(idem.setting('inbox_retention'), '-1')::interval THEN
		RAISE WARNING 'some of the released events are older than idem.inbox_retention'
			USING ERRCODE = 'ID006',
				DETAIL = 'A consumer may be unable to tell whether it has applied them, and then makes them dead letters.',
				HINT = 'See "An event that is too old" in docs/consumers.md.';
	END IF;
END
$$;
COMMENT ON FUNCTION idem.warn_if_old(timestamptz) IS 'internal: warns of events that consumers may refuse with ID006';

-- The verbs run with the rights of a superuser.  The owner of the database could drop the extension, and create tables
-- and functions of the same names.  So this locks the outbox, which keeps the extension from being dropped, and checks
-- that it is the extension's.  A dry run has the lock of a SELECT, and no other.
--
-- Call it from a SQL-standard body, which binds it by OID.  PL/pgSQL would look up its name before that is safe.
CREATE OR REPLACE FUNCTION idem.lock_outbox(dry_run boolean) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF dry_run THEN
		LOCK TABLE idem.outbox IN ACCESS SHARE MODE;
	ELSE
		LOCK TABLE idem.outbox IN ROW EXCLUSIVE MODE;
	END IF;
	-- extension only
	IF NOT EXISTS (
		SELECT FROM pg_depend AS d
			JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND e.oid = d.refobjid
		WHERE d.classid = 'pg_class'::regclass AND d.objid = 'idem.outbox'::regclass
			AND d.deptype = 'e' AND e.extname = 'idem')
	THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	-- end of extension only
END
$$;
COMMENT ON FUNCTION idem.lock_outbox(boolean) IS 'internal: locks the outbox for a requeue, discard or resend';

-- Whether an event fits an operator's arguments, and is either parked or waits for one of the missing topics.
-- The planner has to inline this to find an index, so it is not STRICT and has no SET clause.
CREATE OR REPLACE FUNCTION idem.is_stuck_event(
	event idem.outbox, event_id uuid, topic text, key text, missing_topics text[]) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN (event_id IS NULL OR event.event_id = event_id)
		AND (topic IS NULL OR event.topic = topic)
		AND (key IS NULL OR event.partition_key = key)
		AND event.published_at IS NULL
		AND CASE
			-- With parked_at IS NOT NULL, the planner could look for the id among all parked events.
			WHEN event_id IS NOT NULL THEN num_nonnulls(event.parked_at) = 1 OR event.topic = ANY (missing_topics)
			-- No index has the events that wait, so this reads the whole table.
			WHEN missing_topics <> '{}' THEN event.parked_at IS NOT NULL OR event.topic = ANY (missing_topics)
			ELSE event.parked_at IS NOT NULL
		END;
COMMENT ON FUNCTION idem.is_stuck_event(idem.outbox, uuid, text, text, text[])
	IS 'internal: whether a requeue or discard applies to an event';

CREATE OR REPLACE FUNCTION idem.check_event_count(events bigint, expected bigint, always_confirm boolean) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	most_without_expected	CONSTANT integer := CASE WHEN always_confirm THEN 0 ELSE 10000 END;
BEGIN
	IF events <> expected OR (expected IS NULL AND events > most_without_expected) THEN
		RAISE EXCEPTION 'expected must be the number of events that would change, which is %', events
			USING ERRCODE = 'invalid_parameter_value', COLUMN = 'expected',
				HINT = format('If you want to change all of them, add expected => %s.', events);
	END IF;
END
$$;
COMMENT ON FUNCTION idem.check_event_count(bigint, bigint, boolean)
	IS 'internal: refuses to change a number of events that the operator does not expect';

--
-- Requeue
--

CREATE OR REPLACE FUNCTION idem.requeue_events(
	event_id uuid, topic text, key text, reason text, dry_run boolean, expected bigint) RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_custom_plan
AS $$
#variable_conflict use_variable
DECLARE
	events		bigint;
	oldest		timestamptz;
	evidence	jsonb;
BEGIN
	IF num_nonnulls(event_id, topic, key) = 0 THEN
		RAISE EXCEPTION 'no argument says which events are meant'
			USING ERRCODE = 'null_value_not_allowed',
				HINT = 'Give event_id, topic or key, for example topic => ''orders''.';
	END IF;

	SELECT count(*) INTO events FROM idem.outbox AS o
	WHERE idem.is_stuck_event(o, event_id, topic, key, missing_topics => NULL);
	IF dry_run THEN
		RETURN events;
	ELSIF events = 0 THEN
		RAISE EXCEPTION 'there is no such parked event'
			USING ERRCODE = 'no_data_found',
				HINT = 'SELECT event_id, topic, partition_key, last_error FROM idem.outbox WHERE parked_at IS NOT NULL '
					'lists the parked events.';
	END IF;
	PERFORM idem.check_event_count(events, expected, always_confirm => false);

	WITH requeued AS (
		UPDATE idem.outbox AS o SET parked_at = NULL, attempts = 0
		WHERE idem.is_stuck_event(o, event_id, topic, key, missing_topics => NULL)
		RETURNING o.created_at
	)
	SELECT count(*), min(requeued.created_at) INTO events, oldest FROM requeued;
	PERFORM idem.warn_if_old(oldest);

	PERFORM idem.durable();
	evidence := jsonb_build_object('events', events, 'event_id', event_id, 'topic', topic, 'key', key);
	INSERT INTO idem.resolution (verdict, evidence, reason, resolved_by, resolved_at)
	VALUES ('requeued', jsonb_strip_nulls(evidence), reason, session_user, clock_timestamp());
	RETURN events;
END
$$;
COMMENT ON FUNCTION idem.requeue_events(uuid, text, text, text, boolean, bigint) IS 'internal: use idem_requeue';

-- idem_requeue(event_id, topic, key, reason, dry_run, expected) -> bigint, the number of events
--
-- Has the relay send parked events again.  Call it when the reason for the refusal is removed.  These
-- events are sent before later events of their key.  Give the arguments by name.
--
--	event_id, topic, key	which parked events; give at least one.  An event must fit all that are given
--	reason		why; kept in idem.resolution
--	dry_run		true: changes nothing, and returns how many events fit
--	expected	how many events fit; needed if there are more than 10,000
--
-- Raises 22004 (no events are named), 22023 (expected is another number, or missing), P0002 (no
-- parked event fits), 23514 (one of them can't be sent as it is: discard it).
CREATE OR REPLACE FUNCTION @extschema@.idem_requeue(
	event_id uuid DEFAULT NULL,
	topic text DEFAULT NULL,
	key idem.id DEFAULT NULL,
	reason text DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT idem.lock_outbox(dry_run);
	SELECT idem.requeue_events(event_id, topic, key::text, reason, dry_run, expected);
END;
COMMENT ON FUNCTION @extschema@.idem_requeue(uuid, text, idem.id, text, boolean, bigint) IS 'sends parked events again';

--
-- Discard
--

CREATE OR REPLACE FUNCTION idem.discard_events(
	event_id uuid, topic text, key text, reason text, dry_run boolean, expected bigint) RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_custom_plan
AS $$
#variable_conflict use_variable
DECLARE
	missing_topics	text[];
	events			bigint;
	ids				jsonb;
	evidence		jsonb;
BEGIN
	IF num_nonnulls(event_id, topic, key) = 0 THEN
		RAISE EXCEPTION 'no argument says which events are meant'
			USING ERRCODE = 'null_value_not_allowed',
				HINT = 'Give event_id, topic or key, for example topic => ''orders''.';
	ELSIF reason IS NULL AND dry_run IS NOT TRUE THEN
		RAISE EXCEPTION 'reason must not be null'
			USING ERRCODE = 'null_value_not_allowed', COLUMN = 'reason',
				HINT = 'Say why the events are deleted, for example reason => ''test data''.';
	END IF;

	missing_topics := idem.unsent_topics(topic, keep => dry_run IS NOT TRUE);
	SELECT count(*) INTO events FROM idem.outbox AS o
	WHERE idem.is_stuck_event(o, event_id, topic, key, missing_topics);
	IF dry_run THEN
		RETURN events;
	ELSIF events = 0 THEN
		RAISE EXCEPTION 'there is no such parked event'
			USING ERRCODE = 'no_data_found',
				HINT = 'Events can be discarded when they are parked, or when Kafka does not have their topic. '
					'SELECT topic, cause FROM idem.stopped_topics lists these topics.';
	END IF;
	PERFORM idem.check_event_count(events, expected, always_confirm => false);

	WITH discarded AS (
		DELETE FROM idem.outbox AS o
		WHERE idem.is_stuck_event(o, event_id, topic, key, missing_topics)
		RETURNING o.event_id
	)
	SELECT count(*), jsonb_agg(discarded.event_id) INTO events, ids FROM discarded;
	-- An event of a missing topic may have committed since the count, and the caller has no copy of it.
	IF events <> expected THEN
		RAISE EXCEPTION 'expected must be the number of events that would change, which is %', events
			USING ERRCODE = 'invalid_parameter_value', COLUMN = 'expected',
				HINT = 'Their number has changed during this call. Nothing was discarded.';
	END IF;

	PERFORM idem.durable();
	evidence := jsonb_build_object('events', events, 'event_id', event_id, 'topic', topic, 'key', key,
		'discarded', ids);
	INSERT INTO idem.resolution (verdict, evidence, reason, resolved_by, resolved_at)
	VALUES ('discarded', jsonb_strip_nulls(evidence), reason, session_user, clock_timestamp());
	RETURN events;
END
$$;
COMMENT ON FUNCTION idem.discard_events(uuid, text, text, text, boolean, bigint) IS 'internal: use idem_discard';

-- idem_discard(event_id, topic, key, reason, dry_run, expected) -> bigint, the number of events
--
-- Deletes events that are parked, and events whose topic does not exist in Kafka.  They are never
-- published.  Later events of their keys are sent.  idem.resolution keeps the ids of the deleted events.
-- The arguments are those of idem_requeue, but reason is needed.
--
-- Until this transaction has ended, the relay sends nothing to such a topic, even if somebody creates it
-- in Kafka.  So an event that was sent is never deleted.
--
-- Raises what idem_requeue raises, except 23514.  22004 also means that reason is missing.
--
-- In the plain SQL install, discarding the events of a missing topic raises 25001 above READ COMMITTED.
CREATE OR REPLACE FUNCTION @extschema@.idem_discard(
	event_id uuid DEFAULT NULL,
	topic text DEFAULT NULL,
	key idem.id DEFAULT NULL,
	reason text DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT idem.lock_outbox(dry_run);
	SELECT idem.discard_events(event_id, topic, key::text, reason, dry_run, expected);
END;
COMMENT ON FUNCTION @extschema@.idem_discard(uuid, text, idem.id, text, boolean, bigint)
	IS 'deletes parked events, and events whose topic does not exist in Kafka; they are never published';

--
-- Resend
--

-- Without an id, this reads every leaf: an event of any day may have been published, or resent, in that time.
-- RETURN QUERY can use parallel workers for that, unlike SELECT INTO.
CREATE OR REPLACE FUNCTION idem.count_published_events(
	event_id uuid, topic text, key text, since timestamptz, until timestamptz)
	RETURNS TABLE (events bigint, first_seq bigint, last_seq bigint)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 1 SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_custom_plan
AS $$
#variable_conflict use_variable
BEGIN
	RETURN QUERY
		SELECT count(*), min(o.seq), max(o.seq) FROM idem.outbox AS o
		WHERE (event_id IS NULL OR o.event_id = event_id)
			AND (topic IS NULL OR o.topic = topic)
			AND (key IS NULL OR o.partition_key = key)
			AND o.published_at >= coalesce(since, '-infinity') AND o.published_at < coalesce(until, 'infinity');
END
$$;
COMMENT ON FUNCTION idem.count_published_events(uuid, text, text, timestamptz, timestamptz)
	IS 'internal: the search of idem_resend';

CREATE OR REPLACE FUNCTION idem.resend_events(
	event_id uuid, topic text, key text, since timestamptz, until timestamptz,
	reason text, dry_run boolean, expected bigint) RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_custom_plan
AS $$
#variable_conflict use_variable
DECLARE
	events		bigint;
	first_seq	bigint;
	last_seq	bigint;
	oldest		timestamptz;
	evidence	jsonb;
BEGIN
	IF num_nonnulls(event_id, topic, key, since, until) = 0 THEN
		RAISE EXCEPTION 'no argument says which events are meant'
			USING ERRCODE = 'null_value_not_allowed',
				HINT = 'Give event_id, topic or key, for example topic => ''orders''.';
	ELSIF event_id IS NULL AND since IS NULL THEN
		RAISE EXCEPTION 'since or event_id must be given'
			USING ERRCODE = 'null_value_not_allowed', COLUMN = 'since',
				HINT = 'Give the time from which on events were published, '
					'for example since => now() - interval ''1 hour''. '
					'With dry_run => true, the function only counts them.';
	END IF;

	SELECT * INTO events, first_seq, last_seq FROM idem.count_published_events(event_id, topic, key, since, until);
	IF dry_run THEN
		RETURN events;
	ELSIF events = 0 THEN
		RAISE EXCEPTION 'there is no such published event'
			USING ERRCODE = 'no_data_found',
				HINT = 'since and until refer to published_at, which is set anew when an event is sent again. '
					'Published events are kept for idem.event_retention.';
	END IF;
	PERFORM idem.check_event_count(events, expected, always_confirm => num_nonnulls(event_id, topic, key) = 0);

	-- The range of seq saves reading every leaf again.
	WITH resent AS (
		UPDATE idem.outbox AS o SET published_at = NULL, kafka_partition = NULL, kafka_offset = NULL
		WHERE CASE WHEN event_id IS NULL THEN o.seq BETWEEN first_seq AND last_seq ELSE o.event_id = event_id END
			AND (topic IS NULL OR o.topic = topic)
			AND (key IS NULL OR o.partition_key = key)
			AND o.published_at >= coalesce(since, '-infinity') AND o.published_at < coalesce(until, 'infinity')
		RETURNING o.created_at
	)
	SELECT count(*), min(resent.created_at) INTO events, oldest FROM resent;
	PERFORM idem.warn_if_old(oldest);

	PERFORM idem.durable();
	evidence := jsonb_build_object('events', events, 'event_id', event_id, 'topic', topic, 'key', key,
		'since', since, 'until', until);
	INSERT INTO idem.resolution (verdict, evidence, reason, resolved_by, resolved_at)
	VALUES ('resent', jsonb_strip_nulls(evidence), reason, session_user, clock_timestamp());
	RETURN events;
END
$$;
COMMENT ON FUNCTION idem.resend_events(uuid, text, text, timestamptz, timestamptz, text, boolean, bigint)
	IS 'internal: use idem_resend';

-- idem_resend(event_id, topic, key, since, until, reason, dry_run, expected) -> bigint, the number
--	of events
--
-- Has the relay send published events again, with the same event ids.  Use it if a topic in Kafka has lost
-- them.  For a consumer that calls inbox_apply, they are repeats.  New events of these topics are sent
-- after them.  Other topics do not wait.
--
--	event_id, topic, key	which published events, as for idem_requeue; if none is given: of all topics
--	since, until	only events that were published at or after since, and before until.  The last time
--				counts, if an event was sent again.  since is needed unless event_id is given
--	reason, dry_run	as for idem_requeue
--	expected	how many events fit; needed if there are more than 10,000, and if no event_id, topic or
--				key is given
--
-- Raises what idem_requeue raises.
CREATE OR REPLACE FUNCTION @extschema@.idem_resend(
	event_id uuid DEFAULT NULL,
	topic text DEFAULT NULL,
	key idem.id DEFAULT NULL,
	since timestamptz DEFAULT NULL,
	until timestamptz DEFAULT NULL,
	reason text DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT idem.lock_outbox(dry_run);
	SELECT idem.resend_events(event_id, topic, key::text, since, until, reason, dry_run, expected);
END;
COMMENT ON FUNCTION @extschema@.idem_resend(uuid, text, idem.id, timestamptz, timestamptz, text, boolean, bigint)
	IS 'sends published events again, with the same event ids';
--
-- Inbox
--
-- The table has 65 partitions (leaves).  The time in a version 7 UUID decides which of the leaves 0 to 63
-- has the id: the UTC day modulo 64.  Leaf 64 has all other ids.  So an id is always in the same leaf,
-- and the primary key makes it unique in the whole table.
--

-- idem.inbox_slot(event_id) -> smallint
--
-- The leaf of the inbox for an event id: the UTC day in a version 7 UUID (RFC 9562) modulo 64; 64 for all
-- other ids.
CREATE OR REPLACE FUNCTION idem.inbox_slot(event_id uuid) RETURNS smallint
	AS 'MODULE_PATHNAME', 'inbox_slot'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem.inbox_slot(uuid) IS 'number of the inbox partition for an event id: day of a version 7 UUID modulo 64, else 64';

DO $$ BEGIN IF to_regclass('idem.inbox') IS NULL THEN
	CREATE TABLE idem.inbox (
		consumer	text COLLATE "C" NOT NULL,
		event_id	uuid NOT NULL,
		slot		smallint NOT NULL,
		applied_at	timestamptz NOT NULL DEFAULT clock_timestamp(),
		PRIMARY KEY (consumer, event_id, slot),
		CONSTRAINT inbox_slot CHECK (slot = idem.inbox_slot(event_id))
	) PARTITION BY LIST (slot);
END IF; END $$;
COMMENT ON TABLE idem.inbox IS 'events that a consumer has applied';
COMMENT ON COLUMN idem.inbox.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.inbox.event_id IS 'id of the applied event (ce_id)';
COMMENT ON COLUMN idem.inbox.slot IS 'number of the partition of this table, which depends on the event id alone';
COMMENT ON COLUMN idem.inbox.applied_at IS 'when the consumer applied the event';

DO $$
DECLARE
	leaf text;
	remark text;
BEGIN
	FOR slot IN 0 .. 64 LOOP
		leaf := 'inbox_' || lpad(slot::text, 2, '0');
		IF to_regclass('idem.' || leaf) IS NULL THEN
			EXECUTE format('CREATE TABLE idem.%I PARTITION OF idem.inbox FOR VALUES IN (%s)', leaf, slot);
			PERFORM pg_extension_config_dump(('idem.' || leaf)::regclass, '');
		END IF;
		remark := CASE slot WHEN 64 THEN 'partition of idem.inbox for event ids that have no time'
			ELSE 'partition of idem.inbox for event ids of the UTC days whose number since 1970, modulo 64, is ' || slot END;
		IF obj_description(('idem.' || leaf)::regclass, 'pg_class') IS DISTINCT FROM remark THEN	-- COMMENT takes a lock
			EXECUTE format('COMMENT ON TABLE idem.%I IS %L', leaf, remark);
		END IF;
	END LOOP;
END
$$;

-- Ranges of event ids that the inbox has deleted.  If an id lies between first_id and last_id, and the
-- inbox does not have it, this consumer may have applied it: inbox_apply then raises ID006.  A consumer may
-- have several ranges for a leaf, and all of them count.  So rows of another server can be added by
-- logical replication.  Rows are never updated: a row with a larger range replaces the old one.
DO $$ BEGIN IF to_regclass('idem.inbox_forgotten') IS NULL THEN
	CREATE TABLE idem.inbox_forgotten (
		consumer	text COLLATE "C" NOT NULL,
		slot		smallint NOT NULL,
		first_id	uuid NOT NULL,
		last_id		uuid NOT NULL
	);
	CREATE INDEX inbox_forgotten_slot ON idem.inbox_forgotten (consumer, slot);
	ALTER TABLE idem.inbox_forgotten REPLICA IDENTITY FULL;
	PERFORM pg_extension_config_dump('idem.inbox_forgotten', '');
END IF; END $$;
COMMENT ON TABLE idem.inbox_forgotten IS 'ranges of event ids that the inbox has deleted, by consumer and partition';
COMMENT ON COLUMN idem.inbox_forgotten.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.inbox_forgotten.slot IS 'number of the inbox partition that had the ids';
COMMENT ON COLUMN idem.inbox_forgotten.first_id IS 'lowest deleted id';
COMMENT ON COLUMN idem.inbox_forgotten.last_id IS 'highest deleted id';

CREATE OR REPLACE FUNCTION idem.inbox_id(event_id text) RETURNS uuid
	AS 'MODULE_PATHNAME', 'inbox_id'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem.inbox_id(text) IS 'internal: the UUID under which the inbox has an event id; refuses what inbox_apply refuses';

-- It is planned for each id, because a generic plan would lock all leaves and their indexes.
CREATE OR REPLACE FUNCTION idem.inbox_xmin(consumer text, id uuid) RETURNS xid
	LANGUAGE plpgsql STABLE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET plan_cache_mode = force_custom_plan
AS $$
#variable_conflict use_variable
DECLARE
	slot	CONSTANT smallint := idem.inbox_slot(id);
BEGIN
	RETURN (SELECT i.xmin FROM idem.inbox AS i WHERE i.consumer = consumer AND i.event_id = id AND i.slot = slot);
END
$$;
COMMENT ON FUNCTION idem.inbox_xmin(text, uuid) IS 'internal: the transaction that stored an id in the inbox, or NULL';

CREATE OR REPLACE FUNCTION idem.inbox_has(consumer text, event_id uuid) RETURNS boolean
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN idem.inbox_xmin(consumer, event_id) IS NOT NULL;
COMMENT ON FUNCTION idem.inbox_has(text, uuid) IS 'internal: whether the inbox has an id';

-- inbox_apply(consumer, event_id) -> boolean
--
-- Returns true the first time that this consumer sees this event, and false for a repeat.  Call it in the
-- transaction that does the work for the event, and skip the work if it returns false.  If that
-- transaction rolls back, the event is new again.  The commit of a new id is flushed, also with
-- synchronous_commit = off.
--
--	consumer	name of the subscriber, 1 to 255 characters, no control characters
--	event_id	id of the event (ce_id): a UUID in any usual form, or another text with 1 to 255
--				characters and no control characters.  The table has another text as the UUID
--				idem_event_id('611a84fb-79f6-4f5d-b435-9aa34e877022', event_id)
--
-- In a WHERE clause, write (SELECT inbox_apply(...)).  A bare call runs for each row, and again after a concurrent
-- update, so its one true can go to a row that is not changed.  The cost only puts it behind simple conditions.
--
-- If another transaction applies the same event at this moment, it waits for that one: false if it
-- commits, true if it rolls back.  lock_timeout applies.
--
-- Raises 22004, 22023 (also if event_id is what programs write for a value that is missing or was not
-- decoded, such as the nil UUID, undefined, None, [B@1b6d3586, Resource id #33, b'...' or \x6f72), 40001, 55P03, ID006
-- (the event is so old that the inbox no longer knows whether this consumer has applied it; see idem.inbox_retention).
--
-- In the plain SQL install and above READ COMMITTED, an old id also raises 40001 if its partition was swept
-- since the snapshot.
CREATE OR REPLACE FUNCTION @extschema@.inbox_apply(consumer text, event_id text) RETURNS boolean
	AS 'MODULE_PATHNAME', 'inbox_apply'
	LANGUAGE C VOLATILE PARALLEL UNSAFE COST 100 SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION @extschema@.inbox_apply(text, text) IS 'true the first time a consumer sees an event, false for a repeat';

-- For an id that is a UUID, an integer or bytes; see outbox_emit.
CREATE OR REPLACE FUNCTION @extschema@.inbox_apply(consumer text, event_id idem.id) RETURNS boolean
	AS 'MODULE_PATHNAME', 'inbox_apply'
	LANGUAGE C VOLATILE PARALLEL UNSAFE COST 100 SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION @extschema@.inbox_apply(text, idem.id) IS 'true the first time a consumer sees an event, false for a repeat';

-- extension only
CREATE OR REPLACE FUNCTION idem.inbox_apply_support(request internal) RETURNS internal
	AS 'MODULE_PATHNAME', 'inbox_apply_support'
	LANGUAGE C STRICT;
COMMENT ON FUNCTION idem.inbox_apply_support(internal) IS 'internal: warns of inbox_apply as a bare condition';
ALTER FUNCTION @extschema@.inbox_apply(text, text) SUPPORT idem.inbox_apply_support;
ALTER FUNCTION @extschema@.inbox_apply(text, idem.id) SUPPORT idem.inbox_apply_support;
-- end of extension only

-- inbox_apply_many(consumer, event_ids) -> boolean[]
--
-- Calls inbox_apply for each event of a list, and returns the results in the same order.  If an event is
-- in the list twice, only its first place can be true.
--
--	event_ids	up to 10,000 ids, none of them NULL; an empty list gives an empty one.
--
-- Two calls with the same events don't deadlock, whatever the order of their lists: rows are locked in the
-- order of their ids.  (Two transactions that each call it several times can deadlock.)
--
-- Raises what inbox_apply raises, and 22023 for a longer list.
CREATE OR REPLACE FUNCTION @extschema@.inbox_apply_many(consumer text, event_ids text[]) RETURNS boolean[]
	AS 'MODULE_PATHNAME', 'inbox_apply_many'
	LANGUAGE C VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION @extschema@.inbox_apply_many(text, text[]) IS 'inbox_apply for a list of events: whether each is new, in the order of the list';

-- For a list of UUIDs, integers or bytes.  consumer has another type too, or a list without a type would be ambiguous.
CREATE OR REPLACE FUNCTION @extschema@.inbox_apply_many(consumer idem.id, event_ids idem.id[]) RETURNS boolean[]
	AS 'MODULE_PATHNAME', 'inbox_apply_many'
	LANGUAGE C VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION @extschema@.inbox_apply_many(idem.id, idem.id[]) IS 'inbox_apply for a list of events: whether each is new, in the order of the list';
--
-- Dead letters: messages that a consumer could not apply
--
-- State       Meaning                  Next state  By
-- ----------  -----------------------  ----------  --------------------------------------------------------------------
-- (no row)                             dead        inbox_fail at the last attempt; inbox_hold behind an open letter
--                                      requeued    inbox_hold, if the letters ahead were settled meanwhile
-- dead        open: it waits for an    requeued    inbox_requeue; if it is held, also whoever settles the letter ahead
--             operator or, if it is    applied     inbox_mark_applied; inbox_apply_ordered of a copy of the event
--             held, for its turn       discarded   inbox_discard
-- requeued    open: it waits for       applied     inbox_take; inbox_mark_applied; inbox_apply_ordered of a copy
--             its consumer             dead        inbox_fail at the last attempt, which also clears held
--                                      discarded   inbox_discard
-- applied     settled with its effect  requeued    inbox_fail in the transaction that has taken it
--                                      discarded   inbox_discard by id, only if a copy has settled it
--                                      (no row)    the sweep; inbox_fail or inbox_hold, if the inbox lacks its id
-- discarded   settled without          requeued    inbox_requeue by id, with evidence
--             being applied            applied     inbox_mark_applied
--                                      (no row)    the sweep; inbox_fail or inbox_hold, from another position in Kafka
--
-- Stored value                         Meaning
-- -----------------------------------  --------------------------------------------------------------------------------
-- settled_at IS NULL                   The letter is open.  The sweep keeps it, and its id if the inbox has that.
-- held                                 It was stored to wait behind a letter of its key, and not because it failed.
-- created_at                           Also its place in the queue of its topic and key.
-- applied, with settled_at = now()     This transaction has taken it, so inbox_apply accepts an id that is too old.
-- error has settled_by_copy_prefix()   Another copy of the event was applied.  The prefix stays after a discard.
-- masked                               The stored message is incomplete, so it is never requeued.
-- maybe_applied                        When it failed, the inbox had its id or may have deleted it.  A requeue needs
--                                      evidence, unless the inbox has the id.
-- inbox_attempt.attempts > 0           Failures that no letter has counted yet.  retry_at is the end of the backoff.
-- inbox_attempt.attempts = 0           No failure: retry_at is when a held letter was released, for inbox_is_draining.
--
-- Function                             Order of row locks
-- -----------------------------------  --------------------------------------------------------------------------------
-- inbox_fail                           the counter in idem.inbox_attempt, then the letter
-- inbox_hold                           the last open letter of the key, the new letter, then its counter if it is due
-- inbox_take                           a letter that is not locked, then the next (*); the caller's inbox_apply follows
-- inbox_apply_ordered                  the letters in the order of the messages, their inbox ids, then the next (*)
-- inbox_mark_applied                   the letter, its inbox id, then the next (*)
-- inbox_requeue                        the letters in the order of their ids
-- inbox_discard                        the letters in the order of their ids, and after each one the next (*)
--
-- (*) Whoever settles a letter calls idem.release_next_letter, in 54_hold.sql.  If the next open letter of the key is
-- held, that function locks it, and then its counter.
--

DO $$ BEGIN IF to_regclass('idem.dead_letter') IS NULL THEN
	CREATE TABLE idem.dead_letter (
		consumer		text COLLATE "C" NOT NULL,
		event_id		uuid NOT NULL,
		state			text COLLATE "C" NOT NULL,
		topic			text NOT NULL,
		kafka_partition	integer NOT NULL,
		kafka_offset	bigint NOT NULL,
		error			text NOT NULL,
		attempts		integer NOT NULL,
		masked			boolean NOT NULL,
		maybe_applied	boolean NOT NULL,
		created_at		timestamptz NOT NULL DEFAULT clock_timestamp(),
		settled_at		timestamptz,
		message_id		bytea,
		key				bytea,
		value			bytea,
		headers			bytea[],
		held			boolean NOT NULL DEFAULT false,
		PRIMARY KEY (consumer, event_id),
		CONSTRAINT dead_letter_state CHECK (state = ANY (
			CASE WHEN settled_at IS NULL THEN '{dead,requeued}'::text[] ELSE '{applied,discarded}' END))
	);
	CREATE INDEX dead_letter_open ON idem.dead_letter (consumer, state, topic, kafka_partition, kafka_offset)
		WHERE settled_at IS NULL;
	PERFORM pg_extension_config_dump('idem.dead_letter', '');

	CREATE TABLE idem.inbox_attempt (
		consumer	text COLLATE "C" NOT NULL,
		event_id	uuid NOT NULL,
		attempts	integer NOT NULL,
		retry_at	timestamptz NOT NULL,
		PRIMARY KEY (consumer, event_id)
	);
	PERFORM pg_extension_config_dump('idem.inbox_attempt', '');
END IF; END $$;
-- It has a digest, because a key can be too large for an index.
DO $$ BEGIN IF to_regclass('idem.dead_letter_requeued') IS NULL THEN
	CREATE INDEX dead_letter_requeued ON idem.dead_letter (consumer, topic, kafka_partition, sha256(key), kafka_offset)
		WHERE state = 'requeued' AND key IS NOT NULL;
END IF; END $$;
DO $$ BEGIN IF to_regclass('idem.dead_letter_key') IS NULL THEN
	CREATE INDEX dead_letter_key ON idem.dead_letter (consumer, topic, sha256(key), created_at)
		WHERE settled_at IS NULL AND key IS NOT NULL;
END IF; END $$;
COMMENT ON TABLE idem.dead_letter IS 'messages that a consumer has given up';
COMMENT ON COLUMN idem.dead_letter.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.dead_letter.event_id
	IS 'id of the event as in idem.inbox; without a valid id, derived from position and content';
COMMENT ON COLUMN idem.dead_letter.state IS 'open: dead or requeued; settled: applied or discarded';
COMMENT ON COLUMN idem.dead_letter.topic IS 'Kafka topic';
COMMENT ON COLUMN idem.dead_letter.kafka_partition IS 'partition of the message';
COMMENT ON COLUMN idem.dead_letter.kafka_offset IS 'offset of the message';
COMMENT ON COLUMN idem.dead_letter.error IS 'why the last attempt failed';
COMMENT ON COLUMN idem.dead_letter.attempts IS 'failed attempts';
COMMENT ON COLUMN idem.dead_letter.masked
	IS 'whether a mask replaced or left out something; then the letter cannot be requeued';
COMMENT ON COLUMN idem.dead_letter.maybe_applied
	IS 'whether the consumer may have applied the event before it became a letter';
COMMENT ON COLUMN idem.dead_letter.created_at IS 'when the message became a letter';
COMMENT ON COLUMN idem.dead_letter.settled_at
	IS 'when the letter was applied or discarded; NULL: it is open, and never expires';
COMMENT ON COLUMN idem.dead_letter.message_id IS 'id as the message had it';
COMMENT ON COLUMN idem.dead_letter.key IS 'key of the message';
COMMENT ON COLUMN idem.dead_letter.value IS 'value of the message';
COMMENT ON COLUMN idem.dead_letter.headers IS 'headers of the message: name, value, name, value, ...';
COMMENT ON COLUMN idem.dead_letter.held
	IS 'whether the message has not failed, but was stored to wait behind an earlier letter of its key';
COMMENT ON TABLE idem.inbox_attempt IS 'internal: attempt counters of inbox_fail';
COMMENT ON COLUMN idem.inbox_attempt.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.inbox_attempt.event_id IS 'as in idem.dead_letter';
COMMENT ON COLUMN idem.inbox_attempt.attempts IS 'failed attempts';
COMMENT ON COLUMN idem.inbox_attempt.retry_at IS 'end of the backoff';

--
-- Rules and checks that the functions on dead letters share
--

-- The same as settled_at IS NULL.  With that condition, a lookup by id could read all of a consumer's open letters
-- from a partial index.
CREATE OR REPLACE FUNCTION idem.is_open_letter(state text) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN state IN ('dead', 'requeued');
COMMENT ON FUNCTION idem.is_open_letter(text) IS 'internal: whether a letter is neither applied nor discarded';

-- A letter is also settled when another copy of its event is applied.  Only the beginning of its error records that.
CREATE OR REPLACE FUNCTION idem.settled_by_copy_prefix() RETURNS text
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN 'a copy was applied after: ';
COMMENT ON FUNCTION idem.settled_by_copy_prefix() IS 'internal: marks the error of a letter that a copy has settled';

CREATE OR REPLACE FUNCTION idem.is_settled_by_copy(error text) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN starts_with(error, idem.settled_by_copy_prefix());
COMMENT ON FUNCTION idem.is_settled_by_copy(text) IS 'internal: whether a copy of its event has settled a letter';

-- idem.is_own_row(row_xmin) -> boolean
--
-- Whether this transaction wrote a row that it sees, in a savepoint or not: of all others it sees only committed rows.
CREATE OR REPLACE FUNCTION idem.is_own_row(row_xmin xid) RETURNS boolean
	LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	-- xmin has only the low 32 bits of an id.  The ids of savepoints follow that of their transaction.
	own_id		CONSTANT bigint := pg_current_xact_id()::text::bigint;
	distance	CONSTANT bigint := (row_xmin::text::bigint - own_id) & x'FFFFFFFF'::bigint;
BEGIN
	RETURN pg_xact_status((own_id + distance)::text::xid8) = 'in progress';
EXCEPTION WHEN invalid_parameter_value THEN
	-- That id is in the future, so the row is from an earlier transaction.
	RETURN false;
END
$$;
COMMENT ON FUNCTION idem.is_own_row(xid) IS 'internal: whether this transaction wrote a row, for inbox_fail';

CREATE OR REPLACE FUNCTION idem.valid_inbox_id(message_id bytea) RETURNS uuid
	LANGUAGE plpgsql STABLE STRICT PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN idem.inbox_id(convert_from(message_id, 'UTF8'));
EXCEPTION WHEN data_exception THEN
	RETURN NULL;
END
$$;
COMMENT ON FUNCTION idem.valid_inbox_id(bytea)
	IS 'internal: idem.inbox_id for the bytes of a message; NULL if they are no valid id';

CREATE OR REPLACE FUNCTION idem.check_message(consumer text, topic text, kafka_partition integer, kafka_offset bigint,
	headers bytea[]) RETURNS void
	LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM idem.require('consumer', consumer ~ '^[^[:cntrl:]]{1,255}$' AND consumer ~ E'\\S',
			'Give the same name as to inbox_apply.'),
		idem.require('topic', length(topic) BETWEEN 1 AND 249, 'Give the topic of the message.'),
		idem.require('kafka_partition', kafka_partition >= 0, 'Give the partition of the message.'),
		idem.require('kafka_offset', kafka_offset >= 0, 'Give the offset of the message.'),
		idem.require('headers', cardinality(headers) % 2 = 0,
			'Give name, value, name, value, and so on. A value may be null.');
END
$$;
COMMENT ON FUNCTION idem.check_message(text, text, integer, bigint, bytea[])
	IS 'internal: checks the arguments of inbox_fail and inbox_hold';

CREATE OR REPLACE FUNCTION idem.maybe_applied(consumer text, id uuid) RETURNS boolean
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
BEGIN
	RETURN idem.inbox_has(consumer, id) OR EXISTS (
		SELECT FROM idem.inbox_forgotten AS f
		WHERE f.consumer = consumer AND f.slot = idem.inbox_slot(id) AND id BETWEEN f.first_id AND f.last_id);
END
$$;
COMMENT ON FUNCTION idem.maybe_applied(text, uuid) IS 'internal: whether the inbox has an id, or may have deleted it';

-- A settled letter must not swallow an event that was sent again, or whose id was deleted to apply it again.
CREATE OR REPLACE FUNCTION idem.drop_outdated_letter(consumer text, id uuid,
	topic text, kafka_partition integer, kafka_offset bigint) RETURNS void
	LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
BEGIN
	DELETE FROM idem.dead_letter AS l WHERE l.consumer = consumer AND l.event_id = id AND CASE l.state
		WHEN 'discarded' THEN (l.topic, l.kafka_partition, l.kafka_offset) <> (topic, kafka_partition, kafka_offset)
		WHEN 'applied' THEN NOT idem.inbox_has(consumer, id) END;
END
$$;
COMMENT ON FUNCTION idem.drop_outdated_letter(text, uuid, text, integer, bigint)
	IS 'internal: makes room for a new letter of an event';
--
-- What operators do with dead letters
--
-- SELECT FROM idem.dead_letter LIMIT 0 is a guard: a SQL-standard body locks that table by its OID, or fails if it is
-- gone.  The owner of the database then can't drop idem in order to replace objects that PL/pgSQL looks up by name.
--
-- A requeue or discard chooses its letters without locks.  It then locks them in the order of their ids, and checks
-- each again.  It does so one by one, because for a list of ids the planner could read all letters of the consumer.
--

-- The letter with this id, in any state.  Without an id, the consumer's open letters that are not held.
CREATE OR REPLACE FUNCTION idem.choose_letters(consumer text, event_id uuid, topic text)
	RETURNS TABLE (id uuid, state text, settled_by_copy boolean, masked boolean, maybe_applied boolean)
	LANGUAGE plpgsql STABLE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_sort = off SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
	IF event_id IS NOT NULL THEN
		RETURN QUERY
			SELECT l.event_id, l.state, idem.is_settled_by_copy(l.error), l.masked, l.maybe_applied
			FROM idem.dead_letter AS l
			WHERE l.consumer = consumer AND l.event_id = event_id AND l.topic = coalesce(topic, l.topic);
	ELSE
		-- ORDER BY leaves the planner no other index than dead_letter_open.
		RETURN QUERY
			SELECT l.event_id, l.state, idem.is_settled_by_copy(l.error), l.masked, l.maybe_applied
			FROM idem.dead_letter AS l
			WHERE l.consumer = consumer AND l.settled_at IS NULL AND NOT l.held AND l.topic = coalesce(topic, l.topic)
			ORDER BY l.state;
	END IF;
END
$$;
COMMENT ON FUNCTION idem.choose_letters(text, uuid, text) IS 'internal: the letters that an operator has named';

CREATE OR REPLACE FUNCTION idem.check_letter_count(chosen bigint, expected bigint) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	most_without_expected	CONSTANT integer := 10000;
BEGIN
	IF chosen = 0 THEN
		RAISE EXCEPTION 'there is no such dead letter'
			USING ERRCODE = 'no_data_found',
				HINT = 'SELECT consumer, event_id, state FROM idem.dead_letter lists the letters.';
	END IF;
	PERFORM idem.require('expected', coalesce(chosen = expected, chosen <= most_without_expected), format(
		'It must be the number of letters that would change. To change all of them, add expected => %s.', chosen));
END
$$;
COMMENT ON FUNCTION idem.check_letter_count(bigint, bigint)
	IS 'internal: refuses to change no letter, or a number that the operator does not expect';

CREATE OR REPLACE FUNCTION idem.audit_letters(
	verdict text, consumer text, topic text, letters uuid[], reason text, details jsonb) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
	choice	CONSTANT jsonb := jsonb_build_object('consumer', consumer, 'topic', topic, 'letters', letters);
BEGIN
	PERFORM idem.durable();
	INSERT INTO idem.resolution (verdict, evidence, reason, resolved_by, resolved_at)
	VALUES (verdict, jsonb_strip_nulls(choice || details), reason, session_user, clock_timestamp());
END
$$;
COMMENT ON FUNCTION idem.audit_letters(text, text, text, uuid[], text, jsonb)
	IS 'internal: records what an operator has done with letters';

--
-- Requeue, and undo a discard
--

CREATE OR REPLACE FUNCTION idem.is_evidence(evidence jsonb) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN coalesce(evidence NOT IN ('null', '{}', '[]', '""'), false);
COMMENT ON FUNCTION idem.is_evidence(jsonb) IS 'internal: whether evidence is neither missing nor empty';

-- Requeues those of the chosen letters that are still in one of these states, audits that, and returns their number.
CREATE OR REPLACE FUNCTION idem.requeue_chosen(
	consumer text, topic text, chosen uuid[], states text[], reason text, evidence jsonb) RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
DECLARE
	id			uuid;
	requeued	uuid[] := '{}';
BEGIN
	FOR id IN SELECT unnest(chosen) ORDER BY 1 LOOP
		-- After a wait for this lock, the UPDATE also sees a letter that has replaced this one.
		PERFORM FROM idem.dead_letter AS l WHERE l.consumer = consumer AND l.event_id = id FOR NO KEY UPDATE;
		UPDATE idem.dead_letter AS l SET state = 'requeued', settled_at = NULL
		WHERE l.consumer = consumer AND l.event_id = id AND l.state = ANY (states) AND NOT l.masked;
		IF FOUND THEN
			requeued := array_append(requeued, id);
		END IF;
	END LOOP;
	PERFORM idem.audit_letters('requeued', consumer, topic, requeued, reason,
		jsonb_build_object('never_applied', evidence));
	RETURN cardinality(requeued);
END
$$;
COMMENT ON FUNCTION idem.requeue_chosen(text, text, uuid[], text[], text, jsonb) IS 'internal: use inbox_requeue';

CREATE OR REPLACE FUNCTION idem.undo_discard(
	consumer text, event_id uuid, topic text, reason text, evidence jsonb, dry_run boolean, expected bigint)
	RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	-- Meanwhile, the event may come again and fail, which makes its letter dead.
	states		CONSTANT text[] := '{discarded,dead}';
	chosen		uuid[] := '{}';
	obstacle	text;
BEGIN
	SELECT CASE
		WHEN l.settled_by_copy THEN 'Another copy of the event was applied.'
		WHEN idem.inbox_has(consumer, event_id) THEN 'The inbox has its id, so the event was applied.'
		WHEN l.masked THEN 'A masked dead letter is incomplete: have the event sent again.'
		WHEN NOT idem.is_evidence(evidence) THEN
			'It may have been applied by hand, or before the inbox deleted its id. '
			'If its effect is missing, say how you know in evidence.'
		END
	INTO obstacle FROM idem.choose_letters(consumer, event_id, topic) AS l;

	IF obstacle IS NULL THEN
		chosen := ARRAY(SELECT id FROM idem.choose_letters(consumer, event_id, topic) WHERE state = ANY (states));
	ELSIF dry_run IS NOT TRUE THEN
		RAISE EXCEPTION 'dead letter % was discarded, and is not requeued', event_id
			USING ERRCODE = 'no_data_found', HINT = obstacle;
	END IF;
	IF dry_run THEN
		RETURN cardinality(chosen);
	END IF;
	PERFORM idem.check_letter_count(cardinality(chosen), expected);
	RETURN idem.requeue_chosen(consumer, topic, chosen, states, reason, evidence);
END
$$;
COMMENT ON FUNCTION idem.undo_discard(text, uuid, text, text, jsonb, boolean, bigint) IS 'internal: use inbox_requeue';

CREATE OR REPLACE FUNCTION idem.requeue_letters(
	consumer text, event_id uuid, topic text, reason text, evidence jsonb, dry_run boolean, expected bigint)
	RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	chosen		uuid[];
	obstacles	text;
BEGIN
	PERFORM idem.require('consumer', consumer <> '', 'Give the name of the consumer, as in idem.dead_letter.');
	IF event_id IS NOT NULL THEN
		IF (SELECT state FROM idem.choose_letters(consumer, event_id, topic)) = 'discarded' THEN
			RETURN idem.undo_discard(consumer, event_id, topic, reason, evidence, dry_run, expected);
		END IF;
	END IF;

	WITH dead AS MATERIALIZED (
		SELECT l.id, CASE
			WHEN l.masked THEN 'A masked letter is incomplete: discard it, and then have the event sent again.'
			WHEN idem.is_evidence(evidence) THEN NULL
			WHEN l.maybe_applied AND NOT idem.inbox_has(consumer, l.id) THEN
				'The inbox no longer knows whether an old event was applied: '
				'if its effect is missing, say how you know in evidence.'
			END AS obstacle
		FROM idem.choose_letters(consumer, event_id, topic) AS l WHERE l.state = 'dead'
	)
	SELECT coalesce(array_agg(id) FILTER (WHERE obstacle IS NULL), '{}'), string_agg(DISTINCT obstacle, ' ')
	INTO chosen, obstacles FROM dead;

	IF obstacles IS NOT NULL AND chosen = '{}' AND dry_run IS NOT TRUE THEN
		RAISE EXCEPTION 'none of these letters can be requeued' USING ERRCODE = 'ID002', HINT = obstacles;
	ELSIF obstacles IS NOT NULL THEN
		RAISE WARNING 'some letters cannot be requeued, and stay dead' USING HINT = obstacles;
	END IF;
	IF dry_run THEN
		RETURN cardinality(chosen);
	END IF;
	PERFORM idem.check_letter_count(cardinality(chosen), expected);
	RETURN idem.requeue_chosen(consumer, topic, chosen, '{dead}', reason, evidence);
END
$$;
COMMENT ON FUNCTION idem.requeue_letters(text, uuid, text, text, jsonb, boolean, bigint)
	IS 'internal: use inbox_requeue';

-- inbox_requeue(consumer, event_id, topic, reason, evidence, dry_run, expected) -> bigint, the number of dead letters
--
-- Offers dead letters to their consumer again, which fetches them with inbox_take.  Those that are masked, or
-- need evidence, stay dead, with a warning.
--
--	event_id, topic		which ones; without them, all of the consumer.  A held one is chosen only by its id
--	evidence			how the operator knows that the effect is missing.  A discarded one needs it, and so does an
--						event that is too old for the inbox (ID006)
--	reason, dry_run, expected	as for idem_requeue
--
-- A discarded dead letter is chosen only by its id, until the sweep removes it.  It is refused if it is masked, if a
-- copy of its event has settled it, or if the inbox has its id.  Later events of its key may have been applied
-- meanwhile.
--
-- Raises 22004, 22023, P0002 (no dead letter fits, or it stays discarded), ID002 (none of those that fit can be
-- requeued).
CREATE OR REPLACE FUNCTION @extschema@.inbox_requeue(
	consumer text,
	event_id idem.id DEFAULT NULL,
	topic text DEFAULT NULL,
	reason text DEFAULT NULL,
	evidence jsonb DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.dead_letter LIMIT 0;
	SELECT idem.requeue_letters(consumer, idem.inbox_id(event_id::text), topic, reason, evidence, dry_run, expected);
END;
COMMENT ON FUNCTION @extschema@.inbox_requeue(text, idem.id, text, text, jsonb, boolean, bigint)
	IS 'offers dead letters to their consumer again';

--
-- Discard
--

-- Scripts discard a letter after they have sent a corrected copy, which may have settled it by then.
CREATE OR REPLACE FUNCTION idem.may_discard(state text, settled_by_copy boolean) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN idem.is_open_letter(state) OR (state = 'applied' AND settled_by_copy);
COMMENT ON FUNCTION idem.may_discard(text, boolean) IS 'internal: whether a letter can be discarded';

-- Discards those of the chosen letters that still allow it.  was_requeued: those that a consumer was about to take.
CREATE OR REPLACE FUNCTION idem.discard_chosen(consumer text, chosen uuid[],
	OUT discarded uuid[], OUT was_requeued uuid[])
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
DECLARE
	id			uuid;
	old_state	text;
	letter		record;
BEGIN
	discarded := '{}';
	FOR id IN SELECT unnest(chosen) ORDER BY 1 LOOP
		SELECT l.state INTO old_state FROM idem.dead_letter AS l
		WHERE l.consumer = consumer AND l.event_id = id FOR NO KEY UPDATE;
		UPDATE idem.dead_letter AS l SET state = 'discarded', settled_at = clock_timestamp()
		WHERE l.consumer = consumer AND l.event_id = id AND idem.may_discard(l.state, idem.is_settled_by_copy(l.error))
		RETURNING l.topic, l.key, l.created_at INTO letter;
		CONTINUE WHEN NOT FOUND;

		discarded := array_append(discarded, id);
		IF old_state = 'requeued' THEN
			was_requeued := array_append(was_requeued, id);
		END IF;
		PERFORM idem.release_next_letter(consumer, letter.topic, letter.key, letter.created_at);
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem.discard_chosen(text, uuid[]) IS 'internal: use inbox_discard';

CREATE OR REPLACE FUNCTION idem.discard_letters(
	consumer text, event_id uuid, topic text, reason text, dry_run boolean, expected bigint) RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	chosen			uuid[];
	discarded		uuid[];
	was_requeued	uuid[];
	details			jsonb := '{}';
BEGIN
	PERFORM idem.require('consumer', consumer <> '', 'Give the name of the consumer, as in idem.dead_letter.'),
		idem.require('reason', dry_run IS TRUE OR reason <> '',
			'Say why the letters are given up, for example reason => ''test data''.');
	chosen := ARRAY(
		SELECT id FROM idem.choose_letters(consumer, event_id, topic) WHERE idem.may_discard(state, settled_by_copy));
	IF dry_run THEN
		RETURN cardinality(chosen);
	END IF;
	PERFORM idem.check_letter_count(cardinality(chosen), expected);

	SELECT * INTO discarded, was_requeued FROM idem.discard_chosen(consumer, chosen);
	-- An operator who names a letter by its id means that one.
	IF was_requeued IS NOT NULL AND event_id IS NULL THEN
		RAISE WARNING 'discarded dead letters that were requeued, and not yet applied: %', cardinality(was_requeued)
			USING DETAIL = 'The discard''s row in idem.resolution lists their ids as "was_requeued".',
				HINT = 'To keep them, roll back and discard the others by id. '
					'If this has committed, see "Undo a discard" in docs/troubleshooting.md.';
		details := jsonb_build_object('was_requeued', was_requeued);
	END IF;
	PERFORM idem.audit_letters('discarded', consumer, topic, discarded, reason, details);
	RETURN cardinality(discarded);
END
$$;
COMMENT ON FUNCTION idem.discard_letters(text, uuid, text, text, boolean, bigint) IS 'internal: use inbox_discard';

-- inbox_discard(consumer, event_id, topic, reason, dry_run, expected) -> bigint, the number of dead letters
--
-- Settles open dead letters without applying them.  reason is needed.  Without an event_id it also takes requeued ones,
-- and warns if there are any.  One that a corrected copy of its event has settled can still be discarded by its id.
--
-- Raises 22004, 22023, P0002.
CREATE OR REPLACE FUNCTION @extschema@.inbox_discard(
	consumer text,
	event_id idem.id DEFAULT NULL,
	topic text DEFAULT NULL,
	reason text DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.dead_letter LIMIT 0;
	SELECT idem.discard_letters(consumer, idem.inbox_id(event_id::text), topic, reason, dry_run, expected);
END;
COMMENT ON FUNCTION @extschema@.inbox_discard(text, idem.id, text, text, boolean, bigint)
	IS 'settles dead letters without applying them';

--
-- Apply by hand
--

CREATE OR REPLACE FUNCTION idem.mark_letter_applied(consumer text, event_id uuid, reason text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
DECLARE
	letter	record;
BEGIN
	PERFORM idem.require('consumer', consumer <> '', 'Give the name of the consumer, as in idem.dead_letter.'),
		idem.require('event_id', event_id::text <> '', 'Give the id of the letter, as in idem.dead_letter.'),
		idem.require('reason', reason <> '', 'Say how it was applied, for example reason => ''seat granted by hand''.');

	SELECT l.state, l.topic, l.key, l.created_at, l.message_id INTO letter FROM idem.dead_letter AS l
	WHERE l.consumer = consumer AND l.event_id = event_id FOR UPDATE;
	PERFORM idem.check_letter_count(chosen => FOUND::integer, expected => 1);

	-- now(): as after inbox_take, inbox_apply then accepts an id that is too old for the inbox.
	UPDATE idem.dead_letter AS l SET state = 'applied', settled_at = now()
	WHERE l.consumer = consumer AND l.event_id = event_id;
	IF letter.state = 'applied' OR NOT @extschema@.inbox_apply(consumer, event_id::text) THEN
		RAISE EXCEPTION 'consumer "%" has already applied event %', consumer, event_id
			USING ERRCODE = 'ID002',
				HINT = 'Roll back, so that the effect is not doubled. If its letter is still open, use inbox_discard.';
	ELSIF idem.valid_inbox_id(letter.message_id) IS NULL THEN
		RAISE WARNING 'the message of letter % has no valid id', event_id
			USING DETAIL = 'A consumer that later finds an id in it would apply it again after a rewind.',
				HINT = 'If the consumer was at fault, roll back, repair it, and requeue the letter.';
	END IF;
	PERFORM idem.release_next_letter(consumer, letter.topic, letter.key, letter.created_at);
	-- idem.resolution has no verdict "applied", so this is audited as a kind of discard.
	PERFORM idem.audit_letters('discarded', consumer, NULL, ARRAY[event_id], reason, '{"applied_by_hand": true}');
END
$$;
COMMENT ON FUNCTION idem.mark_letter_applied(text, uuid, text) IS 'internal: use inbox_mark_applied';

-- inbox_mark_applied(consumer, event_id, reason) -> void
--
-- For an operator who applies the effect of a dead letter by hand, in the same transaction.  It settles the dead
-- letter, which may be open or discarded, and stores its id in the inbox, so that a rewind or a resend does not run the
-- effect again.
--
-- Raises 22004, 22023, P0002, ID002 (the consumer has applied the event meanwhile).
CREATE OR REPLACE FUNCTION @extschema@.inbox_mark_applied(consumer text, event_id idem.id, reason text) RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.dead_letter LIMIT 0;
	SELECT idem.mark_letter_applied(consumer, idem.inbox_id(event_id::text), reason);
END;
COMMENT ON FUNCTION @extschema@.inbox_mark_applied(text, idem.id, text)
	IS 'settles a dead letter whose effect an operator has applied by hand';
--
-- How consumers fetch requeued dead letters
--
-- SELECT FROM idem.dead_letter LIMIT 0 is a guard: a SQL-standard body locks that table by its OID, or fails if it is
-- gone.  The owner of the database then can't drop idem in order to replace objects that PL/pgSQL looks up by name.
--

-- Locks the first letter of a topic that may be applied now, in the partitions after the given one.
--
-- OFFSET 0 keeps a subquery a lookup for each letter: right after a requeue, the statistics know of none, and a join
-- would compare all pairs.  Its ORDER BY chooses the index.
CREATE OR REPLACE FUNCTION idem.lock_next_letter(consumer text, topic text, last_partition integer, except_ids bytea[],
	OUT id uuid)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_sort = off SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
	SELECT n.event_id INTO id FROM idem.dead_letter AS n
	WHERE n.consumer = consumer AND n.state = 'requeued' AND n.settled_at IS NULL AND n.topic = topic
		AND n.kafka_partition > coalesce(last_partition, -1)

		-- The caller does not pass it over, under either of its ids.
		AND (n.message_id IN (SELECT unnest(except_ids))
			OR convert_to(n.event_id::text, 'UTF8') IN (SELECT unnest(except_ids))) IS NOT TRUE

		-- Its backoff is over.
		AND NOT EXISTS (
			SELECT FROM idem.inbox_attempt AS a
			WHERE a.consumer = n.consumer AND a.event_id = n.event_id AND a.retry_at > clock_timestamp())

		-- A letter that has failed waits for the requeued ones of its key with lower offsets, except those that are
		-- held behind it.  One that another instance has taken is requeued until that instance commits.
		AND NOT EXISTS (
			SELECT FROM idem.dead_letter AS earlier
			WHERE earlier.consumer = n.consumer AND earlier.topic = n.topic
				AND earlier.kafka_partition = n.kafka_partition AND sha256(earlier.key) = sha256(n.key)
				AND earlier.kafka_offset < n.kafka_offset AND earlier.state = 'requeued'
				AND NOT n.held AND (NOT earlier.held OR earlier.created_at < n.created_at)
			ORDER BY earlier.kafka_offset OFFSET 0)

		-- A held letter waits for all open ones of its key that arrived before it.
		AND NOT (n.held AND EXISTS (
			SELECT FROM idem.dead_letter AS ahead
			WHERE ahead.consumer = n.consumer AND ahead.topic = n.topic AND sha256(ahead.key) = sha256(n.key)
				AND ahead.settled_at IS NULL AND ahead.created_at < n.created_at
			ORDER BY ahead.created_at DESC OFFSET 0))
	ORDER BY n.kafka_partition, n.kafka_offset LIMIT 1 FOR UPDATE SKIP LOCKED;
END
$$;
COMMENT ON FUNCTION idem.lock_next_letter(text, text, integer, bytea[]) IS 'internal: the search of inbox_take';

-- Does the work of inbox_take, inbox_take_from and inbox_take_after, among the partitions that follow the given one.
CREATE OR REPLACE FUNCTION idem.take_letter_after(consumer text, topics text[], except_ids bytea[],
	last_topic text, last_partition integer)
	RETURNS TABLE (topic text, kafka_partition integer, kafka_offset bigint,
		event_id uuid, message_id bytea, key bytea, value bytea, headers bytea[])
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 1 SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_sort = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	created_at	timestamptz;
BEGIN
	PERFORM idem.require('consumer', consumer <> '', 'Give the same name as to inbox_apply.');
	-- On a standby, this fails even if there is no letter, so that an idle consumer looks for the primary.
	UPDATE idem.dead_letter AS l SET state = l.state WHERE false;

	-- Topic by topic, so that the letters of other topics are not read.
	WHILE event_id IS NULL LOOP
		IF topic IS NULL AND last_topic IS NOT NULL THEN
			topic := last_topic;
		ELSE
			SELECT n.topic INTO topic FROM idem.dead_letter AS n
			WHERE n.consumer = consumer AND n.state = 'requeued' AND n.settled_at IS NULL
				AND n.topic > coalesce(topic, '')
			ORDER BY n.topic, n.kafka_partition, n.kafka_offset LIMIT 1;
			IF NOT FOUND THEN
				RETURN;
			END IF;
			last_partition := NULL;
		END IF;
		CONTINUE WHEN topics IS NOT NULL AND array_position(topics, topic) IS NULL;
		event_id := idem.lock_next_letter(consumer, topic, last_partition, except_ids);
	END LOOP;

	-- inbox_apply recognizes the letter that its transaction has taken by settled_at = now().
	UPDATE idem.dead_letter AS l SET state = 'applied', settled_at = now()
	WHERE l.consumer = consumer AND l.event_id = event_id
	RETURNING l.kafka_partition, l.kafka_offset, l.message_id, l.key, l.value, l.headers, l.created_at
	INTO kafka_partition, kafka_offset, message_id, key, value, headers, created_at;
	PERFORM idem.release_next_letter(consumer, topic, key, created_at);
	RETURN NEXT;
END
$$;
COMMENT ON FUNCTION idem.take_letter_after(text, text[], bytea[], text, integer) IS 'internal: use inbox_take_after';

CREATE OR REPLACE FUNCTION idem.take_letter(consumer text, topics text[], except_ids bytea[])
	RETURNS TABLE (topic text, kafka_partition integer, kafka_offset bigint,
		event_id uuid, message_id bytea, key bytea, value bytea, headers bytea[])
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 1 SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN QUERY SELECT * FROM idem.take_letter_after(consumer, topics, except_ids, NULL, NULL);
END
$$;
COMMENT ON FUNCTION idem.take_letter(text, text[], bytea[]) IS 'internal: use inbox_take or inbox_take_from';

CREATE OR REPLACE FUNCTION idem.id_for_handler(message_id bytea, event_id uuid) RETURNS bytea
	LANGUAGE SQL STABLE PARALLEL UNSAFE
	RETURN CASE
		WHEN idem.valid_inbox_id(message_id) = event_id THEN message_id
		ELSE convert_to(event_id::text, 'UTF8')
	END;
COMMENT ON FUNCTION idem.id_for_handler(bytea, uuid) IS 'internal: the id as the message had it, if that is valid';

-- inbox_take(consumer) -> one row or none
--
-- The consumer's next requeued dead letter, which is settled when this transaction commits.  Handle it in the same
-- transaction like a message from Kafka, inbox_apply included; after a failure, roll back and call inbox_fail.
-- Skips dead letters that are in their backoff, or that another instance has taken, and the later ones of their
-- topic, partition and key.
CREATE OR REPLACE FUNCTION @extschema@.inbox_take(consumer text)
	RETURNS TABLE (topic text, kafka_partition integer, kafka_offset bigint,
		event_id bytea, key bytea, value bytea, headers bytea[])
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE ROWS 1 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.dead_letter LIMIT 0;
	SELECT l.topic, l.kafka_partition, l.kafka_offset, convert_to(l.event_id::text, 'UTF8'), l.key, l.value, l.headers
	FROM idem.take_letter(consumer, NULL, NULL) AS l;
END;
COMMENT ON FUNCTION @extschema@.inbox_take(text)
	IS 'the next requeued letter of a consumer, to apply in this transaction';

-- inbox_take_from(consumer, topics, except_ids) -> one row or none
--
-- Like inbox_take, for a handler that shares its name with others.  event_id is the id as the message had it, unless
-- that was not valid.
--
--	topics		only dead letters of these topics; NULL: of all
--	except_ids	dead letters to pass over, by the event_id that this function has returned for them
CREATE OR REPLACE FUNCTION @extschema@.inbox_take_from(consumer text, topics text[], except_ids bytea[] DEFAULT NULL)
	RETURNS TABLE (topic text, kafka_partition integer, kafka_offset bigint,
		event_id bytea, key bytea, value bytea, headers bytea[])
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE ROWS 1 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.dead_letter LIMIT 0;
	SELECT l.topic, l.kafka_partition, l.kafka_offset, idem.id_for_handler(l.message_id, l.event_id),
		l.key, l.value, l.headers
	FROM idem.take_letter(consumer, topics, except_ids) AS l;
END;
COMMENT ON FUNCTION @extschema@.inbox_take_from(text, text[], bytea[]) IS 'inbox_take for the letters of some topics';

-- inbox_take_after(consumer, topics, except_ids, last_topic, last_partition) -> one row or none
--
-- Like inbox_take_from, but partitions take turns: it begins with the one after that of the caller's last dead letter,
-- and wraps around.  Without a last_topic, it begins with the first.
CREATE OR REPLACE FUNCTION @extschema@.inbox_take_after(consumer text, topics text[], except_ids bytea[],
	last_topic text, last_partition integer)
	RETURNS TABLE (topic text, kafka_partition integer, kafka_offset bigint,
		event_id bytea, key bytea, value bytea, headers bytea[])
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE ROWS 1 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.dead_letter LIMIT 0;
	SELECT l.topic, l.kafka_partition, l.kafka_offset, idem.id_for_handler(l.message_id, l.event_id),
		l.key, l.value, l.headers
	-- The second call runs only if the first has found nothing.
	FROM (
		SELECT * FROM idem.take_letter_after(consumer, topics, except_ids, last_topic, last_partition)
		WHERE last_topic IS NOT NULL
		UNION ALL
		SELECT * FROM idem.take_letter(consumer, topics, except_ids)
		LIMIT 1) AS l;
END;
COMMENT ON FUNCTION @extschema@.inbox_take_after(text, text[], bytea[], text, integer)
	IS 'inbox_take_from in which partitions take turns';
--
-- Ordered consumers: a message waits behind the open dead letters of its topic and key
--
-- The open letters of a key form a queue, in the order of created_at.  A held letter is dead until the one ahead of it
-- is settled, which requeues it.  So a check for requeued letters does not read those that wait.
--
-- SELECT FROM idem.dead_letter LIMIT 0 is a guard: a SQL-standard body locks that table by its OID, or fails if it is
-- gone.  The owner of the database then can't drop idem in order to replace objects that PL/pgSQL looks up by name.
--

-- Whether a message has to wait behind the head, which is the first open letter of its key.
CREATE OR REPLACE FUNCTION idem.must_hold(consumer text, id uuid, head_id uuid, head_is_held boolean) RETURNS boolean
	LANGUAGE plpgsql STABLE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	-- A copy of the event that has failed overtakes nothing, and may have a corrected payload.
	IF id = head_id AND NOT head_is_held THEN
		RETURN false;
	END IF;
	-- inbox_apply_many answers for a duplicate, and raises its errors for an id that is missing or too old.
	RETURN id IS NOT NULL AND NOT idem.maybe_applied(consumer, id);
END
$$;
COMMENT ON FUNCTION idem.must_hold(text, uuid, uuid, boolean) IS 'internal: whether a message waits behind a letter';

-- inbox_apply_ordered(consumer, event_ids, topics, keys) -> text[]
--
-- Like inbox_apply_many, for messages that must not overtake an open letter of their topic and key.  For each:
--
--	new			do its work; if the event has an open letter, that is settled too
--	duplicate	skip it
--	hold		its id is not stored: pass the message to inbox_hold in this transaction
--
-- Raises what inbox_apply_many raises.
CREATE OR REPLACE FUNCTION @extschema@.inbox_apply_ordered(
	consumer text, event_ids bytea[], topics text[], keys bytea[])
	RETURNS text[]
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
#variable_conflict use_variable
DECLARE
	message		record;
	free_ids	text[] := '{}';
	free_places	integer[] := '{}';
	letter_ids	uuid[] := '{}';		-- for each free id, that of its open letter
	are_new		boolean[];
	outcomes	text[] := '{}';
BEGIN
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.dead_letter IN ACCESS SHARE MODE;
	PERFORM FROM pg_class WHERE oid = 'idem.dead_letter'::regclass AND pg_has_role(relowner, current_user, 'USAGE');
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	PERFORM idem.require('event_ids', cardinality(event_ids) <= 10000, 'Apply at most 10000 in one call.'),
		idem.require('topics', cardinality(topics) = cardinality(event_ids) AND array_position(topics, NULL) IS NULL,
			'Give the topic of each message.'),
		idem.require('keys', cardinality(keys) = cardinality(event_ids),
			'Give the key of each message, or null if it has none.');

	-- In one snapshot, so that no message of the list overtakes an earlier one that is held.
	-- place has the type of free_places, or array_append would convert that whole array for each message.
	FOR message IN
		SELECT m.place::integer, convert_from(m.event_id, 'UTF8') AS id,
			head.event_id AS head_id, head.held AS head_is_held
		FROM unnest(event_ids, topics, keys) WITH ORDINALITY AS m (event_id, topic, key, place)
		LEFT JOIN LATERAL (
			SELECT l.event_id, l.held FROM idem.dead_letter AS l
			WHERE l.consumer = consumer AND l.topic = m.topic AND sha256(l.key) = sha256(m.key) AND l.settled_at IS NULL
			ORDER BY l.created_at LIMIT 1) AS head ON true
		ORDER BY m.place
	LOOP
		outcomes := array_append(outcomes, 'hold');
		IF message.head_id IS NOT NULL THEN
			CONTINUE WHEN idem.must_hold(consumer, idem.inbox_id(message.id), message.head_id, message.head_is_held);
		END IF;
		free_ids := array_append(free_ids, message.id);
		free_places := array_append(free_places, message.place);
	END LOOP;

	-- A letter is locked before its id, as by inbox_take, or the two could deadlock.
	PERFORM FROM idem.dead_letter AS l WHERE l.consumer = consumer AND l.settled_at IS NULL ORDER BY l.state LIMIT 1;
	IF FOUND THEN
		letter_ids := ARRAY(
			SELECT idem.lock_open_letter(consumer, idem.inbox_id(free_id)) FROM unnest(free_ids) AS free_id);
	END IF;

	are_new := @extschema@.inbox_apply_many(consumer, free_ids);
	FOR n IN 1 .. cardinality(free_places) LOOP
		outcomes[free_places[n]] := CASE WHEN are_new[n] THEN 'new' ELSE 'duplicate' END;
		IF are_new[n] AND letter_ids[n] IS NOT NULL THEN
			PERFORM idem.settle_by_copy(consumer, letter_ids[n]);
		END IF;
	END LOOP;
	RETURN outcomes;
END
$$;
COMMENT ON FUNCTION @extschema@.inbox_apply_ordered(text, bytea[], text[], bytea[])
	IS 'inbox_apply_many that keeps the order of keys: new, duplicate or hold for each message';

CREATE OR REPLACE FUNCTION idem.lock_open_letter(consumer text, id uuid) RETURNS uuid
	LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
BEGIN
	PERFORM FROM idem.dead_letter AS l
	WHERE l.consumer = consumer AND l.event_id = id AND idem.is_open_letter(l.state) FOR UPDATE;
	RETURN CASE WHEN FOUND THEN id END;
END
$$;
COMMENT ON FUNCTION idem.lock_open_letter(text, uuid)
	IS 'internal: locks the open letter of an id; NULL if there is none';

CREATE OR REPLACE FUNCTION idem.settle_by_copy(consumer text, id uuid) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
DECLARE
	letter	record;
BEGIN
	UPDATE idem.dead_letter AS l
	SET state = 'applied', settled_at = clock_timestamp(), error = idem.settled_by_copy_prefix() || l.error
	WHERE l.consumer = consumer AND l.event_id = id
	RETURNING l.topic, l.key, l.created_at INTO letter;
	PERFORM idem.release_next_letter(consumer, letter.topic, letter.key, letter.created_at);
END
$$;
COMMENT ON FUNCTION idem.settle_by_copy(text, uuid)
	IS 'internal: settles the letter of an event that this transaction applies';

-- Whoever settles the last letter must see the one that is about to follow it.  So this waits for a transaction that
-- is settling it, and keeps others from doing so.  It updates the row, since a mere lock would not make a transaction
-- with an older snapshot fail.
CREATE OR REPLACE FUNCTION idem.lock_last_letter(consumer text, topic text, key bytea, OUT created_at timestamptz)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_sort = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	id	uuid;
BEGIN
	LOOP
		SELECT l.event_id, l.created_at INTO id, created_at FROM idem.dead_letter AS l
		WHERE l.consumer = consumer AND l.topic = topic AND sha256(l.key) = sha256(key) AND l.settled_at IS NULL
		ORDER BY l.created_at DESC LIMIT 1;
		EXIT WHEN NOT FOUND;
		UPDATE idem.dead_letter AS l SET held = l.held
		WHERE l.consumer = consumer AND l.event_id = id AND idem.is_open_letter(l.state);
		EXIT WHEN FOUND;
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem.lock_last_letter(text, text, bytea)
	IS 'internal: locks the last open letter of a key; NULL if there is none';

-- Does the work of inbox_hold, which has locked idem.dead_letter by its OID.
CREATE OR REPLACE FUNCTION idem.hold_message(consumer text, topic text, kafka_partition integer, kafka_offset bigint,
	event_id bytea, key bytea, value bytea, headers bytea[], mask text[])
	RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	id		CONSTANT uuid := idem.inbox_id(convert_from(event_id, 'UTF8'));
	ahead	timestamptz;
BEGIN
	PERFORM idem.check_message(consumer, topic, kafka_partition, kafka_offset, headers),
		idem.require('event_id', length(event_id) > 0, 'Give the same id as to inbox_apply_ordered.'),
		idem.require('key', length(key) >= 0, 'A message without a key is never held.');
	-- The offset is committed on the word of this.
	PERFORM idem.durable();

	ahead := idem.lock_last_letter(consumer, topic, key);
	PERFORM idem.drop_outdated_letter(consumer, id, topic, kafka_partition, kafka_offset);
	IF EXISTS (SELECT FROM idem.dead_letter AS l WHERE l.consumer = consumer AND l.event_id = id) THEN
		RETURN;		-- a redelivery
	END IF;
	IF (idem.mask_message(value, headers, mask)).is_masked THEN
		RAISE EXCEPTION
			'event % has to wait behind a dead letter of its key, but the mask keeps it from being stored', id
			USING ERRCODE = 'ID008', HINT = 'Roll back, and try again until that letter is applied or discarded.';
	END IF;

	-- The letter ahead may have been settled meanwhile, and the clock may have stepped back.
	INSERT INTO idem.dead_letter
		(consumer, event_id, topic, kafka_partition, kafka_offset, message_id, key, value, headers,
		held, error, attempts, masked, maybe_applied, state, created_at)
	VALUES (consumer, id, topic, kafka_partition, kafka_offset, event_id, key, value, headers,
		true, 'held behind an earlier letter of its key', 0, false, false,
		CASE WHEN ahead IS NULL THEN 'requeued' ELSE 'dead' END, greatest(clock_timestamp(), ahead + interval '1 us'))
	ON CONFLICT ON CONSTRAINT dead_letter_pkey DO NOTHING;
	-- As idem.release_next_letter would have.
	IF FOUND AND ahead IS NULL THEN
		INSERT INTO idem.inbox_attempt VALUES (consumer, id, 0, clock_timestamp()) ON CONFLICT DO NOTHING;
	END IF;
END
$$;
COMMENT ON FUNCTION idem.hold_message(text, text, integer, bigint, bytea, bytea, bytea, bytea[], text[])
	IS 'internal: use inbox_hold';

-- inbox_hold(consumer, topic, kafka_partition, kafka_offset, event_id, key, ...) -> void
--
-- Stores a message as a held letter, after inbox_apply_ordered has said so.  inbox_take returns it once the earlier
-- letters of its topic and key are settled.  The arguments are those of inbox_fail.
--
-- Raises 22004, 22023, 25006, 40001, 55P03, ID008 (the mask would change the message, so it could never be applied).
CREATE OR REPLACE FUNCTION @extschema@.inbox_hold(
	consumer text,
	topic text,
	kafka_partition integer,
	kafka_offset bigint,
	event_id bytea,
	key bytea,
	value bytea,
	headers bytea[] DEFAULT NULL,
	mask text[] DEFAULT NULL)
	RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.dead_letter LIMIT 0;
	SELECT idem.hold_message(consumer, topic, kafka_partition, kafka_offset, event_id, key, value,
		ARRAY(SELECT unnest(headers)), mask);
END;
COMMENT ON FUNCTION @extschema@.inbox_hold(text, text, integer, bigint, bytea, bytea, bytea, bytea[], text[])
	IS 'stores a message that waits behind a dead letter of its key';

-- For the transaction that settles a letter.  If others ahead are still open, inbox_take waits for those too.
-- A counter without an attempt records the time, for inbox_is_draining.
CREATE OR REPLACE FUNCTION idem.release_next_letter(consumer text, topic text, key bytea, created_at timestamptz)
	RETURNS void
	LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_sort = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	id	uuid;
BEGIN
	UPDATE idem.dead_letter AS l SET state = 'requeued'
	WHERE l.consumer = consumer AND l.held AND idem.is_open_letter(l.state) AND l.event_id = (
		SELECT n.event_id FROM idem.dead_letter AS n
		WHERE n.consumer = consumer AND n.topic = topic AND sha256(n.key) = sha256(key)
			AND n.settled_at IS NULL AND n.created_at > created_at
		ORDER BY n.created_at LIMIT 1)
	RETURNING l.event_id INTO id;
	IF FOUND THEN
		INSERT INTO idem.inbox_attempt AS a VALUES (consumer, id, 0, clock_timestamp())
		ON CONFLICT ON CONSTRAINT inbox_attempt_pkey DO UPDATE SET retry_at = excluded.retry_at WHERE a.attempts = 0;
	END IF;
END
$$;
COMMENT ON FUNCTION idem.release_next_letter(text, text, bytea, timestamptz)
	IS 'internal: requeues the held letter behind one that is settled';

-- inbox_is_draining(consumer, topic, keys) -> boolean
--
-- Whether the held letters of one of these keys are being applied: the first of them has become due within the last
-- 10 seconds, and has not failed.  Ask before inbox_hold.  If so, roll back and let the messages wait in Kafka, since
-- a busy key could otherwise get letters faster than it loses them.
CREATE OR REPLACE FUNCTION @extschema@.inbox_is_draining(consumer text, topic text, keys bytea[]) RETURNS boolean
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_sort = off SET jit = off
BEGIN ATOMIC
	SELECT EXISTS (
		SELECT FROM unnest(keys) AS k (key),
			LATERAL (
				SELECT l.event_id, l.state FROM idem.dead_letter AS l
				WHERE l.consumer = inbox_is_draining.consumer AND l.topic = inbox_is_draining.topic
					AND sha256(l.key) = sha256(k.key) AND l.settled_at IS NULL
				ORDER BY l.created_at LIMIT 1) AS head,
			LATERAL (
				SELECT a.attempts, a.retry_at, a.xmin FROM idem.inbox_attempt AS a
				WHERE a.consumer = inbox_is_draining.consumer AND a.event_id = head.event_id OFFSET 0) AS counter
		WHERE head.state = 'requeued' AND counter.attempts = 0
			AND counter.retry_at > clock_timestamp() - interval '10 s'
			-- The caller's rollback would undo that release, again and again.
			AND NOT idem.is_own_row(counter.xmin));
END;
COMMENT ON FUNCTION @extschema@.inbox_is_draining(text, text, bytea[])
	IS 'whether the held letters of a key are being applied';
--
-- Whether this database is a copy, whose due calls the original may have made
--
-- The relay notes that in idem.paused.  But a database that only makes calls may have no relay.
--
-- SELECT FROM idem.paused LIMIT 0 is a guard: a SQL-standard body locks that table by its OID, or fails if it is
-- gone.  The owner of the database then can't drop idem in order to replace objects that PL/pgSQL looks up by name.
--

-- Whether calls that are not finished came with this database's template: their transaction is older than the database.
CREATE OR REPLACE FUNCTION idem.has_inherited_calls() RETURNS boolean
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN EXISTS (
		SELECT FROM idem.idempotency
		WHERE state = 'IN_PROGRESS' AND expires_at IS NULL
			AND abs(age(xmin)) > (SELECT age(xmin) FROM pg_database WHERE datname = current_database()));
COMMENT ON FUNCTION idem.has_inherited_calls() IS 'internal: whether a clone has unfinished calls of its template';

-- extension only
-- As in bgworker/server/paused.c.  The plain SQL install has its own, in plain/65_pause.sql.
CREATE OR REPLACE FUNCTION idem.copy_reason() RETURNS text
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	here	record;
	was		record;
BEGIN
	SELECT oid, age(xmin) AS age INTO here FROM pg_database WHERE datname = current_database();
	SELECT count(*) OVER () AS origins, database, published, recovery INTO was FROM idem.installation;
	IF was.origins > 1 THEN
		RETURN 'restored copy';
	ELSIF was.database <> here.oid THEN
		IF was.published OR idem.has_inherited_calls() OR EXISTS (SELECT FROM idem.outbox WHERE abs(age(xmin)) > here.age) THEN
			RETURN 'clone';
		END IF;
	ELSIF idem.last_recovery() NOT IN ('', was.recovery) THEN
		RETURN 'recovered copy';
	END IF;
	RETURN NULL;
END
$$;
COMMENT ON FUNCTION idem.copy_reason() IS 'internal: restored copy, recovered copy, clone, or NULL';
-- end of extension only

-- The rest of idem_copy_reason, which has locked idem.paused by its OID.
CREATE OR REPLACE FUNCTION idem.look_for_copy() RETURNS text
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
	here	CONSTANT oid := (SELECT oid FROM pg_database WHERE datname = current_database());
	pauses	CONSTANT text[] := ARRAY(SELECT reason FROM idem.paused WHERE reason NOT IN ('operator', 'died twice') ORDER BY paused_at);
	why		text;
BEGIN
	IF pg_is_in_recovery() THEN
		RAISE EXCEPTION 'a standby cannot tell whether it will be a copy'
			USING ERRCODE = 'read_only_sql_transaction', HINT = 'Connect to the primary server.';
	ELSIF 'tests' = ANY (pauses) THEN
		RETURN NULL;
	END IF;
	why := coalesce(pauses[1], idem.copy_reason());
	-- A clone of an empty template becomes an original, as it does when a relay looks.  Otherwise a later GRANT on the
	-- database would make its own calls look older than it.
	IF why IS NULL AND EXISTS (SELECT FROM idem.installation WHERE database <> here) THEN
		UPDATE idem.installation SET database = here WHERE true;
	END IF;
	RETURN why;
END
$$;
COMMENT ON FUNCTION idem.look_for_copy() IS 'internal: use idem_copy_reason';

-- idem_copy_reason() -> text
--
-- Why recovery should make no call in this database until idem_resume() is called: restored copy, recovered copy, clone
-- or sequence behind, as in idem.paused.  NULL: it is no copy, or it is marked for tests.  Call it in the transaction of
-- idem_claim_stale, before that.  Raises 25006 on a standby.
CREATE OR REPLACE FUNCTION @extschema@.idem_copy_reason()
	RETURNS text
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.paused LIMIT 0;
	SELECT idem.look_for_copy();
END;
COMMENT ON FUNCTION @extschema@.idem_copy_reason() IS 'why this database is a copy, in which no call should be made; NULL: it is none';
--
-- Citus
--
-- When Citus decides whether a transaction needs two-phase commit, it ignores writes to plain tables such as ours.  A
-- single worker node then commits before the coordinator.  A write to any table in Citus's metadata does count, so
-- triggers delete from an empty one.  The extension's direct writes fire no trigger, and do the same in idem_citus.c.
--

CREATE OR REPLACE FUNCTION idem.citus_join() RETURNS trigger
	LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	-- Once is enough for a transaction, and a batch has a statement for each message.
	IF current_setting('idem_citus.joined', true) IS DISTINCT FROM 'on' THEN
		DELETE FROM idem.citus_commit WHERE true;
		PERFORM set_config('idem_citus.joined', 'on', true);
	END IF;
	RETURN NULL;
END
$$;
COMMENT ON FUNCTION idem.citus_join() IS 'internal: has Citus commit this transaction in two phases';

-- It reads only catalogs, since the extension runs it with the rights of whoever reads idem.metrics.
CREATE OR REPLACE FUNCTION idem.citus_setup_missing() RETURNS boolean
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	written_tables	CONSTANT integer := 6;		-- those of idem.setup_citus
BEGIN
	IF to_regclass('pg_catalog.pg_dist_node') IS NULL THEN
		RETURN false;
	ELSIF EXISTS (SELECT FROM pg_dist_local_group WHERE groupid > 0)
		OR NOT EXISTS (SELECT FROM pg_dist_node WHERE groupid > 0)
	THEN
		RETURN false;
	END IF;
	RETURN NOT EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid = to_regclass('idem.citus_commit'))
		OR written_tables > (
			SELECT count(*) FROM pg_trigger
			WHERE tgfoid = to_regprocedure('idem.citus_join()') AND tgenabled IN ('O', 'A'));
END
$$;
COMMENT ON FUNCTION idem.citus_setup_missing()
	IS 'internal: whether this is a coordinator with worker nodes, and needs idem.setup_citus()';

-- idem.setup_citus() -> void
--
-- For the owner of idem, on the coordinator.  It adds only what is missing, and does nothing without Citus.  An install
-- does not call it, because Citus then refuses a program's own PREPARE TRANSACTION.
--
-- Raises 55000 on a worker node.  It locks the tables against writes, and raises 55P03 if it has to wait for long.
-- Even so, Citus may cancel an application's transaction with 40P01.
CREATE OR REPLACE FUNCTION idem.setup_citus() RETURNS void
	LANGUAGE plpgsql VOLATILE
	SET search_path = pg_catalog, pg_temp SET client_min_messages = warning SET lock_timeout = '100ms'
AS $$
DECLARE
	-- in the order in which most transactions write them
	written_tables	CONSTANT regclass[] :=
		'{idem.inbox_attempt, idem.dead_letter, idem.inbox, idem.idempotency, idem.outbox, idem.resolution}';
	command			text;
BEGIN
	IF to_regclass('pg_catalog.pg_dist_partition') IS NULL THEN
		RETURN;
	ELSIF EXISTS (SELECT FROM pg_dist_local_group WHERE groupid > 0) THEN
		RAISE EXCEPTION 'this is a Citus worker node'
			USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Call idem.setup_citus() on the coordinator.';
	END IF;

	CREATE TABLE IF NOT EXISTS idem.citus_commit ();
	FOR command IN
		-- A superuser may have made the table, but the trigger runs as the owner of idem.
		SELECT format('ALTER TABLE idem.citus_commit OWNER TO %s', proowner::regrole)
		FROM pg_proc
		WHERE oid = 'idem.citus_join()'::regprocedure
			AND NOT has_table_privilege(proowner, 'idem.citus_commit', 'DELETE')
		UNION ALL
		-- A backup role has to dump it.
		SELECT format('GRANT %s ON %s TO %s', privilege, object, role)
		FROM idem.rights_due() WHERE object = 'TABLE idem.citus_commit'
	LOOP
		EXECUTE command;
	END LOOP;
	IF NOT EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid = to_regclass('idem.citus_commit')) THEN
		PERFORM citus_add_local_table_to_metadata(to_regclass('idem.citus_commit'));
	END IF;

	FOR command IN
		SELECT CASE WHEN t.oid IS NULL
			THEN format('CREATE TRIGGER idem_citus_join BEFORE INSERT OR UPDATE OR DELETE ON %s '
				'EXECUTE FUNCTION idem.citus_join()', written)
			ELSE format('ALTER TABLE %s ENABLE TRIGGER %I', written, t.tgname) END
		FROM unnest(written_tables) AS written
			LEFT JOIN pg_trigger AS t ON t.tgrelid = written AND t.tgfoid = 'idem.citus_join()'::regprocedure
		WHERE t.oid IS NULL OR t.tgenabled NOT IN ('O', 'A')
		ORDER BY array_position(written_tables, written)
	LOOP
		EXECUTE command;
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem.setup_citus() IS 'makes the writes of idem commit atomically with those on Citus worker nodes';
--
-- Relay
--

-- idem.relay_state() -> one row about the relay of this database
CREATE OR REPLACE FUNCTION idem.relay_state(
	OUT pid integer,
	OUT state text,
	OUT hint text,
	OUT brokers text,
	OUT librdkafka text,
	OUT started_at timestamptz,
	OUT in_flight bigint,
	OUT published bigint,
	OUT failed bigint,
	OUT last_published_at timestamptz,
	OUT last_error text,
	OUT last_error_at timestamptz,
	OUT unmarked bigint,
	OUT window_rows bigint,
	OUT trying_keys bigint,
	OUT held_keys bigint,
	OUT stopped_topics bigint,
	OUT parked bigint,
	OUT rebuilds bigint,
	OUT order_violations bigint)
	RETURNS record
	AS 'MODULE_PATHNAME', 'relay_state'
	LANGUAGE C VOLATILE PARALLEL SAFE;
COMMENT ON FUNCTION idem.relay_state()
	IS 'what the relay itself reports; use the view idem.relay_status, except to wait until a pause has taken effect';

-- idem.outbox_waiting() -> one row: waiting, oldest, seen_at
--
-- How many events wait to be published, when the oldest of them was written (NULL: none waits), and the time
-- now.  Parked events don't count.  The number is exact if the outbox has at most 10,000 rows since the
-- oldest one, else it is an estimate.  Takes some milliseconds, and waits for no lock.
--
-- waiting and oldest may be NULL, if they are not known: on a standby, while another session has locked a part
-- of the outbox, and after a start of the server, until a worker has read the outbox.
CREATE OR REPLACE FUNCTION idem.outbox_waiting(OUT waiting bigint, OUT oldest timestamptz, OUT seen_at timestamptz)
	RETURNS record
	AS 'MODULE_PATHNAME', 'outbox_waiting'
	LANGUAGE C STABLE PARALLEL SAFE;
COMMENT ON FUNCTION idem.outbox_waiting() IS 'how many events wait, and since when; use the view idem.relay_status';

-- idem.outbox_parked() -> rows: topic, events, since
--
-- The number of parked events of each topic, and when the first of them was parked.  It counts up to 10,000
-- events in all.  A topic may have several rows: add them up.  Waits for no lock, and leaves out what
-- another session has locked.
CREATE OR REPLACE FUNCTION idem.outbox_parked(OUT topic text, OUT events bigint, OUT since timestamptz)
	RETURNS SETOF record
	AS 'MODULE_PATHNAME', 'outbox_parked'
	LANGUAGE C VOLATILE PARALLEL SAFE ROWS 10;
COMMENT ON FUNCTION idem.outbox_parked() IS 'how many parked events the topics have; use the view idem.metrics';

-- idem.kept_leaves() -> one row: outbox, inbox
--
-- How many leaves (partitions) of the outbox and the inbox still have rows that expired more than a day ago
-- (idem.event_retention, idem.inbox_retention).  CALL idem_sweep() says why.
CREATE OR REPLACE FUNCTION idem.kept_leaves(OUT outbox integer, OUT inbox integer)
	RETURNS record
	AS 'MODULE_PATHNAME', 'kept_leaves'
	LANGUAGE C VOLATILE PARALLEL SAFE;
COMMENT ON FUNCTION idem.kept_leaves() IS 'how many partitions still have rows that expired more than a day ago; use the view idem.metrics';

-- Whether each waiting event has a parked one of its key.  It asks the table, since a frozen relay can't tell.  It reads
-- only the newest 10,000 rows, so the answer is false if an older event waits.
CREATE OR REPLACE FUNCTION idem.all_held() RETURNS boolean
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	SET lock_timeout = '1ms' SET enable_seqscan = off SET enable_sort = off SET jit = off
AS $$
BEGIN
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.outbox IN ACCESS SHARE MODE;
	IF NOT EXISTS (SELECT FROM pg_class WHERE oid = 'idem.outbox'::regclass AND pg_has_role(relowner, current_user, 'USAGE')) THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	RETURN (
		SELECT bool_and(is_held IS TRUE) AND min(created_at) <= (SELECT oldest FROM idem.outbox_waiting())
		FROM (SELECT topic, partition_key, created_at, published_at, parked_at FROM idem.outbox ORDER BY seq DESC LIMIT 10000) AS newest,
			LATERAL (SELECT (newest.topic, newest.partition_key) IN (
				SELECT p.topic, p.partition_key FROM idem.outbox AS p WHERE p.parked_at IS NOT NULL AND p.published_at IS NULL LIMIT 10000)) AS k (is_held)
		WHERE published_at IS NULL AND parked_at IS NULL) IS TRUE;
EXCEPTION WHEN lock_not_available THEN
	RETURN false;		-- monitoring does not wait for a locked outbox
END
$$;
COMMENT ON FUNCTION idem.all_held() IS 'internal: whether all waiting events are behind a parked one of their key';

-- idem.relay_figures() -> rows: name, label, value
--
-- Figures of the relay of this database.  A figure with a label has several rows: one for each class of error,
-- or one for each bucket of a histogram.  One is the result of idem.all_held, which idem.metrics can't call itself:
-- the roles of an earlier release's dump would be denied it.
CREATE OR REPLACE FUNCTION idem.relay_figures(OUT name text, OUT label text, OUT value double precision)
	RETURNS SETOF record
	AS 'MODULE_PATHNAME', 'relay_figures'
	LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 25;
COMMENT ON FUNCTION idem.relay_figures() IS 'figures of the relay; use the view idem.metrics';

-- idem.relay_stopped() -> rows: topic, cause, since, next_try
--
-- Topics to which the relay can't send events now, up to 32 of them, and why.
CREATE OR REPLACE FUNCTION idem.relay_stopped(OUT topic text, OUT cause text, OUT since timestamptz, OUT next_try timestamptz)
	RETURNS SETOF record
	AS 'MODULE_PATHNAME', 'relay_stopped'
	LANGUAGE C VOLATILE PARALLEL SAFE ROWS 5;
COMMENT ON FUNCTION idem.relay_stopped() IS 'topics that take no events now; use the view idem.stopped_topics';

-- Topics whose events wait, and why: a row for each cause.
CREATE OR REPLACE VIEW idem.stopped_topics AS
	SELECT s.topic, s.cause, s.since, s.next_try FROM idem.relay_stopped() AS s
	UNION ALL
	SELECT p.topic, 'paused by ' || p.paused_by || coalesce(': ' || p.detail, ''), p.paused_at, NULL
	FROM idem.paused AS p WHERE p.topic IS NOT NULL
	UNION ALL
	SELECT p.topic, 'parked events, and later events of their keys may wait for them: ' || sum(p.events), min(p.since), NULL
	FROM idem.outbox_parked() AS p GROUP BY p.topic
	ORDER BY since;
COMMENT ON VIEW idem.stopped_topics IS 'topics whose events wait, all or some of them: one row for each cause';
COMMENT ON COLUMN idem.stopped_topics.topic IS 'Kafka topic';
COMMENT ON COLUMN idem.stopped_topics.cause IS 'why its events wait: the error of Kafka, a pause, or parked events';
COMMENT ON COLUMN idem.stopped_topics.since IS 'since when its events wait; for an error of Kafka, at most since the server started';
COMMENT ON COLUMN idem.stopped_topics.next_try IS 'when the relay tries the topic again; NULL: it tries now, or somebody has to act';

CREATE OR REPLACE VIEW idem.relay_status AS
	SELECT current_database() AS database, r.pid,
		CASE WHEN p.reason IS NULL THEN r.state ELSE 'paused' END AS state,
		coalesce(
			-- extension only
			-- An older library may not know that it is.  Those before 0.4.0 lack the setting.
			(SELECT format('This database has idem %s, and this server has loaded an older library. Install the new files here, and restart the server.', extversion COLLATE "default")
			FROM pg_extension
			WHERE extname = 'idem' AND string_to_array(extversion, '.')::integer[] >
				string_to_array(coalesce(current_setting('idem.library_version', true), '0'), '.')::integer[]),
			-- end of extension only
			-- plain: CASE r.state WHEN 'misconfigured' THEN r.hint END,
			p.hint, r.hint, (
			SELECT format('Paused by idem_pause: topic %s. SELECT idem_resume(topic => ...) ends the pause.', string_agg(DISTINCT topic, ', '))
			FROM idem.paused HAVING count(topic) > 0)) AS hint,
		r.brokers, r.librdkafka, r.started_at, r.in_flight, r.published, r.failed, r.last_published_at,
		r.last_error, r.last_error_at, r.unmarked, r.window_rows, r.trying_keys, r.held_keys,
		r.stopped_topics, r.parked, r.rebuilds, r.order_violations,
		p.reason, (w.seen).waiting, (w.seen).seen_at - (w.seen).oldest AS oldest_age,
		CASE WHEN (w.seen).waiting > 0 THEN (w.seen).seen_at - greatest((w.seen).oldest, r.last_published_at) END AS stalled
	FROM idem.relay_state() AS r,
		-- OFFSET 0: outbox_waiting() is called once, and not at all if the query needs none of its columns
		(SELECT idem.outbox_waiting() AS seen OFFSET 0) AS w,
		(SELECT string_agg(reason || coalesce(': ' || detail, ''), '; ' ORDER BY paused_at) AS reason,
			CASE WHEN bool_or(reason = 'tests') THEN 'This database is marked for tests, and never publishes.' ELSE string_agg(DISTINCT CASE reason
				WHEN 'operator' THEN 'Ask the role that called idem_pause() whether publishing can go on: idem.paused has its name.'
				-- extension only
				WHEN 'restored copy' THEN 'This database was restored from a dump. Make sure that the original database no longer publishes these events, or delete them here.'
				-- end of extension only
				-- plain: WHEN 'restored copy' THEN 'This database was restored from a dump, or moved by pg_upgrade '
				-- plain: 	'within one major version, as some providers do. After such an upgrade, keep its events. '
				-- plain: 	'Otherwise make sure that the original database no longer publishes them, '
				-- plain: 	'or delete them here.'
				WHEN 'recovered copy' THEN 'This server was recovered to a point in time. Make sure that it replaces the original server, or has a Kafka of its own. Kafka may have newer events than those that wait here.'
				WHEN 'clone' THEN 'This database was created with another database as its template. Make sure that the template does not publish these events, or delete them here.'
				WHEN 'sequence behind' THEN 'The outbox has events of another server. Wait until that server neither writes nor publishes events, and all its events have arrived here.'
				WHEN 'died twice' THEN 'The worker crashed twice before it had published an event. Look for the cause in the log of the server.'
			END, ' ') || ' After that, run SELECT idem_resume().' END AS hint
		FROM idem.paused WHERE topic IS NULL) AS p;
COMMENT ON VIEW idem.relay_status IS 'the relay of this database: one row, also when none runs';
COMMENT ON COLUMN idem.relay_status.database IS 'this database';
COMMENT ON COLUMN idem.relay_status.pid IS 'process id of the worker; NULL: none runs';
COMMENT ON COLUMN idem.relay_status.state IS 'not preloaded, not enabled, not running, standby, no brokers, misconfigured, starting, waiting for broker, waiting for standby, paused, retrying or running';
COMMENT ON COLUMN idem.relay_status.hint IS 'what to do about the state';
COMMENT ON COLUMN idem.relay_status.brokers IS 'brokers that the worker connects to first';
COMMENT ON COLUMN idem.relay_status.librdkafka IS 'version of the client library that the Kafka program runs; before its first start, the one it was built with';
COMMENT ON COLUMN idem.relay_status.started_at IS 'start of the worker';
COMMENT ON COLUMN idem.relay_status.in_flight IS 'events that were sent and are not marked as published yet';
COMMENT ON COLUMN idem.relay_status.published IS 'events published; begins at 0 when the server starts, or when a worker of another database has run in the place of this one';
COMMENT ON COLUMN idem.relay_status.failed IS 'delivery reports with an error, counted for as long as published; those events are sent again';
COMMENT ON COLUMN idem.relay_status.last_published_at IS 'when the relay last marked an event as published';
COMMENT ON COLUMN idem.relay_status.last_error IS 'last error of the worker or of Kafka';
COMMENT ON COLUMN idem.relay_status.last_error_at IS 'when the last error happened';
COMMENT ON COLUMN idem.relay_status.unmarked IS 'events of in_flight that Kafka has acknowledged';
COMMENT ON COLUMN idem.relay_status.window_rows IS 'largest possible value of in_flight; after a crash, at most so many events are sent again';
COMMENT ON COLUMN idem.relay_status.trying_keys IS 'keys with an event that Kafka has refused, and that the relay now sends by itself';
COMMENT ON COLUMN idem.relay_status.held_keys IS 'keys whose later events wait for a parked one';
COMMENT ON COLUMN idem.relay_status.stopped_topics IS 'topics that take no events now; the relay tries them again';
COMMENT ON COLUMN idem.relay_status.parked IS 'events parked since the worker started';
COMMENT ON COLUMN idem.relay_status.rebuilds IS 'Kafka producers that failed and were replaced since the worker started';
COMMENT ON COLUMN idem.relay_status.order_violations IS 'events that Kafka stored after a later event of their key, since the worker started; must be 0';
COMMENT ON COLUMN idem.relay_status.reason IS 'why the whole relay is paused; NULL: it is not paused';
COMMENT ON COLUMN idem.relay_status.waiting IS 'events that wait to be published, without parked ones; an estimate if there are more than 10,000 rows since the oldest of them; NULL: not known';
COMMENT ON COLUMN idem.relay_status.oldest_age IS 'time since the oldest waiting event was written; NULL: none waits, or it is not known';
COMMENT ON COLUMN idem.relay_status.stalled IS 'for how long events have waited without one being published; NULL: none waits, or it is not known';

-- idem_health(max_age, each_topic) -> void
--
-- For scripts: raises an error if events wait and none is published, if that can't be told, if Citus manages a table
-- of idem, or if the library or idem-relay does not match this SQL.
--
--	max_age		for how long that is no error, 0 or more.  It is an error at once if the relay is paused,
--				misconfigured, not enabled, not preloaded or without brokers, or if no idem-relay is
--				connected to a plain SQL install: then somebody has to act
--	each_topic	true: it is also an error if a topic is in idem.stopped_topics for that long.  Don't use it for
--				a load balancer: one event with a misspelt topic would take the database out of service
--
-- If a primary can't tell whether events wait, it fails at once in those same states.  In the others, it passes
-- only in these cases:
--
--	* The relay has published an event within max_age, or idem-relay is running without a hint.
--	* Each transaction with an exclusive lock on a table or index of idem is younger than max_age, and the relay
--	  waits for neither Kafka nor a standby.  Call it as a member of pg_monitor, who can see that age.
--	* Nothing is locked, and the relay is still scanning a large outbox.
--
-- Raises ID007, with the reason and what to do; 22004, 22023.  On a standby there is nothing to
-- publish, so no event counts as waiting.
CREATE OR REPLACE FUNCTION @extschema@.idem_health(max_age interval DEFAULT '1 minute', each_topic boolean DEFAULT false) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	relay	record;
	stopped	text;
	spread	text;
	halted	boolean;	-- the relay won't publish until somebody acts
	excused	boolean;	-- an unknown lag is no cause for alarm
BEGIN
	IF max_age IS NULL OR each_topic IS NULL THEN
		RAISE EXCEPTION '% must not be null', CASE WHEN max_age IS NULL THEN 'max_age' ELSE 'each_topic' END
			USING ERRCODE = 'null_value_not_allowed', COLUMN = CASE WHEN max_age IS NULL THEN 'max_age' ELSE 'each_topic' END;
	ELSIF max_age < '0' THEN
		RAISE EXCEPTION 'max_age must not be negative' USING ERRCODE = 'invalid_parameter_value', COLUMN = 'max_age';
	END IF;
	IF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
		SELECT min(p.logicalrelid::text COLLATE "C") INTO spread
		FROM pg_catalog.pg_dist_partition AS p
		JOIN pg_class AS c ON c.oid = p.logicalrelid
		WHERE c.relnamespace = 'idem'::regnamespace AND c.relname <> 'citus_commit';
		IF spread IS NOT NULL THEN
			RAISE EXCEPTION 'table % is distributed by Citus', spread
				USING ERRCODE = 'ID007', DETAIL = 'Its rows are neither published nor swept.',
					HINT = 'The tables of idem must be plain tables on the coordinator. See "Citus" in the documentation of idem.';
		END IF;
	END IF;
	SELECT * INTO relay FROM idem.relay_status;
	-- extension only
	-- As in the view.  A new function for both would be denied to the roles of an earlier release's dump.
	IF (SELECT string_to_array(extversion, '.')::integer[] >
			string_to_array(coalesce(current_setting('idem.library_version', true), '0'), '.')::integer[]
		FROM pg_extension WHERE extname = 'idem')
	THEN
		RAISE EXCEPTION 'the library of idem is older than its SQL' USING ERRCODE = 'ID007', HINT = relay.hint;
	END IF;
	-- end of extension only
	-- plain: IF idem.relay_mismatch() IS NOT NULL THEN
	-- plain: 	RAISE EXCEPTION 'idem-relay and the SQL of idem do not match' USING ERRCODE = 'ID007', HINT = relay.hint;
	-- plain: END IF;
	halted := relay.state IN ('paused', 'misconfigured', 'no brokers', 'not enabled', 'not preloaded');
	-- plain: halted := halted OR relay.state = 'not running';
	IF relay.waiting IS NULL AND NOT pg_is_in_recovery() THEN
		excused := clock_timestamp() - relay.last_published_at <= max_age;
		-- plain: excused := excused OR (relay.state = 'running' AND relay.hint IS NULL);	-- it polls, and holds nothing back
		IF excused IS NOT TRUE AND relay.state IN ('running', 'retrying', 'starting', 'not running') THEN
			-- A lock that is younger than max_age.  Only members of pg_monitor see the age of other roles' transactions.
			-- Without any lock, the relay has yet to finish its first scan of the outbox.
			SELECT coalesce(bool_and((clock_timestamp() - a.xact_start <= max_age) IS TRUE), relay.state IN ('running', 'starting'))
			INTO excused
			FROM pg_locks AS l
			JOIN pg_database AS d ON d.oid = l.database AND d.datname = current_database()
			JOIN pg_class AS c ON c.oid = l.relation AND c.relnamespace = 'idem'::regnamespace
			LEFT JOIN pg_stat_activity AS a USING (pid)
			WHERE l.mode = 'AccessExclusiveLock';
		END IF;
		IF halted OR excused IS NOT TRUE THEN
			RAISE EXCEPTION 'it is not known whether events wait, and the relay is in state "%"', relay.state
				USING ERRCODE = 'ID007', DETAIL = 'Another session has locked a part of idem.outbox, or no relay has read it yet.',
					HINT = concat_ws(' ', relay.hint, 'pg_locks shows who has locked idem.outbox, a partition of it, or one of their indexes.');
		END IF;
	END IF;
	IF relay.waiting > 0 AND (relay.stalled > max_age OR halted) THEN
		RAISE EXCEPTION 'events wait to be published, and the relay is in state "%"', relay.state
			USING ERRCODE = 'ID007',
				DETAIL = format('Events that wait: %s. None was published for %s seconds.', relay.waiting, trunc(extract(epoch FROM relay.stalled)))
					|| CASE WHEN relay.state <> 'paused' AND relay.last_error_at > coalesce(relay.last_published_at, '-infinity') THEN ' Last error: ' || relay.last_error || '.' ELSE '' END,
				HINT = coalesce(relay.hint, 'See idem.relay_status and the log of the relay.');
	ELSIF each_topic THEN
		SELECT string_agg(format('%s: %s.', topic, cause), ' ') INTO stopped
		FROM idem.stopped_topics WHERE clock_timestamp() - since > max_age;
		IF stopped IS NOT NULL THEN
			RAISE EXCEPTION 'events of some topics wait to be published'
				USING ERRCODE = 'ID007', DETAIL = stopped, HINT = 'SELECT * FROM idem.stopped_topics says since when, and when the relay tries again.';
		END IF;
	END IF;
END
$$;
COMMENT ON FUNCTION @extschema@.idem_health(interval, boolean) IS 'raises an error when events wait and none is published';

-- idem_relay_sweep() -> boolean
--
-- Has the relay of this database read the whole outbox again, to find unpublished rows.  It begins when this
-- transaction has committed.  The relay does that by itself if it has no stored position.  Call this only if rows were
-- added in a way that it can't notice.  Returns whether there is a relay to do it.  No event is published
-- meanwhile, for 0.4 seconds for each million rows.  So only a superuser can call it.
CREATE OR REPLACE FUNCTION @extschema@.idem_relay_sweep() RETURNS boolean
	AS 'MODULE_PATHNAME', 'idem_relay_sweep'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION @extschema@.idem_relay_sweep() IS 'asks the relay to read the whole outbox for unpublished rows';

-- extension only
-- A new install calls for its relay.  After an update, the relay goes on where it is.
SELECT @extschema@.idem_relay_sweep() WHERE to_regclass('idem.routines_before') IS NULL;
-- end of extension only
--
-- For the tests of applications
--
-- The mark of a test database is a pause with the reason "tests".  So its relay publishes nothing, a clone
-- inherits it, and a dump leaves it out.  A dump of the plain SQL install has the pauses, so there the database stays marked.
--

-- For superusers: marks this database as one for tests.  Raises 55000 if it is template1, or if idem has rows in it.
CREATE OR REPLACE FUNCTION idem.mark_for_tests() RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF EXISTS (SELECT FROM idem.paused WHERE reason = 'tests') THEN
		RETURN;
	ELSIF current_database() = 'template1' THEN
		RAISE EXCEPTION 'template1 cannot be marked for tests'
			USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Every new database would inherit the mark. Create a template of your own.';
	ELSIF EXISTS (SELECT FROM idem.idempotency UNION ALL SELECT FROM idem.outbox UNION ALL SELECT FROM idem.outbox_once
		UNION ALL SELECT FROM idem.inbox UNION ALL SELECT FROM idem.inbox_forgotten UNION ALL SELECT FROM idem.dead_letter) THEN
		RAISE EXCEPTION 'database "%" has records or events, and cannot be marked for tests', current_database()
			USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Applications could delete them. Mark a new database, right after idem is installed.';
	END IF;
	DELETE FROM idem.paused WHERE true;
	PERFORM @extschema@.idem_pause(NULL::text, NULL::text);
	UPDATE idem.paused SET reason = 'tests' WHERE true;
END
$$;
COMMENT ON FUNCTION idem.mark_for_tests() IS 'marks an empty database as one for tests: it never publishes, and applications can reset it';

CREATE OR REPLACE FUNCTION idem.require_tests(marked boolean) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF marked IS NOT TRUE THEN
		RAISE EXCEPTION 'database "%" is not marked for tests', current_database()
			USING ERRCODE = 'object_not_in_prerequisite_state',
				-- extension only
				HINT = 'A superuser marks an empty database or template with SELECT idem.mark_for_tests().';
				-- end of extension only
				-- plain: HINT = 'In the set-up of your tests, not in a migration, the owner of idem marks an empty database with SELECT idem.mark_for_tests().';
	END IF;
END
$$;
COMMENT ON FUNCTION idem.require_tests(boolean) IS 'internal: refuses a function for tests in another database';

-- Keeps settings of topics and secrets.  For a few rows, DELETE is many times faster than TRUNCATE of all leaves.
CREATE OR REPLACE FUNCTION idem.test_reset() RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT idem.require_tests(bool_or(reason = 'tests')) FROM idem.paused;
	DELETE FROM idem.idempotency WHERE true;
	DELETE FROM idem.resolution WHERE true;
	DELETE FROM idem.outbox WHERE true;
	DELETE FROM idem.outbox_once WHERE true;
	DELETE FROM idem.inbox WHERE true;
	DELETE FROM idem.inbox_forgotten WHERE true;
	DELETE FROM idem.inbox_attempt WHERE true;
	DELETE FROM idem.dead_letter WHERE true;
END;
COMMENT ON FUNCTION idem.test_reset() IS 'in a test database: deletes all records, events, inbox ids and dead letters';

CREATE OR REPLACE FUNCTION idem.test_events()
	RETURNS TABLE (event_id uuid, topic text, key text, event_type text, payload jsonb, payload_bytes bytea, headers jsonb,
		aggregate_type text, aggregate_id text)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT idem.require_tests(bool_or(reason = 'tests')) FROM idem.paused;
	SELECT event_id, topic, partition_key, event_type, payload, payload_bytes, headers, aggregate_type, aggregate_id FROM idem.outbox ORDER BY seq;
END;
COMMENT ON FUNCTION idem.test_events() IS 'in a test database: the events that were emitted, in order';

-- As if the attempt had crashed a while ago: its lease, a delay of idem_yield and idem.call_grace are over.
-- Raises 22023 if there is no such record that is not completed.
CREATE OR REPLACE FUNCTION idem.test_end_lease(principal_id idem.id, idempotency_key idem.id) RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT idem.require_tests(bool_or(reason = 'tests')) FROM idem.paused;
	WITH ended AS (
		UPDATE idem.idempotency AS r SET lease_expires_at = least(r.lease_expires_at, now()),
			call_deadline = CASE WHEN r.call_deadline IS NOT NULL THEN now() - idem.setting('call_grace')::interval END
		WHERE r.principal_id = ANY (idem.spellings(test_end_lease.principal_id::text))
			AND r.idempotency_key = @extschema@.idem_key(test_end_lease.idempotency_key) AND r.state <> 'COMPLETED'
		RETURNING 1)
	SELECT idem.require('idempotency_key', count(*) > 0, 'Give the principal and key of a record that is in progress or UNKNOWN.') FROM ended;
END;
COMMENT ON FUNCTION idem.test_end_lease(idem.id, idem.id) IS 'in a test database: ends the lease of a record';
--
-- Replaces the index idempotency_unsettled of 0.6.0 and earlier, if that holds claims up only for a moment
--
-- This is no migration, because it must follow the views.  A reader locks a view and then its table, so the opposite
-- order would deadlock.
--

DO $$
DECLARE
	callers_timeout	CONSTANT text := current_setting('lock_timeout');
BEGIN
	IF NOT EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass('idem.idempotency_unsettled') AND indnatts = 1) THEN
		RETURN;
	ELSIF pg_relation_size('idem.idempotency') >= pg_size_bytes('32 MB') THEN
		RAISE program_limit_exceeded USING MESSAGE = 'the table is large';
	END IF;

	-- It gives up before an application would check for a deadlock.
	PERFORM set_config('lock_timeout', ceil(1000 * extract(epoch FROM least(
		current_setting('deadlock_timeout')::interval / 5, nullif(callers_timeout::interval, '0'))))::text, true);
	DROP INDEX idem.idempotency_unsettled;
	CREATE INDEX idempotency_unsettled ON idem.idempotency ((state = 'UNKNOWN'), hashtext(operation), lease_expires_at)
		WHERE state <> 'COMPLETED';
	PERFORM set_config('lock_timeout', callers_timeout, true);
-- If a migration has locked the table, and a claim that has read it waits to write, the DROP is a deadlock at once.
EXCEPTION WHEN program_limit_exceeded OR lock_not_available OR deadlock_detected THEN
	RAISE WARNING 'idem.idempotency keeps an index of an earlier release, because the table is %',
			CASE SQLSTATE WHEN '54000' THEN 'large' ELSE 'in use' END
		USING DETAIL = 'Everything works, but many scheduled calls slow down recovery and idem.metrics.',
			HINT = 'See "Replace the index of open records" in docs/upgrading.md.';
END
$$;
--
-- The comments of the indexes, and a warning for each that is missing
--
-- A report of unused indexes tempts people to drop one.  The update does not build it again, since that would block
-- writers.  The exceptions are two of idem.dead_letter, which its part creates because early releases lack them.
-- The steps that the warning names have each index's definition, so a new index needs a row there too.
--

DO $$
DECLARE
	wanted record;
BEGIN
	FOR wanted IN
		SELECT name, comment FROM (VALUES
			('idem.idempotency_unsettled', 'finds records that are in progress or UNKNOWN'),
			('idem.idempotency_sweep', 'finds records that may have something to sweep'),
			('idem.resolution_record', 'finds what was done with a record'),
			('idem.outbox_event_id', 'finds an event by its id'),
			('idem.outbox_parked', 'finds parked rows, by topic'),
			('idem.inbox_forgotten_slot', 'finds the deleted ids of a consumer and a partition'),
			('idem.dead_letter_key', 'finds the open letters of a key in the order of their arrival'),
			('idem.dead_letter_open', 'finds open letters in the order of their offsets'),
			('idem.dead_letter_requeued', 'finds the requeued letters of a key')
		) AS indexes (name, comment)
		-- plain: -- A first install creates these later, together with that table.
		-- plain: UNION ALL
		-- plain: SELECT unnest('{idem.outbox_xid, idem.relay_note_xid}'::text[]), NULL
		-- plain: WHERE to_regclass('idem.relay_note') IS NOT NULL
	LOOP
		IF to_regclass(wanted.name) IS NULL THEN
			RAISE WARNING 'the index % is missing', wanted.name
				USING HINT = 'See "Rebuild a missing index" in docs/troubleshooting.md.';
		ELSIF wanted.comment IS NOT NULL THEN
			EXECUTE format('COMMENT ON INDEX %s IS %L', wanted.name, wanted.comment);
		END IF;
	END LOOP;
END
$$;
--
-- Retired functions of the extension
--
-- Nothing calls them.  But after GRANT ON ALL FUNCTIONS, a dump of an earlier release names each of them, and its
-- restore would fail if one were missing.
--

CREATE OR REPLACE FUNCTION idem.change_events(
	verdict text, event_id uuid, topic text, key text, since timestamptz, until timestamptz,
	reason text, dry_run boolean, expected bigint) RETURNS bigint
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the function idem.change_events is retired'; END $$;
COMMENT ON FUNCTION idem.change_events IS 'internal: retired';

CREATE OR REPLACE FUNCTION idem.change_letters(
	verdict text, consumer text, event_id uuid, topic text, reason text, evidence jsonb, dry_run boolean,
	expected bigint) RETURNS bigint
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the function idem.change_letters is retired'; END $$;
COMMENT ON FUNCTION idem.change_letters IS 'internal: retired';

CREATE OR REPLACE FUNCTION idem.put_newest_first(operation text) RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the function idem.put_newest_first is retired'; END $$;
COMMENT ON FUNCTION idem.put_newest_first IS 'internal: retired';
--
-- Privileges: nothing to PUBLIC
--
-- Types are not for PUBLIC either: a role that may use a type can create a column of it, and then the type
-- can't be changed or dropped.
--

DO $$
DECLARE
	command text;
BEGIN
	FOREACH command IN ARRAY
		ARRAY(SELECT format('REVOKE ALL ON %s FROM PUBLIC', object) FROM idem.rights_held() WHERE role = 'PUBLIC' AND object ~ '^(ROUTINE|TYPE) ') ||
		ARRAY(SELECT format('GRANT %s ON %s TO %s', privilege, object, role) FROM idem.built_in_rights())
	LOOP
		EXECUTE command;
	END LOOP;
END
$$;
--
-- End of every update: the plain SQL install loses its retired functions, and roles keep their rights
--

-- The bodies of their callers depended on these until the parts replaced them.
-- plain: DROP FUNCTION IF EXISTS idem.put_newest_first(text);
-- plain: DROP FUNCTION IF EXISTS idem.change_letters(text, text, uuid, text, text, jsonb, boolean, bigint);
-- plain: DROP FUNCTION IF EXISTS idem.change_events(
-- plain: 	text, uuid, text, text, timestamptz, timestamptz, text, boolean, bigint);

-- A function that stays keeps its grants.  A new one inherits those of its name, and of the
-- functions that it replaces or that now need it.
DO $$
DECLARE
	command text;
BEGIN
	FOR command IN
		SELECT DISTINCT format('GRANT EXECUTE ON ROUTINE %s TO %s%s', p.oid::regprocedure,
			coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC'), CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
		FROM pg_proc AS p
		JOIN idem.routines() AS member (oid) USING (oid)
		JOIN idem.routines_before AS b ON CASE WHEN p.oid IN (SELECT routine FROM idem.routines_before) THEN p.oid = b.routine
			ELSE p.proname = b.name OR (b.name, p.proname) IN (
				('idem_grant', 'grant_rights'),
				('idem_hash_key_add', 'hash_key_add'),
				('idem_hash_key_add', 'extra_rights'),
				('hash_key_add', 'extra_rights'),
				('idem_hash_key_import', 'hash_key_import'),
				('idem_hash_key_retire', 'hash_key_retire'),
				('idem_try_insert', 'idem_schedule'),
				('idem_try_insert', 'idem_unschedule'),
				('idem_before_call', 'idem_defer'),
				('idem_before_call', 'idem_claim_newest'),
				('idem_before_call', 'idem_claim_due'),
				('idem_claim_stale', 'idem_copy_reason'),
				('idem_resolve', 'idem_cancel'),
				('idem_resolve', 'idem_retry'),
				('idem_trace', 'idem_find_events'),
				('inbox_apply', 'inbox_apply_ordered'),
				('inbox_fail', 'inbox_hold'),
				('inbox_fail', 'inbox_is_draining'),
				('inbox_take', 'inbox_take_from'),
				('inbox_take', 'inbox_take_after'),
				('inbox_discard', 'inbox_mark_applied'),
				('outbox_valid', 'outbox_next_seq'),
				('relay_state', 'outbox_waiting'),
				('relay_start', 'relay_accepts'),
				('relay_start', 'relay_protocol'),
				('relay_start', 'relay_barrier'),
				('relay_start', 'has_standby'),
				('relay_sweep_due', 'daily_sweep'),
				('relay_sweep_due', 'find_missed_events'),
				('sweep_part', 'sweep_batch'),
				('idem_health', 'relay_mismatch'))
			END,
		aclexplode(b.acl) AS a
		WHERE a.grantee <> b.owner
	LOOP
		EXECUTE command;
	END LOOP;
END
$$;

-- Before 0.4.0, idem.grant_rights left no record.  A kind shows in a privilege that only it has.  Unless that is on a
-- column, it proves nothing for a role that was given all functions or all tables.
DO $$
DECLARE
	command text;
BEGIN
	IF EXISTS (SELECT FROM idem.routines_before WHERE name = 'rights_of') THEN
		RETURN;
	END IF;
	FOR command IN
		WITH held AS (SELECT * FROM idem.rights_held())
		SELECT DISTINCT format('GRANT REFERENCES (%I) ON idem.granted_kinds TO %s', sign.kind, held.role)
		FROM held JOIN (VALUES
			('application', 'TABLE idem.outbox', 'INSERT (topic)'),
			-- plain: ('relay', 'TABLE idem.outbox', 'UPDATE (kafka_offset)'),
			('consumer', 'ROUTINE %.inbox_apply(%', 'EXECUTE'),
			('operator', 'TABLE idem.topic', 'DELETE'),
			('backup', 'TABLE idem.attempt', 'SELECT')
		) AS sign (kind, object, privilege) ON held.object LIKE sign.object AND held.privilege = sign.privilege
		WHERE held.role NOT IN (SELECT role FROM idem.built_in_rights() UNION VALUES ('PUBLIC'))
			AND held.role IN (SELECT role FROM held WHERE object = 'SCHEMA idem')
			AND (sign.privilege LIKE '%)' OR held.role NOT IN (
				SELECT role FROM held WHERE object LIKE '%.idem_relay_sweep()' OR privilege = 'TRUNCATE'))
			-- A role that may read all tables has the views too, which otherwise only an operator has.
			AND (sign.kind <> 'backup' OR held.role NOT IN (
				SELECT role FROM held WHERE object = 'TABLE idem.unresolved'
				EXCEPT SELECT role FROM held WHERE (object, privilege) = ('TABLE idem.topic', 'DELETE')))
	LOOP
		EXECUTE command;
	END LOOP;
END
$$;

-- Since 0.6.0, which brought inbox_hold, operators read a message's attempts.
DO $$
DECLARE
	reader text;
BEGIN
	IF EXISTS (SELECT FROM idem.routines_before WHERE name = 'inbox_hold') THEN
		RETURN;
	END IF;
	FOR reader IN SELECT role FROM idem.rights_due() WHERE object = 'TABLE idem.inbox_attempt' LOOP
		EXECUTE format('GRANT SELECT ON idem.inbox_attempt TO %s', reader);
	END LOOP;
END
$$;

-- Since 0.8.0, which brought idem_trace, operators trace requests and events, and read idem.open_letters.
DO $$
DECLARE
	command text;
BEGIN
	IF EXISTS (SELECT FROM idem.routines_before WHERE name = 'idem_trace') THEN
		RETURN;
	END IF;
	FOR command IN
		SELECT format('GRANT %s ON %s TO %s', privilege, object, role) FROM idem.rights_due()
		WHERE object ~ '[.](idem_trace|idem_trace_event|idem_find_events|idem_pending_events|readable|letter_cause)[(]'
			OR object = 'TABLE idem.open_letters'
	LOOP
		EXECUTE command;
	END LOOP;
END
$$;
DROP TABLE idem.routines_before;

-- plain: -- pg_dump reads every sequence, so whoever could dump needs those that came with later releases.
-- plain: DO $$
-- plain: DECLARE
-- plain: 	reader text;
-- plain: BEGIN
-- plain: 	FOR reader IN SELECT role FROM idem.rights_held() WHERE (object, privilege) = ('TABLE idem.attempt', 'SELECT') LOOP
-- plain: 		EXECUTE format('GRANT SELECT ON SEQUENCE idem.barrier_seq, idem.last_sweep, idem.relay_missed TO %s', reader);
-- plain: 	END LOOP;
-- plain: END
-- plain: $$;

-- extension only
-- A role that may call a function with an id may use its type, as idem.grant_rights has it since 0.4.0.
DO $$
DECLARE
	caller regrole;
BEGIN
	FOR caller IN
		SELECT DISTINCT a.grantee
		FROM pg_proc AS p
		JOIN pg_depend AS d ON d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e'
		JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND e.extname = 'idem',
		aclexplode(p.proacl) AS a
		WHERE 'idem.id'::regtype = ANY (p.proargtypes) AND a.grantee NOT IN (0, p.proowner)
	LOOP
		EXECUTE format('GRANT USAGE ON TYPE idem.id TO %s', caller);
	END LOOP;
END
$$;

-- A GRANT or REVOKE in this script records the object's whole ACL as what CREATE EXTENSION gives, and pg_dump
-- leaves that out.  So the entries of users' roles are taken out of the record, or the next dump would lose them.
WITH members AS (
	SELECT d.classid, d.objid, d.objid IN ('idem.id_in'::regproc, 'idem.id_from_bytes'::regproc, 'idem.id_from_character'::regproc) AS for_public,
		CASE WHEN d.classid = 'pg_namespace'::regclass THEN 'USAGE'
			WHEN d.classid = 'pg_class'::regclass AND d.objid IN (SELECT seqrelid FROM pg_sequence) THEN 'SELECT' END AS for_owner
	FROM pg_depend AS d JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid
	WHERE e.extname = 'idem' AND d.deptype = 'e'
), of_columns AS (
	DELETE FROM pg_init_privs USING members WHERE classoid = classid AND objoid = objid AND objsubid <> 0
), dependencies AS (
	DELETE FROM pg_shdepend AS s USING members AS m, pg_database AS here
	WHERE here.datname = current_database() AND (s.dbid, s.classid, s.objid, s.deptype) = (here.oid, m.classid, m.objid, 'i')
		AND s.refobjid NOT IN (SELECT oid FROM pg_roles WHERE rolsuper)
)
UPDATE pg_init_privs SET initprivs = ARRAY(
	SELECT item FROM unnest(initprivs) AS item
	WHERE EXISTS (SELECT FROM aclexplode(ARRAY[item]) WHERE grantee IN (grantor, 'pg_monitor'::regrole) OR (grantee = 0 AND for_public)
		OR item = makeaclitem('pg_database_owner'::regrole, grantor, for_owner, false)))
FROM members WHERE classoid = classid AND objoid = objid AND objsubid = 0;
-- end of extension only
