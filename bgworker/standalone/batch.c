/*-------------------------------------------------------------------------
 *
 * standalone/batch.c
 *		How many rows a read fetches.
 *
 * Each batch costs round trips, and the rows that the rules don't take are fetched again.  So a batch is as large as
 * the room in the window.  A partition may be full before the window is: that limit is learned from the reads that
 * it has stopped.  A wrong guess costs only time.
 *
 *-------------------------------------------------------------------------
 */
#include "core/reading.h"
#include "standalone.h"

#define MIN_ROWS		16

/* the bytes of all values of a batch, and the least share of one in a batch that is to be sent */
#define BATCH_BYTES		4000000
#define MIN_SHARE		8000

/* what the last reads of a pass have shown */
typedef struct Experience
{
	int			taken;			/* rows that were in flight when the rules last stopped a read */
	int			more;			/* rows to try beyond those; doubles until they stop one again */
	int			fitting;		/* rows of the last size that fill half of BATCH_BYTES */
	int			record_bytes;	/* of the last row */
	bool		skips;			/* the last batch was full, and none of its rows was sent */
} Experience;

static Experience passes[RELAY_PASSES];

/* Two reads fit into the three quarters of the window that a pass may use: Kafka stores one while the next is read. */
int
batch_most_sent(const RelayRules *rules)
{
	return Max(rules->window_rows * 3 / 8, 1);
}

/* What is left of the window's rows or bytes for a pass; compare relay_share_used. */
static int64_t
room(const RelayRules *rules, int pass, int64_t window, int64_t used, int64_t by_backlogs)
{
	int64_t		own = pass == RELAY_FRONT ? used - by_backlogs : by_backlogs;

	return rules->any_backlog ? Min(window - used, window * 3 / 4 - own) : window - used;
}

static int
rows_that_fit(const RelayRules *rules, int pass, int record_bytes)
{
	int			used = rules->in_flight + rules->acknowledged + rules->refused;
	int64_t		rows = room(rules, pass, rules->window_rows, used, rules->backlog_rows);
	int64_t		bytes = room(rules, pass, rules->window_bytes, rules->bytes, rules->backlog_bytes);

	return (int) Min(rows, bytes / Max(record_bytes, 1));
}

int
batch_rows(const RelayRules *rules, const RelayRead *read)
{
	const Experience *last = &passes[read->backlog];
	int			rows = Max(last->taken - rules->in_flight, 0) + last->more;

	rows = Min(rows, last->fitting);
	if (!last->skips)
	{
		rows = Min(rows, batch_most_sent(rules));
		rows = Min(rows, rows_that_fit(rules, read->backlog, last->record_bytes));
	}
	rows = Max(rows, MIN_ROWS);
	return Min(rows, read->limit);
}

/* The largest value that comes with a batch of so many rows.  Larger ones take a round trip each. */
int
batch_value_bytes(const RelayRules *rules, int rows)
{
	return Max(BATCH_BYTES / rows, rows <= batch_most_sent(rules) ? MIN_SHARE : 0);
}

/* Of a batch of up to limit rows, a read has used some, which had so many bytes. */
void
batch_learn(const RelayReading *reading, int limit, int used, int64_t bytes)
{
	Experience *last = &passes[reading->read->backlog];
	int64_t		fitting = (int64_t) used * BATCH_BYTES / 2 / Max(bytes, 1);

	last->fitting = (int) Min(fitting, RELAY_LOOK_ROWS);
	last->record_bytes = reading->row.bytes;
	last->skips = used == limit && reading->sent == 0;
	if (used == limit)
		last->more = Min(Max(2 * last->more, MIN_ROWS), RELAY_LOOK_ROWS);
	else if (reading->stopped)
	{
		last->taken = reading->w->rules.in_flight;
		last->more = MIN_ROWS;
	}
}
