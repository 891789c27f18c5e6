--
-- End of every script of the extension
--

-- A GRANT or REVOKE in this script records the object's whole ACL as what CREATE EXTENSION gives, and pg_dump
-- leaves that out.  So the entries of users' roles are taken out of the record, or the next dump would lose them.
WITH members AS (
	SELECT d.classid, d.objid, d.objid IN ('idem.id_in'::regproc, 'idem.id_from_bytes'::regproc, 'idem.id_from_character'::regproc) AS for_public,
		CASE WHEN d.classid = 'pg_namespace'::regclass THEN 'USAGE'
			WHEN d.classid = 'pg_class'::regclass AND d.objid IN (SELECT seqrelid FROM pg_sequence) THEN 'SELECT' END AS for_owner
	FROM pg_depend AS d JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid
	WHERE e.extname = 'idem' AND d.deptype = 'e'
), of_columns AS (
	DELETE FROM pg_init_privs USING members WHERE classoid = classid AND objoid = objid AND objsubid <> 0
), dependencies AS (
	DELETE FROM pg_shdepend AS s USING members AS m, pg_database AS here
	WHERE here.datname = current_database() AND (s.dbid, s.classid, s.objid, s.deptype) = (here.oid, m.classid, m.objid, 'i')
		AND s.refobjid <> (SELECT nspowner FROM pg_namespace WHERE nspname = 'idem')
)
UPDATE pg_init_privs SET initprivs = ARRAY(
	SELECT item FROM unnest(initprivs) AS item
	WHERE EXISTS (SELECT FROM aclexplode(ARRAY[item]) WHERE grantee IN (grantor, 'pg_monitor'::regrole) OR (grantee = 0 AND for_public)
		OR item = makeaclitem('pg_database_owner'::regrole, grantor, for_owner, false)))
FROM members WHERE classoid = classid AND objoid = objid AND objsubid = 0;
