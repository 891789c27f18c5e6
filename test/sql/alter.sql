--
-- Changes to tables of idem: what a dump would not have is refused
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
DROP ROLE IF EXISTS regress_idem_owner;
CREATE ROLE regress_idem_owner;
RESET client_min_messages;
\set SHOW_CONTEXT never

--
-- 1. Refused, with the name of what would be missing
--
CREATE FUNCTION watch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
CREATE TABLE region (name text PRIMARY KEY);
CREATE TABLE parent ();
CREATE TABLE outbox_more (LIKE idem.outbox INCLUDING ALL);
ALTER TABLE idem.idempotency ADD COLUMN note text;
CREATE INDEX by_operation ON idem.idempotency (operation);
CREATE TRIGGER watch AFTER INSERT ON idem.idempotency FOR EACH ROW EXECUTE FUNCTION watch();
CREATE POLICY none ON idem.idempotency USING (false);
-- and so on, in short
CREATE FUNCTION try(VARIADIC statements text[]) RETURNS TABLE (statement text, result text, change text) LANGUAGE plpgsql AS $$
BEGIN
	FOREACH statement IN ARRAY statements LOOP
		result := 'done';
		change := NULL;
		BEGIN
			EXECUTE statement;
		EXCEPTION WHEN OTHERS THEN
			GET STACKED DIAGNOSTICS result = RETURNED_SQLSTATE, change = PG_EXCEPTION_DETAIL;
			change := substring(change FROM ': (.*)\.$');
		END;
		RETURN NEXT;
	END LOOP;
END
$$;
SELECT * FROM try(
	'ALTER TABLE idem.topic ADD COLUMN note text DEFAULT ''x'', SET (fillfactor = 90)',
	'ALTER TABLE idem.idempotency SET (fillfactor = 90), ADD CHECK (operation IS NOT NULL)',
	'ALTER TABLE idem.idempotency ADD CONSTRAINT one UNIQUE (resource_id)',
	'ALTER TABLE idem.idempotency ADD CONSTRAINT known FOREIGN KEY (operation) REFERENCES region',
	'ALTER TABLE idem.idempotency DROP CONSTRAINT idempotency_valid',
	'ALTER TABLE idem.idempotency DROP COLUMN response_size',
	'ALTER TABLE idem.resolution ALTER COLUMN response_status TYPE bigint',
	'ALTER TABLE idem.idempotency ALTER COLUMN operation SET NOT NULL',
	'ALTER TABLE idem.idempotency ALTER COLUMN request_hash DROP NOT NULL',
	'ALTER TABLE idem.topic ALTER COLUMN on_failure SET DEFAULT ''skip''',
	'ALTER TABLE idem.idempotency RENAME COLUMN external_ref TO reference',
	'ALTER TABLE idem.idempotency RENAME CONSTRAINT idempotency_valid TO mine',
	'ALTER TABLE idem.idempotency RENAME TO record',
	'ALTER INDEX idem.idempotency RENAME TO record',
	'ALTER TABLE idem.idempotency SET SCHEMA public',
	'ALTER TABLE idem.idempotency ENABLE ROW LEVEL SECURITY',
	'ALTER TABLE idem.idempotency FORCE ROW LEVEL SECURITY',
	'ALTER TABLE idem.topic INHERIT parent',
	'ALTER TABLE idem.outbox ATTACH PARTITION outbox_more FOR VALUES IN (99)',
	'ALTER TABLE idem.outbox DETACH PARTITION idem.outbox_03',
	'ALTER TABLE idem.outbox ADD COLUMN tenant text',
	'ALTER TABLE idem.outbox_once ADD COLUMN tenant text',
	'ALTER TABLE idem.inbox ADD COLUMN tenant text',
	'ALTER TABLE idem.resolution ADD COLUMN tenant text',
	'ALTER TABLE idem.hash_key ADD COLUMN tenant text',
	'CREATE UNIQUE INDEX ON idem.outbox (event_id, slot)',
	'CREATE INDEX ON idem.inbox_64 (applied_at)',
	'CREATE TRIGGER watch AFTER INSERT ON idem.outbox_03 FOR EACH ROW EXECUTE FUNCTION watch()',
	'CREATE CONSTRAINT TRIGGER watch AFTER INSERT ON idem.inbox FOR EACH ROW EXECUTE FUNCTION watch()',
	'CREATE TRIGGER watch INSTEAD OF INSERT ON idem.unresolved FOR EACH ROW EXECUTE FUNCTION watch()',
	'CREATE RULE forget AS ON INSERT TO idem.outbox DO INSTEAD NOTHING') \g (format=unaligned)
-- a concurrent build has committed before it is refused; claims go on, and the hint says what to do
CREATE INDEX CONCURRENTLY later ON idem.idempotency (operation);
SELECT outcome, run FROM idem_try_insert('alter', 'during', sha256('1'));
DROP INDEX idem.later;
-- whoever owns the table has to be a superuser, and may not change it either
ALTER TABLE idem.idempotency OWNER TO regress_idem_owner;
ALTER ROLE regress_idem_owner SUPERUSER;
ALTER TABLE idem.idempotency OWNER TO regress_idem_owner;
SET ROLE regress_idem_owner;
ALTER TABLE idem.idempotency ADD COLUMN note text;
ALTER TABLE idem.idempotency SET (fillfactor = 90);
RESET ROLE;
DO $$ BEGIN EXECUTE format('ALTER TABLE idem.idempotency OWNER TO %I', current_user); END $$;
ALTER ROLE regress_idem_owner NOSUPERUSER;

--
-- 2. Allowed: what is stored how, whose it is, which triggers fire; but not UNLOGGED
--
SELECT * FROM try(
	'ALTER TABLE idem.idempotency SET (fillfactor = 80, autovacuum_vacuum_scale_factor = 0.01)',
	'ALTER TABLE idem.idempotency RESET (fillfactor, autovacuum_vacuum_scale_factor)',
	'ALTER TABLE idem.outbox_03 SET (autovacuum_enabled = false)',
	'ALTER TABLE idem.outbox_03 RESET (autovacuum_enabled)',
	'ALTER TABLE idem.idempotency ALTER COLUMN operation SET STATISTICS 1000, ALTER COLUMN operation SET (n_distinct = 5)',
	'ALTER TABLE idem.idempotency ALTER COLUMN operation SET STATISTICS -1, ALTER COLUMN operation RESET (n_distinct)',
	'ALTER TABLE idem.idempotency ALTER COLUMN response_body SET STORAGE EXTERNAL, ALTER COLUMN response_body SET COMPRESSION pglz',
	'ALTER TABLE idem.idempotency ALTER COLUMN response_body SET STORAGE EXTENDED, ALTER COLUMN response_body SET COMPRESSION default',
	'ALTER TABLE idem.idempotency SET TABLESPACE pg_default',
	'ALTER INDEX idem.idempotency_sweep SET (fillfactor = 80)',
	'ALTER INDEX idem.idempotency_sweep RESET (fillfactor)',
	'ALTER TABLE idem.idempotency CLUSTER ON idempotency_sweep',
	'ALTER TABLE idem.idempotency SET WITHOUT CLUSTER',
	'ALTER TABLE idem.outbox_03 SET UNLOGGED',
	'ALTER TABLE idem.outbox_03 SET LOGGED',
	'ALTER TABLE idem.outbox REPLICA IDENTITY FULL',
	'ALTER TABLE idem.outbox REPLICA IDENTITY DEFAULT',
	'ALTER TABLE idem.topic DISABLE TRIGGER ALL',
	'ALTER TABLE idem.topic ENABLE ALWAYS TRIGGER topic_changed, ENABLE ALWAYS TRIGGER topic_truncated',
	'CLUSTER idem.idempotency USING idempotency_pkey',
	'REINDEX TABLE idem.idempotency',
	'CREATE STATISTICS pair ON operation, state FROM idem.idempotency',
	'DROP STATISTICS pair',
	'GRANT SELECT ON idem.idempotency TO regress_idem_owner',
	'REVOKE SELECT ON idem.idempotency FROM regress_idem_owner') \g (format=unaligned)
ALTER TABLE idem.idempotency SET WITHOUT CLUSTER;
VACUUM (FULL, ANALYZE) idem.idempotency;
REINDEX TABLE CONCURRENTLY idem.idempotency;

--
-- 3. Tables of others: a dump has all of it
--
SELECT * FROM try(
	'CREATE TABLE payment (principal_id text, idempotency_key text, FOREIGN KEY (principal_id, idempotency_key) REFERENCES idem.idempotency ON DELETE SET NULL)',
	'ALTER TABLE payment ADD COLUMN note text, ENABLE ROW LEVEL SECURITY',
	'CREATE INDEX ON payment (note)',
	'CREATE RULE tell AS ON INSERT TO payment DO ALSO INSERT INTO idem.outbox (topic) VALUES (''t'')',
	'CREATE POLICY known ON payment USING (EXISTS (SELECT FROM idem.idempotency AS r WHERE r.idempotency_key = payment.idempotency_key))',
	'CREATE TRIGGER watch AFTER INSERT ON payment FOR EACH ROW EXECUTE FUNCTION watch()',
	'CREATE TABLE idem.mine (note text)',
	'ALTER TABLE idem.mine ADD COLUMN more text UNIQUE') \g (format=unaligned)
CREATE TEMP TABLE idempotency (note text);
ALTER TABLE idempotency ADD COLUMN more text;
DROP TABLE payment, idem.mine, outbox_more, parent, region, idempotency;

DROP FUNCTION try, watch;
DROP ROLE regress_idem_owner;
