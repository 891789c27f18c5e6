--
-- inbox_apply_ordered, inbox_hold
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
\getenv source PG_ABS_SRCDIR
\set refused :source '/sql/include/refused.sql'
\i :refused
\set SHOW_CONTEXT never
\pset format unaligned
\pset tuples_only on
SET bytea_output = escape;
\set letters 'SELECT message_id, state, held FROM idem.dead_letter WHERE settled_at IS NULL ORDER BY created_at'
\set take 'SELECT event_id, inbox_apply(''held'', event_id) FROM inbox_take_from(''held'', NULL)'

-- Only a new message of the letter's consumer, topic and key is held, and no copy of the letter itself.
SELECT inbox_apply('held', 'seen');
SELECT dead FROM inbox_fail('held', 't', 0, 10, 'bug', 'first', 'k', max_attempts => 1);
BEGIN;
SELECT inbox_apply_ordered('held', '{a,seen,key,keyless,topic,key,first}', '{t,t,t,t,u,t,t}', '{k,k,l,NULL,k,l,k}');
ROLLBACK;
SELECT inbox_apply_ordered('not held', '{a}', '{t}', '{k}'), inbox_apply_ordered('held', '{}', '{}', '{}');

-- The order is that of arrival, whatever the partitions and offsets.  A redelivery changes nothing.
SELECT inbox_hold('held', 't', part, n, id, 'k', '{}', '{{h,v}}')
FROM (VALUES ('a'::bytea, 1, 5), ('b', 0, 3), ('first', 0, 10), ('a', 1, 6), ('c', 0, 2), ('d', 0, 1)) AS m (id, part, n);
:letters;

-- No requeue or discard lets one overtake.
SELECT inbox_requeue('held', dry_run => true), inbox_discard('held', topic => 't', dry_run => true);
SELECT inbox_requeue('held', 'b'), inbox_discard('held', 'c', reason => 'by its id');
:take;

-- A failure after a rollback to a savepoint releases nothing.
SELECT inbox_requeue('held');
BEGIN;
SELECT kafka_offset FROM inbox_take('held');
SELECT dead FROM inbox_fail('held', 't', 0, 10, 'bug', 'first', 'k', max_attempts => 1);
COMMIT;
:take;

-- They follow by themselves, and one that fails holds the rest.
SELECT inbox_discard('held', reason => 'all that failed');
:take;
SELECT dead FROM inbox_fail('held', 't', 0, 3, 'bug', 'b', 'k', max_attempts => 1);
:take;
SELECT inbox_hold('held', 't', 0, 20, 'e', 'k', '{}', mask => '{card}');
:letters;

-- These are not stored: what a mask would change, an event that is too old, and bad arguments.
\set old 016f0000-0000-7000-8000-000000000000
INSERT INTO idem.inbox_forgotten VALUES ('held', idem.inbox_slot(:'old'), :'old', :'old');
SELECT pg_temp.refused('SELECT ' || s) FROM unnest(ARRAY[
	$$inbox_hold('held', 't', 0, 21, 'f', 'k', '{"card": 4111}', mask => '{card}')$$,
	$$inbox_hold('held', 't', 0, 21, 'f', 'k', '{}', '{card,4111}', '{card}')$$,
	format($$inbox_apply_ordered('held', '{%s}', '{t}', '{k}')$$, :'old'),
	$$inbox_apply_ordered('held', '{NULL}', '{t}', '{k}')$$, $$inbox_apply_ordered('held', '{f}', '{NULL}', '{k}')$$,
	$$inbox_apply_ordered('held', '{f}', '{t}', '{}')$$, $$inbox_hold('held', 't', 0, 21, 'f', NULL, '')$$]) AS s;

SELECT inbox_requeue('held');
:take;
:take;
:take;
SELECT inbox_apply_ordered('held', '{e,f}', '{t,t}', '{k,k}');

-- A discard releases the next letter of its own topic and key.
SELECT dead FROM (VALUES ('t', 30, 'a1'::bytea, 'a'::bytea), ('t', 31, 'b1', 'b'), ('u', 30, 'u1', 'a')) AS m (topic, n, id, key),
	inbox_fail('held', topic, 0, n, 'bug', id, key, max_attempts => 1);
SELECT inbox_hold('held', 't', 0, 32, 'a2', 'a', '{}');
SELECT inbox_discard('held', 'a1', reason => 'wrong');

-- A discarded event is not held, whether it is redelivered or resent.
SELECT inbox_hold('held', 't', 0, 30, 'a1', 'a', '{}');
:letters;
SELECT inbox_hold('held', 't', 0, 33, 'a1', 'a', '{}');
:take;
:take;

-- A message is held behind the last letter, even if the clock has stepped back since that arrived.
SELECT dead FROM inbox_fail('held', 't', 0, 40, 'bug', 'c1', 'c', max_attempts => 1);
UPDATE idem.dead_letter SET created_at = created_at + interval '1 day' WHERE message_id = 'c1';
SELECT inbox_hold('held', 't', 0, 41, 'c2', 'c', '{}');
SELECT inbox_requeue('held', 'c1');
:take;
:take;

-- A letter that has failed by itself stays dead when the one ahead of it is settled.
SELECT dead FROM inbox_fail('held', 't', 0, 50, 'bug', 'd1', 'd', max_attempts => 1);
SELECT dead FROM inbox_fail('held', 't', 0, 51, 'bug', 'd2', 'd', max_attempts => 1);
SELECT inbox_discard('held', 'd1', reason => 'wrong');
SELECT state FROM idem.dead_letter WHERE message_id = 'd2';

-- A message is held even if an owner has dropped the index of the keys.
BEGIN;
DROP INDEX idem.dead_letter_key;
SELECT inbox_apply_ordered('held', '{d3}', '{t}', '{d}'), inbox_apply_ordered('held', '{d4}', '{t}', '{free}');
ROLLBACK;

TRUNCATE idem.dead_letter, idem.inbox_attempt, idem.inbox_forgotten, idem.resolution;
DELETE FROM idem.inbox WHERE consumer IN ('held', 'not held');
