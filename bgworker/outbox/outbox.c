/*-------------------------------------------------------------------------
 *
 * outbox/outbox.c
 *		The outbox as the relay uses it: transactions, and reading rows.
 *
 * Statements name a leaf: a statement on idem.outbox would lock every leaf and every index.  The
 * name of a leaf is made of its number alone, and the worker's search_path is pinned to
 * pg_catalog.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/relation.h"
#include "access/transam.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "catalog/namespace.h"
#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "pgstat.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/uuid.h"

#include "compat.h"
#include "idem_member.h"
#include "idem_shared.h"
#include "idem_standby.h"
#include "convert.h"
#include "outbox.h"
#include "topics.h"

/* transactions after which the whole WAL is flushed again: see flush_commit */
#define FLUSH_ALL_XIDS	1000000

/*
 * Published rows are read as well, and skipped.  So LIMIT bounds the time of a read, even if a
 * million published rows come first.
 */
#define READ_ROWS \
	"SELECT " RELAY_COLUMNS " FROM ONLY idem.outbox_%02d WHERE seq BETWEEN $1 AND $2 ORDER BY seq LIMIT $3"

/* Looks at the next $2 rows: the first unpublished one, and the last one if there may be more. */
#define FIRST_ROW_NEAR \
	"SELECT min(seq) FILTER (WHERE unpublished), CASE WHEN count(*) = $2 THEN max(seq) END" \
	" FROM (SELECT seq, published_at IS NULL AND parked_at IS NULL AS unpublished" \
	" FROM ONLY idem.outbox_%02d WHERE seq >= $1 ORDER BY seq LIMIT $2) AS rows"

/* Looks at all rows by a sequential scan, which takes a third of the time of an index scan. */
#define FIRST_ROW \
	"SELECT min(seq + 0), (SELECT max(seq) FROM ONLY idem.outbox_%1$02d) FROM ONLY idem.outbox_%1$02d" \
	" WHERE published_at IS NULL AND parked_at IS NULL"

/* the part of a row that is prefetched: bytes before its event id, and bytes in all */
#define HEADER_BYTES	64
#define ROW_BYTES		704

/* the row that is being made into a record; leaf -1: none */
static RelayRow current_row = {.leaf = -1};

/* ---- transactions ---- */

/*
 * Locks idem.outbox, and returns its oid; invalid: there is no extension idem, and the table may
 * be anybody's.  Until the transaction ends, the lock prevents DROP EXTENSION.
 */
static Oid
lock_outbox(Oid known)
{
	Relation	root = OidIsValid(known) ? try_relation_open(known, AccessShareLock) : NULL;
	Oid			found;

	if (root != NULL)
	{
		relation_close(root, NoLock);
		return known;
	}
	found = RangeVarGetRelid(makeRangeVar("idem", "outbox", -1), AccessShareLock, true);
	return OidIsValid(found) && idem_is_member(found) ? found : InvalidOid;
}

/*
 * Begins a transaction, and returns the oid of idem.outbox.  It is another one after DROP and
 * CREATE EXTENSION, and invalid if the extension is missing. known: the oid that was returned
 * last time, which saves a look-up.
 *
 * The table is locked before the snapshot is taken: if ALTER TABLE rewrote the leaves in
 * between, the snapshot would show none of their rows.
 */
Oid
relay_outbox_begin(Oid known)
{
	Oid			root;

	SetCurrentStatementStartTimestamp();
	StartTransactionCommand();
	pgstat_report_activity(STATE_RUNNING, "publishing the outbox");
	root = lock_outbox(known);
	SPI_connect();
	PushActiveSnapshot(GetTransactionSnapshot());
	return root;
}

/* Commits the transaction, and reports its statistics, which autovacuum needs. */
void
relay_outbox_end(void)
{
	SPI_finish();
	PopActiveSnapshot();
	CommitTransactionCommand();
	pgstat_report_stat(false);
	pgstat_report_activity(STATE_IDLE, NULL);
}

/*
 * Locks a leaf before it is read.  False: this transaction can't read it.  Either another
 * session has locked it (wait: waits for that lock), or its relfilenode is not the one of the
 * last call.  Then ALTER TABLE may have rewritten the leaf, and an older snapshot shows none of
 * its rows.
 */
bool
relay_outbox_lock(int leaf, bool wait)
{
	static Oid	files[IDEM_LEAVES];
	RangeVar   *name = makeRangeVar("idem", psprintf("outbox_%02d", leaf), -1);
	Oid			relid = RangeVarGetRelidExtended(name, AccessShareLock, wait ? 0 : RVR_SKIP_LOCKED, NULL, NULL);
	Oid			before = files[leaf];
	Relation	rel;

	if (!OidIsValid(relid))
		return false;
	rel = relation_open(relid, NoLock);
	files[leaf] = rel->rd_rel->relfilenode;
	relation_close(rel, NoLock);
	return files[leaf] == before;
}

/*
 * Runs a statement on a leaf, which is prepared at its first use.  Without a receiver, SPI keeps
 * the rows.
 */
void
relay_outbox_run(SPIPlanPtr *plans, const char *sql, int leaf, int nargs, Oid *types, Datum *values,
				 bool read_only, DestReceiver *receiver, int expected)
{
	SPIExecuteOptions options = {.read_only = read_only, .dest = receiver};
	int			rc;

	if (plans[leaf] == NULL)
	{
		SPIPlanPtr	plan = SPI_prepare(psprintf(sql, leaf), nargs, types);

		if (plan == NULL)
			elog(ERROR, "could not prepare a statement: %s", SPI_result_code_string(SPI_result));
		SPI_keepplan(plan);
		plans[leaf] = plan;
	}

	options.params = makeParamList(nargs);
	for (int i = 0; i < nargs; i++)
		options.params->params[i] = (ParamExternData) {values[i], false, PARAM_FLAG_CONST, types[i]};
	rc = SPI_execute_plan_extended(plans[leaf], &options);
	if (rc != expected)
		elog(ERROR, "unexpected result of a statement on the outbox: %s", SPI_result_code_string(rc));
}

/* a SELECT that gives its rows to a function, one by one */
typedef struct Receiving
{
	DestReceiver receiver;		/* first: receive_row gets a pointer to it */
	RelayValuesSink	take;
	void	   *arg;
	MemoryContext context;		/* of one row */
	int			n;
} Receiving;

/* Takes a row from the executor; false: no more rows are wanted. */
static bool
receive_row(TupleTableSlot *slot, DestReceiver *receiver)
{
	Receiving  *receiving = (Receiving *) receiver;
	MemoryContext old_context;
	bool		more;

	CHECK_FOR_INTERRUPTS();
	slot_getallattrs(slot);
	receiving->n++;
	old_context = MemoryContextSwitchTo(receiving->context);
	more = receiving->take(receiving->arg, slot->tts_values, slot->tts_isnull);
	MemoryContextSwitchTo(old_context);
	MemoryContextReset(receiving->context);
	return more;
}

static void
start_rows(DestReceiver *receiver, int operation, TupleDesc tupdesc)
{
	(void) receiver;
	(void) operation;
	(void) tupdesc;
}

static void
end_rows(DestReceiver *receiver)
{
	(void) receiver;
}

/*
 * Runs a SELECT on a leaf, and gives each row to a function until that wants no more.  Returns
 * the number of rows that were given.
 */
int
relay_outbox_rows(SPIPlanPtr *plans, const char *sql, int leaf, int nargs, Oid *types, Datum *values,
				  RelayValuesSink take, void *arg)
{
	Receiving	receiving = {
		/* any kind but DestNone, which would tell SPI that nobody wants the rows */
		.receiver = {receive_row, start_rows, end_rows, end_rows, DestSQLFunction},
		.take = take,
		.arg = arg,
		.context = AllocSetContextCreate(CurrentMemoryContext, "idem relay row", ALLOCSET_DEFAULT_SIZES)
	};

	relay_outbox_run(plans, sql, leaf, nargs, types, values, true, &receiving.receiver, SPI_OK_SELECT);
	MemoryContextDelete(receiving.context);
	return receiving.n;
}

/* ---- the first unpublished row ---- */

/* Takes a column of the row that a statement has returned; false: it is NULL. */
static bool
get_seq(int column, int64 *seq)
{
	bool		isnull;
	Datum		value = SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, column, &isnull);

	if (!isnull)
		*seq = DatumGetInt64(value);
	return !isnull;
}

/*
 * Finds the first unpublished row of a leaf among the next read->limit rows.  *looked_to is the
 * last seq of these, and is not set if the leaf has no more rows.  When the worker starts, the
 * leaf may be full of published rows, and all of it is searched.
 */
bool
relay_outbox_first(const RelayRead *read, int64 *seq, int64 *looked_to)
{
	static SPIPlanPtr near[IDEM_LEAVES];
	static SPIPlanPtr all[IDEM_LEAVES];
	Oid			types[2] = {INT8OID, INT8OID};
	Datum		values[2] = {Int64GetDatum(read->from), Int64GetDatum(read->limit)};
	bool		found;

	relay_outbox_run(near, FIRST_ROW_NEAR, read->leaf, 2, types, values, true, NULL, SPI_OK_SELECT);
	found = get_seq(1, seq);
	if (!get_seq(2, looked_to) || found || read->from > RELAY_SEQ_MIN)
		return found;
	relay_outbox_run(all, FIRST_ROW, read->leaf, 0, NULL, NULL, true, NULL, SPI_OK_SELECT);
	get_seq(2, looked_to);
	return get_seq(1, seq);
}

/* ---- commits that are not on disk ---- */

/*
 * Flushes the commit of the transaction that wrote a row, if it is not on disk.  With
 * synchronous_commit = off, others see the row before that.  A crash could then undo a
 * transaction whose event is published.
 *
 * The server has the LSN of such a commit, except for old transactions, for which it raises an
 * error.  Their commits are on disk, because the whole WAL was flushed after they had ended.
 */
static void
flush_commit(TransactionId xid)
{
	static TransactionId flushed_before = InvalidTransactionId;
	static TransactionId last = InvalidTransactionId;
	Snapshot	snapshot = GetActiveSnapshot();

	if (TransactionIdEquals(xid, last))
		return;
	if (!TransactionIdIsNormal(flushed_before) ||
		snapshot->xmin - flushed_before > FLUSH_ALL_XIDS ||
		!TransactionIdPrecedes(xid, snapshot->xmax))
	{
		XLogFlush(idem_wal_end());
		flushed_before = snapshot->xmin;
	}
	else if (!TransactionIdPrecedes(xid, flushed_before))
		XLogFlush(TransactionIdGetCommitLSN(xid));
	last = xid;
}

/* ---- reading ---- */

/* the state of a read */
typedef struct Reading
{
	const RelayRead *read;
	const char *source;
	const RelayRowSink *sink;
	void	   *arg;
	TimestampTz now;
	int64		next;			/* first seq that was not read */
	bool		any;			/* some row was to be sent */
} Reading;

/*
 * Prefetches the next row while this one is handled: half of the time of making a record is a
 * wait for memory.  The next row is expected at the same distance in the page as the last one; a
 * wrong guess does no harm.
 */
static void
prefetch_next(const Datum *values)
{
	static const char *last = NULL;
	const char *row = DatumGetPointer(values[COL_EVENT_ID]);
	ptrdiff_t	distance = row - last;

	last = row;
	if (distance > -BLCKSZ && distance < BLCKSZ)
		relay_prefetch(row + distance - HEADER_BYTES, ROW_BYTES);
}

/*
 * Returns a hash of the key of a row, of 64 bits; 0: the row has no key.  Two keys of a topic
 * with the same hash wait for each other, and that is all.  Nobody can search for such keys,
 * because each worker has its own random seed.
 */
uint64
relay_outbox_key(Datum value, bool isnull)
{
	static uint64 seed = 0;
	struct varlena *key;
	uint64		hash;

	if (isnull)
		return 0;
	if (seed == 0 && !pg_strong_random(&seed, sizeof(seed)))
		ereport(ERROR,
				(errcode(ERRCODE_INTERNAL_ERROR),
				 errmsg("could not generate a random number")));
	key = PG_DETOAST_DATUM_PACKED(value);
	hash = DatumGetUInt64(hash_any_extended((const unsigned char *) VARDATA_ANY(key), VARSIZE_ANY_EXHDR(key), seed));
	return hash != 0 ? hash : 1;
}

/* Fills current_row, before making a record of the row can raise an error. */
static void
note_row(const RelayRead *read, const Datum *values, const bool *nulls, int topic, RelayRecord *record)
{
	ItemPointer tid = (ItemPointer) DatumGetPointer(values[COL_CTID]);

	/* from here on, an error is the row's fault */
	current_row.topic = topic;
	current_row.key = 0;
	current_row.leaf = read->leaf;
	current_row.seq = DatumGetInt64(values[COL_SEQ]);
	current_row.block = ItemPointerGetBlockNumber(tid);
	current_row.offset = ItemPointerGetOffsetNumber(tid);
	memcpy(current_row.event_id, DatumGetUUIDP(values[COL_EVENT_ID])->data, sizeof(current_row.event_id));
	current_row.attempts = DatumGetInt32(values[COL_ATTEMPTS]);
	current_row.bytes = relay_convert_guess(values, nulls);
	current_row.partition = RELAY_NONE;
	current_row.key = relay_outbox_key(values[COL_PARTITION_KEY], nulls[COL_PARTITION_KEY]);
	record->key = relay_convert_key(values, nulls);
}

/*
 * Makes the record of a row that can be sent, and gives it to the sink; false: stop reading.
 *
 * The stream sends no record that is larger than a batch.  If a row has such a record, the
 * record is not finished, and the rules leave the row to the probe.
 */
static bool
convert_row(Reading *reading, const Datum *values, const bool *nulls, RelayRecord *record)
{
	int			limit = reading->read->probe ? IDEM_EVENT_MAX_BYTES : RELAY_BATCH_BYTES;

	if (relay_convert(values, nulls, current_row.topic, reading->source, reading->now, limit, record))
	{
		current_row.bytes = relay_record_bytes(record);
		return reading->sink->take(reading->arg, &current_row, record);
	}
	if (reading->read->probe)
		ereport(ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
				 errmsg("payload of an event is too large to be sent")));
	current_row.bytes = RELAY_BATCH_BYTES;
	return reading->sink->look(reading->arg, &current_row, record) == RELAY_VERDICT_SKIP;
}

/*
 * Takes a row from the executor.  False: stop reading.  A record is made only if the row can be
 * sent: that takes most of the time, and a row may be read several times before it is sent.
 */
static bool
read_row(void *arg, const Datum *values, const bool *nulls)
{
	Reading    *reading = arg;
	RelayRecord record;
	RelayVerdict verdict;
	bool		more;
	int			topic;

	prefetch_next(values);
	reading->next = relay_seq_after(DatumGetInt64(values[COL_SEQ]));
	if (!DatumGetBool(values[COL_TO_BE_SENT]))
		return true;
	record.topic = TextDatumGetCString(values[COL_TOPIC]);
	topic = relay_topics_number(record.topic, reading->read->backlog);
	if (topic != RELAY_NONE && reading->sink->skips(reading->arg, topic, DatumGetInt64(values[COL_SEQ])))
		return true;
	flush_commit(DatumGetTransactionId(values[COL_XMIN]));
	if (!reading->any)
		IDEM_TEST_POINT("relay-read");
	reading->any = true;

	note_row(reading->read, values, nulls, topic, &record);
	verdict = reading->sink->look(reading->arg, &current_row, &record);
	more = verdict == RELAY_VERDICT_SKIP;
	if (verdict == RELAY_VERDICT_PRODUCE)
		more = convert_row(reading, values, nulls, &record);
	current_row.leaf = -1;
	return more;
}

/*
 * Reads rows in order of seq, and gives those to be sent to the sink until that wants no more.
 * Returns whether all up to read->upto were read; *next is the first seq that was not.
 */
bool
relay_outbox_read(const RelayRead *read, const char *source, const RelayRowSink *sink, void *arg, int64 *next)
{
	static SPIPlanPtr plans[IDEM_LEAVES];
	Oid			types[3] = {INT8OID, INT8OID, INT4OID};
	Datum		values[3] = {Int64GetDatum(read->from), Int64GetDatum(read->upto), Int32GetDatum(read->limit)};
	Reading		reading = {read, source, sink, arg, GetCurrentTimestamp(), read->from, false};
	int			n;

	n = relay_outbox_rows(plans, READ_ROWS, read->leaf, lengthof(types), types, values, read_row, &reading);
	*next = reading.next;
	return n < read->limit;
}

/*
 * Whether the last error came from a broken row, of which no record could be made.  *row: that
 * row.
 */
bool
relay_outbox_broken_row(RelayRow *row)
{
	bool		broken = current_row.leaf >= 0 && current_row.topic != RELAY_NONE;

	*row = current_row;
	current_row.leaf = -1;
	return broken;
}
