--
-- Dead letters: messages that a consumer could not apply
--
-- State       Meaning                  Next state  By
-- ----------  -----------------------  ----------  --------------------------------------------------------------------
-- (no row)                             dead        inbox_fail at the last attempt; inbox_hold behind an open letter
--                                      requeued    inbox_hold, if the letters ahead were settled meanwhile
-- dead        open: it waits for an    requeued    inbox_requeue; if it is held, also whoever settles the letter ahead
--             operator or, if it is    applied     inbox_mark_applied; inbox_apply_ordered of a copy of the event
--             held, for its turn       discarded   inbox_discard
-- requeued    open: it waits for       applied     inbox_take; inbox_mark_applied; inbox_apply_ordered of a copy
--             its consumer             dead        inbox_fail at the last attempt, which also clears held
--                                      discarded   inbox_discard
-- applied     settled with its effect  requeued    inbox_fail in the transaction that has taken it
--                                      discarded   inbox_discard by id, only if a copy has settled it
--                                      (no row)    the sweep; inbox_fail or inbox_hold, if the inbox lacks its id
-- discarded   settled without          requeued    inbox_requeue by id, with evidence
--             being applied            applied     inbox_mark_applied
--                                      (no row)    the sweep; if it is masked, also inbox_fail or inbox_hold from
--                                                  another position in Kafka
--
-- Stored value                         Meaning
-- -----------------------------------  --------------------------------------------------------------------------------
-- settled_at IS NULL                   The letter is open.  The sweep keeps it, and its id if the inbox has that.
-- held                                 It was stored to wait behind a letter of its key, and not because it failed.
-- created_at                           Also its place in the queue of its topic and key.
-- applied, with settled_at = now()     This transaction has taken it, so inbox_apply accepts an id that is too old.
-- error has settled_by_copy_prefix()   Another copy of the event was applied.  The prefix stays after a discard.
-- masked                               The stored message is incomplete, so it is never requeued.
-- maybe_applied                        When it failed, the inbox had its id or may have deleted it.  A requeue needs
--                                      evidence, unless the inbox has the id.
-- redone                               A transaction that the database has lost may have applied it, so whoever applies
--                                      it is checked: see 57_inbox_redo.sql.  A requeue with evidence clears this.
-- inbox_attempt.attempts > 0           Failures that no letter has counted yet.  retry_at is the end of the backoff.
-- inbox_attempt.attempts = 0           No failure: retry_at is when a held letter was released, for inbox_is_draining.
--
-- Function                             Order of row locks
-- -----------------------------------  --------------------------------------------------------------------------------
-- inbox_fail                           the counter in idem.inbox_attempt, then the letter
-- inbox_hold                           the last open letter of the key, the new letter, then its counter if it is due
-- inbox_take                           a letter that is not locked, then the next (*); the caller's inbox_apply follows
-- inbox_apply_ordered                  the letters in the order of the messages, their inbox ids, then the next (*)
-- inbox_mark_applied                   the letter, its inbox id, then the next (*)
-- inbox_requeue                        the letters in the order of their ids
-- inbox_discard                        the letters in the order of their ids, and after each one the next (*)
--
-- (*) Whoever settles a letter calls idem.release_next_letter, in 54_hold.sql.  If the next open letter of the key is
-- held, that function locks it, and then its counter.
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
		held			boolean NOT NULL DEFAULT false,
		redone			boolean NOT NULL DEFAULT false,
		PRIMARY KEY (consumer, event_id),
		CONSTRAINT dead_letter_state CHECK (state = ANY (
			CASE WHEN settled_at IS NULL THEN '{dead,requeued}'::text[] ELSE '{applied,discarded}' END))
	);
	CREATE INDEX dead_letter_open ON idem.dead_letter (consumer, state, topic, kafka_partition, kafka_offset)
		WHERE settled_at IS NULL;
	PERFORM pg_extension_config_dump('idem.dead_letter', '');

	CREATE TABLE idem.inbox_attempt (
		consumer	text COLLATE "C" NOT NULL,
		event_id	uuid NOT NULL,
		attempts	integer NOT NULL,
		retry_at	timestamptz NOT NULL,
		PRIMARY KEY (consumer, event_id)
	);
	PERFORM pg_extension_config_dump('idem.inbox_attempt', '');
END IF; END $$;
-- It has a digest, because a key can be too large for an index.
DO $$ BEGIN IF to_regclass('idem.dead_letter_requeued') IS NULL THEN
	CREATE INDEX dead_letter_requeued ON idem.dead_letter (consumer, topic, kafka_partition, sha256(key), kafka_offset)
		WHERE state = 'requeued' AND key IS NOT NULL;
END IF; END $$;
DO $$ BEGIN IF to_regclass('idem.dead_letter_key') IS NULL THEN
	CREATE INDEX dead_letter_key ON idem.dead_letter (consumer, topic, sha256(key), created_at)
		WHERE settled_at IS NULL AND key IS NOT NULL;
END IF; END $$;
COMMENT ON TABLE idem.dead_letter IS 'messages that a consumer has given up';
COMMENT ON COLUMN idem.dead_letter.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.dead_letter.event_id
	IS 'id of the event as in idem.inbox; without a valid id, derived from position and content';
COMMENT ON COLUMN idem.dead_letter.state IS 'open: dead or requeued; settled: applied or discarded';
COMMENT ON COLUMN idem.dead_letter.topic IS 'Kafka topic';
COMMENT ON COLUMN idem.dead_letter.kafka_partition IS 'partition of the message';
COMMENT ON COLUMN idem.dead_letter.kafka_offset IS 'offset of the message';
COMMENT ON COLUMN idem.dead_letter.error IS 'why the last attempt failed';
COMMENT ON COLUMN idem.dead_letter.attempts IS 'failed attempts';
COMMENT ON COLUMN idem.dead_letter.masked
	IS 'whether a mask replaced or left out something; then the letter cannot be requeued';
COMMENT ON COLUMN idem.dead_letter.maybe_applied
	IS 'whether the consumer may have applied the event before it became a letter';
COMMENT ON COLUMN idem.dead_letter.created_at IS 'when the message became a letter';
COMMENT ON COLUMN idem.dead_letter.settled_at
	IS 'when the letter was applied or discarded; NULL: it is open, and never expires';
COMMENT ON COLUMN idem.dead_letter.message_id IS 'id as the message had it';
COMMENT ON COLUMN idem.dead_letter.key IS 'key of the message';
COMMENT ON COLUMN idem.dead_letter.value IS 'value of the message';
COMMENT ON COLUMN idem.dead_letter.headers IS 'headers of the message: name, value, name, value, ...';
COMMENT ON COLUMN idem.dead_letter.held
	IS 'whether the message has not failed, but was stored to wait behind an earlier letter of its key';
COMMENT ON COLUMN idem.dead_letter.redone
	IS 'whether a lost transaction may have applied the message; it then emits or schedules only after evidence';
COMMENT ON TABLE idem.inbox_attempt IS 'internal: attempt counters of inbox_fail';
COMMENT ON COLUMN idem.inbox_attempt.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.inbox_attempt.event_id IS 'as in idem.dead_letter';
COMMENT ON COLUMN idem.inbox_attempt.attempts IS 'failed attempts';
COMMENT ON COLUMN idem.inbox_attempt.retry_at IS 'end of the backoff';

--
-- Rules and checks that the functions on dead letters share
--

-- The same as settled_at IS NULL.  With that condition, a lookup by id could read all of a consumer's open letters
-- from a partial index.
CREATE OR REPLACE FUNCTION idem.is_open_letter(state text) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN state IN ('dead', 'requeued');
COMMENT ON FUNCTION idem.is_open_letter(text) IS 'internal: whether a letter is neither applied nor discarded';

-- A letter is also settled when another copy of its event is applied.  Only the beginning of its error records that.
CREATE OR REPLACE FUNCTION idem.settled_by_copy_prefix() RETURNS text
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN 'a copy was applied after: ';
COMMENT ON FUNCTION idem.settled_by_copy_prefix() IS 'internal: marks the error of a letter that a copy has settled';

CREATE OR REPLACE FUNCTION idem.is_settled_by_copy(error text) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN starts_with(error, idem.settled_by_copy_prefix());
COMMENT ON FUNCTION idem.is_settled_by_copy(text) IS 'internal: whether a copy of its event has settled a letter';

-- idem.is_own_row(row_xmin) -> boolean
--
-- Whether this transaction wrote a row that it sees, in a savepoint or not: of all others it sees only committed rows.
CREATE OR REPLACE FUNCTION idem.is_own_row(row_xmin xid) RETURNS boolean
	LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	-- xmin has only the low 32 bits of an id.  The ids of savepoints follow that of their transaction.
	own_id		CONSTANT bigint := pg_current_xact_id()::text::bigint;
	distance	CONSTANT bigint := (row_xmin::text::bigint - own_id) & x'FFFFFFFF'::bigint;
BEGIN
	RETURN pg_xact_status((own_id + distance)::text::xid8) = 'in progress';
EXCEPTION WHEN invalid_parameter_value THEN
	-- That id is in the future, so the row is from an earlier transaction.
	RETURN false;
END
$$;
COMMENT ON FUNCTION idem.is_own_row(xid) IS 'internal: whether this transaction wrote a row, for inbox_fail';

CREATE OR REPLACE FUNCTION idem.valid_inbox_id(message_id bytea) RETURNS uuid
	LANGUAGE plpgsql STABLE STRICT PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN idem.inbox_id(convert_from(message_id, 'UTF8'));
EXCEPTION WHEN data_exception THEN
	RETURN NULL;
END
$$;
COMMENT ON FUNCTION idem.valid_inbox_id(bytea)
	IS 'internal: idem.inbox_id for the bytes of a message; NULL if they are no valid id';

CREATE OR REPLACE FUNCTION idem.check_message(consumer text, topic text, kafka_partition integer, kafka_offset bigint,
	headers bytea[]) RETURNS void
	LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM idem.require('consumer', consumer ~ '^[^[:cntrl:]]{1,255}$' AND consumer ~ E'\\S',
			'Give the same name as to inbox_apply.'),
		idem.require('topic', length(topic) BETWEEN 1 AND 249, 'Give the topic of the message.'),
		idem.require('kafka_partition', kafka_partition >= 0, 'Give the partition of the message.'),
		idem.require('kafka_offset', kafka_offset >= 0, 'Give the offset of the message.'),
		idem.require('headers', cardinality(headers) % 2 = 0,
			'Give name, value, name, value, and so on. A value may be null.');
END
$$;
COMMENT ON FUNCTION idem.check_message(text, text, integer, bigint, bytea[])
	IS 'internal: checks the arguments of inbox_fail and inbox_hold';

CREATE OR REPLACE FUNCTION idem.maybe_applied(consumer text, id uuid) RETURNS boolean
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
BEGIN
	RETURN idem.inbox_has(consumer, id) OR EXISTS (
		SELECT FROM idem.inbox_forgotten AS f
		WHERE f.consumer = consumer AND f.slot = idem.inbox_slot(id) AND id BETWEEN f.first_id AND f.last_id);
END
$$;
COMMENT ON FUNCTION idem.maybe_applied(text, uuid) IS 'internal: whether the inbox has an id, or may have deleted it';

CREATE OR REPLACE FUNCTION idem.has_letters(consumer text) RETURNS boolean
	LANGUAGE plpgsql STABLE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
BEGIN
	RETURN EXISTS (SELECT FROM idem.dead_letter AS l WHERE l.consumer = consumer);
END
$$;
COMMENT ON FUNCTION idem.has_letters(text) IS 'internal: whether a consumer has any letter, open or settled';

-- A masked letter is exempt, since only another delivery can repair it.  As in src/inbox/inbox_letters.c.
CREATE OR REPLACE FUNCTION idem.is_discarded(consumer text, id uuid) RETURNS boolean
	LANGUAGE plpgsql STABLE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
BEGIN
	RETURN EXISTS (
		SELECT FROM idem.dead_letter AS l
		WHERE l.consumer = consumer AND l.event_id = id AND l.state = 'discarded' AND NOT l.masked);
END
$$;
COMMENT ON FUNCTION idem.is_discarded(text, uuid) IS 'internal: whether a discard keeps an event from being applied';

-- A settled letter must not swallow a masked event that was sent again, nor one whose id was deleted to apply it again.
CREATE OR REPLACE FUNCTION idem.drop_outdated_letter(consumer text, id uuid,
	topic text, kafka_partition integer, kafka_offset bigint) RETURNS void
	LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
BEGIN
	DELETE FROM idem.dead_letter AS l WHERE l.consumer = consumer AND l.event_id = id AND CASE l.state
		WHEN 'discarded' THEN
			l.masked AND (l.topic, l.kafka_partition, l.kafka_offset) <> (topic, kafka_partition, kafka_offset)
		WHEN 'applied' THEN NOT idem.inbox_has(consumer, id) END;
END
$$;
COMMENT ON FUNCTION idem.drop_outdated_letter(text, uuid, text, integer, bigint)
	IS 'internal: makes room for a new letter of an event';
