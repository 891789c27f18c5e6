/*-------------------------------------------------------------------------
 *
 * library.c
 *		A client library that works as librdkafka's idempotent producer does.
 *
 * A partition's queue is sent in batches, up to five requests at a time.  After a failure
 * that passes, the library waits until all requests of the partition are back
 * and sends the rest again.  What can't be tried again ends a stream (gapless),
 * and makes a probe begin a new epoch.  A producer may also hang, and send no more.
 *
 *-------------------------------------------------------------------------
 */
#include "world.h"

#include <string.h>

#define MAX_IN_FLIGHT	5
#define METADATA_WAIT	(30 * SEC)

/* The partition of a key. */
int
partition_of(int key, int partitions)
{
	return (key * 7 + 3) % partitions;
}

void
library_open(World *world, Producer *producer, bool probe, uint32_t batch_bytes)
{
	memset(producer, 0, sizeof(*producer));
	producer->open = true;
	producer->probe = probe;
	producer->number = ++world->producers;
	producer->batch_bytes = batch_bytes;
	TRACE(world, "%s %d is made, batches of %u bytes", probe ? "probe" : "stream", producer->number, batch_bytes);
}

void
library_close(World *world, Producer *producer)
{
	if (producer->open)
		world->ends++;
	producer->open = false;
}

/* Tells the worker something. */
void
library_report(World *world, Producer *producer, Report report)
{
	if (producer->nreports < MAX_REPORTS)
		producer->report[(producer->first_report + producer->nreports++) % MAX_REPORTS] = report;
	world->pipe = true;
}

bool
library_next(Producer *producer, Report *report)
{
	if (producer->nreports == 0)
		return false;
	*report = producer->report[producer->first_report];
	producer->first_report = (producer->first_report + 1) % MAX_REPORTS;
	producer->nreports--;
	if (!report->fatal)
	{
		producer->unreported--;
		producer->topic_refused = !report->stored && report->class == RELAY_CLASS_TARGET;
	}
	return true;
}

static void
report_failure(World *world, Producer *producer, const Message *message, RelayClass class)
{
	library_report(world, producer, (Report) {.ticket = message->ticket,.class = class,.partition = -1});
}

/* Puts a message in its place by sequence number. */
static void
enqueue(Queue *queue, Message message)
{
	int			at = queue->n++;

	while (at > 0 && queue->message[at - 1].sequence > message.sequence)
	{
		queue->message[at] = queue->message[at - 1];
		at--;
	}
	queue->message[at] = message;
}

static void
enqueue_new(World *world, Producer *producer, int topic, int partition, Message message)
{
	Queue	   *queue = &producer->queue[topic][partition];

	(void) world;
	message.sequence = queue->sequence++;
	message.number = ++queue->number;
	enqueue(queue, message);
}

/* A row is refused at once, as by produce in bgworker/kafka/program/main.c.  Earlier ones are still sent. */
static void
refuse(World *world, Producer *producer, const Message *message, RelayClass class)
{
	report_failure(world, producer, message, class);
	if (producer->probe || FAULT == FAULT_pass_refused)
		return;
	producer->refused = true;
	library_report(world, producer, (Report) {.fatal = true});
}

/* Takes a row to be sent. */
void
library_produce(World *world, Producer *producer, int r, int32_t partition, uint64_t ticket, Random *random)
{
	Row		   *row = &world->row[r];
	int			topic = row->topic;
	int			count = producer->partitions[topic];
	Message		message = {.ticket = ticket,.row = r,.partition = partition,.read_at = row->read_at};

	if (producer->probe && producer->topic_refused && producer->unreported == 0)
		broke(world, INVARIANT_new_connection, "row %d goes to probe %d, which was refused", r, producer->number);
	producer->unreported++;
	if (world->lost)
		return;
	if (producer->fatal || producer->refused)
		report_failure(world, producer, &message, RELAY_CLASS_RETURNED);
	else if (!world->calm && random_chance(random, 5))
		refuse(world, producer, &message, RELAY_CLASS_TRANSIENT);	/* the queue is full */
	else if (producer->denied[topic] || (partition >= count && count > 0))
		refuse(world, producer, &message, RELAY_CLASS_TARGET);
	else if (row->poison && r % 4 == 0)
		refuse(world, producer, &message, RELAY_CLASS_ROW);
	else if (row->bytes > world->config.max_bytes[topic] && r % 4 == 0)
		refuse(world, producer, &message, RELAY_CLASS_SIZE);
	else if (count == 0)
	{
		if (producer->nunknown[topic] == 0)
			producer->unknown_since[topic] = world->now;
		producer->unknown[topic][producer->nunknown[topic]++] = message;
	}
	else
		enqueue_new(world, producer, topic, partition, message);
}

/* The Kafka program dies, and its last reports with it.  Its requests may still reach a broker. */
void
library_kill(World *world, Random *random)
{
	if (!world->stream.open)
		return;
	TRACE(world, "the Kafka program dies");
	world->lost = world->pipe = true;
	world->stream.nreports = (int) random_below(random, (uint32_t) world->stream.nreports + 1);
	world->probe.nreports = (int) random_below(random, (uint32_t) world->probe.nreports + 1);
}

/* Gives rows back. */
void
library_purge(World *world, Producer *producer, bool in_flight_too)
{
	if (world->lost || !producer->open)
		return;
	for (int t = 0; t < world->config.topics && !producer->hangs; t++)
	{
		for (int p = 0; p < MAX_PARTITIONS; p++)
		{
			Queue	   *queue = &producer->queue[t][p];

			for (int i = 0; i < queue->n; i++)
				report_failure(world, producer, &queue->message[i], RELAY_CLASS_RETURNED);
			queue->n = 0;
		}
		for (int i = 0; i < producer->nunknown[t]; i++)
			report_failure(world, producer, &producer->unknown[t][i], RELAY_CLASS_RETURNED);
		producer->nunknown[t] = 0;
	}
	for (int q = 0; in_flight_too && !producer->hangs && q < MAX_REQUESTS; q++)
	{
		Request    *request = &world->request[q];

		if (request->state == UNUSED || request->producer != producer->number || request->forgotten)
			continue;
		for (int i = 0; i < request->n; i++)
			report_failure(world, producer, &request->message[i], RELAY_CLASS_RETURNED);
		request->forgotten = true;
		producer->queue[request->topic][request->partition].requests--;
	}
}

/* Learns what partitions a topic has. */
static void
refresh(World *world, Producer *producer, int t)
{
	Topic	   *topic = &world->topic[t];
	int			count = topic->exists ? topic->partitions : 0;

	if (!world->broker_up[0] && !world->broker_up[1])
		return;
	producer->denied[t] = topic->exists && !topic->allowed && producer->denied[t];
	if (count == 0)
	{
		/* what it had for the topic waits to see whether it comes back */
		if (producer->partitions[t] > 0)
			producer->unknown_since[t] = world->now;
		for (int p = 0; p < MAX_PARTITIONS; p++)
		{
			Queue	   *queue = &producer->queue[t][p];

			if (queue->requests > 0)
				return;
			for (int i = 0; i < queue->n; i++)
			{
				producer->unknown[t][producer->nunknown[t]] = queue->message[i];
				producer->unknown[t][producer->nunknown[t]++].batch = 0;
			}
			queue->n = 0;
		}
		producer->partitions[t] = 0;
		if (world->now - producer->unknown_since[t] < METADATA_WAIT)
			return;
		for (int i = 0; i < producer->nunknown[t]; i++)
			report_failure(world, producer, &producer->unknown[t][i], RELAY_CLASS_TARGET);
		producer->nunknown[t] = 0;
		return;
	}
	if (producer->partitions[t] != count)
		TRACE(world, "producer %d: topic %d has %d partitions", producer->number, t, count);
	producer->partitions[t] = count;
	for (int i = 0; i < producer->nunknown[t]; i++)
	{
		const Message *message = &producer->unknown[t][i];

		if (message->partition < count)
			enqueue_new(world, producer, t, message->partition, *message);
		else
			report_failure(world, producer, message, RELAY_CLASS_TARGET);
	}
	producer->nunknown[t] = 0;
}

static Request *
free_request(World *world)
{
	for (int q = 0; q < MAX_REQUESTS; q++)
		if (world->request[q].state == UNUSED)
			return &world->request[q];
	return NULL;
}

static int
requests_of(const Producer *producer)
{
	int			n = 0;

	for (int t = 0; t < MAX_TOPICS; t++)
		for (int p = 0; p < MAX_PARTITIONS; p++)
			n += producer->queue[t][p].requests;
	return n;
}

/* Begins a new epoch: all that is left is numbered anew. */
static void
bump_epoch(World *world, Producer *producer)
{
	TRACE(world, "producer %d begins a new epoch", producer->number);
	producer->epoch++;
	producer->bump = false;
	for (int t = 0; t < MAX_TOPICS; t++)
		for (int p = 0; p < MAX_PARTITIONS; p++)
		{
			Queue	   *queue = &producer->queue[t][p];

			queue->sequence = 0;
			for (int i = 0; i < queue->n; i++)
			{
				queue->message[i].sequence = queue->sequence++;
				queue->message[i].batch = 0;
				/* it was stored, and the answer was lost: no broker knows it in the new epoch */
				if (world->row[queue->message[i].row].stored > 0)
					world->resets++;
			}
		}
}

/* after so many refusals a producer is of no use any more (32,767 in life) */
#define MAX_EPOCH		12

/* Sends a batch of a partition. */
static void
send_batch(World *world, Producer *producer, int t, int p, Random *random)
{
	Queue	   *queue = &producer->queue[t][p];
	Topic	   *topic = &world->topic[t];
	Request    *request = free_request(world);
	uint32_t	bytes = 0;
	int			most = producer->probe && FAULT != FAULT_batch_counts ? 1 : (int) random_between(random, 1, world->config.batch);

	if (request == NULL || producer->fatal || producer->bump || queue->n == 0 || queue->requests >= MAX_IN_FLIGHT)
		return;
	if (producer->epoch > MAX_EPOCH)
	{
		/* the epoch has begun anew, and the brokers refuse it */
		for (int i = 0; i < queue->n; i++)
			report_failure(world, producer, &queue->message[i], RELAY_CLASS_RETURNED);
		queue->n = 0;
		return;
	}
	if ((queue->drain || queue->leader != topic->partition[p].leader) && queue->requests > 0)
		return;
	queue->drain = false;
	queue->leader = topic->partition[p].leader;
	*request = (Request) {.state = ON_ITS_WAY,.producer = producer->number,.epoch = producer->epoch,.topic = t,.partition = p};
	request->broker = topic->partition[p].leader;
	request->sequence = queue->message[0].sequence;
	request->order = ++world->requests;
	if (queue->message[0].batch != 0)
		most = MAX_BATCH;
	while (request->n < queue->n && request->n < most && request->n < MAX_BATCH &&
		   queue->message[request->n].batch == queue->message[0].batch)
	{
		bytes += world->row[queue->message[request->n].row].bytes;
		if (request->n > 0 && bytes > producer->batch_bytes)
			break;
		request->message[request->n] = queue->message[request->n];
		request->n++;
	}
	for (int i = 0; i < request->n && request->message[i].batch == 0; i++)
		request->message[i].batch = request->order;
	queue->n -= request->n;
	memmove(queue->message, queue->message + request->n, sizeof(Message) * (size_t) queue->n);
	queue->requests++;
	TRACE(world, "producer %d sends topic %d, partition %d, rows %d... (%d), from sequence %d", producer->number,
		  t, p, request->message[0].row, request->n, request->sequence);
}

/*
 * The rows of a request are refused for good.  One of the probe may have been stored
 * before, and the answer lost: it is sent again, and the probe goes on.
 */
static void
fail_request(World *world, Producer *producer, Request *request, RelayClass class)
{
	for (int i = 0; i < request->n; i++)
	{
		if (producer->probe && world->row[request->message[i].row].stored > 0)
			world->resets++;
		report_failure(world, producer, &request->message[i], class);
	}
	if (producer->probe || FAULT == FAULT_no_gapless)
		producer->bump = true;
	else
	{
		producer->fatal = true;
		library_report(world, producer, (Report) {.fatal = true});
	}
}

static void
report_stored(World *world, Producer *producer, const Message *message, int partition, int64_t offset)
{
	/* nobody knows where: it is sent again, and the probe goes on */
	if (offset < 0 && producer->probe)
		world->resets++;
	library_report(world, producer, (Report) {.ticket = message->ticket,.stored = true,.partition = partition,.offset = offset});
}

/*
 * A request was stored.  If what was sent before it has no answer yet, the library
 * takes that for stored, too: a broker that knows the producer would have refused
 * this one otherwise.
 */
static void
take_stored(World *world, Producer *producer, Queue *queue, const Request *request)
{
	int			last = request->message[request->n - 1].number;
	int			n = 0;

	while (queue->stored < request->message[0].number - 1 && n < queue->n && queue->message[n].number <= last)
		report_stored(world, producer, &queue->message[n++], request->partition, -1);
	queue->n -= n;
	memmove(queue->message, queue->message + n, sizeof(Message) * (size_t) queue->n);
	if (queue->stored < last)
		queue->stored = last;
	for (int i = 0; i < request->n; i++)
		report_stored(world, producer, &request->message[i], request->partition, request->offset < 0 ? -1 : request->offset + i);
}

/* Takes the answer to a request. */
static void
take_answer(World *world, Producer *producer, Request *request)
{
	Queue	   *queue = &producer->queue[request->topic][request->partition];

	request->state = UNUSED;
	if (request->forgotten)
		return;
	queue->requests--;
	switch (request->answer)
	{
		case STORED:
			take_stored(world, producer, queue, request);
			return;
		case OUT_OF_ORDER:
			if (!queue->drain && !producer->bump && !producer->fatal)
			{
				fail_request(world, producer, request, RELAY_CLASS_TRANSIENT);
				return;
			}
			break;
		case TRANSIENT:
		case LOST:
			break;
		case MISSING:
			producer->unknown_since[request->topic] = world->now;
			break;
		case FORBIDDEN:
			producer->denied[request->topic] = true;
			fail_request(world, producer, request, RELAY_CLASS_TARGET);
			return;
		case TOO_LARGE:
			fail_request(world, producer, request, RELAY_CLASS_SIZE);
			return;
		case INVALID:
			fail_request(world, producer, request, RELAY_CLASS_ROW);
			return;
	}
	queue->drain = true;
	for (int i = 0; i < request->n; i++)
		enqueue(queue, request->message[i]);
}

/* A thread of the library does something. */
void
library_step(World *world, Random *random)
{
	Producer   *producer = random_chance(random, 750) ? &world->stream : &world->probe;
	int			t = (int) random_below(random, (uint32_t) world->config.topics);
	Request    *request;

	if (world->lost)
		return;
	if (world->question.n > 0 && !world->question.answered && random_chance(random, 100))
		answer_question(world, random);
	if (!producer->open)
		return;
	if (producer->bump && requests_of(producer) == 0)
		bump_epoch(world, producer);
	if (random_chance(random, producer->nunknown[t] > 0 ? 300 : 30))
		refresh(world, producer, t);
	if (producer->hangs)
		return;
	request = oldest_request(world, ANSWERED, producer->number, random);
	if (request != NULL && random_chance(random, 600))
		take_answer(world, producer, request);
	else if (producer->partitions[t] > 0)
		send_batch(world, producer, t, (int) random_below(random, (uint32_t) producer->partitions[t]), random);
}
