-- idem.uninstall() -> void
--
-- Drops the plain SQL install with all its rows, as DROP EXTENSION does.  Raises 2BP01 if an object outside
-- the schema idem depends on it.
CREATE OR REPLACE FUNCTION idem.uninstall() RETURNS void
	LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET client_min_messages = warning
AS $$
DECLARE
	routines	CONSTANT oid[] := ARRAY(SELECT idem.routines());
	dependents	text;
BEGIN
	WITH ours (classid, objid) AS (
		SELECT tableoid, oid FROM pg_proc WHERE oid = ANY (routines)
		UNION ALL
		SELECT tableoid, oid FROM pg_class WHERE relnamespace = 'idem'::regnamespace
		UNION ALL
		SELECT tableoid, oid FROM pg_type WHERE typnamespace = 'idem'::regnamespace
		UNION ALL
		SELECT tableoid, oid FROM pg_cast WHERE castfunc = ANY (routines)
	), others AS MATERIALIZED (
		SELECT *
		FROM pg_depend
		WHERE deptype = 'n'
			AND (refclassid, refobjid) IN (TABLE ours)
			AND (classid, objid) NOT IN (TABLE ours)
	)
	SELECT string_agg(DISTINCT pg_describe_object(classid, objid, objsubid), ', ')
	INTO dependents
	FROM others
	WHERE (pg_identify_object_as_address(classid, objid, objsubid)).object_names[1] <> 'idem';
	IF dependents IS NOT NULL THEN
		RAISE EXCEPTION 'cannot drop idem because other objects depend on it'
			USING ERRCODE = 'dependent_objects_still_exist',
				DETAIL = dependents,
				HINT = 'Drop these objects first.';
	END IF;
	EXECUTE format('DROP ROUTINE %s CASCADE; DROP SCHEMA idem CASCADE',
		array_to_string(routines::regprocedure[], ', '));
END
$$;
COMMENT ON FUNCTION idem.uninstall() IS 'drops the plain SQL install with all its rows';
