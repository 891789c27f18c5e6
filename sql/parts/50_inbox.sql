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
	AS 'MODULE_PATHNAME', 'inbox_slot'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem.inbox_slot(uuid) IS 'number of the inbox partition for an event id: day of a version 7 UUID modulo 64, else 64';

DO $$ BEGIN IF to_regclass('idem.inbox') IS NULL THEN
	CREATE TABLE idem.inbox (
		consumer	text COLLATE "C" NOT NULL,
		event_id	uuid NOT NULL,
		slot		smallint NOT NULL,
		applied_at	timestamptz NOT NULL DEFAULT clock_timestamp(),
		source_hash	bytea,
		PRIMARY KEY (consumer, event_id, slot),
		CONSTRAINT inbox_slot CHECK (slot = idem.inbox_slot(event_id))
	) PARTITION BY LIST (slot);
END IF; END $$;
COMMENT ON TABLE idem.inbox IS 'events that a consumer has applied';
COMMENT ON COLUMN idem.inbox.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.inbox.event_id IS 'id of the applied event (ce_id)';
COMMENT ON COLUMN idem.inbox.slot IS 'number of the partition of this table, which depends on the event id alone';
COMMENT ON COLUMN idem.inbox.applied_at IS 'when the consumer applied the event';
COMMENT ON COLUMN idem.inbox.source_hash IS 'hash of the ce_source of an id that is no UUID; NULL: any source';

DO $$
DECLARE
	leaf text;
	remark text;
BEGIN
	FOR slot IN 0 .. 64 LOOP
		leaf := 'inbox_' || lpad(slot::text, 2, '0');
		IF to_regclass('idem.' || leaf) IS NULL THEN
			EXECUTE format('CREATE TABLE idem.%I PARTITION OF idem.inbox FOR VALUES IN (%s)', leaf, slot);
			PERFORM pg_extension_config_dump(('idem.' || leaf)::regclass, '');
		END IF;
		remark := CASE slot WHEN 64 THEN 'partition of idem.inbox for event ids that have no time'
			ELSE 'partition of idem.inbox for event ids of the UTC days whose number since 1970, modulo 64, is ' || slot END;
		IF obj_description(('idem.' || leaf)::regclass, 'pg_class') IS DISTINCT FROM remark THEN	-- COMMENT takes a lock
			EXECUTE format('COMMENT ON TABLE idem.%I IS %L', leaf, remark);
		END IF;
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
	PERFORM pg_extension_config_dump('idem.inbox_forgotten', '');
END IF; END $$;
COMMENT ON TABLE idem.inbox_forgotten IS 'ranges of event ids that the inbox has deleted, by consumer and partition';
COMMENT ON COLUMN idem.inbox_forgotten.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.inbox_forgotten.slot IS 'number of the inbox partition that had the ids';
COMMENT ON COLUMN idem.inbox_forgotten.first_id IS 'lowest deleted id';
COMMENT ON COLUMN idem.inbox_forgotten.last_id IS 'highest deleted id';

CREATE OR REPLACE FUNCTION idem.inbox_id(event_id text) RETURNS uuid
	AS 'MODULE_PATHNAME', 'inbox_id'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem.inbox_id(text) IS 'internal: the UUID under which the inbox has an event id; refuses what inbox_apply refuses';

-- It is planned for each id, because a generic plan would lock all leaves and their indexes.
CREATE OR REPLACE FUNCTION idem.inbox_xmin(consumer text, id uuid) RETURNS xid
	LANGUAGE plpgsql STABLE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET plan_cache_mode = force_custom_plan
AS $$
#variable_conflict use_variable
DECLARE
	slot	CONSTANT smallint := idem.inbox_slot(id);
BEGIN
	RETURN (SELECT i.xmin FROM idem.inbox AS i WHERE i.consumer = consumer AND i.event_id = id AND i.slot = slot);
END
$$;
COMMENT ON FUNCTION idem.inbox_xmin(text, uuid) IS 'internal: the transaction that stored an id in the inbox, or NULL';

CREATE OR REPLACE FUNCTION idem.inbox_has(consumer text, event_id uuid) RETURNS boolean
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN idem.inbox_xmin(consumer, event_id) IS NOT NULL;
COMMENT ON FUNCTION idem.inbox_has(text, uuid) IS 'internal: whether the inbox has an id';

-- inbox_apply(consumer, event_id) -> boolean
--
-- Returns true the first time that this consumer sees this event, and false for a repeat.  Call it in the
-- transaction that does the work for the event, and skip the work if it returns false.  If that
-- transaction rolls back, the event is new again.  The commit of a new id is flushed, also with
-- synchronous_commit = off.  An event whose dead letter was discarded counts as a repeat: see inbox_discard.
--
--	consumer	name of the subscriber, 1 to 255 characters, no control characters
--	event_id	id of the event (ce_id): a UUID in any usual form, or another text with 1 to 255
--				characters and no control characters.  The table has another text as the UUID
--				idem_event_id('611a84fb-79f6-4f5d-b435-9aa34e877022', event_id)
--
-- In a WHERE clause, write (SELECT inbox_apply(...)).  A bare call runs for each row, and again after a concurrent
-- update, so its one true can go to a row that is not changed.  The extension refuses such a statement with 42809.
-- The plain SQL install can't, and there the cost only puts the call behind simple conditions.
--
-- If another transaction applies the same event at this moment, it waits for that one: false if it
-- commits, true if it rolls back.  lock_timeout applies.
--
-- Raises 22004, 22023 (also if event_id is what programs write for a value that is missing or was not
-- decoded, such as the nil UUID, undefined, None, [B@1b6d3586, Resource id #33, b'...' or \x6f72), 40001, 55P03, ID006
-- (the event is so old that the inbox no longer knows whether this consumer has applied it; see idem.inbox_retention).
--
-- In the plain SQL install and above READ COMMITTED, an old id also raises 40001 if its partition was swept
-- since the snapshot.
CREATE OR REPLACE FUNCTION @extschema@.inbox_apply(consumer text, event_id text) RETURNS boolean
	AS 'MODULE_PATHNAME', 'inbox_apply'
	LANGUAGE C VOLATILE PARALLEL UNSAFE COST 100 SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION @extschema@.inbox_apply(text, text) IS 'true the first time a consumer sees an event, false for a repeat';

-- For an id that is a UUID, an integer or bytes; see outbox_emit.
CREATE OR REPLACE FUNCTION @extschema@.inbox_apply(consumer text, event_id idem.id) RETURNS boolean
	AS 'MODULE_PATHNAME', 'inbox_apply'
	LANGUAGE C VOLATILE PARALLEL UNSAFE COST 100 SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION @extschema@.inbox_apply(text, idem.id) IS 'true the first time a consumer sees an event, false for a repeat';

-- extension only
CREATE OR REPLACE FUNCTION idem.inbox_apply_support(request internal) RETURNS internal
	AS 'MODULE_PATHNAME', 'inbox_apply_support'
	LANGUAGE C STRICT;
COMMENT ON FUNCTION idem.inbox_apply_support(internal) IS 'internal: refuses inbox_apply as a bare condition';
ALTER FUNCTION @extschema@.inbox_apply(text, text) SUPPORT idem.inbox_apply_support;
ALTER FUNCTION @extschema@.inbox_apply(text, idem.id) SUPPORT idem.inbox_apply_support;
-- end of extension only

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
CREATE OR REPLACE FUNCTION @extschema@.inbox_apply_many(consumer text, event_ids text[]) RETURNS boolean[]
	AS 'MODULE_PATHNAME', 'inbox_apply_many'
	LANGUAGE C VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION @extschema@.inbox_apply_many(text, text[]) IS 'inbox_apply for a list of events: whether each is new, in the order of the list';

-- For a list of UUIDs, integers or bytes.  consumer has another type too, or a list without a type would be ambiguous.
CREATE OR REPLACE FUNCTION @extschema@.inbox_apply_many(consumer idem.id, event_ids idem.id[]) RETURNS boolean[]
	AS 'MODULE_PATHNAME', 'inbox_apply_many'
	LANGUAGE C VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION @extschema@.inbox_apply_many(idem.id, idem.id[]) IS 'inbox_apply for a list of events: whether each is new, in the order of the list';
