--
-- Generated keys, principals and headers.  The digests hold the parsers of the extension and of the plain install equal.
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;

-- One to most pieces, chosen by the seed.
CREATE FUNCTION pg_temp.mix(seed integer, most integer, VARIADIC pieces text[]) RETURNS text LANGUAGE SQL AS $$
	SELECT string_agg(pieces[1 + get_byte(lot, i) % cardinality(pieces)], '' ORDER BY i)
	FROM sha256(int4send(seed)) AS lot, generate_series(1, 1 + get_byte(lot, 0) % most) AS i
$$;
CREATE FUNCTION pg_temp.word(seed integer, most integer) RETURNS text LANGUAGE SQL AS $$
	SELECT pg_temp.mix(seed, most, '', 'a', 'B', '1', '-', ' ', ',', '"', '\"', '\\', '\', ']', ';v', '=', '%', E'\t', E'\n', chr(127), chr(133), chr(233),
		'null', 'nil', repeat('7', 255), '8e03978e-40d5-43dd-bc93-6894a57f9324', '8E03978E-40D5-43DD-BC93-6894A57F9324', '00000000-0000-0000-0000-000000000000')
$$;

-- What a request comes to, beside a record with the key "old" as 0.1.0 would have stored it.  It is rolled back.
CREATE FUNCTION pg_temp.request(principal text, key text, old text, headers jsonb) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	claim		record;
	result		text;
	argument	text;
BEGIN
	INSERT INTO idem.idempotency (principal_id, idempotency_key, request_hash, state, attempt, claim_xid, resource_id, created_at, claimed_at, lease_expires_at)
		SELECT principal, old, sha256('one'), 'IN_PROGRESS', 0, '1', gen_random_uuid(), now(), now(), now() - interval '1 h' WHERE old IS NOT NULL;
	SELECT * INTO claim FROM idem_try_insert_many(principal, ARRAY[key], ARRAY[sha256('one')], lease => '30 s');
	result := concat_ws(' ', claim.outcome, claim.idempotency_key, idem_complete(principal, key, claim.attempt, 200, ''::bytea, headers));
	RAISE raise_exception;
EXCEPTION WHEN raise_exception OR invalid_parameter_value THEN
	GET STACKED DIAGNOSTICS argument = COLUMN_NAME;
	RETURN coalesce(result, argument);
END
$$;

BEGIN;
DELETE FROM idem.idempotency;
WITH requests AS MATERIALIZED (
	SELECT n, pg_temp.request(
		CASE WHEN n % 7 = 0 THEN pg_temp.word(-n, 2) ELSE 'p1' END, key,
		(ARRAY[key, word, upper(word COLLATE "C")])[n % 5],
		CASE WHEN n % 3 = 0 THEN format(pg_temp.mix(-n, 1, '[[%s, %s]]', '{%s: %s}', '{%s: [%s, "b"]}', '[%s, %s]', '[[%s, [%s]]]', '{%s: null}', '{%s: {}}'),
			to_json(pg_temp.word(n + 10000, 1)), to_json(pg_temp.word(n + 20000, 2)))::jsonb ELSE '[]' END) AS result
	FROM generate_series(1, 3000) AS n, pg_temp.word(n, 3) AS word,
		format(pg_temp.mix(n + 30000, 1, '%s', '%s', '"%s"', '"\"%s\""', '"a";v=%s'), word) AS key)
SELECT split_part(result, ' ', 1) AS outcome_or_refused, count(*), md5(string_agg(n || result, E'\n' ORDER BY n)) FROM requests GROUP BY 1 ORDER BY 1;
ROLLBACK;
