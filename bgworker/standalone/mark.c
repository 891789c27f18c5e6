/*-------------------------------------------------------------------------
 *
 * standalone/mark.c
 *		Marking rows as published, over libpq.
 *
 *-------------------------------------------------------------------------
 */
#include "standalone.h"
#include "core/statements.h"

/* rows that were marked since the last flush */
static int	unflushed = 0;

static DbArray tids, seqs, ids, partitions, offsets;

/* Returns the number of rows that the statement has updated or found. */
static int
run_mark(const char *sql, int leaf)
{
	PGresult   *result = db_run(sql, leaf, DB_WITH(DB_ARRAY(tids), DB_ARRAY(seqs), DB_ARRAY(ids), DB_ARRAY(partitions), DB_ARRAY(offsets)));

	return (int) strtol(PQcmdTuples(result), NULL, 10);
}

int
relay_outbox_mark(RelayWorker *w, int leaf, RelayMark *marks, int n)
{
	int			left;

	(void) w;
	array_begin(&tids, TYPE_TID, n);
	array_begin(&seqs, TYPE_INT8, n);
	array_begin(&ids, TYPE_UUID, n);
	array_begin(&partitions, TYPE_INT4, n);
	array_begin(&offsets, TYPE_INT8, n);
	for (const RelayMark *mark = marks; mark < marks + n; mark++)
	{
		array_add_int(&tids, (int64_t) mark->block << 16 | mark->offset, 6);
		array_add_int(&seqs, mark->seq, 8);
		array_add(&ids, mark->event_id, sizeof(mark->event_id));
		array_add_int(&partitions, mark->partition, 4);
		array_add_int(&offsets, mark->kafka_offset, 8);
	}
	left = n - run_mark(MARK_ROWS, leaf);
	if (left > 0)
		left -= run_mark(MARK_MOVED_ROWS, leaf);
	if (left > 0 && run_mark(FIND_UNMARKED, leaf) > 0)
		relay_host_raise("09000", relay_format(NOT_MARKED, leaf));
	return left;
}

void
relay_outbox_marked(RelayWorker *w, int n)
{
	(void) w;
	unflushed += n;
}

static void
flush(RelayWorker *w, void *arg)
{
	(void) w;
	(void) arg;
	unflushed = 0;				/* a failure is logged, and not retried at once */
	db_begin(false);
	db_queue("SELECT idem.relay_flush()", 0, DB_NONE);
	db_commit();
}

void
relay_outbox_limit_repeats(RelayWorker *w, int in_flight)
{
	if (unflushed > 0 && in_flight + unflushed > w->rules.window_rows)
		(void) relay_attempt(w, flush, NULL);
}
