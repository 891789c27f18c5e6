/*-------------------------------------------------------------------------
 *
 * kept_leaves.c
 *		How many leaves a sweep should have emptied, for the view idem.metrics.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "fmgr.h"
#include "funcapi.h"
#include "storage/bufmgr.h"
#include "utils/rel.h"

#include "common/compat.h"
#include "common/idem_clock.h"
#include "common/idem_guc.h"
#include "catalog/idem_relation.h"
#include "common/idem_shared.h"

/*
 * Whether a leaf has rows.  One that another session has locked is taken to have none.  Ids of the inbox are
 * deleted by rows.  Of a few of them a block stays, since autovacuum leaves so small a table alone.
 */
static bool
has_rows(IdemRelation root, int slot)
{
	Oid			relation = idem_try_leaf(root, slot, AccessShareLock);
	Relation	leaf;
	bool		any;

	if (!OidIsValid(relation))
		return false;
	leaf = table_open(relation, NoLock);
	any = RelationGetNumberOfBlocks(leaf) > (root == IDEM_INBOX ? 1 : 0);
	table_close(leaf, NoLock);
	return any;
}

/* The leaves with rows whose time was over more than a day ago: there was a sweep since. */
static int
count_kept(IdemRelation root, int retention)
{
	TimestampTz now = idem_now();
	int64		today = idem_day(now);
	int64		since = idem_day(now - idem_retention_usec(retention)) - 1;
	int			kept = 0;

	for (int64 day = today - IDEM_LEAVES + 1; day < since; day++)
		kept += has_rows(root, (int) (day % IDEM_LEAVES));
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
