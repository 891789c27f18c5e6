/*-------------------------------------------------------------------------
 *
 * server/read.c
 *		Reading rows of the outbox, inside the server.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/transam.h"
#include "access/xlog.h"
#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"
#include "utils/uuid.h"

#include "common/compat.h"
#include "failover/idem_standby.h"
#include "convert.h"
#include "crashes.h"
#include "outbox.h"

/* transactions after which the whole WAL is flushed again: see flush_commit */
#define FLUSH_ALL_XIDS	1000000

/*
 * Published rows are read as well, and skipped.  So LIMIT bounds the time of a read, even if a
 * million published rows come first.
 */
#define READ_ROWS \
	"SELECT " RELAY_COLUMNS " FROM ONLY idem.outbox_## WHERE seq BETWEEN $1 AND $2 ORDER BY seq LIMIT $3"

/* the part of a row that is prefetched: bytes before its event id, and bytes in all */
#define HEADER_BYTES	64
#define ROW_BYTES		704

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

/* Takes a row from the executor.  False: stop reading. */
static bool
read_row(void *arg, const Datum *values, const bool *nulls)
{
	RelayReading *reading = arg;
	RelayRow   *row = &reading->row;
	ItemPointer tid = (ItemPointer) DatumGetPointer(values[COL_CTID]);
	const char *topic = NULL;
	RelayEvent	event;

	prefetch_next(values);
	if (DatumGetBool(values[COL_TO_BE_SENT]))
		topic = TextDatumGetCString(values[COL_TOPIC]);
	if (!relay_reading_wants(reading, DatumGetInt64(values[COL_SEQ]), topic))
		return true;
	flush_commit(DatumGetTransactionId(values[COL_XMIN]));

	reading->in_row = true;
	row->block = ItemPointerGetBlockNumber(tid);
	row->offset = ItemPointerGetOffsetNumber(tid);
	memcpy(row->event_id, DatumGetUUIDP(values[COL_EVENT_ID])->data, sizeof(row->event_id));
	row->attempts = DatumGetInt32(values[COL_ATTEMPTS]);
	row->bytes = relay_convert_guess(values, nulls);
	row->key = relay_outbox_key(values[COL_PARTITION_KEY], nulls[COL_PARTITION_KEY]);
	reading->record.key = relay_convert_key(values, nulls);
	if (relay_reading_look(reading))
	{
		relay_crashes_row(row);
		relay_reading_send(reading, relay_convert(values, nulls, reading->limit, &event) ? &event : NULL);
	}
	if (reading->sent >= RELAY_READ_ROWS || relay_now_usec() - reading->now >= READ_USEC)
		reading->stopped = true;
	return !reading->stopped;
}

bool
relay_outbox_read(RelayReading *reading)
{
	static SPIPlanPtr plans[IDEM_LEAVES];
	const RelayRead *read = reading->read;
	Oid			types[3] = {INT8OID, INT8OID, INT4OID};
	Datum		values[3] = {Int64GetDatum(read->from), Int64GetDatum(read->upto), Int32GetDatum(read->limit)};
	int			rows;

	relay_crashes_busy();
	rows = relay_outbox_rows(plans, READ_ROWS, read->leaf, lengthof(types), types, values, read_row, reading);
	return rows < read->limit;
}
