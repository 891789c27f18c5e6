/*-------------------------------------------------------------------------
 *
 * worker.c
 *		The worker: its loop, as bgworker/core/relay.c runs it.
 *
 * Each of its phases is a step; whatever else happens, happens between two.
 *
 *-------------------------------------------------------------------------
 */
#include "world.h"

#define IDLE_TURNS		4		/* turns that begin for one reason, and find nothing to do */

/* ---- start and end ---- */

static void
start(World *world)
{
	Worker	   *worker = &world->worker;
	RelayRules *rules = &world->rules;

	TRACE(world, "a worker starts");
	relay_rules_init(rules);
	relay_rules_set_window(rules, FAULT == FAULT_big_window ? world->config.window * 2 : world->config.window,
						   world->config.window_bytes);
	rules->max_keys = world->config.max_keys;
	rules->max_backlogs = world->config.backlogs;
	rules->batch_bytes = world->config.batch_bytes;
	rules->far = world->config.far;
	relay_rules_limit_topics(rules, world->config.max_topics);
	for (int t = 0; t < ALL_TOPICS; t++)
	{
		world->topic[t].number = RELAY_NONE;
		world->topic[t].heard_paused = world->topic[t].resuming = false;
	}
	if (FAULT == FAULT_wait_forever)
		rules->stuck_after = rules->stuck_wait = RELAY_NEVER;
	if (FAULT == FAULT_no_sweep)
		relay_rules_no_tables(rules);
	if (FAULT == FAULT_no_holds)
		rules->holds_wanted = false;
	library_open(world, &world->stream, false, rules->batch_bytes);
	world->probe.open = false;
	worker->phase = HEAR_COMMITS;
	worker->busy = false;
}

/* The worker dies, and with it the library's memory. */
void
worker_kill(World *world)
{
	if (world->worker.phase == DEAD)
		return;
	TRACE(world, "the worker dies");
	world->ends++;
	library_close(world, &world->stream);
	library_close(world, &world->probe);
	world->stream.number = world->probe.number = -1;
	world->question.n = 0;
	world->lost = false;
	for (int t = 0; t < ALL_TOPICS; t++)
		world->topic[t].told = false;
	world->worker.phase = DEAD;
	world->worker.starts_at = world->now + SEC;
	for (int r = 0; r < world->nrows; r++)
		world->row[r].out = false;
}

static int
row_of(const RelayRow *row)
{
	return row_of_event(row->event_id);
}

/* ---- phases ---- */

static void
lower_oldest(World *world, int64_t seq)
{
	if (seq < world->oldest)
		world->oldest = seq;
}

static void
hear_commits(World *world, Random *random)
{
	RelayRules *rules = &world->rules;

	for (int leaf = 0; leaf < RELAY_LEAVES; leaf++)
	{
		if (world->hinted[leaf])
		{
			lower_oldest(world, world->hint[leaf]);
			relay_rules_hint(rules, leaf, world->hint[leaf]);
		}
		world->hinted[leaf] = false;
	}
	for (int i = 0; i < world->nold; i++)
	{
		lower_oldest(world, world->old[i].from);
		relay_rules_hint_old(rules, &world->old[i]);
	}
	world->nold = 0;
	if (FAULT == FAULT_forget_old)
		rules->nold = 0;
	for (int t = 0; t < rules->ntopics && FAULT == FAULT_forget_unused; t++)
		rules->topic[t].pausing &= rules->topic[t].state != RELAY_TOPIC_OPEN;
	if (!world->calm && world->nrows > 0 && random_chance(random, 5))
	{
		const Row  *row = &world->row[random_below(random, (uint32_t) world->nrows)];

		relay_rules_look_again(rules, row->leaf, row->seq);
	}
	if (world->sweep)
	{
		lower_oldest(world, RELAY_SEQ_MIN);
		relay_rules_sweep(&world->rules);
	}
	world->sweep = false;
	if (world->holds)
		relay_rules_holds_changed(rules);
	for (int t = 0; t < ALL_TOPICS; t++)
	{
		if (world->topic[t].discarded && world->topic[t].number != RELAY_NONE)
			relay_rules_discarded(rules, world->topic[t].number, world->now);
		world->topic[t].discarded = false;
	}
	world->holds = false;
	if (world->settings && FAULT != FAULT_late_block)
		relay_rules_holds_soon(rules);
	world->settings = false;
}

static void
hear_report(World *world, const Report *report)
{
	RelayRules *rules = &world->rules;
	uint32_t	i = (uint32_t) report->ticket;
	RelayClass	class = report->class;
	int64_t		offset = FAULT == FAULT_trust_later && report->offset < 0 ? 0 : report->offset;

	if (i < (uint32_t) rules->used_entries && rules->entry[i].number == (uint32_t) (report->ticket >> 32) &&
		rules->entry[i].state == RELAY_ENTRY_IN_FLIGHT)
	{
		if (!report->stored || offset < 0)
			world->row[row_of(&rules->entry[i].row)].out = false;
		TRACE(world, "report of row %d: %s %d", row_of(&rules->entry[i].row),
			  report->stored ? "stored" : "failed", report->stored ? (int) report->offset : (int) class);
	}
	if (report->stored || (FAULT == FAULT_mark_unstored && class == RELAY_CLASS_RETURNED))
		relay_rules_persisted(rules, report->ticket, report->partition, offset, world->now);
	else
	{
		int64_t		probe_ends_at = rules->probe_ends_at;

		if (FAULT == FAULT_outage_counts && (class == RELAY_CLASS_TRANSIENT || class == RELAY_CLASS_TARGET))
			class = RELAY_CLASS_ROW;
		relay_rules_failed(rules, report->ticket, class, world->now);
		if (FAULT == FAULT_keep_login && class == RELAY_CLASS_TARGET)
			rules->probe_ends_at = probe_ends_at;
	}
}

static void
hear_producer(World *world, Producer *producer, RelayProducer which)
{
	Report		report;

	while (library_next(producer, &report))
	{
		if (report.fatal && which == RELAY_PRODUCER_STREAM)
			relay_rules_stream_failed(&world->rules, world->now);
		else if (report.fatal)
			relay_rules_end_probe(&world->rules);
		else
			hear_report(world, &report);
	}
}

/* As hear_loss in bgworker/core/producers.c. */
static void
hear_loss(World *world)
{
	world->lost = false;
	library_close(world, &world->stream);
	library_close(world, &world->probe);
	world->stream.number = world->probe.number = -1;
	world->question.answered = world->question.in_vain = true;
	if (FAULT != FAULT_forget_loss)
	{
		relay_rules_end_probe(&world->rules);
		relay_rules_stream_lost(&world->rules, world->now);
	}
}

/* Hears what was answered, and asks the next question. */
static void
hear_answer(World *world)
{
	Question   *question = &world->question;
	RelayRules *rules = &world->rules;

	for (int i = 0; i < question->n && question->answered; i++)
	{
		int			number = question->number[i];
		int			t = question->topic[i];

		TRACE(world, "topic %d is said to have %d partitions%s", t, question->partitions[i], question->in_vain ? ": no answer" : "");
		if (FAULT == FAULT_forget_answer)
			continue;
		world->topic[t].told |= question->partitions[i] > 0 && question->asked_at >= world->topic[t].resumed_at;
		if (FAULT == FAULT_early_answer)
			rules->topic[number].asked_too_early = false;
		if (question->in_vain)
			relay_rules_no_answer(rules, number);
		else if (question->partitions[i] > 0)
			relay_rules_partitions(rules, number, question->partitions[i], world->now);
		else
			relay_rules_no_topic(rules, number, question->class[i], world->now);
	}
	if (question->answered)
		question->n = 0;
	question->answered = false;
	if (question->n == 0 && world->stream.open)
	{
		question->n = relay_rules_to_ask(rules, question->number, ASKED, world->now);
		question->asked_at = world->stamp;
	}
	for (int i = 0; i < question->n; i++)
		question->topic[i] = topic_of(world, question->number[i]);
}

static void
maintain(World *world)
{
	RelayRules *rules = &world->rules;
	RelayStreamAction action;

	relay_rules_tick(rules, world->now);
	while ((action = relay_rules_stream_action(rules, world->now)) != RELAY_STREAM_LEAVE)
	{
		if (action == RELAY_STREAM_REBUILD)
		{
			library_close(world, &world->stream);
			library_open(world, &world->stream, false, rules->batch_bytes);
			for (int i = 0; i < rules->used_entries; i++)
				if (rules->entry[i].state == RELAY_ENTRY_IN_FLIGHT && rules->entry[i].producer == RELAY_PRODUCER_STREAM)
					world->row[row_of(&rules->entry[i].row)].out = false;
			if (FAULT == FAULT_forget_returned)
				rules->returned.any = false;
			relay_rules_stream_built(rules, world->now);
			break;
		}
		library_purge(world, &world->stream, action == RELAY_STREAM_PURGE_ALL);
	}
	if (relay_rules_probe_ends(rules, world->now) && FAULT != FAULT_keep_probe)
	{
		library_close(world, &world->probe);
		world->probe.number = -1;
		for (int i = 0; i < rules->used_entries; i++)
			if (rules->entry[i].state == RELAY_ENTRY_IN_FLIGHT && rules->entry[i].producer == RELAY_PRODUCER_PROBE)
				world->row[row_of(&rules->entry[i].row)].out = false;
		relay_rules_probe_built(rules, world->now);
	}
}

static void
note_resume(World *world, Topic *topic)
{
	topic->told = false;
	topic->resumed_at = world->stamp;
}

/* As may_publish in bgworker/core/publish.c.  The pause itself is just a time in which the worker reads nothing. */
static void
resume_all(World *world)
{
	world->resumed = false;
	for (int number = 0; number < world->rules.ntopics; number++)
	{
		note_resume(world, &world->topic[topic_of(world, number)]);
		if (FAULT != FAULT_keep_count)
			relay_rules_ask_anew(&world->rules, number);
	}
}

/*
 * Begins a transaction: takes a snapshot, and reads the settings of topics, and which of those that
 * are known to exist are paused.  False: rows of one that is paused now are under way, and the worker
 * ends.
 */
static bool
begin(World *world)
{
	RelayRules *rules = &world->rules;

	relay_rules_begin(rules);
	world->worker.snapshot = ++world->stamp;
	for (int t = 0; t < ALL_TOPICS; t++)
	{
		Topic	   *topic = &world->topic[t];
		bool		skips = store_skips(world, t, world->stamp);

		if (topic->number == RELAY_NONE)
			continue;
		if (FAULT == FAULT_late_block)
			rules->topic[topic->number].skip = skips;
		if ((rules->topic[topic->number].partitions > 0 || topic->heard_paused) &&
			topic->paused != topic->heard_paused && !(FAULT == FAULT_resume_never && topic->heard_paused))
		{
			topic->resuming = topic->heard_paused;
			topic->heard_paused = topic->paused;
			if (topic->resuming)
				note_resume(world, topic);
		}
		if (relay_rules_topic_set(rules, topic->number, skips, topic->heard_paused && FAULT != FAULT_pass_pause))
		{
			worker_kill(world);
			return false;
		}
	}
	return true;
}

static bool
wants_read(World *world)
{
	world->worker.wanted_at = world->now;
	return FAULT == FAULT_read_always || relay_rules_wants_read(&world->rules, world->now);
}

/* Checks that the worker sleeps when there is nothing to do: it does not begin turn after turn at one time. */
static void
check_sleeps(World *world)
{
	Worker	   *worker = &world->worker;

	int64_t		due = relay_rules_wake_at(&world->rules, world->now);

	if (worker->busy || world->latch || world->pipe || world->now != worker->idle_at || due != worker->idle_due)
		worker->idle_turns = 0;
	worker->idle_at = world->now;
	worker->idle_due = due;
	if (++worker->idle_turns >= IDLE_TURNS)
		broke(world, INVARIANT_not_in_vain, "the worker has nothing to do, and does not sleep");
}

/* The worker takes its next step. */
void
worker_step(World *world, Random *random)
{
	Worker	   *worker = &world->worker;
	RelayRules *rules = &world->rules;

	switch (worker->phase)
	{
		case DEAD:
			if (world->now >= worker->starts_at)
				start(world);
			return;
		case HEAR_COMMITS:
			worker->busy = false;
			hear_commits(world, random);
			worker->phase = HEAR_KAFKA;
			return;
		case HEAR_KAFKA:
			world->pipe = false;
			hear_producer(world, &world->stream, RELAY_PRODUCER_STREAM);
			hear_producer(world, &world->probe, RELAY_PRODUCER_PROBE);
			if (world->lost)
				hear_loss(world);
			hear_answer(world);
			worker->phase = MAINTAIN;
			return;
		case MAINTAIN:
			maintain(world);
			worker->phase = !world->stream.open ? MARK : relay_rules_wants_probe(rules, world->now) ? LOOK_PROBE :
				wants_read(world) ? TAKE_SNAPSHOT : MARK;
			return;
		case LOOK_PROBE:
			if (begin(world))
				worker->phase = READ_PROBES;
			return;
		case READ_PROBES:
			read_probes(world, random);
			relay_rules_end(rules);
			worker->phase = wants_read(world) ? TAKE_SNAPSHOT : MARK;
			return;
		case TAKE_SNAPSHOT:
			worker->busy = true;
			if (begin(world))
				worker->phase = READ;
			return;
		case READ:
			if (world->resumed && rules->holds_wanted && rules->in_flight + rules->acknowledged + rules->refused == 0)
				resume_all(world);
			read_next(world, random);
			relay_rules_end(rules);
			worker->phase = MARK;
			return;
		case MARK:
			worker->phase = mark_begin(world) ? MARKED : NOTE;
			return;
		case MARKED:
			mark_end(world, random);
			worker->phase = MARK;
			return;
		case NOTE:
			note_refusal(world, random);
			worker->phase = SLEEP;
			for (int leaf = 0; leaf < RELAY_LEAVES; leaf++)
				world->position[leaf] = rules->pass[RELAY_FRONT].leaf[leaf].seq;
			world->oldest = FAULT == FAULT_trust_read ? RELAY_SEQ_MAX : relay_rules_oldest(rules, world->oldest);
			check_oldest(world);
			return;
		case SLEEP:
			if (!worker->busy && !world->latch && !world->pipe && relay_rules_wake_at(rules, world->now) > world->now &&
				(world->question.n > 0 || relay_rules_ask_at(rules) > world->now))
				return;
			if (world->stream.open)
				check_sleeps(world);
			world->latch = false;
			worker->phase = HEAR_COMMITS;
			return;
	}
}
