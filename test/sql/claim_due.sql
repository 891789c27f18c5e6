--
-- idem_claim_due.  The races are in the spec "due", and its cost under an old snapshot is in old_snapshot.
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

CREATE TEMP TABLE worker AS SELECT NULL::jsonb AS bookmark;
CREATE PROCEDURE pg_temp.schedule(key text, due_for interval) LANGUAGE SQL AS $$
	SELECT FROM idem_schedule(42, key, 'sms', '{"to": 7}');
	UPDATE idem.idempotency SET lease_expires_at = now() - due_for WHERE idempotency_key = key;
$$;
-- How long a bookmark lasts depends on the machine's speed, so this sets it.
CREATE FUNCTION pg_temp.claim(lasts interval DEFAULT '10 s') RETURNS text LANGUAGE SQL AS $$
	UPDATE worker SET bookmark = claim.bookmark
	FROM worker AS w,
		idem_claim_due('sms', w.bookmark || jsonb_build_object('until', clock_timestamp() + lasts)) AS claim
	RETURNING coalesce(claim.idempotency_key || ': ' || claim.outcome, 'none');
$$;
CREATE PROCEDURE pg_temp.start_over() LANGUAGE SQL AS $$
	DELETE FROM idem.idempotency;
	UPDATE worker SET bookmark = NULL;
$$;

-- Without a due call, there is only a bookmark.  It expires within 10 seconds, and looks back 2.
CALL pg_temp.schedule('not due', '-1 hour');
SELECT count(*) FROM idem_schedule(42, 'of another operation', 'mail');
SELECT jsonb_strip_nulls(to_jsonb(claim)) - 'bookmark',
	(bookmark ->> 'until')::timestamptz BETWEEN now() AND clock_timestamp() + '10 s',
	(bookmark ->> 'since')::timestamptz + '2 s' BETWEEN now() AND clock_timestamp()
FROM idem_claim_due('sms', NULL) AS claim;

-- The claim is that of idem_claim_stale, and its attempt owns the record.
CALL pg_temp.schedule('second', '1 min');
CALL pg_temp.schedule('first', '2 min');
BEGIN;
SELECT to_jsonb(claim) - 'attempt' AS stale FROM idem_claim_stale('sms') AS claim \gset
ROLLBACK;
SELECT idempotency_key, to_jsonb(claim) - 'attempt' - 'bookmark' = :'stale',
	(idem_complete(principal_id, idempotency_key, attempt, 204, ''::bytea)).status
FROM idem_claim_due('sms', 'null') AS claim;

-- A search from a bookmark does not prolong it.
SELECT claim.bookmark -> 'until' = given -> 'until'
FROM jsonb_build_object('since', now(), 'until', clock_timestamp() + '10 s') AS given,
	idem_claim_due('sms', given) AS claim;

-- A call behind the bookmark is found once that has expired, or when the clock has stepped back.
SELECT pg_temp.claim();
CALL pg_temp.schedule('behind', '1 hour');
SELECT pg_temp.claim();
SELECT pg_temp.claim(lasts => '-1 s');
CALL pg_temp.schedule('further behind', '2 hours');
SELECT pg_temp.claim(lasts => '1 min');

-- The next claim finds a call that the worker has rolled back, and those with the same due time.
CALL pg_temp.start_over();
BEGIN;
CALL pg_temp.schedule('a', '1 min');
CALL pg_temp.schedule('b', '1 min');
CALL pg_temp.schedule('c', '1 min');
COMMIT;
BEGIN;
SELECT bookmark FROM idem_claim_due('sms', NULL) \gset
ROLLBACK;
UPDATE worker SET bookmark = :'bookmark';
SELECT pg_temp.claim() FROM generate_series(1, 4) ORDER BY 1;

-- A call without tries left becomes UNKNOWN.  idem_retry puts it ahead of the bookmark.
CALL pg_temp.start_over();
CALL pg_temp.schedule('exhausted', '1 min');
UPDATE idem.idempotency SET tries = 100;
SELECT pg_temp.claim() FROM generate_series(1, 2);
SELECT count(*) FROM idem_retry(42, 'exhausted', evidence => '{"ticket": 1}');
SELECT pg_temp.claim();

-- Neither search takes an expired record, or one of its own transaction.
CALL pg_temp.start_over();
CALL pg_temp.schedule('expired', '1 min');
UPDATE idem.idempotency SET expires_at = now();
BEGIN;
CALL pg_temp.schedule('own', '1 min');
SELECT pg_temp.claim();
SELECT count(*) FROM idem_claim_newest('sms');
UPDATE idem.idempotency SET unknown_at = now();
SELECT count(*) FROM idem_claim_newest('sms');
ROLLBACK;

-- A record that expires between the search and the claim is not started anew.
SELECT pg_temp.refused($$
	SELECT idem.claim_by_key(operation, principal_id, idempotency_key, request_hash) FROM idem.idempotency$$);
SELECT operation, context, expires_at < now() FROM idem.idempotency;

-- If the key can't be claimed after all, the oldest call is.
CALL pg_temp.schedule('not due', '-1 hour');
CALL pg_temp.schedule('oldest', '1 min');
SELECT claim.idempotency_key, claim.outcome
FROM idem.idempotency AS r, idem.claim_by_key('sms', r.principal_id, r.idempotency_key, r.request_hash) AS claim
WHERE r.idempotency_key = 'not due';

-- Principals and keys that 0.1.0 stored, and that are refused or spelled differently today
CALL pg_temp.start_over();
CREATE TEMP TABLE spellings (n, principal, key) AS VALUES
	(1, 'p', 'null'), (2, 'undefined', 'a,b'), (3, 'p', ' a'), (4, 'p', '"a"'), (5, 'p', '"a'), (6, 'p', 'a'),
	(7, '0190A5B2-AAAA-7BBB-8CCC-DDDDEEEEFFFF', '0190A5B2-AAAA-7BBB-8CCC-DDDDEEEEFFFF');
SELECT count(*) FROM spellings, idem_schedule(42, n, 'sms');
UPDATE idem.idempotency SET principal_id = principal, idempotency_key = key
FROM spellings WHERE idempotency_key = n::text;
SELECT pg_temp.claim() FROM spellings;
SELECT count(*), bool_and(lease_expires_at > now()) FROM idem.idempotency;

SELECT pg_temp.refused($$SELECT idem_claim_due(NULL, NULL)$$);
SELECT pg_temp.refused($$SELECT idem_claim_due('sms', to_jsonb(bookmark::text)) FROM worker$$);
BEGIN READ ONLY;
SELECT left(pg_temp.refused($$SELECT idem_claim_due('sms', NULL)$$), 5);
COMMIT;
TRUNCATE idem.idempotency, idem.resolution;
