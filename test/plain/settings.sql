-- Makes the plain install honour SET idem.NAME and idem.test_clock, as the test build of the extension does.

DO $$
BEGIN
	EXECUTE regexp_replace(pg_get_functiondef('idem.setting'::regproc), '\msetting(?=[.(])', 'stored_setting', 'g');
END
$$;
REVOKE ALL ON FUNCTION idem.stored_setting FROM PUBLIC;

CREATE OR REPLACE FUNCTION idem.setting(name text) RETURNS text
	LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
AS $$
BEGIN
	IF name <> 'lease' AND current_setting('idem.' || name, true) <> '' THEN
		RETURN idem.setting_value(name, current_setting('idem.' || name));
	END IF;
	RETURN idem.stored_setting(name);
END
$$;

CREATE OR REPLACE FUNCTION idem.clock() RETURNS timestamptz
	LANGUAGE SQL VOLATILE PARALLEL SAFE
	RETURN clock_timestamp() + regexp_replace(coalesce(nullif(current_setting('idem.test_clock', true), ''), '0'), '(?<=[0-9])$', 'ms')::interval;
