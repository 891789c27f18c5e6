--
-- The retentions of the extension, which a copy must not lose
--
-- They are settings of the server, so a dump or a clone comes without them.  Those of the plain SQL install are rows.
--

-- extension only
-- Each sweep runs this.  A copy keeps what its original has noted.
CREATE OR REPLACE FUNCTION idem.note_retentions() RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	present	CONSTANT pg_catalog.jsonb := (
		SELECT jsonb_object_agg(name, idem.setting(name))
		FROM unnest('{record_retention,response_retention,event_retention,inbox_retention}'::text[]) AS name);
BEGIN
	IF idem.look_for_copy() IS NULL THEN
		UPDATE idem.installation SET retentions = present
		WHERE ctid IN (
			SELECT ctid FROM idem.installation WHERE retentions IS DISTINCT FROM present FOR NO KEY UPDATE SKIP LOCKED);
	END IF;
END
$$;
COMMENT ON FUNCTION idem.note_retentions() IS 'internal: records the retention settings for copies';

-- Refuses while a retention is shorter than in the original.  Otherwise the copy would forget keys and ids early.
CREATE OR REPLACE FUNCTION idem.require_retentions() RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shorter	pg_catalog.text;
	remedy	pg_catalog.text;
BEGIN
	SELECT string_agg(format('idem.%s is %s, and was %s.', name, present, noted), ' ' ORDER BY name),
		string_agg(format('ALTER DATABASE %I SET idem.%I = %L;', current_database(), name, noted), ' ' ORDER BY name)
	INTO shorter, remedy
	FROM idem.installation, jsonb_each_text(retentions) AS r (name, noted), idem.setting(name) AS present
	WHERE present <> '-1' AND (noted = '-1' OR noted::interval > present::interval);
	IF shorter IS NOT NULL THEN
		RAISE EXCEPTION 'this copy has shorter retentions than its original'
			USING ERRCODE = 'object_not_in_prerequisite_state', DETAIL = shorter,
				HINT = format('As a superuser, run: %s Then resume in a new session. '
					'To accept the shorter ones instead, '
					'run: UPDATE idem.installation SET retentions = NULL WHERE true;', remedy);
	END IF;
END
$$;
COMMENT ON FUNCTION idem.require_retentions() IS 'internal: raises 55000 if a copy has lost a retention setting';
-- end of extension only
