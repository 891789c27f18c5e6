--
-- Idempotency records
--

-- Numbers of attempts.  Each claim that runs gets a new one.  The owner gives it to idem_complete,
-- which refuses it if another attempt owns the record by now (a fencing token).  A sequence never
-- gives a number twice, not even after a rollback.
DO $$ BEGIN IF to_regclass('idem.attempt') IS NULL THEN
	CREATE SEQUENCE idem.attempt AS bigint;
	PERFORM pg_extension_config_dump('idem.attempt', '');
END IF; END $$;
COMMENT ON SEQUENCE idem.attempt IS 'numbers of attempts';

DO $$ BEGIN IF to_regclass('idem.idempotency') IS NULL THEN
	CREATE TABLE idem.idempotency (
		principal_id		text COLLATE "C" NOT NULL,
		idempotency_key		text COLLATE "C" NOT NULL,
		request_hash		bytea NOT NULL,
		operation			text,
		state				text COLLATE "C" NOT NULL,
		attempt				bigint NOT NULL,
		tries				integer NOT NULL DEFAULT 0,
		claim_xid			xid8 NOT NULL,
		call_xid			xid8,
		resource_id			uuid NOT NULL,
		created_at			timestamptz NOT NULL,
		claimed_at			timestamptz NOT NULL,
		lease_expires_at	timestamptz NOT NULL,
		call_started_at		timestamptz,
		call_deadline		timestamptz,
		dedup_until			timestamptz,
		yielded				boolean NOT NULL DEFAULT false,
		context				jsonb,
		retention			interval,
		unknown_at			timestamptz,
		unknown_reason		text,
		external_ref		text,
		verdict				text COLLATE "C",
		response_status		integer,
		response_headers	jsonb,
		response_body		bytea,
		response_size		bigint,
		response_digest		bytea,
		completed_at		timestamptz,
		response_expires_at	timestamptz,
		expires_at			timestamptz,
		sweep_at			timestamptz NOT NULL DEFAULT '-infinity',
		PRIMARY KEY (principal_id, idempotency_key)
	);
	PERFORM pg_extension_config_dump('idem.idempotency', '');

	-- For idem_claim_stale and the view idem.unresolved.  A completed record leaves it with the next vacuum.
	-- It has the hash of the operation, since the name may be too long for an index.  An updated database may still
	-- have it on lease_expires_at alone: see 82_index_update.sql.
	CREATE INDEX idempotency_unsettled ON idem.idempotency ((state = 'UNKNOWN'), hashtext(operation), lease_expires_at)
		WHERE state <> 'COMPLETED';

	-- For idem_sweep.  The claim sets sweep_at to the earliest time at which something of the record can
	-- expire.  So this index need not change when the record is completed.
	CREATE INDEX idempotency_sweep ON idem.idempotency (sweep_at);
END IF; END $$;

-- idem.record_valid(record) -> boolean
--
-- Whether a record is valid: the state is known, the hash has 16 to 64 bytes, a completed record has a
-- response, and the columns of an external call are all set or all NULL.  The table has one CHECK
-- for all of this, because the server parses the expressions of all CHECKs for each statement.
CREATE OR REPLACE FUNCTION idem.record_valid(record idem.idempotency) RETURNS boolean
	AS 'MODULE_PATHNAME', 'record_valid'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem.record_valid(idem.idempotency) IS 'whether the columns of a record fit together';
DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = 'idem.idempotency'::regclass AND conname = 'idempotency_valid') THEN
	ALTER TABLE idem.idempotency ADD CONSTRAINT idempotency_valid CHECK (idem.record_valid(idempotency));
END IF; END $$;

COMMENT ON TABLE idem.idempotency IS 'records: one for each principal and key, with the attempt that owns it, and then the answer';
COMMENT ON COLUMN idem.idempotency.principal_id IS 'whoever the key belongs to: tenant, user or API client, from the credentials';
COMMENT ON COLUMN idem.idempotency.idempotency_key IS 'the client''s Idempotency-Key';
COMMENT ON COLUMN idem.idempotency.request_hash IS 'hash of the request that claimed the key; another hash is a mismatch';
COMMENT ON COLUMN idem.idempotency.operation IS 'name of what was asked for; a claim with another name is a mismatch';
COMMENT ON COLUMN idem.idempotency.state IS 'IN_PROGRESS, UNKNOWN or COMPLETED';
COMMENT ON COLUMN idem.idempotency.attempt IS 'number of the attempt that owns the record';
COMMENT ON COLUMN idem.idempotency.tries IS 'how many earlier attempts ended without an answer';
COMMENT ON COLUMN idem.idempotency.claim_xid IS 'transaction of the claim';
COMMENT ON COLUMN idem.idempotency.call_xid IS 'transaction that marked the call; the same transaction cannot complete the record';
COMMENT ON COLUMN idem.idempotency.resource_id IS 'id for the row that the work creates, the same in every attempt';
COMMENT ON COLUMN idem.idempotency.created_at IS 'time of the first claim';
COMMENT ON COLUMN idem.idempotency.claimed_at IS 'time of the claim of the present attempt';
COMMENT ON COLUMN idem.idempotency.lease_expires_at IS 'end of the lease: before this time, no other attempt can take the record over';
COMMENT ON COLUMN idem.idempotency.call_started_at IS 'when the present attempt marked its call to another service';
COMMENT ON COLUMN idem.idempotency.call_deadline IS 'time by which the present attempt must have sent its call';
COMMENT ON COLUMN idem.idempotency.dedup_until IS 'before this time, the called service recognises a repeat of the first call; NULL: it never does';
COMMENT ON COLUMN idem.idempotency.yielded IS 'whether idem_yield or idem_withdraw ended the lease; such an attempt does not count towards idem.max_tries';
COMMENT ON COLUMN idem.idempotency.retention IS 'how long the key is remembered after the completion; NULL: idem.record_retention';
-- idem_defer and idem_postpone also set these two while a call keeps failing, and the completion leaves them.
COMMENT ON COLUMN idem.idempotency.unknown_at IS 'when the record became UNKNOWN';
COMMENT ON COLUMN idem.idempotency.unknown_reason IS 'why the record is UNKNOWN';
COMMENT ON COLUMN idem.idempotency.external_ref IS 'id of the operation at the called service';
COMMENT ON COLUMN idem.idempotency.verdict IS 'how an operator settled an UNKNOWN record: completed or not_applied';
COMMENT ON COLUMN idem.idempotency.context IS 'what a later attempt needs to continue the work: ids and references, never secrets';
COMMENT ON COLUMN idem.idempotency.response_status IS 'HTTP status of the stored response; while the record is UNKNOWN, of the answer that clients get';
COMMENT ON COLUMN idem.idempotency.response_headers IS 'headers of the stored response: [[name, value], ...]';
COMMENT ON COLUMN idem.idempotency.response_body IS 'body of the stored response; NULL if it was larger than idem.max_response_bytes';
COMMENT ON COLUMN idem.idempotency.response_size IS 'bytes of the response body';
COMMENT ON COLUMN idem.idempotency.response_digest IS 'SHA-256 of a response body that was not kept';
COMMENT ON COLUMN idem.idempotency.completed_at IS 'when the response was stored';
COMMENT ON COLUMN idem.idempotency.response_expires_at IS 'the response is kept until this time';
COMMENT ON COLUMN idem.idempotency.sweep_at IS 'the sweep has nothing to do before this time';
COMMENT ON COLUMN idem.idempotency.expires_at IS 'the key is forgotten at this time; NULL: never';

CREATE OR REPLACE FUNCTION idem.spellings(principal_id text) RETURNS text[]
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN ARRAY[principal_id] || CASE WHEN principal_id ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN ARRAY[lower(principal_id), upper(principal_id)] END;
COMMENT ON FUNCTION idem.spellings(text) IS 'internal: how a principal may be stored';

-- What stays of a context that is erased: its call key, by which the provider's records are matched, and a member that
-- tells idem_withdraw of the loss.
CREATE OR REPLACE FUNCTION idem.erased_context(context jsonb) RETURNS jsonb
	LANGUAGE SQL STABLE PARALLEL SAFE
	RETURN CASE
		WHEN NOT context <@ jsonb_build_object('call_key', context -> 'call_key')
			THEN jsonb_strip_nulls(jsonb_build_object('call_key', context -> 'call_key', 'idem_erased', true))
		ELSE context
	END;
COMMENT ON FUNCTION idem.erased_context(jsonb) IS 'internal: what stays of a context that is erased';

-- Locks and reads a record; NULL if there is none, or it has expired.  The caller has locked the table by its OID, and has
-- read the key with idem_key.
CREATE OR REPLACE FUNCTION idem.record_for_update(principal_id text, idempotency_key text, OUT stored idem.idempotency)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
	PERFORM idem.require('principal_id', principal_id <> '', 'Give the principal of the record.'),
		idem.require('idempotency_key', idempotency_key <> '', 'Give the key of the record.');
	-- Each spelling by its whole key: for a list, the planner could read all records of the principal.
	SELECT r.* INTO stored
	FROM unnest(idem.spellings(principal_id)) AS p (principal), unnest(idem.spellings(idempotency_key)) AS k (key), LATERAL (
		SELECT * FROM idem.idempotency AS i
		WHERE i.principal_id = p.principal AND i.idempotency_key = k.key OFFSET 0 FOR NO KEY UPDATE) AS r
	WHERE coalesce(r.expires_at > clock_timestamp(), true)
	LIMIT 1;
END
$$;
COMMENT ON FUNCTION idem.record_for_update(text, text) IS 'internal: locks and reads a record';

CREATE OR REPLACE FUNCTION idem.is_waiting(state text, yielded boolean, lease_expires_at timestamptz) RETURNS boolean
	LANGUAGE SQL VOLATILE PARALLEL SAFE
	RETURN state = 'IN_PROGRESS' AND (yielded OR lease_expires_at <= clock_timestamp());
COMMENT ON FUNCTION idem.is_waiting(text, boolean, timestamptz) IS 'internal: whether a record waits for its next attempt';

-- Whether the record's attempt has given up or is known to have ended, so that the lease is only the delay until the
-- next.  idem_postpone leaves yielded as it is, and shows in a failure that is newer than the claim.
CREATE OR REPLACE FUNCTION idem.is_let_go(stored idem.idempotency) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN stored.yielded OR (stored.unknown_at > stored.claimed_at) IS TRUE;
COMMENT ON FUNCTION idem.is_let_go(idem.idempotency) IS 'internal: whether a record was yielded or postponed';
