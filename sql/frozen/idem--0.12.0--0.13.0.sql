-- make puts this script together from sql/parts/; sql/README.md says how.
\echo Use "CREATE EXTENSION idem" or "ALTER EXTENSION idem UPDATE" to load this file. \quit

-- This script runs with the rights of a superuser, and so do some of the expressions that it
-- stores, such as CHECKs.  They must not find functions or operators of other roles.  So every
-- script of this extension begins with this statement: a name without a schema is looked up in
-- pg_catalog.  Objects of the extension are always written with their schema.
SET LOCAL search_path = pg_catalog, pg_temp;
--
-- Start of every update: notes who may call what.  after.sql uses the table and drops it.
--

-- Unlogged, or a publication of all tables would send its rows to subscribers, which lack the table.
CREATE UNLOGGED TABLE idem.routines_before AS
	SELECT p.oid AS routine, p.proname AS name, p.proowner AS owner, p.proacl AS acl
	FROM pg_proc AS p
	-- extension only
	JOIN pg_depend AS d ON d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e'
	JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND e.extname = 'idem';
	-- end of extension only
	-- plain: WHERE p.oid IN (SELECT idem.routines());
--
-- From 0.12.0 to 0.13.0
--

-- No table changes.
--
-- The limit on JSON text that becomes jsonb, where each name and value takes about 200 bytes of memory
--

-- Counts the commas, colons and opening brackets outside of strings, so an empty array or object counts twice.  It
-- validates nothing.  To bound its own memory and time, it reads a slice at a time, and stops once it is past the most.
CREATE OR REPLACE FUNCTION idem.count_json_values(document bytea, most integer) RETURNS integer
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	slice_bytes	CONSTANT integer := 262144;
	-- A slice may end within a character, so it is read in the format "escape", which doubles each backslash.
	backslash	CONSTANT text := E'\\\\';
	total		integer := 1;
	unfinished	text := '';		-- stands for the string in which the last slice has ended
	rest		text;
	outside		text;
BEGIN
	IF pg_column_compression(document) IS NOT NULL THEN
		document := substring(document FROM 1);		-- or each slice would be decompressed from the start
	END IF;
	FOR start IN 1 .. length(document) BY slice_bytes LOOP
		rest := unfinished || encode(substring(document FROM start FOR slice_bytes), 'escape');
		rest := replace(replace(rest, backslash || backslash, ''), backslash || '"', '');
		rest := regexp_replace(rest, '"[^"]*"', '', 'g');
		outside := split_part(rest, '"', 1);
		total := total + octet_length(outside) - octet_length(translate(outside, ',:[{', ''));
		EXIT WHEN total > most;
		unfinished := CASE
			WHEN outside = rest THEN ''
			WHEN right(rest, 2) = backslash THEN '"' || backslash
			ELSE '"'
		END;
	END LOOP;
	RETURN total;
END
$$;
COMMENT ON FUNCTION idem.count_json_values(bytea, integer) IS 'internal: the number of names and values in JSON text';

-- Each takes at least a byte, so a usual document is not read at all.
CREATE OR REPLACE FUNCTION idem.has_too_many_values(document bytea) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN length(document) > 2000000 AND idem.count_json_values(document, 2000000) > 2000000;
COMMENT ON FUNCTION idem.has_too_many_values(bytea)
	IS 'internal: whether JSON text has more than two million names and values';
--
-- Canonical JSON and the request hash
--
-- In the plain SQL install, the hashes of text and bytea prevent parallel queries.
--

-- idem_canonical(body, mode) -> text
--
-- The canonical text of a JSON value: the layout of RFC 8785 (no white space,
-- member names in the order of their UTF-16 code units, shortest escapes) with
-- exact numbers: 1, 1.0, 1e0 and 100e-2 all give 1, and two different numbers always give two
-- different texts.
--
--	body	a JSON value (jsonb), or JSON text (text, or bytea in UTF-8).  JSON text is read
--			strictly: see the next function
--	mode	exact; or jcs: numbers are rounded to doubles, as RFC 8785 says.  Use jcs if other
--			programs have to compute the same text
--
-- Raises 22023 for another mode, 22003 in mode jcs for a number beyond the range
-- of doubles, 54001 when the value is nested deeper than 1,000 levels, 54000 when
-- the text would be longer than 1 GB, and 22021 when a string of a database that
-- is not UTF-8 has no UTF-8 form.  Reads and writes nothing.
CREATE OR REPLACE FUNCTION @extschema@.idem_canonical(body jsonb, mode text DEFAULT 'exact') RETURNS text
	AS 'MODULE_PATHNAME', 'idem_canonical'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_canonical(jsonb, text) IS 'canonical text of a JSON value (RFC 8785 layout, exact numbers)';

-- For JSON text, these errors are possible as well:
--
--	22P02	it is not JSON (RFC 8259), or has a byte-order mark or half of a surrogate pair
--	22P05	it has \u0000, or a character that the database's encoding does not have
--	22021	it is not valid UTF-8
--	22030	an object has the same name twice
--	22003	jsonb can't hold one of its numbers
--	54000	it has more than 16,777,216 members
--
-- Each names the byte where the problem is, counted from 1 in the text as UTF-8.
--
-- The plain SQL install names no position, raises 22021 for a zero byte, and checks the syntax before the
-- depth.  Before all that, it raises 54000 for more than two million names and values.
CREATE OR REPLACE FUNCTION @extschema@.idem_canonical(body text, mode text DEFAULT 'exact') RETURNS text
	AS 'MODULE_PATHNAME', 'idem_canonical_text'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_canonical(text, text) IS 'canonical text of JSON text, read strictly (RFC 8785 layout, exact numbers)';

CREATE OR REPLACE FUNCTION @extschema@.idem_canonical(body bytea, mode text DEFAULT 'exact') RETURNS text
	AS 'MODULE_PATHNAME', 'idem_canonical_bytea'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_canonical(bytea, text) IS 'canonical text of JSON text given as bytes in UTF-8, read strictly (RFC 8785 layout, exact numbers)';

-- idem_hash(body, mode) -> bytea
--
-- SHA-256 (32 bytes) of idem_canonical(body, mode), as UTF-8 and without
-- building that text.
--
--	mode	exact or jcs, as for idem_canonical; or raw: SHA-256 of the bytes of the body, for a
--			body that is not JSON.  Text is hashed as UTF-8.  jsonb is refused (22023)
--
-- Raises what idem_canonical raises, except the errors for a text that is too long and for a
-- character that the database's encoding does not have.  Reads and writes nothing.
CREATE OR REPLACE FUNCTION @extschema@.idem_hash(body jsonb, mode text DEFAULT 'exact') RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_hash'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_hash(jsonb, text) IS 'SHA-256 of the canonical text of a JSON value';

CREATE OR REPLACE FUNCTION @extschema@.idem_hash(body text, mode text DEFAULT 'exact') RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_hash_text'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_hash(text, text) IS 'SHA-256 of the canonical text of JSON text, read strictly';

CREATE OR REPLACE FUNCTION @extschema@.idem_hash(body bytea, mode text DEFAULT 'exact') RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_hash_bytea'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_hash(bytea, text) IS 'SHA-256 of the canonical text of JSON text given as bytes in UTF-8, read strictly; mode raw: of the bytes';

-- idem_request_hash(method, path, body, include, exclude, optional, mode) -> bytea
--
-- Hash of a request, 32 bytes: SHA-256 of the canonical text of
--
--	["idem.request",1,mode,method,path,include,exclude,selected]
--
-- where selected is the part of the body that counts.  include and exclude are sorted, without
-- repeats, and null if they are NULL.  Without a body, the last element is missing.  In mode raw it
-- is the SHA-256 of the body in hexadecimal.  Two requests that differ in an element have different
-- texts.
--
--	method, path	as in the request; they are not changed
--	body			as it was received (bytea or text, read strictly), or jsonb.  NULL: the
--					request has no body.  The JSON value null is a body
--	include			which parts of the body count; NULL: all
--	exclude			which parts don't count, even if include has them; NULL: none
--	optional		which pointers of include may be missing in the body, written as they are
--					there; NULL: none
--	mode			exact, jcs or raw, as for idem_hash.  raw allows no include and no exclude
--
-- include, exclude and optional are lists of JSON pointers (RFC 6901).  In a pointer, * means all
-- members or all elements.  A text without a slash is the name of a member at the top level.  '' is
-- the whole body.  docs/hashing.md has the rules and a table of examples.
--
-- Raises 22004 (method, path, mode or a pointer is NULL), 22023 (no such mode, raw with a list or
-- jsonb, a malformed pointer, a pointer of optional that include does not have), 22035 (the body
-- has nothing for a pointer of include, or nothing is left of it), 54000 (more than 1,000 pointers
-- in a list, or a text of more than 256 MB to select from), and what idem_hash raises.  Reads and
-- writes nothing.
CREATE OR REPLACE FUNCTION @extschema@.idem_request_hash(
	method text,
	path text,
	body jsonb,
	include text[] DEFAULT NULL,
	exclude text[] DEFAULT NULL,
	optional text[] DEFAULT NULL,
	mode text DEFAULT 'exact')
	RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_request_hash'
	LANGUAGE C IMMUTABLE PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_request_hash(text, text, jsonb, text[], text[], text[], text)
	IS '32 bytes that stand for a request: method, path and what counts of its body';

-- Only this form has a default for body: with two defaults, a call without a body would be
-- ambiguous.
CREATE OR REPLACE FUNCTION @extschema@.idem_request_hash(
	method text,
	path text,
	body text DEFAULT NULL,
	include text[] DEFAULT NULL,
	exclude text[] DEFAULT NULL,
	optional text[] DEFAULT NULL,
	mode text DEFAULT 'exact')
	RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_request_hash_text'
	LANGUAGE C IMMUTABLE PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_request_hash(text, text, text, text[], text[], text[], text)
	IS '32 bytes that stand for a request: method, path and what counts of its body, JSON text';

CREATE OR REPLACE FUNCTION @extschema@.idem_request_hash(
	method text,
	path text,
	body bytea,
	include text[] DEFAULT NULL,
	exclude text[] DEFAULT NULL,
	optional text[] DEFAULT NULL,
	mode text DEFAULT 'exact')
	RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_request_hash_bytea'
	LANGUAGE C IMMUTABLE PARALLEL SAFE;
COMMENT ON FUNCTION @extschema@.idem_request_hash(text, text, bytea, text[], text[], text[], text)
	IS '32 bytes that stand for a request: method, path and what counts of its body, bytes of JSON text';
--
-- What operators do with calls: cancel one that waits, or make UNKNOWN ones due again
--
-- SELECT FROM idem.idempotency LIMIT 0 is a guard: a SQL-standard body locks that table by its OID, or fails if it is
-- gone.  The owner of the database then can't drop idem in order to replace objects that PL/pgSQL looks up by name.
--

-- The rest of idem_cancel, which has locked idem.idempotency by its OID.
CREATE OR REPLACE FUNCTION idem.cancel_call(principal_id text, idempotency_key text, reason text) RETURNS text
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	stored	CONSTANT idem.idempotency := idem.record_for_update(principal_id, idempotency_key);
	state	CONSTANT text := CASE WHEN stored.call_started_at IS NULL THEN 'COMPLETED' ELSE 'UNKNOWN' END;
	answer	idem.idem_http;
BEGIN
	IF stored.state IS NULL THEN
		RAISE EXCEPTION 'there is no idempotency record'
			USING ERRCODE = 'ID001', HINT = 'Look for the principal and the key in idem.idempotency. An expired record counts as none.';
	ELSIF NOT idem.is_waiting(stored.state, stored.yielded, stored.lease_expires_at) THEN
		RAISE EXCEPTION 'the idempotency record does not wait for an attempt'
			USING ERRCODE = 'ID002', HINT = CASE stored.state
				WHEN 'IN_PROGRESS' THEN format('An attempt is running. Try again when it has ended, at the latest after %s.', stored.lease_expires_at)
				WHEN 'UNKNOWN' THEN 'It is UNKNOWN. Settle it with idem_resolve, and write the service''s rows and event in the same transaction.'
				ELSE 'It is completed.'
			END;
	ELSIF state = 'COMPLETED' THEN
		answer := @extschema@.idem_complete(principal_id::idem.id, idempotency_key::idem.id, stored.attempt, 410,
			convert_to('{"title":"Cancelled by an operator","status":410}', 'UTF8'), '[["content-type", "application/problem+json"]]'::jsonb);
	ELSE
		answer := @extschema@.idem_mark_unknown(principal_id::idem.id, idempotency_key::idem.id, stored.attempt, 'cancelled by an operator'::text);
	END IF;
	INSERT INTO idem.resolution (principal_id, idempotency_key, attempt, verdict, evidence, response_status, reason, resolved_by, resolved_at)
	VALUES (stored.principal_id, stored.idempotency_key, stored.attempt, 'discarded', '{}', answer.status, reason, session_user, clock_timestamp());
	RETURN state;
END
$$;
COMMENT ON FUNCTION idem.cancel_call(text, text, text) IS 'internal: use idem_cancel';

-- idem_cancel(principal_id, idempotency_key, reason) -> text, the state of the record
--
-- For operators: makes sure that a waiting call gets no further attempt.  The key stays taken, and no callback of the
-- application runs.
--
--	COMPLETED	the call was never sent, and the record has the response 410.  idem_withdraw undoes that,
--				until the record expires
--	UNKNOWN		an earlier attempt may have got through.  Settle the record with idem_resolve,
--				together with the service's rows and event
--
-- Raises ID001 (there is no record), ID002 (it is UNKNOWN or completed, or an attempt is running), 22004, 22023, 40001.
CREATE OR REPLACE FUNCTION @extschema@.idem_cancel(principal_id idem.id, idempotency_key idem.id, reason text)
	RETURNS text
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.idempotency LIMIT 0;
	SELECT idem.require('reason', reason <> '', 'Say why the call is cancelled.');
	SELECT idem.cancel_call(principal_id::text, @extschema@.idem_key(idempotency_key::text), reason);
END;
COMMENT ON FUNCTION @extschema@.idem_cancel(idem.id, idem.id, text) IS 'gives a waiting call no further attempt, and keeps its key';

-- The UNKNOWN records that fit the arguments of idem_retry, and that the caller may change.
CREATE OR REPLACE FUNCTION idem.records_to_retry(principal text, key text, operation text, since timestamptz, until timestamptz, unknown_reason text)
	RETURNS TABLE (principal_id text, idempotency_key text, attempt bigint, reason text)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SET enable_seqscan = off SET jit = off
BEGIN ATOMIC
	SELECT u.principal_id, u.idempotency_key, u.attempt, u.unknown_reason
	FROM idem.unresolved AS u
	WHERE u.state = 'UNKNOWN'
		AND (principal IS NULL OR (u.principal_id = ANY (idem.spellings(principal)) AND u.idempotency_key = ANY (idem.spellings(key))))
		AND (records_to_retry.operation IS NULL OR u.operation = records_to_retry.operation)
		AND (records_to_retry.unknown_reason IS NULL OR u.unknown_reason = records_to_retry.unknown_reason)
		AND u.since >= coalesce(records_to_retry.since, '-infinity') AND u.since < coalesce(until, 'infinity')
		AND coalesce(u.call_deadline + idem.setting('call_grace')::interval <= clock_timestamp(), true)
		AND coalesce(u.taken_by = session_user, true);
END;
COMMENT ON FUNCTION idem.records_to_retry(text, text, text, timestamptz, timestamptz, text) IS 'internal: use idem_retry';

-- The rest of idem_retry, which has locked idem.idempotency by its OID.
CREATE OR REPLACE FUNCTION idem.retry_calls(principal text, key text, operation text, since timestamptz, until timestamptz,
	unknown_reason text, evidence jsonb, dry_run boolean, expected bigint)
	RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	is_one	CONSTANT boolean := num_nonnulls(principal, key) > 0;
	records	bigint := 0;
	repeats	bigint := 0;	-- of them, those that were retried before
	chosen	record;
	created_at	timestamptz;
BEGIN
	IF (CASE WHEN is_one THEN num_nulls(principal, key) ELSE num_nulls(operation, since, unknown_reason) END) > 0 THEN
		RAISE EXCEPTION 'the arguments do not say which records are meant'
			USING ERRCODE = 'null_value_not_allowed', HINT = 'Give principal_id and idempotency_key, or else operation, since and unknown_reason.';
	ELSIF dry_run THEN
		RETURN count(*) FROM idem.records_to_retry(principal, key, operation, since, until, unknown_reason);
	END IF;
	PERFORM idem.require('evidence', evidence <> 'null',
		'Say how you know that the provider has not acted, for example evidence => ''{"ticket": 4711}''.');

	UPDATE idem.installation SET database = database WHERE true;	-- waits for idem_take_unresolved
	-- Each by its key: for a join, the planner could read all records.
	FOR chosen IN SELECT * FROM idem.records_to_retry(principal, key, operation, since, until, unknown_reason) LOOP
		-- Nobody is told the new attempt, so a late answer or a status query can no longer complete the record.
		UPDATE idem.idempotency AS r
		SET state = 'IN_PROGRESS', attempt = greatest(nextval('idem.attempt'), r.attempt + 1), claim_xid = pg_current_xact_id(),
			tries = 0, yielded = true,
			lease_expires_at = CASE
				WHEN starts_with(r.unknown_reason, 'restored from a backup') THEN r.lease_expires_at
				ELSE clock_timestamp()
			END,
			call_xid = NULL, call_started_at = NULL, call_deadline = NULL, dedup_until = NULL,
			unknown_at = NULL, unknown_reason = NULL, response_status = NULL
		WHERE r.principal_id = chosen.principal_id AND r.idempotency_key = chosen.idempotency_key
			AND r.attempt = chosen.attempt AND r.completed_at IS NULL
		RETURNING r.created_at INTO created_at;
		CONTINUE WHEN NOT FOUND;	-- somebody has settled it meanwhile
		repeats := repeats + EXISTS (
			SELECT FROM idem.resolution AS a
			WHERE a.principal_id = chosen.principal_id AND a.idempotency_key = chosen.idempotency_key
				AND a.verdict = 'requeued' AND a.resolved_at >= created_at)::integer;
		INSERT INTO idem.resolution (principal_id, idempotency_key, attempt, verdict, evidence, reason, resolved_by, resolved_at)
		VALUES (chosen.principal_id, chosen.idempotency_key, chosen.attempt, 'requeued', evidence, chosen.reason, session_user, clock_timestamp());
		records := records + 1;
	END LOOP;

	IF records = 0 THEN
		RAISE EXCEPTION 'there is no such UNKNOWN record that can be retried now'
			USING ERRCODE = 'no_data_found',
				HINT = 'idem.unresolved lists them. Those that another role has reserved are left out, and so are those whose call_deadline is less than idem.call_grace ago. Those that became UNKNOWN after until may have been sent again, so check them anew. unknown_reason must match in full, including a suffix such as "; last failure: HTTP 503".';
	ELSIF records <> coalesce(expected, is_one::integer) THEN
		RAISE EXCEPTION 'expected must be the number of records that would change, which is %', records
			USING ERRCODE = 'invalid_parameter_value', COLUMN = 'expected', HINT = format('If you want to change all of them, add expected => %s.', records);
	ELSIF repeats > 0 AND until IS NULL THEN
		RAISE WARNING 'records that were retried before are sent again: %', repeats
			USING DETAIL = 'If your evidence is older than their last attempt, the provider may now act twice.',
				HINT = 'Give until, a time from before you looked. To stop a call that is not sent yet, roll back, or use idem_cancel.';
	END IF;
	RETURN records;
END
$$;
COMMENT ON FUNCTION idem.retry_calls(text, text, text, timestamptz, timestamptz, text, jsonb, boolean, bigint) IS 'internal: use idem_retry';

-- idem_retry(principal_id, idempotency_key, operation, since, until, unknown_reason, evidence, dry_run, expected)
--	-> bigint, the number of records
--
-- For operators: makes UNKNOWN records due again.  Recovery sends their calls with the same call key, so use it only if the
-- called service has not acted.  They do not expire before they are completed.  It leaves out records that another role
-- has reserved, and those whose call may still be on its way (idem.call_grace).  Give the arguments by name.
--
-- A call that examples/lost-calls has made UNKNOWN, with the reason 'restored from a backup', keeps its due time.
--
--	principal_id, idempotency_key		one record, as idem.unresolved has it
--	operation, since, unknown_reason	or all that have become UNKNOWN at or after since, with exactly this reason
--	until		only those that became UNKNOWN before this time.  Give a literal time from before you checked, so that
--				a repeat of this statement can't send a later attempt again.  Without it, a record that was retried
--				before gets a warning
--	evidence	how the operator knows that the calls did nothing; kept in idem.resolution
--	dry_run		true: changes nothing, and returns how many records fit
--	expected	how many records fit; needed unless one is named
--
-- Raises 22004 (no records are named, or evidence is missing), 22023 (expected is another number, or missing), P0002 (no
-- record fits), 40001.
CREATE OR REPLACE FUNCTION @extschema@.idem_retry(
	principal_id idem.id DEFAULT NULL,
	idempotency_key text DEFAULT NULL,
	operation text DEFAULT NULL,
	since timestamptz DEFAULT NULL,
	until timestamptz DEFAULT NULL,
	unknown_reason text DEFAULT NULL,
	evidence jsonb DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.idempotency LIMIT 0;
	SELECT idem.retry_calls(principal_id::text, idempotency_key, operation, since, until, unknown_reason, evidence, dry_run, expected);
END;
COMMENT ON FUNCTION @extschema@.idem_retry(idem.id, text, text, timestamptz, timestamptz, text, jsonb, boolean, bigint)
	IS 'makes UNKNOWN records due again, whose calls did nothing';
--
-- Scheduled calls: records that begin without an owner, and wait for recovery
--
-- SELECT FROM idem.idempotency LIMIT 0 is a guard: a SQL-standard body locks that table by its OID, or fails if it is
-- gone.  The owner of the database then can't drop idem in order to replace objects that PL/pgSQL looks up by name.
--

-- Makes idem_schedule and idem_unschedule wait for each other's transaction.
CREATE OR REPLACE FUNCTION idem.lock_schedule(principal_id text, idempotency_key text) RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE
	RETURN pg_advisory_xact_lock(hashtextextended(concat_ws(E'\n', 'idem_schedule', lower(principal_id), idempotency_key), 0));
COMMENT ON FUNCTION idem.lock_schedule(text, text) IS 'internal: use idem_schedule';

-- idem.note_answer() -> void
--
-- Has the commit of this transaction wait for a synchronous standby, as that of a replay does.  The caller is told that
-- something was done before, by a transaction whose own wait may have been cancelled.
CREATE OR REPLACE FUNCTION idem.note_answer() RETURNS void
	AS 'MODULE_PATHNAME', 'note_answer'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem.note_answer() IS 'internal: has the commit of this transaction wait for the standby';

CREATE OR REPLACE FUNCTION idem.require_operation(operation text, stored text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF stored IS DISTINCT FROM operation THEN
		RAISE EXCEPTION 'this key belongs to an operation other than "%"', operation
			USING ERRCODE = 'invalid_parameter_value', DETAIL = format('Its record has the operation %L.', stored),
				HINT = 'Give each operation a principal or a prefix of its own.';
	END IF;
END
$$;
COMMENT ON FUNCTION idem.require_operation(text, text) IS 'internal: refuses the key of another operation';

-- The claim of idem_schedule, which has locked idem.idempotency by its OID.  With a random hash, a record that exists
-- is a MISMATCH, and so is never taken over.
--
-- A transaction that rolls back releases its locks one by one.  So the one that idem_schedule has waited for may hold
-- the key a moment longer, and a busy key is tried again for a quarter of a second.
CREATE OR REPLACE FUNCTION idem.claim_to_schedule(principal_id text, idempotency_key text, operation text, context jsonb, retention interval)
	RETURNS idem.idem_claim
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	claim		idem.idem_claim;
	pause_ms	integer := 1;
BEGIN
	LOOP
		-- With the exact types, no other function of this name can be a better match.
		claim := @extschema@.idem_try_insert(principal_id::idem.id, idempotency_key::idem.id, uuid_send(gen_random_uuid()), operation,
			context => context, retention => retention);
		IF claim.outcome <> 'IN_PROGRESS' OR pause_ms > 128 THEN
			RETURN claim;
		END IF;
		PERFORM pg_sleep(pause_ms / 1000.0);
		pause_ms := 2 * pause_ms;
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem.claim_to_schedule(text, text, text, jsonb, interval) IS 'internal: use idem_schedule';

-- The rest of idem_schedule after its claim, whose outcome and attempt it gets.
CREATE OR REPLACE FUNCTION idem.leave_to_recovery(principal_id text, idempotency_key text, operation text, delay interval, outcome text, attempt bigint)
	RETURNS boolean
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	stored	record;
BEGIN
	-- Each spelling by its whole key: for a list, the planner could read all records of the principal.
	SELECT r.* INTO stored
	FROM unnest(idem.spellings(principal_id)) AS p (principal), unnest(idem.spellings(idempotency_key)) AS k (key), LATERAL (
		SELECT i.principal_id, i.idempotency_key, i.operation, i.attempt FROM idem.idempotency AS i
		WHERE i.principal_id = p.principal AND i.idempotency_key = k.key OFFSET 0) AS r
	WHERE outcome = 'MISMATCH' OR r.attempt = attempt
	LIMIT 1;

	IF NOT FOUND THEN
		RAISE EXCEPTION 'another transaction is claiming or removing this key'
			USING ERRCODE = 'serialization_failure', HINT = 'Run the whole transaction again.';
	END IF;
	PERFORM idem.require_operation(operation, stored.operation);
	IF outcome = 'STARTED' THEN
		UPDATE idem.idempotency AS i SET yielded = true, lease_expires_at = i.claimed_at + delay, expires_at = NULL, sweep_at = i.sweep_at + delay
		WHERE i.principal_id = stored.principal_id AND i.idempotency_key = stored.idempotency_key;
	ELSE
		PERFORM idem.note_answer();
	END IF;
	RETURN outcome = 'STARTED';
END
$$;
COMMENT ON FUNCTION idem.leave_to_recovery(text, text, text, interval, text, bigint) IS 'internal: use idem_schedule';

-- idem_schedule(principal_id, idempotency_key, operation, context, delay, retention, namespace) -> one row, or none
--
-- Records in the caller's transaction that a call is due.  idem_claim_stale returns the record after the delay.  It does
-- not expire before it is completed.  If the key has a record of this operation, in any state, nothing changes and
-- there is no row, and the commit waits for a synchronous standby as that of a replay does.  Waits for another transaction
-- that has scheduled the same key.
--
-- Since it returns a set, another call in its statement can run twice or not at all.  The extension warns of a volatile
-- function that is not built in and stands in the same select list, but not of one in FROM or in a subquery.  For
-- written rows, use RETURNING (SELECT attempt FROM idem_schedule(...)).  A LIMIT counts only the new calls.
--
--	context, retention	as for idem_try_insert; context is an object
--	delay				up to 100 years; NULL or less than 0: none
--	namespace			adds call_key to the context, from idem_call_key with the SHA-256 of the operation
--
-- Raises 22004, 22023 (also for a key of another operation), 25006, 40001, 55P03.
CREATE OR REPLACE FUNCTION @extschema@.idem_schedule(
	principal_id idem.id,
	idempotency_key idem.id,
	operation text,
	context jsonb DEFAULT NULL,
	delay interval DEFAULT NULL,
	retention interval DEFAULT NULL,
	namespace text DEFAULT NULL)
	RETURNS TABLE (attempt bigint, resource_id uuid, claim_context jsonb)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE ROWS 1 SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.idempotency LIMIT 0;
	SELECT idem.require('operation', length(operation) > 0, 'Give the operation by which recovery finds the call, such as refund.'),
		idem.require('context', context IS NULL OR jsonb_typeof(context) = 'object', 'Give a JSON object.'),
		idem.require('delay', delay IS NULL OR delay <= interval '100 years', 'Give at most 100 years.');
	-- A claim never waits, but this call must not be lost if the other transaction rolls back.
	SELECT idem.lock_schedule(principal_id::text, @extschema@.idem_key(idempotency_key::text));
	SELECT c.attempt, c.resource_id, c.context
	FROM idem.claim_to_schedule(principal_id::text, idempotency_key::text, operation, retention => retention,
		context => coalesce(context, '{}') || CASE WHEN namespace IS NULL THEN '{}' ELSE jsonb_build_object('call_key',
			@extschema@.idem_call_key(namespace, principal_id, idempotency_key, sha256(convert_to(operation, 'UTF8')))) END) AS c
	WHERE idem.leave_to_recovery(
		principal_id::text, @extschema@.idem_key(idempotency_key::text), operation, greatest(delay, '0'), c.outcome, c.attempt);
END;
COMMENT ON FUNCTION @extschema@.idem_schedule(idem.id, idem.id, text, jsonb, interval, interval, text)
	IS 'records that a call is due, for recovery to make it';

-- extension only
CREATE OR REPLACE FUNCTION idem.schedule_support(request internal) RETURNS internal
	AS 'MODULE_PATHNAME', 'schedule_support'
	LANGUAGE C STRICT;
COMMENT ON FUNCTION idem.schedule_support(internal) IS 'internal: warns of a call that may write beside idem_schedule';
ALTER FUNCTION @extschema@.idem_schedule(idem.id, idem.id, text, jsonb, interval, interval, text)
	SUPPORT idem.schedule_support;
-- end of extension only

-- The rest of idem_unschedule, which has locked idem.idempotency by its OID.
--
-- After a restore, only the provider knows whether it is too late.  examples/lost-calls makes each call UNKNOWN, asks
-- the provider, and then completes the call, or gives it to idem_retry, whose audit row shows that it was asked about.
CREATE OR REPLACE FUNCTION idem.remove_waiting_call(principal_id text, idempotency_key text, operation text) RETURNS text
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	stored		CONSTANT idem.idempotency := idem.record_for_update(principal_id, idempotency_key);
	restored	CONSTANT text := 'restored from a backup';
	restored_at	CONSTANT timestamptz :=
		(SELECT min(p.paused_at) FROM idem.paused AS p WHERE p.topic IS NULL AND p.detail = restored);
BEGIN
	IF stored.state IS NULL THEN
		PERFORM idem.note_answer();
		RETURN 'absent';
	END IF;
	PERFORM idem.require_operation(operation, stored.operation);
	IF restored_at IS NOT NULL AND (CASE stored.state
		WHEN 'UNKNOWN' THEN starts_with(stored.unknown_reason, restored)
		WHEN 'IN_PROGRESS' THEN stored.expires_at IS NULL AND NOT EXISTS (
			SELECT FROM idem.resolution AS a
			WHERE a.principal_id = stored.principal_id AND a.idempotency_key = stored.idempotency_key
				AND a.verdict = 'requeued' AND starts_with(a.reason, restored)
				AND a.resolved_at >= greatest(restored_at, stored.created_at))
	END) THEN
		RAISE EXCEPTION 'this database was restored from a backup, and the original may have made this call'
			USING ERRCODE = 'lock_not_available',
				HINT = 'Try again once examples/lost-calls has asked the provider about it: see docs/recovery.md.';
	END IF;
	IF NOT idem.is_waiting(stored.state, stored.yielded, stored.lease_expires_at) OR stored.call_started_at IS NOT NULL THEN
		RETURN 'too_late';
	END IF;
	DELETE FROM idem.idempotency AS i WHERE i.principal_id = stored.principal_id AND i.idempotency_key = stored.idempotency_key;
	PERFORM idem.durable();
	RETURN 'cancelled';
END
$$;
COMMENT ON FUNCTION idem.remove_waiting_call(text, text, text) IS 'internal: use idem_unschedule';

-- idem_unschedule(principal_id, idempotency_key, operation) -> text
--
-- Removes a call that waits and has no call mark, in the caller's transaction.  Waits for another transaction that is
-- scheduling or claiming it.  During a pause with the reason 'restored from a backup', it raises 55P03 for a call that
-- the provider has not been asked about, so that a consumer waits and keeps its order.
--
-- Results:
--	cancelled	the record is deleted, and the key can be scheduled again
--	absent		the key has no record.  The commit waits for a synchronous standby all the same
--	too_late	the call may have been sent, or an operator has settled it.  Nothing changes
--
-- Raises 22004, 22023 (also for a key of another operation), 25006, 40001, 55P03.
CREATE OR REPLACE FUNCTION @extschema@.idem_unschedule(principal_id idem.id, idempotency_key idem.id, operation text)
	RETURNS text
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.idempotency LIMIT 0;
	SELECT idem.require('operation', length(operation) > 0, 'Give the same operation as to idem_schedule.');
	SELECT idem.lock_schedule(principal_id::text, @extschema@.idem_key(idempotency_key::text));
	SELECT idem.remove_waiting_call(principal_id::text, @extschema@.idem_key(idempotency_key::text), operation);
END;
COMMENT ON FUNCTION @extschema@.idem_unschedule(idem.id, idem.id, text) IS 'removes a scheduled call that has not been sent, and frees its key';
--
-- Masks: the parts of a message that a dead letter must not keep
--

-- idem.mask_json(value, names) -> bytea
--
-- JSON with "***" for the value of each member that has one of the names; all other bytes stay.  NULL: it is not
-- valid jsonb, or it has too many values to be rewritten and may have one of the names.  It works on the text, since
-- jsonb would hide the first of two members with one name.
CREATE OR REPLACE FUNCTION idem.mask_json(value bytea, names text[]) RETURNS bytea
	LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on
AS $$
DECLARE
	-- A token is a string (a name with its colon), a bracket, or what stands between those.
	token_form	CONSTANT text := $re$"(?:[^"\\]|\\.)*"(?:\s*:\s*)?|[][{}]|[^][{}"]+$re$;
	is_large	CONSTANT boolean := idem.has_too_many_values(value);
	document	text;
	token		text;
	is_name		boolean;
	kept		text[];
	depth		integer;	-- within the value that is being skipped; NULL: outside
BEGIN
	BEGIN
		document := convert_from(value, 'UTF8');
		IF is_large THEN
			PERFORM document::json;		-- builds no tree
		ELSE
			PERFORM document::jsonb;
		END IF;
	EXCEPTION WHEN data_exception OR program_limit_exceeded OR out_of_memory THEN
		RETURN NULL;
	END;
	-- A name can be there as it is, or spelled with an escape.
	IF NOT EXISTS (SELECT FROM unnest(names || E'\\'::text) AS name WHERE strpos(document, name) > 0) THEN
		RETURN value;
	ELSIF is_large THEN
		RETURN NULL;
	END IF;

	FOR token IN SELECT m[1] FROM regexp_matches(document, token_form, 'g') AS m LOOP
		is_name := token LIKE '"%' AND token NOT LIKE '%"';
		IF depth IS NOT NULL THEN
			depth := depth + CASE WHEN token IN ('[', '{') THEN 1 WHEN token IN (']', '}') THEN -1 ELSE 0 END;
			CONTINUE WHEN depth <> 0;
			depth := NULL;
			-- A number or a literal shares its token with the comma after it, which stays.
			token := '"***"' || coalesce(substring(token FROM '^[^",]*(,.*)'), '');
		ELSIF is_name THEN
			depth := CASE WHEN rtrim(token, E': \t\r\n')::jsonb #>> '{}' = ANY (names) THEN 0 END;
		END IF;
		kept := array_append(kept, token);
	END LOOP;
	RETURN convert_to(array_to_string(kept, ''), 'UTF8');
END
$$;
COMMENT ON FUNCTION idem.mask_json(bytea, text[]) IS 'internal: replaces the values of JSON members, for inbox_fail';

CREATE OR REPLACE FUNCTION idem.mask_message(INOUT value bytea, INOUT headers bytea[], mask text[],
	OUT is_masked boolean)
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	given_value		CONSTANT bytea := value;
	given_headers	CONSTANT bytea[] := headers;
BEGIN
	IF cardinality(mask) > 0 THEN
		value := idem.mask_json(given_value, mask);
		headers := ARRAY(
			SELECT CASE WHEN is_value AND name IN (SELECT convert_to(unnest(mask), 'UTF8')) THEN '***' ELSE item END
			FROM (
				SELECT n, item, n % 2 = 0 AND item IS NOT NULL AS is_value, lag(item) OVER (ORDER BY n) AS name
				FROM unnest(given_headers) WITH ORDINALITY AS u (item, n)) AS items
			ORDER BY n);
	END IF;
	is_masked := (value, headers) IS DISTINCT FROM (given_value, given_headers);
END
$$;
COMMENT ON FUNCTION idem.mask_message(bytea, bytea[], text[]) IS 'internal: a message as a letter may keep it';
--
-- What operators do with dead letters
--
-- SELECT FROM idem.dead_letter LIMIT 0 is a guard: a SQL-standard body locks that table by its OID, or fails if it is
-- gone.  The owner of the database then can't drop idem in order to replace objects that PL/pgSQL looks up by name.
--
-- A requeue or discard chooses its letters without locks.  It then locks them in the order of their ids, and checks
-- each again.  It does so one by one, because for a list of ids the planner could read all letters of the consumer.
--

-- The letter with this id, in any state.  Without an id, the consumer's open letters that are not held.
CREATE OR REPLACE FUNCTION idem.choose_letters(consumer text, event_id uuid, topic text)
	RETURNS TABLE (id uuid, state text, settled_by_copy boolean, masked boolean, maybe_applied boolean)
	LANGUAGE plpgsql STABLE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_sort = off SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
	IF event_id IS NOT NULL THEN
		RETURN QUERY
			SELECT l.event_id, l.state, idem.is_settled_by_copy(l.error), l.masked, l.maybe_applied
			FROM idem.dead_letter AS l
			WHERE l.consumer = consumer AND l.event_id = event_id AND l.topic = coalesce(topic, l.topic);
	ELSE
		-- ORDER BY leaves the planner no other index than dead_letter_open.
		RETURN QUERY
			SELECT l.event_id, l.state, idem.is_settled_by_copy(l.error), l.masked, l.maybe_applied
			FROM idem.dead_letter AS l
			WHERE l.consumer = consumer AND l.settled_at IS NULL AND NOT l.held AND l.topic = coalesce(topic, l.topic)
			ORDER BY l.state;
	END IF;
END
$$;
COMMENT ON FUNCTION idem.choose_letters(text, uuid, text) IS 'internal: the letters that an operator has named';

CREATE OR REPLACE FUNCTION idem.check_letter_count(chosen bigint, expected bigint) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	most_without_expected	CONSTANT integer := 10000;
BEGIN
	IF chosen = 0 THEN
		RAISE EXCEPTION 'there is no such dead letter'
			USING ERRCODE = 'no_data_found',
				HINT = 'SELECT consumer, event_id, state FROM idem.dead_letter lists the dead letters.';
	END IF;
	PERFORM idem.require('expected', coalesce(chosen = expected, chosen <= most_without_expected), format(
		'It must be the number of dead letters that would change. To change all of them, add expected => %s.',
		chosen));
END
$$;
COMMENT ON FUNCTION idem.check_letter_count(bigint, bigint)
	IS 'internal: refuses to change no letter, or a number that the operator does not expect';

CREATE OR REPLACE FUNCTION idem.audit_letters(
	verdict text, consumer text, topic text, letters uuid[], reason text, details jsonb) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
	choice	CONSTANT jsonb := jsonb_build_object('consumer', consumer, 'topic', topic, 'letters', letters);
BEGIN
	PERFORM idem.durable();
	INSERT INTO idem.resolution (verdict, evidence, reason, resolved_by, resolved_at)
	VALUES (verdict, jsonb_strip_nulls(choice || details), reason, session_user, clock_timestamp());
END
$$;
COMMENT ON FUNCTION idem.audit_letters(text, text, text, uuid[], text, jsonb)
	IS 'internal: records what an operator has done with letters';

--
-- Requeue, and undo a discard
--

CREATE OR REPLACE FUNCTION idem.is_evidence(evidence jsonb) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN coalesce(evidence NOT IN ('null', '{}', '[]', '""'), false);
COMMENT ON FUNCTION idem.is_evidence(jsonb) IS 'internal: whether evidence is neither missing nor empty';

-- Requeues those of the chosen letters that are still in one of these states, audits that, and returns their number.
CREATE OR REPLACE FUNCTION idem.requeue_chosen(
	consumer text, topic text, chosen uuid[], states text[], reason text, evidence jsonb) RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
DECLARE
	id			uuid;
	requeued	uuid[] := '{}';
BEGIN
	FOR id IN SELECT unnest(chosen) ORDER BY 1 LOOP
		-- After a wait for this lock, the UPDATE also sees a letter that has replaced this one.
		PERFORM FROM idem.dead_letter AS l WHERE l.consumer = consumer AND l.event_id = id FOR NO KEY UPDATE;
		UPDATE idem.dead_letter AS l SET state = 'requeued', settled_at = NULL
		WHERE l.consumer = consumer AND l.event_id = id AND l.state = ANY (states) AND NOT l.masked;
		IF FOUND THEN
			requeued := array_append(requeued, id);
		END IF;
	END LOOP;
	PERFORM idem.audit_letters('requeued', consumer, topic, requeued, reason,
		jsonb_build_object('never_applied', evidence));
	RETURN cardinality(requeued);
END
$$;
COMMENT ON FUNCTION idem.requeue_chosen(text, text, uuid[], text[], text, jsonb) IS 'internal: use inbox_requeue';

CREATE OR REPLACE FUNCTION idem.undo_discard(
	consumer text, event_id uuid, topic text, reason text, evidence jsonb, dry_run boolean, expected bigint)
	RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	-- Meanwhile, the event may come again and fail, which makes its letter dead.
	states		CONSTANT text[] := '{discarded,dead}';
	chosen		uuid[] := '{}';
	obstacle	text;
BEGIN
	SELECT CASE
		WHEN l.settled_by_copy THEN 'Another copy of the event was applied.'
		WHEN idem.inbox_has(consumer, event_id) THEN 'The inbox has its id, so the event was applied.'
		WHEN l.masked THEN 'A masked dead letter is incomplete: have the event sent again.'
		WHEN NOT idem.is_evidence(evidence) THEN
			'It may have been applied by hand, or before the inbox deleted its id. '
			'If its effect is missing, say how you know in evidence.'
		END
	INTO obstacle FROM idem.choose_letters(consumer, event_id, topic) AS l;

	IF obstacle IS NULL THEN
		chosen := ARRAY(SELECT id FROM idem.choose_letters(consumer, event_id, topic) WHERE state = ANY (states));
	ELSIF dry_run IS NOT TRUE THEN
		RAISE EXCEPTION 'dead letter % was discarded, and is not requeued', event_id
			USING ERRCODE = 'no_data_found', HINT = obstacle;
	END IF;
	IF dry_run THEN
		RETURN cardinality(chosen);
	END IF;
	PERFORM idem.check_letter_count(cardinality(chosen), expected);
	RETURN idem.requeue_chosen(consumer, topic, chosen, states, reason, evidence);
END
$$;
COMMENT ON FUNCTION idem.undo_discard(text, uuid, text, text, jsonb, boolean, bigint) IS 'internal: use inbox_requeue';

CREATE OR REPLACE FUNCTION idem.requeue_letters(
	consumer text, event_id uuid, topic text, reason text, evidence jsonb, dry_run boolean, expected bigint)
	RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	chosen		uuid[];
	obstacles	text;
BEGIN
	PERFORM idem.require('consumer', consumer <> '', 'Give the name of the consumer, as in idem.dead_letter.');
	IF event_id IS NOT NULL THEN
		IF (SELECT state FROM idem.choose_letters(consumer, event_id, topic)) = 'discarded' THEN
			RETURN idem.undo_discard(consumer, event_id, topic, reason, evidence, dry_run, expected);
		END IF;
	END IF;

	WITH dead AS MATERIALIZED (
		SELECT l.id, CASE
			WHEN l.masked THEN 'A masked dead letter is incomplete: discard it, and then have the event sent again.'
			WHEN idem.is_evidence(evidence) THEN NULL
			WHEN l.maybe_applied AND NOT idem.inbox_has(consumer, l.id) THEN
				'The inbox no longer knows whether an old event was applied: '
				'if its effect is missing, say how you know in evidence.'
			END AS obstacle
		FROM idem.choose_letters(consumer, event_id, topic) AS l WHERE l.state = 'dead'
	)
	SELECT coalesce(array_agg(id) FILTER (WHERE obstacle IS NULL), '{}'), string_agg(DISTINCT obstacle, ' ')
	INTO chosen, obstacles FROM dead;

	IF obstacles IS NOT NULL AND chosen = '{}' AND dry_run IS NOT TRUE THEN
		RAISE EXCEPTION 'none of these dead letters can be requeued' USING ERRCODE = 'ID002', HINT = obstacles;
	ELSIF obstacles IS NOT NULL THEN
		RAISE WARNING 'some dead letters cannot be requeued, and stay dead' USING HINT = obstacles;
	END IF;
	IF dry_run THEN
		RETURN cardinality(chosen);
	END IF;
	PERFORM idem.check_letter_count(cardinality(chosen), expected);
	RETURN idem.requeue_chosen(consumer, topic, chosen, '{dead}', reason, evidence);
END
$$;
COMMENT ON FUNCTION idem.requeue_letters(text, uuid, text, text, jsonb, boolean, bigint)
	IS 'internal: use inbox_requeue';

-- inbox_requeue(consumer, event_id, topic, reason, evidence, dry_run, expected) -> bigint, the number of dead letters
--
-- Offers dead letters to their consumer again, which fetches them with inbox_take.  Those that are masked, or
-- need evidence, stay dead, with a warning.
--
--	event_id, topic		which ones; without them, all of the consumer.  A held one is chosen only by its id
--	evidence			how the operator knows that the effect is missing.  A discarded one needs it, and so does an
--						event that is too old for the inbox (ID006)
--	reason, dry_run, expected	as for idem_requeue
--
-- A discarded dead letter is chosen only by its id, until the sweep removes it.  It is refused if it is masked, if a
-- copy of its event has settled it, or if the inbox has its id.  Later events of its key may have been applied
-- meanwhile.
--
-- Raises 22004, 22023, P0002 (no dead letter fits, or it stays discarded), ID002 (none of those that fit can be
-- requeued).
CREATE OR REPLACE FUNCTION @extschema@.inbox_requeue(
	consumer text,
	event_id idem.id DEFAULT NULL,
	topic text DEFAULT NULL,
	reason text DEFAULT NULL,
	evidence jsonb DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.dead_letter LIMIT 0;
	SELECT idem.requeue_letters(consumer, idem.inbox_id(event_id::text), topic, reason, evidence, dry_run, expected);
END;
COMMENT ON FUNCTION @extschema@.inbox_requeue(text, idem.id, text, text, jsonb, boolean, bigint)
	IS 'offers dead letters to their consumer again';

--
-- Discard
--

-- Scripts discard a letter after they have sent a corrected copy, which may have settled it by then.
CREATE OR REPLACE FUNCTION idem.may_discard(state text, settled_by_copy boolean) RETURNS boolean
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN idem.is_open_letter(state) OR (state = 'applied' AND settled_by_copy);
COMMENT ON FUNCTION idem.may_discard(text, boolean) IS 'internal: whether a letter can be discarded';

-- Discards those of the chosen letters that still allow it.  was_requeued: those that a consumer was about to take.
CREATE OR REPLACE FUNCTION idem.discard_chosen(consumer text, chosen uuid[],
	OUT discarded uuid[], OUT was_requeued uuid[])
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
DECLARE
	id			uuid;
	old_state	text;
	letter		record;
BEGIN
	discarded := '{}';
	FOR id IN SELECT unnest(chosen) ORDER BY 1 LOOP
		SELECT l.state INTO old_state FROM idem.dead_letter AS l
		WHERE l.consumer = consumer AND l.event_id = id FOR NO KEY UPDATE;
		UPDATE idem.dead_letter AS l SET state = 'discarded', settled_at = clock_timestamp()
		WHERE l.consumer = consumer AND l.event_id = id AND idem.may_discard(l.state, idem.is_settled_by_copy(l.error))
		RETURNING l.topic, l.key, l.created_at INTO letter;
		CONTINUE WHEN NOT FOUND;

		discarded := array_append(discarded, id);
		IF old_state = 'requeued' THEN
			was_requeued := array_append(was_requeued, id);
		END IF;
		PERFORM idem.release_next_letter(consumer, letter.topic, letter.key, letter.created_at);
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem.discard_chosen(text, uuid[]) IS 'internal: use inbox_discard';

CREATE OR REPLACE FUNCTION idem.discard_letters(
	consumer text, event_id uuid, topic text, reason text, dry_run boolean, expected bigint) RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	chosen			uuid[];
	discarded		uuid[];
	was_requeued	uuid[];
	details			jsonb := '{}';
BEGIN
	PERFORM idem.require('consumer', consumer <> '', 'Give the name of the consumer, as in idem.dead_letter.'),
		idem.require('reason', dry_run IS TRUE OR reason <> '',
			'Say why the dead letters are given up, for example reason => ''test data''.');
	chosen := ARRAY(
		SELECT id FROM idem.choose_letters(consumer, event_id, topic) WHERE idem.may_discard(state, settled_by_copy));
	IF dry_run THEN
		RETURN cardinality(chosen);
	END IF;
	PERFORM idem.check_letter_count(cardinality(chosen), expected);

	SELECT * INTO discarded, was_requeued FROM idem.discard_chosen(consumer, chosen);
	-- An operator who names a letter by its id means that one.
	IF was_requeued IS NOT NULL AND event_id IS NULL THEN
		RAISE WARNING 'discarded dead letters that were requeued, and not yet applied: %', cardinality(was_requeued)
			USING DETAIL = 'The discard''s row in idem.resolution lists their ids as "was_requeued".',
				HINT = 'To keep them, roll back and discard the others by id. '
					'If this has committed, see "Undo a discard" in docs/troubleshooting.md.';
		details := jsonb_build_object('was_requeued', was_requeued);
	END IF;
	PERFORM idem.audit_letters('discarded', consumer, topic, discarded, reason, details);
	RETURN cardinality(discarded);
END
$$;
COMMENT ON FUNCTION idem.discard_letters(text, uuid, text, text, boolean, bigint) IS 'internal: use inbox_discard';

-- inbox_discard(consumer, event_id, topic, reason, dry_run, expected) -> bigint, the number of dead letters
--
-- Settles open dead letters without applying them.  reason is needed.  Without an event_id it also takes requeued ones,
-- and warns if there are any.  One that a corrected copy of its event has settled can still be discarded by its id.
--
-- Raises 22004, 22023, P0002.
CREATE OR REPLACE FUNCTION @extschema@.inbox_discard(
	consumer text,
	event_id idem.id DEFAULT NULL,
	topic text DEFAULT NULL,
	reason text DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.dead_letter LIMIT 0;
	SELECT idem.discard_letters(consumer, idem.inbox_id(event_id::text), topic, reason, dry_run, expected);
END;
COMMENT ON FUNCTION @extschema@.inbox_discard(text, idem.id, text, text, boolean, bigint)
	IS 'settles dead letters without applying them';

--
-- Apply by hand
--

CREATE OR REPLACE FUNCTION idem.mark_letter_applied(consumer text, event_id uuid, reason text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
DECLARE
	letter	record;
BEGIN
	PERFORM idem.require('consumer', consumer <> '', 'Give the name of the consumer, as in idem.dead_letter.'),
		idem.require('event_id', event_id::text <> '', 'Give the id of the dead letter, as in idem.dead_letter.'),
		idem.require('reason', reason <> '', 'Say how it was applied, for example reason => ''seat granted by hand''.');

	SELECT l.state, l.topic, l.key, l.created_at, l.message_id INTO letter FROM idem.dead_letter AS l
	WHERE l.consumer = consumer AND l.event_id = event_id FOR UPDATE;
	PERFORM idem.check_letter_count(chosen => FOUND::integer, expected => 1);

	-- now(): as after inbox_take, inbox_apply then accepts an id that is too old for the inbox.
	UPDATE idem.dead_letter AS l SET state = 'applied', settled_at = now()
	WHERE l.consumer = consumer AND l.event_id = event_id;
	IF letter.state = 'applied' OR NOT @extschema@.inbox_apply(consumer, event_id::text) THEN
		RAISE EXCEPTION 'consumer "%" has already applied event %', consumer, event_id
			USING ERRCODE = 'ID002',
				HINT = 'Roll back, so that the effect is not doubled. '
					'If its dead letter is still open, use inbox_discard.';
	ELSIF idem.valid_inbox_id(letter.message_id) IS NULL THEN
		RAISE WARNING 'the message of dead letter % has no valid id', event_id
			USING DETAIL = 'A consumer that later finds an id in it would apply it again after a rewind.',
				HINT = 'If the consumer was at fault, roll back, repair it, and requeue the dead letter.';
	END IF;
	PERFORM idem.release_next_letter(consumer, letter.topic, letter.key, letter.created_at);
	-- idem.resolution has no verdict "applied", so this is audited as a kind of discard.
	PERFORM idem.audit_letters('discarded', consumer, NULL, ARRAY[event_id], reason, '{"applied_by_hand": true}');
END
$$;
COMMENT ON FUNCTION idem.mark_letter_applied(text, uuid, text) IS 'internal: use inbox_mark_applied';

-- inbox_mark_applied(consumer, event_id, reason) -> void
--
-- For an operator who applies the effect of a dead letter by hand, in the same transaction.  It settles the dead
-- letter, which may be open or discarded, and stores its id in the inbox, so that a rewind or a resend does not run the
-- effect again.
--
-- Raises 22004, 22023, P0002, ID002 (the consumer has applied the event meanwhile).
CREATE OR REPLACE FUNCTION @extschema@.inbox_mark_applied(consumer text, event_id idem.id, reason text) RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.dead_letter LIMIT 0;
	SELECT idem.mark_letter_applied(consumer, idem.inbox_id(event_id::text), reason);
END;
COMMENT ON FUNCTION @extschema@.inbox_mark_applied(text, idem.id, text)
	IS 'settles a dead letter whose effect an operator has applied by hand';
--
-- Ordered consumers: a message waits behind the open dead letters of its topic and key
--
-- The open letters of a key form a queue, in the order of created_at.  A held letter is dead until the one ahead of it
-- is settled, which requeues it.  So a check for requeued letters does not read those that wait.
--
-- SELECT FROM idem.dead_letter LIMIT 0 is a guard: a SQL-standard body locks that table by its OID, or fails if it is
-- gone.  The owner of the database then can't drop idem in order to replace objects that PL/pgSQL looks up by name.
--

-- Whether a message has to wait behind the head, which is the first open letter of its key.
CREATE OR REPLACE FUNCTION idem.must_hold(consumer text, id uuid, head_id uuid, head_is_held boolean) RETURNS boolean
	LANGUAGE plpgsql STABLE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	-- A copy of the event that has failed overtakes nothing, and may have a corrected payload.
	IF id = head_id AND NOT head_is_held THEN
		RETURN false;
	END IF;
	-- inbox_apply_many answers for a duplicate, and raises its errors for an id that is missing or too old.
	RETURN id IS NOT NULL AND NOT idem.maybe_applied(consumer, id);
END
$$;
COMMENT ON FUNCTION idem.must_hold(text, uuid, uuid, boolean) IS 'internal: whether a message waits behind a letter';

-- inbox_apply_ordered(consumer, event_ids, topics, keys) -> text[]
--
-- Like inbox_apply_many, for messages that must not overtake an open letter of their topic and key.  For each:
--
--	new			do its work; if the event has an open letter, that is settled too
--	duplicate	skip it
--	hold		its id is not stored: pass the message to inbox_hold in this transaction
--
-- Raises what inbox_apply_many raises.
CREATE OR REPLACE FUNCTION @extschema@.inbox_apply_ordered(
	consumer text, event_ids bytea[], topics text[], keys bytea[])
	RETURNS text[]
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
#variable_conflict use_variable
DECLARE
	message		record;
	free_ids	text[] := '{}';
	free_places	integer[] := '{}';
	letter_ids	uuid[] := '{}';		-- for each free id, that of its open letter
	are_new		boolean[];
	outcomes	text[] := '{}';
BEGIN
	-- The owner of the database can drop idem and put objects of these names in its place.
	LOCK TABLE idem.dead_letter IN ACCESS SHARE MODE;
	PERFORM FROM pg_class WHERE oid = 'idem.dead_letter'::regclass AND pg_has_role(relowner, current_user, 'USAGE');
	IF NOT FOUND THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	PERFORM idem.require('event_ids', cardinality(event_ids) <= 10000, 'Apply at most 10000 in one call.'),
		idem.require('topics', cardinality(topics) = cardinality(event_ids) AND array_position(topics, NULL) IS NULL,
			'Give the topic of each message.'),
		idem.require('keys', cardinality(keys) = cardinality(event_ids),
			'Give the key of each message, or null if it has none.');

	-- In one snapshot, so that no message of the list overtakes an earlier one that is held.
	-- place has the type of free_places, or array_append would convert that whole array for each message.
	FOR message IN
		SELECT m.place::integer, convert_from(m.event_id, 'UTF8') AS id,
			head.event_id AS head_id, head.held AS head_is_held
		FROM unnest(event_ids, topics, keys) WITH ORDINALITY AS m (event_id, topic, key, place)
		LEFT JOIN LATERAL (
			SELECT l.event_id, l.held FROM idem.dead_letter AS l
			WHERE l.consumer = consumer AND l.topic = m.topic AND sha256(l.key) = sha256(m.key) AND l.settled_at IS NULL
			ORDER BY l.created_at LIMIT 1) AS head ON true
		ORDER BY m.place
	LOOP
		outcomes := array_append(outcomes, 'hold');
		IF message.head_id IS NOT NULL THEN
			CONTINUE WHEN idem.must_hold(consumer, idem.inbox_id(message.id), message.head_id, message.head_is_held);
		END IF;
		free_ids := array_append(free_ids, message.id);
		free_places := array_append(free_places, message.place);
	END LOOP;

	-- A letter is locked before its id, as by inbox_take, or the two could deadlock.
	PERFORM FROM idem.dead_letter AS l WHERE l.consumer = consumer AND l.settled_at IS NULL ORDER BY l.state LIMIT 1;
	IF FOUND THEN
		letter_ids := ARRAY(
			SELECT idem.lock_open_letter(consumer, idem.inbox_id(free_id)) FROM unnest(free_ids) AS free_id);
	END IF;

	are_new := @extschema@.inbox_apply_many(consumer, free_ids);
	FOR n IN 1 .. cardinality(free_places) LOOP
		outcomes[free_places[n]] := CASE WHEN are_new[n] THEN 'new' ELSE 'duplicate' END;
		IF are_new[n] AND letter_ids[n] IS NOT NULL THEN
			PERFORM idem.settle_by_copy(consumer, letter_ids[n]);
		END IF;
	END LOOP;
	RETURN outcomes;
END
$$;
COMMENT ON FUNCTION @extschema@.inbox_apply_ordered(text, bytea[], text[], bytea[])
	IS 'inbox_apply_many that keeps the order of keys: new, duplicate or hold for each message';

CREATE OR REPLACE FUNCTION idem.lock_open_letter(consumer text, id uuid) RETURNS uuid
	LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
BEGIN
	PERFORM FROM idem.dead_letter AS l
	WHERE l.consumer = consumer AND l.event_id = id AND idem.is_open_letter(l.state) FOR UPDATE;
	RETURN CASE WHEN FOUND THEN id END;
END
$$;
COMMENT ON FUNCTION idem.lock_open_letter(text, uuid)
	IS 'internal: locks the open letter of an id; NULL if there is none';

CREATE OR REPLACE FUNCTION idem.settle_by_copy(consumer text, id uuid) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
AS $$
#variable_conflict use_variable
DECLARE
	letter	record;
BEGIN
	UPDATE idem.dead_letter AS l
	SET state = 'applied', settled_at = clock_timestamp(), error = idem.settled_by_copy_prefix() || l.error
	WHERE l.consumer = consumer AND l.event_id = id
	RETURNING l.topic, l.key, l.created_at INTO letter;
	PERFORM idem.release_next_letter(consumer, letter.topic, letter.key, letter.created_at);
END
$$;
COMMENT ON FUNCTION idem.settle_by_copy(text, uuid)
	IS 'internal: settles the letter of an event that this transaction applies';

-- Whoever settles the last letter must see the one that is about to follow it.  So this waits for a transaction that
-- is settling it, and keeps others from doing so.  It updates the row, since a mere lock would not make a transaction
-- with an older snapshot fail.
CREATE OR REPLACE FUNCTION idem.lock_last_letter(consumer text, topic text, key bytea, OUT created_at timestamptz)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_sort = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	id	uuid;
BEGIN
	LOOP
		SELECT l.event_id, l.created_at INTO id, created_at FROM idem.dead_letter AS l
		WHERE l.consumer = consumer AND l.topic = topic AND sha256(l.key) = sha256(key) AND l.settled_at IS NULL
		ORDER BY l.created_at DESC LIMIT 1;
		EXIT WHEN NOT FOUND;
		UPDATE idem.dead_letter AS l SET held = l.held
		WHERE l.consumer = consumer AND l.event_id = id AND idem.is_open_letter(l.state);
		EXIT WHEN FOUND;
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem.lock_last_letter(text, text, bytea)
	IS 'internal: locks the last open letter of a key; NULL if there is none';

-- Does the work of inbox_hold, which has locked idem.dead_letter by its OID.
CREATE OR REPLACE FUNCTION idem.hold_message(consumer text, topic text, kafka_partition integer, kafka_offset bigint,
	event_id bytea, key bytea, value bytea, headers bytea[], mask text[])
	RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	id		CONSTANT uuid := idem.inbox_id(convert_from(event_id, 'UTF8'));
	ahead	timestamptz;
BEGIN
	PERFORM idem.check_message(consumer, topic, kafka_partition, kafka_offset, headers),
		idem.require('event_id', length(event_id) > 0, 'Give the same id as to inbox_apply_ordered.'),
		idem.require('key', length(key) >= 0, 'A message without a key is never held.');
	-- The offset is committed on the word of this.
	PERFORM idem.durable();

	ahead := idem.lock_last_letter(consumer, topic, key);
	PERFORM idem.drop_outdated_letter(consumer, id, topic, kafka_partition, kafka_offset);
	IF EXISTS (SELECT FROM idem.dead_letter AS l WHERE l.consumer = consumer AND l.event_id = id) THEN
		RETURN;		-- a redelivery
	END IF;
	IF (idem.mask_message(value, headers, mask)).is_masked THEN
		RAISE EXCEPTION
			'event % has to wait behind a dead letter of its key, but the mask keeps it from being stored', id
			USING ERRCODE = 'ID008',
				HINT = 'Roll back, and try again until that dead letter is applied or discarded.';
	END IF;

	-- The letter ahead may have been settled meanwhile, and the clock may have stepped back.
	INSERT INTO idem.dead_letter
		(consumer, event_id, topic, kafka_partition, kafka_offset, message_id, key, value, headers,
		held, error, attempts, masked, maybe_applied, state, created_at)
	VALUES (consumer, id, topic, kafka_partition, kafka_offset, event_id, key, value, headers,
		true, 'held behind an earlier letter of its key', 0, false, false,
		CASE WHEN ahead IS NULL THEN 'requeued' ELSE 'dead' END, greatest(clock_timestamp(), ahead + interval '1 us'))
	ON CONFLICT ON CONSTRAINT dead_letter_pkey DO NOTHING;
	-- As idem.release_next_letter would have.
	IF FOUND AND ahead IS NULL THEN
		INSERT INTO idem.inbox_attempt VALUES (consumer, id, 0, clock_timestamp()) ON CONFLICT DO NOTHING;
	END IF;
END
$$;
COMMENT ON FUNCTION idem.hold_message(text, text, integer, bigint, bytea, bytea, bytea, bytea[], text[])
	IS 'internal: use inbox_hold';

-- inbox_hold(consumer, topic, kafka_partition, kafka_offset, event_id, key, ...) -> void
--
-- Stores a message as a held letter, after inbox_apply_ordered has said so.  inbox_take returns it once the earlier
-- letters of its topic and key are settled.  The arguments are those of inbox_fail.
--
-- Raises 22004, 22023, 25006, 40001, 55P03, ID008 (the mask would change the message, so it could never be applied).
CREATE OR REPLACE FUNCTION @extschema@.inbox_hold(
	consumer text,
	topic text,
	kafka_partition integer,
	kafka_offset bigint,
	event_id bytea,
	key bytea,
	value bytea,
	headers bytea[] DEFAULT NULL,
	mask text[] DEFAULT NULL)
	RETURNS void
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT FROM idem.dead_letter LIMIT 0;
	SELECT idem.hold_message(consumer, topic, kafka_partition, kafka_offset, event_id, key, value,
		ARRAY(SELECT unnest(headers)), mask);
END;
COMMENT ON FUNCTION @extschema@.inbox_hold(text, text, integer, bigint, bytea, bytea, bytea, bytea[], text[])
	IS 'stores a message that waits behind a dead letter of its key';

-- For the transaction that settles a letter.  If others ahead are still open, inbox_take waits for those too.
-- A counter without an attempt records the time, for inbox_is_draining.
CREATE OR REPLACE FUNCTION idem.release_next_letter(consumer text, topic text, key bytea, created_at timestamptz)
	RETURNS void
	LANGUAGE plpgsql VOLATILE STRICT PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_sort = off SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
	id	uuid;
BEGIN
	UPDATE idem.dead_letter AS l SET state = 'requeued'
	WHERE l.consumer = consumer AND l.held AND idem.is_open_letter(l.state) AND l.event_id = (
		SELECT n.event_id FROM idem.dead_letter AS n
		WHERE n.consumer = consumer AND n.topic = topic AND sha256(n.key) = sha256(key)
			AND n.settled_at IS NULL AND n.created_at > created_at
		ORDER BY n.created_at LIMIT 1)
	RETURNING l.event_id INTO id;
	IF FOUND THEN
		INSERT INTO idem.inbox_attempt AS a VALUES (consumer, id, 0, clock_timestamp())
		ON CONFLICT ON CONSTRAINT inbox_attempt_pkey DO UPDATE SET retry_at = excluded.retry_at WHERE a.attempts = 0;
	END IF;
END
$$;
COMMENT ON FUNCTION idem.release_next_letter(text, text, bytea, timestamptz)
	IS 'internal: requeues the held letter behind one that is settled';

-- inbox_is_draining(consumer, topic, keys) -> boolean
--
-- Whether the held letters of one of these keys are being applied: the first of them has become due within the last
-- 10 seconds, and has not failed.  Ask before inbox_hold.  If so, roll back and let the messages wait in Kafka, since
-- a busy key could otherwise get letters faster than it loses them.
CREATE OR REPLACE FUNCTION @extschema@.inbox_is_draining(consumer text, topic text, keys bytea[]) RETURNS boolean
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	SET enable_seqscan = off SET enable_sort = off SET jit = off
BEGIN ATOMIC
	SELECT EXISTS (
		SELECT FROM unnest(keys) AS k (key),
			LATERAL (
				SELECT l.event_id, l.state FROM idem.dead_letter AS l
				WHERE l.consumer = inbox_is_draining.consumer AND l.topic = inbox_is_draining.topic
					AND sha256(l.key) = sha256(k.key) AND l.settled_at IS NULL
				ORDER BY l.created_at LIMIT 1) AS head,
			LATERAL (
				SELECT a.attempts, a.retry_at, a.xmin FROM idem.inbox_attempt AS a
				WHERE a.consumer = inbox_is_draining.consumer AND a.event_id = head.event_id OFFSET 0) AS counter
		WHERE head.state = 'requeued' AND counter.attempts = 0
			AND counter.retry_at > clock_timestamp() - interval '10 s'
			-- The caller's rollback would undo that release, again and again.
			AND NOT idem.is_own_row(counter.xmin));
END;
COMMENT ON FUNCTION @extschema@.inbox_is_draining(text, text, bytea[])
	IS 'whether the held letters of a key are being applied';
--
-- Dead letters as a person reads them
--

CREATE OR REPLACE FUNCTION idem.readable(bytes bytea) RETURNS text
	LANGUAGE plpgsql STABLE STRICT PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN convert_from(bytes, 'UTF8');
EXCEPTION WHEN character_not_in_repertoire OR untranslatable_character THEN
	RETURN encode(bytes, 'escape');
END
$$;
COMMENT ON FUNCTION idem.readable(bytea) IS 'internal: UTF-8 as text, and other bytes with octal escapes';

-- The packages write "Class: message" or "SQLSTATE: message".  Any other text may quote the message, which the kind "support" must not see.
CREATE OR REPLACE FUNCTION idem.letter_cause(error text, held boolean) RETURNS text
	LANGUAGE SQL IMMUTABLE PARALLEL SAFE
	RETURN CASE
		WHEN held THEN 'held'
		WHEN error ~ '^([[:alpha:]_][[:alnum:]_.$]*|[0-9A-Z]{5}):' THEN split_part(error, ':', 1)
		ELSE 'other'
	END;
COMMENT ON FUNCTION idem.letter_cause(text, boolean) IS 'internal: the class of the error of a dead letter';

CREATE OR REPLACE VIEW idem.open_letters AS
	SELECT l.consumer, l.event_id, l.state, l.held, idem.letter_cause(l.error, l.held) AS cause, l.topic,
		-- As in the packages, the last header of that name counts.
		idem.readable((
			SELECT l.headers[max(h.n) + 1] FROM unnest(l.headers) WITH ORDINALITY AS h (item, n)
			WHERE h.item = 'ce_type' AND h.n % 2 = 1)) AS event_type,
		idem.readable(l.key) AS key, l.created_at, l.attempts, l.kafka_partition, l.kafka_offset,
		l.error, idem.readable(l.value) AS value
	FROM idem.dead_letter AS l
	WHERE l.settled_at IS NULL;
COMMENT ON VIEW idem.open_letters IS 'dead letters that are neither applied nor discarded, as text';
COMMENT ON COLUMN idem.open_letters.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.open_letters.event_id IS 'id of the event, for inbox_requeue and inbox_discard';
COMMENT ON COLUMN idem.open_letters.state IS 'dead, or requeued: it waits for its consumer';
COMMENT ON COLUMN idem.open_letters.held IS 'whether the message has not failed, but waits behind an earlier dead letter of its key';
COMMENT ON COLUMN idem.open_letters.cause IS 'the class or SQLSTATE before the colon of error; or held, masked, or other';
COMMENT ON COLUMN idem.open_letters.topic IS 'Kafka topic';
COMMENT ON COLUMN idem.open_letters.event_type IS 'the header ce_type';
COMMENT ON COLUMN idem.open_letters.key IS 'key of the message; with octal escapes if it is not UTF-8';
COMMENT ON COLUMN idem.open_letters.created_at IS 'when the message first became a dead letter; it stays when a requeued one fails again';
COMMENT ON COLUMN idem.open_letters.attempts IS 'failed attempts';
COMMENT ON COLUMN idem.open_letters.kafka_partition IS 'partition of the message';
COMMENT ON COLUMN idem.open_letters.kafka_offset IS 'offset of the message';
COMMENT ON COLUMN idem.open_letters.error IS 'why the last attempt failed; it may quote the message';
COMMENT ON COLUMN idem.open_letters.value IS 'value of the message; with octal escapes if it is not UTF-8';
--
-- Replaces the index idempotency_unsettled of 0.6.0 and earlier, if that holds claims up only for a moment
--
-- This is no migration, because it must follow the views.  A reader locks a view and then its table, so the opposite
-- order would deadlock.
--

DO $$
DECLARE
	callers_timeout	CONSTANT text := current_setting('lock_timeout');
BEGIN
	IF NOT EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass('idem.idempotency_unsettled') AND indnatts = 1) THEN
		RETURN;
	ELSIF pg_relation_size('idem.idempotency') >= pg_size_bytes('32 MB') THEN
		RAISE program_limit_exceeded USING MESSAGE = 'the table is large';
	END IF;

	-- It gives up before an application would check for a deadlock.
	PERFORM set_config('lock_timeout', ceil(1000 * extract(epoch FROM least(
		current_setting('deadlock_timeout')::interval / 5, nullif(callers_timeout::interval, '0'))))::text, true);
	DROP INDEX idem.idempotency_unsettled;
	CREATE INDEX idempotency_unsettled ON idem.idempotency ((state = 'UNKNOWN'), hashtext(operation), lease_expires_at)
		WHERE state <> 'COMPLETED';
	PERFORM set_config('lock_timeout', callers_timeout, true);
-- If a migration has locked the table, and a claim that has read it waits to write, the DROP is a deadlock at once.
EXCEPTION WHEN program_limit_exceeded OR lock_not_available OR deadlock_detected THEN
	RAISE WARNING 'idem.idempotency keeps an index of an earlier release, because the table is %',
			CASE SQLSTATE WHEN '54000' THEN 'large' ELSE 'in use' END
		USING DETAIL = 'Everything works, but many scheduled calls slow down recovery and idem.metrics.',
			HINT = 'See "Replace the index of open records" in docs/upgrading.md.';
END
$$;
--
-- Privileges: nothing to PUBLIC
--
-- Types are not for PUBLIC either: a role that may use a type can create a column of it, and then the type
-- can't be changed or dropped.
--

DO $$
DECLARE
	command text;
BEGIN
	FOREACH command IN ARRAY
		ARRAY(SELECT format('REVOKE ALL ON %s FROM PUBLIC', object) FROM idem.rights_held() WHERE role = 'PUBLIC' AND object ~ '^(ROUTINE|TYPE) ') ||
		ARRAY(SELECT format('GRANT %s ON %s TO %s', privilege, object, role) FROM idem.built_in_rights())
	LOOP
		EXECUTE command;
	END LOOP;
END
$$;
--
-- End of every update: the plain SQL install loses its retired functions, and roles keep their rights
--

-- The bodies of their callers depended on these until the parts replaced them.
-- plain: DROP FUNCTION IF EXISTS idem.put_newest_first(text);
-- plain: DROP FUNCTION IF EXISTS idem.change_letters(text, text, uuid, text, text, jsonb, boolean, bigint);
-- plain: DROP FUNCTION IF EXISTS idem.change_events(
-- plain: 	text, uuid, text, text, timestamptz, timestamptz, text, boolean, bigint);

-- A function that stays keeps its grants.  A new one inherits those of its name, and of the
-- functions that it replaces or that now need it.
DO $$
DECLARE
	command text;
BEGIN
	FOR command IN
		SELECT DISTINCT format('GRANT EXECUTE ON ROUTINE %s TO %s%s', p.oid::regprocedure,
			coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC'), CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
		FROM pg_proc AS p
		JOIN idem.routines() AS member (oid) USING (oid)
		JOIN idem.routines_before AS b ON CASE WHEN p.oid IN (SELECT routine FROM idem.routines_before) THEN p.oid = b.routine
			ELSE p.proname = b.name OR (b.name, p.proname) IN (
				('idem_grant', 'grant_rights'),
				('idem_hash_key_add', 'hash_key_add'),
				('idem_hash_key_add', 'extra_rights'),
				('hash_key_add', 'extra_rights'),
				('idem_hash_key_import', 'hash_key_import'),
				('idem_hash_key_retire', 'hash_key_retire'),
				('idem_try_insert', 'idem_schedule'),
				('idem_try_insert', 'idem_unschedule'),
				('idem_before_call', 'idem_defer'),
				('idem_before_call', 'idem_claim_newest'),
				('idem_before_call', 'idem_claim_due'),
				('idem_claim_stale', 'idem_copy_reason'),
				('idem_resolve', 'idem_cancel'),
				('idem_resolve', 'idem_retry'),
				('idem_trace', 'idem_find_events'),
				('inbox_apply', 'inbox_apply_ordered'),
				('inbox_fail', 'inbox_hold'),
				('inbox_fail', 'inbox_is_draining'),
				('inbox_take', 'inbox_take_from'),
				('inbox_take', 'inbox_take_after'),
				('inbox_discard', 'inbox_mark_applied'),
				('outbox_valid', 'outbox_next_seq'),
				('relay_state', 'outbox_waiting'),
				('relay_start', 'relay_accepts'),
				('relay_start', 'relay_protocol'),
				('relay_start', 'relay_barrier'),
				('relay_start', 'has_standby'),
				('relay_sweep_due', 'daily_sweep'),
				('relay_sweep_due', 'find_missed_events'),
				('sweep_part', 'sweep_batch'),
				('idem_health', 'relay_mismatch'))
			END,
		aclexplode(b.acl) AS a
		WHERE a.grantee <> b.owner
	LOOP
		EXECUTE command;
	END LOOP;
END
$$;

-- Before 0.4.0, idem.grant_rights left no record.  A kind shows in a privilege that only it has.  Unless that is on a
-- column, it proves nothing for a role that was given all functions or all tables.
DO $$
DECLARE
	command text;
BEGIN
	IF EXISTS (SELECT FROM idem.routines_before WHERE name = 'rights_of') THEN
		RETURN;
	END IF;
	FOR command IN
		WITH held AS (SELECT * FROM idem.rights_held())
		SELECT DISTINCT format('GRANT REFERENCES (%I) ON idem.granted_kinds TO %s', sign.kind, held.role)
		FROM held JOIN (VALUES
			('application', 'TABLE idem.outbox', 'INSERT (topic)'),
			-- plain: ('relay', 'TABLE idem.outbox', 'UPDATE (kafka_offset)'),
			('consumer', 'ROUTINE %.inbox_apply(%', 'EXECUTE'),
			('operator', 'TABLE idem.topic', 'DELETE'),
			('backup', 'TABLE idem.attempt', 'SELECT')
		) AS sign (kind, object, privilege) ON held.object LIKE sign.object AND held.privilege = sign.privilege
		WHERE held.role NOT IN (SELECT role FROM idem.built_in_rights() UNION VALUES ('PUBLIC'))
			AND held.role IN (SELECT role FROM held WHERE object = 'SCHEMA idem')
			AND (sign.privilege LIKE '%)' OR held.role NOT IN (
				SELECT role FROM held WHERE object LIKE '%.idem_relay_sweep()' OR privilege = 'TRUNCATE'))
			-- A role that may read all tables has the views too, which otherwise only an operator has.
			AND (sign.kind <> 'backup' OR held.role NOT IN (
				SELECT role FROM held WHERE object = 'TABLE idem.unresolved'
				EXCEPT SELECT role FROM held WHERE (object, privilege) = ('TABLE idem.topic', 'DELETE')))
	LOOP
		EXECUTE command;
	END LOOP;
END
$$;

-- Since 0.6.0, which brought inbox_hold, operators read a message's attempts.
DO $$
DECLARE
	reader text;
BEGIN
	IF EXISTS (SELECT FROM idem.routines_before WHERE name = 'inbox_hold') THEN
		RETURN;
	END IF;
	FOR reader IN SELECT role FROM idem.rights_due() WHERE object = 'TABLE idem.inbox_attempt' LOOP
		EXECUTE format('GRANT SELECT ON idem.inbox_attempt TO %s', reader);
	END LOOP;
END
$$;

-- Since 0.8.0, which brought idem_trace, operators trace requests and events, and read idem.open_letters.
DO $$
DECLARE
	command text;
BEGIN
	IF EXISTS (SELECT FROM idem.routines_before WHERE name = 'idem_trace') THEN
		RETURN;
	END IF;
	FOR command IN
		SELECT format('GRANT %s ON %s TO %s', privilege, object, role) FROM idem.rights_due()
		WHERE object ~ '[.](idem_trace|idem_trace_event|idem_find_events|idem_pending_events|readable|letter_cause)[(]'
			OR object = 'TABLE idem.open_letters'
	LOOP
		EXECUTE command;
	END LOOP;
END
$$;
DROP TABLE idem.routines_before;

-- plain: -- pg_dump reads every sequence, so whoever could dump needs those that came with later releases.
-- plain: DO $$
-- plain: DECLARE
-- plain: 	reader text;
-- plain: BEGIN
-- plain: 	FOR reader IN SELECT role FROM idem.rights_held() WHERE (object, privilege) = ('TABLE idem.attempt', 'SELECT') LOOP
-- plain: 		EXECUTE format('GRANT SELECT ON SEQUENCE idem.barrier_seq, idem.last_sweep, idem.relay_missed TO %s', reader);
-- plain: 	END LOOP;
-- plain: END
-- plain: $$;

-- extension only
-- A role that may call a function with an id may use its type, as idem.grant_rights has it since 0.4.0.
DO $$
DECLARE
	caller regrole;
BEGIN
	FOR caller IN
		SELECT DISTINCT a.grantee
		FROM pg_proc AS p
		JOIN pg_depend AS d ON d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e'
		JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND e.extname = 'idem',
		aclexplode(p.proacl) AS a
		WHERE 'idem.id'::regtype = ANY (p.proargtypes) AND a.grantee NOT IN (0, p.proowner)
	LOOP
		EXECUTE format('GRANT USAGE ON TYPE idem.id TO %s', caller);
	END LOOP;
END
$$;

-- A GRANT or REVOKE in this script records the object's whole ACL as what CREATE EXTENSION gives, and pg_dump
-- leaves that out.  So the entries of users' roles are taken out of the record, or the next dump would lose them.
WITH members AS (
	SELECT d.classid, d.objid, d.objid IN ('idem.id_in'::regproc, 'idem.id_from_bytes'::regproc, 'idem.id_from_character'::regproc) AS for_public,
		CASE WHEN d.classid = 'pg_namespace'::regclass THEN 'USAGE'
			WHEN d.classid = 'pg_class'::regclass AND d.objid IN (SELECT seqrelid FROM pg_sequence) THEN 'SELECT' END AS for_owner
	FROM pg_depend AS d JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid
	WHERE e.extname = 'idem' AND d.deptype = 'e'
), of_columns AS (
	DELETE FROM pg_init_privs USING members WHERE classoid = classid AND objoid = objid AND objsubid <> 0
), dependencies AS (
	DELETE FROM pg_shdepend AS s USING members AS m, pg_database AS here
	WHERE here.datname = current_database() AND (s.dbid, s.classid, s.objid, s.deptype) = (here.oid, m.classid, m.objid, 'i')
		AND s.refobjid NOT IN (SELECT oid FROM pg_roles WHERE rolsuper)
)
UPDATE pg_init_privs SET initprivs = ARRAY(
	SELECT item FROM unnest(initprivs) AS item
	WHERE EXISTS (SELECT FROM aclexplode(ARRAY[item]) WHERE grantee IN (grantor, 'pg_monitor'::regrole) OR (grantee = 0 AND for_public)
		OR item = makeaclitem('pg_database_owner'::regrole, grantor, for_owner, false)))
FROM members WHERE classoid = classid AND objoid = objid AND objsubid = 0;
-- end of extension only
