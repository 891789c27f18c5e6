--
-- Calls that wait, because the original of this database may have made them
--

-- Whether calls are held back, because the server may have been started from a disk snapshot.  A long outage looks the
-- same, so this stops neither events nor consumers, and applies only if a call was open.  Until a look has stored its
-- decision, this tells what it would be.
CREATE OR REPLACE FUNCTION idem.are_calls_held() RETURNS boolean
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
	outage	pg_catalog.timestamptz;
BEGIN
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.installation IN ACCESS SHARE MODE;
	PERFORM FROM pg_namespace WHERE oid = 'idem'::regnamespace AND pg_has_role(nspowner, current_user, 'USAGE');
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	ELSIF pg_is_in_recovery() THEN
		RETURN false;
	ELSIF EXISTS (SELECT FROM idem.installation WHERE calls_held) THEN
		RETURN true;
	END IF;

	outage := idem.last_outage();
	IF NOT EXISTS (SELECT FROM idem.installation WHERE outage > coalesce(outage_at, '-infinity')) THEN
		RETURN false;
	END IF;
	RETURN EXISTS (
			SELECT FROM idem.idempotency WHERE state = 'IN_PROGRESS' AND expires_at IS NULL AND created_at < outage)
		AND NOT EXISTS (SELECT FROM idem.paused WHERE reason = 'tests');
END
$$;
COMMENT ON FUNCTION idem.are_calls_held() IS 'internal: whether calls wait after a snapshot or a long outage';

-- The same, but the first look after such a start stores its decision.  If that is rolled back, the next one decides.
CREATE OR REPLACE FUNCTION idem.look_for_outage() RETURNS boolean
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	outage		CONSTANT pg_catalog.timestamptz := idem.last_outage();
	may_write	CONSTANT boolean := current_setting('transaction_read_only') = 'off';
	decided_for	pg_catalog.timestamptz;
	is_held		boolean;
BEGIN
	SELECT max(outage_at), bool_or(calls_held) IS TRUE INTO decided_for, is_held FROM idem.installation;
	IF outage > coalesce(decided_for, '-infinity') THEN
		is_held := idem.are_calls_held();
		IF may_write THEN
			-- A resume that has committed meanwhile has decided too.
			UPDATE idem.installation SET outage_at = outage, calls_held = is_held
			WHERE ctid IN (
				SELECT ctid FROM idem.installation WHERE outage > coalesce(outage_at, '-infinity')
				FOR NO KEY UPDATE SKIP LOCKED);
		END IF;
	END IF;
	-- plain: -- A sign of life erases that of the outage, and no rollback brings it back.
	-- plain: IF may_write AND NOT is_held THEN
	-- plain: 	PERFORM idem.note_alive();
	-- plain: END IF;
	RETURN is_held;
END
$$;
COMMENT ON FUNCTION idem.look_for_outage() IS 'internal: decides whether calls wait after a snapshot or a long outage';

-- The answer of idem_copy_reason.  If calls may be made, the claims of this transaction rely on that.  So a worker that
-- has asked first pays for one look, and gets no error from a pause that begins between the two.
CREATE OR REPLACE FUNCTION idem.why_calls_wait() RETURNS text
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	why		pg_catalog.text := idem.look_for_copy();
BEGIN
	IF why IS NULL THEN
		why := CASE WHEN idem.look_for_outage() THEN 'snapshot or long outage' END;
	END IF;
	PERFORM set_config('idem_calls.may_claim', (why IS NULL)::text, true);
	RETURN why;
END
$$;
COMMENT ON FUNCTION idem.why_calls_wait() IS 'internal: use idem_copy_reason';

-- The searches for due calls run this when they have found one, and before they write it: a claim would erase the sign
-- that a clone has inherited the call.
CREATE OR REPLACE FUNCTION idem.refuse_copy() RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	why		pg_catalog.text;
BEGIN
	IF current_setting('idem_calls.may_claim', true) = 'true' THEN
		RETURN;
	END IF;
	why := idem.why_calls_wait();
	IF why IS NOT NULL THEN
		RAISE EXCEPTION 'this database is a copy (%), and the original may have made the calls that are due', why
			USING ERRCODE = 'object_not_in_prerequisite_state',
				HINT = CASE why
					WHEN 'snapshot or long outage' THEN 'If this is the original, and it was only down for long, '
						'run SELECT idem_resume(). Otherwise see "Calls in a copy" in docs/backups.md first.'
					ELSE 'See "Calls in a copy" in docs/backups.md, and only then run SELECT idem_resume().'
				END;
	END IF;
END
$$;
COMMENT ON FUNCTION idem.refuse_copy() IS 'internal: raises 55000 if calls wait';

-- idem_copy_reason() -> text
--
-- Why recovery should make no call in this database until idem_resume() is called: restored copy, recovered copy, clone
-- or sequence behind, as in idem.paused, or else snapshot or long outage.  A copy that idem can't recognize is a
-- restored copy during a pause with the reason 'restored from a backup'.  NULL: it is no copy, or it is marked for
-- tests.
--
-- While there is a reason, idem_claim_calls and the other searches refuse to hand out a call.  A worker that would
-- rather wait asks first, in the same transaction.  Raises 25006 on a standby.
CREATE OR REPLACE FUNCTION @extschema@.idem_copy_reason()
	RETURNS text
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	-- extension only
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.paused IN ACCESS SHARE MODE;
	PERFORM FROM pg_namespace WHERE oid = 'idem'::regnamespace AND pg_has_role(nspowner, current_user, 'USAGE');
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	-- end of extension only
	RETURN idem.why_calls_wait();
END
$$;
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
