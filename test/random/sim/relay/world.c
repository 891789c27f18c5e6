/*-------------------------------------------------------------------------
 *
 * world.c
 *		A world of the relay and its clock.
 *
 *-------------------------------------------------------------------------
 */
#include "world.h"

#include <stddef.h>
#include <string.h>

/* So many keys have a row that is refused that there is no room for all of them. */
static void
draw_few_keys(Config *config, Random *random)
{
	config->window = (int) random_between(random, 3, 8);
	config->max_keys = config->window + (int) random_between(random, 1, 6);
	config->keys = (int) random_between(random, 5, MAX_KEYS);
	config->poison = (int) random_between(random, 50, 300);
	config->culprit = config->topics - 1;
}

/* Lengths, faults and habits of an episode. */
static void
draw_config(Config *config, Random *random)
{
	config->writers = (int) random_between(random, 1, MAX_WRITERS);
	config->topics = (int) random_between(random, 1, MAX_TOPICS);
	for (int t = 0; t < config->topics; t++)
	{
		config->partitions[t] = (int) random_between(random, 1, MAX_PARTITIONS - 1);
		config->skip[t] = random_chance(random, 400);
		config->max_bytes[t] = random_chance(random, 600) ? 1000000 : (uint32_t) random_between(random, 600, 5000);
	}
	config->grow = random_chance(random, 100);
	config->forget = random_chance(random, 200);
	config->keys = (int) random_between(random, 1, 6);
	config->window = (int) random_between(random, 3, 60);
	config->max_keys = RELAY_KEYS;
	config->batch_bytes = random_chance(random, 300) ? RELAY_BATCH_BYTES : (uint32_t) random_between(random, 1000, 8000);
	config->missing = random_chance(random, 700) ? 0 : (int) random_between(random, 1, ALL_TOPICS - MAX_TOPICS);
	config->max_topics = config->topics + (int) random_below(random, 2);
	config->window_bytes = random_chance(random, 700) ? RELAY_WINDOW_BYTES : random_between(random, 2, 40) * 1000;
	config->far = random_chance(random, 500) ? (int) random_between(random, 0, 20) : RELAY_FAR_ROWS;
	config->batch = (int) random_between(random, 1, 30);
	config->no_key = random_chance(random, 300) ? 200 : 0;
	config->culprit = -1;
	config->poison = random_chance(random, 500) ? (int) random_between(random, 5, 100) : 0;
	config->big = random_chance(random, 300) ? (int) random_between(random, 5, 100) : 0;
	config->more = random_chance(random, 300) ? 850 : 500;
	config->abort = random_chance(random, 500) ? 200 : 0;
	config->prepare = random_chance(random, 300) ? 100 : 0;
	config->kill = random_chance(random, 600) ? (int) random_between(random, 1, 8) : 0;
	config->trouble = random_chance(random, 600) ? (int) random_between(random, 5, 60) : 0;
	config->operator = random_chance(random, 500) ? 15 : 0;
	config->database = random_chance(random, 400) ? (int) random_between(random, 5, 100) : 0;
	if (random_chance(random, 200))
		draw_few_keys(config, random);
}

/* Makes the world that a seed stands for. */
void
world_init(World *world, uint64_t seed)
{
	Random		random = {seed};

	memset((char *) world + offsetof(World, seed), 0, sizeof(*world) - offsetof(World, seed));
	world->seed = seed;
	draw_config(&world->config, &random);
	world->now = SEC;
	world->stamp = 1;
	world->next_seq = 1;
	world->oldest = RELAY_SEQ_MIN;
	for (int t = 0; t < world->config.topics; t++)
	{
		Topic	   *topic = &world->topic[t];

		topic->exists = true;
		/* one that was never taken to be there may have to make room for those that never are */
		topic->allowed = world->config.missing == 0 || random_chance(&random, 700);
		topic->partitions = world->config.partitions[t];
		topic->max_bytes = world->config.max_bytes[t];
		for (int p = 0; p < MAX_PARTITIONS; p++)
			topic->partition[p].leader = p % BROKERS;
	}
	world->config.backlogs = (int) random_between(&random, 1, MAX_TOPICS + 1);
	world->broker_up[0] = world->broker_up[1] = true;
	world->replicas = true;
	world->stream.number = world->probe.number = -1;
	world->worker.phase = DEAD;
}

/* Time passes: a little, or until something is due. */
void
world_move_clock(World *world, Random *random)
{
	int64_t		due;

	if (random_chance(random, 700))
	{
		world->now += random_between(random, 1, 20) * MSEC;
		return;
	}
	if (world->worker.phase == DEAD)
		due = world->worker.starts_at;
	else
	{
		due = relay_rules_wake_at(&world->rules, world->now);
		if (relay_rules_ask_at(&world->rules) < due)
			due = relay_rules_ask_at(&world->rules);
	}
	if (due > world->now && due != RELAY_NEVER && due - world->now < 3600 * SEC)
		world->now = due;
	else
		world->now += random_between(random, 1, 3000) * MSEC;
}

/* In seconds. */
double
world_time(const World *world)
{
	return (double) world->now / SEC;
}
