--
-- What became of a request or an event, for operators and for a support desk
--
-- The kind of rights "support" can call these functions, so they return no content of a request, a response or a message.
--

-- idem_trace(principal_id) -> rows, oldest first
--
-- The requests and scheduled calls of a principal.  Each has a row for each of its events, or one row without an event.
-- An event belongs to a request if its aggregate_id, or else its key, is the request's resource_id.
--
-- It reads all events from the UTC day of the principal's first request until today, which is often the whole outbox.
-- It does not find what the sweep has removed.  Raises 22004, 22023.
CREATE OR REPLACE FUNCTION @extschema@.idem_trace(principal_id idem.id)
	RETURNS TABLE (idempotency_key text, operation text, created_at timestamptz, state text, response_status integer, resource_id uuid,
		event_id uuid, event_type text, topic text, published_at timestamptz, kafka_partition integer, kafka_offset bigint)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	SET enable_nestloop = off SET jit = off
BEGIN ATOMIC
	SELECT idem.require('principal_id', principal_id::text <> '', 'Give the principal, as the service passes it to idem.');
	WITH requests AS (
		SELECT r.idempotency_key, r.operation, r.created_at, r.state, r.response_status, r.resource_id
		FROM idem.idempotency AS r
		WHERE r.principal_id = ANY (idem.spellings(idem_trace.principal_id::text))
	), days AS (
		-- The transaction may write its event a little before the claim.
		SELECT idem.outbox_slots(min(r.created_at) - interval '1 min', clock_timestamp()) AS slot
		FROM requests AS r HAVING count(*) > 0
	), resources AS (
		-- The planner takes an array for small, so it keeps this list in a hash table however long it is.
		SELECT unnest(ARRAY(SELECT r.resource_id::text FROM requests AS r))
	), events AS (
		-- OFFSET 0 keeps this a scan of one partition for each day.
		SELECT e.* FROM days, LATERAL (
			SELECT CASE WHEN o.aggregate_id IN (TABLE resources) THEN o.aggregate_id ELSE o.partition_key END AS resource_id,
				o.seq, o.event_id, o.event_type, o.topic, o.published_at, o.kafka_partition, o.kafka_offset
			FROM idem.outbox AS o
			WHERE o.slot = days.slot AND (o.aggregate_id IN (TABLE resources) OR o.partition_key IN (TABLE resources))
			OFFSET 0) AS e
	)
	SELECT r.idempotency_key, r.operation, r.created_at, r.state, r.response_status, r.resource_id,
		e.event_id, e.event_type, e.topic, e.published_at, e.kafka_partition, e.kafka_offset
	FROM requests AS r
	LEFT JOIN events AS e ON e.resource_id = r.resource_id::text
	ORDER BY r.created_at, r.idempotency_key, e.seq;
END;
COMMENT ON FUNCTION @extschema@.idem_trace(idem.id) IS 'the requests of a principal, each with its events and where Kafka has them';

-- idem_find_events(key) -> rows, oldest first
--
-- The events of any topic whose key or aggregate_id is this one, such as an order number.  They need not belong to a
-- request.  A UUID is found in upper and in lower case.
--
-- An index would slow every event down, so this reads the whole outbox once.  It is for people, and works on a standby.
-- It does not find what the sweep has removed.  Raises 22004, 22023.
CREATE OR REPLACE FUNCTION @extschema@.idem_find_events(key idem.id)
	RETURNS TABLE (event_id uuid, event_type text, topic text, partition_key text, aggregate_id text,
		created_at timestamptz, published_at timestamptz, kafka_partition integer, kafka_offset bigint)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE ROWS 10 SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
BEGIN ATOMIC
	SELECT idem.require('key', key::text <> '', 'Give the key or the aggregate_id of an event.');
	-- The subqueries run once, and not for each event.
	SELECT o.event_id, o.event_type, o.topic, o.partition_key, o.aggregate_id,
		o.created_at, o.published_at, o.kafka_partition, o.kafka_offset
	FROM idem.outbox AS o
	WHERE o.partition_key = ANY ((SELECT idem.spellings(key::text))::text[])
		OR o.aggregate_id = ANY ((SELECT idem.spellings(key::text))::text[])
	ORDER BY o.created_at, o.seq;
END;
COMMENT ON FUNCTION @extschema@.idem_find_events(idem.id)
	IS 'the events of a key or an aggregate_id, and where Kafka has them; reads the whole outbox';

-- idem_trace_event(event_id) -> rows
--
-- What this database knows of an event.  If the outbox has it, the first row has no consumer, and its state is:
--
--	waiting, parked, published
--
-- Each consumer that has met the event has a row, with the first of these states that applies:
--
--	dead, held, requeued	it is an open dead letter.  As for idem-audit, that counts even if the inbox has the id, since
--							an effect that committed too early may be incomplete
--	applied					its effect has committed
--	discarded				it was a dead letter
--	retrying				an attempt has failed, and "since" is the time of the next one
--	forgotten				the inbox has deleted ids of that age, and no longer knows.  Only a version 7 UUID tells its age
--
-- cause is Kafka's error for an event of the outbox, and as in idem.open_letters for an open dead letter.
--
--	event_id	the id as the message has it, which need not be a UUID
--
-- Raises 22004, 22023.
CREATE OR REPLACE FUNCTION @extschema@.idem_trace_event(event_id idem.id)
	RETURNS TABLE (consumer text, state text, since timestamptz, cause text, topic text, kafka_partition integer, kafka_offset bigint)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE ROWS 5 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET jit = off
BEGIN ATOMIC
	SELECT idem.require('event_id', event_id::text <> '', 'Give the id of the event, as idem_trace lists it.');
	WITH RECURSIVE event AS (
		SELECT id, idem.inbox_slot(id) AS slot FROM idem.inbox_id(idem_trace_event.event_id::text) AS id
	), consumers (name) AS (
		-- The indexes begin with the consumer, so this steps from one name to the next.
		SELECT '' COLLATE "C"
		UNION ALL
		SELECT least(
			(SELECT min(i.consumer) FROM idem.inbox AS i WHERE i.consumer > c.name AND i.slot = (SELECT slot FROM event)),
			(SELECT min(l.consumer) FROM idem.dead_letter AS l WHERE l.consumer > c.name),
			(SELECT min(a.consumer) FROM idem.inbox_attempt AS a WHERE a.consumer > c.name),
			(SELECT min(f.consumer) FROM idem.inbox_forgotten AS f WHERE f.consumer > c.name))
		FROM consumers AS c WHERE c.name IS NOT NULL
	)
	SELECT NULL, CASE WHEN o.published_at IS NOT NULL THEN 'published' WHEN o.parked_at IS NOT NULL THEN 'parked' ELSE 'waiting' END,
		coalesce(o.published_at, o.parked_at, o.created_at), CASE WHEN o.published_at IS NULL THEN o.last_error END,
		o.topic, o.kafka_partition, o.kafka_offset
	FROM idem.outbox AS o WHERE o.event_id = (SELECT id FROM event)
	UNION ALL
	SELECT c.name, known.state, known.since, known.cause, known.topic, known.kafka_partition, known.kafka_offset
	FROM consumers AS c, event, LATERAL (
		SELECT 2, 'applied', i.applied_at, NULL::text, NULL::text, NULL::integer, NULL::bigint
		FROM idem.inbox AS i WHERE i.consumer = c.name AND i.event_id = event.id AND i.slot = event.slot
		UNION ALL
		SELECT CASE WHEN l.settled_at IS NULL THEN 1 ELSE 3 END,
			CASE WHEN l.held AND l.state = 'dead' THEN 'held' ELSE l.state END, coalesce(l.settled_at, l.created_at),
			CASE WHEN l.settled_at IS NULL THEN idem.letter_cause(l.error, l.held) END, l.topic, l.kafka_partition, l.kafka_offset
		FROM idem.dead_letter AS l WHERE l.consumer = c.name AND l.event_id = event.id
		UNION ALL
		SELECT 4, 'retrying', a.retry_at, NULL, NULL, NULL, NULL
		FROM idem.inbox_attempt AS a WHERE a.consumer = c.name AND a.event_id = event.id AND a.attempts > 0
		UNION ALL
		SELECT 5, 'forgotten', NULL, NULL, NULL, NULL, NULL
		FROM idem.inbox_forgotten AS f WHERE f.consumer = c.name AND f.slot = event.slot AND event.id BETWEEN f.first_id AND f.last_id
		ORDER BY 1 LIMIT 1) AS known (rank, state, since, cause, topic, kafka_partition, kafka_offset)
	ORDER BY 1 NULLS FIRST;
END;
COMMENT ON FUNCTION @extschema@.idem_trace_event(idem.id) IS 'where an event is in the outbox, and what each consumer did with it';

-- idem_pending_events() -> rows: topic, events, oldest
--
-- Counts the events that wait to be published, without parked ones.  It reads the outbox's partitions of the days since the
-- oldest of them was written, or all if the lag is unknown.  So it is for people, and idem.metrics is for monitoring.
CREATE OR REPLACE FUNCTION @extschema@.idem_pending_events()
	RETURNS TABLE (topic text, events bigint, oldest timestamptz)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE ROWS 10 SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
BEGIN ATOMIC
	SELECT e.topic, count(*), min(e.created_at)
	FROM idem.outbox_waiting() AS w,
		idem.outbox_slots(coalesce(w.oldest - interval '1 min', '-infinity'), w.seen_at + interval '1 min') AS day (slot),
		LATERAL (
			SELECT o.topic, o.created_at FROM idem.outbox AS o
			WHERE o.slot = day.slot AND o.published_at IS NULL AND o.parked_at IS NULL
			OFFSET 0) AS e
	WHERE w.waiting IS DISTINCT FROM 0
	GROUP BY e.topic
	ORDER BY min(e.created_at);
END;
COMMENT ON FUNCTION @extschema@.idem_pending_events() IS 'the events that wait to be published, counted by topic';
