--
-- Start of every update: notes who may call what.  after.sql uses the table and drops it.
--

CREATE TABLE idem.routines_before AS
	SELECT p.oid AS routine, p.proname AS name, p.proowner AS owner, p.proacl AS acl
	FROM pg_proc AS p
	JOIN pg_depend AS d ON d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e'
	JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND e.extname = 'idem';
