/* sql/idem--0.1.0--0.2.0.sql */

-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem UPDATE TO '0.2.0'" to load this file. \quit

-- See the first statement of idem--0.2.0.sql.
SET LOCAL search_path = pg_catalog, pg_temp;

DO $$ BEGIN IF to_regtype('idem.id') IS NULL THEN
	RAISE EXCEPTION 'this database cannot be updated to idem 0.2.0'
		USING ERRCODE = 'object_not_in_prerequisite_state', HINT = 'Run ALTER EXTENSION idem UPDATE without a version.';
END IF; END $$;

-- Tables that were altered are refused, with the commands that undo it: see "Tables stay as the
-- extension made them" below.  This is what 0.1.0 made: columns in their order; constraints,
-- indexes and triggers.
DO $$
DECLARE
	commands text;
BEGIN
	WITH made (name, columns, parts) AS (VALUES
		('hash_key', '{key_id,secret,created_at}'::name[], '{hash_key_pkey}'::name[]),
		('idempotency', '{principal_id,idempotency_key,request_hash,operation,state,attempt,tries,claim_xid,call_xid,resource_id,created_at,claimed_at,lease_expires_at,call_started_at,call_deadline,dedup_until,yielded,context,retention,unknown_at,unknown_reason,external_ref,verdict,response_status,response_headers,response_body,response_size,response_digest,completed_at,response_expires_at,expires_at,sweep_at}',
			'{idempotency_pkey,idempotency_sweep,idempotency_unsettled,idempotency_valid}'),
		('inbox', '{consumer,event_id,slot,applied_at}', '{inbox_pkey,inbox_slot}'),
		('outbox', '{seq,event_id,topic,partition_key,aggregate_type,aggregate_id,event_type,payload,payload_bytes,headers,created_at,slot,published_at,kafka_partition,kafka_offset,attempts,parked_at,last_error}',
			'{outbox_event_id,outbox_parked,outbox_pkey,outbox_valid,parked_deleted,parked_truncated}'),
		('outbox_once', '{once_key,event_id,digest,expires_at}', '{outbox_once_pkey}'),
		('resolution', '{resolution_id,principal_id,idempotency_key,attempt,verdict,evidence,response_status,resolved_by,resolved_at}', '{resolution_pkey}'),
		('topic', '{topic,on_failure,timestamp_type}', '{topic_changed,topic_name,topic_on_failure,topic_pkey,topic_timestamp_type,topic_truncated}')
	),
	-- a leaf has nothing that its parent has not
	present (relation, columns, parts, row_security, forced) AS (
		SELECT c.oid::regclass, coalesce(made.columns, '{}'), coalesce(made.parts, '{}'),
			c.relrowsecurity AND c.relname <> 'hash_key', c.relforcerowsecurity
		FROM pg_depend AS d
		JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND e.oid = d.refobjid AND e.extname = 'idem'
		JOIN pg_class AS c ON d.classid = 'pg_class'::regclass AND c.oid = d.objid AND c.relkind IN ('r', 'p')
		LEFT JOIN made ON made.name = c.relname
		WHERE d.deptype = 'e'
	),
	undo (command) AS (
		SELECT CASE WHEN attnum > cardinality(columns) THEN format('ALTER TABLE %s DROP COLUMN %I', relation, attname)
			ELSE format('ALTER TABLE %s RENAME COLUMN %I TO %I', relation, attname, columns[attnum]) END
		FROM present JOIN pg_attribute ON attrelid = relation
		WHERE attnum > 0 AND attislocal AND NOT attisdropped AND attname IS DISTINCT FROM columns[attnum]
		UNION ALL
		SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', relation, conname)
		FROM present JOIN pg_constraint ON conrelid = relation
		WHERE contype IN ('c', 'f', 'p', 'u', 'x') AND conislocal AND conname <> ALL (parts)
		UNION ALL
		SELECT format('DROP INDEX %s', indexrelid::regclass)
		FROM present JOIN pg_index ON indrelid = relation JOIN pg_class AS c ON c.oid = indexrelid
		WHERE NOT relispartition AND relname <> ALL (parts)
			AND NOT EXISTS (SELECT FROM pg_constraint WHERE conindid = indexrelid AND conrelid = relation)
		UNION ALL
		SELECT format('DROP TRIGGER %I ON %s', tgname, relation)
		FROM present JOIN pg_trigger ON tgrelid = relation
		WHERE NOT tgisinternal AND tgparentid = 0 AND tgname <> ALL (parts)
		UNION ALL
		SELECT format('DROP RULE %I ON %s', rulename, relation) FROM present JOIN pg_rewrite ON ev_class = relation
		UNION ALL
		SELECT format('DROP POLICY %I ON %s', polname, relation) FROM present JOIN pg_policy ON polrelid = relation
		UNION ALL
		SELECT format('ALTER TABLE %s DISABLE ROW LEVEL SECURITY', relation) FROM present WHERE row_security
		UNION ALL
		SELECT format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', relation) FROM present WHERE forced
	)
	-- backwards: what may need a column goes before the column
	SELECT string_agg(command, '; ' ORDER BY command DESC) INTO commands FROM undo;
	IF commands IS NOT NULL THEN
		RAISE EXCEPTION 'tables of the extension "idem" were altered'
			USING ERRCODE = 'object_not_in_prerequisite_state',
				DETAIL = 'A dump of the database would not have the changes, and could lose all rows of a table.',
				HINT = format('Run this, and then ALTER EXTENSION idem UPDATE again: %s;', commands);
	END IF;
END
$$;

COMMENT ON COLUMN idem.relay_status.state IS 'not preloaded, not enabled, not running, standby, no brokers, misconfigured, starting, waiting for broker, paused, retrying or running';
COMMENT ON COLUMN idem.relay_status.brokers IS 'brokers that the worker connects to first';

-- Comments that are new for what 0.1.0 made.
COMMENT ON COLUMN idem.idem_claim.attempt IS 'number of the attempt, for idem_complete and others; only if run is true';
COMMENT ON COLUMN idem.idem_claim.resource_id IS 'id for the row that the work creates, the same in every attempt; only if changed is true';
COMMENT ON COLUMN idem.idem_claim.call_deadline IS 'time by which the call that this claim has marked must be sent; commit before the call';
COMMENT ON COLUMN idem.idem_claim.context IS 'what the first claim left for later attempts; only if run is true';
COMMENT ON COLUMN idem.idem_claim.retry_after IS 'seconds after which the client may ask again';
COMMENT ON COLUMN idem.idem_claim.expires_at IS 'when the key is forgotten; NULL: never, or this outcome does not tell';
COMMENT ON COLUMN idem.idem_claim.status IS 'HTTP status to send; only if run is false';
COMMENT ON COLUMN idem.idem_claim.headers IS 'headers to send, [[name, value], ...]; only if run is false';
COMMENT ON COLUMN idem.idem_claim.body IS 'body to send; only if run is false';
COMMENT ON TYPE idem.idem_claim IS 'result of idem_try_insert: whether to do the work, and if not, the HTTP answer to send';
-- pg_read_all_data can read TOAST tables
ALTER TABLE idem.hash_key ALTER COLUMN secret SET STORAGE PLAIN;
COMMENT ON COLUMN idem.hash_key.key_id IS 'name of the key, for idem_request_hmac';
COMMENT ON COLUMN idem.hash_key.secret IS 'secret, 32 to 1,024 bytes';
COMMENT ON COLUMN idem.hash_keys.key_id IS 'name of the key, for idem_request_hmac';
COMMENT ON VIEW idem.hash_keys IS 'keys of keyed hashes, without their secrets';
COMMENT ON FUNCTION idem.id_from_bytes(bytea) IS 'reads bytes as text in UTF-8';
COMMENT ON CAST (bytea AS idem.id) IS 'bytes, read as text in UTF-8, as an id';
COMMENT ON SEQUENCE idem.attempt IS 'numbers of attempts';
COMMENT ON FUNCTION idem.record_valid(idem.idempotency) IS 'whether the columns of a record fit together';
COMMENT ON TABLE idem.idempotency IS 'records: one for each principal and key, with the attempt that owns it, and then the answer';
COMMENT ON COLUMN idem.idempotency.operation IS 'name of what was asked for; a claim with another name is a mismatch';
COMMENT ON COLUMN idem.idempotency.state IS 'IN_PROGRESS, UNKNOWN or COMPLETED';
COMMENT ON COLUMN idem.idempotency.attempt IS 'number of the attempt that owns the record';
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
COMMENT ON COLUMN idem.idempotency.unknown_reason IS 'why the record is UNKNOWN';
COMMENT ON COLUMN idem.idempotency.external_ref IS 'id of the operation at the called service';
COMMENT ON COLUMN idem.idempotency.context IS 'what a later attempt needs to continue the work: ids and references, never secrets';
COMMENT ON COLUMN idem.idempotency.response_status IS 'HTTP status of the stored response; while the record is UNKNOWN, of the answer that clients get';
COMMENT ON COLUMN idem.idempotency.response_body IS 'body of the stored response; NULL if it was larger than idem.max_response_bytes';
COMMENT ON COLUMN idem.idempotency.response_expires_at IS 'the response is kept until this time';
COMMENT ON COLUMN idem.idempotency.expires_at IS 'the key is forgotten at this time; NULL: never';
COMMENT ON FUNCTION @extschema@.idem_try_insert(idem.id, idem.id, bytea, text, interval, interval, interval, jsonb, bytea[], interval)
	IS 'claims an idempotency key, or returns the answer to send';
COMMENT ON FUNCTION @extschema@.idem_renew(idem.id, idem.id, bigint, interval)
	IS 'renews the lease of an attempt, and returns its new end';
COMMENT ON FUNCTION @extschema@.idem_before_call(idem.id, idem.id, bigint, interval, interval)
	IS 'marks a call to another service, and returns the time by which it must be sent';
COMMENT ON FUNCTION @extschema@.idem_complete(idem.id, idem.id, bigint, integer, bytea, jsonb, interval)
	IS 'stores the response of an attempt, and returns it as the answer to send';
COMMENT ON FUNCTION @extschema@.idem_complete(idem.id, idem.id, bigint, integer, text, jsonb, interval)
	IS 'stores the response of an attempt, and returns it as the answer to send';
COMMENT ON FUNCTION @extschema@.idem_complete(idem.id, idem.id, bigint, integer, jsonb, jsonb, interval)
	IS 'stores the response of an attempt, and returns it as the answer to send';
COMMENT ON FUNCTION @extschema@.idem_yield(idem.id, idem.id, bigint) IS 'ends the lease of an attempt, so that the next claim can continue the work at once';
COMMENT ON FUNCTION @extschema@.idem_claim_stale(text, integer, interval)
	IS 'claims records of an operation whose attempts have crashed';
COMMENT ON FUNCTION @extschema@.idem_lookup(idem.id, idem.id) IS 'returns the answer of a record, without a claim';
COMMENT ON COLUMN idem.unresolved.attempt IS 'number of the last attempt';
COMMENT ON COLUMN idem.unresolved.since IS 'when the record became UNKNOWN, or when its lease ended';
COMMENT ON COLUMN idem.unresolved.age IS 'time since then';
COMMENT ON COLUMN idem.unresolved.call_started_at IS 'when the call to another service was marked';
COMMENT ON COLUMN idem.unresolved.call_deadline IS 'time by which the call had to be sent';
COMMENT ON COLUMN idem.unresolved.dedup_until IS 'before this time, the called service recognises a repeat of the first call';
COMMENT ON COLUMN idem.unresolved.unknown_reason IS 'why the record is UNKNOWN';
COMMENT ON COLUMN idem.unresolved.external_ref IS 'id of the operation at the called service';
COMMENT ON COLUMN idem.unresolved.context IS 'what a later attempt needs to continue the work';
COMMENT ON FUNCTION idem.outbox_slot() IS 'number of the outbox partition for rows that are written now: UTC day modulo 64';
COMMENT ON FUNCTION idem.kafka_topic_valid(text) IS 'whether Kafka allows this name for a topic';
COMMENT ON SEQUENCE idem.outbox_seq IS 'numbers of events: events of one key are sent in this order';
COMMENT ON FUNCTION idem.outbox_valid(bigint, smallint, timestamptz, timestamptz, text, text, text, text, text, jsonb, bytea, jsonb)
	IS 'refuses a row that is not a valid event, and tells the relay about new events when the transaction commits';
COMMENT ON FUNCTION idem.parked_deleted() IS 'tells the relay that parked events were deleted, so that later events of their keys are sent';
COMMENT ON COLUMN idem.outbox.seq IS 'order in which events of one topic and key are sent';
COMMENT ON COLUMN idem.outbox.event_id IS 'id of the event, the same each time it is sent';
COMMENT ON COLUMN idem.outbox.partition_key IS 'key of the Kafka record; events of one key keep their order; NULL: no order';
COMMENT ON COLUMN idem.outbox.payload IS 'value of the Kafka record, as JSON; if payload_bytes is NULL as well, the record is a tombstone';
COMMENT ON COLUMN idem.outbox.created_at IS 'when the event was written; sent as ce_time';
COMMENT ON COLUMN idem.outbox.slot IS 'number of the partition of this table: UTC day modulo 64 when the row was written';
COMMENT ON COLUMN idem.outbox.published_at IS 'when the relay marked the event as published, after Kafka had acknowledged it; NULL: not published';
COMMENT ON COLUMN idem.outbox.attempts IS 'how often Kafka refused the event because of the event itself';
COMMENT ON COLUMN idem.outbox.parked_at IS 'when the event was parked: it is not sent until an operator requeues it; NULL: not parked';
COMMENT ON COLUMN idem.outbox.last_error IS 'why the event was refused';
COMMENT ON COLUMN idem.topic.on_failure IS 'what happens to later events of a key when one is parked; block: they wait until the parked event is requeued or discarded; skip: they are sent';
COMMENT ON TABLE idem.outbox_once IS 'events that were written with a once_key';
COMMENT ON COLUMN idem.outbox_once.once_key IS 'name of the event, as given to outbox_emit';
COMMENT ON COLUMN idem.outbox_once.event_id IS 'id of the first event with this name';
COMMENT ON COLUMN idem.outbox_once.digest IS 'SHA-256 of the content of the event';
COMMENT ON COLUMN idem.outbox_once.expires_at IS 'from this time on, the name can be used again';
COMMENT ON FUNCTION idem.inbox_slot(uuid) IS 'number of the inbox partition for an event id: day of a version 7 UUID modulo 64, else 64';
COMMENT ON COLUMN idem.inbox.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.inbox.slot IS 'number of the partition of this table, which depends on the event id alone';
COMMENT ON COLUMN idem.inbox.applied_at IS 'when the consumer applied the event';
COMMENT ON COLUMN idem.relay_status.in_flight IS 'events that were sent and are not marked as published yet';
COMMENT ON COLUMN idem.relay_status.published IS 'events published; begins at 0 when the server starts, or when a worker of another database has run in the place of this one';
COMMENT ON COLUMN idem.relay_status.failed IS 'delivery reports with an error, counted for as long as published; those events are sent again';
COMMENT ON COLUMN idem.relay_status.last_published_at IS 'when the relay last marked an event as published';
COMMENT ON COLUMN idem.relay_status.last_error_at IS 'when the last error happened';
COMMENT ON COLUMN idem.relay_status.unmarked IS 'events of in_flight that Kafka has acknowledged';
COMMENT ON COLUMN idem.relay_status.window_rows IS 'largest possible value of in_flight; after a crash, at most so many events are sent again';
COMMENT ON COLUMN idem.relay_status.trying_keys IS 'keys with an event that Kafka has refused, and that the relay now sends by itself';
COMMENT ON COLUMN idem.relay_status.held_keys IS 'keys whose later events wait for a parked one';
COMMENT ON COLUMN idem.relay_status.stopped_topics IS 'topics that take no events now; the relay tries them again';
COMMENT ON COLUMN idem.relay_status.parked IS 'events parked since the worker started';
COMMENT ON COLUMN idem.relay_status.rebuilds IS 'Kafka producers that failed and were replaced since the worker started';
COMMENT ON COLUMN idem.relay_status.order_violations IS 'events that Kafka stored after a later event of their key, since the worker started; must be 0';
DO $$
BEGIN
	FOR slot IN 0 .. 63 LOOP
		EXECUTE format('COMMENT ON TABLE idem.outbox_%s IS %L', lpad(slot::text, 2, '0'),
			'partition of idem.outbox for events of the UTC days whose number since 1970, modulo 64, is ' || slot);
		EXECUTE format('COMMENT ON TABLE idem.inbox_%s IS %L', lpad(slot::text, 2, '0'),
			'partition of idem.inbox for event ids of the UTC days whose number since 1970, modulo 64, is ' || slot);
	END LOOP;
END
$$;
COMMENT ON TABLE idem.inbox_64 IS 'partition of idem.inbox for event ids that have no time';

-- Two workers of a parallel query do not know what the other has made, and its values always grow.
ALTER FUNCTION @extschema@.idem_uuid7() PARALLEL RESTRICTED;

DROP FUNCTION @extschema@.idem_sweep(integer);

-- idem.sweep_records(max_rows) -> one row: records, responses, more
--
-- Deletes expired records, and the responses of records that stay, in the caller's transaction: one
-- batch of what idem_sweep does with records.  Tests call it; use idem_sweep.  Looks at up to max_rows
-- records.  Returns how many records and responses it has deleted, and whether there may be more.  more
-- is also false if a full batch had nothing to delete.  Skips records that another transaction has
-- locked.  No claim waits for it.
--
--	max_rows	1 to 10,000
--
-- Raises 22004, 22023, 40001.
CREATE FUNCTION idem.sweep_records(
	max_rows integer DEFAULT 1000,
	OUT records bigint,
	OUT responses bigint,
	OUT more boolean)
	RETURNS record
	AS 'MODULE_PATHNAME', 'sweep_records'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem.sweep_records(integer) IS 'deletes expired records and responses, a batch per call';

--
-- Sweep
--

-- Ranges of event ids that the inbox has deleted.  If an id lies between first_id and last_id, and the
-- inbox does not have it, this consumer may have applied it: inbox_apply then raises ID006.  A consumer may
-- have several ranges for a leaf, and all of them count.  So rows of another server can be added by
-- logical replication.  Rows are never updated: a row with a larger range replaces the old one.
CREATE TABLE idem.inbox_forgotten (
	consumer	text COLLATE "C" NOT NULL,
	slot		smallint NOT NULL,
	first_id	uuid NOT NULL,
	last_id		uuid NOT NULL
);
CREATE INDEX inbox_forgotten_slot ON idem.inbox_forgotten (consumer, slot);
ALTER TABLE idem.inbox_forgotten REPLICA IDENTITY FULL;
COMMENT ON INDEX idem.inbox_forgotten_slot IS 'finds the deleted ids of a consumer and a partition';
COMMENT ON TABLE idem.inbox_forgotten IS 'ranges of event ids that the inbox has deleted, by consumer and partition';
COMMENT ON COLUMN idem.inbox_forgotten.consumer IS 'name of the consumer';
COMMENT ON COLUMN idem.inbox_forgotten.slot IS 'number of the inbox partition that had the ids';
COMMENT ON COLUMN idem.inbox_forgotten.first_id IS 'lowest deleted id';
COMMENT ON COLUMN idem.inbox_forgotten.last_id IS 'highest deleted id';
SELECT pg_extension_config_dump('idem.inbox_forgotten', '');

-- CALL idem_sweep() -> one row: how much of each was removed
--
-- Deletes what has expired.  Other sessions wait for it only for a moment, or not at all.
--
--	records			idempotency records (idem.record_retention)
--	responses		responses of records that stay (idem.response_retention)
--	events			events of the outbox, idem.event_retention after they were published
--	event_ids		ids in the inbox, idem.inbox_retention after they were applied
--	once_keys		names that outbox_emit was given as once_key, when they have expired
--	kept_leaves		leaves (partitions) of the outbox and the inbox whose expired rows stay until
--					the next sweep, because another session uses them, or because of an error.  A
--					warning says which, and why
--
-- An unpublished or parked event is never deleted.  Published events are deleted by days: the leaf of a
-- day is truncated when all of its events have expired.  They are deleted one by one if others are still
-- there a day later, if a foreign key refers to the leaf, or if a publication would truncate the leaf of
-- a subscriber as well.  Ids in the inbox are always deleted one by one.
--
-- The work is done in parts, each with its own transaction.  After an error or a crash, the next sweep
-- deletes the rest.  An error in one table is a warning, and the other tables are swept.  Two sweeps can
-- run at the same time.  Give no arguments: they are there for the result.
--
-- Raises 25001 (inside a transaction block, or called by a function), 42P01 (the extension was
-- dropped meanwhile), 57014 (cancelled).
CREATE PROCEDURE @extschema@.idem_sweep(
	INOUT records bigint DEFAULT NULL,
	INOUT responses bigint DEFAULT NULL,
	INOUT events bigint DEFAULT NULL,
	INOUT event_ids bigint DEFAULT NULL,
	INOUT once_keys bigint DEFAULT NULL,
	INOUT kept_leaves bigint DEFAULT NULL)
	AS 'MODULE_PATHNAME', 'idem_sweep_all'
	LANGUAGE C;
COMMENT ON PROCEDURE @extschema@.idem_sweep(bigint, bigint, bigint, bigint, bigint, bigint)
	IS 'removes records, responses, events, event ids and once keys that have expired';

REVOKE ALL ON FUNCTION idem.sweep_records(integer) FROM PUBLIC;
REVOKE ALL ON PROCEDURE @extschema@.idem_sweep(bigint, bigint, bigint, bigint, bigint, bigint) FROM PUBLIC;

--
-- The database
--

-- The OID of this database.  A dump or a clone has the row of the original database.  So the relay finds
-- out that a database is a copy, and pauses.  pg_upgrade keeps the OIDs of databases.
CREATE TABLE idem.installation (
	database		oid NOT NULL,
	installed_at	timestamptz NOT NULL DEFAULT clock_timestamp(),
	published		boolean NOT NULL,
	PRIMARY KEY (installed_at, database)
);
COMMENT ON TABLE idem.installation IS 'the database that these tables belong to; after a restore also the one that was dumped';
COMMENT ON COLUMN idem.installation.database IS 'OID of the database';
COMMENT ON COLUMN idem.installation.installed_at IS 'when the extension was created';
COMMENT ON COLUMN idem.installation.published IS 'whether events of these tables may have been published; if not, a clone needs no pause';
SELECT pg_extension_config_dump('idem.installation', '');
INSERT INTO idem.installation (database, published)
	SELECT oid, (SELECT is_called FROM idem.outbox_seq) FROM pg_database WHERE datname = current_database();

--
-- What operators do
--
-- In 0.1.0, idem.resolution had only verdicts on records.
--

ALTER TABLE idem.resolution
	ALTER principal_id DROP NOT NULL,
	ALTER idempotency_key DROP NOT NULL,
	ALTER attempt DROP NOT NULL,
	ALTER response_status DROP NOT NULL,
	ADD reason text,
	ADD taken_until timestamptz,
	ADD CONSTRAINT resolution_taken CHECK (taken_until > resolved_at);
CREATE INDEX resolution_record ON idem.resolution (principal_id, idempotency_key);
COMMENT ON TABLE idem.resolution IS 'what operators did with records, events and the relay';
COMMENT ON COLUMN idem.resolution.resolution_id IS 'number of the row';
COMMENT ON COLUMN idem.resolution.principal_id IS 'principal of the record; NULL: the row is about events or the relay';
COMMENT ON COLUMN idem.resolution.idempotency_key IS 'key of the record';
COMMENT ON COLUMN idem.resolution.attempt IS 'attempt whose outcome was not known, or whose answer was withdrawn';
COMMENT ON COLUMN idem.resolution.verdict IS 'records: completed, not_applied, withdrawn or taken; events: requeued, discarded or resent; relay: paused or resumed';
COMMENT ON COLUMN idem.resolution.evidence IS 'records: how the operator knew the verdict; events: their number, and how they were chosen; relay: the topic, if it was only one';
COMMENT ON COLUMN idem.resolution.response_status IS 'HTTP status of the response that was stored or withdrawn';
COMMENT ON COLUMN idem.resolution.resolved_by IS 'role that the operator was logged in as';
COMMENT ON COLUMN idem.resolution.resolved_at IS 'when the operator did it';
COMMENT ON COLUMN idem.resolution.reason IS 'why, in the words of the operator';
COMMENT ON COLUMN idem.resolution.taken_until IS 'for the verdict taken: from this time on, others can reserve the record';
COMMENT ON INDEX idem.resolution_record IS 'finds what was done with a record';

CREATE OR REPLACE VIEW idem.unresolved AS
	SELECT r.principal_id, r.idempotency_key, r.operation, r.state, r.resource_id, r.attempt, r.tries,
		coalesce(r.unknown_at, r.lease_expires_at) AS since,
		clock_timestamp() - coalesce(r.unknown_at, r.lease_expires_at) AS age,
		r.call_started_at, r.call_deadline, r.dedup_until,
		r.unknown_reason, r.external_ref, r.context,
		taken.resolved_by AS taken_by, taken.taken_until
	FROM idem.idempotency AS r
	LEFT JOIN LATERAL (
		SELECT t.resolved_by, t.taken_until FROM idem.resolution AS t
		WHERE t.principal_id = r.principal_id AND t.idempotency_key = r.idempotency_key
			AND t.attempt = r.attempt AND t.taken_until > clock_timestamp()
		LIMIT 1) AS taken ON true
	WHERE r.state = 'UNKNOWN' OR (r.state = 'IN_PROGRESS' AND r.lease_expires_at <= clock_timestamp())
	ORDER BY since;
COMMENT ON COLUMN idem.unresolved.taken_by IS 'role that has reserved the record with idem_take_unresolved; NULL: none';
COMMENT ON COLUMN idem.unresolved.taken_until IS 'from this time on, others can reserve the record';

-- idem_withdraw(principal_id, idempotency_key, reason, evidence) -> text, the state of the record
--
-- For operators: deletes a response that was stored by mistake, such as a 500.  The client's next
-- retry runs the work again, with the same resource_id.  The returned state is IN_PROGRESS.  It is
-- UNKNOWN if a call was marked that can't be repeated: then settle the record with idem_resolve.
-- Business rows and events of the attempt stay as they are.
--
--	reason		why; kept in idem.resolution
--	evidence	how the operator knows that the call did nothing.  Then the work runs again, even if
--				the call can't be repeated.  NULL: the operator does not know
--
-- The commit waits until this is on disk, even if synchronous_commit is off.
--
-- Raises ID001 (there is no record), ID002 (the record has no response, or idem_resolve stored it, or
-- it is earlier than idem.call_grace after the call's deadline), 22004, 22023, 40001.
CREATE FUNCTION @extschema@.idem_withdraw(
	principal_id idem.id,
	idempotency_key idem.id,
	reason text,
	evidence jsonb DEFAULT NULL)
	RETURNS text
	AS 'MODULE_PATHNAME', 'idem_withdraw'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION @extschema@.idem_withdraw(idem.id, idem.id, text, jsonb) IS 'deletes a response that was stored by mistake, so that the work can run again';

-- idem_take_unresolved(max_rows, lease) -> one row per record
--
-- For operators: reserves UNKNOWN records for the caller to settle, the oldest first.  Until the lease
-- is over, other callers get other records.  So several people can work at the same time, and no
-- transaction has to stay open.  Everybody can still settle every record: taken_by in
-- idem.unresolved says who works on it.
--
--	max_rows	how many at most; NULL: 1
--	lease		for how long they are reserved, > 0; NULL: 15 minutes
--
-- Waits until other transactions that have called it end.  Raises 2201W (max_rows is negative), 23514
-- (lease is not above 0), 40001, 55P03.
CREATE FUNCTION @extschema@.idem_take_unresolved(
	max_rows integer DEFAULT 1,
	lease interval DEFAULT '15 min')
	RETURNS TABLE (principal_id text, idempotency_key text, operation text, resource_id uuid, since timestamptz,
		call_started_at timestamptz, unknown_reason text, external_ref text, context jsonb)
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	-- Two callers must not take the same record: the second one waits here for the first.  The UPDATE changes
	-- nothing, but it is an error if the second one is REPEATABLE READ and can't see what the first has taken.
	UPDATE idem.installation SET database = database;
	WITH next AS (
		SELECT u.* FROM idem.unresolved AS u
		WHERE u.state = 'UNKNOWN' AND u.taken_by IS NULL
		ORDER BY u.since LIMIT coalesce(max_rows, 1)
	), taken AS (
		INSERT INTO idem.resolution (principal_id, idempotency_key, attempt, verdict, evidence, resolved_by, resolved_at, taken_until)
		SELECT n.principal_id, n.idempotency_key, n.attempt, 'taken', '{}', session_user, statement_timestamp(),
			statement_timestamp() + coalesce(lease, '15 min')
		FROM next AS n
	)
	SELECT n.principal_id, n.idempotency_key, n.operation, n.resource_id, n.since,
		n.call_started_at, n.unknown_reason, n.external_ref, n.context
	FROM next AS n ORDER BY n.since;
END;
COMMENT ON FUNCTION @extschema@.idem_take_unresolved(integer, interval) IS 'reserves UNKNOWN records for an operator, who then settles them';

--
-- What operators do with events
--
-- Each call writes a row into idem.resolution.  It is an error if there is no such event (P0002).  To
-- change more than 10,000 events, give their number as expected; else it is an error (22023).
--

-- idem.unsent_topics(topic, keep) -> text[]
--
-- Topics that have events but do not exist in Kafka.  topic: only this one, if it is one of them; NULL: all.
-- keep: locks each, so that the relay sends nothing to it until the transaction has ended.
CREATE FUNCTION idem.unsent_topics(topic text, keep boolean) RETURNS text[]
	AS 'MODULE_PATHNAME', 'unsent_topics'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem.unsent_topics(text, boolean) IS 'topics that have events but do not exist in Kafka; for idem_discard';

-- idem.change_events(verdict, ...) -> bigint, the number of events
--
-- Does the work of idem_requeue, idem_discard and idem_resend; verdict says which of them was called.
-- They run with the rights of a superuser.  The owner of the database could drop the extension, and
-- create tables of the same names, with triggers.  So the function locks the outbox, and checks that it
-- belongs to the extension.  While it is locked, the extension can't be dropped.  A dry run has the lock of a
-- SELECT, and no other.
CREATE FUNCTION idem.change_events(
	verdict text, event_id uuid, topic text, key text, since timestamptz, until timestamptz,
	reason text, dry_run boolean, expected bigint)
	RETURNS bigint
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	change	CONSTANT text := CASE verdict
			WHEN 'requeued' THEN 'UPDATE idem.outbox SET parked_at = NULL, attempts = 0'
			WHEN 'discarded' THEN 'DELETE FROM idem.outbox'
			WHEN 'resent' THEN 'UPDATE idem.outbox SET published_at = NULL, kafka_partition = NULL, kafka_offset = NULL'
		END;
	chosen	text;
	events	bigint;
	ids		jsonb;
	unsent	text[];
BEGIN
	IF dry_run THEN
		LOCK TABLE idem.outbox IN ACCESS SHARE MODE;
	ELSE
		LOCK TABLE idem.outbox IN ROW EXCLUSIVE MODE;
	END IF;
	IF NOT EXISTS (
		SELECT FROM pg_depend AS d JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND e.oid = d.refobjid
		WHERE d.classid = 'pg_class'::regclass AND d.objid = 'idem.outbox'::regclass AND d.deptype = 'e' AND e.extname = 'idem')
	THEN
		RAISE EXCEPTION 'the extension "idem" was dropped' USING ERRCODE = 'undefined_table';
	END IF;
	IF num_nonnulls(event_id, topic, key, since, until) = 0 THEN
		RAISE EXCEPTION 'no argument says which events are meant'
			USING ERRCODE = 'null_value_not_allowed', HINT = 'Give event_id, topic or key, for example topic => ''orders''.';
	ELSIF verdict = 'resent' AND event_id IS NULL AND since IS NULL THEN
		RAISE EXCEPTION 'since or event_id must be given'
			USING ERRCODE = 'null_value_not_allowed', HINT = 'Give the time from which on events were published, for example since => now() - interval ''1 hour''. With dry_run => true, the function only counts them.';
	ELSIF verdict = 'discarded' AND reason IS NULL AND dry_run IS NOT TRUE THEN
		RAISE EXCEPTION 'reason must not be null'
			USING ERRCODE = 'null_value_not_allowed', HINT = 'Say why the events are deleted, for example reason => ''test data''.';
	END IF;

	IF verdict = 'discarded' THEN
		unsent := idem.unsent_topics(topic, keep => dry_run IS NOT TRUE);
	END IF;
	chosen := ' WHERE ($1 IS NULL OR event_id = $1) AND ($2 IS NULL OR topic = $2) AND ($3 IS NULL OR partition_key = $3) AND '
		|| CASE
			WHEN verdict = 'resent' THEN 'published_at >= coalesce($4, ''-infinity'') AND published_at < coalesce($5, ''infinity'')'
			-- no index has the events that wait, so this reads the whole table
			WHEN unsent <> '{}' THEN 'published_at IS NULL AND (parked_at IS NOT NULL OR topic = ANY ($7))'
			ELSE 'published_at IS NULL AND parked_at IS NOT NULL'
		END;

	EXECUTE 'SELECT count(*) FROM idem.outbox' || chosen INTO events USING event_id, topic, key, since, until, false, unsent;
	IF dry_run THEN
		RETURN events;
	ELSIF events = 0 THEN
		RAISE EXCEPTION 'there is no such % event', CASE verdict WHEN 'resent' THEN 'published' ELSE 'parked' END
			USING ERRCODE = 'no_data_found',
				HINT = CASE verdict
					WHEN 'resent' THEN 'since and until refer to published_at, which is set anew when an event is sent again. Published events are kept for idem.event_retention.'
					WHEN 'discarded' THEN 'Events can be discarded when they are parked, or when Kafka does not have their topic. SELECT topic, cause FROM idem.stopped_topics lists these topics.'
					ELSE 'SELECT event_id, topic, partition_key, last_error FROM idem.outbox WHERE parked_at IS NOT NULL lists the parked events.'
				END;
	ELSIF events <> coalesce(expected, CASE WHEN num_nonnulls(event_id, topic, key) > 0 THEN least(events, 10000) ELSE 0 END) THEN
		RAISE EXCEPTION 'expected must be the number of events that would change, which is %', events
			USING ERRCODE = 'invalid_parameter_value', HINT = format('If you want to change all of them, add expected => %s.', events);
	END IF;

	EXECUTE 'WITH changed AS (' || change || chosen || ' RETURNING event_id)'
		|| ' SELECT count(*), CASE WHEN $6 THEN jsonb_agg(event_id) END FROM changed'
		INTO events, ids USING event_id, topic, key, since, until, verdict = 'discarded', unsent;
	INSERT INTO idem.resolution (verdict, evidence, reason, resolved_by, resolved_at)
	VALUES (verdict, jsonb_strip_nulls(jsonb_build_object('events', events, 'event_id', event_id, 'topic', topic, 'key', key,
		'since', since, 'until', until, 'discarded', ids)), reason, session_user, clock_timestamp());
	RETURN events;
END
$$;
COMMENT ON FUNCTION idem.change_events(text, uuid, text, text, timestamptz, timestamptz, text, boolean, bigint)
	IS 'requeues, discards or sends events again; use idem_requeue, idem_discard or idem_resend';

-- idem_requeue(event_id, topic, key, reason, dry_run, expected) -> bigint, the number of events
--
-- Has the relay send parked events again.  Call it when the reason for the refusal is removed.  These
-- events are sent before later events of their key.  Give the arguments by name.
--
--	event_id, topic, key	which parked events; give at least one.  An event must fit all that are given
--	reason		why; kept in idem.resolution
--	dry_run		true: changes nothing, and returns how many events fit
--	expected	how many events fit; needed if there are more than 10,000
--
-- Raises 22004 (no events are named), 22023 (expected is another number, or missing), P0002 (no
-- parked event fits), 23514 (one of them can't be sent as it is: discard it).
CREATE FUNCTION @extschema@.idem_requeue(
	event_id uuid DEFAULT NULL,
	topic text DEFAULT NULL,
	key idem.id DEFAULT NULL,
	reason text DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	RETURN idem.change_events('requeued', event_id, topic, key::text, NULL, NULL, reason, dry_run, expected);
COMMENT ON FUNCTION @extschema@.idem_requeue(uuid, text, idem.id, text, boolean, bigint) IS 'sends parked events again';

-- idem_discard(event_id, topic, key, reason, dry_run, expected) -> bigint, the number of events
--
-- Deletes events that are parked, and events whose topic does not exist in Kafka.  They are never
-- published.  Later events of their keys are sent.  idem.resolution keeps the ids of the deleted events.
-- The arguments are those of idem_requeue, but reason is needed.
--
-- Until this transaction has ended, the relay sends nothing to such a topic, even if somebody creates it
-- in Kafka.  So an event that was sent is never deleted.
--
-- Raises what idem_requeue raises, except 23514.  22004 also means that reason is missing.
CREATE FUNCTION @extschema@.idem_discard(
	event_id uuid DEFAULT NULL,
	topic text DEFAULT NULL,
	key idem.id DEFAULT NULL,
	reason text DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	RETURN idem.change_events('discarded', event_id, topic, key::text, NULL, NULL, reason, dry_run, expected);
COMMENT ON FUNCTION @extschema@.idem_discard(uuid, text, idem.id, text, boolean, bigint) IS 'deletes parked events, and events whose topic does not exist in Kafka; they are never published';

-- idem_resend(event_id, topic, key, since, until, reason, dry_run, expected) -> bigint, the number
--	of events
--
-- Has the relay send published events again, with the same event ids.  Use it if a topic in Kafka has lost
-- them.  For a consumer that calls inbox_apply, they are repeats.  New events of these topics are sent
-- after them.  Other topics do not wait.
--
--	event_id, topic, key	which published events, as for idem_requeue; if none is given: of all topics
--	since, until	only events that were published at or after since, and before until.  The last time
--				counts, if an event was sent again.  since is needed unless event_id is given
--	reason, dry_run	as for idem_requeue
--	expected	how many events fit; needed if there are more than 10,000, and if no event_id, topic or
--				key is given
--
-- Raises what idem_requeue raises.
CREATE FUNCTION @extschema@.idem_resend(
	event_id uuid DEFAULT NULL,
	topic text DEFAULT NULL,
	key idem.id DEFAULT NULL,
	since timestamptz DEFAULT NULL,
	until timestamptz DEFAULT NULL,
	reason text DEFAULT NULL,
	dry_run boolean DEFAULT false,
	expected bigint DEFAULT NULL)
	RETURNS bigint
	LANGUAGE SQL VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	RETURN idem.change_events('resent', event_id, topic, key::text, since, until, reason, dry_run, expected);
COMMENT ON FUNCTION @extschema@.idem_resend(uuid, text, idem.id, timestamptz, timestamptz, text, boolean, bigint)
	IS 'sends published events again, with the same event ids';

--
-- Pausing the relay
--

-- Pauses of the relay.  A row with a topic pauses that topic.  A row without a topic pauses the whole relay
-- of this database.  idem_pause and the relay write rows, and idem_resume deletes them.
CREATE TABLE idem.paused (
	reason		text COLLATE "C" NOT NULL,
	detail		text,
	paused_at	timestamptz NOT NULL DEFAULT clock_timestamp(),
	paused_by	name NOT NULL DEFAULT session_user,
	topic		text,
	PRIMARY KEY (paused_at, reason),
	CONSTRAINT paused_reason CHECK (reason IN ('operator', 'restored copy', 'clone', 'sequence behind', 'died twice'))
);
COMMENT ON TABLE idem.paused IS 'pauses of the relay of this database: of the whole relay, or of one topic';
COMMENT ON COLUMN idem.paused.reason IS 'operator: somebody called idem_pause; restored copy: the database was made from a dump; clone: another database was its template; sequence behind: the outbox has events of another server; died twice: the worker crashed twice, and no event is known to be the cause';
COMMENT ON COLUMN idem.paused.detail IS 'reason that was given to idem_pause';
COMMENT ON COLUMN idem.paused.paused_at IS 'when the pause began';
COMMENT ON COLUMN idem.paused.paused_by IS 'role that was logged in; for the relay, the superuser that it runs as';
COMMENT ON COLUMN idem.paused.topic IS 'topic that is paused; NULL: the whole relay is paused';

-- idem_pause(topic, reason) -> void
--
-- Pauses the relay of this database, from the commit of this transaction until idem_resume() is called.
-- Events wait in the outbox.  For events that are already on their way, the relay waits a second at most
-- for Kafka's acknowledgement.  Without it, they are sent again later, with the same ids.  Give the
-- arguments by name.
--
--	topic	pauses only this topic; NULL: all topics
--	reason	why; kept in idem.paused; NULL: none
--
-- Raises P0002 (the outbox has no event of this topic), 25006.
CREATE FUNCTION @extschema@.idem_pause(topic text DEFAULT NULL, reason text DEFAULT NULL) RETURNS void
	AS 'MODULE_PATHNAME', 'idem_pause'
	LANGUAGE C VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp;
COMMENT ON FUNCTION @extschema@.idem_pause(text, text) IS 'pauses the relay of this database, or one topic, until idem_resume() is called';

-- idem_resume(topic) -> void
--
-- Ends the pause of the relay of this database, from the commit of this transaction on.  Before you call it,
-- read hint in the view idem.relay_status: it says what to check.  A notice names each pause that ends.
--
--	topic	ends only the pause of this topic.  NULL: ends the pause of the relay, but not those of single
--			topics
--
-- If the tables came from another server, their numbers (seq, attempt) may be higher than those that this
-- database gives next.  Then its sequences are set to higher numbers.  Events that were written here in the
-- meantime get new numbers, so that they are published after earlier events of their key.  Until the
-- commit, all sessions that write events or claim keys wait.  With a topic, none of this happens.
--
-- Raises 25006, P0002 (the topic is not paused), 25001 (sequences have to be set, and the transaction is
-- REPEATABLE READ or SERIALIZABLE), 55P03 (a transaction that has written events, claimed keys or taken records stays open
-- for more than 2 seconds), 40P01 (deadlock; the application's transaction goes on).  After the last two,
-- call it again.
CREATE FUNCTION @extschema@.idem_resume(topic text DEFAULT NULL) RETURNS void
	AS 'MODULE_PATHNAME', 'idem_resume'
	LANGUAGE C VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET deadlock_timeout = '10ms' SET lock_timeout = '2s';
COMMENT ON FUNCTION @extschema@.idem_resume(text) IS 'ends the pause of the relay of this database, or of one topic';

-- idem.outbox_waiting() -> one row: waiting, oldest, seen_at
--
-- How many events wait to be published, when the oldest of them was written (NULL: none waits), and the time
-- now.  Parked events don't count.  The number is exact if the outbox has at most 10,000 rows since the
-- oldest one, else it is an estimate.  Takes some milliseconds, and waits for no lock.
--
-- waiting and oldest may be NULL, if they are not known: on a standby, while another session has locked a part
-- of the outbox, and after a start of the server, until a worker has read the outbox.
CREATE FUNCTION idem.outbox_waiting(OUT waiting bigint, OUT oldest timestamptz, OUT seen_at timestamptz)
	RETURNS record
	AS 'MODULE_PATHNAME', 'outbox_waiting'
	LANGUAGE C STABLE PARALLEL SAFE;
COMMENT ON FUNCTION idem.outbox_waiting() IS 'how many events wait, and since when; use the view idem.relay_status';

-- idem.outbox_parked() -> rows: topic, events, since
--
-- The number of parked events of each topic, and when the first of them was parked.  It counts up to 10,000
-- events in all.  A topic may have several rows: add them up.  Waits for no lock, and leaves out what
-- another session has locked.
CREATE FUNCTION idem.outbox_parked(OUT topic text, OUT events bigint, OUT since timestamptz)
	RETURNS SETOF record
	AS 'MODULE_PATHNAME', 'outbox_parked'
	LANGUAGE C VOLATILE PARALLEL SAFE ROWS 10;
COMMENT ON FUNCTION idem.outbox_parked() IS 'how many parked events the topics have; use the view idem.metrics';

-- idem.kept_leaves() -> one row: outbox, inbox
--
-- How many leaves (partitions) of the outbox and the inbox still have rows that expired more than a day ago
-- (idem.event_retention, idem.inbox_retention).  CALL idem_sweep() says why.
CREATE FUNCTION idem.kept_leaves(OUT outbox integer, OUT inbox integer)
	RETURNS record
	AS 'MODULE_PATHNAME', 'kept_leaves'
	LANGUAGE C VOLATILE PARALLEL SAFE;
COMMENT ON FUNCTION idem.kept_leaves() IS 'how many partitions still have rows that expired more than a day ago; use the view idem.metrics';

-- idem.relay_figures() -> rows: name, label, value
--
-- Figures of the relay of this database.  A figure with a label has several rows: one for each class of error,
-- or one for each bucket of a histogram.
CREATE FUNCTION idem.relay_figures(OUT name text, OUT label text, OUT value double precision)
	RETURNS SETOF record
	AS 'MODULE_PATHNAME', 'relay_figures'
	LANGUAGE C VOLATILE PARALLEL SAFE ROWS 25;
COMMENT ON FUNCTION idem.relay_figures() IS 'figures of the relay; use the view idem.metrics';

-- idem.relay_stopped() -> rows: topic, cause, since, next_try
--
-- Topics to which the relay can't send events now, up to 32 of them, and why.
CREATE FUNCTION idem.relay_stopped(OUT topic text, OUT cause text, OUT since timestamptz, OUT next_try timestamptz)
	RETURNS SETOF record
	AS 'MODULE_PATHNAME', 'relay_stopped'
	LANGUAGE C VOLATILE PARALLEL SAFE ROWS 5;
COMMENT ON FUNCTION idem.relay_stopped() IS 'topics that take no events now; use the view idem.stopped_topics';

-- Topics whose events wait, and why: a row for each cause.
CREATE VIEW idem.stopped_topics AS
	SELECT s.topic, s.cause, s.since, s.next_try FROM idem.relay_stopped() AS s
	UNION ALL
	SELECT p.topic, 'paused by ' || p.paused_by || coalesce(': ' || p.detail, ''), p.paused_at, NULL
	FROM idem.paused AS p WHERE p.topic IS NOT NULL
	UNION ALL
	SELECT p.topic, 'parked events, and later events of their keys may wait for them: ' || sum(p.events), min(p.since), NULL
	FROM idem.outbox_parked() AS p GROUP BY p.topic
	ORDER BY since;
COMMENT ON VIEW idem.stopped_topics IS 'topics whose events wait, all or some of them: one row for each cause';
COMMENT ON COLUMN idem.stopped_topics.topic IS 'Kafka topic';
COMMENT ON COLUMN idem.stopped_topics.cause IS 'why its events wait: the error of Kafka, a pause, or parked events';
COMMENT ON COLUMN idem.stopped_topics.since IS 'since when its events wait; for an error of Kafka, at most since the server started';
COMMENT ON COLUMN idem.stopped_topics.next_try IS 'when the relay tries the topic again; NULL: it tries now, or somebody has to act';

CREATE OR REPLACE VIEW idem.relay_status AS
	SELECT current_database() AS database, r.pid,
		CASE WHEN p.reason IS NULL THEN r.state ELSE 'paused' END AS state,
		coalesce(p.hint, r.hint, (
			SELECT format('Paused by idem_pause: topic %s. SELECT idem_resume(topic => ...) ends the pause.', string_agg(DISTINCT topic, ', '))
			FROM idem.paused HAVING count(topic) > 0)) AS hint,
		r.brokers, r.librdkafka, r.started_at, r.in_flight, r.published, r.failed, r.last_published_at,
		r.last_error, r.last_error_at, r.unmarked, r.window_rows, r.trying_keys, r.held_keys,
		r.stopped_topics, r.parked, r.rebuilds, r.order_violations,
		p.reason, (w.seen).waiting, (w.seen).seen_at - (w.seen).oldest AS oldest_age,
		CASE WHEN (w.seen).waiting > 0 THEN (w.seen).seen_at - greatest((w.seen).oldest, r.last_published_at) END AS stalled
	FROM idem.relay_state() AS r,
		-- OFFSET 0: outbox_waiting() is called once, and not at all if the query needs none of its columns
		(SELECT idem.outbox_waiting() AS seen OFFSET 0) AS w,
		(SELECT string_agg(reason || coalesce(': ' || detail, ''), '; ' ORDER BY paused_at) AS reason,
			string_agg(DISTINCT CASE reason
				WHEN 'operator' THEN 'Ask the role that called idem_pause() whether publishing can go on: idem.paused has its name.'
				WHEN 'restored copy' THEN 'This database was restored from a dump. Make sure that the original database no longer publishes these events, or delete them here.'
				WHEN 'clone' THEN 'This database was created with another database as its template. Make sure that the template does not publish these events, or delete them here.'
				WHEN 'sequence behind' THEN 'The outbox has events of another server. Wait until that server neither writes nor publishes events, and all its events have arrived here.'
				WHEN 'died twice' THEN 'The worker crashed twice before it had published an event. Look for the cause in the log of the server.'
			END, ' ') || ' After that, run SELECT idem_resume().' AS hint
		FROM idem.paused WHERE topic IS NULL) AS p;
COMMENT ON COLUMN idem.relay_status.reason IS 'why the whole relay is paused; NULL: it is not paused';
COMMENT ON COLUMN idem.relay_status.waiting IS 'events that wait to be published, without parked ones; an estimate if there are more than 10,000 rows since the oldest of them; NULL: not known';
COMMENT ON COLUMN idem.relay_status.oldest_age IS 'time since the oldest waiting event was written; NULL: none waits, or it is not known';
COMMENT ON COLUMN idem.relay_status.stalled IS 'for how long events have waited without one being published; NULL: none waits, or it is not known';

-- idem_health(max_age, each_topic) -> void
--
-- For scripts: raises an error if events wait and none is published.
--
--	max_age		for how long that is no error, 0 or more.  It is an error at once if the relay is paused,
--				misconfigured, not enabled, not preloaded or without brokers: then somebody has to act
--	each_topic	true: it is also an error if a topic is in idem.stopped_topics for that long.  Don't use it for
--				a load balancer: one event with a misspelt topic would take the database out of service
--
-- Raises ID007, with the reason and what to do; 22004, 22023.  On a standby there is nothing to
-- publish, and no error.
CREATE FUNCTION @extschema@.idem_health(max_age interval DEFAULT '1 minute', each_topic boolean DEFAULT false) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	relay	record;
	stopped	text;
BEGIN
	IF max_age IS NULL OR each_topic IS NULL THEN
		RAISE EXCEPTION '% must not be null', CASE WHEN max_age IS NULL THEN 'max_age' ELSE 'each_topic' END
			USING ERRCODE = 'null_value_not_allowed';
	ELSIF max_age < '0' THEN
		RAISE EXCEPTION 'max_age must not be negative' USING ERRCODE = 'invalid_parameter_value';
	END IF;
	SELECT * INTO relay FROM idem.relay_status;
	IF relay.waiting > 0 AND (relay.stalled > max_age OR
		relay.state IN ('paused', 'misconfigured', 'no brokers', 'not enabled', 'not preloaded')) THEN
		RAISE EXCEPTION 'events wait to be published, and the relay is in state "%"', relay.state
			USING ERRCODE = 'ID007',
				DETAIL = format('Events that wait: %s. None was published for %s seconds.', relay.waiting, trunc(extract(epoch FROM relay.stalled)))
					|| CASE WHEN relay.state <> 'paused' AND relay.last_error_at > coalesce(relay.last_published_at, '-infinity') THEN ' Last error: ' || relay.last_error || '.' ELSE '' END,
				HINT = coalesce(relay.hint, 'See idem.relay_status and the log of the server.');
	ELSIF each_topic THEN
		SELECT string_agg(format('%s: %s.', topic, cause), ' ') INTO stopped
		FROM idem.stopped_topics WHERE clock_timestamp() - since > max_age;
		IF stopped IS NOT NULL THEN
			RAISE EXCEPTION 'events of some topics wait to be published'
				USING ERRCODE = 'ID007', DETAIL = stopped, HINT = 'SELECT * FROM idem.stopped_topics says since when, and when the relay tries again.';
		END IF;
	END IF;
END
$$;
COMMENT ON FUNCTION @extschema@.idem_health(interval, boolean) IS 'raises an error when events wait and none is published';

-- Figures for a monitoring system, with names and labels for Prometheus.  See examples/monitoring.
CREATE VIEW idem.metrics AS
	SELECT m.name, jsonb_build_object('database', current_database()) || m.labels AS labels, m.value::double precision AS value, m.kind, m.help
	FROM (
		SELECT f.*
		FROM idem.relay_status AS r, LATERAL (VALUES
			('idem_relay_stalled_seconds', '{}'::jsonb, coalesce(extract(epoch FROM r.stalled), CASE WHEN r.waiting = 0 THEN 0 END), 'gauge',
				'for how long events have waited and none was published'),
			('idem_outbox_oldest_seconds', '{}', coalesce(extract(epoch FROM r.oldest_age), CASE WHEN r.waiting = 0 THEN 0 END), 'gauge',
				'age of the oldest event that waits to be published'),
			('idem_outbox_waiting_rows', '{}', r.waiting, 'gauge',
				'events that wait to be published, without parked events'),
			('idem_outbox_in_flight_rows', '{}', coalesce(r.in_flight, 0), 'gauge',
				'events that were sent to Kafka and are not marked as published yet'),
			('idem_outbox_published_total', '{}', coalesce(r.published, 0), 'counter',
				'events published; begins at 0 when the server starts, or when a worker of another database has run in the place of this one'),
			('idem_relay_info', jsonb_build_object('state', r.state), 1, 'gauge',
				'state of the relay, as a label'),
			('idem_relay_paused', '{}', (r.state = 'paused')::integer, 'gauge',
				'1 while the relay is paused'),
			('idem_relay_stopped_topics', '{}', coalesce(r.stopped_topics, 0), 'gauge',
				'topics that take no events now, without paused ones: idem_topic_stopped_seconds has these as well'),
			('idem_relay_held_keys', '{}', coalesce(r.held_keys, 0), 'gauge',
				'keys whose later events wait for a parked one'),
			('idem_relay_rebuilds_total', '{}', coalesce(r.rebuilds, 0), 'counter',
				'Kafka producers that failed and were replaced; begins at 0 when the worker starts'),
			('idem_relay_order_violations_total', '{}', coalesce(r.order_violations, 0), 'counter',
				'events that Kafka stored after a later event of their key; begins at 0 when the worker starts'),
			('idem_library_info', jsonb_build_object('version', (SELECT extversion FROM pg_extension WHERE extname = 'idem'), 'librdkafka', coalesce(r.librdkafka, '')), 1, 'gauge',
				'versions of idem and of librdkafka, as labels')
		) AS f (name, labels, value, kind, help)
		UNION ALL
		SELECT f.name, CASE WHEN f.label IS NULL THEN '{}' ELSE jsonb_build_object(d.label, f.label) END, f.value, d.kind, d.help
		FROM idem.relay_figures() AS f JOIN (VALUES
			('idem_outbox_in_flight_bytes', NULL, 'gauge', 'bytes of the events that were sent to Kafka and are not marked as published yet, with the memory that the relay needs for them'),
			('idem_relay_failures_total', 'class', 'counter', 'delivery reports with an error, by class of error; these events are sent again'),
			('idem_publish_seconds_bucket', 'le', 'histogram', 'events by the seconds from created_at until Kafka acknowledged them; an event with an old created_at counts as slow'),
			('idem_publish_seconds_count', NULL, 'histogram', 'events that Kafka acknowledged'),
			('idem_publish_seconds_sum', NULL, 'histogram', 'sum of the seconds from created_at until Kafka acknowledged the event')
		) AS d (name, label, kind, help) USING (name)
		UNION ALL
		SELECT 'idem_topic_stopped_seconds', jsonb_build_object('topic', topic), extract(epoch FROM clock_timestamp() - min(since)), 'gauge',
			'for how long events have waited for their topic; idem.stopped_topics has the cause'
		FROM idem.stopped_topics GROUP BY topic
		UNION ALL
		SELECT CASE WHEN topic IS NULL THEN 'idem_outbox_parked_rows' ELSE 'idem_topic_parked_rows' END,
			CASE WHEN topic IS NULL THEN '{}' ELSE jsonb_build_object('topic', topic) END, coalesce(sum(events), 0), 'gauge',
			CASE WHEN topic IS NULL THEN 'parked events, up to 10,000' ELSE 'parked events of a topic' END
		FROM idem.outbox_parked() GROUP BY GROUPING SETS ((), (topic))
		UNION ALL
		SELECT f.*
		FROM (
			SELECT count(unknown_at) AS unknown, min(unknown_at) AS oldest,
				count(*) FILTER (WHERE unknown_at IS NULL AND lease_expires_at <= clock_timestamp()) AS stale
			FROM (SELECT unknown_at, lease_expires_at FROM idem.idempotency WHERE state <> 'COMPLETED' ORDER BY lease_expires_at LIMIT 10000) AS r
		) AS r, LATERAL (VALUES
			('idem_records_unknown', '{}'::jsonb, r.unknown, 'gauge', 'records whose outcome is UNKNOWN, up to 10,000'),
			('idem_records_oldest_unknown_seconds', '{}', coalesce(extract(epoch FROM clock_timestamp() - r.oldest), 0), 'gauge',
				'for how long the oldest UNKNOWN record has been UNKNOWN'),
			('idem_records_stale', '{}', r.stale, 'gauge', 'records in progress whose lease is over, up to 10,000')
		) AS f (name, labels, value, kind, help)
		UNION ALL
		SELECT 'idem_retention_kept_leaves', jsonb_build_object('table', f.name), f.leaves, 'gauge',
			'partitions of the table with rows that expired more than a day ago, and that a sweep should have removed'
		FROM idem.kept_leaves() AS k, LATERAL (VALUES ('outbox', k.outbox), ('inbox', k.inbox)) AS f (name, leaves)
	) AS m;
COMMENT ON VIEW idem.metrics IS 'figures of this database for a monitoring system';
COMMENT ON COLUMN idem.metrics.name IS 'name of the figure';
COMMENT ON COLUMN idem.metrics.labels IS 'labels for Prometheus: the database, and what else distinguishes rows of the same name';
COMMENT ON COLUMN idem.metrics.value IS 'the figure; NULL: it is not known now';
COMMENT ON COLUMN idem.metrics.kind IS 'gauge, counter or histogram; counters and histograms only grow, until they begin at 0 with the server or the worker';
COMMENT ON COLUMN idem.metrics.help IS 'what the figure means';

-- An operator has more rights than in 0.1.0.
-- idem.grant_rights(kind, role) -> void
--
-- Gives a role the rights that its work needs, and no others:
--
--	application	claim, complete and the other functions of a record's owner,
--				hashes and keys, outbox_emit and INSERT into idem.outbox
--	consumer	inbox_apply, inbox_apply_many, idem_event_id
--	operator	idem_resolve, idem_withdraw, idem_take_unresolved, idem_lookup, idem_claim_stale,
--				idem_sweep, idem_pause, idem_resume, idem_requeue, idem_discard, idem_resend, idem_health,
--				idem.hash_key_add, idem.hash_key_retire, changing idem.topic,
--				and reading tables and views of schema idem, but no secrets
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
		WHEN 'application' THEN '{idem_try_insert,idem_try_insert_many,idem_renew,idem_before_call,idem_complete,idem_mark_unknown,idem_yield,idem_claim_stale,idem_lookup,idem_http_problem,idem_key,idem_step_key,idem_canonical,idem_hash,idem_request_hash,idem_request_hmac,hash_hmac,idem_uuid7,idem_event_id,outbox_emit,outbox_next_seq,outbox_slot,outbox_valid}'::text[]
		WHEN 'consumer' THEN '{inbox_apply,inbox_apply_many,idem_event_id}'::text[]
		WHEN 'operator' THEN '{idem_resolve,idem_withdraw,idem_take_unresolved,idem_lookup,idem_claim_stale,idem_sweep,idem_pause,idem_resume,idem_requeue,idem_discard,idem_resend,idem_health,hash_key_add,hash_key_retire,relay_state,relay_figures,relay_stopped,outbox_waiting,outbox_parked,kept_leaves,kafka_topic_valid}'::text[]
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
			USING ERRCODE = 'invalid_parameter_value', HINT = 'Use application, consumer or operator.';
	END IF;

	EXECUTE format('GRANT USAGE ON SCHEMA idem TO %s', grantee);
	FOR member IN
		SELECT p.oid::regprocedure
		FROM pg_proc AS p
		JOIN pg_depend AS d ON d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e'
		JOIN pg_extension AS e ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid
		WHERE e.extname = 'idem' AND p.proname = ANY (names)
	LOOP
		EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO %s', member, grantee);
	END LOOP;
	IF kind = 'application' THEN
		-- the columns with the content of an event, but not those that the relay writes
		EXECUTE format('GRANT INSERT (event_id, topic, partition_key, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers, created_at) ON idem.outbox TO %s', grantee);
	ELSIF kind = 'operator' THEN
		EXECUTE format('GRANT SELECT ON idem.idempotency, idem.resolution, idem.unresolved, idem.outbox, idem.outbox_once, idem.inbox, idem.inbox_forgotten, idem.relay_status, idem.stopped_topics, idem.metrics, idem.paused, idem.hash_keys TO %s', grantee);
		EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON idem.topic TO %s', grantee);
	END IF;
END
$$;

REVOKE ALL ON FUNCTION @extschema@.idem_pause(text, text), @extschema@.idem_resume(text),
	@extschema@.idem_withdraw(idem.id, idem.id, text, jsonb),
	@extschema@.idem_take_unresolved(integer, interval),
	idem.change_events(text, uuid, text, text, timestamptz, timestamptz, text, boolean, bigint),
	@extschema@.idem_requeue(uuid, text, idem.id, text, boolean, bigint),
	@extschema@.idem_discard(uuid, text, idem.id, text, boolean, bigint),
	@extschema@.idem_resend(uuid, text, idem.id, timestamptz, timestamptz, text, boolean, bigint),
	@extschema@.idem_health(interval, boolean), idem.outbox_waiting(), idem.outbox_parked(), idem.kept_leaves(),
	idem.relay_figures(), idem.relay_stopped(), idem.unsent_topics(text, boolean) FROM PUBLIC;

-- Monitoring roles may read the figures.  These have no content of events or records.
GRANT USAGE ON SCHEMA idem TO pg_monitor;
GRANT SELECT ON idem.relay_status, idem.stopped_topics, idem.metrics, idem.paused TO pg_monitor;
GRANT EXECUTE ON FUNCTION idem.relay_state(), idem.relay_figures(), idem.relay_stopped(), idem.outbox_waiting(), idem.outbox_parked(), idem.kept_leaves(), @extschema@.idem_health(interval, boolean) TO pg_monitor;


--
-- Tables stay as the extension made them
--
-- Somebody may add a column to a table of the extension.  pg_dump saves only CREATE EXTENSION and the rows of
-- the table.  When the dump is restored, the table does not have the column, and none of its rows can be
-- loaded.  Then a request that was paid could run again.  An added index, constraint, trigger, rule or policy
-- would be missing without an error.  So these changes are refused.
--

-- idem.definition_change(command) -> text
--
-- Says in words what a command has changed in the definition of a table.  NULL: nothing, or only how the table
-- is stored, who owns it, or which of its triggers fire.  idem.refuse_change calls it.
CREATE FUNCTION idem.definition_change(command pg_ddl_command) RETURNS text
	AS 'MODULE_PATHNAME', 'definition_change'
	LANGUAGE C STABLE STRICT;
COMMENT ON FUNCTION idem.definition_change(pg_ddl_command) IS 'what a command has changed in the definition of a table';

-- idem.refuse_change() -> event_trigger
--
-- Refuses a change to the definition of a table of idem (0A000), unless the script of an extension makes it.
-- It is written in PL/pgSQL, so that other tables can be altered even if the library idem is missing.
-- Commands that only drop something, such as DROP INDEX, are allowed: a restored database has it again.
CREATE FUNCTION idem.refuse_change() RETURNS event_trigger
	LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	command	record;
	altered	regclass;
	change	text;
BEGIN
	FOR command IN SELECT * FROM pg_event_trigger_ddl_commands() AS c WHERE NOT c.in_extension LOOP
		altered := CASE command.classid
			WHEN 'pg_constraint'::regclass THEN (SELECT conrelid FROM pg_constraint WHERE oid = command.objid)
			WHEN 'pg_trigger'::regclass THEN (SELECT tgrelid FROM pg_trigger WHERE oid = command.objid)
			WHEN 'pg_rewrite'::regclass THEN (SELECT ev_class FROM pg_rewrite WHERE oid = command.objid)
			WHEN 'pg_policy'::regclass THEN (SELECT polrelid FROM pg_policy WHERE oid = command.objid)
			ELSE coalesce((SELECT indrelid FROM pg_index WHERE indexrelid = command.objid), command.objid)
		END;
		CONTINUE WHEN NOT EXISTS (
			SELECT FROM pg_depend AS d JOIN pg_extension AS e ON e.oid = d.refobjid
			WHERE d.classid = 'pg_class'::regclass AND d.objid = altered AND d.deptype = 'e' AND e.extname = 'idem');
		change := idem.definition_change(command.command);
		CONTINUE WHEN change IS NULL;
		RAISE EXCEPTION '% is not allowed on table %, which belongs to the extension "idem"', tg_tag, altered
			USING ERRCODE = 'feature_not_supported',
				DETAIL = format('A dump of the database would not have this change: %s.', change),
				HINT = CASE
					WHEN tg_tag = 'CREATE INDEX' THEN
						format('Copy what you search for into a table of your own, and index that. If the index was created concurrently, run DROP INDEX %s.', command.object_identity)
					WHEN tg_tag IN ('CREATE TRIGGER', 'CREATE RULE') THEN
						'Do the work of the trigger or rule in the transaction that calls the function of idem.'
					WHEN tg_tag = 'CREATE POLICY' THEN
						'Create a view of your own, and grant rights on it.'
					ELSE 'Create a table of your own for what you add, with the same primary key as this table.'
				END;
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem.refuse_change() IS 'refuses changes to tables of idem that a dump would not have';

CREATE EVENT TRIGGER idem_refuse_change ON ddl_command_end
	WHEN TAG IN ('ALTER TABLE', 'ALTER INDEX', 'CREATE INDEX', 'CREATE TRIGGER', 'CREATE RULE', 'CREATE POLICY')
	EXECUTE FUNCTION idem.refuse_change();
COMMENT ON EVENT TRIGGER idem_refuse_change IS 'refuses changes to tables of idem that a dump would not have';

REVOKE ALL ON FUNCTION idem.definition_change(pg_ddl_command), idem.refuse_change() FROM PUBLIC;
