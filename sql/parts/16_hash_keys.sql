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
	AS 'MODULE_PATHNAME', 'hash_key_add'
	LANGUAGE C VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION idem.hash_key_add(text) IS 'makes a key of keyed hashes, with a random secret';

-- idem.hash_key_import(key_id, secret) -> void
--
-- Makes a key with a secret that another server has as well.  The server may log a statement and its
-- parameters.  So read the secret from a file of the server, with pg_read_binary_file.
-- docs/backups.md says how to copy keys between servers.  idem.grant_rights gives the right to call
-- this function to nobody.
--
--	key_id	a name, 1 to 255 characters, no control characters
--	secret	32 to 1,024 bytes
--
-- Raises 22004, 22023, 25006, 42710.
CREATE OR REPLACE FUNCTION idem.hash_key_import(key_id text, secret bytea) RETURNS void
	AS 'MODULE_PATHNAME', 'hash_key_import'
	LANGUAGE C VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION idem.hash_key_import(text, bytea) IS 'makes a key of keyed hashes, with a secret that exists elsewhere';

-- idem.hash_key_retire(key_id) -> void
--
-- Deletes a key.  No hash can be made with it any more.  So call this only when all records that
-- were claimed with it have expired.
--
-- Raises 22004, 22023, 25006, 42704 (no such key).
CREATE OR REPLACE FUNCTION idem.hash_key_retire(key_id text) RETURNS void
	AS 'MODULE_PATHNAME', 'hash_key_retire'
	LANGUAGE C VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION idem.hash_key_retire(text) IS 'deletes a key of keyed hashes';

-- idem.hash_hmac(key_id, message) -> bytea
--
-- HMAC-SHA-256 (RFC 2104; 32 bytes) of a message with the secret of a key; NULL for a NULL message.
-- idem_request_hmac calls it.
--
-- Raises 22004, 22023, 42704 (no such key).
CREATE OR REPLACE FUNCTION idem.hash_hmac(key_id text, message bytea) RETURNS bytea
	AS 'MODULE_PATHNAME', 'hash_hmac'
	LANGUAGE C STABLE PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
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
CREATE OR REPLACE FUNCTION @extschema@.idem_request_hmac(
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
	RETURN idem.hash_hmac(key_id, @extschema@.idem_request_hash(method, path, body, include, exclude, optional, mode));
COMMENT ON FUNCTION @extschema@.idem_request_hmac(text, text, text, jsonb, text[], text[], text[], text)
	IS 'a keyed hash of a request: HMAC-SHA-256 over its idem_request_hash';

CREATE OR REPLACE FUNCTION @extschema@.idem_request_hmac(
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
	RETURN idem.hash_hmac(key_id, @extschema@.idem_request_hash(method, path, body, include, exclude, optional, mode));
COMMENT ON FUNCTION @extschema@.idem_request_hmac(text, text, text, text, text[], text[], text[], text)
	IS 'a keyed hash of a request with a body of JSON text: HMAC-SHA-256 over its idem_request_hash';

CREATE OR REPLACE FUNCTION @extschema@.idem_request_hmac(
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
	RETURN idem.hash_hmac(key_id, @extschema@.idem_request_hash(method, path, body, include, exclude, optional, mode));
COMMENT ON FUNCTION @extschema@.idem_request_hmac(text, text, text, bytea, text[], text[], text[], text)
	IS 'a keyed hash of a request with the bytes of a body: HMAC-SHA-256 over its idem_request_hash';
