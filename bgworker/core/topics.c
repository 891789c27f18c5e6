/*-------------------------------------------------------------------------
 *
 * core/topics.c
 *		The names of topics, and their settings in idem.topic.
 *
 * All that is known of a topic is in RelayRules.topic, and its number is its index there.  Its
 * settings are read after Kafka has said that it exists, and after each change, of which the host
 * tells.  Settings of other topics are never read, so the table may have any number of rows.  Whether a
 * topic is paused is in idem.paused, and is read with them.
 *
 *-------------------------------------------------------------------------
 */
#include <search.h>

#include "host.h"

static RelayRules *rules;
static void *names;				/* search tree of pointers to RelayTopic.name */

static uint32_t changes = 1;		/* counts the invalidations */
static uint32_t read_at;			/* its value when settings were last read */
static bool stale = true;		/* settings of some topics are to be read */

/* ---- names ---- */

static int
match_names(const void *a, const void *b)
{
	return strcmp(*(const char *const *) a, *(const char *const *) b);
}

/* Makes the table of names, for the rules of this worker. */
void
relay_topics_begin(RelayRules *of)
{
	rules = of;
}

/* A hash of a topic's name. */
uint64_t
relay_topics_hash(const char *name)
{
	uint64_t	hash = UINT64_C(0xcbf29ce484222325);	/* FNV-1a, with the high bits folded in */

	for (const unsigned char *c = (const unsigned char *) name; *c != '\0'; c++)
		hash = (hash ^ *c) * UINT64_C(0x100000001b3);
	hash = (hash ^ (hash >> 32)) * UINT64_C(0x9e3779b97f4a7c15);
	return hash ^ (hash >> 32);
}

/* The number of a topic; RELAY_NONE: it has none, since the worker has met no event of it. */
int
relay_topics_find(const char *name)
{
	const char *const *node = tfind(&name, &names, match_names);

	return node != NULL ? (int) ((*node - (const char *) rules->topic) / sizeof(RelayTopic)) : RELAY_NONE;
}

/*
 * The number of a topic, which gets one if it is new; RELAY_NONE: there is no room for it now.
 * backlog: see relay_rules_new_topic.
 */
int
relay_topics_number(const char *name, bool backlog)
{
	static int	last = RELAY_NONE;	/* most rows have the topic of the row before */
	int			number;

	if (last != RELAY_NONE && strcmp(rules->topic[last].name, name) == 0)
		return last;
	number = relay_topics_find(name);
	if (number != RELAY_NONE)
		return last = number;

	number = relay_rules_new_topic(rules, relay_topics_hash(name), backlog);
	if (number == RELAY_NONE)
		return number;
	if (rules->topic[number].name != NULL)
	{
		/* the number was that of a topic that is now forgotten */
		tdelete(&rules->topic[number].name, &names, match_names);
		free((char *) rules->topic[number].name);
	}
	rules->topic[number].name = relay_allocated(strdup(name));
	relay_allocated(tsearch(&rules->topic[number].name, &names, match_names));
	return last = number;
}

/* ---- settings ---- */

/* Notes that rows of a topic are about to be sent, for which its settings may have to be read. */
void
relay_topics_in_use(int topic)
{
	stale |= rules->topic[topic].settings != changes;
}

/* Notes that a record of a topic gets the time of sending as its timestamp. */
void
relay_topics_stamped(int topic, int64_t now)
{
	rules->topic[topic].stamped_at = now;
}

/* Notes whether Kafka has denied a topic: see partitions.c. */
void
relay_topics_missing(int topic, bool was_missing)
{
	rules->topic[topic].was_missing = was_missing;
}

/* Notes that settings may have changed. */
void
relay_topics_changed(void)
{
	changes++;
	stale = true;
}

/*
 * Takes over the settings of a topic.  The worker has to restart if the topic is paused now, and rows of it are
 * under way; or if it has another partitioner, and rows that are in flight or deferred with their old partition
 * could be overtaken.
 */
static void
take_settings(RelayWorker *w, int topic, bool skip, bool send_time, bool paused, int partitioner)
{
	bool		keys_move = rules->topic[topic].settings != 0 && rules->topic[topic].partitioner != partitioner;

	rules->topic[topic].partitioner = (uint8_t) partitioner;
	rules->topic[topic].send_time = send_time;
	rules->topic[topic].settings = read_at;
	w->restart |= relay_rules_topic_set(rules, topic, skip, paused) || keys_move;
}

/*
 * Reads settings that may have changed, and those of topics that were not in use before.  To be
 * called in a transaction, when the extension is there.  It waits for a lock on the table: without its
 * settings, an event could go to the wrong partition.
 */
void
relay_topics_refresh(RelayWorker *w)
{
	static int *topics = NULL;
	int			n = 0;

	if (!stale)
		return;
	read_at = changes;
	topics = relay_allocated(realloc(topics, sizeof(int) * (rules->ntopics + 1)));
	for (int t = 0; t < rules->ntopics; t++)
		/* of a topic that Kafka does not have, only the end of a pause counts */
		if ((rules->topic[t].partitions > 0 || rules->topic[t].paused) && rules->topic[t].settings != read_at)
			topics[n++] = t;
	relay_settings_read(w, topics, n, take_settings);
	stale = changes != read_at; /* after an invalidation meanwhile they are read once more */
}
