--
-- One id from several sources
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
\set letters 'SELECT value, state, held FROM idem.dead_letter ORDER BY created_at'
\set clear 'TRUNCATE idem.dead_letter, idem.inbox_attempt, idem.resolution, idem.inbox'

-- What a package does with a message.  Its value names it, and its key is its source unless it has another.
CREATE FUNCTION pg_temp.fail(id bytea, source bytea, key bytea DEFAULT NULL, error text DEFAULT 'bug') RETURNS boolean
	RETURN (inbox_fail('src', 't', 0, 0, error, id, coalesce(key, source), source || ' ' || id,
		ARRAY['ce_id', id, 'ce_source', source], max_attempts => 1)).dead;
CREATE FUNCTION pg_temp.deliver(id bytea, source bytea, key bytea DEFAULT NULL) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	outcome text;
BEGIN
	outcome := (inbox_apply_ordered('src', ARRAY[id], '{t}', ARRAY[coalesce(key, source)], ARRAY[source]))[1];
	IF outcome = 'hold' THEN
		PERFORM inbox_hold('src', 't', 0, 0, id, coalesce(key, source), source || ' ' || id,
			ARRAY['ce_id', id, 'ce_source', source]);
	END IF;
	RETURN outcome;
EXCEPTION WHEN SQLSTATE 'ID009' THEN
	RETURN 'letter: ' || pg_temp.fail(id, source, key, 'ID009: ' || SQLERRM);
END $$;
CREATE FUNCTION pg_temp.take_all() RETURNS TABLE (taken bytea, outcomes text[]) LANGUAGE plpgsql AS $$
BEGIN
	LOOP
		RETURN QUERY SELECT value, inbox_apply_ordered('src', ARRAY[event_id], '{t}', '{NULL}', ARRAY[headers[4]])
		FROM inbox_take('src');
		EXIT WHEN NOT FOUND;
	END LOOP;
END $$;
\set take 'SELECT * FROM pg_temp.take_all() ORDER BY 1'
:clear;

-- The second source's event becomes a dead letter, which a requeue applies.  Neither is applied again.
SELECT pg_temp.deliver('1001', '/shop'), pg_temp.deliver('1001', '/shop');
SELECT pg_temp.refused($$SELECT inbox_apply_ordered('src', '{1001}', '{t}', '{k}', '{/billing}')$$);
SELECT pg_temp.deliver('1001', '/billing'), pg_temp.deliver('1001', '/billing'), pg_temp.deliver('1001', '/third');
SELECT inbox_requeue('src');
:take;
SELECT pg_temp.deliver('1001', source) FROM unnest('{/shop,/billing,/third}'::bytea[]) AS source;
SELECT event_id, encode(source_hash, 'hex') FROM idem.inbox ORDER BY 1;

-- That holds when the first source's row has expired, and when the letters have.
BEGIN;
DELETE FROM idem.inbox WHERE source_hash IS NOT NULL;
SELECT pg_temp.deliver('1001', '/billing');
ROLLBACK;
DELETE FROM idem.dead_letter;
SELECT pg_temp.deliver('1001', '/billing');
:clear;

-- A repeat from a renamed source is discarded, for good.
SELECT pg_temp.deliver('1001', '/old'), pg_temp.deliver('1001', '/new'), inbox_discard('src', reason => 'renamed');
SELECT pg_temp.deliver('1001', '/new');
:letters;
:clear;

-- A row without a source matches any, as does a message without one.  A UUID has none, however it is spelled.
SELECT inbox_apply('src', 'stored'), pg_temp.deliver('stored', '/shop'), pg_temp.deliver('stored', '/billing');
SELECT pg_temp.deliver('1001', '/shop'), pg_temp.deliver('1001', NULL), pg_temp.deliver('1001', '');
SELECT inbox_apply('src', '1001'), inbox_apply_ordered('src', '{1001}', '{t}', '{k}', NULL);
SELECT pg_temp.deliver(id, '/shop'), pg_temp.deliver(id, '/billing'),
	inbox_apply_ordered('src', ARRAY[id, id], '{t,t}', '{k,k}', '{/a,/b}')
FROM unnest(ARRAY['a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '{A0EEBC99-9C0B4EF8-BB6D6BB9-BD380A12}']::bytea[]) AS id;
SELECT count(source_hash) FROM idem.inbox;
:clear;

-- A batch stores the sources, also beside a letter, and fails as a whole for an id of two sources.
SELECT inbox_apply_ordered('src', '{1,2,1}', '{t,t,t}', '{k,k,k}', '{/shop,NULL,/shop}');
SELECT pg_temp.fail('blocker', '/shop', 'blocked');
SELECT inbox_apply_ordered('src', '{3,4,3}', '{t,t,t}', '{k,blocked,k}', '{/shop,/shop,/shop}');
SELECT count(*), count(source_hash), count(DISTINCT source_hash) FROM idem.inbox;
SELECT left(pg_temp.refused(
	format('SELECT inbox_apply_ordered(''src'', %L, ''{t,t}'', %L, %L)', ids, keys, sources)), 5)
FROM (VALUES
	('{5,5}', '{k,k}', '{/shop,/billing}'), ('{5,3}', '{k,k}', '{/billing,/billing}'),
	('{5,3}', '{blocked,k}', '{/billing,/billing}'), ('{5,6}', '{k,k}', '{/shop}')) AS m (ids, keys, sources);
SELECT pg_temp.refused($$SELECT inbox_apply_ordered('src', '{5}', '{t}', '{k}', '{/shop,/billing}')$$);
:clear;

-- An id also belongs to the source of a letter: another source's event neither settles that letter nor hides behind it.
SELECT pg_temp.fail('open', '/shop'), pg_temp.deliver('open', '/billing');
SELECT pg_temp.fail('both', '/shop', 'k'), pg_temp.fail('both', '/billing', 'l');
SELECT pg_temp.deliver('held', '/shop', 'k'), pg_temp.deliver('held', '/billing', 'k');
SELECT pg_temp.fail('junk', '/shop', 'm'), inbox_discard('src', 'junk', reason => 'test');
SELECT pg_temp.deliver('junk', '/billing', 'm');
:letters;
SELECT left(pg_temp.refused(
	$$SELECT inbox_hold('src', 't', 0, 0, 'held', 'k', '', '{ce_id,held,ce_source,/third}')$$), 5);
SELECT inbox_requeue('src');
:take;
SELECT pg_temp.deliver(id, source) AS outcome, count(*)
FROM unnest('{open,both,held,junk}'::bytea[]) AS id, unnest('{/shop,/billing}'::bytea[]) AS source GROUP BY 1;
:clear;

-- A requeued letter of the second source waits for the earlier letters of its key, also if one of them fails again.
SELECT pg_temp.deliver('1001', '/shop');
SELECT dead FROM inbox_fail('src', 't', 1, 0, 'bug', 'paid', 'k', 'paid', max_attempts => 1);
SELECT pg_temp.deliver('1001', '/billing', 'k'), inbox_requeue('src');
SELECT dead FROM inbox_fail('src', 't', 1, 0, 'bug', 'paid', 'k', 'paid', max_attempts => 1);
:take;
SELECT pg_temp.deliver('1001', '/billing', 'k');
:letters;
SELECT inbox_requeue('src');
SELECT taken FROM pg_temp.take_all();
:clear;

-- Once it is requeued, a redelivery settles it.
SELECT pg_temp.deliver('1001', '/shop'), pg_temp.deliver('1001', '/billing'), inbox_requeue('src');
SELECT pg_temp.deliver('1001', '/billing'), pg_temp.deliver('1001', '/billing');
:letters;
:clear;

-- The letter names the id and the source.  An operator has to choose by event_id, since the ce_id names two letters.
SELECT pg_temp.fail('7', '/shop'), pg_temp.deliver('7', '/billing');
SELECT cause, error FROM idem.open_letters ORDER BY created_at;
SELECT pg_temp.refused('SELECT ' || s) FROM unnest(ARRAY[$$inbox_requeue('src', '7')$$,
	$$inbox_discard('src', '7', reason => 'a repeat')$$, $$inbox_mark_applied('src', '7', 'by hand')$$]) AS s;
SELECT inbox_requeue(consumer, event_id) FROM idem.open_letters WHERE cause = 'ID009';
:take;
SELECT inbox_discard('src', '7', reason => 'the only one');
:letters;
:clear;

-- A corrected copy from the letter's own source settles it.
SELECT pg_temp.fail('1001', '/shop'), pg_temp.deliver('1001', '/shop');
:letters;
:clear;

-- An id that the consumer has found in the payload does not belong to a source.
SELECT dead FROM unnest('{/shop,/billing}'::bytea[]) AS source,
	inbox_fail('src', 't', 0, 0, 'bug', 'found', headers => ARRAY['ce_id', '1', 'ce_source', source],
		max_attempts => 1);
SELECT count(*) FROM idem.dead_letter;
:clear;
