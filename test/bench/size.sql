-- Large tables, and the work whose pages size.py and test/long/sql/size.pl count.  For a superuser, in either form.

CREATE SCHEMA size;

-- ---- filling, while no relay runs ----

CREATE FUNCTION size.today() RETURNS bigint LANGUAGE SQL STABLE
	RETURN floor(date_part('epoch', now()) / 86400);

CREATE FUNCTION size.uuid7(ms bigint, n bigint) RETURNS uuid LANGUAGE SQL STABLE
	RETURN encode(int8send((ms << 16) + (7 << 12)) || int8send(n | (1::bigint << 63)), 'hex')::uuid;

-- The same number of rows for each of the last UTC days, whatever the time is now.
CREATE FUNCTION size.moments(total bigint, days integer) RETURNS TABLE (n bigint, slot bigint, ms bigint, at timestamptz)
	LANGUAGE SQL STABLE
BEGIN ATOMIC
	SELECT n, ms / 86400000 % 64, ms, least(to_timestamp(ms / 1000), now())
	FROM (
		SELECT n, (SELECT size.today() - days + 1) * 86400000 + (n - 1) * days * 86400000 / total AS ms
		FROM (SELECT generate_series(1, total) AS n) AS numbers
		OFFSET 0) AS times
	OFFSET 0;
END;

-- Replaces a table's rows, without its CHECK and triggers.  With wal_level = minimal, this writes no WAL.
CREATE PROCEDURE size.load(target regclass, statement text)
	LANGUAGE plpgsql SET session_replication_role = replica SET jit = off SET maintenance_work_mem = '1GB'
AS $$
DECLARE
	remove	text;
	restore	text;
BEGIN
	SELECT string_agg(step, ', '), string_agg(undo, ', ') INTO remove, restore
	FROM (
		SELECT format('DROP CONSTRAINT %I', conname), format('ADD CONSTRAINT %I %s NOT VALID', conname, pg_get_constraintdef(oid))
		FROM pg_constraint WHERE conrelid = target AND contype = 'c'
		UNION ALL
		SELECT format('DISABLE TRIGGER %I', tgname), format('ENABLE ALWAYS TRIGGER %I', tgname)
		FROM pg_trigger WHERE tgrelid = target AND tgenabled = 'A') AS steps (step, undo);
	EXECUTE format('TRUNCATE %s', target);
	EXECUTE format('ALTER TABLE %s %s', target, remove);
	EXECUTE statement;
	EXECUTE format('ALTER TABLE %s %s', target, restore);
END
$$;

-- Completed orders, of which the first ones have expired.  Their keys are random, so that index is built afterwards.
CREATE PROCEDURE size.fill_records(total bigint, expired bigint) LANGUAGE plpgsql
AS $$
BEGIN
	CALL size.load('idem.idempotency', format($load$
		ALTER TABLE idem.idempotency DROP CONSTRAINT idempotency_pkey;
		INSERT INTO idem.idempotency (principal_id, idempotency_key, request_hash, operation, state, attempt, claim_xid,
			resource_id, created_at, claimed_at, lease_expires_at, completed_at,
			response_status, response_headers, response_body, response_size, response_expires_at, expires_at, sweep_at)
		SELECT hashint8(n) & 1048575, id, sha256(''), 'order', 'COMPLETED', n, '3',
			id, at, at, at, at,
			201, '[["content-type", "application/json"]]', (SELECT repeat('x', 100)::bytea), 100, at + '72 h', at + '72 h', at + '72 h'
		FROM (
			SELECT n, size.uuid7(n, n) AS id,
				now() - CASE WHEN n <= %2$s THEN interval '96 h' ELSE '48 h' END + n * interval '1 ms' AS at
			FROM (SELECT generate_series(1, %1$s) AS n) AS numbers
			OFFSET 0) AS orders;
		ALTER TABLE idem.idempotency ADD PRIMARY KEY (principal_id, idempotency_key)
		$load$, total, expired));
	PERFORM setval('idem.attempt', total);
END
$$;

-- Published events.  In the plain SQL install, they get ids of transactions that initdb has used.
CREATE PROCEDURE size.fill_events(total bigint, days integer) LANGUAGE plpgsql
AS $$
DECLARE
	is_plain	CONSTANT boolean := to_regproc('idem.plain_version') IS NOT NULL;
BEGIN
	CALL size.load('idem.outbox', format($load$
		INSERT INTO idem.outbox (seq, event_id, topic, partition_key, event_type, payload, created_at, slot,
			published_at, kafka_partition, kafka_offset %s)
		SELECT n, size.uuid7(ms, n), 'orders', n, 'order-placed', '{"order": "0195a1c2-7b00-7000-8000-000000000000", "item": "tea"}',
			at, slot, at, 0, n %s
		FROM size.moments(%s, %s)
		$load$,
		CASE WHEN is_plain THEN ', xid' END, CASE WHEN is_plain THEN format(', (3 + n * 500 / %s)::text::xid8', total) END,
		total, days));
	PERFORM setval('idem.outbox_seq', total);
	PERFORM idem_relay_sweep();
END
$$;

-- Applied ids of ten days, of which the first has expired with a retention of 8 days.
CREATE PROCEDURE size.fill_ids(total bigint) LANGUAGE plpgsql
AS $$
BEGIN
	CALL size.load('idem.inbox',
		format($load$ INSERT INTO idem.inbox SELECT 'loyalty', size.uuid7(ms, n), slot, at FROM size.moments(%s, 10) $load$, total));
END
$$;

-- ---- situations ----

CREATE FUNCTION size.position_is_stored() RETURNS boolean LANGUAGE plpgsql
AS $$
BEGIN
	IF to_regproc('idem.plain_version') IS NULL THEN
		RETURN idem.stored_position() > last_value - 1000 FROM idem.outbox_seq;
	END IF;
	RETURN (idem.logged_position()).oldest > last_value - 1000 FROM idem.outbox_seq;
END
$$;

-- The stored position moves in steps of 1,000.  This puts a waiting event almost that far ahead of it.
CREATE PROCEDURE size.emit_ahead() LANGUAGE SQL
AS $$
	INSERT INTO idem.outbox (topic, payload, published_at)
	SELECT 'orders', to_jsonb(repeat('x', 400)), now() FROM generate_series(1, 900);
	SELECT outbox_emit('orders', 'first', 'order-placed', '{}');
$$;

-- Yesterday's first event is parked, and the second waits behind it.
CREATE PROCEDURE size.hold_event() LANGUAGE plpgsql
AS $$
DECLARE
	first	CONSTANT bigint := min(seq) FROM idem.outbox WHERE slot = (size.today() - 1) % 64;
BEGIN
	UPDATE idem.outbox SET partition_key = 'held', published_at = NULL, parked_at = CASE seq WHEN first THEN now() END
	WHERE seq IN (first, first + 1);
END
$$;

-- An order with a response of 100 bytes, and an event of 400.
CREATE FUNCTION size.place_order() RETURNS void LANGUAGE plpgsql
AS $$
DECLARE
	key			CONSTANT text := gen_random_uuid();
	customer	CONSTANT text := hashtext(key) & 1048575;
	claim		CONSTANT idem.idem_claim := idem_try_insert(customer, key, sha256(''), 'order');
BEGIN
	PERFORM outbox_emit('orders', claim.resource_id::text, 'order-placed', to_jsonb(repeat('x', 398)));
	PERFORM idem_complete(customer, key, claim.attempt, 201, repeat('x', 100));
END
$$;

-- ---- counting pages of idem's tables and indexes, whether or not they were cached ----

CREATE VIEW size.relations AS
	SELECT relname, pg_stat_get_blocks_fetched(oid) AS reported, pg_stat_get_xact_blocks_fetched(oid) AS unreported
	FROM pg_class WHERE relnamespace = 'idem'::regnamespace AND relkind IN ('r', 'i');

-- Those of this session, and of all that have ended since the last crash.
CREATE FUNCTION size.pages_so_far(names text) RETURNS bigint LANGUAGE SQL
	RETURN (SELECT sum(reported + unreported) FROM size.relations WHERE relname ~ names);

-- Those of one statement, whatever other sessions do meanwhile.
CREATE FUNCTION size.pages_of(statement text) RETURNS bigint LANGUAGE plpgsql
AS $$
DECLARE
	before	CONSTANT bigint := sum(unreported) FROM size.relations;
BEGIN
	EXECUTE statement;
	RETURN sum(unreported) - before FROM size.relations;
END
$$;
