--
-- inbox_fail, inbox_take, inbox_requeue, inbox_discard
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
SET intervalstyle = postgres;
CREATE ROLE regress_idem_consumer;
CREATE ROLE regress_idem_operator;
SELECT idem.grant_rights('consumer', 'regress_idem_consumer'), idem.grant_rights('operator', 'regress_idem_operator');

-- backoff, then one letter, also after a redelivery at another offset
SET ROLE regress_idem_consumer;
SELECT n, f.* FROM generate_series(1, 6) AS n, inbox_fail('c', 't', 0, n, 'error ' || n, 'one', 'k', '{"a":  1}', '{{h,v},{null,NULL}}') AS f;
SELECT max(retry_after) FROM generate_series(1, 10) AS n, inbox_fail('c', 't', 0, n, 'e', 'patient', max_attempts => 2000);
SELECT * FROM inbox_fail('other', 't', 0, 1, 'e', 'one');
RESET ROLE;
SELECT consumer, state, kafka_offset, error, attempts, masked, maybe_applied, message_id, key, value, headers FROM idem.dead_letter;

-- any message, twice: without a valid id, position and content tell letters apart
SELECT bool_and(dead) FROM generate_series(1, 2) AS n, generate_series(1, 2) AS o, unnest('{NULL,"\\x00ff"}'::bytea[]) AS v,
	unnest('{NULL,"","\\x00","\\xff",undefined,00000000-0000-0000-0000-000000000000}'::bytea[]) AS id,
	inbox_fail('any', 't', 0, o, 'e' || n, id, v, v, ARRAY[v, v], 1);
SELECT count(*), count(*) FILTER (WHERE value = '\x00ff' AND key = value AND headers = ARRAY[value, value]) FROM idem.dead_letter WHERE consumer = 'any';
SELECT dead FROM inbox_fail('large', 't', 0, 1, repeat('e', 9999), value => repeat('x', 16 << 20)::bytea, max_attempts => 1);
SELECT length(value), length(error) FROM idem.dead_letter WHERE consumer = 'large';

-- masks
SELECT bool_and(dead) FROM unnest(ARRAY[
	'{"a": [{"b": {"token" : "s"}}], "token":4111, "z": 1e131071}', '{"token": {"x": ["]}", {}]}, "b": "token"}', '{"tok\u0065n": null}',
	'{"a": {"token": "s"}, "a": 2}', '{"token": "s\",s", "Token": "kept"}', '{"tokens":  "\"token\": kept"}', 'token=s', '{"a": "\u0000"}',
	repeat('[', 100000), NULL]) WITH ORDINALITY AS t (v, n),
	inbox_fail('mask', 't', 0, n, 'quotes s', value => convert_to(v, 'UTF8'), max_attempts => 1, mask => '{token,pin}');
SELECT dead FROM inbox_fail('mask', 't', 0, 99, 'quotes s', headers => '{pin,1234,a,pin,Pin,kept}', max_attempts => 1, mask => '{token,pin}');
SELECT masked, error, convert_from(value, 'UTF8'), headers FROM idem.dead_letter WHERE consumer = 'mask' ORDER BY kafka_offset;

-- the verbs
SET ROLE regress_idem_operator;
SELECT inbox_requeue('c', dry_run => true), inbox_discard('any', dry_run => true);
SELECT inbox_requeue('mask');
SELECT pg_temp.refused('SELECT ' || s) FROM unnest(ARRAY[$$inbox_requeue('mask')$$, $$inbox_requeue('c', topic => 'u')$$, $$inbox_requeue(NULL)$$,
	$$inbox_discard('c')$$, $$inbox_requeue('any', expected => 3)$$, $$inbox_take('c')$$]) AS s;
SELECT inbox_requeue('c', 'one', reason => 'fixed'), inbox_discard('any', reason => 'junk');
SELECT verdict, reason, evidence ->> 'consumer', jsonb_array_length(evidence -> 'letters') FROM idem.resolution WHERE evidence ? 'letters' ORDER BY resolution_id;
SELECT name, labels - 'database', value FROM idem.metrics WHERE name LIKE '%letters' ORDER BY 1, 2;
RESET ROLE;

-- a requeued letter fails, backs off, dies again, and is applied at last
SELECT count(*) FROM inbox_take('other');
BEGIN;
SELECT * FROM inbox_take('c');
ROLLBACK;
SELECT * FROM inbox_fail('c', 't', 0, 5, 'still', 'one');
UPDATE idem.inbox_attempt SET retry_at = retry_at + '1 h';
SELECT count(*) FROM inbox_take('c');
SELECT * FROM inbox_fail('c', 't', 0, 5, 'again', 'one', max_attempts => 2);
SELECT state, error, attempts, value FROM idem.dead_letter WHERE consumer = 'c';
SELECT inbox_requeue('c');
SET ROLE regress_idem_consumer;
SELECT inbox_apply('c', event_id) FROM inbox_take('c');
SELECT inbox_apply('c', 'one'), (SELECT count(*) FROM inbox_take('c')), dead FROM inbox_fail('c', 't', 0, 5, 'late', 'one');
RESET ROLE;
SELECT state FROM idem.dead_letter WHERE consumer = 'c';

-- Ids 1 to 5 are 20 days old.  1 and 5 are applied; 2 is a letter; 3 is a letter, and is applied by a redelivery.
CREATE TEMP TABLE old AS
	SELECT n, (lpad(to_hex(extract(epoch FROM now() - interval '480 h')::bigint * 1000), 12, '0') || '7000800000000000000' || n)::bytea AS id FROM generate_series(1, 5) AS n;
SELECT bool_and(dead) FROM old, inbox_fail('old', 't', 0, n, 'e', id, max_attempts => 1) WHERE n IN (2, 3);
SELECT bool_and(inbox_apply('old', id)) FROM old WHERE n IN (1, 3, 5);
UPDATE idem.inbox SET applied_at = applied_at - interval '20 days' WHERE consumer = 'old';
UPDATE idem.dead_letter SET created_at = created_at - interval '20 days', settled_at = settled_at - interval '16 days' WHERE consumer <> 'c';
UPDATE idem.inbox_attempt SET retry_at = retry_at - interval '16 days' WHERE consumer = 'c';
CALL idem_sweep() \g /dev/null
SELECT right(event_id::text, 1) FROM idem.inbox WHERE consumer = 'old';
SELECT consumer, state, count(*) FROM idem.dead_letter GROUP BY 1, 2 ORDER BY 1, 2;
SELECT consumer FROM idem.inbox_attempt;
-- 4 comes too late, and needs evidence; the others don't
\set apply_4 'SELECT left(pg_temp.refused($$SELECT inbox_apply(''old'', id) FROM old WHERE n = 4$$), 5)'
:apply_4;
SELECT dead FROM old, inbox_fail('old', 't', 0, n, 'ID006', id, max_attempts => 1) WHERE n = 4;
SELECT inbox_requeue('old', evidence => '{}');
SELECT kafka_offset, inbox_apply('old', event_id) FROM inbox_take('old');
SELECT kafka_offset, inbox_apply('old', event_id) FROM inbox_take('old');
SELECT inbox_requeue('old', evidence => '{"effects": 0}');
SELECT kafka_offset, inbox_apply('old', event_id) FROM inbox_take('old');
-- the evidence served once
DELETE FROM idem.inbox WHERE consumer = 'old';
:apply_4;

-- An id that this transaction has applied can't fail: in a released savepoint, in an open one, or outside of any.
SET ROLE regress_idem_consumer;
BEGIN;
SELECT inbox_apply_many('own', '{top,other}');
SAVEPOINT message;
SELECT inbox_apply('own', 'released');
RELEASE message;
SAVEPOINT message;
SELECT inbox_apply('own', 'open');
SELECT pg_temp.refused(format($$SELECT inbox_fail('own', 't', 0, 1, 'e', %L)$$, id)) FROM unnest('{top,released,open}'::text[]) AS id;
-- It can after a rollback to the savepoint.  Other ids and other consumers always can.
ROLLBACK TO message;
SELECT dead FROM inbox_fail('own', 't', 0, 1, 'e', 'open', max_attempts => 1);
SELECT dead FROM inbox_fail('not own', 't', 0, 1, 'e', 'top');
COMMIT;
-- So can a repeat of what an earlier transaction has applied.
BEGIN;
SELECT inbox_apply('own', 'top');
SELECT dead FROM inbox_fail('own', 't', 0, 2, 'e', 'top', max_attempts => 1);
COMMIT;
RESET ROLE;

-- A letter that this transaction has taken fails as if inbox_take had been rolled back, whether the inbox has its id or not.
SELECT inbox_requeue('own');
\set letters 'SELECT message_id, state, attempts, error FROM idem.dead_letter WHERE consumer = ''own'' ORDER BY kafka_offset'
BEGIN;
SELECT kafka_offset FROM inbox_take('own');
SAVEPOINT message;
SELECT inbox_apply('own', 'open');
SELECT left(pg_temp.refused($$SELECT inbox_fail('own', 't', 0, 1, 'e', 'open')$$), 5);
ROLLBACK TO message;
SELECT dead FROM inbox_fail('own', 't', 0, 1, 'first', 'open');
UPDATE idem.inbox_attempt SET retry_at = retry_at + '1 h' WHERE consumer = 'own';
SAVEPOINT message;
SELECT kafka_offset FROM inbox_take('own');
RELEASE message;
SELECT dead FROM inbox_fail('own', 't', 0, 2, 'last', 'top', max_attempts => 1);
COMMIT;
:letters;
DELETE FROM idem.inbox WHERE consumer = 'own';

-- A requeued letter holds back the later ones of its topic, partition and key, however long that is.  1 is dead, and
-- 2 to 4 are in their backoff: only 5 and 6 wait.
CREATE TEMP TABLE long AS SELECT string_agg(sha256(int4send(n)), '') AS key FROM generate_series(1, 1000) AS n;
SELECT bool_and(dead) FROM long, LATERAL (VALUES
	(1, 't', 0, 'dead'), (2, 't', 0, 'k'), (3, 't', 0, long.key), (4, 't', 0, NULL),
	(5, 't', 0, 'k'), (6, 't', 0, long.key),
	(7, 't', 0, 'dead'), (8, 't', 0, long.key || 'x'), (9, 't', 0, NULL), (10, 't', 1, 'k'), (11, 'u', 0, 'k')) AS m (n, topic, part, key),
	inbox_fail('order', topic, part, n, 'e', n::text::bytea, m.key, max_attempts => 1);
SELECT dead FROM inbox_fail('not order', 't', 0, 0, 'e', key => 'dead', max_attempts => 1);
SELECT inbox_requeue('not order'), sum(inbox_requeue('order', n)) FROM generate_series(2, 11) AS n;
INSERT INTO idem.inbox_attempt SELECT consumer, event_id, 1, 'infinity' FROM idem.dead_letter WHERE consumer = 'order' AND kafka_offset <= 4;
\set take_all 'SELECT array_agg(taken) FROM (SELECT (inbox_take(''order'')).kafka_offset FROM generate_series(1, 11)) AS t (taken)'
:take_all;
DELETE FROM idem.inbox_attempt WHERE consumer = 'order';
:take_all;

-- inbox_take_from passes over other topics and the given ids, and returns a valid id as the message had it.
SELECT bool_and(dead) FROM (VALUES (1, 'a', 'one'::bytea), (2, 'b', 'two'), (3, 'b', '\xff'), (4, 'c', 'four')) AS m (n, topic, id),
	inbox_fail('shared', topic, 0, n, 'e', id, max_attempts => 1);
SELECT inbox_requeue('shared');
SELECT (SELECT count(*) FROM inbox_take_from('shared', '{}')), (SELECT count(*) FROM inbox_take_from('shared', '{d,NULL}'));
BEGIN;
SELECT kafka_offset AS taken, event_id AS derived FROM inbox_take_from('shared', '{c,b}', '{two,NULL}') \gset
SELECT :taken, inbox_apply('shared', :'derived'::bytea);
ROLLBACK;
SELECT encode(event_id, 'escape') FROM inbox_take_from('shared', '{c,b}', ARRAY['two', :'derived']::bytea[]);
SELECT encode(event_id, 'escape') FROM inbox_take_from('shared', NULL);
SELECT kafka_offset, state FROM idem.dead_letter WHERE consumer = 'shared' ORDER BY 1;

-- releasing old events warns
INSERT INTO idem.outbox (topic, created_at, parked_at) VALUES ('old', now() - interval '17 days', now()), ('young', now(), now());
\set VERBOSITY terse
SELECT idem_requeue(topic => 'young'), idem_pause('young'), idem_resume('young');
SELECT idem_requeue(topic => 'old'), idem_pause('old'), idem_pause();
SELECT idem_resume('old');
SELECT idem_resume();
SET idem.inbox_retention = -1;
SELECT idem_pause(), idem_resume();
RESET idem.inbox_retention;

-- bad arguments
SELECT pg_temp.refused('SELECT ' || s) FROM unnest(ARRAY[$$inbox_fail(' ', 't', 0, 0, 'e')$$, $$inbox_fail('c', 't', 0, NULL, 'e')$$,
	$$inbox_fail('c', 't', 0, 0, 'e', headers => '{a}')$$, $$inbox_fail('c', 't', 0, 0, 'e', max_attempts => 0)$$,
	$$inbox_apply('c', '00000000-0000-0000-0000-000000000000')$$, $$inbox_apply_many('c', ARRAY[repeat('0', 32)])$$]) AS s;

TRUNCATE idem.dead_letter, idem.inbox_attempt, idem.inbox_forgotten, idem.resolution;
DELETE FROM idem.inbox WHERE consumer = 'c';
DELETE FROM idem.outbox WHERE topic IN ('old', 'young');
DROP OWNED BY regress_idem_consumer, regress_idem_operator;
DROP ROLE regress_idem_consumer, regress_idem_operator;
