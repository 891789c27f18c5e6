--
-- What the extension has from the server: a version, a list of members, a clock, locks and digests
--

-- The body is a string, because idem.metrics and install.sql also read the version from pg_proc.prosrc.
CREATE OR REPLACE FUNCTION idem.plain_version() RETURNS text
	LANGUAGE SQL STABLE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$ SELECT '@version@' $$;
COMMENT ON FUNCTION idem.plain_version() IS 'version of the plain SQL install';

CREATE OR REPLACE FUNCTION idem.objects() RETURNS TABLE (object text, acl aclitem[])
	LANGUAGE SQL STABLE SET search_path = pg_catalog, pg_temp
AS $$
	SELECT 'SCHEMA idem', nspacl FROM pg_namespace WHERE nspname = 'idem'
	UNION ALL
	SELECT 'ROUTINE ' || oid::regprocedure, proacl FROM pg_proc WHERE oid IN (SELECT idem.routines())
	UNION ALL
	SELECT 'TABLE ' || oid::regclass, relacl FROM pg_class WHERE relnamespace = 'idem'::regnamespace
	UNION ALL
	SELECT 'TYPE ' || oid::regtype, typacl FROM pg_type WHERE typnamespace = 'idem'::regnamespace
$$;
COMMENT ON FUNCTION idem.objects() IS 'internal: the objects of idem as GRANT names them, with their privileges';

CREATE OR REPLACE FUNCTION idem.clock() RETURNS timestamptz
	LANGUAGE SQL VOLATILE PARALLEL SAFE
	RETURN clock_timestamp();
COMMENT ON FUNCTION idem.clock() IS 'internal: the time, which tests can shift';

CREATE OR REPLACE FUNCTION idem.lock_key(class text, a text, b text) RETURNS bigint
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN ('x' || encode(sha256(convert_to(ARRAY[class, a, b]::text, 'UTF8')), 'hex'))::bit(64)::bigint;
COMMENT ON FUNCTION idem.lock_key(text, text, text) IS 'internal: the key of an advisory lock';

-- These bodies are bound to pgcrypto when they are created, in whichever schema it is.
DO $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'pgcrypto') THEN
		BEGIN
			CREATE EXTENSION pgcrypto SCHEMA @extschema@;
		EXCEPTION WHEN OTHERS THEN
			RAISE feature_not_supported USING MESSAGE = 'idem needs the extension pgcrypto, which was refused: ' || SQLERRM,
				HINT = 'Allow it at your provider (on Azure, in azure.extensions), or have an administrator run CREATE EXTENSION pgcrypto in this database.';
		END;
	END IF;
	EXECUTE format($sql$
		CREATE OR REPLACE FUNCTION idem.sha1(message bytea) RETURNS bytea
			LANGUAGE SQL IMMUTABLE STRICT PARALLEL SAFE
			RETURN %1$s.digest(message, 'sha1'::text);
		CREATE OR REPLACE FUNCTION idem.hmac_sha256(key bytea, message bytea) RETURNS bytea
			LANGUAGE SQL IMMUTABLE STRICT PARALLEL SAFE
			RETURN %1$s.hmac(message, key, 'sha256'::text);
		CREATE OR REPLACE FUNCTION idem.random_bytes(n integer) RETURNS bytea
			LANGUAGE SQL VOLATILE STRICT PARALLEL SAFE
			RETURN %1$s.gen_random_bytes(n);
		$sql$, (SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'pgcrypto'));
END
$$;
COMMENT ON FUNCTION idem.sha1(bytea) IS 'internal: SHA-1';
COMMENT ON FUNCTION idem.hmac_sha256(bytea, bytea) IS 'internal: HMAC-SHA-256';
COMMENT ON FUNCTION idem.random_bytes(integer) IS 'internal: bytes for a secret';
