--
-- The statements that the packages send for each request, call, event and message
--
-- A driver that does not prepare, as behind most poolers, has the server plan each statement anew.  So each of these
-- is one call, without overloads or defaults, and the rest is in PL/pgSQL, which keeps its plans.  The manual leaves
-- them out.  Like any function, each has to serve the last release's packages.
--
-- To plan a cast, or a column of the result, costs more than to convert the value here.  So the frequent ones take
-- text.  Those that can begin a transaction answer with the text of a JSON object, two of whose members are xid and
-- pid.  By the first, a package notices that a callback has ended the transaction, and by the second it asks about a
-- silent connection, also behind a pooler.
--

-- It also lets the warnings of this transaction's COMMIT through, one of which says that the standby may lack it.
CREATE OR REPLACE FUNCTION idem.transaction_id() RETURNS text
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN CASE
		WHEN current_setting('client_min_messages') <> 'error' THEN pg_current_xact_id_if_assigned()::text
		WHEN set_config('client_min_messages', 'warning', true) <> '' THEN pg_current_xact_id_if_assigned()::text
	END;
COMMENT ON FUNCTION idem.transaction_id IS 'internal: the id of this transaction; NULL if it has written nothing';

-- Hashes a request, and claims its key as idem_try_insert does.  With call_timeout, a call follows.
--
--	request_hash	the application's own, in place of that of the content, which with a path includes method and path
--	namespace		adds call_key to call_context
--
-- If run is true, the answer names the attempt.  If not, it has the response, except for its body.
CREATE OR REPLACE FUNCTION @extschema@.idem_begin_request(principal text, key text, operation text,
	method text, path text, content bytea, mode text, request_hash bytea, also_accept text, retention text,
	namespace text, call_timeout text, dedup_window text, call_context text,
	OUT answer text, OUT context jsonb, OUT body bytea)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	claim	pg_catalog.record;
BEGIN
	-- extension only
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.idempotency IN ACCESS SHARE MODE;
	PERFORM FROM pg_namespace WHERE oid = 'idem'::regnamespace AND pg_has_role(nspowner, current_user, 'USAGE');
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	-- end of extension only
	IF request_hash IS NOT NULL THEN
		NULL;
	ELSIF path IS NOT NULL THEN
		request_hash := idem.bound_request_hash(method, path, content, mode);
	ELSIF content IS NOT NULL THEN
		request_hash := idem.bound_hash(content, mode);
	ELSE
		request_hash := sha256('');
	END IF;
	IF namespace IS NOT NULL THEN
		context := idem.with_call_key(call_context::jsonb, namespace, principal, key, request_hash);
	ELSIF call_context IS NOT NULL THEN
		context := call_context::jsonb;
	END IF;

	claim := idem.bound_claim(principal, key, request_hash, operation, call_timeout::interval, dedup_window::interval,
		context, also_accept::bytea[], retention::interval);
	IF claim.run THEN
		context := claim.context;
		answer := json_build_object('run', true, 'outcome', claim.outcome, 'resource_id', claim.resource_id,
			'principal_id', principal, 'idempotency_key', idem.bound_key(key), 'attempt', claim.attempt,
			'xid', idem.transaction_id(), 'pid', pg_backend_pid())::text;
	ELSE
		context := NULL;
		body := claim.body;
		answer := json_build_object('run', false, 'is_newly_unknown', claim.outcome = 'UNKNOWN' AND claim.changed,
			'resource_id', claim.resource_id, 'status', claim.status, 'headers', claim.headers,
			'xid', idem.transaction_id(), 'pid', pg_backend_pid())::text;
	END IF;
END
$$;
COMMENT ON FUNCTION @extschema@.idem_begin_request IS 'for the packages: hashes a request, and claims its key';

-- Stores a response as idem_complete does, and answers with the headers as they are stored.  If claim_xid is given, and
-- this is another transaction, it stores nothing.
CREATE OR REPLACE FUNCTION @extschema@.idem_end_request(claim_xid text, principal text, key text, attempt text,
	status text, body bytea, headers text) RETURNS text
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	stored	pg_catalog.jsonb;
BEGIN
	-- extension only
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.idempotency IN ACCESS SHARE MODE;
	PERFORM FROM pg_namespace WHERE oid = 'idem'::regnamespace AND pg_has_role(nspowner, current_user, 'USAGE');
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	-- end of extension only
	IF claim_xid IS NULL OR claim_xid = pg_current_xact_id_if_assigned()::text THEN
		-- extension only
		stored := (idem.bound_complete(principal, key, attempt::bigint, status::integer, body, headers::jsonb)).headers;
		-- end of extension only
		-- plain: stored := (idem.fast_complete(principal, key, attempt::bigint, status::integer, body, headers::jsonb,
		-- plain: 	NULL)).headers;
	END IF;
	RETURN json_build_object('headers', stored, 'xid', idem.transaction_id(), 'pid', pg_backend_pid())::text;
END
$$;
COMMENT ON FUNCTION @extschema@.idem_end_request IS 'for the packages: stores a response in the claim''s transaction';

-- idem_confirm for all calls of one claim, which are sent only if it succeeds for each.
CREATE OR REPLACE FUNCTION @extschema@.idem_confirm_calls(principals text, keys text, attempts text) RETURNS text
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	-- extension only
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.idempotency IN ACCESS SHARE MODE;
	PERFORM FROM pg_namespace WHERE oid = 'idem'::regnamespace AND pg_has_role(nspowner, current_user, 'USAGE');
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	-- end of extension only
	FOR n IN 1 .. cardinality(attempts::bigint[]) LOOP
		PERFORM idem.bound_confirm((principals::text[])[n], (keys::text[])[n], (attempts::bigint[])[n]);
	END LOOP;
	RETURN json_build_object('xid', idem.transaction_id(), 'pid', pg_backend_pid())::text;
END
$$;
COMMENT ON FUNCTION @extschema@.idem_confirm_calls IS 'for the packages: confirms the calls of one claim';

-- idem_defer for an attempt that has its answer, and goes on trying to store it for so long.  The delay replaces the
-- lease, so it is never shorter than the rest of that.  Returns false, and changes nothing, if it would leave no
-- try within the window.
CREATE OR REPLACE FUNCTION @extschema@.idem_hold_call(principal text, key text, attempt bigint, reason text,
	trying_for interval, timeout interval, max_delay interval) RETURNS boolean
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	stored	pg_catalog.record;
	delay	interval;
BEGIN
	-- extension only
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.idempotency IN ACCESS SHARE MODE;
	PERFORM FROM pg_namespace WHERE oid = 'idem'::regnamespace AND pg_has_role(nspowner, current_user, 'USAGE');
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	-- end of extension only
	key := idem.bound_key(key);
	stored := idem.record_for_update(principal, key);
	delay := greatest(trying_for, stored.lease_expires_at - clock_timestamp());
	IF (stored.dedup_until > clock_timestamp() + delay + timeout) IS NOT TRUE THEN
		RETURN false;
	END IF;
	PERFORM idem.defer_call(principal, key, attempt, reason, delay, max_delay, false);
	RETURN true;
END
$$;
COMMENT ON FUNCTION @extschema@.idem_hold_call IS 'for the packages: keeps other workers from a call that is answered';

-- idem_schedule, with one row in each case.  The attempt is NULL if the key has a record already.  The call is due at
-- due_at or after the delay, in which a day has 24 hours, whatever the session's time zone.
CREATE OR REPLACE FUNCTION @extschema@.idem_schedule_call(principal text, key text, operation text, call_context jsonb,
	delay interval, due_at timestamptz, retention interval, namespace text,
	OUT principal_id text, OUT idempotency_key text, OUT attempt bigint, OUT resource_id uuid, OUT context jsonb)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	claim	pg_catalog.record;
BEGIN
	-- extension only
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.idempotency IN ACCESS SHARE MODE;
	PERFORM FROM pg_namespace WHERE oid = 'idem'::regnamespace AND pg_has_role(nspowner, current_user, 'USAGE');
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	-- end of extension only
	claim := idem.schedule_call(principal, key, operation, call_context,
		make_interval(secs => date_part('epoch', delay)), due_at, retention, namespace);
	IF claim.outcome = 'STARTED' THEN
		principal_id := principal;
		idempotency_key := idem.bound_key(key);
		attempt := claim.attempt;
		resource_id := claim.resource_id;
		context := claim.context;
	END IF;
END
$$;
COMMENT ON FUNCTION @extschema@.idem_schedule_call IS 'for the packages: records that a call is due';

-- outbox_emit, which in the plain SQL install is polymorphic, and so is parsed for each statement.
CREATE OR REPLACE FUNCTION @extschema@.idem_write_event(topic text, key text, event_type text, payload text,
	headers text, once_key text, aggregate_type text, aggregate_id text, payload_bytes bytea, ordered text)
	RETURNS text
	AS 'MODULE_PATHNAME', 'idem_write_event'
	LANGUAGE C VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION @extschema@.idem_write_event IS 'for the packages: writes an event';

-- Stores the ids of messages, as inbox_apply_ordered does, and answers with its outcomes.
CREATE OR REPLACE FUNCTION @extschema@.idem_begin_messages(consumer text, event_ids text, topics text, keys text,
	sources text) RETURNS text
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	-- extension only
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.dead_letter IN ACCESS SHARE MODE;
	PERFORM FROM pg_namespace WHERE oid = 'idem'::regnamespace AND pg_has_role(nspowner, current_user, 'USAGE');
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	-- end of extension only
	RETURN json_build_object('outcomes',
		idem.bound_apply_ordered(consumer, event_ids::bytea[], topics::text[], keys::bytea[], sources::bytea[]),
		'xid', idem.transaction_id(), 'pid', pg_backend_pid())::text;
END
$$;
COMMENT ON FUNCTION @extschema@.idem_begin_messages IS 'for the packages: stores the ids of messages';

-- The same for a member of a consumer group.  It waits only briefly for another member, which may have frozen with the
-- same message in its transaction, and the answer also has the result of inbox_server.
CREATE OR REPLACE FUNCTION @extschema@.idem_begin_messages_in_group(consumer text, event_ids text, topics text,
	keys text, sources text) RETURNS text
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	SET lock_timeout = '200ms'
AS $$
BEGIN
	-- extension only
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.dead_letter IN ACCESS SHARE MODE;
	PERFORM FROM pg_namespace WHERE oid = 'idem'::regnamespace AND pg_has_role(nspowner, current_user, 'USAGE');
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	-- end of extension only
	RETURN json_build_object('outcomes',
		idem.bound_apply_ordered(consumer, event_ids::bytea[], topics::text[], keys::bytea[], sources::bytea[]),
		'server', idem.bound_server(), 'xid', idem.transaction_id(), 'pid', pg_backend_pid())::text;
END
$$;
COMMENT ON FUNCTION @extschema@.idem_begin_messages_in_group IS 'for the packages: stores the ids of messages';
