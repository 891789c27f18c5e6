--
-- What the owner of a record does
--

-- idem_renew(principal_id, idempotency_key, attempt, lease) -> timestamptz, the end of
--	the lease
--
-- Renews the lease of an attempt that needs more time than its lease, and makes no call to another
-- service.  Call it well before the lease is over, and commit each time.  Give the claim a lease as
-- well, or a retry after a crash gets UNKNOWN.
--
--	lease	for how long from now no other attempt can take the record over, > 0; NULL: idem.lease.
--			It never makes the lease shorter
--
-- The commit waits until this is on disk, even if synchronous_commit is off.
--
-- Raises ID001 (the attempt does not own the record), ID002 (the record is UNKNOWN
-- or completed, or its lease is over and it can't be resumed), 22004, 22023, 40001.
CREATE OR REPLACE FUNCTION @extschema@.idem_renew(
	principal_id idem.id,
	idempotency_key idem.id,
	attempt bigint,
	lease interval DEFAULT NULL)
	RETURNS timestamptz
	AS 'MODULE_PATHNAME', 'idem_renew'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION @extschema@.idem_renew(idem.id, idem.id, bigint, interval)
	IS 'renews the lease of an attempt, and returns its new end';

-- idem_before_call(principal_id, idempotency_key, attempt, timeout, dedup_window)
--	-> timestamptz, the call's deadline
--
-- Marks a call of an attempt to another service, if idem_try_insert did not mark it.  Give that
-- claim a lease, or a retry after a crash before the mark gets UNKNOWN.
-- Commit before the call.  Send the call before the time that this returns, or not at all.
--
--	timeout			how long from now the call may be sent, > 0
--	dedup_window	how long that service recognises a repeat of the call by its key, counted
--					from the first call, at most 90 days; 0: it does not
--
-- The lease then ends idem.call_margin after the returned time, or later.  The commit waits until
-- this is on disk, even if synchronous_commit is off.
--
-- Raises ID001 (the attempt does not own the record), ID002 (the record is
-- UNKNOWN or completed, its lease is over and it can't be resumed, or the call
-- would end after that service has forgotten the key), 22004, 22023, 40001.
CREATE OR REPLACE FUNCTION @extschema@.idem_before_call(
	principal_id idem.id,
	idempotency_key idem.id,
	attempt bigint,
	timeout interval,
	dedup_window interval DEFAULT '0')
	RETURNS timestamptz
	AS 'MODULE_PATHNAME', 'idem_before_call'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION @extschema@.idem_before_call(idem.id, idem.id, bigint, interval, interval)
	IS 'marks a call to another service, and returns the time by which it must be sent';

-- idem_complete(principal_id, idempotency_key, attempt, status, body, headers,
--	retention) -> idem.idem_http, one row
--
-- Stores the response of an attempt, and returns it as the HTTP answer to send.  Call it in the
-- transaction that writes the business rows and events.
--
--	attempt		the number that the claim returned
--	status		HTTP status, 100 to 599.  The response to a refused request is stored as well
--	body		the exact bytes of the response; text and jsonb are stored as UTF-8
--	headers		[[name, value], ...] or an object; names are tokens of HTTP (RFC 9110, section 5.6.2),
--				and values have no control characters
--	retention	how long the key is remembered from now on; NULL: as its claim said.  After a
--				marked call, it is remembered at least until idem.call_grace after the call's
--				deadline.  0: the key is forgotten at once.  Use 0 if the attempt did nothing, so
--				that the client can send a corrected request with the same key
--
-- An attempt can be completed once.  The second time is an error, even with the same response.  It
-- is also an error if another attempt has taken the record over.  The error rolls back the whole
-- transaction, so its business rows and events are not written twice.  If the answer to the COMMIT was
-- lost, run the transaction again.  After an error, claim the key again, and do what that claim says.
--
-- If the body is larger than idem.max_response_bytes, the record is completed, but only the size and
-- the SHA-256 of the body are kept.  Later claims are RESULT_GONE.
--
-- Waits for a concurrent change of the same record (lock_timeout applies).  The commit waits until
-- this is on disk, even if synchronous_commit is off.
--
-- Raises ID001 (the attempt does not own the record: another one took it over, or there is no
-- record), ID002 (the record is completed already, or retention is 0 after a marked call, which may
-- have been made), ID003 (this same transaction marked the call), 22004, 22023, 40001.
CREATE OR REPLACE FUNCTION @extschema@.idem_complete(
	principal_id idem.id,
	idempotency_key idem.id,
	attempt bigint,
	status integer,
	body bytea,
	headers jsonb DEFAULT '[["content-type", "application/json"]]',
	retention interval DEFAULT NULL)
	RETURNS idem.idem_http
	AS 'MODULE_PATHNAME', 'idem_complete'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION @extschema@.idem_complete(idem.id, idem.id, bigint, integer, bytea, jsonb, interval)
	IS 'stores the response of an attempt, and returns it as the answer to send';

CREATE OR REPLACE FUNCTION @extschema@.idem_complete(
	principal_id idem.id,
	idempotency_key idem.id,
	attempt bigint,
	status integer,
	body text,
	headers jsonb DEFAULT '[["content-type", "application/json"]]',
	retention interval DEFAULT NULL)
	RETURNS idem.idem_http
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN @extschema@.idem_complete(principal_id, idempotency_key, attempt, status, convert_to(body, 'UTF8'), headers, retention);
COMMENT ON FUNCTION @extschema@.idem_complete(idem.id, idem.id, bigint, integer, text, jsonb, interval)
	IS 'stores the response of an attempt, and returns it as the answer to send';

CREATE OR REPLACE FUNCTION @extschema@.idem_complete(
	principal_id idem.id,
	idempotency_key idem.id,
	attempt bigint,
	status integer,
	body jsonb,
	headers jsonb DEFAULT '[["content-type", "application/json"]]',
	retention interval DEFAULT NULL)
	RETURNS idem.idem_http
	AS 'MODULE_PATHNAME', 'idem_complete_jsonb'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION @extschema@.idem_complete(idem.id, idem.id, bigint, integer, jsonb, jsonb, interval)
	IS 'stores the response of an attempt, and returns it as the answer to send';

-- idem_mark_unknown(principal_id, idempotency_key, attempt, reason, external_ref,
--	status) -> idem.idem_http, one row
--
-- Makes a record UNKNOWN: nobody can know whether the work was done.  Use it if a call had no answer
-- and can't be repeated.  An UNKNOWN record never expires, and its work never runs again by itself.
-- An operator settles it with idem_resolve, the service's rows and its event, or a late answer completes it, with idem_complete and
-- the same attempt.  Returns the HTTP answer to send; later claims return it as well.
--
--	reason			why, for operators; never secrets.  If the call has a dedup_window and this attempt has not marked it,
--					the last failure that idem_defer has noted is appended
--	external_ref	id of the operation at the service that was called
--	status			HTTP status of the interim answer, 100 to 599
--
-- The commit waits until this is on disk, even if synchronous_commit is off.
--
-- Raises ID001 (the attempt does not own the record), ID002 (UNKNOWN already, or
-- completed), 22004, 22023, 40001.
CREATE OR REPLACE FUNCTION @extschema@.idem_mark_unknown(
	principal_id idem.id,
	idempotency_key idem.id,
	attempt bigint,
	reason text DEFAULT NULL,
	external_ref text DEFAULT NULL,
	status integer DEFAULT 202)
	RETURNS idem.idem_http
	AS 'MODULE_PATHNAME', 'idem_mark_unknown'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION @extschema@.idem_mark_unknown(idem.id, idem.id, bigint, text, text, integer)
	IS 'says that nobody can know whether the work of an attempt was done';

-- idem_yield(principal_id, idempotency_key, attempt) -> idem.idem_http, one row
--
-- Ends the lease of an attempt, so that a retry need not wait for its end.  The next claim is RESUMED
-- at once, or UNKNOWN if the attempt has marked a call that can't be repeated.  Use it if the attempt
-- did nothing, or if its call had no answer and can be repeated.  Returns the HTTP answer to send:
-- status 503 with a retry-after header.
--
-- An attempt that yields does not count towards idem.max_tries.
--
-- Raises ID001 (the attempt does not own the record), ID002 (it has called idem_yield already, the
-- record is UNKNOWN or completed, or its lease is over and it can't be resumed), 22004, 40001.
CREATE OR REPLACE FUNCTION @extschema@.idem_yield(
	principal_id idem.id,
	idempotency_key idem.id,
	attempt bigint)
	RETURNS idem.idem_http
	AS 'MODULE_PATHNAME', 'idem_yield'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION @extschema@.idem_yield(idem.id, idem.id, bigint) IS 'ends the lease of an attempt, so that the next claim can continue the work at once';

-- The same with a backoff: for delay (0 or more), claims are IN_PROGRESS and idem_claim_stale skips the record.
CREATE OR REPLACE FUNCTION @extschema@.idem_yield(principal_id idem.id, idempotency_key idem.id, attempt bigint, delay interval)
	RETURNS idem.idem_http
	AS 'MODULE_PATHNAME', 'idem_yield'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION @extschema@.idem_yield(idem.id, idem.id, bigint, interval) IS 'gives up an attempt, so that the next claim can continue the work after a delay';
