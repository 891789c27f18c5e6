--
-- Claiming a key
--

-- Result of a claim, one row.  If run is true, the caller owns the record and does the work.  If it
-- is false, the caller sends the HTTP answer in status, headers and body.
DO $$ BEGIN IF to_regtype('idem.idem_claim') IS NULL THEN
	CREATE TYPE idem.idem_claim AS (
		outcome			text,
		run				boolean,
		changed			boolean,
		attempt			bigint,
		resource_id		uuid,
		call_deadline	timestamptz,
		context			jsonb,
		retry_after		integer,
		expires_at		timestamptz,
		status			integer,
		headers			jsonb,
		body			bytea
	);
END IF; END $$;
COMMENT ON TYPE idem.idem_claim IS 'result of idem_try_insert: whether to do the work, and if not, the HTTP answer to send';

COMMENT ON COLUMN idem.idem_claim.outcome IS 'STARTED, RESUMED, IN_PROGRESS, ALREADY_YOURS, MISMATCH, REPLAY, RESULT_GONE or UNKNOWN';
COMMENT ON COLUMN idem.idem_claim.run IS 'whether the caller owns the record and does the work';
COMMENT ON COLUMN idem.idem_claim.changed IS 'whether this call changed the record';
COMMENT ON COLUMN idem.idem_claim.attempt IS 'number of the attempt, for idem_complete and others; only if run is true';
COMMENT ON COLUMN idem.idem_claim.resource_id IS 'id for the row that the work creates, the same in every attempt; only if changed is true';
COMMENT ON COLUMN idem.idem_claim.call_deadline IS 'time by which the call that this claim has marked must be sent; commit before the call';
COMMENT ON COLUMN idem.idem_claim.context IS 'what the first claim left for later attempts; only if run is true';
COMMENT ON COLUMN idem.idem_claim.retry_after IS 'seconds after which the client may ask again';
COMMENT ON COLUMN idem.idem_claim.expires_at IS 'when the key is forgotten; NULL: never, or this outcome does not tell';
COMMENT ON COLUMN idem.idem_claim.status IS 'HTTP status to send; only if run is false';
COMMENT ON COLUMN idem.idem_claim.headers IS 'headers to send, [[name, value], ...]; only if run is false';
COMMENT ON COLUMN idem.idem_claim.body IS 'body to send; only if run is false';

-- An HTTP answer to send: result of idem_complete, idem_resolve and others.
DO $$ BEGIN IF to_regtype('idem.idem_http') IS NULL THEN
	CREATE TYPE idem.idem_http AS (
		status		integer,
		headers		jsonb,
		body		bytea
	);
END IF; END $$;
COMMENT ON TYPE idem.idem_http IS 'an HTTP answer to send';
COMMENT ON COLUMN idem.idem_http.status IS 'HTTP status to send';
COMMENT ON COLUMN idem.idem_http.headers IS 'headers to send, [[name, value], ...]';
COMMENT ON COLUMN idem.idem_http.body IS 'body to send';

-- idem_try_insert(...) -> idem.idem_claim, one row
--
-- Claims an idempotency key for a request.  If the request is not to be run, it returns the HTTP
-- answer to send.  Call it as SELECT * FROM idem_try_insert(...).
--
--	principal_id	who the key belongs to, such as a tenant or a user: 1 to 255 characters, no
--					control characters.  A UUID may be in capitals or not: it is the same.  What
--					programs write for a missing value, such as undefined, is refused
--	idempotency_key	the client's key, 1 to 255 characters, read as idem_key does
--	request_hash	hash of the request, 16 to 64 bytes, such as idem_hash(body)
--	operation		name of what is asked for, such as payment.  If two claims of a key have
--					different names, the second is a MISMATCH.  So don't rename an operation
--					while its keys are remembered.  idem_claim_stale finds records by it
--	lease			for how long no other attempt can take the record over, > 0.  Give it if
--					the claim is committed before the work.  NULL: idem.lease.  A claim with
--					neither lease nor call_timeout is for work that commits with its response.
--					If it finds that an attempt has ended without a response, a yield or a
--					marked call, it makes the record UNKNOWN, since that work may have committed
--	call_timeout	marks a call to another service, which is made after the commit.
--					It must be sent before now + call_timeout (> 0), or not at all.  The lease
--					ends idem.call_margin after that time, or later.  Commit before the call:
--					in the same transaction idem_complete raises ID003.  NULL: no call is
--					marked
--	dedup_window	how long that service recognises a repeat of the call by its key, counted
--					from the first call.  NULL or 0: it does not, and the call can't be
--					repeated.  At most 90 days, and only with call_timeout
--	context			data that a later attempt needs to continue, such as ids; never secrets
--	also_accept		other valid hashes of this request, for the time in which the definition of
--					the hash or its secret changes
--	retention		how long the key is remembered after the completion, > 0; NULL:
--					idem.record_retention.  The response is not kept for longer
--
-- Outcomes:
--	STARTED			run: the caller owns a new record
--	RESUMED			run: the lease of an earlier attempt is over, and the caller owns its record
--					now; same resource_id and context, new attempt
--	IN_PROGRESS		another attempt owns the record, or claims it at this moment: 409
--	ALREADY_YOURS	this transaction has claimed the key before: 409
--	MISMATCH		the key was used for another request: idem.mismatch_status (409 unless it is
--					set).  The answer has no data of the other request
--	REPLAY			the stored response, with the header Idempotent-Replayed: true
--	RESULT_GONE		the request was completed, but its response is no longer kept, or was larger
--					than idem.max_response_bytes: 409
--	UNKNOWN			nobody can know whether the work was done: 202
--
-- attempt and context are given only if run is true; status, headers and body only if it is false.
-- resource_id is given only if changed is true: with it, the caller finds the business row of a
-- record that has just become UNKNOWN.  Error bodies are problem documents (RFC 9457).
--
-- A dump keeps the id of the transaction that claimed an open record, so the one transaction of the new server that
-- has the same id gets ALREADY_YOURS for it.  A retry gets the right outcome.
--
-- Never waits for another transaction.  If the claim has changed the record (STARTED, RESUMED, or
-- UNKNOWN with changed), the commit waits until that is on disk, even if synchronous_commit is off.
-- The other outcomes write nothing, and are possible in a read-only transaction.
--
-- Raises 22004, 22023 (also for a dedup_window above 0 without call_timeout), 25006 (only if the claim has to
-- write), 40001.
--
-- In the plain SQL install, a new claim above READ COMMITTED uses a subtransaction, and raises 40001 after
-- waiting 50 ms for a lock.  A 40001 may lack a hint there, and a bad SET idem.lease fails only at the next
-- claim.  Truncating idem.idempotency later in the same transaction raises 55006.  Attempt numbers jump to 16
-- digits there after a crash, as well as after a failover.
CREATE OR REPLACE FUNCTION @extschema@.idem_try_insert(
	principal_id idem.id,
	idempotency_key idem.id,
	request_hash bytea,
	operation text DEFAULT NULL,
	lease interval DEFAULT NULL,
	call_timeout interval DEFAULT NULL,
	dedup_window interval DEFAULT NULL,
	context jsonb DEFAULT NULL,
	also_accept bytea[] DEFAULT '{}',
	retention interval DEFAULT NULL)
	RETURNS idem.idem_claim
	AS 'MODULE_PATHNAME', 'idem_try_insert'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION @extschema@.idem_try_insert(idem.id, idem.id, bytea, text, interval, interval, interval, jsonb, bytea[], interval)
	IS 'claims an idempotency key, or returns the answer to send';

-- idem_try_insert_many(...) -> one row per line, in the order of the lines
--
-- Claims up to 1,000 keys of one principal in one call, in the way of idem_try_insert.  The other
-- arguments are the same for all keys.  ord is the place of the key in the list, from 1.  If a key is
-- in the list twice, its second row is ALREADY_YOURS or MISMATCH.
--
--	idempotency_keys	1 to 1,000 keys
--	request_hashes		the hash of each request, in the same order
--
-- Never waits, so there is no deadlock between two calls with the same keys.  Each claim holds a lock
-- until the end of the transaction.  The server has room for max_locks_per_transaction *
-- (max_connections + max_prepared_transactions) locks.  If that is too little for all sessions
-- that claim keys at the same time, the call fails with 53200.
--
-- Raises what idem_try_insert raises, 22023 also for lists that are too long or have different
-- lengths, and 53200.
CREATE OR REPLACE FUNCTION @extschema@.idem_try_insert_many(
	principal_id idem.id,
	idempotency_keys idem.id[],
	request_hashes bytea[],
	operation text DEFAULT NULL,
	lease interval DEFAULT NULL,
	call_timeout interval DEFAULT NULL,
	dedup_window interval DEFAULT NULL,
	context jsonb DEFAULT NULL,
	also_accept bytea[] DEFAULT '{}',
	retention interval DEFAULT NULL,
	OUT ord integer,
	OUT idempotency_key text,
	OUT outcome text,
	OUT run boolean,
	OUT changed boolean,
	OUT attempt bigint,
	OUT resource_id uuid,
	OUT call_deadline timestamptz,
	OUT claim_context jsonb,
	OUT retry_after integer,
	OUT expires_at timestamptz,
	OUT status integer,
	OUT headers jsonb,
	OUT body bytea)
	RETURNS SETOF record
	AS 'MODULE_PATHNAME', 'idem_try_insert_many'
	LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1000;
COMMENT ON FUNCTION @extschema@.idem_try_insert_many(idem.id, idem.id[], bytea[], text, interval, interval, interval, jsonb, bytea[], interval)
	IS 'claims up to 1,000 idempotency keys of one principal in one call';

-- idem_claim_stale(operation, max_rows, lease) -> one row per claim
--
-- For a job that finishes the work of crashed attempts.  Claims up to max_rows records of an
-- operation whose lease is over, and begins with the one that ended first.  Skips records that
-- another transaction has locked.  Each row is RESUMED (do the work), or has become UNKNOWN (note that
-- in the business rows).  Commit in both cases.
--
--	operation	as given to idem_try_insert
--	max_rows	1 to 1,000
--	lease		for how long no other attempt can take the records over, > 0; NULL: idem.lease
--
-- Mark calls to other services with idem_before_call.  Never waits.  The commit waits until the claims
-- are on disk, even if synchronous_commit is off.  Raises 22004, 22023, 25006, 40001, and 55000 if it finds a record
-- while idem_copy_reason has an answer.
CREATE OR REPLACE FUNCTION @extschema@.idem_claim_stale(
	operation text,
	max_rows integer DEFAULT 1,
	lease interval DEFAULT NULL,
	OUT principal_id text,
	OUT idempotency_key text,
	OUT outcome text,
	OUT run boolean,
	OUT changed boolean,
	OUT attempt bigint,
	OUT resource_id uuid,
	OUT call_deadline timestamptz,
	OUT context jsonb,
	OUT retry_after integer,
	OUT expires_at timestamptz,
	OUT status integer,
	OUT headers jsonb,
	OUT body bytea)
	RETURNS SETOF record
	AS 'MODULE_PATHNAME', 'idem_claim_stale'
	LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
COMMENT ON FUNCTION @extschema@.idem_claim_stale(text, integer, interval)
	IS 'claims records of an operation whose attempts have crashed';

-- idem_lookup(principal_id, idempotency_key) -> idem.idem_claim, one row or none
--
-- The state of a record, without a claim: IN_PROGRESS (even if its lease is over), UNKNOWN, REPLAY
-- or RESULT_GONE, with the HTTP answer to send.  run and changed are false.  No row: the key was
-- never used, or has expired.  It compares no request hash.  So check first that the caller may
-- see the response.  Writes nothing.  Raises 22004, 22023.
CREATE OR REPLACE FUNCTION @extschema@.idem_lookup(principal_id idem.id, idempotency_key idem.id)
	RETURNS SETOF idem.idem_claim
	AS 'MODULE_PATHNAME', 'idem_lookup'
	LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
COMMENT ON FUNCTION @extschema@.idem_lookup(idem.id, idem.id) IS 'returns the answer of a record, without a claim';

-- idem_http_problem(code) -> idem.idem_http, one row
--
-- The HTTP answer for a problem with a key, as a problem document (RFC 9457).  Use it where there is
-- no claim to return one: for idempotency_key_missing and idempotency_key_malformed (400).  It also
-- has the codes of the answers of claims: idempotency_key_reused, operation_in_progress,
-- operation_result_expired, operation_result_too_large (409), operation_uncertain (202).  Raises
-- 22004, 22023 (no such code).
CREATE OR REPLACE FUNCTION @extschema@.idem_http_problem(code text) RETURNS idem.idem_http
	AS 'MODULE_PATHNAME', 'idem_http_problem'
	LANGUAGE C STABLE PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_http_problem(text) IS 'the HTTP answer for a problem with an idempotency key';

-- idem_key(header) -> text
--
-- The key in an Idempotency-Key header.  Every function with a key reads it in this way.  The header
-- may have the key in double quotes (a string of RFC 9651, section 3.3.3) or without them: abc and
-- "abc" are the same key.  A UUID in capitals is the same key as in lower case.  The result can be
-- read again, and stays the same.  So a key keeps its quotes if it has a comma, begins with a double
-- quote, or begins or ends with a blank.  NULL for NULL.
--
-- Raises 22023 if the key
--	is blank, or longer than 255 characters;
--	has control characters;
--	begins with a double quote and has no end;
--	has a comma outside of double quotes: servers and proxies join two headers with one;
--	is what programs write for a missing value, such as null, undefined or [object Object].
CREATE OR REPLACE FUNCTION @extschema@.idem_key(header idem.id) RETURNS text
	AS 'MODULE_PATHNAME', 'idem_key'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_key(idem.id) IS 'the key in an Idempotency-Key header, as every function reads it';

-- idem_step_key(saga, step, generation) -> text
--
-- The idempotency key for a step of a saga.  Every retry of a step has the same key.  If the step was
-- refused for good and is to be tried anew, add 1 to generation: that gives another key.  A
-- compensation is a step with its own name.  The key has 64 hexadecimal digits: the hash of
-- [saga, step, generation].  NULL for NULL.  Raises 22023 if saga or step is blank or is what
-- programs write for a missing value, as for idem_key: else all sagas without an id would share a key.
CREATE OR REPLACE FUNCTION @extschema@.idem_step_key(saga idem.id, step text, generation integer DEFAULT 1) RETURNS text
	AS 'MODULE_PATHNAME', 'idem_step_key'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_step_key(idem.id, text, integer) IS 'the idempotency key for a step of a saga';
