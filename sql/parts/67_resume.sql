--
-- Ending a pause, and making a copy the original
--

-- An event that was written while the sequence was behind may be later than one of its key from the other server.
-- It gets a number beyond the highest, and so do the events of its key that were written here after it.
CREATE OR REPLACE FUNCTION idem.advance_sequences() RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	-- This reads all records, so it comes before the lock.  What is claimed meanwhile has lower numbers.
	last_attempt	CONSTANT bigint := (SELECT max(attempt) FROM idem.idempotency);
	backends		CONSTANT integer :=
		current_setting('max_connections')::integer + current_setting('max_worker_processes')::integer;
	given			bigint;
	highest			bigint;
BEGIN
	IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
		RAISE EXCEPTION 'idem_resume() must run in a READ COMMITTED transaction'
			USING ERRCODE = 'active_sql_transaction',
				DETAIL = 'This database has events or records of another server, so its sequences have to be set.';
	END IF;
	LOCK TABLE idem.outbox, idem.idempotency IN SHARE ROW EXCLUSIVE MODE;
	SELECT idem.last_seq(), max(seq) INTO given, highest FROM idem.outbox;
	IF highest > given THEN
		WITH waiting AS (
			SELECT seq, slot, topic, partition_key,
				created_at > min(created_at) FILTER (WHERE seq > given) OVER (PARTITION BY topic, partition_key)
					AS overtakes
			FROM idem.outbox
			WHERE published_at IS NULL AND parked_at IS NULL AND partition_key IS NOT NULL
		), own AS (
			SELECT seq, slot, bool_or(overtakes) OVER (PARTITION BY topic, partition_key ORDER BY seq) AS moves
			FROM waiting
			WHERE seq <= given
		), late AS (
			SELECT seq, slot, row_number() OVER (ORDER BY seq) AS n
			FROM own
			WHERE moves
		)
		UPDATE idem.outbox AS o
		SET seq = highest + late.n
		FROM late
		WHERE o.seq = late.seq AND o.slot = late.slot;
		-- Unlike setval, this rolls back with the new numbers.
		EXECUTE format('ALTER SEQUENCE idem.outbox_seq RESTART WITH %s', (SELECT max(seq) + 1 FROM idem.outbox));
	END IF;
	-- Each backend may have drawn an attempt, and now wait for the lock.
	PERFORM setval('idem.attempt', greatest(last_value, last_attempt + backends))
	FROM idem.attempt;
END
$$;
COMMENT ON FUNCTION idem.advance_sequences() IS 'internal: sets the sequences beyond the numbers of another server';

-- One row of idem.installation always stays: idem_take_unresolved updates it, so that its callers wait for each other.
CREATE OR REPLACE FUNCTION idem.take_possession() RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	-- An attempt counts until its record is completed, and an index has the records that are not.
	IF idem.is_sequence_behind()
		OR (SELECT max(attempt) FROM idem.idempotency WHERE state <> 'COMPLETED')
			> (SELECT last_value - (NOT is_called)::integer FROM idem.attempt)
	THEN
		PERFORM idem.advance_sequences();
	END IF;
	PERFORM setval('idem.resolution_resolution_id_seq', max(resolution_id))
	FROM idem.resolution
	HAVING max(resolution_id) > (SELECT last_value - (NOT is_called)::integer FROM idem.resolution_resolution_id_seq);

	DELETE FROM idem.installation
	WHERE (installed_at, database) <> (
		SELECT installed_at, database FROM idem.installation ORDER BY 1 DESC, 2 DESC LIMIT 1);
	UPDATE idem.installation
	SET published = idem.last_seq() > 0, outage_at = greatest(outage_at, idem.last_outage()), calls_held = false
	WHERE true;
	PERFORM idem.note_origin();
END
$$;
COMMENT ON FUNCTION idem.take_possession() IS 'internal: makes the tables this database''s own';

-- A restore without privileges lets every role call every function, and so read the stored responses.  The sign is
-- that of an internal function, which nobody grants by hand.
CREATE OR REPLACE FUNCTION idem.close_to_public() RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF has_function_privilege('public', 'idem.copy_reason()', 'EXECUTE') THEN
		PERFORM idem.revoke_extra_rights('PUBLIC');
		RAISE NOTICE 'this database was restored without its privileges, and PUBLIC has now lost its rights on idem'
			USING HINT = 'As the owner of idem, call idem.grant_rights for each role that uses it.';
	END IF;
END
$$;
COMMENT ON FUNCTION idem.close_to_public() IS 'internal: revokes what a restore has given to PUBLIC';

-- Deletes the pauses of a topic, or those of the whole relay, and tells whose they were.  False: there was none.
CREATE OR REPLACE FUNCTION idem.end_pauses(topic text) RETURNS boolean
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	ended	idem.paused;
BEGIN
	FOR ended IN DELETE FROM idem.paused AS p WHERE p.topic IS NOT DISTINCT FROM end_pauses.topic RETURNING * LOOP
		RAISE NOTICE 'this ends a pause by "%"%', ended.paused_by,
			coalesce(': ' || coalesce(ended.detail, nullif(ended.reason, 'operator')), '');
	END LOOP;
	RETURN FOUND;
END
$$;
COMMENT ON FUNCTION idem.end_pauses(text) IS 'internal: use idem_resume';

-- Records the end of a pause, and warns if the events that it releases are old.
CREATE OR REPLACE FUNCTION idem.note_resume(topic text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM idem.warn_if_old(min(o.created_at))
	FROM idem.outbox AS o
	WHERE o.published_at IS NULL AND o.parked_at IS NULL
		-- extension only
		AND o.seq >= (SELECT idem.stored_position())
		-- end of extension only
		-- plain: AND o.seq >= (SELECT idem.waiting_from())
		AND coalesce(o.topic = note_resume.topic, NOT EXISTS (SELECT FROM idem.paused AS p WHERE p.topic = o.topic));
	PERFORM idem.note_pause('resumed', topic, NULL);
END
$$;
COMMENT ON FUNCTION idem.note_resume(text) IS 'internal: use idem_resume';

CREATE OR REPLACE FUNCTION idem.resume_topic(topic text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF NOT idem.end_pauses(topic) THEN
		RAISE EXCEPTION 'topic "%" is not paused', left(topic, 255)
			USING ERRCODE = 'no_data_found', HINT = 'The table idem.paused lists what is paused.';
	END IF;
	PERFORM idem.note_resume(topic);
END
$$;
COMMENT ON FUNCTION idem.resume_topic(text) IS 'internal: use idem_resume';

CREATE OR REPLACE FUNCTION idem.resume_database() RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	is_copy		CONSTANT boolean := idem.look_for_copy() IS NOT NULL;
	is_held		CONSTANT boolean := idem.look_for_outage();
	was_paused	boolean;
BEGIN
	IF EXISTS (SELECT FROM idem.paused WHERE reason = 'tests') THEN
		RAISE EXCEPTION 'this database is marked for tests, and never publishes'
			USING ERRCODE = 'object_not_in_prerequisite_state',
				HINT = 'To remove the mark, the owner of idem runs DELETE FROM idem.paused WHERE reason = ''tests''.';
	END IF;
	-- extension only
	PERFORM idem.require_retentions() WHERE is_copy;
	-- end of extension only
	PERFORM idem.close_to_public();
	-- plain: -- Rows may have come without notes: in a restore before the triggers, or on a read-only subscriber.
	-- plain: PERFORM idem.note_change('all') WHERE is_copy OR idem.has_foreign_events();
	PERFORM idem.take_possession();
	was_paused := idem.end_pauses(NULL);
	-- extension only
	PERFORM idem.note_retentions() WHERE is_copy;
	-- end of extension only

	IF EXISTS (SELECT FROM idem.paused) THEN
		RAISE NOTICE 'some topics are still paused'
			USING HINT = 'The table idem.paused lists them. '
				'To end the pause of a topic, call idem_resume(topic => ''...'').';
	END IF;
	IF is_held THEN
		RAISE NOTICE 'this releases the calls that were held back after a snapshot or a long outage';
	END IF;
	IF was_paused OR is_copy OR is_held THEN
		PERFORM idem.note_resume(NULL);
	ELSE
		RAISE NOTICE 'the relay was not paused';
	END IF;
END
$$;
COMMENT ON FUNCTION idem.resume_database() IS 'internal: use idem_resume';

-- idem_resume(topic) -> void
--
-- Ends the pause of the relay of this database, from the commit of this transaction on.  Before you call it,
-- read hint in the view idem.relay_status: it says what to check.  A notice names each pause that ends.
-- If a relay starts in a copy during this transaction, the copy can stay paused.  Then call it again.
--
--	topic	ends only the pause of this topic.  NULL: ends the pause of the relay, but not those of single
--			topics
--
-- If the tables came from another server, their numbers (seq, attempt) may be higher than those that this
-- database gives next.  Then its sequences are set to higher numbers.  Events that were written here in the
-- meantime get new numbers, so that they are published after earlier events of their key.  Until the
-- commit, all sessions that write events or claim keys wait.  With a topic, none of this happens.
--
-- A copy becomes an original: its calls and consumers go on too.  If it was restored without its privileges, PUBLIC
-- loses the rights that this has given it.
--
-- Raises 55000 (the database is marked for tests, or it is a copy with shorter retentions than its original had),
-- 25006, P0002 (the topic is not paused), 25001 (sequences have to be set, and the transaction is REPEATABLE READ or
-- SERIALIZABLE), 55P03 (a transaction that has written events, claimed keys or taken records stays open for more than 2
-- seconds), 40P01 (deadlock; the application's transaction goes on).  After the last two, call it again.
CREATE OR REPLACE FUNCTION @extschema@.idem_resume(topic text DEFAULT NULL) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	SET lock_timeout = '2s' SET deadlock_timeout = '10ms' SET jit = off
AS $$
BEGIN
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.paused IN ACCESS SHARE MODE;
	PERFORM FROM pg_namespace WHERE oid = 'idem'::regnamespace AND pg_has_role(nspowner, current_user, 'USAGE');
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	ELSIF topic IS NULL THEN
		PERFORM idem.resume_database();
	ELSE
		PERFORM idem.resume_topic(topic);
	END IF;
	-- also without a pause, since events may have new numbers
	PERFORM idem.wake_relay();
END
$$;
COMMENT ON FUNCTION @extschema@.idem_resume(text) IS 'ends the pause of the relay of this database, or of one topic';
