--
-- idem_defer and idem_unschedule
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
\set show 'SELECT state, tries, call_started_at IS NOT NULL AS marked, expires_at IS NULL AS kept, unknown_reason FROM idem.idempotency'
\set delay_hours 'SELECT round(extract(epoch FROM lease_expires_at - clock_timestamp()) / 3600) FROM idem.idempotency'
\set failing_hours 'SELECT round(value / 3600) FROM idem.metrics WHERE name = ''idem_calls_failing_seconds'''

-- Claims the due call and marks it, as recovery does.
CREATE FUNCTION pg_temp.begin_call(dedup_window interval DEFAULT '0') RETURNS bigint LANGUAGE SQL AS $$
	SELECT attempt FROM idem_claim_stale('sms')
	WHERE idem_before_call(principal_id, idempotency_key, attempt, '1 hour', dedup_window) IS NOT NULL
$$;

-- A call that was not sent loses its mark, stays due for ever, and uses up no tries.
SELECT count(*) FROM idem_schedule(42, 'k', 'sms', '{"to": 7}');
SELECT pg_temp.begin_call() AS attempt \gset
SELECT idem_defer(42, 'k', :attempt, 'refused', '2 hours', not_sent => true);
:show;
:delay_hours;
SELECT pg_temp.refused(format($$SELECT idem_defer(42, 'k', %s, 'again', '0', not_sent => true)$$, :attempt));
SELECT pg_temp.age('42', 'k', '31 days');
SELECT records FROM idem_sweep(100);
:failing_hours;
SELECT state, unknown_reason, round(extract(epoch FROM age) / 3600) FROM idem.unresolved;

-- That also works after the lease.  The delay grows with the time since the first failure, up to max_delay.
SELECT pg_temp.begin_call() AS attempt \gset
SELECT pg_temp.age('42', 'k', '2 hours');
SELECT idem_defer(42, 'k', :attempt, 'HTTP 429', '1 hour', '5 hours', not_sent => true);
:show;
:delay_hours;

-- Without max_delay it does not grow.
SELECT pg_temp.age('42', 'k', '5 hours');
SELECT idem_defer(42, 'k', pg_temp.begin_call(), 'HTTP 429', '0', not_sent => true);
:delay_hours;

-- Without not_sent the mark stays, so the call is not made again.
SELECT idem_defer(42, 'k', pg_temp.begin_call(), 'timeout', '0');
SELECT idem_unschedule(42, 'k', 'sms');
SELECT outcome FROM idem_claim_stale('sms');
:failing_hours;
SELECT idem_unschedule(42, 'k', 'sms');
TRUNCATE idem.idempotency;

-- With a window the mark stays too, and the window keeps running.
SELECT count(*) FROM idem_schedule(42, 'k', 'sms');
SELECT idem_defer(42, 'k', pg_temp.begin_call('24 hours'), 'refused', '1 hour', '100 hours', not_sent => true);
SELECT dedup_until - interval '3 hours' AS window_ends FROM idem.idempotency \gset
SELECT pg_temp.age('42', 'k', '3 hours');
SELECT idem_defer(42, 'k', pg_temp.begin_call('24 hours'), 'refused', '1 hour', '100 hours', not_sent => true);
:show;
:delay_hours;
SELECT dedup_until = :'window_ends' FROM idem.idempotency;

-- The delay leaves time for one more call within the window.
SELECT pg_temp.age('42', 'k', '13 hours');
SELECT idem_defer(42, 'k', pg_temp.begin_call('24 hours'), 'refused', '1 hour', '100 hours');
:delay_hours;
SELECT pg_temp.age('42', 'k', '6 hours');
:failing_hours;
SELECT pg_temp.begin_call('24 hours') AS attempt \gset
SELECT status FROM idem_complete(42, 'k', :attempt, 204, ''::text);
SELECT idem_unschedule(42, 'k', 'sms');

SELECT pg_temp.refused('SELECT ' || s) FROM unnest(ARRAY[
	$$idem_defer(42, 'none', 1, 'r', '0')$$, $$idem_defer(42, 'k', 0, 'r', '0')$$, $$idem_defer(42, 'k', NULL, 'r', '0')$$,
	$$idem_defer(42, 'k', 1, 'r', NULL)$$, $$idem_defer(42, 'k', 1, 'r', '-1 s')$$, $$idem_defer(NULL, 'k', 1, 'r', '0')$$,
	$$idem_unschedule(42, 'k', 'refund')$$, $$idem_unschedule(42, 'k', NULL)$$, $$idem_unschedule(42, NULL, 'sms')$$]) AS s;
TRUNCATE idem.idempotency;

-- When the window ends, the reason keeps the last failure, whether the claim or its owner gives up.  An attempt that has
-- made a call has a reason of its own.
\set reason 'SELECT unknown_reason FROM idem.unresolved; TRUNCATE idem.idempotency'
\set fail_once 'SELECT count(*) FROM idem_schedule(42, ''k'', ''sms''); SELECT idem_defer(42, ''k'', pg_temp.begin_call(''24 hours''), ''not sent: HTTP 401'', ''0'', not_sent => true)'
:fail_once;
SELECT pg_temp.age('42', 'k', '25 hours');
SELECT outcome FROM idem_claim_stale('sms');
:reason;
:fail_once;
SELECT pg_temp.age('42', 'k', '23 hours 30 min');
SELECT (idem_mark_unknown(42, 'k', attempt, 'the call would end after dedup_window')).status FROM idem_claim_stale('sms');
:reason;
:fail_once;
SELECT pg_temp.age('42', 'k', '2 hours');
SELECT status FROM idem_mark_unknown(42, 'k', pg_temp.begin_call('24 hours'), 'timeout');
:reason;

-- Unscheduling frees the key, in any spelling, and rolls back with its transaction.
\set id AAAAAAAA-0000-4000-8000-000000000000
SELECT count(*) FROM idem_schedule(:'id'::uuid, :'id'::uuid, 'sms', delay => '1 day');
BEGIN;
SELECT idem_unschedule(:'id', '"' || :'id' || '"', 'sms');
SELECT idem_unschedule(:'id', :'id', 'sms');
SELECT count(*) FROM idem_schedule(:'id', :'id', 'sms', delay => '2 days');
:delay_hours;
ROLLBACK;
:delay_hours;

-- It is too late while an attempt owns the call, and no longer once that has not sent it.
SELECT pg_temp.age(lower(:'id'), lower(:'id'), '1 day');
SELECT attempt FROM idem_claim_stale('sms') \gset
SELECT idem_unschedule(:'id', :'id', 'sms');
SELECT idem_before_call(:'id', :'id', :attempt, '1 hour') IS NOT NULL;
SELECT idem_defer(:'id', :'id', :attempt, 'refused', '1 hour', not_sent => true);
SELECT idem_unschedule(:'id', :'id', 'sms');
SELECT count(*) FROM idem.idempotency;

-- Each operation with failing calls has a gauge, up to the 100 that have failed longest.
TRUNCATE idem.idempotency;
SELECT count(*) FROM generate_series(1, 210) AS n, idem_schedule(42, n, 'operation ' || n % 105);
\set by_operation 'FROM idem.metrics WHERE name = ''idem_operation_failing_seconds'''
SELECT count(*) :by_operation;
UPDATE idem.idempotency SET unknown_at = now() - idempotency_key::integer * interval '1 hour';
SELECT count(*), round(min(value) / 3600) :by_operation;
SELECT labels ->> 'operation', round(value / 3600) :by_operation ORDER BY value DESC LIMIT 2;
:failing_hours;
TRUNCATE idem.idempotency;
