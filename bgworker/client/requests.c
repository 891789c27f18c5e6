/*-------------------------------------------------------------------------
 *
 * client/requests.c
 *		Requests to the Kafka program.  They are gathered, and sent in batches.
 *
 *-------------------------------------------------------------------------
 */
#include <string.h>

#include "client.h"
#include "rules/rules.h"

/* of records: the program works on these while the relay reads the next */
#define SEND_BYTES	(64 * 1024)

/* the open question */
static struct
{
	int			topics[RELAY_ASK_TOPICS];
	int			n;
	int			answered;
	bool		lost;			/* with the program */
}			question;

static Wire *const output = &relay_program.output;

static void
begin(RelayRequest kind, int32_t number)
{
	wire_begin(output, kind);
	wire_put_int(output, number);
}

/* Has a producer made, and the program started for it.  Returns its number, which takes records at once. */
int32_t
relay_client_open(const RelayConfig *config, bool probe)
{
	static int32_t last = 0;

	last = last % INT32_MAX + 1;
	relay_program_start();
	begin(RELAY_REQUEST_OPEN, last);
	wire_put_int(output, probe);
	wire_put_int(output, RELAY_BATCH_BYTES);
	relay_config_put(config, output);
	wire_end(output);
	return last;
}

/* Ends a producer, if there is one, and sets it to 0. */
void
relay_client_close(int32_t *producer)
{
	if (*producer == 0)
		return;
	begin(RELAY_REQUEST_CLOSE, *producer);
	wire_end(output);
	*producer = 0;
}

/* The window bounds what can wait here for a slow program. */
void
relay_client_produce(int32_t producer, const RelayRecord *record, int topic, int32_t partition, uint64_t ticket, bool flush)
{
	RelayProduce head = {ticket, record->timestamp_ms, topic, partition, record->nheaders, flush};
	size_t		before = wire_pending(output);

	begin(RELAY_REQUEST_PRODUCE, producer);
	wire_put(output, &head, sizeof(head));
	wire_put_text(output, record->topic);
	wire_put_bytes(output, record->key);
	wire_put_bytes(output, record->value);
	for (int i = 0; i < record->nheaders; i++)
	{
		wire_put_bytes(output, record->headers[i].name);
		wire_put_bytes(output, record->headers[i].value);
	}
	wire_end(output);
	if (wire_pending(output) / SEND_BYTES != before / SEND_BYTES)
		relay_program_send();
}

/* Has the records returned that are not sent to a broker yet.  in_flight_too: also those that Kafka may have stored. */
void
relay_client_purge(int32_t producer, bool in_flight_too)
{
	begin(RELAY_REQUEST_PURGE, producer);
	wire_put_int(output, in_flight_too);
	wire_end(output);
}

void
relay_client_renew_token(int32_t producer)
{
	begin(RELAY_REQUEST_RENEW_TOKEN, producer);
	wire_end(output);
}

/*
 * Asks how many partitions up to RELAY_ASK_TOPICS topics have, or, without any, whether a broker answers.
 * Only while a producer is open and no question is.  Each topic gets an answer, whatever happens.
 */
void
relay_client_ask(const RelayConfig *config, const char *const *names, const int *numbers, int n)
{
	question.topics[0] = -1;
	question.n = n > 0 ? n : 1;
	question.answered = 0;
	question.lost = false;
	begin(RELAY_REQUEST_ASK, n);
	for (int i = 0; i < n; i++)
	{
		question.topics[i] = numbers[i];
		wire_put_text(output, names[i]);
	}
	relay_config_put(config, output);
	wire_end(output);
}

bool
relay_client_is_asking(void)
{
	return question.answered < question.n;
}

/* The next event since relay_program_receive; false: there is none. */
bool
relay_client_next(RelayKafkaEvent *event)
{
	static RelayKafkaEvent no_answer = {.kind = RELAY_KAFKA_ANSWER,.class = RELAY_CLASS_RETURNED};

	if (question.lost && relay_client_is_asking())
		*event = no_answer;
	else if (!relay_program_next(event, relay_client_is_asking()))
		return false;
	if (event->kind == RELAY_KAFKA_ANSWER)
		event->topic = question.topics[question.answered++];
	else if (event->kind == RELAY_KAFKA_LOST)
	{
		question.lost = true;
		memcpy(no_answer.text, event->text, sizeof(no_answer.text));
	}
	return true;
}
