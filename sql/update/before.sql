--
-- Start of every update: notes who may call what.  after.sql uses the table and drops it.
--

-- Unlogged, or a publication of all tables would send its rows to subscribers, which lack the table.
CREATE UNLOGGED TABLE idem.routines_before AS
	SELECT p.oid AS routine, p.proname AS name, p.proowner AS owner, p.proacl AS acl
	FROM pg_proc AS p
	-- extension only
	JOIN pg_depend AS d ON d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e'
	JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND e.extname = 'idem';
	-- end of extension only
	-- plain: WHERE p.oid IN (SELECT idem.routines());
