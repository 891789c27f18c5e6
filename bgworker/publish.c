/*-------------------------------------------------------------------------
 *
 * publish.c
 *		Reading rows of the outbox, and sending them.
 *
 * The rules choose what to read and send, outbox/ reads the rows, and producers.c sends them.
 * This file runs the three in a transaction, and tells the rules when it fails.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "utils/errcodes.h"

#include "compat.h"
#include "worker.h"
#include "outbox/outbox.h"
#include "outbox/parked.h"
#include "outbox/paused.h"
#include "crashes.h"
#include "outbox/topics.h"

/*
 * after this time, no further row is read for the probe, so that new rows don't wait; making the
 * record of one large row may take longer
 */
#define PROBE_USEC	10000

/* after this time, a read of other rows ends, or a look at several leaves */
#define READ_USEC	10000

/* ---- reading ---- */

/* the read that began last: an error of the transaction counts as its error */
static RelayRead last_read;

/* the state of a read */
typedef struct Reading
{
	RelayWorker *w;
	const RelayRead *read;
	int64		now;
	int64		next;			/* if stopped: the first seq that was not handled */
	int			sent;
	bool		stopped;
} Reading;

/*
 * Notes that a row was handled.  Returns whether to read on: a read ends after RELAY_READ_ROWS
 * rows that were sent, or after READ_USEC.
 */
static bool
read_on(Reading *reading, const RelayRow *row)
{
	if (reading->stopped)
		return false;
	reading->next = relay_seq_after(row->seq);
	reading->stopped = reading->sent >= RELAY_READ_ROWS || relay_now_usec() - reading->now >= READ_USEC;
	return !reading->stopped;
}

/* Asks the rules whether a row is left to the backlog. */
static bool
skips(void *arg, int topic, int64 seq)
{
	Reading    *reading = arg;

	return relay_rules_left_to_backlog(&reading->w->rules, reading->read, topic, seq);
}

/* Chooses the partition of a row by its key, and asks the rules whether the row may be sent. */
static RelayVerdict
look_at_row(void *arg, RelayRow *row, const RelayRecord *record)
{
	Reading    *reading = arg;
	RelayWorker *w = reading->w;
	int32		partitions;
	RelayVerdict verdict;

	reading->next = row->seq;
	if (row->topic == RELAY_NONE)
		verdict = relay_rules_no_room(&w->rules, reading->read, row, relay_topics_hash(record->topic), reading->now);
	else
	{
		partitions = w->rules.topic[row->topic].partitions;
		if (partitions > 0 && record->key.data != NULL)
			row->partition = relay_partition_of(w->rules.topic[row->topic].partitioner, record->key, partitions);
		verdict = relay_rules_look(&w->rules, reading->read, row, reading->now);
	}
	reading->stopped = verdict == RELAY_VERDICT_STOP;
	if (verdict == RELAY_VERDICT_SKIP && !read_on(reading, row))
		return RELAY_VERDICT_STOP;
	if (verdict == RELAY_VERDICT_PRODUCE)
	{
		relay_crashes_row(row);
		IDEM_TEST_POINT(psprintf("relay-send-%s", record->topic));
	}
	return verdict;
}

/* Sends a row if the rules still allow it, now that the size of its record is known. */
static bool
produce_row(void *arg, const RelayRow *row, const RelayRecord *record)
{
	Reading    *reading = arg;
	RelayWorker *w = reading->w;
	uint64_t	ticket;

	switch (relay_rules_row(&w->rules, reading->read, row, reading->now, &ticket))
	{
		case RELAY_VERDICT_SKIP:
			break;
		case RELAY_VERDICT_STOP:
			reading->stopped = true;
			break;
		case RELAY_VERDICT_PRODUCE:
			relay_producers_send(w, RELAY_PRODUCER_STREAM, record, row, ticket, &reading->stopped);
			reading->sent++;
			break;
		case RELAY_VERDICT_PROBE:
			relay_producers_send(w, RELAY_PRODUCER_PROBE, record, row, ticket, &reading->stopped);
			break;
	}
	return read_on(reading, row);
}

/*
 * Reads rows and sends them.  True: all rows up to read->upto were handled; false: *next is the
 * first seq that was not.
 */
static bool
produce_read(RelayWorker *w, const RelayRead *read, int64 *next)
{
	static const RelayRowSink sink = {skips, look_at_row, produce_row};
	Reading		reading = {w, read, relay_now_usec(), read->from, 0, false};
	bool		complete;

	relay_crashes_busy();
	complete = relay_outbox_read(read, w->source, &sink, &reading, next);
	relay_program_send();
	if (reading.stopped)
		*next = reading.next;
	return complete && !reading.stopped;
}

/*
 * Looks for the first unpublished row among the next rows of a leaf.  False: all of them are
 * published, and the leaf has more rows.
 */
static bool
peek(RelayWorker *w, const RelayRead *read)
{
	int64		seq = 0;
	int64		looked_to = RELAY_SEQ_MAX;
	bool		found;

	IDEM_TEST_POINT("relay-look");
	found = relay_outbox_first(read, &seq, &looked_to);
	relay_rules_peeked(&w->rules, read, found, seq, looked_to);
	return found || looked_to == RELAY_SEQ_MAX;
}

/* Tells the rules about a parked row. */
static bool
hold_row(void *arg, const RelayRow *row)
{
	RelayWorker *w = arg;

	return relay_rules_hold(&w->rules, row);
}

/*
 * Does what the crashes of earlier workers ask for: parks the row that has caused them, or pauses
 * the relay.  Returns whether something was written.
 */
static bool
look_at_crashes(void)
{
	RelayRefusal refusal = {.park = true};
	bool		wrote = false;

	switch (relay_crashes_cause(&refusal.row))
	{
		case RELAY_CRASH_NONE:
			return false;
		case RELAY_CRASH_ROW:
			refusal.attempts = refusal.row.attempts + 1;
			wrote = relay_parked_note(&refusal, "the worker of the relay has crashed twice while it sent this event");
			if (wrote)
				ereport(WARNING,
						(errmsg("idem relay: the worker has crashed twice while it sent an event, which is parked now"),
						 errdetail("The event has seq " INT64_FORMAT " in idem.outbox_%02d.", refusal.row.seq, refusal.row.leaf)));
			break;
		case RELAY_CRASH_UNKNOWN:
			wrote = relay_paused_add("died twice");
			break;
	}
	if (!wrote)
		relay_crashes_noted();	/* the last transaction has done it */
	return wrote;
}

/*
 * Whether the relay may publish, or is paused.  If there is a new reason to pause, or a row to be
 * parked, this transaction writes that, and the answer is false.  The next one finds it: so it
 * counts only if it was committed.
 */
static bool
may_publish(RelayWorker *w)
{
	if (look_at_crashes() || relay_paused_look())
		return false;
	w->paused = relay_paused();
	w->looked = true;
	/* rows that librdkafka has must not go out later: the next worker has none */
	w->restart |= w->paused && w->rules.in_flight + w->rules.acknowledged + w->rules.refused > 0;
	return !w->paused;
}

/*
 * Looks for the extension, and whether the relay may publish.  The worker does so before it starts
 * the Kafka program.
 */
static void
look_first(RelayWorker *w, void *arg)
{
	(void) arg;
	if (relay_begin(w))
		(void) may_publish(w);
	relay_outbox_end();
}

/* Reads the parked rows, and before them whether the relay is paused. */
static void
read_parked(RelayWorker *w)
{
	w->look_at_parked = false;	/* a failure is not repeated at once */
	if (!relay_parked_lock(w->rules.holds_wanted) || !may_publish(w))
		return;
	relay_rules_holds_begin(&w->rules);
	relay_parked_read(hold_row, w);
	relay_rules_holds_end(&w->rules, relay_now_usec());
}

/* Reads the next rows, and sends them. */
static void
read_rows(RelayWorker *w, int64 now)
{
	RelayRead	read;
	int64		next;

	while (relay_rules_next_read(&w->rules, &read, now))
	{
		bool		complete;

		CHECK_FOR_INTERRUPTS();
		last_read = read;
		if (!relay_outbox_lock(read.leaf, true))
			break;
		if (read.peek)
		{
			/* a large leaf takes seconds: reports are heard, and marks written, before the next one */
			if (peek(w, &read) && relay_now_usec() - now < READ_USEC)
				continue;
			break;
		}
		complete = produce_read(w, &read, &next);
		relay_rules_read_done(&w->rules, &read, complete, next);
		if (!read.old || !complete)
			break;
	}
}

/* Reads the parked rows if the rules want them.  If not, reads the next rows, and sends them. */
static void
read_and_produce(RelayWorker *w, void *arg)
{
	const int64 *now = arg;		/* the time that relay_rules_wants_read was given */

	last_read.probe = false;
	if (relay_begin(w) && !w->restart)
	{
		relay_commits_pending(w);	/* first: it may want the parked rows */
		if (w->rules.holds_wanted || w->look_at_parked)
			read_parked(w);
		else
			read_rows(w, *now);
	}
	relay_outbox_end();
	IDEM_TEST_POINT("relay-produced");
}

/* Reads the rows that are due for the probe, and sends them. */
static void
read_probes(RelayWorker *w, void *arg)
{
	bool	   *any = arg;
	RelayRead	read;
	int64		next;
	int64		begun = relay_now_usec();
	int64		now = begun;

	last_read.probe = false;
	if (relay_begin(w) && !w->restart)
	{
		relay_commits_pending(w);
		while (!w->rules.holds_wanted && now - begun < PROBE_USEC && relay_rules_next_probe(&w->rules, &read, now))
		{
			*any = true;
			last_read = read;
			if (relay_outbox_lock(read.leaf, false))
			{
				produce_read(w, &read, &next);
				relay_rules_probe_done(&w->rules, &read);
			}
			else
				relay_rules_probe_later(&w->rules, &read, relay_now_usec());
			now = relay_now_usec();
		}
	}
	relay_outbox_end();
}

/* Tells the rules that reading raised an error, and whether a broken row was the cause. */
static void
reading_failed(RelayWorker *w)
{
	RelayRow	row;
	RelayClass	class = relay_rows_at_fault(w->error) ? RELAY_CLASS_ROW : RELAY_CLASS_TRANSIENT;
	/* an operator may cancel the statement while a row is converted: that is not the row's fault */
	bool		interrupted = ERRCODE_TO_CATEGORY(w->error->sqlerrcode) == ERRCODE_OPERATOR_INTERVENTION;
	uint64		ticket;

	if (relay_cancelled(w->error))
		return;
	if (!relay_outbox_broken_row(&row) || interrupted)
	{
		if (last_read.probe)
			relay_rules_probe_later(&w->rules, &last_read, relay_now_usec());
		else
			relay_rules_read_failed(&w->rules, relay_now_usec());
		return;
	}
	ticket = relay_rules_broken(&w->rules, &last_read, &row, class, relay_now_usec());
	if (ticket == 0)
		return;					/* the row may not be sent now */
	relay_count_failure(w, row.topic, class,
						psprintf("event " INT64_FORMAT " of idem.outbox_%02d: %s", row.seq, row.leaf, w->error->message));
	relay_producers_note_text(ticket, w->error->message);
}

/* Looks for the first unpublished row of a leaf of which nothing is known. */
static void
look_at_leaf(RelayWorker *w, void *arg)
{
	const RelayRead *read = arg;

	/* the position includes all hints so far: they must not set it back after this look */
	w->rules.pass[RELAY_FRONT].leaf[read->leaf].lowered = false;
	if (relay_begin(w) && relay_outbox_lock(read->leaf, true))
		peek(w, read);
	relay_outbox_end();
}

/*
 * While the relay is paused, finds out what waits, for idem.relay_status.  False: that is
 * known, or can't be found out now.
 */
static bool
look_only(RelayWorker *w)
{
	RelayRead	read;

	return relay_rules_next_unread(&w->rules, &read) && relay_attempt(w, look_at_leaf, &read);
}

/*
 * Reads rows for the probe and then other rows, and sends them.  False: there was nothing to
 * read.
 */
bool
relay_produce(RelayWorker *w)
{
	bool		any = false;
	int64		now = relay_now_usec();

	if (!w->looked && now >= w->rules.read_not_before)
	{
		if (!relay_attempt(w, look_first, NULL))
			relay_rules_read_failed(&w->rules, now);
		return true;
	}
	if (w->paused)
		return look_only(w);
	if (w->stream == 0)
		return false;
	relay_outbox_limit_repeats(w->rules.in_flight + w->rules.acknowledged + RELAY_READ_ROWS, w->rules.window_rows);

	/*
	 * Nothing is sent while parked rows are to be read, since idem.paused is read with them.  After
	 * an error here, the other rows are still read.
	 */
	if (!w->rules.holds_wanted && relay_rules_wants_probe(&w->rules, relay_now_usec()) && !relay_attempt(w, read_probes, &any))
		reading_failed(w);
	now = relay_now_usec();
	if (!relay_rules_wants_read(&w->rules, now))
		return any;
	if (!relay_attempt(w, read_and_produce, &now))
		reading_failed(w);
	return true;
}
