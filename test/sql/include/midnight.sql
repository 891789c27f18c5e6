\set ECHO none
--
-- Waits out midnight UTC if it is less than a minute away, so that the file
-- which includes this one runs within one day.
--
DO $$
DECLARE
	midnight CONSTANT timestamptz := date_trunc('day', clock_timestamp() + interval '1 min', 'UTC');
BEGIN
	FOR look IN 1 .. 1200 LOOP
		IF clock_timestamp() >= midnight THEN
			RETURN;
		END IF;
		PERFORM pg_sleep(0.1);
	END LOOP;
	RAISE EXCEPTION 'waited in vain for %', midnight;
END $$;
\set ECHO all
