--
-- Canonical JSON and its hash, of large inputs and of many
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
CREATE EXTENSION IF NOT EXISTS pgcrypto;
CREATE SCHEMA large_canonical_test;
SET search_path = large_canonical_test, public;

--
-- 1. Large inputs
--

-- a wide object
SELECT idem_canonical(jsonb_object_agg('k' || n, n)) =
	   '{' || string_agg(format('"k%s":%s', n, n), ',' ORDER BY ('k' || n) COLLATE "C") || '}' AS wide
  FROM generate_series(1, 20000) AS n;

-- what mode jcs writes of a double is read back as that
SELECT count(*) AS doubles, count(*) FILTER (WHERE idem_canonical(to_jsonb(double), 'jcs')::float8 = double) AS read_back
  FROM generate_series(1, 20000) AS n,
	   LATERAL (SELECT sqrt(n) * (10::float8 ^ (n % 600 - 300)) AS double) AS d;

-- Long texts, where the ends of containers are not all remembered (262,144 bytes
-- is the length of a window in the reader)
CREATE TABLE long_text (name text, body text);
INSERT INTO long_text
SELECT 'chain', repeat('{"b":1,"a":', 900) || '[' || repeat('1,', 200000) || '1]' || repeat(',"0":{}}', 900)
UNION ALL
SELECT 'chains in an object', '{' || string_agg(format('"%s":%s', n, repeat('{"z":[],"b":{"":{}},"a":', 300) || n || repeat('}', 300)), ', ' ORDER BY n DESC) || '}'
  FROM generate_series(1, 60) AS n
UNION ALL
SELECT 'chains in an array', '[' || string_agg(repeat('{"b":{"":{}},"a":', 300) || n || repeat('}', 300), ' , ') || ']' FROM generate_series(1, 60) AS n
UNION ALL
SELECT 'long members', '{' || string_agg(format('"%s":{"k":{"x":{"y":1},"a":[%s]},"b":{"c":{}}}', 10 - n, rtrim(repeat('{"q":{"p":{}},"a":[]},', 15000), ',')), ',') || '}' FROM generate_series(1, 3) AS n
UNION ALL
SELECT 'wide', '{' || string_agg(format('"%s":{"n":%s,"a":{"":{}},"\u00e9":"\u00e9"}', md5(n::text), n), ',') || '}' FROM generate_series(1, 10000) AS n
UNION ALL
SELECT 'around a window', format('[%s,{"b":{"d":{},"c":{}},"a":"%s"}]', k, repeat('x', 262144 - 60 + k)) FROM generate_series(1, 60) AS k
UNION ALL
SELECT 'of a window', format('{"b":{"d":{},"c":{}},"a":"%s"}', repeat('x', 262144 - 40 + k)) FROM generate_series(1, 40) AS k;
SELECT name, count(*) AS texts, bool_and(idem_hash(body) = idem_hash(body::jsonb)) AS as_jsonb,
	   bool_and(idem_hash(body, 'jcs') = digest(convert_to(idem_canonical(body::jsonb), 'UTF8'), 'sha256')) AS hash_of_text
  FROM long_text GROUP BY name ORDER BY name COLLATE "C";

-- bytes are read as text is
SELECT name, bool_and(idem_hash(convert_to(body, 'UTF8')) = idem_hash(body)) AS as_text FROM long_text GROUP BY name ORDER BY name COLLATE "C";

-- an error leaves nothing behind
CREATE FUNCTION memory_after_errors(calls int) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	bad text[] := ARRAY['{' || (SELECT string_agg(format('"k%s":[%s]', n, n), ',') FROM generate_series(1, 300) AS n) || ',"k9":1}',
						'[{"\u0061' || repeat('a', 2000) || '":{"b":1,"b":2}}]', '[' || repeat('{},', 500) || '1e999999]'];
BEGIN
	FOR i IN 1 .. calls LOOP
		BEGIN
			PERFORM idem_hash(bad[1 + i % 3]);
		EXCEPTION WHEN duplicate_json_object_key_value OR numeric_value_out_of_range THEN
			NULL;
		END;
		BEGIN
			PERFORM idem_hash('[1,2,1e400]'::jsonb, 'jcs');
		EXCEPTION WHEN numeric_value_out_of_range THEN
			NULL;
		END;
	END LOOP;
	RETURN (SELECT sum(used_bytes) FROM pg_backend_memory_contexts);
END
$$;
SELECT memory_after_errors(100) AS before \gset
SELECT memory_after_errors(3000) - :before < 100000 AS nothing_left;

--
-- 2. Random documents against a second writer of the same form
--

-- a name as its UTF-16 code units
CREATE FUNCTION utf16(name text) RETURNS int[] LANGUAGE sql IMMUTABLE
BEGIN ATOMIC
	SELECT coalesce(array_agg(unit ORDER BY n, half), '{}')
	  FROM regexp_split_to_table(name, '') WITH ORDINALITY AS c(ch, n),
		   LATERAL (SELECT ascii(ch) AS code) AS p,
		   LATERAL (SELECT 1, code WHERE code < 65536
					UNION ALL SELECT 1, 55296 + ((code - 65536) >> 10) WHERE code >= 65536
					UNION ALL SELECT 2, 56320 + ((code - 65536) & 1023) WHERE code >= 65536) AS u(half, unit)
	 WHERE ch <> '';
END;

-- a number, by way of its decimal text
CREATE FUNCTION oracle_number(value numeric) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
	plain text := trim_scale(abs(value))::text;
	whole text := split_part(plain, '.', 1);
	all_digits text := whole || split_part(plain, '.', 2);
	digits text := trim(BOTH '0' FROM all_digits);
	k int := length(digits);
	point int := length(whole) - (length(all_digits) - length(ltrim(all_digits, '0')));
BEGIN
	RETURN CASE WHEN value < 0 THEN '-' ELSE '' END || CASE
		WHEN k = 0 THEN '0'
		WHEN point BETWEEN k AND 21 THEN rpad(digits, point, '0')
		WHEN point BETWEEN 1 AND 21 THEN left(digits, point) || '.' || substr(digits, point + 1)
		WHEN point BETWEEN -5 AND 0 THEN '0.' || repeat('0', -point) || digits
		ELSE left(digits, 1) || CASE WHEN k > 1 THEN '.' ELSE '' END || substr(digits, 2)
			|| 'e' || to_char(point - 1, 'FMSG999990')
		END;
END
$$;

CREATE FUNCTION oracle(doc jsonb) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
	RETURN CASE jsonb_typeof(doc)
		WHEN 'object' THEN
			(SELECT '{' || coalesce(string_agg(to_json(key)::text || ':' || oracle(value), ','
											   ORDER BY utf16(key)), '') || '}'
			   FROM jsonb_each(doc))
		WHEN 'array' THEN
			(SELECT '[' || coalesce(string_agg(oracle(value), ',' ORDER BY n), '') || ']'
			   FROM jsonb_array_elements(doc) WITH ORDINALITY AS e(value, n))
		WHEN 'string' THEN to_json(doc #>> '{}')::text
		WHEN 'number' THEN oracle_number((doc #>> '{}')::numeric)
		ELSE doc::text
		END;
END
$$;

CREATE FUNCTION random_int(low int, high int) RETURNS int LANGUAGE sql VOLATILE
	RETURN low + floor(random() * (high - low + 1))::int;

CREATE FUNCTION pick(choices text[]) RETURNS text LANGUAGE sql VOLATILE
	RETURN choices[random_int(1, array_length(choices, 1))];

CREATE FUNCTION random_string() RETURNS text LANGUAGE plpgsql VOLATILE AS $$
DECLARE
	s text := '';
BEGIN
	FOR i IN 1 .. random_int(0, 4) LOOP
		s := s || pick(ARRAY['a', 'b', 'A', '0', ' ', '/', '"', '\', E'\u0001', E'\u001f', E'\n', E'\t',
			E'\u007f', E'\u0080', E'\u00e9', E'\u0301', E'\u20ac', E'\u2028', E'\ud7ff', E'\ue000',
			E'\ufb33', E'\uffff', E'\U00010000', E'\U0001F602', E'\U0010FFFF']);
	END LOOP;
	RETURN s;
END
$$;

-- 0 to 40 digits, the point somewhere among or outside of them
CREATE FUNCTION random_number() RETURNS numeric LANGUAGE plpgsql VOLATILE AS $$
DECLARE
	s text := '';
BEGIN
	FOR i IN 1 .. random_int(0, pick('{1,3,17,40}')::int) LOOP
		s := s || pick('{0,0,1,2,3,4,5,6,7,8,9,9}');
	END LOOP;
	RETURN (pick(ARRAY['', '-']) || '0' || s || 'e' || random_int(-45, 25))::numeric;
END
$$;

CREATE FUNCTION random_doc(depth int) RETURNS jsonb LANGUAGE plpgsql VOLATILE AS $$
DECLARE
	kind int := random_int(1, CASE WHEN depth > 0 THEN 11 ELSE 6 END);
	doc jsonb;
BEGIN
	IF kind <= 2 THEN RETURN to_jsonb(random_number()); END IF;
	IF kind <= 4 THEN RETURN to_jsonb(random_string()); END IF;
	IF kind <= 6 THEN RETURN pick('{null,true,false}')::jsonb; END IF;
	IF kind <= 8 THEN
		doc := '[]';
		FOR i IN 1 .. random_int(0, 4) LOOP
			doc := doc || jsonb_build_array(random_doc(depth - 1));
		END LOOP;
		RETURN doc;
	END IF;
	doc := '{}';
	FOR i IN 1 .. random_int(0, 6) LOOP
		doc := doc || jsonb_build_object(random_string(), random_doc(depth - 1));
	END LOOP;
	RETURN doc;
END
$$;

-- the same value in another spelling: white space, order of names, escapes, exponents
CREATE FUNCTION spell_string(s text) RETURNS text LANGUAGE sql VOLATILE
BEGIN ATOMIC
	SELECT '"' || coalesce(string_agg(
			CASE WHEN random() < 0.5 THEN substr(to_json(ch)::text, 2, length(to_json(ch)::text) - 2)
				 ELSE (SELECT string_agg('\u' || lpad(CASE WHEN random() < 0.5 THEN to_hex(unit)
														   ELSE upper(to_hex(unit)) END, 4, '0'), '' ORDER BY h)
						 FROM unnest(utf16(ch)) WITH ORDINALITY AS u(unit, h)) END, '' ORDER BY n), '') || '"'
	  FROM regexp_split_to_table(s, '') WITH ORDINALITY AS c(ch, n) WHERE ch <> '';
END;

CREATE FUNCTION spell_number(value numeric) RETURNS text LANGUAGE plpgsql VOLATILE AS $$
DECLARE
	shift int := random_int(-30, 30);
	s text := (value * ('1e' || shift)::numeric)::text;
BEGIN
	IF random() < 0.5 THEN
		s := s || CASE WHEN s LIKE '%.%' THEN '000' ELSE '.00' END;
	END IF;
	IF value = 0 AND random() < 0.5 THEN
		s := '-' || s;
	END IF;
	RETURN s || pick('{e,E}') || CASE WHEN shift <= 0 AND random() < 0.5 THEN '+' ELSE '' END || -shift;
END
$$;

CREATE FUNCTION spell(doc jsonb) RETURNS text LANGUAGE plpgsql VOLATILE AS $$
DECLARE
	gap text := pick(ARRAY['', ' ', E'\t', E'\r\n  ']);
BEGIN
	RETURN gap || CASE jsonb_typeof(doc)
		WHEN 'object' THEN
			(SELECT '{' || coalesce(string_agg(gap || spell_string(key) || gap || ':' || spell(value), ','
											   ORDER BY random()), gap) || '}'
			   FROM jsonb_each(doc))
		WHEN 'array' THEN
			(SELECT '[' || coalesce(string_agg(spell(value), ',' ORDER BY n), gap) || ']'
			   FROM jsonb_array_elements(doc) WITH ORDINALITY AS e(value, n))
		WHEN 'string' THEN spell_string(doc #>> '{}')
		WHEN 'number' THEN spell_number((doc #>> '{}')::numeric)
		ELSE doc::text
		END || gap;
END
$$;

-- another value: one thing in it is changed
CREATE FUNCTION change(doc jsonb) RETURNS jsonb LANGUAGE plpgsql VOLATILE AS $$
DECLARE
	key text;
	at int;
BEGIN
	CASE jsonb_typeof(doc)
		WHEN 'object' THEN
			SELECT k INTO key FROM jsonb_object_keys(doc) AS k ORDER BY random() LIMIT 1;
			RETURN CASE
				WHEN key IS NULL OR random() < 0.2 THEN doc || jsonb_build_object(coalesce(key, '') || 'new name', NULL)
				WHEN random() < 0.2 THEN doc - key
				ELSE doc || jsonb_build_object(key, change(doc -> key)) END;
		WHEN 'array' THEN
			at := random_int(0, jsonb_array_length(doc) - 1);
			RETURN CASE
				WHEN doc = '[]' OR random() < 0.2 THEN doc || '[null]'
				WHEN random() < 0.2 THEN doc - at
				ELSE jsonb_set(doc, ARRAY[at::text], change(doc -> at)) END;
		WHEN 'string' THEN
			RETURN to_jsonb((doc #>> '{}') || pick(ARRAY[' ', 'x', E'\u0301']));
		WHEN 'number' THEN
			RETURN to_jsonb((doc #>> '{}')::numeric + ('1e' || random_int(-60, 60))::numeric);
		ELSE
			RETURN CASE WHEN doc = 'true' THEN 'false' ELSE 'true' END;
	END CASE;
END
$$;

SELECT setseed(0.8785);
CREATE TABLE doc AS
SELECT n, random_doc(3) AS body FROM generate_series(1, 1500) AS n;
CREATE TABLE spelling AS
SELECT n, body, spell(body) AS spelling FROM doc, generate_series(1, 3);
CREATE TABLE changed AS
SELECT n, body, change(body) AS other FROM doc;

-- the second writer agrees, and pgcrypto hashes the text to the same
SELECT count(*) AS wrong FROM doc WHERE idem_canonical(body) <> oracle(body);
SELECT count(*) AS wrong FROM doc
 WHERE idem_hash(body) <> digest(convert_to(idem_canonical(body), 'UTF8'), 'sha256');

-- read again, the text is the same value and the same text
SELECT count(*) AS wrong FROM doc
 WHERE idem_canonical(body)::jsonb <> body
	OR idem_canonical(idem_canonical(body)::jsonb) <> idem_canonical(body);

-- no other spelling changes the hash, any other value does
SELECT count(*) AS bad_test FROM spelling WHERE spelling::jsonb <> body;
SELECT count(*) AS wrong FROM spelling WHERE idem_hash(spelling::jsonb) <> idem_hash(body);
SELECT count(*) AS wrong FROM spelling WHERE idem_hash(spelling) <> idem_hash(body) OR idem_canonical(spelling) <> idem_canonical(body);
SELECT count(*) AS bad_test FROM changed WHERE other = body;
SELECT count(*) AS wrong FROM changed WHERE idem_hash(other) = idem_hash(body);
SELECT count(DISTINCT body) > 800 AS enough_values,
	   count(DISTINCT body) = count(DISTINCT idem_hash(body)) AS one_hash_per_value
  FROM (SELECT body FROM doc UNION ALL SELECT other FROM changed) AS t;

-- numbers alone, more of them
SELECT count(*) AS wrong
  FROM (SELECT random_number() AS value FROM generate_series(1, 5000)) AS r
 WHERE idem_canonical(to_jsonb(value)) <> oracle_number(value)
	OR idem_hash(spell_number(value)::jsonb) <> sha256(oracle_number(value)::bytea)
	OR idem_hash(spell_number(value)) <> sha256(oracle_number(value)::bytea);

-- mode jcs gives a text of the nearest double, the same of both entries
SELECT count(*) AS wrong
  FROM (SELECT value, spell_number(value) AS spelling FROM (SELECT random_number() AS value FROM generate_series(1, 5000)) AS r) AS n
 WHERE idem_canonical(spelling, 'jcs')::float8 <> value::float8 OR idem_canonical(spelling::jsonb, 'jcs') <> idem_canonical(spelling, 'jcs');

-- a value that is stored compressed and out of line
CREATE TABLE toasted AS
SELECT jsonb_object_agg('k' || n, repeat(md5(n::text), 20)) AS body FROM generate_series(1, 500) AS n;
SELECT pg_column_size(body) < length(body::text) AS compressed,
	   idem_hash(body) = digest(oracle(body), 'sha256') AS hash_is_right,
	   idem_hash(body::text) = digest(oracle(body), 'sha256') AS hash_of_text_is_right
  FROM toasted;

DROP SCHEMA large_canonical_test CASCADE;
