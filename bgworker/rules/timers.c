/*-------------------------------------------------------------------------
 *
 * rules/timers.c
 *		The relay's rules: what is due now, and when the worker has to wake up.
 *
 *-------------------------------------------------------------------------
 */
#include "state.h"

#define STUCK_MAX			(3600 * USEC_PER_SEC)
#define LOOK_EVERY			(USEC_PER_SEC / 4)

static int64_t
earlier(int64_t a, int64_t b)
{
	return a < b ? a : b;
}

static int64_t
later(int64_t a, int64_t b)
{
	return a > b ? a : b;
}

/* When a backlog can be read that has rows below new_from; RELAY_NEVER: there is none. */
static int64_t
backlogs_at(const RelayRules *rules, int64_t new_from, int64_t now)
{
	int64_t		at = RELAY_NEVER;

	if (!rules->any_backlog || relay_share_used(rules, true))
		return at;
	for (int n = RELAY_FIRST_BACKLOG; n < RELAY_PASSES; n++)
	{
		int			leaf;
		int64_t		from = relay_lowest(&rules->pass[n], &leaf);

		if (leaf != NONE && (from < new_from || new_from == RELAY_SEQ_MAX))
			at = earlier(at, relay_reading_stops_until(rules, n, now));
	}
	return at;
}

/*
 * When there is something to read, as far as is known now; RELAY_NEVER: there is nothing.  This must
 * agree with relay_rules_next_read.  If it were earlier, the worker would never sleep.
 */
static int64_t
read_at(const RelayRules *rules, int64_t now)
{
	int			leaf;
	int64_t		new_from = relay_lowest(&rules->pass[RELAY_FRONT], &leaf);
	int64_t		new_at = relay_reading_stops_until(rules, RELAY_FRONT, now);
	int64_t		at;

	if (rules->holds_wanted)
		return rules->read_not_before;
	if (rules->stream != RELAY_STREAM_OPEN || relay_window_full(rules))
		return RELAY_NEVER;
	at = backlogs_at(rules, new_from, now);
	if (at < new_at && relay_old_waits(rules, now))
		at = new_at;
	if ((leaf != NONE && !relay_share_used(rules, false)) || !relay_old_passed(rules, new_from))
		at = earlier(at, new_at);
	return later(at, rules->read_not_before);
}

/* Whether there is something to read now. */
bool
relay_rules_wants_read(const RelayRules *rules, int64_t now)
{
	return read_at(rules, now) <= now;
}

/* When a row is due for the probe: one that stops its key, or the first row of a stopped topic. */
static int64_t
probe_at(const RelayRules *rules, int64_t now)
{
	int64_t		at = relay_topics_at(rules);
	RelayUnread unread = relay_unread(rules);

	if (!relay_room_for_probe(rules) || relay_new_rows_first(rules, now))
		return RELAY_NEVER;
	for (int k = rules->trying.first; k != NONE && at > now; k = rules->key[k].next_trying)
	{
		const RelayKey *key = &rules->key[k];

		if (key->state == RELAY_KEY_TRYING && (key->try_at > now || relay_key_may_try(rules, &unread, key, now)))
			at = earlier(at, key->try_at);
	}
	return later(at, rules->read_not_before);
}

/* Whether a row may be due for the probe; relay_rules_next_probe knows. */
bool
relay_rules_wants_probe(const RelayRules *rules, int64_t now)
{
	return probe_at(rules, now) <= now;
}

/* When something is due for the stream. */
static int64_t
stream_at(const RelayRules *rules)
{
	switch (rules->stream)
	{
		case RELAY_STREAM_OPEN:
			break;
		case RELAY_STREAM_DRAINING:
			return rules->give_up_at;
		case RELAY_STREAM_PURGING:
			return earlier(rules->purge_again, rules->give_up_at);
		case RELAY_STREAM_CLOSED:
			return rules->rebuild_at;
	}
	return RELAY_NEVER;
}

/* When the worker has to wake up if nothing wakes it before; RELAY_NEVER: not at all. */
int64_t
relay_rules_wake_at(const RelayRules *rules, int64_t now)
{
	int64_t		at = earlier(relay_mark_at(rules), stream_at(rules));

	if (rules->unnoted.first != NONE)
		at = earlier(at, rules->note_not_before);
	at = earlier(at, earlier(probe_at(rules, now), rules->probe_ends_at));
	if (!rules->holds_wanted)	/* they are read as soon as read_at says */
		at = earlier(at, rules->holds_at);
	if (rules->forgotten.any)
		at = earlier(at, rules->forgotten_at);
	if (rules->in_flight > 0)
		at = earlier(at, rules->stuck_check_at);
	at = earlier(at, rules->resume_at);
	return earlier(at, read_at(rules, now));
}

/* Whether something failed that has not succeeded since: idem.relay_status says "retrying". */
bool
relay_rules_retrying(const RelayRules *rules)
{
	return rules->counts.refused_keys > 0 || rules->counts.stopped_topics > rules->paused_topics ||
		rules->mark_failed || rules->read_failed ||
		(rules->stream == RELAY_STREAM_CLOSED && rules->rebuild_backoff > 0);
}

/*
 * Ends the stream when a partition is stuck: it stores nothing for long while others do, or no
 * partition stores anything. librdkafka may have lost the leader of the partition, and a new
 * producer finds it again.  If no broker answers, that does not help, and so the time doubles.
 */
static void
look_for_stuck(RelayRules *rules, int64_t now)
{
	int64_t		oldest = now;
	int			place = NONE;
	bool		others_move;

	for (int p = 0; p < rules->used_partitions; p++)
	{
		const RelayPartition *partition = &rules->partition[p];

		if (partition->in_flight > 0 && rules->entry[partition->flight.first].since < oldest)
		{
			oldest = rules->entry[partition->flight.first].since;
			place = p;
		}
	}
	rules->oldest_since = oldest;
	rules->oldest_place = place;
	others_move = rules->stored_place != place && now - rules->stored_at <= 10 * USEC_PER_SEC;
	if (!others_move && oldest < rules->stored_at)
		oldest = rules->stored_at;
	if (place == NONE || now - oldest < rules->stuck_wait)
		return;
	rules->stuck_wait = rules->stuck_wait * 2 < STUCK_MAX ? rules->stuck_wait * 2 : STUCK_MAX;
	rules->stuck_place = place;
	relay_rules_stream_failed(rules, now);
}

/* Makes the worker rebuild the probe when a row is stuck there. */
static void
look_at_probe(RelayRules *rules, int64_t now)
{
	if (rules->in_flight == rules->stream_in_flight)
		return;
	for (int i = 0; i < rules->used_entries; i++)
		if (rules->entry[i].state == RELAY_ENTRY_IN_FLIGHT && rules->entry[i].producer == RELAY_PRODUCER_PROBE &&
			now - rules->entry[i].since >= rules->stuck_after)
			relay_rules_end_probe(rules);
}

/* Does what is due by time alone; to be called in each iteration of the main loop. */
void
relay_rules_tick(RelayRules *rules, int64_t now)
{
	relay_partitions_tick(rules, now);
	relay_topics_tick(rules, now);
	if (rules->in_flight == 0)
		rules->oldest_since = now;
	if (rules->in_flight == 0 || rules->stuck_check_at > now)
		return;
	rules->stuck_check_at = now + LOOK_EVERY;
	if (rules->stream == RELAY_STREAM_OPEN)
		look_for_stuck(rules, now);
	look_at_probe(rules, now);
}

/* Puts off the search for stuck partitions, because rows in flight wait for something other than Kafka. */
void
relay_rules_not_stuck(RelayRules *rules, int64_t now)
{
	rules->stuck_check_at = now + rules->stuck_after;
}
