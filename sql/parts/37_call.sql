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
CREATE OR REPLACE FUNCTION @extschema@.idem_call_key(namespace text, principal_id idem.id, idempotency_key idem.id, request_hash bytea)
	RETURNS uuid
	AS 'MODULE_PATHNAME', 'idem_call_key'
	LANGUAGE C IMMUTABLE PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_call_key(text, idem.id, idem.id, bytea) IS 'a key for the called service that survives a lost claim';

-- idem_confirm(principal_id, idempotency_key, attempt) -> void
--
-- Call it between COMMIT and the external call, and make the call only if it succeeds: a COMMIT whose wait for the
-- standby is cancelled succeeds with a mere warning.  Waits until the standbys have the attempt, at most until
-- call_deadline.  Writes nothing.
--
-- Raises ID001 (this server has not committed the attempt and its call mark), 57014 (cancelled, or the time is
-- over), 22004, 22023.
--
-- In the plain SQL install and above READ COMMITTED, it also raises 40001 if the record has changed since the
-- snapshot, and 25006 in a read-only transaction.
CREATE OR REPLACE FUNCTION @extschema@.idem_confirm(principal_id idem.id, idempotency_key idem.id, attempt bigint) RETURNS void
	AS 'MODULE_PATHNAME', 'idem_confirm'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION @extschema@.idem_confirm(idem.id, idem.id, bigint) IS 'makes sure that an attempt is committed and on the standby, before its call';

-- idem_list_unknown(operation) -> one row per record, the oldest first
--
-- UNKNOWN records whose call can no longer be on its way (idem.call_grace), and that no operator has reserved.
-- The application asks the called service about each, and gives the answer to idem_complete with this attempt.
-- Writes nothing.  Raises 22004.
CREATE OR REPLACE FUNCTION @extschema@.idem_list_unknown(operation text)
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
COMMENT ON FUNCTION @extschema@.idem_list_unknown(text) IS 'UNKNOWN records that the application may settle by asking the called service';
