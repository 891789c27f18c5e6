--
-- What a server without the library tells of this database
--

-- A restored dump often gets the OID of the original database, on another server.  So idem.installation also has
-- the outbox's OID and the server's identifier, in its column recovery.  Some providers hide the identifier.
CREATE OR REPLACE FUNCTION idem.origin(OUT database oid, OUT outbox oid, OUT major integer, OUT server bigint)
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	SELECT oid, 'idem.outbox'::regclass, current_setting('server_version_num')::integer / 10000
	INTO database, outbox, major
	FROM pg_database
	WHERE datname = current_database();
	IF has_function_privilege('pg_control_system()', 'EXECUTE') THEN
		server := (pg_control_system()).system_identifier;
	END IF;
END
$$;
COMMENT ON FUNCTION idem.origin() IS 'internal: what tells this database from its copies';

-- Neon names each branch in a setting.  NULL: this is another server.
CREATE OR REPLACE FUNCTION idem.branch() RETURNS text
	LANGUAGE SQL STABLE
	RETURN nullif(current_setting('neon.timeline_id', true), '');
COMMENT ON FUNCTION idem.branch() IS 'internal: the branch of Neon that this server runs';

CREATE OR REPLACE FUNCTION idem.origin_note() RETURNS text
	LANGUAGE SQL STABLE
	RETURN to_jsonb(idem.origin()) || jsonb_strip_nulls(jsonb_build_object('branch', idem.branch()));
COMMENT ON FUNCTION idem.origin_note() IS 'internal: what idem.installation.recovery is in an original';
UPDATE idem.installation SET recovery = idem.origin_note() WHERE coalesce(recovery, '') = '';

-- Why a database is not the one that its only row of idem.installation was written in, apart from a clone.
--
-- pg_upgrade keeps the OIDs, but changes the server's identifier.  Within one major version, it shows only in that the
-- row is older than its table, which no restore brings about.
CREATE OR REPLACE FUNCTION idem.origin_change() RETURNS text
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	here		CONSTANT pg_catalog.jsonb := idem.origin_note();
	was			pg_catalog.jsonb;
	written_by	pg_catalog.xid;
BEGIN
	SELECT recovery, xmin INTO was, written_by FROM idem.installation WHERE recovery LIKE '{%';
	IF was ->> 'outbox' <> here ->> 'outbox' THEN
		RETURN 'restored copy';
	ELSIF was ->> 'major' = here ->> 'major' AND was ->> 'server' <> here ->> 'server' THEN
		PERFORM FROM pg_depend
		WHERE classid = 'pg_type'::regclass AND objid = 'idem.installation'::regtype
			AND abs(age(xmin)) < abs(age(written_by));
		IF NOT FOUND THEN
			RETURN 'restored copy';
		END IF;
	END IF;
	RETURN CASE WHEN was ->> 'branch' <> here ->> 'branch' THEN 'recovered copy' END;
END
$$;
COMMENT ON FUNCTION idem.origin_change() IS 'internal: restored copy, recovered copy, or NULL';

CREATE OR REPLACE FUNCTION idem.database_made_at() RETURNS timestamptz
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN 'infinity'::timestamptz;

-- The sign of life comes from the relay and the workers.  A crash recovery and a promotion both reset the unlogged
-- sequence.  A standby that is promoted has started before the last sign.
DO $$
BEGIN
	IF to_regclass('idem.relay_seen') IS NULL THEN
		CREATE SEQUENCE idem.relay_seen;
		CREATE UNLOGGED SEQUENCE idem.relay_seen_intact;
	END IF;
END
$$;
COMMENT ON SEQUENCE idem.relay_seen IS 'internal: when a relay or a worker last looked, in seconds since 1970';
COMMENT ON SEQUENCE idem.relay_seen_intact IS 'internal: has no value after a recovery, until idem.relay_seen is set';

-- Neon begins with a recovery whenever it wakes up, and its copies are known by their branch.
CREATE OR REPLACE FUNCTION idem.last_outage() RETURNS timestamptz
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN CASE
		WHEN pg_sequence_last_value('idem.relay_seen_intact') IS NULL AND idem.branch() IS NULL
			AND pg_postmaster_start_time() > to_timestamp(pg_sequence_last_value('idem.relay_seen')) + interval '35 min'
		THEN pg_postmaster_start_time()
	END;

-- It writes once in five minutes.  A time in the future comes from a clock that was ahead.
CREATE OR REPLACE FUNCTION idem.note_alive() RETURNS void
	LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	now		CONSTANT bigint := extract(epoch FROM clock_timestamp());
BEGIN
	IF pg_sequence_last_value('idem.relay_seen_intact') IS NULL
		OR (abs(now - pg_sequence_last_value('idem.relay_seen')) < 300) IS NOT TRUE
	THEN
		PERFORM setval('idem.relay_seen', now);
		PERFORM setval('idem.relay_seen_intact', 1);
	END IF;
END
$$;
COMMENT ON FUNCTION idem.note_alive() IS 'internal: notes that this database is at work';

-- A worker that finds no call is a sign of life too.  One that has asked idem_copy_reason has left it already.
CREATE OR REPLACE FUNCTION idem.note_empty_poll() RETURNS void
	LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF current_setting('idem_calls.may_claim', true) IS DISTINCT FROM 'true' THEN
		PERFORM idem.look_for_outage();
	END IF;
END
$$;
COMMENT ON FUNCTION idem.note_empty_poll() IS 'internal: notes that a worker has looked for a due call';
