--
-- How long a scheduled call's key and context are kept
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
\getenv source PG_ABS_SRCDIR
\set refused :source '/sql/include/refused.sql'
\i :refused
\set age :source '/sql/include/age.sql'
\i :age
\pset format unaligned
\pset tuples_only on
TRUNCATE idem.idempotency, idem.resolution;

CREATE FUNCTION pg_temp.schedule(key text, context jsonb DEFAULT '{"phone": "555"}', retention interval DEFAULT NULL)
	RETURNS boolean LANGUAGE SQL AS $$
	SELECT count(*) = 1 FROM idem_schedule('billing', key, 'charge', context, retention => retention, namespace => 'n')
$$;
-- What a worker does with all due calls.  The provider answers the one named "gone" with a 410.
CREATE FUNCTION pg_temp.claim() RETURNS TABLE (key text, context jsonb) LANGUAGE SQL AS $$
	SELECT c.idempotency_key, c.context - 'call_key'
	FROM idem_claim_stale('charge', 100) AS c,
		idem_before_call(c.principal_id, c.idempotency_key, c.attempt, '1 s')
	ORDER BY 1
$$;
CREATE FUNCTION pg_temp.complete() RETURNS bigint LANGUAGE SQL AS $$
	SELECT count(*)
	FROM (SELECT * FROM idem.idempotency WHERE state = 'IN_PROGRESS' OFFSET 0) AS r,
		idem_complete(principal_id, idempotency_key, attempt,
			CASE idempotency_key WHEN 'gone' THEN 410 ELSE 204 END, ''::bytea)
$$;
CREATE FUNCTION pg_temp.sweep_after(days integer) RETURNS text LANGUAGE SQL AS $$
	SELECT pg_temp.age(principal_id, idempotency_key, days * interval '24 h') FROM idem.idempotency;
	SELECT format('%s records, %s responses', records, responses) FROM idem.sweep_records(100);
$$;
CREATE TEMPORARY VIEW kept AS
SELECT idempotency_key, justify_hours(expires_at - completed_at), context - 'call_key' AS context,
	context ->> 'call_key' = idem_call_key('n', principal_id, idempotency_key, sha256('charge'))::text AS has_call_key
FROM idem.idempotency ORDER BY 1;

-- The key is kept for 400 days, unless the call has a retention of its own.
SELECT pg_temp.schedule('42:2027-01'), pg_temp.schedule('gone'), pg_temp.schedule('bare', NULL),
	pg_temp.schedule('weekly', retention => '2 days'), pg_temp.schedule('own', retention => '35 days'),
	pg_temp.schedule('cancelled');
SELECT idem_cancel('billing', 'cancelled', 'by mistake');
SELECT count(*) FROM pg_temp.claim();
SELECT pg_temp.complete();
SELECT pg_temp.sweep_after(1);
TABLE kept;

-- The context goes with the response, unless the call was cancelled or has its own retention.
SELECT pg_temp.sweep_after(3);
TABLE kept;
SELECT pg_temp.schedule('42:2027-01') AS again, pg_temp.schedule('weekly', retention => '2 days') AS reused;
SELECT idem_unschedule('billing', 'weekly', 'charge');

-- Only a call that has lost nothing can be made again.
SELECT pg_temp.refused($$SELECT idem_withdraw('billing', '42:2027-01', 'r')$$);
SELECT pg_temp.refused($$SELECT idem_withdraw('billing', '42:2027-01', 'r', '"not charged"')$$);
SELECT key, idem_withdraw('billing', key, 'r', '"not charged"') FROM unnest('{bare,cancelled,own}'::text[]) AS key;
SELECT * FROM pg_temp.claim();
SELECT pg_temp.complete();

-- A job that schedules the month's charge on each day of a year gets no second call.
SELECT pg_temp.sweep_after(395);
SELECT pg_temp.schedule('42:2027-01');
SELECT pg_temp.sweep_after(2);
SELECT idempotency_key FROM kept;

-- idem_erase leaves the same as the sweep, also of a cancelled call.
DELETE FROM idem.idempotency WHERE true;
SELECT pg_temp.schedule('erased', retention => '35 days'), pg_temp.schedule('bare', NULL);
SELECT idem_cancel('billing', key, 'asked') FROM unnest('{erased,bare}'::text[]) AS key;
SELECT idem_erase('billing'), idem_erase('billing');
TABLE kept;
SELECT pg_temp.refused($$SELECT idem_withdraw('billing', 'erased', 'r')$$);
SELECT idem_withdraw('billing', 'bare', 'r');

-- A longer idem.record_retention counts, and a shorter one does not.
DELETE FROM idem.idempotency WHERE true;
SET idem.record_retention = '90min';
SELECT pg_temp.schedule('short'), idem_cancel('billing', 'short', 'r');
SET idem.record_retention = '500d';
SELECT pg_temp.schedule('long'), idem_cancel('billing', 'long', 'r');
SET idem.record_retention = '-1';
SELECT pg_temp.schedule('forever'), idem_cancel('billing', 'forever', 'r');
RESET idem.record_retention;
SELECT idempotency_key, justify_hours(least(expires_at - completed_at, '9999 days')) FROM idem.idempotency ORDER BY 1;

TRUNCATE idem.idempotency, idem.resolution;
