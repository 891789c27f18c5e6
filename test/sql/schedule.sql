--
-- idem_schedule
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
TRUNCATE idem.idempotency;
\set overdue_days 'SELECT round(value / 86400) FROM idem.metrics WHERE name = ''idem_calls_overdue_seconds'''

CREATE FUNCTION pg_temp.second_changes_nothing() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
	before	CONSTANT text := r::text FROM idem.idempotency AS r;
BEGIN
	PERFORM idem_schedule(42, 'k', 'sms', '{"to": "another"}');
	RETURN NOT FOUND AND before = r::text FROM idem.idempotency AS r;
END
$$;

-- It waits for its delay.
SELECT claim_context FROM idem_schedule(42, 'k', 'sms', '{"to": 7}', '1 day', '48 hours', 'shop');
SELECT count(*), pg_temp.second_changes_nothing() FROM idem_claim_stale('sms');
:overdue_days;

-- It outlasts its retention, also after an attempt that crashed before it marked its call.
SELECT pg_temp.age('42', 'k', '31 days');
SELECT records, pg_temp.second_changes_nothing() FROM idem_sweep(100);
:overdue_days;
SELECT outcome, context - 'call_key' FROM idem_claim_stale('sms');
SELECT pg_temp.age('42', 'k', '31 days');
SELECT records, pg_temp.second_changes_nothing() FROM idem_sweep(100);

-- A call whose lease is over stays for recovery.
SELECT attempt FROM idem_claim_stale('sms') \gset
SELECT idem_before_call(42, 'k', :attempt, '1 s') IS NOT NULL, pg_temp.age('42', 'k', '1 day');
SELECT pg_temp.second_changes_nothing();
SELECT outcome, pg_temp.second_changes_nothing() FROM idem_claim_stale('sms');
:overdue_days;

-- Once it is completed, it has its retention.
SELECT status, pg_temp.second_changes_nothing() FROM idem_complete(42, 'k', :attempt, 200, ''::text);
SELECT expires_at - completed_at = '48 hours' FROM idem.idempotency;

SELECT pg_temp.refused('SELECT ' || s) FROM unnest(ARRAY[
	$$idem_schedule(42, 'k', 'refund')$$, $$idem_schedule(42, 'l', NULL)$$, $$idem_schedule(42, NULL, 'sms')$$,
	$$idem_schedule(42, 'l', 'sms', '[]')$$, $$idem_schedule(42, 'l', 'sms', delay => '101 years')$$]) AS s;

-- Other spellings are the same key, also within one transaction.
\set id AAAAAAAA-0000-4000-8000-000000000000
SELECT (SELECT count(*) FROM idem_schedule(:'id', '"' || :'id' || '"', 'sms', delay => '-1 day')),
	(SELECT count(*) FROM idem_schedule(:'id'::uuid, :'id'::uuid, 'sms'));
:overdue_days;

-- A call that was only yielded is overdue too, and the sweep warns when it removes it.  An abandoned request is no call.
SELECT (idem_yield(42, 'yielded', attempt)).status FROM idem_try_insert(42, 'yielded', sha256(''), 'sms');
SELECT outcome FROM idem_try_insert(42, 'request', sha256('body'), 'order');
SELECT pg_temp.age('42', 'yielded', '10 days'), pg_temp.age('42', 'request', '20 days'), pg_temp.age('42', 'k', '3 days');
:overdue_days;
SELECT records FROM idem_sweep(100);

TRUNCATE idem.idempotency, idem.resolution;
