--
-- idem_trace, idem_trace_event, idem_find_events, idem_pending_events, idem.open_letters,
-- and the kind of rights that reads only these
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
\getenv source PG_ABS_SRCDIR
\set refused :source '/sql/include/refused.sql'
\i :refused
\pset format unaligned
\pset tuples_only on
\set clear 'TRUNCATE idem.idempotency, idem.outbox, idem.inbox, idem.inbox_forgotten, idem.inbox_attempt, idem.dead_letter, idem.resolution'
:clear;
CREATE ROLE regress_idem_support;
SELECT idem.grant_rights('support', 'regress_idem_support');

-- An event of a request, which was written some time ago.
CREATE FUNCTION pg_temp.event(key text, type text, ago interval, by_key boolean DEFAULT false) RETURNS void LANGUAGE SQL AS $$
	INSERT INTO idem.outbox (topic, event_type, partition_key, aggregate_id, payload, created_at, slot)
	SELECT 'shop', type, CASE WHEN by_key THEN resource_id::text ELSE 'customer' END, CASE WHEN by_key THEN 'account' ELSE resource_id::text END,
		'"secret"', now() - ago, floor(extract(epoch FROM now() - ago) / 86400) % 64
	FROM idem.idempotency WHERE idempotency_key = key
$$;

--
-- A customer's requests
--
SELECT count(idem_complete(42, key, attempt, 201, '"secret"'::jsonb))
FROM unnest('{old,paid,silent}'::text[]) AS key, idem_try_insert(42, key, sha256('x'), 'pay');
SELECT outcome FROM idem_try_insert(42, 'running', sha256('x'), 'pay', context => '{"token": "secret"}');
SELECT outcome FROM idem_try_insert(43, 'other', sha256('x'), 'pay');
UPDATE idem.idempotency SET created_at = now() - interval '240 h', completed_at = now() - interval '192 h' WHERE idempotency_key = 'old';
SELECT pg_temp.event('old', 'begun', '240 h'), pg_temp.event('old', 'settled', '192 h', by_key => true),
	pg_temp.event('old', 'on a day of no request', '96 h'), pg_temp.event('paid', 'paid', '0'), pg_temp.event('other', 'not theirs', '0');
UPDATE idem.outbox SET published_at = now(), kafka_partition = 3, kafka_offset = 77 WHERE event_type = 'paid';

SET ROLE regress_idem_support;
SELECT idempotency_key, operation, state, response_status, event_type, topic, published_at IS NOT NULL, kafka_partition, kafka_offset FROM idem_trace(42);
SELECT count(*) FROM idem_trace('42') AS t WHERE t::text LIKE '%secret%';
SELECT count(*) FROM idem_trace('nobody');
SELECT pg_temp.refused('SELECT ' || s) FROM unnest(ARRAY['idem_trace(NULL)', $$idem_trace('')$$, 'idem_trace_event(NULL)']) AS s;
SELECT event_id AS paid FROM idem_trace(42) WHERE event_type = 'paid' \gset
RESET ROLE;

-- A UUID is found in either case, and a request that has been open for years reads each partition once.
SELECT outcome FROM idem_try_insert('AAAAAAAA-0000-4000-8000-000000000000', 'ancient', sha256('x'));
UPDATE idem.idempotency SET created_at = '2001-01-01' WHERE idempotency_key = 'ancient';
SELECT pg_temp.event('ancient', 'once', '960 h');
SELECT idempotency_key, event_type FROM idem_trace('aaaaaaaa-0000-4000-8000-000000000000'::uuid);

-- A payment was completed two days ago, and its webhook came today.
SELECT count(idem_complete(43, 'other', attempt, 202, '')) FROM idem.idempotency WHERE idempotency_key = 'other';
UPDATE idem.idempotency SET created_at = now() - interval '48 h', completed_at = now() - interval '48 h'
WHERE idempotency_key = 'other';
SELECT idempotency_key, event_type FROM idem_trace(43);

--
-- The events of a key or an aggregate_id, which belong to no request
--
BEGIN;
INSERT INTO idem.outbox (topic, event_type, partition_key, aggregate_id, payload, headers, created_at, slot)
SELECT topic, type, key, aggregate, '"secret"', '[["token", "secret"]]', now() - days * interval '24 h',
	(idem.outbox_slot() + 64 - days) % 64
FROM (VALUES
	('shop', 'by both', '8812', '8812', 0),
	('shop', 'by key', '8812', NULL, 40),
	('mail', 'by aggregate', 'asha', '8812', 2),
	('shop', 'without a key', NULL, '8812', 1),
	('shop', 'another order', '88120', NULL, 0),
	('shop', 'in upper case', 'BBBBBBBB-0000-4000-8000-000000000000', NULL, 0)) AS e (topic, type, key, aggregate, days);
UPDATE idem.outbox SET published_at = now(), kafka_partition = 1, kafka_offset = 5 WHERE event_type = 'by key';
SET ROLE regress_idem_support;
SELECT event_type, topic, partition_key, aggregate_id, published_at IS NOT NULL, kafka_partition, kafka_offset
FROM idem_find_events(8812);
SELECT count(*), count(*) FILTER (WHERE e::text LIKE '%secret%') FROM idem_find_events(key => '8812') AS e;
SELECT event_type FROM idem_find_events('bbbbbbbb-0000-4000-8000-000000000000'::uuid);
SELECT count(*) FROM idem_find_events('88%');
SELECT pg_temp.refused(format('SELECT idem_find_events(%L)', key)) FROM unnest(ARRAY[NULL, '']) AS key;
RESET ROLE;

-- It reads each of the 64 partitions once, and a principal without requests reads none.
\set scans 'sum(pg_stat_get_xact_numscans(relid))'
\set partitions 'pg_partition_tree(''idem.outbox'')'
SELECT :scans AS before FROM :partitions \gset
SELECT count(*) FROM idem_find_events('bbbbbbbb-0000-4000-8000-000000000000');
SELECT count(*) FROM idem_trace('nobody');
SELECT :scans - :before FROM :partitions;
ROLLBACK;

--
-- An event
--
SELECT inbox_apply('applied', :'paid'), inbox_apply('busy elsewhere', 'another id');
SELECT count(*) FROM unnest('{dead,requeued,discarded,committed early,resent}'::text[]) AS consumer,
	inbox_fail(consumer, 'shop', 3, 77, 'KeyError: secret', :'paid', 'k', max_attempts => 1);
SELECT inbox_requeue('requeued'), inbox_discard('discarded', reason => 'no'), inbox_apply('committed early', :'paid'),
	inbox_apply('resent', :'paid'), inbox_discard('resent', reason => 'no');
SELECT dead FROM inbox_fail('held', 'shop', 3, 76, 'KeyError: secret', 'ahead', 'k', max_attempts => 1);
SELECT inbox_hold('held', 'shop', 3, 77, :'paid', 'k', '');
SELECT dead FROM inbox_fail('retrying', 'shop', 3, 77, 'KeyError: secret', :'paid');
INSERT INTO idem.inbox_forgotten VALUES ('forgetful', idem.inbox_slot(:'paid'), :'paid', :'paid');
UPDATE idem.outbox SET parked_at = now(), last_error = 'too large' WHERE event_type = 'begun' RETURNING event_id AS parked \gset
SELECT event_id AS waiting FROM idem.outbox WHERE event_type = 'settled' \gset

SET ROLE regress_idem_support;
\set columns 'SELECT consumer, state, since IS NOT NULL, cause, topic, kafka_partition, kafka_offset FROM'
:columns idem_trace_event(:'paid'::uuid);
:columns idem_trace_event(:'parked');
:columns idem_trace_event(:'waiting');
:columns idem_trace_event('another id');
SELECT count(*) FROM idem_trace_event('no such id');

--
-- Pending events: those of all days, but neither parked nor published ones
--
RESET ROLE;
INSERT INTO idem.outbox (topic) VALUES ('mail');
SET ROLE regress_idem_support;
SELECT topic, events, oldest < now() - interval '900 h' FROM idem_pending_events();
RESET ROLE;
UPDATE idem.outbox SET published_at = now() WHERE parked_at IS NULL;
SELECT count(*) FROM idem_pending_events();
:clear;

--
-- Open dead letters as text
--
SELECT count(*) FROM (VALUES
	(1, 'KeyError: ''sku''', 'order-1'::bytea, convert_to('{"name": "Zoë"}', 'UTF8'), '{ce_id,1,ce_type,first,ce_type,placed}'::bytea[]),
	(2, 'KeyError: ''size''', '\xff01', '\x00000000ff6162', ARRAY['ce_type', '\xfe']::bytea[]),
	(3, '23503: key (card)=(4111) is not present', NULL, NULL, '{other,ce_type,ce_type,NULL}'),
	(4, 'card 4111 was declined: no funds', '', 'a\\b', NULL),
	(5, '4111111111111111: declined', NULL, NULL, NULL),
	(6, 'KeyError: 4111', NULL, '{"pin": 1}', NULL),
	(7, 'KeyError: settled', NULL, NULL, NULL)) AS m (n, error, key, value, headers),
	inbox_fail('wallet', 't', 0, n, error, ('id ' || n)::bytea, key, value, headers, 1, CASE n WHEN 6 THEN '{pin}'::text[] END);
SELECT inbox_hold('wallet', 't', 0, 8, 'id 8', 'order-1', 'later'), inbox_discard('wallet', 'id 7', reason => 'no');
SELECT kafka_offset, state, held, cause, event_type, replace(key, chr(1), '^A'), value FROM idem.open_letters ORDER BY 1;

-- The manual's way to requeue by cause.
SELECT count(inbox_requeue(consumer, event_id)) FROM idem.open_letters WHERE consumer = 'wallet' AND state = 'dead' AND cause = 'KeyError';

-- One consumer's letters don't hide another's from the metrics.
INSERT INTO idem.dead_letter (consumer, event_id, state, topic, kafka_partition, kafka_offset, error, attempts, masked, maybe_applied)
SELECT 'old-wallet', gen_random_uuid(), 'dead', 't', 0, n, 'Gone: x', 1, false, false FROM generate_series(1, 12000) AS n;

SET ROLE regress_idem_support;
SELECT name, labels ->> 'consumer', value FROM idem.metrics WHERE name LIKE '%letters' ORDER BY 1, 2;
SELECT consumer, cause, state, count(*) FROM idem.open_letters GROUP BY 1, 2, 3 ORDER BY consumer, cause COLLATE "C";
SELECT event_type, key FROM idem.open_letters WHERE consumer = 'wallet' AND kafka_offset = 1;
SELECT count(*) FROM idem.relay_status, idem_health('1 h');
SELECT count(*) FROM idem.stopped_topics, idem.paused;

--
-- What support can't do
--
SELECT s, left(pg_temp.refused(s), 5) FROM unnest(ARRAY[
	'SELECT value FROM idem.open_letters', 'SELECT cause FROM idem.open_letters WHERE error LIKE ''%4111%''',
	'SELECT l FROM idem.open_letters AS l', 'DELETE FROM idem.open_letters', 'UPDATE idem.open_letters SET state = ''requeued''']) AS s;
RESET ROLE;
SELECT string_agg(relname, ' ' ORDER BY relname) FROM pg_class
WHERE relnamespace = 'idem'::regnamespace AND relkind IN ('r', 'p', 'v') AND has_any_column_privilege('regress_idem_support', oid, 'SELECT');
SELECT count(*) FROM pg_class
WHERE relnamespace = 'idem'::regnamespace AND relkind IN ('r', 'p', 'v') AND has_table_privilege('regress_idem_support', oid, 'INSERT, UPDATE, DELETE, TRUNCATE');
SELECT string_agg(DISTINCT proname, ' ' ORDER BY proname) FROM pg_proc
WHERE oid IN (SELECT idem.routines()) AND pronamespace <> 'idem'::regnamespace AND has_function_privilege('regress_idem_support', oid, 'EXECUTE');
SELECT count(*) FROM idem.extra_rights();

DROP OWNED BY regress_idem_support;
DROP ROLE regress_idem_support;
:clear;
