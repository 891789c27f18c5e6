--
-- The limits of JSON arguments, as in src/common/idem_limit.c and src/hash/idem_json_size.c
--

CREATE OR REPLACE FUNCTION idem.limit_bytes(size bigint, argument text) RETURNS bigint
	LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
AS $$
BEGIN
	IF size <= 65536 THEN	-- the lowest value of the setting
		RETURN size;
	ELSIF size > pg_size_bytes(idem.setting('max_input_bytes')) THEN
		RAISE program_limit_exceeded
			USING MESSAGE = format('argument "%s" is too large', argument),
				COLUMN = argument,
				HINT = 'Pass a smaller value, or raise max_input_bytes in idem.settings.';
	END IF;
	RETURN size;
END
$$;
COMMENT ON FUNCTION idem.limit_bytes(bigint, text) IS 'internal: raises 54000 for a size over max_input_bytes';

CREATE OR REPLACE FUNCTION idem.limit_size(value text, argument text) RETURNS text
	LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
AS $$
BEGIN
	IF octet_length(value) > 65536 THEN		-- the lowest value of max_input_bytes; PERFORM would slow each claim down
		PERFORM idem.limit_bytes(octet_length(value), argument);
	END IF;
	RETURN value;
END
$$;
COMMENT ON FUNCTION idem.limit_size(text, text) IS 'internal: raises 54000 for JSON text over max_input_bytes';

-- The operator undoes compression.
CREATE OR REPLACE FUNCTION idem.jsonb_bytes(value jsonb) RETURNS integer
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN coalesce(pg_column_size(value #> '{}') - 4, 0);
COMMENT ON FUNCTION idem.jsonb_bytes(jsonb) IS 'internal: the binary size of a value; 0 for NULL';

-- An array, because the set of jsonb_path_query takes quadratic time.
CREATE OR REPLACE FUNCTION idem.numbers_in(value jsonb) RETURNS jsonb
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN jsonb_path_query_array(value, 'strict $.** ? (@.type() == "number")');
COMMENT ON FUNCTION idem.numbers_in(jsonb) IS 'internal: the numbers at any depth of a value';

-- Numbers such as 1e131071 could make a text of gigabytes, so this does not write them.
CREATE OR REPLACE FUNCTION idem.count_digits(numbers jsonb) RETURNS bigint
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
BEGIN
	RETURN (
		SELECT coalesce(sum(4 * greatest(idem.numeric_word(numeric_send(n::numeric), 1), 0) + scale(n::numeric)), 0)
		FROM jsonb_array_elements(numbers) AS n);
END
$$;
COMMENT ON FUNCTION idem.count_digits(jsonb) IS 'internal: an estimate from below of the digits in an array of numbers';

-- Without exponents, no text is more than 6 times as long as its jsonb.  With them, none is 10,000 times as long, so
-- 1677 bytes can't reach the limit.
CREATE OR REPLACE FUNCTION idem.limit_digits(value jsonb, argument text) RETURNS jsonb
	LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
AS $$
BEGIN
	IF idem.jsonb_bytes(value) <= 1677 THEN
		RETURN value;
	ELSIF idem.count_digits(idem.numbers_in(value)) > 16777216 + 6::bigint * idem.jsonb_bytes(value) THEN
		RAISE program_limit_exceeded
			USING MESSAGE = format('argument "%s" is too large', argument),
				COLUMN = argument,
				DETAIL = 'The exponents of its numbers add more than 16 million digits to its text.',
				HINT = 'Check the range of its numbers, or pass them as strings.';
	END IF;
	RETURN value;
END
$$;
COMMENT ON FUNCTION idem.limit_digits(jsonb, text) IS 'internal: raises 54000 if exponents inflate a value''s text';
