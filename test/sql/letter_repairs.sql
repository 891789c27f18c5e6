--
-- inbox_is_draining, inbox_take_after, inbox_mark_applied, and a copy that settles its letter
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
\set letters 'SELECT message_id, state, error FROM idem.dead_letter ORDER BY created_at'
\set take 'SELECT event_id, inbox_apply(''repair'', event_id) FROM inbox_take_from(''repair'', NULL)'
\set draining 'SELECT inbox_is_draining(''repair'', ''t'', ''{free,k}'')'
\set clear 'TRUNCATE idem.dead_letter, idem.inbox_attempt, idem.resolution; DELETE FROM idem.inbox WHERE consumer = ''repair'''
CREATE FUNCTION pg_temp.fail(id bytea, key bytea, topic text DEFAULT 't', part integer DEFAULT 0, n bigint DEFAULT 0) RETURNS boolean
	RETURN (inbox_fail('repair', topic, part, n, 'bug', id, key, max_attempts => 1)).dead;
CREATE FUNCTION pg_temp.hold(ids bytea[]) RETURNS bigint
	RETURN (SELECT count(*) FROM unnest(ids) WITH ORDINALITY AS m (id, n), inbox_hold('repair', 't', 0, n, id, 'k', ''));
-- So that the test does not depend on its own speed.
CREATE FUNCTION pg_temp.released(ago interval) RETURNS void LANGUAGE SQL
	AS $$ UPDATE idem.inbox_attempt SET retry_at = clock_timestamp() - ago WHERE attempts = 0 $$;

-- A key drains only once a letter of it has been settled: nobody may ever take the first.
SELECT pg_temp.fail('first', 'k'), pg_temp.hold('{a,b,c}');
:draining;
SELECT inbox_requeue('repair');
:draining;
:take;
SELECT pg_temp.released('-1 h');
:draining;
SELECT inbox_is_draining('other', 't', '{k}'), inbox_is_draining('repair', 'u', '{k}'), inbox_is_draining('repair', 't', '{free,NULL}');

-- It ends if nobody takes the next letter, if that fails, and with the last one.
SELECT pg_temp.released('10 s');
:draining;
:take;
SELECT dead FROM inbox_fail('repair', 't', 0, 2, 'bug', 'b', 'k');
:draining;
UPDATE idem.inbox_attempt SET retry_at = now();
:take;
:take;
:draining;

-- It goes on if the last letter was settled just before a message was held.
SELECT pg_temp.hold('{late}');
SELECT pg_temp.released('-1 h');
:draining;
:clear;

-- A letter that a discard has released early counts from the moment that its turn has come.
SELECT pg_temp.fail('first', 'k'), pg_temp.hold('{a,b}');
SELECT inbox_discard('repair', 'a', reason => 'ignored type'), inbox_requeue('repair');
SELECT pg_temp.released('1 h');
:take;
SELECT retry_at > now() - interval '30 min' FROM idem.inbox_attempt;
:clear;

-- Partitions take turns, within the given topics.
SELECT count(pg_temp.fail(format('%s%s.%s', topic, part, n)::bytea, NULL, topic, part, n))
FROM (VALUES ('t', 0, 3), ('t', 2, 1), ('u', 0, 2), ('v', 0, 1)) AS p (topic, part, letters), generate_series(1, letters) AS n;
SELECT inbox_requeue('repair');
WITH RECURSIVE taken AS (
	SELECT * FROM inbox_take_after('repair', '{t,u}', NULL, NULL, NULL)
	UNION ALL
	SELECT next.* FROM taken, inbox_take_after('repair', '{t,u}', NULL, taken.topic, taken.kafka_partition) AS next)
SELECT event_id FROM taken;
SELECT count(*) FROM inbox_take_after('repair', NULL, '{v0.1}', 'gone', 7);
SELECT message_id FROM idem.dead_letter WHERE settled_at IS NULL;
:clear;

-- A copy settles its letter with its effect, and not without.  Its own transaction sees no drain.
SELECT pg_temp.fail('first', 'k'), pg_temp.hold('{a}'), pg_temp.fail('rekeyed', NULL);
BEGIN;
SELECT inbox_apply_ordered('repair', '{first}', '{t}', '{k}');
ROLLBACK;
:letters;
BEGIN;
SELECT inbox_apply_ordered('repair', '{first,b,first,rekeyed}', '{t,t,t,t}', '{k,k,k,l}');
:draining;
COMMIT;
:letters;
:take;

-- Such a letter can still be discarded, once, but not requeued.  One that was taken can't be.
SELECT inbox_discard('repair', 'first', reason => 'corrected');
SELECT pg_temp.refused('SELECT ' || s) FROM unnest(ARRAY[
	$$inbox_discard('repair', 'first', reason => 'again')$$, $$inbox_requeue('repair', 'rekeyed')$$,
	$$inbox_discard('repair', 'a', reason => 'taken')$$]) AS s;

-- A duplicate leaves its letter open: an effect that committed too early may be incomplete.
SELECT inbox_apply('repair', 'early');
SELECT pg_temp.fail('early', 'm');
SELECT inbox_apply_ordered('repair', '{early}', '{t}', '{m}');
SELECT state FROM idem.dead_letter WHERE message_id = 'early';
SELECT pg_temp.refused($$SELECT inbox_mark_applied('repair', 'early', 'by hand')$$);
:clear;

-- What an operator has applied is a duplicate from then on: an open letter, a discarded one, and one that is too old.
\set old 016f0000-0000-7000-8000-000000000000
INSERT INTO idem.inbox_forgotten VALUES ('repair', idem.inbox_slot(:'old'), :'old', :'old');
SELECT pg_temp.fail('first', 'k'), pg_temp.hold('{a}'), pg_temp.fail('gone', NULL), pg_temp.fail(:'old', NULL);
SELECT inbox_discard('repair', 'gone', reason => 'later');
SELECT count(*) FROM unnest(ARRAY['first', 'gone', :'old']) AS id, inbox_mark_applied('repair', id, 'by hand');
:letters;
SELECT inbox_apply_many('repair', ARRAY['first', 'gone', :'old']);
SELECT verdict, reason, count(*) FROM idem.resolution WHERE evidence @> '{"applied_by_hand": true}' GROUP BY 1, 2;

-- Without a valid id, only the derived one can be stored.
SELECT pg_temp.fail(NULL, NULL);
SELECT inbox_mark_applied(consumer, event_id, 'by hand') FROM idem.dead_letter WHERE message_id IS NULL;

-- If the consumer was faster, the operator's transaction fails.
:take;
SELECT pg_temp.refused('SELECT ' || s) FROM unnest(ARRAY[
	$$inbox_mark_applied('repair', 'a', 'by hand')$$, $$inbox_mark_applied('repair', 'misspelt', 'by hand')$$,
	$$inbox_mark_applied('repair', NULL, 'by hand')$$, $$inbox_mark_applied('repair', 'a', '')$$]) AS s;

:clear;

-- A discard without an id leaves requeued letters to their consumer.
SELECT pg_temp.fail('wanted', NULL), pg_temp.fail('junk', NULL), pg_temp.fail('single', NULL), pg_temp.fail('elsewhere', NULL, 'u');
SELECT inbox_requeue('repair', 'wanted'), inbox_requeue('repair', 'single');
SELECT inbox_discard('repair', 'single', reason => 'by its id'), inbox_discard('repair', topic => 'u', reason => 'all dead');
SELECT inbox_discard('repair', dry_run => true);
SELECT inbox_discard('repair', topic => 't', reason => 'the rest');
SELECT encode(message_id, 'escape'), state FROM idem.dead_letter WHERE consumer = 'repair' ORDER BY 1;
SELECT pg_temp.refused($$SELECT inbox_discard('repair', reason => 'only requeued ones are left')$$);
SELECT inbox_discard('repair', 'wanted', reason => 'by its id');

-- A discarded letter is taken back only by its id, with evidence, and then applied once.
SELECT pg_temp.refused('SELECT ' || s) FROM unnest(ARRAY[
	$$inbox_requeue('repair', 'wanted')$$, $$inbox_requeue('repair', 'wanted', evidence => '{}')$$,
	$$inbox_requeue('repair', evidence => '1')$$, $$inbox_requeue('repair', 'wanted', 'u', evidence => '1')$$]) AS s;
SELECT inbox_requeue('repair', 'wanted', dry_run => true), inbox_requeue('repair', 'wanted', evidence => '1', dry_run => true);
:take;
SELECT inbox_requeue('repair', 'wanted', evidence => '{"points": "none"}');
SELECT evidence -> 'never_applied' FROM idem.resolution ORDER BY resolution_id DESC LIMIT 1;
:take;
:letters;
SELECT pg_temp.refused($$SELECT inbox_requeue('repair', 'wanted', evidence => '1')$$);
:clear;

-- It stays discarded if it is masked, if a copy has settled it, even once the inbox has forgotten that, or if the inbox has its id.
SELECT dead FROM inbox_fail('repair', 't', 0, 0, 'bug', 'masked', value => '{"pin": 1}', max_attempts => 1, mask => '{pin}');
SELECT pg_temp.fail('copied', 'k'), pg_temp.fail('resent', NULL);
SELECT inbox_apply_ordered('repair', '{copied}', '{t}', '{k}');
DELETE FROM idem.inbox WHERE consumer = 'repair';
SELECT inbox_apply('repair', 'resent');
SELECT sum(inbox_discard('repair', id, reason => 'no')) FROM unnest('{masked,copied,resent}'::text[]) AS id;
SELECT pg_temp.refused(format('SELECT inbox_requeue(''repair'', %L, evidence => ''1'')', id)) FROM unnest('{masked,copied,resent}'::text[]) AS id;
:letters;
:clear;

-- A letter that is taken back keeps its place before the held ones of its key.  Evidence also covers an id that is too old.
SELECT pg_temp.fail(:'old', 'k'), pg_temp.hold('{a,b}');
SELECT inbox_discard('repair', :'old', reason => 'mistake');
SELECT inbox_requeue('repair', :'old', evidence => '1');
:take;
:take;
:take;

:clear;
TRUNCATE idem.inbox_forgotten;
