--
-- Waiting for a synchronous standby, in place of src/failover/
--
-- An ordinary role can't see what a standby has.  But a commit that has written WAL returns only when the standby has
-- all earlier WAL: it is a barrier.
--

DO $$
BEGIN
	IF to_regclass('idem.barrier_seq') IS NULL THEN
		CREATE SEQUENCE idem.barrier_seq;
	END IF;
END
$$;
COMMENT ON SEQUENCE idem.barrier_seq IS 'internal: setting it writes WAL, and leaves no dead row';

CREATE OR REPLACE FUNCTION idem.has_standby() RETURNS boolean
	LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF current_setting('synchronous_standby_names') = '' THEN
		RETURN false;
	END IF;
	RETURN idem.setting('wait_for_standby') = 'on';
END
$$;
COMMENT ON FUNCTION idem.has_standby() IS 'internal: whether events and answers wait for a synchronous standby';

-- Has the commit of this transaction wait until the standby has all that it has seen.  insist: even if the session
-- has asked not to wait, by synchronous_commit = local.
CREATE OR REPLACE FUNCTION idem.barrier(insist boolean) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
AS $$
BEGIN
	IF NOT idem.has_standby() OR current_setting('transaction_read_only') = 'on' THEN
		RETURN;
	END IF;
	IF current_setting('synchronous_commit') = 'off' OR (insist AND current_setting('synchronous_commit') = 'local')
	THEN
		PERFORM set_config('synchronous_commit', 'on', true);
	END IF;
	-- a cancelled wait is a mere warning
	IF current_setting('client_min_messages') = 'error' THEN
		PERFORM set_config('client_min_messages', 'warning', true);
	END IF;
	PERFORM setval('idem.barrier_seq', 1);
END
$$;
COMMENT ON FUNCTION idem.barrier(boolean) IS 'internal: has the commit of this transaction wait for the standby';

CREATE OR REPLACE FUNCTION idem.note_answer() RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN idem.barrier(insist => false);

-- The relay can't report while its COMMIT waits, and other roles can't see its wait event.  So it holds an advisory
-- lock of this class, whose second key is the time.
CREATE OR REPLACE FUNCTION idem.barrier_lock_class() RETURNS integer
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN idem.lock_key('barrier', '', '') >> 33 & 1073741823;
COMMENT ON FUNCTION idem.barrier_lock_class() IS 'internal: the first key of the lock of a relay in its barrier';

CREATE OR REPLACE FUNCTION idem.barrier_clock() RETURNS integer
	LANGUAGE SQL VOLATILE
	RETURN floor(extract(epoch FROM clock_timestamp() - timestamptz '2025-01-01 00:00+00'));
COMMENT ON FUNCTION idem.barrier_clock() IS 'internal: the second key of that lock, in seconds';
