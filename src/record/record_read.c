/*-------------------------------------------------------------------------
 *
 * record_read.c
 *		Idempotency records: reading one, and locking it.
 *
 * A record is read directly through the index of the primary key, as foreign keys are checked.
 * That is possible because only idem writes this table.  To start the executor for one row would
 * take longer than all the rest of a replay.  If another transaction has changed the row, or is
 * changing it, a statement of the server decides what the caller may see at its isolation level.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

#include "common/compat.h"
#include "common/idem_lock.h"
#include "record_statement.h"
#include "record_store.h"

#define LOCK_ROW \
	"SELECT FROM idem.idempotency WHERE principal_id OPERATOR(pg_catalog.=) $1" \
	" AND idempotency_key OPERATOR(pg_catalog.=) $2 FOR NO KEY UPDATE"

/* Whether two byte strings are there and equal. */
bool
record_same_bytes(const bytea *a, const bytea *b)
{
	return a != NULL && b != NULL &&
		VARSIZE_ANY_EXHDR(a) == VARSIZE_ANY_EXHDR(b) &&
		memcmp(VARDATA_ANY(a), VARDATA_ANY(b), VARSIZE_ANY_EXHDR(a)) == 0;
}

/* ---- the row ---- */

/* Both columns of the primary key have collation "C", as the scan keys say. */
static bool
find_spelling(IndexScanDesc scan, text *principal, text *key, TupleTableSlot *slot)
{
	ScanKeyData keys[2];

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_TEXTEQ, PointerGetDatum(principal));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TEXTEQ, PointerGetDatum(key));
	index_rescan(scan, keys, 2, NULL, 0);
	return index_getnext_slot(scan, ForwardScanDirection, slot);
}

/*
 * Finds the version of a record that a snapshot shows, by the primary key; false:
 * none.  If the first search for a key finds its record only in capitals, the key
 * takes that spelling.  The lock on the index is not kept: REINDEX, which has one on
 * the table, would wait for it while the write that comes next waits for REINDEX.
 */
static bool
find_version(Relation table, RecordKey *key, Snapshot snapshot, TupleTableSlot *slot)
{
	Relation	index = index_open(RelationGetPrimaryKeyIndex(table, false), AccessShareLock);
	IndexScanDesc scan = index_beginscan(table, index, snapshot, NULL, 2, 0, SO_NONE);
	bool		found = find_spelling(scan, key->principal_id, key->idempotency_key, slot);

	if (!found && key->in_capitals != NULL && find_spelling(scan, key->principal_id, key->in_capitals, slot))
	{
		key->idempotency_key = key->in_capitals;
		key->as_stored = true;
		found = true;
	}
	key->in_capitals = NULL;
	index_endscan(scan);
	index_close(index, AccessShareLock);
	return found;
}

/* Takes over the row in a slot. */
static void
read_slot(TupleTableSlot *slot, RecordRow *row)
{
	record_row_read(ExecCopySlotHeapTuple(slot), slot->tts_tupleDescriptor, row);
}

/*
 * Reads the row that a new snapshot shows; what was written before is seen.  The
 * snapshot is taken when the table is locked: an older one does not show rows that
 * ALTER TABLE has written anew in the meantime.
 */
static bool
look(RecordKey *key, Snapshot (*take_snapshot) (void), RecordRow *row)
{
	Relation	table = table_open(idem_relation(IDEM_IDEMPOTENCY), NoLock);
	TupleTableSlot *slot = table_slot_create(table, NULL);

	CommandCounterIncrement();
	PushActiveSnapshot(take_snapshot());
	if (find_version(table, key, GetActiveSnapshot(), slot))
		read_slot(slot, row);
	else
		record_row_none(row);
	PopActiveSnapshot();
	ExecDropSingleTupleTableSlot(slot);
	table_close(table, NoLock);
	return row->facts.state != RECORD_NONE;
}

/* Reads a record without a lock; false when no row is visible. */
bool
record_look(RecordKey *key, RecordRow *row)
{
	return look(key, GetTransactionSnapshot, row);
}

/*
 * The same with what is committed at this moment, whatever snapshot the
 * transaction has.
 */
bool
record_look_latest(RecordKey *key, RecordRow *row)
{
	return look(key, GetLatestSnapshot, row);
}

/* how it went to lock a row without waiting */
typedef enum RowLock
{
	ROW_LOCKED,
	ROW_ABSENT,
	ROW_BUSY					/* another transaction is, or was, at it */
} RowLock;

/* Whether this transaction has written a version.  No other can see it then, so it needs no lock. */
static bool
is_own_version(TupleTableSlot *slot)
{
	return TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(ExecFetchSlotHeapTuple(slot, false, NULL)->t_data));
}

/*
 * Locks and reads the version of a record that the transaction's snapshot shows,
 * if it is the last one and nobody else holds it.
 */
static RowLock
lock_version(RecordKey *key, RecordRow *row)
{
	Relation	table = table_open(idem_relation(IDEM_IDEMPOTENCY), RowShareLock);
	TupleTableSlot *slot = table_slot_create(table, NULL);
	RowLock		result = ROW_ABSENT;
	TM_FailureData failure;

	CommandCounterIncrement();
	PushActiveSnapshot(GetTransactionSnapshot());
	record_row_none(row);
	if (find_version(table, key, GetActiveSnapshot(), slot))
	{
		ItemPointerData tid = slot->tts_tid;

		result = ROW_BUSY;
		if (is_own_version(slot) ||
			table_tuple_lock(table, &tid, GetActiveSnapshot(), slot, GetCurrentCommandId(false),
							 LockTupleNoKeyExclusive, LockWaitSkip, 0, &failure) == TM_Ok)
		{
			result = ROW_LOCKED;
			read_slot(slot, row);
			row->tid = slot->tts_tid;
		}
	}
	PopActiveSnapshot();
	ExecDropSingleTupleTableSlot(slot);
	table_close(table, NoLock);
	return result;
}

/*
 * Locks and reads a record: at once where nobody else is at it, else after a
 * statement has locked it, which waits or not as it says.
 */
static bool
lock_row(SPIPlanPtr *plan, const char *sql, RecordKey *key, RecordRow *row)
{
	Oid			types[2] = {TEXTOID, TEXTOID};
	Datum		values[2];
	RowLock		lock = XactReadOnly ? ROW_BUSY : lock_version(key, row);

	if (lock != ROW_BUSY)
		return lock == ROW_LOCKED;

	record_row_none(row);
	values[0] = PointerGetDatum(key->principal_id);
	values[1] = PointerGetDatum(key->idempotency_key);
	if (record_run(plan, sql, 2, types, values, NULL, SPI_OK_SELECT) == 0)
		return false;
	if (lock_version(key, row) != ROW_LOCKED)
		elog(ERROR, "an idempotency record that is locked can't be locked again");
	return true;
}

/* Locks and reads a record's row, if no other transaction holds it. */
bool
record_try_lock_row(RecordKey *key, RecordRow *row)
{
	static SPIPlanPtr plan = NULL;

	return lock_row(&plan, LOCK_ROW " SKIP LOCKED", key, row);
}

/* Locks and reads a record's row, waiting for whoever holds it. */
bool
record_lock_row(RecordKey *key, RecordRow *row)
{
	static SPIPlanPtr plan = NULL;

	return lock_row(&plan, LOCK_ROW, key, row);
}

/* ---- the key ---- */

/*
 * Takes the lock on (principal, key) until the end of the transaction, without
 * waiting.  It stands for a row that others can't see yet.  Two keys of one
 * hash only make one of them hear IN_PROGRESS.
 */
bool
record_try_lock_key(const RecordKey *key)
{
	LOCKTAG		tag;

	idem_lock_tag(&tag, IDEM_LOCK_RECORD, key->principal_id, key->idempotency_key);
	return LockAcquire(&tag, ExclusiveLock, false, true) != LOCKACQUIRE_NOT_AVAIL;
}

/*
 * Gives the lock back, where nothing was written under it.  An earlier claim of
 * the transaction keeps its own.
 */
void
record_unlock_key(const RecordKey *key)
{
	LOCKTAG		tag;

	idem_lock_tag(&tag, IDEM_LOCK_RECORD, key->principal_id, key->idempotency_key);
	LockRelease(&tag, ExclusiveLock, false);
}
