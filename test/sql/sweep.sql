--
-- CALL idem_sweep(): events, event ids and once keys; records have record_sweep
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
\getenv source PG_ABS_SRCDIR
\set midnight :source '/sql/include/midnight.sql'
\i :midnight
\set refused :source '/sql/include/refused.sql'
\i :refused
\set days :source '/sql/include/days.sql'
\i :days
TRUNCATE idem.outbox, idem.inbox, idem.outbox_once, idem.idempotency;

-- Events that were written so many days ago, and published or parked so many days ago.
CREATE FUNCTION pg_temp.events(name text, written integer, published integer, parked integer DEFAULT NULL) RETURNS void LANGUAGE SQL AS $$
	INSERT INTO idem.outbox (topic, slot, created_at, published_at, parked_at) VALUES (name, pg_temp.leaf(written), pg_temp.noon(written), pg_temp.noon(published), pg_temp.noon(parked));
$$;

--
-- 1. Events: a leaf goes when all of its events were published long enough ago; a day later, its old ones alone
--
SELECT pg_temp.events('all-old', 5, 5), pg_temp.events('all-old', 5, 4), pg_temp.events('all-old', 63, 60), pg_temp.events('published-late', 4, 4), pg_temp.events('published-late', 4, 2), pg_temp.events('published-later', 6, 6), pg_temp.events('published-later', 6, 2),
	   pg_temp.events('not-published', 7, 7), pg_temp.events('not-published', 7, NULL), pg_temp.events('parked', 8, 8), pg_temp.events('parked', 8, NULL, 8),
	   pg_temp.events('retention-not-over', 3, 3), pg_temp.events('yesterday', 1, 60), pg_temp.events('today', 0, 60) \g /dev/null
CALL idem_sweep();
SELECT topic, count(*) FROM idem.outbox GROUP BY 1 ORDER BY 1;
SELECT topic, published_at IS NULL AS unpublished FROM idem.outbox WHERE topic IN ('not-published', 'parked') ORDER BY 1;
-- by the setting
SET idem.event_retention = '1 d';
CALL idem_sweep();
SET idem.event_retention = '60 d';
CALL idem_sweep();
RESET idem.event_retention;
-- the parked one is given up, the other is published at last
DELETE FROM idem.outbox WHERE parked_at IS NOT NULL;
UPDATE idem.outbox SET published_at = now() WHERE published_at IS NULL;
CALL idem_sweep();
SELECT topic, count(*) FROM idem.outbox GROUP BY 1 ORDER BY 1;
TRUNCATE idem.outbox;

--
-- 2. Ids of applied events: too old to know, but only for who may have applied them
--
INSERT INTO idem.inbox (consumer, event_id, slot, applied_at)
SELECT consumer, pg_temp.id(days, n), pg_temp.leaf(days), pg_temp.noon(applied)
  FROM (VALUES ('wallet', 17, 10, 17), ('wallet', 17, 20, 17), ('wallet', 17, 30, 17), ('mail', 17, 15, 16), ('wallet', 18, 1, 17), ('wallet', 18, 2, 3), ('wallet', 1, 1, 60), ('wallet', -10, 1, 60)) AS t(consumer, days, n, applied);
INSERT INTO idem.inbox (consumer, event_id, slot, applied_at)
SELECT 'wallet', idem_event_id('611a84fb-79f6-4f5d-b435-9aa34e877022', 'order-' || days), 64, now() - days * interval '24 h' FROM generate_series(12, 19) AS days;
CALL idem_sweep();
SELECT consumer, slot = pg_temp.leaf(17) AS leaf, first_id = pg_temp.id(17, CASE consumer WHEN 'mail' THEN 15 ELSE 10 END) AS first, last_id = pg_temp.id(17, CASE consumer WHEN 'mail' THEN 15 ELSE 30 END) AS last FROM idem.inbox_forgotten WHERE slot <> pg_temp.leaf(18) ORDER BY consumer;
\pset format unaligned
\pset tuples_only on
SELECT what || ': ' || regexp_replace(pg_temp.refused(format('SELECT inbox_apply(%L, %L)', consumer, id)), '[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}', 'ID')
  FROM (VALUES
	(1, 'applied and forgotten', 'wallet', pg_temp.id(17, 10)),
	(2, 'maybe applied', 'wallet', pg_temp.id(17, 15)),
	(3, 'the last one', 'wallet', pg_temp.id(17, 30)),
	(4, 'the only one', 'mail', pg_temp.id(17, 15)),
	(5, 'later than all that were forgotten', 'wallet', pg_temp.id(17, 31)),
	(6, 'earlier than all that were forgotten', 'wallet', pg_temp.id(17, 9)),
	(7, 'earlier, of another consumer', 'mail', pg_temp.id(17, 10)),
	(8, 'of a newer consumer', 'audit', pg_temp.id(17, 10)),
	(9, 'of a day that is not forgotten', 'wallet', pg_temp.id(18, 3))) AS t(n, what, consumer, id)
 ORDER BY n;
SELECT regexp_replace(pg_temp.refused(format('SELECT inbox_apply_many(''wallet'', ARRAY[''new'', %L])', pg_temp.id(17, 20))), '[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}', 'ID');
\pset tuples_only off
\pset format aligned
-- nothing was written by what was refused; a repeat is a repeat as long as it is known
SELECT inbox_apply('wallet', 'new') AS new, inbox_apply('wallet', pg_temp.id(18, 2)) AS repeat, inbox_apply('wallet', 'order-14') AS repeat_of_a_name, inbox_apply('wallet', 'order-16') AS forgotten_name;
-- by the setting; the next leaf is noted beside the first
UPDATE idem.inbox SET applied_at = applied_at - interval '360 h' WHERE slot = pg_temp.leaf(18);
CALL idem_sweep();
SELECT consumer, count(*) FROM idem.inbox_forgotten GROUP BY 1 ORDER BY 1;
SET idem.inbox_retention = '13 d';
CALL idem_sweep();
RESET idem.inbox_retention;
-- a leaf that is forgotten a second time
INSERT INTO idem.inbox (consumer, event_id, slot, applied_at) VALUES ('wallet', pg_temp.id(17, 5), pg_temp.leaf(17), pg_temp.noon(16)), ('wallet', pg_temp.id(17, 25), pg_temp.leaf(17), pg_temp.noon(16));
UPDATE idem.inbox SET applied_at = pg_temp.noon(16) WHERE slot = pg_temp.leaf(17);
CALL idem_sweep();
SELECT first_id = pg_temp.id(17, 5) AS first, last_id = pg_temp.id(17, 31) AS last FROM idem.inbox_forgotten WHERE consumer = 'wallet' AND slot = pg_temp.leaf(17);
TRUNCATE idem.inbox, idem.inbox_forgotten;
-- by default, ids outlast the 14 days for which Kafka's defaults keep a record
INSERT INTO idem.inbox (consumer, event_id, slot, applied_at)
SELECT 'rewound', id, idem.inbox_slot(id), now() - interval '359 h' FROM unnest(ARRAY[pg_temp.id(16, 1), gen_random_uuid()]) AS id;
CALL idem_sweep() \g /dev/null
SELECT slot = 64 AS timeless, inbox_apply(consumer, event_id) AS new FROM idem.inbox ORDER BY 1;
TRUNCATE idem.inbox;

--
-- 3. Once keys
--
-- a part has 32 pages, and the last one may have a single row
DO $$
DECLARE
	place tid := '(0,0)';
BEGIN
	WHILE place < '(32,0)' LOOP
		INSERT INTO idem.outbox_once VALUES (place::text, gen_random_uuid(), sha256('one'), now() - interval '1 h')
		RETURNING ctid INTO place;
	END LOOP;
END $$;
CALL idem_sweep() \g /dev/null
SELECT count(*) FROM idem.outbox_once;

--
-- 4. Where it can't commit, it refuses before it begins
--
SELECT pg_temp.refused('CALL idem_sweep()') \g (format=unaligned tuples_only=on)
BEGIN;
CALL idem_sweep();
ROLLBACK;
-- the settings of the sweep are not left behind
SET default_transaction_isolation = 'repeatable read';
CALL idem_sweep();
SELECT current_setting('search_path') AS path, current_setting('synchronous_commit') AS synchronous_commit, current_setting('transaction_isolation') AS isolation;
RESET default_transaction_isolation;
-- a procedure gives it variables for the results
CREATE PROCEDURE pg_temp.nightly(INOUT records bigint, INOUT others bigint) LANGUAGE plpgsql AS $$ BEGIN CALL idem_sweep(records, others, others, others, others, others); END $$;
CALL pg_temp.nightly(NULL, NULL);

--
-- 5. Which leaves: those whose whole day is past the retention, and never yesterday's or today's
--
-- short retentions and publications cause warnings
SET client_min_messages = error;
CREATE FUNCTION pg_temp.applied(consumer text, id uuid) RETURNS void LANGUAGE SQL AS $$
	INSERT INTO idem.inbox VALUES (consumer, id, idem.inbox_slot(id), pg_temp.noon(70));
$$;
CREATE TEMP VIEW days_with AS
	SELECT range_agg(day) FILTER (WHERE leaf IN (SELECT slot FROM idem.outbox)) AS events,
		   range_agg(day) FILTER (WHERE leaf IN (SELECT slot FROM idem.inbox)) AS ids,
		   range_agg(day) FILTER (WHERE leaf IN (SELECT slot FROM idem.inbox_forgotten)) AS forgotten_ids,
		   64 IN (SELECT slot FROM idem.inbox) AS timeless_id
	  FROM generate_series(0, 63) AS days, pg_temp.leaf(days) AS leaf, int4range(days, days + 1) AS day;
SELECT pg_temp.events('daily', days, 70), pg_temp.applied('daily', pg_temp.id(days, 1))
  FROM generate_series(0, 63) AS days \g /dev/null
SELECT pg_temp.applied('daily', gen_random_uuid()) \g /dev/null
SET idem.event_retention = -1;
SET idem.inbox_retention = -1;
CALL idem_sweep() \g /dev/null
TABLE days_with;
SET idem.event_retention = '60 d';
SET idem.inbox_retention = '60 d';
CALL idem_sweep() \g /dev/null
TABLE days_with;
RESET idem.event_retention;
RESET idem.inbox_retention;
CALL idem_sweep() \g /dev/null
TABLE days_with;
SET idem.event_retention = '1 min';
SET idem.inbox_retention = '1 h';
CALL idem_sweep() \g /dev/null
TABLE days_with;
RESET idem.event_retention;
RESET idem.inbox_retention;
DELETE FROM idem.outbox;
DELETE FROM idem.inbox;
DELETE FROM idem.inbox_forgotten;

--
-- 6. What keeps a leaf from being truncated
--
-- an event that has to stay, also before an expired one; on the leaf's first day, that one stays too
SELECT pg_temp.events('unpublished', days, NULL), pg_temp.events('expired-' || days, days, days)
  FROM generate_series(4, 5) AS days \g /dev/null
CALL idem_sweep() \g /dev/null
SELECT topic FROM idem.outbox ORDER BY 1;
DELETE FROM idem.outbox;
CREATE PROCEDURE pg_temp.sweep_one_event(INOUT removed bigint DEFAULT NULL, INOUT truncated boolean DEFAULT NULL)
LANGUAGE plpgsql AS $$
DECLARE
	leaf	CONSTANT regclass := 'idem.outbox_' || to_char(pg_temp.leaf(4), 'FM00');
	file	CONSTANT oid := pg_relation_filenode(leaf);
	other	bigint;
BEGIN
	PERFORM pg_temp.events('expired', 4, 4);
	CALL idem_sweep(other, other, removed, other, other, other);
	truncated := pg_relation_filenode(leaf) <> file;
END $$;
-- a foreign key
CREATE TABLE invoice (seq bigint, slot smallint, FOREIGN KEY (seq, slot) REFERENCES idem.outbox);
CALL pg_temp.sweep_one_event();
DROP TABLE invoice;
-- a publication, under the name of the leaf or of the outbox
CREATE PUBLICATION events FOR TABLE idem.outbox;
CALL pg_temp.sweep_one_event();
ALTER PUBLICATION events SET (publish_via_partition_root);
CALL pg_temp.sweep_one_event();
-- but not one without TRUNCATE, nor a publication or a foreign key of another table
ALTER PUBLICATION events SET (publish = 'insert, update, delete');
CREATE TABLE invoice (id integer PRIMARY KEY, corrects integer REFERENCES invoice);
CREATE PUBLICATION invoices FOR TABLE invoice;
CALL pg_temp.sweep_one_event();
DROP PUBLICATION events, invoices;
DROP TABLE invoice;
SET client_min_messages = warning;

--
-- 7. A forgotten range only grows, and only by ids of its own consumer and leaf
--
INSERT INTO idem.inbox_forgotten
SELECT consumer, pg_temp.leaf(days), pg_temp.id(days, 2), pg_temp.id(days, 8)
  FROM (VALUES ('below', 20), ('inside', 20), ('inside', 21), ('above', 20), ('idle', 20)) AS t(consumer, days);
SELECT pg_temp.applied(consumer, pg_temp.id(20, n))
  FROM (VALUES ('below', 1), ('inside', 5), ('above', 9)) AS t(consumer, n) \g /dev/null
-- an id that is not of version 7 is in no range, even if it begins like an old one
SELECT pg_temp.applied('inside', '00000000-0000-4000-8000-000000000000') \g /dev/null
CALL idem_sweep();
SELECT consumer, days, ARRAY(SELECT n FROM generate_series(1, 9) AS n WHERE pg_temp.id(days, n) IN (first_id, last_id))
  FROM idem.inbox_forgotten LEFT JOIN generate_series(20, 21) AS days ON slot = pg_temp.leaf(days) ORDER BY 1, 2;
SELECT left(pg_temp.refused($$SELECT inbox_apply('inside', pg_temp.id(20, 8))$$), 5) AS redelivered;
DELETE FROM idem.inbox_forgotten;

--
-- 8. Letters and attempt counters last for idem.inbox_retention, 360 hours.  An open letter stays, with its own id
--
DELETE FROM idem.dead_letter;
DELETE FROM idem.inbox_attempt;
INSERT INTO idem.dead_letter (consumer, event_id, state, created_at, settled_at,
	topic, kafka_partition, kafka_offset, error, attempts, masked, maybe_applied)
SELECT concat_ws(' ', state, hours), pg_temp.id(20, 1), state, pg_temp.noon(20), now() - hours * interval '1 h',
	   't', 0, 1, 'bug', 1, false, false
  FROM (VALUES ('dead', NULL), ('requeued', NULL),
			   ('applied', 359), ('applied', 361), ('discarded', 359), ('discarded', 361)) AS t(state, hours);
SELECT pg_temp.applied(consumer, pg_temp.id(20, n)) FROM idem.dead_letter, generate_series(1, 2) AS n \g /dev/null
INSERT INTO idem.inbox_attempt (consumer, event_id, attempts, retry_at)
SELECT 'due ' || hours, pg_temp.id(20, 1), 1, now() - hours * interval '1 h' FROM unnest(ARRAY[359, 361]) AS hours;
CALL idem_sweep();
SELECT consumer FROM idem.dead_letter UNION ALL SELECT consumer FROM idem.inbox_attempt ORDER BY 1;
SELECT consumer, event_id = pg_temp.id(20, 1) AS of_the_letter FROM idem.inbox ORDER BY 1, 2;
-- so a requeued letter whose event was applied is not applied again
BEGIN;
SELECT count(*) AS taken FROM inbox_take('requeued');
SELECT inbox_apply('requeued', pg_temp.id(20, 1)) AS new;
COMMIT;
DELETE FROM idem.dead_letter;
DELETE FROM idem.inbox_attempt;
DELETE FROM idem.inbox;
DELETE FROM idem.inbox_forgotten;
