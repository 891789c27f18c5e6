/*-------------------------------------------------------------------------
 *
 * core/publish.c
 *		Reading rows of the outbox, and sending them.
 *
 * The rules choose what to read and send, the host reads the rows, and reading.c sends them.
 * This file runs the three in a transaction, and tells the rules when it fails.
 *
 *-------------------------------------------------------------------------
 */
#include "reading.h"

/*
 * after this time, no further row is read for the probe, so that new rows don't wait; making the
 * record of one large row may take longer
 */
#define PROBE_USEC	10000

/* ---- reading ---- */

/* the read that began last: an error of the transaction counts as its error */
static RelayRead last_read;
static RelayReading reading;

/*
 * Reads rows and sends them.  True: all rows up to read->upto were handled; false: *next is the
 * first seq that was not.
 */
static bool
produce_read(RelayWorker *w, const RelayRead *read, int64_t *next)
{
	bool		complete;

	reading = (RelayReading) {.w = w,.read = read,.now = relay_now_usec(),.timestamp = relay_timestamp(),
		.limit = read->probe ? IDEM_EVENT_MAX_BYTES : RELAY_BATCH_BYTES,.next = read->from,.sent = reading.sent};
	complete = relay_outbox_read(&reading);
	relay_program_send();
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
	int64_t		seq = 0;
	int64_t		looked_to = RELAY_SEQ_MAX;
	bool		found;

	RELAY_TEST_POINT("relay-look");
	found = relay_outbox_first(read, false, &seq, &looked_to);
	/* without a position, the leaf may be full of published rows, and all of it is searched */
	if (!found && looked_to != RELAY_SEQ_MAX && read->from == RELAY_SEQ_MIN)
	{
		/* that can take minutes, so the status says it first, and the next iteration comes back here */
		if (w->scanning != RELAY_SCAN_WHOLE)
		{
			relay_host_log(RELAY_LOG, "scanning the whole outbox for unpublished events", NULL, NULL);
			w->scanning = RELAY_SCAN_WHOLE;
			return false;
		}
		RELAY_TEST_POINT("relay-scan");
		found = relay_outbox_first(read, true, &seq, &looked_to);
	}
	else if (!found && looked_to != RELAY_SEQ_MAX)
		w->passed_rows += read->limit;
	relay_rules_peeked(&w->rules, read, found, seq, looked_to);
	return found || looked_to == RELAY_SEQ_MAX;
}

/* Tells the rules about a parked row. */
static bool
hold_row(void *arg, const char *topic, RelayRow *row)
{
	RelayWorker *w = arg;

	row->topic = relay_topics_number(topic, false);
	if (row->topic == RELAY_NONE)
		relay_host_raise("53400", relay_format("the relay has too many topics to add topic \"%s\" of a parked event", topic));
	return relay_rules_hold(&w->rules, row);
}

/*
 * Whether the relay may publish, or is paused.  If there is a new reason to pause, or a row to be
 * parked, this transaction writes that, and the answer is false.  The next one finds it: so it
 * counts only if it was committed.
 */
static bool
may_publish(RelayWorker *w)
{
	if (relay_paused_look())
		return false;
	w->paused = relay_paused();
	w->looked = true;
	if (w->was_paused && !w->paused)
		for (int topic = 0; topic < w->rules.ntopics; topic++)
			relay_rules_ask_anew(&w->rules, topic);
	w->was_paused = w->paused;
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
	if (relay_begin(w, false))
		(void) may_publish(w);
	relay_outbox_end();
}

/*
 * Locks all leaves before their parked rows are read.  False: this transaction can't read them
 * all.
 */
static bool
lock_leaves(bool wait)
{
	bool		locked = true;

	for (int leaf = 0; leaf < RELAY_LEAVES; leaf++)
		locked &= relay_outbox_lock(leaf, wait);
	return locked;
}

/* Reads the parked rows, and before them whether the relay is paused. */
static void
read_parked(RelayWorker *w)
{
	w->look_at_parked = false;	/* a failure is not repeated at once */
	if (!lock_leaves(w->rules.holds_wanted) || !may_publish(w))
		return;
	relay_rules_holds_begin(&w->rules);
	relay_parked_read(hold_row, w);
	relay_rules_holds_end(&w->rules, relay_now_usec());
	if (w->rules.held_topics > w->rules.paused_topics)
		relay_note_error(w, "too many keys have parked events, so all events of their topic wait: see idem.stopped_topics");
}

/* Reads the next rows, and sends them. */
static void
read_rows(RelayWorker *w, int64_t now)
{
	RelayRead	read;
	int64_t		next;

	while (relay_rules_next_read(&w->rules, &read, now))
	{
		bool		complete;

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

typedef struct Turn
{
	int64_t		now;
	bool		wanted;			/* the rules want to read at that time */
} Turn;

/* Reads the parked rows if the rules want them.  If not, reads the next rows, and sends them. */
static void
read_and_produce(RelayWorker *w, void *arg)
{
	Turn	   *turn = arg;
	bool		begun;

	last_read.probe = false;
	reading.sent = 0;
	begun = relay_begin(w, true);
	turn->wanted |= relay_rules_wants_read(&w->rules, turn->now);	/* the host may just have heard of rows */
	if (begun && turn->wanted && !w->restart)
	{
		if (w->rules.holds_wanted || w->look_at_parked)
			read_parked(w);
		else
			read_rows(w, turn->now);
	}
	relay_outbox_end();
	if (turn->wanted)
		RELAY_TEST_POINT("relay-produced");
}

/* Reads the rows that are due for the probe, and sends them. */
static void
read_probes(RelayWorker *w, void *arg)
{
	bool	   *any = arg;
	RelayRead	read;
	int64_t		next;
	int64_t		begun = relay_now_usec();
	int64_t		now = begun;

	last_read.probe = false;
	reading.sent = 0;
	if (relay_begin(w, true) && !w->restart)
	{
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
	RelayRow	row = reading.row;
	bool		broken = reading.in_row && row.topic != RELAY_NONE;
	RelayClass	class = relay_rows_at_fault(w->error->sqlstate) ? RELAY_CLASS_ROW : RELAY_CLASS_TRANSIENT;
	/* an operator may cancel the statement while a row is converted: that is not the row's fault */
	bool		interrupted = strncmp(w->error->sqlstate, "57", 2) == 0;
	uint64_t	ticket;

	reading.in_row = false;
	if (relay_cancelled(w->error))
		return;
	if (!broken || interrupted)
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
						relay_format("event %" PRId64 " of idem.outbox_%02d: %s", row.seq, row.leaf, w->error->message));
	relay_producers_note_text(ticket, w->error->message);
}

/* Looks for the first unpublished row of a leaf of which nothing is known. */
static void
look_at_leaf(RelayWorker *w, void *arg)
{
	const RelayRead *read = arg;

	relay_rules_read_begins(&w->rules, read);
	if (relay_begin(w, false) && relay_outbox_lock(read->leaf, true))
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
	int64_t		now = relay_now_usec();
	Turn		turn;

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
	relay_outbox_limit_repeats(w, w->rules.in_flight + w->rules.acknowledged);

	/*
	 * Nothing is sent while parked rows are to be read, since idem.paused is read with them.  After
	 * an error here, the other rows are still read.
	 */
	if (!w->rules.holds_wanted && relay_rules_wants_probe(&w->rules, relay_now_usec()) && !relay_attempt(w, read_probes, &any))
		reading_failed(w);
	turn.now = relay_now_usec();
	turn.wanted = relay_rules_wants_read(&w->rules, turn.now);
	if (!turn.wanted && !w->poll_due)
		return any;
	if (!relay_attempt(w, read_and_produce, &turn) && turn.wanted)
		reading_failed(w);
	return true;
}
