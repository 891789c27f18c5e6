-- make puts this script together from sql/parts/; sql/README.md says how.
\echo Use "CREATE EXTENSION idem" or "ALTER EXTENSION idem UPDATE" to load this file. \quit

-- This script runs with the rights of a superuser, and so do some of the expressions that it
-- stores, such as CHECKs.  They must not find functions or operators of other roles.  So every
-- script of this extension begins with this statement: a name without a schema is looked up in
-- pg_catalog.  Objects of the extension are always written with their schema.
SET LOCAL search_path = pg_catalog, pg_temp;

-- The script names the functions' schema many times.  Its owner could rename it between two statements, and give the
-- name to a schema with functions of its own.  The lock on its row makes a rename wait until this transaction ends.
DO $$ BEGIN
	PERFORM FROM pg_namespace AS n JOIN pg_extension AS e ON e.extnamespace = n.oid
	WHERE e.extname = 'idem' AND quote_ident(n.nspname) = '@extschema@'
	FOR SHARE OF n;
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the schema of the extension "idem" was renamed while its script was starting'
			USING ERRCODE = 'object_in_use', HINT = 'Nothing has changed. Run the command again.';
	END IF;
END $$;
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
-- From 0.13.0 to 0.14.0
--

-- No table changes.
--
-- Schemas
--
-- Functions that applications call live in the schema given to CREATE
-- EXTENSION (usually public); tables, types, views and internals live in the
-- schema idem, which this script makes and owns.
--

DO $$
DECLARE
	members oid[] := ARRAY(
		SELECT d.objid FROM pg_depend AS d JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND e.oid = d.refobjid
		WHERE e.extname = 'idem' AND d.deptype = 'e' AND d.classid = 'pg_proc'::regclass);
	stranger regprocedure;
BEGIN
	-- plain: IF to_regprocedure('idem.plain_version()') IS NOT NULL THEN members := ARRAY(SELECT idem.routines()); END IF;
	IF '@extschema@' = 'idem' THEN
		RAISE EXCEPTION 'extension "idem" cannot put its functions into schema "idem"'
			USING ERRCODE = 'invalid_schema_name',
				HINT = 'The extension makes the schema "idem" for its tables. Choose another schema for its functions, for example CREATE EXTENSION idem SCHEMA public.';
	END IF;
	IF members = '{}' AND to_regprocedure('idem.plain_version()') IS NOT NULL THEN
		RAISE EXCEPTION 'this database has the plain SQL install of idem'
			USING ERRCODE = 'duplicate_object', HINT = 'A database has one form of idem. docs/managed.md says how to move to the other.';
	END IF;
	-- Migration tools create the schema first.  It is re-created, so that nobody keeps a right to create objects in it.
	IF members = '{}' AND EXISTS (
		SELECT FROM pg_namespace AS n JOIN pg_roles AS r ON r.oid = n.nspowner
		-- extension only
		WHERE n.nspname = 'idem' AND r.rolsuper
		-- end of extension only
		-- plain: WHERE n.nspname = 'idem' AND r.rolname = current_user
			AND NOT EXISTS (SELECT FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = n.oid))
	THEN
		DROP SCHEMA idem;
	ELSIF members = '{}' AND EXISTS (SELECT FROM pg_namespace WHERE nspname = 'idem') THEN
		RAISE EXCEPTION 'schema "idem" already exists'
			USING ERRCODE = 'duplicate_schema',
				-- extension only
				HINT = 'The extension makes the schema "idem" for its tables, and adopts only an empty one that a superuser owns. Rename or drop the schema that exists.';
				-- end of extension only
				-- plain: HINT = 'idem makes this schema for its tables, and adopts only an empty one that you own. Rename the schema that exists.';
	END IF;

	-- With two functions of one name, a call could run the wrong one.  An update looks only at the names that it adds.
	SELECT oid INTO stranger FROM pg_proc
	WHERE pronamespace = '@extschema@'::regnamespace AND proname = ANY ('{
			idem_before_call, idem_call_key, idem_cancel, idem_canonical,
			idem_claim_due, idem_claim_newest, idem_claim_stale,
			idem_complete, idem_confirm, idem_copy_reason, idem_defer, idem_discard, idem_erase, idem_event_id,
			idem_find_events, idem_hash, idem_health, idem_http_problem, idem_key, idem_list_unknown,
			idem_lookup, idem_mark_unknown, idem_pause, idem_pending_events, idem_relay_sweep, idem_renew,
			idem_request_hash, idem_request_hmac, idem_requeue, idem_resend, idem_resolve, idem_resume,
			idem_retry, idem_schedule, idem_step_key, idem_sweep, idem_take_unresolved, idem_trace,
			idem_trace_event, idem_try_insert, idem_try_insert_many, idem_unschedule, idem_uuid7, idem_withdraw,
			idem_yield,
			inbox_apply, inbox_apply_many, inbox_apply_ordered, inbox_discard, inbox_fail, inbox_hold,
			inbox_is_draining, inbox_mark_applied, inbox_requeue, inbox_take, inbox_take_after, inbox_take_from,
			outbox_emit}'::name[])
		AND proname NOT IN (SELECT proname FROM pg_proc WHERE oid = ANY (members))
	LIMIT 1;
	IF FOUND THEN
		RAISE EXCEPTION 'function % has the name of a function of the extension "idem"', stranger
			USING ERRCODE = 'duplicate_function',
				-- extension only
				HINT = 'A call could run the wrong function. Drop or rename yours, or choose another schema for the extension, for example CREATE EXTENSION idem SCHEMA app.';
				-- end of extension only
				-- plain: HINT = 'A call could run the wrong function. Drop or rename yours, or choose another schema: make idem-plain.sql IDEM_SCHEMA=app.';
	END IF;

	-- This fails if another role has created the schema since the check above.
	IF members = '{}' THEN
		CREATE SCHEMA idem;
	END IF;
END
$$;
COMMENT ON SCHEMA idem IS 'tables, types, views and internals of the extension idem';

DO $$ BEGIN IF to_regrole('idem') IS NOT NULL THEN
	RAISE WARNING 'role "idem" has the name of the schema that idem keeps for itself'
		USING DETAIL = 'The default search_path begins with "$user", '
				'so the tables and functions that this role creates go into that schema, or are refused.',
			HINT = 'Rename the role, or run ALTER ROLE idem SET search_path = public.';
END IF; END $$;

--
-- Errors
--
-- The comment of a function lists the errors that it raises.  These codes always mean the same:
--
--	22004	an argument is NULL that must not be NULL
--	22023	an argument is outside its limits
--	25006	the transaction is read-only
--	40001	the transaction is REPEATABLE READ or SERIALIZABLE, and another one has changed the same rows:
--			run it again
--	55P03	a lock was not free within lock_timeout
--

-- A SET clause of the caller restores only the setting that it names, so this one lasts until the commit.
CREATE OR REPLACE FUNCTION idem.durable() RETURNS text
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN CASE current_setting('synchronous_commit')
		WHEN 'off' THEN set_config('synchronous_commit', 'local', true)
	END;
COMMENT ON FUNCTION idem.durable() IS 'internal: has the commit of this transaction flushed to disk';

-- Checks an argument of a function in SQL: raises 22004 if valid is NULL, and 22023 if it is false.
CREATE OR REPLACE FUNCTION idem.require(argument text, valid boolean, hint text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF valid IS NULL THEN
		RAISE EXCEPTION '% must not be null', argument USING ERRCODE = 'null_value_not_allowed', COLUMN = argument, HINT = hint;
	ELSIF NOT valid THEN
		RAISE EXCEPTION '% is not valid', argument USING ERRCODE = 'invalid_parameter_value', COLUMN = argument, HINT = hint;
	END IF;
END
$$;
COMMENT ON FUNCTION idem.require(text, boolean, text) IS 'internal: refuses an argument';

-- Unlike current_setting, this also works in a session that has not loaded the library yet.
CREATE OR REPLACE FUNCTION idem.setting(name text) RETURNS text
	AS 'MODULE_PATHNAME', 'idem_setting'
	LANGUAGE C STABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem.setting(text) IS 'internal: the value of a setting of idem';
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
	PERFORM idem.bound_yield(principal_id, idempotency_key, attempt);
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
	SELECT idem.defer_call(principal_id::text, @extschema@.idem_key(idempotency_key),
		attempt, reason, delay, max_delay, not_sent);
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
		answer := idem.bound_complete(principal_id, idempotency_key, stored.attempt, 410,
			convert_to('{"title":"Cancelled by an operator","status":410}', 'UTF8'), '[["content-type", "application/problem+json"]]'::jsonb);
	ELSE
		answer := idem.bound_mark_unknown(principal_id, idempotency_key, stored.attempt, 'cancelled by an operator');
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
	SELECT idem.cancel_call(principal_id::text, @extschema@.idem_key(idempotency_key), reason);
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
		'Say how you know that the provider has not acted, for example evidence => ''{"ticket": 4711}''.');

	UPDATE idem.installation SET database = database WHERE true;	-- waits for idem_take_unresolved
	-- Each by its key: for a join, the planner could read all records.
	FOR chosen IN SELECT * FROM idem.records_to_retry(principal, key, operation, since, until, unknown_reason) LOOP
		-- Nobody is told the new attempt, so a late answer or a status query can no longer complete the record.
		UPDATE idem.idempotency AS r
		SET state = 'IN_PROGRESS', attempt = greatest(nextval('idem.attempt'), r.attempt + 1), claim_xid = pg_current_xact_id(),
			tries = 0, yielded = true,
			lease_expires_at = CASE
				WHEN starts_with(r.unknown_reason, 'restored from a backup') THEN r.lease_expires_at
				ELSE clock_timestamp()
			END,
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
			USING DETAIL = 'If your evidence is older than their last attempt, the provider may now act twice.',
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
-- A call that examples/lost-calls has made UNKNOWN, with the reason 'restored from a backup', keeps its due time.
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
-- The claims of a worker
--
-- While an old snapshot is open, as during a dump, the head of idempotency_unsettled keeps the entries of all calls
-- that were made since.  idem_claim_stale reads them each time, so a worker searches from a bookmark instead.
--

-- Claims a due record that this transaction has found and locked.  If the key is NULL, or a request holds the lock on
-- the key in that instant, it falls back on idem_claim_stale, so that a worker with due calls does not seem idle.
CREATE OR REPLACE FUNCTION idem.claim_by_key(operation text, principal text, key text, request_hash bytea)
	RETURNS TABLE (principal_id text, idempotency_key text, outcome text, run boolean, changed boolean,
		attempt bigint, resource_id uuid, call_deadline timestamptz, context jsonb,
		retry_after integer, expires_at timestamptz, status integer, headers jsonb, body bytea)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 1 SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	claim	idem.idem_claim;
BEGIN
	IF key IS NOT NULL THEN
		claim := idem.bound_try_insert(principal, key, request_hash, NULL, NULL, NULL);
	END IF;

	IF claim.outcome = 'STARTED' THEN
		-- The error takes the new record back.
		RAISE EXCEPTION 'the record expired while it was being claimed'
			USING ERRCODE = 'serialization_failure', HINT = 'Run the whole transaction again.';
	ELSIF claim.changed THEN
		RETURN QUERY SELECT principal, key, claim.*;
	ELSE
		RETURN QUERY SELECT * FROM idem.bound_claim_stale(operation);
	END IF;
END
$$;
COMMENT ON FUNCTION idem.claim_by_key(text, text, text, bytea) IS 'internal: claims the record that a search has found';

-- idem_claim_due(operation, bookmark) -> the next bookmark, and the columns of idem_claim_stale
--
-- Claims one record as idem_claim_stale does, but goes on from where the worker's last search ended.  It always returns
-- one row.  If no call is due, only the bookmark is set, and run is NULL.
--
--	operation	as given to idem_schedule or idem_try_insert
--	bookmark	NULL at first, and then the last one that this worker got for this operation.  It is opaque, and is
--				good on any connection, also after a rollback
--
-- It spends up to a tenth of the time on searches from the start.  Without an old snapshot, nearly all searches are
-- such.  With one, a call that was locked, rolled back or committed late can wait for 10 seconds and one search.
--
-- Limits under an old snapshot: the rate halves once a search from the start takes 10 seconds, at an estimated three
-- million calls.  idem_claim_stale stays slow, and with it the packages' recover, and their work while it skips a
-- record whose claim fails.  So does idem_claim_newest for calls that are older than five minutes.
--
-- Raises 22004, 22023, 25006, and 40001 at any isolation level.
CREATE OR REPLACE FUNCTION @extschema@.idem_claim_due(operation text, INOUT bookmark jsonb,
	OUT principal_id text, OUT idempotency_key text, OUT outcome text, OUT run boolean, OUT changed boolean,
	OUT attempt bigint, OUT resource_id uuid, OUT call_deadline timestamptz, OUT context jsonb,
	OUT retry_after integer, OUT expires_at timestamptz, OUT status integer, OUT headers jsonb, OUT body bytea)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
#variable_conflict use_variable
DECLARE
	now			CONSTANT timestamptz := clock_timestamp();
	longest		CONSTANT interval := '10 s';
	-- A call is due before its transaction commits, so an idle worker looks back a little.
	look_back	CONSTANT interval := '2 s';
	until		timestamptz := bookmark ->> 'until';
	-- The upper bound keeps a clock that steps back from prolonging the bookmark.
	since		CONSTANT timestamptz := CASE WHEN until BETWEEN now AND now + longest THEN bookmark ->> 'since' END;
	due			record;
BEGIN
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.idempotency IN ACCESS SHARE MODE;
	PERFORM FROM pg_class WHERE oid = 'idem.idempotency'::regclass AND pg_has_role(relowner, current_user, 'USAGE');
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	ELSIF operation IS NULL THEN
		PERFORM idem.require('operation', NULL, 'Give the same operation as to idem_schedule.');
	ELSIF jsonb_typeof(bookmark) NOT IN ('object', 'null') THEN
		PERFORM idem.require('bookmark', false, 'Give NULL, or the last bookmark without encoding it as JSON again.');
	END IF;

	-- The conditions on the state and the hash lead idempotency_unsettled.
	SELECT i.principal_id, i.idempotency_key, i.request_hash, i.lease_expires_at INTO due FROM idem.idempotency AS i
	WHERE i.state = 'IN_PROGRESS' AND (i.state = 'UNKNOWN') IS FALSE AND hashtext(i.operation) = hashtext(operation)
		AND i.operation = operation AND i.lease_expires_at BETWEEN coalesce(since, '-infinity') AND now
		AND (i.expires_at <= now OR i.claim_xid = pg_current_xact_id_if_assigned()) IS NOT TRUE
	ORDER BY i.lease_expires_at LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED;

	IF since IS NULL THEN
		until := clock_timestamp() + least(9 * (clock_timestamp() - now), longest);
	END IF;
	bookmark := jsonb_build_object('since', coalesce(due.lease_expires_at, now - look_back), 'until', until);

	IF due.idempotency_key IS NOT NULL THEN
		SELECT * FROM idem.claim_by_key(operation, due.principal_id, due.idempotency_key, due.request_hash)
		INTO principal_id, idempotency_key, outcome, run, changed, attempt, resource_id, call_deadline, context,
			retry_after, expires_at, status, headers, body;
	END IF;
END
$$;
COMMENT ON FUNCTION @extschema@.idem_claim_due(text, jsonb)
	IS 'claims the next due call of an operation, searching from a worker''s bookmark';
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
		claim := idem.bound_try_insert(principal_id, idempotency_key, uuid_send(gen_random_uuid()), operation,
			context, retention);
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
	SELECT idem.lock_schedule(principal_id::text, @extschema@.idem_key(idempotency_key));
	SELECT c.attempt, c.resource_id, c.context
	FROM idem.claim_to_schedule(principal_id::text, idempotency_key::text, operation, retention => retention,
		context => coalesce(context, '{}') || CASE WHEN namespace IS NULL THEN '{}' ELSE jsonb_build_object('call_key',
			@extschema@.idem_call_key(namespace, principal_id, idempotency_key, sha256(convert_to(operation, 'UTF8')))) END) AS c
	WHERE idem.leave_to_recovery(
		principal_id::text, @extschema@.idem_key(idempotency_key), operation, greatest(delay, '0'),
		c.outcome, c.attempt);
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

-- The rest of idem_unschedule, which has locked idem.idempotency by its OID.  After a restore, only the provider knows
-- whether it is too late.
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
	IF EXISTS (SELECT FROM idem.paused) THEN	-- spares the usual case the larger query
		PERFORM FROM idem.unasked_calls() AS c
		WHERE c.principal_id = stored.principal_id AND c.idempotency_key = stored.idempotency_key;
		IF FOUND THEN
			-- The packages look for the words "restored from a backup" in this message.
			RAISE EXCEPTION 'this database was restored from a backup, and the original may have made this call'
				USING ERRCODE = 'lock_not_available',
					HINT = 'Try again once examples/lost-calls has asked the provider about it: see docs/recovery.md.';
		END IF;
	END IF;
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
-- scheduling or claiming it.  During a pause with the reason 'restored from a backup', it raises 55P03 for a call that
-- the provider has not been asked about, so that a consumer waits and keeps its order.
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
	SELECT idem.lock_schedule(principal_id::text, @extschema@.idem_key(idempotency_key));
	SELECT idem.remove_waiting_call(principal_id::text, @extschema@.idem_key(idempotency_key), operation);
END;
COMMENT ON FUNCTION @extschema@.idem_unschedule(idem.id, idem.id, text) IS 'removes a scheduled call that has not been sent, and frees its key';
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
				HINT = 'SELECT consumer, event_id, state FROM idem.dead_letter lists the dead letters.';
	END IF;
	PERFORM idem.require('expected', coalesce(chosen = expected, chosen <= most_without_expected), format(
		'It must be the number of dead letters that would change. To change all of them, add expected => %s.',
		chosen));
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
			WHEN l.masked THEN 'A masked dead letter is incomplete: discard it, and then have the event sent again.'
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
		RAISE EXCEPTION 'none of these dead letters can be requeued' USING ERRCODE = 'ID002', HINT = obstacles;
	ELSIF obstacles IS NOT NULL THEN
		RAISE WARNING 'some dead letters cannot be requeued, and stay dead' USING HINT = obstacles;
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
			'Say why the dead letters are given up, for example reason => ''test data''.');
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
		idem.require('event_id', event_id::text <> '', 'Give the id of the dead letter, as in idem.dead_letter.'),
		idem.require('reason', reason <> '', 'Say how it was applied, for example reason => ''seat granted by hand''.');

	SELECT l.state, l.topic, l.key, l.created_at, l.message_id INTO letter FROM idem.dead_letter AS l
	WHERE l.consumer = consumer AND l.event_id = event_id FOR UPDATE;
	PERFORM idem.check_letter_count(chosen => FOUND::integer, expected => 1);

	-- now(): as after inbox_take, inbox_apply then accepts an id that is too old for the inbox.
	UPDATE idem.dead_letter AS l SET state = 'applied', settled_at = now()
	WHERE l.consumer = consumer AND l.event_id = event_id;
	IF letter.state = 'applied' OR NOT idem.bound_apply(consumer, event_id::text) THEN
		RAISE EXCEPTION 'consumer "%" has already applied event %', consumer, event_id
			USING ERRCODE = 'ID002',
				HINT = 'Roll back, so that the effect is not doubled. '
					'If its dead letter is still open, use inbox_discard.';
	ELSIF idem.valid_inbox_id(letter.message_id) IS NULL THEN
		RAISE WARNING 'the message of dead letter % has no valid id', event_id
			USING DETAIL = 'A consumer that later finds an id in it would apply it again after a rewind.',
				HINT = 'If the consumer was at fault, roll back, repair it, and requeue the dead letter.';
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

	are_new := idem.bound_apply_many(consumer, free_ids);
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
			USING ERRCODE = 'ID008',
				HINT = 'Roll back, and try again until that dead letter is applied or discarded.';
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
	why := coalesce(pauses[1], idem.copy_reason(),
		(SELECT 'restored copy' FROM idem.paused WHERE topic IS NULL AND detail = 'restored from a backup' LIMIT 1));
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
-- or sequence behind, as in idem.paused.  A copy that idem can't recognize is a restored copy during a pause with the
-- reason 'restored from a backup'.  NULL: it is no copy, or it is marked for tests.  Call it in the transaction of
-- idem_claim_stale, before that.  Raises 25006 on a standby.
CREATE OR REPLACE FUNCTION @extschema@.idem_copy_reason()
	RETURNS text
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.paused LIMIT 0;
	SELECT idem.look_for_copy();
END;
COMMENT ON FUNCTION @extschema@.idem_copy_reason() IS 'why this database is a copy, in which no call should be made; NULL: it is none';

-- During the pause of a recovery, the calls that the original may have made, and that the provider has not been asked
-- about.  examples/lost-calls makes each of them UNKNOWN, asks the provider, and then completes the call, or gives it
-- to idem_retry, whose audit row shows that it was asked about.
--
-- That script calls this function, so keep its name and its columns.  It has no SET clause, so that the planner inlines
-- it, and idem_unschedule reads only its own record.
CREATE OR REPLACE FUNCTION idem.unasked_calls() RETURNS TABLE (principal_id text, idempotency_key text)
	LANGUAGE SQL STABLE PARALLEL SAFE
BEGIN ATOMIC
	SELECT r.principal_id, r.idempotency_key
	FROM idem.idempotency AS r, (
		SELECT min(p.paused_at) AS began, 'restored from a backup' AS reason
		FROM idem.paused AS p WHERE p.topic IS NULL AND p.detail = 'restored from a backup') AS pause
	WHERE pause.began IS NOT NULL AND r.state <> 'COMPLETED' AND CASE r.state
		WHEN 'UNKNOWN' THEN starts_with(r.unknown_reason, pause.reason)
		-- Of the records in progress, only calls never expire.
		ELSE r.expires_at IS NULL AND r.operation IS NOT NULL AND NOT EXISTS (
			SELECT FROM idem.resolution AS a
			WHERE a.principal_id = r.principal_id AND a.idempotency_key = r.idempotency_key
				AND a.verdict = 'requeued' AND starts_with(a.reason, pause.reason)
				AND a.resolved_at >= greatest(pause.began, r.created_at))
	END;
END;
COMMENT ON FUNCTION idem.unasked_calls() IS 'internal: the calls that a recovery has yet to ask the provider about';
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
		UNION ALL
		-- Default privileges may have given these, with which a role's trigger would run as the owner of idem.
		SELECT format('REVOKE %s ON %s FROM %s', privilege, object, role)
		FROM idem.rights_held() WHERE object = 'TABLE idem.citus_commit' AND privilege IN ('REFERENCES', 'TRIGGER')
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
-- Metrics
--

-- Figures for a monitoring system, with names and labels for Prometheus.  See examples/monitoring.
--
-- Each name is a constant in a branch of a UNION ALL, so a query for some names computes only what those need.  Names
-- in VALUES would prevent that, and so would GROUPING SETS anywhere, or a nested UNION ALL whose types differ.
CREATE OR REPLACE VIEW idem.metrics AS
	-- The consumers that have open dead letters: this steps from one to the next in dead_letter_open.
	WITH RECURSIVE consumers AS (
		(SELECT consumer FROM idem.dead_letter WHERE settled_at IS NULL ORDER BY consumer, state LIMIT 1)
		UNION ALL
		SELECT next.consumer FROM consumers AS c, LATERAL (
			SELECT consumer FROM idem.dead_letter WHERE settled_at IS NULL AND consumer > c.consumer ORDER BY consumer, state LIMIT 1) AS next
	), letters AS (
		SELECT c.consumer, count(*) AS open, count(*) FILTER (WHERE l.state = 'requeued') AS requeued
		FROM consumers AS c, LATERAL (
			SELECT state FROM idem.dead_letter WHERE settled_at IS NULL AND consumer = c.consumer ORDER BY state LIMIT (SELECT 10000)) AS l
		GROUP BY c.consumer
	), parked AS (
		SELECT * FROM idem.outbox_parked()
	), failing AS (
		SELECT coalesce(operation, '') AS operation, min(unknown_at) AS since
		-- Not the calls that are scheduled for later, which may be millions.  The packages' longest backoff is ten
		-- minutes.
		FROM (
			SELECT operation, unknown_at FROM idem.idempotency
			WHERE state = 'IN_PROGRESS' AND (state = 'UNKNOWN') IS FALSE
				AND lease_expires_at <= (SELECT clock_timestamp() + interval '15 min')
			ORDER BY hashtext(operation) LIMIT (SELECT NULL::bigint)) AS r
		WHERE unknown_at IS NOT NULL
		GROUP BY 1
	)
	SELECT m.name, jsonb_build_object('database', current_database()) || m.labels AS labels, m.value::double precision AS value, m.kind, m.help
	FROM (
		SELECT f.*
		FROM idem.relay_status AS r, LATERAL (
			SELECT 'idem_relay_stalled_seconds', '{}'::jsonb,
				coalesce(extract(epoch FROM r.stalled), CASE WHEN r.waiting = 0 THEN 0 END), 'gauge',
				'for how long events have waited and none was published'
			UNION ALL SELECT 'idem_outbox_oldest_seconds', '{}',
				coalesce(extract(epoch FROM r.oldest_age), CASE WHEN r.waiting = 0 THEN 0 END), 'gauge',
				'age of the oldest event that waits to be published'
			UNION ALL SELECT 'idem_outbox_waiting_rows', '{}', r.waiting::numeric, 'gauge',
				'events that wait to be published, without parked events'
			UNION ALL SELECT 'idem_outbox_in_flight_rows', '{}', coalesce(r.in_flight, 0)::numeric, 'gauge',
				'events that were sent to Kafka and are not marked as published yet'
			UNION ALL SELECT 'idem_outbox_published_total', '{}', coalesce(r.published, 0)::numeric, 'counter',
				'events published; begins at 0 when the server starts, '
				'or when a worker of another database has run in the place of this one'
			UNION ALL SELECT 'idem_relay_info', jsonb_build_object('state', r.state), 1::numeric, 'gauge',
				'state of the relay, as a label'
			UNION ALL SELECT 'idem_relay_paused', '{}', (r.state = 'paused')::integer::numeric, 'gauge',
				'1 while the relay is paused'
			UNION ALL SELECT 'idem_relay_stopped_topics', '{}', coalesce(r.stopped_topics, 0)::numeric, 'gauge',
				'topics that take no events now, without paused ones: idem_topic_stopped_seconds has these as well'
			UNION ALL SELECT 'idem_relay_held_keys', '{}', coalesce(r.held_keys, 0)::numeric, 'gauge',
				'keys whose later events wait for a parked one'
			UNION ALL SELECT 'idem_relay_rebuilds_total', '{}', coalesce(r.rebuilds, 0)::numeric, 'counter',
				'Kafka producers that failed and were replaced; begins at 0 when the worker starts'
			UNION ALL SELECT 'idem_relay_order_violations_total', '{}',
				coalesce(r.order_violations, 0)::numeric, 'counter',
				'events that Kafka stored after a later event of their key; begins at 0 when the worker starts'
			UNION ALL SELECT 'idem_library_info', jsonb_build_object('version',
				-- extension only
				(SELECT extversion FROM pg_extension WHERE extname = 'idem'),
				-- end of extension only
				-- plain: -- A call of idem.plain_version() would need a privilege that readers of this view may lack.
				-- plain: (SELECT split_part(prosrc, '''', 2) FROM pg_proc WHERE pronamespace = to_regnamespace('idem') AND proname = 'plain_version'),
				'librdkafka', coalesce(r.librdkafka, '')), 1::numeric, 'gauge',
				'versions of idem and of librdkafka, as labels'
		) AS f (name, labels, value, kind, help)
		UNION ALL
		SELECT f.name, CASE WHEN f.label IS NULL THEN '{}' ELSE jsonb_build_object(d.label, f.label) END, f.value, d.kind, d.help
		FROM idem.relay_figures() AS f JOIN (
			SELECT 'idem_outbox_in_flight_bytes', NULL, 'gauge',
				'bytes of the events that were sent to Kafka and are not marked as published yet, '
				'with the memory that the relay needs for them'
			UNION ALL SELECT 'idem_outbox_all_held', NULL, 'gauge',
				'1 while all waiting events are behind a parked event of their key, '
				'and among the newest 10,000 of the outbox'
			UNION ALL SELECT 'idem_citus_setup_missing', NULL, 'gauge',
				'1 while Citus has worker nodes and idem.setup_citus() has to be called; absent without Citus'
			UNION ALL SELECT 'idem_relay_program_failures_total', NULL, 'counter',
				'Kafka programs that crashed, were killed, hung or could not be started'
			UNION ALL SELECT 'idem_relay_offset_regressions_total', NULL, 'counter',
				'times that the offsets of a partition went back: Kafka has lost records, or the topic was recreated'
			UNION ALL SELECT 'idem_relay_failures_total', 'class', 'counter',
				'delivery reports with an error, by class of error; these events are sent again'
			UNION ALL SELECT 'idem_publish_seconds_bucket', 'le', 'histogram',
				'events by the seconds from created_at until Kafka acknowledged them; '
				'an event with an old created_at counts as slow'
			UNION ALL SELECT 'idem_publish_seconds_count', NULL, 'histogram',
				'events that Kafka acknowledged'
			UNION ALL SELECT 'idem_publish_seconds_sum', NULL, 'histogram',
				'sum of the seconds from created_at until Kafka acknowledged the event'
		) AS d (name, label, kind, help) USING (name)
		UNION ALL
		SELECT 'idem_outbox_missed_rows', '{}', last_value, 'gauge',
			'events that waited without the relay knowing, until the last daily sweep found them and had them sent'
		FROM idem.relay_missed
		UNION ALL
		SELECT 'idem_topic_stopped_seconds', jsonb_build_object('topic', topic), extract(epoch FROM clock_timestamp() - min(since)), 'gauge',
			'for how long events have waited for their topic; idem.stopped_topics has the cause'
		FROM idem.stopped_topics GROUP BY topic
		UNION ALL
		SELECT 'idem_outbox_parked_rows', '{}', coalesce(sum(events), 0), 'gauge', 'parked events, up to 10,000'
		FROM parked
		UNION ALL
		SELECT 'idem_topic_parked_rows', jsonb_build_object('topic', topic), sum(events), 'gauge',
			'parked events of a topic'
		FROM parked GROUP BY topic
		UNION ALL
		SELECT f.*
		FROM (
			SELECT clock_timestamp() AS now, least(count(unknown_at), 10000) AS unknown, min(unknown_at) AS oldest,
				least(count(due_at), 10000) AS stale, min(due_at) FILTER (WHERE is_call) AS first_due
			-- All that are UNKNOWN or due, since any of them may be the oldest.  A view can't turn scans off.  With a limit
			-- that it does not know, the planner prefers the index that has the order.
			FROM (
				(SELECT unknown_at, NULL::timestamptz AS due_at, false AS is_call
				FROM idem.idempotency WHERE state = 'UNKNOWN'
				ORDER BY hashtext(operation) LIMIT (SELECT NULL::bigint))
				UNION ALL
				-- A call was marked or scheduled, or else yielded for recovery: with a context, or without a request.
				(SELECT NULL::timestamptz AS unknown_at, lease_expires_at AS due_at,
					expires_at IS NULL OR (yielded AND (context IS NOT NULL OR request_hash = sha256(''))) AS is_call
				FROM idem.idempotency
				WHERE state = 'IN_PROGRESS' AND (state = 'UNKNOWN') IS FALSE AND lease_expires_at <= (SELECT clock_timestamp())
				ORDER BY hashtext(operation) LIMIT (SELECT NULL::bigint))) AS r
		) AS r, LATERAL (
			SELECT 'idem_records_unknown', '{}'::jsonb, r.unknown::numeric, 'gauge',
				'records whose outcome is UNKNOWN, up to 10,000'
			UNION ALL SELECT 'idem_records_oldest_unknown_seconds', '{}',
				coalesce(extract(epoch FROM r.now - r.oldest), 0), 'gauge',
				'for how long the oldest UNKNOWN record has been UNKNOWN'
			UNION ALL SELECT 'idem_calls_overdue_seconds', '{}',
				greatest(extract(epoch FROM r.now - r.first_due), 0), 'gauge',
				'for how long the oldest call has been due without recovery taking it'
			UNION ALL SELECT 'idem_records_stale', '{}', r.stale::numeric, 'gauge',
				'records in progress whose lease is over, up to 10,000'
		) AS f (name, labels, value, kind, help)
		UNION ALL
		SELECT 'idem_calls_failing_seconds', '{}',
			coalesce(extract(epoch FROM clock_timestamp() - min(since)), 0), 'gauge',
			'for how long recovery has been trying the oldest call that keeps failing'
		FROM failing
		UNION ALL
		SELECT 'idem_operation_failing_seconds', jsonb_build_object('operation', operation),
			extract(epoch FROM clock_timestamp() - since), 'gauge',
			'idem_calls_failing_seconds of an operation with failing calls, for the 100 that have failed longest'
		FROM (SELECT * FROM failing ORDER BY since LIMIT 100) AS longest
		UNION ALL
		SELECT 'idem_inbox_dead_letters', '{}', least(coalesce(sum(open), 0), 10000), 'gauge',
			'open dead letters, up to 10,000'
		FROM letters
		UNION ALL
		SELECT 'idem_consumer_dead_letters', jsonb_build_object('consumer', consumer), open, 'gauge',
			'open dead letters of a consumer, up to 10,000'
		FROM letters
		UNION ALL
		SELECT 'idem_consumer_requeued_letters', jsonb_build_object('consumer', consumer), requeued, 'gauge',
			'those of idem_consumer_dead_letters that are requeued, and wait for the consumer'
		FROM letters
		UNION ALL
		SELECT 'idem_retention_kept_leaves', jsonb_build_object('table', f.name), f.leaves, 'gauge',
			'partitions of the table with rows that expired more than a day ago, and that a sweep should have removed'
		FROM idem.kept_leaves() AS k, LATERAL (VALUES ('outbox', k.outbox), ('inbox', k.inbox)) AS f (name, leaves)
		UNION ALL
		-- Without idem.routines(), which would be denied to the roles of an earlier release's dump.
		SELECT 'idem_public_functions', '{}', count(*), 'gauge',
			'functions of idem that every role may call, although they should be closed'
		FROM pg_proc AS p
		-- extension only
		JOIN pg_depend AS d ON d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e'
		JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid
		WHERE e.extname = 'idem' AND p.proname NOT IN ('id_in', 'id_from_bytes', 'id_from_character')
		-- end of extension only
		-- plain: JOIN pg_namespace AS n ON n.nspname = 'idem' AND n.nspowner = p.proowner
		-- plain: WHERE (p.pronamespace = n.oid OR (p.pronamespace = to_regnamespace('@plain_schema@') AND p.proname = ANY ('{@public_names@}')))
			AND has_function_privilege('public', p.oid, 'EXECUTE')
	) AS m;
COMMENT ON VIEW idem.metrics IS 'figures of this database for a monitoring system';
COMMENT ON COLUMN idem.metrics.name IS 'name of the figure';
COMMENT ON COLUMN idem.metrics.labels IS 'labels for Prometheus: the database, and what else distinguishes rows of the same name';
COMMENT ON COLUMN idem.metrics.value IS 'the figure; NULL: it is not known now';
COMMENT ON COLUMN idem.metrics.kind IS 'gauge, counter or histogram; counters and histograms only grow, until they begin at 0 with the server or the worker';
COMMENT ON COLUMN idem.metrics.help IS 'what the figure means';
--
-- How PL/pgSQL calls idem's public functions
--
-- PL/pgSQL looks a name up when it runs, and the owner of the functions' schema can give that schema's name to another.
-- A SQL-standard body is bound once, by OID.  Each argument has its exact type, so that no other role's function is a
-- better match at that moment.  Without a SET clause, the planner inlines these.  test/sql/definers.sql checks
-- that no other call remains.
--

CREATE OR REPLACE FUNCTION idem.bound_try_insert(principal text, key text, request_hash bytea, operation text,
	context jsonb, retention interval) RETURNS idem.idem_claim
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN @extschema@.idem_try_insert(principal::idem.id, key::idem.id, request_hash, operation,
		context => context, retention => retention);
COMMENT ON FUNCTION idem.bound_try_insert IS 'internal: use idem_try_insert';

-- The planner inlines a set-returning function only if it is not VOLATILE.  The call in its body stays volatile.
CREATE OR REPLACE FUNCTION idem.bound_claim_stale(operation text)
	RETURNS TABLE (principal_id text, idempotency_key text, outcome text, run boolean, changed boolean,
		attempt bigint, resource_id uuid, call_deadline timestamptz, context jsonb,
		retry_after integer, expires_at timestamptz, status integer, headers jsonb, body bytea)
	LANGUAGE SQL STABLE PARALLEL UNSAFE ROWS 1
BEGIN ATOMIC
	SELECT * FROM @extschema@.idem_claim_stale(operation);
END;
COMMENT ON FUNCTION idem.bound_claim_stale IS 'internal: use idem_claim_stale';

CREATE OR REPLACE FUNCTION idem.bound_yield(principal text, key text, attempt bigint) RETURNS idem.idem_http
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN @extschema@.idem_yield(principal::idem.id, key::idem.id, attempt);
COMMENT ON FUNCTION idem.bound_yield IS 'internal: use idem_yield';

CREATE OR REPLACE FUNCTION idem.bound_complete(principal text, key text, attempt bigint, status integer, body bytea,
	headers jsonb) RETURNS idem.idem_http
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN @extschema@.idem_complete(principal::idem.id, key::idem.id, attempt, status, body, headers);
COMMENT ON FUNCTION idem.bound_complete IS 'internal: use idem_complete';

CREATE OR REPLACE FUNCTION idem.bound_mark_unknown(principal text, key text, attempt bigint, reason text)
	RETURNS idem.idem_http
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN @extschema@.idem_mark_unknown(principal::idem.id, key::idem.id, attempt, reason);
COMMENT ON FUNCTION idem.bound_mark_unknown IS 'internal: use idem_mark_unknown';

CREATE OR REPLACE FUNCTION idem.bound_apply(consumer text, event_id text) RETURNS boolean
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN @extschema@.inbox_apply(consumer, event_id);
COMMENT ON FUNCTION idem.bound_apply IS 'internal: use inbox_apply';

CREATE OR REPLACE FUNCTION idem.bound_apply_many(consumer text, event_ids text[]) RETURNS boolean[]
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN @extschema@.inbox_apply_many(consumer, event_ids);
COMMENT ON FUNCTION idem.bound_apply_many IS 'internal: use inbox_apply_many';

CREATE OR REPLACE FUNCTION idem.bound_pause(topic text, reason text) RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN @extschema@.idem_pause(topic, reason);
COMMENT ON FUNCTION idem.bound_pause IS 'internal: use idem_pause';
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
	PERFORM idem.bound_pause(NULL, NULL);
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
-- The rights of each kind of role.  Objects and privileges are written as in GRANT.
--

CREATE OR REPLACE FUNCTION idem.routines() RETURNS SETOF oid
	LANGUAGE SQL STABLE SET search_path = pg_catalog, pg_temp
AS $$
	-- extension only
	SELECT d.objid
	FROM pg_depend AS d
		JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid
	WHERE e.extname = 'idem' AND d.classid = 'pg_proc'::regclass AND d.deptype = 'e'
	-- end of extension only
	-- plain: SELECT p.oid
	-- plain: FROM pg_proc AS p
	-- plain: 	JOIN pg_namespace AS n ON n.nspname = 'idem' AND n.nspowner = p.proowner
	-- plain: WHERE (p.pronamespace = n.oid AND p.proname = ANY ('{@routine_names@}'))
	-- plain: 	OR (p.pronamespace = '@plain_schema@'::regnamespace AND p.proname = ANY ('{@public_names@}'))
$$;
COMMENT ON FUNCTION idem.routines() IS 'internal: the functions and procedures of idem';

-- A role has REFERENCES, which allows nothing on a view, on the column of each kind that it was given.  Default privileges
-- never name a column, so they can't imitate that.  Unlike a row in a table, it is dumped and dropped with the rights themselves.
CREATE OR REPLACE VIEW idem.granted_kinds AS
	SELECT true AS application, true AS consumer, true AS operator, true AS backup, true AS relay, true AS support WHERE false;
COMMENT ON VIEW idem.granted_kinds IS 'internal: its privileges record the calls of idem.grant_rights';
COMMENT ON COLUMN idem.granted_kinds.application IS 'internal: stands for the kind application';
COMMENT ON COLUMN idem.granted_kinds.consumer IS 'internal: stands for the kind consumer';
COMMENT ON COLUMN idem.granted_kinds.operator IS 'internal: stands for the kind operator';
COMMENT ON COLUMN idem.granted_kinds.backup IS 'internal: stands for the kind backup';
COMMENT ON COLUMN idem.granted_kinds.relay IS 'internal: stands for the kind relay';
COMMENT ON COLUMN idem.granted_kinds.support IS 'internal: stands for the kind support';

CREATE OR REPLACE FUNCTION idem.rights_of(kind text) RETURNS TABLE (object text, privilege text)
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	-- These change nothing, and show no content of a request, a response or a message.
	reading	CONSTANT text[] := '{
		idem_trace, idem_trace_event, idem_find_events, idem_pending_events, readable, letter_cause,
		idem_health, relay_mismatch, relay_state, relay_figures, relay_stopped, outbox_waiting, outbox_parked,
		kept_leaves}';
	names	CONSTANT text[] := CASE kind
		WHEN 'application' THEN '{
			idem_try_insert, idem_try_insert_many, idem_renew, idem_before_call, idem_complete,
			idem_mark_unknown, idem_yield, idem_defer,
			idem_schedule, idem_unschedule, idem_copy_reason, idem_claim_stale, idem_claim_due, idem_claim_newest,
			idem_lookup, idem_http_problem, idem_key, idem_step_key, idem_call_key, idem_confirm,
			idem_list_unknown,
			test_reset, test_events, test_end_lease,
			idem_canonical, idem_hash, idem_request_hash, idem_request_hmac, hash_hmac,
			idem_uuid7, idem_event_id, outbox_emit, outbox_next_seq, outbox_slot, outbox_valid}'::text[]
		WHEN 'consumer' THEN '{
			inbox_apply, inbox_apply_many, inbox_apply_ordered, inbox_hold, inbox_is_draining, inbox_fail,
			inbox_take, inbox_take_from, inbox_take_after,
			idem_event_id, test_reset}'::text[]
		WHEN 'operator' THEN reading || '{
			idem_resolve, idem_erase, idem_withdraw, idem_cancel, idem_retry,
			idem_copy_reason, idem_take_unresolved, idem_lookup, idem_claim_stale,
			idem_sweep, sweep_part, sweep_batch,
			idem_pause, idem_resume, idem_requeue, idem_discard, idem_resend,
			inbox_requeue, inbox_discard, inbox_mark_applied,
			hash_key_add, hash_key_retire, kafka_topic_valid, extra_rights}'::text[]
		WHEN 'support' THEN reading
		WHEN 'backup' THEN '{}'::text[]
		-- plain: WHEN 'relay' THEN '{
		-- plain: 	relay_accepts, relay_protocol, relay_start, relay_stopped,
		-- plain: 	relay_poll, relay_lock, relay_look, relay_window, relay_begin_topic, relay_flush,
		-- plain: 	relay_barrier, has_standby, relay_tell,
		-- plain: 	relay_sweep_due, daily_sweep, find_missed_events, idem_sweep, sweep_part, sweep_batch,
		-- plain: 	outbox_valid}'::text[]
	END;
BEGIN
	IF names IS NULL THEN
		RAISE EXCEPTION 'there is no kind of role "%"', kind
			USING ERRCODE = 'invalid_parameter_value', HINT = 'Use application, consumer, operator, support'
				-- plain: || ', relay'
				|| ' or backup.';
	END IF;

	RETURN QUERY VALUES ('SCHEMA idem', 'USAGE'), ('TABLE idem.granted_kinds', format('REFERENCES (%I)', kind));
	RETURN QUERY
		SELECT 'ROUTINE ' || oid::regprocedure, 'EXECUTE'
		FROM pg_proc
		WHERE oid IN (SELECT idem.routines()) AND proname = ANY (names
			-- plain: || '{id_from,plain_version}'
		);
	-- extension only
	-- A view, a CHECK or a SQL-standard body that passes an id depends on this type, so its creator needs the right.
	RETURN QUERY SELECT 'TYPE idem.id', 'USAGE' WHERE kind <> 'backup';
	-- end of extension only
	IF kind = 'application' THEN
		-- the columns with the content of an event, but not those that the relay writes
		RETURN QUERY SELECT 'TABLE idem.outbox', format('INSERT (%I)',
			unnest('{
				event_id, topic, partition_key, aggregate_type, aggregate_id, event_type, payload,
				payload_bytes, headers, created_at}'::text[]));
	ELSIF kind = 'operator' THEN
		RETURN QUERY SELECT 'TABLE idem.' ||
			unnest('{
				idempotency, resolution, unresolved, outbox, outbox_once, inbox, inbox_forgotten, inbox_attempt,
				dead_letter, open_letters, relay_status, stopped_topics, metrics, paused, hash_keys}'::text[]),
			'SELECT';
		RETURN QUERY SELECT 'TABLE idem.topic', unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]);
		-- plain: RETURN QUERY SELECT 'TABLE idem.settings', 'SELECT';
	ELSIF kind = 'support' THEN
		RETURN QUERY SELECT 'TABLE idem.' || unnest('{relay_status,stopped_topics,metrics,paused}'::text[]), 'SELECT';
		-- all columns but error and value
		RETURN QUERY SELECT 'TABLE idem.open_letters', format('SELECT (%I)',
			unnest('{
				consumer, event_id, state, held, cause, topic, event_type, key, created_at, attempts,
				kafka_partition, kafka_offset}'::text[]));
	-- plain: ELSIF kind = 'relay' THEN RETURN QUERY SELECT * FROM idem.relay_table_rights();
	ELSIF kind = 'backup' THEN
		RETURN QUERY SELECT 'TABLE ' || oid::regclass, 'SELECT' FROM pg_class
			-- extension only
			WHERE oid IN (SELECT unnest(extconfig) FROM pg_extension WHERE extname = 'idem')
				OR oid = to_regclass('idem.citus_commit');
			-- end of extension only
			-- plain: WHERE relnamespace = 'idem'::regnamespace AND relkind IN ('r', 'p', 'S');
	END IF;
END
$$;
COMMENT ON FUNCTION idem.rights_of(text) IS 'internal: the privileges that idem.grant_rights gives for a kind';

-- idem.grant_rights(kind, role) -> void
--
-- Gives a role the rights that its work needs, and no others:
--
--	application	claim, complete and the other functions of a record's owner,
--				hashes and keys, outbox_emit and INSERT into idem.outbox
--	consumer	inbox_apply, inbox_apply_many, inbox_apply_ordered, inbox_hold, inbox_is_draining, inbox_fail,
--				inbox_take, inbox_take_from, inbox_take_after, idem_event_id
--	operator	idem_resolve, idem_withdraw, idem_cancel, idem_retry, idem_take_unresolved, idem_lookup,
--				idem_claim_stale, idem_copy_reason,
--				idem_sweep, idem_pause, idem_resume, idem_requeue, idem_discard, idem_resend, idem_health,
--				idem_erase, inbox_requeue, inbox_discard, inbox_mark_applied,
--				idem.hash_key_add, idem.hash_key_retire, idem.extra_rights,
--				changing idem.topic, and reading tables and views of schema idem, but no secrets.
--				Also all that support has
--	support		idem_trace, idem_trace_event, idem_find_events, idem_pending_events, idem_health, the views of the
--				relay's status, idem.metrics, and idem.open_letters without its columns error and value
--	backup		reading the tables and sequences that pg_dump saves
--	relay		what idem-relay does; only in the plain SQL install
--
--	role	a name, read as in GRANT: in lower case unless it is quoted.  Its type is text and not
--			regrole: else a call could run another function of this name that has two texts
--
-- Raises 22004, 22023 (no such kind), 42704 (no such role).  Only a superuser
-- can call it.  Undo with REVOKE or DROP OWNED BY.
CREATE OR REPLACE FUNCTION idem.grant_rights(kind text, role text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	grantee	CONSTANT regrole := role;		-- with quotes where GRANT needs them
	command	text;
BEGIN
	IF kind IS NULL OR role IS NULL THEN
		RAISE EXCEPTION '% must not be null', CASE WHEN kind IS NULL THEN 'kind' ELSE 'role' END
			USING ERRCODE = 'null_value_not_allowed';
	END IF;
	IF NOT EXISTS (SELECT FROM pg_roles WHERE oid = grantee) THEN
		RAISE EXCEPTION 'there is no role with OID %', grantee::oid
			USING ERRCODE = 'undefined_object', HINT = 'Give the name of a role.';
	END IF;
	FOR command IN
		SELECT format('GRANT %s ON %s TO %s', string_agg(privilege, ', '), object, grantee) FROM idem.rights_of(kind) GROUP BY object
	LOOP
		EXECUTE command;
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem.grant_rights(text, text) IS 'gives a role the rights that its work needs: application, consumer, operator, support or backup';

-- What PostgreSQL's own roles have in every database with idem.
CREATE OR REPLACE FUNCTION idem.built_in_rights() RETURNS TABLE (role text, object text, privilege text)
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	-- extension only
	-- These convert an argument to idem.id, before the function that is called.  Without this right, the error would
	-- name them, and not the function that the role may not call.
	RETURN QUERY SELECT 'PUBLIC', 'ROUTINE ' ||
		unnest('{idem.id_in,idem.id_from_bytes,idem.id_from_character}'::regproc[])::regprocedure, 'EXECUTE';
	-- end of extension only

	-- Monitoring roles may read the figures.  These have no content of events or records.
	RETURN QUERY VALUES ('pg_monitor', 'SCHEMA idem', 'USAGE');
	RETURN QUERY SELECT 'pg_monitor', 'TABLE idem.' || unnest('{relay_status,stopped_topics,metrics,paused}'::text[]), 'SELECT';
	RETURN QUERY
		SELECT 'pg_monitor', 'ROUTINE ' || oid::regprocedure, 'EXECUTE'
		FROM pg_proc
		WHERE oid IN (SELECT idem.routines())
			AND proname = ANY ('{
				relay_state, relay_figures, relay_stopped, relay_mismatch, outbox_waiting, outbox_parked,
				kept_leaves, idem_health}');

	-- pg_dump reads these sequences even with --schema-only, which the owner of the database must be able to run.
	RETURN QUERY VALUES ('pg_database_owner', 'SCHEMA idem', 'USAGE');
	RETURN QUERY SELECT 'pg_database_owner', 'TABLE idem.' || unnest('{attempt,outbox_seq,resolution_resolution_id_seq}'::text[]), 'SELECT';
	-- plain: RETURN QUERY SELECT 'pg_database_owner', 'TABLE idem.' || unnest('{barrier_seq,last_sweep,relay_missed}'::text[]), 'SELECT';
END
$$;
COMMENT ON FUNCTION idem.built_in_rights() IS 'internal: the privileges of PUBLIC, pg_monitor and pg_database_owner';
--
-- Rights that idem did not give, as after a restore without privileges or under default privileges
--

-- The row types of tables are left out: they keep PUBLIC's right, or pg_dump would warn about each.
CREATE OR REPLACE FUNCTION idem.rights_held() RETURNS TABLE (role text, object text, privilege text, grantable boolean)
	LANGUAGE SQL STABLE SET search_path = pg_catalog, pg_temp
AS $$
	SELECT DISTINCT coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC'), o.object,
		a.privilege_type || coalesce(' (' || quote_ident(o.column_name) || ')', ''), a.is_grantable
	FROM (
		SELECT 'SCHEMA idem', NULL::name, nspowner, nspacl FROM pg_namespace WHERE nspname = 'idem'
		UNION ALL
		SELECT 'ROUTINE ' || oid::regprocedure, NULL, proowner, coalesce(proacl, acldefault('f', proowner))
		FROM pg_proc WHERE oid IN (SELECT idem.routines())
		UNION ALL
		SELECT 'TABLE ' || oid::regclass, NULL, relowner, relacl FROM pg_class WHERE relnamespace = 'idem'::regnamespace
		UNION ALL
		SELECT 'TABLE ' || c.oid::regclass, attname, relowner, attacl
		FROM pg_class AS c JOIN pg_attribute ON attrelid = c.oid AND NOT attisdropped AND attacl IS NOT NULL
		WHERE relnamespace = 'idem'::regnamespace
		UNION ALL
		SELECT 'TYPE ' || t.oid::regtype, NULL, typowner, coalesce(typacl, acldefault('T', typowner))
		FROM pg_type AS t LEFT JOIN pg_class AS c ON c.oid = t.typrelid
		WHERE t.typnamespace = 'idem'::regnamespace AND t.typelem = 0 AND (c.relkind = 'c' OR t.typrelid = 0)
	) AS o (object, column_name, owner, acl), aclexplode(o.acl) AS a
	WHERE a.grantee <> o.owner
$$;
COMMENT ON FUNCTION idem.rights_held() IS 'internal: the privileges on the objects of idem, but for those of their owner';

CREATE OR REPLACE FUNCTION idem.rights_due() RETURNS TABLE (role text, object text, privilege text)
	LANGUAGE SQL STABLE SET search_path = pg_catalog, pg_temp
AS $$
	SELECT * FROM idem.built_in_rights()
	UNION
	SELECT given.grantee::regrole::text, r.object, r.privilege
	FROM pg_attribute AS kind, aclexplode(kind.attacl) AS given, idem.rights_of(kind.attname) AS r
	WHERE kind.attrelid = 'idem.granted_kinds'::regclass AND kind.attacl IS NOT NULL AND given.grantee <> 0
$$;
COMMENT ON FUNCTION idem.rights_due() IS 'internal: the privileges that the install and idem.grant_rights have given';

-- idem.extra_rights() -> role, object, privileges
--
-- The privileges on idem's objects that neither the install nor idem.grant_rights gave.  What a role has as a superuser,
-- as their owner or as a member of another role is not listed.
CREATE OR REPLACE FUNCTION idem.extra_rights() RETURNS TABLE (role text, object text, privileges text)
	LANGUAGE SQL STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.paused LIMIT 0;
	SELECT role, object,
		string_agg(privilege || CASE WHEN grantable THEN ' WITH GRANT OPTION' ELSE '' END, ', ' ORDER BY privilege COLLATE "C")
	FROM (SELECT * FROM idem.rights_held() EXCEPT SELECT *, false FROM idem.rights_due()) AS extra
	GROUP BY role, object
	ORDER BY role COLLATE "C", object COLLATE "C";
END;
COMMENT ON FUNCTION idem.extra_rights() IS 'privileges on the objects of idem that idem.grant_rights did not give';

-- idem.revoke_extra_rights(role) -> integer
--
-- Revokes what idem.extra_rights lists for a role, for PUBLIC or, with NULL, for all, and returns how many rows of the list
-- that were.  Gives pg_monitor back what a restore has dropped.
--
-- Raises 42704 (no such role), and 2BP01 if another role has granted the privilege.  Only a superuser can call it.
CREATE OR REPLACE FUNCTION idem.revoke_extra_rights(role text DEFAULT NULL) RETURNS integer
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	chosen	text := 'PUBLIC';
	revokes	text[];
	grants	text[];
	command	text;
	rest	record;
BEGIN
	IF upper(role) IS DISTINCT FROM 'PUBLIC' THEN
		chosen := role::regrole;
	END IF;
	revokes := ARRAY(
		SELECT format('REVOKE ALL ON %s FROM %s CASCADE', e.object, e.role)
		FROM idem.extra_rights() AS e WHERE e.role = coalesce(chosen, e.role));
	-- A privilege on a table can't be revoked without those on its columns.  So what is rightly held is granted again.
	grants := ARRAY(
		SELECT format('GRANT %s ON %s TO %s', string_agg(k.privilege, ', '), k.object, k.role)
		FROM (
			SELECT h.role, h.object, h.privilege FROM idem.rights_held() AS h
			INTERSECT SELECT * FROM idem.rights_due()
			UNION SELECT * FROM idem.built_in_rights()
		) AS k
		GROUP BY k.role, k.object);
	FOREACH command IN ARRAY revokes || grants LOOP
		EXECUTE command;
	END LOOP;

	SELECT * INTO rest FROM idem.extra_rights() AS e WHERE e.role = coalesce(chosen, e.role);
	IF FOUND THEN
		RAISE EXCEPTION '% has % on % from a role that is not its owner', rest.role, rest.privileges, rest.object
			USING ERRCODE = 'dependent_objects_still_exist', HINT = 'First revoke the extra rights of the role with the grant option.';
	END IF;
	RETURN cardinality(revokes);
END
$$;
COMMENT ON FUNCTION idem.revoke_extra_rights(text) IS 'revokes what idem.extra_rights lists, for one role or for all';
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

-- extension only
-- A first install keeps what default privileges give, except for the rights that let a role run its code as idem's
-- owner: by a function in the schema, by a trigger, or by the trigger of a table with a foreign key.
DO $$
DECLARE
	command text;
BEGIN
	IF to_regclass('idem.routines_before') IS NOT NULL THEN
		RETURN;
	END IF;
	FOR command IN
		SELECT format('REVOKE %s ON %s FROM %s', privilege, object, role) FROM idem.rights_held()
		WHERE privilege IN ('CREATE', 'REFERENCES', 'TRIGGER')
	LOOP
		EXECUTE command;
	END LOOP;
END
$$;
-- end of extension only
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
-- end of extension only
--
-- End of every script of the extension
--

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
