--
-- The database
--

-- The OID of this database.  A dump or a clone has the row of the original database.  So the relay finds
-- out that a database is a copy, and pauses.  pg_upgrade keeps the OIDs of databases.
DO $$ BEGIN IF to_regclass('idem.installation') IS NULL THEN
	CREATE TABLE idem.installation (
		database		oid NOT NULL,
		installed_at	timestamptz NOT NULL DEFAULT clock_timestamp(),
		published		boolean NOT NULL,
		PRIMARY KEY (installed_at, database)
	);
	PERFORM pg_extension_config_dump('idem.installation', '');
	-- An outbox that is older than this table may have been published.
	INSERT INTO idem.installation (database, published)
		SELECT oid, to_regclass('idem.outbox') IS NOT NULL FROM pg_database WHERE datname = current_database();
END IF; END $$;
COMMENT ON TABLE idem.installation IS 'the database that these tables belong to; after a restore also the one that was dumped';
COMMENT ON COLUMN idem.installation.database IS 'OID of the database';
COMMENT ON COLUMN idem.installation.installed_at IS 'when the extension was created';
COMMENT ON COLUMN idem.installation.published IS 'whether events of these tables may have been published; if not, a clone needs no pause';
