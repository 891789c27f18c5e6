/*-------------------------------------------------------------------------
 *
 * core/writeback.c
 *		What the worker writes into the outbox: marks of published rows, and refusals.
 *
 *-------------------------------------------------------------------------
 */
#include "host.h"

/* most refusals that one transaction notes */
#define REFUSALS	100

/* marks of one leaf, written by one transaction */
typedef struct Marking
{
	int			leaf;
	int			n;
	int			missing;		/* rows that are gone, or were marked by somebody else */
	int64_t		marked_at;
	RelayMark	mark[RELAY_MARKS_MAX];
} Marking;

static void
write_marks(RelayWorker *w, void *arg)
{
	Marking    *marking = arg;
	uint32_t	outbox = w->outbox;

	marking->missing = marking->n;
	/* after DROP and CREATE EXTENSION, the rows to be marked are gone */
	if (relay_begin(w, false) && w->outbox == outbox)
	{
		marking->missing = relay_outbox_mark(w, marking->leaf, marking->mark, marking->n);
		RELAY_TEST_POINT("relay-marked");
	}
	marking->marked_at = relay_outbox_end_marks();
}

/* Tells the rules and idem.relay_status that marks are committed. */
static void
end_marking(RelayWorker *w, const Marking *marking)
{
	relay_outbox_marked(w, marking->n);
	relay_rules_marked(&w->rules, marking->leaf, marking->mark, marking->n);
	relay_count_marks(w, marking->n - marking->missing, marking->missing, marking->marked_at);
}

/* Writes the marks that are due, in one transaction for each leaf. */
static void
mark(RelayWorker *w)
{
	static Marking marking;		/* it is large */
	int64_t		now = relay_now_usec();
	uint64_t	done = 0;

	if (!relay_rules_mark_due(&w->rules, now))
		return;
	RELAY_TEST_POINT("relay-before-mark");
	while (relay_rules_mark_due(&w->rules, now) &&
		   (marking.leaf = relay_rules_next_marks(&w->rules, done)) != RELAY_NONE)
	{
		done |= UINT64_C(1) << marking.leaf;
		marking.n = relay_rules_to_mark(&w->rules, marking.leaf, marking.mark, now);
		if (marking.n == 0)
			continue;
		if (relay_attempt(w, write_marks, &marking))
			end_marking(w, &marking);
		else if (relay_cancelled(w->error))
			break;				/* drain writes the marks before the worker ends */
		else
			relay_rules_mark_failed(&w->rules, marking.leaf, marking.mark, marking.n,
									relay_rows_at_fault(w->error->sqlstate), relay_now_usec());
	}
}

/* refusals that are being noted */
typedef struct Noting
{
	int			most;
	int			n;
	RelayRefusal refusal[REFUSALS];
	bool		found[REFUSALS];
} Noting;

static void
note_refusals(RelayWorker *w, void *arg)
{
	Noting	   *noting = arg;

	if (relay_begin(w, false))
		for (noting->n = 0; noting->n < noting->most; noting->n++)
		{
			RelayRefusal *refusal = &noting->refusal[noting->n];

			if (!relay_rules_nth_refusal(&w->rules, noting->n, refusal, relay_now_usec()))
				break;
			noting->found[noting->n] = relay_parked_note(refusal, relay_producers_text(refusal->ticket));
		}
	relay_outbox_end();
}

static void
log_parked(const RelayRefusal *refusal)
{
	char		message[64];

	snprintf(message, sizeof(message), "an event was refused %d time%s and is parked", refusal->attempts, refusal->attempts == 1 ? "" : "s");
	relay_host_log(RELAY_LOG, message,
				   relay_format("The event has seq %" PRId64 " in idem.outbox_%02d; %s.", refusal->row.seq, refusal->row.leaf,
								relay_producers_text(refusal->ticket)),
				   relay_refusal_hint(relay_producers_text(refusal->ticket)));
}

/* Notes refusals in the table, and parks the rows that have no attempt left. */
static void
note(RelayWorker *w)
{
	static int	most = REFUSALS;	/* 1 after an error, then twice as many each time */
	Noting	   *noting;
	RelayRefusal first;

	if (!relay_rules_nth_refusal(&w->rules, 0, &first, relay_now_usec()))
		return;
	noting = &(Noting) {.most = most};
	if (!relay_attempt(w, note_refusals, noting))
	{
		most = 1;
		relay_rules_note_failed(&w->rules, relay_now_usec());
		return;
	}
	most = Min(most * 2, REFUSALS);
	for (int i = 0; i < noting->n; i++)
	{
		if (noting->refusal[i].park && noting->found[i])
			log_parked(&noting->refusal[i]);
		relay_rules_noted(&w->rules, &noting->refusal[i], noting->found[i], relay_now_usec());
	}
}

/* Writes the marks and refusals that are due. */
void
relay_write(RelayWorker *w)
{
	mark(w);
	note(w);
}
