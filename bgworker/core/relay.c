/*-------------------------------------------------------------------------
 *
 * core/relay.c
 *		The loop that publishes the outbox of one database.
 *
 * README.md explains the words, and follows an event through the files.
 *
 * The worker waits for commits, of which the host tells, and for the Kafka program's socket.  Reading and
 * marking are short transactions, and none is open while the worker waits for Kafka.
 *
 * A row is marked after Kafka has stored it.  If the worker dies in between, the next worker
 * finds the row unmarked, and sends it again with the same event id.  So a crash loses no event,
 * and repeats no more events than the window holds.
 *
 *-------------------------------------------------------------------------
 */
#include <ctype.h>

#include "host.h"

/* a worker that has nothing to do for so long gives its place to another database */
#define REST_USEC		INT64_C(2000000)

/* a start that has read so many published rows says why it is slow */
#define FAR_BEHIND_ROWS	(5 * RELAY_LOOK_ROWS)

_Static_assert(REST_USEC >= SILENT_SEC * INT64_C(1000000), "a worker that waits for an answer of Kafka does not rest");

static int64_t
watch_program(const RelayWorker *w)
{
	return relay_program_watch(!w->opened || w->rules.in_flight > 0 || relay_client_is_asking(), relay_now_usec());
}

/* Sleeps until a time, or until the host or the Kafka program needs attention. */
static void
sleep_until(RelayWorker *w, int64_t wake_at, bool resting)
{
	int64_t		watch_at = watch_program(w);

	relay_host_sleep(w, Min(wake_at, Min(watch_at, w->standby_at)), resting);
}

/*
 * Under load, lets new rows gather, so that they share a read, its requests and a mark.  Neither a commit nor a
 * report ends this pause.  It ends when a standby is to be polled, and there is none while records have yet to
 * reach the Kafka program.
 */
static void
gather(RelayWorker *w)
{
	int64_t		usec = Min(relay_rules_gather_until(&w->rules), w->standby_at) - relay_now_usec();

	if (usec > 0 && wire_pending(&relay_program.output) == 0)
		relay_host_gather(usec);
}

/* When the worker has to wake up if nothing wakes it before. */
static int64_t
wake_at(RelayWorker *w)
{
	int64_t		at;

	if (!w->looked)
		return w->rules.read_not_before;
	/* while a question is open, a changed configuration waits for the answer, which makes the socket readable */
	if (w->paused || w->brokers[0] == '\0')
		return w->stream != 0 && relay_client_is_asking() ? RELAY_NEVER : w->try_at;
	/* without a stream, the worker can only try to make it again */
	if (w->stream == 0)
		return Min(w->rules.rebuild_at, w->try_at);
	at = relay_rules_wake_at(&w->rules, relay_now_usec());
	if (w->figures.state == RELAY_RUNNING || w->figures.state == RELAY_RETRYING)
		at = Min(at, w->outage_at);
	return Min(at, relay_client_is_asking() ? relay_producers_silent_at(w) : Min(w->try_at, relay_rules_ask_at(&w->rules)));
}

/* Whether only a commit or a reload can bring something to do.  Then the database needs no other worker after this one. */
bool
relay_is_idle(RelayWorker *w)
{
	return wake_at(w) == RELAY_NEVER && w->figures.state != RELAY_WAITING_FOR_BROKER;
}

/*
 * Whether nothing can be published for so long, since all events that wait were refused, for example.  The next worker can
 * try them again as well, so the launcher need not leave this one its place.
 */
bool
relay_is_resting(RelayWorker *w, int64_t usec)
{
	return w->scanned && w->rules.in_flight + w->rules.acknowledged == 0 &&
		w->outage_at == RELAY_NEVER && wake_at(w) > relay_now_usec() + usec;
}

/*
 * Notes when the worker has looked for events in the whole outbox, or can't go on with that:
 * from then on it may have to give its place to another database.
 */
static void
note_look(RelayWorker *w, bool busy)
{
	RelayRead	unread;

	if (!w->scanned && (!busy || (w->looked && !relay_rules_next_unread(&w->rules, &unread))))
		w->scanned = true;
}

/* Notes when a slow start begins and ends, for the status. */
static void
note_scan(RelayWorker *w, bool busy)
{
	RelayRead	unread;

	if (w->scanning == RELAY_SCAN_WHOLE && !relay_rules_next_unread(&w->rules, &unread))
		w->scanning = RELAY_SCAN_NONE;
	w->caught_up |= !busy && !w->paused;

	if (w->scanning == RELAY_SCAN_FROM_POSITION && w->caught_up)
		w->scanning = RELAY_SCAN_NONE;
	else if (w->scanning == RELAY_SCAN_NONE && !w->caught_up && w->passed_rows >= FAR_BEHIND_ROWS)
	{
		relay_host_log(RELAY_LOG, "scanning the outbox from a position that is far behind", NULL,
					   "An event that waits holds the position back: see idem.stopped_topics.");
		w->scanning = RELAY_SCAN_FROM_POSITION;
	}
}

/*
 * Waits for the reports of the rows in flight, for a time at most, and marks these rows.  So
 * an orderly end repeats no event.
 */
void
relay_drain(RelayWorker *w, int64_t usec)
{
	int64_t		deadline = relay_now_usec() + usec;

	w->restart = true;
	w->standby_at = RELAY_NEVER;
	while (w->stream != 0 && (!w->outage || w->rules.acknowledged > 0) && relay_now_usec() < deadline &&
		   w->rules.in_flight + w->rules.acknowledged > 0)
	{
		sleep_until(w, Min(deadline, relay_now_usec() + 10000), false);
		relay_producers_hear(w);
		relay_write(w);
	}
}

/*
 * The ce_source of the events if idem.source is empty: /idem/ and the percent-encoded name of
 * the database (RFC 3986, section 2.1).
 */
static char *
default_source(const char *database)
{
	char	   *source = relay_allocated(malloc(sizeof("/idem/") + 3 * strlen(database)));
	char	   *end = stpcpy(source, "/idem/");

	for (const unsigned char *c = (const unsigned char *) database; *c != '\0'; c++)
		end += sprintf(end, *c < 0x80 && (isalnum(*c) || strchr("-._~", *c) != NULL) ? "%c" : "%%%02X", *c);
	return source;
}

/*
 * Makes the stream once the worker has looked whether it may publish.  If that fails, the main loop
 * tries again.
 */
static void
open_kafka(RelayWorker *w)
{
	static bool opened = false;

	if (opened || !w->looked || w->outbox == 0 || w->paused || w->brokers[0] == '\0')
		return;
	opened = true;
	relay_program.path = relay_allocated(strdup(relay_host_program()));
	w->stream = relay_client_open(w->config, false);
}

/* Prepares a worker whose host has connected to w->database. */
void
relay_init(RelayWorker *w)
{
	const char *source = relay_host_setting("idem.source");

	w->source = source[0] != '\0' ? relay_allocated(strdup(source)) : default_source(w->database);
	relay_rules_init(&w->rules);
	relay_topics_begin(&w->rules);
	relay_connection_begin(w);
	relay_standby_poll(w);
	w->figures.started_at = relay_timestamp();
	w->figures.hint[0] = '\0';	/* the last worker has written it */
	relay_host_clip(w->figures.brokers, w->brokers, sizeof(w->figures.brokers));
}

/* Publishes until SIGTERM, until the worker has to restart, or until idem is gone.  relay_drain comes next. */
void
relay_loop(RelayWorker *w)
{
	for (;;)
	{
		bool		busy;

		if (relay_host_turn(w))
		{
			relay_connection_reload(w);
			relay_standby_poll(w);
		}
		RELAY_TEST_POINT("relay-turn");
		relay_commits_hear(w);
		relay_producers_hear(w);
		relay_connection_maintain(w);
		if (relay_told_to_end || w->restart || (w->looked && w->outbox == 0))
			return;
		relay_producers_maintain(w);
		busy = relay_produce(w);
		relay_standby_poll(w);
		open_kafka(w);
		relay_write(w);
		note_look(w, busy);
		note_scan(w, busy);
		relay_publish_state(w, busy);
		gather(w);
		if (!busy && !relay_told_to_end && !w->restart)
			sleep_until(w, Min(wake_at(w), w->oldest_at), relay_is_resting(w, REST_USEC));
		else
			(void) watch_program(w);
	}
}
