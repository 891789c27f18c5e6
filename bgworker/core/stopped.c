/*-------------------------------------------------------------------------
 *
 * core/stopped.c
 *		Which topics take no events now, and why: for the view idem.stopped_topics.
 *
 * A topic comes into the list with an error, and leaves it when it takes events again.  The host has the
 * entries.  Only the worker changes one, but for the flag discarded.
 *
 *-------------------------------------------------------------------------
 */
#include "host.h"

/* rows that are in flight for longer count as an outage */
#define LONG_USEC		INT64_C(10000000)

/* Whether a row has been in flight for longer than LONG_USEC, without its wait for a standby. */
bool
relay_waits_for_kafka(const RelayWorker *w)
{
	return w->rules.in_flight > 0 && relay_now_usec() - Max(w->rules.oldest_since, w->waited_until) > LONG_USEC;
}

/* The entry of a topic; NULL: it has none. */
static IdemStoppedTopic *
find(const RelayWorker *w, int topic)
{
	for (int n = 0; n < w->nstopped; n++)
		if (strcmp(w->stopped[n]->name, w->rules.topic[topic].name) == 0)
			return w->stopped[n];
	return NULL;
}

/* Notes why a topic takes no events; partition: only this one of it, or RELAY_NONE. */
static void
note(RelayWorker *w, int topic, const char *cause, bool missing, int32_t partition)
{
	IdemStoppedTopic *entry = find(w, topic);
	IdemStoppedTopic noted = {.partition = partition,.noted_at = relay_now_usec(),.since = relay_timestamp()};

	if (entry == NULL && w->nstopped == IDEM_STOPPED_TOPICS)
		return;					/* there may be a hundred thousand missing topics */

	/* events may have come into a topic that was there, though their acknowledgement was lost */
	noted.unsent = missing && relay_rules_unsent(&w->rules, topic);
	relay_host_clip(noted.name, w->rules.topic[topic].name, sizeof(noted.name));
	relay_host_clip(noted.cause, cause, sizeof(noted.cause));
	if (entry == NULL)
	{
		if ((entry = relay_host_add_stopped(&noted)) != NULL)
			w->stopped[w->nstopped++] = entry;
		return;
	}
	relay_host_lock_stopped(true);
	entry->partition = noted.partition;
	entry->noted_at = noted.noted_at;
	entry->unsent = noted.unsent;
	memcpy(entry->cause, noted.cause, sizeof(entry->cause));
	relay_host_lock_stopped(false);
}

/*
 * Notes why a topic takes no events.  If it does, relay_stopped_tell removes it again.  missing: Kafka does
 * not have it, or idem.topics does not allow it.
 */
void
relay_stopped_note(RelayWorker *w, int topic, const char *cause, bool missing)
{
	note(w, topic, cause, missing, RELAY_NONE);
}

/* Notes the topic whose events Kafka has not acknowledged for longest, if that is long. */
static void
note_silent(RelayWorker *w)
{
	const RelayPartition *partition;

	if (!relay_waits_for_kafka(w) || w->rules.oldest_place == RELAY_NONE)
		return;
	partition = &w->rules.partition[w->rules.oldest_place];
	if (find(w, partition->topic) == NULL)
		note(w, partition->topic,
			 relay_format("Kafka does not acknowledge events in partition %d: it has no leader, or too few replicas in sync",
					  partition->number), false, partition->number);
}

/* Removes the topics that take events again, and tells when the others are tried. */
void
relay_stopped_tell(RelayWorker *w)
{
	/* the scan only finds where rows wait; their topics are known once they have been read */
	bool		read_all = w->nstopped > 0 && w->scanned && !relay_rules_wants_read(&w->rules, relay_now_usec());

	note_silent(w);
	for (int n = w->nstopped - 1; n >= 0; n--)
	{
		IdemStoppedTopic *entry = w->stopped[n];
		int64_t		until;
		bool		stops = relay_rules_stops(&w->rules, relay_topics_find(entry->name), entry->partition, entry->noted_at,
											  read_all, &until);
		int64_t		now = relay_now_usec();
		int64_t		time = relay_timestamp();

		relay_host_lock_stopped(true);
		entry->next_try = until > now ? time + (until - now) : 0;
		if (!stops)
			entry->database = 0;
		relay_host_lock_stopped(false);
		if (!stops)
			w->stopped[n] = w->stopped[--w->nstopped];
	}
}

/* whether a topic may get its first event */
typedef struct Beginning
{
	int			topic;
	bool		may_begin;
} Beginning;

static void
look_whether_locked(RelayWorker *w, void *arg)
{
	Beginning  *beginning = arg;

	beginning->may_begin = relay_host_begin_topic(w, w->rules.topic[beginning->topic].name, find(w, beginning->topic));
}

/*
 * Why no event may be sent to a topic yet, though Kafka has it now; NULL: events may be sent.  A session may be
 * deleting the events that have waited for it: see unsent_topics in src/status/idem_stopped.c.
 */
const char *
relay_stopped_keeps(RelayWorker *w, int topic)
{
	Beginning	beginning = {.topic = topic};

	if (!relay_attempt(w, look_whether_locked, &beginning))
		return w->error->message;
	return beginning.may_begin ? NULL : "a transaction that discards events of this topic is still open";
}

/* Looks again for the events of topics of which an operator has discarded some. */
void
relay_stopped_look_again(RelayWorker *w)
{
	for (int n = 0; n < w->nstopped; n++)
	{
		IdemStoppedTopic *entry = w->stopped[n];
		int			topic;

		if (!entry->discarded)
			continue;
		relay_host_lock_stopped(true);
		entry->discarded = false;
		relay_host_lock_stopped(false);
		topic = relay_topics_find(entry->name);
		if (topic != RELAY_NONE)
			relay_rules_discarded(&w->rules, topic, relay_now_usec());
	}
}
