--
-- The functions that only the packages call.  The conformance cases check them through each package.
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
\getenv source PG_ABS_SRCDIR
\set refused :source '/sql/include/refused.sql'
\i :refused
\set SHOW_CONTEXT never
\pset format unaligned
\pset tuples_only on
SET idem.lease = '1h';
TRUNCATE idem.idempotency, idem.inbox;

CREATE FUNCTION pg_temp.hash_of(key text, path text, content bytea, own bytea DEFAULT NULL) RETURNS bytea
LANGUAGE SQL AS $$
	SELECT FROM idem_begin_request('42', key, 'order', 'POST', path, content, 'exact', own, NULL, NULL,
		NULL, NULL, NULL, NULL);
	SELECT request_hash FROM idem.idempotency WHERE idempotency_key = key;
$$;

-- The hashes are those of the manual, which earlier packages have stored.
SELECT pg_temp.hash_of('body', NULL, '{"a": 1}') = idem_hash('{"a":1}'::text),
	pg_temp.hash_of('nothing', NULL, NULL) = sha256(''),
	pg_temp.hash_of('both', '/a', '{"a": 1}') = idem_request_hash('POST', '/a', '{"a":1}'::text),
	pg_temp.hash_of('path', '/a', NULL) = idem_request_hash('POST', '/a'),
	pg_temp.hash_of('own', NULL, NULL, sha256('own')) = sha256('own');

-- A call gets its key and its mark.  The transaction's identity comes with it, and its COMMIT's warnings get through.
SET client_min_messages = error;
BEGIN;
SELECT outcome, idempotency_key, xid = pg_current_xact_id()::text, pid = pg_backend_pid(),
	context = jsonb_build_object('cents', 5, 'call_key', idem_call_key('live', 42, 'pay', sha256('')))
FROM idem_begin_request('42', '"pay"', 'payment', NULL, NULL, NULL, 'exact', NULL, NULL, NULL,
		'live', '1 min', '1 day', '{"cents": 5}'),
	json_to_record(answer::json) AS member (outcome text, idempotency_key text, xid text, pid integer);
SHOW client_min_messages;
SELECT attempt, pg_current_xact_id() AS claim_xid FROM idem.idempotency WHERE idempotency_key = 'pay' \gset
COMMIT;
SET client_min_messages = warning;

-- Each call of a claim has to be confirmed.
SELECT count(*) FROM idem_confirm_calls('{42}', '{pay}', ARRAY[:attempt]::text);
\set VERBOSITY sqlstate
SELECT count(*) FROM idem_confirm_calls('{42,42}', '{pay,absent}', ARRAY[:attempt, :attempt]::text);
\set VERBOSITY default

-- A hold is at least as long as the lease, and does nothing if the window would then be over.
SELECT idem_hold_call('42', 'pay', :attempt, 'timeout', '24 h', '1 min', '10 min');
SELECT yielded, unknown_reason FROM idem.idempotency WHERE idempotency_key = 'pay';
SELECT idem_hold_call('42', 'pay', :attempt, 'timeout', '1 min', '1 min', '10 min');
SELECT yielded, unknown_reason, lease_expires_at >= claimed_at + '1 h'
FROM idem.idempotency WHERE idempotency_key = 'pay';

-- In another transaction than the one that it names, the completion stores nothing.
SELECT idem_end_request(:'claim_xid', '42', 'pay', :'attempt', '201', 'paid', '{"A": "b"}')::jsonb - 'pid';
SELECT state FROM idem.idempotency WHERE idempotency_key = 'pay';
SELECT idem_end_request(NULL, '42', 'pay', :'attempt', '201', 'paid', '{"A": "b"}')::jsonb -> 'headers';
SELECT answer::jsonb - 'pid' - 'resource_id', convert_from(body, 'UTF8')
FROM idem_begin_request('42', 'pay', 'payment', NULL, NULL, NULL, 'exact', NULL, NULL, NULL,
	'live', '1 min', '1 day', '{}');

-- A call is due at a time, or after a delay whose days have 24 hours in any time zone.  The past counts as now.
TRUNCATE idem.idempotency;
SET TimeZone = 'Europe/Berlin';
SELECT count(attempt) FROM (VALUES
	('at a time', NULL, '2100-01-01 12:00+00'), ('in the past', NULL, '1999-01-01'), ('negative', '-1 day', NULL),
	('100 days', '100 days', NULL), ('200 days', '200 days', NULL), ('300 days', '300 days', NULL)
) AS given (key, delay, due_at),
	idem_schedule_call('42', key, 'sms', NULL, delay::interval, due_at::timestamptz, NULL, 'live');
RESET TimeZone;
SELECT idempotency_key, CASE idempotency_key
	WHEN 'at a time' THEN lease_expires_at - '2100-01-01 12:00+00' ELSE lease_expires_at - claimed_at END
FROM idem.idempotency ORDER BY 1;
SELECT attempt IS NULL FROM idem_schedule_call('42', 'negative', 'sms', NULL, NULL, NULL, NULL, 'live');
SELECT pg_temp.refused($$SELECT idem_schedule_call('42', 'never', 'sms', NULL, NULL, 'infinity', NULL, 'live')$$);

-- A member of a group learns the server's mark, and its effect has the application's own lock_timeout.
BEGIN;
SET LOCAL lock_timeout = '7s';
SELECT outcomes, server = inbox_server(), xid = pg_current_xact_id()::text
FROM json_to_record(idem_begin_messages_in_group('wallet', '{a,a}', '{t,t}', '{k,k}', NULL)::json)
	AS member (outcomes text[], server text, xid text);
SHOW lock_timeout;
COMMIT;
SELECT idem_begin_messages('wallet', '{a}', '{t}', '{k}', NULL)::jsonb - 'pid';
TRUNCATE idem.idempotency, idem.inbox;
