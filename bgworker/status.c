/*-------------------------------------------------------------------------
 *
 * status.c
 *		What the worker shows in the view idem.relay_status and in the log.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "mb/pg_wchar.h"
#include "utils/timestamp.h"

#include "compat.h"
#include "worker.h"

StaticAssertDecl(RELAY_CLASS_RETURNED + 1 == IDEM_ERROR_CLASSES, "idem.metrics must know each class of errors");

/* an outage is shown only after this time, since to connect again takes less */
#define OUTAGE_USEC		INT64CONST(1000000)

static IdemRelayState
current_state(RelayWorker *w)
{
	if (w->config == NULL)
		return RELAY_MISCONFIGURED;
	if (!w->looked || !OidIsValid(w->outbox))
		return w->slot->figures.state;	/* still starting, or about to end */
	if (w->brokers[0] == '\0')
		return RELAY_NO_BROKERS;
	if (w->paused)
		return RELAY_PAUSED;
	if (w->no_client)
		return RELAY_MISCONFIGURED;
	if (w->stream == 0)
		return RELAY_RETRYING;
	if (!w->opened)
		return w->slot->figures.state;
	if (w->waits_for_standby)
		return RELAY_WAITING_FOR_STANDBY;
	if (relay_now_usec() >= w->outage_at)
		return RELAY_WAITING_FOR_BROKER;
	if (relay_rules_retrying(&w->rules))
		return RELAY_RETRYING;
	return relay_waits_for_kafka(w) ? RELAY_WAITING_FOR_BROKER : RELAY_RUNNING;
}

/*
 * Returns the hint for a state; NULL: the view has a fixed one.  The remedy for the last error is
 * used only where that error can be the cause: the error of one broker does not explain why
 * another one is slow.
 */
static const char *
current_hint(const RelayWorker *w, IdemRelayState state)
{
	if (state == RELAY_RUNNING && w->refused_config)
		return psprintf("The relay keeps the old connection to Kafka, since the new one does not work. %s",
						w->remedy != NULL ? w->remedy : "See last_error, correct the file, and run SELECT pg_reload_conf().");
	if (state == RELAY_RUNNING && w->next_config != NULL)
		return "The changed configuration of Kafka is being tested.";
	if (state == RELAY_RETRYING || (state == RELAY_WAITING_FOR_BROKER && w->outage) || (state == RELAY_MISCONFIGURED && w->config != NULL))
		return w->remedy;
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
	static int64 since = 0;		/* when the last state began */
	bool		before = troubled;
	int64		now = relay_now_usec();
	int			level = state == w->slot->run.state && (since == 0 || now - since < 60 * USECS_PER_SEC) ? DEBUG1 : LOG;

	since = now;
	troubled = state != RELAY_RUNNING;
	if (troubled || before)
		w->slot->run.state = state;
	switch (state)
	{
		case RELAY_NO_BROKERS:
			ereport(level,
					(errmsg("idem relay: no Kafka brokers are set"),
					 errhint("Set idem.kafka_brokers, or bootstrap.servers in idem.kafka_config_file, and run SELECT pg_reload_conf().")));
			break;
		case RELAY_WAITING_FOR_BROKER:
			ereport(level,
					(errmsg("idem relay: Kafka does not acknowledge events, brokers %s", w->brokers),
					 w->remedy != NULL ? errdetail("%s", w->slot->figures.last_error) : 0,
					 errhint("The events stay in the outbox, and are published as soon as Kafka answers.")));
			break;
		case RELAY_WAITING_FOR_STANDBY:
			ereport(level,
					(errmsg("idem relay: events wait for a standby"),
					 errhint("See pg_stat_replication, synchronous_standby_names and idem.standby_slots.")));
			break;
		case RELAY_RETRYING:
			ereport(level,
					(errmsg("idem relay: could not publish some events; trying again"),
					 w->slot->figures.last_error[0] != '\0' ? errdetail("%s", w->slot->figures.last_error) : 0));
			break;
		case RELAY_MISCONFIGURED:
			if (w->config != NULL)	/* else read_config has logged the mistake */
				ereport(level,
						(errmsg("idem relay: could not create a Kafka producer"),
						 errdetail("%s", w->slot->figures.last_error)));
			break;
		case RELAY_PAUSED:
			ereport(level == LOG ? WARNING : level,
					(errmsg("idem relay: publishing is paused in database \"%s\"", w->database),
					 errhint("The view idem.relay_status has the reason. SELECT idem_resume() ends the pause.")));
			break;
		default:
			ereport(before ? LOG : DEBUG1, (errmsg("idem relay: publishing")));
			break;
	}
}

/* Notes in shared memory that rows from a seq on may wait to be published. */
void
relay_oldest_lower(RelayWorker *w, int64 seq)
{
	uint64		hint = idem_hint_from_seq(seq);

	if (hint < pg_atomic_read_u64(&w->slot->oldest))
		pg_atomic_write_u64(&w->slot->oldest, hint);
}

/*
 * Writes to shared memory from which seq on rows wait to be published.  With many topics or keys
 * this takes milliseconds, so it is done in a hundredth of the time at most.
 */
static void
tell_oldest(RelayWorker *w)
{
	static int64 not_before = 0;
	int64		begun = relay_now_usec();
	int64		known = idem_seq_from_hint(pg_atomic_read_u64(&w->slot->oldest));
	int64		ended;

	w->oldest_at = begun < not_before ? not_before : RELAY_NEVER;
	if (begun < not_before)
		return;
	pg_atomic_write_u64(&w->slot->oldest, idem_hint_from_seq(relay_rules_oldest(&w->rules, known)));
	ended = relay_now_usec();
	not_before = ended + (ended - begun) * 100;
}

/* rows that Kafka has stored, by the time that it took, until they are added to the figures */
static int64 stored[IDEM_BUCKETS + 1];
static int64 stored_usec = 0;

/*
 * Counts a row that Kafka has stored, a time after it was written.  When that was is what the application
 * says: a few events from before our era would be more than the sum can hold.
 */
void
relay_count_stored(int64 usec)
{
	usec = Min(Max(usec, 0), USECS_PER_DAY);	/* the clock may have been set back */
	stored[idem_bucket(usec)]++;
	stored_usec += usec;
}

static void
add_stored(IdemRelayFigures *figures)
{
	for (int bucket = 0; bucket <= IDEM_BUCKETS; bucket++)
		figures->stored[bucket] += stored[bucket];
	figures->stored_usec += stored_usec;
	memset(stored, 0, sizeof(stored));
	stored_usec = 0;
}

/* Writes the state and the figures to shared memory, and logs the state if it has changed. */
void
relay_publish_state(RelayWorker *w)
{
	IdemRelayState state;
	const char *hint;
	const RelayCounts *counts = &w->rules.counts;
	bool		changed;

	if (!w->outage || w->rules.in_flight + w->rules.asked_topics == 0)
		w->outage_at = RELAY_NEVER;
	else if (w->outage_at == RELAY_NEVER)
		w->outage_at = relay_now_usec() + OUTAGE_USEC;
	state = current_state(w);
	hint = current_hint(w, state);
	changed = w->slot->figures.state != state;
	tell_oldest(w);
	relay_stopped_tell(w);
	SpinLockAcquire(&w->slot->mutex);
	add_stored(&w->slot->figures);
	w->slot->figures.state = state;
	strlcpy(w->slot->figures.librdkafka, relay_program.librdkafka != 0 ? relay_program.librdkafka_text : BUILT_WITH_LIBRDKAFKA,
			sizeof(w->slot->figures.librdkafka));
	strlcpy(w->slot->figures.hint, hint ? hint : "", sizeof(w->slot->figures.hint));
	w->slot->figures.in_flight = w->rules.in_flight + w->rules.acknowledged;
	w->slot->figures.unmarked = w->rules.acknowledged;
	w->slot->figures.window_rows = w->rules.window_rows;
	w->slot->figures.bytes = w->rules.bytes + w->rules.probe_bytes;
	w->slot->figures.trying_keys = counts->refused_keys;
	w->slot->figures.held_keys = counts->held_keys;
	w->slot->figures.stopped_topics = counts->stopped_topics - w->rules.paused_topics;
	w->slot->figures.parked = counts->parked;
	w->slot->figures.rebuilds = counts->rebuilds;
	w->slot->figures.order_violations = counts->order_violations;
	SpinLockRelease(&w->slot->mutex);
	if (changed)
		log_state(w, state);
}

void
relay_count_lost_program(RelayWorker *w)
{
	SpinLockAcquire(&w->slot->mutex);
	w->slot->figures.lost_programs++;
	SpinLockRelease(&w->slot->mutex);
}

/* Counts rows that were marked, and logs how many were not found. */
void
relay_count_marks(RelayWorker *w, int marked, int missing)
{
	TimestampTz now = GetCurrentTimestamp();

	SpinLockAcquire(&w->slot->mutex);
	w->slot->figures.published += marked;
	w->slot->figures.last_published_at = now;
	SpinLockRelease(&w->slot->mutex);

	if (missing > 0)
		ereport(LOG,
				(errmsg_plural("idem relay: could not set published_at of %d event that Kafka has",
							   "idem relay: could not set published_at of %d events that Kafka has",
							   missing, missing),
				 errdetail("Their rows were deleted or changed after they were sent. Kafka has lost nothing.")));
}

/*
 * Counts a row that Kafka refused, or of which no record could be made.  One that a failed producer
 * has returned is no error of its own.
 */
void
relay_count_failure(RelayWorker *w, int topic, RelayClass class, const char *text)
{
	if (class != RELAY_CLASS_RETURNED)
	{
		relay_note_error(w, text);
		relay_stopped_note(w, topic, text, false);
	}
	SpinLockAcquire(&w->slot->mutex);
	w->slot->figures.failed[class]++;
	SpinLockRelease(&w->slot->mutex);
}
