--
-- Keys at the edge: idem_key(header), idem_step_key(saga, step, generation),
-- idem_http_problem(code)
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
CREATE EXTENSION IF NOT EXISTS pgcrypto;
RESET client_min_messages;
\getenv source PG_ABS_SRCDIR
\set refused :source '/sql/include/refused.sql'
\i :refused

--
-- 1. A key is read in one way: bare, or a string of structured fields
--
CREATE TEMP TABLE header AS
SELECT * FROM unnest(ARRAY['abc', '"abc"', ' abc ', E'\t"abc"\t', '"a b"', 'a b', '"a\"b"', '"a\\b"', '"\\"', 'a"b', 'a\b', 'abc"', '8e03978e-40d5-43dd-bc93-6894a57f9324',
	'"8e03978e-40d5-43dd-bc93-6894a57f9324"', '''abc''', '8E03978E-40D5-43DD-BC93-6894A57F9324', '"8E03978e-40d5-43dd-bc93-6894a57f9324"',
	'8E03978E40D543DDBC936894A57F9324', '8E03978E-40D5-43DD-BC93-6894A57F932G', '8E03978E-40D5-43DDB-C93-6894A57F9324', '?1', ':YWJj:', 'a;b=c', '"a;b"', '"a,b"', '"8f2a, 8f2a"', '"\"k\""', '"\""', '" k"', '"k "', '",\\"', 'nullable', 'undefined-7', U&'\00e9']) WITH ORDINALITY AS t(header, n);
SELECT header, '<' || idem_key(header) || '>' AS key FROM header ORDER BY n;
-- read again it is the same
SELECT header FROM header WHERE idem_key(idem_key(header)) <> idem_key(header);
SELECT idem_key('abc') = idem_key('"abc"') AS one_key, idem_key(NULL) IS NULL AS null, idem_key(7) AS integer, idem_key('8E03978E-40D5-43DD-BC93-6894A57F9324'::uuid) AS uuid;
SELECT length(idem_key(repeat('k', 255))) AS bare, length(idem_key('"' || repeat('k', 255) || '"')) AS quoted, length(idem_key('"' || repeat('\\', 255) || '"')) AS escaped, length(idem_key('"' || repeat('\"', 255) || '"')) AS kept_in_quotes, length(idem_key(repeat(' ', 10000) || 'k')) AS spaces;
-- parameters are no part of a quoted key
SELECT count(*), count(*) FILTER (WHERE idem_key(header || parameters) = idem_key(header)) AS same
  FROM header, unnest(ARRAY[';v=1', ';v', '; a=-1.5;*b_.-2=?0 ', ';t=a/b:c', ';b=:YQ==:', ';d=@1', ';s="x\", \\;y"', ';s=""', ';u=%"%c3%a9\"']) AS parameters
 WHERE header LIKE '"%';
SELECT count(*), count(*) FILTER (WHERE pg_temp.refused(format('SELECT idem_key(%L)', '"abc"' || rest)) LIKE '%malformed string%') AS refused
  FROM unnest(ARRAY[';', ';v=', ';=1', ';V=1', ';1', ' ;v', ';v;', ';v=1,e', ';v=1 e', ';v="x', ';v="x"y', ';v="\n"', E';v=1\n', U&';v=\00e9']) AS rest;
-- whatever follows the quote, it never makes another key
WITH RECURSIVE ending(rest) AS (VALUES (';v') UNION ALL SELECT rest || c FROM ending, string_to_table('";=\, v', NULL) AS c WHERE length(rest) < 6)
SELECT CASE WHEN pg_temp.refused(format('SELECT idem_key(%L)', '"abc"' || rest)) LIKE '%malformed string%' THEN 'refused' ELSE idem_key('"abc"' || rest) END AS key, count(*)
  FROM ending GROUP BY 1 ORDER BY 1;

-- what is refused, and why
CREATE TEMP TABLE wrong (n integer, what text, argument text);
INSERT INTO wrong VALUES
	(1, 'empty', ''''''),
	(2, 'blanks', '''   '''),
	(3, 'an empty string', '''""'''),
	(4, 'a string of blanks', '''"  "'''),
	(5, 'a string that does not end', '''"abc'''),
	(6, 'a quote alone', '''"'''),
	(7, 'its end is escaped', '''"abc\"'''),
	(8, 'an escape at the end', '''"abc\'''),
	(9, 'another escape', '''"a\nb"'''),
	(10, 'a quote inside', '''"a"b"'''),
	(11, 'something behind it', '''"abc"d'''),
	(12, 'a second key behind a parameter', '''"abc";d=1, "e"'''),
	(13, 'a header that came twice', '''8f2a, 8f2a'''),
	(14, 'three times, without blanks', '''8f2a,8f2a,8f2a'''),
	(15, 'twice, in quotes', '''"8f2a", "8f2a"'''),
	(16, 'two headers', '''8f2a, 9c1b'''),
	(17, 'two headers, in quotes', '''"8f2a", "9c1b"'''),
	(18, 'two headers, one in quotes', '''8f2a, "9c1b"'''),
	(19, 'a comma alone', ''','''),
	(20, 'a comma at the end', '''8f2a,'''),
	(21, 'null', '''null'''),
	(22, 'null in quotes', '''"null"'''),
	(23, 'undefined', '''undefined'''),
	(24, 'an object', '''[object Object]'''),
	(25, 'a promise', '''[object Promise]'''),
	(26, 'None', '''None'''),
	(27, 'NaN', '''NaN'''),
	(28, 'the nil UUID', '''00000000-0000-0000-0000-000000000000''::uuid'),
	(29, '256 characters', 'repeat(''k'', 256)'),
	(30, '256 characters in quotes', '''"'' || repeat(''k'', 256) || ''"'''),
	(31, 'a control character', 'E''a\x01b'''),
	(32, 'a line feed in quotes', 'E''"a\nb"'''),
	(33, 'delete', 'E''a\x7f'''),
	(34, 'U+0085', 'U&''a\0085'''),
	(35, 'line feed at the end', 'E''abc\n'''),
	(36, 'not UTF-8', 'E''\xff'''),
	(37, 'not ASCII, in quotes', 'U&''"\00e9"'''),
	(38, '4,000 bytes that do not compress', '(SELECT string_agg(md5(n::text), '''') FROM generate_series(1, 125) AS n)');
\pset format unaligned
\pset tuples_only on
SELECT what || E'\n  ' || pg_temp.refused(format('SELECT idem_key(%s)', argument)) FROM wrong ORDER BY n;
\pset tuples_only off
\pset format aligned

--
-- 2. Every function with a key reads it so
--
CREATE TEMP TABLE caller (n integer, function text, call text);
INSERT INTO caller VALUES
	(1, 'try_insert', 'SELECT idem_try_insert(''key'', %s, sha256(''one''))'),
	(2, 'try_insert_many', 'SELECT idem_try_insert_many(''key'', ARRAY[%s]::text[], ARRAY[sha256(''one'')])'),
	(3, 'renew', 'SELECT idem_renew(''key'', %s, 1)'),
	(4, 'before_call', 'SELECT idem_before_call(''key'', %s, 1, ''1 s'')'),
	(5, 'complete', 'SELECT idem_complete(''key'', %s, 1, 201, ''{}''::bytea)'),
	(6, 'complete, text', 'SELECT idem_complete(''key'', %s, 1, 201, ''{}''::text)'),
	(7, 'complete, jsonb', 'SELECT idem_complete(''key'', %s, 1, 201, ''{}''::jsonb)'),
	(8, 'mark_unknown', 'SELECT idem_mark_unknown(''key'', %s, 1)'),
	(9, 'yield', 'SELECT idem_yield(''key'', %s, 1)'),
	(10, 'resolve', 'SELECT idem_resolve(''key'', %s, ''completed'', ''{}'', 201, ''{}''::bytea)'),
	(11, 'lookup', 'SELECT idem_lookup(''key'', %s)');
SELECT function, count(*) AS refused, count(*) FILTER (WHERE as_key = as_caller) AS alike
  FROM caller, wrong, LATERAL (SELECT pg_temp.refused(format('SELECT idem_key(%s)', argument)) AS as_key, pg_temp.refused(format(call, argument)) AS as_caller) AS r
 GROUP BY caller.n, function ORDER BY caller.n;
SELECT count(*) AS written FROM idem.idempotency WHERE principal_id = 'key';
-- claimed under one spelling, used under others
SELECT outcome, attempt FROM idem_try_insert('key', ' "k-1"', sha256('one')) \gset
SELECT idempotency_key FROM idem.idempotency WHERE principal_id = 'key';
SELECT outcome FROM idem_try_insert('key', 'k-1', sha256('one'));
SELECT idem_before_call('key', 'k-1 ', :attempt, '1 s') IS NOT NULL AS marked;
SELECT status FROM idem_complete('key', '"k-1"', :attempt, 201, '{}'::jsonb);
SELECT outcome FROM idem_lookup('key', idem_key('"k-1"'));
SELECT outcome FROM idem_try_insert('key', '"k-1";v=1', sha256('one'));
SELECT ord, idempotency_key, outcome FROM idem_try_insert_many('key', ARRAY['"k-1"', 'k-2', '"k-2"'], ARRAY[sha256('one'), sha256('one'), sha256('one')]);
-- ids of other types
SELECT outcome FROM idem_try_insert(7, '8e03978e-40d5-43dd-bc93-6894a57f9324'::uuid, sha256('one'));
SELECT outcome FROM idem_try_insert('7', '"8e03978e-40d5-43dd-bc93-6894a57f9324"', sha256('one'));
SELECT idempotency_key, outcome FROM idem_try_insert_many(7::bigint, ARRAY[1, 2], ARRAY[sha256('one'), sha256('one')]);
SELECT outcome FROM idem_try_insert(7, '8E03978E-40D5-43DD-BC93-6894A57F9324', sha256('one'));
SELECT outcome FROM idem_try_insert('7'::bytea, '"8e03978e-40d5-43dd-bc93-6894a57f9324"'::bytea, sha256('one'));
-- a principal that is a UUID, as text in capitals and as uuid
SELECT outcome, attempt FROM idem_try_insert('8E03978E-40D5-43DD-BC93-6894A57F9324', 'k', sha256('one')) \gset
SELECT :'outcome' AS outcome, status FROM idem_complete('8e03978e-40d5-43dd-bc93-6894a57f9324'::uuid, 'k', :attempt, 201, '{}');
SELECT outcome FROM idem_lookup('8E03978E-40D5-43DD-BC93-6894A57F9324', 'k');
DELETE FROM idem.idempotency WHERE principal_id = '8e03978e-40d5-43dd-bc93-6894a57f9324';
DELETE FROM idem.idempotency WHERE principal_id IN ('key', '7');

--
-- 3. idem_step_key: the same for every retry, another for anything else
--
SELECT idem_step_key('order-8812', 'charge') AS key;
SELECT idem_step_key('order-8812', 'charge') = encode(digest('["order-8812","charge",1]', 'sha256'), 'hex') AS as_described,
	   idem_step_key('order-8812', 'charge') = idem_step_key('order-8812', 'charge', 1) AS first_generation,
	   idem_step_key('order-8812', 'charge') ~ '^[0-9a-f]{64}$' AS hexadecimal,
	   idem_step_key(8812, 'charge') = idem_step_key('8812', 'charge') AS any_id,
	   idem_step_key('8E03978E-40D5-43DD-BC93-6894A57F9324', 'charge') = idem_step_key('8E03978E-40D5-43DD-BC93-6894A57F9324'::uuid, 'charge') AS any_uuid;
-- the parts do not run into each other
SELECT count(DISTINCT idem_step_key(saga, step, generation)) AS keys, count(*)
  FROM (VALUES ('a', 'b', 1), ('a', 'b', 2), ('ab', 'c', 1), ('a', 'bc', 1), ('a","b', 'c', 1), ('a', 'b","c', 1), ('b', 'a', 1), ('a', 'b,1', 1), ('a', 'b', 11), ('a', 'b', -1), ('A', 'b', 1), ('a ', 'b', 1), (U&'\00e9', 'b', 1), (U&'e\0301', 'b', 1)) AS t(saga, step, generation);
SELECT idem_step_key(NULL, 'b'), idem_step_key('a', NULL), idem_step_key('a', 'b', NULL);
-- a saga without an id would share its keys with all others
SELECT pg_temp.refused(format('SELECT idem_step_key(%s)', arguments)) FROM unnest(ARRAY[''''', ''charge''', '''  '', ''charge''', '''undefined'', ''charge''', '''order-8812'', ''''', '''order-8812'', ''null''']) AS arguments \g (format=unaligned tuples_only=on)
-- all users without an id would share their records; a system's own account may be the nil UUID
SELECT pg_temp.refused(format('SELECT idem_try_insert(%L, ''k'', sha256(''one''))', principal)) FROM unnest(ARRAY['undefined', 'None', '[object Object]']) AS principal \g (format=unaligned tuples_only=on)
SELECT outcome FROM idem_try_insert('00000000-0000-0000-0000-000000000000', 'k', sha256('one'));
DELETE FROM idem.idempotency WHERE idempotency_key = 'k';
-- it is one key that a claim takes, whatever the names are
SELECT outcome FROM idem_try_insert('key', idem_step_key(repeat('saga', 1000), E'step\n'), sha256('one'));
DELETE FROM idem.idempotency WHERE principal_id = 'key';

--
-- 4. idem_http_problem
--
\x
SELECT code, status, headers, convert_from(body, 'UTF8') AS body
  FROM unnest(ARRAY['idempotency_key_missing', 'idempotency_key_malformed', 'idempotency_key_reused', 'operation_in_progress', 'operation_uncertain', 'operation_result_expired', 'operation_result_too_large']) WITH ORDINALITY AS t(code, n),
	   LATERAL idem_http_problem(code) ORDER BY n;
\x
-- what every one of them is: a problem document whose members agree with its status and code
SELECT count(*) AS wrong
  FROM unnest(ARRAY['idempotency_key_missing', 'idempotency_key_malformed', 'idempotency_key_reused', 'operation_in_progress', 'operation_uncertain', 'operation_result_expired', 'operation_result_too_large']) AS code,
	   LATERAL idem_http_problem(code) AS p, LATERAL (SELECT convert_from(p.body, 'UTF8')::jsonb AS doc) AS d
 WHERE (doc ->> 'status')::int <> p.status OR doc ->> 'code' <> code OR doc ->> 'type' <> 'urn:idem:problem:' || code OR doc ->> 'title' IS NULL OR doc ->> 'detail' IS NULL
	OR NOT p.headers @> '[["content-type", "application/problem+json"]]';
-- the status of a mismatch is a setting, for the claim's own answer too
SET idem.mismatch_status = 422;
SELECT status, convert_from(body, 'UTF8')::jsonb ->> 'status' AS in_body FROM idem_http_problem('idempotency_key_reused');
SELECT status FROM idem_http_problem('operation_in_progress');
SELECT outcome FROM idem_try_insert('key', 'mismatch', sha256('one'));
SELECT outcome, status, convert_from(body, 'UTF8')::jsonb ->> 'status' AS in_body, body = (idem_http_problem('idempotency_key_reused')).body AS same FROM idem_try_insert('key', 'mismatch', sha256('two'));
RESET idem.mismatch_status;
SELECT outcome, status FROM idem_try_insert('key', 'mismatch', sha256('two'));
DELETE FROM idem.idempotency WHERE principal_id = 'key';
-- a code that is none
SELECT pg_temp.refused(format('SELECT idem_http_problem(%s)', code)) FROM unnest(ARRAY['NULL', '''''', '''IDEMPOTENCY_KEY_MISSING''', '''not_found''', '''idempotency_key_missing ''']) AS code \g (format=unaligned tuples_only=on)
BEGIN READ ONLY;
SELECT status FROM idem_http_problem('idempotency_key_missing');
COMMIT;
