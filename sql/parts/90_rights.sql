-- idem.grant_rights(kind, role) -> void
--
-- Gives a role the rights that its work needs, and no others:
--
--	application	claim, complete and the other functions of a record's owner,
--				hashes and keys, outbox_emit and INSERT into idem.outbox
--	consumer	inbox_apply, inbox_apply_many, inbox_fail, inbox_take, idem_event_id
--	operator	idem_resolve, idem_withdraw, idem_take_unresolved, idem_lookup, idem_claim_stale,
--				idem_sweep, idem_pause, idem_resume, idem_requeue, idem_discard, idem_resend, idem_health,
--				idem_erase, inbox_requeue, inbox_discard, idem.hash_key_add, idem.hash_key_retire, changing idem.topic,
--				and reading tables and views of schema idem, but no secrets
--	backup		reading the tables and sequences that pg_dump saves
--	relay		what idem-relay does; only in the plain SQL install
--
--	role	a name, read as in GRANT: in lower case unless it is quoted.  Its type is text and not
--			regrole: else a call could run another function of this name that has two texts
--
-- Raises 22004, 22023 (no such kind), 42704 (no such role).  Only a superuser
-- can call it.  Undo with REVOKE or DROP OWNED BY.
CREATE OR REPLACE FUNCTION idem.grant_rights(kind text, role text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	names	CONSTANT text[] := CASE kind
		WHEN 'application' THEN '{idem_try_insert,idem_try_insert_many,idem_renew,idem_before_call,idem_complete,idem_mark_unknown,idem_yield,idem_claim_stale,idem_lookup,idem_http_problem,idem_key,idem_step_key,idem_call_key,idem_confirm,idem_list_unknown,test_reset,test_events,test_end_lease,idem_canonical,idem_hash,idem_request_hash,idem_request_hmac,hash_hmac,idem_uuid7,idem_event_id,outbox_emit,outbox_next_seq,outbox_slot,outbox_valid}'::text[]
		WHEN 'consumer' THEN '{inbox_apply,inbox_apply_many,inbox_fail,inbox_take,idem_event_id,test_reset}'::text[]
		WHEN 'operator' THEN '{idem_resolve,idem_erase,idem_withdraw,idem_take_unresolved,idem_lookup,idem_claim_stale,idem_sweep,sweep_part,idem_pause,idem_resume,idem_requeue,idem_discard,idem_resend,inbox_requeue,inbox_discard,idem_health,relay_mismatch,hash_key_add,hash_key_retire,relay_state,relay_figures,relay_stopped,outbox_waiting,outbox_parked,kept_leaves,kafka_topic_valid}'::text[]
		WHEN 'backup' THEN '{}'::text[]
		-- plain: WHEN 'relay' THEN '{relay_accepts,relay_protocol,relay_start,relay_stopped,relay_poll,relay_lock,relay_look,relay_window,relay_begin_topic,relay_flush,relay_barrier,has_standby,relay_tell,relay_sweep_due,idem_sweep,sweep_part,outbox_valid}'::text[]
	END;
	grantee	CONSTANT regrole := role;		-- with quotes where GRANT needs them
	member	regprocedure;
BEGIN
	IF kind IS NULL OR role IS NULL THEN
		RAISE EXCEPTION '% must not be null', CASE WHEN kind IS NULL THEN 'kind' ELSE 'role' END
			USING ERRCODE = 'null_value_not_allowed';
	END IF;
	IF NOT EXISTS (SELECT FROM pg_roles WHERE oid = grantee) THEN
		RAISE EXCEPTION 'there is no role with OID %', grantee::oid
			USING ERRCODE = 'undefined_object', HINT = 'Give the name of a role.';
	END IF;
	IF names IS NULL THEN
		RAISE EXCEPTION 'there is no kind of role "%"', kind
			USING ERRCODE = 'invalid_parameter_value', HINT = 'Use application, consumer, operator'
				-- plain: || ', relay'
				|| ' or backup.';
	END IF;

	EXECUTE format('GRANT USAGE ON SCHEMA idem TO %s', grantee);
	FOR member IN
		SELECT p.oid::regprocedure
		FROM pg_proc AS p
		-- extension only
		JOIN pg_depend AS d ON d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e'
		JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid
		WHERE e.extname = 'idem' AND p.proname = ANY (names)
		-- end of extension only
		-- plain: WHERE p.oid IN (SELECT idem.routines()) AND p.proname = ANY (names || '{id_from,plain_version}')
	LOOP
		EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO %s', member, grantee);
	END LOOP;
	-- extension only
	-- A view, a CHECK or a SQL-standard body that passes an id depends on this type, so its creator needs the right.
	IF kind <> 'backup' THEN
		EXECUTE format('GRANT USAGE ON TYPE idem.id TO %s', grantee);
	END IF;
	-- end of extension only
	IF kind = 'application' THEN
		-- the columns with the content of an event, but not those that the relay writes
		EXECUTE format('GRANT INSERT (event_id, topic, partition_key, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers, created_at) ON idem.outbox TO %s', grantee);
	ELSIF kind = 'operator' THEN
		EXECUTE format('GRANT SELECT ON idem.idempotency, idem.resolution, idem.unresolved, idem.outbox, idem.outbox_once, idem.inbox, idem.inbox_forgotten, idem.dead_letter, idem.relay_status, idem.stopped_topics, idem.metrics, idem.paused, idem.hash_keys TO %s', grantee);
		EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON idem.topic TO %s', grantee);
		-- plain: EXECUTE format('GRANT SELECT ON idem.settings TO %s', grantee);
	-- plain: ELSIF kind = 'relay' THEN PERFORM idem.grant_relay_tables(grantee);
	ELSIF kind = 'backup' THEN
		EXECUTE format('GRANT SELECT ON %s TO %s',
			-- extension only
			(SELECT array_to_string(extconfig::regclass[], ', ') FROM pg_extension WHERE extname = 'idem'), grantee);
			-- end of extension only
			-- plain: (SELECT string_agg(oid::regclass::text, ', ') FROM pg_class WHERE relnamespace = 'idem'::regnamespace AND relkind IN ('r', 'p', 'S')), grantee);
	END IF;
END
$$;
COMMENT ON FUNCTION idem.grant_rights(text, text) IS 'gives a role the rights that its work needs: application, consumer, operator or backup';
