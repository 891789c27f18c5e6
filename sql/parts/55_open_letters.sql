--
-- Dead letters as a person reads them
--

CREATE OR REPLACE FUNCTION idem.readable(bytes bytea) RETURNS text
	LANGUAGE plpgsql STABLE STRICT PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN convert_from(bytes, 'UTF8');
EXCEPTION WHEN character_not_in_repertoire OR untranslatable_character THEN
	RETURN encode(bytes, 'escape');
END
$$;
COMMENT ON FUNCTION idem.readable(bytea) IS 'internal: UTF-8 as text, and other bytes with octal escapes';

-- The packages write "Class: message" or "SQLSTATE: message".  Any other text may quote the message, which the kind "support" must not see.
CREATE OR REPLACE FUNCTION idem.letter_cause(error text, held boolean) RETURNS text
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN CASE
		WHEN held THEN 'held'
		WHEN error ~ '^([[:alpha:]_][[:alnum:]_.$]*|[0-9A-Z]{5}):' THEN split_part(error, ':', 1)
		ELSE 'other'
	END;
COMMENT ON FUNCTION idem.letter_cause(text, boolean) IS 'internal: the class of the error of a dead letter';

CREATE OR REPLACE VIEW idem.open_letters AS
	SELECT l.consumer, l.event_id, l.state, l.held, idem.letter_cause(l.error, l.held) AS cause, l.topic,
		-- As in the packages, the last header of that name counts.
		idem.readable((
			SELECT l.headers[max(h.n) + 1] FROM unnest(l.headers) WITH ORDINALITY AS h (item, n)
			WHERE h.item = 'ce_type' AND h.n % 2 = 1)) AS event_type,
		idem.readable(l.key) AS key, l.created_at, l.attempts, l.kafka_partition, l.kafka_offset,
		l.error, idem.readable(l.value) AS value
	FROM idem.dead_letter AS l
	WHERE l.settled_at IS NULL;
COMMENT ON VIEW idem.open_letters IS 'dead letters that are neither applied nor discarded, as text';
COMMENT ON COLUMN idem.open_letters.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.open_letters.event_id IS 'id of the event, for inbox_requeue and inbox_discard';
COMMENT ON COLUMN idem.open_letters.state IS 'dead, or requeued: it waits for its consumer';
COMMENT ON COLUMN idem.open_letters.held IS 'whether the message has not failed, but waits behind an earlier dead letter of its key';
COMMENT ON COLUMN idem.open_letters.cause IS 'the class or SQLSTATE before the colon of error; or held, masked, or other';
COMMENT ON COLUMN idem.open_letters.topic IS 'Kafka topic';
COMMENT ON COLUMN idem.open_letters.event_type IS 'the header ce_type';
COMMENT ON COLUMN idem.open_letters.key IS 'key of the message; with octal escapes if it is not UTF-8';
COMMENT ON COLUMN idem.open_letters.created_at IS 'when the message first became a dead letter; it stays when a requeued one fails again';
COMMENT ON COLUMN idem.open_letters.attempts IS 'failed attempts';
COMMENT ON COLUMN idem.open_letters.kafka_partition IS 'partition of the message';
COMMENT ON COLUMN idem.open_letters.kafka_offset IS 'offset of the message';
COMMENT ON COLUMN idem.open_letters.error IS 'why the last attempt failed; it may quote the message';
COMMENT ON COLUMN idem.open_letters.value IS 'value of the message; with octal escapes if it is not UTF-8';
