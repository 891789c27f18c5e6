/*-------------------------------------------------------------------------
 *
 * kafka/client/requests.c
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

/*
 * Records that may not be sent yet.  The kind of a message is the producer, and the position that it needs
 * comes first.
 */
static Wire held;
static uint64_t reached;		/* the position of the last relay_client_release */

static void
copy(Wire *to, int32_t kind, const WireMessage *message)
{
	wire_begin(to, kind);
	wire_put(to, message->at, message->left);
	wire_end(to);
}

/* They get no report, so the rules send their rows again through the next producer. */
static void
drop_held(int32_t producer)
{
	Wire		kept = {0};
	WireMessage record;

	while (wire_next(&held, SIZE_MAX, &record))
		if (record.kind != producer)
			copy(&kept, record.kind, &record);
	wire_free(&held);
	held = kept;
	output->failed |= held.failed;
}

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
	drop_held(*producer);
	begin(RELAY_REQUEST_CLOSE, *producer);
	wire_end(output);
	*producer = 0;
}

/*
 * needs: if not 0, the record is held until relay_client_release has reached this position; none overtakes a held one.
 * The window bounds what waits here.
 */
void
relay_client_produce(int32_t producer, const RelayRecord *record, int topic, int32_t partition, uint64_t ticket,
					 bool flush, uint64_t needs)
{
	RelayProduce head = {ticket, record->timestamp_ms, topic, partition, record->nheaders, flush};
	bool		hold = needs > reached || wire_pending(&held) > 0;
	Wire	   *wire = hold ? &held : output;
	size_t		before = wire_pending(output);

	if (hold)
	{
		wire_begin(wire, producer);
		wire_put(wire, &needs, sizeof(needs));
	}
	else
		wire_begin(wire, RELAY_REQUEST_PRODUCE);
	wire_put_int(wire, producer);
	wire_put(wire, &head, sizeof(head));
	wire_put_text(wire, record->topic);
	wire_put_bytes(wire, record->key);
	wire_put_bytes(wire, record->value);
	for (int i = 0; i < record->nheaders; i++)
	{
		wire_put_bytes(wire, record->headers[i].name);
		wire_put_bytes(wire, record->headers[i].value);
	}
	wire_end(wire);
	output->failed |= held.failed;	/* a missing record ends all producers */
	if (wire_pending(output) / SEND_BYTES != before / SEND_BYTES)
		relay_program_send();
}

/* Sends the held records up to a position.  Returns what the next one needs; 0: none is held. */
uint64_t
relay_client_release(uint64_t position)
{
	Wire		rest = held;
	WireMessage record;
	uint64_t	needs = 0;

	reached = position;
	while (wire_next(&rest, SIZE_MAX, &record))
	{
		wire_take(&record, &needs, sizeof(needs));
		if (needs > reached)
			break;
		copy(output, RELAY_REQUEST_PRODUCE, &record);
		held = rest;
		needs = 0;
	}
	if (needs == 0)
		wire_free(&held);
	relay_program_send();
	return needs;
}

/* Has the records returned that are not sent to a broker yet.  in_flight_too: also those that Kafka may have stored. */
void
relay_client_purge(int32_t producer, bool in_flight_too)
{
	drop_held(producer);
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
