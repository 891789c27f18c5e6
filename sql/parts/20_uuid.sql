--
-- UUIDs
--

-- idem_uuid7() -> uuid
--
-- A version 7 UUID (RFC 9562, section 5.7): 48 bits of Unix time in
-- milliseconds, 12 bits of the fraction (section 6.2, method 3), 62 random
-- bits.  In one session, each value is greater than the one before.  (PARALLEL RESTRICTED, since two
-- workers of a parallel query do not know what the other has made.)
--
-- In the plain SQL install, the values increase only while the clock does not step back, and the function prevents
-- parallel queries.
CREATE OR REPLACE FUNCTION @extschema@.idem_uuid7() RETURNS uuid
	AS 'MODULE_PATHNAME', 'idem_uuid7'
	LANGUAGE C VOLATILE PARALLEL RESTRICTED;
COMMENT ON FUNCTION @extschema@.idem_uuid7() IS 'a new version 7 UUID (RFC 9562)';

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
CREATE OR REPLACE FUNCTION @extschema@.idem_event_id(namespace uuid, name text) RETURNS uuid
	AS 'MODULE_PATHNAME', 'idem_event_id'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_event_id(uuid, text) IS 'the id of an event that has a name: a version 5 UUID (RFC 9562)';
