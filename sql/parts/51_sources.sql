--
-- One id from several sources
--
-- In CloudEvents, an id is unique only within its source, unless it is a UUID.  The inbox and the dead letters have an
-- event under its id alone, so the id belongs to the source that has used it first.  The inbox keeps a hash of that
-- source, and a letter has the header.  A row without either matches any source.
--
-- The same id from another source may be another event, or a repeat from a source that was renamed.  Only an operator
-- can tell, so the message becomes a dead letter.  That has an id of its own, which the inbox gets after a requeue.
--

-- NULL: the source does not count.  As in src/inbox/inbox_ordered.c.
CREATE OR REPLACE FUNCTION idem.source_hash(given_id text, id uuid, source bytea) RETURNS bytea
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN CASE
		WHEN length(source) > 0 AND lower(translate(given_id, '{}-', '') COLLATE "C") <> replace(id::text, '-', '')
			THEN substr(sha256(source), 1, 6)
	END;
COMMENT ON FUNCTION idem.source_hash(text, uuid, bytea)
	IS 'internal: what the inbox keeps of the source of an id that is no UUID';

-- The first 10 bytes have the version and the variant, so this id is in the same leaf.  As in inbox_ordered.c.
CREATE OR REPLACE FUNCTION idem.id_of_source(id uuid, source_hash bytea) RETURNS uuid
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN encode(substr(uuid_send(id), 1, 10) || source_hash, 'hex')::uuid;
COMMENT ON FUNCTION idem.id_of_source(uuid, bytea) IS 'internal: the id of an event whose id another source has used';

-- As in the packages, the last header of that name counts.
CREATE OR REPLACE FUNCTION idem.last_header(headers bytea[], name bytea) RETURNS bytea
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN (
		SELECT headers[max(h.n) + 1] FROM unnest(headers) WITH ORDINALITY AS h (item, n)
		WHERE h.item = name AND h.n % 2 = 1);
COMMENT ON FUNCTION idem.last_header(bytea[], bytea) IS 'internal: the value of a header of a message';

CREATE OR REPLACE FUNCTION idem.source_of_message(message_id bytea, headers bytea[]) RETURNS bytea
	LANGUAGE plpgsql STABLE STRICT PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	source	CONSTANT pg_catalog.bytea := nullif(idem.last_header(headers, 'ce_source'), '***');		-- of a mask
	id		pg_catalog.uuid;
BEGIN
	-- An id that the consumer has found elsewhere does not belong to the source.
	IF source IS NULL OR idem.last_header(headers, 'ce_id') <> message_id THEN
		RETURN NULL;
	END IF;
	id := idem.valid_inbox_id(message_id);
	IF id IS NULL THEN
		RETURN NULL;
	END IF;
	RETURN idem.source_hash(convert_from(message_id, 'UTF8'), id, source);
END
$$;
COMMENT ON FUNCTION idem.source_of_message(bytea, bytea[]) IS 'internal: idem.source_hash for a whole message';

-- An id that is no UUID is always in leaf 64.
CREATE OR REPLACE FUNCTION idem.stored_source(consumer text, id uuid) RETURNS bytea
	LANGUAGE plpgsql STABLE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
BEGIN
	RETURN (SELECT i.source_hash FROM idem.inbox AS i WHERE i.consumer = consumer AND i.event_id = id AND i.slot = 64);
END
$$;
COMMENT ON FUNCTION idem.stored_source(text, uuid) IS 'internal: the hash of the source that the inbox has for an id';

-- The id itself if it is free or belongs to this source, and otherwise idem.id_of_source.
CREATE OR REPLACE FUNCTION idem.id_by_source(consumer text, id uuid, source_hash bytea) RETURNS uuid
	LANGUAGE plpgsql STABLE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
DECLARE
	own_id		pg_catalog.uuid;
	of_inbox	pg_catalog.bytea;
	of_letter	pg_catalog.bytea;
BEGIN
	IF source_hash IS NULL THEN
		RETURN id;
	END IF;
	of_inbox := idem.stored_source(consumer, id);
	SELECT idem.source_of_message(l.message_id, l.headers) INTO of_letter FROM idem.dead_letter AS l
	WHERE l.consumer = consumer AND l.event_id = id;
	IF source_hash IN (of_inbox, of_letter) THEN
		RETURN id;
	END IF;

	-- The rows of the first source may have expired before those of this one.
	own_id := idem.id_of_source(id, source_hash);
	IF coalesce(of_inbox, of_letter) IS NOT NULL
		OR EXISTS (SELECT FROM idem.dead_letter AS l WHERE l.consumer = consumer AND l.event_id = own_id)
	THEN
		RETURN own_id;
	END IF;
	RETURN id;
END
$$;
COMMENT ON FUNCTION idem.id_by_source(text, uuid, bytea)
	IS 'internal: the id under which the inbox and the dead letters have an event of a source';

-- Like idem.id_by_source, but an event whose id belongs to another source must have been requeued or discarded.
CREATE OR REPLACE FUNCTION idem.check_source(consumer text, id uuid, source_hash bytea) RETURNS uuid
	LANGUAGE plpgsql STABLE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
DECLARE
	found_id	CONSTANT pg_catalog.uuid := idem.id_by_source(consumer, id, source_hash);
BEGIN
	IF found_id = id THEN
		RETURN id;
	ELSIF NOT idem.inbox_has(consumer, found_id) AND NOT idem.is_discarded(consumer, found_id) AND NOT EXISTS (
		SELECT FROM idem.dead_letter AS l
		WHERE l.consumer = consumer AND l.event_id = found_id AND l.state = 'requeued')
	THEN
		RAISE EXCEPTION 'consumer "%" has had the id of this event from another ce_source', consumer
			USING ERRCODE = 'ID009',
				DETAIL = 'It is either another event, or a repeat from a source that was renamed.',
				HINT = 'Roll back, and give the message with its headers to inbox_fail, which makes a dead letter.';
	END IF;
	RETURN found_id;
END
$$;
COMMENT ON FUNCTION idem.check_source(text, uuid, bytea) IS 'internal: raises ID009 for the id of another source';

-- What the operator reads in place of that error.
CREATE OR REPLACE FUNCTION idem.error_of_second_source(message_id bytea, headers bytea[]) RETURNS text
	LANGUAGE plpgsql STABLE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN format('ID009: "%s" has sent the id "%s", which the consumer has had from another ce_source. '
			'Requeue this letter if it is another event, and discard it if it is a repeat',
		left(idem.readable(idem.last_header(headers, 'ce_source')), 255), idem.readable(message_id));
END
$$;
COMMENT ON FUNCTION idem.error_of_second_source(bytea, bytea[]) IS 'internal: the error of a letter for ID009';

-- The letter that an operator means.  A ce_id that a second source has used too could name the wrong one.
CREATE OR REPLACE FUNCTION idem.named_letter(consumer text, given_id text) RETURNS uuid
	LANGUAGE plpgsql STABLE STRICT PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
DECLARE
	id	CONSTANT pg_catalog.uuid := idem.inbox_id(given_id);
BEGIN
	IF id::text = given_id THEN
		RETURN id;
	ELSIF EXISTS (
		SELECT FROM idem.dead_letter AS l
		WHERE l.consumer = consumer
			AND l.event_id >= idem.id_of_source(id, decode('000000000000', 'hex'))
			AND l.event_id <= idem.id_of_source(id, decode('ffffffffffff', 'hex'))
			AND l.event_id <> id AND l.message_id = convert_to(given_id, 'UTF8') AND l.state <> 'applied')
	THEN
		RAISE EXCEPTION 'several sources have used the id "%"', given_id
			USING ERRCODE = 'invalid_parameter_value', COLUMN = 'event_id',
				HINT = 'Give the event_id that idem.open_letters or idem.dead_letter shows for the dead letter.';
	END IF;
	RETURN id;
END
$$;
COMMENT ON FUNCTION idem.named_letter(text, text) IS 'internal: idem.inbox_id, unless several sources have used the id';

-- For an id with a source that the inbox turned out to have.  Returns whether the event is new all the same.
CREATE OR REPLACE FUNCTION idem.apply_known_id(consumer text, id uuid, source_hash bytea) RETURNS boolean
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
BEGIN
	IF idem.stored_source(consumer, id) <> source_hash THEN
		-- The two sources came at the same moment, so one has the letter of this id, and the other the inbox's row.
		-- This transaction has taken the letter.
		IF EXISTS (
			SELECT FROM idem.dead_letter AS l
			WHERE l.consumer = consumer AND l.event_id = id AND l.state = 'applied' AND l.settled_at = now())
		THEN
			RETURN idem.bound_apply(consumer, idem.id_of_source(id, source_hash)::text);
		END IF;
		PERFORM idem.check_source(consumer, id, source_hash);
	END IF;
	RETURN false;
END
$$;
COMMENT ON FUNCTION idem.apply_known_id(text, uuid, bytea)
	IS 'internal: tells a repeat from the same id of another source';
