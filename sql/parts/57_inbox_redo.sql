--
-- Effects that are redone, because the database has lost them
--
-- An effect that only writes rows is right when it is redone.  One that emits or schedules is not, since others may
-- have seen its first run.  Nor is that of an event which this database has lost: its rows are gone, and their ids may
-- be somebody else's by now.  Such a transaction fails with ID010.
--
-- The check runs at COMMIT, so it also sees what an ORM's flush or a deferred trigger writes, and it needs nothing of
-- the program that takes a dead letter.
--

DO $$ BEGIN IF to_regclass('idem.redo_check') IS NULL THEN
	CREATE TABLE idem.redo_check (
		is_lost_event	boolean NOT NULL,
		is_last			boolean NOT NULL
	);
	ALTER TABLE idem.redo_check REPLICA IDENTITY FULL;
	PERFORM pg_extension_config_dump('idem.redo_check', '');
END IF; END $$;
COMMENT ON TABLE idem.redo_check IS 'internal: always empty; a row that is written and deleted has its COMMIT checked';
COMMENT ON COLUMN idem.redo_check.is_lost_event IS 'whether the message is an event that this database has lost';
COMMENT ON COLUMN idem.redo_check.is_last IS 'whether the other deferred triggers have had their turn';

CREATE OR REPLACE FUNCTION idem.is_redone(consumer text, topic text, kafka_partition integer, kafka_offset bigint)
	RETURNS boolean
	LANGUAGE plpgsql STABLE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
BEGIN
	RETURN EXISTS (
		SELECT FROM idem.inbox_position AS p
		WHERE (p.topic, p.kafka_partition, p.consumer) = (topic, kafka_partition, consumer)
			AND p.redo_until > kafka_offset);
END
$$;
COMMENT ON FUNCTION idem.is_redone(text, text, integer, bigint)
	IS 'internal: whether a lost transaction may have applied the message at an offset';

-- As in bgworker/core/relay.c.
CREATE OR REPLACE FUNCTION idem.own_source() RETURNS text
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN coalesce(nullif(idem.setting('source'), ''), (
		SELECT '/idem/' || string_agg(CASE
			WHEN encode(byte, 'escape') COLLATE "C" ~ '^[A-Za-z0-9._~-]$' THEN encode(byte, 'escape')
			ELSE '%' || upper(encode(byte, 'hex'))
		END, '' ORDER BY n)
		FROM convert_to(current_database()::text, 'UTF8') AS name, generate_series(1, length(name)) AS n,
			substr(name, n, 1) AS byte));
COMMENT ON FUNCTION idem.own_source() IS 'internal: the ce_source that the relay gives the events of this database';

CREATE OR REPLACE FUNCTION idem.is_lost_event(event_id bytea, source bytea) RETURNS boolean
	LANGUAGE plpgsql STABLE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
	id	CONSTANT pg_catalog.uuid := idem.valid_inbox_id(event_id);
BEGIN
	IF source IS DISTINCT FROM convert_to(idem.own_source(), 'UTF8') THEN
		RETURN false;
	END IF;
	RETURN NOT EXISTS (SELECT FROM idem.outbox AS o WHERE o.event_id = id);
END
$$;
COMMENT ON FUNCTION idem.is_lost_event(bytea, bytea)
	IS 'internal: whether an event is from this database, whose outbox lacks it';

CREATE OR REPLACE FUNCTION idem.queue_redo_check(is_lost_event boolean, is_last boolean) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
DECLARE
	place	pg_catalog.tid;
BEGIN
	-- This fires nothing.  It undoes a SET CONSTRAINTS ALL IMMEDIATE of the application.
	SET CONSTRAINTS idem.redo_check DEFERRED;
	INSERT INTO idem.redo_check VALUES (is_lost_event, is_last) RETURNING ctid INTO place;
	DELETE FROM idem.redo_check WHERE ctid = place;
END
$$;
COMMENT ON FUNCTION idem.queue_redo_check(boolean, boolean) IS 'internal: has idem.check_redo run at COMMIT';

CREATE OR REPLACE FUNCTION idem.redo_error(is_lost_event boolean) RETURNS text
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN CASE
		WHEN is_lost_event THEN
			'the database has lost the transaction that emitted this event, so the ids in it may be somebody else''s now'
		ELSE 'the database has lost this message''s effect, whose events or calls others may have got already'
	END;
COMMENT ON FUNCTION idem.redo_error(boolean) IS 'internal: the message of ID010';

CREATE OR REPLACE FUNCTION idem.check_redo() RETURNS trigger
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF NOT NEW.is_last THEN
		-- That goes behind the deferred triggers of the effect.
		PERFORM idem.queue_redo_check(NEW.is_lost_event, is_last => true);
	ELSIF NEW.is_lost_event OR EXISTS (
		-- Whatever writes an event or a call holds this lock until its transaction ends.
		SELECT FROM pg_locks
		WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock'
			AND coalesce(pg_partition_root(relation), relation)
				IN ('idem.outbox'::regclass, 'idem.idempotency'::regclass))
	THEN
		RAISE EXCEPTION '%', idem.redo_error(NEW.is_lost_event)
			USING ERRCODE = 'ID010', HINT = 'Give the message to inbox_fail, which makes a dead letter.';
	END IF;
	RETURN NULL;
END
$$;
COMMENT ON FUNCTION idem.check_redo() IS 'internal: refuses the COMMIT of a redone effect that may do harm';

DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'idem.redo_check'::regclass) THEN
	CREATE CONSTRAINT TRIGGER redo_check AFTER INSERT ON idem.redo_check DEFERRABLE INITIALLY DEFERRED
		FOR EACH ROW EXECUTE FUNCTION idem.check_redo();
END IF; END $$;

-- docs/recovery.md finds the repeats during that pause.
CREATE OR REPLACE FUNCTION idem.watch_redo(event_id bytea, source bytea) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF NOT EXISTS (SELECT FROM idem.paused WHERE topic IS NULL AND detail = 'restored from a backup') THEN
		PERFORM idem.queue_redo_check(idem.is_lost_event(event_id, source), is_last => false);
	END IF;
END
$$;
COMMENT ON FUNCTION idem.watch_redo(bytea, bytea) IS 'internal: use inbox_redo';

-- For the transaction that takes a dead letter of a redone message, or applies a copy of its event.
CREATE OR REPLACE FUNCTION idem.watch_redone_letter(headers bytea[]) RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN idem.watch_redo(idem.last_header(headers, 'ce_id'), idem.last_header(headers, 'ce_source'));
COMMENT ON FUNCTION idem.watch_redone_letter(bytea[]) IS 'internal: inbox_redo for a dead letter';

-- What the operator reads in place of ID010.
CREATE OR REPLACE FUNCTION idem.error_of_redo(headers bytea[]) RETURNS text
	LANGUAGE plpgsql STABLE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	is_lost_event	CONSTANT boolean :=
		idem.is_lost_event(idem.last_header(headers, 'ce_id'), idem.last_header(headers, 'ce_source'));
BEGIN
	RETURN format('ID010: %s. %s See "Decide on a redone message" in docs/failover.md', idem.redo_error(is_lost_event),
		CASE
			WHEN is_lost_event THEN
				'Requeue this letter with evidence if you have put its rows back under the same ids, if another '
				'database with this ce_source has emitted it, or if it has only expired from the outbox. '
				'Otherwise discard it.'
			ELSE 'If Kafka and the provider have none of them, requeue this letter with evidence. '
				'Otherwise write the effect''s rows by hand, and call inbox_mark_applied.'
		END);
END
$$;
COMMENT ON FUNCTION idem.error_of_redo(bytea[]) IS 'internal: the error of a letter for ID010';

-- inbox_redo(event_id, source) -> void
--
-- Says that this transaction applies a message which a lost transaction may have applied: one that is new to the inbox,
-- and before the redo_until of inbox_start.  The arguments are its headers ce_id and ce_source, or NULL.
--
-- The COMMIT then raises ID010 if the transaction has written an event or an idempotency record, such as a call, or if
-- the event is from this database and the outbox lacks it.  Give the message to inbox_fail.  Nothing is checked during
-- a pause with the reason 'restored from a backup', nor after a second SET CONSTRAINTS ALL IMMEDIATE.
CREATE OR REPLACE FUNCTION @extschema@.inbox_redo(event_id bytea, source bytea) RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	-- The guard of 56_inbox_position.sql.
	SELECT FROM idem.inbox_position LIMIT 0;
	SELECT idem.watch_redo(event_id, source);
END;
COMMENT ON FUNCTION @extschema@.inbox_redo(bytea, bytea)
	IS 'keeps the redone effect of a message from emitting or scheduling again';
