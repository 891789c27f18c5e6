--
-- The rules that claims, owners and operators share, as in src/record/record_rules.c.  They write nothing.
--

-- No setting is in days, whose length would depend on the time zone: see setting_value.
CREATE OR REPLACE FUNCTION idem.as_duration(value text) RETURNS interval
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN coalesce(nullif(value, '-1'), '8784000 h')::interval;
COMMENT ON FUNCTION idem.as_duration(text)
	IS 'internal: the value of a setting as a length of time; for ever is 1,000 years';

CREATE OR REPLACE FUNCTION idem.duration(setting text) RETURNS interval
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN idem.as_duration(idem.setting(setting));
COMMENT ON FUNCTION idem.duration(text) IS 'internal: a setting as a length of time';

CREATE OR REPLACE FUNCTION idem.is_mine(xid xid8) RETURNS boolean
	LANGUAGE SQL VOLATILE
	RETURN (xid = pg_current_xact_id_if_assigned()) IS TRUE;
COMMENT ON FUNCTION idem.is_mine(xid8) IS 'internal: whether this is the id of the running transaction';

CREATE OR REPLACE FUNCTION idem.ended_tries(r idem.idempotency) RETURNS integer
	LANGUAGE SQL IMMUTABLE
	RETURN r.tries + (NOT r.yielded)::integer;
COMMENT ON FUNCTION idem.ended_tries(idem.idempotency)
	IS 'internal: attempts without an answer or a yield, once the present one has ended';

CREATE OR REPLACE FUNCTION idem.may_call(r idem.idempotency, call_ends timestamptz) RETURNS boolean
	LANGUAGE SQL IMMUTABLE
	RETURN (r.call_started_at IS NULL OR r.dedup_until > call_ends) IS TRUE;
COMMENT ON FUNCTION idem.may_call(idem.idempotency, timestamptz)
	IS 'internal: no call was marked, or the called service would recognise a repeat';

CREATE OR REPLACE FUNCTION idem.may_resume(r idem.idempotency, now timestamptz, call_timeout interval) RETURNS boolean
	LANGUAGE SQL STABLE
	RETURN idem.ended_tries(r) < idem.setting('max_tries')::integer
		AND idem.may_call(r, now + coalesce(call_timeout, '0'));
COMMENT ON FUNCTION idem.may_resume(idem.idempotency, timestamptz, interval)
	IS 'internal: whether work may run again after its lease';

-- Work whose claim names neither a lease nor a call commits with its response, so it leaves a record in progress only
-- by mistake, unless it yields.  Such a claim turns RESUMED into BECOMES_UNKNOWN.
CREATE OR REPLACE FUNCTION idem.may_be_half_done(r idem.idempotency, lease interval, call_timeout interval)
	RETURNS boolean
	LANGUAGE SQL IMMUTABLE
	RETURN lease IS NULL AND call_timeout IS NULL AND NOT r.yielded AND r.call_started_at IS NULL;
COMMENT ON FUNCTION idem.may_be_half_done(idem.idempotency, interval, interval)
	IS 'internal: whether a part of the work may have committed, which this claim would repeat';

-- The record has to be written for STARTED, RESUMED and BECOMES_UNKNOWN.
CREATE OR REPLACE FUNCTION idem.claim_outcome(r idem.idempotency, hashes bytea[], operation text,
	now timestamptz, call_timeout interval) RETURNS text
	LANGUAGE plpgsql STABLE
AS $$
BEGIN
	IF r.state IS NULL OR r.expires_at <= now THEN
		RETURN 'STARTED';
	ELSIF r.request_hash <> ALL (hashes) OR r.operation <> operation COLLATE "C" THEN
		RETURN 'MISMATCH';
	ELSIF r.state = 'COMPLETED' THEN
		RETURN CASE WHEN r.response_body IS NULL OR r.response_expires_at <= now THEN 'RESULT_GONE' ELSE 'REPLAY' END;
	ELSIF r.state = 'UNKNOWN' THEN
		RETURN 'UNKNOWN';
	ELSIF idem.is_mine(r.claim_xid) AND (r.lease_expires_at > now OR NOT r.yielded) THEN
		-- nobody else can see this claim yet, so it outlasts its lease unless it was given up
		RETURN 'ALREADY_YOURS';
	ELSIF r.lease_expires_at > now THEN
		RETURN 'IN_PROGRESS';
	END IF;
	RETURN CASE WHEN idem.may_resume(r, now, call_timeout) THEN 'RESUMED' ELSE 'BECOMES_UNKNOWN' END;
END
$$;
COMMENT ON FUNCTION idem.claim_outcome(idem.idempotency, bytea[], text, timestamptz, interval)
	IS 'internal: decides a claim';

-- An earlier call mark stays, since that call may have been made.  A record with a mark does not expire, and
-- neither does a scheduled call.
CREATE OR REPLACE FUNCTION idem.with_lease(INOUT r idem.idempotency, now timestamptz,
	lease interval, call_timeout interval, dedup_window interval, retention interval)
	LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
	is_kept	CONSTANT boolean := r.lease_expires_at IS NOT NULL AND r.expires_at IS NULL;
BEGIN
	r.yielded := false;
	r.lease_expires_at := greatest(r.lease_expires_at, now + coalesce(lease, idem.duration('lease')));
	IF call_timeout IS NOT NULL THEN
		IF r.call_started_at IS NULL AND dedup_window > '0' THEN
			r.dedup_until := now + dedup_window;	-- the called service counts from the first call
		END IF;
		r.call_xid := pg_current_xact_id();
		r.call_started_at := now;
		r.call_deadline := now + call_timeout;
		r.lease_expires_at := greatest(r.lease_expires_at, r.call_deadline + idem.duration('call_margin'));
	END IF;
	r.expires_at := CASE WHEN r.call_started_at IS NULL AND NOT is_kept THEN r.lease_expires_at + retention END;
END
$$;
COMMENT ON FUNCTION idem.with_lease(idem.idempotency, timestamptz, interval, interval, interval, interval)
	IS 'internal: the record of an owner that begins or goes on';

CREATE OR REPLACE FUNCTION idem.with_last_failure(r idem.idempotency, reason text) RETURNS text
	LANGUAGE SQL IMMUTABLE
	RETURN reason || CASE WHEN r.dedup_until IS NULL THEN '' ELSE coalesce('; last failure: ' || r.unknown_reason, '') END;
COMMENT ON FUNCTION idem.with_last_failure(idem.idempotency, text)
	IS 'internal: a reason for a call whose dedup_window has ended, with what idem_defer has noted';

CREATE OR REPLACE FUNCTION idem.as_unknown(INOUT r idem.idempotency, now timestamptz, reason text,
	status integer DEFAULT 202)
	LANGUAGE plpgsql IMMUTABLE
AS $$
BEGIN
	r.state := 'UNKNOWN';
	r.unknown_at := now;
	r.unknown_reason := reason;
	r.response_status := status;
	r.expires_at := NULL;
END
$$;
COMMENT ON FUNCTION idem.as_unknown(idem.idempotency, timestamptz, text, integer)
	IS 'internal: the record in the state UNKNOWN';
