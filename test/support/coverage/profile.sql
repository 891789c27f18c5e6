-- Prints each PL/pgSQL statement of idem: its function, its number, whether it was reached, its line and that text.

SELECT to_regproc('idem.routines') IS NULL AS is_absent \gset
\if :is_absent \quit \endif

BEGIN;
SET search_path = pg_catalog;
SET plpgsql_check.profiler = off;
CREATE EXTENSION plpgsql_check SCHEMA pg_catalog;

WITH measured AS MATERIALIZED (
	SELECT p.oid, format('%s(%s)', proname, oidvectortypes(proargtypes)) AS name, prosrc
	FROM pg_proc AS p JOIN pg_language AS l ON l.oid = prolang
	WHERE lanname = 'plpgsql' AND p.oid IN (SELECT idem.routines())
		-- The profiler fails on polymorphic functions, and test/support/plain/settings.sql replaces two others.
		AND oidvectortypes(proargtypes) !~ '\many' AND prosrc !~ 'idem\.stored_(setting|limits)\('
)
SELECT name, stmtid, coalesce(exec_stmts + exec_stmts_err, 0) > 0, lineno,
	btrim(translate(split_part(prosrc, E'\n', lineno), E'\t', ' '))
FROM measured, plpgsql_profiler_function_statements_tb(oid::regprocedure)
WHERE lineno > 0;
ROLLBACK;
