--
-- A redone effect neither emits nor schedules without evidence, and neither does its dead letter
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
\pset null '-'
SET bytea_output = escape;
\set clear 'TRUNCATE idem.dead_letter, idem.inbox_attempt, idem.resolution, idem.inbox, idem.outbox, idem.idempotency'
:clear;
\set emit 'SELECT FROM outbox_emit(''invoices'', ''k'', ''issued'', ''{}'')'
\set redo 'BEGIN; SELECT FROM inbox_redo(''e'', ''/shop'')'
\set take 'BEGIN; SELECT event_id, inbox_apply(''c'', event_id) FROM inbox_take(''c'')'
\set letters 'SELECT message_id, state, held, redone FROM idem.dead_letter ORDER BY kafka_offset'
\set events 'SELECT count(*) FROM idem.outbox'
CREATE TABLE redone_row (emits boolean);
CREATE FUNCTION emit_late() RETURNS trigger LANGUAGE plpgsql
	AS $$ BEGIN PERFORM outbox_emit('invoices', 'k', 'issued', '{}'); RETURN NULL; END $$;
CREATE CONSTRAINT TRIGGER emit_late AFTER INSERT ON redone_row DEFERRABLE INITIALLY DEFERRED
	FOR EACH ROW WHEN (NEW.emits) EXECUTE FUNCTION emit_late();
CREATE FUNCTION pg_temp.fail(id bytea, kafka_offset bigint, error text, source bytea DEFAULT '/shop') RETURNS boolean
	RETURN (inbox_fail('c', 't', 0, kafka_offset, error, id, 'k', '', ARRAY['ce_id', id, 'ce_source', source],
		max_attempts => 1)).dead;

-- Rows are fine, as is an event that the effect has rolled back.
:redo; INSERT INTO redone_row VALUES (false); SAVEPOINT s; :emit; ROLLBACK TO s; COMMIT;
-- Each way to emit or schedule is refused.
:redo; :emit; COMMIT;
:redo; SAVEPOINT s; :emit; RELEASE s; COMMIT;
:redo; INSERT INTO idem.outbox (topic, payload) VALUES ('invoices', '{}'); COMMIT;
:redo; SELECT FROM outbox_emit('invoices', 'k', 'issued', '{}', once_key => 'invoice-1'); COMMIT;
:redo; SELECT FROM idem_schedule('shop', 'refund-1', 'refund', '{}'); COMMIT;
:redo; INSERT INTO redone_row VALUES (true); COMMIT;
:redo; SET CONSTRAINTS ALL IMMEDIATE; :emit; COMMIT;
SELECT (SELECT count(*) FROM redone_row), (SELECT count(*) FROM idem.outbox), (SELECT count(*) FROM idem.idempotency),
	(SELECT count(*) FROM idem.redo_check);

-- An event of this database is redone only if the outbox has it.
SELECT outbox_emit('orders', 'k', 'placed', '{}') AS kept, idem_uuid7() AS lost, '/idem/' || current_database() AS own \gset
SELECT FROM inbox_redo(:'kept', :'own');
SELECT FROM inbox_redo(:'lost', :'own');
SELECT FROM inbox_redo(:'lost', '/idem/another');
SELECT FROM inbox_redo(NULL, NULL);

-- The recovery's runbook deals with the repeats itself.
SELECT idem_pause(reason => 'restored from a backup');
BEGIN; SELECT FROM inbox_redo(:'lost', :'own'); :emit; COMMIT;
DELETE FROM idem.paused WHERE detail = 'restored from a backup';
:clear;

-- The offsets 10 to 14 are redone.  Their letters keep that mark, whatever their cause.
INSERT INTO idem.inbox_position VALUES ('c', 'g', 't', 0, 10, NULL, NULL, 15, inbox_server());
SELECT pg_temp.fail('bug', 13, 'KeyError: 1');
SELECT inbox_hold('c', 't', 0, 14, 'held', 'k', ''), inbox_hold('c', 't', 0, 15, 'newer', 'k', '');
SELECT inbox_advance('c', 'g', 't', 0, inbox_server(), 16, NULL, NULL);
:letters;
-- Neither a requeue without evidence nor a copy of the event lets it emit.
BEGIN; SELECT inbox_apply_ordered('c', '{bug}', '{t}', '{k}'); :emit; COMMIT;
SELECT inbox_requeue('c');
:take; :emit; COMMIT;
SELECT pg_temp.fail('bug', 13, 'ID010: refused');
SELECT cause, error FROM idem.open_letters WHERE NOT held;
SELECT inbox_requeue('c', evidence => '"Kafka has no such invoice"');
:take; :emit; COMMIT;
-- That evidence was not about the letter that was held behind it, which may still write rows.
:take; :emit; COMMIT;
:take; INSERT INTO redone_row VALUES (false); COMMIT;
:take; :emit; COMMIT;
:letters;
:events;
:clear;

-- The letter of a lost event fails without any emit.  An operator who applies it by hand is not checked.
UPDATE idem.inbox_position SET next_offset = 10, redo_until = 15;
SELECT pg_temp.fail(:'lost', 10, 'ID010: refused', :'own');
SELECT error FROM idem.open_letters;
SELECT inbox_requeue('c');
BEGIN; SELECT FROM inbox_take('c'); COMMIT;
BEGIN; SELECT inbox_mark_applied('c', :'lost', 'by hand'); :emit; COMMIT;
SELECT state FROM idem.dead_letter;

:clear;
TRUNCATE idem.inbox_position;
DROP TABLE redone_row;
DROP FUNCTION emit_late;
