/*-------------------------------------------------------------------------
 *
 * publish.c
 *		Reading rows of the outbox, and sending them, as bgworker/core/publish.c does.
 *
 *-------------------------------------------------------------------------
 */
#include "world.h"

#include <string.h>

#define READ_ROWS		7		/* as RELAY_LOOK_ROWS, but small */
#define BACKLOG_ROWS	4		/* as RELAY_BACKLOG_ROWS */
#define PROBE_ROWS		3

#define NAME_HASH(topic) ((uint64_t) ((topic) + 1) * UINT64_C(0x9e3779b97f4a7c15))

/* ---- numbers of topics, as bgworker/core/topics.c gives them ---- */

int
topic_of(const World *world, int number)
{
	for (int t = 0; t < ALL_TOPICS; t++)
		if (world->topic[t].number == number)
			return t;
	return -1;
}

static int
number_of(World *world, int t, bool backlog)
{
	int			number = world->topic[t].number;
	int			before;

	if (number != RELAY_NONE)
		return number;
	number = relay_rules_new_topic(&world->rules, NAME_HASH(t), backlog);
	if (number == RELAY_NONE)
		return number;
	before = topic_of(world, number);
	if (before >= 0)
		world->topic[before].number = RELAY_NONE;
	world->topic[t].number = number;
	TRACE(world, "topic %d has number %d", t, number);
	relay_rules_topic_set(&world->rules, number, store_skips(world, t, world->worker.snapshot), false);
	world->topic[t].heard_paused = world->topic[t].resuming = false;
	if (FAULT == FAULT_guess_topic)
		world->rules.topic[number].partitions = 1;
	if (FAULT == FAULT_pass_forgotten)
		world->rules.topic[number].deferred = (RelayDeferred) {0};
	return number;
}

/* ---- producing ---- */

static void
send(World *world, RelayProducer which, int r, const RelayRow *row, uint64_t ticket, bool *stop, Random *random)
{
	RelayRules *rules = &world->rules;
	Producer   *producer = which == RELAY_PRODUCER_STREAM ? &world->stream : &world->probe;

	if (!producer->open && !world->calm && random_chance(random, 50))
	{
		TRACE(world, "no probe can be made for row %d", r);
		relay_rules_queue_full(rules, ticket, world->now);
		*stop = true;
		return;
	}
	if (!producer->open)
		library_open(world, producer, true, rules->batch_bytes);
	TRACE(world, "row %d goes to %s %d", r, which == RELAY_PRODUCER_STREAM ? "stream" : "probe", producer->number);
	library_produce(world, producer, r, row->partition, ticket, random);
	world->row[r].out = true;
	check_sent(world, r);
}

/* A row of the outbox as the rules know it. */
static RelayRow
rules_row(World *world, int r, bool backlog)
{
	const Row  *row = &world->row[r];
	RelayRow	result = {.seq = row->seq,.leaf = row->leaf,.topic = number_of(world, row->topic, backlog),.attempts = row->attempts};

	result.bytes = row->bytes + RELAY_ROW_OVERHEAD;
	memcpy(result.event_id, &r, sizeof(r));
	memcpy(result.event_id + 8, &r, sizeof(r));
	if (row->key >= 0)
		result.key = ((uint64_t) row->topic * 1000 + (uint64_t) row->key + 1) * UINT64_C(0x9e3779b97f4a7c15);
	return result;
}

/* No record can be made of a row: of some never, of others not now. */
static void
refuse_broken(World *world, const RelayRead *read, int r, RelayRow *row)
{
	RelayRules *rules = &world->rules;
	RelayClass	class = world->row[r].broken ? RELAY_CLASS_ROW : RELAY_CLASS_TRANSIENT;

	if (r % 2 == 0)
		row->partition = RELAY_NONE;	/* its key can't be read */
	TRACE(world, "row %d can't be made into a record%s", r, class == RELAY_CLASS_ROW ? "" : " now");
	relay_rules_broken(rules, read, row, class, world->now);
	if (FAULT == FAULT_retry_broken)
		for (int i = rules->unnoted.first; i != RELAY_NONE; i = rules->entry[i].next)
			rules->entry[i].park = false;
}

/* Deliberate faults: after a row, the rules forget something that they need for later ones. */
static void
bend_rules(RelayRules *rules)
{
	switch (FAULT)
	{
		case FAULT_forget_key:
			for (int k = 0; k < rules->used_keys; k++)
				rules->key[k].deferred.any = false;
			break;
		case FAULT_forget_partition:
			for (int p = 0; p < rules->used_partitions; p++)
				rules->partition[p].deferred.any = false;
			break;
		case FAULT_forget_backlog:
			for (int leaf = 0; leaf < RELAY_LEAVES; leaf++)
				for (int n = RELAY_FIRST_BACKLOG; n < RELAY_PASSES; n++)
					rules->pass[n].leaf[leaf].state = RELAY_LEAF_CLEAN;
			break;
		case FAULT_pass_backlog:
			for (int p = 0; p < rules->used_partitions; p++)
				rules->partition[p].deferred.backlog = false;
			for (int k = 0; k < rules->used_keys; k++)
				rules->key[k].deferred.backlog = false;
			break;
		case FAULT_pass_burst:
			for (int t = 0; t < rules->ntopics; t++)
				rules->topic[t].deferred.backlog = false;
			break;
		case FAULT_hold_others:
			for (int t = 1; t < rules->ntopics; t++)
				if (rules->topic[t].held && !rules->topic[0].held)
				{
					rules->topic[0].held = true;
					rules->topic[t].held = false;
				}
			break;
		case FAULT_no_hold:
			for (int t = 0; t < rules->ntopics; t++)
				rules->topic[t].suspects = 0;
			for (int k = 0; k < rules->used_keys; k++)
			{
				if (rules->key[k].state == RELAY_KEY_TRYING)
					rules->key[k].seq = RELAY_SEQ_MAX;
				rules->key[k].deferred.any = false;
			}
			break;
	}
}

/* A row that was read; false: stop reading.  *broken: there was an error. */
static bool
take_row(World *world, const RelayRead *read, int r, bool *stop, bool *broken, Random *random)
{
	RelayRules *rules = &world->rules;
	RelayRow	row = rules_row(world, r, read->backlog);
	int			count;
	uint64_t	ticket;
	RelayVerdict verdict;

	if (row.topic == RELAY_NONE)
	{
		*stop = relay_rules_no_room(rules, read, &row, NAME_HASH(world->row[r].topic), world->now) == RELAY_VERDICT_STOP;
		return !*stop;
	}
	if (FAULT == FAULT_mix_backlogs && read->backlog != RELAY_FRONT)
		rules->topic[row.topic].backlog = read->backlog;
	if (relay_rules_left_to_backlog(rules, read, row.topic, row.seq))
		return true;
	count = rules->topic[row.topic].partitions;
	row.partition = count > 0 && row.key != 0 ? partition_of(world->row[r].key, count) : RELAY_NONE;
	*broken = world->row[r].broken || (!world->calm && random_chance(random, (uint32_t) world->config.database / 10));
	if (*broken)
	{
		refuse_broken(world, read, r, &row);
		*stop = true;
		return false;
	}
	if (FAULT == FAULT_no_first_alone)
		for (int p = 0; p < rules->used_partitions; p++)
		{
			rules->partition[p].confirmed = rules->generation;
			rules->partition[p].stored_at = world->now;
		}
	verdict = relay_rules_look(rules, read, &row, world->now);
	if (verdict == RELAY_VERDICT_PRODUCE)
		verdict = relay_rules_row(rules, read, &row, world->now, &ticket);
	TRACE(world, "row %d is read%s: %s", r, read->backlog ? " of the backlog" : "", verdict == RELAY_VERDICT_PRODUCE ? "produce" : verdict == RELAY_VERDICT_PROBE ? "alone" :
		  verdict == RELAY_VERDICT_SKIP ? "skip" : "full");
	if (verdict == RELAY_VERDICT_PRODUCE || verdict == RELAY_VERDICT_PROBE)
		world->row[r].read_at = world->worker.snapshot;
	bend_rules(rules);
	switch (verdict)
	{
		case RELAY_VERDICT_PRODUCE:
		case RELAY_VERDICT_PROBE:
			send(world, verdict == RELAY_VERDICT_PRODUCE ? RELAY_PRODUCER_STREAM : RELAY_PRODUCER_PROBE, r, &row, ticket, stop, random);
			return !*stop;
		case RELAY_VERDICT_SKIP:
			return true;
		case RELAY_VERDICT_STOP:
			*stop = true;
	}
	return false;
}

/* The last seq that a read looks at; RELAY_SEQ_MAX: it looks at all rows. */
static int64_t
last_looked(const World *world, const RelayRead *read)
{
	return store_nth(world, read->leaf, read->from, read->backlog ? BACKLOG_ROWS : READ_ROWS);
}

/* Reads rows; whether all below the bound were dealt with.  *broken: an error. */
static bool
read_rows(World *world, const RelayRead *read, int64_t *next, bool *broken, Random *random)
{
	int64_t		last = last_looked(world, read);
	int64_t		upto = last < read->upto ? last : read->upto;
	bool		stop = false;
	int			r;

	*next = read->from;
	*broken = false;
	while ((r = store_next(world, read->leaf, *next, upto)) >= 0)
	{
		*next = world->row[r].seq;
		if (!take_row(world, read, r, &stop, broken, random))
			return false;
		*next = relay_seq_after(*next);
		if (world->row[r].seq == upto)
			break;
	}
	*next = relay_seq_after(upto);
	return upto == read->upto;
}

/* ---- what is read in one transaction ---- */

/* Where the snapshot may show rows below the positions. */
static void
hear_committing(World *world)
{
	if (FAULT == FAULT_no_late_read)
		return;
	for (int leaf = FIRST_LEAF - LEAVES + 1; leaf <= FIRST_LEAF; leaf++)
	{
		int64_t		lowest = store_pending(world, leaf);

		if (lowest != RELAY_SEQ_MAX)
			relay_rules_committing(&world->rules, leaf, lowest, world->now);
	}
	if (world->sweep)
		relay_rules_sweep(&world->rules);
}

/* Rows that are sent alone. */
void
read_probes(World *world, Random *random)
{
	RelayRead	read;
	int64_t		next;
	bool		broken;

	hear_committing(world);
	for (int n = 0; n < PROBE_ROWS && relay_rules_next_probe(&world->rules, &read, world->now); n++)
	{
		world->worker.busy = true;
		read_rows(world, &read, &next, &broken, random);
		if (broken)
			return;
		relay_rules_probe_done(&world->rules, &read);
	}
}

static void
read_holds(World *world)
{
	relay_rules_holds_begin(&world->rules);
	for (int r = 0; r < world->nrows; r++)
	{
		const Row  *row = &world->row[r];

		if (row->parked && !row->deleted && row->visible_at <= world->worker.snapshot)
		{
			RelayRow	parked = rules_row(world, r, false);

			if (parked.topic == RELAY_NONE)
			{
				relay_rules_read_failed(&world->rules, world->now);
				return;
			}
			relay_rules_hold(&world->rules, &parked);
		}
	}
	relay_rules_holds_end(&world->rules, world->now);
	for (int t = 0; t < ALL_TOPICS; t++)
		world->topic[t].resuming = false;
}

/* Looks for the first unpublished row of a leaf; false: it looked at many rows, and others have their turn. */
static bool
peek(World *world, const RelayRead *read)
{
	int			r = store_next(world, read->leaf, read->from, RELAY_SEQ_MAX);
	int64_t		looked_to = last_looked(world, read);
	bool		found;

	if (read->from == RELAY_SEQ_MIN && looked_to < RELAY_SEQ_MAX)
		looked_to = store_last(world, read->leaf);
	found = r >= 0 && world->row[r].seq <= looked_to;
	relay_rules_peeked(&world->rules, read, found, found ? world->row[r].seq : 0, looked_to);
	return found || looked_to == RELAY_SEQ_MAX;
}

/* Rows of the stream, or the parked ones. */
void
read_next(World *world, Random *random)
{
	RelayRules *rules = &world->rules;
	RelayRead	read;
	int64_t		next;
	bool		broken = false;
	bool		any = false;
	bool		lowered;		/* a commit has changed what there is to read */
	int			nold = rules->nold;
	RelayPass	front;

	if (FAULT == FAULT_hints_late)
		for (int leaf = 0; leaf < RELAY_LEAVES; leaf++)
			world->hinted[leaf] = false;
	if (!world->calm && random_chance(random, (uint32_t) world->config.database))
	{
		relay_rules_read_failed(rules, world->now);
		return;
	}
	if (rules->holds_wanted)
	{
		read_holds(world);
		return;
	}
	memcpy(&front, &rules->pass[RELAY_FRONT], sizeof(front));
	hear_committing(world);
	lowered = memcmp(&front, &rules->pass[RELAY_FRONT], sizeof(front)) != 0;
	while (relay_rules_next_read(rules, &read, world->worker.wanted_at))
	{
		bool		complete;

		any = true;
		if (read.peek)
		{
			if (peek(world, &read))
				continue;
			return;
		}
		complete = read_rows(world, &read, &next, &broken, random);
		if (broken)
			return;
		relay_rules_read_done(rules, &read, complete, next);
		if (!read.old || !complete)
			return;
	}
	if (!any && !lowered && !rules->waits_for_old && rules->nold == nold)
		broke(world, INVARIANT_not_in_vain, "reading was asked for, and there was nothing to read");
}
