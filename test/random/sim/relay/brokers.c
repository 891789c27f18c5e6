/*-------------------------------------------------------------------------
 *
 * brokers.c
 *		Brokers: what they answer, and what happens to them and to topics.
 *
 * A broker takes a batch only if it begins with the sequence number that it
 * expects of this producer, or if it does not know the producer.  Requests of a
 * producer that has been closed may still arrive.
 *
 *-------------------------------------------------------------------------
 */
#include "world.h"

#include <string.h>

/* The oldest request in a state; of one connection, they keep their order. */
Request *
oldest_request(World *world, RequestState state, int producer, Random *random)
{
	Request    *found = NULL;
	int			broker = (int) random_below(random, BROKERS);

	for (int q = 0; q < MAX_REQUESTS; q++)
	{
		Request    *request = &world->request[q];

		if (request->state == state && request->broker == broker &&
			(producer == 0 || request->producer == producer) && (found == NULL || request->order < found->order))
			found = request;
	}
	return found;
}

/* A broker says what it knows of the topics that are asked for, or none is there to say it. */
void
answer_question(World *world, Random *random)
{
	Question   *question = &world->question;

	question->answered = true;
	question->in_vain = (!world->broker_up[0] && !world->broker_up[1]) || (!world->calm && random_chance(random, 100));
	for (int i = 0; i < question->n; i++)
	{
		const Topic *topic = &world->topic[question->topic[i]];
		bool		hidden = !topic->allowed && question->topic[i] % 2 == 0;

		question->partitions[i] = topic->exists && !hidden ? topic->partitions : 0;
		question->class[i] = RELAY_CLASS_TARGET;
		if (!world->calm && random_chance(random, 50))
		{
			question->partitions[i] = 0;
			question->class[i] = RELAY_CLASS_TRANSIENT;
		}
	}
	world->pipe = true;
}

static bool
is_too_large(const World *world, const Request *request)
{
	uint32_t	bytes = 0;

	for (int i = 0; i < request->n; i++)
		bytes += world->row[request->message[i].row].bytes;
	return bytes > world->topic[request->topic].max_bytes;
}

static bool
is_invalid(const World *world, const Request *request)
{
	for (int i = 0; i < request->n; i++)
		if (world->row[request->message[i].row].poison)
			return true;
	return false;
}

/* What the partition remembers of a producer; a new entry forgets an old one. */
static int
known_producer(Partition *partition, const Request *request)
{
	int			k;

	for (k = 0; k < KNOWN; k++)
		if (partition->known[k].producer == request->producer)
			return k;
	k = partition->next_known;
	partition->next_known = (k + 1) % KNOWN;
	memset(&partition->known[k], 0, sizeof(partition->known[k]));
	partition->known[k].producer = request->producer;
	partition->known[k].epoch = request->epoch;
	partition->known[k].next = request->sequence;	/* whatever it is */
	return k;
}

static Answer
append(World *world, Request *request)
{
	Partition  *partition = &world->topic[request->topic].partition[request->partition];
	int			k = known_producer(partition, request);

	if (partition->known[k].epoch != request->epoch)
	{
		if (request->epoch < partition->known[k].epoch || request->sequence != 0)
			return OUT_OF_ORDER;
		partition->known[k].epoch = request->epoch;
		partition->known[k].next = 0;
		partition->known[k].nrecent = 0;
	}
	for (int i = 0; i < partition->known[k].nrecent && i < 5; i++)
		if (partition->known[k].recent[i] == request->sequence && request->sequence < partition->known[k].next)
		{
			request->offset = request->order % 2 ? -1 : partition->known[k].offset[i];
			return STORED;
		}
	if (request->sequence != partition->known[k].next && FAULT != FAULT_no_sequence)
		return OUT_OF_ORDER;
	partition->known[k].next = request->sequence + request->n;
	partition->known[k].recent[partition->known[k].nrecent % 5] = request->sequence;
	partition->known[k].offset[partition->known[k].nrecent % 5] = partition->end;
	partition->known[k].nrecent++;
	request->offset = partition->end;
	partition->end += request->n;
	for (int i = 0; i < request->n; i++)
		check_stored(world, &request->message[i], request->partition);
	return STORED;
}

static Answer
answer(World *world, Request *request)
{
	Topic	   *topic = &world->topic[request->topic];

	if (!world->broker_up[request->broker])
		return LOST;
	if (!topic->exists || request->partition >= topic->partitions)
		return MISSING;
	if (!topic->allowed || request->producer <= world->expired[request->broker])
		return FORBIDDEN;
	if (topic->partition[request->partition].leader != request->broker || !world->replicas)
		return TRANSIENT;
	if (is_too_large(world, request))
		return TOO_LARGE;
	if (is_invalid(world, request))
		return INVALID;
	return append(world, request);
}

/* A broker works on a request, or a connection breaks. */
void
broker_step(World *world, Random *random)
{
	Request    *request = oldest_request(world, ON_ITS_WAY, 0, random);

	if (request == NULL)
		return;
	if (!world->calm && random_chance(random, (uint32_t) world->config.trouble / 2))
		request->answer = LOST; /* on its way there */
	else
	{
		request->answer = answer(world, request);
		TRACE(world, "broker %d: rows %d... (%d) of producer %d: %d", request->broker, request->message[0].row,
			  request->n, request->producer, (int) request->answer);
		if (!world->calm && random_chance(random, (uint32_t) world->config.trouble / 2))
			request->answer = LOST; /* on its way back */
	}
	request->state = ANSWERED;
	if (request->producer != world->stream.number && request->producer != world->probe.number)
		request->state = UNUSED;	/* nobody listens any more */
}

/* Something happens to a topic or a broker, or is repaired. */
void
trouble_step(World *world, Random *random)
{
	int			t = (int) random_below(random, (uint32_t) world->config.topics);
	Topic	   *topic = &world->topic[t];
	int			broker = (int) random_below(random, BROKERS);
	bool		repair = world->calm || random_chance(random, 600);

	switch (random_below(random, 7))
	{
		case 0:
			world->broker_up[broker] = repair;
			break;
		case 1:
			if (topic->exists && !repair && world->config.forget)
			{
				topic->exists = false;
				topic->incarnation++;
				world->ends++;	/* what is on its way may be in both */
			}
			else if (!topic->exists && repair)
			{
				topic->exists = true;
				topic->torn = true;
				for (int p = 0; p < MAX_PARTITIONS; p++)
					topic->partition[p] = (Partition) {.incarnation = topic->incarnation,.leader = p % BROKERS};
			}
			break;
		case 2:
			topic->allowed = repair;
			break;
		case 3:
			world->replicas = repair;
			break;
		case 4:
			if (world->config.grow && topic->partitions < MAX_PARTITIONS && !world->calm && random_chance(random, 100))
				topic->partitions++;
			break;
		case 5:
			if (!repair && random_chance(random, 100))
				(random_chance(random, 500) ? &world->stream : &world->probe)->hangs = true;
			else if (!repair && random_chance(random, 200))
			{
				/* This is never repaired: only a new connection has its rights again. */
				world->expired[broker] = world->producers;
				TRACE(world, "broker %d: the logins of producers up to %d expire", broker, world->producers);
			}
			break;
		default:
			topic->partition[random_below(random, MAX_PARTITIONS)].leader = broker;
	}
	TRACE(world, "topic %d: %s, %s, %d partitions; brokers %d %d, replicas %d", t,
		  topic->exists ? "there" : "gone", topic->allowed ? "allowed" : "forbidden", topic->partitions,
		  world->broker_up[0], world->broker_up[1], world->replicas);
}
