-- idem 0.3.0 in plain SQL, for servers where its extension can't be installed: see docs/managed.md.
--
-- Run it as the owner of the database.  It is one statement, which installs idem or updates it.

DO $idem_install$
DECLARE
	callers_path	CONSTANT pg_catalog.text := pg_catalog.current_setting('search_path');
	callers_strings	CONSTANT pg_catalog.text := pg_catalog.current_setting('standard_conforming_strings');
	callers_level	CONSTANT pg_catalog.text := pg_catalog.current_setting('client_min_messages');
	existing		pg_catalog.text[] := '{}';
	statement		pg_catalog.text;
	hint			pg_catalog.text;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SET LOCAL standard_conforming_strings = on;
	SET LOCAL client_min_messages = warning;

	IF current_setting('server_version_num')::integer < 150000 OR getdatabaseencoding() <> 'UTF8' THEN
		RAISE EXCEPTION 'the plain SQL install of idem needs PostgreSQL 15 or newer, and a database in UTF8'
			USING ERRCODE = 'feature_not_supported', HINT = 'Create the database with ENCODING ''UTF8''.';
	ELSIF EXISTS (SELECT FROM pg_extension WHERE extname = 'idem') THEN
		RAISE EXCEPTION 'this database has the extension "idem"'
			USING ERRCODE = 'duplicate_object', HINT = 'A database has one form of idem. docs/managed.md says how to move to the other.';
	END IF;

	IF to_regprocedure('idem.plain_version()') IS NOT NULL THEN
		IF (SELECT pg_get_userbyid(nspowner) FROM pg_namespace WHERE nspname = 'idem') <> current_user THEN
			RAISE EXCEPTION 'only the owner of schema "idem" can update idem'
				USING ERRCODE = 'insufficient_privilege', HINT = 'Log in as that role, or use SET ROLE.';
		ELSIF string_to_array(idem.plain_version(), '.')::integer[] > string_to_array('0.3.0', '.')::integer[] THEN
			RAISE EXCEPTION 'this database has idem %, which is newer than 0.3.0', idem.plain_version()
				USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Run the file of that version, or of a later one.';
		ELSIF to_regprocedure('"public".idem_uuid7()') IS NULL THEN
			RAISE EXCEPTION 'the functions of idem are not in schema "public"'
				USING ERRCODE = 'invalid_schema_name',
					HINT = 'Make this file with the IDEM_SCHEMA of the first install. If that schema was dropped, start over with DROP SCHEMA idem CASCADE, which deletes all records and events.';
		END IF;
		existing := ARRAY(SELECT object FROM idem.objects());
	END IF;

-- sql/parts/05_schema.sql
EXECUTE $idem_file$
--
-- Schemas
--
-- Functions that applications call live in the schema given to CREATE
-- EXTENSION (usually public); tables, types, views and internals live in the
-- schema idem, which this script makes and owns.
--

DO $$
DECLARE
	members oid[] := ARRAY(
		SELECT d.objid FROM pg_depend AS d JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND e.oid = d.refobjid
		WHERE e.extname = 'idem' AND d.deptype = 'e' AND d.classid = 'pg_proc'::regclass);
	stranger regprocedure;
BEGIN
	IF to_regprocedure('idem.plain_version()') IS NOT NULL THEN members := ARRAY(SELECT idem.routines()); END IF;
	IF '"public"' = 'idem' THEN
		RAISE EXCEPTION 'extension "idem" cannot put its functions into schema "idem"'
			USING ERRCODE = 'invalid_schema_name',
				HINT = 'The extension makes the schema "idem" for its tables. Choose another schema for its functions, for example CREATE EXTENSION idem SCHEMA public.';
	END IF;
	IF members = '{}' AND to_regprocedure('idem.plain_version()') IS NOT NULL THEN
		RAISE EXCEPTION 'this database has the plain SQL install of idem'
			USING ERRCODE = 'duplicate_object', HINT = 'A database has one form of idem. docs/managed.md says how to move to the other.';
	END IF;
	-- Migration tools create the schema first.  It is re-created, so that nobody keeps a right to create objects in it.
	IF members = '{}' AND EXISTS (
		SELECT FROM pg_namespace AS n JOIN pg_roles AS r ON r.oid = n.nspowner
		WHERE n.nspname = 'idem' AND r.rolname = current_user
			AND NOT EXISTS (SELECT FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = n.oid))
	THEN
		DROP SCHEMA idem;
	ELSIF members = '{}' AND EXISTS (SELECT FROM pg_namespace WHERE nspname = 'idem') THEN
		RAISE EXCEPTION 'schema "idem" already exists'
			USING ERRCODE = 'duplicate_schema',
				HINT = 'idem makes this schema for its tables, and adopts only an empty one that you own. Rename the schema that exists.';
	END IF;

	-- With two functions of one name, a call could run the wrong one.  An update looks only at the names that it adds.
	SELECT oid INTO stranger FROM pg_proc
	WHERE pronamespace = '"public"'::regnamespace AND proname = ANY ('{idem_before_call,idem_call_key,idem_canonical,idem_claim_stale,idem_complete,idem_confirm,idem_discard,idem_erase,idem_event_id,idem_hash,idem_health,idem_http_problem,idem_key,idem_list_unknown,idem_lookup,idem_mark_unknown,idem_pause,idem_relay_sweep,idem_renew,idem_request_hash,idem_request_hmac,idem_requeue,idem_resend,idem_resolve,idem_resume,idem_step_key,idem_sweep,idem_take_unresolved,idem_try_insert,idem_try_insert_many,idem_uuid7,idem_withdraw,idem_yield,inbox_apply,inbox_apply_many,inbox_discard,inbox_fail,inbox_requeue,inbox_take,outbox_emit}'::name[])
		AND proname NOT IN (SELECT proname FROM pg_proc WHERE oid = ANY (members))
	LIMIT 1;
	IF FOUND THEN
		RAISE EXCEPTION 'function % has the name of a function of the extension "idem"', stranger
			USING ERRCODE = 'duplicate_function',
				HINT = 'A call could run the wrong function. Drop or rename yours, or choose another schema: make idem-plain.sql IDEM_SCHEMA=app.';
	END IF;
END
$$;

DO $$ BEGIN IF to_regnamespace('idem') IS NULL THEN
	CREATE SCHEMA idem;
END IF; END $$;
COMMENT ON SCHEMA idem IS 'tables, types, views and internals of the extension idem';

--
-- Errors
--
-- The comment of a function lists the errors that it raises.  These codes always mean the same:
--
--	22004	an argument is NULL that must not be NULL
--	22023	an argument is outside its limits
--	25006	the transaction is read-only
--	40001	the transaction is REPEATABLE READ or SERIALIZABLE, and another one has changed the same rows:
--			run it again
--	55P03	a lock was not free within lock_timeout
--

-- Checks an argument of a function in SQL: raises 22004 if valid is NULL, and 22023 if it is false.
CREATE OR REPLACE FUNCTION idem.require(argument text, valid boolean, hint text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF valid IS NULL THEN
		RAISE EXCEPTION '% must not be null', argument USING ERRCODE = 'null_value_not_allowed', COLUMN = argument, HINT = hint;
	ELSIF NOT valid THEN
		RAISE EXCEPTION '% is not valid', argument USING ERRCODE = 'invalid_parameter_value', COLUMN = argument, HINT = hint;
	END IF;
END
$$;
COMMENT ON FUNCTION idem.require(text, boolean, text) IS 'internal: refuses an argument';

-- Unlike current_setting, this also works in a session that has not loaded the library yet.
CREATE OR REPLACE FUNCTION idem.setting(name text) RETURNS text
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_setting'; END $$
	LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem.setting(text) IS 'internal: the value of a setting of idem';
$idem_file$;

-- sql/parts/15_hash.sql
EXECUTE $idem_file$
--
-- Canonical JSON and the request hash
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
CREATE OR REPLACE FUNCTION "public".idem_canonical(body jsonb, mode text DEFAULT 'exact') RETURNS text
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_canonical'; END $$
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION "public".idem_canonical(jsonb, text) IS 'canonical text of a JSON value (RFC 8785 layout, exact numbers)';

-- For JSON text, these errors are possible as well:
--
--	22P02	it is not JSON (RFC 8259), or has a byte-order mark or half of a surrogate pair
--	22P05	it has \u0000, or a character that the database's encoding does not have
--	22021	it is not valid UTF-8
--	22030	an object has the same name twice
--	22003	jsonb can't hold one of its numbers
--	54000	it has more than 16,777,216 members
--
-- Each names the byte where the problem is, counted from 1 in the text as UTF-8.
CREATE OR REPLACE FUNCTION "public".idem_canonical(body text, mode text DEFAULT 'exact') RETURNS text
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_canonical_text'; END $$
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION "public".idem_canonical(text, text) IS 'canonical text of JSON text, read strictly (RFC 8785 layout, exact numbers)';

CREATE OR REPLACE FUNCTION "public".idem_canonical(body bytea, mode text DEFAULT 'exact') RETURNS text
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_canonical_bytea'; END $$
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION "public".idem_canonical(bytea, text) IS 'canonical text of JSON text given as bytes in UTF-8, read strictly (RFC 8785 layout, exact numbers)';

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
CREATE OR REPLACE FUNCTION "public".idem_hash(body jsonb, mode text DEFAULT 'exact') RETURNS bytea
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_hash'; END $$
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION "public".idem_hash(jsonb, text) IS 'SHA-256 of the canonical text of a JSON value';

CREATE OR REPLACE FUNCTION "public".idem_hash(body text, mode text DEFAULT 'exact') RETURNS bytea
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_hash_text'; END $$
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION "public".idem_hash(text, text) IS 'SHA-256 of the canonical text of JSON text, read strictly';

CREATE OR REPLACE FUNCTION "public".idem_hash(body bytea, mode text DEFAULT 'exact') RETURNS bytea
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_hash_bytea'; END $$
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION "public".idem_hash(bytea, text) IS 'SHA-256 of the canonical text of JSON text given as bytes in UTF-8, read strictly; mode raw: of the bytes';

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
CREATE OR REPLACE FUNCTION "public".idem_request_hash(
	method text,
	path text,
	body jsonb,
	include text[] DEFAULT NULL,
	exclude text[] DEFAULT NULL,
	optional text[] DEFAULT NULL,
	mode text DEFAULT 'exact')
	RETURNS bytea
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_request_hash'; END $$
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE;
COMMENT ON FUNCTION "public".idem_request_hash(text, text, jsonb, text[], text[], text[], text)
	IS '32 bytes that stand for a request: method, path and what counts of its body';

-- Only this form has a default for body: with two defaults, a call without a body would be
-- ambiguous.
CREATE OR REPLACE FUNCTION "public".idem_request_hash(
	method text,
	path text,
	body text DEFAULT NULL,
	include text[] DEFAULT NULL,
	exclude text[] DEFAULT NULL,
	optional text[] DEFAULT NULL,
	mode text DEFAULT 'exact')
	RETURNS bytea
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_request_hash_text'; END $$
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE;
COMMENT ON FUNCTION "public".idem_request_hash(text, text, text, text[], text[], text[], text)
	IS '32 bytes that stand for a request: method, path and what counts of its body, JSON text';

CREATE OR REPLACE FUNCTION "public".idem_request_hash(
	method text,
	path text,
	body bytea,
	include text[] DEFAULT NULL,
	exclude text[] DEFAULT NULL,
	optional text[] DEFAULT NULL,
	mode text DEFAULT 'exact')
	RETURNS bytea
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_request_hash_bytea'; END $$
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE;
COMMENT ON FUNCTION "public".idem_request_hash(text, text, bytea, text[], text[], text[], text)
	IS '32 bytes that stand for a request: method, path and what counts of its body, bytes of JSON text';
$idem_file$;

-- sql/parts/16_hash_keys.sql
EXECUTE $idem_file$
--
-- Keyed hashes
--

-- Secrets for idem_request_hmac.  Only idem.hash_hmac reads them.  pg_dump leaves them out.  Row
-- security without a policy hides them from members of pg_read_all_data.  The column secret has no
-- statistics, because statistics contain samples of the values.
DO $$ BEGIN IF to_regclass('idem.hash_key') IS NULL THEN
	CREATE TABLE idem.hash_key (
		key_id		text COLLATE "C" PRIMARY KEY,
		secret		bytea NOT NULL,
		created_at	timestamptz NOT NULL
	);
	ALTER TABLE idem.hash_key ALTER COLUMN secret SET STATISTICS 0;
	-- pg_read_all_data can read TOAST tables
	ALTER TABLE idem.hash_key ALTER COLUMN secret SET STORAGE PLAIN;
	ALTER TABLE idem.hash_key ENABLE ROW LEVEL SECURITY;
END IF; END $$;
COMMENT ON TABLE idem.hash_key IS 'secrets of keyed hashes: read by idem.hash_hmac alone, not dumped';
COMMENT ON COLUMN idem.hash_key.key_id IS 'name of the key, for idem_request_hmac';
COMMENT ON COLUMN idem.hash_key.secret IS 'secret, 32 to 1,024 bytes';
COMMENT ON COLUMN idem.hash_key.created_at IS 'when the key was added';

CREATE OR REPLACE VIEW idem.hash_keys AS
	SELECT key_id, created_at FROM idem.hash_key;
COMMENT ON VIEW idem.hash_keys IS 'keys of keyed hashes, without their secrets';
COMMENT ON COLUMN idem.hash_keys.key_id IS 'name of the key, for idem_request_hmac';
COMMENT ON COLUMN idem.hash_keys.created_at IS 'when the key was added';

-- idem.hash_key_add(key_id) -> void
--
-- Makes a key for idem_request_hmac, with a secret of 32 random bytes that nobody sees.  Other
-- sessions can use it when the transaction has committed.
--
--	key_id	a name, 1 to 255 characters, no control characters
--
-- Raises 22004, 22023, 25006, 42710 (a key of this name exists; its secret is never replaced).
CREATE OR REPLACE FUNCTION idem.hash_key_add(key_id text) RETURNS void
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have hash_key_add'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION idem.hash_key_add(text) IS 'makes a key of keyed hashes, with a random secret';

-- idem.hash_key_import(key_id, secret) -> void
--
-- Makes a key with a secret that another server has as well.  The server may log a statement and its
-- parameters.  So read the secret from a file of the server, with pg_read_binary_file.
-- docs/hashing.md says how to copy keys between servers.  idem.grant_rights gives the right to call
-- this function to nobody.
--
--	key_id	a name, 1 to 255 characters, no control characters
--	secret	32 to 1,024 bytes
--
-- Raises 22004, 22023, 25006, 42710.
CREATE OR REPLACE FUNCTION idem.hash_key_import(key_id text, secret bytea) RETURNS void
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have hash_key_import'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION idem.hash_key_import(text, bytea) IS 'makes a key of keyed hashes, with a secret that exists elsewhere';

-- idem.hash_key_retire(key_id) -> void
--
-- Deletes a key.  No hash can be made with it any more.  So call this only when all records that
-- were claimed with it have expired.
--
-- Raises 22004, 22023, 25006, 42704 (no such key).
CREATE OR REPLACE FUNCTION idem.hash_key_retire(key_id text) RETURNS void
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have hash_key_retire'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION idem.hash_key_retire(text) IS 'deletes a key of keyed hashes';

-- idem.hash_hmac(key_id, message) -> bytea
--
-- HMAC-SHA-256 (RFC 2104; 32 bytes) of a message with the secret of a key; NULL for a NULL message.
-- idem_request_hmac calls it.
--
-- Raises 22004, 22023, 42704 (no such key).
CREATE OR REPLACE FUNCTION idem.hash_hmac(key_id text, message bytea) RETURNS bytea
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have hash_hmac'; END $$
	LANGUAGE plpgsql STABLE PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION idem.hash_hmac(text, bytea) IS 'HMAC-SHA-256 of a message with the secret of a key';

-- idem_request_hmac(key_id, method, path, body, include, exclude, optional, mode)
-- -> bytea
--
-- A keyed hash of a request, 32 bytes: HMAC-SHA-256 over its idem_request_hash with the secret of a
-- key.  Use it if the secret in a body is short, such as a card number.  Whoever has a plain hash
-- can find such a number by trying all of them.
--
--	key_id	name of a key that idem.hash_key_add has made
--
-- The other arguments are those of idem_request_hash.  Raises what that raises,
-- and 42704 (no such key).  Reads idem.hash_key and writes nothing.
CREATE OR REPLACE FUNCTION "public".idem_request_hmac(
	key_id text,
	method text,
	path text,
	body jsonb,
	include text[] DEFAULT NULL,
	exclude text[] DEFAULT NULL,
	optional text[] DEFAULT NULL,
	mode text DEFAULT 'exact')
	RETURNS bytea
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN idem.hash_hmac(key_id, "public".idem_request_hash(method, path, body, include, exclude, optional, mode));
COMMENT ON FUNCTION "public".idem_request_hmac(text, text, text, jsonb, text[], text[], text[], text)
	IS 'a keyed hash of a request: HMAC-SHA-256 over its idem_request_hash';

CREATE OR REPLACE FUNCTION "public".idem_request_hmac(
	key_id text,
	method text,
	path text,
	body text DEFAULT NULL,
	include text[] DEFAULT NULL,
	exclude text[] DEFAULT NULL,
	optional text[] DEFAULT NULL,
	mode text DEFAULT 'exact')
	RETURNS bytea
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN idem.hash_hmac(key_id, "public".idem_request_hash(method, path, body, include, exclude, optional, mode));
COMMENT ON FUNCTION "public".idem_request_hmac(text, text, text, text, text[], text[], text[], text)
	IS 'a keyed hash of a request with a body of JSON text: HMAC-SHA-256 over its idem_request_hash';

CREATE OR REPLACE FUNCTION "public".idem_request_hmac(
	key_id text,
	method text,
	path text,
	body bytea,
	include text[] DEFAULT NULL,
	exclude text[] DEFAULT NULL,
	optional text[] DEFAULT NULL,
	mode text DEFAULT 'exact')
	RETURNS bytea
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN idem.hash_hmac(key_id, "public".idem_request_hash(method, path, body, include, exclude, optional, mode));
COMMENT ON FUNCTION "public".idem_request_hmac(text, text, text, bytea, text[], text[], text[], text)
	IS 'a keyed hash of a request with the bytes of a body: HMAC-SHA-256 over its idem_request_hash';
$idem_file$;

-- sql/parts/20_uuid.sql
EXECUTE $idem_file$
--
-- UUIDs
--

-- idem_uuid7() -> uuid
--
-- A version 7 UUID (RFC 9562, section 5.7): 48 bits of Unix time in
-- milliseconds, 12 bits of the fraction (section 6.2, method 3), 62 random
-- bits.  In one session, each value is greater than the one before.  (PARALLEL RESTRICTED, since two
-- workers of a parallel query do not know what the other has made.)
CREATE OR REPLACE FUNCTION "public".idem_uuid7() RETURNS uuid
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_uuid7'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL RESTRICTED;
COMMENT ON FUNCTION "public".idem_uuid7() IS 'a new version 7 UUID (RFC 9562)';

-- idem_event_id(namespace, name) -> uuid
--
-- The id of an event that has a name, such as order-8812:placed: the version 5 UUID
-- (RFC 9562, section 5.5) of the name as UTF-8, as other programs compute it.  The
-- same name always gives the same id.
--
--	namespace	a UUID that says whose names these are
--	name		any text but an empty one
--
-- NULL for NULL.  Raises 22023 (empty name), 22021 (the name has no UTF-8 form).
CREATE OR REPLACE FUNCTION "public".idem_event_id(namespace uuid, name text) RETURNS uuid
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_event_id'; END $$
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION "public".idem_event_id(uuid, text) IS 'the id of an event that has a name: a version 5 UUID (RFC 9562)';
$idem_file$;

-- sql/parts/25_installation.sql
EXECUTE $idem_file$
--
-- The database
--

-- The last line of the timeline's history that tells of a recovery to a target; empty: there is none.  Later
-- timelines inherit the line.
CREATE OR REPLACE FUNCTION idem.last_recovery() RETURNS text
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT '';
END;
COMMENT ON FUNCTION idem.last_recovery() IS 'internal: the last point-in-time recovery of this server';

-- The OID of this database.  A dump or a clone has the row of the original database.  So the relay finds
-- out that a database is a copy, and pauses.  pg_upgrade keeps the OIDs of databases.
DO $$ BEGIN IF to_regclass('idem.installation') IS NULL THEN
	CREATE TABLE idem.installation (
		database		oid NOT NULL,
		installed_at	timestamptz NOT NULL DEFAULT clock_timestamp(),
		published		boolean NOT NULL,
		recovery		text,
		PRIMARY KEY (installed_at, database)
	);
	-- An outbox that is older than this table may have been published.
	INSERT INTO idem.installation (database, published)
		SELECT oid, to_regclass('idem.outbox') IS NOT NULL FROM pg_database WHERE datname = current_database();
END IF; END $$;
UPDATE idem.installation SET recovery = idem.last_recovery() WHERE recovery IS NULL;
COMMENT ON TABLE idem.installation IS 'the database that these tables belong to; after a restore also the one that was dumped';
COMMENT ON COLUMN idem.installation.database IS 'OID of the database';
COMMENT ON COLUMN idem.installation.installed_at IS 'when the extension was created';
COMMENT ON COLUMN idem.installation.published IS 'whether events of these tables may have been published; if not, a clone needs no pause';
COMMENT ON COLUMN idem.installation.recovery IS 'the last point-in-time recovery that needs no further pause; empty: none';
$idem_file$;

-- sql/parts/30_record_table.sql
EXECUTE $idem_file$
--
-- Idempotency records
--

-- Numbers of attempts.  Each claim that runs gets a new one.  The owner gives it to idem_complete,
-- which refuses it if another attempt owns the record by now (a fencing token).  A sequence never
-- gives a number twice, not even after a rollback.
DO $$ BEGIN IF to_regclass('idem.attempt') IS NULL THEN
	CREATE SEQUENCE idem.attempt AS bigint;
END IF; END $$;
COMMENT ON SEQUENCE idem.attempt IS 'numbers of attempts';

DO $$ BEGIN IF to_regclass('idem.idempotency') IS NULL THEN
	CREATE TABLE idem.idempotency (
		principal_id		text COLLATE "C" NOT NULL,
		idempotency_key		text COLLATE "C" NOT NULL,
		request_hash		bytea NOT NULL,
		operation			text,
		state				text COLLATE "C" NOT NULL,
		attempt				bigint NOT NULL,
		tries				integer NOT NULL DEFAULT 0,
		claim_xid			xid8 NOT NULL,
		call_xid			xid8,
		resource_id			uuid NOT NULL,
		created_at			timestamptz NOT NULL,
		claimed_at			timestamptz NOT NULL,
		lease_expires_at	timestamptz NOT NULL,
		call_started_at		timestamptz,
		call_deadline		timestamptz,
		dedup_until			timestamptz,
		yielded				boolean NOT NULL DEFAULT false,
		context				jsonb,
		retention			interval,
		unknown_at			timestamptz,
		unknown_reason		text,
		external_ref		text,
		verdict				text COLLATE "C",
		response_status		integer,
		response_headers	jsonb,
		response_body		bytea,
		response_size		bigint,
		response_digest		bytea,
		completed_at		timestamptz,
		response_expires_at	timestamptz,
		expires_at			timestamptz,
		sweep_at			timestamptz NOT NULL DEFAULT '-infinity',
		PRIMARY KEY (principal_id, idempotency_key)
	);

	-- For idem_claim_stale and the view idem.unresolved.  It stays small, since completed records are
	-- not in it.
	CREATE INDEX idempotency_unsettled ON idem.idempotency (lease_expires_at) WHERE state <> 'COMPLETED';

	-- For idem_sweep.  The claim sets sweep_at to the earliest time at which something of the record can
	-- expire.  So this index need not change when the record is completed.
	CREATE INDEX idempotency_sweep ON idem.idempotency (sweep_at);
END IF; END $$;
COMMENT ON INDEX idem.idempotency_unsettled IS 'finds records that are in progress or UNKNOWN';
COMMENT ON INDEX idem.idempotency_sweep IS 'finds records that may have something to sweep';

-- idem.record_valid(record) -> boolean
--
-- Whether a record is valid: the state is known, the hash has 16 to 64 bytes, a completed record has a
-- response, and the columns of an external call are all set or all NULL.  The table has one CHECK
-- for all of this, because the server parses the expressions of all CHECKs for each statement.
CREATE OR REPLACE FUNCTION idem.record_valid(record idem.idempotency) RETURNS boolean
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have record_valid'; END $$
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem.record_valid(idem.idempotency) IS 'whether the columns of a record fit together';
DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = 'idem.idempotency'::regclass AND conname = 'idempotency_valid') THEN
	ALTER TABLE idem.idempotency ADD CONSTRAINT idempotency_valid CHECK (idem.record_valid(idempotency));
END IF; END $$;

COMMENT ON TABLE idem.idempotency IS 'records: one for each principal and key, with the attempt that owns it, and then the answer';
COMMENT ON COLUMN idem.idempotency.principal_id IS 'whoever the key belongs to: tenant, user or API client, from the credentials';
COMMENT ON COLUMN idem.idempotency.idempotency_key IS 'the client''s Idempotency-Key';
COMMENT ON COLUMN idem.idempotency.request_hash IS 'hash of the request that claimed the key; another hash is a mismatch';
COMMENT ON COLUMN idem.idempotency.operation IS 'name of what was asked for; a claim with another name is a mismatch';
COMMENT ON COLUMN idem.idempotency.state IS 'IN_PROGRESS, UNKNOWN or COMPLETED';
COMMENT ON COLUMN idem.idempotency.attempt IS 'number of the attempt that owns the record';
COMMENT ON COLUMN idem.idempotency.tries IS 'how many earlier attempts ended without an answer';
COMMENT ON COLUMN idem.idempotency.claim_xid IS 'transaction of the claim';
COMMENT ON COLUMN idem.idempotency.call_xid IS 'transaction that marked the call; the same transaction cannot complete the record';
COMMENT ON COLUMN idem.idempotency.resource_id IS 'id for the row that the work creates, the same in every attempt';
COMMENT ON COLUMN idem.idempotency.created_at IS 'time of the first claim';
COMMENT ON COLUMN idem.idempotency.claimed_at IS 'time of the claim of the present attempt';
COMMENT ON COLUMN idem.idempotency.lease_expires_at IS 'end of the lease: before this time, no other attempt can take the record over';
COMMENT ON COLUMN idem.idempotency.call_started_at IS 'when the present attempt marked its call to another service';
COMMENT ON COLUMN idem.idempotency.call_deadline IS 'time by which the present attempt must have sent its call';
COMMENT ON COLUMN idem.idempotency.dedup_until IS 'before this time, the called service recognises a repeat of the first call; NULL: it never does';
COMMENT ON COLUMN idem.idempotency.yielded IS 'whether idem_yield or idem_withdraw ended the lease; such an attempt does not count towards idem.max_tries';
COMMENT ON COLUMN idem.idempotency.retention IS 'how long the key is remembered after the completion; NULL: idem.record_retention';
COMMENT ON COLUMN idem.idempotency.unknown_at IS 'when the record became UNKNOWN';
COMMENT ON COLUMN idem.idempotency.unknown_reason IS 'why the record is UNKNOWN';
COMMENT ON COLUMN idem.idempotency.external_ref IS 'id of the operation at the called service';
COMMENT ON COLUMN idem.idempotency.verdict IS 'how an operator settled an UNKNOWN record: completed or not_applied';
COMMENT ON COLUMN idem.idempotency.context IS 'what a later attempt needs to continue the work: ids and references, never secrets';
COMMENT ON COLUMN idem.idempotency.response_status IS 'HTTP status of the stored response; while the record is UNKNOWN, of the answer that clients get';
COMMENT ON COLUMN idem.idempotency.response_headers IS 'headers of the stored response: [[name, value], ...]';
COMMENT ON COLUMN idem.idempotency.response_body IS 'body of the stored response; NULL if it was larger than idem.max_response_bytes';
COMMENT ON COLUMN idem.idempotency.response_size IS 'bytes of the response body';
COMMENT ON COLUMN idem.idempotency.response_digest IS 'SHA-256 of a response body that was not kept';
COMMENT ON COLUMN idem.idempotency.completed_at IS 'when the response was stored';
COMMENT ON COLUMN idem.idempotency.response_expires_at IS 'the response is kept until this time';
COMMENT ON COLUMN idem.idempotency.sweep_at IS 'the sweep has nothing to do before this time';
COMMENT ON COLUMN idem.idempotency.expires_at IS 'the key is forgotten at this time; NULL: never';

CREATE OR REPLACE FUNCTION idem.spellings(principal_id text) RETURNS text[]
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN ARRAY[principal_id] || CASE WHEN principal_id ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN ARRAY[lower(principal_id), upper(principal_id)] END;
COMMENT ON FUNCTION idem.spellings(text) IS 'internal: how a principal may be stored';
$idem_file$;

-- sql/parts/31_claim.sql
EXECUTE $idem_file$
--
-- Claiming a key
--

-- Result of a claim, one row.  If run is true, the caller owns the record and does the work.  If it
-- is false, the caller sends the HTTP answer in status, headers and body.
DO $$ BEGIN IF to_regtype('idem.idem_claim') IS NULL THEN
	CREATE TYPE idem.idem_claim AS (
		outcome			text,
		run				boolean,
		changed			boolean,
		attempt			bigint,
		resource_id		uuid,
		call_deadline	timestamptz,
		context			jsonb,
		retry_after		integer,
		expires_at		timestamptz,
		status			integer,
		headers			jsonb,
		body			bytea
	);
END IF; END $$;
COMMENT ON TYPE idem.idem_claim IS 'result of idem_try_insert: whether to do the work, and if not, the HTTP answer to send';

COMMENT ON COLUMN idem.idem_claim.outcome IS 'STARTED, RESUMED, IN_PROGRESS, ALREADY_YOURS, MISMATCH, REPLAY, RESULT_GONE or UNKNOWN';
COMMENT ON COLUMN idem.idem_claim.run IS 'whether the caller owns the record and does the work';
COMMENT ON COLUMN idem.idem_claim.changed IS 'whether this call changed the record';
COMMENT ON COLUMN idem.idem_claim.attempt IS 'number of the attempt, for idem_complete and others; only if run is true';
COMMENT ON COLUMN idem.idem_claim.resource_id IS 'id for the row that the work creates, the same in every attempt; only if changed is true';
COMMENT ON COLUMN idem.idem_claim.call_deadline IS 'time by which the call that this claim has marked must be sent; commit before the call';
COMMENT ON COLUMN idem.idem_claim.context IS 'what the first claim left for later attempts; only if run is true';
COMMENT ON COLUMN idem.idem_claim.retry_after IS 'seconds after which the client may ask again';
COMMENT ON COLUMN idem.idem_claim.expires_at IS 'when the key is forgotten; NULL: never, or this outcome does not tell';
COMMENT ON COLUMN idem.idem_claim.status IS 'HTTP status to send; only if run is false';
COMMENT ON COLUMN idem.idem_claim.headers IS 'headers to send, [[name, value], ...]; only if run is false';
COMMENT ON COLUMN idem.idem_claim.body IS 'body to send; only if run is false';

-- An HTTP answer to send: result of idem_complete, idem_resolve and others.
DO $$ BEGIN IF to_regtype('idem.idem_http') IS NULL THEN
	CREATE TYPE idem.idem_http AS (
		status		integer,
		headers		jsonb,
		body		bytea
	);
END IF; END $$;
COMMENT ON TYPE idem.idem_http IS 'an HTTP answer to send';
COMMENT ON COLUMN idem.idem_http.status IS 'HTTP status to send';
COMMENT ON COLUMN idem.idem_http.headers IS 'headers to send, [[name, value], ...]';
COMMENT ON COLUMN idem.idem_http.body IS 'body to send';

-- idem_try_insert(...) -> idem.idem_claim, one row
--
-- Claims an idempotency key for a request.  If the request is not to be run, it returns the HTTP
-- answer to send.  Call it as SELECT * FROM idem_try_insert(...).
--
--	principal_id	who the key belongs to, such as a tenant or a user: 1 to 255 characters, no
--					control characters.  A UUID may be in capitals or not: it is the same.  What
--					programs write for a missing value, such as undefined, is refused
--	idempotency_key	the client's key, 1 to 255 characters, read as idem_key does
--	request_hash	hash of the request, 16 to 64 bytes, such as idem_hash(body)
--	operation		name of what is asked for, such as payment.  If two claims of a key have
--					different names, the second is a MISMATCH.  So don't rename an operation
--					while its keys are remembered.  idem_claim_stale finds records by it
--	lease			for how long no other attempt can take the record over, > 0; NULL:
--					idem.lease
--	call_timeout	marks a call to another service, which is made after the commit.
--					It must be sent before now + call_timeout (> 0), or not at all.  The lease
--					ends idem.call_margin after that time, or later.  Commit before the call:
--					in the same transaction idem_complete raises ID003.  NULL: no call is
--					marked
--	dedup_window	how long that service recognises a repeat of the call by its key, counted
--					from the first call.  NULL or 0: it does not, and the call can't be
--					repeated.  Only with call_timeout
--	context			data that a later attempt needs to continue, such as ids; never secrets
--	also_accept		other valid hashes of this request, for the time in which the definition of
--					the hash or its secret changes
--	retention		how long the key is remembered after the completion, > 0; NULL:
--					idem.record_retention.  The response is not kept for longer
--
-- Outcomes:
--	STARTED			run: the caller owns a new record
--	RESUMED			run: the lease of an earlier attempt is over, and the caller owns its record
--					now; same resource_id and context, new attempt
--	IN_PROGRESS		another attempt owns the record, or claims it at this moment: 409
--	ALREADY_YOURS	this transaction has claimed the key before: 409
--	MISMATCH		the key was used for another request: idem.mismatch_status (409 unless it is
--					set).  The answer has no data of the other request
--	REPLAY			the stored response, with the header Idempotent-Replayed: true
--	RESULT_GONE		the request was completed, but its response is no longer kept, or was larger
--					than idem.max_response_bytes: 409
--	UNKNOWN			nobody can know whether the work was done: 202
--
-- attempt and context are given only if run is true; status, headers and body only if it is false.
-- resource_id is given only if changed is true: with it, the caller finds the business row of a
-- record that has just become UNKNOWN.  Error bodies are problem documents (RFC 9457).
--
-- Never waits for another transaction.  If the claim has changed the record (STARTED, RESUMED, or
-- UNKNOWN with changed), the commit waits until that is on disk, even if synchronous_commit is off.
-- The other outcomes write nothing, and are possible in a read-only transaction.
--
-- Raises 22004, 22023 (also for a dedup_window above 0 without call_timeout), 25006 (only if the claim has to
-- write), 40001.
CREATE OR REPLACE FUNCTION "public".idem_try_insert(
	principal_id text,
	idempotency_key text,
	request_hash bytea,
	operation text DEFAULT NULL,
	lease interval DEFAULT NULL,
	call_timeout interval DEFAULT NULL,
	dedup_window interval DEFAULT NULL,
	context jsonb DEFAULT NULL,
	also_accept bytea[] DEFAULT '{}',
	retention interval DEFAULT NULL)
	RETURNS idem.idem_claim
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_try_insert'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION "public".idem_try_insert(text, text, bytea, text, interval, interval, interval, jsonb, bytea[], interval)
	IS 'claims an idempotency key, or returns the answer to send';

-- idem_try_insert_many(...) -> one row per line, in the order of the lines
--
-- Claims up to 1,000 keys of one principal in one call, in the way of idem_try_insert.  The other
-- arguments are the same for all keys.  ord is the place of the key in the list, from 1.  If a key is
-- in the list twice, its second row is ALREADY_YOURS or MISMATCH.
--
--	idempotency_keys	1 to 1,000 keys
--	request_hashes		the hash of each request, in the same order
--
-- Never waits, so there is no deadlock between two calls with the same keys.  Each claim holds a lock
-- until the end of the transaction.  The server has room for max_locks_per_transaction *
-- (max_connections + max_prepared_transactions) locks.  If that is too little for all sessions
-- that claim keys at the same time, the call fails with 53200.
--
-- Raises what idem_try_insert raises, 22023 also for lists that are too long or have different
-- lengths, and 53200.
CREATE OR REPLACE FUNCTION idem.idem_try_insert_many_text(
	principal_id text,
	idempotency_keys text[],
	request_hashes bytea[],
	operation text DEFAULT NULL,
	lease interval DEFAULT NULL,
	call_timeout interval DEFAULT NULL,
	dedup_window interval DEFAULT NULL,
	context jsonb DEFAULT NULL,
	also_accept bytea[] DEFAULT '{}',
	retention interval DEFAULT NULL,
	OUT ord integer,
	OUT idempotency_key text,
	OUT outcome text,
	OUT run boolean,
	OUT changed boolean,
	OUT attempt bigint,
	OUT resource_id uuid,
	OUT call_deadline timestamptz,
	OUT claim_context jsonb,
	OUT retry_after integer,
	OUT expires_at timestamptz,
	OUT status integer,
	OUT headers jsonb,
	OUT body bytea)
	RETURNS SETOF record
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_try_insert_many'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 1000;
COMMENT ON FUNCTION idem.idem_try_insert_many_text(text, text[], bytea[], text, interval, interval, interval, jsonb, bytea[], interval)
	IS 'internal: claims up to 1,000 idempotency keys of one principal in one call';

-- idem_claim_stale(operation, max_rows, lease) -> one row per claim
--
-- For a job that finishes the work of crashed attempts.  Claims up to max_rows records of an
-- operation whose lease is over, and begins with the one that ended first.  Skips records that
-- another transaction has locked.  Each row is RESUMED (do the work), or has become UNKNOWN (note that
-- in the business rows).  Commit in both cases.
--
--	operation	as given to idem_try_insert
--	max_rows	1 to 1,000
--	lease		for how long no other attempt can take the records over, > 0; NULL: idem.lease
--
-- Mark calls to other services with idem_before_call.  Never waits.  The commit waits until the claims
-- are on disk, even if synchronous_commit is off.  Raises 22004, 22023, 25006, 40001.
CREATE OR REPLACE FUNCTION "public".idem_claim_stale(
	operation text,
	max_rows integer DEFAULT 1,
	lease interval DEFAULT NULL,
	OUT principal_id text,
	OUT idempotency_key text,
	OUT outcome text,
	OUT run boolean,
	OUT changed boolean,
	OUT attempt bigint,
	OUT resource_id uuid,
	OUT call_deadline timestamptz,
	OUT context jsonb,
	OUT retry_after integer,
	OUT expires_at timestamptz,
	OUT status integer,
	OUT headers jsonb,
	OUT body bytea)
	RETURNS SETOF record
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_claim_stale'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 1;
COMMENT ON FUNCTION "public".idem_claim_stale(text, integer, interval)
	IS 'claims records of an operation whose attempts have crashed';

-- idem_lookup(principal_id, idempotency_key) -> idem.idem_claim, one row or none
--
-- The state of a record, without a claim: IN_PROGRESS (even if its lease is over), UNKNOWN, REPLAY
-- or RESULT_GONE, with the HTTP answer to send.  run and changed are false.  No row: the key was
-- never used, or has expired.  It compares no request hash.  So check first that the caller may
-- see the response.  Writes nothing.  Raises 22004, 22023.
CREATE OR REPLACE FUNCTION "public".idem_lookup(principal_id text, idempotency_key text)
	RETURNS SETOF idem.idem_claim
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_lookup'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 1;
COMMENT ON FUNCTION "public".idem_lookup(text, text) IS 'returns the answer of a record, without a claim';

-- idem_http_problem(code) -> idem.idem_http, one row
--
-- The HTTP answer for a problem with a key, as a problem document (RFC 9457).  Use it where there is
-- no claim to return one: for idempotency_key_missing and idempotency_key_malformed (400).  It also
-- has the codes of the answers of claims: idempotency_key_reused, operation_in_progress,
-- operation_result_expired, operation_result_too_large (409), operation_uncertain (202).  Raises
-- 22004, 22023 (no such code).
CREATE OR REPLACE FUNCTION "public".idem_http_problem(code text) RETURNS idem.idem_http
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_http_problem'; END $$
	LANGUAGE plpgsql STABLE PARALLEL SAFE;
COMMENT ON FUNCTION "public".idem_http_problem(text) IS 'the HTTP answer for a problem with an idempotency key';

-- idem_key(header) -> text
--
-- The key in an Idempotency-Key header.  Every function with a key reads it in this way.  The header
-- may have the key in double quotes (a string of RFC 9651, section 3.3.3) or without them: abc and
-- "abc" are the same key.  A UUID in capitals is the same key as in lower case.  The result can be
-- read again, and stays the same.  So a key keeps its quotes if it has a comma, begins with a double
-- quote, or begins or ends with a blank.  NULL for NULL.
--
-- Raises 22023 if the key
--	is blank, or longer than 255 characters;
--	has control characters;
--	begins with a double quote and has no end;
--	has a comma outside of double quotes: servers and proxies join two headers with one;
--	is what programs write for a missing value, such as null, undefined or [object Object].
CREATE OR REPLACE FUNCTION "public".idem_key(header text) RETURNS text
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_key'; END $$
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION "public".idem_key(text) IS 'the key in an Idempotency-Key header, as every function reads it';

-- idem_step_key(saga, step, generation) -> text
--
-- The idempotency key for a step of a saga.  Every retry of a step has the same key.  If the step was
-- refused for good and is to be tried anew, add 1 to generation: that gives another key.  A
-- compensation is a step with its own name.  The key has 64 hexadecimal digits: the hash of
-- [saga, step, generation].  NULL for NULL.  Raises 22023 if saga or step is blank or is what
-- programs write for a missing value, as for idem_key: else all sagas without an id would share a key.
CREATE OR REPLACE FUNCTION "public".idem_step_key(saga text, step text, generation integer DEFAULT 1) RETURNS text
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_step_key'; END $$
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION "public".idem_step_key(text, text, integer) IS 'the idempotency key for a step of a saga';
$idem_file$;

-- sql/parts/32_owner.sql
EXECUTE $idem_file$
--
-- What the owner of a record does
--

-- idem_renew(principal_id, idempotency_key, attempt, lease) -> timestamptz, the end of
--	the lease
--
-- Renews the lease of an attempt that needs more time than its lease, and makes no call to another
-- service.  Call it well before the lease is over, and commit each time.
--
--	lease	for how long from now no other attempt can take the record over, > 0; NULL: idem.lease.
--			It never makes the lease shorter
--
-- The commit waits until this is on disk, even if synchronous_commit is off.
--
-- Raises ID001 (the attempt does not own the record), ID002 (the record is UNKNOWN
-- or completed, or its lease is over and it can't be resumed), 22004, 22023, 40001.
CREATE OR REPLACE FUNCTION "public".idem_renew(
	principal_id text,
	idempotency_key text,
	attempt bigint,
	lease interval DEFAULT NULL)
	RETURNS timestamptz
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_renew'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION "public".idem_renew(text, text, bigint, interval)
	IS 'renews the lease of an attempt, and returns its new end';

-- idem_before_call(principal_id, idempotency_key, attempt, timeout, dedup_window)
--	-> timestamptz, the call's deadline
--
-- Marks a call of an attempt to another service, if idem_try_insert did not mark it.
-- Commit before the call.  Send the call before the time that this returns, or not at all.
--
--	timeout			how long from now the call may be sent, > 0
--	dedup_window	how long that service recognises a repeat of the call by its key, counted
--					from the first call; 0: it does not
--
-- The lease then ends idem.call_margin after the returned time, or later.  The commit waits until
-- this is on disk, even if synchronous_commit is off.
--
-- Raises ID001 (the attempt does not own the record), ID002 (the record is
-- UNKNOWN or completed, its lease is over and it can't be resumed, or the call
-- would end after that service has forgotten the key), 22004, 22023, 40001.
CREATE OR REPLACE FUNCTION "public".idem_before_call(
	principal_id text,
	idempotency_key text,
	attempt bigint,
	timeout interval,
	dedup_window interval DEFAULT '0')
	RETURNS timestamptz
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_before_call'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION "public".idem_before_call(text, text, bigint, interval, interval)
	IS 'marks a call to another service, and returns the time by which it must be sent';

-- idem_complete(principal_id, idempotency_key, attempt, status, body, headers,
--	retention) -> idem.idem_http, one row
--
-- Stores the response of an attempt, and returns it as the HTTP answer to send.  Call it in the
-- transaction that writes the business rows and events.
--
--	attempt		the number that the claim returned
--	status		HTTP status, 100 to 599.  The response to a refused request is stored as well
--	body		the exact bytes of the response; text and jsonb are stored as UTF-8
--	headers		[[name, value], ...] or an object; names are tokens of HTTP (RFC 9110, section 5.6.2),
--				and values have no control characters
--	retention	how long the key is remembered from now on; NULL: as its claim said.  After a
--				marked call, it is remembered at least until idem.call_grace after the call's
--				deadline.  0: the key is forgotten at once.  Use 0 if the attempt did nothing, so
--				that the client can send a corrected request with the same key
--
-- An attempt can be completed once.  The second time is an error, even with the same response.  It
-- is also an error if another attempt has taken the record over.  The error rolls back the whole
-- transaction, so its business rows and events are not written twice.  If the answer to the COMMIT was
-- lost, run the transaction again.  After an error, claim the key again, and do what that claim says.
--
-- If the body is larger than idem.max_response_bytes, the record is completed, but only the size and
-- the SHA-256 of the body are kept.  Later claims are RESULT_GONE.
--
-- Waits for a concurrent change of the same record (lock_timeout applies).  The commit waits until
-- this is on disk, even if synchronous_commit is off.
--
-- Raises ID001 (the attempt does not own the record: another one took it over, or there is no
-- record), ID002 (the record is completed already, or retention is 0 after a marked call, which may
-- have been made), ID003 (this same transaction marked the call), 22004, 22023, 40001.
CREATE OR REPLACE FUNCTION "public".idem_complete(
	principal_id text,
	idempotency_key text,
	attempt bigint,
	status integer,
	body bytea,
	headers jsonb DEFAULT '[["content-type", "application/json"]]',
	retention interval DEFAULT NULL)
	RETURNS idem.idem_http
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_complete'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION "public".idem_complete(text, text, bigint, integer, bytea, jsonb, interval)
	IS 'stores the response of an attempt, and returns it as the answer to send';

CREATE OR REPLACE FUNCTION "public".idem_complete(
	principal_id text,
	idempotency_key text,
	attempt bigint,
	status integer,
	body text,
	headers jsonb DEFAULT '[["content-type", "application/json"]]',
	retention interval DEFAULT NULL)
	RETURNS idem.idem_http
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN "public".idem_complete(principal_id, idempotency_key, attempt, status, convert_to(body, 'UTF8'), headers, retention);
COMMENT ON FUNCTION "public".idem_complete(text, text, bigint, integer, text, jsonb, interval)
	IS 'stores the response of an attempt, and returns it as the answer to send';

CREATE OR REPLACE FUNCTION "public".idem_complete(
	principal_id text,
	idempotency_key text,
	attempt bigint,
	status integer,
	body jsonb,
	headers jsonb DEFAULT '[["content-type", "application/json"]]',
	retention interval DEFAULT NULL)
	RETURNS idem.idem_http
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_complete_jsonb'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION "public".idem_complete(text, text, bigint, integer, jsonb, jsonb, interval)
	IS 'stores the response of an attempt, and returns it as the answer to send';

-- idem_mark_unknown(principal_id, idempotency_key, attempt, reason, external_ref,
--	status) -> idem.idem_http, one row
--
-- Makes a record UNKNOWN: nobody can know whether the work was done.  Use it if a call had no answer
-- and can't be repeated.  An UNKNOWN record never expires, and its work never runs again by itself.
-- An operator settles it with idem_resolve, or a late answer completes it, with idem_complete and
-- the same attempt.  Returns the HTTP answer to send; later claims return it as well.
--
--	reason			why, for operators; never secrets
--	external_ref	id of the operation at the service that was called
--	status			HTTP status of the interim answer, 100 to 599
--
-- The commit waits until this is on disk, even if synchronous_commit is off.
--
-- Raises ID001 (the attempt does not own the record), ID002 (UNKNOWN already, or
-- completed), 22004, 22023, 40001.
CREATE OR REPLACE FUNCTION "public".idem_mark_unknown(
	principal_id text,
	idempotency_key text,
	attempt bigint,
	reason text DEFAULT NULL,
	external_ref text DEFAULT NULL,
	status integer DEFAULT 202)
	RETURNS idem.idem_http
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_mark_unknown'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION "public".idem_mark_unknown(text, text, bigint, text, text, integer)
	IS 'says that nobody can know whether the work of an attempt was done';

-- idem_yield(principal_id, idempotency_key, attempt) -> idem.idem_http, one row
--
-- Ends the lease of an attempt, so that a retry need not wait for its end.  The next claim is RESUMED
-- at once, or UNKNOWN if the attempt has marked a call that can't be repeated.  Use it if the attempt
-- did nothing, or if its call had no answer and can be repeated.  Returns the HTTP answer to send:
-- status 503 with a retry-after header.
--
-- An attempt that yields does not count towards idem.max_tries.
--
-- Raises ID001 (the attempt does not own the record), ID002 (it has called idem_yield already, the
-- record is UNKNOWN or completed, or its lease is over and it can't be resumed), 22004, 40001.
CREATE OR REPLACE FUNCTION "public".idem_yield(
	principal_id text,
	idempotency_key text,
	attempt bigint)
	RETURNS idem.idem_http
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_yield'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION "public".idem_yield(text, text, bigint) IS 'ends the lease of an attempt, so that the next claim can continue the work at once';

-- The same with a backoff: for delay (0 or more), claims are IN_PROGRESS and idem_claim_stale skips the record.
CREATE OR REPLACE FUNCTION "public".idem_yield(principal_id text, idempotency_key text, attempt bigint, delay interval)
	RETURNS idem.idem_http
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_yield'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION "public".idem_yield(text, text, bigint, interval) IS 'gives up an attempt, so that the next claim can continue the work after a delay';
$idem_file$;

-- sql/parts/33_resolve.sql
EXECUTE $idem_file$
--
-- What operators do with records
--

-- What operators did, one row for each action.  idem never deletes these rows, and only idem_erase changes them.
DO $$ BEGIN IF to_regclass('idem.resolution') IS NULL THEN
	CREATE TABLE idem.resolution (
		resolution_id	bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
		principal_id	text COLLATE "C",
		idempotency_key	text COLLATE "C",
		attempt			bigint,
		verdict			text NOT NULL,
		evidence		jsonb NOT NULL,
		response_status	integer,
		resolved_by		name NOT NULL,
		resolved_at		timestamptz NOT NULL,
		reason			text,
		taken_until		timestamptz,
		CONSTRAINT resolution_taken CHECK (taken_until > resolved_at)
	);
	CREATE INDEX resolution_record ON idem.resolution (principal_id, idempotency_key);
END IF; END $$;
COMMENT ON TABLE idem.resolution IS 'what operators did with records, events and the relay';
COMMENT ON COLUMN idem.resolution.resolution_id IS 'number of the row';
COMMENT ON COLUMN idem.resolution.principal_id IS 'principal of the record; NULL: the row is about events or the relay';
COMMENT ON COLUMN idem.resolution.idempotency_key IS 'key of the record';
COMMENT ON COLUMN idem.resolution.attempt IS 'attempt whose outcome was not known, or whose answer was withdrawn';
COMMENT ON COLUMN idem.resolution.verdict IS 'records: completed, not_applied, withdrawn, taken or erased; events: requeued, discarded or resent; relay: paused or resumed';
COMMENT ON COLUMN idem.resolution.evidence IS 'records: how the operator knew the verdict; events: their number, and how they were chosen; relay: the topic, if it was only one';
COMMENT ON COLUMN idem.resolution.response_status IS 'HTTP status of the response that was stored or withdrawn';
COMMENT ON COLUMN idem.resolution.resolved_by IS 'role that the operator was logged in as';
COMMENT ON COLUMN idem.resolution.resolved_at IS 'when the operator did it';
COMMENT ON COLUMN idem.resolution.reason IS 'why, in the words of the operator';
COMMENT ON COLUMN idem.resolution.taken_until IS 'for the verdict taken: from this time on, others can reserve the record';
COMMENT ON INDEX idem.resolution_record IS 'finds what was done with a record';

-- idem_resolve(principal_id, idempotency_key, verdict, evidence, status, body,
--	headers) -> idem.idem_http, one row
--
-- For operators: settles an UNKNOWN record.  It becomes COMPLETED with the given response, and the
-- client's next retry gets that.  The work never runs again.  If it was done, write its business rows
-- and events in the same transaction, as the application does.
--
--	verdict		'completed' (it was done) or 'not_applied' (it was not, and never
--				will be)
--	evidence	how the operator knows that; kept in idem.resolution
--	status, body, headers	as for idem_complete
--
-- A record can be settled once.  The second time is an error, even with the same verdict, and rolls
-- back the whole transaction.
--
-- Raises ID001 (there is no record), ID002 (the record is not UNKNOWN, or it is earlier than
-- idem.call_grace after the call's deadline, and the call may still arrive), 22004, 22023, 40001.
CREATE OR REPLACE FUNCTION "public".idem_resolve(
	principal_id text,
	idempotency_key text,
	verdict text,
	evidence jsonb,
	status integer,
	body bytea,
	headers jsonb DEFAULT '[["content-type", "application/json"]]')
	RETURNS idem.idem_http
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_resolve'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION "public".idem_resolve(text, text, text, jsonb, integer, bytea, jsonb)
	IS 'settles an UNKNOWN record with a verdict and a response';

CREATE OR REPLACE FUNCTION "public".idem_resolve(
	principal_id text,
	idempotency_key text,
	verdict text,
	evidence jsonb,
	status integer,
	body text,
	headers jsonb DEFAULT '[["content-type", "application/json"]]')
	RETURNS idem.idem_http
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN "public".idem_resolve(principal_id, idempotency_key, verdict, evidence, status, convert_to(body, 'UTF8'), headers);
COMMENT ON FUNCTION "public".idem_resolve(text, text, text, jsonb, integer, text, jsonb)
	IS 'settles an UNKNOWN record with a verdict and a response';

CREATE OR REPLACE FUNCTION "public".idem_resolve(
	principal_id text,
	idempotency_key text,
	verdict text,
	evidence jsonb,
	status integer,
	body jsonb,
	headers jsonb DEFAULT '[["content-type", "application/json"]]')
	RETURNS idem.idem_http
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_resolve_jsonb'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION "public".idem_resolve(text, text, text, jsonb, integer, jsonb, jsonb)
	IS 'settles an UNKNOWN record with a verdict and a response';

-- idem_withdraw(principal_id, idempotency_key, reason, evidence) -> text, the state of the record
--
-- For operators: deletes a response that was stored by mistake, such as a 500.  The client's next
-- retry runs the work again, with the same resource_id.  The returned state is IN_PROGRESS.  It is
-- UNKNOWN if a call was marked that can't be repeated: then settle the record with idem_resolve.
-- Business rows and events of the attempt stay as they are.
--
--	reason		why; kept in idem.resolution
--	evidence	how the operator knows that the call did nothing.  Then the work runs again, even if
--				the call can't be repeated.  NULL: the operator does not know
--
-- The commit waits until this is on disk, even if synchronous_commit is off.
--
-- Raises ID001 (there is no record), ID002 (the record has no response, or idem_resolve stored it, or
-- it is earlier than idem.call_grace after the call's deadline), 22004, 22023, 40001.
CREATE OR REPLACE FUNCTION "public".idem_withdraw(
	principal_id text,
	idempotency_key text,
	reason text,
	evidence jsonb DEFAULT NULL)
	RETURNS text
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_withdraw'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION "public".idem_withdraw(text, text, text, jsonb) IS 'deletes a response that was stored by mistake, so that the work can run again';

-- Records that somebody has to look at: UNKNOWN ones, and those in progress whose lease is over.
CREATE OR REPLACE VIEW idem.unresolved AS
	SELECT r.principal_id, r.idempotency_key, r.operation, r.state, r.resource_id, r.attempt, r.tries,
		coalesce(r.unknown_at, r.lease_expires_at) AS since,
		clock_timestamp() - coalesce(r.unknown_at, r.lease_expires_at) AS age,
		r.call_started_at, r.call_deadline, r.dedup_until,
		r.unknown_reason, r.external_ref, r.context,
		taken.resolved_by AS taken_by, taken.taken_until
	FROM idem.idempotency AS r
	LEFT JOIN LATERAL (
		SELECT t.resolved_by, t.taken_until FROM idem.resolution AS t
		WHERE t.principal_id = r.principal_id AND t.idempotency_key = r.idempotency_key
			AND t.attempt = r.attempt AND t.taken_until > clock_timestamp()
		LIMIT 1) AS taken ON true
	WHERE r.state = 'UNKNOWN' OR (r.state = 'IN_PROGRESS' AND r.lease_expires_at <= clock_timestamp())
	ORDER BY since;
COMMENT ON VIEW idem.unresolved IS 'records that are UNKNOWN, or whose lease is over, oldest first';
COMMENT ON COLUMN idem.unresolved.principal_id IS 'whoever the key belongs to';
COMMENT ON COLUMN idem.unresolved.idempotency_key IS 'the client''s key';
COMMENT ON COLUMN idem.unresolved.operation IS 'name of the operation';
COMMENT ON COLUMN idem.unresolved.state IS 'UNKNOWN, or IN_PROGRESS with a lease that is over';
COMMENT ON COLUMN idem.unresolved.resource_id IS 'id of the row that the work creates';
COMMENT ON COLUMN idem.unresolved.attempt IS 'number of the last attempt';
COMMENT ON COLUMN idem.unresolved.tries IS 'how many attempts ended without an answer';
COMMENT ON COLUMN idem.unresolved.since IS 'when the record became UNKNOWN, or when its lease ended';
COMMENT ON COLUMN idem.unresolved.age IS 'time since then';
COMMENT ON COLUMN idem.unresolved.call_started_at IS 'when the call to another service was marked';
COMMENT ON COLUMN idem.unresolved.call_deadline IS 'time by which the call had to be sent';
COMMENT ON COLUMN idem.unresolved.dedup_until IS 'before this time, the called service recognises a repeat of the first call';
COMMENT ON COLUMN idem.unresolved.unknown_reason IS 'why the record is UNKNOWN';
COMMENT ON COLUMN idem.unresolved.external_ref IS 'id of the operation at the called service';
COMMENT ON COLUMN idem.unresolved.context IS 'what a later attempt needs to continue the work';
COMMENT ON COLUMN idem.unresolved.taken_by IS 'role that has reserved the record with idem_take_unresolved; NULL: none';
COMMENT ON COLUMN idem.unresolved.taken_until IS 'from this time on, others can reserve the record';

-- idem_take_unresolved(max_rows, lease) -> one row per record
--
-- For operators: reserves UNKNOWN records for the caller to settle, the oldest first.  Until the lease
-- is over, other callers get other records.  So several people can work at the same time, and no
-- transaction has to stay open.  Everybody can still settle every record: taken_by in
-- idem.unresolved says who works on it.
--
--	max_rows	how many at most; NULL: 1
--	lease		for how long they are reserved, > 0; NULL: 15 minutes
--
-- Waits until other transactions that have called it end.  Raises 2201W (max_rows is negative), 23514
-- (lease is not above 0), 40001, 55P03.
CREATE OR REPLACE FUNCTION "public".idem_take_unresolved(
	max_rows integer DEFAULT 1,
	lease interval DEFAULT '15 min')
	RETURNS TABLE (principal_id text, idempotency_key text, operation text, resource_id uuid, since timestamptz,
		call_started_at timestamptz, unknown_reason text, external_ref text, context jsonb)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	-- Two callers must not take the same record: the second one waits here for the first.  The UPDATE changes
	-- nothing, but it is an error if the second one is REPEATABLE READ and can't see what the first has taken.
	UPDATE idem.installation SET database = database;
	WITH next AS (
		SELECT u.* FROM idem.unresolved AS u
		WHERE u.state = 'UNKNOWN' AND u.taken_by IS NULL
		ORDER BY u.since LIMIT coalesce(max_rows, 1)
	), taken AS (
		INSERT INTO idem.resolution (principal_id, idempotency_key, attempt, verdict, evidence, resolved_by, resolved_at, taken_until)
		SELECT n.principal_id, n.idempotency_key, n.attempt, 'taken', '{}', session_user, statement_timestamp(),
			statement_timestamp() + coalesce(lease, '15 min')
		FROM next AS n
	)
	SELECT n.principal_id, n.idempotency_key, n.operation, n.resource_id, n.since,
		n.call_started_at, n.unknown_reason, n.external_ref, n.context
	FROM next AS n ORDER BY n.since;
END;
COMMENT ON FUNCTION "public".idem_take_unresolved(integer, interval) IS 'reserves UNKNOWN records for an operator, who then settles them';
$idem_file$;

-- sql/parts/34_call.sql
EXECUTE $idem_file$
--
-- External calls: their key, and those whose outcome is not known
--

-- idem_call_key(namespace, principal_id, idempotency_key, request_hash) -> uuid
--
-- An idempotency key for the called service that is the same for every retry of a request, also after a claim was
-- lost.  Store it as call_key in the claim's context, and use the stored one.  It is the version 5 UUID of the four
-- values, read as a claim reads them, with the hash in hexadecimal and line feeds between them.
--
--	namespace	names the service and its environment, such as payments/production
--
-- Raises 22004, 22023.
CREATE OR REPLACE FUNCTION "public".idem_call_key(namespace text, principal_id text, idempotency_key text, request_hash bytea)
	RETURNS uuid
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_call_key'; END $$
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE;
COMMENT ON FUNCTION "public".idem_call_key(text, text, text, bytea) IS 'a key for the called service that survives a lost claim';

-- idem_confirm(principal_id, idempotency_key, attempt) -> void
--
-- Call it between COMMIT and the external call, and make the call only if it succeeds: a COMMIT whose wait for the
-- standby is cancelled succeeds with a mere warning.  Waits until the standbys have the attempt, at most until
-- call_deadline.  Writes nothing.
--
-- Raises ID001 (this server has not committed the attempt and its call mark), 57014 (cancelled, or the time is
-- over), 22004, 22023.
CREATE OR REPLACE FUNCTION "public".idem_confirm(principal_id text, idempotency_key text, attempt bigint) RETURNS void
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_confirm'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION "public".idem_confirm(text, text, bigint) IS 'makes sure that an attempt is committed and on the standby, before its call';

-- idem_list_unknown(operation) -> one row per record, the oldest first
--
-- UNKNOWN records whose call can no longer be on its way (idem.call_grace), and that no operator has reserved.
-- The application asks the called service about each, and gives the answer to idem_complete with this attempt.
-- Writes nothing.  Raises 22004.
CREATE OR REPLACE FUNCTION "public".idem_list_unknown(operation text)
	RETURNS TABLE (principal_id text, idempotency_key text, attempt bigint, resource_id uuid, context jsonb, external_ref text, since timestamptz)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT idem.require('operation', length(operation) >= 0, 'Give the same operation as to idem_try_insert, such as payment.');
	SELECT u.principal_id, u.idempotency_key, u.attempt, u.resource_id, u.context, u.external_ref, u.since
	FROM idem.unresolved AS u
	WHERE u.operation = idem_list_unknown.operation AND u.state = 'UNKNOWN' AND u.taken_by IS NULL
		AND coalesce(u.call_deadline + idem.setting('call_grace')::interval <= clock_timestamp(), true)
	ORDER BY u.since;
END;
COMMENT ON FUNCTION "public".idem_list_unknown(text) IS 'UNKNOWN records that the application may settle by asking the called service';
$idem_file$;

-- sql/parts/35_erase.sql
EXECUTE $idem_file$
--
-- Erasing a principal's data
--

-- idem_erase(principal_id, reason, dry_run) -> bigint, the number of records
--
-- For operators: erases responses, context and references of a principal's completed records, and the evidence and
-- reasons in idem.resolution.  Principal, key and hash stay until they expire, so a retry is RESULT_GONE and does
-- not run again.  So does call_key: after idem_withdraw, the bank has to see the same key.  Raises 22004, 22023.
CREATE OR REPLACE FUNCTION "public".idem_erase(principal_id text, reason text DEFAULT NULL, dry_run boolean DEFAULT false)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT idem.require('principal_id', principal_id::text <> '', 'Give the principal whose data is to be erased.');
	WITH principal (id) AS (
		SELECT unnest(idem.spellings(principal_id::text))
	), completed AS (
		SELECT count(*) AS records FROM idem.idempotency AS r WHERE r.principal_id IN (TABLE principal) AND r.state = 'COMPLETED'
	), records AS (
		UPDATE idem.idempotency AS r
		SET response_body = NULL, response_digest = NULL, response_headers = '[]', unknown_reason = NULL, external_ref = NULL,
			context = CASE WHEN r.context ? 'call_key' THEN jsonb_build_object('call_key', r.context -> 'call_key') END
		WHERE dry_run IS NOT TRUE AND r.principal_id IN (TABLE principal) AND r.state = 'COMPLETED'
	), evidence AS (
		UPDATE idem.resolution AS a SET evidence = '{}', reason = NULL
		WHERE dry_run IS NOT TRUE AND a.principal_id IN (TABLE principal) AND a.verdict <> 'erased' AND NOT EXISTS (
			SELECT FROM idem.idempotency AS r
			WHERE r.principal_id = a.principal_id AND r.idempotency_key = a.idempotency_key AND r.state <> 'COMPLETED')
	), audit AS (
		INSERT INTO idem.resolution (principal_id, verdict, evidence, reason, resolved_by, resolved_at)
		SELECT principal_id::text, 'erased', to_jsonb(c), reason, session_user, clock_timestamp() FROM completed AS c WHERE dry_run IS NOT TRUE
	)
	TABLE completed;
END;
COMMENT ON FUNCTION "public".idem_erase(text, text, boolean) IS 'erases answers, context and evidence of the completed records of a principal';
$idem_file$;

-- sql/parts/40_outbox.sql
EXECUTE $idem_file$
--
-- Outbox
--
-- The table has 64 partitions.  They are called leaves, because Kafka's topics have partitions as
-- well.  A row goes to the leaf of the UTC day on which it is inserted: the number of the day modulo
-- 64 (the slot).  All leaves exist from the start.  So no insert fails because a leaf is missing, and
-- pg_dump knows all of them.
--

-- idem.outbox_slot() -> smallint
--
-- The slot of the leaf for rows that are inserted now.
CREATE OR REPLACE FUNCTION idem.outbox_slot() RETURNS smallint
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have outbox_slot'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE;
COMMENT ON FUNCTION idem.outbox_slot() IS 'number of the outbox partition for rows that are written now: UTC day modulo 64';

-- idem.kafka_topic_valid(topic) -> boolean
--
-- Whether Kafka allows this name for a topic: 1 to 249 characters of a-z, A-Z, 0-9, dot, underscore
-- and hyphen, but not "." or "..".
CREATE OR REPLACE FUNCTION idem.kafka_topic_valid(topic text) RETURNS boolean
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have kafka_topic_valid'; END $$
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem.kafka_topic_valid(text) IS 'whether Kafka allows this name for a topic';

DO $$ BEGIN IF to_regclass('idem.outbox_seq') IS NULL THEN
	CREATE SEQUENCE idem.outbox_seq AS bigint;
END IF; END $$;
COMMENT ON SEQUENCE idem.outbox_seq IS 'numbers of events: events of one key are sent in this order';

-- idem.outbox_next_seq() -> bigint
--
-- The next number of idem.outbox_seq: default of the column idem.outbox.seq.  The caller needs no right
-- on the sequence.  The function also notes that this transaction has taken the number.
CREATE OR REPLACE FUNCTION idem.outbox_next_seq() RETURNS bigint
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have outbox_next_seq'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem.outbox_next_seq() IS 'next seq of the outbox';

-- idem.outbox_valid(seq, slot, published_at, parked_at, topic, partition_key,
--		aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers) -> true
--
-- The CHECK of the outbox.  Raises 23514 if an unpublished row can't be sent to Kafka:
--	the name of the topic is not allowed;
--	both payload and payload_bytes are set;
--	headers is not [[name, value], ...], with names that are not empty, and values that are strings
--		or null;
--	CloudEvents does not allow a header (see outbox_emit);
--	the event is too large: it may have 16 MB, as a Kafka record and as jsonb; 64 kB without the
--		payload; and 1 kB in the key.
-- Raises 22021 if a string has no UTF-8 form.  A restore (a superuser with row_security off) is not checked: an
-- earlier release may have had wider limits, and the relay sends or parks such a row.
--
-- A CHECK runs for every row, whether INSERT, COPY, logical replication or an UPDATE writes it.  So this
-- function also remembers which rows are unpublished, and whether one is parked.  When the transaction
-- commits, the relay is told.  A role that can only add events can't call it for other rows (42501).
CREATE OR REPLACE FUNCTION idem.outbox_valid(seq bigint, slot smallint, published_at timestamptz, parked_at timestamptz,
	topic text, partition_key text, aggregate_type text, aggregate_id text, event_type text,
	payload jsonb, payload_bytes bytea, headers jsonb) RETURNS boolean
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have outbox_valid'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem.outbox_valid(bigint, smallint, timestamptz, timestamptz, text, text, text, text, text, jsonb, bytea, jsonb)
	IS 'refuses a row that is not a valid event, and tells the relay about new events when the transaction commits';

-- idem.parked_deleted() -> trigger
--
-- Tells the relay, when the transaction commits, that parked rows were deleted.  Later events of their
-- keys can then be sent.
CREATE OR REPLACE FUNCTION idem.parked_deleted() RETURNS trigger
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have parked_deleted'; END $$
	LANGUAGE plpgsql VOLATILE;
COMMENT ON FUNCTION idem.parked_deleted() IS 'tells the relay that parked events were deleted, so that later events of their keys are sent';

DO $$ BEGIN IF to_regclass('idem.outbox') IS NULL THEN
	CREATE TABLE idem.outbox (
		seq				bigint NOT NULL DEFAULT idem.outbox_next_seq(),
		event_id		uuid NOT NULL DEFAULT "public".idem_uuid7(),
		topic			text NOT NULL,
		partition_key	text,
		aggregate_type	text,
		aggregate_id	text,
		event_type		text,
		payload			jsonb,
		payload_bytes	bytea,
		headers			jsonb,
		created_at		timestamptz NOT NULL DEFAULT clock_timestamp(),
		slot			smallint NOT NULL DEFAULT idem.outbox_slot(),
		published_at	timestamptz,
		kafka_partition	integer,
		kafka_offset	bigint,
		attempts		integer NOT NULL DEFAULT 0,
		parked_at		timestamptz,
		last_error		text,
		PRIMARY KEY (seq, slot)
	) PARTITION BY LIST (slot);

	-- When an event was published, the relay sets published_at and other columns (the mark).  No index uses
	-- these columns, neither as a key nor in its predicate.  So marks are HOT updates.
	CREATE INDEX outbox_event_id ON idem.outbox (event_id);
	CREATE INDEX outbox_parked ON idem.outbox (topic) WHERE parked_at IS NOT NULL;

	-- ALWAYS, so that the triggers also fire for changes that come by logical replication.  There is none for
	-- UPDATE: the relay would then have to mark rows by UPDATE, which takes twice as long.
	CREATE TRIGGER parked_deleted AFTER DELETE ON idem.outbox
		FOR EACH ROW WHEN (OLD.parked_at IS NOT NULL) EXECUTE FUNCTION idem.parked_deleted();
	CREATE TRIGGER parked_truncated AFTER TRUNCATE ON idem.outbox
		FOR EACH STATEMENT EXECUTE FUNCTION idem.parked_deleted();
	ALTER TABLE idem.outbox ENABLE ALWAYS TRIGGER parked_deleted;
	ALTER TABLE idem.outbox ENABLE ALWAYS TRIGGER parked_truncated;
END IF; END $$;
DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = 'idem.outbox'::regclass AND conname = 'outbox_valid') THEN
	ALTER TABLE idem.outbox ADD CONSTRAINT outbox_valid CHECK (idem.outbox_valid(seq, slot, published_at, parked_at,
		topic, partition_key, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers));
END IF; END $$;

DO $$
DECLARE
	leaf text;
BEGIN
	FOR slot IN 0 .. 63 LOOP
		leaf := 'outbox_' || lpad(slot::text, 2, '0');
		IF to_regclass('idem.' || leaf) IS NULL THEN
			EXECUTE format('CREATE TABLE idem.%I PARTITION OF idem.outbox FOR VALUES IN (%s) WITH (fillfactor = 46)', leaf, slot);
		END IF;
		EXECUTE format('COMMENT ON TABLE idem.%I IS %L', leaf, 'partition of idem.outbox for events of the UTC days whose number since 1970, modulo 64, is ' || slot);
	END LOOP;
END
$$;

COMMENT ON TABLE idem.outbox IS 'events to publish: written with the business rows, sent to Kafka by the relay';
COMMENT ON COLUMN idem.outbox.seq IS 'order in which events of one topic and key are sent';
COMMENT ON COLUMN idem.outbox.event_id IS 'id of the event, the same each time it is sent';
COMMENT ON COLUMN idem.outbox.topic IS 'Kafka topic';
COMMENT ON COLUMN idem.outbox.partition_key IS 'key of the Kafka record; events of one key keep their order; NULL: no order';
COMMENT ON COLUMN idem.outbox.aggregate_type IS 'kind of the thing the event is about';
COMMENT ON COLUMN idem.outbox.aggregate_id IS 'id of the thing the event is about; sent as ce_subject';
COMMENT ON COLUMN idem.outbox.event_type IS 'what happened; sent as ce_type';
COMMENT ON COLUMN idem.outbox.payload IS 'value of the Kafka record, as JSON; if payload_bytes is NULL as well, the record is a tombstone';
COMMENT ON COLUMN idem.outbox.payload_bytes IS 'value of the Kafka record, sent byte for byte';
COMMENT ON COLUMN idem.outbox.headers IS 'own headers of the Kafka record, [[name, value or null], ...]; ce_type, ce_source, ce_subject, ce_time and content-type replace those that the relay writes';
COMMENT ON COLUMN idem.outbox.created_at IS 'when the event was written; sent as ce_time';
COMMENT ON COLUMN idem.outbox.slot IS 'number of the partition of this table: UTC day modulo 64 when the row was written';
COMMENT ON COLUMN idem.outbox.published_at IS 'when the relay marked the event as published, after Kafka had acknowledged it; NULL: not published';
COMMENT ON COLUMN idem.outbox.kafka_partition IS 'partition that Kafka stored the record in';
COMMENT ON COLUMN idem.outbox.kafka_offset IS 'offset of the record in its partition';
COMMENT ON COLUMN idem.outbox.attempts IS 'how often Kafka refused the event because of the event itself';
COMMENT ON COLUMN idem.outbox.parked_at IS 'when the event was parked: it is not sent until an operator requeues it; NULL: not parked';
COMMENT ON COLUMN idem.outbox.last_error IS 'why the event was refused';
COMMENT ON INDEX idem.outbox_event_id IS 'finds an event by its id';
COMMENT ON INDEX idem.outbox_parked IS 'finds parked rows, by topic';
$idem_file$;

-- sql/parts/41_topic.sql
EXECUTE $idem_file$
--
-- Settings of topics
--

-- idem.topic_changed() -> trigger
--
-- Invalidates idem.topic in the relation caches when the transaction commits,
-- which makes the relay read it again, and wakes the relay.
CREATE OR REPLACE FUNCTION idem.topic_changed() RETURNS trigger
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have topic_changed'; END $$
	LANGUAGE plpgsql VOLATILE;
COMMENT ON FUNCTION idem.topic_changed() IS 'makes the relay read the settings of topics again';

-- Settings of single topics.  A topic without a row has the defaults.  Change them by INSERT, UPDATE and
-- DELETE.  The relay uses the new settings at once, and reads the table only after a change.
DO $$ BEGIN IF to_regclass('idem.topic') IS NULL THEN
	CREATE TABLE idem.topic (
		topic			text COLLATE "C" PRIMARY KEY,
		on_failure		text COLLATE "C" NOT NULL DEFAULT 'block',
		timestamp_type	text COLLATE "C" NOT NULL DEFAULT 'created',
		max_in_flight_per_key integer NOT NULL DEFAULT 0,
		partitioner		text COLLATE "C" NOT NULL DEFAULT 'murmur2',
		CONSTRAINT topic_name CHECK (idem.kafka_topic_valid(topic)),
		CONSTRAINT topic_on_failure CHECK (on_failure IN ('block', 'skip')),
		CONSTRAINT topic_max_in_flight_per_key CHECK (max_in_flight_per_key >= 0),
		CONSTRAINT topic_partitioner CHECK (partitioner IN ('murmur2', 'crc32', 'fnv1a')),
		CONSTRAINT topic_timestamp_type CHECK (timestamp_type IN ('created', 'send'))
	);

	-- For each row and ALWAYS, so that the trigger also fires for changes that come by logical replication.
	CREATE TRIGGER topic_changed AFTER INSERT OR UPDATE OR DELETE ON idem.topic
		FOR EACH ROW EXECUTE FUNCTION idem.topic_changed();
	CREATE TRIGGER topic_truncated AFTER TRUNCATE ON idem.topic
		FOR EACH STATEMENT EXECUTE FUNCTION idem.topic_changed();
	ALTER TABLE idem.topic ENABLE ALWAYS TRIGGER topic_changed;
	ALTER TABLE idem.topic ENABLE ALWAYS TRIGGER topic_truncated;
END IF; END $$;
COMMENT ON TABLE idem.topic IS 'settings of single topics; a topic without a row has the defaults';
COMMENT ON COLUMN idem.topic.topic IS 'Kafka topic';
COMMENT ON COLUMN idem.topic.on_failure IS 'what happens to later events of a key when one is parked; block: they wait until the parked event is requeued or discarded; skip: they are sent';
COMMENT ON COLUMN idem.topic.timestamp_type IS 'timestamp of the Kafka records; created: created_at, but the time of sending for an event older than half an hour; send: the time of sending';
COMMENT ON COLUMN idem.topic.max_in_flight_per_key IS 'has no effect; programs and dumps of 0.1.0 name it';
COMMENT ON COLUMN idem.topic.partitioner IS 'maps keys to partitions; murmur2: as the Java client; crc32: as librdkafka; fnv1a: as sarama';
$idem_file$;

-- sql/parts/42_emit.sql
EXECUTE $idem_file$
--
-- Writing events
--

-- Events that may be written only once: those with a once_key.  outbox_emit writes the rows.
DO $$ BEGIN IF to_regclass('idem.outbox_once') IS NULL THEN
	CREATE TABLE idem.outbox_once (
		once_key	text COLLATE "C" PRIMARY KEY,
		event_id	uuid NOT NULL,
		digest		bytea NOT NULL,
		expires_at	timestamptz NOT NULL
	);
END IF; END $$;
COMMENT ON TABLE idem.outbox_once IS 'events that were written with a once_key';
COMMENT ON COLUMN idem.outbox_once.once_key IS 'name of the event, as given to outbox_emit';
COMMENT ON COLUMN idem.outbox_once.event_id IS 'id of the first event with this name';
COMMENT ON COLUMN idem.outbox_once.digest IS 'SHA-256 of the content of the event';
COMMENT ON COLUMN idem.outbox_once.expires_at IS 'from this time on, the name can be used again';

-- outbox_emit(...) -> uuid, the event id
--
-- Writes an event in the caller's transaction; the relay publishes it after
-- the commit, at least once, always under this id.
--
--	topic			Kafka topic: 1 to 249 of a-z A-Z 0-9 . _ -
--	key				key of the Kafka record: events of one key keep their order.  An
--					integer or a UUID is sent as its text
--	event_type		what happened, sent as ce_type
--	payload			value of the record, sent as the text of the jsonb
--	headers			more headers of the record: [[name, value or null], ...] or an object.  A name that begins
--					with ce_, and content-type, is an attribute of CloudEvents 1.0.2.  An event
--					can have it once.  ce_type, ce_source, ce_subject, ce_time and content-type
--					replace what the relay would write.  ce_id and ce_specversion are not
--					allowed.  The rest of a name with ce_ has only lower-case letters and
--					digits.  Other names may be any text, and may repeat
--	once_key		a name for the event, 1 to 255 characters, if it may be written only once.  A
--					second call with the same name and content writes nothing, and returns the id
--					of the first event
--	aggregate_type	kind of the thing the event is about
--	aggregate_id	id of the thing the event is about, sent as ce_subject
--	payload_bytes	value of the record, sent byte for byte; not with payload.  If both are NULL,
--					the record is a tombstone
--	ordered			true: events of this topic and key are published in the order in which their
--					transactions commit.  For this, one transaction waits for the other.  false:
--					two transactions that are open at the same time don't wait, and their events
--					may be published in another order
--
-- Limits: 16 MB for the whole event, as a Kafka record and as jsonb; 64 kB for key, headers, type and
-- aggregate together; 1 kB for the key; 1,000 headers.
--
-- With a once_key, it waits for other open transactions that have used it.  With ordered, it waits for
-- other open transactions that have written ordered events of the same topic and key.  lock_timeout
-- applies, and deadlocks are possible.
--
-- Raises 22004, 22023, 22P02 (payload is not JSON), ID005 (the once_key was used with other content),
-- 55P03.
CREATE OR REPLACE FUNCTION idem.outbox_emit_text(
	topic text,
	key text,
	event_type text,
	payload jsonb,
	headers jsonb DEFAULT NULL,
	once_key text DEFAULT NULL,
	aggregate_type text DEFAULT NULL,
	aggregate_id text DEFAULT NULL,
	payload_bytes bytea DEFAULT NULL,
	ordered boolean DEFAULT false)
	RETURNS uuid
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have outbox_emit'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION idem.outbox_emit_text(text, text, text, jsonb, jsonb, text, text, text, bytea, boolean)
	IS 'internal: writes an event in the caller''s transaction, for the relay to publish';

-- The same function for a key or an aggregate_id that is an integer, a UUID or bytes.  Without the form
-- for text, the server would give a parameter without a type the type text.  Then the same parameter
-- could not be used as text in another place of the statement.
CREATE OR REPLACE FUNCTION idem.outbox_emit_text(
	topic text,
	key text,
	event_type text,
	payload jsonb,
	headers jsonb DEFAULT NULL,
	once_key text DEFAULT NULL,
	aggregate_type text DEFAULT NULL,
	aggregate_id text DEFAULT NULL,
	payload_bytes bytea DEFAULT NULL,
	ordered boolean DEFAULT false)
	RETURNS uuid
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have outbox_emit'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION idem.outbox_emit_text(text, text, text, jsonb, jsonb, text, text, text, bytea, boolean)
	IS 'internal: writes an event in the caller''s transaction, for the relay to publish';
$idem_file$;

-- sql/parts/43_event_verbs.sql
EXECUTE $idem_file$
--
-- What operators do with events
--
-- Each call writes a row into idem.resolution.  It is an error if there is no such event (P0002).  To
-- change more than 10,000 events, give their number as expected; else it is an error (22023).
--

-- idem.unsent_topics(topic, keep) -> text[]
--
-- Topics that have events but do not exist in Kafka.  topic: only this one, if it is one of them; NULL: all.
-- keep: locks each, so that the relay sends nothing to it until the transaction has ended.
CREATE OR REPLACE FUNCTION idem.unsent_topics(topic text, keep boolean) RETURNS text[]
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have unsent_topics'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem.unsent_topics(text, boolean) IS 'topics that have events but do not exist in Kafka; for idem_discard';

-- Warns if events are released of which the oldest was written before the inbox's retention.
CREATE OR REPLACE FUNCTION idem.warn_if_old(oldest timestamptz) RETURNS void
	LANGUAGE plpgsql VOLATILE STRICT SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF clock_timestamp() - oldest > nullif(idem.setting('inbox_retention'), '-1')::interval THEN
		RAISE WARNING 'some of the released events are older than idem.inbox_retention'
			USING ERRCODE = 'ID006',
				DETAIL = 'A consumer may be unable to tell whether it has applied them, and then makes them dead letters.',
				HINT = 'See "An event that is too old" in docs/consumers.md.';
	END IF;
END
$$;
COMMENT ON FUNCTION idem.warn_if_old(timestamptz) IS 'internal: warns of events that consumers may refuse with ID006';

-- idem.change_events(verdict, ...) -> bigint, the number of events
--
-- Does the work of idem_requeue, idem_discard and idem_resend; verdict says which of them was called.
-- They run with the rights of a superuser.  The owner of the database could drop the extension, and
-- create tables of the same names, with triggers.  So the function locks the outbox, and checks that it
-- belongs to the extension.  While it is locked, the extension can't be dropped.  A dry run has the lock of a
-- SELECT, and no other.
CREATE OR REPLACE FUNCTION idem.change_events(
	verdict text, event_id uuid, topic text, key text, since timestamptz, until timestamptz,
	reason text, dry_run boolean, expected bigint)
	RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	change	CONSTANT text := CASE verdict
			WHEN 'requeued' THEN 'UPDATE idem.outbox SET parked_at = NULL, attempts = 0'
			WHEN 'discarded' THEN 'DELETE FROM idem.outbox'
			WHEN 'resent' THEN 'UPDATE idem.outbox SET published_at = NULL, kafka_partition = NULL, kafka_offset = NULL'
		END;
	chosen	text;
	events	bigint;
	ids		jsonb;
	unsent	text[];
	oldest	timestamptz;
BEGIN
	IF dry_run THEN
		LOCK TABLE idem.outbox IN ACCESS SHARE MODE;
	ELSE
		LOCK TABLE idem.outbox IN ROW EXCLUSIVE MODE;
	END IF;
	IF num_nonnulls(event_id, topic, key, since, until) = 0 THEN
		RAISE EXCEPTION 'no argument says which events are meant'
			USING ERRCODE = 'null_value_not_allowed', HINT = 'Give event_id, topic or key, for example topic => ''orders''.';
	ELSIF verdict = 'resent' AND event_id IS NULL AND since IS NULL THEN
		RAISE EXCEPTION 'since or event_id must be given'
			USING ERRCODE = 'null_value_not_allowed', COLUMN = 'since', HINT = 'Give the time from which on events were published, for example since => now() - interval ''1 hour''. With dry_run => true, the function only counts them.';
	ELSIF verdict = 'discarded' AND reason IS NULL AND dry_run IS NOT TRUE THEN
		RAISE EXCEPTION 'reason must not be null'
			USING ERRCODE = 'null_value_not_allowed', COLUMN = 'reason', HINT = 'Say why the events are deleted, for example reason => ''test data''.';
	END IF;

	IF verdict = 'discarded' THEN
		unsent := idem.unsent_topics(topic, keep => dry_run IS NOT TRUE);
	END IF;
	chosen := ' WHERE ($1 IS NULL OR event_id = $1) AND ($2 IS NULL OR topic = $2) AND ($3 IS NULL OR partition_key = $3) AND '
		|| CASE
			WHEN verdict = 'resent' THEN 'published_at >= coalesce($4, ''-infinity'') AND published_at < coalesce($5, ''infinity'')'
			-- no index has the events that wait, so this reads the whole table
			WHEN unsent <> '{}' THEN 'published_at IS NULL AND (parked_at IS NOT NULL OR topic = ANY ($7))'
			ELSE 'published_at IS NULL AND parked_at IS NOT NULL'
		END;

	EXECUTE 'SELECT count(*) FROM idem.outbox' || chosen INTO events USING event_id, topic, key, since, until, false, unsent;
	IF dry_run THEN
		RETURN events;
	ELSIF events = 0 THEN
		RAISE EXCEPTION 'there is no such % event', CASE verdict WHEN 'resent' THEN 'published' ELSE 'parked' END
			USING ERRCODE = 'no_data_found',
				HINT = CASE verdict
					WHEN 'resent' THEN 'since and until refer to published_at, which is set anew when an event is sent again. Published events are kept for idem.event_retention.'
					WHEN 'discarded' THEN 'Events can be discarded when they are parked, or when Kafka does not have their topic. SELECT topic, cause FROM idem.stopped_topics lists these topics.'
					ELSE 'SELECT event_id, topic, partition_key, last_error FROM idem.outbox WHERE parked_at IS NOT NULL lists the parked events.'
				END;
	ELSIF events <> coalesce(expected, CASE WHEN num_nonnulls(event_id, topic, key) > 0 THEN least(events, 10000) ELSE 0 END) THEN
		RAISE EXCEPTION 'expected must be the number of events that would change, which is %', events
			USING ERRCODE = 'invalid_parameter_value', COLUMN = 'expected', HINT = format('If you want to change all of them, add expected => %s.', events);
	END IF;

	EXECUTE 'WITH changed AS (' || change || chosen || ' RETURNING event_id, created_at)'
		|| ' SELECT count(*), CASE WHEN $6 THEN jsonb_agg(event_id) END, min(created_at) FILTER (WHERE NOT $6) FROM changed'
		INTO events, ids, oldest USING event_id, topic, key, since, until, verdict = 'discarded', unsent;
	PERFORM idem.warn_if_old(oldest);
	INSERT INTO idem.resolution (verdict, evidence, reason, resolved_by, resolved_at)
	VALUES (verdict, jsonb_strip_nulls(jsonb_build_object('events', events, 'event_id', event_id, 'topic', topic, 'key', key,
		'since', since, 'until', until, 'discarded', ids)), reason, session_user, clock_timestamp());
	RETURN events;
END
$$;
COMMENT ON FUNCTION idem.change_events(text, uuid, text, text, timestamptz, timestamptz, text, boolean, bigint)
	IS 'requeues, discards or sends events again; use idem_requeue, idem_discard or idem_resend';

-- idem_requeue(event_id, topic, key, reason, dry_run, expected) -> bigint, the number of events
--
-- Has the relay send parked events again.  Call it when the reason for the refusal is removed.  These
-- events are sent before later events of their key.  Give the arguments by name.
--
--	event_id, topic, key	which parked events; give at least one.  An event must fit all that are given
--	reason		why; kept in idem.resolution
--	dry_run		true: changes nothing, and returns how many events fit
--	expected	how many events fit; needed if there are more than 10,000
--
-- Raises 22004 (no events are named), 22023 (expected is another number, or missing), P0002 (no
-- parked event fits), 23514 (one of them can't be sent as it is: discard it).
CREATE OR REPLACE FUNCTION idem.idem_requeue_text(
	event_id uuid DEFAULT NULL,
	topic text DEFAULT NULL,
	key text DEFAULT NULL,
	reason text DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	RETURN idem.change_events('requeued', event_id, topic, key::text, NULL, NULL, reason, dry_run, expected);
COMMENT ON FUNCTION idem.idem_requeue_text(uuid, text, text, text, boolean, bigint) IS 'internal: sends parked events again';

-- idem_discard(event_id, topic, key, reason, dry_run, expected) -> bigint, the number of events
--
-- Deletes events that are parked, and events whose topic does not exist in Kafka.  They are never
-- published.  Later events of their keys are sent.  idem.resolution keeps the ids of the deleted events.
-- The arguments are those of idem_requeue, but reason is needed.
--
-- Until this transaction has ended, the relay sends nothing to such a topic, even if somebody creates it
-- in Kafka.  So an event that was sent is never deleted.
--
-- Raises what idem_requeue raises, except 23514.  22004 also means that reason is missing.
CREATE OR REPLACE FUNCTION idem.idem_discard_text(
	event_id uuid DEFAULT NULL,
	topic text DEFAULT NULL,
	key text DEFAULT NULL,
	reason text DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	RETURN idem.change_events('discarded', event_id, topic, key::text, NULL, NULL, reason, dry_run, expected);
COMMENT ON FUNCTION idem.idem_discard_text(uuid, text, text, text, boolean, bigint) IS 'internal: deletes parked events, and events whose topic does not exist in Kafka; they are never published';

-- idem_resend(event_id, topic, key, since, until, reason, dry_run, expected) -> bigint, the number
--	of events
--
-- Has the relay send published events again, with the same event ids.  Use it if a topic in Kafka has lost
-- them.  For a consumer that calls inbox_apply, they are repeats.  New events of these topics are sent
-- after them.  Other topics do not wait.
--
--	event_id, topic, key	which published events, as for idem_requeue; if none is given: of all topics
--	since, until	only events that were published at or after since, and before until.  The last time
--				counts, if an event was sent again.  since is needed unless event_id is given
--	reason, dry_run	as for idem_requeue
--	expected	how many events fit; needed if there are more than 10,000, and if no event_id, topic or
--				key is given
--
-- Raises what idem_requeue raises.
CREATE OR REPLACE FUNCTION idem.idem_resend_text(
	event_id uuid DEFAULT NULL,
	topic text DEFAULT NULL,
	key text DEFAULT NULL,
	since timestamptz DEFAULT NULL,
	until timestamptz DEFAULT NULL,
	reason text DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	RETURN idem.change_events('resent', event_id, topic, key::text, since, until, reason, dry_run, expected);
COMMENT ON FUNCTION idem.idem_resend_text(uuid, text, text, timestamptz, timestamptz, text, boolean, bigint)
	IS 'internal: sends published events again, with the same event ids';
$idem_file$;

-- sql/parts/50_inbox.sql
EXECUTE $idem_file$
--
-- Inbox
--
-- The table has 65 partitions (leaves).  The time in a version 7 UUID decides which of the leaves 0 to 63
-- has the id: the UTC day modulo 64.  Leaf 64 has all other ids.  So an id is always in the same leaf,
-- and the primary key makes it unique in the whole table.
--

-- idem.inbox_slot(event_id) -> smallint
--
-- The leaf of the inbox for an event id: the UTC day in a version 7 UUID (RFC 9562) modulo 64; 64 for all
-- other ids.
CREATE OR REPLACE FUNCTION idem.inbox_slot(event_id uuid) RETURNS smallint
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have inbox_slot'; END $$
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem.inbox_slot(uuid) IS 'number of the inbox partition for an event id: day of a version 7 UUID modulo 64, else 64';

DO $$ BEGIN IF to_regclass('idem.inbox') IS NULL THEN
	CREATE TABLE idem.inbox (
		consumer	text COLLATE "C" NOT NULL,
		event_id	uuid NOT NULL,
		slot		smallint NOT NULL,
		applied_at	timestamptz NOT NULL DEFAULT clock_timestamp(),
		PRIMARY KEY (consumer, event_id, slot),
		CONSTRAINT inbox_slot CHECK (slot = idem.inbox_slot(event_id))
	) PARTITION BY LIST (slot);
END IF; END $$;
COMMENT ON TABLE idem.inbox IS 'events that a consumer has applied';
COMMENT ON COLUMN idem.inbox.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.inbox.event_id IS 'id of the applied event (ce_id)';
COMMENT ON COLUMN idem.inbox.slot IS 'number of the partition of this table, which depends on the event id alone';
COMMENT ON COLUMN idem.inbox.applied_at IS 'when the consumer applied the event';

DO $$
DECLARE
	leaf text;
BEGIN
	FOR slot IN 0 .. 64 LOOP
		leaf := 'inbox_' || lpad(slot::text, 2, '0');
		IF to_regclass('idem.' || leaf) IS NULL THEN
			EXECUTE format('CREATE TABLE idem.%I PARTITION OF idem.inbox FOR VALUES IN (%s)', leaf, slot);
		END IF;
		EXECUTE format('COMMENT ON TABLE idem.%I IS %L', leaf,
			CASE slot WHEN 64 THEN 'partition of idem.inbox for event ids that have no time'
			ELSE 'partition of idem.inbox for event ids of the UTC days whose number since 1970, modulo 64, is ' || slot END);
	END LOOP;
END
$$;

-- Ranges of event ids that the inbox has deleted.  If an id lies between first_id and last_id, and the
-- inbox does not have it, this consumer may have applied it: inbox_apply then raises ID006.  A consumer may
-- have several ranges for a leaf, and all of them count.  So rows of another server can be added by
-- logical replication.  Rows are never updated: a row with a larger range replaces the old one.
DO $$ BEGIN IF to_regclass('idem.inbox_forgotten') IS NULL THEN
	CREATE TABLE idem.inbox_forgotten (
		consumer	text COLLATE "C" NOT NULL,
		slot		smallint NOT NULL,
		first_id	uuid NOT NULL,
		last_id		uuid NOT NULL
	);
	CREATE INDEX inbox_forgotten_slot ON idem.inbox_forgotten (consumer, slot);
	ALTER TABLE idem.inbox_forgotten REPLICA IDENTITY FULL;
END IF; END $$;
COMMENT ON INDEX idem.inbox_forgotten_slot IS 'finds the deleted ids of a consumer and a partition';
COMMENT ON TABLE idem.inbox_forgotten IS 'ranges of event ids that the inbox has deleted, by consumer and partition';
COMMENT ON COLUMN idem.inbox_forgotten.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.inbox_forgotten.slot IS 'number of the inbox partition that had the ids';
COMMENT ON COLUMN idem.inbox_forgotten.first_id IS 'lowest deleted id';
COMMENT ON COLUMN idem.inbox_forgotten.last_id IS 'highest deleted id';

CREATE OR REPLACE FUNCTION idem.inbox_id(event_id text) RETURNS uuid
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have inbox_id'; END $$
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem.inbox_id(text) IS 'internal: the UUID under which the inbox has an event id; refuses what inbox_apply refuses';

CREATE OR REPLACE FUNCTION idem.inbox_has(consumer text, event_id uuid) RETURNS boolean
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN EXISTS (SELECT FROM idem.inbox AS i
		WHERE i.consumer = inbox_has.consumer AND i.event_id = inbox_has.event_id AND i.slot = idem.inbox_slot(inbox_has.event_id));
COMMENT ON FUNCTION idem.inbox_has(text, uuid) IS 'internal: whether the inbox has an id';

-- inbox_apply(consumer, event_id) -> boolean
--
-- Returns true the first time that this consumer sees this event, and false for a repeat.  Call it in the
-- transaction that does the work for the event, and skip the work if it returns false.  If that
-- transaction rolls back, the event is new again.
--
--	consumer	name of the subscriber, 1 to 255 characters, no control characters
--	event_id	id of the event (ce_id): a UUID in any usual form, or another text with 1 to 255
--				characters and no control characters.  The table has another text as the UUID
--				idem_event_id('611a84fb-79f6-4f5d-b435-9aa34e877022', event_id)
--
-- If another transaction applies the same event at this moment, it waits for that one: false if it
-- commits, true if it rolls back.  lock_timeout applies.
--
-- Raises 22004, 22023 (also if event_id is what programs write for a value that is missing or was not
-- decoded, such as the nil UUID, undefined, None, [B@1b6d3586, b'...' or \x6f72), 40001, 55P03, ID006 (the event is so
-- old that the inbox no longer knows whether this consumer has applied it; see idem.inbox_retention).
CREATE OR REPLACE FUNCTION "public".inbox_apply(consumer text, event_id text) RETURNS boolean
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have inbox_apply'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION "public".inbox_apply(text, text) IS 'true the first time a consumer sees an event, false for a repeat';

-- For an id that is a UUID, an integer or bytes; see outbox_emit.
CREATE OR REPLACE FUNCTION "public".inbox_apply(consumer text, event_id text) RETURNS boolean
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have inbox_apply'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION "public".inbox_apply(text, text) IS 'true the first time a consumer sees an event, false for a repeat';

-- inbox_apply_many(consumer, event_ids) -> boolean[]
--
-- Calls inbox_apply for each event of a list, and returns the results in the same order.  If an event is
-- in the list twice, only its first place can be true.
--
--	event_ids	up to 10,000 ids, none of them NULL; an empty list gives an empty one.
--
-- Two calls with the same events don't deadlock, whatever the order of their lists: rows are locked in the
-- order of their ids.  (Two transactions that each call it several times can deadlock.)
--
-- Raises what inbox_apply raises, and 22023 for a longer list.
CREATE OR REPLACE FUNCTION idem.inbox_apply_many_text(consumer text, event_ids text[]) RETURNS boolean[]
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have inbox_apply_many'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION idem.inbox_apply_many_text(text, text[]) IS 'internal: inbox_apply for a list of events: whether each is new, in the order of the list';

-- For a list of UUIDs, integers or bytes.  consumer has another type too, or a list without a type would be ambiguous.
CREATE OR REPLACE FUNCTION idem.inbox_apply_many_text(consumer text, event_ids text[]) RETURNS boolean[]
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have inbox_apply_many'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION idem.inbox_apply_many_text(text, text[]) IS 'internal: inbox_apply for a list of events: whether each is new, in the order of the list';
$idem_file$;

-- sql/parts/51_dead_letter.sql
EXECUTE $idem_file$
--
-- Dead letters: messages that a consumer could not apply
--

DO $$ BEGIN IF to_regclass('idem.dead_letter') IS NULL THEN
	CREATE TABLE idem.dead_letter (
		consumer		text COLLATE "C" NOT NULL,
		event_id		uuid NOT NULL,
		state			text COLLATE "C" NOT NULL,
		topic			text NOT NULL,
		kafka_partition	integer NOT NULL,
		kafka_offset	bigint NOT NULL,
		error			text NOT NULL,
		attempts		integer NOT NULL,
		masked			boolean NOT NULL,
		maybe_applied	boolean NOT NULL,
		created_at		timestamptz NOT NULL DEFAULT clock_timestamp(),
		settled_at		timestamptz,
		message_id		bytea,
		key				bytea,
		value			bytea,
		headers			bytea[],
		PRIMARY KEY (consumer, event_id),
		CONSTRAINT dead_letter_state CHECK (state = ANY (
			CASE WHEN settled_at IS NULL THEN '{dead,requeued}'::text[] ELSE '{applied,discarded}' END))
	);
	CREATE INDEX dead_letter_open ON idem.dead_letter (consumer, state, topic, kafka_partition, kafka_offset) WHERE settled_at IS NULL;

	CREATE TABLE idem.inbox_attempt (
		consumer	text COLLATE "C" NOT NULL,
		event_id	uuid NOT NULL,
		attempts	integer NOT NULL,
		retry_at	timestamptz NOT NULL,
		PRIMARY KEY (consumer, event_id)
	);
END IF; END $$;
COMMENT ON TABLE idem.dead_letter IS 'messages that a consumer has given up';
COMMENT ON COLUMN idem.dead_letter.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.dead_letter.event_id IS 'id of the event as in idem.inbox; without a valid id, derived from position and content';
COMMENT ON COLUMN idem.dead_letter.state IS 'open: dead or requeued; settled: applied or discarded';
COMMENT ON COLUMN idem.dead_letter.topic IS 'Kafka topic';
COMMENT ON COLUMN idem.dead_letter.kafka_partition IS 'partition of the message';
COMMENT ON COLUMN idem.dead_letter.kafka_offset IS 'offset of the message';
COMMENT ON COLUMN idem.dead_letter.error IS 'why the last attempt failed';
COMMENT ON COLUMN idem.dead_letter.attempts IS 'failed attempts';
COMMENT ON COLUMN idem.dead_letter.masked IS 'whether a mask replaced or left out something; then the letter cannot be requeued';
COMMENT ON COLUMN idem.dead_letter.maybe_applied IS 'whether the consumer may have applied the event before it became a letter';
COMMENT ON COLUMN idem.dead_letter.created_at IS 'when the message became a letter';
COMMENT ON COLUMN idem.dead_letter.settled_at IS 'when the letter was applied or discarded; NULL: it is open, and never expires';
COMMENT ON COLUMN idem.dead_letter.message_id IS 'id as the message had it';
COMMENT ON COLUMN idem.dead_letter.key IS 'key of the message';
COMMENT ON COLUMN idem.dead_letter.value IS 'value of the message';
COMMENT ON COLUMN idem.dead_letter.headers IS 'headers of the message: name, value, name, value, ...';
COMMENT ON INDEX idem.dead_letter_open IS 'finds open letters in the order of their offsets';
COMMENT ON TABLE idem.inbox_attempt IS 'internal: attempt counters of inbox_fail';
COMMENT ON COLUMN idem.inbox_attempt.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.inbox_attempt.event_id IS 'as in idem.dead_letter';
COMMENT ON COLUMN idem.inbox_attempt.attempts IS 'failed attempts';
COMMENT ON COLUMN idem.inbox_attempt.retry_at IS 'end of the backoff';

-- idem.mask_json(value, names) -> bytea
--
-- JSON with "***" for the value of each member that has one of the names; all other bytes stay.  NULL: it is not
-- valid jsonb.  It works on the text, since jsonb would hide the first of two members with one name.
CREATE OR REPLACE FUNCTION idem.mask_json(value bytea, names text[]) RETURNS bytea
	LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on
AS $$
DECLARE
	document	text;
	token		text;
	kept		text[];
	depth		integer;	-- within the value that is being skipped; NULL: outside
BEGIN
	BEGIN
		document := convert_from(value, 'UTF8');
		PERFORM document::jsonb;
	EXCEPTION WHEN data_exception OR program_limit_exceeded OR out_of_memory THEN
		RETURN NULL;
	END;
	IF NOT EXISTS (SELECT FROM unnest(names || E'\\'::text) AS name WHERE strpos(document, name) > 0) THEN
		RETURN value;
	END IF;

	-- A token is a string (a name with its colon), a bracket, or what stands between those.
	FOR token IN SELECT m[1] FROM regexp_matches(document, $re$"(?:[^"\\]|\\.)*"(?:\s*:\s*)?|[][{}]|[^][{}"]+$re$, 'g') AS m LOOP
		IF depth IS NOT NULL THEN
			depth := nullif(depth + CASE WHEN token IN ('[', '{') THEN 1 WHEN token IN (']', '}') THEN -1 ELSE 0 END, 0);
			CONTINUE WHEN depth IS NOT NULL;
			token := '"***"' || coalesce(substring(token FROM '^[^",]*(,.*)'), '');
		ELSIF token LIKE '"%' AND token NOT LIKE '%"' THEN
			depth := CASE WHEN rtrim(token, E': \t\r\n')::jsonb #>> '{}' = ANY (names) THEN 0 END;
		END IF;
		kept := array_append(kept, token);
	END LOOP;
	RETURN convert_to(array_to_string(kept, ''), 'UTF8');
END
$$;
COMMENT ON FUNCTION idem.mask_json(bytea, text[]) IS 'internal: replaces the values of JSON members, for inbox_fail';

-- inbox_fail(consumer, topic, kafka_partition, kafka_offset, error, ...) -> dead, retry_after
--
-- Counts a failed attempt at a message.  Call it after the rollback, and commit.  dead: the message is a row of
-- idem.dead_letter, and its offset may be committed.  Otherwise try again after retry_after, which doubles from
-- one second to one minute.
--
--	error			why it failed; the first 2,000 characters are kept
--	event_id, key, value	the bytes of the message, whatever they are; NULL: it has none
--	headers			name, value, name, value, ...; or an array of pairs
--	max_attempts	1 or more
--	mask			names of JSON members and of headers whose values must not be stored
--
-- Raises 22004, 22023 (never because of the message), 25006, 40001, 55P03.
CREATE OR REPLACE FUNCTION "public".inbox_fail(
	consumer text,
	topic text,
	kafka_partition integer,
	kafka_offset bigint,
	error text,
	event_id bytea DEFAULT NULL,
	key bytea DEFAULT NULL,
	value bytea DEFAULT NULL,
	headers bytea[] DEFAULT NULL,
	max_attempts integer DEFAULT 5,
	mask text[] DEFAULT NULL,
	OUT dead boolean,
	OUT retry_after interval)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
	flat		CONSTANT bytea[] := ARRAY(SELECT unnest(headers));
	whole		CONSTANT bytea := value;
	is_masked	boolean;
	id			uuid;
	failures	integer;
BEGIN
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.dead_letter IN ACCESS SHARE MODE;
	IF NOT EXISTS (SELECT FROM pg_class WHERE oid = 'idem.dead_letter'::regclass AND pg_has_role(relowner, current_user, 'USAGE')) THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	PERFORM idem.require('consumer', consumer ~ '^[^[:cntrl:]]{1,255}$' AND consumer ~ E'\\S', 'Give the same name as to inbox_apply.'),
		idem.require('topic', length(topic) BETWEEN 1 AND 249, 'Give the topic of the message.'),
		idem.require('kafka_partition', kafka_partition >= 0, 'Give the partition of the message.'),
		idem.require('kafka_offset', kafka_offset >= 0, 'Give the offset of the message.'),
		idem.require('error', length(error) >= 0, 'Say why the attempt failed.'),
		idem.require('headers', cardinality(flat) % 2 = 0, 'Give name, value, name, value, and so on. A value may be null.'),
		idem.require('max_attempts', max_attempts >= 1, 'Give 1 or more, or leave it out.');

	headers := flat;
	IF cardinality(mask) > 0 THEN
		value := idem.mask_json(whole, mask);
		headers := ARRAY(
			SELECT CASE WHEN n % 2 = 0 AND h IS NOT NULL AND lag(h) OVER (ORDER BY n) IN (SELECT convert_to(unnest(mask), 'UTF8')) THEN '***' ELSE h END
			FROM unnest(flat) WITH ORDINALITY AS u (h, n) ORDER BY n);
	END IF;
	is_masked := (value, headers) IS DISTINCT FROM (whole, flat);
	-- an error often quotes the message
	error := CASE WHEN is_masked THEN 'masked: ' || array_to_string(mask, ', ') ELSE left(error, 2000) END;

	BEGIN
		id := idem.inbox_id(convert_from(event_id, 'UTF8'));
	EXCEPTION WHEN data_exception THEN
		id := NULL;
	END;
	-- A topic that is created again has other messages at the same offsets.  The digest is of what is stored: one
	-- of the whole message would give away a short secret.
	id := coalesce(id, idem.inbox_id(encode(sha256(
		record_send(ROW(convert_to(topic, 'UTF8'), kafka_partition, kafka_offset, event_id, key, value, headers))), 'hex')));

	-- The offset is committed on the word of this.
	IF current_setting('synchronous_commit') = 'off' THEN
		SET LOCAL synchronous_commit = local;
	END IF;
	-- Two instances wait for each other at the counter.
	INSERT INTO idem.inbox_attempt AS a VALUES (consumer, id, 1, statement_timestamp() + interval '1 s')
	ON CONFLICT ON CONSTRAINT inbox_attempt_pkey DO UPDATE
		SET attempts = a.attempts + 1, retry_at = statement_timestamp() + least(2 ^ least(a.attempts, 6), 60) * interval '1 s'
	RETURNING a.attempts, a.retry_at - statement_timestamp() INTO failures, retry_after;
	-- A settled letter must not swallow an event that was sent again, or whose id was deleted to apply it again.
	DELETE FROM idem.dead_letter AS l WHERE l.consumer = consumer AND l.event_id = id AND CASE l.state
		WHEN 'discarded' THEN (l.topic, l.kafka_partition, l.kafka_offset) <> (topic, kafka_partition, kafka_offset)
		WHEN 'applied' THEN NOT idem.inbox_has(consumer, id) END;
	dead := failures >= max_attempts
		OR EXISTS (SELECT FROM idem.dead_letter AS l WHERE l.consumer = consumer AND l.event_id = id AND l.state <> 'requeued');
	IF NOT dead THEN
		RETURN;
	END IF;

	retry_after := NULL;
	DELETE FROM idem.inbox_attempt AS a WHERE a.consumer = consumer AND a.event_id = id;
	INSERT INTO idem.dead_letter AS l
		(consumer, event_id, state, topic, kafka_partition, kafka_offset, error, attempts, masked, message_id, key, value, headers, maybe_applied)
	VALUES (consumer, id, 'dead', topic, kafka_partition, kafka_offset, error, failures, is_masked, event_id, key, value, headers,
		idem.inbox_has(consumer, id) OR EXISTS (
			SELECT FROM idem.inbox_forgotten AS f WHERE f.consumer = consumer AND f.slot = idem.inbox_slot(id) AND id BETWEEN f.first_id AND f.last_id))
	ON CONFLICT ON CONSTRAINT dead_letter_pkey DO UPDATE
		SET state = 'dead', error = error, attempts = l.attempts + failures, masked = is_masked,
			value = CASE WHEN is_masked THEN value ELSE l.value END, headers = CASE WHEN is_masked THEN headers ELSE l.headers END
		WHERE l.state = 'requeued';
END
$$;
COMMENT ON FUNCTION "public".inbox_fail(text, text, integer, bigint, text, bytea, bytea, bytea, bytea[], integer, text[])
	IS 'counts a failed attempt at a message, and makes it a dead letter at the last one';

-- inbox_take(consumer) -> one row or none
--
-- The consumer's next requeued letter, which is settled when this transaction commits.  Handle it in the same
-- transaction like a message from Kafka, inbox_apply included; after a failure, roll back and call inbox_fail.
-- Skips letters that are in their backoff, or that another instance has taken.
CREATE OR REPLACE FUNCTION "public".inbox_take(consumer text)
	RETURNS TABLE (topic text, kafka_partition integer, kafka_offset bigint, event_id bytea, key bytea, value bytea, headers bytea[])
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE ROWS 1 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT idem.require('consumer', consumer <> '', 'Give the same name as to inbox_apply.');
	-- now(): by it, inbox_apply knows the letter of this transaction
	UPDATE idem.dead_letter AS l SET state = 'applied', settled_at = now()
	WHERE l.consumer = inbox_take.consumer AND l.event_id = (
		SELECT n.event_id FROM idem.dead_letter AS n
		WHERE n.consumer = inbox_take.consumer AND n.state = 'requeued' AND n.settled_at IS NULL AND NOT EXISTS (
			SELECT FROM idem.inbox_attempt AS a WHERE a.consumer = n.consumer AND a.event_id = n.event_id AND a.retry_at > clock_timestamp())
		ORDER BY n.topic, n.kafka_partition, n.kafka_offset LIMIT 1 FOR UPDATE SKIP LOCKED)
	RETURNING l.topic, l.kafka_partition, l.kafka_offset, convert_to(l.event_id::text, 'UTF8'), l.key, l.value, l.headers;
END;
COMMENT ON FUNCTION "public".inbox_take(text) IS 'the next requeued letter of a consumer, to apply in this transaction';
$idem_file$;

-- sql/parts/52_letter_verbs.sql
EXECUTE $idem_file$
--
-- What operators do with dead letters
--

-- Does the work of inbox_requeue and inbox_discard.  They have locked idem.dead_letter by its OID, so the names
-- here are those of the extension.
CREATE OR REPLACE FUNCTION idem.change_letters(
	verdict text, consumer text, event_id uuid, topic text, reason text, evidence jsonb, dry_run boolean, expected bigint)
	RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
	requeues	CONSTANT boolean := verdict = 'requeued';
	has_evidence CONSTANT boolean := coalesce(evidence NOT IN ('null', '{}', '[]', '""'), false);
	ids			uuid[];
	left_out	text;
BEGIN
	PERFORM idem.require('consumer', consumer <> '', 'Give the name of the consumer, as in idem.dead_letter.'),
		idem.require('reason', requeues OR dry_run IS TRUE OR reason <> '', 'Say why the letters are given up, for example reason => ''test data''.');

	SELECT coalesce(array_agg(c.id) FILTER (WHERE c.obstacle IS NULL), '{}'), string_agg(DISTINCT c.obstacle, ' ') INTO ids, left_out
	FROM (
		SELECT l.event_id, CASE
			WHEN NOT requeues THEN NULL
			WHEN l.masked THEN 'A masked letter is incomplete: discard it, and then have the event sent again.'
			WHEN l.maybe_applied AND NOT has_evidence AND NOT idem.inbox_has(l.consumer, l.event_id) THEN
				'The inbox no longer knows whether an old event was applied: if its effect is missing, say how you know in evidence.'
			END
		FROM idem.dead_letter AS l
		WHERE l.consumer = consumer AND l.settled_at IS NULL AND l.state <> verdict
			AND (event_id IS NULL OR l.event_id = event_id) AND (topic IS NULL OR l.topic = topic)) AS c (id, obstacle);

	IF left_out IS NOT NULL AND ids = '{}' AND dry_run IS NOT TRUE THEN
		RAISE EXCEPTION 'none of these letters can be requeued' USING ERRCODE = 'ID002', HINT = left_out;
	ELSIF left_out IS NOT NULL THEN
		RAISE WARNING 'some letters cannot be requeued, and stay dead' USING HINT = left_out;
	END IF;
	IF dry_run THEN
		RETURN cardinality(ids);
	ELSIF ids = '{}' THEN
		RAISE EXCEPTION 'there is no such dead letter'
			USING ERRCODE = 'no_data_found', HINT = 'SELECT consumer, event_id, state FROM idem.dead_letter lists the letters.';
	END IF;
	PERFORM idem.require('expected', cardinality(ids) = coalesce(expected, least(cardinality(ids), 10000)),
		format('It must be the number of letters that would change. To change all of them, add expected => %s.', cardinality(ids)));

	WITH changed AS (
		UPDATE idem.dead_letter AS l SET state = verdict, settled_at = CASE WHEN NOT requeues THEN clock_timestamp() END
		WHERE l.consumer = consumer AND l.event_id = ANY (ids) AND l.settled_at IS NULL AND l.state <> verdict AND NOT (requeues AND l.masked)
		RETURNING l.event_id)
	SELECT ARRAY(SELECT c.event_id FROM changed AS c ORDER BY 1) INTO ids;
	INSERT INTO idem.resolution (verdict, evidence, reason, resolved_by, resolved_at)
	VALUES (verdict, jsonb_strip_nulls(jsonb_build_object('consumer', consumer, 'topic', topic, 'letters', ids, 'never_applied', evidence)),
		reason, session_user, clock_timestamp());
	RETURN cardinality(ids);
END
$$;
COMMENT ON FUNCTION idem.change_letters(text, text, uuid, text, text, jsonb, boolean, bigint) IS 'internal: use inbox_requeue or inbox_discard';

-- inbox_requeue(consumer, event_id, topic, reason, evidence, dry_run, expected) -> bigint, the number of letters
--
-- Offers dead letters to their consumer again, which fetches them with inbox_take.  Letters that are masked, or
-- need evidence, stay dead, with a warning.
--
--	event_id, topic		which letters; without them, all of the consumer
--	evidence			how the operator knows that events that are too old for the inbox (ID006) were never applied
--	reason, dry_run, expected	as for idem_requeue
--
-- Raises 22004, 22023, P0002 (no letter fits), ID002 (none of those that fit can be requeued).
CREATE OR REPLACE FUNCTION idem.inbox_requeue_text(
	consumer text,
	event_id text DEFAULT NULL,
	topic text DEFAULT NULL,
	reason text DEFAULT NULL,
	evidence jsonb DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.dead_letter LIMIT 0;
	SELECT idem.change_letters('requeued', consumer, idem.inbox_id(event_id::text), topic, reason, evidence, dry_run, expected);
END;
COMMENT ON FUNCTION idem.inbox_requeue_text(text, text, text, text, jsonb, boolean, bigint) IS 'internal: offers dead letters to their consumer again';

-- inbox_discard(consumer, event_id, topic, reason, dry_run, expected) -> bigint, the number of letters
--
-- Settles open letters without applying them.  reason is needed.  Raises 22004, 22023, P0002.
CREATE OR REPLACE FUNCTION idem.inbox_discard_text(
	consumer text,
	event_id text DEFAULT NULL,
	topic text DEFAULT NULL,
	reason text DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.dead_letter LIMIT 0;
	SELECT idem.change_letters('discarded', consumer, idem.inbox_id(event_id::text), topic, reason, NULL, dry_run, expected);
END;
COMMENT ON FUNCTION idem.inbox_discard_text(text, text, text, text, boolean, bigint) IS 'internal: settles dead letters without applying them';
$idem_file$;

-- sql/parts/60_sweep.sql
EXECUTE $idem_file$
--
-- Sweep
--

-- CALL idem_sweep() -> one row: how much of each was removed
--
-- Deletes what has expired.  Other sessions wait for it only for a moment, or not at all.
--
--	records			idempotency records (idem.record_retention)
--	responses		responses of records that stay (idem.response_retention)
--	events			events of the outbox, idem.event_retention after they were published
--	event_ids		ids in the inbox, idem.inbox_retention after they were applied
--	once_keys		names that outbox_emit was given as once_key, when they have expired
--	kept_leaves		leaves (partitions) of the outbox and the inbox whose expired rows stay until
--					the next sweep, because another session uses them, or because of an error.  A
--					warning says which, and why
--
-- Settled dead letters and attempt counters go after idem.inbox_retention too, and are not counted.  An open
-- letter stays, and keeps its id in the inbox.
--
-- An unpublished or parked event is never deleted.  Published events are deleted by days: the leaf of a
-- day is truncated when all of its events have expired.  They are deleted one by one if others are still
-- there a day later, if a foreign key refers to the leaf, or if a publication would truncate the leaf of
-- a subscriber as well.  Ids in the inbox are always deleted one by one.
--
-- The work is done in parts, each with its own transaction.  After an error or a crash, the next sweep
-- deletes the rest.  An error in one table is a warning, and the other tables are swept.  Two sweeps can
-- run at the same time.  Give no arguments: they are there for the result.
--
-- Raises 25001 (inside a transaction block, or called by a function), 42P01 (the extension was
-- dropped meanwhile), 57014 (cancelled).
CREATE OR REPLACE PROCEDURE "public".idem_sweep(
	INOUT records bigint DEFAULT NULL,
	INOUT responses bigint DEFAULT NULL,
	INOUT events bigint DEFAULT NULL,
	INOUT event_ids bigint DEFAULT NULL,
	INOUT once_keys bigint DEFAULT NULL,
	INOUT kept_leaves bigint DEFAULT NULL)
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_sweep_all'; END $$
	LANGUAGE plpgsql;
COMMENT ON PROCEDURE "public".idem_sweep(bigint, bigint, bigint, bigint, bigint, bigint)
	IS 'removes records, responses, events, event ids and once keys that have expired';

-- idem.sweep_records(max_rows) -> one row: records, responses, more
--
-- Deletes expired records, and the responses of records that stay, in the caller's transaction: one
-- batch of what idem_sweep does with records.  Tests call it; use idem_sweep.  Looks at up to max_rows
-- records.  Returns how many records and responses it has deleted, and whether there may be more.  more
-- is also false if a full batch had nothing to delete.  Skips records that another transaction has
-- locked.  No claim waits for it.
--
--	max_rows	1 to 10,000
--
-- Raises 22004, 22023, 40001.
CREATE OR REPLACE FUNCTION idem.sweep_records(
	max_rows integer DEFAULT 1000,
	OUT records bigint,
	OUT responses bigint,
	OUT more boolean)
	RETURNS record
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have sweep_records'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem.sweep_records(integer) IS 'deletes expired records and responses, a batch per call';

-- The same under its name of 0.1.0.  With a default, CALL idem_sweep() would be ambiguous.
CREATE OR REPLACE FUNCTION "public".idem_sweep(max_rows integer, OUT records bigint, OUT responses bigint, OUT more boolean)
	RETURNS record
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have sweep_records'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION "public".idem_sweep(integer) IS 'deletes expired records and responses, a batch per call';
$idem_file$;

-- sql/parts/65_pause.sql
EXECUTE $idem_file$
--
-- Pausing the relay
--

-- Pauses of the relay.  A row with a topic pauses that topic.  A row without a topic pauses the whole relay
-- of this database.  idem_pause and the relay write rows, and idem_resume deletes them.
DO $$ BEGIN IF to_regclass('idem.paused') IS NULL THEN
	CREATE TABLE idem.paused (
		reason		text COLLATE "C" NOT NULL,
		detail		text,
		paused_at	timestamptz NOT NULL DEFAULT clock_timestamp(),
		paused_by	name NOT NULL DEFAULT session_user,
		topic		text,
		PRIMARY KEY (paused_at, reason),
		CONSTRAINT paused_reason CHECK (reason IN ('operator', 'restored copy', 'clone', 'sequence behind', 'died twice', 'tests', 'recovered copy'))
	);

	-- If row_security is off, this session restores a dump: pg_dump's scripts begin with that setting.  The
	-- tables are loaded one after the other.  So the relay is paused, and does not publish some events too early.
	INSERT INTO idem.paused (reason) SELECT 'restored copy'
		WHERE current_setting('row_security') = 'off' AND NOT EXISTS (SELECT FROM idem.installation WHERE published);
END IF; END $$;
COMMENT ON TABLE idem.paused IS 'pauses of the relay of this database: of the whole relay, or of one topic';
COMMENT ON COLUMN idem.paused.reason IS 'operator: somebody called idem_pause; restored copy: the database was made from a dump; clone: another database was its template; sequence behind: the outbox has events of another server; died twice: the worker crashed twice, and no event is known to be the cause; tests: the database is marked for tests; recovered copy: the server was recovered to a point in time';
COMMENT ON COLUMN idem.paused.detail IS 'reason that was given to idem_pause';
COMMENT ON COLUMN idem.paused.paused_at IS 'when the pause began';
COMMENT ON COLUMN idem.paused.paused_by IS 'role that was logged in; for the relay, the superuser that it runs as';
COMMENT ON COLUMN idem.paused.topic IS 'topic that is paused; NULL: the whole relay is paused';

-- Tools that truncate all tables must not make a copy or a test database publish.  So the rows that prevent it
-- are kept in a setting during the TRUNCATE, and written back.  They get new times, which are their keys: the old
-- rows may still come from a dump or a publisher.
CREATE OR REPLACE FUNCTION idem.keep_rows() RETURNS trigger
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	setting	CONSTANT text := 'idem_truncated.' || TG_TABLE_NAME;
BEGIN
	CASE TG_WHEN || ' ' || TG_TABLE_SCHEMA || '.' || TG_TABLE_NAME
		WHEN 'BEFORE idem.installation' THEN
			PERFORM set_config(setting, coalesce(json_agg(i ORDER BY installed_at), '[]')::text, true) FROM idem.installation AS i;
		WHEN 'BEFORE idem.paused' THEN
			PERFORM set_config(setting, coalesce(json_agg(p ORDER BY paused_at), '[]')::text, true) FROM idem.paused AS p WHERE topic IS NULL;
		WHEN 'AFTER idem.installation' THEN
			INSERT INTO idem.installation (database, installed_at, published, recovery)
				SELECT database, clock_timestamp() + ordinality * interval '1 microsecond', published, recovery
				FROM json_populate_recordset(NULL::idem.installation, current_setting(setting)::json) WITH ORDINALITY;
		WHEN 'AFTER idem.paused' THEN
			INSERT INTO idem.paused (reason, detail, paused_at, paused_by)
				SELECT reason, detail, clock_timestamp() + ordinality * interval '1 microsecond', paused_by
				FROM json_populate_recordset(NULL::idem.paused, current_setting(setting)::json) WITH ORDINALITY;
	END CASE;
	RETURN NULL;
END
$$;
COMMENT ON FUNCTION idem.keep_rows() IS 'internal: keeps pauses of the relay and the identity of the database across TRUNCATE';

DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'idem.paused'::regclass AND tgname = 'save_rows') THEN
	CREATE TRIGGER save_rows BEFORE TRUNCATE ON idem.installation EXECUTE FUNCTION idem.keep_rows();
	CREATE TRIGGER restore_rows AFTER TRUNCATE ON idem.installation EXECUTE FUNCTION idem.keep_rows();
	ALTER TABLE idem.installation ENABLE ALWAYS TRIGGER save_rows, ENABLE ALWAYS TRIGGER restore_rows;
	CREATE TRIGGER save_rows BEFORE TRUNCATE ON idem.paused EXECUTE FUNCTION idem.keep_rows();
	CREATE TRIGGER restore_rows AFTER TRUNCATE ON idem.paused EXECUTE FUNCTION idem.keep_rows();
	ALTER TABLE idem.paused ENABLE ALWAYS TRIGGER save_rows, ENABLE ALWAYS TRIGGER restore_rows;
END IF; END $$;

-- idem_pause(topic, reason) -> void
--
-- Pauses the relay of this database, from the commit of this transaction until idem_resume() is called.
-- Events wait in the outbox.  For events that are already on their way, the relay waits a second at most
-- for Kafka's acknowledgement.  Without it, they are sent again later, with the same ids.  Give the
-- arguments by name.
--
--	topic	pauses only this topic; NULL: all topics
--	reason	why; kept in idem.paused; NULL: none
--
-- Raises P0002 (the outbox has no event of this topic), 25006.
CREATE OR REPLACE FUNCTION "public".idem_pause(topic text DEFAULT NULL, reason text DEFAULT NULL) RETURNS void
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_pause'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION "public".idem_pause(text, text) IS 'pauses the relay of this database, or one topic, until idem_resume() is called';

-- idem_resume(topic) -> void
--
-- Ends the pause of the relay of this database, from the commit of this transaction on.  Before you call it,
-- read hint in the view idem.relay_status: it says what to check.  A notice names each pause that ends.
--
--	topic	ends only the pause of this topic.  NULL: ends the pause of the relay, but not those of single
--			topics
--
-- If the tables came from another server, their numbers (seq, attempt) may be higher than those that this
-- database gives next.  Then its sequences are set to higher numbers.  Events that were written here in the
-- meantime get new numbers, so that they are published after earlier events of their key.  Until the
-- commit, all sessions that write events or claim keys wait.  With a topic, none of this happens.
--
-- Raises 25006, P0002 (the topic is not paused), 25001 (sequences have to be set, and the transaction is
-- REPEATABLE READ or SERIALIZABLE), 55P03 (a transaction that has written events, claimed keys or taken records stays open
-- for more than 2 seconds), 40P01 (deadlock; the application's transaction goes on).  After the last two,
-- call it again.
CREATE OR REPLACE FUNCTION "public".idem_resume(topic text DEFAULT NULL) RETURNS void
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_resume'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s';
COMMENT ON FUNCTION "public".idem_resume(text) IS 'ends the pause of the relay of this database, or of one topic';
$idem_file$;

-- sql/parts/70_status.sql
EXECUTE $idem_file$
--
-- Relay
--

-- idem.relay_state() -> one row about the relay of this database
CREATE OR REPLACE FUNCTION idem.relay_state(
	OUT pid integer,
	OUT state text,
	OUT hint text,
	OUT brokers text,
	OUT librdkafka text,
	OUT started_at timestamptz,
	OUT in_flight bigint,
	OUT published bigint,
	OUT failed bigint,
	OUT last_published_at timestamptz,
	OUT last_error text,
	OUT last_error_at timestamptz,
	OUT unmarked bigint,
	OUT window_rows bigint,
	OUT trying_keys bigint,
	OUT held_keys bigint,
	OUT stopped_topics bigint,
	OUT parked bigint,
	OUT rebuilds bigint,
	OUT order_violations bigint)
	RETURNS record
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have relay_state'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE;
COMMENT ON FUNCTION idem.relay_state() IS 'what the relay of this database is doing; use the view idem.relay_status';

-- idem.outbox_waiting() -> one row: waiting, oldest, seen_at
--
-- How many events wait to be published, when the oldest of them was written (NULL: none waits), and the time
-- now.  Parked events don't count.  The number is exact if the outbox has at most 10,000 rows since the
-- oldest one, else it is an estimate.  Takes some milliseconds, and waits for no lock.
--
-- waiting and oldest may be NULL, if they are not known: on a standby, while another session has locked a part
-- of the outbox, and after a start of the server, until a worker has read the outbox.
CREATE OR REPLACE FUNCTION idem.outbox_waiting(OUT waiting bigint, OUT oldest timestamptz, OUT seen_at timestamptz)
	RETURNS record
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have outbox_waiting'; END $$
	LANGUAGE plpgsql STABLE PARALLEL SAFE;
COMMENT ON FUNCTION idem.outbox_waiting() IS 'how many events wait, and since when; use the view idem.relay_status';

-- idem.outbox_parked() -> rows: topic, events, since
--
-- The number of parked events of each topic, and when the first of them was parked.  It counts up to 10,000
-- events in all.  A topic may have several rows: add them up.  Waits for no lock, and leaves out what
-- another session has locked.
CREATE OR REPLACE FUNCTION idem.outbox_parked(OUT topic text, OUT events bigint, OUT since timestamptz)
	RETURNS SETOF record
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have outbox_parked'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE ROWS 10;
COMMENT ON FUNCTION idem.outbox_parked() IS 'how many parked events the topics have; use the view idem.metrics';

-- idem.kept_leaves() -> one row: outbox, inbox
--
-- How many leaves (partitions) of the outbox and the inbox still have rows that expired more than a day ago
-- (idem.event_retention, idem.inbox_retention).  CALL idem_sweep() says why.
CREATE OR REPLACE FUNCTION idem.kept_leaves(OUT outbox integer, OUT inbox integer)
	RETURNS record
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have kept_leaves'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE;
COMMENT ON FUNCTION idem.kept_leaves() IS 'how many partitions still have rows that expired more than a day ago; use the view idem.metrics';

-- idem.relay_figures() -> rows: name, label, value
--
-- Figures of the relay of this database.  A figure with a label has several rows: one for each class of error,
-- or one for each bucket of a histogram.
CREATE OR REPLACE FUNCTION idem.relay_figures(OUT name text, OUT label text, OUT value double precision)
	RETURNS SETOF record
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have relay_figures'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE ROWS 25;
COMMENT ON FUNCTION idem.relay_figures() IS 'figures of the relay; use the view idem.metrics';

-- idem.relay_stopped() -> rows: topic, cause, since, next_try
--
-- Topics to which the relay can't send events now, up to 32 of them, and why.
CREATE OR REPLACE FUNCTION idem.relay_stopped(OUT topic text, OUT cause text, OUT since timestamptz, OUT next_try timestamptz)
	RETURNS SETOF record
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have relay_stopped'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE ROWS 5;
COMMENT ON FUNCTION idem.relay_stopped() IS 'topics that take no events now; use the view idem.stopped_topics';

-- Topics whose events wait, and why: a row for each cause.
CREATE OR REPLACE VIEW idem.stopped_topics AS
	SELECT s.topic, s.cause, s.since, s.next_try FROM idem.relay_stopped() AS s
	UNION ALL
	SELECT p.topic, 'paused by ' || p.paused_by || coalesce(': ' || p.detail, ''), p.paused_at, NULL
	FROM idem.paused AS p WHERE p.topic IS NOT NULL
	UNION ALL
	SELECT p.topic, 'parked events, and later events of their keys may wait for them: ' || sum(p.events), min(p.since), NULL
	FROM idem.outbox_parked() AS p GROUP BY p.topic
	ORDER BY since;
COMMENT ON VIEW idem.stopped_topics IS 'topics whose events wait, all or some of them: one row for each cause';
COMMENT ON COLUMN idem.stopped_topics.topic IS 'Kafka topic';
COMMENT ON COLUMN idem.stopped_topics.cause IS 'why its events wait: the error of Kafka, a pause, or parked events';
COMMENT ON COLUMN idem.stopped_topics.since IS 'since when its events wait; for an error of Kafka, at most since the server started';
COMMENT ON COLUMN idem.stopped_topics.next_try IS 'when the relay tries the topic again; NULL: it tries now, or somebody has to act';

CREATE OR REPLACE VIEW idem.relay_status AS
	SELECT current_database() AS database, r.pid,
		CASE WHEN p.reason IS NULL THEN r.state ELSE 'paused' END AS state,
		coalesce(p.hint, r.hint, (
			SELECT format('Paused by idem_pause: topic %s. SELECT idem_resume(topic => ...) ends the pause.', string_agg(DISTINCT topic, ', '))
			FROM idem.paused HAVING count(topic) > 0)) AS hint,
		r.brokers, r.librdkafka, r.started_at, r.in_flight, r.published, r.failed, r.last_published_at,
		r.last_error, r.last_error_at, r.unmarked, r.window_rows, r.trying_keys, r.held_keys,
		r.stopped_topics, r.parked, r.rebuilds, r.order_violations,
		p.reason, (w.seen).waiting, (w.seen).seen_at - (w.seen).oldest AS oldest_age,
		CASE WHEN (w.seen).waiting > 0 THEN (w.seen).seen_at - greatest((w.seen).oldest, r.last_published_at) END AS stalled
	FROM idem.relay_state() AS r,
		-- OFFSET 0: outbox_waiting() is called once, and not at all if the query needs none of its columns
		(SELECT idem.outbox_waiting() AS seen OFFSET 0) AS w,
		(SELECT string_agg(reason || coalesce(': ' || detail, ''), '; ' ORDER BY paused_at) AS reason,
			CASE WHEN bool_or(reason = 'tests') THEN 'This database is marked for tests, and never publishes.' ELSE string_agg(DISTINCT CASE reason
				WHEN 'operator' THEN 'Ask the role that called idem_pause() whether publishing can go on: idem.paused has its name.'
				WHEN 'restored copy' THEN 'This database was restored from a dump. Make sure that the original database no longer publishes these events, or delete them here.'
				WHEN 'recovered copy' THEN 'This server was recovered to a point in time. Make sure that it replaces the original server, or has a Kafka of its own. Kafka may have newer events than those that wait here.'
				WHEN 'clone' THEN 'This database was created with another database as its template. Make sure that the template does not publish these events, or delete them here.'
				WHEN 'sequence behind' THEN 'The outbox has events of another server. Wait until that server neither writes nor publishes events, and all its events have arrived here.'
				WHEN 'died twice' THEN 'The worker crashed twice before it had published an event. Look for the cause in the log of the server.'
			END, ' ') || ' After that, run SELECT idem_resume().' END AS hint
		FROM idem.paused WHERE topic IS NULL) AS p;
COMMENT ON VIEW idem.relay_status IS 'the relay of this database: one row, also when none runs';
COMMENT ON COLUMN idem.relay_status.database IS 'this database';
COMMENT ON COLUMN idem.relay_status.pid IS 'process id of the worker; NULL: none runs';
COMMENT ON COLUMN idem.relay_status.state IS 'not preloaded, not enabled, not running, standby, no brokers, misconfigured, starting, waiting for broker, waiting for standby, paused, retrying or running';
COMMENT ON COLUMN idem.relay_status.hint IS 'what to do about the state';
COMMENT ON COLUMN idem.relay_status.brokers IS 'brokers that the worker connects to first';
COMMENT ON COLUMN idem.relay_status.librdkafka IS 'version of the client library that the Kafka program runs; before its first start, the one it was built with';
COMMENT ON COLUMN idem.relay_status.started_at IS 'start of the worker';
COMMENT ON COLUMN idem.relay_status.in_flight IS 'events that were sent and are not marked as published yet';
COMMENT ON COLUMN idem.relay_status.published IS 'events published; begins at 0 when the server starts, or when a worker of another database has run in the place of this one';
COMMENT ON COLUMN idem.relay_status.failed IS 'delivery reports with an error, counted for as long as published; those events are sent again';
COMMENT ON COLUMN idem.relay_status.last_published_at IS 'when the relay last marked an event as published';
COMMENT ON COLUMN idem.relay_status.last_error IS 'last error of the worker or of Kafka';
COMMENT ON COLUMN idem.relay_status.last_error_at IS 'when the last error happened';
COMMENT ON COLUMN idem.relay_status.unmarked IS 'events of in_flight that Kafka has acknowledged';
COMMENT ON COLUMN idem.relay_status.window_rows IS 'largest possible value of in_flight; after a crash, at most so many events are sent again';
COMMENT ON COLUMN idem.relay_status.trying_keys IS 'keys with an event that Kafka has refused, and that the relay now sends by itself';
COMMENT ON COLUMN idem.relay_status.held_keys IS 'keys whose later events wait for a parked one';
COMMENT ON COLUMN idem.relay_status.stopped_topics IS 'topics that take no events now; the relay tries them again';
COMMENT ON COLUMN idem.relay_status.parked IS 'events parked since the worker started';
COMMENT ON COLUMN idem.relay_status.rebuilds IS 'Kafka producers that failed and were replaced since the worker started';
COMMENT ON COLUMN idem.relay_status.order_violations IS 'events that Kafka stored after a later event of their key, since the worker started; must be 0';
COMMENT ON COLUMN idem.relay_status.reason IS 'why the whole relay is paused; NULL: it is not paused';
COMMENT ON COLUMN idem.relay_status.waiting IS 'events that wait to be published, without parked ones; an estimate if there are more than 10,000 rows since the oldest of them; NULL: not known';
COMMENT ON COLUMN idem.relay_status.oldest_age IS 'time since the oldest waiting event was written; NULL: none waits, or it is not known';
COMMENT ON COLUMN idem.relay_status.stalled IS 'for how long events have waited without one being published; NULL: none waits, or it is not known';

-- idem_health(max_age, each_topic) -> void
--
-- For scripts: raises an error if events wait and none is published, or if Citus manages a table of idem.
--
--	max_age		for how long that is no error, 0 or more.  It is an error at once if the relay is paused,
--				misconfigured, not enabled, not preloaded or without brokers: then somebody has to act
--	each_topic	true: it is also an error if a topic is in idem.stopped_topics for that long.  Don't use it for
--				a load balancer: one event with a misspelt topic would take the database out of service
--
-- Raises ID007, with the reason and what to do; 22004, 22023.  On a standby there is nothing to
-- publish, and no error.
CREATE OR REPLACE FUNCTION "public".idem_health(max_age interval DEFAULT '1 minute', each_topic boolean DEFAULT false) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	relay	record;
	stopped	text;
	spread	text;
BEGIN
	IF max_age IS NULL OR each_topic IS NULL THEN
		RAISE EXCEPTION '% must not be null', CASE WHEN max_age IS NULL THEN 'max_age' ELSE 'each_topic' END
			USING ERRCODE = 'null_value_not_allowed', COLUMN = CASE WHEN max_age IS NULL THEN 'max_age' ELSE 'each_topic' END;
	ELSIF max_age < '0' THEN
		RAISE EXCEPTION 'max_age must not be negative' USING ERRCODE = 'invalid_parameter_value', COLUMN = 'max_age';
	END IF;
	IF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
		SELECT min(p.logicalrelid::text COLLATE "C") INTO spread
		FROM pg_catalog.pg_dist_partition AS p
		JOIN pg_class AS c ON c.oid = p.logicalrelid
		WHERE c.relnamespace = 'idem'::regnamespace AND c.relname <> 'citus_commit';
		IF spread IS NOT NULL THEN
			RAISE EXCEPTION 'table % is distributed by Citus', spread
				USING ERRCODE = 'ID007', DETAIL = 'Its rows are neither published nor swept.',
					HINT = 'The tables of idem must be plain tables on the coordinator. See "Citus" in the documentation of idem.';
		END IF;
	END IF;
	SELECT * INTO relay FROM idem.relay_status;
	IF relay.waiting > 0 AND (relay.stalled > max_age OR
		relay.state = 'not running' OR
		relay.state IN ('paused', 'misconfigured', 'no brokers', 'not enabled', 'not preloaded')) THEN
		RAISE EXCEPTION 'events wait to be published, and the relay is in state "%"', relay.state
			USING ERRCODE = 'ID007',
				DETAIL = format('Events that wait: %s. None was published for %s seconds.', relay.waiting, trunc(extract(epoch FROM relay.stalled)))
					|| CASE WHEN relay.state <> 'paused' AND relay.last_error_at > coalesce(relay.last_published_at, '-infinity') THEN ' Last error: ' || relay.last_error || '.' ELSE '' END,
				HINT = coalesce(relay.hint, 'See idem.relay_status and the log of the server.');
	ELSIF each_topic THEN
		SELECT string_agg(format('%s: %s.', topic, cause), ' ') INTO stopped
		FROM idem.stopped_topics WHERE clock_timestamp() - since > max_age;
		IF stopped IS NOT NULL THEN
			RAISE EXCEPTION 'events of some topics wait to be published'
				USING ERRCODE = 'ID007', DETAIL = stopped, HINT = 'SELECT * FROM idem.stopped_topics says since when, and when the relay tries again.';
		END IF;
	END IF;
END
$$;
COMMENT ON FUNCTION "public".idem_health(interval, boolean) IS 'raises an error when events wait and none is published';

-- idem_relay_sweep() -> boolean
--
-- Has the relay of this database read the whole outbox again, to find unpublished rows.  It begins when this
-- transaction has committed.  The relay does that by itself after a server start.  Call this only if rows were
-- added in a way that it can't notice.  Returns whether there is a relay to do it.  No event is published
-- meanwhile, for 0.4 seconds for each million rows.  So only a superuser can call it.
CREATE OR REPLACE FUNCTION "public".idem_relay_sweep() RETURNS boolean
	AS $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'the plain SQL install of idem does not have idem_relay_sweep'; END $$
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION "public".idem_relay_sweep() IS 'asks the relay to read the whole outbox for unpublished rows';

$idem_file$;

-- sql/parts/71_metrics.sql
EXECUTE $idem_file$
--
-- Metrics
--

-- Figures for a monitoring system, with names and labels for Prometheus.  See examples/monitoring.
CREATE OR REPLACE VIEW idem.metrics AS
	SELECT m.name, jsonb_build_object('database', current_database()) || m.labels AS labels, m.value::double precision AS value, m.kind, m.help
	FROM (
		SELECT f.*
		FROM idem.relay_status AS r, LATERAL (VALUES
			('idem_relay_stalled_seconds', '{}'::jsonb, coalesce(extract(epoch FROM r.stalled), CASE WHEN r.waiting = 0 THEN 0 END), 'gauge',
				'for how long events have waited and none was published'),
			('idem_outbox_oldest_seconds', '{}', coalesce(extract(epoch FROM r.oldest_age), CASE WHEN r.waiting = 0 THEN 0 END), 'gauge',
				'age of the oldest event that waits to be published'),
			('idem_outbox_waiting_rows', '{}', r.waiting, 'gauge',
				'events that wait to be published, without parked events'),
			('idem_outbox_in_flight_rows', '{}', coalesce(r.in_flight, 0), 'gauge',
				'events that were sent to Kafka and are not marked as published yet'),
			('idem_outbox_published_total', '{}', coalesce(r.published, 0), 'counter',
				'events published; begins at 0 when the server starts, or when a worker of another database has run in the place of this one'),
			('idem_relay_info', jsonb_build_object('state', r.state), 1, 'gauge',
				'state of the relay, as a label'),
			('idem_relay_paused', '{}', (r.state = 'paused')::integer, 'gauge',
				'1 while the relay is paused'),
			('idem_relay_stopped_topics', '{}', coalesce(r.stopped_topics, 0), 'gauge',
				'topics that take no events now, without paused ones: idem_topic_stopped_seconds has these as well'),
			('idem_relay_held_keys', '{}', coalesce(r.held_keys, 0), 'gauge',
				'keys whose later events wait for a parked one'),
			('idem_relay_rebuilds_total', '{}', coalesce(r.rebuilds, 0), 'counter',
				'Kafka producers that failed and were replaced; begins at 0 when the worker starts'),
			('idem_relay_order_violations_total', '{}', coalesce(r.order_violations, 0), 'counter',
				'events that Kafka stored after a later event of their key; begins at 0 when the worker starts'),
			('idem_library_info', jsonb_build_object('version',
				'0.3.0',
				'librdkafka', coalesce(r.librdkafka, '')), 1, 'gauge',
				'versions of idem and of librdkafka, as labels')
		) AS f (name, labels, value, kind, help)
		UNION ALL
		SELECT f.name, CASE WHEN f.label IS NULL THEN '{}' ELSE jsonb_build_object(d.label, f.label) END, f.value, d.kind, d.help
		FROM idem.relay_figures() AS f JOIN (VALUES
			('idem_outbox_in_flight_bytes', NULL, 'gauge', 'bytes of the events that were sent to Kafka and are not marked as published yet, with the memory that the relay needs for them'),
			('idem_relay_program_failures_total', NULL, 'counter', 'Kafka programs that crashed, were killed, hung or could not be started'),
			('idem_relay_failures_total', 'class', 'counter', 'delivery reports with an error, by class of error; these events are sent again'),
			('idem_publish_seconds_bucket', 'le', 'histogram', 'events by the seconds from created_at until Kafka acknowledged them; an event with an old created_at counts as slow'),
			('idem_publish_seconds_count', NULL, 'histogram', 'events that Kafka acknowledged'),
			('idem_publish_seconds_sum', NULL, 'histogram', 'sum of the seconds from created_at until Kafka acknowledged the event')
		) AS d (name, label, kind, help) USING (name)
		UNION ALL
		SELECT 'idem_topic_stopped_seconds', jsonb_build_object('topic', topic), extract(epoch FROM clock_timestamp() - min(since)), 'gauge',
			'for how long events have waited for their topic; idem.stopped_topics has the cause'
		FROM idem.stopped_topics GROUP BY topic
		UNION ALL
		SELECT CASE WHEN topic IS NULL THEN 'idem_outbox_parked_rows' ELSE 'idem_topic_parked_rows' END,
			CASE WHEN topic IS NULL THEN '{}' ELSE jsonb_build_object('topic', topic) END, coalesce(sum(events), 0), 'gauge',
			CASE WHEN topic IS NULL THEN 'parked events, up to 10,000' ELSE 'parked events of a topic' END
		FROM idem.outbox_parked() GROUP BY GROUPING SETS ((), (topic))
		UNION ALL
		SELECT f.*
		FROM (
			SELECT count(unknown_at) AS unknown, min(unknown_at) AS oldest,
				count(*) FILTER (WHERE unknown_at IS NULL AND lease_expires_at <= clock_timestamp()) AS stale
			FROM (SELECT unknown_at, lease_expires_at FROM idem.idempotency WHERE state <> 'COMPLETED' ORDER BY lease_expires_at LIMIT 10000) AS r
		) AS r, LATERAL (VALUES
			('idem_records_unknown', '{}'::jsonb, r.unknown, 'gauge', 'records whose outcome is UNKNOWN, up to 10,000'),
			('idem_records_oldest_unknown_seconds', '{}', coalesce(extract(epoch FROM clock_timestamp() - r.oldest), 0), 'gauge',
				'for how long the oldest UNKNOWN record has been UNKNOWN'),
			('idem_records_stale', '{}', r.stale, 'gauge', 'records in progress whose lease is over, up to 10,000')
		) AS f (name, labels, value, kind, help)
		UNION ALL
		SELECT CASE WHEN consumer IS NULL THEN 'idem_inbox_dead_letters' ELSE 'idem_consumer_dead_letters' END,
			jsonb_strip_nulls(jsonb_build_object('consumer', consumer)), count(*), 'gauge',
			CASE WHEN consumer IS NULL THEN 'open dead letters, up to 10,000' ELSE 'open dead letters of a consumer' END
		FROM (SELECT consumer FROM idem.dead_letter WHERE settled_at IS NULL LIMIT 10000) AS l GROUP BY GROUPING SETS ((), (consumer))
		UNION ALL
		SELECT 'idem_retention_kept_leaves', jsonb_build_object('table', f.name), f.leaves, 'gauge',
			'partitions of the table with rows that expired more than a day ago, and that a sweep should have removed'
		FROM idem.kept_leaves() AS k, LATERAL (VALUES ('outbox', k.outbox), ('inbox', k.inbox)) AS f (name, leaves)
	) AS m;
COMMENT ON VIEW idem.metrics IS 'figures of this database for a monitoring system';
COMMENT ON COLUMN idem.metrics.name IS 'name of the figure';
COMMENT ON COLUMN idem.metrics.labels IS 'labels for Prometheus: the database, and what else distinguishes rows of the same name';
COMMENT ON COLUMN idem.metrics.value IS 'the figure; NULL: it is not known now';
COMMENT ON COLUMN idem.metrics.kind IS 'gauge, counter or histogram; counters and histograms only grow, until they begin at 0 with the server or the worker';
COMMENT ON COLUMN idem.metrics.help IS 'what the figure means';
$idem_file$;

-- sql/parts/75_test_support.sql
EXECUTE $idem_file$
--
-- For the tests of applications
--
-- The mark of a test database is a pause with the reason "tests".  So its relay publishes nothing, a clone
-- inherits it, and a dump leaves it out.
--

-- For superusers: marks this database as one for tests.  Raises 55000 if it is template1, or if idem has rows in it.
CREATE OR REPLACE FUNCTION idem.mark_for_tests() RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF EXISTS (SELECT FROM idem.paused WHERE reason = 'tests') THEN
		RETURN;
	ELSIF current_database() = 'template1' THEN
		RAISE EXCEPTION 'template1 cannot be marked for tests'
			USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Every new database would inherit the mark. Create a template of your own.';
	ELSIF EXISTS (SELECT FROM idem.idempotency UNION ALL SELECT FROM idem.outbox UNION ALL SELECT FROM idem.outbox_once
		UNION ALL SELECT FROM idem.inbox UNION ALL SELECT FROM idem.inbox_forgotten UNION ALL SELECT FROM idem.dead_letter) THEN
		RAISE EXCEPTION 'database "%" has records or events, and cannot be marked for tests', current_database()
			USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Applications could delete them. Mark a new database, right after CREATE EXTENSION.';
	END IF;
	DELETE FROM idem.paused;
	PERFORM "public".idem_pause(NULL::text, NULL::text);
	UPDATE idem.paused SET reason = 'tests';
END
$$;
COMMENT ON FUNCTION idem.mark_for_tests() IS 'marks an empty database as one for tests: it never publishes, and applications can reset it';

CREATE OR REPLACE FUNCTION idem.require_tests(marked boolean) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF marked IS NOT TRUE THEN
		RAISE EXCEPTION 'database "%" is not marked for tests', current_database()
			USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'A superuser marks an empty database or template with SELECT idem.mark_for_tests().';
	END IF;
END
$$;
COMMENT ON FUNCTION idem.require_tests(boolean) IS 'internal: refuses a function for tests in another database';

-- Keeps settings of topics and secrets.  For a few rows, DELETE is many times faster than TRUNCATE of all leaves.
CREATE OR REPLACE FUNCTION idem.test_reset() RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT idem.require_tests(bool_or(reason = 'tests')) FROM idem.paused;
	DELETE FROM idem.idempotency;
	DELETE FROM idem.resolution;
	DELETE FROM idem.outbox;
	DELETE FROM idem.outbox_once;
	DELETE FROM idem.inbox;
	DELETE FROM idem.inbox_forgotten;
	DELETE FROM idem.inbox_attempt;
	DELETE FROM idem.dead_letter;
END;
COMMENT ON FUNCTION idem.test_reset() IS 'in a test database: deletes all records, events, inbox ids and dead letters';

CREATE OR REPLACE FUNCTION idem.test_events()
	RETURNS TABLE (event_id uuid, topic text, key text, event_type text, payload jsonb, payload_bytes bytea, headers jsonb,
		aggregate_type text, aggregate_id text)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT idem.require_tests(bool_or(reason = 'tests')) FROM idem.paused;
	SELECT event_id, topic, partition_key, event_type, payload, payload_bytes, headers, aggregate_type, aggregate_id FROM idem.outbox ORDER BY seq;
END;
COMMENT ON FUNCTION idem.test_events() IS 'in a test database: the events that were emitted, in order';

-- As if the attempt had crashed a while ago: its lease, a delay of idem_yield and idem.call_grace are over.
-- Raises 22023 if there is no such record that is not completed.
CREATE OR REPLACE FUNCTION idem.test_end_lease(principal_id text, idempotency_key text) RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT idem.require_tests(bool_or(reason = 'tests')) FROM idem.paused;
	WITH ended AS (
		UPDATE idem.idempotency AS r SET lease_expires_at = least(r.lease_expires_at, now()),
			call_deadline = CASE WHEN r.call_deadline IS NOT NULL THEN now() - idem.setting('call_grace')::interval END
		WHERE r.principal_id = ANY (idem.spellings(test_end_lease.principal_id::text))
			AND r.idempotency_key = "public".idem_key(test_end_lease.idempotency_key) AND r.state <> 'COMPLETED'
		RETURNING 1)
	SELECT idem.require('idempotency_key', count(*) > 0, 'Give the principal and key of a record that is in progress or UNKNOWN.') FROM ended;
END;
COMMENT ON FUNCTION idem.test_end_lease(text, text) IS 'in a test database: ends the lease of a record';
$idem_file$;

-- sql/parts/90_rights.sql
EXECUTE $idem_file$
-- idem.grant_rights(kind, role) -> void
--
-- Gives a role the rights that its work needs, and no others:
--
--	application	claim, complete and the other functions of a record's owner,
--				hashes and keys, outbox_emit and INSERT into idem.outbox
--	consumer	inbox_apply, inbox_apply_many, inbox_fail, inbox_take, idem_event_id
--	operator	idem_resolve, idem_withdraw, idem_take_unresolved, idem_lookup, idem_claim_stale,
--				idem_sweep, idem_pause, idem_resume, idem_requeue, idem_discard, idem_resend, idem_health,
--				idem_erase, inbox_requeue, inbox_discard, idem.hash_key_add, idem.hash_key_retire, changing idem.topic,
--				and reading tables and views of schema idem, but no secrets
--	backup		reading the tables and sequences that pg_dump saves
--	relay		what idem-relay does; only in the plain SQL install
--
--	role	a name, read as in GRANT: in lower case unless it is quoted.  Its type is text and not
--			regrole: else a call could run another function of this name that has two texts
--
-- Raises 22004, 22023 (no such kind), 42704 (no such role).  Only a superuser
-- can call it.  Undo with REVOKE or DROP OWNED BY.
CREATE OR REPLACE FUNCTION idem.grant_rights(kind text, role text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	names	CONSTANT text[] := CASE kind
		WHEN 'application' THEN '{idem_try_insert,idem_try_insert_many,idem_renew,idem_before_call,idem_complete,idem_mark_unknown,idem_yield,idem_claim_stale,idem_lookup,idem_http_problem,idem_key,idem_step_key,idem_call_key,idem_confirm,idem_list_unknown,test_reset,test_events,test_end_lease,idem_canonical,idem_hash,idem_request_hash,idem_request_hmac,hash_hmac,idem_uuid7,idem_event_id,outbox_emit,outbox_next_seq,outbox_slot,outbox_valid}'::text[]
		WHEN 'consumer' THEN '{inbox_apply,inbox_apply_many,inbox_fail,inbox_take,idem_event_id,test_reset}'::text[]
		WHEN 'operator' THEN '{idem_resolve,idem_erase,idem_withdraw,idem_take_unresolved,idem_lookup,idem_claim_stale,idem_sweep,sweep_part,idem_pause,idem_resume,idem_requeue,idem_discard,idem_resend,inbox_requeue,inbox_discard,idem_health,hash_key_add,hash_key_retire,relay_state,relay_figures,relay_stopped,outbox_waiting,outbox_parked,kept_leaves,kafka_topic_valid}'::text[]
		WHEN 'backup' THEN '{}'::text[]
		WHEN 'relay' THEN '{relay_start,relay_stopped,relay_poll,relay_lock,relay_look,relay_window,relay_begin_topic,relay_flush,relay_tell,relay_sweep_due,idem_sweep,sweep_part,outbox_valid}'::text[]
	END;
	grantee	CONSTANT regrole := role;		-- with quotes where GRANT needs them
	member	regprocedure;
BEGIN
	IF kind IS NULL OR role IS NULL THEN
		RAISE EXCEPTION '% must not be null', CASE WHEN kind IS NULL THEN 'kind' ELSE 'role' END
			USING ERRCODE = 'null_value_not_allowed';
	END IF;
	IF NOT EXISTS (SELECT FROM pg_roles WHERE oid = grantee) THEN
		RAISE EXCEPTION 'there is no role with OID %', grantee::oid
			USING ERRCODE = 'undefined_object', HINT = 'Give the name of a role.';
	END IF;
	IF names IS NULL THEN
		RAISE EXCEPTION 'there is no kind of role "%"', kind
			USING ERRCODE = 'invalid_parameter_value', HINT = 'Use application, consumer, operator'
				|| ', relay'
				|| ' or backup.';
	END IF;

	EXECUTE format('GRANT USAGE ON SCHEMA idem TO %s', grantee);
	FOR member IN
		SELECT p.oid::regprocedure
		FROM pg_proc AS p
		WHERE p.oid IN (SELECT idem.routines()) AND p.proname = ANY (names || '{id_from,plain_version}')
	LOOP
		EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO %s', member, grantee);
	END LOOP;
	IF kind = 'application' THEN
		-- the columns with the content of an event, but not those that the relay writes
		EXECUTE format('GRANT INSERT (event_id, topic, partition_key, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers, created_at) ON idem.outbox TO %s', grantee);
	ELSIF kind = 'operator' THEN
		EXECUTE format('GRANT SELECT ON idem.idempotency, idem.resolution, idem.unresolved, idem.outbox, idem.outbox_once, idem.inbox, idem.inbox_forgotten, idem.dead_letter, idem.relay_status, idem.stopped_topics, idem.metrics, idem.paused, idem.hash_keys TO %s', grantee);
		EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON idem.topic TO %s', grantee);
		EXECUTE format('GRANT SELECT ON idem.settings TO %s', grantee);
	ELSIF kind = 'relay' THEN PERFORM idem.grant_relay_tables(grantee);
	ELSIF kind = 'backup' THEN
		EXECUTE format('GRANT SELECT ON %s TO %s',
			(SELECT string_agg(oid::regclass::text, ', ') FROM pg_class WHERE relnamespace = 'idem'::regnamespace AND relkind IN ('r', 'p', 'S')), grantee);
	END IF;
END
$$;
COMMENT ON FUNCTION idem.grant_rights(text, text) IS 'gives a role the rights that its work needs: application, consumer, operator or backup';
$idem_file$;

-- sql/plain/00_base.sql
EXECUTE $idem_file$
--
-- What the extension has from the server: a version, a list of members, a clock, locks and digests
--

CREATE OR REPLACE FUNCTION idem.plain_version() RETURNS text
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN '0.3.0';
COMMENT ON FUNCTION idem.plain_version() IS 'version of the plain SQL install';

CREATE OR REPLACE FUNCTION idem.routines() RETURNS SETOF oid
	LANGUAGE SQL STABLE SET search_path = pg_catalog, pg_temp
AS $$
	SELECT p.oid FROM pg_proc AS p JOIN pg_namespace AS n ON n.nspname = 'idem' AND n.nspowner = p.proowner
	WHERE p.pronamespace = n.oid OR (p.pronamespace = '"public"'::regnamespace AND p.proname = ANY ('{idem_before_call,idem_call_key,idem_canonical,idem_claim_stale,idem_complete,idem_confirm,idem_discard,idem_erase,idem_event_id,idem_hash,idem_health,idem_http_problem,idem_key,idem_list_unknown,idem_lookup,idem_mark_unknown,idem_pause,idem_relay_sweep,idem_renew,idem_request_hash,idem_request_hmac,idem_requeue,idem_resend,idem_resolve,idem_resume,idem_step_key,idem_sweep,idem_take_unresolved,idem_try_insert,idem_try_insert_many,idem_uuid7,idem_withdraw,idem_yield,inbox_apply,inbox_apply_many,inbox_discard,inbox_fail,inbox_requeue,inbox_take,outbox_emit}'))
$$;
COMMENT ON FUNCTION idem.routines() IS 'internal: the functions and procedures of idem';

CREATE OR REPLACE FUNCTION idem.objects() RETURNS TABLE (object text, acl aclitem[])
	LANGUAGE SQL STABLE SET search_path = pg_catalog, pg_temp
AS $$
	SELECT 'SCHEMA idem', nspacl FROM pg_namespace WHERE nspname = 'idem'
	UNION ALL
	SELECT 'ROUTINE ' || oid::regprocedure, proacl FROM pg_proc WHERE oid IN (SELECT idem.routines())
	UNION ALL
	SELECT 'TABLE ' || oid::regclass, relacl FROM pg_class WHERE relnamespace = 'idem'::regnamespace
	UNION ALL
	SELECT 'TYPE ' || oid::regtype, typacl FROM pg_type WHERE typnamespace = 'idem'::regnamespace
$$;
COMMENT ON FUNCTION idem.objects() IS 'internal: the objects of idem as GRANT names them, with their privileges';

CREATE OR REPLACE FUNCTION idem.clock() RETURNS timestamptz
	LANGUAGE SQL VOLATILE PARALLEL SAFE
	RETURN clock_timestamp();
COMMENT ON FUNCTION idem.clock() IS 'internal: the time, which tests can shift';

-- A SET clause of the caller restores only the setting that it names, so this one lasts until the commit.
CREATE OR REPLACE FUNCTION idem.durable() RETURNS text
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN CASE current_setting('synchronous_commit') WHEN 'off' THEN set_config('synchronous_commit', 'local', true) END;
COMMENT ON FUNCTION idem.durable() IS 'internal: has the commit of this transaction flushed to disk';

CREATE OR REPLACE FUNCTION idem.lock_key(class text, a text, b text) RETURNS bigint
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN ('x' || encode(sha256(convert_to(ARRAY[class, a, b]::text, 'UTF8')), 'hex'))::bit(64)::bigint;
COMMENT ON FUNCTION idem.lock_key(text, text, text) IS 'internal: the key of an advisory lock';

-- These bodies are bound to pgcrypto when they are created, in whichever schema it is.
DO $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'pgcrypto') THEN
		CREATE EXTENSION pgcrypto SCHEMA "public";
	END IF;
	EXECUTE format($sql$
		CREATE OR REPLACE FUNCTION idem.sha1(message bytea) RETURNS bytea
			LANGUAGE SQL IMMUTABLE STRICT PARALLEL SAFE
			RETURN %1$s.digest(message, 'sha1'::text);
		CREATE OR REPLACE FUNCTION idem.hmac_sha256(key bytea, message bytea) RETURNS bytea
			LANGUAGE SQL IMMUTABLE STRICT PARALLEL SAFE
			RETURN %1$s.hmac(message, key, 'sha256'::text);
		CREATE OR REPLACE FUNCTION idem.random_bytes(n integer) RETURNS bytea
			LANGUAGE SQL VOLATILE STRICT PARALLEL SAFE
			RETURN %1$s.gen_random_bytes(n);
		$sql$, (SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'pgcrypto'));
END
$$;
COMMENT ON FUNCTION idem.sha1(bytea) IS 'internal: SHA-1';
COMMENT ON FUNCTION idem.hmac_sha256(bytea, bytea) IS 'internal: HMAC-SHA-256';
COMMENT ON FUNCTION idem.random_bytes(integer) IS 'internal: bytes for a secret';
$idem_file$;

-- sql/plain/01_settings.sql
EXECUTE $idem_file$
--
-- Settings
--
-- They are in a table: without the library every session could SET them, and only a superuser could store them.
--

-- For each name: default, kind, lowest and highest value.
CREATE OR REPLACE FUNCTION idem.setting_definitions() RETURNS jsonb
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN jsonb '{
		"lease":				["30s", "time", "1ms", "1d"],
		"call_margin":			["5s", "time", "0", "1d"],
		"call_grace":			["1min", "time", "0", "1d"],
		"response_retention":	["72h", "retention", "1min", "3660d"],
		"record_retention":		["72h", "retention", "1min", "3660d"],
		"event_retention":		["72h", "retention", "1min", "60d"],
		"inbox_retention":		["192h", "retention", "1min", "60d"],
		"max_input_bytes":		["256MB", "size", "64kB", "2147483647"],
		"max_response_bytes":	["1MB", "size", "0", "256MB"],
		"relay_window_bytes":	["16MB", "size", "64kB", "1GB"],
		"relay_window_rows":	["5000", "number", "1", "10000"],
		"max_tries":			["10", "number", "1", "1000000"],
		"mismatch_status":		["409", "status"],
		"retention_at":			["03:00", "time of day", "00:00", "23:59"],
		"source":				["", "URI reference"]}';
COMMENT ON FUNCTION idem.setting_definitions() IS 'internal: defaults and limits of the settings';

-- A value in the form that a cast or pg_size_bytes reads.  Times are in seconds, so that a day has 24 hours in every
-- time zone.  Raises 42704 (no such setting), 22023.
CREATE OR REPLACE FUNCTION idem.setting_value(name text, value text) RETURNS text
	LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	definition	CONSTANT jsonb := idem.setting_definitions() -> name;
	kind		CONSTANT text := definition ->> 1;
	low			CONSTANT text := definition ->> 2;
	high		CONSTANT text := definition ->> 3;
BEGIN
	IF definition IS NULL THEN
		RAISE EXCEPTION 'the plain SQL install of idem has no setting "%"', name
			USING ERRCODE = 'undefined_object',
				HINT = format('It has %s.', (SELECT string_agg(n, ', ' ORDER BY n) FROM jsonb_object_keys(idem.setting_definitions()) AS n));
	ELSIF kind IN ('time', 'retention') AND value ~ '^(0|[0-9]{1,9}([.][0-9]{1,6})? ?(ms|s|min|h|d))$' THEN
		IF value::interval BETWEEN low::interval AND high::interval THEN
			RETURN extract(epoch FROM value::interval) || ' s';
		END IF;
	ELSIF (kind = 'size' AND value ~ '^[0-9]{1,9} ?[kMG]?B$') OR (kind IN ('size', 'number') AND value ~ '^[0-9]{1,10}$') THEN
		value := regexp_replace(value, '(?<![kMG])B', '');
		IF pg_size_bytes(value) BETWEEN pg_size_bytes(low) AND pg_size_bytes(high) THEN
			RETURN value;
		END IF;
	ELSIF (kind = 'retention' AND value = '-1')
		OR (kind = 'status' AND value IN ('409', '422'))
		OR (kind = 'time of day' AND value ~ '^([01][0-9]|2[0-3]):[0-5][0-9]$')
		OR (kind = 'URI reference' AND value ~ '^([][A-Za-z0-9._~:/?#@!$&''()*+,;=-]|%[0-9A-Fa-f]{2})*$')
	THEN
		RETURN value;
	END IF;
	RAISE EXCEPTION 'invalid value for setting "%": "%"', name, value
		USING ERRCODE = 'invalid_parameter_value', HINT = format(CASE kind
			WHEN 'time' THEN 'Give %s to %s, with a unit: ms, s, min, h or d.'
			WHEN 'retention' THEN 'Give %s to %s, with a unit: min, h or d. With -1, rows never expire.'
			WHEN 'status' THEN 'Give 409 or 422.'
			WHEN 'URI reference' THEN 'Give a URI reference, such as /shop/orders.'
			ELSE 'Give %s to %s.' END, low, high);
END
$$;
COMMENT ON FUNCTION idem.setting_value(text, text) IS 'internal: checks the value of a setting';

DO $$ BEGIN IF to_regclass('idem.settings') IS NULL THEN
	CREATE TABLE idem.settings (
		name	text PRIMARY KEY,
		value	text NOT NULL,
		CONSTRAINT settings_valid CHECK (idem.setting_value(name, value) IS NOT NULL)
	);
END IF; END $$;
COMMENT ON TABLE idem.settings IS 'settings of the plain SQL install; one without a row has its default';
COMMENT ON COLUMN idem.settings.name IS 'name of the setting, without "idem."';
COMMENT ON COLUMN idem.settings.value IS 'its value; a time needs a unit';

CREATE OR REPLACE FUNCTION idem.setting(name text) RETURNS text
	LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
AS $$
DECLARE
	chosen text;
BEGIN
	IF name = 'lease' AND current_setting('idem.lease', true) <> '' THEN
		chosen := regexp_replace(current_setting('idem.lease'), '(?<=[0-9])$', 'ms');
	ELSE
		SELECT s.value INTO chosen FROM idem.settings AS s WHERE s.name = setting.name COLLATE "default";
	END IF;
	-- the last one raises the error for an unknown name
	RETURN coalesce(idem.setting_value(name, chosen), idem.setting_definitions() -> name ->> 0, idem.setting_value(name, ''));
END
$$;
$idem_file$;

-- sql/plain/05_args.sql
EXECUTE $idem_file$
--
-- Checks of arguments, as in src/idem_args.c and src/idem_headers.c
--
-- A check returns its value, because an assignment is much cheaper than PERFORM.  Text is compared in the
-- collation "C", whatever collation the caller's argument has.
--

CREATE OR REPLACE FUNCTION idem.arg_hint(argument text) RETURNS text
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN CASE argument
		WHEN 'principal_id' THEN 'Give the id of whoever the key belongs to, such as a user or a tenant.'
		WHEN 'idempotency_key' THEN 'Give one key of 1 to 255 characters. Answer a client that sent something else with idem_http_problem.'
		WHEN 'idempotency_keys' THEN 'Give a list of keys, such as ARRAY[''line-1'', ''line-2''].'
		WHEN 'request_hash' THEN 'Give idem_hash(body), or idem_request_hash(method, path, NULL) for a request without a body.'
		WHEN 'request_hashes' THEN 'Give a list with one hash for each key.'
		WHEN 'also_accept' THEN 'Give a list of hashes, or leave it out.'
		WHEN 'attempt' THEN 'Give the attempt that idem_try_insert returned.'
		WHEN 'timeout' THEN 'Give the longest time that the call may take, such as interval ''10 s''.'
		WHEN 'status' THEN 'Give the HTTP status that the client is to get, such as 201.'
		WHEN 'body' THEN 'If the response has no body, give ''''.'
		WHEN 'headers' THEN 'Leave them out for JSON, or give a list such as [["content-type", "text/csv"]].'
		WHEN 'verdict' THEN 'Give completed or not_applied.'
		WHEN 'evidence' THEN 'Say in JSON how you know the verdict, such as {"statement": "line 12"}.'
		WHEN 'reason' THEN 'Say why, such as ''a 500 was stored''.'
		WHEN 'operation' THEN 'Give the same operation as in the call of idem_try_insert, such as payment.'
		WHEN 'max_rows' THEN 'Give the largest number of rows, or leave max_rows out.'
		WHEN 'namespace' THEN 'Name the service and its environment, such as payments/production.'
		WHEN 'saga' THEN 'Give the id of the saga, such as the id of its order.'
		WHEN 'step' THEN 'Give the name of the step, such as charge.'
		WHEN 'code' THEN 'Give the code of a problem, such as idempotency_key_missing.'
		WHEN 'method' THEN 'Give the method of the request, such as POST.'
		WHEN 'path' THEN 'Give the path of the request, such as /payments.'
		WHEN 'mode' THEN 'Leave it out, or give exact, jcs or raw.'
		WHEN 'key_id' THEN 'Give the name of a key, such as 2026-11.'
		WHEN 'secret' THEN 'Give random bytes, as a bound parameter.'
		WHEN 'topic' THEN 'Give the name of a Kafka topic.'
		WHEN 'ordered' THEN 'Leave it out, or give true or false.'
		WHEN 'once_key' THEN 'Give a name for the event, such as order-8812:placed.'
		WHEN 'consumer' THEN 'Give the name of the consumer, such as wallet, and the same name for all events.'
		WHEN 'event_id' THEN 'Give the id of the event: the value of its header ce_id, or a name such as order-8812:placed.'
		WHEN 'event_ids' THEN 'Give the ids of the events, in the order of the events.'
		ELSE 'See the reference of the function.'
	END;
COMMENT ON FUNCTION idem.arg_hint(text) IS 'internal: what to pass for an argument';

CREATE OR REPLACE FUNCTION idem.refuse_arg(argument text, problem text, hint text DEFAULT NULL) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE
AS $$
BEGIN
	RAISE invalid_parameter_value USING MESSAGE = argument || ' ' || problem, COLUMN = argument, HINT = coalesce(hint, idem.arg_hint(argument));
END
$$;
COMMENT ON FUNCTION idem.refuse_arg(text, text, text) IS 'internal: raises 22023 for an argument';

CREATE OR REPLACE FUNCTION idem.require_arg(value anyelement, argument text) RETURNS anyelement
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE
AS $$
BEGIN
	IF value IS NULL THEN
		PERFORM idem.require(argument, NULL, idem.arg_hint(argument));
	END IF;
	RETURN value;
END
$$;
COMMENT ON FUNCTION idem.require_arg(anyelement, text) IS 'internal: raises 22004 for NULL';

CREATE OR REPLACE FUNCTION idem.is_blank(value text) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN ltrim(value, E' \t\n\013\f\r') = '';
COMMENT ON FUNCTION idem.is_blank(text) IS 'internal: whether a text is only white space';

CREATE OR REPLACE FUNCTION idem.is_no_value(value text) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN ARRAY[value] <@ '{"null",undefined,None,nil,NaN,<nil>,(null),[object Object],[object Promise]}';
COMMENT ON FUNCTION idem.is_no_value(text) IS 'internal: whether programs write this text for a missing value';

-- One regular expression with counted repeats would be several times slower.
CREATE OR REPLACE FUNCTION idem.is_uuid(value text) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN value LIKE '________-____-____-____-____________'
		AND value ~ '^[0-9a-fA-F]+-[0-9a-fA-F]+-[0-9a-fA-F]+-[0-9a-fA-F]+-[0-9a-fA-F]+$';
COMMENT ON FUNCTION idem.is_uuid(text) IS 'internal: whether a text is a UUID in the form 8-4-4-4-12';

CREATE OR REPLACE FUNCTION idem.id_read(value text) RETURNS text
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN CASE WHEN idem.is_uuid(value) THEN value::uuid::text ELSE value END;
COMMENT ON FUNCTION idem.id_read(text) IS 'internal: an id as it is stored, which for a UUID is in lower case';

CREATE OR REPLACE FUNCTION idem.check_name(value text, argument text) RETURNS text
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE
AS $$
BEGIN
	IF length(value) <= 255 AND value COLLATE "C" ~ E'^ *[^\\x01-\\x20\\x7f-\\x9f][^\\x01-\\x1f\\x7f-\\x9f]*$' THEN
		RETURN value;
	END IF;
	PERFORM idem.refuse_arg(argument, CASE
		WHEN length(idem.require_arg(value, argument)) = 0 THEN 'must not be empty'
		WHEN idem.is_blank(value) THEN 'must not be blank'
		WHEN length(value) > 255 THEN 'is too long'
		ELSE 'must not contain control characters' END);
END
$$;
COMMENT ON FUNCTION idem.check_name(text, text) IS 'internal: demands 1 to 255 characters, not all blank, without control characters';

CREATE OR REPLACE FUNCTION idem.check_value(value text, argument text, also text DEFAULT NULL) RETURNS text
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE
AS $$
BEGIN
	IF idem.is_no_value(value) OR value COLLATE "C" = also THEN
		PERFORM idem.refuse_arg(argument, format('must not be "%s"', value));
	END IF;
	RETURN value;
END
$$;
COMMENT ON FUNCTION idem.check_value(text, text, text) IS 'internal: refuses what programs write for a missing value';

-- A day has 24 hours and a month 30 days, so that no length depends on the time zone.
CREATE OR REPLACE FUNCTION idem.in_hours(value interval) RETURNS interval
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN make_interval(secs => extract(epoch FROM value) - extract(year FROM value) * (5.25 * 86400));
COMMENT ON FUNCTION idem.in_hours(interval) IS 'internal: an interval without days and months';

CREATE OR REPLACE FUNCTION idem.interval_arg(value interval, argument text, may_be_zero boolean DEFAULT false, usual interval DEFAULT '3660 days')
	RETURNS interval
	LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
AS $$
BEGIN
	IF value NOT BETWEEN '0' AND '3660 days' OR (value = '0' AND NOT may_be_zero) THEN
		PERFORM idem.refuse_arg(argument, 'is out of range', 'Give a length of time such as interval ''30 s'', and at most 3660 days.');
	ELSIF value > usual THEN
		RAISE WARNING '% is unusually long: % seconds', argument, trunc(extract(epoch FROM idem.in_hours(value)))
			USING COLUMN = argument, HINT = 'A number without a unit is read as seconds, not milliseconds. Give a unit, such as ''10 s'' or ''24 h''.';
	END IF;
	RETURN idem.in_hours(value);
END
$$;
COMMENT ON FUNCTION idem.interval_arg(interval, text, boolean, interval) IS 'internal: checks a length of time, and warns if it is longer than usual';

CREATE OR REPLACE FUNCTION idem.count_arg(value integer, argument text, most integer) RETURNS integer
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE
AS $$
BEGIN
	IF idem.require_arg(value, argument) NOT BETWEEN 1 AND most THEN
		PERFORM idem.refuse_arg(argument, 'is out of range', format('Give 1 to %s, and call the function again for more rows.', most));
	END IF;
	RETURN value;
END
$$;
COMMENT ON FUNCTION idem.count_arg(integer, text, integer) IS 'internal: checks a number of rows';

CREATE OR REPLACE FUNCTION idem.limit_size(value text, argument text) RETURNS text
	LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE
AS $$
BEGIN
	IF octet_length(value) <= 65536 THEN	-- the lowest value of the setting
		RETURN value;
	ELSIF octet_length(value) > pg_size_bytes(idem.setting('max_input_bytes')) THEN
		RAISE program_limit_exceeded USING MESSAGE = format('argument "%s" is too large', argument), COLUMN = argument,
			HINT = 'Pass a smaller value, or raise max_input_bytes in idem.settings.';
	END IF;
	RETURN value;
END
$$;
COMMENT ON FUNCTION idem.limit_size(text, text) IS 'internal: raises 54000 for JSON text over max_input_bytes';

CREATE OR REPLACE FUNCTION idem.header_pairs(headers jsonb) RETURNS jsonb
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
BEGIN
	IF jsonb_typeof(headers) <> 'object' THEN
		RETURN headers;
	END IF;
	RETURN (SELECT coalesce(jsonb_agg(jsonb_build_array(h.key, v.value) ORDER BY h.ordinality, v.ordinality), '[]')
		FROM jsonb_each(headers) WITH ORDINALITY AS h, jsonb_array_elements('[]' || h.value) WITH ORDINALITY AS v);
END
$$;
COMMENT ON FUNCTION idem.header_pairs(jsonb) IS 'internal: turns {name: value} or {name: [value, ...]} into a list of pairs';

CREATE OR REPLACE FUNCTION idem.headers_ok(headers jsonb) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN headers @@ 'strict $.type() == "array" && !exists($[*] ? (@.type() != "array" || @.size() != 2
		|| @[0].type() != "string" || @[0] == "" || (@[1].type() != "string" && @[1].type() != "null")))';
COMMENT ON FUNCTION idem.headers_ok(jsonb) IS 'internal: whether headers are [[name, string or null], ...]';

-- No error shows a value, which may be confidential.
CREATE OR REPLACE FUNCTION idem.http_headers(headers jsonb) RETURNS jsonb
	LANGUAGE plpgsql STABLE PARALLEL SAFE
AS $$
BEGIN
	IF headers = '[["content-type", "application/json"]]' THEN
		RETURN headers;
	END IF;
	headers := idem.header_pairs(idem.require_arg(headers, 'headers'));
	PERFORM idem.limit_size(headers::text, 'headers');
	IF NOT idem.headers_ok(headers) OR headers @> '[[null]]' THEN
		PERFORM idem.refuse_arg('headers', 'are not a list of pairs', 'Give [["name", "value"], ...], in which both are strings.');
	END IF;
	FOR i IN 0 .. jsonb_array_length(headers) - 1 LOOP
		IF headers -> i ->> 0 ~ '[^-a-zA-Z0-9!#$%&''*+.^_`|~]' THEN
			PERFORM idem.refuse_arg('headers', format('have the invalid name %s', headers -> i -> 0),
				'Give names without blanks and colons, such as content-type.');
		ELSIF headers -> i ->> 1 ~ E'[\\x01-\\x08\\x0a-\\x1f\\x7f]' THEN
			PERFORM idem.refuse_arg('headers', format('have a control character in the value of %s', headers -> i -> 0),
				'Encode it, or leave it out: a line feed would end the header.');
		END IF;
	END LOOP;
	RETURN headers;
END
$$;
COMMENT ON FUNCTION idem.http_headers(jsonb) IS 'internal: the checked headers of an HTTP response, as a list of pairs';
$idem_file$;

-- sql/plain/12_canonical.sql
EXECUTE $idem_file$
--
-- Canonical JSON, as in src/canonical/
--

-- The binary form of a numeric is a series of 16-bit words: count, weight, sign, scale, then digits of base 10000.
-- It is short where the text is not: 1e131071 has one digit.
CREATE OR REPLACE FUNCTION idem.numeric_word(binary_form bytea, place integer) RETURNS integer
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN ((get_byte(binary_form, 2 * place) # 128) - 128) * 256 + get_byte(binary_form, 2 * place + 1);
COMMENT ON FUNCTION idem.numeric_word(bytea, integer) IS 'internal: a signed word of numeric_send, counted from 0';

CREATE OR REPLACE FUNCTION idem.scientific(number numeric) RETURNS text
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE
AS $$
DECLARE
	words		CONSTANT bytea := numeric_send(number);
	digits		text := idem.numeric_word(words, 4);
	exponent	CONSTANT integer := 4 * idem.numeric_word(words, 1) + length(digits) - 1;
BEGIN
	digits := digits || array_to_string(ARRAY(
		SELECT lpad(idem.numeric_word(words, place)::text, 4, '0') FROM generate_series(5, length(words) / 2 - 1) AS place), '');
	RETURN CASE WHEN number < 0 THEN '-' ELSE '' END || rtrim(left(digits, 1) || '.' || substr(digits, 2), '.0')
		|| CASE WHEN exponent < 0 THEN 'e' ELSE 'e+' END || exponent::text;
END
$$;
COMMENT ON FUNCTION idem.scientific(numeric) IS 'internal: a number other than zero as d.ddde+x';

CREATE OR REPLACE FUNCTION idem.nearest_double(number numeric) RETURNS numeric
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE SET extra_float_digits = 1
AS $$
DECLARE
	unit	numeric;
	shorter	numeric;
BEGIN
	IF abs(number) >= 2.0 ^ 1024 - 2.0 ^ 970 THEN
		RAISE numeric_value_out_of_range USING MESSAGE = 'a number has no canonical form in mode "jcs"', COLUMN = 'body',
			HINT = 'It is beyond the range of doubles. Use mode "exact", or send the number as a string.';
	ELSIF abs(number) < 1e-323 AND abs(number) * trunc(2.0 ^ 1075) <= 1 THEN
		RETURN 0;
	END IF;
	number := number::float8::text::numeric;

	-- Unlike RFC 8785, the server never prints a decimal halfway between two doubles: 1e23 is 9.999999999999999e+22.
	-- Only in this range can such a decimal be the shortest.
	IF abs(number) BETWEEN 9e15 AND 1e40 THEN
		FOR digits IN 15 .. 16 LOOP
			unit := sign(number) * 10.0 ^ (length(abs(number)::text) - digits);
			FOREACH shorter IN ARRAY ARRAY[div(number, unit) * unit, (div(number, unit) + 1) * unit] LOOP
				IF shorter::float8 = number::float8 THEN
					RETURN shorter;
				END IF;
			END LOOP;
		END LOOP;
	END IF;
	RETURN number;
END
$$;
COMMENT ON FUNCTION idem.nearest_double(numeric) IS 'internal: the shortest decimal of the nearest double';

-- In UTF-16, U+E000 to U+FFFF sort after all higher characters.  So they get the highest one as a prefix.
CREATE OR REPLACE FUNCTION idem.utf16_order(name text) RETURNS text
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN CASE WHEN octet_length(name) = length(name) THEN name
		ELSE regexp_replace(replace(name, chr(1114111), chr(1114111) || chr(1)), E'[\\uE000-\\uFFFF]', chr(1114111) || E'\\&', 'g') END;
COMMENT ON FUNCTION idem.utf16_order(text) IS 'internal: a key that sorts in the collation "C" as the name does in UTF-16';

CREATE OR REPLACE FUNCTION idem.refuse_depth() RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE
AS $$
BEGIN
	RAISE statement_too_complex USING MESSAGE = 'JSON value is nested more than 1000 levels deep', COLUMN = 'body',
		HINT = 'Hash only the part of the value that matters, or send one that is nested less deeply.';
END
$$;
COMMENT ON FUNCTION idem.refuse_depth() IS 'internal: raises 54001';

-- What remains to be written is on a stack: each value with the text before it, and closing brackets without a value.
-- Recursion would hold a copy of the body for each level, and exhaust the server's stack at about 500.
CREATE OR REPLACE FUNCTION idem.canonical_value(item jsonb, jcs boolean, depth integer DEFAULT 0) RETURNS text
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
DECLARE
	items		jsonb[];
	prefixes	text[];
	top			integer := 0;
	prefix		text := '';
	kind		text;
	name		text;
	child		jsonb;
	number		numeric;
	pieces		text[];
BEGIN
	LOOP
		kind := jsonb_typeof(item);
		IF kind = 'number' THEN
			number := CASE WHEN jcs THEN idem.nearest_double(item::numeric) ELSE item::numeric END;
			prefix := prefix || CASE WHEN abs(number) >= 1e-6 AND abs(number) < 1e21 OR number = 0
				THEN trim_scale(number)::text ELSE idem.scientific(number) END;
		ELSIF kind IS NULL THEN
			depth := depth - 1;
		ELSIF kind NOT IN ('object', 'array') THEN
			prefix := prefix || item::text;		-- the server escapes strings as RFC 8785 does
		ELSIF depth >= 1000 THEN
			PERFORM idem.refuse_depth();
		ELSE
			depth := depth + 1;
			top := top + 1;
			items[top] := NULL;
			IF kind = 'object' THEN
				prefix := prefix || '{';
				prefixes[top] := '}';
				FOR name, child IN SELECT key, value FROM jsonb_each(item) ORDER BY idem.utf16_order(key) COLLATE "C" DESC LOOP
					top := top + 1;
					prefixes[top] := ',' || to_json(name)::text || ':';
					items[top] := child;
				END LOOP;
			ELSE
				prefix := prefix || '[';
				prefixes[top] := ']';
				item := item #> '{}';		-- detoasts it once
				FOR place IN REVERSE jsonb_array_length(item) - 1 .. 0 LOOP
					top := top + 1;
					prefixes[top] := ',';
					items[top] := item -> place;
				END LOOP;
			END IF;
			prefixes[top] := ltrim(prefixes[top], ',');
		END IF;
		pieces := array_append(pieces, prefix);
		EXIT WHEN top = 0;
		prefix := prefixes[top];
		item := items[top];
		top := top - 1;
	END LOOP;
	RETURN array_to_string(pieces, '');
END
$$;
COMMENT ON FUNCTION idem.canonical_value(jsonb, boolean, integer) IS 'internal: the canonical text of a value that lies at some depth';

CREATE OR REPLACE FUNCTION idem.count_quotes(document text) RETURNS integer
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN octet_length(replace(replace(document, E'\\\\', ''), E'\\"', ''))
		- octet_length(replace(replace(replace(document, E'\\\\', ''), E'\\"', ''), '"', ''));
COMMENT ON FUNCTION idem.count_quotes(text) IS 'internal: the number of unescaped quotation marks in JSON text';

-- The server's own errors quote the body, and would put it into the log.  Catching them takes a subtransaction,
-- so this function and its callers are PARALLEL UNSAFE.
CREATE OR REPLACE FUNCTION idem.canonical_utf8(body bytea, jcs boolean) RETURNS text
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL UNSAFE
AS $$
DECLARE
	document	text;
	parsed		jsonb;
	canonical	text;
BEGIN
	BEGIN
		document := convert_from(body, 'UTF8');
		parsed := document::jsonb;
	EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
		RAISE USING ERRCODE = SQLSTATE, MESSAGE = 'cannot read the body as JSON: ' || SQLERRM, COLUMN = 'body',
			HINT = 'Use mode "raw" for a body that is empty or not JSON. Pass NULL to idem_request_hash for a request without a body.';
	END;
	canonical := idem.canonical_value(parsed, jcs);
	-- jsonb drops one of two members with the same name, and with it at least one string.
	IF idem.count_quotes(canonical) <> idem.count_quotes(document) THEN
		RAISE duplicate_json_object_key_value USING MESSAGE = 'JSON object has a duplicate member name', COLUMN = 'body',
			HINT = 'Refuse the request: parsers differ in which member they keep.';
	END IF;
	RETURN canonical;
END
$$;
COMMENT ON FUNCTION idem.canonical_utf8(bytea, boolean) IS 'internal: the canonical text of JSON text, read strictly';

CREATE OR REPLACE FUNCTION idem.is_jcs(mode text) RETURNS boolean
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE
AS $$
BEGIN
	IF mode COLLATE "C" NOT IN ('exact', 'jcs') THEN
		PERFORM idem.refuse_arg('mode', format('must not be "%s"', mode),
			'The modes are "exact", "jcs" and, only for the hash of a body that is bytea or text, "raw".');
	END IF;
	RETURN mode = 'jcs';
END
$$;
COMMENT ON FUNCTION idem.is_jcs(text) IS 'internal: false for mode exact, true for jcs; refuses others';
$idem_file$;

-- sql/plain/13_hash.sql
EXECUTE $idem_file$
--
-- idem_canonical and idem_hash
--

CREATE OR REPLACE FUNCTION "public".idem_canonical(body jsonb, mode text DEFAULT 'exact') RETURNS text
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN idem.canonical_value(body, idem.is_jcs(mode));
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_canonical(body text, mode text DEFAULT 'exact') RETURNS text
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN idem.canonical_utf8(convert_to(body, 'UTF8'), idem.is_jcs(mode));
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_canonical(body bytea, mode text DEFAULT 'exact') RETURNS text
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN idem.canonical_utf8(body, idem.is_jcs(mode));
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_hash(body jsonb, mode text DEFAULT 'exact') RETURNS bytea
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN sha256(convert_to(idem.canonical_value(body, idem.is_jcs(mode)), 'UTF8'));
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_hash(body text, mode text DEFAULT 'exact') RETURNS bytea
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN sha256(convert_to(CASE mode COLLATE "C" WHEN 'raw' THEN body
		ELSE idem.canonical_utf8(convert_to(body, 'UTF8'), idem.is_jcs(mode)) END, 'UTF8'));
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_hash(body bytea, mode text DEFAULT 'exact') RETURNS bytea
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN sha256(CASE mode COLLATE "C" WHEN 'raw' THEN body ELSE convert_to(idem.canonical_utf8(body, idem.is_jcs(mode)), 'UTF8') END);
END
$$;
$idem_file$;

-- sql/plain/14_select.sql
EXECUTE $idem_file$
--
-- The part of a body that include and exclude select, as in src/hash/idem_select.c; docs/hashing.md has the rules
--
-- Pointers stay text and lose their first token at each level, so '' is one that has arrived.  Tokens are compared in
-- their escaped form.  A plain name becomes /~mNAME, which no caller can write and which matches only that member.
--

CREATE OR REPLACE FUNCTION idem.pointer_token(name text) RETURNS text
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN replace(replace(name, '~', '~0'), '/', '~1');
COMMENT ON FUNCTION idem.pointer_token(text) IS 'internal: a name as a JSON pointer has it';

CREATE OR REPLACE FUNCTION idem.read_pointers(list text[], argument text) RETURNS text[]
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
DECLARE
	pointer		text;
	pointers	text[] := '{}';
BEGIN
	IF array_ndims(list) > 1 THEN
		PERFORM idem.refuse_arg(argument, 'must be an array of one dimension');
	ELSIF cardinality(list) > 1000 THEN
		RAISE program_limit_exceeded USING MESSAGE = format('%s has too many pointers: %s', argument, cardinality(list)), COLUMN = argument,
			HINT = 'Give at most 1000 pointers. A pointer with * selects all members of an object or all elements of an array.';
	END IF;
	FOREACH pointer IN ARRAY list LOOP
		IF left(idem.require_arg(pointer, argument), 1) NOT IN ('', '/') THEN
			pointer := '/~m' || idem.pointer_token(pointer);
		ELSIF pointer ~ '~([^01]|$)' THEN
			PERFORM idem.refuse_arg(argument, format('has the invalid JSON pointer "%s"', pointer), 'In a pointer "~" is written ~0 and "/" is written ~1.');
		END IF;
		pointers := array_append(pointers, pointer);
	END LOOP;
	RETURN pointers;
END
$$;
COMMENT ON FUNCTION idem.read_pointers(text[], text) IS 'internal: checks a list of pointers, and turns plain names into pointers';

CREATE OR REPLACE FUNCTION idem.json_children(parent jsonb) RETURNS TABLE (name text, place bigint, value jsonb, tokens text[])
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
BEGIN ATOMIC
	SELECT key, NULL, value, ARRAY['*', idem.pointer_token(key), '~m' || idem.pointer_token(key)]
	FROM jsonb_each(CASE jsonb_typeof(parent) WHEN 'object' THEN parent END)
	UNION ALL
	SELECT NULL, ordinality, value, ARRAY['*', (ordinality - 1)::text]
	FROM jsonb_array_elements(CASE jsonb_typeof(parent) WHEN 'array' THEN parent END) WITH ORDINALITY;
END;
COMMENT ON FUNCTION idem.json_children(jsonb) IS 'internal: members or elements, each with the tokens that lead to it';

CREATE OR REPLACE FUNCTION idem.pointer_hits(pointer text, body jsonb) RETURNS boolean
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
	token	text;
	reached	jsonb[] := ARRAY[body];
BEGIN
	FOREACH token IN ARRAY (string_to_array(pointer, '/'))[2:] LOOP
		reached := ARRAY(SELECT c.value FROM unnest(reached) AS parent, idem.json_children(parent) AS c WHERE token = ANY (c.tokens));
		EXIT WHEN cardinality(reached) = 0;
	END LOOP;
	RETURN cardinality(reached) > 0;
END
$$;
COMMENT ON FUNCTION idem.pointer_hits(text, jsonb) IS 'internal: whether a pointer leads to a value';

CREATE OR REPLACE FUNCTION idem.pointers_into(pointers text[], tokens text[]) RETURNS text[]
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE
AS $$
DECLARE
	pointer	text;
	rests	text[] := '{}';
BEGIN
	FOREACH pointer IN ARRAY pointers LOOP
		IF pointer = '' OR split_part(pointer, '/', 2) = ANY (tokens) THEN
			rests := array_append(rests, substr(pointer, length(split_part(pointer, '/', 2)) + 2));
		END IF;
	END LOOP;
	RETURN rests;
END
$$;
COMMENT ON FUNCTION idem.pointers_into(text[], text[]) IS 'internal: what remains of the pointers that cover or lead into a child';

DO $$ BEGIN IF to_regtype('idem.selection_step') IS NULL THEN
	CREATE TYPE idem.selection_step AS (
		name		text,		-- NULL for an element
		value		jsonb,
		include		text[],
		exclude		text[],
		kept		boolean,	-- an element of an array that * crosses
		opened_at	integer		-- if set, the step closes the container that this piece of the output opens
	);
END IF; END $$;
COMMENT ON TYPE idem.selection_step IS 'internal: what idem.canonical_part has yet to do';

-- Works from a stack, like idem.canonical_value.  A container is written before its content is known, and is taken
-- back at its end if nothing in it stays.
CREATE OR REPLACE FUNCTION idem.canonical_part(body jsonb, include text[], exclude text[], jcs boolean) RETURNS text
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
	steps		idem.selection_step[] := ARRAY[(NULL, body, include, exclude, false, NULL)::idem.selection_step];
	top			integer := 1;
	step		idem.selection_step;
	child		idem.selection_step;
	depth		integer := 0;
	pieces		text[];
	written		integer := 0;
	last_needed	integer := 0;		-- the last piece that stays whatever follows
	any_value	boolean := false;
	piece		text;				-- NULL: nothing is left of the value
	selected	boolean;
	is_container boolean;
	crossed		boolean;
	by_index	boolean;
BEGIN
	WHILE top > 0 LOOP
		step := steps[top];
		top := top - 1;
		piece := NULL;
		selected := '' = ANY (step.include);
		is_container := jsonb_typeof(step.value) IN ('object', 'array');

		IF step.opened_at IS NOT NULL THEN
			depth := depth - 1;
			IF last_needed >= step.opened_at THEN
				IF depth >= 1000 THEN
					PERFORM idem.refuse_depth();
				END IF;
				written := written + 1;
				pieces[written] := translate(right(pieces[step.opened_at], 1), '[{', ']}');
				CONTINUE;
			END IF;
			written := step.opened_at - 1;
		ELSIF '' = ANY (step.exclude) THEN
			NULL;
		ELSIF selected AND (step.exclude = '{}' OR step.value IN ('{}', '[]')) OR NOT is_container AND (selected OR step.kept) THEN
			piece := idem.canonical_value(step.value, jcs, depth);
			last_needed := written + 1;
			any_value := any_value OR selected;
		ELSIF is_container AND (step.kept OR step.include <> '{}') THEN
			piece := CASE jsonb_typeof(step.value) WHEN 'array' THEN '[' ELSE '{' END;
			SELECT bool_or(token = '*') IS TRUE, bool_or(substring(token FROM '^(0|[1-9][0-9]{0,9})$')::bigint <= 2147483647) IS TRUE
			INTO crossed, by_index FROM unnest(step.include) AS pointer, split_part(pointer, '/', 2) AS token WHERE piece = '[';
			IF selected OR step.kept OR crossed THEN
				last_needed := written + 1;
			END IF;
			depth := depth + 1;
			top := top + 1;
			steps[top] := (step.name, NULL, NULL, NULL, NULL, written + 1)::idem.selection_step;
			FOR child IN
				SELECT c.name, c.value, idem.pointers_into(step.include, c.tokens), idem.pointers_into(step.exclude, c.tokens),
					piece = '[' AND (crossed OR step.kept AND NOT by_index), NULL
				FROM idem.json_children(step.value) AS c ORDER BY c.place DESC, idem.utf16_order(c.name) COLLATE "C" DESC
			LOOP
				top := top + 1;
				steps[top] := child;
			END LOOP;
		END IF;

		-- An object loses a member, but an array keeps its length.
		CONTINUE WHEN piece IS NULL AND step.name IS NOT NULL;
		pieces[written + 1] := concat(CASE WHEN right(pieces[written], 1) NOT IN ('[', '{') THEN ',' END,
			to_json(step.name)::text || ':', coalesce(piece, 'null'));
		written := written + 1;
	END LOOP;

	IF NOT any_value THEN
		RAISE no_sql_json_item USING MESSAGE = 'nothing in the body is selected', COLUMN = 'body',
			HINT = 'Select at least one value: otherwise requests with different bodies have the same hash.';
	END IF;
	RETURN array_to_string(pieces[:written], '');
END
$$;
COMMENT ON FUNCTION idem.canonical_part(jsonb, text[], text[], boolean) IS 'internal: the canonical text of what pointers select';
$idem_file$;

-- sql/plain/15_request_hash.sql
EXECUTE $idem_file$
--
-- idem_request_hash, as in src/hash/idem_request.c
--

CREATE OR REPLACE FUNCTION idem.canonical_list(list text[]) RETURNS text
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
BEGIN
	RETURN to_json(ARRAY(SELECT pointer FROM unnest(list) AS pointer GROUP BY pointer ORDER BY idem.utf16_order(pointer) COLLATE "C"));
END
$$;
COMMENT ON FUNCTION idem.canonical_list(text[]) IS 'internal: pointers as a JSON array, sorted and without repeats';

-- The body is parsed or, if is_bytes, in bytes.  Callers pass the collation "C", which all text in here inherits.
CREATE OR REPLACE FUNCTION idem.request_hash(method text, path text, is_bytes boolean, bytes bytea, parsed jsonb,
	include text[], exclude text[], optional text[], mode text) RETURNS bytea
	LANGUAGE plpgsql IMMUTABLE PARALLEL UNSAFE
AS $$
DECLARE
	waived		CONSTANT text[] := idem.read_pointers(optional, 'optional');
	head		CONSTANT text := concat_ws(',', '"idem.request",1', to_json(idem.require_arg(mode, 'mode')),
					to_json(idem.require_arg(method, 'method')), to_json(idem.require_arg(path, 'path')));
	raw			CONSTANT boolean := is_bytes AND mode = 'raw';
	jcs			CONSTANT boolean := CASE WHEN NOT raw THEN idem.is_jcs(mode) END;
	included	CONSTANT text[] := idem.read_pointers(include, 'include');
	excluded	CONSTANT text[] := idem.read_pointers(exclude, 'exclude');
	selects		CONSTANT boolean := include IS NOT NULL OR coalesce(exclude <> '{}', false);
	selected	text;
BEGIN
	IF NOT optional <@ coalesce(include, '{}') THEN
		PERFORM idem.refuse_arg('optional', 'has a pointer that is not in include', 'Write each of them as it is written in include.');
	ELSIF NOT selects THEN
		selected := CASE WHEN raw THEN '"' || encode(sha256(bytes), 'hex') || '"'
			WHEN is_bytes THEN idem.canonical_utf8(bytes, jcs) ELSE idem.canonical_value(parsed, jcs) END;
	ELSIF raw THEN
		PERFORM idem.refuse_arg('mode', '"raw" cannot select from a body', 'Leave out include and exclude, or use another mode, which needs JSON.');
	ELSIF bytes IS NOT NULL OR parsed IS NOT NULL THEN
		IF coalesce(length(bytes), pg_column_size(parsed #> '{}')) > least(pg_size_bytes(idem.setting('max_input_bytes')), 268435455) THEN
			RAISE program_limit_exceeded USING MESSAGE = 'argument "body" is too large for include and exclude', COLUMN = 'body',
				HINT = 'The limit is max_input_bytes of idem.settings, and never more than 256 MB.';
		END IF;
		-- What is not selected is read strictly too.
		parsed := coalesce(parsed, idem.canonical_utf8(bytes, false)::jsonb);
		FOR i IN 1 .. coalesce(cardinality(included), 0) LOOP
			IF array_position(waived, included[i]) IS NULL AND NOT idem.pointer_hits(included[i], parsed) THEN
				RAISE no_sql_json_item USING COLUMN = 'body',
					MESSAGE = format('include "%s" selects nothing in the body', include[array_lower(include, 1) + i - 1]),
					HINT = 'If this part of the body may be missing, put the pointer into optional as well. Otherwise refuse the request.';
			END IF;
		END LOOP;
		selected := idem.canonical_part(parsed, coalesce(included, '{""}'), coalesce(excluded, '{}'), jcs);
	ELSIF include IS NOT NULL THEN
		RAISE no_sql_json_item USING MESSAGE = 'include selects nothing, since there is no body', COLUMN = 'body',
			HINT = 'Give no include for a request without a body.';
	END IF;
	RETURN sha256(convert_to('[' || concat_ws(',', head,
		coalesce(idem.canonical_list(include), 'null'), coalesce(idem.canonical_list(exclude), 'null'), selected) || ']', 'UTF8'));
END
$$;
COMMENT ON FUNCTION idem.request_hash(text, text, boolean, bytea, jsonb, text[], text[], text[], text)
	IS 'internal: idem_request_hash for any type of body';

CREATE OR REPLACE FUNCTION "public".idem_request_hash(method text, path text, body jsonb,
	include text[] DEFAULT NULL, exclude text[] DEFAULT NULL, optional text[] DEFAULT NULL, mode text DEFAULT 'exact') RETURNS bytea
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN idem.request_hash(method COLLATE "C", path, false, NULL, body, include, exclude, optional, mode);
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_request_hash(method text, path text, body text DEFAULT NULL,
	include text[] DEFAULT NULL, exclude text[] DEFAULT NULL, optional text[] DEFAULT NULL, mode text DEFAULT 'exact') RETURNS bytea
	LANGUAGE plpgsql IMMUTABLE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN idem.request_hash(method COLLATE "C", path, true, convert_to(body, 'UTF8'), NULL, include, exclude, optional, mode);
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_request_hash(method text, path text, body bytea,
	include text[] DEFAULT NULL, exclude text[] DEFAULT NULL, optional text[] DEFAULT NULL, mode text DEFAULT 'exact') RETURNS bytea
	LANGUAGE plpgsql IMMUTABLE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN idem.request_hash(method COLLATE "C", path, true, body, NULL, include, exclude, optional, mode);
END
$$;

ALTER FUNCTION "public".idem_request_hmac(text, text, text, text, text[], text[], text[], text) PARALLEL UNSAFE;
ALTER FUNCTION "public".idem_request_hmac(text, text, text, bytea, text[], text[], text[], text) PARALLEL UNSAFE;
$idem_file$;

-- sql/plain/16_hash_keys.sql
EXECUTE $idem_file$
--
-- Keyed hashes
--
-- A secret that the server has made is never in a variable: it would be a parameter of a plan, which can be logged.
--

CREATE OR REPLACE FUNCTION idem.store_hash_key(key_id text, secret bytea) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
AS $$
BEGIN
	INSERT INTO idem.hash_key VALUES (key_id, coalesce(secret, idem.random_bytes(32)), clock_timestamp()) ON CONFLICT DO NOTHING;
	IF NOT FOUND THEN
		RAISE duplicate_object USING MESSAGE = format('hash key "%s" already exists', key_id), COLUMN = 'key_id',
			HINT = 'A secret is never replaced. To rotate it, add a key with another name.';
	END IF;
END
$$;
COMMENT ON FUNCTION idem.store_hash_key(text, bytea) IS 'internal: stores a secret, or for NULL a random one';

CREATE OR REPLACE FUNCTION idem.hash_key_add(key_id text) RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	RETURN idem.store_hash_key(idem.check_name(key_id, 'key_id'), NULL);

CREATE OR REPLACE FUNCTION idem.hash_key_import(key_id text, secret bytea) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	key_id := idem.check_name(key_id, 'key_id');
	IF length(idem.require_arg(secret, 'secret')) NOT BETWEEN 32 AND 1024 THEN
		PERFORM idem.refuse_arg('secret', 'must have 32 to 1024 bytes');
	END IF;
	PERFORM idem.store_hash_key(key_id, secret);
END
$$;

CREATE OR REPLACE FUNCTION idem.hash_key_retire(key_id text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	name	CONSTANT text COLLATE "C" := idem.check_name(key_id, 'key_id');
BEGIN
	DELETE FROM idem.hash_key AS k WHERE k.key_id = name;
	IF NOT FOUND THEN
		RAISE undefined_object USING MESSAGE = format('hash key "%s" does not exist', name), COLUMN = 'key_id', HINT = 'See idem.hash_keys.';
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION idem.hash_hmac(key_id text, message bytea) RETURNS bytea
	LANGUAGE plpgsql STABLE PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	name	CONSTANT text COLLATE "C" := idem.check_name(key_id, 'key_id');
	digest	bytea;
BEGIN
	SELECT idem.hmac_sha256(k.secret, message) INTO digest FROM idem.hash_key AS k WHERE k.key_id = name;
	IF NOT FOUND AND message IS NOT NULL THEN
		RAISE undefined_object USING MESSAGE = format('hash key "%s" does not exist', name), COLUMN = 'key_id',
			HINT = 'Add the key with idem.hash_key_add. But if this database is a copy, copy the table idem.hash_key from the original.';
	END IF;
	RETURN digest;
END
$$;
$idem_file$;

-- sql/plain/20_uuid.sql
EXECUTE $idem_file$
--
-- UUIDs (RFC 9562)
--

-- PARALLEL UNSAFE: volatile PL/pgSQL fails in a parallel CREATE TABLE AS, even in the leader.
CREATE OR REPLACE FUNCTION "public".idem_uuid7() RETURNS uuid
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	made_at	CONSTANT timestamptz := clock_timestamp();
	usec	CONSTANT bigint := extract(epoch FROM made_at) * 1000000;
BEGIN
	-- The session's next id must get a later microsecond.
	WHILE clock_timestamp() = made_at LOOP
	END LOOP;
	-- milliseconds, version and fraction; then the variant and the random bits of a version 4 UUID
	RETURN encode(int8send((usec / 1000 << 16) + (7 << 12) + usec % 1000 * 4096 / 1000) || substr(uuid_send(gen_random_uuid()), 9), 'hex')::uuid;
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_event_id(namespace uuid, name text) RETURNS uuid
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	id	CONSTANT bytea := substr(idem.sha1(uuid_send(namespace) || convert_to(name, 'UTF8')), 1, 16);
BEGIN
	IF octet_length(name) = 0 THEN
		PERFORM idem.refuse_arg('name', 'must not be empty', 'Give each event its own name, such as order-8812:placed.');
	END IF;
	RETURN encode(set_byte(set_byte(id, 6, get_byte(id, 6) & 15 | (5 << 4)), 8, get_byte(id, 8) & 63 | (2 << 6)), 'hex')::uuid;
END
$$;

CREATE OR REPLACE FUNCTION idem.utc_day(moment timestamptz) RETURNS integer
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN floor(date_part('epoch', moment) / 86400);
COMMENT ON FUNCTION idem.utc_day(timestamptz) IS 'internal: the UTC day of a time, counted from 1970';

CREATE OR REPLACE FUNCTION idem.uuid7_day(id uuid) RETURNS integer
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN CASE WHEN get_byte(uuid_send(id), 6) >> 4 = 7 AND get_byte(uuid_send(id), 8) >> 6 = 2
		THEN ('x' || encode(uuid_send(id), 'hex'))::bit(48)::bigint / 86400000 END;
COMMENT ON FUNCTION idem.uuid7_day(uuid) IS 'internal: the UTC day in a version 7 UUID; NULL for others';
$idem_file$;

-- sql/plain/30_record_table.sql
EXECUTE $idem_file$
--
-- Records: reading, locking and writing a row
--
-- Statements on one record run with enable_seqscan off: their plans are cached, perhaps while the table is empty.
--

-- A CHECK runs as the role that writes, so this uses no other function of idem.
CREATE OR REPLACE FUNCTION idem.record_valid(record idem.idempotency) RETURNS boolean
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	r	ALIAS FOR $1;
BEGIN
	IF num_nulls(r.principal_id, r.idempotency_key, r.request_hash, r.state, r.attempt, r.tries, r.claim_xid, r.resource_id,
			r.created_at, r.claimed_at, r.lease_expires_at, r.yielded, r.sweep_at) > 0
		OR length(r.request_hash) NOT BETWEEN 16 AND 64 OR num_nulls(r.call_started_at, r.call_deadline, r.call_xid) IN (1, 2)
	THEN
		RETURN false;
	ELSIF r.state = 'COMPLETED' THEN
		RETURN (r.completed_at, r.response_status, r.response_headers, r.response_size, r.response_expires_at) IS NOT NULL
			AND (r.verdict IS NULL OR r.verdict IN ('completed', 'not_applied'));
	END IF;
	RETURN r.completed_at IS NULL AND r.verdict IS NULL
		AND (r.state = 'IN_PROGRESS' OR (r.state = 'UNKNOWN' AND r.unknown_at IS NOT NULL AND r.expires_at IS NULL));
END
$$;

-- Callers act on a committed record, so it must survive a crash.  The trigger is deferred, because the caller may
-- turn synchronous_commit off after its last call.
CREATE OR REPLACE FUNCTION idem.commit_durably() RETURNS trigger
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF current_setting('synchronous_commit') = 'off' THEN
		PERFORM idem.durable();
	END IF;
	RETURN NULL;
END
$$;
COMMENT ON FUNCTION idem.commit_durably() IS 'internal: makes the commit wait for the disk';

DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'idem.idempotency'::regclass AND tgname = 'commit_durably') THEN
	CREATE CONSTRAINT TRIGGER commit_durably AFTER INSERT OR UPDATE OF state ON idem.idempotency
		INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION idem.commit_durably();
	ALTER TABLE idem.idempotency ENABLE ALWAYS TRIGGER commit_durably;
END IF; END $$;

-- SQL can't flush idem.attempt before COMMIT, so a crash or a failover can set it back to numbers that callers
-- already have.  Both also reset an unlogged sequence, which reveals them.
DO $$ BEGIN IF to_regclass('idem.attempt_intact') IS NULL THEN
	CREATE UNLOGGED SEQUENCE idem.attempt_intact;
	PERFORM setval('idem.attempt_intact', 1);
END IF; END $$;
COMMENT ON SEQUENCE idem.attempt_intact IS 'internal: has no value after a crash or a failover, until idem.attempt was advanced';

-- After a crash, numbers continue from the clock in microseconds, which grows faster than they do.
CREATE OR REPLACE FUNCTION idem.next_attempt(previous bigint) RETURNS bigint
	LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
	attempt	bigint;
BEGIN
	IF pg_sequence_last_value('idem.attempt_intact') IS NULL THEN
		BEGIN
			-- only one session may set the sequence, or it could go back
			PERFORM pg_advisory_xact_lock(idem.lock_key('attempt', '', ''));
			IF pg_sequence_last_value('idem.attempt_intact') IS NULL THEN
				PERFORM setval('idem.attempt', greatest(nextval('idem.attempt'), (extract(epoch FROM clock_timestamp()) * 1e6)::bigint));
				PERFORM setval('idem.attempt_intact', 1);
			END IF;
			RAISE raise_exception;
		EXCEPTION WHEN raise_exception THEN
			NULL;	-- the rollback releases the lock, and does not undo setval
		END;
	END IF;
	attempt := nextval('idem.attempt');
	IF attempt <= previous THEN
		RAISE EXCEPTION 'the next attempt has number %, and the record has attempt % already', attempt, previous
			USING ERRCODE = 'object_not_in_prerequisite_state', DETAIL = 'The record comes from another server, whose sequences are not replicated.',
				HINT = 'When that server no longer writes, run SELECT idem_resume(), which sets the sequences.';
	END IF;
	RETURN attempt;
END
$$;
COMMENT ON FUNCTION idem.next_attempt(bigint) IS 'internal: an attempt number that was never given before';

CREATE OR REPLACE FUNCTION idem.record_read(principal text, key text, OUT r idem.idempotency)
	LANGUAGE plpgsql VOLATILE SET enable_seqscan = off
AS $$
BEGIN
	SELECT * INTO r FROM idem.idempotency WHERE principal_id = principal AND idempotency_key = key;
END
$$;
COMMENT ON FUNCTION idem.record_read(text, text) IS 'internal: a record; all columns are NULL if there is none';

CREATE OR REPLACE FUNCTION idem.record_lock(principal text, key text, wait boolean, OUT r idem.idempotency)
	LANGUAGE plpgsql VOLATILE SET enable_seqscan = off
AS $$
BEGIN
	IF wait THEN
		SELECT * INTO r FROM idem.idempotency WHERE principal_id = principal AND idempotency_key = key FOR NO KEY UPDATE;
	ELSE
		SELECT * INTO r FROM idem.idempotency WHERE principal_id = principal AND idempotency_key = key FOR NO KEY UPDATE SKIP LOCKED;
	END IF;
	IF FOUND AND r.claim_xid IS DISTINCT FROM pg_current_xact_id_if_assigned() THEN
		PERFORM pg_try_advisory_xact_lock_shared(idem.lock_key('record', principal, key));	-- see record_lock_new
	END IF;
END
$$;
COMMENT ON FUNCTION idem.record_lock(text, text, boolean) IS 'internal: locks and reads a record';

CREATE OR REPLACE FUNCTION idem.refuse_snapshot() RETURNS void
	LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
	RAISE serialization_failure USING MESSAGE = 'could not serialize access due to concurrent update',
		HINT = 'Run the whole transaction again, or use READ COMMITTED.';
END
$$;
COMMENT ON FUNCTION idem.refuse_snapshot() IS 'internal: raises 40001 for a record that is newer than the snapshot';

CREATE OR REPLACE FUNCTION idem.keeps_snapshot() RETURNS boolean
	LANGUAGE SQL STABLE
	RETURN current_setting('transaction_isolation') IN ('repeatable read', 'serializable');
COMMENT ON FUNCTION idem.keeps_snapshot() IS 'internal: whether all statements of this transaction share one snapshot';

-- An INSERT would wait for the writer of a row that it can't see, so an advisory lock stands for that row.  It is
-- exclusive while the row is being inserted, and shared while a committed row is being changed.
CREATE OR REPLACE FUNCTION idem.record_lock_new(principal text, key text) RETURNS boolean
	LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
	tag	CONSTANT bigint := idem.lock_key('record', principal, key);
BEGIN
	IF pg_try_advisory_xact_lock(tag) THEN
		RETURN true;
	ELSIF idem.keeps_snapshot() AND pg_try_advisory_xact_lock_shared(tag) THEN
		PERFORM idem.refuse_snapshot();
	END IF;
	RETURN false;
END
$$;
COMMENT ON FUNCTION idem.record_lock_new(text, text) IS 'internal: locks a key that has no visible record, without waiting';

-- The timeout is for writers without the advisory lock, such as the sweep.
CREATE OR REPLACE FUNCTION idem.record_insert_unseen(r idem.idempotency) RETURNS boolean
	LANGUAGE plpgsql VOLATILE SET lock_timeout = '50ms'
AS $$
BEGIN
	INSERT INTO idem.idempotency VALUES (r.*) ON CONFLICT (principal_id, idempotency_key) DO NOTHING;
	RETURN FOUND;
EXCEPTION WHEN lock_not_available OR serialization_failure THEN
	RETURN false;
END
$$;
COMMENT ON FUNCTION idem.record_insert_unseen(idem.idempotency) IS 'internal: inserts a record; false if the snapshot hides one';

-- A trigger that somebody added can skip a row.  Work must not run without its record.
CREATE OR REPLACE FUNCTION idem.refuse_unwritten() RETURNS void
	LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
	RAISE object_not_in_prerequisite_state USING MESSAGE = 'cannot write a record, since something was added to table idem.idempotency',
		HINT = 'Drop the trigger, rule or policy.';
END
$$;
COMMENT ON FUNCTION idem.refuse_unwritten() IS 'internal: raises 55000 for a record that was not written';

CREATE OR REPLACE FUNCTION idem.record_update(r idem.idempotency) RETURNS void
	LANGUAGE plpgsql VOLATILE SET enable_seqscan = off
AS $$
BEGIN
	UPDATE idem.idempotency SET request_hash = r.request_hash, operation = r.operation, context = r.context, retention = r.retention,
		resource_id = r.resource_id, created_at = r.created_at, state = r.state, attempt = r.attempt, tries = r.tries,
		claim_xid = r.claim_xid, claimed_at = r.claimed_at, lease_expires_at = r.lease_expires_at, yielded = r.yielded,
		call_xid = r.call_xid, call_started_at = r.call_started_at, call_deadline = r.call_deadline, dedup_until = r.dedup_until,
		unknown_at = r.unknown_at, unknown_reason = r.unknown_reason, external_ref = r.external_ref,
		response_status = r.response_status, expires_at = r.expires_at, sweep_at = r.sweep_at,
		verdict = NULL, response_headers = NULL, response_body = NULL, response_size = NULL, response_digest = NULL,
		completed_at = NULL, response_expires_at = NULL
	WHERE principal_id = r.principal_id AND idempotency_key = r.idempotency_key;
	IF NOT FOUND THEN
		PERFORM idem.refuse_unwritten();
	END IF;
END
$$;
COMMENT ON FUNCTION idem.record_update(idem.idempotency) IS 'internal: writes a locked record that is in progress or UNKNOWN';
$idem_file$;

-- sql/plain/31_key.sql
EXECUTE $idem_file$
--
-- Idempotency keys, as in src/record/idem_key.c
--

CREATE OR REPLACE FUNCTION idem.trim_key(header text) RETURNS text
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN regexp_replace(btrim(header, E' \t'),
		replace($re$^(STRING)(?:; *[a-z*][a-z0-9_.*-]*(?:=(?:STRING|%"[ !#-~]*"|[!#-+\--:<-~]+))?)+$$re$,
			'STRING', $re$"(?:[ !#-\[\]-~]|\\["\\])*"$re$), $re$\1$re$);
COMMENT ON FUNCTION idem.trim_key(text) IS 'internal: a header without outer blanks, and without the parameters of a quoted key (RFC 9651)';

CREATE OR REPLACE FUNCTION idem.unquote(string text) RETURNS text
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN CASE WHEN string ~ $re$^"(?:[ !#-\[\]-~]|\\["\\])*"$$re$ THEN regexp_replace(left(right(string, -1), -1), $re$\\(.)$re$, $re$\1$re$, 'g') END;
COMMENT ON FUNCTION idem.unquote(text) IS 'internal: the content of a string of RFC 9651; NULL if it is none';

CREATE OR REPLACE FUNCTION idem.needs_quotes(key text) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN key LIKE ANY (ARRAY['"%', ' %', '% ', '%,%']);
COMMENT ON FUNCTION idem.needs_quotes(text) IS 'internal: whether a key would be read as another one without its quotes';

CREATE OR REPLACE FUNCTION "public".idem_key(header text) RETURNS text
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	given	CONSTANT text COLLATE "C" := idem.trim_key(header);
	key		text COLLATE "C" := given;
BEGIN
	IF given LIKE '"%' THEN
		key := idem.unquote(given);
		IF key IS NULL THEN
			PERFORM idem.refuse_arg('idempotency_key', 'is a malformed string');
		END IF;
	ELSIF given LIKE '%,%' THEN
		PERFORM idem.refuse_arg('idempotency_key', 'has a comma outside of double quotes',
			'Give one key. If the key itself has a comma, put the key into double quotes.');
	END IF;
	key := idem.check_value(idem.check_name(key, 'idempotency_key'), 'idempotency_key', '00000000-0000-0000-0000-000000000000');
	RETURN CASE WHEN idem.needs_quotes(key) THEN given ELSE idem.id_read(key) END;
END
$$;

CREATE OR REPLACE FUNCTION idem.is_odd(given text) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN idem.is_blank(given) OR idem.needs_quotes(given) OR idem.is_no_value(given)
		OR given = '00000000-0000-0000-0000-000000000000' OR given <> idem.id_read(given);
COMMENT ON FUNCTION idem.is_odd(text) IS 'internal: whether a principal or key may be refused, or stored in another spelling';

-- No word for a missing value has a digit from 1 to 9.
CREATE OR REPLACE FUNCTION idem.is_ordinary(given text) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN octet_length(given) <= 255 AND given ~ '^[-a-z0_:.]*[1-9][-a-z0-9_:.]*$';
COMMENT ON FUNCTION idem.is_ordinary(text) IS 'internal: a quick test that most principals and keys pass, and then need no other';

CREATE OR REPLACE FUNCTION idem.bare_key(header text) RETURNS text
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
BEGIN ATOMIC
	SELECT CASE WHEN given NOT LIKE '"%' THEN given WHEN nested IS NULL OR idem.is_blank(nested) OR NOT idem.needs_quotes(nested) THEN key END
	FROM idem.trim_key(header) AS given, idem.unquote(given) AS key, idem.unquote(key) AS nested;
END;
COMMENT ON FUNCTION idem.bare_key(text) IS 'internal: the key that 0.1.0 made of a header; NULL if today that spells another key';

CREATE OR REPLACE FUNCTION idem.is_stored(principal text, key text) RETURNS boolean
	LANGUAGE plpgsql VOLATILE SET enable_seqscan = off
AS $$
BEGIN
	PERFORM FROM idem.idempotency WHERE principal_id = principal AND idempotency_key = key;
	RETURN FOUND;
END
$$;
COMMENT ON FUNCTION idem.is_stored(text, text) IS 'internal: whether a record has exactly this spelling';

DO $$ BEGIN IF to_regtype('idem.record_id') IS NULL THEN
	CREATE TYPE idem.record_id AS (principal text COLLATE "C", key text COLLATE "C", old_spelling boolean);
END IF; END $$;
COMMENT ON TYPE idem.record_id IS 'internal: the primary key of a record';

-- 0.1.0 stored principal and key as they were given, and its records may have been moved here.  They have to be
-- found, or their requests would run again.
CREATE OR REPLACE FUNCTION idem.record_key(principal_id text, idempotency_key text, claims boolean DEFAULT false) RETURNS idem.record_id
	LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
	principal	text COLLATE "C" := principal_id;
	key			text COLLATE "C" := idempotency_key;
	given		CONSTANT text COLLATE "C" := principal_id;
BEGIN
	IF (idem.is_ordinary(principal) AND idem.is_ordinary(key)) IS NOT TRUE THEN
		principal := idem.require_arg(principal, 'principal_id');
		key := idem.require_arg(key, 'idempotency_key');
		IF idem.is_odd(principal) OR idem.is_odd(key) THEN
			IF idem.is_stored(principal, key) THEN
				RETURN (principal, key, true)::idem.record_id;
			ELSIF idem.is_stored(principal, idem.bare_key(key)) THEN
				RETURN (principal, idem.bare_key(key), true)::idem.record_id;
			ELSIF claims THEN
				principal := idem.check_value(principal, 'principal_id');
			END IF;
			principal := idem.id_read(principal);
		END IF;
		principal := idem.check_name(principal, 'principal_id');
		key := "public".idem_key(key);
	END IF;

	-- the caller may have passed the key through idem_key, which lowers a UUID
	IF octet_length(key) = 36 AND idem.is_stored(given, upper(key)) THEN
		IF idem.is_uuid(key) AND NOT idem.is_stored(principal, key) THEN
			RETURN (given, upper(key), true)::idem.record_id;
		END IF;
	END IF;
	RETURN (principal, key, false)::idem.record_id;
END
$$;
COMMENT ON FUNCTION idem.record_key(text, text, boolean) IS 'internal: checks a principal and a key, and names their record';

CREATE OR REPLACE FUNCTION idem.check_hash(hash bytea, argument text) RETURNS bytea
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE
AS $$
BEGIN
	IF length(hash) BETWEEN 16 AND 64 THEN
		RETURN hash;
	END IF;
	PERFORM idem.refuse_arg(argument, format('has %s bytes', length(idem.require_arg(hash, argument))),
		'A hash has 16 to 64 bytes. Give idem_hash(body), not the body itself.');
END
$$;
COMMENT ON FUNCTION idem.check_hash(bytea, text) IS 'internal: refuses what cannot be a hash';

CREATE OR REPLACE FUNCTION "public".idem_call_key(namespace text, principal_id text, idempotency_key text, request_hash bytea) RETURNS uuid
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN "public".idem_event_id('9d3f6c52-1b7e-4a08-8c41-5ed270b936af'::uuid, concat_ws(E'\n',
		idem.check_name(namespace, 'namespace'),
		idem.id_read(idem.check_name(principal_id, 'principal_id')),
		"public".idem_key(idem.require_arg(idempotency_key, 'idempotency_key')),
		encode(idem.check_hash(request_hash, 'request_hash'), 'hex')));
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_step_key(saga text, step text, generation integer DEFAULT 1) RETURNS text
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF idem.is_blank(saga) OR idem.is_blank(step) THEN
		PERFORM idem.refuse_arg(CASE WHEN idem.is_blank(saga) THEN 'saga' ELSE 'step' END, 'must not be blank');
	END IF;
	saga := idem.check_value(idem.id_read(saga), 'saga', '00000000-0000-0000-0000-000000000000');
	step := idem.check_value(idem.id_read(step), 'step', '00000000-0000-0000-0000-000000000000');
	RETURN encode(sha256(convert_to(format('[%s,%s,%s]', to_json(saga), to_json(step), generation), 'UTF8')), 'hex');
END
$$;
$idem_file$;

-- sql/plain/32_answer.sql
EXECUTE $idem_file$
--
-- HTTP answers for requests that are not to be run, as in src/record/record_answer.c
--

CREATE OR REPLACE FUNCTION idem.problem(code text, status integer DEFAULT NULL, retry_after integer DEFAULT NULL, key text DEFAULT NULL)
	RETURNS idem.idem_http
	LANGUAGE plpgsql STABLE PARALLEL SAFE
AS $$
DECLARE
	headers	jsonb := '[["content-type", "application/problem+json"]]';
	problem	record;
BEGIN
	SELECT coalesce(status, usual_status) AS status, title, detail INTO problem FROM (VALUES
		('idempotency_key_missing', 400, 'Idempotency-Key missing',
			'This operation needs an Idempotency-Key header. Make a new key for each new request, and keep it for retries.'),
		('idempotency_key_malformed', 400, 'Idempotency-Key malformed',
			'Send one Idempotency-Key header, with a key of 1 to 255 characters and without control characters.'),
		('idempotency_key_reused', idem.setting('mismatch_status')::integer, 'Idempotency-Key reused',
			'This Idempotency-Key was used with another request. Use a new key for a new request.'),
		('operation_in_progress', 409, 'Operation in progress',
			'A request with this Idempotency-Key is being processed. Retry later with the same key.'),
		('operation_uncertain', 202, 'Outcome not known yet',
			'It is not known yet whether the operation was carried out. Ask again later with the same key.'),
		('operation_result_expired', 409, 'Result expired',
			'A request with this Idempotency-Key was completed, and its response is no longer kept.'),
		('operation_result_too_large', 409, 'Result too large',
			'A request with this Idempotency-Key was completed, and its response was too large to be kept.')
	) AS problems (name, usual_status, title, detail) WHERE name = code COLLATE "C";
	IF NOT FOUND THEN
		PERFORM idem.refuse_arg('code', format('"%s" names no problem', idem.require_arg(code, 'code')));
	END IF;
	IF retry_after IS NOT NULL THEN
		headers := headers || jsonb_build_array(ARRAY['retry-after', retry_after::text]);
	END IF;
	RETURN (problem.status, headers, convert_to(format('{"type":"urn:idem:problem:%s","title":"%s","status":%s,"detail":"%s","code":"%s"%s}',
		code, problem.title, problem.status, problem.detail, code, ',"idempotency_key":' || to_json(key)::text), 'UTF8'));
END
$$;
COMMENT ON FUNCTION idem.problem(text, integer, integer, text) IS 'internal: a problem document (RFC 9457)';

CREATE OR REPLACE FUNCTION "public".idem_http_problem(code text) RETURNS idem.idem_http
	LANGUAGE SQL STABLE PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	RETURN idem.problem(code, retry_after => CASE WHEN code IN ('operation_in_progress', 'operation_uncertain') THEN 1 END);

CREATE OR REPLACE FUNCTION idem.retry_seconds(pause interval) RETURNS integer
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN greatest(1, ceil(extract(epoch FROM pause)));
COMMENT ON FUNCTION idem.retry_seconds(interval) IS 'internal: a pause in whole seconds, at least 1';

-- r is NULL for a record that can't be seen.  If r or now is NULL, the client may retry after a second.
CREATE OR REPLACE FUNCTION idem.record_answer(outcome text, r idem.idempotency, now timestamptz) RETURNS idem.idem_claim
	LANGUAGE plpgsql STABLE
AS $$
DECLARE
	http		idem.idem_http;
	retry_after	integer;
BEGIN
	CASE outcome
		WHEN 'REPLAY' THEN
			http := (r.response_status, r.response_headers || '[["idempotent-replayed", "true"]]', r.response_body);
		WHEN 'MISMATCH' THEN
			http := idem.problem('idempotency_key_reused');
			r.expires_at := NULL;	-- it belongs to the other request
		WHEN 'RESULT_GONE' THEN
			http := idem.problem(CASE WHEN r.response_digest IS NULL THEN 'operation_result_expired' ELSE 'operation_result_too_large' END);
		WHEN 'UNKNOWN' THEN
			retry_after := least(idem.retry_seconds(now - r.unknown_at), 60);
			http := idem.problem('operation_uncertain', r.response_status, retry_after, r.idempotency_key);
		WHEN 'IN_PROGRESS', 'ALREADY_YOURS' THEN
			retry_after := idem.retry_seconds(least(r.lease_expires_at - now, CASE WHEN NOT r.yielded THEN now - r.claimed_at END));
			http := idem.problem('operation_in_progress', NULL, retry_after);
	END CASE;
	RETURN (outcome, false, false, NULL, NULL, NULL, NULL, retry_after, r.expires_at, http.status, http.headers, http.body)::idem.idem_claim;
END
$$;
COMMENT ON FUNCTION idem.record_answer(text, idem.idempotency, timestamptz) IS 'internal: the result of a claim that does not run';
$idem_file$;

-- sql/plain/33_rules.sql
EXECUTE $idem_file$
--
-- The rules that claims, owners and operators share, as in src/record/record_rules.c.  They write nothing.
--

CREATE OR REPLACE FUNCTION idem.duration(setting text) RETURNS interval
	LANGUAGE plpgsql STABLE PARALLEL SAFE
AS $$
DECLARE
	value	CONSTANT interval := coalesce(nullif(idem.setting(setting), '-1'), '366000 days');
BEGIN
	IF date_trunc('day', value) = '0' THEN
		RETURN value;
	END IF;
	RETURN idem.in_hours(value);
END
$$;
COMMENT ON FUNCTION idem.duration(text) IS 'internal: a setting as a length of time; for ever is 1,000 years';

CREATE OR REPLACE FUNCTION idem.is_mine(xid xid8) RETURNS boolean
	LANGUAGE SQL VOLATILE
	RETURN (xid = pg_current_xact_id_if_assigned()) IS TRUE;
COMMENT ON FUNCTION idem.is_mine(xid8) IS 'internal: whether this is the id of the running transaction';

CREATE OR REPLACE FUNCTION idem.ended_tries(r idem.idempotency) RETURNS integer
	LANGUAGE SQL IMMUTABLE
	RETURN r.tries + (NOT r.yielded)::integer;
COMMENT ON FUNCTION idem.ended_tries(idem.idempotency) IS 'internal: attempts without an answer or a yield, once the present one has ended';

CREATE OR REPLACE FUNCTION idem.may_call(r idem.idempotency, call_ends timestamptz) RETURNS boolean
	LANGUAGE SQL IMMUTABLE
	RETURN (r.call_started_at IS NULL OR r.dedup_until > call_ends) IS TRUE;
COMMENT ON FUNCTION idem.may_call(idem.idempotency, timestamptz) IS 'internal: no call was marked, or the called service would recognise a repeat';

CREATE OR REPLACE FUNCTION idem.may_resume(r idem.idempotency, now timestamptz, call_timeout interval) RETURNS boolean
	LANGUAGE SQL STABLE
	RETURN idem.ended_tries(r) < idem.setting('max_tries')::integer AND idem.may_call(r, now + coalesce(call_timeout, '0'));
COMMENT ON FUNCTION idem.may_resume(idem.idempotency, timestamptz, interval) IS 'internal: whether work may run again after its lease';

-- The record has to be written for STARTED, RESUMED and BECOMES_UNKNOWN.
CREATE OR REPLACE FUNCTION idem.claim_outcome(r idem.idempotency, hashes bytea[], operation text, now timestamptz, call_timeout interval) RETURNS text
	LANGUAGE plpgsql STABLE
AS $$
BEGIN
	IF r.state IS NULL OR r.expires_at <= now THEN
		RETURN 'STARTED';
	ELSIF r.request_hash <> ALL (hashes) OR r.operation <> operation COLLATE "C" THEN
		RETURN 'MISMATCH';
	ELSIF r.state = 'COMPLETED' THEN
		RETURN CASE WHEN r.response_body IS NULL OR r.response_expires_at <= now THEN 'RESULT_GONE' ELSE 'REPLAY' END;
	ELSIF r.state = 'UNKNOWN' THEN
		RETURN 'UNKNOWN';
	ELSIF idem.is_mine(r.claim_xid) AND (r.lease_expires_at > now OR NOT r.yielded) THEN
		RETURN 'ALREADY_YOURS';
	ELSIF r.lease_expires_at > now THEN
		RETURN 'IN_PROGRESS';
	END IF;
	RETURN CASE WHEN idem.may_resume(r, now, call_timeout) THEN 'RESUMED' ELSE 'BECOMES_UNKNOWN' END;
END
$$;
COMMENT ON FUNCTION idem.claim_outcome(idem.idempotency, bytea[], text, timestamptz, interval) IS 'internal: decides a claim';

-- An earlier call mark stays, since that call may have been made.  A record with a mark does not expire.
CREATE OR REPLACE FUNCTION idem.with_lease(INOUT r idem.idempotency, now timestamptz, lease interval, call_timeout interval, dedup_window interval,
	retention interval)
	LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
	r.yielded := false;
	r.lease_expires_at := greatest(r.lease_expires_at, now + coalesce(lease, idem.duration('lease')));
	IF call_timeout IS NOT NULL THEN
		IF r.call_started_at IS NULL AND dedup_window > '0' THEN
			r.dedup_until := now + dedup_window;	-- the called service counts from the first call
		END IF;
		r.call_xid := pg_current_xact_id();
		r.call_started_at := now;
		r.call_deadline := now + call_timeout;
		r.lease_expires_at := greatest(r.lease_expires_at, r.call_deadline + idem.duration('call_margin'));
	END IF;
	r.expires_at := CASE WHEN r.call_started_at IS NULL THEN r.lease_expires_at + retention END;
END
$$;
COMMENT ON FUNCTION idem.with_lease(idem.idempotency, timestamptz, interval, interval, interval, interval) IS 'internal: the record of an owner that begins or goes on';

CREATE OR REPLACE FUNCTION idem.as_unknown(INOUT r idem.idempotency, now timestamptz, reason text, status integer DEFAULT 202)
	LANGUAGE plpgsql IMMUTABLE
AS $$
BEGIN
	r.state := 'UNKNOWN';
	r.unknown_at := now;
	r.unknown_reason := reason;
	r.response_status := status;
	r.expires_at := NULL;
END
$$;
COMMENT ON FUNCTION idem.as_unknown(idem.idempotency, timestamptz, text, integer) IS 'internal: the record in the state UNKNOWN';
$idem_file$;

-- sql/plain/34_claim.sql
EXECUTE $idem_file$
--
-- Claiming a key, as in src/record/idem_claim.c and record_claim.c
--

DO $$ BEGIN IF to_regtype('idem.claim_terms') IS NULL THEN
	CREATE TYPE idem.claim_terms AS (now timestamptz, operation text, lease interval, call_timeout interval, dedup_window interval,
		context jsonb, also_accept bytea[], retention interval);
END IF; END $$;
COMMENT ON TYPE idem.claim_terms IS 'internal: the time and the checked options of a claim';

CREATE OR REPLACE FUNCTION idem.claim_args(operation text, lease interval, call_timeout interval, dedup_window interval,
	context jsonb, also_accept bytea[], retention interval) RETURNS idem.claim_terms
	LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
	IF NOT (lease, call_timeout, dedup_window, context, retention) IS NULL THEN
		lease := idem.interval_arg(lease, 'lease');
		call_timeout := idem.interval_arg(call_timeout, 'call_timeout', usual => '1 hour');
		dedup_window := idem.interval_arg(dedup_window, 'dedup_window', may_be_zero => true, usual => '90 days');
		retention := idem.interval_arg(retention, 'retention');
		IF call_timeout IS NULL AND dedup_window > '0' THEN
			PERFORM idem.refuse_arg('dedup_window', 'needs call_timeout',
				'Give call_timeout as well, such as interval ''10 s''. If there is no call, leave dedup_window out.');
		END IF;
		PERFORM idem.limit_size(context::text, 'context');
	END IF;
	IF also_accept <> '{}' THEN
		also_accept := ARRAY(SELECT idem.check_hash(unnest(also_accept), 'also_accept'));
	END IF;
	RETURN (idem.clock(), operation, lease, call_timeout, dedup_window, context, also_accept, retention)::idem.claim_terms;
END
$$;
COMMENT ON FUNCTION idem.claim_args(text, interval, interval, interval, jsonb, bytea[], interval) IS 'internal: checks the options of a claim';

CREATE OR REPLACE FUNCTION idem.refuse_read_only() RETURNS void
	LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
	RAISE read_only_sql_transaction USING MESSAGE = 'cannot claim an idempotency key in a read-only transaction',
		HINT = 'Use a read-write transaction on the primary server. To only read a record, call idem_lookup.';
END
$$;
COMMENT ON FUNCTION idem.refuse_read_only() IS 'internal: raises 25006 for a claim';

CREATE OR REPLACE FUNCTION idem.claim_won(outcome text, r idem.idempotency, id idem.record_id, hash bytea, terms idem.claim_terms)
	RETURNS idem.idem_claim
	LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
	has_row		CONSTANT boolean := r.state IS NOT NULL;
	retention	interval;
BEGIN
	IF outcome = 'STARTED' THEN
		r := NULL;
		r.principal_id := id.principal;
		r.idempotency_key := id.key;
		r.request_hash := hash;
		r.operation := terms.operation;
		r.context := terms.context;
		r.retention := terms.retention;
		r.resource_id := "public".idem_uuid7();
		r.created_at := terms.now;
		r.state := 'IN_PROGRESS';
		r.tries := 0;
	ELSE
		r.tries := idem.ended_tries(r);
	END IF;
	retention := coalesce(r.retention, idem.duration('record_retention'));
	r.attempt := idem.next_attempt(r.attempt);
	r.claim_xid := pg_current_xact_id();
	r.claimed_at := terms.now;
	r.sweep_at := terms.now + least(retention, idem.duration('response_retention'));
	r := idem.with_lease(r, terms.now, terms.lease, terms.call_timeout, terms.dedup_window, retention);

	IF has_row THEN
		PERFORM idem.record_update(r);
	ELSIF NOT idem.keeps_snapshot() THEN
		INSERT INTO idem.idempotency VALUES (r.*);
		IF NOT FOUND THEN
			PERFORM idem.refuse_unwritten();
		END IF;
	ELSIF NOT idem.record_insert_unseen(r) THEN
		PERFORM idem.refuse_snapshot();
	END IF;
	RETURN (outcome, true, true, r.attempt, r.resource_id, terms.now + terms.call_timeout, r.context, NULL, r.expires_at, NULL, NULL, NULL)::idem.idem_claim;
END
$$;
COMMENT ON FUNCTION idem.claim_won(text, idem.idempotency, idem.record_id, bytea, idem.claim_terms) IS 'internal: gives a locked key or record its new owner';

CREATE OR REPLACE FUNCTION idem.claim_gives_up(r idem.idempotency, now timestamptz, OUT answer idem.idem_claim)
	LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
	r.tries := idem.ended_tries(r);
	r := idem.as_unknown(r, now, CASE WHEN r.tries >= idem.setting('max_tries')::integer
		THEN 'idem.max_tries attempts have ended without an answer' ELSE 'the lease was over, and the call cannot be repeated' END);
	PERFORM idem.record_update(r);
	answer := idem.record_answer('UNKNOWN', r, now);
	answer.changed := true;
	answer.resource_id := r.resource_id;
END
$$;
COMMENT ON FUNCTION idem.claim_gives_up(idem.idempotency, timestamptz) IS 'internal: makes a locked record UNKNOWN, whose work cannot be resumed';

-- Reads, tries a lock if there is something to write, and reads again: the last holder may have committed meanwhile.
-- Each of the two locks is tried once, so there are at most three passes.
CREATE OR REPLACE FUNCTION idem.record_claim(id idem.record_id, hash bytea, terms idem.claim_terms) RETURNS idem.idem_claim
	LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
	r			idem.idempotency;
	outcome		text;
	key_locked	boolean;	-- NULL: not tried
	row_locked	boolean;
	locked		boolean;
BEGIN
	LOOP
		r := idem.record_read(id.principal, id.key);
		IF r.state IS NULL THEN
			outcome := 'STARTED';
			locked := key_locked;
		ELSE
			outcome := idem.claim_outcome(r, hash || terms.also_accept, terms.operation, terms.now, terms.call_timeout);
			locked := row_locked;
			IF outcome NOT IN ('STARTED', 'RESUMED', 'BECOMES_UNKNOWN') THEN
				RETURN idem.record_answer(outcome, r, terms.now);
			END IF;
		END IF;
		EXIT WHEN locked IS NOT NULL;

		IF current_setting('transaction_read_only') = 'on' THEN
			IF outcome = 'BECOMES_UNKNOWN' THEN
				RETURN idem.record_answer('UNKNOWN', r, NULL);
			END IF;
			PERFORM idem.refuse_read_only();
		ELSIF r.state IS NULL THEN
			-- an old spelling was swept just now: other claims use today's, and so will the retry
			key_locked := NOT id.old_spelling AND idem.record_lock_new(id.principal, id.key);
		ELSE
			row_locked := (idem.record_lock(id.principal, id.key, wait => false)).state IS NOT NULL;
		END IF;
	END LOOP;

	IF NOT locked THEN
		RETURN idem.record_answer('IN_PROGRESS', NULL, NULL);
	ELSIF outcome = 'BECOMES_UNKNOWN' THEN
		RETURN idem.claim_gives_up(r, terms.now);
	END IF;
	RETURN idem.claim_won(outcome, r, id, hash, terms);
END
$$;
COMMENT ON FUNCTION idem.record_claim(idem.record_id, bytea, idem.claim_terms) IS 'internal: claims a key without waiting';

CREATE OR REPLACE FUNCTION "public".idem_try_insert(principal_id text, idempotency_key text, request_hash bytea,
	operation text DEFAULT NULL, lease interval DEFAULT NULL, call_timeout interval DEFAULT NULL, dedup_window interval DEFAULT NULL,
	context jsonb DEFAULT NULL, also_accept bytea[] DEFAULT '{}', retention interval DEFAULT NULL)
	RETURNS idem.idem_claim
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN idem.record_claim(idem.record_key(principal_id, idempotency_key, claims => true), idem.check_hash(request_hash, 'request_hash'),
		idem.claim_args(operation, lease, call_timeout, dedup_window, context, also_accept, retention));
END
$$;

CREATE OR REPLACE FUNCTION idem.idem_try_insert_many_text(principal_id text, idempotency_keys text[], request_hashes bytea[],
	operation text DEFAULT NULL, lease interval DEFAULT NULL, call_timeout interval DEFAULT NULL, dedup_window interval DEFAULT NULL,
	context jsonb DEFAULT NULL, also_accept bytea[] DEFAULT '{}', retention interval DEFAULT NULL,
	OUT ord integer, OUT idempotency_key text, OUT outcome text, OUT run boolean, OUT changed boolean, OUT attempt bigint,
	OUT resource_id uuid, OUT call_deadline timestamptz, OUT claim_context jsonb, OUT retry_after integer, OUT expires_at timestamptz,
	OUT status integer, OUT headers jsonb, OUT body bytea)
	RETURNS SETOF record
	LANGUAGE plpgsql VOLATILE ROWS 1000 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	ids		idem.record_id[];
	terms	idem.claim_terms;
BEGIN
	PERFORM idem.require_arg(principal_id, 'principal_id'), idem.require_arg(idempotency_keys, 'idempotency_keys'),
		idem.require_arg(request_hashes, 'request_hashes');
	PERFORM idem.require_arg(unnest(idempotency_keys), 'idempotency_keys');
	PERFORM idem.require_arg(unnest(request_hashes), 'request_hashes');
	IF cardinality(idempotency_keys) NOT BETWEEN 1 AND 1000 THEN
		PERFORM idem.refuse_arg('idempotency_keys', format('has %s elements', cardinality(idempotency_keys)), 'Give 1 to 1000 keys in each call.');
	ELSIF cardinality(request_hashes) <> cardinality(idempotency_keys) THEN
		PERFORM idem.refuse_arg('request_hashes', 'must have the same length as idempotency_keys');
	END IF;
	ids := ARRAY(SELECT idem.record_key(principal_id, unnest(idempotency_keys), claims => true));
	PERFORM idem.check_hash(unnest(request_hashes), 'request_hash');
	terms := idem.claim_args(operation, lease, call_timeout, dedup_window, context, also_accept, retention);

	RETURN QUERY SELECT line.n::integer, line.key, claim.*
		FROM unnest(ids, request_hashes) WITH ORDINALITY AS line (principal, key, old_spelling, hash, n),
			idem.record_claim((line.principal, line.key, line.old_spelling), line.hash, terms) AS claim;
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_claim_stale(operation text, max_rows integer DEFAULT 1, lease interval DEFAULT NULL,
	OUT principal_id text, OUT idempotency_key text, OUT outcome text, OUT run boolean, OUT changed boolean, OUT attempt bigint,
	OUT resource_id uuid, OUT call_deadline timestamptz, OUT context jsonb, OUT retry_after integer, OUT expires_at timestamptz,
	OUT status integer, OUT headers jsonb, OUT body bytea)
	RETURNS SETOF record
	LANGUAGE plpgsql VOLATILE ROWS 1 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	terms	CONSTANT idem.claim_terms := idem.claim_args(idem.require_arg(operation, 'operation'), lease, NULL, NULL, NULL, NULL, NULL);
BEGIN
	max_rows := idem.count_arg(max_rows, 'max_rows', 1000);
	IF current_setting('transaction_read_only') = 'on' THEN
		PERFORM idem.refuse_read_only();
	END IF;
	RETURN QUERY WITH stale AS MATERIALIZED (
		SELECT r.principal_id, r.idempotency_key, r.request_hash FROM idem.idempotency AS r
		WHERE r.state = 'IN_PROGRESS' AND r.lease_expires_at <= terms.now AND r.operation = terms.operation
			AND (r.expires_at IS NULL OR r.expires_at > terms.now) AND NOT idem.is_mine(r.claim_xid)
		ORDER BY r.lease_expires_at LIMIT max_rows FOR NO KEY UPDATE SKIP LOCKED)
	SELECT s.principal_id, s.idempotency_key, claim.*
	FROM stale AS s, idem.record_claim((s.principal_id, s.idempotency_key, false), s.request_hash, terms) AS claim;
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_lookup(principal_id text, idempotency_key text) RETURNS SETOF idem.idem_claim
	LANGUAGE plpgsql VOLATILE ROWS 1 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	id		CONSTANT idem.record_id := idem.record_key(principal_id, idempotency_key);
	now		CONSTANT timestamptz := idem.clock();
	r		CONSTANT idem.idempotency := idem.record_read(id.principal, id.key);
	outcome	CONSTANT text := idem.claim_outcome(r, ARRAY[r.request_hash], NULL, now, NULL);
BEGIN
	IF outcome IN ('RESUMED', 'BECOMES_UNKNOWN', 'ALREADY_YOURS') THEN
		RETURN NEXT idem.record_answer('IN_PROGRESS', r, NULL);
	ELSIF outcome <> 'STARTED' THEN
		RETURN NEXT idem.record_answer(outcome, r, now);
	END IF;
END
$$;
$idem_file$;

-- sql/plain/35_owner.sql
EXECUTE $idem_file$
--
-- What the owner of a record does, as in src/record/idem_owner.c
--
-- Each function checks its arguments, locks the row, and only then reads the clock, since it may have waited.
--

CREATE OR REPLACE FUNCTION idem.refuse_state(message text, hint text DEFAULT 'Roll back, claim the key again, and do what the new claim says.') RETURNS void
	LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
	RAISE SQLSTATE 'ID002' USING MESSAGE = message, HINT = hint;
END
$$;
COMMENT ON FUNCTION idem.refuse_state(text, text) IS 'internal: raises ID002 for what the state of a record does not allow';

CREATE OR REPLACE FUNCTION idem.refuse_attempt(attempt bigint, absent boolean) RETURNS void
	LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
	IF absent THEN
		RAISE SQLSTATE 'ID001' USING MESSAGE = 'there is no idempotency record',
			HINT = 'Claim the key first, with idem_try_insert, in a transaction that commits. If you did, a failover may have lost the claim, and its call may have been made.';
	END IF;
	RAISE SQLSTATE 'ID001' USING MESSAGE = format('attempt %s does not own the idempotency record', attempt),
		DETAIL = 'Its lease was over and another attempt took the record over, or its claim was rolled back.',
		HINT = 'Roll back, claim the key again, and do what the new claim says.';
END
$$;
COMMENT ON FUNCTION idem.refuse_attempt(bigint, boolean) IS 'internal: raises ID001 for an attempt that is not the owner';

CREATE OR REPLACE FUNCTION idem.record_owned(id idem.record_id, attempt bigint, may_be_unknown boolean DEFAULT false, OUT r idem.idempotency)
	LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
	IF attempt IS NULL THEN
		PERFORM idem.require_arg(attempt, 'attempt');
	END IF;
	r := idem.record_lock(id.principal, id.key, wait => true);
	IF r.state IS NULL OR r.expires_at <= idem.clock() THEN
		PERFORM idem.refuse_attempt(attempt, absent => true);
	ELSIF r.attempt <> attempt THEN
		PERFORM idem.refuse_attempt(attempt, absent => false);
	ELSIF r.state = 'COMPLETED' THEN
		PERFORM idem.refuse_state(format('attempt %s is already completed', attempt));
	ELSIF r.state = 'UNKNOWN' AND NOT may_be_unknown THEN
		PERFORM idem.refuse_state(format('the outcome of attempt %s is UNKNOWN', attempt));
	END IF;
END
$$;
COMMENT ON FUNCTION idem.record_owned(idem.record_id, bigint, boolean) IS 'internal: locks an unfinished record for its owner, and fences all others';

CREATE OR REPLACE FUNCTION idem.check_lease(r idem.idempotency, now timestamptz, call_timeout interval) RETURNS void
	LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
	hint	CONSTANT text := 'Do not make the call. If an earlier call had an answer, give it to idem_complete. Otherwise use idem_mark_unknown.';
BEGIN
	IF r.dedup_until <= now + call_timeout THEN
		PERFORM idem.refuse_state('the call would end after the called service has forgotten its key', hint);
	ELSIF (r.yielded OR r.lease_expires_at <= now) AND NOT idem.may_resume(r, now, call_timeout) THEN
		PERFORM idem.refuse_state(format('the lease of attempt %s is over, and its work cannot be resumed', r.attempt), hint);
	END IF;
END
$$;
COMMENT ON FUNCTION idem.check_lease(idem.idempotency, timestamptz, interval) IS 'internal: refuses an owner that may not go on';

CREATE OR REPLACE FUNCTION idem.record_renew(id idem.record_id, attempt bigint, lease interval, call_timeout interval, dedup_window interval)
	RETURNS idem.idempotency
	LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
	r	idem.idempotency := idem.record_owned(id, attempt);
	now	CONSTANT timestamptz := idem.clock();
BEGIN
	PERFORM idem.check_lease(r, now, call_timeout);
	r := idem.with_lease(r, now, lease, call_timeout, dedup_window, coalesce(r.retention, idem.duration('record_retention')));
	PERFORM idem.record_update(r);
	RETURN r;
END
$$;
COMMENT ON FUNCTION idem.record_renew(idem.record_id, bigint, interval, interval, interval) IS 'internal: renews a lease, and marks a call if there is one';

CREATE OR REPLACE FUNCTION "public".idem_renew(principal_id text, idempotency_key text, attempt bigint, lease interval DEFAULT NULL)
	RETURNS timestamptz
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	lease := idem.interval_arg(lease, 'lease');
	RETURN (idem.record_renew(idem.record_key(principal_id, idempotency_key), attempt, lease, NULL, NULL)).lease_expires_at;
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_before_call(principal_id text, idempotency_key text, attempt bigint,
	timeout interval, dedup_window interval DEFAULT '0') RETURNS timestamptz
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	timeout := idem.interval_arg(idem.require_arg(timeout, 'timeout'), 'timeout', usual => '1 hour');
	dedup_window := idem.interval_arg(dedup_window, 'dedup_window', may_be_zero => true, usual => '90 days');
	RETURN (idem.record_renew(idem.record_key(principal_id, idempotency_key), attempt, '0', timeout, dedup_window)).call_deadline;
END
$$;

-- Checks only the attempt: SQL can't wait for a standby.
CREATE OR REPLACE FUNCTION "public".idem_confirm(principal_id text, idempotency_key text, attempt bigint) RETURNS void
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	id	CONSTANT idem.record_id := idem.record_key(principal_id, idempotency_key);
	r	CONSTANT idem.idempotency := idem.record_read(id.principal, id.key);
BEGIN
	IF r.attempt IS DISTINCT FROM idem.require_arg(attempt, 'attempt') THEN
		PERFORM idem.refuse_attempt(attempt, absent => r.state IS NULL);
	ELSIF idem.is_mine(r.claim_xid) OR idem.is_mine(r.call_xid) OR r.call_deadline IS NULL OR r.call_started_at < r.claimed_at THEN
		RAISE SQLSTATE 'ID001' USING MESSAGE = format('attempt %s has no committed call mark', attempt),
			HINT = 'Mark the call by call_timeout or idem_before_call, commit, and then call idem_confirm.';
	ELSIF idem.keeps_snapshot() THEN
		-- The snapshot may hide a takeover.  Locking the row then raises 40001.
		BEGIN
			PERFORM idem.record_lock(id.principal, id.key, wait => false);
			RAISE raise_exception;
		EXCEPTION WHEN raise_exception THEN
			NULL;	-- the rollback releases the lock before the call
		END;
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION idem.status_arg(status integer) RETURNS integer
	LANGUAGE plpgsql IMMUTABLE
AS $$
BEGIN
	IF status BETWEEN 100 AND 599 THEN
		RETURN status;
	END IF;
	PERFORM idem.refuse_arg('status', format('%s is not an HTTP status', idem.require_arg(status, 'status')));
END
$$;
COMMENT ON FUNCTION idem.status_arg(integer) IS 'internal: checks an HTTP status';

CREATE OR REPLACE FUNCTION idem.response_args(status integer, body bytea, headers jsonb) RETURNS idem.idem_http
	LANGUAGE SQL STABLE
	RETURN (idem.status_arg(status), idem.http_headers(headers), idem.require_arg(body, 'body'))::idem.idem_http;
COMMENT ON FUNCTION idem.response_args(integer, bytea, jsonb) IS 'internal: checks a response';

CREATE OR REPLACE FUNCTION idem.record_complete(r idem.idempotency, INOUT response idem.idem_http, now timestamptz, keep interval)
	LANGUAGE plpgsql VOLATILE SET enable_seqscan = off
AS $$
DECLARE
	size			CONSTANT bigint := length(response.body);
	body			bytea := response.body;
	digest			bytea;
	record_ends		timestamptz := now + coalesce(keep, r.retention, idem.duration('record_retention'));
	response_ends	timestamptz;
BEGIN
	IF r.call_deadline IS NOT NULL THEN
		-- while the call may be on its way, a forgotten key would start another
		record_ends := greatest(record_ends, r.call_deadline + idem.duration('call_grace'));
	END IF;
	response_ends := least(record_ends, now + idem.duration('response_retention'));
	IF size > pg_size_bytes(idem.setting('max_response_bytes')) THEN
		digest := sha256(body);
		body := NULL;
	END IF;
	UPDATE idem.idempotency SET state = 'COMPLETED', verdict = r.verdict, completed_at = now,
		response_status = response.status, response_headers = response.headers, response_body = body, response_size = size,
		response_digest = digest, response_expires_at = response_ends, expires_at = record_ends, sweep_at = least(sweep_at, response_ends)
	WHERE principal_id = r.principal_id AND idempotency_key = r.idempotency_key;
	IF NOT FOUND THEN
		PERFORM idem.refuse_unwritten();
	END IF;
END
$$;
COMMENT ON FUNCTION idem.record_complete(idem.idempotency, idem.idem_http, timestamptz, interval) IS 'internal: stores the response of a locked record';

CREATE OR REPLACE FUNCTION "public".idem_complete(principal_id text, idempotency_key text, attempt bigint, status integer, body bytea,
	headers jsonb DEFAULT '[["content-type", "application/json"]]', retention interval DEFAULT NULL) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	id			CONSTANT idem.record_id := idem.record_key(principal_id, idempotency_key);
	response	CONSTANT idem.idem_http := idem.response_args(status, body, headers);
	keep		CONSTANT interval := idem.interval_arg(retention, 'retention', may_be_zero => true);
	r			CONSTANT idem.idempotency := idem.record_owned(id, attempt, may_be_unknown => true);
BEGIN
	IF idem.is_mine(r.call_xid) THEN
		RAISE SQLSTATE 'ID003' USING MESSAGE = 'the call was marked in this transaction, which had to commit before the call',
			DETAIL = 'If the call was made, it may have taken effect. A retry would repeat it, with another resource_id.',
			HINT = 'Ask the called service whether the call took effect. In the program, commit after the claim and before the call. If there is no call, leave call_timeout out.';
	ELSIF keep = '0' AND (r.state = 'UNKNOWN' OR r.call_started_at IS NOT NULL) THEN
		PERFORM idem.refuse_state(format('attempt %s cannot be completed with a retention of 0', attempt),
			'Its work may have been done. Give a retention greater than zero, or leave it out.');
	END IF;
	RETURN idem.record_complete(r, response, idem.clock(), keep);
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_complete(principal_id text, idempotency_key text, attempt bigint, status integer, body jsonb,
	headers jsonb DEFAULT '[["content-type", "application/json"]]', retention interval DEFAULT NULL) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN "public".idem_complete(principal_id, idempotency_key, attempt, status,
		convert_to(idem.limit_size(body::text, 'body'), 'UTF8'), headers, retention);
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_mark_unknown(principal_id text, idempotency_key text, attempt bigint,
	reason text DEFAULT NULL, external_ref text DEFAULT NULL, status integer DEFAULT 202) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	id	CONSTANT idem.record_id := idem.record_key(principal_id, idempotency_key);
	r	idem.idempotency;
BEGIN
	status := idem.status_arg(status);
	r := idem.record_owned(id, attempt);
	r.tries := r.tries + 1;
	r.external_ref := coalesce(external_ref, r.external_ref);
	PERFORM idem.record_update(idem.as_unknown(r, idem.clock(), reason, status));
	RETURN idem.problem('operation_uncertain', status, 1, r.idempotency_key);
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_yield(principal_id text, idempotency_key text, attempt bigint, delay interval) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	id		CONSTANT idem.record_id := idem.record_key(principal_id, idempotency_key);
	pause	CONSTANT interval := coalesce(idem.interval_arg(delay, 'delay', may_be_zero => true, usual => '1 hour'), '0');
	r		idem.idempotency := idem.record_owned(id, attempt);
	now		CONSTANT timestamptz := idem.clock();
BEGIN
	IF r.yielded THEN
		PERFORM idem.refuse_state(format('attempt %s has already called idem_yield', attempt));
	END IF;
	PERFORM idem.check_lease(r, now, NULL);
	r.yielded := true;
	r.lease_expires_at := CASE WHEN pause > '0' THEN now + pause ELSE least(r.lease_expires_at, now) END;
	r.expires_at := r.expires_at + pause;
	PERFORM idem.record_update(r);
	RETURN idem.problem('operation_in_progress', 503, idem.retry_seconds(pause));
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_yield(principal_id text, idempotency_key text, attempt bigint) RETURNS idem.idem_http
	LANGUAGE SQL VOLATILE
	RETURN "public".idem_yield(principal_id, idempotency_key, attempt, interval '0');
$idem_file$;

-- sql/plain/36_resolve.sql
EXECUTE $idem_file$
--
-- What operators do with records, as in src/record/idem_operator.c
--

CREATE OR REPLACE FUNCTION idem.record_to_settle(id idem.record_id, wanted_state text, OUT r idem.idempotency)
	LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
	r := idem.record_lock(id.principal, id.key, wait => true);
	IF r.state IS NULL OR r.expires_at <= idem.clock() THEN
		RAISE SQLSTATE 'ID001' USING MESSAGE = 'there is no idempotency record',
			HINT = 'Look for the principal and the key in idem.idempotency. An expired record counts as none.';
	ELSIF r.state <> wanted_state THEN
		PERFORM idem.refuse_state('the idempotency record ' ||
			CASE WHEN wanted_state = 'COMPLETED' THEN 'has no answer to withdraw' WHEN r.state = 'COMPLETED' THEN 'is completed' ELSE 'is in progress' END,
			'Roll back. idem_resolve is for UNKNOWN records, and idem_withdraw for completed ones. idem_lookup returns the present answer.');
	ELSIF r.verdict IS NOT NULL THEN
		PERFORM idem.refuse_state('the answer was given by an operator, and is final', 'The table idem.resolution has the verdict.');
	ELSIF r.call_deadline + idem.duration('call_grace') > idem.clock() THEN
		PERFORM idem.refuse_state('the call of this record may still be on its way',
			format('Try again after %s.', r.call_deadline + idem.duration('call_grace')));
	END IF;
END
$$;
COMMENT ON FUNCTION idem.record_to_settle(idem.record_id, text) IS 'internal: locks a record that an operator may change';

CREATE OR REPLACE FUNCTION "public".idem_resolve(principal_id text, idempotency_key text, verdict text, evidence jsonb, status integer, body bytea,
	headers jsonb DEFAULT '[["content-type", "application/json"]]') RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	id			CONSTANT idem.record_id := idem.record_key(principal_id, idempotency_key);
	response	idem.idem_http;
	r			idem.idempotency;
	now			timestamptz;
BEGIN
	PERFORM idem.require('verdict', verdict COLLATE "C" IN ('completed', 'not_applied'), idem.arg_hint('verdict'));
	evidence := idem.require_arg(evidence, 'evidence');
	response := idem.response_args(status, body, headers);
	r := idem.record_to_settle(id, 'UNKNOWN');
	now := idem.clock();
	INSERT INTO idem.resolution (principal_id, idempotency_key, attempt, verdict, evidence, response_status, resolved_by, resolved_at)
		VALUES (id.principal, id.key, r.attempt, verdict, evidence, status, session_user, now);
	r.verdict := verdict;
	RETURN idem.record_complete(r, response, now, NULL);
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_resolve(principal_id text, idempotency_key text, verdict text, evidence jsonb, status integer, body jsonb,
	headers jsonb DEFAULT '[["content-type", "application/json"]]') RETURNS idem.idem_http
	LANGUAGE SQL VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	RETURN "public".idem_resolve(principal_id, idempotency_key, verdict, evidence, status, convert_to(idem.limit_size(body::text, 'body'), 'UTF8'), headers);

CREATE OR REPLACE FUNCTION "public".idem_withdraw(principal_id text, idempotency_key text, reason text, evidence jsonb DEFAULT NULL) RETURNS text
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	id	CONSTANT idem.record_id := idem.record_key(principal_id, idempotency_key);
	r	idem.idempotency;
	now	timestamptz;
BEGIN
	reason := idem.require_arg(reason, 'reason');
	r := idem.record_to_settle(id, 'COMPLETED');
	now := idem.clock();
	INSERT INTO idem.resolution (principal_id, idempotency_key, attempt, verdict, evidence, response_status, resolved_by, resolved_at, reason)
		VALUES (id.principal, id.key, r.attempt, 'withdrawn', coalesce(evidence, '{}'), r.response_status, session_user, now, reason);

	IF evidence IS NOT NULL THEN	-- the call did nothing
		r.call_xid := NULL;
		r.call_started_at := NULL;
		r.call_deadline := NULL;
		r.dedup_until := NULL;
	END IF;
	r.state := 'IN_PROGRESS';
	r.attempt := idem.next_attempt(r.attempt);	-- nobody is told, so the last owner is fenced
	r.claim_xid := pg_current_xact_id();
	r.tries := 0;
	r.yielded := true;
	r.lease_expires_at := now;
	r.expires_at := CASE WHEN r.call_started_at IS NULL THEN now + coalesce(r.retention, idem.duration('record_retention')) END;
	r.response_status := NULL;
	r.unknown_at := NULL;
	r.unknown_reason := NULL;
	IF NOT idem.may_call(r, now) THEN
		r := idem.as_unknown(r, now, reason);
	END IF;
	PERFORM idem.record_update(r);
	RETURN r.state;
END
$$;
$idem_file$;

-- sql/plain/40_outbox.sql
EXECUTE $idem_file$
--
-- Defaults and the CHECK of the outbox, as in src/outbox/idem_outbox.c and idem_cloudevents.c
--
-- No error shows a payload or the value of a header, which may be confidential.
--

-- In SQL, it would be inlined into the condition of the trigger event_loaded again for each INSERT.
CREATE OR REPLACE FUNCTION idem.outbox_slot() RETURNS smallint
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN floor(date_part('epoch', clock_timestamp()) / 86400)::integer % 64;
END
$$;

CREATE OR REPLACE FUNCTION idem.outbox_next_seq() RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN nextval('idem.outbox_seq');
END
$$;

CREATE OR REPLACE FUNCTION idem.kafka_topic_valid(topic text) RETURNS boolean
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN octet_length(topic) <= 249 AND topic COLLATE "C" NOT IN ('', '.', '..') AND topic COLLATE "C" !~ '[^-a-zA-Z0-9._]';
END
$$;

-- Escapes and most marks are allowed wherever ~ is, so they become that first.
CREATE OR REPLACE FUNCTION idem.is_uri_reference(value text) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN regexp_replace(value, '%[0-9a-fA-F]{2}|[_!$&''()*,;=]', '~', 'g') ~ '(?x)
		^( [a-zA-Z][-+.a-zA-Z0-9]*: | (?![^/?#]*:) )								# a scheme, or nothing like one
		( //([-+.~a-zA-Z0-9:@]*@)? [[][0-9a-fA-F:.]*[]] [:0-9]* (?![^/?#])			# an IPv6 host
		| //(?=[^?#]) | (?!//)(?=.) )												# another host, or none
		[-+.~a-zA-Z0-9:@/?]* ([#][-+.~a-zA-Z0-9:@/?]*)?$';
COMMENT ON FUNCTION idem.is_uri_reference(text) IS 'internal: whether a text is a URI reference (RFC 3986) that names something';

CREATE OR REPLACE FUNCTION idem.check_event_headers(code text, headers jsonb) RETURNS void
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE
AS $$
DECLARE
	name	text COLLATE "C";
	value	text COLLATE "C";
	seen	text[] COLLATE "C";
	advice	text;
BEGIN
	IF idem.headers_ok(headers) IS NOT TRUE OR headers -> 1000 IS NOT NULL THEN
		RAISE 'headers are not a list of at most 1000 pairs' USING ERRCODE = code, COLUMN = 'headers',
			HINT = 'Give [["name", "value"], ...]. A name must not be empty, and a value must be a string or null.';
	END IF;
	FOR name, value IN SELECT pair ->> 0, pair ->> 1 FROM jsonb_array_elements(headers) AS pair LOOP
		CONTINUE WHEN name !~* '^(ce_|content-type$)';
		advice := CASE
			WHEN name IN ('ce_id', 'ce_specversion')
				THEN 'The relay writes this header. Leave it out, also when you copy the headers of another event.'
			WHEN name IN ('ce_data', 'ce_datacontenttype')
				THEN 'Give the data as payload or payload_bytes, and its media type as the header content-type.'
			WHEN lower(name) <> 'content-type' AND name !~ '^ce_[a-z0-9]+$'
				THEN 'After ce_, use only lower-case letters and digits. Or use a name that does not begin with ce_ or CE_.'
			WHEN lower(name) = ANY (seen)
				THEN 'Give the header once.'
			WHEN value IS NULL OR name IN ('ce_type', 'ce_subject') AND value = ''
				THEN 'Give a text, or leave the header out.'
			WHEN name IN ('ce_source', 'ce_dataschema') AND NOT idem.is_uri_reference(value)
				THEN 'Give a URI reference, for example /shop/orders or https://example.com/order.json.'
			WHEN name = 'ce_time' AND translate(value, '123456789', '000000000') !~ '^0000-00-00T00:00:00([.]0+)?(Z|[-+]00:00)$'
				THEN 'Give a time in the form of RFC 3339, for example 2026-11-30T12:00:00Z.'
			WHEN lower(name) = 'content-type'
				AND value !~* '^(?!application/cloudevents)[-a-z0-9!#$%&''*+.^_`{|}~]+/[-a-z0-9!#$%&''*+.^_`{|}~]+([; ]|$)'
				THEN 'Give the media type of the value, for example application/json, and not application/cloudevents.'
		END;
		IF advice IS NOT NULL THEN
			RAISE 'header "%" is not a valid CloudEvents attribute', left(name, 64) USING ERRCODE = code, COLUMN = 'headers', HINT = advice;
		END IF;
		seen := array_append(seen, lower(name));
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem.check_event_headers(text, jsonb) IS 'internal: raises an SQLSTATE for headers that an event cannot have';

-- The operator undoes compression.
CREATE OR REPLACE FUNCTION idem.jsonb_bytes(value jsonb) RETURNS integer
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN coalesce(pg_column_size(value #> '{}') - 4, 0);
COMMENT ON FUNCTION idem.jsonb_bytes(jsonb) IS 'internal: the binary size of a value; 0 for NULL';

CREATE OR REPLACE FUNCTION idem.payload_size(payload jsonb, most integer) RETURNS bigint
	LANGUAGE plpgsql STABLE PARALLEL SAFE
AS $$
DECLARE
	stored	CONSTANT integer := idem.jsonb_bytes(payload);
	size	bigint;
BEGIN
	-- No text is 10,000 times as long as its jsonb.
	IF stored <= most / 10000 THEN
		RETURN stored;
	END IF;
	-- Numbers such as 1e131071 could make a text of gigabytes, so their digits are estimated first, from below.
	SELECT sum(4 * greatest(idem.numeric_word(numeric_send(n::numeric), 1), 0) + scale(n::numeric)) INTO size
	FROM jsonb_array_elements(jsonb_path_query_array(payload, 'strict $.** ? (@.type() == "number")')) AS n WHERE stored <= most;
	RETURN CASE WHEN stored > most THEN stored WHEN size > most THEN size ELSE octet_length(payload::text) END;
END
$$;
COMMENT ON FUNCTION idem.payload_size(jsonb, integer) IS 'internal: the size of a payload, as far as it matters for a limit';

CREATE OR REPLACE FUNCTION idem.check_event(code text, topic text, key text, event_type text, aggregate_type text, aggregate_id text,
	payload jsonb, payload_bytes bytea, headers jsonb) RETURNS boolean
	LANGUAGE plpgsql STABLE PARALLEL SAFE
AS $$
DECLARE
	beside	CONSTANT bigint := octet_length(concat(key, event_type, aggregate_type, aggregate_id)) + idem.jsonb_bytes(headers);
BEGIN
	IF NOT idem.kafka_topic_valid(topic) THEN
		RAISE '"%" is not a valid name for a Kafka topic', topic USING ERRCODE = code, COLUMN = 'topic',
			HINT = 'Use 1 to 249 characters of a-z, A-Z, 0-9, dot, underscore and hyphen.';
	ELSIF payload IS NOT NULL AND payload_bytes IS NOT NULL THEN
		RAISE 'payload and payload_bytes must not both be given' USING ERRCODE = code, COLUMN = 'payload_bytes',
			HINT = 'Use payload for JSON and payload_bytes for everything else.';
	ELSIF octet_length(key) > 1024 THEN
		RAISE 'key of an event is too large: % bytes', octet_length(key) USING ERRCODE = code, COLUMN = 'key',
			HINT = 'A key can have at most 1024 bytes. Use a hash of a longer key.';
	ELSIF beside > 65536 THEN
		RAISE 'key, headers, type and aggregate of an event are too large: % bytes', beside USING ERRCODE = code, COLUMN = 'headers',
			HINT = 'They can have at most 65536 bytes together. Put other data into the payload.';
	ELSIF beside + coalesce(length(payload_bytes), idem.payload_size(payload, 16777216)) > 16777216 THEN
		RAISE 'event is too large to be sent' USING ERRCODE = code, COLUMN = CASE WHEN payload IS NULL THEN 'payload_bytes' ELSE 'payload' END,
			HINT = 'An event can have at most 16777216 bytes. Store larger data elsewhere, and send a reference to it.';
	ELSIF headers IS NOT NULL THEN
		PERFORM idem.check_event_headers(code, headers);
	END IF;
	RETURN true;
END
$$;
COMMENT ON FUNCTION idem.check_event(text, text, text, text, text, text, jsonb, bytea, jsonb)
	IS 'internal: true, or raises an SQLSTATE for an event that cannot be sent';

CREATE OR REPLACE FUNCTION idem.outbox_valid(seq bigint, slot smallint, published_at timestamptz, parked_at timestamptz,
	topic text, partition_key text, aggregate_type text, aggregate_id text, event_type text,
	payload jsonb, payload_bytes bytea, headers jsonb) RETURNS boolean
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF published_at IS NOT NULL OR parked_at IS NOT NULL OR topic IS NULL THEN
		RETURN true;
	END IF;
	-- A restore turns row_security off, and must load every row.  Roles that can only add events are always checked.
	IF current_setting('row_security') = 'off' THEN
		IF has_any_column_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), 'idem.outbox', 'UPDATE') THEN
			RETURN true;
		END IF;
	END IF;
	RETURN idem.check_event('23514', topic, partition_key, event_type, aggregate_type, aggregate_id, payload, payload_bytes, headers);
END
$$;

-- An asynchronous commit is visible before it is on disk: the relay could publish an event that a crash undoes.
DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'idem.outbox'::regclass AND tgname = 'commit_durably') THEN
	CREATE CONSTRAINT TRIGGER commit_durably AFTER INSERT ON idem.outbox
		INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION idem.commit_durably();
	ALTER TABLE idem.outbox ENABLE ALWAYS TRIGGER commit_durably;
END IF; END $$;
$idem_file$;

-- sql/plain/42_emit.sql
EXECUTE $idem_file$
--
-- outbox_emit
--

-- The digest is the extension's, byte for byte: each part follows its length, which is -1 for NULL.
CREATE OR REPLACE FUNCTION idem.take_once_key(name text, new_id uuid, VARIADIC content bytea[]) RETURNS uuid
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
AS $$
DECLARE
	taken_at	CONSTANT timestamptz := clock_timestamp();
	part		bytea;
	framed		bytea := '';
	earlier		idem.outbox_once;
BEGIN
	FOREACH part IN ARRAY content LOOP
		framed := framed || coalesce(int8send(length(part)) || part, int8send(-1));
	END LOOP;
	INSERT INTO idem.outbox_once AS o (once_key, event_id, digest, expires_at) VALUES (name, new_id, sha256(framed), taken_at + 90 * interval '24 h')
	ON CONFLICT (once_key) DO UPDATE SET event_id = excluded.event_id, digest = excluded.digest, expires_at = excluded.expires_at
		WHERE o.expires_at <= taken_at;
	IF FOUND THEN
		RETURN NULL;
	END IF;

	SELECT * INTO STRICT earlier FROM idem.outbox_once WHERE once_key = name COLLATE "C";
	IF earlier.digest <> sha256(framed) THEN
		RAISE 'once_key "%" was used with other content', name USING ERRCODE = 'ID005',
			DETAIL = format('The first event has the id %s.', earlier.event_id), HINT = 'Use another once_key for another event.';
	END IF;
	RETURN earlier.event_id;
END
$$;
COMMENT ON FUNCTION idem.take_once_key(text, uuid, bytea[]) IS 'internal: takes a once_key, or returns the id of the event that has it';

CREATE OR REPLACE FUNCTION idem.outbox_emit_text(topic text, key text, event_type text, payload jsonb, headers jsonb DEFAULT NULL,
	once_key text DEFAULT NULL, aggregate_type text DEFAULT NULL, aggregate_id text DEFAULT NULL, payload_bytes bytea DEFAULT NULL,
	ordered boolean DEFAULT false) RETURNS uuid
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	pairs		CONSTANT jsonb := CASE WHEN idem.jsonb_bytes(headers) <= 65536 THEN idem.header_pairs(headers) ELSE headers END;
	checked		CONSTANT boolean := idem.check_event('22023', idem.require_arg(topic, 'topic'), key, event_type,
					aggregate_type, aggregate_id, payload, payload_bytes, pairs);
	id			CONSTANT uuid := "public".idem_uuid7();
	earlier_id	uuid;
BEGIN
	IF idem.require_arg(ordered, 'ordered') AND key IS NULL THEN
		PERFORM idem.refuse_arg('key', 'is needed for an ordered event', 'Give a key, or leave ordered out.');
	END IF;
	IF once_key IS NOT NULL THEN
		earlier_id := idem.take_once_key(idem.check_name(once_key, 'once_key'), id,
			convert_to(topic, 'UTF8'), convert_to(key, 'UTF8'), convert_to(event_type, 'UTF8'),
			"public".idem_hash(payload, 'exact'::text), "public".idem_hash(pairs, 'exact'::text),
			convert_to(aggregate_type, 'UTF8'), convert_to(aggregate_id, 'UTF8'), payload_bytes);
		IF earlier_id IS NOT NULL THEN
			RETURN earlier_id;
		END IF;
	END IF;
	-- The seq is drawn under the lock, so the transactions of a key commit in the order of their seq.
	IF ordered THEN
		PERFORM pg_advisory_xact_lock(idem.lock_key('order', topic, key));
	END IF;
	INSERT INTO idem.outbox (event_id, topic, partition_key, event_type, payload, headers, aggregate_type, aggregate_id, payload_bytes)
	VALUES (id, topic, key, event_type, payload, pairs, aggregate_type, aggregate_id, payload_bytes);
	RETURN id;
END
$$;
$idem_file$;

-- sql/plain/45_commits.sql
EXECUTE $idem_file$
--
-- Commit notifications
--
-- The relay compares two snapshots, and looks up the transactions that ended between them: in the column xid of
-- today's leaf for new events, and in idem.relay_note for all other changes.
--

DO $$ BEGIN IF to_regclass('idem.relay_note') IS NULL THEN
	-- The CHECK skips published rows without a call, which keeps marks cheap.
	ALTER TABLE idem.outbox ADD xid xid8 NOT NULL DEFAULT pg_current_xact_id(),
		DROP CONSTRAINT outbox_valid,
		ADD CONSTRAINT outbox_valid CHECK (published_at IS NOT NULL OR idem.outbox_valid(seq, slot, published_at, parked_at,
			topic, partition_key, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers));
	CREATE INDEX outbox_xid ON idem.outbox (xid);

	CREATE TABLE idem.relay_note (
		what	text NOT NULL,
		slot	smallint,
		seq		bigint,
		xid		xid8 NOT NULL DEFAULT pg_current_xact_id()
	);
	CREATE INDEX relay_note_xid ON idem.relay_note (xid);
	ALTER TABLE idem.relay_note REPLICA IDENTITY FULL;
END IF; END $$;
COMMENT ON COLUMN idem.outbox.xid IS 'transaction that inserted the event, perhaps on another server';
COMMENT ON TABLE idem.relay_note IS 'internal: changes that the relay has yet to see';
COMMENT ON COLUMN idem.relay_note.what IS 'what to read again: row; holds (also parked rows and pauses); discarded (also missing topics); settings; all';

CREATE OR REPLACE FUNCTION idem.event_changed() RETURNS trigger
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM idem.durable();
	-- The relay knows which rows it parks.
	INSERT INTO idem.relay_note (what, slot, seq)
	VALUES (CASE current_setting('idem_relay.writes', true) WHEN 'on' THEN 'row' ELSE 'holds' END, NEW.slot, NEW.seq);
	RETURN NULL;
END
$$;
COMMENT ON FUNCTION idem.event_changed() IS 'internal: tells the relay of an event that it would not find by its xid';

CREATE OR REPLACE FUNCTION idem.parked_deleted() RETURNS trigger
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	INSERT INTO idem.relay_note (what) VALUES ('holds');
	RETURN NULL;
END
$$;

CREATE OR REPLACE FUNCTION idem.topic_changed() RETURNS trigger
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	INSERT INTO idem.relay_note (what) VALUES ('settings');
	RETURN NULL;
END
$$;

DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'idem.outbox'::regclass AND tgname = 'event_loaded') THEN
	CREATE TRIGGER event_loaded AFTER INSERT ON idem.outbox FOR EACH ROW
		WHEN (NEW.published_at IS NULL AND (NEW.xid <> pg_current_xact_id() OR NEW.slot <> idem.outbox_slot() OR NEW.parked_at IS NOT NULL))
		EXECUTE FUNCTION idem.event_changed();
	CREATE TRIGGER event_changed AFTER UPDATE ON idem.outbox FOR EACH ROW
		WHEN (NEW.published_at IS NULL OR OLD.parked_at IS NOT NULL) EXECUTE FUNCTION idem.event_changed();
	ALTER TABLE idem.outbox ENABLE ALWAYS TRIGGER event_loaded, ENABLE ALWAYS TRIGGER event_changed;
	CREATE TRIGGER settings_changed AFTER INSERT OR UPDATE OR DELETE ON idem.settings EXECUTE FUNCTION idem.topic_changed();
END IF; END $$;
$idem_file$;

-- sql/plain/50_inbox.sql
EXECUTE $idem_file$
--
-- The inbox, as in src/outbox/idem_inbox.c
--

-- A sweep inserts or updates the row of a leaf in each transaction that deletes ids from it.  Rows may be missing.
DO $$ BEGIN IF to_regclass('idem.inbox_swept') IS NULL THEN
	CREATE TABLE idem.inbox_swept (
		slot	smallint PRIMARY KEY,
		sweeps	bigint NOT NULL
	);
END IF; END $$;
COMMENT ON TABLE idem.inbox_swept IS 'internal: lets inbox_apply notice a sweep that its snapshot does not show';
COMMENT ON COLUMN idem.inbox_swept.slot IS 'number of the inbox partition';
COMMENT ON COLUMN idem.inbox_swept.sweeps IS 'how many transactions have deleted ids from it';

CREATE OR REPLACE FUNCTION idem.inbox_slot(event_id uuid) RETURNS smallint
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN coalesce(idem.uuid7_day(event_id) % 64, 64);
END
$$;

CREATE OR REPLACE FUNCTION idem.inbox_id(event_id text) RETURNS uuid
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	given	CONSTANT text COLLATE "C" := event_id;
BEGIN
	-- the usual spelling, which is quicker to recognize, or another that the type uuid takes
	IF idem.is_uuid(given) OR given ~* '^(([0-9a-f]{4}-?){7}[0-9a-f]{4}|[{]([0-9a-f]{4}-?){7}[0-9a-f]{4}[}])$' THEN
		IF given::uuid <> '00000000-0000-0000-0000-000000000000' THEN
			RETURN given::uuid;
		END IF;
	ELSIF idem.check_name(given, 'event_id') !~* E'^[ "''[<{\\\\]|[] "''>]$|^(undefined|null|none|nil|nan)$' THEN
		RETURN "public".idem_event_id('611a84fb-79f6-4f5d-b435-9aa34e877022'::uuid, given);
	END IF;
	RAISE invalid_parameter_value USING MESSAGE = format('event_id must not be "%s"', given), COLUMN = 'event_id',
		DETAIL = 'Programs write this text for a value that is missing or was not decoded.',
		HINT = 'Give the text of the header ce_id. If this text really is the name of an event, give idem_event_id(namespace, name).';
END
$$;

CREATE OR REPLACE FUNCTION idem.inbox_insert(name text, id uuid) RETURNS boolean
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
AS $$
DECLARE
	leaf	CONSTANT smallint := idem.inbox_slot(id);
BEGIN
	INSERT INTO idem.inbox (consumer, event_id, slot) VALUES (name, id, leaf) ON CONFLICT (consumer, event_id, slot) DO NOTHING;
	-- Ids of yesterday and later, and those without a time, are never noted as forgotten.
	IF NOT FOUND OR leaf = 64 OR idem.uuid7_day(id) >= idem.utc_day(idem.clock()) - 1 THEN
		RETURN FOUND;
	END IF;

	-- A sweep that deleted this id has committed by now, but an older snapshot does not show what it noted.  A conflict
	-- with its row then raises 40001.  Unlike FOR SHARE, this also finds a row that is new, and keeps no lock on one.
	IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
		INSERT INTO idem.inbox_swept VALUES (leaf, 0) ON CONFLICT DO NOTHING;
	END IF;
	-- A letter that this transaction has from inbox_take was never applied.
	IF EXISTS (SELECT FROM idem.inbox_forgotten WHERE consumer = name COLLATE "C" AND slot = leaf AND id BETWEEN first_id AND last_id)
		AND NOT EXISTS (SELECT FROM idem.dead_letter WHERE consumer = name COLLATE "C" AND event_id = id AND state = 'applied' AND settled_at = now())
	THEN
		RAISE 'event % is too old to know whether consumer "%" has applied it', id, name USING ERRCODE = 'ID006',
			DETAIL = 'The inbox no longer has the ids of the events that this consumer applied at that time.',
			HINT = 'Roll back, and make the message a dead letter with inbox_fail. See "An event that is too old" in docs/consumers.md.';
	END IF;
	RETURN true;
END
$$;
COMMENT ON FUNCTION idem.inbox_insert(text, uuid) IS 'internal: inbox_apply for checked arguments';

CREATE OR REPLACE FUNCTION "public".inbox_apply(consumer text, event_id text) RETURNS boolean
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN idem.inbox_insert(idem.check_name(consumer, 'consumer'), idem.inbox_id(idem.require_arg(event_id, 'event_id')));
END
$$;

CREATE OR REPLACE FUNCTION idem.inbox_apply_many_text(consumer text, event_ids text[]) RETURNS boolean[]
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	name	CONSTANT text := idem.check_name(consumer, 'consumer');
	is_new	boolean[] := array_fill(false, ARRAY[cardinality(idem.require_arg(event_ids, 'event_ids'))]);
	id		uuid;
	place	integer;
BEGIN
	IF cardinality(event_ids) > 10000 THEN
		PERFORM idem.refuse_arg('event_ids', format('has %s elements', cardinality(event_ids)), 'Apply at most 10000 in one call.');
	END IF;
	-- In the order of the ids, so that two calls with the same events do not deadlock.
	FOR id, place IN SELECT idem.inbox_id(idem.require_arg(e, 'event_ids')), n FROM unnest(event_ids) WITH ORDINALITY AS u (e, n) ORDER BY 1, 2 LOOP
		is_new[place] := idem.inbox_insert(name, id);
	END LOOP;
	RETURN is_new;
END
$$;
$idem_file$;

-- sql/plain/60_sweep.sql
EXECUTE $idem_file$
--
-- The sweep, as in src/sweep
--

CREATE OR REPLACE FUNCTION idem.sweep_records(max_rows integer DEFAULT 1000, OUT records bigint, OUT responses bigint, OUT more boolean)
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	now	CONSTANT timestamptz := idem.clock();
BEGIN
	max_rows := idem.count_arg(max_rows, 'max_rows', 10000);
	WITH due AS MATERIALIZED (
		SELECT ctid AS place, expires_at <= now AS expired FROM idem.idempotency
		WHERE sweep_at <= now AND (expires_at <= now OR (response_expires_at <= now AND num_nonnulls(response_body, response_digest) > 0))
		ORDER BY sweep_at LIMIT max_rows FOR UPDATE SKIP LOCKED
	), deleted AS (
		DELETE FROM idem.idempotency WHERE ctid = ANY (ARRAY(SELECT place FROM due WHERE expired)) RETURNING 1
	), dropped AS (
		UPDATE idem.idempotency SET response_body = NULL, response_digest = NULL, response_headers = '[]', sweep_at = expires_at
		WHERE ctid = ANY (ARRAY(SELECT place FROM due WHERE NOT expired)) RETURNING 1
	)
	SELECT (SELECT count(*) FROM deleted), (SELECT count(*) FROM dropped), count(*) = max_rows INTO records, responses, more FROM due;
	more := more AND records + responses > 0;	-- a trigger may keep them all
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_sweep(max_rows integer, OUT records bigint, OUT responses bigint, OUT more boolean)
	LANGUAGE SQL VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT * FROM idem.sweep_records(max_rows);
END;

CREATE OR REPLACE FUNCTION idem.leaf_day(slot integer) RETURNS integer
	LANGUAGE SQL VOLATILE
	RETURN (idem.utc_day(idem.clock()) - slot) / 64 * 64 + slot;
COMMENT ON FUNCTION idem.leaf_day(integer) IS 'internal: the last UTC day that wrote to a leaf';

-- Returns NULL if rows have to be deleted instead.  On its first day, a leaf with late events is left alone: they
-- may all have expired tomorrow.
CREATE OR REPLACE FUNCTION idem.sweep_truncate(leaf regclass, cutoff timestamptz, first_day boolean, OUT removed bigint)
	LANGUAGE plpgsql VOLATILE SET lock_timeout = '100ms'
AS $$
DECLARE
	needed	boolean;
BEGIN
	-- a subscriber would truncate its own leaf, with rows from elsewhere
	IF EXISTS (SELECT FROM pg_constraint WHERE confrelid = leaf) OR EXISTS (
		SELECT FROM pg_publication_tables JOIN pg_publication USING (pubname)
		WHERE pubtruncate AND format('%I.%I', schemaname, tablename) IN ('idem.outbox', leaf::text))
	THEN
		RETURN;
	END IF;
	-- The first scan has no lock, so that a leaf with a backlog does not hold up the relay.
	EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE (published_at < $1) IS NOT TRUE)', leaf) INTO needed USING cutoff;
	IF NOT needed THEN
		EXECUTE format('LOCK %s IN SHARE ROW EXCLUSIVE MODE', leaf);
		EXECUTE format('SELECT count(*), bool_or((published_at < $1) IS NOT TRUE) FROM %s', leaf) INTO removed, needed USING cutoff;
	END IF;
	IF needed THEN
		removed := CASE WHEN first_day THEN 0 END;
	ELSE
		EXECUTE format('TRUNCATE %s', leaf);
	END IF;
END
$$;
COMMENT ON FUNCTION idem.sweep_truncate(regclass, timestamptz, boolean) IS 'internal: empties a leaf of the outbox if all of its events have expired';

-- Ids from yesterday on only look as if they had a time, and are not noted: they would make new ids too old.
CREATE OR REPLACE FUNCTION idem.sweep_inbox(leaf smallint, first_place tid, next_place tid, cutoff timestamptz, OUT removed bigint)
	LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_custom_plan
AS $$
BEGIN
	WITH deleted AS (
		DELETE FROM idem.inbox WHERE slot = leaf AND ctid = ANY (ARRAY(
			SELECT ctid FROM idem.inbox AS i
			WHERE slot = leaf AND ctid >= first_place AND ctid < next_place AND applied_at < cutoff AND NOT EXISTS (
				SELECT FROM idem.dead_letter AS l WHERE l.consumer = i.consumer AND l.event_id = i.event_id AND l.settled_at IS NULL)
			FOR UPDATE SKIP LOCKED))
		RETURNING consumer, event_id AS id
	), forgotten AS (
		SELECT * FROM deleted WHERE idem.uuid7_day(id) < idem.utc_day(idem.clock()) - 1
	), known AS (
		DELETE FROM idem.inbox_forgotten WHERE ctid = ANY (ARRAY(
			SELECT ctid FROM idem.inbox_forgotten WHERE slot = leaf AND consumer IN (SELECT consumer FROM forgotten) FOR UPDATE SKIP LOCKED))
		RETURNING consumer, ARRAY[first_id, last_id] AS ends
	), noted AS (
		INSERT INTO idem.inbox_forgotten (consumer, slot, first_id, last_id)
		SELECT consumer, leaf, (array_agg(id ORDER BY id))[1], (array_agg(id ORDER BY id DESC))[1]
		FROM (TABLE forgotten UNION ALL SELECT consumer, unnest(ends) FROM known) AS ids GROUP BY consumer
	)
	SELECT count(*) INTO removed FROM deleted;
	IF removed > 0 THEN
		INSERT INTO idem.inbox_swept AS s VALUES (leaf, 1) ON CONFLICT (slot) DO UPDATE SET sweeps = s.sweeps + 1;
	END IF;
END
$$;
COMMENT ON FUNCTION idem.sweep_inbox(smallint, tid, tid, timestamptz) IS 'internal: deletes expired ids from some pages of a leaf, and notes their range';

-- No table has an index on the time of its rows, so each part reads the next 32 pages.  Operators can call this
-- directly: no argument may make it remove what has not expired.
CREATE OR REPLACE FUNCTION idem.sweep_part(name text, slot integer, part integer, OUT removed bigint, OUT responses bigint, OUT more boolean)
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '500ms' SET row_security = off
AS $$
DECLARE
	target		CONSTANT regclass := format('idem.%I', concat(name, to_char(slot, 'FM_00')));
	first_place	CONSTANT tid := format('(%s,0)', part * 32);
	next_place	CONSTANT tid := format('(%s,0)', (part + 1) * 32);
	cutoff		CONSTANT timestamptz := idem.clock() -
		CASE name WHEN 'outbox' THEN idem.duration('event_retention') WHEN 'outbox_once' THEN '0' ELSE idem.duration('inbox_retention') END;
BEGIN
	-- an old snapshot could miss an unpublished event, which TRUNCATE would remove
	PERFORM idem.require('transaction_isolation', NOT idem.keeps_snapshot(), 'Use CALL idem_sweep().');
	IF name = 'idempotency' THEN
		SELECT * INTO removed, responses, more FROM idem.sweep_records();
		RETURN;
	END IF;
	SELECT 0, 0, false INTO removed, responses, more;
	IF (slot < 64 AND idem.leaf_day(slot) >= least(idem.utc_day(cutoff), idem.utc_day(idem.clock()) - 1)) OR pg_relation_size(target) = 0 THEN
		RETURN;
	ELSIF name = 'outbox' AND part = 0 THEN
		removed := idem.sweep_truncate(target, cutoff, first_day => idem.leaf_day(slot) = idem.utc_day(cutoff) - 1);
		IF removed IS NOT NULL THEN
			RETURN;
		END IF;
	END IF;

	IF name = 'inbox' THEN
		removed := idem.sweep_inbox(slot::smallint, first_place, next_place, cutoff);
	ELSE
		EXECUTE format('DELETE FROM ONLY %1$s WHERE ctid = ANY (ARRAY(
				SELECT ctid FROM ONLY %1$s WHERE ctid >= $1 AND ctid < $2 AND %2$I < $3 FOR UPDATE SKIP LOCKED))', target,
			CASE name WHEN 'outbox' THEN 'published_at' WHEN 'outbox_once' THEN 'expires_at'
				WHEN 'dead_letter' THEN 'settled_at' WHEN 'inbox_attempt' THEN 'retry_at' END)
			USING first_place, next_place, cutoff;
		GET DIAGNOSTICS removed = ROW_COUNT;
	END IF;
	more := (part + 1) * 32 < pg_relation_size(target) / current_setting('block_size')::integer;
END
$$;
COMMENT ON FUNCTION idem.sweep_part(text, integer, integer) IS 'internal: one transaction of idem_sweep';

-- A procedure that commits can have neither SECURITY DEFINER nor a SET clause.  So this runs with the caller's
-- rights, and sets the search_path in each transaction.
CREATE OR REPLACE PROCEDURE "public".idem_sweep(INOUT records bigint DEFAULT NULL, INOUT responses bigint DEFAULT NULL,
	INOUT events bigint DEFAULT NULL, INOUT event_ids bigint DEFAULT NULL, INOUT once_keys bigint DEFAULT NULL, INOUT kept_leaves bigint DEFAULT NULL)
	LANGUAGE plpgsql
AS $$
DECLARE
	name	pg_catalog.text;
	slot	integer;
	part	integer;
	swept	pg_catalog.record;
BEGIN
	-- This COMMIT always fails.  Only the message tells whether the later ones would, with 2D000 and no hint.
	BEGIN
		COMMIT;
	EXCEPTION WHEN invalid_transaction_termination THEN
		IF SQLERRM OPERATOR(pg_catalog.=) 'invalid transaction termination' THEN
			RAISE active_sql_transaction USING MESSAGE = 'idem_sweep() cannot run inside a transaction block',
				HINT = 'It commits after each part of its work. Call it by itself.';
		END IF;
	END;
	SELECT 0, 0, 0, 0, 0, 0 INTO records, responses, events, event_ids, once_keys, kept_leaves;

	FOR name, slot IN
		SELECT 'outbox', pg_catalog.generate_series(0, 63) UNION ALL SELECT 'inbox', pg_catalog.generate_series(0, 64)
		UNION ALL SELECT pg_catalog.unnest(ARRAY['idempotency', 'outbox_once', 'dead_letter', 'inbox_attempt']), NULL
	LOOP
		part := 0;
		LOOP
			COMMIT;
			SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
			SET LOCAL search_path = pg_catalog, pg_temp;
			SET LOCAL synchronous_commit = off;		-- no leaf stays locked for a standby
			SET CONSTRAINTS ALL IMMEDIATE;			-- a foreign key fails here, not in COMMIT
			BEGIN
				SELECT * INTO swept FROM idem.sweep_part(name, slot, part);
			EXCEPTION
				WHEN invalid_schema_name THEN		-- idem was dropped
					RAISE;
				WHEN OTHERS THEN
					RAISE WARNING '"idem.%" keeps expired rows until the next sweep: %', concat(name, to_char(slot, 'FM_00')), SQLERRM
						USING ERRCODE = SQLSTATE;
					kept_leaves := kept_leaves + num_nonnulls(slot);
					EXIT;
			END;
			responses := responses + swept.responses;
			CASE name
				WHEN 'idempotency' THEN records := records + swept.removed;
				WHEN 'outbox' THEN events := events + swept.removed;
				WHEN 'inbox' THEN event_ids := event_ids + swept.removed;
				WHEN 'outbox_once' THEN once_keys := once_keys + swept.removed;
				ELSE NULL;
			END CASE;
			EXIT WHEN NOT swept.more;
			part := part + 1;
		END LOOP;
	END LOOP;
	COMMIT;
END
$$;

-- One block of an inbox leaf may stay, since autovacuum leaves so small a table alone.
CREATE OR REPLACE FUNCTION idem.kept_leaves(OUT outbox integer, OUT inbox integer)
	LANGUAGE SQL VOLATILE PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT count(*) FILTER (WHERE name = 'outbox'), count(*) FILTER (WHERE name = 'inbox')
	FROM (VALUES ('outbox', idem.duration('event_retention'), 0), ('inbox', idem.duration('inbox_retention'), 1)) AS roots (name, retention, blocks),
		generate_series(0, 63) AS slot, to_regclass('idem.' || name || to_char(slot, 'FM_00')) AS leaf
	WHERE idem.leaf_day(slot) < idem.utc_day(idem.clock() - retention) - 1
		AND CASE WHEN leaf = ANY (ARRAY(SELECT relation FROM pg_locks JOIN pg_database AS d ON d.oid = database
				WHERE mode = 'AccessExclusiveLock' AND datname = current_database())) THEN false
			ELSE pg_relation_size(leaf) > blocks * current_setting('block_size')::integer END;
END;
$idem_file$;

-- sql/plain/65_pause.sql
EXECUTE $idem_file$
--
-- Pauses, and copies of the database
--

-- A restored dump often gets the OID of the original database, on another server.  So idem.installation also has
-- the outbox's OID and the server's identifier, in its column recovery.  Some providers hide the identifier.
CREATE OR REPLACE FUNCTION idem.origin(OUT database oid, OUT outbox oid, OUT major integer, OUT server bigint)
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	SELECT oid, 'idem.outbox'::regclass, current_setting('server_version_num')::integer / 10000 INTO database, outbox, major
	FROM pg_database WHERE datname = current_database();
	IF has_function_privilege('pg_control_system()', 'EXECUTE') THEN
		server := (pg_control_system()).system_identifier;
	END IF;
END
$$;
COMMENT ON FUNCTION idem.origin() IS 'internal: what tells this database from its copies';
UPDATE idem.installation SET recovery = to_jsonb(idem.origin()) WHERE coalesce(recovery, '') = '';

CREATE OR REPLACE FUNCTION idem.last_seq() RETURNS bigint
	LANGUAGE SQL VOLATILE
	RETURN (SELECT last_value - (NOT is_called)::integer FROM idem.outbox_seq);
COMMENT ON FUNCTION idem.last_seq() IS 'internal: the last number that idem.outbox_seq has given';

-- pg_upgrade keeps the OIDs, and changes both version and identifier.  A clone of a template that never had events,
-- such as a new tenant's database, is no copy.
CREATE OR REPLACE FUNCTION idem.copy_reason() RETURNS text
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	here	CONSTANT jsonb := to_jsonb(idem.origin());
	was		record;
BEGIN
	SELECT count(*) OVER () AS origins, database, published, CASE WHEN recovery LIKE '{%' THEN recovery::jsonb END AS origin
	INTO was FROM idem.installation;
	IF was.origins > 1 OR was.origin ->> 'outbox' <> here ->> 'outbox'
		OR (was.origin ->> 'major' = here ->> 'major' AND was.origin ->> 'server' <> here ->> 'server') THEN
		RETURN 'restored copy';
	ELSIF was.database::text <> here ->> 'database' THEN
		IF was.published OR EXISTS (
			SELECT FROM idem.outbox WHERE abs(age(xmin)) > (SELECT age(xmin) FROM pg_database WHERE datname = current_database()))
		THEN
			RETURN 'clone';
		END IF;
	END IF;
	RETURN NULL;
END
$$;
COMMENT ON FUNCTION idem.copy_reason() IS 'internal: restored copy, clone, or NULL';

CREATE OR REPLACE FUNCTION idem.note_pause(verdict text, topic text, reason text) RETURNS void
	LANGUAGE SQL VOLATILE
BEGIN ATOMIC
	INSERT INTO idem.resolution (verdict, evidence, reason, resolved_by, resolved_at)
	VALUES (verdict, jsonb_strip_nulls(jsonb_build_object('topic', topic)), reason, session_user, clock_timestamp());
	INSERT INTO idem.relay_note (what) VALUES ('holds'), ('settings');
END;
COMMENT ON FUNCTION idem.note_pause(text, text, text) IS 'internal: records who paused or resumed what, and tells the relay';

CREATE OR REPLACE FUNCTION "public".idem_pause(topic text DEFAULT NULL, reason text DEFAULT NULL) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	INSERT INTO idem.paused (reason, topic, detail) VALUES ('operator', topic, reason);
	IF topic IS NOT NULL AND NOT EXISTS (SELECT FROM idem.outbox AS o WHERE o.topic = idem_pause.topic) THEN
		RAISE EXCEPTION 'there is no event of topic "%"', topic
			USING ERRCODE = 'no_data_found', HINT = 'Check the name of the topic. To pause all topics and give a reason, call idem_pause(reason => ''...'').';
	END IF;
	PERFORM idem.note_pause('paused', topic, reason);
END
$$;

-- An event that was written while the sequence was behind may be later than one of its key from the other server.
-- It gets a number beyond the highest, and so do the events of its key that were written here after it.
CREATE OR REPLACE FUNCTION idem.advance_sequences() RETURNS void
	LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	last_attempt	CONSTANT bigint := (SELECT max(attempt) FROM idem.idempotency);
	given			bigint;
	highest			bigint;
BEGIN
	IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
		RAISE EXCEPTION 'idem_resume() must run in a READ COMMITTED transaction'
			USING ERRCODE = 'active_sql_transaction', DETAIL = 'This database has events or records of another server, so its sequences have to be set.';
	END IF;
	LOCK TABLE idem.outbox, idem.idempotency IN SHARE ROW EXCLUSIVE MODE;
	SELECT idem.last_seq(), max(seq) INTO given, highest FROM idem.outbox;
	IF highest > given THEN
		WITH waiting AS (
			SELECT seq, slot, topic, partition_key,
				created_at > min(created_at) FILTER (WHERE seq > given) OVER (PARTITION BY topic, partition_key) AS overtakes
			FROM idem.outbox WHERE published_at IS NULL AND parked_at IS NULL AND partition_key IS NOT NULL
		), own AS (
			SELECT seq, slot, bool_or(overtakes) OVER (PARTITION BY topic, partition_key ORDER BY seq) AS moves FROM waiting WHERE seq <= given
		), late AS (
			SELECT seq, slot, row_number() OVER (ORDER BY seq) AS n FROM own WHERE moves)
		UPDATE idem.outbox AS o SET seq = highest + late.n FROM late WHERE o.seq = late.seq AND o.slot = late.slot;
		-- Unlike setval, this rolls back with the new numbers.
		EXECUTE format('ALTER SEQUENCE idem.outbox_seq RESTART WITH %s', (SELECT max(seq) + 1 FROM idem.outbox));
	END IF;
	PERFORM setval('idem.attempt', greatest(last_value, last_attempt + current_setting('max_connections')::integer)) FROM idem.attempt;
END
$$;
COMMENT ON FUNCTION idem.advance_sequences() IS 'internal: sets the sequences beyond the numbers of another server';

CREATE OR REPLACE FUNCTION idem.take_possession() RETURNS void
	LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF (SELECT max(seq) FROM idem.outbox) > idem.last_seq() OR (SELECT max(attempt) FROM idem.idempotency WHERE state <> 'COMPLETED') >
		(SELECT last_value - (NOT is_called)::integer FROM idem.attempt)
	THEN
		PERFORM idem.advance_sequences();
	END IF;
	PERFORM setval('idem.resolution_resolution_id_seq', max(resolution_id)) FROM idem.resolution
	HAVING max(resolution_id) > (SELECT last_value FROM idem.resolution_resolution_id_seq);
	DELETE FROM idem.installation WHERE (installed_at, database) <> (SELECT installed_at, database FROM idem.installation ORDER BY 1 DESC, 2 DESC LIMIT 1);
	UPDATE idem.installation SET database = o.database, recovery = to_jsonb(o), published = idem.last_seq() > 0 FROM idem.origin() AS o;
END
$$;
COMMENT ON FUNCTION idem.take_possession() IS 'internal: makes the tables this database''s own';

CREATE OR REPLACE FUNCTION "public".idem_resume(topic text DEFAULT NULL) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s'
AS $$
DECLARE
	copied	CONSTANT boolean := topic IS NULL AND idem.copy_reason() IS NOT NULL;
	ended	idem.paused;
BEGIN
	IF topic IS NULL AND EXISTS (SELECT FROM idem.paused WHERE reason = 'tests') THEN
		RAISE EXCEPTION 'this database is marked for tests, and never publishes'
			USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'To remove the mark, the owner runs DELETE FROM idem.paused WHERE reason = ''tests''.';
	END IF;
	-- A restore may have loaded rows before it created the triggers.
	INSERT INTO idem.relay_note (what) VALUES (CASE WHEN copied THEN 'all' ELSE 'holds' END);
	FOR ended IN DELETE FROM idem.paused AS p WHERE p.topic IS NOT DISTINCT FROM idem_resume.topic RETURNING * LOOP
		RAISE NOTICE 'this ends a pause by "%"%', ended.paused_by, coalesce(': ' || coalesce(ended.detail, nullif(ended.reason, 'operator')), '');
	END LOOP;
	IF ended.reason IS NOT NULL OR copied THEN
		PERFORM idem.warn_if_old(min(o.created_at)) FROM idem.outbox AS o
		WHERE o.seq >= (SELECT idem.waiting_from()) AND o.published_at IS NULL AND o.parked_at IS NULL
			AND coalesce(o.topic = idem_resume.topic, NOT EXISTS (SELECT FROM idem.paused AS p WHERE p.topic = o.topic));
	ELSIF topic IS NOT NULL THEN
		RAISE EXCEPTION 'topic "%" is not paused', topic USING ERRCODE = 'no_data_found', HINT = 'The table idem.paused lists what is paused.';
	END IF;
	IF topic IS NULL THEN
		PERFORM idem.take_possession();
		IF EXISTS (SELECT FROM idem.paused) THEN
			RAISE NOTICE 'some topics are still paused' USING HINT = 'The table idem.paused lists them. Call idem_resume(topic => ''...'') for each.';
		END IF;
	END IF;
	IF ended.reason IS NOT NULL OR copied THEN
		PERFORM idem.note_pause('resumed', topic, NULL);
	ELSE
		RAISE NOTICE 'the relay was not paused';
	END IF;
END
$$;
$idem_file$;

-- sql/plain/70_status.sql
EXECUTE $idem_file$
--
-- What the relay is doing
--

-- In place of shared memory.  Unlogged, so that after a crash or a failover nothing is assumed about the outbox.
CREATE UNLOGGED TABLE IF NOT EXISTS idem.relay_report (
	origin		text PRIMARY KEY,
	pid			integer,
	report		jsonb NOT NULL DEFAULT '{}',
	unsent		text[] NOT NULL DEFAULT '{}',
	seen		pg_snapshot,
	oldest		bigint,
	swept_at	timestamptz NOT NULL DEFAULT clock_timestamp()
);
COMMENT ON TABLE idem.relay_report IS 'internal: the last report of the relay; use the view idem.relay_status';
COMMENT ON COLUMN idem.relay_report.unsent IS 'topics of which no waiting event can be in Kafka';
COMMENT ON COLUMN idem.relay_report.oldest IS 'no event with a lower seq waits, as of the snapshot in seen';

CREATE OR REPLACE FUNCTION idem.last_report() RETURNS idem.relay_report
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF pg_is_in_recovery() THEN
		RETURN NULL;
	END IF;
	RETURN (SELECT r FROM idem.relay_report AS r WHERE origin = idem.origin()::text);
END
$$;
COMMENT ON FUNCTION idem.last_report() IS 'internal: the last report, unless it came with a copy';

CREATE OR REPLACE FUNCTION idem.relay_pid() RETURNS integer
	LANGUAGE SQL VOLATILE
	RETURN (SELECT min(pid) FROM pg_locks WHERE locktype = 'advisory' AND granted AND objsubid = 1
		AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
		AND (classid::bigint << 32 | objid::bigint) = (SELECT idem.lock_key('relay', '', '')));
COMMENT ON FUNCTION idem.relay_pid() IS 'internal: the backend that holds the lock of the relay';

CREATE OR REPLACE FUNCTION idem.relay_state(
	OUT pid integer, OUT state text, OUT hint text, OUT brokers text, OUT librdkafka text, OUT started_at timestamptz,
	OUT in_flight bigint, OUT published bigint, OUT failed bigint, OUT last_published_at timestamptz, OUT last_error text,
	OUT last_error_at timestamptz, OUT unmarked bigint, OUT window_rows bigint, OUT trying_keys bigint, OUT held_keys bigint,
	OUT stopped_topics bigint, OUT parked bigint, OUT rebuilds bigint, OUT order_violations bigint)
	LANGUAGE SQL VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT s.* FROM idem.last_report() AS r, jsonb_to_record(CASE
		WHEN pg_is_in_recovery() THEN '{"state": "standby", "hint": "idem-relay works on the primary server."}'
		WHEN r.pid = idem.relay_pid() THEN r.report || jsonb_build_object('pid', r.pid)
		WHEN idem.copy_reason() IS NOT NULL THEN
			'{"state": "paused", "hint": "This database is a copy. Make sure that the original no longer publishes these events, or delete them here. After that, run SELECT idem_resume()."}'
		ELSE coalesce(r.report, '{}') - '{brokers,librdkafka,started_at,in_flight}'::text[] ||
			'{"state": "not running", "hint": "No relay is connected. Start idem-relay, or see its log."}'
	END) AS s (pid integer, state text, hint text, brokers text, librdkafka text, started_at timestamptz,
		in_flight bigint, published bigint, failed bigint, last_published_at timestamptz, last_error text,
		last_error_at timestamptz, unmarked bigint, window_rows bigint, trying_keys bigint, held_keys bigint,
		stopped_topics bigint, parked bigint, rebuilds bigint, order_violations bigint);
END;

CREATE OR REPLACE FUNCTION idem.relay_figures(OUT name text, OUT label text, OUT value double precision) RETURNS SETOF record
	LANGUAGE SQL VOLATILE ROWS 25 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT f ->> 0, f ->> 1, (f ->> 2)::double precision FROM jsonb_array_elements((idem.last_report()).report -> 'figures') AS f;
END;

CREATE OR REPLACE FUNCTION idem.relay_stopped(OUT topic text, OUT cause text, OUT since timestamptz, OUT next_try timestamptz) RETURNS SETOF record
	LANGUAGE SQL VOLATILE ROWS 5 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT * FROM jsonb_to_recordset((idem.last_report()).report -> 'stopped') AS s (topic text, cause text, since timestamptz, next_try timestamptz);
END;

-- The relay takes a topic off the list under the same lock, before it sends the first event.
CREATE OR REPLACE FUNCTION idem.unsent_topics(topic text, keep boolean) RETURNS text[]
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	wanted	CONSTANT text[] := ARRAY(SELECT t FROM unnest((idem.last_report()).unsent) AS t WHERE t = coalesce(topic, t) ORDER BY t);
BEGIN
	IF NOT keep OR wanted = '{}' THEN
		RETURN wanted;
	ELSIF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
		RAISE EXCEPTION 'events of a missing topic can be discarded only in a READ COMMITTED transaction'
			USING ERRCODE = 'active_sql_transaction', HINT = 'Start with BEGIN ISOLATION LEVEL READ COMMITTED.';
	END IF;
	PERFORM pg_advisory_xact_lock(idem.lock_key('topic', t, '')) FROM unnest(wanted) AS t;
	INSERT INTO idem.relay_note (what) VALUES ('discarded');
	RETURN ARRAY(SELECT unnest(wanted) INTERSECT SELECT unnest((idem.last_report()).unsent));
END
$$;

-- Of the events that the relay has not reported on, the first thousand by xid stand for all.
CREATE OR REPLACE FUNCTION idem.waiting_from() RETURNS bigint
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
AS $$
DECLARE
	relay	CONSTANT idem.relay_report := idem.last_report();
	running	CONSTANT xid8[] := ARRAY(SELECT pg_snapshot_xip(relay.seen));
BEGIN
	RETURN least(coalesce(relay.oldest, -9223372036854775808),
		(SELECT min(seq) FROM idem.relay_note),
		(SELECT min(seq) FROM (SELECT seq FROM idem.outbox WHERE xid = ANY (running) ORDER BY xid LIMIT 1000) AS late),
		(SELECT min(seq) FROM (
			SELECT seq FROM idem.outbox WHERE xid >= pg_snapshot_xmax(relay.seen) AND xid < pg_snapshot_xmax(pg_current_snapshot())
			ORDER BY xid LIMIT 1000) AS new));
END
$$;
COMMENT ON FUNCTION idem.waiting_from() IS 'internal: the seq from which events may wait';

-- Counts among 10,000 rows.  The estimate for further rows assumes the same share as among the last 1,000.
CREATE OR REPLACE FUNCTION idem.outbox_waiting(OUT waiting bigint, OUT oldest timestamptz, OUT seen_at timestamptz)
	LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	SET lock_timeout = '1ms' SET plan_cache_mode = force_generic_plan SET enable_sort = off SET jit = off
AS $$
DECLARE
	reached	bigint;
	counted	bigint;
BEGIN
	seen_at := clock_timestamp();
	IF pg_is_in_recovery() THEN
		RETURN;
	END IF;
	SELECT seq INTO reached FROM idem.outbox
	WHERE seq >= (SELECT idem.waiting_from()) AND published_at IS NULL AND parked_at IS NULL ORDER BY seq LIMIT 1;
	SELECT count(*) FILTER (WHERE waits), min(created_at) FILTER (WHERE waits AND isfinite(created_at)), max(seq), count(*) INTO waiting, oldest, reached, counted
	FROM (SELECT seq, created_at, published_at IS NULL AND parked_at IS NULL AS waits FROM idem.outbox WHERE seq >= reached ORDER BY seq LIMIT 10000) AS r;
	IF counted = 10000 THEN
		SELECT waiting + coalesce(avg(waits::integer) * CASE WHEN count(*) < 1000 THEN count(*) ELSE max(seq)::numeric - reached END, 0) INTO waiting
		FROM (SELECT seq, published_at IS NULL AND parked_at IS NULL AS waits FROM idem.outbox WHERE seq > reached ORDER BY seq DESC LIMIT 1000) AS r;
	END IF;
	oldest := CASE WHEN waiting > 0 THEN least(oldest, seen_at) END;
EXCEPTION WHEN lock_not_available THEN
	waiting := NULL;
END
$$;

CREATE OR REPLACE FUNCTION idem.outbox_parked(OUT topic text, OUT events bigint, OUT since timestamptz) RETURNS SETOF record
	LANGUAGE plpgsql VOLATILE ROWS 10 SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms' SET enable_seqscan = off SET jit = off
AS $$
BEGIN
	RETURN QUERY SELECT p.topic, count(*), min(p.parked_at)
	FROM (SELECT o.topic, o.parked_at FROM idem.outbox AS o WHERE o.parked_at IS NOT NULL AND o.published_at IS NULL LIMIT 10000) AS p GROUP BY p.topic;
EXCEPTION WHEN lock_not_available THEN
	RETURN;		-- as in the extension, monitoring does not wait for a locked outbox
END
$$;

CREATE OR REPLACE FUNCTION "public".idem_relay_sweep() RETURNS boolean
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	INSERT INTO idem.relay_note (what) VALUES ('all');
	SELECT idem.relay_pid() IS NOT NULL;
END;
$idem_file$;

-- sql/plain/72_relay.sql
EXECUTE $idem_file$
--
-- What idem-relay calls
--

-- Takes the relay's lock for this session, if it is free, and returns who has it.  A new holder continues from the
-- last report.  Its session ends when it falls silent, so that another instance can take over.
CREATE OR REPLACE FUNCTION idem.relay_start(OUT holder integer, OUT backend integer, OUT outbox oid, OUT seen text, OUT oldest bigint, OUT source text)
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = 0
AS $$
BEGIN
	SELECT idem.relay_pid(), pg_backend_pid(), 'idem.outbox'::regclass, idem.setting('source') INTO holder, backend, outbox, source;
	IF holder = backend THEN
		RAISE EXCEPTION 'this session is shared with another relay'
			USING ERRCODE = 'object_in_use', HINT = 'Connect directly: a transaction pooler does not work.';
	ELSIF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = outbox AND tgname = 'event_loaded') THEN
		RAISE EXCEPTION 'idem.outbox lacks its triggers'
			USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'If the database is being restored, wait until that has finished.';
	ELSIF pg_try_advisory_lock(idem.lock_key('relay', '', '')) THEN
		PERFORM set_config('idle_session_timeout', '45s', false), set_config('idle_in_transaction_session_timeout', '45s', false);
		DELETE FROM idem.relay_report AS r WHERE origin <> idem.origin()::text OR pg_snapshot_xmax(r.seen) > pg_snapshot_xmax(pg_current_snapshot());
		DELETE FROM idem.relay_note WHERE xid >= pg_snapshot_xmax(pg_current_snapshot());	-- of another server
		SELECT backend, coalesce(r.seen, pg_current_snapshot()), coalesce(r.oldest, -9223372036854775808) INTO holder, seen, oldest
		FROM idem.last_report() AS r;
	END IF;
END
$$;
COMMENT ON FUNCTION idem.relay_start() IS 'internal: makes this session the relay';

-- The current snapshot and day.  A transaction above the horizon began to write on that day, so its events are in
-- today's leaf.  everywhere: one below it has ended since the last snapshot.
CREATE OR REPLACE FUNCTION idem.relay_poll(last pg_snapshot, last_slot smallint, last_horizon xid8,
	OUT backend integer, OUT outbox oid, OUT seen text, OUT slot smallint, OUT horizon text, OUT everywhere boolean, OUT last_seq bigint)
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	snapshot	CONSTANT pg_snapshot := pg_current_snapshot();
BEGIN
	backend := pg_backend_pid();
	outbox := 'idem.outbox'::regclass;
	seen := snapshot;
	slot := idem.outbox_slot();
	SELECT last_value - (NOT is_called)::integer INTO last_seq FROM idem.outbox_seq;	-- idem.last_seq() would be planned each time
	horizon := CASE WHEN slot = last_slot THEN last_horizon ELSE pg_current_xact_id() END;
	everywhere := slot <> last_slot OR pg_snapshot_xmax(last) < last_horizon;
	IF pg_snapshot_xmin(last) < last_horizon AND NOT everywhere THEN
		everywhere := EXISTS (SELECT FROM pg_snapshot_xip(last) AS x WHERE x < last_horizon AND pg_visible_in_snapshot(x, snapshot));
	END IF;
END
$$;
COMMENT ON FUNCTION idem.relay_poll(pg_snapshot, smallint, xid8) IS 'internal: the snapshot that the relay compares with its last one';

-- Locks a leaf, or idem.paused for NULL.  False: another session has it, and wait is not set.
-- After a rewrite, an older snapshot would see none of its rows.  The parent comes first, as in DDL, or the two could deadlock.
CREATE OR REPLACE FUNCTION idem.relay_lock(slot integer, wait boolean) RETURNS boolean
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	leaf	CONSTANT regclass := coalesce('idem.outbox_' || lpad(slot::text, 2, '0'), 'idem.paused');
BEGIN
	EXECUTE format('LOCK TABLE ONLY idem.outbox, %s IN ACCESS SHARE MODE %s', leaf, CASE WHEN NOT wait THEN 'NOWAIT' END);
	IF pg_relation_filenode(leaf) <> (SELECT relfilenode FROM pg_class WHERE oid = leaf) THEN
		RAISE EXCEPTION '% was rewritten, and is read again', leaf USING ERRCODE = 'serialization_failure';
	END IF;
	RETURN true;
EXCEPTION WHEN lock_not_available THEN
	IF wait THEN
		RAISE;
	END IF;
	RETURN false;
END
$$;
COMMENT ON FUNCTION idem.relay_lock(integer, boolean) IS 'internal: locks a leaf of the outbox for reading';

-- Pauses a copy, and returns whether it has done so now.
CREATE OR REPLACE FUNCTION idem.relay_look() RETURNS boolean
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	why		CONSTANT text := coalesce(idem.copy_reason(), CASE WHEN (SELECT max(seq) FROM idem.outbox) > idem.last_seq() THEN 'sequence behind' END);
BEGIN
	IF why IS NOT NULL THEN
		INSERT INTO idem.paused (reason) SELECT why
		WHERE NOT EXISTS (SELECT FROM idem.paused WHERE topic IS NULL AND why IN (reason, 'sequence behind'));
		RETURN FOUND;
	END IF;
	-- after a restore of the schema alone, a pg_upgrade, or in a clone without events
	INSERT INTO idem.installation (database, published) SELECT 0, true WHERE NOT EXISTS (SELECT FROM idem.installation);
	UPDATE idem.installation SET database = o.database, recovery = to_jsonb(o) FROM idem.origin() AS o WHERE recovery IS DISTINCT FROM to_jsonb(o)::text;
	RETURN false;
END
$$;
COMMENT ON FUNCTION idem.relay_look() IS 'internal: pauses the relay in a copy';

CREATE OR REPLACE FUNCTION idem.relay_window(OUT window_rows integer, OUT window_bytes bigint)
	LANGUAGE SQL STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT idem.setting('relay_window_rows')::integer, pg_size_bytes(idem.setting('relay_window_bytes'));
END;
COMMENT ON FUNCTION idem.relay_window() IS 'internal: the limits of the relay''s window';

-- The other side of idem.unsent_topics.
CREATE OR REPLACE FUNCTION idem.relay_begin_topic(topic text) RETURNS boolean
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF NOT pg_try_advisory_xact_lock(idem.lock_key('topic', topic, '')) THEN
		RETURN false;
	END IF;
	UPDATE idem.relay_report SET unsent = array_remove(unsent, topic) WHERE topic = ANY (unsent);
	RETURN true;
END
$$;
COMMENT ON FUNCTION idem.relay_begin_topic(text) IS 'internal: whether the first event of a topic may be sent';

-- Only a commit that has written WAL waits for the disk, and thus for earlier marks.
CREATE OR REPLACE FUNCTION idem.relay_flush() RETURNS void
	LANGUAGE SQL VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT idem.durable();
	INSERT INTO idem.relay_note (what) VALUES ('row');
END;
COMMENT ON FUNCTION idem.relay_flush() IS 'internal: flushes the marks of the relay';

-- False: this session does not hold the relay's lock.
CREATE OR REPLACE FUNCTION idem.relay_tell(report jsonb, seen pg_snapshot, oldest bigint) RETURNS boolean
	LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF idem.relay_pid() IS DISTINCT FROM pg_backend_pid() THEN
		RETURN false;
	END IF;
	INSERT INTO idem.relay_report (origin, pid, report, unsent, seen, oldest)
	VALUES (idem.origin()::text, pg_backend_pid(), report,
		ARRAY(SELECT s ->> 'topic' FROM jsonb_array_elements(report -> 'stopped') AS s WHERE s -> 'unsent' = 'true'),
		seen, least(oldest, idem.last_seq()))
	ON CONFLICT (origin) DO UPDATE SET (pid, report, unsent, seen, oldest) = (excluded.pid, excluded.report, excluded.unsent, excluded.seen, excluded.oldest);
	DELETE FROM idem.relay_note WHERE xid < pg_snapshot_xmax(seen) AND pg_visible_in_snapshot(xid, seen);
	-- Without waiting: idem_take_unresolved() locks the row until the end of an operator's transaction.
	UPDATE idem.installation SET published = true
	WHERE ctid IN (SELECT ctid FROM idem.installation WHERE NOT published AND report -> 'published' > '0' FOR NO KEY UPDATE SKIP LOCKED);
	RETURN true;
END
$$;
COMMENT ON FUNCTION idem.relay_tell(jsonb, pg_snapshot, bigint) IS 'internal: stores the report of the relay';

-- The command of the daily sweep, if retention_at has passed since the last one.  done: one has just ended.
CREATE OR REPLACE FUNCTION idem.relay_sweep_due(done boolean) RETURNS text
	LANGUAGE SQL VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	UPDATE idem.relay_report SET swept_at = now() WHERE done;
	INSERT INTO idem.relay_note (what) SELECT 'all' WHERE done;		-- finds rows that were written with triggers disabled
	SELECT 'CALL "public".idem_sweep()'
	FROM idem.relay_report, current_setting('log_timezone') AS zone, CAST(idem.setting('retention_at') AS interval) AS daily
	WHERE (timezone(zone, swept_at) - daily)::date < (timezone(zone, now()) - daily)::date;
END;
COMMENT ON FUNCTION idem.relay_sweep_due(boolean) IS 'internal: whether the relay is to start the daily sweep';

-- The relay names leaves: a statement on idem.outbox would lock all of them.
CREATE OR REPLACE FUNCTION idem.grant_relay_tables(grantee regrole) RETURNS void
	LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	-- idem.outbox_valid looks for UPDATE on the parent before it lets the relay count a refusal of a restored row.
	EXECUTE format('GRANT SELECT ON idem.relay_note, idem.topic, idem.paused TO %s', grantee);
	EXECUTE format('GRANT SELECT, UPDATE (published_at, kafka_partition, kafka_offset, attempts, parked_at, last_error) ON idem.outbox, %s TO %s',
		(SELECT string_agg(inhrelid::regclass::text, ', ') FROM pg_inherits WHERE inhparent = 'idem.outbox'::regclass), grantee);
END
$$;
COMMENT ON FUNCTION idem.grant_relay_tables(regrole) IS 'internal: the part of idem.grant_rights for the tables that idem-relay uses';
$idem_file$;

-- sql/plain/80_id.sql
EXECUTE $idem_file$
--
-- Ids that are not text
--
-- Only a superuser can create a base type, so idem.id is a row type here.  A literal can't be one: the functions take
-- text, and sql/plain/build adds overloads that take idem.id.
--

DO $$
DECLARE
	source text;
BEGIN
	IF to_regtype('idem.id') IS NOT NULL THEN
		RETURN;
	END IF;
	CREATE TYPE idem.id AS (value text);
	FOREACH source IN ARRAY '{smallint,integer,bigint,uuid,bytea}'::text[] LOOP
		EXECUTE format($sql$
			CREATE FUNCTION idem.id_from(value %1$s) RETURNS idem.id LANGUAGE SQL %2$s PARALLEL SAFE RETURN ROW(%3$s)::idem.id;
			COMMENT ON FUNCTION idem.id_from(%1$s) IS 'internal: a value as an id';
			CREATE CAST (%1$s AS idem.id) WITH FUNCTION idem.id_from(%1$s) AS IMPLICIT;
			$sql$, source, CASE source WHEN 'bytea' THEN 'STABLE' ELSE 'IMMUTABLE' END,
			CASE source WHEN 'bytea' THEN 'convert_from(value, ''UTF8'')' ELSE 'value::text' END);
	END LOOP;

	CREATE FUNCTION idem.id_text(id idem.id) RETURNS text LANGUAGE SQL IMMUTABLE PARALLEL SAFE RETURN (id).value;
	CREATE CAST (idem.id AS text) WITH FUNCTION idem.id_text(idem.id);
	CREATE FUNCTION idem.id_text(ids idem.id[]) RETURNS text[] LANGUAGE SQL IMMUTABLE PARALLEL SAFE RETURN ids::text[];
	CREATE FUNCTION idem.id_text(id text) RETURNS text LANGUAGE SQL IMMUTABLE PARALLEL SAFE RETURN id;
	CREATE FUNCTION idem.id_text(ids text[]) RETURNS text[] LANGUAGE SQL IMMUTABLE PARALLEL SAFE RETURN ids;
END
$$;
COMMENT ON TYPE idem.id IS 'argument that is an id: an integer, a UUID or the bytes of a text';
COMMENT ON FUNCTION idem.id_text(idem.id) IS 'internal: an id as text';
COMMENT ON FUNCTION idem.id_text(idem.id[]) IS 'internal: ids as text';
COMMENT ON FUNCTION idem.id_text(text) IS 'internal: an id as text';
COMMENT ON FUNCTION idem.id_text(text[]) IS 'internal: ids as text';
$idem_file$;

-- sql/plain/85_uninstall.sql
EXECUTE $idem_file$
-- idem.uninstall() -> void
--
-- Drops the plain SQL install with all its rows, as DROP EXTENSION does.  Raises 2BP01 if an object outside
-- the schema idem depends on it.
CREATE OR REPLACE FUNCTION idem.uninstall() RETURNS void
	LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET client_min_messages = warning
AS $$
DECLARE
	routines	CONSTANT oid[] := ARRAY(SELECT idem.routines());
	dependents	text;
BEGIN
	WITH ours (classid, objid) AS (
		SELECT tableoid, oid FROM pg_proc WHERE oid = ANY (routines)
		UNION ALL
		SELECT tableoid, oid FROM pg_class WHERE relnamespace = 'idem'::regnamespace
		UNION ALL
		SELECT tableoid, oid FROM pg_type WHERE typnamespace = 'idem'::regnamespace
		UNION ALL
		SELECT tableoid, oid FROM pg_cast WHERE castfunc = ANY (routines)
	), others AS MATERIALIZED (
		SELECT * FROM pg_depend WHERE deptype = 'n' AND (refclassid, refobjid) IN (TABLE ours) AND (classid, objid) NOT IN (TABLE ours))
	SELECT string_agg(DISTINCT pg_describe_object(classid, objid, objsubid), ', ') INTO dependents
	FROM others WHERE (pg_identify_object_as_address(classid, objid, objsubid)).object_names[1] <> 'idem';
	IF dependents IS NOT NULL THEN
		RAISE EXCEPTION 'cannot drop idem because other objects depend on it'
			USING ERRCODE = 'dependent_objects_still_exist', DETAIL = dependents, HINT = 'Drop these objects first.';
	END IF;
	EXECUTE format('DROP ROUTINE %s CASCADE; DROP SCHEMA idem CASCADE', array_to_string(routines::regprocedure[], ', '));
END
$$;
COMMENT ON FUNCTION idem.uninstall() IS 'drops the plain SQL install with all its rows';
$idem_file$;

-- overloads for ids that are not text
EXECUTE $idem_file$
CREATE OR REPLACE FUNCTION "public".idem_try_insert(principal_id idem.id, idempotency_key text, request_hash bytea, operation text DEFAULT NULL, lease interval DEFAULT NULL, call_timeout interval DEFAULT NULL, dedup_window interval DEFAULT NULL, context jsonb DEFAULT NULL, also_accept bytea[] DEFAULT '{}', retention interval DEFAULT NULL) RETURNS idem.idem_claim
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_try_insert(idem.id_text(principal_id), idempotency_key, request_hash, operation, lease, call_timeout, dedup_window, context, also_accept, retention); END $$;
CREATE OR REPLACE FUNCTION "public".idem_try_insert(principal_id text, idempotency_key idem.id, request_hash bytea, operation text DEFAULT NULL, lease interval DEFAULT NULL, call_timeout interval DEFAULT NULL, dedup_window interval DEFAULT NULL, context jsonb DEFAULT NULL, also_accept bytea[] DEFAULT '{}', retention interval DEFAULT NULL) RETURNS idem.idem_claim
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_try_insert(principal_id, idem.id_text(idempotency_key), request_hash, operation, lease, call_timeout, dedup_window, context, also_accept, retention); END $$;
CREATE OR REPLACE FUNCTION "public".idem_try_insert(principal_id idem.id, idempotency_key idem.id, request_hash bytea, operation text DEFAULT NULL, lease interval DEFAULT NULL, call_timeout interval DEFAULT NULL, dedup_window interval DEFAULT NULL, context jsonb DEFAULT NULL, also_accept bytea[] DEFAULT '{}', retention interval DEFAULT NULL) RETURNS idem.idem_claim
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_try_insert(idem.id_text(principal_id), idem.id_text(idempotency_key), request_hash, operation, lease, call_timeout, dedup_window, context, also_accept, retention); END $$;
CREATE OR REPLACE FUNCTION "public".idem_try_insert_many(principal_id text, idempotency_keys anycompatiblearray, request_hashes bytea[], operation text DEFAULT NULL, lease interval DEFAULT NULL, call_timeout interval DEFAULT NULL, dedup_window interval DEFAULT NULL, context jsonb DEFAULT NULL, also_accept bytea[] DEFAULT '{}', retention interval DEFAULT NULL, OUT ord integer, OUT idempotency_key text, OUT outcome text, OUT run boolean, OUT changed boolean, OUT attempt bigint, OUT resource_id uuid, OUT call_deadline timestamptz, OUT claim_context jsonb, OUT retry_after integer, OUT expires_at timestamptz, OUT status integer, OUT headers jsonb, OUT body bytea) RETURNS SETOF record
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 1000 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN QUERY SELECT * FROM idem.idem_try_insert_many_text(principal_id, idem.id_text(idempotency_keys), request_hashes, operation, lease, call_timeout, dedup_window, context, also_accept, retention); END $$;
CREATE OR REPLACE FUNCTION "public".idem_try_insert_many(principal_id idem.id, idempotency_keys anycompatiblearray, request_hashes bytea[], operation text DEFAULT NULL, lease interval DEFAULT NULL, call_timeout interval DEFAULT NULL, dedup_window interval DEFAULT NULL, context jsonb DEFAULT NULL, also_accept bytea[] DEFAULT '{}', retention interval DEFAULT NULL, OUT ord integer, OUT idempotency_key text, OUT outcome text, OUT run boolean, OUT changed boolean, OUT attempt bigint, OUT resource_id uuid, OUT call_deadline timestamptz, OUT claim_context jsonb, OUT retry_after integer, OUT expires_at timestamptz, OUT status integer, OUT headers jsonb, OUT body bytea) RETURNS SETOF record
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 1000 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN QUERY SELECT * FROM idem.idem_try_insert_many_text(idem.id_text(principal_id), idem.id_text(idempotency_keys), request_hashes, operation, lease, call_timeout, dedup_window, context, also_accept, retention); END $$;
CREATE OR REPLACE FUNCTION "public".idem_lookup(principal_id idem.id, idempotency_key text) RETURNS SETOF idem.idem_claim
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 1 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN QUERY SELECT * FROM "public".idem_lookup(idem.id_text(principal_id), idempotency_key); END $$;
CREATE OR REPLACE FUNCTION "public".idem_lookup(principal_id text, idempotency_key idem.id) RETURNS SETOF idem.idem_claim
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 1 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN QUERY SELECT * FROM "public".idem_lookup(principal_id, idem.id_text(idempotency_key)); END $$;
CREATE OR REPLACE FUNCTION "public".idem_lookup(principal_id idem.id, idempotency_key idem.id) RETURNS SETOF idem.idem_claim
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 1 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN QUERY SELECT * FROM "public".idem_lookup(idem.id_text(principal_id), idem.id_text(idempotency_key)); END $$;
CREATE OR REPLACE FUNCTION "public".idem_key(header idem.id) RETURNS text
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_key(idem.id_text(header)); END $$;
CREATE OR REPLACE FUNCTION "public".idem_step_key(saga idem.id, step text, generation integer DEFAULT 1) RETURNS text
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_step_key(idem.id_text(saga), step, generation); END $$;
CREATE OR REPLACE FUNCTION "public".idem_renew(principal_id idem.id, idempotency_key text, attempt bigint, lease interval DEFAULT NULL) RETURNS timestamptz
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_renew(idem.id_text(principal_id), idempotency_key, attempt, lease); END $$;
CREATE OR REPLACE FUNCTION "public".idem_renew(principal_id text, idempotency_key idem.id, attempt bigint, lease interval DEFAULT NULL) RETURNS timestamptz
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_renew(principal_id, idem.id_text(idempotency_key), attempt, lease); END $$;
CREATE OR REPLACE FUNCTION "public".idem_renew(principal_id idem.id, idempotency_key idem.id, attempt bigint, lease interval DEFAULT NULL) RETURNS timestamptz
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_renew(idem.id_text(principal_id), idem.id_text(idempotency_key), attempt, lease); END $$;
CREATE OR REPLACE FUNCTION "public".idem_before_call(principal_id idem.id, idempotency_key text, attempt bigint, timeout interval, dedup_window interval DEFAULT '0') RETURNS timestamptz
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_before_call(idem.id_text(principal_id), idempotency_key, attempt, timeout, dedup_window); END $$;
CREATE OR REPLACE FUNCTION "public".idem_before_call(principal_id text, idempotency_key idem.id, attempt bigint, timeout interval, dedup_window interval DEFAULT '0') RETURNS timestamptz
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_before_call(principal_id, idem.id_text(idempotency_key), attempt, timeout, dedup_window); END $$;
CREATE OR REPLACE FUNCTION "public".idem_before_call(principal_id idem.id, idempotency_key idem.id, attempt bigint, timeout interval, dedup_window interval DEFAULT '0') RETURNS timestamptz
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_before_call(idem.id_text(principal_id), idem.id_text(idempotency_key), attempt, timeout, dedup_window); END $$;
CREATE OR REPLACE FUNCTION "public".idem_complete(principal_id idem.id, idempotency_key text, attempt bigint, status integer, body bytea, headers jsonb DEFAULT '[["content-type", "application/json"]]', retention interval DEFAULT NULL) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_complete(idem.id_text(principal_id), idempotency_key, attempt, status, body, headers, retention); END $$;
CREATE OR REPLACE FUNCTION "public".idem_complete(principal_id text, idempotency_key idem.id, attempt bigint, status integer, body bytea, headers jsonb DEFAULT '[["content-type", "application/json"]]', retention interval DEFAULT NULL) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_complete(principal_id, idem.id_text(idempotency_key), attempt, status, body, headers, retention); END $$;
CREATE OR REPLACE FUNCTION "public".idem_complete(principal_id idem.id, idempotency_key idem.id, attempt bigint, status integer, body bytea, headers jsonb DEFAULT '[["content-type", "application/json"]]', retention interval DEFAULT NULL) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_complete(idem.id_text(principal_id), idem.id_text(idempotency_key), attempt, status, body, headers, retention); END $$;
CREATE OR REPLACE FUNCTION "public".idem_complete(principal_id idem.id, idempotency_key text, attempt bigint, status integer, body text, headers jsonb DEFAULT '[["content-type", "application/json"]]', retention interval DEFAULT NULL) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_complete(idem.id_text(principal_id), idempotency_key, attempt, status, body, headers, retention); END $$;
CREATE OR REPLACE FUNCTION "public".idem_complete(principal_id text, idempotency_key idem.id, attempt bigint, status integer, body text, headers jsonb DEFAULT '[["content-type", "application/json"]]', retention interval DEFAULT NULL) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_complete(principal_id, idem.id_text(idempotency_key), attempt, status, body, headers, retention); END $$;
CREATE OR REPLACE FUNCTION "public".idem_complete(principal_id idem.id, idempotency_key idem.id, attempt bigint, status integer, body text, headers jsonb DEFAULT '[["content-type", "application/json"]]', retention interval DEFAULT NULL) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_complete(idem.id_text(principal_id), idem.id_text(idempotency_key), attempt, status, body, headers, retention); END $$;
CREATE OR REPLACE FUNCTION "public".idem_complete(principal_id idem.id, idempotency_key text, attempt bigint, status integer, body jsonb, headers jsonb DEFAULT '[["content-type", "application/json"]]', retention interval DEFAULT NULL) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_complete(idem.id_text(principal_id), idempotency_key, attempt, status, body, headers, retention); END $$;
CREATE OR REPLACE FUNCTION "public".idem_complete(principal_id text, idempotency_key idem.id, attempt bigint, status integer, body jsonb, headers jsonb DEFAULT '[["content-type", "application/json"]]', retention interval DEFAULT NULL) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_complete(principal_id, idem.id_text(idempotency_key), attempt, status, body, headers, retention); END $$;
CREATE OR REPLACE FUNCTION "public".idem_complete(principal_id idem.id, idempotency_key idem.id, attempt bigint, status integer, body jsonb, headers jsonb DEFAULT '[["content-type", "application/json"]]', retention interval DEFAULT NULL) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_complete(idem.id_text(principal_id), idem.id_text(idempotency_key), attempt, status, body, headers, retention); END $$;
CREATE OR REPLACE FUNCTION "public".idem_mark_unknown(principal_id idem.id, idempotency_key text, attempt bigint, reason text DEFAULT NULL, external_ref text DEFAULT NULL, status integer DEFAULT 202) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_mark_unknown(idem.id_text(principal_id), idempotency_key, attempt, reason, external_ref, status); END $$;
CREATE OR REPLACE FUNCTION "public".idem_mark_unknown(principal_id text, idempotency_key idem.id, attempt bigint, reason text DEFAULT NULL, external_ref text DEFAULT NULL, status integer DEFAULT 202) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_mark_unknown(principal_id, idem.id_text(idempotency_key), attempt, reason, external_ref, status); END $$;
CREATE OR REPLACE FUNCTION "public".idem_mark_unknown(principal_id idem.id, idempotency_key idem.id, attempt bigint, reason text DEFAULT NULL, external_ref text DEFAULT NULL, status integer DEFAULT 202) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_mark_unknown(idem.id_text(principal_id), idem.id_text(idempotency_key), attempt, reason, external_ref, status); END $$;
CREATE OR REPLACE FUNCTION "public".idem_yield(principal_id idem.id, idempotency_key text, attempt bigint) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_yield(idem.id_text(principal_id), idempotency_key, attempt); END $$;
CREATE OR REPLACE FUNCTION "public".idem_yield(principal_id text, idempotency_key idem.id, attempt bigint) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_yield(principal_id, idem.id_text(idempotency_key), attempt); END $$;
CREATE OR REPLACE FUNCTION "public".idem_yield(principal_id idem.id, idempotency_key idem.id, attempt bigint) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_yield(idem.id_text(principal_id), idem.id_text(idempotency_key), attempt); END $$;
CREATE OR REPLACE FUNCTION "public".idem_yield(principal_id idem.id, idempotency_key text, attempt bigint, delay interval) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_yield(idem.id_text(principal_id), idempotency_key, attempt, delay); END $$;
CREATE OR REPLACE FUNCTION "public".idem_yield(principal_id text, idempotency_key idem.id, attempt bigint, delay interval) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_yield(principal_id, idem.id_text(idempotency_key), attempt, delay); END $$;
CREATE OR REPLACE FUNCTION "public".idem_yield(principal_id idem.id, idempotency_key idem.id, attempt bigint, delay interval) RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_yield(idem.id_text(principal_id), idem.id_text(idempotency_key), attempt, delay); END $$;
CREATE OR REPLACE FUNCTION "public".idem_resolve(principal_id idem.id, idempotency_key text, verdict text, evidence jsonb, status integer, body bytea, headers jsonb DEFAULT '[["content-type", "application/json"]]') RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_resolve(idem.id_text(principal_id), idempotency_key, verdict, evidence, status, body, headers); END $$;
CREATE OR REPLACE FUNCTION "public".idem_resolve(principal_id text, idempotency_key idem.id, verdict text, evidence jsonb, status integer, body bytea, headers jsonb DEFAULT '[["content-type", "application/json"]]') RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_resolve(principal_id, idem.id_text(idempotency_key), verdict, evidence, status, body, headers); END $$;
CREATE OR REPLACE FUNCTION "public".idem_resolve(principal_id idem.id, idempotency_key idem.id, verdict text, evidence jsonb, status integer, body bytea, headers jsonb DEFAULT '[["content-type", "application/json"]]') RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_resolve(idem.id_text(principal_id), idem.id_text(idempotency_key), verdict, evidence, status, body, headers); END $$;
CREATE OR REPLACE FUNCTION "public".idem_resolve(principal_id idem.id, idempotency_key text, verdict text, evidence jsonb, status integer, body text, headers jsonb DEFAULT '[["content-type", "application/json"]]') RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_resolve(idem.id_text(principal_id), idempotency_key, verdict, evidence, status, body, headers); END $$;
CREATE OR REPLACE FUNCTION "public".idem_resolve(principal_id text, idempotency_key idem.id, verdict text, evidence jsonb, status integer, body text, headers jsonb DEFAULT '[["content-type", "application/json"]]') RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_resolve(principal_id, idem.id_text(idempotency_key), verdict, evidence, status, body, headers); END $$;
CREATE OR REPLACE FUNCTION "public".idem_resolve(principal_id idem.id, idempotency_key idem.id, verdict text, evidence jsonb, status integer, body text, headers jsonb DEFAULT '[["content-type", "application/json"]]') RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_resolve(idem.id_text(principal_id), idem.id_text(idempotency_key), verdict, evidence, status, body, headers); END $$;
CREATE OR REPLACE FUNCTION "public".idem_resolve(principal_id idem.id, idempotency_key text, verdict text, evidence jsonb, status integer, body jsonb, headers jsonb DEFAULT '[["content-type", "application/json"]]') RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_resolve(idem.id_text(principal_id), idempotency_key, verdict, evidence, status, body, headers); END $$;
CREATE OR REPLACE FUNCTION "public".idem_resolve(principal_id text, idempotency_key idem.id, verdict text, evidence jsonb, status integer, body jsonb, headers jsonb DEFAULT '[["content-type", "application/json"]]') RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_resolve(principal_id, idem.id_text(idempotency_key), verdict, evidence, status, body, headers); END $$;
CREATE OR REPLACE FUNCTION "public".idem_resolve(principal_id idem.id, idempotency_key idem.id, verdict text, evidence jsonb, status integer, body jsonb, headers jsonb DEFAULT '[["content-type", "application/json"]]') RETURNS idem.idem_http
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_resolve(idem.id_text(principal_id), idem.id_text(idempotency_key), verdict, evidence, status, body, headers); END $$;
CREATE OR REPLACE FUNCTION "public".idem_withdraw(principal_id idem.id, idempotency_key text, reason text, evidence jsonb DEFAULT NULL) RETURNS text
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_withdraw(idem.id_text(principal_id), idempotency_key, reason, evidence); END $$;
CREATE OR REPLACE FUNCTION "public".idem_withdraw(principal_id text, idempotency_key idem.id, reason text, evidence jsonb DEFAULT NULL) RETURNS text
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_withdraw(principal_id, idem.id_text(idempotency_key), reason, evidence); END $$;
CREATE OR REPLACE FUNCTION "public".idem_withdraw(principal_id idem.id, idempotency_key idem.id, reason text, evidence jsonb DEFAULT NULL) RETURNS text
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_withdraw(idem.id_text(principal_id), idem.id_text(idempotency_key), reason, evidence); END $$;
CREATE OR REPLACE FUNCTION "public".idem_call_key(namespace text, principal_id idem.id, idempotency_key text, request_hash bytea) RETURNS uuid
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_call_key(namespace, idem.id_text(principal_id), idempotency_key, request_hash); END $$;
CREATE OR REPLACE FUNCTION "public".idem_call_key(namespace text, principal_id text, idempotency_key idem.id, request_hash bytea) RETURNS uuid
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_call_key(namespace, principal_id, idem.id_text(idempotency_key), request_hash); END $$;
CREATE OR REPLACE FUNCTION "public".idem_call_key(namespace text, principal_id idem.id, idempotency_key idem.id, request_hash bytea) RETURNS uuid
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_call_key(namespace, idem.id_text(principal_id), idem.id_text(idempotency_key), request_hash); END $$;
CREATE OR REPLACE FUNCTION "public".idem_confirm(principal_id idem.id, idempotency_key text, attempt bigint) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN PERFORM "public".idem_confirm(idem.id_text(principal_id), idempotency_key, attempt); END $$;
CREATE OR REPLACE FUNCTION "public".idem_confirm(principal_id text, idempotency_key idem.id, attempt bigint) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN PERFORM "public".idem_confirm(principal_id, idem.id_text(idempotency_key), attempt); END $$;
CREATE OR REPLACE FUNCTION "public".idem_confirm(principal_id idem.id, idempotency_key idem.id, attempt bigint) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN PERFORM "public".idem_confirm(idem.id_text(principal_id), idem.id_text(idempotency_key), attempt); END $$;
CREATE OR REPLACE FUNCTION "public".idem_erase(principal_id idem.id, reason text DEFAULT NULL, dry_run boolean DEFAULT false) RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".idem_erase(idem.id_text(principal_id), reason, dry_run); END $$;
CREATE OR REPLACE FUNCTION "public".outbox_emit(topic text, key text, event_type text, payload jsonb, headers jsonb DEFAULT NULL, once_key text DEFAULT NULL, aggregate_type text DEFAULT NULL, aggregate_id anycompatible DEFAULT NULL::text, payload_bytes bytea DEFAULT NULL, ordered boolean DEFAULT false) RETURNS uuid
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN idem.outbox_emit_text(topic, key, event_type, payload, headers, once_key, aggregate_type, idem.id_text(aggregate_id), payload_bytes, ordered); END $$;
CREATE OR REPLACE FUNCTION "public".outbox_emit(topic text, key idem.id, event_type text, payload jsonb, headers jsonb DEFAULT NULL, once_key text DEFAULT NULL, aggregate_type text DEFAULT NULL, aggregate_id anycompatible DEFAULT NULL::text, payload_bytes bytea DEFAULT NULL, ordered boolean DEFAULT false) RETURNS uuid
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN idem.outbox_emit_text(topic, idem.id_text(key), event_type, payload, headers, once_key, aggregate_type, idem.id_text(aggregate_id), payload_bytes, ordered); END $$;
CREATE OR REPLACE FUNCTION "public".idem_requeue(event_id uuid DEFAULT NULL, topic text DEFAULT NULL, key anycompatible DEFAULT NULL::text, reason text DEFAULT NULL, dry_run boolean DEFAULT false, expected bigint DEFAULT NULL) RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN idem.idem_requeue_text(event_id, topic, idem.id_text(key), reason, dry_run, expected); END $$;
CREATE OR REPLACE FUNCTION "public".idem_discard(event_id uuid DEFAULT NULL, topic text DEFAULT NULL, key anycompatible DEFAULT NULL::text, reason text DEFAULT NULL, dry_run boolean DEFAULT false, expected bigint DEFAULT NULL) RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN idem.idem_discard_text(event_id, topic, idem.id_text(key), reason, dry_run, expected); END $$;
CREATE OR REPLACE FUNCTION "public".idem_resend(event_id uuid DEFAULT NULL, topic text DEFAULT NULL, key anycompatible DEFAULT NULL::text, since timestamptz DEFAULT NULL, until timestamptz DEFAULT NULL, reason text DEFAULT NULL, dry_run boolean DEFAULT false, expected bigint DEFAULT NULL) RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN idem.idem_resend_text(event_id, topic, idem.id_text(key), since, until, reason, dry_run, expected); END $$;
CREATE OR REPLACE FUNCTION "public".inbox_apply(consumer text, event_id idem.id) RETURNS boolean
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN "public".inbox_apply(consumer, idem.id_text(event_id)); END $$;
CREATE OR REPLACE FUNCTION "public".inbox_apply_many(consumer text, event_ids anycompatiblearray) RETURNS boolean[]
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN idem.inbox_apply_many_text(consumer, idem.id_text(event_ids)); END $$;
CREATE OR REPLACE FUNCTION "public".inbox_apply_many(consumer idem.id, event_ids anycompatiblearray) RETURNS boolean[]
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN idem.inbox_apply_many_text(idem.id_text(consumer), idem.id_text(event_ids)); END $$;
CREATE OR REPLACE FUNCTION "public".inbox_requeue(consumer text, event_id anycompatible DEFAULT NULL::text, topic text DEFAULT NULL, reason text DEFAULT NULL, evidence jsonb DEFAULT NULL, dry_run boolean DEFAULT false, expected bigint DEFAULT NULL) RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN idem.inbox_requeue_text(consumer, idem.id_text(event_id), topic, reason, evidence, dry_run, expected); END $$;
CREATE OR REPLACE FUNCTION "public".inbox_discard(consumer text, event_id anycompatible DEFAULT NULL::text, topic text DEFAULT NULL, reason text DEFAULT NULL, dry_run boolean DEFAULT false, expected bigint DEFAULT NULL) RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN idem.inbox_discard_text(consumer, idem.id_text(event_id), topic, reason, dry_run, expected); END $$;
CREATE OR REPLACE FUNCTION idem.test_end_lease(principal_id idem.id, idempotency_key text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN PERFORM idem.test_end_lease(idem.id_text(principal_id), idempotency_key); END $$;
CREATE OR REPLACE FUNCTION idem.test_end_lease(principal_id text, idempotency_key idem.id) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN PERFORM idem.test_end_lease(principal_id, idem.id_text(idempotency_key)); END $$;
CREATE OR REPLACE FUNCTION idem.test_end_lease(principal_id idem.id, idempotency_key idem.id) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN PERFORM idem.test_end_lease(idem.id_text(principal_id), idem.id_text(idempotency_key)); END $$;
$idem_file$;

	-- New objects lose what ALTER DEFAULT PRIVILEGES gave them.  The others keep their grants.
	FOR statement IN
		SELECT DISTINCT format('REVOKE ALL ON %s FROM %s', o.object, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END)
		FROM idem.objects() AS o, aclexplode(o.acl) AS a
		WHERE o.object <> ALL (existing) AND a.grantee <> a.grantor
	LOOP
		EXECUTE statement;
	END LOOP;

-- sql/parts/91_privileges.sql
EXECUTE $idem_file$
--
-- Privileges: nothing to PUBLIC
--
-- PUBLIC keeps the right on the functions that convert an argument to text.  They run before the function
-- that is called.  Without this right, the error would name them, and not the function that the role may not
-- call.
--
-- Types are not for PUBLIC either: a role that may use a type can create a column of it, and then the type
-- can't be changed or dropped.  (The row types of tables keep their rights: pg_dump would warn about each.)
--

DO $$
DECLARE
	object text;
BEGIN
	FOR object IN
		SELECT 'ROUTINE ' || idem.routines()::regprocedure
		UNION ALL
		SELECT 'TYPE ' || t.oid::regtype
		FROM pg_type AS t
		LEFT JOIN pg_class AS c ON c.oid = t.typrelid
		WHERE t.typnamespace = 'idem'::regnamespace AND t.typelem = 0 AND (c.relkind = 'c' OR t.typrelid = 0)
	LOOP
		EXECUTE format('REVOKE ALL ON %s FROM PUBLIC', object);
	END LOOP;
END
$$;

-- Monitoring roles may read the figures.  These have no content of events or records.
GRANT USAGE ON SCHEMA idem TO pg_monitor;
GRANT SELECT ON idem.relay_status, idem.stopped_topics, idem.metrics, idem.paused TO pg_monitor;
GRANT EXECUTE ON FUNCTION idem.relay_state(), idem.relay_figures(), idem.relay_stopped(), idem.outbox_waiting(), idem.outbox_parked(), idem.kept_leaves(), "public".idem_health(interval, boolean) TO pg_monitor;

-- pg_dump reads these sequences even with --schema-only, which the owner of the database must be able to run.
GRANT USAGE ON SCHEMA idem TO pg_database_owner;
GRANT SELECT ON SEQUENCE idem.attempt, idem.outbox_seq, idem.resolution_resolution_id_seq TO pg_database_owner;
$idem_file$;

	PERFORM set_config('standard_conforming_strings', callers_strings, true), set_config('client_min_messages', callers_level, true),
		set_config('search_path', callers_path, true);
EXCEPTION WHEN duplicate_schema OR duplicate_function OR invalid_schema_name OR insufficient_privilege THEN
	-- The same error without its context, which is the text of a whole file.
	GET STACKED DIAGNOSTICS hint = PG_EXCEPTION_HINT;
	RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM,
		HINT = coalesce(nullif(hint, ''), 'You need CREATE on the database and on the schema "public", and the use of pgcrypto.');
END
$idem_install$;
