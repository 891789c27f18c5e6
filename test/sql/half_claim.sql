--
-- A claim that has committed without a response
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
\getenv source PG_ABS_SRCDIR
\set age :source '/sql/include/age.sql'
\i :age
\pset format unaligned
\pset tuples_only on
TRUNCATE idem.idempotency, idem.resolution;
\set records 'SELECT idempotency_key, state, tries, unknown_reason, expires_at IS NULL FROM idem.idempotency ORDER BY 1'

-- This work returns before idem_complete.  Its retry does not run it again, and an operator finds the record.
CREATE TEMP TABLE effect (key text);
CREATE FUNCTION pg_temp.work(key text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	claim CONSTANT idem.idem_claim := idem_try_insert('p', key, sha256(''), 'order');
BEGIN
	INSERT INTO effect SELECT key WHERE claim.run;
	RETURN concat_ws(' ', claim.outcome, claim.changed, claim.status);
END
$$;
SELECT pg_temp.work('half');
SELECT pg_temp.work('half');
SELECT pg_temp.age('p', 'half', '1 hour');
BEGIN READ ONLY;
SELECT outcome, changed FROM idem_try_insert('p', 'half', sha256(''));
COMMIT;
SELECT outcome FROM idem_lookup('p', 'half');
SELECT pg_temp.work('half');
SELECT pg_temp.work('half');
SELECT count(*) FROM effect;
:records;

-- Once the operator has it run again, the same holds for that attempt.
SELECT idem_retry('p', 'half', evidence => '"its rows were removed"');
SELECT pg_temp.work('half');
SELECT pg_temp.age('p', 'half', '1 hour');
SELECT pg_temp.work('half');
SELECT count(*) FROM effect;

-- An attempt that was only slow can still complete.
SELECT attempt FROM idem.idempotency \gset
SELECT status FROM idem_complete('p', 'half', :attempt, 201, '{}'::jsonb);
SELECT pg_temp.work('half');
TRUNCATE idem.idempotency, idem.resolution;

-- A claim that names a lease or a call resumes, and so does any claim after a yield or a call that can be repeated.
SELECT count(*) FILTER (WHERE run)
FROM unnest('{many,setting,lease,call,yielded,called}'::text[]) AS key, idem_try_insert('p', key, sha256(''));
SELECT (idem_yield('p', 'yielded', attempt)).status FROM idem.idempotency WHERE idempotency_key = 'yielded';
SELECT idem_before_call('p', 'called', attempt, '10 s', '1 day') IS NOT NULL
FROM idem.idempotency WHERE idempotency_key = 'called';
SELECT count(pg_temp.age('p', key, '1 hour')) FROM unnest('{many,setting,lease,call,yielded,called}'::text[]) AS key;
SELECT outcome FROM idem_try_insert('p', 'lease', sha256(''), lease => '30 s');
SELECT outcome FROM idem_try_insert('p', 'call', sha256(''), call_timeout => '10 s');
SELECT idempotency_key, outcome
FROM idem_try_insert_many('p', '{many,yielded,called}'::text[], array_fill(sha256(''), '{3}'));
SET idem.lease = '5 min';
SELECT outcome FROM idem_try_insert('p', 'setting', sha256(''));
:records;
TRUNCATE idem.idempotency;

-- Recovery resumes such a record, for the lease of the setting.
SELECT count(*) FILTER (WHERE run)
FROM unnest('{stale,due,newest}'::text[]) AS key, idem_try_insert('p', key, sha256(''), key);
SELECT count(pg_temp.age('p', key, '1 hour')) FROM unnest('{stale,due,newest}'::text[]) AS key;
SELECT outcome FROM idem_claim_stale('stale');
SELECT outcome FROM idem_claim_due('due', NULL);
SELECT outcome FROM idem_claim_newest('newest');
SELECT DISTINCT extract(epoch FROM lease_expires_at - claimed_at)::integer FROM idem.idempotency;
RESET idem.lease;
TRUNCATE idem.idempotency;
