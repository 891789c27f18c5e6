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
	PERFORM pg_extension_config_dump('idem.outbox_once', '');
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
--
-- In the plain SQL install, truncating idem.outbox later in the same transaction raises 55006.
CREATE OR REPLACE FUNCTION @extschema@.outbox_emit(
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
	AS 'MODULE_PATHNAME', 'outbox_emit'
	LANGUAGE C VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION @extschema@.outbox_emit(text, text, text, jsonb, jsonb, text, text, text, bytea, boolean)
	IS 'writes an event in the caller''s transaction, for the relay to publish';

-- The same function for a key or an aggregate_id that is an integer, a UUID or bytes.  Without the form
-- for text, the server would give a parameter without a type the type idem.id.  Then the same parameter
-- could not be used as text in another place of the statement.
CREATE OR REPLACE FUNCTION @extschema@.outbox_emit(
	topic text,
	key idem.id,
	event_type text,
	payload jsonb,
	headers jsonb DEFAULT NULL,
	once_key text DEFAULT NULL,
	aggregate_type text DEFAULT NULL,
	aggregate_id idem.id DEFAULT NULL,
	payload_bytes bytea DEFAULT NULL,
	ordered boolean DEFAULT false)
	RETURNS uuid
	AS 'MODULE_PATHNAME', 'outbox_emit'
	LANGUAGE C VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION @extschema@.outbox_emit(text, idem.id, text, jsonb, jsonb, text, text, idem.id, bytea, boolean)
	IS 'writes an event in the caller''s transaction, for the relay to publish';
