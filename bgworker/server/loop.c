/*-------------------------------------------------------------------------
 *
 * server/loop.c
 *		What the background worker does between two iterations of the loop.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "pgstat.h"
#include "postmaster/interrupt.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/wait_event.h"

#include "common/compat.h"
#include "crashes.h"
#include "server.h"

/* Sets the size of the window, which is small after a crash. */
void
relay_set_window(RelayWorker *w)
{
	int			rows = atoi(relay_host_setting("idem.relay_window_rows"));
	int			kilobytes = atoi(relay_host_setting("idem.relay_window_bytes"));

	relay_rules_set_window(&w->rules, relay_crashes_window(rows), kilobytes * INT64CONST(1024));
}

/* Each iteration starts with an empty memory context. */
bool
relay_host_turn(RelayWorker *w)
{
	static MemoryContext turn = NULL;

	if (turn == NULL)
		turn = AllocSetContextCreate(TopMemoryContext, "idem relay turn", ALLOCSET_DEFAULT_SIZES);
	MemoryContextReset(turn);
	MemoryContextSwitchTo(turn);
	QueryCancelPending = false; /* there is no query here to cancel */
	CHECK_FOR_INTERRUPTS();
	if (relay_position_due_at(w) <= relay_now_usec())
		relay_position_store(w);
	if (!ConfigReloadPending)
		return false;
	ConfigReloadPending = false;
	ProcessConfigFile(PGC_SIGHUP);
	relay_set_window(w);
	return true;
}

/*
 * Whether a commit or a signal came during this iteration of the main loop.  The latch does not
 * tell, because each wait for a lock or a buffer resets it.
 */
static bool
was_called(void)
{
	return pg_atomic_read_u32(&relay_slot->woken) != 0 || relay_told_to_end || ConfigReloadPending;
}

static uint32
wait_event(void)
{
	static uint32 event = 0;

	if (event == 0)
		event = WaitEventExtensionNew("IdemRelay");
	return event;
}

/* It does not wait for the latch, so a commit sends no signal. */
void
relay_host_gather(int64 usec)
{
	RELAY_TEST_POINT("relay-gather");
	pgstat_report_wait_start(wait_event());
	pg_usleep(usec);
	pgstat_report_wait_end();
}

void
relay_host_sleep(RelayWorker *w, int64 until, bool resting)
{
	int			events = WL_LATCH_SET | WL_EXIT_ON_PM_DEATH;
	long		timeout = -1;
	long		untold;

	if (!w->restart && was_called())
		return;
	if (!w->restart)
		until = Min(until, relay_position_due_at(w));
	if (until != RELAY_NEVER)
		timeout = (long) Max((until - relay_now_usec() + 999) / 1000, 0);

	/*
	 * autovacuum needs the statistics: what is too early to report now is reported after a short
	 * sleep
	 */
	untold = pgstat_report_stat(false);
	if (untold > 0 && (timeout < 0 || untold < timeout))
		timeout = untold;
	else
		untold = 0;

	if (timeout >= 0)
		events |= WL_TIMEOUT;
	if (relay_program.socket >= 0)
		events |= WL_SOCKET_READABLE | (wire_pending(&relay_program.output) > 0 ? WL_SOCKET_WRITEABLE : 0);

	/* the main loop checks everything, whichever event it was */
	relay_slot->run.resting = resting;
	if (WaitLatchOrSocket(MyLatch, events, relay_program.socket, timeout, wait_event()) == WL_TIMEOUT && untold > 0)
		pgstat_report_stat(true);
	relay_slot->run.resting = false;
	ResetLatch(MyLatch);
}
