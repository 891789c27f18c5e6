--
-- The size of an event is that of its text, which is not written for that: both agree on
-- where 16 MB begin
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
RESET client_min_messages;

-- What an event says of its size when it is refused.
CREATE FUNCTION pg_temp.refused_size(payload jsonb) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	message text;
BEGIN
	PERFORM idem.outbox_valid(NULL, NULL, NULL, NULL, 't', NULL, NULL, NULL, NULL, payload, NULL, NULL);
	RETURN NULL;
EXCEPTION WHEN check_violation THEN
	GET STACKED DIAGNOSTICS message = MESSAGE_TEXT;
	RETURN substring(message, '(\d+) bytes')::bigint;
END
$$;
SELECT pg_temp.refused_size(jsonb_build_array(repeat('z', 16777216))) - 16777216 AS brackets_and_quotes;

-- The size of a value, beside 128 numbers that make the event too large.  Each has 131,072 digits as text, but only
-- a few bytes in a jsonb.  Two more bytes follow each element of an array.
CREATE FUNCTION pg_temp.size_beside(value jsonb) RETURNS bigint LANGUAGE sql
	RETURN pg_temp.refused_size(('[' || repeat('1e131071,', 127) || '1e131071]')::jsonb || jsonb_build_array(value))
		- 128 * (131072 + 2) - 2;
SELECT value AS wrong, size, pg_temp.size_beside(value) FROM (SELECT value, octet_length(value::text) AS size FROM unnest(ARRAY[
	'0', '1', '-1', '0.0', '-0.50', '9', '10', '99', '100', '9999', '10000', '123456789', '-10000.00001', '0.00001', '1e20', '1e-20', '1e131071', '12345e-16383',
	'null', 'true', 'false', '""', '"a"', '"\u0001\u001f\n\r\t\b\f\\\"/"', '"\u007f\u0080\u20ac\ud83d\ude00"',
	'[]', '{}', '[[]]', '[{}]', '[1,2,3]', '[null,[true,[false]],"x"]', '{"a":1}', '{"a":{"b":[1,2,{"c":"d"}]},"e":"f","\n":null}']::jsonb[]) AS value) AS v
 WHERE pg_temp.size_beside(value) IS DISTINCT FROM size;
SELECT count(*) > 0 AS compared, count(*) FILTER (WHERE pg_temp.size_beside(value) IS DISTINCT FROM octet_length(value::text)) AS wrong
  FROM (SELECT to_jsonb((random() * 10 ^ (random() * 30 - 10))::numeric) AS value FROM generate_series(1, 100)) AS v;
