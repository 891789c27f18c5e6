/*-------------------------------------------------------------------------
 *
 * marks.c
 *		What the worker writes: marks and refusals, as bgworker/core/writeback.c has it.
 *
 *-------------------------------------------------------------------------
 */
#include "world.h"

#include <string.h>

int
row_of_event(const uint8_t *event_id)
{
	int			r;

	memcpy(&r, event_id, sizeof(r));
	return r;
}

/* Takes the next rows that are to be marked; false: there are none. */
bool
mark_begin(World *world)
{
	RelayRules *rules = &world->rules;
	Marking    *marking = &world->worker.marking;
	uint64_t	done = 0;

	while (relay_rules_mark_due(rules, world->now) && (marking->leaf = relay_rules_next_marks(rules, done)) != RELAY_NONE)
	{
		done |= UINT64_C(1) << marking->leaf;
		marking->n = relay_rules_to_mark(rules, marking->leaf, marking->mark, world->now);
		if (marking->n > 0)
			return true;
	}
	return false;
}

static void
mark_row(World *world, const RelayMark *mark)
{
	int			r = row_of_event(mark->event_id);
	Row		   *row = &world->row[r];

	row->out = false;
	if (FAULT == FAULT_no_marks)
		relay_rules_hint(&world->rules, row->leaf, row->seq);
	else if (!row->parked && !row->deleted && !row->published)
	{
		TRACE(world, "row %d is marked", r);
		store_set_published(world, r, true);
		check_marked(world, r);
	}
}

/* Marks are committed, or fail. */
void
mark_end(World *world, Random *random)
{
	RelayRules *rules = &world->rules;
	const Marking *marking = &world->worker.marking;

	if (!world->calm && random_chance(random, (uint32_t) world->config.database))
	{
		relay_rules_mark_failed(rules, marking->leaf, marking->mark, marking->n, random_chance(random, 500), world->now);
		return;
	}
	for (int n = 0; n < marking->n; n++)
		mark_row(world, &marking->mark[n]);
	relay_rules_marked(rules, marking->leaf, marking->mark, marking->n);
}

/* A refusal is noted in the table, or that fails. */
void
note_refusal(World *world, Random *random)
{
	RelayRules *rules = &world->rules;
	RelayRefusal refusal;

	if (!relay_rules_nth_refusal(rules, 0, &refusal, world->now))
		return;
	if (!world->calm && random_chance(random, (uint32_t) world->config.database))
		relay_rules_note_failed(rules, world->now);
	else
	{
		int			r = row_of_event(refusal.row.event_id);
		Row		   *row = &world->row[r];
		bool		found = !row->published && !row->parked && !row->deleted;

		row->out = false;
		if (found)
		{
			TRACE(world, "row %d was refused %d times%s", r, refusal.attempts, refusal.park ? ", and is parked" : "");
			check_refused(world, r, refusal.park);
			row->attempts = FAULT == FAULT_retry_never ? 1 : refusal.attempts;
			row->parked = refusal.park;
			if (row->parked_from == 0)
				row->parked_from = ++world->stamp;
			if (!row->parked)
				store_tell(world, row); /* the worker tells itself, too */
		}
		if (FAULT == FAULT_retry_never)
			refusal.park = row->parked = false;
		relay_rules_noted(rules, &refusal, found, world->now);
	}
}
