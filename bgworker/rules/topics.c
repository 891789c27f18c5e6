/*-------------------------------------------------------------------------
 *
 * rules/topics.c
 *		The relay's rules: topics, and when they stop and take rows again.
 *
 * A topic that takes no rows is stopped.  After a pause, one of its rows probes it.  Kafka is
 * asked first if the number of partitions is not known.
 *
 * Keys that stop rows have limited room.  When it is used up, the topic that has most of them
 * is held as a whole, in any state, and the others go on: see rules/holds.c.
 *
 *-------------------------------------------------------------------------
 */
#include "state.h"

#include <string.h>

/* pauses of a stopped topic; the shortest is for one that can't be probed yet */
static const int64_t pauses[RELAY_PAUSES] = {
	USEC_PER_SEC / 10, USEC_PER_SEC, 2 * USEC_PER_SEC, 4 * USEC_PER_SEC, 8 * USEC_PER_SEC,
	16 * USEC_PER_SEC, 32 * USEC_PER_SEC, 60 * USEC_PER_SEC
};

/*
 * If there is no room for a new topic, another one is forgotten: a missing one, of which at most
 * FORGET_TRIES with the same pause are looked at, or one that Kafka is to be asked about.  The
 * deferred rows of missing topics are resumed after FORGOTTEN_FOR.
 */
#define FORGET_TRIES		100
#define FORGOTTEN_FOR		(600 * USEC_PER_SEC)

/*
 * pause of the first backlog when there is no room for a new topic: until then, Kafka has said whether
 * some hundred topics exist
 */
#define ROOM_PAUSE			(USEC_PER_SEC / 200)

#define SHORT_PAUSE			0
#define FIRST_PAUSE			1
#define UNUSED				RELAY_PAUSES	/* until a row comes */

/* Moves the rows that are deferred with a topic's partitions to the topic. */
void
relay_topic_take_deferred(RelayRules *rules, int topic)
{
	RelayDeferred *deferred = &rules->topic[topic].deferred;

	for (int n = 0; n < rules->ndeferring && rules->topic[topic].deferring > 0; n++)
	{
		RelayPartition *partition = &rules->partition[rules->deferring[n]];

		if (partition->topic != topic)
			continue;
		relay_defer_move(deferred, &partition->deferred);
	}
}

/* ---- pauses ---- */

/* Takes a topic out of the list of those with the same pause. */
static void
end_pause(RelayRules *rules, int topic)
{
	RelayTopic *t = &rules->topic[topic];
	RelayList  *list = &rules->stopped[t->pause];

	if (!t->pausing)
		return;
	if (t->previous_stopped != NONE)
		rules->topic[t->previous_stopped].next_stopped = t->next_stopped;
	else
		list->first = t->next_stopped;
	if (t->next_stopped != NONE)
		rules->topic[t->next_stopped].previous_stopped = t->previous_stopped;
	else
		list->last = t->previous_stopped;
	t->pausing = false;
}

/*
 * Puts a topic at the end of the list of those with this pause.  So the first of a list is the
 * first to end its pause.
 */
static void
begin_pause(RelayRules *rules, int topic, int pause, int64_t now)
{
	RelayTopic *t = &rules->topic[topic];
	RelayList  *list = &rules->stopped[pause];

	end_pause(rules, topic);
	t->pausing = true;
	t->pause = pause;
	t->pause_until = pause == UNUSED ? RELAY_NEVER : now + pauses[pause];
	t->next_stopped = NONE;
	t->previous_stopped = list->last;
	if (list->last != NONE)
		rules->topic[list->last].next_stopped = topic;
	else
		list->first = topic;
	list->last = topic;
}

/* Begins the pause of a stopped topic.  The next one is longer. */
void
relay_topic_pause(RelayRules *rules, int topic, int64_t now)
{
	RelayTopic *t = &rules->topic[topic];

	begin_pause(rules, topic, t->next_pause, now);
	if (t->next_pause < RELAY_PAUSES - 1)
		t->next_pause++;
}

/* Whether the next pause of a topic is the longest. */
bool
relay_topic_at_longest_pause(const RelayRules *rules, int topic)
{
	return rules->topic[topic].next_pause == RELAY_PAUSES - 1;
}

/* Begins the shortest pause of a stopped topic. */
void
relay_topic_pause_briefly(RelayRules *rules, int topic, int64_t now)
{
	begin_pause(rules, topic, SHORT_PAUSE, now);
}

/* Begins the longest pause of a stopped topic, which Kafka's answer ends. */
void
relay_topic_pause_longest(RelayRules *rules, int topic, int64_t now)
{
	begin_pause(rules, topic, RELAY_PAUSES - 1, now);
}

/* When the next pause ends. */
int64_t
relay_topics_at(const RelayRules *rules)
{
	int64_t		at = RELAY_NEVER;

	for (int pause = 0; pause < RELAY_PAUSES; pause++)
	{
		int			first = rules->stopped[pause].first;

		if (first != NONE && rules->topic[first].pause_until < at)
			at = rules->topic[first].pause_until;
	}
	return at;
}

/*
 * Whether it is known which row of a stopped topic is the first: all rows before it have been
 * read, and none of the topic is in flight.
 */
static bool
is_first_known(const RelayRules *rules, const RelayTopic *topic)
{
	RelayUnread unread = relay_unread(rules);

	if (topic->held || topic->in_flight > 0)
		return false;
	return !topic->deferred.any ||
		(relay_passed(&unread, topic->deferred.seq) &&
		 (!topic->deferred.backlog || relay_backlog_passed(&unread, topic->backlog, topic->deferred.seq)));
}

/* Returns a stopped topic that can be probed, because its pause is over; NONE: there is none. */
int
relay_topic_due(const RelayRules *rules, int64_t now)
{
	for (int pause = 0; pause < RELAY_PAUSES; pause++)
	{
		int			first = rules->stopped[pause].first;

		if (first != NONE && rules->topic[first].pause_until <= now && is_first_known(rules, &rules->topic[first]))
			return first;
	}
	return NONE;
}

/* ---- room for topics ---- */

/* Whether a topic may have been forgotten; remember: notes that it is. */
static bool
was_forgotten(RelayRules *rules, uint64_t name_hash, bool remember)
{
	uint32_t	one = (uint32_t) (name_hash % RELAY_FORGOTTEN_BITS);
	uint32_t	other = (uint32_t) ((name_hash >> 32) % RELAY_FORGOTTEN_BITS);

	if (!rules->forgotten.any && !rules->forgotten.backlog)
	{
		if (!remember)
			return false;
		memset(rules->forgotten_names, 0, sizeof(rules->forgotten_names));
	}
	if (remember)
	{
		rules->forgotten_names[one / 64] |= UINT64_C(1) << one % 64;
		rules->forgotten_names[other / 64] |= UINT64_C(1) << other % 64;
	}
	return rules->forgotten_names[one / 64] >> one % 64 & rules->forgotten_names[other / 64] >> other % 64 & 1;
}

/* Whether a topic can be forgotten: it never existed, as far as is known, and has only deferred rows. */
static bool
may_be_forgotten(const RelayTopic *topic)
{
	return topic->last_partitions == 0 && topic->keys == 0 && !topic->held && !topic->parked;
}

/*
 * Returns the number of a missing topic to be forgotten, if possible one with a long pause; NONE:
 * there is none.
 */
static int
find_missing(const RelayRules *rules)
{
	for (int pause = UNUSED; pause >= 0; pause--)
	{
		int			t = rules->stopped[pause].first;

		for (int tries = 0; t != NONE && tries < FORGET_TRIES; tries++, t = rules->topic[t].next_stopped)
		{
			if (!rules->topic[t].asked && may_be_forgotten(&rules->topic[t]))
				return t;
		}
	}
	return NONE;
}

/*
 * Returns the number of a topic to be forgotten although Kafka is still to be asked about it; NONE:
 * there is none.  The first half of the list stays, because Kafka is asked about it soon.
 */
static int
find_asked(RelayRules *rules)
{
	int			t = rules->to_ask.first;

	for (int n = rules->asked_topics / 2; rules->asked_later == NONE && t != NONE; n--, t = rules->topic[t].next_asked)
		if (n <= 0)
			rules->asked_later = t;
	while (rules->asked_later != NONE)
	{
		t = rules->topic[rules->asked_later].next_asked;
		if (t != NONE && may_be_forgotten(&rules->topic[t]))
		{
			relay_topic_not_asked(rules, t);
			return t;
		}
		rules->asked_later = t;
	}
	return NONE;
}

/*
 * Forgets a topic.  Its deferred rows are resumed with those of other forgotten topics; at once, and
 * with the backlog, if Kafka was never asked about it.
 */
static void
forget(RelayRules *rules, int topic)
{
	RelayTopic *t = &rules->topic[topic];

	end_pause(rules, topic);
	was_forgotten(rules, t->name_hash, true);
	if (t->state == RELAY_TOPIC_OPEN)
		relay_resume_backlog(rules, topic, &t->deferred);
	relay_defer_move(&rules->forgotten, &t->deferred);
	rules->counts.stopped_topics -= t->state != RELAY_TOPIC_OPEN;
}

/*
 * Returns a number for a new topic, which is the index of its entry.  If the entry was that of a
 * forgotten topic, it still has its name, which the caller frees.  NONE: there is no room until
 * Kafka has answered about other topics.  backlog: the topic of a row of the backlog, which waits
 * for that.
 */
int
relay_rules_new_topic(RelayRules *rules, uint64_t name_hash, bool backlog)
{
	int			topic = NONE;

	if (rules->ntopics < rules->max_topics)
		topic = rules->ntopics++;
	else
	{
		topic = find_missing(rules);
		if (topic == NONE && !backlog)
			topic = find_asked(rules);
		if (topic == NONE)
			return NONE;
		forget(rules, topic);
	}
	rules->topic[topic] = (RelayTopic) {.name = rules->topic[topic].name,.name_hash = name_hash,.next_pause = FIRST_PAUSE};
	/* the earlier rows of a forgotten topic come first */
	if (was_forgotten(rules, name_hash, false))
	{
		rules->topic[topic].deferred = rules->forgotten;
		rules->topic[topic].backlog = rules->forgotten.backlog ? RELAY_FIRST_BACKLOG : RELAY_FRONT;
		rules->topic[topic].backlog_upto = rules->read_upto;
	}
	/* Kafka is asked now, and not when a row waits: by then, the topic may have been forgotten */
	relay_topic_ask(rules, topic);
	return topic;
}

/*
 * Leaves a row to the first backlog, because there is no room for its topic.  That backlog pauses
 * then, and all other rows go on.
 */
RelayVerdict
relay_rules_no_room(RelayRules *rules, const RelayRead *read, const RelayRow *row, uint64_t name_hash, int64_t now)
{
	if (read->backlog == RELAY_FIRST_BACKLOG)
	{
		rules->room_at = now + ROOM_PAUSE;
		return RELAY_VERDICT_STOP;
	}
	if (rules->read_upto < row->seq)
		rules->read_upto = row->seq;
	was_forgotten(rules, name_hash, true);
	rules->forgotten.backlog = true;
	relay_lower(rules, RELAY_FIRST_BACKLOG, row->leaf, row->seq);
	return RELAY_VERDICT_SKIP;
}

/* Resumes the deferred rows of forgotten topics when that is due. */
static void
remember_forgotten(RelayRules *rules, int64_t now)
{
	if (!rules->forgotten.any)
		rules->forgotten_at = now + FORGOTTEN_FOR;
	else if (rules->forgotten_at <= now)
		relay_resume(rules, NONE, &rules->forgotten);
}

/* ---- states ---- */

/* Whether a topic counts as open.  It does while only its first row without a key is probed. */
bool
relay_topic_counts_as_open(const RelayTopic *topic)
{
	return topic->state == RELAY_TOPIC_OPEN || topic->trying_keyless;
}

static void
close_topic(RelayRules *rules, int topic, RelayTopicState state)
{
	RelayTopic *t = &rules->topic[topic];

	if (relay_topic_counts_as_open(t))
		rules->counts.stopped_topics += !t->held;
	t->trying_keyless = false;
	t->state = state;
	t->probe_sent = false;
	relay_topic_take_deferred(rules, topic);
}

/* Stops a topic that takes no rows.  It is probed after a pause. */
void
relay_topic_stop(RelayRules *rules, int topic, RelayClass reason, int64_t now)
{
	RelayTopic *t = &rules->topic[topic];

	if (t->state == RELAY_TOPIC_STOPPED)
		return;
	close_topic(rules, topic, RELAY_TOPIC_STOPPED);
	if (reason == RELAY_CLASS_TARGET)
		t->partitions = 0;		/* it may be deleted and created again before it goes on */
	relay_topic_pause(rules, topic, now);
}

/* Makes a topic PROBING: its first row, or the next one that is read, goes through the probe. */
void
relay_topic_probe(RelayRules *rules, int topic)
{
	RelayTopic *t = &rules->topic[topic];

	end_pause(rules, topic);
	t->state = RELAY_TOPIC_PROBING;
	t->probe_sent = false;
	if (t->partitions == 0)
		relay_topic_ask(rules, topic);
}

/*
 * Makes an open topic PROBING, because its first row without a key may be refused.  A compacted
 * topic refuses all such rows, and each refusal would end the stream for all topics.
 */
void
relay_topic_try_keyless(RelayRules *rules, int topic)
{
	RelayTopic *t = &rules->topic[topic];

	t->trying_keyless = true;
	t->probe_sent = false;
	t->state = RELAY_TOPIC_PROBING;
	relay_topic_take_deferred(rules, topic);
	relay_topic_resume_probing(rules, topic);
}

/* Opens a topic, which takes rows again. */
void
relay_topic_open(RelayRules *rules, int topic)
{
	RelayTopic *t = &rules->topic[topic];

	if (t->state == RELAY_TOPIC_OPEN)
		return;
	end_pause(rules, topic);
	if (!relay_topic_counts_as_open(t))
		rules->counts.stopped_topics -= !t->held;
	t->trying_keyless = false;
	t->state = RELAY_TOPIC_OPEN;
	t->probe_sent = false;
	t->next_pause = FIRST_PAUSE;
	if (!t->held)
		relay_resume(rules, topic, &t->deferred);
}

/*
 * Resumes the deferred rows of a topic that is PROBING, if none of its rows is in flight.  The
 * first of them probes it.
 */
void
relay_topic_resume_probing(RelayRules *rules, int topic)
{
	RelayTopic *t = &rules->topic[topic];

	if (t->state == RELAY_TOPIC_PROBING && t->partitions > 0 && !t->held && !t->probe_sent && t->in_flight == 0)
		relay_resume(rules, topic, &t->deferred);
}

/* Whether a topic takes a row now.  While it is probed, it takes only its first one. */
bool
relay_topic_takes(const RelayTopic *topic, int64_t seq)
{
	if (topic->partitions == 0)
		return false;
	return topic->state == RELAY_TOPIC_OPEN ||
		(topic->state == RELAY_TOPIC_PROBING && !topic->probe_sent && topic->in_flight == 0 &&
		 !(topic->deferred.any && topic->deferred.seq < seq));
}

/* ---- topics that are held as a whole ---- */

/* Has the parked rows read again when a time has passed since they were last read. */
void
relay_holds_after(RelayRules *rules, int64_t pause)
{
	if (rules->holds_at > rules->holds_read_at + pause)
		rules->holds_at = rules->holds_read_at + pause;
}

/* Has the parked rows read again soon, but only once a second: new rows wait for that. */
void
relay_rules_holds_soon(RelayRules *rules)
{
	relay_holds_after(rules, USEC_PER_SEC);
}

/*
 * Whether a row of a held topic may have been parked and requeued: it comes before all deferred
 * rows.
 */
static bool
may_be_requeued(const RelayTopic *topic, const RelayRow *row)
{
	return !topic->deferred.any || row->seq < topic->deferred.seq;
}

/*
 * Defers a row with its topic.  If the row may have been requeued, the parked rows are read again
 * soon.
 */
void
relay_topic_defer(RelayRules *rules, const RelayRow *row)
{
	RelayTopic *topic = &rules->topic[row->topic];

	/* nothing has waited for a missing topic, and Kafka was no longer asked about it */
	if (topic->state == RELAY_TOPIC_OPEN && topic->pausing)
	{
		end_pause(rules, row->topic);
		relay_topic_ask(rules, row->topic);
	}
	if (topic->held && may_be_requeued(topic, row))
		relay_rules_holds_soon(rules);
	relay_defer(rules, &topic->deferred, row);
}

/*
 * Does what is due for topics: parked rows are read again, and stopped topics that can't be
 * probed yet pause a little longer.  A topic that is held can't be probed until end_hold ends its pause.
 */
void
relay_topics_tick(RelayRules *rules, int64_t now)
{
	if (rules->holds_at <= now)
		rules->holds_wanted = true;
	remember_forgotten(rules, now);
	for (int pause = 0; pause < RELAY_PAUSES; pause++)
	{
		int			first;

		while ((first = rules->stopped[pause].first) != NONE && rules->topic[first].pause_until <= now &&
			   !is_first_known(rules, &rules->topic[first]))
			begin_pause(rules, first, rules->topic[first].held ? RELAY_PAUSES - 1 : SHORT_PAUSE, now);
	}
}

/*
 * Takes Kafka's answer with the number of partitions of a topic.  When the number changes, keys
 * move to other partitions.  Then rows that are deferred with a partition are deferred with the
 * topic, since later rows could overtake them through another partition.  The producers know the
 * old number, and are rebuilt.
 */
void
relay_rules_partitions(RelayRules *rules, int topic, int32_t count, int64_t now)
{
	RelayTopic *t = &rules->topic[topic];

	relay_topic_answered(rules, topic);
	if (t->asked_too_early)
	{
		relay_topic_ask(rules, topic);
		return;
	}
	t->known_at = now;
	relay_batches_larger(rules, topic);
	if (t->partitions == count)
		return;
	if (t->last_partitions != 0 && t->last_partitions != count)
	{
		relay_stream_renew(rules, now);
		relay_rules_end_probe(rules);
	}
	t->partitions = t->last_partitions = count;
	relay_topic_take_deferred(rules, topic);
	if (t->state == RELAY_TOPIC_STOPPED)
		relay_topic_pause_briefly(rules, topic, now);	/* then its first row probes it */
	else if (t->state == RELAY_TOPIC_OPEN && !t->held)
		relay_resume(rules, topic, &t->deferred);
	else
		relay_topic_resume_probing(rules, topic);
}

/* Whether rows of a topic wait, or are under way. */
static bool
has_rows(const RelayTopic *topic)
{
	return topic->deferred.any || topic->deferred.backlog || topic->deferring > 0 || topic->in_flight > 0 || topic->keys > 0;
}

/*
 * Takes Kafka's answer that a topic does not exist, or that the relay may not use it.
 * RELAY_CLASS_TRANSIENT: Kafka can't say now.  If no row waits for the topic any more, it counts as open,
 * and Kafka is asked again when there is one.
 */
void
relay_rules_no_topic(RelayRules *rules, int topic, RelayClass class, int64_t now)
{
	RelayTopic *t = &rules->topic[topic];

	relay_topic_answered(rules, topic);
	if (t->partitions > 0 && class != RELAY_CLASS_TARGET)
		return;					/* the number that is known still counts */
	if (!has_rows(t) && !t->held)
	{
		t->partitions = 0;
		relay_topic_open(rules, topic);
		begin_pause(rules, topic, UNUSED, now);
	}
	else if (t->state == RELAY_TOPIC_STOPPED)
		relay_topic_pause(rules, topic, now);
	else
		relay_topic_stop(rules, topic, class, now);
}

/* Has the first row of a stopped topic read soon, because it may be gone. */
void
relay_rules_discarded(RelayRules *rules, int topic, int64_t now)
{
	if (rules->topic[topic].state != RELAY_TOPIC_STOPPED)
		return;
	rules->topic[topic].next_pause = RELAY_PAUSES - 1;
	relay_topic_pause_briefly(rules, topic, now);
}
