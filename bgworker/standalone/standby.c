/*-------------------------------------------------------------------------
 *
 * standalone/standby.c
 *		Holding records back until the standby has their rows.
 *
 * An ordinary role can't see the standby's position.  But a commit that has written WAL returns only when the standby
 * has all earlier WAL.  So the session that has read the rows commits such a barrier, and positions count barriers.
 *
 *-------------------------------------------------------------------------
 */
#include "standalone.h"

/* returns the pid of the session */
#define BARRIER		"SELECT idem.relay_barrier()"

static uint64_t barriers = 0;

uint64_t
relay_standby_needs(const RelayWorker *w)
{
	return w->has_standby ? barriers + 1 : 0;
}

static void
commit_barrier(RelayWorker *w, void *arg)
{
	(void) w;
	(void) arg;
	db_begin(false);
	db_queue(BARRIER, NO_LEAF, DB_NONE);
	db_require_lock(db_int(db_commit(), 0, 0) == commits.backend);
	if (db_wait_was_cancelled())
		relay_host_raise("57014", "the wait for the standby was cancelled; trying again");
}

/* A worker that ends, for a pause perhaps, releases no record. */
void
relay_standby_poll(RelayWorker *w)
{
	int64_t		begun;
	int64_t		now;

	if (w->restart || relay_client_release(barriers) == 0)
	{
		w->standby_at = RELAY_NEVER;
		w->waits_for_standby = false;
		return;
	}
	if (w->waits_for_standby && relay_now_usec() < w->standby_at)
		return;

	begun = relay_now_usec();
	w->waits_for_standby = !relay_attempt(w, commit_barrier, NULL);
	now = relay_now_usec();
	if (w->waits_for_standby)
	{
		relay_note_standby_wait(w, now);
		w->standby_at = now + RELAY_SECOND;
		return;
	}

	barriers++;
	if (now - begun < RELAY_SECOND)
	{
		(void) relay_client_release(barriers);
		w->standby_at = RELAY_NEVER;
		return;
	}
	/* the next iteration releases them, after it has heard of a pause that began during the wait */
	relay_note_standby_wait(w, now);
	w->standby_at = now;
}
