/*-------------------------------------------------------------------------
 *
 * inbox_letters.c
 *		Looking for the dead letters that concern a message.
 *
 * Each message needs such a look, and nearly none has a letter.  So this reads the indexes directly, which takes a
 * fraction of the instructions of a statement.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

#include "catalog/idem_relation.h"
#include "common/compat.h"
#include "inbox_letters.h"

/* Takes the snapshot when the table is locked: an older one does not show rows that a rewrite has moved meanwhile. */
Letters
inbox_letters_open(text *consumer)
{
	Relation	table = table_open(idem_relation(IDEM_DEAD_LETTER), NoLock);

	CommandCounterIncrement();
	PushActiveSnapshot(GetTransactionSnapshot());
	return (Letters) {.consumer = consumer,.table = table,.slot = table_slot_create(table, NULL)};
}

void
inbox_letters_close(Letters *letters)
{
	ExecDropSingleTupleTableSlot(letters->slot);
	PopActiveSnapshot();
	table_close(letters->table, NoLock);
}

/* Sets the condition that a column of an index, counted from 1, equals a value. */
static void
set_equal(ScanKey keys, Relation index, AttrNumber column, RegProcedure equals, Datum value)
{
	ScanKeyEntryInitialize(&keys[column - 1], 0, column, BTEqualStrategyNumber, InvalidOid,
						   index->rd_indcollation[column - 1], equals, value);
}

/* Reads the first letter that meets the conditions into the slot.  False: there is none. */
static bool
find_letter(Letters *letters, Relation index, ScanKey keys, int nkeys)
{
	IndexScanDesc scan = index_beginscan(letters->table, index, GetActiveSnapshot(), NULL, nkeys, 0, SO_NONE);
	bool		found;

	index_rescan(scan, keys, nkeys, NULL, 0);
	found = index_getnext_slot(scan, ForwardScanDirection, letters->slot);
	index_endscan(scan);
	return found;
}

/* A column of the letter that was found, which must not be null. */
static Datum
column_of(Letters *letters, const char *name)
{
	bool		is_null;

	return slot_getattr(letters->slot, get_attnum(RelationGetRelid(letters->table), name), &is_null);
}

static LetterState
state_of_found(Letters *letters)
{
	const char *state = TextDatumGetCString(column_of(letters, "state"));

	if (strcmp(state, "applied") == 0)
		return LETTER_APPLIED;
	if (strcmp(state, "discarded") == 0 && !DatumGetBool(column_of(letters, "masked")))
		return LETTER_DISCARDED;
	return LETTER_OTHER;
}

LetterState
inbox_letter_of_id(Letters *letters, const pg_uuid_t *event_id)
{
	Relation	index = index_open(RelationGetPrimaryKeyIndex(letters->table, false), AccessShareLock);
	ScanKeyData keys[2];
	bool		found;

	set_equal(keys, index, 1, F_TEXTEQ, PointerGetDatum(letters->consumer));
	set_equal(keys, index, 2, F_UUID_EQ, UUIDPGetDatum(event_id));
	found = find_letter(letters, index, keys, lengthof(keys));
	index_close(index, AccessShareLock);
	return found ? state_of_found(letters) : LETTER_NONE;
}

/* The planner's rule for an index that is being built, or that was built after this transaction began. */
static bool
is_usable(Relation index)
{
	return index->rd_index->indisvalid &&
		(!index->rd_index->indcheckxmin ||
		 TransactionIdPrecedes(HeapTupleHeaderGetXmin(index->rd_indextuple->t_data), TransactionXmin));
}

/* InvalidOid: it was dropped. */
static Oid
index_of_keys(Relation table)
{
	ListCell   *cell;

	foreach(cell, RelationGetIndexList(table))
	{
		const char *name = get_rel_name(lfirst_oid(cell));

		if (name != NULL && strcmp(name, "dead_letter_key") == 0)
			return lfirst_oid(cell);
	}
	return InvalidOid;
}

/* Whether a key certainly has no open letter in a topic.  Without its index, that is not certain. */
bool
inbox_key_is_free(Letters *letters, Datum topic, Datum key)
{
	Oid			index_id = index_of_keys(letters->table);
	Relation	index;
	ScanKeyData keys[3];
	bool		is_free;

	if (!OidIsValid(index_id))
		return false;
	index = index_open(index_id, AccessShareLock);
	set_equal(keys, index, 1, F_TEXTEQ, PointerGetDatum(letters->consumer));
	set_equal(keys, index, 2, F_TEXTEQ, topic);
	set_equal(keys, index, 3, F_BYTEAEQ, DirectFunctionCall1(sha256_bytea, key));
	is_free = is_usable(index) && !find_letter(letters, index, keys, lengthof(keys));
	index_close(index, AccessShareLock);
	return is_free;
}
