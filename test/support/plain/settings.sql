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

DO $$
BEGIN
	EXECUTE replace(pg_get_functiondef('idem.read_limits'::regproc), 'idem.read_limits(', 'idem.stored_limits(');
END
$$;
REVOKE ALL ON FUNCTION idem.stored_limits FROM PUBLIC;

CREATE OR REPLACE FUNCTION idem.read_limits() RETURNS idem.record_limits
	LANGUAGE plpgsql STABLE PARALLEL SAFE
AS $$
DECLARE
	limits	idem.record_limits := idem.stored_limits();
BEGIN
	IF current_setting('idem.record_retention', true) <> '' THEN
		limits.record_retention := idem.duration('record_retention');
	END IF;
	IF current_setting('idem.response_retention', true) <> '' THEN
		limits.response_retention := idem.duration('response_retention');
	END IF;
	IF current_setting('idem.max_response_bytes', true) <> '' THEN
		limits.max_response_bytes := pg_size_bytes(idem.setting('max_response_bytes'));
	END IF;
	RETURN limits;
END
$$;

CREATE OR REPLACE FUNCTION idem.clock() RETURNS timestamptz
	LANGUAGE SQL VOLATILE PARALLEL SAFE
	RETURN clock_timestamp() + regexp_replace(coalesce(nullif(current_setting('idem.test_clock', true), ''), '0'), '(?<=[0-9])$', 'ms')::interval;
