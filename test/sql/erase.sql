--
-- idem_erase: which records and verdicts lose their data
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
\getenv source PG_ABS_SRCDIR
\set refused :source '/sql/include/refused.sql'
\i :refused
\set asha aaaaaaaa-0000-4000-8000-000000000000
BEGIN;
DELETE FROM idem.idempotency;
DELETE FROM idem.resolution;

-- Two principals have the same keys, each with a verdict.  A response of this size leaves a digest.
SET LOCAL idem.max_response_bytes = 4;
SELECT count(*) AS claims
  FROM unnest(ARRAY[:'asha', 'ben']) AS principal, unnest('{capitals,completed,open,swept,unknown}'::text[]) AS key,
	   idem_try_insert(principal, key, sha256(''), context => '"private"', lease => '1 h');
SELECT count(*) AS completed
  FROM (SELECT * FROM idem.idempotency WHERE idempotency_key IN ('capitals', 'completed')) AS r,
	   idem_complete(principal_id, idempotency_key, attempt, 201, 'private');
SELECT count(*) AS unknown
  FROM (SELECT * FROM idem.idempotency WHERE idempotency_key = 'unknown') AS r,
	   idem_mark_unknown(principal_id, idempotency_key, attempt);
-- as 0.1.0 may have stored a UUID
UPDATE idem.idempotency SET principal_id = upper(principal_id)
 WHERE principal_id = :'asha' AND idempotency_key = 'capitals';
INSERT INTO idem.resolution (principal_id, idempotency_key, verdict, evidence, reason, resolved_by, resolved_at)
SELECT principal_id, idempotency_key, 'withdrawn', '"private"', 'private', 'operator', now() FROM idem.idempotency;
DELETE FROM idem.idempotency WHERE idempotency_key = 'swept';

SELECT idem_erase('ben', dry_run => true);
-- NULL is no dry run
SELECT idem_erase(:'asha', 'asked', dry_run => NULL);
SELECT left(principal_id, 3) AS principal, idempotency_key AS key, state, context,
	   response_digest IS NOT NULL AS digest, evidence, reason
  FROM idem.resolution LEFT JOIN idem.idempotency USING (principal_id, idempotency_key) ORDER BY 1, 2;

-- the proof of an earlier erasure stays
SELECT idem_erase(:'asha', 'asked again');
SELECT evidence, reason FROM idem.resolution WHERE verdict = 'erased' ORDER BY resolution_id;

SELECT left(pg_temp.refused($$SELECT idem_erase('')$$), 5) AS empty,
	   left(pg_temp.refused($$SELECT idem_erase(NULL)$$), 5) AS missing;
ROLLBACK;
