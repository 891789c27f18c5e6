/*-------------------------------------------------------------------------
 *
 * kept_leaves.c
 *		How many leaves a sweep should have emptied, for the view idem.metrics.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/heapam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/tableam.h"
#include "fmgr.h"
#include "funcapi.h"
#include "storage/bufmgr.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

#include "common/compat.h"
#include "common/idem_clock.h"
#include "common/idem_guc.h"
#include "catalog/idem_relation.h"
#include "common/idem_shared.h"

/* Whether a block has a row whose time is before the given one, or NULL, as that of an unpublished event is. */
static bool
block_has_old_row(Relation leaf, BlockNumber block, AttrNumber column, TimestampTz before)
{
	TupleTableSlot *row = table_slot_create(leaf, NULL);
	TableScanDesc scan = table_beginscan_strat(leaf, GetActiveSnapshot(), 0, NULL, false, false);
	bool		found = false;

	heap_setscanlimits(scan, block, 1);
	while (!found && table_scan_getnextslot(scan, ForwardScanDirection, row))
	{
		bool		never;
		Datum		time = slot_getattr(row, column, &never);

		found = never || DatumGetTimestampTz(time) < before;
	}
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(row);
	return found;
}

/*
 * Whether a leaf has old rows in its first block, which has the oldest, or in its last, which a sweep reaches last.  One
 * that another session has locked is taken to have none.  So is one block of the inbox: open letters keep their ids.
 */
static bool
has_old_rows(IdemRelation root, int slot, TimestampTz before)
{
	Oid			relation = idem_try_leaf(root, slot, AccessShareLock);
	Relation	leaf;
	AttrNumber	column;
	BlockNumber blocks;
	bool		any;

	if (!OidIsValid(relation))
		return false;
	leaf = table_open(relation, NoLock);
	column = get_attnum(relation, root == IDEM_INBOX ? "applied_at" : "published_at");
	blocks = RelationGetNumberOfBlocks(leaf);
	any = blocks > (root == IDEM_INBOX ? 1 : 0) &&
		(block_has_old_row(leaf, 0, column, before) || block_has_old_row(leaf, blocks - 1, column, before));
	table_close(leaf, NoLock);
	return any;
}

/* The leaves with rows whose time was over more than a day ago: there was a sweep since. */
static int
count_kept(IdemRelation root, int retention)
{
	TimestampTz now = idem_now();
	int64		today = idem_day(now);
	TimestampTz before = now - idem_retention_usec(retention) - USECS_PER_DAY;
	int			kept = 0;

	for (int64 day = today - IDEM_LEAVES + 1; day < idem_day(before); day++)
		kept += has_old_rows(root, (int) (day % IDEM_LEAVES), before);
	return kept;
}

/*
 * kept_leaves() -> record
 *
 * How many leaves of the outbox, and of the inbox, still have rows though a sweep should have emptied
 * them a day ago.  Waits for no lock.
 */
PG_FUNCTION_INFO_V1(kept_leaves);
Datum
kept_leaves(PG_FUNCTION_ARGS)
{
	TupleDesc	tupdesc;
	Datum		values[2];
	bool		nulls[2] = {false};

	if (get_call_result_type(fcinfo, NULL, &tupdesc) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "return type must be a row type");
	values[0] = Int32GetDatum(count_kept(IDEM_OUTBOX, idem_event_retention));
	values[1] = Int32GetDatum(count_kept(IDEM_INBOX, idem_inbox_retention));
	return HeapTupleGetDatum(heap_form_tuple(BlessTupleDesc(tupdesc), values, nulls));
}
