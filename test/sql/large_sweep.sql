--
-- CALL idem_sweep(): many event ids and once keys
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
\getenv source PG_ABS_SRCDIR
\set midnight :source '/sql/include/midnight.sql'
\i :midnight
\set days :source '/sql/include/days.sql'
\i :days
TRUNCATE idem.outbox, idem.inbox, idem.inbox_forgotten, idem.outbox_once, idem.idempotency;

-- ids made of a hash: one in 64 looks as if it had a time, which is nearly always to come.  They go by when they were applied
-- (31,000 of them put an expired and a recent one into each of the 64 leaves)
INSERT INTO idem.inbox (consumer, event_id, slot, applied_at)
SELECT 'hash', id, idem.inbox_slot(id), now() - n % 2 * interval '16 days' FROM generate_series(1, 31000) AS n, LATERAL (SELECT md5(n::text)::uuid) AS h(id);
INSERT INTO idem.inbox (consumer, event_id, slot, applied_at)
SELECT 'hash', pg_temp.id(days, 1), pg_temp.leaf(days), pg_temp.noon(days) FROM generate_series(17, 60) AS days;
CALL idem_sweep() \g /dev/null
SELECT days, count(*) FILTER (WHERE applied_at < now() - interval '360 h') AS expired, count(*) > 0 AS others
  FROM (VALUES (17), (30), (60)) AS t(days) JOIN idem.inbox ON slot = pg_temp.leaf(days) GROUP BY 1 ORDER BY 1;
SELECT count(*) AS leaves, count(*) FILTER (WHERE last_id = pg_temp.id(days, 1)) AS without_times_to_come
  FROM generate_series(17, 60) AS days JOIN idem.inbox_forgotten ON slot = pg_temp.leaf(days);
SELECT count(*) FILTER (WHERE inbox_apply('hash', md5(n::text)::uuid)) > 9000 AS new_again FROM generate_series(1, 20000, 2) AS n WHERE md5(n::text) !~ '^0';
TRUNCATE idem.inbox, idem.inbox_forgotten;

-- once keys, in many batches
INSERT INTO idem.outbox_once SELECT 'fact ' || n, gen_random_uuid(), sha256('one'), now() + CASE WHEN n % 10 = 0 THEN 1 ELSE -1 END * interval '1 h' FROM generate_series(1, 20000) AS n;
CALL idem_sweep();
SELECT count(*), bool_and(expires_at > now()) AS all_needed FROM idem.outbox_once;
TRUNCATE idem.outbox_once;
