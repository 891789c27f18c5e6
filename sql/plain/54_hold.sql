--
-- Applying messages in the order of their keys, as in src/inbox/inbox_ordered.c
--

-- Nearly always a message is new, and no letter concerns it.  idem.apply_behind_letters has the rest, and batches,
-- whose messages share its cost.  Each statement and expression counts here: see test/bench/message.py.
CREATE OR REPLACE FUNCTION @extschema@.inbox_apply_ordered(
	consumer text, event_ids bytea[], topics text[], keys bytea[], sources bytea[])
	RETURNS text[]
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
#variable_conflict use_variable
DECLARE
	name		CONSTANT pg_catalog.text COLLATE pg_catalog."C" := idem.check_name(consumer, 'consumer');
	given_id	pg_catalog.text;
	id			pg_catalog.uuid;
	source_hash	pg_catalog.bytea;
	own_id		pg_catalog.uuid;
	day			integer;
BEGIN
	IF cardinality(event_ids) = 1 AND cardinality(topics) = 1 AND event_ids[1] IS NOT NULL AND topics[1] IS NOT NULL
		AND keys = ARRAY[keys[1]] AND (sources IS NULL OR sources = ARRAY[sources[1]])
	THEN
		given_id := convert_from(event_ids[1], 'UTF8');
		id := idem.inbox_id(given_id);
		IF id::text <> given_id THEN
			source_hash := idem.source_hash(given_id, id, sources[1]);
		END IF;
		IF source_hash IS NULL THEN
			day := idem.uuid7_day(id);
		ELSE
			own_id := idem.id_of_source(id, source_hash);
		END IF;

		-- The ORDER BY chooses the index, also in a plan that was made for an empty table.  The two ids differ only
		-- in their last bytes, so one scan finds a letter of either.
		INSERT INTO idem.inbox (consumer, event_id, slot, source_hash)
		SELECT name, id, coalesce(day % 64, 64), source_hash
		WHERE (
			SELECT l.created_at FROM idem.dead_letter AS l
			WHERE l.consumer = name AND l.topic = topics[1] AND sha256(l.key) = sha256(keys[1]) AND l.settled_at IS NULL
			ORDER BY l.created_at LIMIT 1) IS NULL
		AND NOT EXISTS (
			SELECT FROM idem.dead_letter AS l
			WHERE l.consumer = name AND l.event_id BETWEEN least(id, own_id) AND greatest(id, own_id))
		ON CONFLICT DO NOTHING;
		IF FOUND THEN
			RETURN CASE WHEN idem.inbox_accept(name, id, day) THEN '{new}'::text[] END;
		ELSIF source_hash IS NULL AND NOT idem.has_letters(name) THEN
			-- A rewind brings many duplicates.
			RETURN CASE WHEN idem.inbox_insert(name, id) THEN '{new}' ELSE '{duplicate}' END::text[];
		END IF;
	END IF;
	RETURN idem.apply_behind_letters(consumer, event_ids, topics, keys, sources);
END
$$;

CREATE OR REPLACE FUNCTION @extschema@.inbox_apply_ordered(
	consumer text, event_ids bytea[], topics text[], keys bytea[])
	RETURNS text[]
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	no_sources	pg_catalog.bytea[];
BEGIN
	RETURN @extschema@.inbox_apply_ordered(consumer, event_ids, topics, keys, no_sources);
END
$$;
