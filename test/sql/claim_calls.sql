--
-- idem_claim_calls and idem_postpone.  The races are in the spec "due".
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
TRUNCATE idem.idempotency;

CREATE PROCEDURE pg_temp.make_due(key text, due_for interval) LANGUAGE SQL AS $$
	UPDATE idem.idempotency SET lease_expires_at = now() - due_for WHERE idempotency_key = key;
$$;
CREATE PROCEDURE pg_temp.schedule(key text, due_for interval, namespace text DEFAULT 'live') LANGUAGE SQL AS $$
	SELECT FROM idem_schedule(42, key, 'sms', '{"to": 7}', namespace => namespace);
	CALL pg_temp.make_due(key, due_for);
$$;
-- A request that has died after its claim, so that its call may have been sent.
CREATE PROCEDURE pg_temp.crash(key text, due_for interval, dedup_window interval, namespace text DEFAULT 'live')
LANGUAGE SQL AS $$
	SELECT FROM idem_try_insert(42, key, sha256('body'), 'sms', call_timeout => '1 min', dedup_window => dedup_window,
		context => jsonb_build_object('call_key', idem_call_key(namespace, 42, key, sha256('body'))));
	CALL pg_temp.make_due(key, due_for);
$$;
CREATE FUNCTION pg_temp.claim(max_calls integer, dedup_window interval DEFAULT '1 day', namespace text DEFAULT 'live',
	newest boolean DEFAULT false) RETURNS text LANGUAGE SQL AS $$
	SELECT string_agg(coalesce(idempotency_key || CASE WHEN run THEN '' ELSE ' UNKNOWN' END,
		CASE WHEN other_namespace THEN 'only others' ELSE 'none' END), ', ')
	FROM idem_claim_calls('sms', namespace, '1 min', dedup_window, max_calls, newest => newest);
$$;

-- One statement claims and marks.  The attempt can be confirmed after the commit.
SELECT pg_temp.claim(1);
CALL pg_temp.schedule('a', '1 min');
SELECT attempt, resource_id, call_deadline, context FROM idem_claim_calls('sms', 'live', '1 min', '1 day') \gset
SELECT (attempt, resource_id, call_deadline, context) = (:attempt, :'resource_id', :'call_deadline', :'context'),
	state, tries, yielded, call_deadline - call_started_at, extract(epoch FROM dedup_until - call_started_at)::integer
FROM idem.idempotency;
SELECT count(*) FROM idem_confirm(42, 'a', :attempt);
SELECT pg_temp.claim(1);

-- It takes several only with a window, never more than it is asked for, and at most 16.
TRUNCATE idem.idempotency;
DO $$ BEGIN FOR n IN 10 .. 35 LOOP CALL pg_temp.schedule('k' || n, (60 - n) * interval '1 s'); END LOOP; END $$;
SELECT pg_temp.claim(5, '0');
SELECT pg_temp.claim(5, NULL);
SELECT pg_temp.claim(3);
SELECT pg_temp.claim(100);
SELECT pg_temp.claim(100);
SELECT count(*), count(call_started_at), count(dedup_until) FROM idem.idempotency;

-- A record that becomes UNKNOWN comes alone, and keeps its attempt.  The claim before it leaves it as it was.
TRUNCATE idem.idempotency;
CALL pg_temp.schedule('a', '5 min');
CALL pg_temp.crash('no window', '4 min', '0');
CALL pg_temp.crash('ends too soon', '3 min', '59 s');
CALL pg_temp.crash('in its window', '2 min', '1 day');
CALL pg_temp.schedule('b', '1 min');
CREATE TEMP TABLE earlier AS TABLE idem.idempotency;
SELECT pg_temp.claim(16);
SELECT count(*) FROM idem.idempotency AS r JOIN earlier AS e ON r::text = e::text;
SELECT pg_temp.claim(16);
SELECT pg_temp.claim(16);
SELECT pg_temp.claim(16);
SELECT idempotency_key, r.state, r.attempt = e.attempt, r.unknown_reason
FROM idem.idempotency AS r JOIN earlier AS e USING (idempotency_key) ORDER BY 1;

-- Calls of another namespace are passed over, also where they would become UNKNOWN, and are not even locked.
TRUNCATE idem.idempotency;
CALL pg_temp.schedule('scheduled', '6 min');
CALL pg_temp.crash('requested', '5 min', '1 day');
CALL pg_temp.crash('uncertain', '4 min', '0');
CALL pg_temp.schedule('own', '3 min', 'staging');
CALL pg_temp.crash('own request', '2 min', '1 day', 'staging');
CALL pg_temp.schedule('without a call key', '1 min', NULL);
TRUNCATE earlier;
INSERT INTO earlier TABLE idem.idempotency;
CREATE TEMP TABLE versions AS SELECT idempotency_key, xmax::text AS locker FROM idem.idempotency;
SELECT pg_temp.claim(16, namespace => 'staging');
SELECT pg_temp.claim(16, namespace => 'staging');
SELECT pg_temp.claim(16, namespace => 'staging', newest => true);
SELECT r.idempotency_key FROM idem.idempotency AS r JOIN earlier AS e ON r::text = e::text
JOIN versions AS v ON (v.idempotency_key, v.locker) = (r.idempotency_key, r.xmax::text) ORDER BY 1;
SELECT pg_temp.claim(1);
SELECT pg_temp.claim(1, namespace => NULL);
SELECT pg_temp.claim(1);
SELECT pg_temp.claim(1, namespace => 'staging');

-- The list of UNKNOWN records tells them apart too.
UPDATE idem.idempotency SET call_deadline = now() - interval '1 day' WHERE state = 'UNKNOWN';
SELECT namespace, idempotency_key, is_own
FROM unnest('{live,staging,NULL}'::text[]) AS namespace, idem_list_unknown('sms', namespace);

-- A call stays the worker's own if a retry with a new kind of hash has resumed it.
TRUNCATE idem.idempotency;
CALL pg_temp.crash('rehashed', '1 min', '1 day');
SELECT outcome FROM idem_try_insert(42, 'rehashed', sha256('new'), 'sms', call_timeout => '1 min',
	dedup_window => '1 day', also_accept => ARRAY[sha256('body')]);
CALL pg_temp.make_due('rehashed', '1 min');
SELECT pg_temp.claim(1);

-- With newest, a new call passes a backlog.
TRUNCATE idem.idempotency;
CALL pg_temp.schedule('old', '2 min');
CALL pg_temp.schedule('new', '1 s');
SELECT pg_temp.claim(1, newest => true);

-- idem_postpone changes only when the record is due, and why it fails.
TRUNCATE idem.idempotency;
CALL pg_temp.crash('failing', '2 min', '0');
CALL pg_temp.schedule('healthy', '1 min');
TRUNCATE earlier;
INSERT INTO earlier TABLE idem.idempotency;
BEGIN;
SELECT pg_temp.claim(16);
ROLLBACK;
SELECT idem_postpone('42', 'failing', 'KeyError');
SELECT string_agg(key, ', ' ORDER BY key)
FROM idem.idempotency AS r JOIN earlier AS e USING (idempotency_key), jsonb_each(to_jsonb(r))
WHERE to_jsonb(e) -> key <> value;
SELECT lease_expires_at - unknown_at, unknown_reason FROM idem.idempotency WHERE idempotency_key = 'failing';
SELECT value > 0 FROM idem.metrics WHERE name = 'idem_calls_failing_seconds';
UPDATE idem.idempotency SET lease_expires_at = now() + '1 h' WHERE idempotency_key = 'failing';
SELECT pg_temp.claim(16);

-- It leaves alone a record that is not due, or is gone.
SELECT idem_postpone('42', 'failing', 'again'), idem_postpone('42', 'healthy', 'again'), idem_postpone('42', 'x', 'y');

-- A late answer is still stored, an operator can still cancel, and the next claim still does not send the call again.
SELECT attempt FROM earlier WHERE idempotency_key = 'failing' \gset
BEGIN;
SELECT status FROM idem_complete(42, 'failing', :attempt, 201, 'late'::text);
ROLLBACK;
BEGIN;
SELECT idem_cancel(42, 'failing', 'test');
ROLLBACK;
SELECT idem_unschedule(42, 'failing', 'sms');
CALL pg_temp.make_due('failing', '1 s');
SELECT pg_temp.claim(16);

-- The wait grows with the time for which the record has been failing, up to ten minutes, but not past its window.
TRUNCATE idem.idempotency;
CALL pg_temp.schedule('1 minute', '1 s');
CALL pg_temp.schedule('1 day', '1 s');
CALL pg_temp.crash('1 day; but the window ends', '1 s', '3 min');
CALL pg_temp.crash('1 day; before a crash', '1 s', '0');
UPDATE idem.idempotency SET unknown_at = now() - split_part(idempotency_key, ';', 1)::interval,
	unknown_reason = 'HTTP 503; claim failed: KeyError', yielded = idempotency_key NOT LIKE '%crash';
SELECT count(*) FILTER (WHERE idem_postpone(principal_id, idempotency_key, 'TypeError')) FROM idem.idempotency;
SELECT idempotency_key, unknown_reason, CASE idempotency_key
		WHEN '1 minute' THEN lease_expires_at - unknown_at BETWEEN '125 s' AND '4 min'
		WHEN '1 day' THEN lease_expires_at - now() BETWEEN '7 min' AND '10 min'
		WHEN '1 day; but the window ends' THEN dedup_until - lease_expires_at = '65 s'
		ELSE lease_expires_at - unknown_at = '5 s'
	END
FROM idem.idempotency ORDER BY 1;

-- A record that would expire is kept.
TRUNCATE idem.idempotency;
SELECT attempt FROM idem_try_insert(42, 'yielded', sha256(''), 'sms') \gset
SELECT status FROM idem_yield(42, 'yielded', :attempt);
SELECT idem_postpone('42', 'yielded', 'KeyError');
SELECT expires_at IS NULL FROM idem.idempotency;

-- Arguments
CALL pg_temp.make_due('yielded', '1 s');
SELECT pg_temp.refused($$SELECT idem_claim_calls(NULL, 'live', '1 min')$$);
SELECT pg_temp.refused($$SELECT idem_claim_calls('sms', 'live', NULL)$$);
SELECT pg_temp.refused($$SELECT idem_claim_calls('sms', 'live', '0')$$);
SELECT pg_temp.refused($$SELECT idem_claim_calls('sms', 'live', '1 min', '91 days')$$);
SELECT pg_temp.refused($$SELECT idem_claim_calls('sms', 'live', '1 min', max_calls => 0)$$);
SELECT pg_temp.refused($$SELECT idem_claim_calls('sms', 'live', '1 min', last_bookmark => '"text"')$$);
SELECT pg_temp.refused($$SELECT idem_postpone('42', 'yielded', NULL)$$);

-- In a copy, it refuses, or else says why it claims nothing.
INSERT INTO idem.paused (reason) VALUES ('clone');
SELECT pg_temp.refused($$SELECT idem_claim_calls('sms', 'live', '1 min')$$);
SELECT run, copy_reason FROM idem_claim_calls('sms', 'live', '1 min', wait_in_copy => true);
DELETE FROM idem.paused WHERE reason = 'clone';
TRUNCATE idem.idempotency;
