/*-------------------------------------------------------------------------
 *
 * checks.c
 *		The invariants of the relay.
 *
 * They look at what was committed, sent, stored and marked, and never ask the
 * rules.  Only two do: violations-counted looks at the figure that the rules give of
 * themselves, and own-fault at the topics that they hold.
 *
 *-------------------------------------------------------------------------
 */
#include "world.h"

/* A row was handed to the library. */
void
check_sent(World *world, int row)
{
	int			out = 0;

	for (int r = 0; r < world->nrows; r++)
		out += world->row[r].out;
	if (out > world->config.window)
		broke(world, INVARIANT_window, "%d rows are handed to Kafka and not marked, of %d", out, world->config.window);
	if (!world->topic[world->row[row].topic].told)
		broke(world, INVARIANT_known, "row %d is sent, and its topic's partition count is unknown or outdated", row);
	if (world->topic[world->row[row].topic].heard_paused)
		broke(world, INVARIANT_paused, "row %d is sent, and its topic is paused", row);
}

/* Whether row n may be stored after row m, a later one of its key. */
static bool
may_follow(const World *world, const Row *n, const Row *m)
{
	if (n->visible_at > m->sent_at)
		return true;			/* it was committed when that one was in flight */
	if (world->topic[n->topic].torn || n->partition != m->partition || n->incarnation != m->incarnation ||
		world->topic[n->topic].partitions != world->config.partitions[n->topic])
		return true;			/* the topic got other partitions, and keys have moved */
	return store_skips(world, n->topic, m->sent_at) && n->parked_from > 0 && n->parked_from <= m->sent_at;
}

/* Kafka has stored a record. */
void
check_stored(World *world, const Message *message, int partition)
{
	Row		   *row = &world->row[message->row];

	world->history++;
	if (row->visible_at == 0 && !row->published)
		broke(world, INVARIANT_no_ghost, "row %d is stored, and was not committed", message->row);
	if (row->stored++ > 0)
	{
		world->repeats++;
		if (world->repeats > world->ends * world->config.window + world->resets)
			broke(world, INVARIANT_repeats, "%lld repeats, after %lld ends and %lld resets",
				  (long long) world->repeats, (long long) world->ends, (long long) world->resets);
		return;
	}
	row->partition = partition;
	row->incarnation = world->topic[row->topic].incarnation;
	row->sent_at = message->read_at;
	if (row->key < 0)
		return;
	for (int other = 0; other < world->nrows; other++)
	{
		const Row  *o = &world->row[other];

		if (o->stored > 0 && o->topic == row->topic && o->key == row->key && o->seq > row->seq &&
			!may_follow(world, row, o))
			broke(world, INVARIANT_order, "row %d (seq %lld) of topic %d, key %d is stored after row %d (seq %lld)",
				  message->row, (long long) row->seq, row->topic, row->key, other, (long long) o->seq);
	}
}

/* A row is marked. */
void
check_marked(World *world, int r)
{
	if (world->row[r].stored == 0)
		broke(world, INVARIANT_marked, "row %d is marked, and was never stored", r);
}

/* A refusal is noted: one attempt is used. */
void
check_refused(World *world, int r, bool park)
{
	const Row  *row = &world->row[r];

	if (!row->poison && !row->broken && row->bytes <= world->config.max_bytes[row->topic])
		broke(world, INVARIANT_parked, "row %d uses an attempt, and nothing is wrong with it", r);
	if (row->broken && !park)
		broke(world, INVARIANT_at_once, "row %d can't be made into a record, and is tried again", r);
}

/*
 * Whether an earlier row of the key is parked, and holds it; with room for few keys, any
 * of its topic.
 */
static bool
is_held(const World *world, const Row *row)
{
	if (store_skips(world, row->topic, world->stamp))
		return false;
	for (int r = 0; r < world->nrows; r++)
	{
		const Row  *o = &world->row[r];

		if (o->parked && !o->deleted && o->topic == row->topic &&
			(world->config.max_keys < RELAY_KEYS || (row->key >= 0 && o->key == row->key && o->seq < row->seq)))
			return true;
	}
	return false;
}

/* Whether rows of a topic had to go alone: one was refused, or will be, or is large, or no batch is small enough. */
static bool
has_fault(const World *world, int topic)
{
	if (world->topic[topic].max_bytes < world->config.batch_bytes)
		return true;
	for (int r = 0; r < world->nrows; r++)
	{
		const Row  *row = &world->row[r];

		if (row->topic == topic && (row->parked_from > 0 || row->attempts > 0 || row->poison || row->broken ||
									row->bytes + RELAY_ROW_OVERHEAD >= world->config.batch_bytes))
			return true;
	}
	return false;
}

/* Whether a row has got as far as it can without an operator. */
bool
is_settled(const World *world, const Row *row)
{
	return row->visible_at == 0 || row->deleted || row->published || row->parked || is_held(world, row);
}

/* Whether a committed row is neither published nor (if they count) parked. */
bool
is_any_left(const World *world, bool parked_too)
{
	for (int r = 0; r < world->nrows; r++)
	{
		const Row  *row = &world->row[r];

		if (row->visible_at > 0 && !row->deleted && !row->published && (parked_too || !is_settled(world, row)))
			return true;
	}
	return false;
}

/* Whether a topic is held because it is paused, or was until a moment ago. */
static bool
is_paused(World *world, int number)
{
	const Topic *topic = &world->topic[topic_of(world, number)];

	return topic->heard_paused || topic->resuming;
}

/* Whether a transaction has committed a row, and not yet told the relay of it. */
static bool
is_untold(const World *world, int row)
{
	for (int w = 0; w < world->config.writers; w++)
		for (int r = world->writer[w].state == VISIBLE ? world->writer[w].to_tell : -1; r >= 0; r = world->row[r].next)
			if (r == row)
				return true;
	return false;
}

/* The worker has told from which seq on rows wait. */
void
check_oldest(World *world)
{
	int64_t		oldest = world->oldest;

	if (world->sweep)
		return;
	for (int leaf = 0; leaf < RELAY_LEAVES; leaf++)
		if (world->hinted[leaf] && world->hint[leaf] < oldest)
			oldest = world->hint[leaf];
	for (int i = 0; i < world->nold; i++)
		if (world->old[i].from < oldest)
			oldest = world->old[i].from;
	for (int r = 0; r < world->nrows; r++)
	{
		const Row  *row = &world->row[r];

		if (row->visible_at > 0 && !row->deleted && !row->published && !row->parked && row->seq < oldest && !is_untold(world, r))
			broke(world, INVARIANT_oldest, "row %d (seq %lld) waits, and the oldest is said to be %lld", r, (long long) row->seq, (long long) oldest);
	}
}

/*
 * After each step.  A topic that is created again, or gets more partitions, moves keys
 * to where nothing is known of them.
 */
void
check_end(World *world)
{
	if (world->worker.phase == DEAD)
		return;
	for (int number = 0; number < world->rules.ntopics && world->rules.held_topics > 0; number++)
		if (world->rules.topic[number].held && !is_paused(world, number) && !has_fault(world, topic_of(world, number)))
			broke(world, INVARIANT_own_fault, "topic %d is held, and no row of it was refused", topic_of(world, number));
	if (world->rules.counts.order_violations == 0 || world->config.grow)
		return;
	for (int t = 0; t < world->config.topics; t++)
		if (world->topic[t].torn)
			return;
	broke(world, INVARIANT_counted, "the rules count %lld violations of the order",
		  (long long) world->rules.counts.order_violations);
}
