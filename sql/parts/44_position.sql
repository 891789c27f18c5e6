--
-- The stored position, from which a new relay reads the outbox
--
-- bgworker/README.md has its invariant.  That of the plain SQL install is in plain/71_position.sql.
--

-- extension only
-- Sequences are logged, but no subscriber misses them.  They are not dumped.
DO $$ BEGIN IF to_regclass('idem.relay_position') IS NULL THEN
	CREATE SEQUENCE idem.relay_position MINVALUE -9223372036854775808;
	CREATE SEQUENCE idem.relay_position_check MINVALUE -9223372036854775808;
END IF; END $$;
COMMENT ON SEQUENCE idem.relay_position IS 'internal: no event with a lower seq waits';
COMMENT ON SEQUENCE idem.relay_position_check IS 'internal: checksum of idem.relay_position';

-- The file of idem.outbox_seq is another one after each ALTER SEQUENCE, such as RESTART.
CREATE OR REPLACE FUNCTION idem.position_checksum(seq bigint) RETURNS bigint
	LANGUAGE SQL STABLE SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT hashtextextended(concat_ws(' ', seq, server.system_identifier, d.oid, pg_relation_filenode('idem.outbox_seq')), 0)
	FROM pg_control_system() AS server, pg_database AS d
	WHERE d.datname = current_database();
END;
COMMENT ON FUNCTION idem.position_checksum(bigint) IS 'internal: ties a position to this server, database and outbox';

-- A position beyond the next seq shows that somebody has set idem.outbox_seq back.
CREATE OR REPLACE FUNCTION idem.stored_position() RETURNS bigint
	LANGUAGE SQL VOLATILE SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT CASE
		WHEN checksum.last_value = idem.position_checksum(stored.last_value)
			AND stored.last_value <= given.last_value::numeric + given.is_called::integer
		THEN stored.last_value
		ELSE -9223372036854775808
	END
	FROM idem.relay_position AS stored, idem.relay_position_check AS checksum, idem.outbox_seq AS given;
END;
COMMENT ON FUNCTION idem.stored_position() IS 'internal: the seq from which events may wait; the lowest bigint if that is not known';

CREATE OR REPLACE FUNCTION idem.store_position(seq bigint) RETURNS void
	LANGUAGE SQL VOLATILE SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT setval('idem.relay_position', seq), setval('idem.relay_position_check', idem.position_checksum(seq))
	WHERE seq <> idem.stored_position();
END;
COMMENT ON FUNCTION idem.store_position(bigint) IS 'internal: for the relay, while it has locked idem.relay_position';
-- end of extension only

-- The safety net, for the daily sweep: reads a whole leaf, and has the relay send the events that it has missed there.
CREATE OR REPLACE FUNCTION idem.find_missed_events(slot integer) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET jit = off
	-- plain: SECURITY DEFINER
AS $$
DECLARE
	leaf			CONSTANT regclass := 'idem.outbox_' || lpad(slot::text, 2, '0');
	waiting			CONSTANT text := format('FROM ONLY %s WHERE published_at IS NULL AND parked_at IS NULL', leaf);
	-- extension only
	known_from		CONSTANT text := 'idem.stored_position()';
	-- end of extension only
	-- plain: known_from	CONSTANT text := 'idem.waiting_from()';
	passed			bigint;
	lowest			bigint;
	missed			uuid;
BEGIN
	-- With "+ 0", it is a sequential scan, which is faster than the index.
	EXECUTE format('SELECT min(seq + 0) %s', waiting) INTO lowest;
	IF lowest IS NULL THEN
		RETURN;
	END IF;

	-- The relay has gone on meanwhile.  It has missed only a row that still waits after the position has passed it.
	-- The search reads the position again, since a transaction that has committed in between may have lowered it.
	EXECUTE format('SELECT %s', known_from) INTO passed;
	EXECUTE format('SELECT event_id %s AND seq >= $1 AND seq < least($2, (SELECT %s)) ORDER BY seq LIMIT 1', waiting, known_from)
		INTO missed USING lowest, passed;
	IF missed IS NOT NULL THEN
		RAISE WARNING 'the relay has missed event % in %, and sends it now', missed, leaf
			USING HINT = 'Later events of its key may have overtaken it. '
				'If you write events with triggers or constraints disabled, call idem_relay_sweep() in the same transaction.';
		PERFORM @extschema@.idem_relay_sweep();
	-- plain: ELSE PERFORM idem.note_waiting_events(slot, lowest);
	END IF;
END
$$;
COMMENT ON FUNCTION idem.find_missed_events(integer) IS 'internal: looks for events that wait without the relay knowing';
