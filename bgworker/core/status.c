/*-------------------------------------------------------------------------
 *
 * core/status.c
 *		What the worker shows in the view idem.relay_status and in the log.
 *
 *-------------------------------------------------------------------------
 */
#include "host.h"

_Static_assert(RELAY_CLASS_RETURNED + 1 == IDEM_ERROR_CLASSES, "idem.metrics must know each class of errors");

/* an outage is shown only after this time, since to connect again takes less */
#define OUTAGE_USEC		INT64_C(1000000)

static IdemRelayState
current_state(RelayWorker *w)
{
	if (w->config == NULL)
		return RELAY_MISCONFIGURED;
	if (!w->looked || w->outbox == 0)
		return w->figures.state;	/* still starting, or about to end */
	if (w->brokers[0] == '\0')
		return RELAY_NO_BROKERS;
	if (w->paused)
		return RELAY_PAUSED;
	if (w->no_client)
		return RELAY_MISCONFIGURED;
	if (w->stream == 0)
		return RELAY_RETRYING;
	if (!w->opened)
		return w->figures.state;
	if (w->waits_for_standby)
		return RELAY_WAITING_FOR_STANDBY;
	if (relay_now_usec() >= w->outage_at)
		return RELAY_WAITING_FOR_BROKER;
	if (relay_rules_retrying(&w->rules) || w->deaf)
		return RELAY_RETRYING;
	return relay_waits_for_kafka(w) ? RELAY_WAITING_FOR_BROKER : RELAY_RUNNING;
}

/* What to do about an error with which Kafka has refused a row; NULL: the error says it. */
const char *
relay_refusal_hint(const char *error)
{
	if (strstr(error, "Invalid timestamp") == NULL)
		return NULL;
	return "Kafka refuses the timestamps of events. Check the clocks of the database, the relay and the brokers, "
		"and the topic's limits on timestamps. Then call idem_requeue for the parked events.";
}

/*
 * Returns the hint for a state; NULL: the view has a fixed one.  The remedy for the last error is
 * used only where that error can be the cause: the error of one broker does not explain why
 * another one is slow.
 */
static const char *
current_hint(const RelayWorker *w, IdemRelayState state)
{
	if (w->scanning == RELAY_SCAN_WHOLE && (state == RELAY_RUNNING || state == RELAY_NOT_RUNNING))
		return "The relay is scanning the whole outbox for unpublished events, and publishes when it has finished.";
	if (w->scanning == RELAY_SCAN_FROM_POSITION && (state == RELAY_RUNNING || state == RELAY_NOT_RUNNING || state == RELAY_RETRYING))
		return "The relay is scanning the outbox from a position that is far behind, and new events wait for that. "
			"An event that waits holds the position back: see idem.stopped_topics.";
	if (state == RELAY_RUNNING && w->refused_config)
		return relay_format("The relay keeps the old connection to Kafka, since the new one does not work. %s",
						w->remedy != NULL ? w->remedy : "See last_error, correct the file, and run SELECT pg_reload_conf().");
	if (state == RELAY_RUNNING && w->next_config != NULL)
		return "The changed configuration of Kafka is being tested.";
	if (state == RELAY_NOT_RUNNING)	/* it is starting */
		return w->remedy;
	if (state == RELAY_RETRYING || (state == RELAY_WAITING_FOR_BROKER && w->outage) || (state == RELAY_MISCONFIGURED && w->config != NULL))
		return w->remedy;
	if (state == RELAY_RUNNING && w->rules.counts.held_keys > 0)
		return relay_refusal_hint(w->figures.last_error);
	return NULL;
}

/*
 * Logs a new state, and what the worker waits for.  Many databases may take turns, and each gets a new worker then:
 * what the last one has logged is not logged again, unless all was well for a minute.
 */
static void
log_state(RelayWorker *w, IdemRelayState state)
{
	static bool troubled = false;
	static int64_t since = 0;		/* when the last state began */
	bool		before = troubled;
	int64_t		now = relay_now_usec();
	RelayLevel	level = state == w->logged && (since == 0 || now - since < 60 * RELAY_SECOND) ? RELAY_DEBUG : RELAY_LOG;

	since = now;
	troubled = state != RELAY_RUNNING;
	if (troubled || before)
		w->logged = state;
	switch (state)
	{
		case RELAY_NO_BROKERS:
			relay_host_log(level, "no Kafka brokers are set", NULL,
						   "Set idem.kafka_brokers, or bootstrap.servers in idem.kafka_config_file, and run SELECT pg_reload_conf().");
			break;
		case RELAY_WAITING_FOR_BROKER:
			relay_host_log(level, relay_format("Kafka does not acknowledge events, brokers %s", w->brokers),
						   w->remedy != NULL ? w->figures.last_error : NULL,
						   "The events stay in the outbox, and are published as soon as Kafka answers.");
			break;
		case RELAY_WAITING_FOR_STANDBY:
			relay_host_log(level, "events wait for a standby", NULL, "See pg_stat_replication, synchronous_standby_names and idem.standby_slots.");
			break;
		case RELAY_RETRYING:
			relay_host_log(level, "could not publish some events; trying again", w->figures.last_error[0] != '\0' ? w->figures.last_error : NULL, NULL);
			break;
		case RELAY_MISCONFIGURED:
			if (w->config != NULL)	/* else read_config has logged the mistake */
				relay_host_log(level, "could not create a Kafka producer", w->figures.last_error, NULL);
			break;
		case RELAY_PAUSED:
			relay_host_log(level == RELAY_LOG ? RELAY_WARNING : level, relay_format("publishing is paused in database \"%s\"", w->database), NULL,
						   "The view idem.relay_status has the reason. SELECT idem_resume() ends the pause.");
			break;
		default:
			relay_host_log(before ? RELAY_LOG : RELAY_DEBUG, "publishing", NULL, NULL);
			break;
	}
}

/*
 * Finds out from which seq on rows wait to be published.  With many topics or keys
 * this takes milliseconds, so it is done in a hundredth of the time at most.
 */
static void
tell_oldest(RelayWorker *w)
{
	static int64_t not_before = 0;
	int64_t		begun = relay_now_usec();
	int64_t		ended;

	w->oldest_at = begun < not_before ? not_before : RELAY_NEVER;
	if (begun < not_before)
		return;
	w->oldest = relay_rules_oldest(&w->rules, w->oldest);
	ended = relay_now_usec();
	not_before = ended + (ended - begun) * 100;
}

/*
 * Counts a row that Kafka has stored, a time after it was written.  When that was is what the application
 * says: a few events from before our era would be more than the sum can hold.
 */
void
relay_count_stored(RelayWorker *w, int64_t usec)
{
	usec = Min(Max(usec, 0), RELAY_DAY);	/* the clock may have been set back */
	w->figures.stored[idem_bucket(usec)]++;
	w->figures.stored_usec += usec;
}

/*
 * Notes when an outage is to be shown, which is only while something waits for Kafka.  A busy worker may be about to
 * send the rows of a rebuilt stream again, so its outage goes on although none is in flight.
 */
static void
note_outage(RelayWorker *w, bool busy)
{
	bool		waits = w->rules.in_flight + w->rules.asked_topics > 0;

	if (!w->outage || (!waits && !busy))
		w->outage_at = RELAY_NEVER;
	else if (waits && w->outage_at == RELAY_NEVER)
		w->outage_at = relay_now_usec() + OUTAGE_USEC;
}

/* Shows the state and the figures, and logs the state if it has changed.  busy: the next iteration follows at once. */
void
relay_publish_state(RelayWorker *w, bool busy)
{
	IdemRelayState state;
	const char *hint;
	const RelayCounts *counts = &w->rules.counts;
	bool		changed;

	note_outage(w, busy);
	state = current_state(w);
	changed = w->figures.state != state;
	tell_oldest(w);
	relay_stopped_tell(w);
	hint = current_hint(w, state);
	w->figures.state = state;
	relay_host_clip(w->figures.librdkafka, relay_program.librdkafka != 0 ? relay_program.librdkafka_text : BUILT_WITH_LIBRDKAFKA,
					sizeof(w->figures.librdkafka));
	relay_host_clip(w->figures.hint, hint ? hint : "", sizeof(w->figures.hint));
	w->figures.in_flight = w->rules.in_flight + w->rules.acknowledged;
	w->figures.unmarked = w->rules.acknowledged;
	w->figures.window_rows = w->rules.window_rows;
	w->figures.bytes = w->rules.bytes + w->rules.probe_bytes;
	w->figures.trying_keys = counts->refused_keys;
	w->figures.held_keys = counts->held_keys;
	w->figures.stopped_topics = counts->stopped_topics - w->rules.paused_topics;
	w->figures.parked = counts->parked;
	w->figures.rebuilds = counts->rebuilds;
	w->figures.order_violations = counts->order_violations;
	if (changed)
		log_state(w, state);
	relay_host_show(w);
}

/* Counts rows that were marked, and logs how many were not found. */
void
relay_count_marks(RelayWorker *w, int marked, int missing, int64_t marked_at)
{
	w->figures.published += marked;
	w->figures.last_published_at = marked_at;

	if (missing > 0)
		relay_host_log(RELAY_LOG, relay_format("could not set published_at of %d event%s that Kafka has", missing, missing == 1 ? "" : "s"),
					   "Their rows were deleted or changed after they were sent. Kafka has lost nothing.", NULL);
}

/*
 * Counts a row that Kafka refused, or of which no record could be made.  One that a failed producer
 * has returned is no error of its own, and is noted only if the status would otherwise have no reason.
 */
void
relay_count_failure(RelayWorker *w, int topic, RelayClass class, const char *text)
{
	if (class != RELAY_CLASS_RETURNED)
	{
		relay_note_error(w, text);
		relay_stopped_note(w, topic, text, false);
	}
	else if (w->figures.last_error[0] == '\0')
		relay_note_error(w, text);
	w->figures.failed[class]++;
}
