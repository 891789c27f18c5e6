--
-- Canonical JSON and the request hash
--
-- In the plain SQL install, the hashes of text and bytea prevent parallel queries.
--

-- idem_canonical(body, mode) -> text
--
-- The canonical text of a JSON value: the layout of RFC 8785 (no white space,
-- member names in the order of their UTF-16 code units, shortest escapes) with
-- exact numbers: 1, 1.0, 1e0 and 100e-2 all give 1, and two different numbers always give two
-- different texts.
--
--	body	a JSON value (jsonb), or JSON text (text, or bytea in UTF-8).  JSON text is read
--			strictly: see the next function
--	mode	exact; or jcs: numbers are rounded to doubles, as RFC 8785 says.  Use jcs if other
--			programs have to compute the same text
--
-- Raises 22023 for another mode, 22003 in mode jcs for a number beyond the range
-- of doubles, 54001 when the value is nested deeper than 1,000 levels, 54000 when
-- the text would be longer than 1 GB, and 22021 when a string of a database that
-- is not UTF-8 has no UTF-8 form.  Reads and writes nothing.
CREATE OR REPLACE FUNCTION @extschema@.idem_canonical(body jsonb, mode text DEFAULT 'exact') RETURNS text
	AS 'MODULE_PATHNAME', 'idem_canonical'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_canonical(jsonb, text) IS 'canonical text of a JSON value (RFC 8785 layout, exact numbers)';

-- JSON text may begin with a UTF-8 byte order mark, which is skipped.  These errors are possible as well:
--
--	22P02	it is not JSON (RFC 8259), or has half of a surrogate pair
--	22P05	it has \u0000, or a character that the database's encoding does not have
--	22021	it is not valid UTF-8, looks like UTF-16 or UTF-32, or has a zero byte
--	22030	an object has the same name twice
--	22003	jsonb can't hold one of its numbers
--	54000	it has more than 16,777,216 members
--
-- Each message names the cause, and quotes nothing of the text, so it can go to the client.  It names the byte where
-- the problem is, counted from 1 in the text as UTF-8.
--
-- The plain SQL install names no position, has one message for most faults of syntax, and checks the encoding first and
-- the depth last.  Before all that, it raises 54000 for more than two million names and values.
CREATE OR REPLACE FUNCTION @extschema@.idem_canonical(body text, mode text DEFAULT 'exact') RETURNS text
	AS 'MODULE_PATHNAME', 'idem_canonical_text'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_canonical(text, text) IS 'canonical text of JSON text, read strictly (RFC 8785 layout, exact numbers)';

CREATE OR REPLACE FUNCTION @extschema@.idem_canonical(body bytea, mode text DEFAULT 'exact') RETURNS text
	AS 'MODULE_PATHNAME', 'idem_canonical_bytea'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_canonical(bytea, text) IS 'canonical text of JSON text given as bytes in UTF-8, read strictly (RFC 8785 layout, exact numbers)';

-- idem_hash(body, mode) -> bytea
--
-- SHA-256 (32 bytes) of idem_canonical(body, mode), as UTF-8 and without
-- building that text.
--
--	mode	exact or jcs, as for idem_canonical; or raw: SHA-256 of the bytes of the body, for a
--			body that is not JSON.  Text is hashed as UTF-8.  jsonb is refused (22023)
--
-- Raises what idem_canonical raises, except the errors for a text that is too long and for a
-- character that the database's encoding does not have.  Reads and writes nothing.
CREATE OR REPLACE FUNCTION @extschema@.idem_hash(body jsonb, mode text DEFAULT 'exact') RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_hash'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_hash(jsonb, text) IS 'SHA-256 of the canonical text of a JSON value';

CREATE OR REPLACE FUNCTION @extschema@.idem_hash(body text, mode text DEFAULT 'exact') RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_hash_text'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_hash(text, text) IS 'SHA-256 of the canonical text of JSON text, read strictly';

CREATE OR REPLACE FUNCTION @extschema@.idem_hash(body bytea, mode text DEFAULT 'exact') RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_hash_bytea'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_hash(bytea, text) IS 'SHA-256 of the canonical text of JSON text given as bytes in UTF-8, read strictly; mode raw: of the bytes';

-- idem_request_hash(method, path, body, include, exclude, optional, mode) -> bytea
--
-- Hash of a request, 32 bytes: SHA-256 of the canonical text of
--
--	["idem.request",1,mode,method,path,include,exclude,selected]
--
-- where selected is the part of the body that counts.  include and exclude are sorted, without
-- repeats, and null if they are NULL.  Without a body, the last element is missing.  In mode raw it
-- is the SHA-256 of the body in hexadecimal.  Two requests that differ in an element have different
-- texts.
--
--	method, path	as in the request; they are not changed
--	body			as it was received (bytea or text, read strictly), or jsonb.  NULL: the
--					request has no body.  The JSON value null is a body
--	include			which parts of the body count; NULL: all
--	exclude			which parts don't count, even if include has them; NULL: none
--	optional		which pointers of include may be missing in the body, written as they are
--					there; NULL: none
--	mode			exact, jcs or raw, as for idem_hash.  raw allows no include and no exclude
--
-- include, exclude and optional are lists of JSON pointers (RFC 6901).  In a pointer, * means all
-- members or all elements.  A text without a slash is the name of a member at the top level.  '' is
-- the whole body.  docs/hashing.md has the rules and a table of examples.
--
-- Raises 22004 (method, path, mode or a pointer is NULL), 22023 (no such mode, raw with a list or
-- jsonb, a malformed pointer, a pointer of optional that include does not have), 22035 (the body
-- has nothing for a pointer of include, or nothing is left of it), 54000 (more than 1,000 pointers
-- in a list, or a text of more than 256 MB to select from), and what idem_hash raises.  Reads and
-- writes nothing.
CREATE OR REPLACE FUNCTION @extschema@.idem_request_hash(
	method text,
	path text,
	body jsonb,
	include text[] DEFAULT NULL,
	exclude text[] DEFAULT NULL,
	optional text[] DEFAULT NULL,
	mode text DEFAULT 'exact')
	RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_request_hash'
	LANGUAGE C IMMUTABLE PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_request_hash(text, text, jsonb, text[], text[], text[], text)
	IS '32 bytes that stand for a request: method, path and what counts of its body';

-- Only this form has a default for body: with two defaults, a call without a body would be
-- ambiguous.
CREATE OR REPLACE FUNCTION @extschema@.idem_request_hash(
	method text,
	path text,
	body text DEFAULT NULL,
	include text[] DEFAULT NULL,
	exclude text[] DEFAULT NULL,
	optional text[] DEFAULT NULL,
	mode text DEFAULT 'exact')
	RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_request_hash_text'
	LANGUAGE C IMMUTABLE PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_request_hash(text, text, text, text[], text[], text[], text)
	IS '32 bytes that stand for a request: method, path and what counts of its body, JSON text';

CREATE OR REPLACE FUNCTION @extschema@.idem_request_hash(
	method text,
	path text,
	body bytea,
	include text[] DEFAULT NULL,
	exclude text[] DEFAULT NULL,
	optional text[] DEFAULT NULL,
	mode text DEFAULT 'exact')
	RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_request_hash_bytea'
	LANGUAGE C IMMUTABLE PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_request_hash(text, text, bytea, text[], text[], text[], text)
	IS '32 bytes that stand for a request: method, path and what counts of its body, bytes of JSON text';
