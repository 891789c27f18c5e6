/*-------------------------------------------------------------------------
 *
 * store.c
 *		The outbox: transactions that write, commit late, abort, prepare.
 *
 * A commit has four steps, as in src/outbox/idem_note.c: it is announced, it becomes
 * visible, its hints are lowered, the announcement is taken back.
 *
 *-------------------------------------------------------------------------
 */
#include "world.h"

#include <stddef.h>

static void
wake(World *world)
{
	world->latch = true;
}

static void
lower_hint(World *world, int leaf, int64_t seq)
{
	if (!world->hinted[leaf] || seq < world->hint[leaf])
		world->hint[leaf] = seq;
	world->hinted[leaf] = true;
}

/* Tells the relay of a row; of an old one for itself, while there is room. */
void
store_tell(World *world, const Row *row)
{
	int64_t		position = world->position[row->leaf];
	RelayOld   *last = world->nold > 0 ? &world->old[world->nold - 1] : NULL;

	if (last != NULL && last->leaf == row->leaf && last->upto < row->seq && (uint64_t) row->seq - (uint64_t) last->upto <= OLD_GAP)
		last->upto = row->seq;
	else if (last != NULL && last->leaf == row->leaf && last->from > row->seq && (uint64_t) last->from - (uint64_t) row->seq <= OLD_GAP)
		last->from = row->seq;
	else if (position > row->seq && (uint64_t) position - (uint64_t) row->seq > (uint64_t) world->config.far &&
		world->nold < OLD_ROWS)
		world->old[world->nold++] = (RelayOld) {row->leaf, row->seq, row->seq};
	else
		lower_hint(world, row->leaf, row->seq);
}

/* A seq: usually the next, sometimes one that a client chose, or took long ago. */
static int64_t
draw_seq(World *world, Random *random)
{
	int			luck = (int) random_below(random, 1000);

	if (luck < 2)
		return RELAY_SEQ_MAX - world->nrows;
	if (luck < 4)
		return RELAY_SEQ_MIN + world->nrows;
	if (luck < 20)
		world->next_seq += random_between(random, 1, 5);
	return world->next_seq++;
}

static void
add_row(World *world, Writer *writer, Random *random)
{
	const Config *config = &world->config;
	Row		   *row = &world->row[world->nrows];
	int64_t		seq = draw_seq(world, random);

	*row = (Row) {.seq = seq,.next = writer->first_row,.partition = -1};
	row->leaf = FIRST_LEAF - LEAVES + 1 + (random_chance(random, 800) ? 0 : (int) random_below(random, LEAVES));
	row->topic = (int) random_below(random, (uint32_t) (config->topics + config->missing));
	if (row->topic >= config->topics)
		row->topic += MAX_TOPICS - config->topics;
	row->key = random_chance(random, (uint32_t) config->no_key) ? -1 :
		(int) random_below(random, (uint32_t) config->keys);
	row->bytes = 100 + random_below(random, 400);
	if (!world->calm && (config->culprit < 0 || config->culprit == row->topic))
	{
		row->poison = random_chance(random, (uint32_t) config->poison);
		row->broken = random_chance(random, (uint32_t) config->poison / 4);
		if (random_chance(random, (uint32_t) config->big))
			row->bytes = 3000 + random_below(random, 6000);
	}
	writer->first_row = world->nrows++;
	TRACE(world, "row %d: seq %lld, leaf %d, topic %d, key %d, %u bytes%s%s", writer->first_row,
		  (long long) seq, row->leaf, row->topic, row->key, row->bytes,
		  row->poison ? ", poison" : "", row->broken ? ", broken" : "");
}

static void
forget_rows(World *world, int first)
{
	for (int r = first; r >= 0; r = world->row[r].next)
		world->row[r].deleted = true;
}

static void
make_visible(World *world, int first)
{
	world->stamp++;
	for (int r = first; r >= 0; r = world->row[r].next)
		world->row[r].visible_at = world->stamp;
}

/* A writer takes its next step. */
void
writer_step(World *world, int w, Random *random)
{
	Writer	   *writer = &world->writer[w];

	switch (writer->state)
	{
		case IDLE:
			if (world->calm || world->nrows >= MAX_ROWS)
				return;
			writer->first_row = -1;
			writer->state = WRITING;
			add_row(world, writer, random);
			return;
		case WRITING:
			if (!world->calm && world->nrows < MAX_ROWS && random_chance(random, (uint32_t) world->config.more))
			{
				add_row(world, writer, random);
				return;
			}
			if (random_chance(random, (uint32_t) world->config.abort))
			{
				TRACE(world, "writer %d aborts", w);
				forget_rows(world, writer->first_row);
				writer->state = IDLE;
			}
			else if (world->nprepared < MAX_PREPARED && random_chance(random, (uint32_t) world->config.prepare))
			{
				TRACE(world, "writer %d prepares", w);
				world->prepared[world->nprepared++] = writer->first_row;
				writer->state = IDLE;
			}
			else
				writer->state = ANNOUNCED;
			return;
		case ANNOUNCED:
			make_visible(world, writer->first_row);
			TRACE(world, "writer %d is visible, at %lld", w, (long long) world->stamp);
			writer->state = VISIBLE;
			writer->to_tell = writer->first_row;
			return;
		case VISIBLE:
			if (writer->to_tell >= 0)
			{
				store_tell(world, &world->row[writer->to_tell]);
				writer->to_tell = world->row[writer->to_tell].next;
				return;
			}
			wake(world);
			TRACE(world, "writer %d has told", w);
			writer->state = TOLD;
			return;
		case TOLD:
			writer->state = IDLE;
			return;
	}
}

/* Pauses a topic, or ends that; the worker is told when it is committed. */
static void
set_paused(World *world, int t, bool paused)
{
	if (world->topic[t].paused == paused)
		return;
	TRACE(world, "topic %d is %s", t, paused ? "paused" : "resumed");
	world->topic[t].paused = paused;
	world->holds = true;
	wake(world);
}

/* Events for topics that are never there are given up. */
void
store_give_up(World *world)
{
	for (int r = 0; r < world->nrows; r++)
		world->row[r].deleted |= world->row[r].topic >= MAX_TOPICS;
	for (int t = 0; t < ALL_TOPICS; t++)
		set_paused(world, t, false);
}

/* COMMIT PREPARED or ROLLBACK PREPARED. */
void
prepared_step(World *world, Random *random)
{
	int			n;

	if (world->nprepared == 0)
		return;
	n = (int) random_below(random, (uint32_t) world->nprepared);
	if (random_chance(random, 800))
	{
		make_visible(world, world->prepared[n]);
		TRACE(world, "rows %d... are committed, prepared before", world->prepared[n]);
		if (FAULT != FAULT_no_prepared)
			world->sweep = true;
		wake(world);
	}
	else
		forget_rows(world, world->prepared[n]);
	world->prepared[n] = world->prepared[--world->nprepared];
}

/* Whether parked rows of a topic let the later ones of their key pass, as of a stamp. */
bool
store_skips(const World *world, int t, int64_t stamp)
{
	int64_t		changed_at = world->topic[t].changed_at;

	return world->config.skip[t] != (changed_at > 0 && changed_at <= stamp);
}

/* An operator discards all events that wait for a topic which is not there. */
static void
discard_waiting(World *world, int t)
{
	TRACE(world, "the events of topic %d are discarded", t);
	for (int r = 0; r < world->nrows; r++)
		world->row[r].deleted |= world->row[r].topic == t && world->row[r].visible_at > 0 &&
			!world->row[r].published && !world->row[r].parked;
	world->topic[t].discarded = world->holds = true;
	wake(world);
}

/*
 * An operator changes a setting, pauses a topic or ends its pause, discards the events of one that is missing,
 * looks at a parked row, or has an event sent again.
 */
void
operator_step(World *world, Random *random)
{
	int			r = (int) random_below(random, (uint32_t) world->config.topics);
	Row		   *row;

	if (!world->calm && world->topic[r].changed_at == 0 && random_chance(random, 50))
	{
		world->topic[r].changed_at = ++world->stamp;
		TRACE(world, "topic %d %s from now on", r, store_skips(world, r, world->stamp) ? "skips" : "blocks");
		world->settings = true;
		wake(world);
		return;
	}
	if (world->nrows == 0)
		return;
	if (!world->calm && random_chance(random, 50))
	{
		int			t = (int) random_below(random, (uint32_t) world->config.topics);

		set_paused(world, t, !world->topic[t].paused);
		return;
	}
	if (!world->calm && random_chance(random, 50))
	{
		TRACE(world, "the whole relay is paused and resumed");
		world->resumed = world->holds = true;
		wake(world);
		return;
	}
	if (!world->calm && !world->topic[r].exists && random_chance(random, 200))
	{
		discard_waiting(world, r);
		return;
	}
	r = (int) random_below(random, (uint32_t) world->nrows);
	row = &world->row[r];
	if (row->visible_at == 0 || row->deleted)
		return;
	if (row->parked)
	{
		if (random_chance(random, world->calm ? 0 : 200))
		{
			TRACE(world, "row %d is deleted", r);
			row->deleted = true;
			world->holds = true;
			wake(world);
			return;
		}
		if (world->calm || random_chance(random, 700))
		{
			row->poison = row->broken = false;
			row->bytes = row->bytes > 500 ? 300 : row->bytes;
		}
		row->parked = false;
		row->attempts = random_chance(random, 800) ? 0 : row->attempts;
		/* in one transaction with something that has the parked rows read anew */
		world->holds |= random_chance(random, 500);
		TRACE(world, "row %d is requeued", r);
	}
	else if (row->published && !world->calm && random_chance(random, 100))
	{
		store_set_published(world, r, false);
		world->resets++;
		TRACE(world, "row %d is to be sent again", r);
	}
	else
		return;
	store_tell(world, row);
	wake(world);
}

/* The server crashes: open transactions are gone, prepared ones stay. */
void
server_crash(World *world)
{
	TRACE(world, "the server crashes");
	for (int w = 0; w < world->config.writers; w++)
	{
		Writer	   *writer = &world->writer[w];

		if (writer->state == WRITING || writer->state == ANNOUNCED)
			forget_rows(world, writer->first_row);
		writer->state = IDLE;
	}
	for (int leaf = 0; leaf < RELAY_LEAVES; leaf++)
		world->hinted[leaf] = false;
	world->nold = 0;
	world->sweep = false;
	world->holds = false;
	world->settings = false;
	world->oldest = RELAY_SEQ_MIN;
	worker_kill(world);
}

/* ---- what a snapshot shows ---- */

/* Whether the last change of published_at is older than the worker's snapshot. */
static bool
shows_change(const World *world, const Row *row)
{
	return row->changed_at <= world->worker.snapshot;
}

void
store_set_published(World *world, int r, bool published)
{
	Row		   *row = &world->row[r];

	row->published = published;
	row->changed_at = ++world->stamp;
}

/* The first row with from <= seq <= upto that a read shows, or -1. */
int
store_next(const World *world, int leaf, int64_t from, int64_t upto)
{
	int			found = -1;

	for (int r = 0; r < world->nrows; r++)
	{
		const Row  *row = &world->row[r];
		bool		visible = row->visible_at > 0 && row->visible_at <= world->worker.snapshot;

		if (FAULT == FAULT_dirty_read)
			visible = true;
		if (row->leaf != leaf || !visible || row->deleted || row->published == shows_change(world, row) || row->parked ||
			row->seq < from || row->seq > upto)
			continue;
		if (found < 0 || row->seq < world->row[found].seq)
			found = r;
	}
	return found;
}

/* The highest seq of a leaf that a read shows; RELAY_SEQ_MIN: it is empty. */
int64_t
store_last(const World *world, int leaf)
{
	int64_t		last = RELAY_SEQ_MIN;

	for (int r = 0; r < world->nrows; r++)
	{
		const Row  *row = &world->row[r];

		if (row->leaf == leaf && row->visible_at > 0 && row->visible_at <= world->worker.snapshot &&
			!row->deleted && row->seq > last)
			last = row->seq;
	}
	return last;
}

/* The seq of the nth row from a seq on, published or not; RELAY_SEQ_MAX: there are less. */
int64_t
store_nth(const World *world, int leaf, int64_t from, int n)
{
	while (true)
	{
		int64_t		next = RELAY_SEQ_MAX;

		for (int r = 0; r < world->nrows; r++)
		{
			const Row  *row = &world->row[r];

			if (row->leaf == leaf && row->visible_at > 0 && row->visible_at <= world->worker.snapshot &&
				!row->deleted && row->seq >= from && row->seq < next)
				next = row->seq;
		}
		if (next == RELAY_SEQ_MAX || --n == 0)
			return next;
		from = next + 1;
	}
}

/* The lowest seq of a leaf that is being committed; RELAY_SEQ_MAX: none. */
int64_t
store_pending(const World *world, int leaf)
{
	int64_t		lowest = RELAY_SEQ_MAX;

	for (int w = 0; w < world->config.writers; w++)
	{
		const Writer *writer = &world->writer[w];
		int64_t		of_all = RELAY_SEQ_MAX;
		bool		here = false;

		if (writer->state < ANNOUNCED)
			continue;
		/* of some the worker knows that its snapshot can't show them */
		if (w % 2 == 0 && (writer->state == ANNOUNCED || world->row[writer->first_row].visible_at > world->worker.snapshot))
			continue;
		for (int r = writer->first_row; r >= 0; r = world->row[r].next)
		{
			if (world->row[r].seq < of_all)
				of_all = world->row[r].seq;
			here |= world->row[r].leaf == leaf;
		}
		if (here && of_all < lowest)
			lowest = of_all;
	}
	if (world->hinted[leaf] && world->hint[leaf] < lowest)
		lowest = world->hint[leaf];
	for (int i = 0; i < world->nold; i++)
		if (world->old[i].leaf == leaf && world->old[i].from < lowest)
			lowest = world->old[i].from;
	return lowest;
}

/* Whether nobody is about to write or commit. */
bool
store_idle(const World *world)
{
	for (int w = 0; w < world->config.writers; w++)
		if (world->writer[w].state != IDLE)
			return false;
	return world->nprepared == 0;
}
