--
-- What operators do with events
--
-- Each call writes a row into idem.resolution.  It is an error if there is no such event (P0002).  To
-- change more than 10,000 events, give their number as expected; else it is an error (22023).
--

-- idem.unsent_topics(topic, keep) -> text[]
--
-- Topics that have events but do not exist in Kafka.  topic: only this one, if it is one of them; NULL: all.
-- keep: locks each, so that the relay sends nothing to it until the transaction has ended.
CREATE OR REPLACE FUNCTION idem.unsent_topics(topic text, keep boolean) RETURNS text[]
	AS 'MODULE_PATHNAME', 'unsent_topics'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem.unsent_topics(text, boolean) IS 'topics that have events but do not exist in Kafka; for idem_discard';

-- Warns if events are released of which the oldest was written before the inbox's retention.
CREATE OR REPLACE FUNCTION idem.warn_if_old(oldest timestamptz) RETURNS void
	LANGUAGE plpgsql VOLATILE STRICT SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF clock_timestamp() - oldest > nullif(idem.setting('inbox_retention'), '-1')::interval THEN
		RAISE WARNING 'some of the released events are older than idem.inbox_retention'
			USING ERRCODE = 'ID006',
				DETAIL = 'A consumer may be unable to tell whether it has applied them, and then makes them dead letters.',
				HINT = 'See "An event that is too old" in docs/consumers.md.';
	END IF;
END
$$;
COMMENT ON FUNCTION idem.warn_if_old(timestamptz) IS 'internal: warns of events that consumers may refuse with ID006';

-- idem.change_events(verdict, ...) -> bigint, the number of events
--
-- Does the work of idem_requeue, idem_discard and idem_resend; verdict says which of them was called.
-- They run with the rights of a superuser.  The owner of the database could drop the extension, and
-- create tables of the same names, with triggers.  So the function locks the outbox, and checks that it
-- belongs to the extension.  While it is locked, the extension can't be dropped.  A dry run has the lock of a
-- SELECT, and no other.
CREATE OR REPLACE FUNCTION idem.change_events(
	verdict text, event_id uuid, topic text, key text, since timestamptz, until timestamptz,
	reason text, dry_run boolean, expected bigint)
	RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET jit = off
AS $$
DECLARE
	change	CONSTANT text := CASE verdict
			WHEN 'requeued' THEN 'UPDATE idem.outbox SET parked_at = NULL, attempts = 0'
			WHEN 'discarded' THEN 'DELETE FROM idem.outbox'
			WHEN 'resent' THEN 'UPDATE idem.outbox SET published_at = NULL, kafka_partition = NULL, kafka_offset = NULL'
		END;
	chosen	text;
	events	bigint;
	ids		jsonb;
	unsent	text[];
	oldest	timestamptz;
	lowest	bigint;
	highest	bigint;
BEGIN
	IF dry_run THEN
		LOCK TABLE idem.outbox IN ACCESS SHARE MODE;
	ELSE
		LOCK TABLE idem.outbox IN ROW EXCLUSIVE MODE;
	END IF;
	-- extension only
	IF NOT EXISTS (
		SELECT FROM pg_depend AS d JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND e.oid = d.refobjid
		WHERE d.classid = 'pg_class'::regclass AND d.objid = 'idem.outbox'::regclass AND d.deptype = 'e' AND e.extname = 'idem')
	THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	-- end of extension only
	IF num_nonnulls(event_id, topic, key, since, until) = 0 THEN
		RAISE EXCEPTION 'no argument says which events are meant'
			USING ERRCODE = 'null_value_not_allowed', HINT = 'Give event_id, topic or key, for example topic => ''orders''.';
	ELSIF verdict = 'resent' AND event_id IS NULL AND since IS NULL THEN
		RAISE EXCEPTION 'since or event_id must be given'
			USING ERRCODE = 'null_value_not_allowed', COLUMN = 'since', HINT = 'Give the time from which on events were published, for example since => now() - interval ''1 hour''. With dry_run => true, the function only counts them.';
	ELSIF verdict = 'discarded' AND reason IS NULL AND dry_run IS NOT TRUE THEN
		RAISE EXCEPTION 'reason must not be null'
			USING ERRCODE = 'null_value_not_allowed', COLUMN = 'reason', HINT = 'Say why the events are deleted, for example reason => ''test data''.';
	END IF;

	IF verdict = 'discarded' THEN
		unsent := idem.unsent_topics(topic, keep => dry_run IS NOT TRUE);
	END IF;
	chosen := ' WHERE ($1 IS NULL OR event_id = $1) AND ($2 IS NULL OR topic = $2) AND ($3 IS NULL OR partition_key = $3) AND '
		|| CASE
			WHEN verdict = 'resent' THEN 'published_at >= coalesce($4, ''-infinity'') AND published_at < coalesce($5, ''infinity'')'
			-- With IS NOT NULL, the planner could look for the id among all parked events.
			WHEN event_id IS NOT NULL THEN 'published_at IS NULL AND (num_nonnulls(parked_at) = 1 OR topic = ANY ($7))'
			-- no index has the events that wait, so this reads the whole table
			WHEN unsent <> '{}' THEN 'published_at IS NULL AND (parked_at IS NOT NULL OR topic = ANY ($7))'
			ELSE 'published_at IS NULL AND parked_at IS NOT NULL'
		END;

	EXECUTE 'SELECT count(*), min(seq), max(seq) FROM idem.outbox' || chosen
		INTO events, lowest, highest USING event_id, topic, key, since, until, false, unsent;
	IF dry_run THEN
		RETURN events;
	ELSIF events = 0 THEN
		RAISE EXCEPTION 'there is no such % event', CASE verdict WHEN 'resent' THEN 'published' ELSE 'parked' END
			USING ERRCODE = 'no_data_found',
				HINT = CASE verdict
					WHEN 'resent' THEN 'since and until refer to published_at, which is set anew when an event is sent again. Published events are kept for idem.event_retention.'
					WHEN 'discarded' THEN 'Events can be discarded when they are parked, or when Kafka does not have their topic. SELECT topic, cause FROM idem.stopped_topics lists these topics.'
					ELSE 'SELECT event_id, topic, partition_key, last_error FROM idem.outbox WHERE parked_at IS NOT NULL lists the parked events.'
				END;
	ELSIF events <> coalesce(expected, CASE WHEN num_nonnulls(event_id, topic, key) > 0 THEN least(events, 10000) ELSE 0 END) THEN
		RAISE EXCEPTION 'expected must be the number of events that would change, which is %', events
			USING ERRCODE = 'invalid_parameter_value', COLUMN = 'expected', HINT = format('If you want to change all of them, add expected => %s.', events);
	END IF;

	-- The count had to read every leaf: an event of any day may have been published, or resent, in that time.
	IF verdict = 'resent' AND event_id IS NULL THEN
		chosen := chosen || format(' AND seq BETWEEN %s AND %s', lowest, highest);
	END IF;
	EXECUTE 'WITH changed AS (' || change || chosen || ' RETURNING event_id, created_at)'
		|| ' SELECT count(*), CASE WHEN $6 THEN jsonb_agg(event_id) END, min(created_at) FILTER (WHERE NOT $6) FROM changed'
		INTO events, ids, oldest USING event_id, topic, key, since, until, verdict = 'discarded', unsent;
	-- An event of a missing topic may have committed since the count, and the caller has no copy of it.
	IF verdict = 'discarded' AND events <> expected THEN
		RAISE EXCEPTION 'expected must be the number of events that would change, which is %', events
			USING ERRCODE = 'invalid_parameter_value', COLUMN = 'expected', HINT = 'Their number has changed during this call. Nothing was discarded.';
	END IF;
	PERFORM idem.warn_if_old(oldest);
	PERFORM idem.durable();
	INSERT INTO idem.resolution (verdict, evidence, reason, resolved_by, resolved_at)
	VALUES (verdict, jsonb_strip_nulls(jsonb_build_object('events', events, 'event_id', event_id, 'topic', topic, 'key', key,
		'since', since, 'until', until, 'discarded', ids)), reason, session_user, clock_timestamp());
	RETURN events;
END
$$;
COMMENT ON FUNCTION idem.change_events(text, uuid, text, text, timestamptz, timestamptz, text, boolean, bigint)
	IS 'requeues, discards or sends events again; use idem_requeue, idem_discard or idem_resend';

-- idem_requeue(event_id, topic, key, reason, dry_run, expected) -> bigint, the number of events
--
-- Has the relay send parked events again.  Call it when the reason for the refusal is removed.  These
-- events are sent before later events of their key.  Give the arguments by name.
--
--	event_id, topic, key	which parked events; give at least one.  An event must fit all that are given
--	reason		why; kept in idem.resolution
--	dry_run		true: changes nothing, and returns how many events fit
--	expected	how many events fit; needed if there are more than 10,000
--
-- Raises 22004 (no events are named), 22023 (expected is another number, or missing), P0002 (no
-- parked event fits), 23514 (one of them can't be sent as it is: discard it).
CREATE OR REPLACE FUNCTION @extschema@.idem_requeue(
	event_id uuid DEFAULT NULL,
	topic text DEFAULT NULL,
	key idem.id DEFAULT NULL,
	reason text DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	RETURN idem.change_events('requeued', event_id, topic, key::text, NULL, NULL, reason, dry_run, expected);
COMMENT ON FUNCTION @extschema@.idem_requeue(uuid, text, idem.id, text, boolean, bigint) IS 'sends parked events again';

-- idem_discard(event_id, topic, key, reason, dry_run, expected) -> bigint, the number of events
--
-- Deletes events that are parked, and events whose topic does not exist in Kafka.  They are never
-- published.  Later events of their keys are sent.  idem.resolution keeps the ids of the deleted events.
-- The arguments are those of idem_requeue, but reason is needed.
--
-- Until this transaction has ended, the relay sends nothing to such a topic, even if somebody creates it
-- in Kafka.  So an event that was sent is never deleted.
--
-- Raises what idem_requeue raises, except 23514.  22004 also means that reason is missing.
--
-- In the plain SQL install, discarding the events of a missing topic raises 25001 above READ COMMITTED.
CREATE OR REPLACE FUNCTION @extschema@.idem_discard(
	event_id uuid DEFAULT NULL,
	topic text DEFAULT NULL,
	key idem.id DEFAULT NULL,
	reason text DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	RETURN idem.change_events('discarded', event_id, topic, key::text, NULL, NULL, reason, dry_run, expected);
COMMENT ON FUNCTION @extschema@.idem_discard(uuid, text, idem.id, text, boolean, bigint) IS 'deletes parked events, and events whose topic does not exist in Kafka; they are never published';

-- idem_resend(event_id, topic, key, since, until, reason, dry_run, expected) -> bigint, the number
--	of events
--
-- Has the relay send published events again, with the same event ids.  Use it if a topic in Kafka has lost
-- them.  For a consumer that calls inbox_apply, they are repeats.  New events of these topics are sent
-- after them.  Other topics do not wait.
--
--	event_id, topic, key	which published events, as for idem_requeue; if none is given: of all topics
--	since, until	only events that were published at or after since, and before until.  The last time
--				counts, if an event was sent again.  since is needed unless event_id is given
--	reason, dry_run	as for idem_requeue
--	expected	how many events fit; needed if there are more than 10,000, and if no event_id, topic or
--				key is given
--
-- Raises what idem_requeue raises.
CREATE OR REPLACE FUNCTION @extschema@.idem_resend(
	event_id uuid DEFAULT NULL,
	topic text DEFAULT NULL,
	key idem.id DEFAULT NULL,
	since timestamptz DEFAULT NULL,
	until timestamptz DEFAULT NULL,
	reason text DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	RETURN idem.change_events('resent', event_id, topic, key::text, since, until, reason, dry_run, expected);
COMMENT ON FUNCTION @extschema@.idem_resend(uuid, text, idem.id, timestamptz, timestamptz, text, boolean, bigint)
	IS 'sends published events again, with the same event ids';
