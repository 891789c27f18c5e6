--
-- The daily sweep, which idem-relay runs on a second connection
--

-- The command of the daily sweep, if retention_at has passed since the last one.  done: one has just ended.
CREATE OR REPLACE FUNCTION idem.relay_sweep_due(done boolean) RETURNS text
	LANGUAGE SQL VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	UPDATE idem.relay_report SET swept_at = now() WHERE done;
	SELECT 'CALL idem.daily_sweep()'
	FROM idem.relay_report,
		current_setting('log_timezone') AS zone,
		CAST(idem.setting('retention_at') AS interval) AS daily
	WHERE (timezone(zone, swept_at) - daily)::date < (timezone(zone, now()) - daily)::date;
END;
COMMENT ON FUNCTION idem.relay_sweep_due(boolean) IS 'internal: whether the relay is to start the daily sweep';

-- It has a result because the relay expects a row.  Like idem_sweep, it runs with the caller's rights.  The search comes
-- first, so that a sweep that fails every day strands no event.
CREATE OR REPLACE PROCEDURE idem.daily_sweep(INOUT records bigint DEFAULT NULL)
	LANGUAGE plpgsql
AS $$
DECLARE
	other	bigint;
BEGIN
	FOR slot IN 0 .. 63 LOOP
		COMMIT;
		SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
		SET LOCAL lock_timeout = '500ms';
		SET LOCAL synchronous_commit = off;		-- no leaf stays locked for a standby
		BEGIN
			PERFORM idem.find_missed_events(slot);
		EXCEPTION WHEN OTHERS THEN
			RAISE WARNING 'could not search "idem.outbox_%" for missed events: %', pg_catalog.to_char(slot, 'FM00'), SQLERRM
				USING ERRCODE = SQLSTATE;
		END;
	END LOOP;
	CALL @extschema@.idem_sweep(records, other, other, other, other, other);
END
$$;
COMMENT ON PROCEDURE idem.daily_sweep(bigint) IS 'internal: looks for events that the relay has missed, and runs idem_sweep';
