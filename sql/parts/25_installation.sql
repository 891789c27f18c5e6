--
-- The database
--

-- The last line of the timeline's history that tells of a recovery to a target; empty: there is none.  Later
-- timelines inherit the line.
CREATE OR REPLACE FUNCTION idem.last_recovery() RETURNS text
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	-- extension only
	SELECT coalesce((array_agg(line ORDER BY n DESC))[1], '')
	FROM pg_read_binary_file('pg_wal/' || left(pg_walfile_name(pg_current_wal_lsn()), 8) || '.history', 0, 16777216, true) AS history,
		string_to_table(encode(history, 'escape'), chr(10)) WITH ORDINALITY AS lines (line, n)
	WHERE split_part(line, chr(9), 3) ~ '^(before|after|at restore point|reached consistency)';
	-- end of extension only
	-- plain: SELECT '';
END;
COMMENT ON FUNCTION idem.last_recovery() IS 'internal: the last point-in-time recovery of this server';

-- The OID of this database.  A dump or a clone has the row of the original database.  So the relay finds
-- out that a database is a copy, and pauses.  pg_upgrade keeps the OIDs of databases.
DO $$ BEGIN IF to_regclass('idem.installation') IS NULL THEN
	CREATE TABLE idem.installation (
		database		oid NOT NULL,
		installed_at	timestamptz NOT NULL DEFAULT clock_timestamp(),
		published		boolean NOT NULL,
		recovery		text,
		PRIMARY KEY (installed_at, database)
	);
	PERFORM pg_extension_config_dump('idem.installation', '');
	-- An outbox that is older than this table may have been published.
	INSERT INTO idem.installation (database, published)
		SELECT oid, to_regclass('idem.outbox') IS NOT NULL FROM pg_database WHERE datname = current_database();
END IF; END $$;
UPDATE idem.installation SET recovery = idem.last_recovery() WHERE recovery IS NULL;
COMMENT ON TABLE idem.installation IS 'the database that these tables belong to; after a restore also the one that was dumped';
COMMENT ON COLUMN idem.installation.database IS 'OID of the database';
COMMENT ON COLUMN idem.installation.installed_at IS 'when the extension was created';
COMMENT ON COLUMN idem.installation.published IS 'whether events of these tables may have been published; if not, a clone needs no pause';
COMMENT ON COLUMN idem.installation.recovery IS 'the last point-in-time recovery that needs no further pause; empty: none';
