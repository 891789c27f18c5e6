--
-- The database, and what its server tells of it
--

-- extension only
-- The history file of the server's timeline; NULL: it has none, or is a standby.
CREATE OR REPLACE FUNCTION idem.timeline_history() RETURNS bytea
	AS 'MODULE_PATHNAME', 'timeline_history'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem.timeline_history() IS 'internal: the history of the timeline of this server';
-- end of extension only

-- The last line of the timeline's history that tells of a recovery to a target; empty: there is none.  Later
-- timelines inherit the line.
CREATE OR REPLACE FUNCTION idem.last_recovery() RETURNS text
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	-- extension only
	SELECT coalesce((array_agg(line ORDER BY n DESC))[1], '')
	FROM string_to_table(encode(idem.timeline_history(), 'escape'), chr(10)) WITH ORDINALITY AS lines (line, n)
	WHERE split_part(line, chr(9), 3) ~ '^(before|after|at restore point|reached consistency)';
	-- end of extension only
	-- plain: SELECT '';
END;
COMMENT ON FUNCTION idem.last_recovery() IS 'internal: the last point-in-time recovery of this server';

-- extension only
-- When this server was last started from a base backup, other than as a standby; NULL: never.
CREATE OR REPLACE FUNCTION idem.last_restore() RETURNS timestamptz
	AS 'MODULE_PATHNAME', 'last_restore'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem.last_restore() IS 'internal: the last start of this server from a base backup';
-- end of extension only

-- When this server last began with a crash recovery, over 35 minutes after its last sign of life; NULL: never, or
-- it is no longer known.  A disk snapshot starts like that.
CREATE OR REPLACE FUNCTION idem.last_outage() RETURNS timestamptz
	AS 'MODULE_PATHNAME', 'last_outage'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem.last_outage() IS 'internal: the last start of this server from a snapshot or a long outage';

-- A time by which the files of this database were made.  Rows that it has from a template are older.
CREATE OR REPLACE FUNCTION idem.database_made_at() RETURNS timestamptz
	AS 'MODULE_PATHNAME', 'database_made_at'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem.database_made_at() IS 'internal: a time by which this database was created';

-- The OID of this database.  A dump or a clone has the row of the original database.  So the relay finds
-- out that a database is a copy, and pauses.  pg_upgrade keeps the OIDs of databases.
DO $$ BEGIN IF to_regclass('idem.installation') IS NULL THEN
	CREATE TABLE idem.installation (
		database		oid NOT NULL,
		installed_at	timestamptz NOT NULL DEFAULT clock_timestamp(),
		published		boolean NOT NULL,
		recovery		text,
		restored_at		timestamptz,
		outage_at		timestamptz,
		calls_held		boolean NOT NULL DEFAULT false,
		retentions		jsonb,
		PRIMARY KEY (installed_at, database)
	);
	PERFORM pg_extension_config_dump('idem.installation', '');
	-- An outbox that is older than this table may have been published.
	INSERT INTO idem.installation (database, published)
		SELECT oid, to_regclass('idem.outbox') IS NOT NULL FROM pg_database WHERE datname = current_database();
	-- extension only
	UPDATE idem.installation SET restored_at = idem.last_restore(), outage_at = idem.last_outage() WHERE true;
	-- end of extension only
END IF; END $$;
UPDATE idem.installation SET recovery = idem.last_recovery() WHERE recovery IS NULL;
COMMENT ON TABLE idem.installation IS 'the database that these tables belong to; after a restore also the one that was dumped';
COMMENT ON COLUMN idem.installation.database IS 'OID of the database';
COMMENT ON COLUMN idem.installation.installed_at IS 'when the extension was created';
COMMENT ON COLUMN idem.installation.published IS 'whether events of these tables may have been published; if not, a clone needs no pause';
COMMENT ON COLUMN idem.installation.recovery IS 'the last point-in-time recovery that needs no further pause; empty: none';
COMMENT ON COLUMN idem.installation.restored_at IS 'the last start from a base backup that needs no further pause';
COMMENT ON COLUMN idem.installation.outage_at
	IS 'the last start from a snapshot or a long outage for which calls_held was decided';
COMMENT ON COLUMN idem.installation.calls_held
	IS 'whether a call was open at such a start, and calls wait for idem_resume';
COMMENT ON COLUMN idem.installation.retentions IS 'the retention settings of the extension at the last sweep';
