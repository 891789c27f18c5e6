--
-- Without preloading: idem.relay_status says so, and the functions work
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
RESET client_min_messages;

\x
SELECT database = current_database() AS database, pid, state, hint, brokers, librdkafka, started_at, in_flight, published, failed,
	   last_published_at, last_error, last_error_at
  FROM idem.relay_status;
\x
SELECT count(*) AS rows FROM idem.relay_status;
SELECT string_agg(attname, ' ' ORDER BY attnum) AS columns FROM pg_attribute WHERE attrelid = 'idem.relay_status'::regclass AND attnum > 0;

-- nobody hears it
SELECT idem_relay_sweep();
BEGIN;
SELECT idem_relay_sweep();
ROLLBACK;

-- settings of the relay do not turn it on
SHOW idem.databases;
SHOW idem.kafka_brokers;
SELECT count(*) AS workers FROM pg_stat_activity WHERE backend_type = 'idem relay';

-- events are kept for a relay to come
BEGIN;
SELECT outbox_emit('status', 'k', 't', '{"n": 1}') IS NOT NULL AS emitted;
INSERT INTO idem.outbox (topic) VALUES ('status');
COMMIT;
SELECT count(*) AS waiting FROM idem.outbox WHERE topic = 'status' AND published_at IS NULL;
SELECT state, waiting, oldest_age < '1 min' AS young, stalled < '1 min' AS not_long FROM idem.relay_status;
\set VERBOSITY terse
SELECT idem_health();
\set VERBOSITY default
DELETE FROM idem.outbox WHERE topic = 'status';

SELECT idem_health();
SELECT idem_health(NULL);
SELECT idem_health('-1 s');
SELECT name, labels - 'database' - 'version' AS labels, value, kind FROM idem.metrics WHERE name <> 'idem_retention_kept_leaves' ORDER BY name, labels::text;

-- for those with a right to it only
CREATE ROLE regress_idem_nobody;
SET ROLE regress_idem_nobody;
SELECT * FROM idem.relay_status;
SELECT idem_relay_sweep();
RESET ROLE;
GRANT pg_monitor TO regress_idem_nobody;
SET ROLE regress_idem_nobody;
SELECT state FROM idem.relay_status;
SELECT count(DISTINCT name) > 10 AS figures FROM idem.metrics;
SELECT idem_health();
SELECT count(*) FROM idem.paused;
SELECT count(*) FROM idem.outbox;
RESET ROLE;
DROP ROLE regress_idem_nobody;

-- Without a relay, samples of a large outbox can't prove that nothing waits.
BEGIN;
TRUNCATE idem.outbox;
INSERT INTO idem.outbox (topic, published_at) SELECT 't', now() FROM generate_series(1, 10001);
SELECT waiting IS NULL AS is_unknown FROM idem.relay_status;
ROLLBACK;
