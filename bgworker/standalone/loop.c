/*-------------------------------------------------------------------------
 *
 * standalone/loop.c
 *		What idem-relay does between two iterations of the loop.
 *
 *-------------------------------------------------------------------------
 */
#include <errno.h>
#include <poll.h>

#include "standalone.h"

bool
relay_host_turn(RelayWorker *w)
{
	/* An instance that has never had a producer must not keep the lock from one that could publish. */
	if (w->figures.state == RELAY_MISCONFIGURED && !w->opened)
		relay_host_log(RELAY_FATAL, "cannot publish with this configuration", w->figures.last_error, w->remedy);
	retention_maintain(w);
	if (!process_take_reload())
		return false;
	relay_host_log(RELAY_LOG, "received SIGHUP, reloading the configuration", NULL, NULL);
	return true;
}

/* A signal just before the wait is seen at the next poll. */
void
relay_host_sleep(RelayWorker *w, int64_t until, bool resting)
{
	struct pollfd program = {.fd = relay_program.socket, .events = POLLIN};
	struct timespec timeout;
	int64_t		usec;

	(void) resting;
	if (wire_pending(&relay_program.output) > 0)
		program.events |= POLLOUT;
	/* a worker that is ending polls no more */
	if (!w->restart)
		until = Min(until, commits.poll_at);
	usec = until - relay_now_usec();
	if (usec <= 0)
		return;

	timeout.tv_sec = usec / RELAY_SECOND;
	timeout.tv_nsec = usec % RELAY_SECOND * 1000;
	if (ppoll(&program, 1, &timeout, NULL) < 0 && errno != EINTR)
		relay_host_log(RELAY_FATAL, "could not wait for the Kafka program", strerror(errno), NULL);
}

/* This host does not wait for standbys: an ordinary role can't see their positions. */
uint64_t
relay_standby_needs(const RelayWorker *w)
{
	(void) w;
	return 0;
}

void
relay_standby_poll(RelayWorker *w)
{
	w->standby_at = RELAY_NEVER;
}
