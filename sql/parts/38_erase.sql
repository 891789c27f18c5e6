--
-- Erasing a principal's data
--

-- idem_erase(principal_id, reason, dry_run) -> bigint, the number of records
--
-- For operators: erases responses, context and references of a principal's completed records, and the evidence and
-- reasons in idem.resolution.  Principal, key and hash stay until they expire, so a retry is RESULT_GONE and does
-- not run again.  So does call_key.  idem_withdraw refuses a record that has lost anything else of its context.
--
-- Raises 22004, 22023.
CREATE OR REPLACE FUNCTION @extschema@.idem_erase(principal_id idem.id, reason text DEFAULT NULL, dry_run boolean DEFAULT false)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET jit = off
BEGIN ATOMIC
	SELECT idem.require('principal_id', principal_id::text <> '', 'Give the principal whose data is to be erased.');
	SELECT idem.durable() WHERE dry_run IS NOT TRUE;
	WITH completed AS (
		SELECT count(*) AS records FROM idem.idempotency AS r
		WHERE r.principal_id = ANY (idem.spellings(idem_erase.principal_id::text)) AND r.state = 'COMPLETED'
	), records AS (
		UPDATE idem.idempotency AS r
		SET response_body = NULL, response_digest = NULL, response_headers = '[]', unknown_reason = NULL, external_ref = NULL,
			context = idem.erased_context(r.context)
		WHERE dry_run IS NOT TRUE AND r.principal_id = ANY (idem.spellings(idem_erase.principal_id::text)) AND r.state = 'COMPLETED'
	), evidence AS (
		UPDATE idem.resolution AS a SET evidence = '{}', reason = NULL
		WHERE dry_run IS NOT TRUE AND a.principal_id = ANY (idem.spellings(idem_erase.principal_id::text)) AND a.verdict <> 'erased' AND (
			-- with the state in WHERE, the planner could read the index of all unsettled records for each row
			SELECT r.state = 'COMPLETED' FROM idem.idempotency AS r
			WHERE r.principal_id = a.principal_id AND r.idempotency_key = a.idempotency_key) IS NOT FALSE
	), audit AS (
		INSERT INTO idem.resolution (principal_id, verdict, evidence, reason, resolved_by, resolved_at)
		SELECT principal_id::text, 'erased', to_jsonb(c), reason, session_user, clock_timestamp() FROM completed AS c WHERE dry_run IS NOT TRUE
	)
	TABLE completed;
END;
COMMENT ON FUNCTION @extschema@.idem_erase(idem.id, text, boolean) IS 'erases answers, context and evidence of the completed records of a principal';
