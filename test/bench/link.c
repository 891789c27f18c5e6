/*-------------------------------------------------------------------------
 *
 * link.c
 *		A network between a client and a server on this machine.
 *
 * Usage: link PORT SERVER_PORT USEC
 *
 * It forwards connections from one port of 127.0.0.1 to another, and adds USEC to each round trip.  When
 * a connection ends, it prints how many payloads of the benchmarks the server has sent on it.
 *
 *-------------------------------------------------------------------------
 */
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

#include "client.h"

#define CHUNK_BYTES		65536
#define CHUNKS			256

/* each payload has this once */
#define PAYLOAD_MARK	"\"pad\""

/* bytes on their way */
typedef struct Chunk
{
	int64_t		due;
	ssize_t		size;
	char		data[CHUNK_BYTES];
} Chunk;

static int64_t
now_usec(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return now.tv_sec * INT64_C(1000000) + now.tv_nsec / 1000;
}

static long
count_payloads(const Chunk *chunk)
{
	const char *end = chunk->data + chunk->size;
	long		n = 0;

	for (const char *at = chunk->data; (at = memmem(at, end - at, PAYLOAD_MARK, strlen(PAYLOAD_MARK))) != NULL; at++)
		n++;
	return n;
}

/* Carries one direction until it ends, and returns the number of payloads. */
static long
carry(int from, int to, int64_t delay)
{
	static Chunk ring[CHUNKS];
	long		received = 0;
	long		sent = 0;
	long		payloads = 0;

	for (;;)
	{
		Chunk	   *first = &ring[sent % CHUNKS];
		Chunk	   *next = &ring[received % CHUNKS];
		int64_t		wait = sent < received ? first->due - now_usec() : 500000;
		struct pollfd input = {.fd = received - sent < CHUNKS ? from : -1, .events = POLLIN};

		if (wait <= 0)
		{
			if (send(to, first->data, first->size, MSG_NOSIGNAL) != first->size)
				return payloads;
			sent++;
		}
		else if (ppoll(&input, 1, &(struct timespec) {.tv_nsec = wait * 1000}, NULL) > 0)
		{
			next->size = recv(from, next->data, CHUNK_BYTES, 0);
			if (next->size <= 0)
				return payloads;
			next->due = now_usec() + delay;
			payloads += count_payloads(next);
			received++;
		}
	}
}

/* Starts a process for one direction, which ends the other one with it. */
static void
start_carrier(int from, int to, int64_t delay, bool reports)
{
	long		payloads;

	if (fork() != 0)
		return;
	prctl(PR_SET_PDEATHSIG, SIGKILL);
	setsockopt(to, IPPROTO_TCP, TCP_NODELAY, &(int) {1}, sizeof(int));
	payloads = carry(from, to, delay);
	shutdown(to, SHUT_RDWR);
	if (reports)
		printf("%ld\n", payloads);
	exit(0);
}

static struct sockaddr_in
loopback(const char *port)
{
	return (struct sockaddr_in) {
		.sin_family = AF_INET,
		.sin_port = htons(strtol(port, NULL, 10)),
		.sin_addr.s_addr = htonl(INADDR_LOOPBACK)
	};
}

int
main(int argc, char **argv)
{
	int			listener = socket(AF_INET, SOCK_STREAM, 0);
	struct sockaddr_in here;
	struct sockaddr_in there;
	int64_t		delay;

	if (argc != 4)
		die("usage: link PORT SERVER_PORT USEC");
	here = loopback(argv[1]);
	there = loopback(argv[2]);
	delay = strtol(argv[3], NULL, 10) / 2;
	signal(SIGCHLD, SIG_IGN);
	if (listener < 0 || bind(listener, (struct sockaddr *) &here, sizeof(here)) != 0 || listen(listener, 16) != 0)
		die("could not listen: %m");
	for (;;)
	{
		int			client = accept(listener, NULL, NULL);
		int			server = socket(AF_INET, SOCK_STREAM, 0);

		if (client < 0 || server < 0 || connect(server, (struct sockaddr *) &there, sizeof(there)) != 0)
			die("could not connect: %m");
		start_carrier(client, server, delay, false);
		start_carrier(server, client, delay, true);
		close(client);
		close(server);
	}
}
