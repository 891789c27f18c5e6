/*-------------------------------------------------------------------------
 *
 * core/producers.c
 *		The worker's two producers: the stream and the probe.
 *
 * The rules decide when a producer is ended and rebuilt, and kafka/client/ talks to the Kafka program.  This
 * file connects the two: it does what the rules want, and tells them what librdkafka reports.
 *
 *-------------------------------------------------------------------------
 */
#include "host.h"

/*
 * pause after librdkafka could not make a client beside the stream, for example because a certificate is
 * gone
 */
#define NO_CLIENT_USEC	INT64_C(10000000)

/* how long an error explains an outage: librdkafka repeats a lasting one every 30 s */
#define EXPLAINED_USEC	(35 * RELAY_SECOND)

/* least time between two warnings about offsets, since some brokers return no true ones */
#define OFFSET_WARNING_USEC	(60 * RELAY_SECOND)

/*
 * the errors of refused rows, until they are written into the table; the index is that of the
 * row's entry in RelayRules
 */
static char *refusal_text[RELAY_MAX_WINDOW];

/* when rows that were sent were written, by the same index; and the time of the reports being heard */
static int64_t created_at[RELAY_MAX_WINDOW];
static int64_t heard_at;

/* Keeps the error of a refused row until relay_write has noted it. */
void
relay_producers_note_text(uint64_t ticket, const char *text)
{
	char	  **kept = &refusal_text[ticket & UINT32_MAX];

	free(*kept);
	*kept = relay_allocated(strdup(text));
}

/* The error of a refused row. */
const char *
relay_producers_text(uint64_t ticket)
{
	const char *kept = refusal_text[ticket & UINT32_MAX];

	return kept ? kept : "unknown error";
}

/* Sends a row through a producer.  *stop is set if the producer takes no more rows now. */
void
relay_producers_send(RelayWorker *w, RelayProducer producer, const RelayRecord *record,
					 const RelayRow *row, uint64_t ticket, bool *stop)
{
	bool		stream = producer == RELAY_PRODUCER_STREAM;

	if (!stream && w->probe == 0)
	{
		if (relay_now_usec() < w->probe_at)
		{
			relay_rules_queue_full(&w->rules, ticket, relay_now_usec());
			*stop = true;
			return;
		}
		w->probe = relay_client_open(w->config, true);
	}
	created_at[ticket & UINT32_MAX] = record->created_at;
	relay_client_produce(stream ? w->stream : w->probe, record, row->topic, row->partition, ticket, stream && !w->rules.lingers,
						 relay_standby_needs(w));
}

/* ---- reports, errors and answers ---- */

/*
 * Counts a report whose offset is not above that of a row which the stream sent earlier to the partition.  The rules
 * then remember the new offset, so each loss counts once.  Rows of the probe prove nothing, since they race with those
 * of the stream.
 */
static void
check_offset(RelayWorker *w, const RelayKafkaEvent *event, int64_t now)
{
	static int64_t quiet_until = 0;
	const RelayEntry *entry = &w->rules.entry[event->ticket & UINT32_MAX];
	const RelayPartition *known;

	if (event->producer != w->stream || event->offset < 0 || entry->state != RELAY_ENTRY_IN_FLIGHT)
		return;
	known = &w->rules.partition[entry->place];
	if (known->confirmed == 0 || known->number != event->partition || event->offset > known->last_offset)
		return;
	if (known->confirmed == w->rules.generation && (int32_t) (entry->number - known->last_number) < 0)
		return;					/* a late report of an earlier row */

	w->figures.offset_regressions++;
	if (now < quiet_until)
		return;
	quiet_until = now + OFFSET_WARNING_USEC;
	relay_host_log(RELAY_WARNING,
				   relay_format("the offsets of topic \"%s\", partition %d, went back from %" PRId64 " to %" PRId64,
								w->rules.topic[entry->row.topic].name, event->partition,
								known->last_offset, event->offset),
				   "Kafka has lost records, or the topic is new. Further cases within a minute are only counted.",
				   "See \"Kafka has lost records\" in docs/troubleshooting.md.");
}

static void
hear_report(RelayWorker *w, const RelayKafkaEvent *event, int64_t now)
{
	if (event->persisted)
	{
		if (w->outage || w->explained_until != 0)
			w->remedy = NULL;
		w->outage = w->login_refused = false;
		w->explained_until = 0;
		w->has_worked = true;
		if (event->offset < 0)
			relay_note_error(w, "Kafka acknowledged an event without its offset, so it is sent again");
		else
			relay_count_stored(w, heard_at - created_at[event->ticket & UINT32_MAX]);
		check_offset(w, event, now);
		relay_rules_persisted(&w->rules, event->ticket, event->partition, event->offset, now);
		return;
	}
	relay_count_failure(w, w->rules.entry[event->ticket & UINT32_MAX].row.topic, event->class, event->text);
	if (event->class == RELAY_CLASS_ROW || event->class == RELAY_CLASS_SIZE)
		relay_producers_note_text(event->ticket, event->text);
	relay_rules_failed(&w->rules, event->ticket, event->class, now);
}

static void
hear_fatal(RelayWorker *w, RelayProducer producer, const RelayKafkaEvent *event, int64_t now)
{
	relay_note_error(w, event->text);
	relay_host_log(RELAY_LOG, relay_format("a Kafka producer failed and is rebuilt: %s", event->text), NULL, NULL);
	if (producer == RELAY_PRODUCER_STREAM)
		relay_rules_stream_failed(&w->rules, now);
	else
		relay_rules_end_probe(&w->rules);
}

/* The largest row in flight, if it is larger than a batch; or NULL. */
static const RelayRow *
large_row_in_flight(const RelayRules *rules)
{
	const RelayRow *largest = NULL;

	for (const RelayEntry *entry = rules->entry; entry < rules->entry + rules->used_entries; entry++)
		if (entry->state == RELAY_ENTRY_IN_FLIGHT && entry->row.bytes > (largest != NULL ? largest->bytes : RELAY_BATCH_BYTES))
			largest = &entry->row;
	return largest;
}

/* librdkafka does not know why Kafka has closed a connection, and may suspect the login.  A large event is more likely. */
static const char *
blame_large_row(const RelayWorker *w, const char *error)
{
	const RelayRow *row = relay_is_closed_at_once(error) ? large_row_in_flight(&w->rules) : NULL;
	char		id[2 * sizeof(row->event_id) + 5];
	char	   *at = id;

	if (row == NULL)
		return error;
	for (size_t i = 0; i < sizeof(row->event_id); i++)
		at += snprintf(at, 4, i == 4 || i == 6 || i == 8 || i == 10 ? "-%02x" : "%02x", row->event_id[i]);
	return relay_format("Kafka closed the connection while event %s, of about %u bytes, was in flight", id, row->bytes - RELAY_ROW_OVERHEAD);
}

static bool
is_explained(const RelayWorker *w)
{
	return relay_now_usec() < w->explained_until;
}

/*
 * Notes why there is no connection.  "Connection refused" does not replace another error that lasts:
 * librdkafka tries each address of a host, and nothing may listen at one of them.
 */
static void
hear_error(RelayWorker *w, const char *text)
{
	bool		refused = strstr(text, "Connection refused") != NULL;

	if (refused && is_explained(w))
		return;
	/* Kafka closes idle connections, and those whose login has expired */
	if (strstr(text, "Disconnected") != NULL && relay_config_hint(w->config, text) == NULL)
		return;
	relay_note_cause(w, w->config, blame_large_row(w, text));
	w->explained_until = refused || w->remedy == relay_hint_broker_gone ? 0 : relay_now_usec() + EXPLAINED_USEC;
}

/*
 * Handles a line of librdkafka's log.  Some versions say only there why a broker has closed a
 * connection, for example because its port wants TLS.  A line with the present cause renews that explanation.
 */
static void
hear_log(RelayWorker *w, const char *text)
{
	const char *error = strstr(text, "]: ");
	const char *hint;

	relay_host_log(RELAY_DEBUG, text, NULL, NULL);
	if (!w->outage || strncmp(text, "FAIL: ", 6) != 0 || error == NULL)
		return;
	hint = relay_config_hint(w->config, error);
	if (hint != NULL && (!is_explained(w) || hint == w->remedy))
		hear_error(w, error + 3);
}

/* The stream is gone, and no report is worth waiting for.  The rules say when the next one is made. */
static void
lose_stream(RelayWorker *w, int64_t now)
{
	relay_client_close(&w->stream);
	relay_rules_stream_lost(&w->rules, now);
}

/* A program that is gone counts as two failed producers.  The next stream starts another one. */
static void
hear_loss(RelayWorker *w, const RelayKafkaEvent *event, int64_t now)
{
	relay_note_cause(w, w->config, event->text);
	relay_host_log(RELAY_LOG, event->text, NULL, w->remedy);
	w->figures.lost_programs++;
	w->no_client = event->no_client;
	relay_client_close(&w->probe);
	relay_rules_end_probe(&w->rules);
	lose_stream(w, now);
}

static void
hear_not_opened(RelayWorker *w, RelayProducer producer, const RelayKafkaEvent *event, int64_t now)
{
	relay_note_cause(w, w->config, event->text);
	if (producer == RELAY_PRODUCER_STREAM)
	{
		w->no_client = true;
		lose_stream(w, now);
		return;
	}
	w->probe_at = now + NO_CLIENT_USEC;
	relay_rules_end_probe(&w->rules);
}

static void
hear_event(RelayWorker *w, RelayProducer producer, const RelayKafkaEvent *event, int64_t now)
{
	switch (event->kind)
	{
		case RELAY_KAFKA_REPORT:
			hear_report(w, event, now);
			break;
		case RELAY_KAFKA_OUTAGE:
			w->outage = true;	/* the event does not say why */
			break;
		case RELAY_KAFKA_ERROR:
			hear_error(w, event->text);
			break;
		case RELAY_KAFKA_FATAL:
			hear_fatal(w, producer, event, now);
			break;
		case RELAY_KAFKA_LOG:
			hear_log(w, event->text);
			break;
		case RELAY_KAFKA_OPENED:
			w->no_client = false;
			w->opened = true;
			break;
		case RELAY_KAFKA_NOT_OPENED:
			hear_not_opened(w, producer, event, now);
			break;
		default:
			break;
	}
}

/* Kafka does not have a topic, or the relay may not use it: its events wait. */
static void
no_topic(RelayWorker *w, int topic, RelayClass class, bool missing, const char *text, int64_t now)
{
	relay_rules_no_topic(&w->rules, topic, class, now);
	relay_stopped_note(w, topic, text, missing);
}

static void
hear_partitions(RelayWorker *w, const RelayKafkaEvent *answer, int64_t now)
{
	const RelayTopic *topic = &w->rules.topic[answer->topic];
	int32_t		before = topic->last_partitions;
	int32_t		used = relay_partitions_used(w, answer->topic, answer->partitions);

	if (used == 0)
	{
		no_topic(w, answer->topic, RELAY_CLASS_TRANSIENT, false, w->error->message, now);
		return;
	}
	relay_rules_partitions(&w->rules, answer->topic, used, now);
	relay_topics_in_use(answer->topic);
	if (before != 0 && before != topic->last_partitions)
		relay_host_log(RELAY_LOG,
					   relay_format("the partition count of topic \"%s\" has changed from %d to %d",
									topic->name, before, topic->last_partitions),
					   "Keys move to other partitions, so a consumer that lags can read their events out of order.",
					   NULL);
}

/* Handles Kafka's answer about a topic, or to the test of a changed configuration. */
static void
hear_answer(RelayWorker *w, const RelayKafkaEvent *answer, int64_t now)
{
	const char *kept = NULL;

	if (answer->topic < 0)
	{
		relay_connection_tried(w, answer->text);
		return;
	}
	w->outage = answer->class == RELAY_CLASS_RETURNED;
	if (answer->text[0] != '\0' && !(w->outage && is_explained(w)))
		relay_note_cause(w, w->config, answer->text);
	if (answer->partitions > 0 && w->rules.topic[answer->topic].partitions == 0)
		kept = relay_stopped_keeps(w, answer->topic);
	if (kept != NULL)
	{
		relay_note_error(w, kept);
		no_topic(w, answer->topic, RELAY_CLASS_TRANSIENT, false, kept, now);
	}
	else if (answer->partitions > 0)
		hear_partitions(w, answer, now);
	else if (answer->class == RELAY_CLASS_RETURNED)
	{
		relay_rules_no_answer(&w->rules, answer->topic);
		if (answer->no_client)
			relay_rules_ask_later(&w->rules, now + NO_CLIENT_USEC);
	}
	else
	{
		no_topic(w, answer->topic, answer->class, answer->missing, answer->text, now);
		if (answer->missing)
			relay_partitions_missing(w, answer->topic);
	}
}

/* Handles what the Kafka program has sent.  Events of a producer that was closed since are dropped. */
void
relay_producers_hear(RelayWorker *w)
{
	RelayKafkaEvent event;
	int64_t		now = relay_now_usec();

	heard_at = relay_timestamp();
	relay_program_receive(now);
	while (relay_client_next(&event))
	{
		if (event.kind == RELAY_KAFKA_ANSWER)
			hear_answer(w, &event, now);
		else if (event.kind == RELAY_KAFKA_LOST)
			hear_loss(w, &event, now);
		else if (event.producer != 0 && (event.producer == w->stream || event.producer == w->probe))
			hear_event(w, event.producer == w->stream ? RELAY_PRODUCER_STREAM : RELAY_PRODUCER_PROBE, &event, now);
	}
}

/* ---- what the rules want ---- */

static void
rebuild_stream(RelayWorker *w)
{
	relay_client_close(&w->stream);
	w->stream = relay_client_open(w->config, false);
	relay_rules_stream_built(&w->rules, relay_now_usec());
	if (w->outage)
		w->outage_at = relay_now_usec();	/* it goes on, although no row was in flight meanwhile */
}

/* Ends the probe.  It is rebuilt when it is next needed. */
static void
end_probe(RelayWorker *w)
{
	relay_client_close(&w->probe);
	relay_rules_probe_built(&w->rules, relay_now_usec());
}

/* Whether Kafka keeps its own data in a topic.  It refuses events for it, and says that the topic is there. */
static bool
is_kafkas_own(const char *topic)
{
	return strcmp(topic, "__consumer_offsets") == 0 || strcmp(topic, "__transaction_state") == 0 ||
		strcmp(topic, "__share_group_state") == 0;
}

/* Whether this database may write to a topic. */
static bool
allows(RelayWorker *w, int topic)
{
	const char *name = w->rules.topic[topic].name;
	const char *cause;

	if (is_kafkas_own(name))
		cause = relay_format("topic \"%s\" belongs to Kafka itself", name);
	else if (relay_config_allows(w->config, name))
		return true;
	else
		cause = relay_format("topic \"%s\" is not among those of idem.topics in idem.kafka_config_file", name);
	relay_note_cause(w, w->config, cause);
	no_topic(w, topic, RELAY_CLASS_TARGET, true, cause, relay_now_usec());
	return false;
}

/* Asks Kafka about the topics that the rules name, RELAY_ASK_TOPICS at most. */
static void
ask_for_topics(RelayWorker *w)
{
	int			numbers[RELAY_ASK_TOPICS];
	const char *names[RELAY_ASK_TOPICS];
	int			wanted;
	int			n = 0;

	if (w->stream == 0 || relay_client_is_asking())
		return;
	wanted = relay_rules_to_ask(&w->rules, numbers, RELAY_ASK_TOPICS, relay_now_usec());
	for (int i = 0; i < wanted; i++)
		if (allows(w, numbers[i]))
		{
			numbers[n] = numbers[i];
			names[n++] = w->rules.topic[numbers[i]].name;
		}
	w->asked_at = relay_now_usec();
	if (n > 0)
		relay_client_ask(w->config, names, numbers, n);
}

/*
 * When an unanswered question becomes an outage; RELAY_NEVER: no question is open, or the outage
 * is known.
 */
int64_t
relay_producers_silent_at(const RelayWorker *w)
{
	if (!relay_client_is_asking() || w->trying || w->outage)
		return RELAY_NEVER;
	return Max(w->asked_at, w->rules.stored_at) + SILENT_SEC * INT64_C(1000000);
}

/* Ends, purges and rebuilds the producers when the rules say so, and asks Kafka about topics. */
void
relay_producers_maintain(RelayWorker *w)
{
	RelayStreamAction action;
	bool		had_failed = w->rules.stream == RELAY_STREAM_PURGING;

	relay_rules_tick(&w->rules, relay_now_usec());
	while ((action = relay_rules_stream_action(&w->rules, relay_now_usec())) != RELAY_STREAM_LEAVE)
	{
		if (action == RELAY_STREAM_REBUILD)
		{
			rebuild_stream(w);
			break;
		}
		/* the rules have given up waiting; in an outage, the last error has the better reason */
		if (!had_failed && !w->outage)
			relay_note_error(w, "Kafka has not acknowledged some events for a long time, so they are sent again");
		if (w->stream != 0)
			relay_client_purge(w->stream, action == RELAY_STREAM_PURGE_ALL);
	}
	if (relay_rules_probe_ends(&w->rules, relay_now_usec()))
		end_probe(w);
	ask_for_topics(w);
	if (relay_now_usec() >= relay_producers_silent_at(w))
	{
		w->outage = true;
		relay_note_cause(w, w->config, relay_format("no answer from %s for %d s", w->brokers, SILENT_SEC));
	}
}
