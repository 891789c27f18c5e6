--
-- Dead letters: many attempts, many documents and many keys
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
\pset format unaligned
\pset tuples_only on

SET intervalstyle = postgres;

-- The backoff stays at its limit, even when doubling would have overflowed.
SELECT max(retry_after)
FROM generate_series(1, 1100) AS n, inbox_fail('c', 't', 0, n, 'e', 'patient', max_attempts => 2000);

-- random documents, against a mask that walks jsonb
CREATE FUNCTION pg_temp.document(depth integer) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
	words CONSTANT text[] := ARRAY['token', 'a', '"', '\', ':', ',', '}', '[', '"token": ', 'é', ''];
BEGIN
	RETURN CASE floor(random() * CASE WHEN depth > 0 THEN 6 ELSE 3 END)
		WHEN 0 THEN to_jsonb(words[1 + floor(random() * 11)]) WHEN 1 THEN to_jsonb(random()) WHEN 2 THEN ('[null, true, [], {}]'::jsonb) -> floor(random() * 4)::int
		WHEN 3 THEN jsonb_build_array(pg_temp.document(depth - 1), pg_temp.document(depth - 1))
		ELSE (SELECT jsonb_object_agg(words[1 + floor(random() * 11)], pg_temp.document(depth - 1)) FROM generate_series(1, 3)) END;
END $$;
CREATE FUNCTION pg_temp.masked(j jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
	RETURN coalesce(CASE jsonb_typeof(j)
		WHEN 'object' THEN (SELECT jsonb_object_agg(key, CASE WHEN key IN ('token', '"') THEN '"***"' ELSE pg_temp.masked(value) END) FROM jsonb_each(j))
		WHEN 'array' THEN (SELECT jsonb_agg(pg_temp.masked(e)) FROM jsonb_array_elements(j) AS e) END, j);
END $$;
SELECT setseed(0.34);
SELECT count(*) FILTER (WHERE pg_temp.masked(j) <> j) > 200,
	count(*) FILTER (WHERE convert_from(idem.mask_json(convert_to(t, 'UTF8'), ARRAY['token', '"']), 'UTF8')::jsonb IS DISTINCT FROM pg_temp.masked(j))
FROM (SELECT pg_temp.document(4) FROM generate_series(1, 500)) AS d (j), unnest(ARRAY[j::text, jsonb_pretty(j)]) AS t;

-- A consumer's session has taken letters before, so it may use cached plans.
SELECT bool_and(dead)
FROM generate_series(1, 6) AS n, inbox_fail('few', 't', 0, n, 'e', key => int4send(n), max_attempts => 1);
SELECT inbox_requeue('few');
SELECT count(taken) FROM (SELECT (inbox_take('few')).kafka_offset FROM generate_series(1, 6)) AS t (taken);

-- 500 keys have a letter in its backoff, and one behind it.  To pass them takes a few reads for each.
SELECT bool_and(dead) FROM generate_series(1, 1001) AS n, inbox_fail('many', 't', 0, n, 'e', key => int4send(n % 500 + n / 1001 * 500), max_attempts => 1);
ANALYZE idem.dead_letter;
SELECT inbox_requeue('many');
INSERT INTO idem.inbox_attempt SELECT consumer, event_id, 1, 'infinity' FROM idem.dead_letter WHERE consumer = 'many' AND kafka_offset <= 500;
\set reads 'pg_stat_get_xact_tuples_returned(''idem.dead_letter''::regclass) + (SELECT sum(pg_stat_get_xact_tuples_returned(indexrelid)) FROM pg_index WHERE indrelid = ''idem.dead_letter''::regclass)'
BEGIN;
SELECT :reads AS before \gset
SELECT kafka_offset FROM inbox_take('many');
SELECT :reads - :before BETWEEN 1000 AND 10000;
COMMIT;

TRUNCATE idem.dead_letter, idem.inbox_attempt, idem.resolution;
