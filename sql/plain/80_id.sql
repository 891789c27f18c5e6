--
-- Ids that are not text
--
-- Only a superuser can create a base type, so idem.id is a row type here.  A literal can't be one: the functions take
-- text, and sql/plain/build adds overloads that take idem.id.
--

DO $$
DECLARE
	source text;
BEGIN
	IF to_regtype('idem.id') IS NOT NULL THEN
		RETURN;
	END IF;
	CREATE TYPE idem.id AS (value text);
	FOREACH source IN ARRAY '{smallint,integer,bigint,uuid,bytea}'::text[] LOOP
		EXECUTE format($sql$
			CREATE FUNCTION idem.id_from(value %1$s) RETURNS idem.id
				LANGUAGE SQL %2$s PARALLEL SAFE
				RETURN ROW(%3$s)::idem.id;
			COMMENT ON FUNCTION idem.id_from(%1$s) IS 'internal: a value as an id';
			CREATE CAST (%1$s AS idem.id) WITH FUNCTION idem.id_from(%1$s) AS IMPLICIT;
			$sql$,
			source,
			CASE source WHEN 'bytea' THEN 'STABLE' ELSE 'IMMUTABLE' END,
			CASE source WHEN 'bytea' THEN 'convert_from(value, ''UTF8'')' ELSE 'value::text' END);
	END LOOP;

	CREATE FUNCTION idem.id_text(id idem.id) RETURNS text
		LANGUAGE SQL IMMUTABLE PARALLEL SAFE
		RETURN (id).value;
	CREATE CAST (idem.id AS text) WITH FUNCTION idem.id_text(idem.id);
	CREATE FUNCTION idem.id_text(ids idem.id[]) RETURNS text[]
		LANGUAGE SQL IMMUTABLE PARALLEL SAFE
		RETURN ids::text[];
	CREATE FUNCTION idem.id_text(id text) RETURNS text
		LANGUAGE SQL IMMUTABLE PARALLEL SAFE
		RETURN id;
	CREATE FUNCTION idem.id_text(ids text[]) RETURNS text[]
		LANGUAGE SQL IMMUTABLE PARALLEL SAFE
		RETURN ids;
EXCEPTION WHEN insufficient_privilege OR feature_not_supported THEN
	RAISE USING ERRCODE = SQLSTATE, MESSAGE = 'idem needs casts to and from its type idem.id, which were refused: ' || SQLERRM,
		HINT = 'Some providers reserve CREATE CAST for their administrator role. On Azure, run this file as a member of azure_pg_admin.';
END
$$;
COMMENT ON TYPE idem.id IS 'argument that is an id: an integer, a UUID or the bytes of a text';
COMMENT ON FUNCTION idem.id_text(idem.id) IS 'internal: an id as text';
COMMENT ON FUNCTION idem.id_text(idem.id[]) IS 'internal: ids as text';
COMMENT ON FUNCTION idem.id_text(text) IS 'internal: an id as text';
COMMENT ON FUNCTION idem.id_text(text[]) IS 'internal: ids as text';

--
-- Ids of any type, for the polymorphic overloads
--
-- Those have the rights of idem's owner, while a type's owner can give it a cast that runs any function.  So a cast is
-- used only if the type is built in, which an OID below 16384 shows, or if whoever can change that cast has those
-- rights anyway.  PL/pgSQL looks for a cast only when it gets to the statement that needs it.
--

CREATE OR REPLACE FUNCTION idem.is_trusted_type(type regtype) RETURNS boolean
	LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
AS $$
BEGIN
	RETURN bool_and(pg_has_role(owner, current_user, 'USAGE'))
	FROM (
		SELECT typowner FROM pg_type WHERE oid = type
		UNION ALL
		SELECT p.proowner FROM pg_cast AS c JOIN pg_proc AS p ON p.oid = c.castfunc
		WHERE c.castsource = type AND c.castcontext = 'i'
	) AS owners (owner);
END
$$;
COMMENT ON FUNCTION idem.is_trusted_type(regtype)
	IS 'internal: whether the owners of a type and of its casts'' functions have the current role''s rights';

CREATE OR REPLACE FUNCTION idem.refuse_id_type(type regtype) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE
AS $$
BEGIN
	RAISE undefined_function
		USING MESSAGE = format('the type %s cannot be used for ids', type),
			DETAIL = 'idem runs a cast only if the type and the cast''s function belong to idem''s owner.',
			HINT = 'In the call, cast the id to text, or the list of ids to text[].';
END
$$;
COMMENT ON FUNCTION idem.refuse_id_type(regtype) IS 'internal: raises 42883 for an id of another role''s type';

-- Pass coalesce(id, NULL), which drops a domain.  On entry, PL/pgSQL would run the CHECK of one over a row type.
-- A NULL stays NULL, even if the type's cast would make a value of it: STRICT spares the call when an id is left out.
CREATE OR REPLACE FUNCTION idem.given_id(id anynonarray) RETURNS text
	LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
AS $$
BEGIN
	IF pg_typeof(id)::oid < 16384 OR idem.is_trusted_type(pg_typeof(id)) THEN
		RETURN idem.id_text(id);
	ELSIF EXISTS (
		SELECT FROM pg_cast
		WHERE castsource = pg_typeof(id) AND casttarget = 'text'::regtype AND castcontext = 'i' AND castmethod <> 'f')
	THEN
		-- A cast without a function gives the type's output.  It is not run, since its owner may have replaced it.
		RETURN concat(id);
	END IF;
	PERFORM idem.refuse_id_type(pg_typeof(id));
END
$$;
COMMENT ON FUNCTION idem.given_id(anynonarray) IS 'internal: an id of any type as text';

CREATE OR REPLACE FUNCTION idem.given_ids(ids anyarray) RETURNS text[]
	LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
AS $$
BEGIN
	IF pg_typeof(ids)::oid < 16384 THEN
		RETURN idem.id_text(ids);
	ELSIF NOT EXISTS (
		SELECT FROM pg_cast
		WHERE castsource = pg_typeof(ids) AND casttarget IN ('text[]'::regtype, 'idem.id[]'::regtype)
			AND castcontext = 'i')
	THEN
		-- Even the owner's array may be of a domain over another role's type, so each element is checked.
		RETURN ARRAY(SELECT idem.given_id(coalesce(id, NULL)) FROM (SELECT unnest(ids)) AS u (id));
	ELSIF idem.is_trusted_type(pg_typeof(ids)) THEN
		RETURN idem.id_text(ids);
	END IF;
	PERFORM idem.refuse_id_type(pg_typeof(ids));
END
$$;
COMMENT ON FUNCTION idem.given_ids(anyarray) IS 'internal: ids of any type as text';
