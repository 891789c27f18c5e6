--
-- All that a worker does in the transaction of a claim, and after one that has failed
--

-- Claims the next due call and marks it, or makes its record UNKNOWN.  The key is NULL if none is due.
CREATE OR REPLACE FUNCTION idem.claim_call(operation text, namespace text, timeout interval, dedup_window interval,
	newest boolean, INOUT bookmark jsonb, OUT principal_id text, OUT idempotency_key text, OUT claim idem.idem_claim)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	busy	bigint[] := '{}';		-- the attempts of records whose key a request has locked in this instant
	due		pg_catalog.record;
	hash	pg_catalog.bytea;
	attempt	bigint;
BEGIN
	IF newest THEN
		SELECT * FROM idem.lock_newest_call(operation, namespace) INTO principal_id, idempotency_key, hash, attempt;
	END IF;
	LOOP
		IF idempotency_key IS NULL THEN
			due := idem.lock_due(operation, namespace, busy, bookmark);
			bookmark := due.bookmark;
			EXIT WHEN due.idempotency_key IS NULL;
			principal_id := due.principal_id;
			idempotency_key := due.idempotency_key;
			hash := due.request_hash;
			attempt := due.attempt;
		END IF;

		PERFORM idem.refuse_copy();
		claim := idem.bound_claim(principal_id, idempotency_key, hash, NULL, timeout, dedup_window, NULL, NULL, NULL);
		IF claim.outcome = 'STARTED' THEN
			-- The error takes the new record back.
			RAISE EXCEPTION 'the record expired while it was being claimed'
				USING ERRCODE = 'serialization_failure', HINT = 'Run the whole transaction again.';
		END IF;
		EXIT WHEN claim.changed;
		busy := busy || attempt;
		principal_id := NULL;
		idempotency_key := NULL;
		claim := NULL;
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem.claim_call IS 'internal: use idem_claim_calls';

-- It searches from where idem.lock_due would, so that an old snapshot does not slow it down either.
CREATE OR REPLACE FUNCTION idem.has_foreign_call(operation text, namespace text, bookmark jsonb) RETURNS boolean
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
#variable_conflict use_variable
DECLARE
	now		CONSTANT pg_catalog.timestamptz := clock_timestamp();
	since	CONSTANT pg_catalog.timestamptz :=
		CASE WHEN (bookmark ->> 'until')::timestamptz >= statement_timestamp() THEN bookmark ->> 'since' END;
BEGIN
	-- The conditions on the state and the hash lead idempotency_unsettled.
	PERFORM FROM idem.idempotency AS i
	WHERE i.state = 'IN_PROGRESS' AND (i.state = 'UNKNOWN') IS FALSE AND hashtext(i.operation) = hashtext(operation)
		AND i.operation = operation AND i.lease_expires_at BETWEEN coalesce(since, '-infinity') AND now
		AND (i.expires_at <= now) IS NOT TRUE
		AND NOT idem.is_of_namespace(namespace, i.principal_id, i.idempotency_key, operation, i.request_hash,
			i.context ->> 'call_key')
	ORDER BY i.lease_expires_at LIMIT 1;
	RETURN FOUND;
END
$$;
COMMENT ON FUNCTION idem.has_foreign_call IS 'internal: whether a call of another namespace is due';

-- idem_claim_calls(operation, namespace, timeout, dedup_window, max_calls, last_bookmark, newest, wait_in_copy)
--	-> at least one row
--
-- Claims due calls of an operation, the oldest first, and marks them.  It skips records that another transaction has
-- locked, and never waits.  The column run says what to do:
--
--	true	commit, call idem_confirm, and send the call before call_deadline
--	false	the call may not be repeated, so its record has become UNKNOWN.  Note that in the row with this resource_id,
--			and commit.  Such a record comes alone, so that a failure of that write concerns no other: roll back, and
--			call idem_postpone
--	NULL	nothing was claimed.  other_namespace is then true if a call of another namespace is due
--
--	namespace		as given to idem_call_key or idem_schedule.  A call whose call_key is not derived from it is passed
--					over, and is neither locked nor changed.  NULL, or a call without a call_key: nothing is checked
--	timeout			as for idem_before_call, and so is dedup_window
--	max_calls		how many calls the worker can send at once.  It counts as at most 16, since each call takes a
--					subtransaction.  Without a dedup_window it counts as 1, since a crash would make all UNKNOWN
--	last_bookmark	NULL, or the last bookmark that this worker got, as for idem_claim_due
--	newest			true: takes them in the order of idem_claim_newest
--	wait_in_copy	true: in place of the error 55000, copy_reason is the answer of idem_copy_reason
--
-- xid and pid are for the packages, as in 76_packages.sql.
--
-- Raises 22004, 22023, 25006, 55000 as idem_claim_stale does, and 40001 at any isolation level.
CREATE OR REPLACE FUNCTION @extschema@.idem_claim_calls(
	operation text,
	namespace text,
	timeout interval,
	dedup_window interval DEFAULT '0',
	max_calls integer DEFAULT 1,
	last_bookmark jsonb DEFAULT NULL,
	newest boolean DEFAULT false,
	wait_in_copy boolean DEFAULT false)
	RETURNS TABLE (run boolean, principal_id text, idempotency_key text, attempt bigint, resource_id uuid,
		call_deadline timestamptz, context jsonb, bookmark jsonb, copy_reason text, other_namespace boolean,
		xid text, pid integer)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 1 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	most	CONSTANT integer := CASE WHEN dedup_window > '0' THEN least(max_calls, 16) ELSE 1 END;
	calls	integer := 0;
	next	pg_catalog.record;
BEGIN
	-- extension only
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.idempotency IN ACCESS SHARE MODE;
	PERFORM FROM pg_namespace WHERE oid = 'idem'::regnamespace AND pg_has_role(nspowner, current_user, 'USAGE');
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	-- end of extension only
	IF (timeout IS NOT NULL AND max_calls > 0) IS NOT TRUE THEN
		PERFORM idem.require('timeout', timeout > '0', 'Give the time within which each call is sent, such as 10 s.'),
			idem.require('max_calls', max_calls > 0, 'Give 1 or more.');
	END IF;
	IF wait_in_copy THEN
		copy_reason := idem.why_calls_wait();
	END IF;
	bookmark := last_bookmark;
	other_namespace := false;
	pid := pg_backend_pid();

	WHILE copy_reason IS NULL AND calls < most LOOP
		BEGIN
			next := idem.claim_call(operation, namespace, timeout, dedup_window, newest, bookmark);
			IF calls > 0 AND NOT (next.claim).run THEN
				RAISE SQLSTATE 'ID0ZZ';
			END IF;
		EXCEPTION WHEN SQLSTATE 'ID0ZZ' THEN
			EXIT;		-- the record is as it was, and the next claim begins with it
		END;
		bookmark := next.bookmark;
		EXIT WHEN next.idempotency_key IS NULL;

		run := (next.claim).run;
		principal_id := next.principal_id;
		idempotency_key := next.idempotency_key;
		attempt := (next.claim).attempt;
		resource_id := (next.claim).resource_id;
		call_deadline := (next.claim).call_deadline;
		context := (next.claim).context;
		xid := idem.transaction_id();
		RETURN NEXT;
		calls := calls + 1;
		EXIT WHEN NOT run;
	END LOOP;

	IF calls = 0 THEN
		IF copy_reason IS NULL AND namespace IS NOT NULL THEN
			other_namespace := idem.has_foreign_call(operation, namespace, last_bookmark);
		END IF;
		xid := idem.transaction_id();
		RETURN NEXT;
	END IF;
END
$$;
COMMENT ON FUNCTION @extschema@.idem_claim_calls(text, text, interval, interval, integer, jsonb, boolean, boolean)
	IS 'claims due calls of an operation and a namespace, and marks them';

-- idem_postpone(principal_id, idempotency_key, reason) -> boolean
--
-- For a worker that had to roll back the claim of one record, which would otherwise be the first of each later claim.
-- Call it in a new transaction, with the principal and key that idem_claim_calls has returned.  The record then waits
-- for 5 seconds, and twice as long after each further failure, up to ten minutes, but not past its dedup_window.  It
-- does not expire before it is completed, and counts as failing, as after idem_defer.
--
-- Unlike idem_defer, this is not an act of the record's owner.  The attempt, the tries, the call mark and the window
-- stay as they are.  So a late answer is still stored, and the next claim decides as the failed one did.
--
--	reason	for operators; never secrets.  It is noted in unknown_reason, after the last failure of the call itself
--
-- Returns false, and changes nothing, if the record is no longer due.  Waits for a transaction that has locked it.
-- Raises 22004, 25006, 40001.
CREATE OR REPLACE FUNCTION @extschema@.idem_postpone(principal_id text, idempotency_key text, reason text)
	RETURNS boolean
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	shortest	CONSTANT interval := '5 s';
	-- Records that have failed together must not stay together, or they would hold up a new call whenever they are due.
	longest		CONSTANT interval := interval '10 min' - random() * interval '2 min';
	label		CONSTANT pg_catalog.text := 'claim failed: ';
	stored		pg_catalog.record;
	now			pg_catalog.timestamptz;
	since		pg_catalog.timestamptz;
	time_left	interval;
BEGIN
	-- extension only
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.idempotency IN ACCESS SHARE MODE;
	PERFORM FROM pg_namespace WHERE oid = 'idem'::regnamespace AND pg_has_role(nspowner, current_user, 'USAGE');
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	-- end of extension only
	PERFORM idem.require('principal_id', principal_id <> '', 'Give the principal that idem_claim_calls has returned.'),
		idem.require('idempotency_key', idempotency_key <> '', 'Give the key that idem_claim_calls has returned.'),
		idem.require('reason', reason <> '', 'Give the class of the error.');
	SELECT i.state, i.lease_expires_at, i.expires_at, i.unknown_at, idem.is_let_go(i),
		i.dedup_until - (i.call_deadline - i.call_started_at) AS last_chance
	INTO stored FROM idem.idempotency AS i
	WHERE i.principal_id = principal_id AND i.idempotency_key = idempotency_key FOR NO KEY UPDATE;
	now := clock_timestamp();
	IF NOT FOUND OR stored.state <> 'IN_PROGRESS' OR stored.lease_expires_at > now OR stored.expires_at <= now THEN
		RETURN false;
	END IF;

	-- After a crash it counts anew, because idem.is_let_go needs a failure that is newer than the claim.
	since := CASE WHEN stored.is_let_go THEN coalesce(stored.unknown_at, now) ELSE now END;
	time_left := CASE WHEN stored.last_chance > now THEN greatest(stored.last_chance - now - shortest, shortest) END;
	UPDATE idem.idempotency AS i
	SET lease_expires_at = now + least(shortest + (now - since), longest, time_left), expires_at = NULL,
		unknown_at = since,
		unknown_reason = concat_ws('; ', nullif(rtrim(split_part(i.unknown_reason, label, 1), '; '), ''),
			label || reason)
	WHERE i.principal_id = principal_id AND i.idempotency_key = idempotency_key;
	RETURN true;
END
$$;
COMMENT ON FUNCTION @extschema@.idem_postpone(text, text, text)
	IS 'puts off a due record whose claim has failed, and notes the reason';
