--
-- idem_canonical and idem_hash
--

CREATE OR REPLACE FUNCTION @extschema@.idem_canonical(body jsonb, mode text DEFAULT 'exact') RETURNS text
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN idem.canonical_value(body, idem.is_jcs(mode));
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idem_canonical(body text, mode text DEFAULT 'exact') RETURNS text
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN idem.canonical_utf8(convert_to(body, 'UTF8'), idem.is_jcs(mode));
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idem_canonical(body bytea, mode text DEFAULT 'exact') RETURNS text
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN idem.canonical_utf8(body, idem.is_jcs(mode));
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idem_hash(body jsonb, mode text DEFAULT 'exact') RETURNS bytea
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN sha256(convert_to(idem.canonical_value(body, idem.is_jcs(mode)), 'UTF8'));
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idem_hash(body text, mode text DEFAULT 'exact') RETURNS bytea
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF mode COLLATE "C" = 'exact' THEN
		RETURN sha256(convert_to(idem.canonical_utf8(convert_to(body, 'UTF8'), jcs => false), 'UTF8'));
	END IF;
	RETURN sha256(convert_to(
		CASE mode COLLATE "C"
			WHEN 'raw' THEN body
			ELSE idem.canonical_utf8(convert_to(body, 'UTF8'), idem.is_jcs(mode))
		END,
		'UTF8'));
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.idem_hash(body bytea, mode text DEFAULT 'exact') RETURNS bytea
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF mode COLLATE "C" = 'exact' THEN
		RETURN sha256(convert_to(idem.canonical_utf8(body, jcs => false), 'UTF8'));
	END IF;
	RETURN sha256(CASE mode COLLATE "C"
		WHEN 'raw' THEN body
		ELSE convert_to(idem.canonical_utf8(body, idem.is_jcs(mode)), 'UTF8')
	END);
END
$$;
