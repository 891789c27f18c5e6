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
		held			boolean NOT NULL DEFAULT false,
		PRIMARY KEY (consumer, event_id),
		CONSTRAINT dead_letter_state CHECK (state = ANY (
			CASE WHEN settled_at IS NULL THEN '{dead,requeued}'::text[] ELSE '{applied,discarded}' END))
	);
	CREATE INDEX dead_letter_open ON idem.dead_letter (consumer, state, topic, kafka_partition, kafka_offset) WHERE settled_at IS NULL;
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
	CREATE INDEX dead_letter_key ON idem.dead_letter (consumer, topic, sha256(key), created_at) WHERE settled_at IS NULL AND key IS NOT NULL;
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
COMMENT ON COLUMN idem.dead_letter.held IS 'whether the message has not failed, but was stored to wait behind an earlier letter of its key';
COMMENT ON INDEX idem.dead_letter_key IS 'finds the open letters of a key in the order of their arrival';
COMMENT ON INDEX idem.dead_letter_open IS 'finds open letters in the order of their offsets';
COMMENT ON INDEX idem.dead_letter_requeued IS 'finds the requeued letters of a key';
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

CREATE OR REPLACE FUNCTION idem.mask_message(INOUT value bytea, INOUT headers bytea[], mask text[], OUT is_masked boolean)
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	given_value		CONSTANT bytea := value;
	given_headers	CONSTANT bytea[] := headers;
BEGIN
	IF cardinality(mask) > 0 THEN
		value := idem.mask_json(given_value, mask);
		headers := ARRAY(
			SELECT CASE WHEN n % 2 = 0 AND h IS NOT NULL AND lag(h) OVER (ORDER BY n) IN (SELECT convert_to(unnest(mask), 'UTF8')) THEN '***' ELSE h END
			FROM unnest(given_headers) WITH ORDINALITY AS u (h, n) ORDER BY n);
	END IF;
	is_masked := (value, headers) IS DISTINCT FROM (given_value, given_headers);
END
$$;
COMMENT ON FUNCTION idem.mask_message(bytea, bytea[], text[]) IS 'internal: a message as a letter may keep it';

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
COMMENT ON FUNCTION idem.valid_inbox_id(bytea) IS 'internal: idem.inbox_id for the bytes of a message; NULL if they are no valid id';

CREATE OR REPLACE FUNCTION idem.check_message(consumer text, topic text, kafka_partition integer, kafka_offset bigint, headers bytea[]) RETURNS void
	LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM idem.require('consumer', consumer ~ '^[^[:cntrl:]]{1,255}$' AND consumer ~ E'\\S', 'Give the same name as to inbox_apply.'),
		idem.require('topic', length(topic) BETWEEN 1 AND 249, 'Give the topic of the message.'),
		idem.require('kafka_partition', kafka_partition >= 0, 'Give the partition of the message.'),
		idem.require('kafka_offset', kafka_offset >= 0, 'Give the offset of the message.'),
		idem.require('headers', cardinality(headers) % 2 = 0, 'Give name, value, name, value, and so on. A value may be null.');
END
$$;
COMMENT ON FUNCTION idem.check_message(text, text, integer, bigint, bytea[]) IS 'internal: checks the arguments of inbox_fail and inbox_hold';

CREATE OR REPLACE FUNCTION idem.maybe_applied(consumer text, id uuid) RETURNS boolean
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
BEGIN
	RETURN idem.inbox_has(consumer, id) OR EXISTS (
		SELECT FROM idem.inbox_forgotten AS f WHERE f.consumer = consumer AND f.slot = idem.inbox_slot(id) AND id BETWEEN f.first_id AND f.last_id);
END
$$;
COMMENT ON FUNCTION idem.maybe_applied(text, uuid) IS 'internal: whether the inbox has an id, or may have deleted it';

-- A settled letter must not swallow an event that was sent again, or whose id was deleted to apply it again.
CREATE OR REPLACE FUNCTION idem.drop_outdated_letter(consumer text, id uuid, topic text, kafka_partition integer, kafka_offset bigint) RETURNS void
	LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
BEGIN
	DELETE FROM idem.dead_letter AS l WHERE l.consumer = consumer AND l.event_id = id AND CASE l.state
		WHEN 'discarded' THEN (l.topic, l.kafka_partition, l.kafka_offset) <> (topic, kafka_partition, kafka_offset)
		WHEN 'applied' THEN NOT idem.inbox_has(consumer, id) END;
END
$$;
COMMENT ON FUNCTION idem.drop_outdated_letter(text, uuid, text, integer, bigint) IS 'internal: makes room for a new letter of an event';

-- inbox_fail(consumer, topic, kafka_partition, kafka_offset, error, ...) -> dead, retry_after
--
-- Counts a failed attempt at a message.  Call it after the rollback, and commit.  dead: the message is a row of
-- idem.dead_letter, and its offset may be committed.  Otherwise try again after retry_after, which doubles from
-- one second to one minute.  A rollback to a savepoint is enough, if it undoes inbox_apply.
--
--	error			why it failed; the first 2,000 characters are kept.  Write "Class: message", and idem.open_letters
--					has the class as its cause
--	event_id, key, value	the bytes of the message, whatever they are; NULL: it has none
--	headers			name, value, name, value, ...; or an array of pairs
--	max_attempts	1 or more
--	mask			names of JSON members and of headers whose values must not be stored
--
-- Raises 22004, 22023 (never because of the message), 25006, 40001, 55P03, 55000 (this transaction has applied
-- the event).
CREATE OR REPLACE FUNCTION @extschema@.inbox_fail(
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
	SET enable_seqscan = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	is_masked	boolean;
	id			uuid;
	failures	integer;
BEGIN
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.dead_letter IN ACCESS SHARE MODE;
	IF NOT EXISTS (SELECT FROM pg_class WHERE oid = 'idem.dead_letter'::regclass AND pg_has_role(relowner, current_user, 'USAGE')) THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	headers := ARRAY(SELECT unnest(headers));
	PERFORM idem.check_message(consumer, topic, kafka_partition, kafka_offset, headers),
		idem.require('error', length(error) >= 0, 'Say why the attempt failed.'),
		idem.require('max_attempts', max_attempts >= 1, 'Give 1 or more, or leave it out.');

	SELECT * INTO value, headers, is_masked FROM idem.mask_message(value, headers, mask);
	-- an error often quotes the message
	error := CASE WHEN is_masked THEN 'masked: ' || array_to_string(mask, ', ') ELSE left(error, 2000) END;

	-- A topic that is created again has other messages at the same offsets.  The digest is of what is stored: one
	-- of the whole message would give away a short secret.
	id := coalesce(idem.valid_inbox_id(event_id), idem.inbox_id(encode(sha256(
		record_send(ROW(convert_to(topic, 'UTF8'), kafka_partition, kafka_offset, event_id, key, value, headers))), 'hex')));

	-- The id would commit without its effect, and every later attempt would look like a repeat.
	IF EXISTS (
		SELECT FROM idem.inbox AS i
		WHERE i.consumer = consumer AND i.event_id = id AND i.slot = idem.inbox_slot(id) AND idem.is_own_row(i.xmin)
	) THEN
		RAISE EXCEPTION 'this transaction has applied event % for consumer "%"', id, consumer
			USING ERRCODE = 'object_not_in_prerequisite_state',
				DETAIL = 'The event would count as applied without its effect.',
				HINT = 'Before inbox_fail, roll back the transaction, or to a savepoint before inbox_apply or inbox_apply_many.';
	END IF;
	-- Undo this transaction's inbox_take, which a rollback to a later savepoint has left in place.
	UPDATE idem.dead_letter AS l SET state = 'requeued', settled_at = NULL
	WHERE l.consumer = consumer AND l.event_id = id AND l.state = 'applied' AND idem.is_own_row(l.xmin);

	-- The offset is committed on the word of this.
	PERFORM idem.durable();
	-- Two instances wait for each other at the counter.
	INSERT INTO idem.inbox_attempt AS a VALUES (consumer, id, 1, statement_timestamp() + interval '1 s')
	ON CONFLICT ON CONSTRAINT inbox_attempt_pkey DO UPDATE
		SET attempts = a.attempts + 1, retry_at = statement_timestamp() + least(2 ^ least(a.attempts, 6), 60) * interval '1 s'
	RETURNING a.attempts, a.retry_at - statement_timestamp() INTO failures, retry_after;
	PERFORM idem.drop_outdated_letter(consumer, id, topic, kafka_partition, kafka_offset);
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
		idem.maybe_applied(consumer, id))
	ON CONFLICT ON CONSTRAINT dead_letter_pkey DO UPDATE
		SET state = 'dead', held = false, error = error, attempts = l.attempts + failures, masked = is_masked,
			value = CASE WHEN is_masked THEN value ELSE l.value END, headers = CASE WHEN is_masked THEN headers ELSE l.headers END
		WHERE l.state = 'requeued';
END
$$;
COMMENT ON FUNCTION @extschema@.inbox_fail(text, text, integer, bigint, text, bytea, bytea, bytea, bytea[], integer, text[])
	IS 'counts a failed attempt at a message, and makes it a dead letter at the last one';
