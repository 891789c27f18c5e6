/* sql/idem_compat--0.3.0.sql */

\echo Use "CREATE EXTENSION idem_compat" to load this file. \quit

-- The functions of idem 0.1.0 whose names, arguments or results conflict with today's.  They run with the
-- caller's rights, so they give nobody more than idem.grant_rights did.
--
-- The schema of idem is known here only through the search_path, and others may create functions in it.  So each
-- call passes all arguments with their exact types, which no look-alike can match better, and is bound now.

DO $$ BEGIN
	IF pg_catalog.to_regproc('idem.refuse_lookalike') IS NULL THEN
		RAISE EXCEPTION 'extension "idem_compat" needs idem 0.3.0 or later'
			USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Run ALTER EXTENSION idem UPDATE first.';
	END IF;
	IF EXISTS (
		SELECT FROM pg_catalog.pg_roles AS r
		WHERE NOT r.rolsuper AND (pg_catalog.has_schema_privilege(r.oid, 'idem_compat'::text, 'CREATE'::text)
			OR r.oid = (SELECT nspowner FROM pg_catalog.pg_namespace WHERE nspname = 'idem_compat'::name)))
	THEN
		RAISE EXCEPTION 'a role that is no superuser can create objects in schema "idem_compat"'
			USING ERRCODE = 'duplicate_schema', HINT = 'Drop or rename the schema: the extension creates its own.';
	END IF;
END $$;

--
-- Claims, with the column body_kept
--

CREATE TYPE idem_compat.idem_claim AS (
	outcome text, run boolean, changed boolean, attempt bigint, resource_id uuid, call_deadline timestamptz, context jsonb,
	retry_after integer, expires_at timestamptz, status integer, headers jsonb, body bytea, body_kept boolean);

CREATE FUNCTION idem_compat.idem_try_insert(principal_id text, idempotency_key text, request_hash bytea,
	operation text DEFAULT NULL, lease interval DEFAULT NULL, call_timeout interval DEFAULT NULL, dedup_window interval DEFAULT '0',
	context jsonb DEFAULT NULL, also_accept bytea[] DEFAULT '{}', retention interval DEFAULT NULL)
	RETURNS idem_compat.idem_claim
BEGIN ATOMIC
	SELECT c.*, CASE c.outcome WHEN 'REPLAY' THEN true WHEN 'RESULT_GONE' THEN false END
	FROM idem_try_insert(principal_id::idem.id, idempotency_key::idem.id, request_hash,
		operation, lease, call_timeout, dedup_window, context, also_accept, retention) AS c;
END;

CREATE FUNCTION idem_compat.idem_try_insert_many(principal_id text, idempotency_keys text[], request_hashes bytea[],
	operation text DEFAULT NULL, lease interval DEFAULT NULL, call_timeout interval DEFAULT NULL, dedup_window interval DEFAULT '0',
	context jsonb DEFAULT NULL, also_accept bytea[] DEFAULT '{}', retention interval DEFAULT NULL)
	RETURNS TABLE (ord integer, idempotency_key text,
		outcome text, run boolean, changed boolean, attempt bigint, resource_id uuid, call_deadline timestamptz, claim_context jsonb,
		retry_after integer, expires_at timestamptz, status integer, headers jsonb, body bytea, body_kept boolean)
BEGIN ATOMIC
	SELECT c.*, CASE c.outcome WHEN 'REPLAY' THEN true WHEN 'RESULT_GONE' THEN false END
	FROM idem_try_insert_many(principal_id::idem.id, idempotency_keys::idem.id[], request_hashes,
		operation, lease, call_timeout, dedup_window, context, also_accept, retention) AS c;
END;

CREATE FUNCTION idem_compat.idem_claim_stale(operation text, max_rows integer DEFAULT 1, lease interval DEFAULT NULL)
	RETURNS TABLE (principal_id text, idempotency_key text,
		outcome text, run boolean, changed boolean, attempt bigint, resource_id uuid, call_deadline timestamptz, context jsonb,
		retry_after integer, expires_at timestamptz, status integer, headers jsonb, body bytea, body_kept boolean)
BEGIN ATOMIC
	SELECT c.*, NULL::boolean
	FROM idem_claim_stale(operation, max_rows, lease) AS c;
END;

CREATE FUNCTION idem_compat.idem_lookup(principal_id text, idempotency_key text)
	RETURNS SETOF idem_compat.idem_claim
BEGIN ATOMIC
	SELECT c.*, CASE c.outcome WHEN 'REPLAY' THEN true WHEN 'RESULT_GONE' THEN false END
	FROM idem_lookup(principal_id::idem.id, idempotency_key::idem.id) AS c;
END;

--
-- Answers, with the column changed.  A call that would change nothing is an error.
--

CREATE TYPE idem_compat.idem_http AS (status integer, headers jsonb, body bytea, changed boolean);

CREATE FUNCTION idem_compat.idem_complete(principal_id text, idempotency_key text, attempt bigint, status integer, body bytea,
	headers jsonb DEFAULT '[["content-type", "application/json"]]')
	RETURNS idem_compat.idem_http
BEGIN ATOMIC
	SELECT c.*, true FROM idem_complete(principal_id::idem.id, idempotency_key::idem.id, attempt, status, body, headers, NULL::interval) AS c;
END;

CREATE FUNCTION idem_compat.idem_complete(principal_id text, idempotency_key text, attempt bigint, status integer, body text,
	headers jsonb DEFAULT '[["content-type", "application/json"]]')
	RETURNS idem_compat.idem_http
BEGIN ATOMIC
	SELECT c.*, true FROM idem_complete(principal_id::idem.id, idempotency_key::idem.id, attempt, status, body, headers, NULL::interval) AS c;
END;

CREATE FUNCTION idem_compat.idem_complete(principal_id text, idempotency_key text, attempt bigint, status integer, body jsonb,
	headers jsonb DEFAULT '[["content-type", "application/json"]]')
	RETURNS idem_compat.idem_http
BEGIN ATOMIC
	SELECT c.*, true FROM idem_complete(principal_id::idem.id, idempotency_key::idem.id, attempt, status, body, headers, NULL::interval) AS c;
END;

CREATE FUNCTION idem_compat.idem_resolve(principal_id text, idempotency_key text, verdict text, evidence jsonb, status integer, body bytea,
	headers jsonb DEFAULT '[["content-type", "application/json"]]')
	RETURNS idem_compat.idem_http
BEGIN ATOMIC
	SELECT c.*, true FROM idem_resolve(principal_id::idem.id, idempotency_key::idem.id, verdict, evidence, status, body, headers) AS c;
END;

CREATE FUNCTION idem_compat.idem_resolve(principal_id text, idempotency_key text, verdict text, evidence jsonb, status integer, body text,
	headers jsonb DEFAULT '[["content-type", "application/json"]]')
	RETURNS idem_compat.idem_http
BEGIN ATOMIC
	SELECT c.*, true FROM idem_resolve(principal_id::idem.id, idempotency_key::idem.id, verdict, evidence, status, body, headers) AS c;
END;

CREATE FUNCTION idem_compat.idem_resolve(principal_id text, idempotency_key text, verdict text, evidence jsonb, status integer, body jsonb,
	headers jsonb DEFAULT '[["content-type", "application/json"]]')
	RETURNS idem_compat.idem_http
BEGIN ATOMIC
	SELECT c.*, true FROM idem_resolve(principal_id::idem.id, idempotency_key::idem.id, verdict, evidence, status, body, headers) AS c;
END;

CREATE FUNCTION idem_compat.idem_mark_unknown(principal_id text, idempotency_key text, attempt bigint,
	reason text DEFAULT NULL, external_ref text DEFAULT NULL, status integer DEFAULT 202)
	RETURNS idem_compat.idem_http
BEGIN ATOMIC
	SELECT c.*, true FROM idem_mark_unknown(principal_id::idem.id, idempotency_key::idem.id, attempt, reason, external_ref, status) AS c;
END;

CREATE FUNCTION idem_compat.idem_yield(principal_id text, idempotency_key text, attempt bigint)
	RETURNS idem_compat.idem_http
BEGIN ATOMIC
	SELECT c.*, true FROM idem_yield(principal_id::idem.id, idempotency_key::idem.id, attempt) AS c;
END;

CREATE FUNCTION idem_compat.idem_http_problem(code text)
	RETURNS idem_compat.idem_http STABLE PARALLEL SAFE
BEGIN ATOMIC
	SELECT c.*, false FROM idem_http_problem(code) AS c;
END;

--
-- Keys as text
--

CREATE FUNCTION idem_compat.idem_before_call(principal_id text, idempotency_key text, attempt bigint, timeout interval,
	dedup_window interval DEFAULT '0') RETURNS timestamptz
	RETURN idem_before_call(principal_id::idem.id, idempotency_key::idem.id, attempt, timeout, dedup_window);

-- Keeps the spelling, so that the claim finds a record of 0.1.0.  Quotes stay only where the claim needs them.
CREATE FUNCTION idem_compat.idem_key(header text) RETURNS text IMMUTABLE STRICT PARALLEL SAFE
	RETURN coalesce(
		pg_catalog.substring(pg_catalog.btrim(header, E' \t'), '^(?!")[^[:cntrl:]]{1,255}$'),
		pg_catalog.substring(pg_catalog.btrim(header, E' \t'), '^"([-0-9A-Za-z]{1,255})"$'),
		idem_key(header::idem.id));

-- Does not lower a saga's UUID.
CREATE FUNCTION idem_compat.idem_step_key(saga text, step text, generation integer DEFAULT 1) RETURNS text IMMUTABLE STRICT PARALLEL SAFE
	RETURN pg_catalog.encode(idem_hash(pg_catalog.jsonb_build_array(saga, step, generation), 'exact'::text), 'hex');

--
-- Old names
--

-- A smallint or an untyped parameter would fit the procedure idem_sweep as well, so each has an overload.
CREATE FUNCTION idem_compat.idem_sweep(max_rows integer DEFAULT 1000, OUT records bigint, OUT responses bigint, OUT more boolean)
BEGIN ATOMIC SELECT * FROM idem_sweep(max_rows); END;
CREATE FUNCTION idem_compat.idem_sweep(max_rows smallint, OUT records bigint, OUT responses bigint, OUT more boolean)
BEGIN ATOMIC SELECT * FROM idem_compat.idem_sweep(max_rows::integer); END;
CREATE FUNCTION idem_compat.idem_sweep(max_rows text, OUT records bigint, OUT responses bigint, OUT more boolean)
BEGIN ATOMIC SELECT * FROM idem_compat.idem_sweep(max_rows::integer); END;

CREATE FUNCTION idem_compat.idem_hash_key_add(key_id text) RETURNS void RETURN idem.hash_key_add(key_id);
CREATE FUNCTION idem_compat.idem_hash_key_import(key_id text, secret bytea) RETURNS void RETURN idem.hash_key_import(key_id, secret);
CREATE FUNCTION idem_compat.idem_hash_key_retire(key_id text) RETURNS void RETURN idem.hash_key_retire(key_id);

CREATE FUNCTION idem_compat.idem_grant(kind text, role regrole) RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM idem.grant_rights(kind, role::text);
	EXECUTE format('GRANT USAGE ON SCHEMA idem_compat TO %s', role);
	EXECUTE format('GRANT USAGE ON TYPE idem_compat.idem_claim, idem_compat.idem_http TO %s', role);
	EXECUTE format('GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA idem_compat TO %s', role);
END
$$;

--
-- New tables go where they went before
--

-- PostgreSQL creates an object in the first schema of the search_path.  So idem_compat moves to the end for the
-- time of a DDL command.  A SET clause would undo that, hence the qualified names.
CREATE FUNCTION idem_compat.step_aside() RETURNS event_trigger LANGUAGE plpgsql
AS $$
DECLARE
	path	CONSTANT pg_catalog.text := pg_catalog.current_setting('search_path');
	moved	pg_catalog.text;
BEGIN
	IF tg_event OPERATOR(pg_catalog.=) 'ddl_command_start' THEN
		moved := pg_catalog.regexp_replace(path, '^ *"?idem_compat"? *,(.*)$', '\1, idem_compat');
		IF moved OPERATOR(pg_catalog.<>) path THEN
			PERFORM pg_catalog.set_config('idem_compat.path', path, true),
				pg_catalog.set_config('idem_compat.moved', moved, true), pg_catalog.set_config('search_path', moved, true);
		END IF;
	ELSIF path OPERATOR(pg_catalog.=) pg_catalog.current_setting('idem_compat.moved', true) THEN
		PERFORM pg_catalog.set_config('search_path', pg_catalog.current_setting('idem_compat.path'), true);
	END IF;
END
$$;

REVOKE ALL ON ALL FUNCTIONS IN SCHEMA idem_compat FROM PUBLIC;
REVOKE ALL ON TYPE idem_compat.idem_claim, idem_compat.idem_http FROM PUBLIC;

CREATE EVENT TRIGGER idem_compat_before_ddl ON ddl_command_start EXECUTE FUNCTION idem_compat.step_aside();
CREATE EVENT TRIGGER idem_compat_after_ddl ON ddl_command_end EXECUTE FUNCTION idem_compat.step_aside();
