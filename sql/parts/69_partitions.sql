--
-- How many partitions of each topic the relay uses
--
-- With more partitions, keys would move, and a consumer that lags would read their events out of order.  A consumer
-- that starts new partitions at their end would also skip events, with a key or without.  So the relay keeps to the
-- number that a topic had at its first event, until an operator moves its keys during a pause.
--

DO $$ BEGIN IF to_regclass('idem.topic_partitions') IS NULL THEN
	CREATE TABLE idem.topic_partitions (
		topic		text COLLATE "C" PRIMARY KEY,
		used		integer NOT NULL,
		available	integer NOT NULL,
		CONSTRAINT topic_partitions_used CHECK (used BETWEEN 1 AND available)
	);
	PERFORM pg_extension_config_dump('idem.topic_partitions', '');
END IF; END $$;
COMMENT ON TABLE idem.topic_partitions IS 'how many partitions of each topic the relay uses; see idem_move_keys';
COMMENT ON COLUMN idem.topic_partitions.topic IS 'Kafka topic';
COMMENT ON COLUMN idem.topic_partitions.used IS 'the relay sends events to the partitions below this number';
COMMENT ON COLUMN idem.topic_partitions.available IS 'how many partitions Kafka had when the relay last asked';

-- Takes Kafka's answer about a topic, and returns how many partitions the relay uses.  It writes only after a change.
--
--	in_use		the number by which the relay is sending; 0: none, since it has just started or was paused
--	was_missing	Kafka has denied the topic, and no event was sent to it since
--
-- A broker's metadata can be outdated, so a missing topic alone does not prove that it is new.  A number below the one
-- in use is kept even then, because the keys have to move for it, and should not move a second time.
CREATE OR REPLACE FUNCTION idem.relay_partitions(topic text, available integer, in_use integer, was_missing boolean)
	RETURNS integer
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
	-- plain: SECURITY DEFINER
AS $$
#variable_conflict use_variable
DECLARE
	stored	pg_catalog.record;
	used	integer;
BEGIN
	SELECT p.used, p.available INTO stored FROM idem.topic_partitions AS p WHERE p.topic = topic;
	IF was_missing AND available <> stored.available THEN
		used := available;
	ELSE
		used := least(coalesce(stored.used, nullif(in_use, 0)), available);
	END IF;
	IF (used, available) IS DISTINCT FROM (stored.used, stored.available) THEN
		-- The commit must not wait for a standby.  The records do that, and the standby then has this row too.
		PERFORM set_config('synchronous_commit', 'local', true);
		INSERT INTO idem.topic_partitions VALUES (topic, used, available)
		ON CONFLICT ON CONSTRAINT topic_partitions_pkey
			DO UPDATE SET used = excluded.used, available = excluded.available;
	END IF;
	RETURN used;
END
$$;
COMMENT ON FUNCTION idem.relay_partitions(text, integer, integer, boolean)
	IS 'internal: stores and returns how many partitions of a topic the relay uses';

-- idem_move_keys(topic) -> void
--
-- Has the relay use all partitions that the topic has after the pause.  Most keys then move to another partition, so
-- let the consumers catch up first: see docs/changing-kafka.md.
--
-- Raises 22004, 25006, 55000 (the whole relay is not paused, or has not stopped sending yet), P0002 (no number is
-- stored for the topic).
CREATE OR REPLACE FUNCTION @extschema@.idem_move_keys(topic text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.topic_partitions IN ACCESS SHARE MODE;
	PERFORM FROM pg_namespace WHERE oid = 'idem'::regnamespace AND pg_has_role(nspowner, current_user, 'USAGE');
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	PERFORM idem.require('topic', length(topic) > 0, 'Give the name of a Kafka topic.');

	-- A relay that has not seen the pause would go on with the old number.
	IF NOT EXISTS (SELECT FROM idem.paused AS p WHERE p.topic IS NULL) OR EXISTS (
		SELECT FROM idem.relay_state() WHERE pid IS NOT NULL AND (state <> 'paused' OR in_flight > 0))
	THEN
		RAISE EXCEPTION 'keys can move only while the whole relay is paused'
			USING ERRCODE = 'object_not_in_prerequisite_state',
				HINT = 'Call idem_pause(), wait until idem.relay_state() shows that the relay is paused, '
					'and let the consumers catch up. See "Pause and drain" in docs/changing-kafka.md.';
	END IF;
	DELETE FROM idem.topic_partitions AS p WHERE p.topic = idem_move_keys.topic;
	IF NOT FOUND THEN
		RAISE EXCEPTION 'no number of partitions is stored for topic "%"', left(topic, 255)
			USING ERRCODE = 'no_data_found',
				HINT = 'Check the name of the topic. If it is right, the relay will use all of its partitions.';
	END IF;
	PERFORM idem.durable();
END
$$;
COMMENT ON FUNCTION @extschema@.idem_move_keys(text)
	IS 'during a pause, has the relay use all partitions of a topic from now on';
