--
-- From 0.2.0 to 0.3.0
--

ALTER TABLE idem.topic
	ADD IF NOT EXISTS max_in_flight_per_key integer NOT NULL DEFAULT 0,
	ADD partitioner text COLLATE "C" NOT NULL DEFAULT 'murmur2',
	ADD CONSTRAINT topic_partitioner CHECK (partitioner IN ('murmur2', 'crc32', 'fnv1a')),
	ADD CONSTRAINT topic_max_in_flight_per_key CHECK (max_in_flight_per_key >= 0);

ALTER TABLE IF EXISTS idem.paused
	DROP CONSTRAINT paused_reason,
	ADD CONSTRAINT paused_reason CHECK (reason IN ('operator', 'restored copy', 'clone', 'sequence behind', 'died twice', 'tests', 'recovered copy'));

ALTER TABLE IF EXISTS idem.installation ADD recovery text;
