--
-- Settings of topics
--

-- idem.topic_changed() -> trigger
--
-- Invalidates idem.topic in the relation caches when the transaction commits,
-- which makes the relay read it again, and wakes the relay.
CREATE OR REPLACE FUNCTION idem.topic_changed() RETURNS trigger
	AS 'MODULE_PATHNAME', 'topic_changed'
	LANGUAGE C VOLATILE;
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
	PERFORM pg_extension_config_dump('idem.topic', '');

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
