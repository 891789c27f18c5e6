/*-------------------------------------------------------------------------
 *
 * server/standby.c
 *		Holding records back until the standby has their rows.
 *
 * Otherwise Kafka could have an event that the next primary lacks.  The worker reads on meanwhile, up to
 * its window, and waits outside any transaction.  For the rules, a held record is in flight.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "failover/idem_standby.h"
#include "core/host.h"

/* a longer wait shows in idem.relay_status */
#define SHOWN_AFTER_USEC	INT64CONST(1000000)

/* the wait for the first held record */
typedef struct Wait
{
	uint64		position;		/* that it needs; 0: none is held */
	int64		since;
} Wait;

static Wait waiting;

/*
 * What the standby needs before the row that is being read may be sent; 0: nothing.  Its commit was flushed when
 * it was read.
 */
uint64
relay_standby_needs(const RelayWorker *w)
{
	return w->has_standby ? GetFlushRecPtr(NULL) : 0;
}

/*
 * Releases the records that the standby has, and notes when to look again.  A worker that ends, for a pause
 * perhaps, releases none.
 */
void
relay_standby_poll(RelayWorker *w)
{
	XLogRecPtr	flushed = idem_standby_flushed(true);
	uint64		first = relay_client_release(w->restart ? 0 : flushed);
	int64		now = relay_now_usec();

	if (first != waiting.position)
		waiting.since = now;
	waiting.position = first;
	w->has_standby = flushed != IDEM_NO_STANDBY;
	w->standby_at = first != 0 ? now + idem_standby_pause(now - waiting.since) * 1000 : RELAY_NEVER;
	w->waits_for_standby = first != 0 && now - waiting.since >= SHOWN_AFTER_USEC;
	if (w->waits_for_standby)
		relay_note_standby_wait(w, now);
}
