--
-- Privileges: nothing to PUBLIC
--
-- PUBLIC keeps the right on the functions that convert an argument to idem.id.  They run before the function
-- that is called.  Without this right, the error would name them, and not the function that the role may not
-- call.
--
-- Types are not for PUBLIC either: a role that may use a type can create a column of it, and then the type
-- can't be changed or dropped.  (The row types of tables keep their rights: pg_dump would warn about each.)
--

DO $$
DECLARE
	object text;
BEGIN
	FOR object IN
		-- extension only
		SELECT 'ROUTINE ' || d.objid::regprocedure
		FROM pg_depend AS d
		JOIN pg_extension AS e ON e.oid = d.refobjid
		WHERE e.extname = 'idem' AND d.refclassid = 'pg_extension'::regclass
			AND d.classid = 'pg_proc'::regclass AND d.deptype = 'e'
		-- end of extension only
		-- plain: SELECT 'ROUTINE ' || idem.routines()::regprocedure
		UNION ALL
		SELECT 'TYPE ' || t.oid::regtype
		FROM pg_type AS t
		LEFT JOIN pg_class AS c ON c.oid = t.typrelid
		WHERE t.typnamespace = 'idem'::regnamespace AND t.typelem = 0 AND (c.relkind = 'c' OR t.typrelid = 0)
	LOOP
		EXECUTE format('REVOKE ALL ON %s FROM PUBLIC', object);
	END LOOP;
END
$$;
-- extension only
GRANT EXECUTE ON FUNCTION idem.id_in(cstring), idem.id_from_bytes(bytea), idem.id_from_character(character) TO PUBLIC;
-- end of extension only

-- Monitoring roles may read the figures.  These have no content of events or records.
GRANT USAGE ON SCHEMA idem TO pg_monitor;
GRANT SELECT ON idem.relay_status, idem.stopped_topics, idem.metrics, idem.paused TO pg_monitor;
GRANT EXECUTE ON FUNCTION idem.relay_state(), idem.relay_figures(), idem.relay_stopped(), idem.outbox_waiting(), idem.outbox_parked(), idem.kept_leaves(), @extschema@.idem_health(interval, boolean) TO pg_monitor;
-- plain: GRANT EXECUTE ON FUNCTION idem.relay_mismatch() TO pg_monitor;

-- pg_dump reads these sequences even with --schema-only, which the owner of the database must be able to run.
GRANT USAGE ON SCHEMA idem TO pg_database_owner;
GRANT SELECT ON SEQUENCE idem.attempt, idem.outbox_seq, idem.resolution_resolution_id_seq TO pg_database_owner;
-- plain: GRANT SELECT ON SEQUENCE idem.barrier_seq TO pg_database_owner;
