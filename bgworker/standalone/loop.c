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
	if (!process_reloads)
		return false;
	process_reloads = false;
	relay_host_log(RELAY_LOG, "received SIGHUP, reloading the configuration", NULL, NULL);
	return true;
}

/* A signal just before the wait is seen at the next poll. */
void
relay_host_sleep(RelayWorker *w, int64_t until, bool resting)
{
	struct pollfd program = {.fd = relay_program.socket,.events = wire_pending(&relay_program.output) > 0 ? POLLIN | POLLOUT : POLLIN};
	int64_t		usec = (w->restart ? until : Min(until, commits_poll_at)) - relay_now_usec();

	(void) resting;
	if (usec > 0 && ppoll(&program, 1, &(struct timespec) {usec / RELAY_SECOND, usec % RELAY_SECOND * 1000}, NULL) < 0 && errno != EINTR)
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
