/*
 * Prints whether the relay takes a message of librdkafka for a connection that Kafka has closed at once: yes or no.
 */
#include <stdio.h>

#include "kafka/client/client.h"

int
main(int argc, char **argv)
{
	if (argc != 2)
		return 2;
	return puts(relay_is_closed_at_once(argv[1]) ? "yes" : "no") == EOF;
}
