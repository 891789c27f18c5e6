--
-- A discard is final until it is undone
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
\set letters 'SELECT message_id, state, kafka_offset FROM idem.dead_letter ORDER BY created_at'
\set clear 'TRUNCATE idem.dead_letter, idem.inbox_attempt, idem.inbox_forgotten, idem.resolution, idem.inbox'
CREATE FUNCTION pg_temp.fail(id bytea, n bigint, mask text[] DEFAULT NULL) RETURNS boolean
	RETURN (inbox_fail('final', 't', 0, n, 'bug', id, id, '{"pin": 1}', max_attempts => 1, mask => mask)).dead;
:clear;

-- No function applies the event, alone or in a list, and the inbox does not claim that it was applied.
SELECT pg_temp.fail('junk', 1), inbox_discard('final', 'junk', reason => 'a test order');
SELECT inbox_apply('final', 'junk'), inbox_apply_many('final', '{a,junk,b}');
SELECT inbox_apply_ordered('final', '{junk}', '{t}', '{junk}'), inbox_apply_ordered('final', '{junk}', '{t}', '{NULL}');
SELECT inbox_apply_ordered('final', '{c,junk}', '{t,t}', '{c,junk}', '{/shop,/shop}');
SELECT consumer, state FROM idem_trace_event('junk');
SELECT inbox_apply('another consumer', 'junk');

-- A resend is not held behind a later letter of its key, and makes no new letter if it fails before it is applied.
SELECT pg_temp.fail('later', 2);
SELECT inbox_apply_ordered('final', '{junk,d}', '{t,t}', '{later,later}');
SELECT pg_temp.fail('junk', 3);
:letters;

-- Once the discard is undone, the event is applied once.
SELECT inbox_requeue('final', 'junk', evidence => '"it was a real order"');
SELECT event_id, inbox_apply_ordered('final', ARRAY[event_id], ARRAY[topic], '{NULL}') FROM inbox_take('final');
SELECT inbox_apply('final', 'junk');
:clear;

-- A masked letter is exempt: its resend is applied, or becomes a new letter.
SELECT pg_temp.fail(id, 1, '{pin}') FROM unnest('{m1,m2,m3,m4}'::bytea[]) AS id;
SELECT inbox_discard('final', reason => 'to be sent again');
SELECT inbox_apply('final', 'm1'), inbox_apply_many('final', '{m2}'),
	inbox_apply_ordered('final', '{m3}', '{t}', '{k}');
SELECT pg_temp.fail('m4', 2);
:letters;
:clear;

-- When the sweep has removed its letter, an event whose id has a time is too old, like one that was applied.
\set junk 016f0000-0000-7000-8000-000000000001
\set masked 016f0000-0000-7000-8000-000000000002
SELECT pg_temp.fail(:'junk', 1), pg_temp.fail(:'masked', 2, '{pin}'), pg_temp.fail('timeless', 3);
SELECT inbox_discard('final', reason => 'long ago');
UPDATE idem.dead_letter SET settled_at = settled_at - interval '30 days';
CALL idem_sweep() \gset
:letters;
SELECT consumer, first_id, last_id FROM idem.inbox_forgotten;
SELECT pg_temp.refused(format('SELECT inbox_apply(''final'', %L)', :'junk'));
SELECT inbox_apply('final', :'masked');
:clear;
