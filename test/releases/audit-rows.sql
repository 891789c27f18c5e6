-- An event in each state that idem-audit reports, for the consumer "c".  An event's key says which.

-- The days are fixed, so that the output is.  The inbox keeps its ids for ever, or each absent one would be unknown.
INSERT INTO idem.settings VALUES ('inbox_retention', '-1');
INSERT INTO idem.outbox (event_id, topic, partition_key, event_type, payload, created_at, slot, published_at, parked_at, kafka_partition, kafka_offset)
SELECT ('016f5e66-e800-7000-8000-00000000000' || n)::uuid, 't', key, CASE WHEN key IN ('applied', 'discarded') THEN 'settled' ELSE 'paid' END, '{}',
	day + n * interval '1 h', 22, CASE WHEN is_published THEN day END, CASE WHEN key = 'parked' THEN day END,
	CASE WHEN is_published THEN 3 END, CASE WHEN is_published THEN n END
FROM unnest('{applied,discarded,unpublished,parked,retrying,dead,held,missing,unknown}'::text[]) WITH ORDINALITY AS state (key, n),
	LATERAL (SELECT timestamptz '2020-01-01 00:00+00', key NOT IN ('unpublished', 'parked')) AS event (day, is_published);

SELECT inbox_apply('c', event_id) FROM idem.outbox WHERE partition_key = 'applied';
SELECT inbox_fail('c', 't', 3, kafka_offset, 'bad', event_id::text::bytea, max_attempts => 1)
FROM idem.outbox WHERE partition_key IN ('discarded', 'retrying', 'dead');
SELECT inbox_discard('c', event_id, reason => 'r') FROM idem.outbox WHERE partition_key = 'discarded';
SELECT inbox_requeue('c', event_id) FROM idem.outbox WHERE partition_key = 'retrying';
SELECT inbox_hold('c', 't', 3, kafka_offset, event_id::text::bytea, 'k', '') FROM idem.outbox WHERE partition_key = 'held';
INSERT INTO idem.inbox_forgotten (consumer, slot, first_id, last_id) SELECT 'c', 22, event_id, event_id FROM idem.outbox WHERE partition_key = 'unknown';
