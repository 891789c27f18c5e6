-- Step 4 of examples/move-tenant/README.md, for \i on the old shard.  It writes four files into the current
-- directory, and leaves its transaction open.  The psql variable of_tenant selects the tenant's idempotency records.

\set ON_ERROR_STOP on

BEGIN ISOLATION LEVEL REPEATABLE READ;

-- A second run in the same transaction fails here.  It would find no records, and overwrite their file.
CREATE TEMP TABLE export_in_progress () ON COMMIT DROP;

COPY (DELETE FROM idem.idempotency WHERE :of_tenant RETURNING *) TO STDOUT \g records.copy

-- Dead letters don't move, so the new shard gets the ids of the discarded ones as if they had been applied.
COPY (
    SELECT * FROM idem.inbox
    UNION ALL
    SELECT consumer, event_id, idem.inbox_slot(event_id), settled_at, idem.source_of_message(message_id, headers)
    FROM idem.dead_letter WHERE state = 'discarded' AND NOT masked
) TO STDOUT \g inbox.copy
COPY idem.inbox_forgotten TO STDOUT \g forgotten.copy
COPY idem.outbox_once TO STDOUT \g once.copy

-- A typo in this session must not abort the transaction.
\set ON_ERROR_ROLLBACK interactive

\echo Exported. Leave this transaction open until step 6.
