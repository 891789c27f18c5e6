/*-------------------------------------------------------------------------
 *
 * standalone/mark.c
 *		Marking rows as published, over libpq.
 *
 *-------------------------------------------------------------------------
 */
#include "standalone.h"
#include "core/statements.h"

#define FLUSH_MARKS		"SELECT idem.relay_flush()"
#define READ_CLOCK		"SELECT clock_timestamp()"

#define SQLSTATE_TRIGGERED_ACTION	"09000"

typedef struct Marking
{
	/* the parameters of MARKS; their memory is reused */
	DbArray		seqs;
	DbArray		ids;
	DbArray		partitions;
	DbArray		offsets;

	int			unflushed;		/* rows that were marked since the last flush */
} Marking;

static Marking marking;

static int
compare_seqs(const void *a, const void *b)
{
	int64_t		first = ((const RelayMark *) a)->seq;
	int64_t		second = ((const RelayMark *) b)->seq;

	return (first > second) - (first < second);
}

static void
fill_arrays(const RelayMark *marks, int n)
{
	array_begin(&marking.seqs, TYPE_INT8, n);
	array_begin(&marking.ids, TYPE_UUID, n);
	array_begin(&marking.partitions, TYPE_INT4, n);
	array_begin(&marking.offsets, TYPE_INT8, n);
	for (int i = 0; i < n; i++)
	{
		const RelayMark *mark = &marks[i];

		array_add_int(&marking.seqs, mark->seq, sizeof(int64_t));
		array_add(&marking.ids, mark->event_id, sizeof(mark->event_id));
		array_add_int(&marking.partitions, mark->partition, sizeof(int32_t));
		array_add_int(&marking.offsets, mark->kafka_offset, sizeof(int64_t));
	}
}

/* Returns the number of rows that the statement has updated or found. */
static int
run_mark(const char *sql, int leaf)
{
	PGresult   *result = db_run(sql, leaf,
								DB_WITH(DB_ARRAY(marking.seqs),
										DB_ARRAY(marking.ids),
										DB_ARRAY(marking.partitions),
										DB_ARRAY(marking.offsets)));

	return (int) strtol(PQcmdTuples(result), NULL, 10);
}

int
relay_outbox_mark(RelayWorker *w, int leaf, RelayMark *marks, int n)
{
	int			left;

	(void) w;
	qsort(marks, n, sizeof(*marks), compare_seqs);	/* Kafka's order would visit a page once for each partition */
	fill_arrays(marks, n);
	left = n - run_mark(MARK_ROWS, leaf);
	if (left > 0 && run_mark(FIND_UNMARKED, leaf) > 0)
		relay_host_raise(SQLSTATE_TRIGGERED_ACTION, relay_format(NOT_MARKED, leaf));
	return left;
}

int64_t
relay_outbox_end_marks(void)
{
	db_queue(READ_CLOCK, NO_LEAF, DB_NONE);
	return db_int(db_commit(), 0, 0);
}

void
relay_outbox_marked(RelayWorker *w, int n)
{
	(void) w;
	marking.unflushed += n;
}

/* The flush goes with the next round trip, so before any row is sent.  If it fails, so does that transaction. */
void
relay_outbox_limit_repeats(RelayWorker *w, int in_flight)
{
	if (marking.unflushed == 0 || in_flight + batch_most_sent(&w->rules) + marking.unflushed <= w->rules.window_rows)
		return;
	marking.unflushed = 0;
	db_begin(false);
	db_queue(FLUSH_MARKS, NO_LEAF, DB_NONE);
	db_queue("COMMIT", NO_LEAF, DB_NONE);
}
