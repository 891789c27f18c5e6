--
-- idem.topic_partitions: which of Kafka's answers change the partitions that the relay uses, and idem_move_keys
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
RESET client_min_messages;
\getenv source PG_ABS_SRCDIR
\set refused :source '/sql/include/refused.sql'
\i :refused

-- the first number stays, also when a broker gives an outdated answer or denies the topic
SELECT idem.relay_partitions('grown', 3, 0, false);
SELECT idem.relay_partitions('grown', 9, 3, false);
SELECT idem.relay_partitions('grown', 6, 0, false);
SELECT idem.relay_partitions('grown', 6, 0, true);

-- a topic is new if it lacks a partition in use, or comes back with another number
SELECT idem.relay_partitions('fewer', 3, 0, false);
SELECT idem.relay_partitions('fewer', 2, 3, false);
SELECT idem.relay_partitions('recreated', 3, 0, false);
SELECT idem.relay_partitions('recreated', 6, 0, true);

-- a relay that has run since before the update keeps its number
SELECT idem.relay_partitions('updated', 6, 3, false);
SELECT * FROM idem.topic_partitions ORDER BY topic;

-- the same answer again writes nothing
BEGIN READ ONLY;
SELECT idem.relay_partitions('grown', 6, 0, false);
COMMIT;

SELECT pg_temp.refused('SELECT idem_move_keys(''grown'')');
SELECT idem_pause();
SELECT pg_temp.refused(s) FROM unnest(ARRAY['SELECT idem_move_keys(NULL)', 'SELECT idem_move_keys(''Grown'')']) AS s;
SELECT idem_move_keys('grown');
SELECT idem.relay_partitions('grown', 6, 0, false);
SELECT * FROM idem.topic_partitions ORDER BY topic;

SET client_min_messages = warning;
SELECT idem_resume();
TRUNCATE idem.topic_partitions, idem.resolution;
