/*-------------------------------------------------------------------------
 *
 * core/partitions.c
 *		How many partitions of a topic are used, which may be fewer than Kafka has.
 *
 * sql/parts/69_partitions.sql is the other side.
 *
 *-------------------------------------------------------------------------
 */
#include "host.h"

typedef struct Counting
{
	const RelayTopic *topic;
	int32_t		available;
	int32_t		used;
} Counting;

/*
 * Notes that Kafka does not have a topic, which may then be created anew.  If rows are still sent by its old number of
 * partitions, the new topic can get some of them, so that number has to stay.
 */
void
relay_partitions_missing(const RelayWorker *w, int topic)
{
	relay_topics_missing(topic, w->rules.topic[topic].partitions == 0);
}

static void
store(RelayWorker *w, void *arg)
{
	Counting   *counting = arg;

	/* without the extension, the function could be anybody's */
	if (relay_outbox_begin(w, false) == 0)
		relay_host_raise("42P01", "the extension \"idem\" was dropped");
	counting->used = relay_settings_partitions(counting->topic, counting->available);
	relay_outbox_end();
}

/*
 * How many partitions of a topic are used, now that Kafka has said how many it has.  A new number is on disk when this
 * returns.  If the database fails, the number that is in use stays; 0: there is none, and w->error says why.
 */
int32_t
relay_partitions_used(RelayWorker *w, int topic, int32_t available)
{
	const RelayTopic *t = &w->rules.topic[topic];
	Counting	counting = {.topic = t, .available = available};
	int32_t		used;

	/* No row is sent by this answer, and to store it could undo idem_move_keys. */
	if (w->was_paused || t->asked_too_early)
		return t->last_partitions > 0 ? t->last_partitions : available;

	used = relay_attempt(w, store, &counting) ? counting.used : t->partitions;
	if (used > 0)
		relay_topics_missing(topic, false);
	return used;
}
