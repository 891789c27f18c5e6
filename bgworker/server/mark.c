/*-------------------------------------------------------------------------
 *
 * server/mark.c
 *		Marking rows of the outbox as published.
 *
 * A row is marked only if it is the one that was sent, and still unpublished: seq and
 * event id are compared.  A row that is still at its ctid is updated through the table's access
 * method, as the apply worker of logical replication does.  This checks CHECKs and updates
 * indexes like an UPDATE, in less than half of the time.  An UPDATE marks the other rows: those
 * that have moved, and those of leaves with triggers or rules.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/namespace.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "storage/bufmgr.h"
#include "utils/array.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/uuid.h"

#include "common/compat.h"
#include "common/idem_shared.h"
#include "crashes.h"
#include "outbox.h"

/* ---- by statement ---- */

/* The marks as arrays, which are the parameters of the statements. */
static void
mark_arrays(const RelayMark *marks, int n, Datum *arrays)
{
	Datum	   *seq = palloc(sizeof(Datum) * n);
	Datum	   *event_id = palloc(sizeof(Datum) * n);
	Datum	   *partition = palloc(sizeof(Datum) * n);
	Datum	   *offset = palloc(sizeof(Datum) * n);

	for (int i = 0; i < n; i++)
	{
		const RelayMark *mark = &marks[i];

		seq[i] = Int64GetDatum(mark->seq);
		event_id[i] = PointerGetDatum(mark->event_id);
		partition[i] = Int32GetDatum(mark->partition);
		offset[i] = Int64GetDatum(mark->kafka_offset);
	}
	arrays[0] = PointerGetDatum(construct_array(seq, n, INT8OID, sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
	arrays[1] = PointerGetDatum(construct_array(event_id, n, UUIDOID, UUID_LEN, false, TYPALIGN_CHAR));
	arrays[2] = PointerGetDatum(construct_array(partition, n, INT4OID, sizeof(int32), true, TYPALIGN_INT));
	arrays[3] = PointerGetDatum(construct_array(offset, n, INT8OID, sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
}

/* Runs a statement for marks, with a snapshot of its own; returns the number of rows. */
static int
run_mark(SPIPlanPtr *plans, const char *sql, int expected, int leaf, const RelayMark *marks, int n)
{
	Oid			types[4] = {INT8ARRAYOID, UUIDARRAYOID, INT4ARRAYOID, INT8ARRAYOID};
	Datum		arrays[4];

	if (n == 0)
		return 0;
	mark_arrays(marks, n, arrays);
	relay_outbox_run(plans, sql, leaf, lengthof(types), types, arrays, false, NULL, expected);
	return (int) SPI_processed;
}

/*
 * Raises an error if a row that was not marked is still there as it was sent: a trigger or a
 * rule prevents its update.  If the row counted as marked, it would be sent again and again.
 */
static void
check_missing(int leaf, const RelayMark *marks, int n)
{
	static SPIPlanPtr plans[IDEM_LEAVES];

	if (run_mark(plans, FIND_UNMARKED, SPI_OK_SELECT, leaf, marks, n) > 0)
		ereport(ERROR,
				(errcode(ERRCODE_TRIGGERED_ACTION_EXCEPTION),
				 errmsg(NOT_MARKED, leaf),
				 errhint("Look for a trigger or a rule that prevents an UPDATE of idem.outbox.")));
}

/* ---- by ctid ---- */

/* a leaf that is being marked */
typedef struct Leaf
{
	Relation	rel;
	BlockNumber nblocks;
	EState	   *estate;
	ResultRelInfo *result;
	TupleTableSlot *old;
	TupleTableSlot *new;
	TimestampTz now;

	/* columns, from 0 */
	int			seq;
	int			event_id;
	int			published_at;
	int			parked_at;
	int			partition;
	int			offset;
} Leaf;

static Relation
open_leaf(int number)
{
	return table_openrv(makeRangeVar("idem", psprintf("outbox_%02d", number), -1), RowExclusiveLock);
}

static int
column(Relation rel, const char *name)
{
	AttrNumber	number = get_attnum(RelationGetRelid(rel), name);

	if (number == InvalidAttrNumber)
		elog(ERROR, "column \"%s\" of relation \"%s\" does not exist", name, RelationGetRelationName(rel));
	return number - 1;
}

static void
begin_leaf(Leaf *leaf, Relation rel)
{
	leaf->rel = rel;
	/* the leaf can't get shorter while it is locked */
	leaf->nblocks = RelationGetNumberOfBlocks(rel);
	leaf->seq = column(rel, "seq");
	leaf->event_id = column(rel, "event_id");
	leaf->published_at = column(rel, "published_at");
	leaf->parked_at = column(rel, "parked_at");
	leaf->partition = column(rel, "kafka_partition");
	leaf->offset = column(rel, "kafka_offset");

	leaf->estate = CreateExecutorState();
	leaf->estate->es_output_cid = GetCurrentCommandId(true);
	leaf->estate->es_snapshot = GetActiveSnapshot();
	leaf->result = makeNode(ResultRelInfo);
	InitResultRelInfo(leaf->result, rel, 0, NULL, 0);
	ExecOpenIndices(leaf->result, false);
	leaf->now = GetCurrentTimestamp();
	leaf->old = table_slot_create(rel, &leaf->estate->es_tupleTable);
	leaf->new = ExecInitExtraTupleSlot(leaf->estate, RelationGetDescr(rel), &TTSOpsVirtual);
}

static void
end_leaf(Leaf *leaf)
{
	ExecResetTupleTable(leaf->estate->es_tupleTable, false);
	ExecCloseIndices(leaf->result);
	FreeExecutorState(leaf->estate);
}

/* Fetches the row to be marked; false: another one has its ctid, or it is published or parked. */
static bool
fetch_row(Leaf *leaf, const RelayMark *mark)
{
	TupleTableSlot *old = leaf->old;
	ItemPointerData tid;

	ItemPointerSet(&tid, mark->block, mark->offset);
	if (mark->block >= leaf->nblocks || !ItemPointerIsValid(&tid) ||
		!table_tuple_fetch_row_version(leaf->rel, &tid, leaf->estate->es_snapshot, old))
		return false;
	slot_getallattrs(old);
	return DatumGetInt64(old->tts_values[leaf->seq]) == mark->seq &&
		memcmp(DatumGetUUIDP(old->tts_values[leaf->event_id])->data, mark->event_id, UUID_LEN) == 0 &&
		old->tts_isnull[leaf->published_at] && old->tts_isnull[leaf->parked_at];
}

static void
set_column(TupleTableSlot *slot, int number, Datum value)
{
	slot->tts_values[number] = value;
	slot->tts_isnull[number] = false;
}

/* Prefetches the part of the page where the new version of the next row will be written. */
static void
prefetch_new_version(TupleTableSlot *slot)
{
	BufferHeapTupleTableSlot *old = (BufferHeapTupleTableSlot *) slot;
	Page		page;
	int			len;

	if (!TTS_IS_BUFFERTUPLE(slot))
		return;
	page = BufferGetPage(old->buffer);
	len = Min(2 * old->base.tuple->t_len, ((PageHeader) page)->pd_upper);
	relay_prefetch((char *) page + ((PageHeader) page)->pd_upper - len, len);
}

/* Writes the mark of the row that was fetched. */
static void
update_row(Leaf *leaf, const RelayMark *mark)
{
	TupleTableSlot *old = leaf->old;
	TupleTableSlot *new = ExecClearTuple(leaf->new);
	int			natts = new->tts_tupleDescriptor->natts;

	prefetch_new_version(old);
	memcpy(new->tts_values, old->tts_values, sizeof(Datum) * natts);
	memcpy(new->tts_isnull, old->tts_isnull, sizeof(bool) * natts);
	set_column(new, leaf->published_at, TimestampTzGetDatum(leaf->now));
	set_column(new, leaf->partition, Int32GetDatum(mark->partition));
	set_column(new, leaf->offset, Int64GetDatum(mark->kafka_offset));
	ExecStoreVirtualTuple(new);
	ExecSimpleRelationUpdate(leaf->result, leaf->estate, NULL, old, new);
	ResetPerTupleExprContext(leaf->estate);
}

/*
 * Marks the rows that are still at their ctid, and returns how many.  The marks of the others are
 * moved to the front.
 */
static int
mark_by_ctid(Relation rel, RelayMark *marks, int n)
{
	Leaf		leaf;
	int			moved = 0;

	begin_leaf(&leaf, rel);
	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (fetch_row(&leaf, &marks[i]))
			update_row(&leaf, &marks[i]);
		else
		{
			RelayMark	mark = marks[i];

			marks[i] = marks[moved];
			marks[moved++] = mark;
		}
	}
	end_leaf(&leaf);
	return n - moved;
}

static bool
has_update_trigger(const TriggerDesc *triggers)
{
	return triggers != NULL &&
		(triggers->trig_update_before_row || triggers->trig_update_after_row ||
		 triggers->trig_update_before_statement || triggers->trig_update_after_statement);
}

/* Whether an UPDATE of the leaf would do no more than update_row does. */
static bool
is_plain(Relation rel)
{
	TupleConstr *constr = RelationGetDescr(rel)->constr;

	return !has_update_trigger(rel->trigdesc) && rel->rd_rules == NULL &&
		!(constr && constr->has_generated_stored);
}

/*
 * Marks rows of one leaf as published.  Returns the number of rows that were not marked: they are
 * gone, were marked by somebody else, or are not the rows that were sent.  Changes the order of
 * the marks.
 */
int
relay_outbox_mark(RelayWorker *w, int leaf, RelayMark *marks, int n)
{
	static SPIPlanPtr by_seq[IDEM_LEAVES];
	static bool failed = false; /* the last mark by ctid raised an error */
	Relation	rel = open_leaf(leaf);
	int			marked = 0;
	int			left;			/* marks at the front, whose rows are to be found by seq */

	if (is_plain(rel) && !failed)
	{
		/* this raises an error if another session changes a row meanwhile */
		failed = true;
		marked = mark_by_ctid(rel, marks, n);
	}
	left = n - marked;
	failed = false;
	table_close(rel, NoLock);
	marked += run_mark(by_seq, MARK_ROWS, SPI_OK_UPDATE, leaf, marks, left);
	if (marked < n)
		check_missing(leaf, marks, left);
	relay_paused_published(w->outbox);
	return n - marked;
}

/*
 * ---- marks on disk ----
 *
 * The commit of marks does not wait for the disk, since new events would wait as well.  If a
 * crash undoes a mark, its event is repeated.  So until the mark is on disk, the row counts as
 * one that may be repeated, like those in flight.  The server's WAL writer flushes the marks
 * while the worker goes on.  Only when there are too many such rows does the worker flush them
 * itself.
 */

/* a commit of marks that may not be on disk */
typedef struct Unflushed
{
	XLogRecPtr	end;			/* end of its WAL record */
	int			rows;
} Unflushed;

/* oldest first; when the array is full, the last entry takes in further commits */
static Unflushed unflushed[32];
static int	nunflushed = 0;

/* Notes that the transaction that has just committed has marked rows. */
void
relay_outbox_marked(RelayWorker *w, int n)
{
	if (relay_crashes_marked(n))
		relay_set_window(w);
	if (nunflushed < (int) lengthof(unflushed))
		unflushed[nunflushed++] = (Unflushed) {XactLastCommitEnd, n};
	else
	{
		unflushed[nunflushed - 1].end = XactLastCommitEnd;
		unflushed[nunflushed - 1].rows += n;
	}
}

/* Forgets commits that are on disk by now; returns the number of rows of the others. */
static int
count_unflushed(void)
{
	XLogRecPtr	flushed = GetFlushRecPtr(NULL);
	int			left = 0;
	int			rows = 0;

	for (int i = 0; i < nunflushed; i++)
	{
		if (unflushed[i].end <= flushed)
			continue;
		rows += unflushed[i].rows;
		unflushed[left++] = unflushed[i];
	}
	nunflushed = left;
	return rows;
}

/* Flushes the marks if a crash after the next read could otherwise repeat more rows than the window has. */
void
relay_outbox_limit_repeats(RelayWorker *w, int in_flight)
{
	if (nunflushed > 0 && in_flight + RELAY_READ_ROWS + count_unflushed() > w->rules.window_rows)
		XLogFlush(unflushed[nunflushed - 1].end);
}

int64_t
relay_outbox_end_marks(void)
{
	relay_outbox_end();
	return relay_timestamp();
}
