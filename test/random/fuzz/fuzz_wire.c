/*
 * fuzz_wire.c
 *		Any bytes as the output of the Kafka program, and as requests to it.
 *
 * The first byte chooses whether the program has greeted, whether a question is open, and the
 * size of the pieces in which the rest arrives.
 */
#include <assert.h>

/* NOLINTNEXTLINE(bugprone-suspicious-include): fills its input without starting a process */
#include "../../../bgworker/kafka/client/program.c"

int			LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Returns how many events the relay accepts, negated and less one if it then gives the program up. */
static int
read_events(uint8_t choice, const uint8_t *data, size_t size, size_t piece)
{
	RelayKafkaEvent event;
	bool		asked = choice & 2;
	int			n = 0;

	child.greeted = choice & 1;
	for (size_t at = 0; at < size; at += piece)
	{
		wire_put(&child.input, data + at, size - at < piece ? size - at : piece);
		for (; relay_program_next(&event, asked); n++)
		{
			assert(memchr(event.text, '\0', sizeof(event.text)) != NULL);
			if (event.kind == RELAY_KAFKA_LOST)
			{
				assert(child.input.data == NULL);
				return -n - 1;
			}
			assert(child.greeted && (asked || event.kind != RELAY_KAFKA_ANSWER));
			assert((uint32_t) event.ticket < RELAY_MAX_WINDOW && (unsigned) event.class <= RELAY_CLASS_RETURNED);
			assert(event.partitions >= 0 && (!event.persisted || event.partition >= 0));
		}
	}
	relay_program_stop();
	return n;
}

/* The fields of a request, written again, are as long as what was read. */
static void
read_fields(const uint8_t *data, size_t size)
{
	WireMessage message = {.at = (const char *) data,.left = size};
	Wire		copy = {0};

	while (!message.failed)
	{
		assert(wire_pending(&copy) == size - message.left);
		wire_put_bytes(&copy, wire_take_bytes(&message));
		wire_put_text(&copy, wire_take_text(&message));
	}
	wire_free(&copy);
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	int			whole;
	int			in_pieces;

	if (size == 0)
		return 0;
	whole = read_events(data[0], data + 1, size - 1, size);
	in_pieces = read_events(data[0], data + 1, size - 1, data[0] / 4 + 1);
	assert(whole == in_pieces);
	read_fields(data, size);
	return 0;
}
