--
-- From 0.2.0 to today's tables
--

ALTER TABLE idem.topic
	ADD IF NOT EXISTS max_in_flight_per_key integer NOT NULL DEFAULT 0,
	ADD CONSTRAINT topic_max_in_flight_per_key CHECK (max_in_flight_per_key >= 0);
