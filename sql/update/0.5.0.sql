--
-- From 0.5.0 to 0.6.0
--

-- The table also gets an index in its part.
DO $$
BEGIN
	-- plain: PERFORM idem.lock_tables('{idem.dead_letter}');
	ALTER TABLE IF EXISTS idem.dead_letter ADD held boolean NOT NULL DEFAULT false;
END
$$;
