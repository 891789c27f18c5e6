-- make puts this script together from sql/parts/; sql/README.md says how.
\echo Use "CREATE EXTENSION idem" or "ALTER EXTENSION idem UPDATE" to load this file. \quit

-- This script runs with the rights of a superuser, and so do some of the expressions that it
-- stores, such as CHECKs.  They must not find functions or operators of other roles.  So every
-- script of this extension begins with this statement: a name without a schema is looked up in
-- pg_catalog.  Objects of the extension are always written with their schema.
SET LOCAL search_path = pg_catalog, pg_temp;

-- The script names the functions' schema many times.  Its owner could rename it between two statements, and give the
-- name to a schema with functions of its own.  The lock on its row makes a rename wait until this transaction ends.
DO $$ BEGIN
	PERFORM FROM pg_namespace AS n JOIN pg_extension AS e ON e.extnamespace = n.oid
	WHERE e.extname = 'idem' AND quote_ident(n.nspname) = '@extschema@'
	FOR SHARE OF n;
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the schema of the extension "idem" was renamed while its script was starting'
			USING ERRCODE = 'object_in_use', HINT = 'Nothing has changed. Run the command again.';
	END IF;
END $$;
