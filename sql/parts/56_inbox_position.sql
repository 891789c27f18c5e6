--
-- How far a consumer has read
--
-- The group's offset in Kafka decides where a member starts, so Kafka's tools can move it.  About once a second, a
-- member also stores its position here, after the effects.  A database loses only its last transactions, so it has the
-- effects of all records before the position that it has.  That shows when the database or Kafka has forgotten
-- something.  docs/internals/positions.md has a member's steps.
--
-- SELECT FROM idem.inbox_position LIMIT 0 is a guard: a SQL-standard body locks that table by its OID, or fails if it
-- is gone.  The owner of the database then can't drop idem in order to replace objects that PL/pgSQL looks up by name.
--

DO $$ BEGIN IF to_regclass('idem.inbox_position') IS NULL THEN
	CREATE TABLE idem.inbox_position (
		consumer		text COLLATE "C" NOT NULL,
		kafka_group		text COLLATE "C" NOT NULL,
		topic			text COLLATE "C" NOT NULL,
		kafka_partition	integer NOT NULL,
		next_offset		bigint NOT NULL,
		last_offset		bigint,
		last_record		bytea,
		redo_until		bigint NOT NULL,
		server			text NOT NULL,
		PRIMARY KEY (topic, kafka_partition, kafka_group)
	) WITH (fillfactor = 20);
	PERFORM pg_extension_config_dump('idem.inbox_position', '');
END IF; END $$;
COMMENT ON TABLE idem.inbox_position IS 'how far each consumer group has read each partition';
COMMENT ON COLUMN idem.inbox_position.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.inbox_position.kafka_group IS 'its consumer group';
COMMENT ON COLUMN idem.inbox_position.topic IS 'Kafka topic';
COMMENT ON COLUMN idem.inbox_position.kafka_partition IS 'number of the partition';
COMMENT ON COLUMN idem.inbox_position.next_offset IS 'the consumer has dealt with all records before this offset';
COMMENT ON COLUMN idem.inbox_position.last_offset IS 'offset of the last of those records; NULL: not known';
COMMENT ON COLUMN idem.inbox_position.last_record IS 'timestamp and ce_id of that record, by which it is recognized';
COMMENT ON COLUMN idem.inbox_position.redo_until
	IS 'a lost transaction may have applied the records from next_offset to before this one; 0: none';
COMMENT ON COLUMN idem.inbox_position.server IS 'inbox_server() when a member last started the partition';

-- inbox_server() -> text
--
-- A mark of the server and the database.  As long as it stays the same, no durable commit was lost.  It changes with
-- each restart and failover, and with a restore, since the path has the ids of the database and of the table's file.
--
-- A SQL-standard body would be inlined for each message of a client that prepares no statements, which costs more.
CREATE OR REPLACE FUNCTION @extschema@.inbox_server() RETURNS text
	LANGUAGE plpgsql STABLE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN extract(epoch FROM pg_postmaster_start_time())::text || ' ' || pg_relation_filepath('idem.inbox_position');
END
$$;
COMMENT ON FUNCTION @extschema@.inbox_server() IS 'a mark that changes whenever the database may have lost commits';

-- A dead letter for records that no longer exist.  Without a key it holds up nothing, and as an incomplete one it can
-- only be discarded.  The position is part of its id, since a topic that is created again has the same offsets.
CREATE OR REPLACE FUNCTION idem.note_loss(at idem.inbox_position, error text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	id	CONSTANT pg_catalog.uuid := idem.letter_id(at.topic, at.kafka_partition, at.next_offset,
		NULL, at.last_record, convert_to(error, 'UTF8'), NULL);
BEGIN
	PERFORM idem.durable();
	INSERT INTO idem.dead_letter
		(consumer, event_id, topic, kafka_partition, kafka_offset, state, error, attempts, masked, maybe_applied)
	VALUES (at.consumer, id, at.topic, at.kafka_partition, at.next_offset, 'dead', 'Lost: ' || error, 0, true, false)
	ON CONFLICT ON CONSTRAINT dead_letter_pkey DO NOTHING;
END
$$;
COMMENT ON FUNCTION idem.note_loss(idem.inbox_position, text) IS 'internal: stores a dead letter for lost records';

CREATE OR REPLACE FUNCTION idem.is_loss(consumer text, id uuid) RETURNS boolean
	LANGUAGE plpgsql STABLE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
BEGIN
	RETURN EXISTS (
		SELECT FROM idem.dead_letter AS l
		WHERE l.consumer = consumer AND l.event_id = id AND starts_with(l.error, 'Lost: '));
END
$$;
COMMENT ON FUNCTION idem.is_loss(text, uuid) IS 'internal: whether a dead letter is one of idem.note_loss';

CREATE OR REPLACE FUNCTION idem.note_replaced(at idem.inbox_position) RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN idem.note_loss(at, format(
		'Kafka no longer has the records that the consumer had read up to offset %s, so it has read the partition again '
		'from its oldest record. Follow "Kafka has lost records" in docs/troubleshooting.md, and discard this letter',
		at.next_offset - 1));
COMMENT ON FUNCTION idem.note_replaced(idem.inbox_position) IS 'internal: use inbox_replaced';

-- Does the work of inbox_start.
CREATE OR REPLACE FUNCTION idem.start_partition(consumer text, kafka_group text, topic text, kafka_partition integer,
	group_offset bigint, oldest bigint, end_offset bigint, server text) RETURNS idem.inbox_position
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
	stored	idem.inbox_position;
	started	idem.inbox_position;
BEGIN
	PERFORM idem.check_message(consumer, topic, kafka_partition, 0, '{}'),
		idem.require('kafka_group', length(kafka_group) BETWEEN 1 AND 1000, 'Give the id of the consumer group.'),
		idem.require('group_offset', group_offset IS NULL OR group_offset >= 0, 'Give null if the group has none.'),
		idem.require('oldest', oldest >= 0, 'Give the offset of the oldest record that the partition has.'),
		idem.require('end_offset', end_offset >= 0, 'Give the offset that the next record of the partition will get.');
	-- The group's offset may be moved back on the word of this.
	PERFORM idem.durable();

	-- What another consumer has read in this group says nothing about this one.
	SELECT * INTO stored FROM idem.inbox_position AS p
	WHERE (p.topic, p.kafka_partition, p.kafka_group, p.consumer) = (topic, kafka_partition, kafka_group, consumer)
	FOR UPDATE;
	started := ROW(consumer, kafka_group, topic, kafka_partition, group_offset, NULL, NULL,
		coalesce(stored.redo_until, 0), server);

	IF group_offset IS NULL THEN
		-- Without a record to recognize, the position could skip the records of a topic that was created again.
		started.next_offset := CASE
			WHEN stored.last_record IS NOT NULL THEN stored.next_offset
			ELSE least(stored.next_offset, oldest)
		END;
	ELSIF group_offset > stored.next_offset AND (server <> stored.server OR group_offset <= stored.redo_until) THEN
		-- The database may have lost the effects in between.  On the same server, an operator may have skipped them.
		started.next_offset := stored.next_offset;
		started.redo_until := greatest(stored.redo_until, group_offset);
	ELSIF group_offset < oldest AND group_offset < stored.next_offset THEN
		-- The last commits did not reach Kafka.
		started.next_offset := least(stored.next_offset, oldest);
	END IF;

	IF started.next_offset = stored.next_offset THEN
		started.last_offset := stored.last_offset;
		started.last_record := stored.last_record;
	END IF;
	IF started.next_offset < oldest THEN
		PERFORM idem.note_loss(started, format(
			'Kafka has deleted offsets %s to %s after the consumer''s last stored position, so their events may be '
			'missing. Follow "When Kafka has deleted unread records" in docs/consumers.md, and discard this letter',
			started.next_offset, oldest - 1));
	ELSIF started.next_offset > greatest(oldest, end_offset) THEN
		PERFORM idem.note_replaced(started);
	END IF;
	IF started.next_offset NOT BETWEEN oldest AND greatest(oldest, end_offset) THEN
		started.next_offset := oldest;
		started.last_offset := NULL;
		started.last_record := NULL;
	END IF;
	started.redo_until := CASE WHEN started.redo_until > started.next_offset THEN started.redo_until ELSE 0 END;

	INSERT INTO idem.inbox_position SELECT started.*
	ON CONFLICT ON CONSTRAINT inbox_position_pkey DO UPDATE
		SET consumer = excluded.consumer, next_offset = excluded.next_offset, last_offset = excluded.last_offset,
			last_record = excluded.last_record, redo_until = excluded.redo_until, server = excluded.server;
	RETURN started;
END
$$;
COMMENT ON FUNCTION idem.start_partition(text, text, text, integer, bigint, bigint, bigint, text)
	IS 'internal: use inbox_start';

-- inbox_start(consumer, kafka_group, topic, kafka_partition, group_offset, oldest, end_offset) -> one row
--
-- Where a member goes on in a partition.  Call it, and commit, when the member gets the partition, when its offset is
-- out of range, and when inbox_server() has changed.  If Kafka lacks that offset, this stores a dead letter.
--
--	group_offset		the offset that the group has committed; NULL: it has none.  Read it before the next two
--	oldest, end_offset	the partition's range of offsets
--
--	next_offset			the first offset to apply
--	last_offset			if it is not NULL, read from there, and compare that record with last_record.  Compaction may
--						have removed it, but without a group_offset, a missing record counts as another
--	redo_until			call inbox_redo for each new message before this offset
--	server				apply the partition's messages only while inbox_server() is this
--
-- Raises 22004, 22023, 25006, 40001, 55P03.
CREATE OR REPLACE FUNCTION @extschema@.inbox_start(consumer text, kafka_group text, topic text, kafka_partition integer,
	group_offset bigint, oldest bigint, end_offset bigint)
	RETURNS TABLE (next_offset bigint, last_offset bigint, last_record bytea, redo_until bigint, server text)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE ROWS 1 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.inbox_position LIMIT 0;
	SELECT p.next_offset, CASE WHEN p.last_offset >= oldest THEN p.last_offset END,
		CASE WHEN p.last_offset >= oldest THEN p.last_record END, p.redo_until, p.server
	FROM idem.start_partition(consumer, kafka_group, topic, kafka_partition, group_offset, oldest, end_offset,
		@extschema@.inbox_server()) AS p;
END;
COMMENT ON FUNCTION @extschema@.inbox_start(text, text, text, integer, bigint, bigint, bigint)
	IS 'where a member of a consumer group goes on in a partition';

-- Does the work of inbox_advance.  The position never goes back here, since a member that has lost the partition may
-- come late.
CREATE OR REPLACE FUNCTION idem.advance_partition(consumer text, kafka_group text, topic text, kafka_partition integer,
	server text, next_offset bigint, last_offset bigint, last_record bytea, this_server text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
BEGIN
	PERFORM idem.require('server', server <> '', 'Give the server that inbox_start has named.'),
		idem.require('next_offset', next_offset >= 0, 'Give the offset that the member may commit.'),
		idem.require('last_offset', last_offset IS NULL OR last_offset < next_offset, 'It comes before next_offset.'),
		idem.require('last_record', (last_offset IS NULL) = (last_record IS NULL), 'Give it with last_offset.');
	IF server = this_server THEN
		UPDATE idem.inbox_position AS p
		SET next_offset = next_offset, last_offset = coalesce(last_offset, p.last_offset),
			last_record = coalesce(last_record, p.last_record),
			redo_until = CASE WHEN p.redo_until > next_offset THEN p.redo_until ELSE 0 END
		WHERE (p.topic, p.kafka_partition, p.kafka_group, p.consumer) = (topic, kafka_partition, kafka_group, consumer)
			AND p.server = server AND p.next_offset <= next_offset;
	ELSE
		-- The member may have applied more than it has committed to Kafka.
		UPDATE idem.inbox_position AS p SET redo_until = next_offset
		WHERE (p.topic, p.kafka_partition, p.kafka_group, p.consumer) = (topic, kafka_partition, kafka_group, consumer)
			AND greatest(p.next_offset, p.redo_until) < next_offset;
	END IF;
END
$$;
COMMENT ON FUNCTION idem.advance_partition(text, text, text, integer, text, bigint, bigint, bytea, text)
	IS 'internal: use inbox_advance';

-- inbox_advance(consumer, kafka_group, topic, kafka_partition, server, next_offset, last_offset, last_record) -> void
--
-- Stores that a member has dealt with all records before next_offset.  Call it after their transactions have committed.
-- It stores nothing for a partition that inbox_start has not started on this server.
--
--	server			as inbox_start has returned it.  If it has changed, those effects may be lost, and this only notes
--					how far they have to be redone
--	last_offset		the offset of the last record that is done; NULL: there was none since inbox_start
--	last_record		that record's timestamp in milliseconds, a space, and the first 255 bytes of its ce_id
--
-- Raises 22004, 22023, 25006, 40001, 55P03.
CREATE OR REPLACE FUNCTION @extschema@.inbox_advance(consumer text, kafka_group text, topic text,
	kafka_partition integer, server text, next_offset bigint, last_offset bigint, last_record bytea) RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.inbox_position LIMIT 0;
	SELECT idem.advance_partition(consumer, kafka_group, topic, kafka_partition,
		server, next_offset, last_offset, last_record, @extschema@.inbox_server());
END;
COMMENT ON FUNCTION @extschema@.inbox_advance(text, text, text, integer, text, bigint, bigint, bytea)
	IS 'stores how far a member of a consumer group has read a partition';

-- inbox_replaced(consumer, kafka_group, topic, kafka_partition) -> void
--
-- Stores a dead letter, because the record at the last_offset of inbox_start is another than last_record.  Newer
-- records have then taken offsets that the member has passed.  So after the commit, it moves the group to the oldest
-- record, and calls inbox_start again.
--
-- Raises 25006, 40001, 55P03.
CREATE OR REPLACE FUNCTION @extschema@.inbox_replaced(consumer text, kafka_group text, topic text,
	kafka_partition integer) RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT idem.note_replaced(p) FROM idem.inbox_position AS p
	WHERE (p.topic, p.kafka_partition, p.kafka_group, p.consumer)
		= (inbox_replaced.topic, inbox_replaced.kafka_partition, inbox_replaced.kafka_group, inbox_replaced.consumer);
END;
COMMENT ON FUNCTION @extschema@.inbox_replaced(text, text, text, integer)
	IS 'stores a dead letter for a partition whose records Kafka has replaced';
