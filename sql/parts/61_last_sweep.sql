--
-- The time of the last daily sweep, by which a missed one is made up
--

-- A sequence survives a crash and a failover, and no subscriber misses it.  A new install has missed no sweep.
DO $$ BEGIN IF to_regclass('idem.last_sweep') IS NULL THEN
	CREATE SEQUENCE idem.last_sweep;
	PERFORM setval('idem.last_sweep', floor(extract(epoch FROM now()))::bigint);
END IF; END $$;
COMMENT ON SEQUENCE idem.last_sweep IS 'internal: the time of the last daily sweep, in seconds since 1970';

CREATE OR REPLACE FUNCTION idem.note_sweep() RETURNS void
	LANGUAGE SQL VOLATILE SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT setval('idem.last_sweep', floor(extract(epoch FROM now()))::bigint);
END;
COMMENT ON FUNCTION idem.note_sweep() IS 'internal: records that the daily sweep has run';

-- A time in the future comes from a clock that was ahead, and must not put off the sweeps until then.
CREATE OR REPLACE FUNCTION idem.sweep_due_since(swept_at timestamptz) RETURNS boolean
	LANGUAGE SQL VOLATILE SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT (timezone(zone, swept_at) - daily)::date < (timezone(zone, now()) - daily)::date OR swept_at > clock_timestamp()
	FROM current_setting('log_timezone') AS zone,
		-- extension only
		CAST(current_setting('idem.retention_at') AS interval) AS daily;
		-- end of extension only
		-- plain: CAST(idem.setting('retention_at') AS interval) AS daily;
END;
COMMENT ON FUNCTION idem.sweep_due_since(timestamptz) IS 'internal: whether retention_at has passed since a sweep';

-- Why the daily sweep must not run now; NULL: it may.
--
-- A copy may have been restored for its old rows, or lack the original's retentions.  On a subscriber, the publisher
-- may claim an expired key again, by an update that would find no row.  A gap of days may be a jump of the clock, which
-- makes live keys look expired.  Then this notes the time, so that the sweep comes at its next regular hour.
CREATE OR REPLACE FUNCTION idem.why_sweep_waits() RETURNS text
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF idem.look_for_copy() IS NOT NULL THEN
		RETURN 'the database is a copy';
	ELSIF EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = 'idem.idempotency'::regclass) THEN
		RETURN 'its records come from a publisher';
	ELSIF (SELECT now() - to_timestamp(last_value) > interval '72 hours' FROM idem.last_sweep) THEN
		PERFORM idem.note_sweep();
		-- plain: UPDATE idem.relay_report SET swept_at = now() WHERE true;
		RETURN 'the last sweep was over 3 days ago, so the clock may be wrong';
	END IF;
	RETURN NULL;
END
$$;
COMMENT ON FUNCTION idem.why_sweep_waits() IS 'internal: why the daily sweep must not run now';
