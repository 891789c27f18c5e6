--
-- Why JSON text is refused, in the words of src/hash/idem_json_text.c
--

-- For the SQLSTATE and the detail of the server's own error, which quotes the body.  The packages send the message to
-- the client.  A server that translates its messages gets the general one for each fault of syntax.
CREATE OR REPLACE FUNCTION idem.refuse_json(body bytea, code text, detail text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE
AS $$
DECLARE
	-- a byte order mark of UTF-16, or an ASCII character in it
	is_wide	CONSTANT boolean :=
		length(body) % 2 = 0 AND encode(substr(body, 1, 2), 'hex') COLLATE "C" ~ '^(fffe|feff|00..|..00)$';
	-- the beginning of a literal or a number
	stub	CONSTANT pg_catalog.bytea := convert_to(substring(left(detail, 100) COLLATE "C"
		FROM '^Token "(tr?|tru|fa?|fals?|nu?|nul|-|-?[0-9]+[.]|-?[0-9.]+[eE][-+]?)"'), 'UTF8');
BEGIN
	RAISE USING ERRCODE = code,
		COLUMN = 'body',
		MESSAGE = CASE
			WHEN is_wide THEN 'JSON text looks like UTF-16 or UTF-32, and must be UTF-8'
			WHEN position(decode('00', 'hex') IN body) > 0 THEN 'JSON text has a NUL byte'
			WHEN code = '22021' THEN 'JSON text is not valid UTF-8'
			WHEN code = '22P05' THEN E'JSON string has \\u0000'
			WHEN code = '22003' THEN 'JSON number is out of range'
			WHEN code = '54001' THEN 'JSON text is nested more than 1000 levels deep'
			WHEN code <> '22P02' THEN 'JSON text is too large'
			WHEN detail LIKE 'The input string ended%' OR detail LIKE 'Token ""%'
				OR substr(body, length(body) - length(stub) + 1) = stub THEN 'JSON text ends too early'
			WHEN detail LIKE 'Unicode % surrogate must %' THEN 'JSON string has a surrogate without its other half'
			WHEN detail LIKE 'Character with value %' THEN 'JSON string has a control character that is not escaped'
			WHEN detail LIKE 'Escape sequence %' OR detail LIKE '"_u" must %' THEN 'JSON string has an invalid escape'
			WHEN detail LIKE 'Expected end of input%' THEN 'JSON text continues after its value'
			ELSE 'JSON text has a syntax error'
		END,
		HINT = 'Use mode "raw" for a body that is empty or not JSON. '
			'Pass NULL to idem_request_hash for a request without a body.';
END
$$;
COMMENT ON FUNCTION idem.refuse_json(bytea, text, text) IS 'internal: raises the error for text that is not JSON';
