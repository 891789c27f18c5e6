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
