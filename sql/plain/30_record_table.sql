--
-- Records: reading, locking and writing a row
--
-- Statements on one record run with enable_seqscan off: their plans are cached, perhaps while the table is empty.
--

-- A CHECK runs as the role that writes, so this uses no other function of idem.  It also runs with that role's
-- search_path, since a SET clause would cost as much as the check: each function and operator must name its schema.
CREATE OR REPLACE FUNCTION idem.record_valid(record idem.idempotency) RETURNS boolean
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
DECLARE
	r	ALIAS FOR $1;
BEGIN
	IF NOT (r.principal_id, r.idempotency_key, r.request_hash,
			r.state, r.attempt, r.tries, r.claim_xid, r.resource_id,
			r.created_at, r.claimed_at, r.lease_expires_at, r.yielded, r.sweep_at) IS NOT NULL
		OR NOT pg_catalog.length(r.request_hash) OPERATOR(pg_catalog.<@) pg_catalog.int4range '[16,64]'
		OR NOT ((r.call_started_at, r.call_deadline, r.call_xid) IS NULL
			OR (r.call_started_at, r.call_deadline, r.call_xid) IS NOT NULL)
	THEN
		RETURN false;
	ELSIF r.state OPERATOR(pg_catalog.=) 'COMPLETED' THEN
		RETURN (r.completed_at, r.response_status, r.response_headers,
				r.response_size, r.response_expires_at) IS NOT NULL
			AND (r.verdict IS NULL OR r.verdict OPERATOR(pg_catalog.=) ANY ('{completed,not_applied}'));
	END IF;
	RETURN r.completed_at IS NULL AND r.verdict IS NULL
		AND (r.state OPERATOR(pg_catalog.=) 'IN_PROGRESS'
			OR (r.state OPERATOR(pg_catalog.=) 'UNKNOWN' AND r.unknown_at IS NOT NULL AND r.expires_at IS NULL));
END
$$;

-- Callers act on a committed record, so it must survive a crash or a failover.  The trigger is deferred, because the
-- caller may turn synchronous_commit off after its last call.  It does not fire for replicated rows: since
-- PostgreSQL 16, an apply worker can't run deferred triggers.
--
-- Like idem.record_valid, it runs with the rights and the search_path of the writer.
CREATE OR REPLACE FUNCTION idem.commit_durably() RETURNS trigger
	LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
	IF pg_catalog.current_setting('synchronous_commit') OPERATOR(pg_catalog.=) 'off' THEN
		SET LOCAL synchronous_commit = on;
	END IF;
	RETURN NEW;		-- is ignored, and cheaper than an expression
END
$$;
COMMENT ON FUNCTION idem.commit_durably() IS 'internal: makes the commit wait for the disk and the standby';

DO $$
BEGIN
	IF NOT EXISTS (
		SELECT FROM pg_trigger
		WHERE tgrelid = 'idem.idempotency'::regclass AND tgname = 'commit_durably'
	) THEN
		CREATE CONSTRAINT TRIGGER commit_durably AFTER INSERT OR UPDATE OF state ON idem.idempotency
			INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION idem.commit_durably();
	END IF;
END
$$;

-- SQL can't flush idem.attempt before COMMIT, so a crash or a failover can set it back to numbers that callers
-- already have.  Both also reset an unlogged sequence, which reveals them.
DO $$
BEGIN
	IF to_regclass('idem.attempt_intact') IS NULL THEN
		CREATE UNLOGGED SEQUENCE idem.attempt_intact;
		PERFORM setval('idem.attempt_intact', 1);
	END IF;
END
$$;
COMMENT ON SEQUENCE idem.attempt_intact
	IS 'internal: has no value after a crash or a failover, until idem.attempt was advanced';

-- After a crash, numbers continue from the clock in microseconds, which grows faster than they do.
CREATE OR REPLACE FUNCTION idem.next_attempt(previous bigint) RETURNS bigint
	LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
	attempt	bigint;
BEGIN
	IF pg_sequence_last_value('idem.attempt_intact') IS NULL THEN
		BEGIN
			-- only one session may set the sequence, or it could go back
			PERFORM pg_advisory_xact_lock(idem.lock_key('attempt', '', ''));
			IF pg_sequence_last_value('idem.attempt_intact') IS NULL THEN
				PERFORM setval('idem.attempt',
					greatest(nextval('idem.attempt'), (extract(epoch FROM clock_timestamp()) * 1e6)::bigint));
				PERFORM setval('idem.attempt_intact', 1);
			END IF;
			RAISE raise_exception;
		EXCEPTION WHEN raise_exception THEN
			NULL;	-- the rollback releases the lock, and does not undo setval
		END;
	END IF;
	attempt := nextval('idem.attempt');
	IF attempt <= previous THEN
		RAISE EXCEPTION 'the next attempt has number %, and the record has attempt % already', attempt, previous
			USING ERRCODE = 'object_not_in_prerequisite_state',
				DETAIL = 'The record comes from another server, whose sequences are not replicated.',
				HINT = 'When that server no longer writes, run SELECT idem_resume(), which sets the sequences.';
	END IF;
	RETURN attempt;
END
$$;
COMMENT ON FUNCTION idem.next_attempt(bigint) IS 'internal: an attempt number that was never given before';

-- A row is selected as one value, because the executor would set up each of its columns for each call.
CREATE OR REPLACE FUNCTION idem.record_read(principal text, key text, OUT r idem.idempotency)
	LANGUAGE plpgsql VOLATILE SET enable_seqscan = off
AS $$
BEGIN
	r := stored FROM idem.idempotency AS stored WHERE principal_id = principal AND idempotency_key = key;
END
$$;
COMMENT ON FUNCTION idem.record_read(text, text) IS 'internal: a record; NULL if there is none';

CREATE OR REPLACE FUNCTION idem.record_lock(principal text, key text, wait boolean, OUT r idem.idempotency)
	LANGUAGE plpgsql VOLATILE SET enable_seqscan = off
AS $$
BEGIN
	IF wait THEN
		r := stored
		FROM idem.idempotency AS stored
		WHERE principal_id = principal AND idempotency_key = key
		FOR NO KEY UPDATE;
	ELSE
		r := stored
		FROM idem.idempotency AS stored
		WHERE principal_id = principal AND idempotency_key = key
		FOR NO KEY UPDATE SKIP LOCKED;
	END IF;
	IF r.state IS NOT NULL AND r.claim_xid IS DISTINCT FROM pg_current_xact_id_if_assigned() THEN
		PERFORM pg_try_advisory_xact_lock_shared(idem.lock_key('record', principal, key));	-- see record_lock_new
	END IF;
END
$$;
COMMENT ON FUNCTION idem.record_lock(text, text, boolean) IS 'internal: locks and reads a record';

CREATE OR REPLACE FUNCTION idem.refuse_snapshot() RETURNS void
	LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
	RAISE serialization_failure
		USING MESSAGE = 'could not serialize access due to concurrent update',
			HINT = 'Run the whole transaction again, or use READ COMMITTED.';
END
$$;
COMMENT ON FUNCTION idem.refuse_snapshot() IS 'internal: raises 40001 for a record that is newer than the snapshot';

CREATE OR REPLACE FUNCTION idem.keeps_snapshot() RETURNS boolean
	LANGUAGE SQL STABLE
	RETURN current_setting('transaction_isolation') IN ('repeatable read', 'serializable');
COMMENT ON FUNCTION idem.keeps_snapshot() IS 'internal: whether all statements of this transaction share one snapshot';

-- An INSERT would wait for the writer of a row that it can't see, so an advisory lock stands for that row.  It is
-- exclusive while the row is being inserted, and shared while a committed row is being changed.
CREATE OR REPLACE FUNCTION idem.record_lock_new(principal text, key text) RETURNS boolean
	LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
	tag	CONSTANT bigint := idem.lock_key('record', principal, key);
BEGIN
	IF pg_try_advisory_xact_lock(tag) THEN
		RETURN true;
	ELSIF idem.keeps_snapshot() AND pg_try_advisory_xact_lock_shared(tag) THEN
		PERFORM idem.refuse_snapshot();
	END IF;
	RETURN false;
END
$$;
COMMENT ON FUNCTION idem.record_lock_new(text, text)
	IS 'internal: locks a key that has no visible record, without waiting';

-- The timeout is for writers without the advisory lock, such as the sweep.
CREATE OR REPLACE FUNCTION idem.record_insert_unseen(r idem.idempotency) RETURNS boolean
	LANGUAGE plpgsql VOLATILE SET lock_timeout = '50ms'
AS $$
BEGIN
	INSERT INTO idem.idempotency VALUES (r.*) ON CONFLICT (principal_id, idempotency_key) DO NOTHING;
	RETURN FOUND;
EXCEPTION WHEN lock_not_available OR serialization_failure THEN
	RETURN false;
END
$$;
COMMENT ON FUNCTION idem.record_insert_unseen(idem.idempotency)
	IS 'internal: inserts a record; false if the snapshot hides one';

-- A trigger that somebody added can skip a row.  Work must not run without its record.
CREATE OR REPLACE FUNCTION idem.refuse_unwritten() RETURNS void
	LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
	RAISE object_not_in_prerequisite_state
		USING MESSAGE = 'cannot write a record, since something was added to table idem.idempotency',
			HINT = 'Drop the trigger, rule or policy.';
END
$$;
COMMENT ON FUNCTION idem.refuse_unwritten() IS 'internal: raises 55000 for a record that was not written';

CREATE OR REPLACE FUNCTION idem.record_update(r idem.idempotency) RETURNS void
	LANGUAGE plpgsql VOLATILE SET enable_seqscan = off
AS $$
BEGIN
	UPDATE idem.idempotency
	SET request_hash = r.request_hash, operation = r.operation, context = r.context, retention = r.retention,
		resource_id = r.resource_id, created_at = r.created_at,
		state = r.state, attempt = r.attempt, tries = r.tries,
		claim_xid = r.claim_xid, claimed_at = r.claimed_at,
		lease_expires_at = r.lease_expires_at, yielded = r.yielded,
		call_xid = r.call_xid, call_started_at = r.call_started_at,
		call_deadline = r.call_deadline, dedup_until = r.dedup_until,
		unknown_at = r.unknown_at, unknown_reason = r.unknown_reason, external_ref = r.external_ref,
		response_status = r.response_status, expires_at = r.expires_at, sweep_at = r.sweep_at,
		verdict = NULL, response_headers = NULL, response_body = NULL, response_size = NULL, response_digest = NULL,
		completed_at = NULL, response_expires_at = NULL
	WHERE principal_id = r.principal_id AND idempotency_key = r.idempotency_key;
	IF NOT FOUND THEN
		PERFORM idem.refuse_unwritten();
	END IF;
END
$$;
COMMENT ON FUNCTION idem.record_update(idem.idempotency)
	IS 'internal: writes a locked record that is in progress or UNKNOWN';
