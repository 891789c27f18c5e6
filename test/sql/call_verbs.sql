--
-- idem_cancel and idem_retry
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
\getenv source PG_ABS_SRCDIR
\set refused :source '/sql/include/refused.sql'
\i :refused
\set age :source '/sql/include/age.sql'
\i :age
\set SHOW_CONTEXT never
\pset format unaligned
\pset tuples_only on
TRUNCATE idem.idempotency, idem.resolution;
\set audit 'SELECT idempotency_key, verdict, evidence, reason, response_status FROM idem.resolution WHERE verdict <> ''taken'' ORDER BY 1, 2'

-- A call that was never sent is completed, and keeps its key.
SELECT count(*) FROM idem_schedule(42, 'unsent', 'sms');
SELECT idem_cancel(42, 'unsent', 'sent by hand');
SELECT outcome, status FROM idem_lookup(42, 'unsent');
SELECT (SELECT count(*) FROM idem_claim_stale('sms')), (SELECT count(*) FROM idem_schedule(42, 'unsent', 'sms'));

-- One that may have been sent becomes UNKNOWN, but not while its attempt runs.
SELECT attempt FROM idem_try_insert(42, 'failing', sha256(''), 'payment', call_timeout => '1 hour', dedup_window => '1 day') \gset
SELECT left(pg_temp.refused($$SELECT idem_cancel(42, 'failing', 'the bank replays a 500')$$), 5);
SELECT idem_defer(42, 'failing', :attempt, 'HTTP 500', '10 min');
SELECT idem_cancel(42, 'failing', 'the bank replays a 500');
SELECT state, unknown_reason FROM idem.unresolved;
:audit;
SELECT pg_temp.refused('SELECT ' || s) FROM unnest(ARRAY[
	$$idem_cancel(42, 'failing', 'r')$$, $$idem_cancel(42, 'unsent', 'r')$$, $$idem_cancel(42, 'none', 'r')$$, $$idem_cancel(42, 'unsent', NULL)$$]) AS s;
SELECT idem_withdraw(42, 'unsent', 'cancelled by mistake');
SELECT idempotency_key FROM idem_claim_stale('sms');

-- Undoing a cancellation keeps the call's time, and the call outlasts its retention.
SELECT count(*) FROM idem_schedule(42, 'renewal', 'renewal', delay => '30 days');
SELECT lease_expires_at AS due FROM idem.idempotency WHERE idempotency_key = 'renewal' \gset
SELECT idem_cancel(42, 'renewal', 'by mistake');
SELECT idem_withdraw(42, 'renewal', 'cancelled by mistake');
SELECT lease_expires_at = :'due', expires_at IS NULL FROM idem.idempotency WHERE idempotency_key = 'renewal';
SELECT count(*) FROM idem_claim_stale('renewal');
SELECT pg_temp.age('42', 'renewal', '90 days');
SELECT records FROM idem_sweep(100);
SELECT attempt, outcome FROM idem_claim_stale('renewal', lease => '1 hour') \gset
\echo :outcome

-- Any other response of it, even a 410, is withdrawn as usual: the work is due at once, and can expire.
SELECT status FROM idem_complete(42, 'renewal', :attempt, 410, ''::text);
SELECT idem_withdraw(42, 'renewal', 'a wrong response');
SELECT lease_expires_at <= clock_timestamp(), expires_at IS NULL FROM idem.idempotency WHERE idempotency_key = 'renewal';
TRUNCATE idem.idempotency, idem.resolution;

CREATE TEMP TABLE lost AS SELECT *, NULL::bigint AS attempt FROM (VALUES
	('a', 'sms', 'refused', interval '2 hours'),
	('b', 'sms', 'refused', '2 hours'),
	('timeout', 'sms', 'timeout', '2 hours'),
	('mail', 'mail', 'refused', '2 hours'),
	('earlier', 'sms', 'refused', '2 days'),
	('on its way', 'sms', 'refused', '0'),
	('reserved', 'sms', 'refused', '3 hours')) AS v (key, operation, reason, age);
UPDATE lost SET attempt = (idem_try_insert(42, key, sha256(''), operation, call_timeout => '1 hour', dedup_window => '90 min',
	context => '{"call_key": "the same"}')).attempt;
SELECT count(*) FROM lost, idem_mark_unknown(42, key, attempt, reason), pg_temp.age('42', key, age);
INSERT INTO idem.resolution (principal_id, idempotency_key, attempt, verdict, evidence, resolved_by, resolved_at, taken_until)
SELECT '42', key, attempt, 'taken', '{}', CASE key WHEN 'b' THEN session_user ELSE 'a colleague' END, now(), now() + '1 day'
FROM lost WHERE key IN ('b', 'reserved');
\set outage 'operation => ''sms'', since => now() - interval ''1 day'', unknown_reason => ''refused'''

-- A dry run counts, and a refused call changes nothing.
BEGIN READ ONLY;
SELECT idem_retry(:outage, dry_run => true), idem_retry(:outage, until => now() - interval '150 min', dry_run => true);
COMMIT;
SELECT pg_temp.refused('SELECT idem_retry(' || s || ')') FROM unnest(ARRAY[
	:'outage' || $$, evidence => '1'$$, :'outage' || $$, evidence => '1', expected => 3$$, :'outage' || ', expected => 2',
	$$operation => 'sms', since => '-infinity', evidence => '1'$$, $$'42', evidence => '1'$$,
	$$'42', 'on its way', evidence => '1'$$, $$'42', 'reserved', evidence => '1'$$]) AS s;
SELECT state, count(*) FROM idem.idempotency GROUP BY 1;

SELECT idem_retry(:outage, evidence => '{"ticket": 1}', expected => 2);
SELECT idem_retry(42, 'timeout', evidence => '"not in their log"');
:audit;
SELECT idempotency_key FROM idem.unresolved WHERE state = 'UNKNOWN' ORDER BY 1;

-- The earlier attempt is fenced.  The calls outlast their retention, and are made with their call key and a new window.
SELECT left(pg_temp.refused(format($$SELECT idem_complete(42, 'a', %s, 200, ''::text)$$, attempt)), 5) FROM lost WHERE key = 'a';
SELECT count(*) FROM lost, pg_temp.age('42', key, '31 days');
SELECT records FROM idem_sweep(100);
SELECT idempotency_key, outcome, context, idem_before_call(42, idempotency_key, attempt, '1 s', '1 hour') IS NOT NULL
FROM idem_claim_stale('sms', 10) ORDER BY 1;
TRUNCATE idem.idempotency, idem.resolution;

-- A repair that is bound to what was checked does nothing to a later attempt.
CREATE FUNCTION pg_temp.lose_answer() RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	claim CONSTANT record := idem_claim_stale('sms');
BEGIN
	PERFORM idem_before_call(42, 'k', claim.attempt, '1 hour'), idem_mark_unknown(42, 'k', claim.attempt, 'timeout');
	UPDATE idem.idempotency SET call_deadline = '2000-01-01';
	RETURN claim.attempt;
END
$$;
SELECT count(*) FROM idem_schedule(42, 'k', 'sms');
SELECT pg_temp.lose_answer() AS checked_attempt \gset
SELECT now() AS checked_at \gset
SELECT idem_retry(42, 'k', until => :'checked_at', evidence => '"nothing in the log"');
SELECT pg_temp.lose_answer() > :checked_attempt;
SELECT left(pg_temp.refused(s), 5) FROM unnest(ARRAY[
	format($$SELECT idem_retry(42, 'k', until => %L, evidence => '"nothing in the log"')$$, :'checked_at'),
	format($$SELECT idem_resolve(42, (SELECT idempotency_key FROM idem.idempotency WHERE attempt = %s), 'not_applied', '1', 402, ''::text)$$, :checked_attempt)]) AS s;

-- A second retry is refused without an until in the past.  With one, or for an earlier record of the key, it is not.
SELECT pg_temp.refused(format($$SELECT idem_retry(42, 'k', until => %s, evidence => '1')$$, until))
FROM unnest(ARRAY['NULL', 'now()', 'clock_timestamp()', 'current_date + 2']) AS until;
SELECT pg_temp.refused(format($$SELECT idem_retry(operation => 'sms', since => '-infinity', unknown_reason => %L,
	evidence => '1', expected => 1)$$, unknown_reason)) FROM idem.idempotency;
SELECT state, (SELECT count(*) FROM idem.resolution WHERE idempotency_key = 'k' AND verdict = 'requeued')
FROM idem.idempotency WHERE idempotency_key = 'k';
SELECT now() AS checked_at \gset
SELECT idem_retry(42, 'k', until => :'checked_at', evidence => '1');
TRUNCATE idem.idempotency;
SELECT count(*) FROM idem_schedule(42, 'k', 'sms');
SELECT pg_temp.lose_answer() > 0;
SELECT idem_retry(42, 'k', evidence => '1');
TRUNCATE idem.idempotency, idem.resolution;
