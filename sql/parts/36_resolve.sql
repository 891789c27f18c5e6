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
-- Raises ID001 (there is no record), ID002 (the record has no response, or idem_resolve stored it, or its context is
-- erased, or it is earlier than idem.call_grace after the call's deadline), 22004, 22023, 40001.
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
