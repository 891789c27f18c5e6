--
-- inbox_apply_ordered beside many open letters
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
\pset format unaligned
\pset tuples_only on
\set take 'SELECT event_id, inbox_apply(''held'', event_id) FROM inbox_take_from(''held'', NULL)'

-- With 100,000 open letters, an unaffected message and an idle check read only a few pages of them.
INSERT INTO idem.dead_letter (consumer, event_id, state, topic, kafka_partition, kafka_offset, error, attempts, masked, maybe_applied, key, held)
SELECT 'held', lpad(n::text, 32, '0')::uuid, 'dead', 't', 0, n, '', 0, false, false, int4send(n % 1000), n > 1000 FROM generate_series(1, 100000) AS n;
-- A consumer's session has made these calls before, so it may use cached plans.
DO $$
BEGIN
	FOR n IN 1 .. 6 LOOP
		PERFORM inbox_apply_ordered('held', ARRAY[n::text::bytea], '{t}', '{free}');
		PERFORM FROM inbox_take_from('held', NULL);
	END LOOP;
END $$;
\set pages '(SELECT sum(pg_stat_get_xact_blocks_fetched(oid)) FROM pg_class WHERE relname LIKE ''dead_letter%'')'
BEGIN;
SELECT :pages AS before \gset
SELECT inbox_apply_ordered('held', '{g}', '{t}', '{free}');
:take;
SELECT :pages - :before BETWEEN 1 AND 20;
COMMIT;

TRUNCATE idem.dead_letter;
DELETE FROM idem.inbox WHERE consumer = 'held';
