--
-- Writes that Citus would let take effect twice, as in src/catalog/idem_citus.c
--

-- For a claim, an event or an inbox id on a server that has citus.version.  The caller tests that setting, which
-- spares other servers the call.  COMMIT would be too late, since Citus lets a worker node commit a lone statement at
-- once.
CREATE OR REPLACE FUNCTION idem.check_citus() RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
AS $$
BEGIN
	IF current_setting('idem_citus.checked', true) = 'on' OR to_regclass('pg_catalog.pg_dist_node') IS NULL THEN
		RETURN;
	ELSIF idem.citus_setup_missing() THEN
		RAISE object_not_in_prerequisite_state
			USING MESSAGE = 'writes of idem do not commit atomically with those on Citus worker nodes',
				HINT = 'As the owner of idem, run: SELECT idem.setup_citus();';
	ELSIF EXISTS (SELECT FROM pg_dist_local_group WHERE groupid > 0) AND idem.setting('allow_citus_worker') = 'off' THEN
		RAISE object_not_in_prerequisite_state
			USING MESSAGE = 'idem was called on a Citus worker node',
				DETAIL = 'This node does not have the coordinator''s records and inbox, so work may be done twice.',
				HINT = 'Call idem on the coordinator. If this node is meant, run: '
					'INSERT INTO idem.settings VALUES (''allow_citus_worker'', ''on'');';
	END IF;
	PERFORM set_config('idem_citus.checked', 'on', true);
END
$$;
COMMENT ON FUNCTION idem.check_citus() IS 'internal: raises 55000 on a worker node, and without idem.setup_citus()';
