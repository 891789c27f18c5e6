/*-------------------------------------------------------------------------
 *
 * kafka/program/kafka.c
 *		Kafka producers: making and ending them, and producing records.
 *
 * Delivery is at least once.  A producer is idempotent (KIP-98): its own retries neither
 * repeat records nor change their order, except that librdkafka can repeat one when a partition's
 * leader changes (its issue 4953).  A row is done only when its report says that it is persisted.
 *
 *-------------------------------------------------------------------------
 */
#include "private.h"
#include "system/system.h"

/* settings of both producers */
static const char *const settings[][2] = {
	{"enable.idempotence", "true"},
	{"message.timeout.ms", "0"},	/* records wait until an outage is over */
	{"allow.auto.create.topics", "false"},	/* a mistyped topic is not created */
	{"log.queue", "true"}		/* the log comes as events, not from other threads */
};

/* of the stream: a record that is refused for good ends it, before a later one can overtake */
static const char *const stream_settings[][2] = {
	{"enable.gapless.guarantee", "true"},
	{"linger.ms", "1"}			/* see relay_kafka_flush */
};

/* of the probe: each record is a batch of its own */
static const char *const probe_settings[][2] = {
	{"batch.num.messages", "1"},
	{"linger.ms", "0"}
};

/* librdkafka carries a ticket in a pointer */
_Static_assert(sizeof(void *) >= sizeof(uint64_t), "idem-kafka needs pointers of 64 bits");

/* ---- making and ending producers ---- */

static rd_kafka_conf_t *
make_conf(WireMessage *properties, bool probe, int32_t batch_bytes, const char **token_file, char *error, size_t error_size)
{
	const char *brokers;
	rd_kafka_conf_t *conf = relay_kafka_conf(properties, &brokers, token_file, error, error_size);
	char		batch_size[16];
	bool		ok;

	if (conf == NULL)
		return NULL;
	snprintf(batch_size, sizeof(batch_size), "%d", batch_bytes);
	ok = rd_kafka_conf_set(conf, "bootstrap.servers", brokers, error, error_size) == RD_KAFKA_CONF_OK &&
		rd_kafka_conf_set(conf, "batch.size", batch_size, error, error_size) == RD_KAFKA_CONF_OK &&
		relay_kafka_set(conf, settings, lengthof(settings), error, error_size);
	if (ok && probe)
		ok = relay_kafka_set(conf, probe_settings, lengthof(probe_settings), error, error_size);
	else if (ok)
		ok = relay_kafka_set(conf, stream_settings, lengthof(stream_settings), error, error_size);
	if (!ok)
	{
		rd_kafka_conf_destroy(conf);
		return NULL;
	}
	rd_kafka_conf_set_events(conf, RD_KAFKA_EVENT_DR | RD_KAFKA_EVENT_ERROR | RD_KAFKA_EVENT_LOG |
							 (*token_file != NULL ? RD_KAFKA_EVENT_OAUTHBEARER_TOKEN_REFRESH : 0));
	return conf;
}

/*
 * Makes a producer whose threads may wake up a millisecond late (their timer slack).
 * librdkafka's main thread sleeps for at most a second, rounded down to milliseconds, and spins
 * for the rest.  That is most of the CPU time of an idle worker.  With the slack, the thread
 * does not spin.  Threads inherit the slack from the thread that creates them.
 */
static rd_kafka_t *
new_producer(rd_kafka_conf_t *conf, char *error, size_t error_size)
{
	rd_kafka_t *rk;

	relay_system_set_timer_slack(1000000);
	rk = rd_kafka_new(RD_KAFKA_PRODUCER, conf, error, error_size);
	relay_system_set_timer_slack(0);
	return rk;
}

/*
 * Makes a producer.  It connects by itself, now and after every loss of the connection.  NULL:
 * error says why, and nothing is left to be freed.
 */
RelayKafka *
relay_kafka_open(WireMessage *properties, bool probe, int32_t batch_bytes, char *error, size_t error_size)
{
	const char *token_file;
	rd_kafka_conf_t *conf = make_conf(properties, probe, batch_bytes, &token_file, error, error_size);
	RelayKafka *kafka;
	rd_kafka_t *rk;

	if (conf == NULL)
		return NULL;
	relay_system_tune_malloc();
	rk = new_producer(conf, error, error_size);
	if (rk == NULL)
	{
		rd_kafka_conf_destroy(conf);
		return NULL;
	}

	kafka = allocated(calloc(1, sizeof(RelayKafka)));
	kafka->rk = rk;
	kafka->flusher = probe ? NULL : relay_kafka_flusher_begin();
	kafka->token_file = token_file != NULL ? allocated(strdup(token_file)) : NULL;
	relay_kafka_events_begin(kafka);
	return kafka;
}

static void *
run_destroy(void *arg)
{
	RelayKafka *kafka = arg;

	relay_kafka_flusher_end(kafka->flusher);
	rd_kafka_destroy_flags(kafka->rk, RD_KAFKA_DESTROY_F_NO_CONSUMER_CLOSE);
	free(kafka->topics);
	free(kafka->token_file);
	free(kafka);
	return NULL;
}

/*
 * Ends a producer whose reports are all in, or are no longer wanted.  That waits for
 * librdkafka's threads, one of which may hang in a DNS lookup.  So a thread does it.
 */
void
relay_kafka_close(RelayKafka *kafka)
{
	relay_kafka_events_end(kafka);
	for (int t = 0; t < kafka->ntopics; t++)
		if (kafka->topics[t] != NULL)
			rd_kafka_topic_destroy(kafka->topics[t]);
	pthread_detach(start_thread(run_destroy, kafka));
}

/* ---- producing ---- */

/*
 * Returns the handle of a topic; NULL: librdkafka could not make one.  Without a handle, the
 * first record of a topic would be sent a second late.  The producer keeps the handles until it
 * ends.
 */
static rd_kafka_topic_t *
topic_handle(RelayKafka *kafka, const char *name, int number)
{
	if (number >= kafka->ntopics)
	{
		int			room = 64 + number * 2;
		size_t		size = sizeof(*kafka->topics);

		kafka->topics = allocated(realloc(kafka->topics, room * size));
		memset(kafka->topics + kafka->ntopics, 0, (room - kafka->ntopics) * size);
		kafka->ntopics = room;
	}
	if (kafka->topics[number] == NULL)
		kafka->topics[number] = rd_kafka_topic_new(kafka->rk, name, NULL);
	return kafka->topics[number];
}

static rd_kafka_headers_t *
take_headers(WireMessage *request, int n)
{
	rd_kafka_headers_t *headers = rd_kafka_headers_new(n);

	for (int i = 0; i < n; i++)
	{
		RelayBytes	name = wire_take_bytes(request);
		RelayBytes	value = wire_take_bytes(request);

		rd_kafka_header_add(headers, name.data, name.len, value.data, value.len);
	}
	return headers;
}

/* Hands a record to librdkafka, which copies it.  The topic must exist in Kafka.  After an error no report will come. */
rd_kafka_resp_err_t
relay_kafka_produce(RelayKafka *kafka, const RelayProduce *head, const char *topic, WireMessage *rest)
{
	rd_kafka_topic_t *handle = topic_handle(kafka, topic, head->topic);
	RelayBytes	key = wire_take_bytes(rest);
	RelayBytes	value = wire_take_bytes(rest);
	rd_kafka_headers_t *headers;
	rd_kafka_resp_err_t err;

	if (handle == NULL)
		return rd_kafka_last_error();
	headers = take_headers(rest, head->nheaders);
	if (rest->failed)
		relay_kafka_die("a record of the relay is malformed");
	err = rd_kafka_producev(kafka->rk,
							RD_KAFKA_V_RKT(handle),
							RD_KAFKA_V_PARTITION(head->partition),
							RD_KAFKA_V_MSGFLAGS(RD_KAFKA_MSG_F_COPY),
							RD_KAFKA_V_KEY(key.data, (size_t) key.len),
							RD_KAFKA_V_VALUE((void *) value.data, (size_t) value.len),
							RD_KAFKA_V_HEADERS(headers),
							RD_KAFKA_V_TIMESTAMP(head->timestamp_ms),
							RD_KAFKA_V_OPAQUE((void *) (uintptr_t) head->ticket),
							RD_KAFKA_V_END);
	/* librdkafka owns the headers only if it took the record */
	if (err != RD_KAFKA_RESP_ERR_NO_ERROR)
		rd_kafka_headers_destroy(headers);
	return err;
}

/*
 * Makes librdkafka return the rows that it has not sent to a broker. in_flight_too: also the
 * rows that it has sent, which Kafka may have stored.
 */
void
relay_kafka_purge(RelayKafka *kafka, bool in_flight_too)
{
	rd_kafka_purge(kafka->rk, RD_KAFKA_PURGE_F_QUEUE | RD_KAFKA_PURGE_F_NON_BLOCKING |
				   (in_flight_too ? RD_KAFKA_PURGE_F_INFLIGHT : 0));
}
