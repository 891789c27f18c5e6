--
-- What operators do with dead letters
--

-- Does the work of inbox_requeue and inbox_discard.  They have locked idem.dead_letter by its OID, so the names
-- here are those of the extension.
CREATE OR REPLACE FUNCTION idem.change_letters(
	verdict text, consumer text, event_id uuid, topic text, reason text, evidence jsonb, dry_run boolean, expected bigint)
	RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_sort = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	requeues	CONSTANT boolean := verdict = 'requeued';
	has_evidence CONSTANT boolean := coalesce(evidence NOT IN ('null', '{}', '[]', '""'), false);
	-- The error of a letter that a copy has settled.  It can still be discarded by its id, as scripts do after a corrected copy.
	by_copy		CONSTANT text := 'a copy was applied after: %';
	ids			uuid[];
	id			uuid;
	changed		uuid[] := '{}';
	letter		record;
	left_out	text;
	old_state	text;
	was_requeued uuid[];
	-- Requeuing a letter by its id also undoes a discard.
	takes_back	boolean := false;
BEGIN
	PERFORM idem.require('consumer', consumer <> '', 'Give the name of the consumer, as in idem.dead_letter.'),
		idem.require('reason', requeues OR dry_run IS TRUE OR reason <> '', 'Say why the letters are given up, for example reason => ''test data''.');

	IF requeues AND event_id IS NOT NULL THEN
		SELECT d.state, d.topic, CASE
			WHEN d.state <> 'discarded' THEN NULL
			WHEN d.error LIKE by_copy THEN 'Another copy of the event was applied.'
			WHEN idem.inbox_has(consumer, event_id) THEN 'The inbox has its id, so the event was applied.'
			WHEN d.masked THEN 'A masked dead letter is incomplete: have the event sent again.'
			WHEN NOT has_evidence THEN 'It may have been applied by hand, or before the inbox deleted its id. If its effect is missing, say how you know in evidence.'
			END AS obstacle
		INTO letter
		FROM idem.dead_letter AS d WHERE d.consumer = consumer AND d.event_id = event_id;
		IF letter.state = 'discarded' AND letter.topic = coalesce(topic, letter.topic) THEN
			takes_back := letter.obstacle IS NULL;
			IF NOT takes_back AND dry_run IS NOT TRUE THEN
				RAISE EXCEPTION 'dead letter % was discarded, and is not requeued', event_id USING ERRCODE = 'no_data_found', HINT = letter.obstacle;
			END IF;
		END IF;
	END IF;

	SELECT coalesce(array_agg(c.id) FILTER (WHERE c.obstacle IS NULL), '{}'), string_agg(DISTINCT c.obstacle, ' ') INTO ids, left_out
	FROM (
		SELECT l.event_id, CASE
			WHEN NOT requeues THEN NULL
			WHEN l.masked THEN 'A masked letter is incomplete: discard it, and then have the event sent again.'
			WHEN l.maybe_applied AND NOT has_evidence AND NOT idem.inbox_has(l.consumer, l.event_id) THEN
				'The inbox no longer knows whether an old event was applied: if its effect is missing, say how you know in evidence.'
			END
		-- One letter by the primary key, or all by dead_letter_open: OFFSET 0 and ORDER BY leave the planner no other index.
		FROM (
			(SELECT * FROM idem.dead_letter AS d WHERE d.consumer = consumer AND d.event_id = event_id OFFSET 0)
			UNION ALL
			(SELECT * FROM idem.dead_letter AS d WHERE event_id IS NULL AND d.consumer = consumer AND d.settled_at IS NULL AND NOT d.held ORDER BY d.state)) AS l
		WHERE (l.settled_at IS NULL OR takes_back OR (NOT requeues AND l.error LIKE by_copy))
			AND l.state <> verdict AND (topic IS NULL OR l.topic = topic)) AS c (id, obstacle);

	IF left_out IS NOT NULL AND ids = '{}' AND dry_run IS NOT TRUE THEN
		RAISE EXCEPTION 'none of these letters can be requeued' USING ERRCODE = 'ID002', HINT = left_out;
	ELSIF left_out IS NOT NULL THEN
		RAISE WARNING 'some letters cannot be requeued, and stay dead' USING HINT = left_out;
	END IF;
	IF dry_run THEN
		RETURN cardinality(ids);
	ELSIF ids = '{}' THEN
		RAISE EXCEPTION 'there is no such dead letter'
			USING ERRCODE = 'no_data_found', HINT = 'SELECT consumer, event_id, state FROM idem.dead_letter lists the letters.';
	END IF;
	PERFORM idem.require('expected', cardinality(ids) = coalesce(expected, least(cardinality(ids), 10000)),
		format('It must be the number of letters that would change. To change all of them, add expected => %s.', cardinality(ids)));

	-- Each by its whole key: for a list of ids, or a test of settled_at, the planner could read all letters of the consumer.
	FOR id IN SELECT unnest(ids) ORDER BY 1 LOOP
		SELECT l.state INTO old_state FROM idem.dead_letter AS l WHERE l.consumer = consumer AND l.event_id = id FOR NO KEY UPDATE;
		UPDATE idem.dead_letter AS l SET state = verdict, settled_at = CASE WHEN NOT requeues THEN clock_timestamp() END
		WHERE l.consumer = consumer AND l.event_id = id
			AND (l.state IN ('dead', 'requeued') OR (takes_back AND l.state = 'discarded') OR (NOT requeues AND l.error LIKE by_copy))
			AND l.state <> verdict AND NOT (requeues AND l.masked)
		RETURNING l.topic, l.key, l.created_at INTO letter;
		CONTINUE WHEN NOT FOUND;
		changed := array_append(changed, id);
		IF old_state = 'requeued' AND event_id IS NULL THEN
			was_requeued := array_append(was_requeued, id);
		END IF;
		IF NOT requeues THEN
			PERFORM idem.release_next_letter(consumer, letter.topic, letter.key, letter.created_at);
		END IF;
	END LOOP;
	IF was_requeued IS NOT NULL THEN
		RAISE WARNING 'discarded dead letters that were requeued, and not yet applied: %', cardinality(was_requeued)
			USING DETAIL = 'The discard''s row in idem.resolution lists their ids as "was_requeued".',
				HINT = 'To keep them, roll back and discard the others by id. If this has committed, see "Undo a discard" in docs/troubleshooting.md.';
	END IF;
	PERFORM idem.durable();
	INSERT INTO idem.resolution (verdict, evidence, reason, resolved_by, resolved_at)
	VALUES (verdict, jsonb_strip_nulls(jsonb_build_object(
			'consumer', consumer, 'topic', topic, 'letters', changed, 'never_applied', evidence, 'was_requeued', was_requeued)),
		reason, session_user, clock_timestamp());
	RETURN cardinality(changed);
END
$$;
COMMENT ON FUNCTION idem.change_letters(text, text, uuid, text, text, jsonb, boolean, bigint) IS 'internal: use inbox_requeue or inbox_discard';

-- inbox_requeue(consumer, event_id, topic, reason, evidence, dry_run, expected) -> bigint, the number of dead letters
--
-- Offers dead letters to their consumer again, which fetches them with inbox_take.  Those that are masked, or
-- need evidence, stay dead, with a warning.
--
--	event_id, topic		which ones; without them, all of the consumer.  A held one is chosen only by its id
--	evidence			how the operator knows that the effect is missing.  A discarded one needs it, and so does an event
--						that is too old for the inbox (ID006)
--	reason, dry_run, expected	as for idem_requeue
--
-- A discarded dead letter is chosen only by its id, until the sweep removes it.  It is refused if it is masked, if a copy of its
-- event has settled it, or if the inbox has its id.  Later events of its key may have been applied meanwhile.
--
-- Raises 22004, 22023, P0002 (no dead letter fits, or it stays discarded), ID002 (none of those that fit can be requeued).
CREATE OR REPLACE FUNCTION @extschema@.inbox_requeue(
	consumer text,
	event_id idem.id DEFAULT NULL,
	topic text DEFAULT NULL,
	reason text DEFAULT NULL,
	evidence jsonb DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.dead_letter LIMIT 0;
	SELECT idem.change_letters('requeued', consumer, idem.inbox_id(event_id::text), topic, reason, evidence, dry_run, expected);
END;
COMMENT ON FUNCTION @extschema@.inbox_requeue(text, idem.id, text, text, jsonb, boolean, bigint) IS 'offers dead letters to their consumer again';

-- inbox_discard(consumer, event_id, topic, reason, dry_run, expected) -> bigint, the number of dead letters
--
-- Settles open dead letters without applying them.  reason is needed.  Without an event_id it also takes requeued ones, and
-- warns if there are any.  One that a corrected copy of its event has settled can still be discarded by its id.
--
-- Raises 22004, 22023, P0002.
CREATE OR REPLACE FUNCTION @extschema@.inbox_discard(
	consumer text,
	event_id idem.id DEFAULT NULL,
	topic text DEFAULT NULL,
	reason text DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.dead_letter LIMIT 0;
	SELECT idem.change_letters('discarded', consumer, idem.inbox_id(event_id::text), topic, reason, NULL, dry_run, expected);
END;
COMMENT ON FUNCTION @extschema@.inbox_discard(text, idem.id, text, text, boolean, bigint) IS 'settles dead letters without applying them';

-- Does the work of inbox_mark_applied, which has locked idem.dead_letter by its OID.
CREATE OR REPLACE FUNCTION idem.mark_letter_applied(consumer text, event_id uuid, reason text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
DECLARE
	letter	record;
BEGIN
	PERFORM idem.require('consumer', consumer <> '', 'Give the name of the consumer, as in idem.dead_letter.'),
		idem.require('event_id', event_id = event_id, 'Give the id of the letter, as in idem.dead_letter.'),
		idem.require('reason', reason <> '', 'Say how it was applied, for example reason => ''seat granted by hand''.');

	SELECT l.state, l.topic, l.key, l.created_at, l.message_id INTO letter FROM idem.dead_letter AS l
	WHERE l.consumer = consumer AND l.event_id = event_id FOR UPDATE;
	IF NOT FOUND THEN
		RAISE EXCEPTION 'there is no such dead letter'
			USING ERRCODE = 'no_data_found', HINT = 'SELECT consumer, event_id, state FROM idem.dead_letter lists the letters.';
	END IF;

	-- now(): as after inbox_take, inbox_apply then accepts an id that is too old for the inbox.
	UPDATE idem.dead_letter AS l SET state = 'applied', settled_at = now() WHERE l.consumer = consumer AND l.event_id = event_id;
	IF letter.state = 'applied' OR NOT @extschema@.inbox_apply(consumer, event_id::text) THEN
		RAISE EXCEPTION 'consumer "%" has already applied event %', consumer, event_id
			USING ERRCODE = 'ID002', HINT = 'Roll back, so that the effect is not doubled. If its letter is still open, use inbox_discard.';
	ELSIF idem.valid_inbox_id(letter.message_id) IS NULL THEN
		RAISE WARNING 'the message of letter % has no valid id', event_id
			USING DETAIL = 'A consumer that later finds an id in it would apply it again after a rewind.',
				HINT = 'If the consumer was at fault, roll back, repair it, and requeue the letter.';
	END IF;
	PERFORM idem.release_next_letter(consumer, letter.topic, letter.key, letter.created_at);
	PERFORM idem.durable();
	INSERT INTO idem.resolution (verdict, evidence, reason, resolved_by, resolved_at)
	VALUES ('discarded', jsonb_build_object('consumer', consumer, 'letters', ARRAY[event_id], 'applied_by_hand', true),
		reason, session_user, clock_timestamp());
END
$$;
COMMENT ON FUNCTION idem.mark_letter_applied(text, uuid, text) IS 'internal: use inbox_mark_applied';

-- inbox_mark_applied(consumer, event_id, reason) -> void
--
-- For an operator who applies the effect of a dead letter by hand, in the same transaction.  It settles the dead letter, which may
-- be open or discarded, and stores its id in the inbox, so that a rewind or a resend does not run the effect again.
--
-- Raises 22004, 22023, P0002, ID002 (the consumer has applied the event meanwhile).
CREATE OR REPLACE FUNCTION @extschema@.inbox_mark_applied(consumer text, event_id idem.id, reason text) RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.dead_letter LIMIT 0;
	SELECT idem.mark_letter_applied(consumer, idem.inbox_id(event_id::text), reason);
END;
COMMENT ON FUNCTION @extschema@.inbox_mark_applied(text, idem.id, text) IS 'settles a dead letter whose effect an operator has applied by hand';
