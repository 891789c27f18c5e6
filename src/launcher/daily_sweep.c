/*-------------------------------------------------------------------------
 *
 * launcher/daily_sweep.c
 *		Removing what has expired, once a day, in all databases.
 *
 * At idem.retention_at, the launcher starts a worker in one database after the other.  A database that
 * has missed that time is swept when its relay says so: see bgworker/server/missed_sweep.c.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <signal.h>

#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "common/compat.h"
#include "daily_sweep.h"
#include "databases.h"
#include "start_worker.h"
#include "sweep/sweep.h"

/* pause after the server had no room for a worker */
#define ROOM_PAUSE		(1 * USECS_PER_SEC)

/*
 * A sweep that takes longer is ended if another database waits for its own or for a relay, since a trigger of a table that
 * refers to idem can take as long as it likes.  What it has removed stays removed, and the next day's goes on.
 */
#define LONGEST_SWEEP	(1 * USECS_PER_HOUR)

static int64
longest_sweep(void)
{
#ifdef IDEM_TEST
	const char *msec = GetConfigOption("idem.test_longest_sweep", true, false);

	if (msec != NULL && atoi(msec) > 0)
		return atoi(msec) * INT64CONST(1000);
#endif
	return LONGEST_SWEEP;
}

/* Starts a worker that removes what has expired in a database.  NULL: the server has no room for one. */
static BackgroundWorkerHandle *
start_sweep(const Database *where)
{
	static WorkerKind sweep = {.library = "idem",.function = "sweep_main",.type = "idem sweep",.waits = "the daily sweep waits"};
	BackgroundWorkerHandle *handle = NULL;
	MemoryContext context = MemoryContextSwitchTo(TopMemoryContext);	/* for the handle */

	if (!start_worker(&sweep, where, NULL, 0, &handle))
		handle = NULL;
	MemoryContextSwitchTo(context);
	return handle;
}

/* Whether a sweep is running.  One in a database that is needed alone is told to end. */
static bool
sweep_runs(const IdemShared *shared, BackgroundWorkerHandle *handle, Oid oid)
{
	pid_t		pid;

	switch (GetBackgroundWorkerPid(handle, &pid))
	{
		case BGWH_STARTED:
			if (idem_needed_alone(shared, oid))
				(void) kill(pid, SIGTERM);
			return true;
		case BGWH_NOT_YET_STARTED:
			return true;
		default:
			return false;
	}
}

/* Whether a worker of the relay runs in a database: only its end tells whether the extension is there. */
static bool
has_relay(const IdemShared *shared, Oid oid)
{
	for (int p = 0; p < shared->nrelays; p++)
		if (shared->relay[p].database == oid && shared->relay[p].figures.pid != 0)
			return true;
	return false;
}

/* Whether a database waits for its sweep. */
static bool
any_to_sweep(void)
{
	for (int i = 0; i < ndatabases; i++)
		if (database[i].to_sweep && database[i].chosen)
			return true;
	return false;
}

/* Has the databases wait for a sweep that have missed one.  The sweep that is running may not have noted its time yet. */
static void
hear_missed_sweeps(IdemShared *shared, Oid being_swept)
{
	for (int p = 0; p < shared->nrelays; p++)
	{
		IdemRelay  *relay = &shared->relay[p];
		Database   *owner;

		if (!relay->run.sweep_missed)
			continue;
		relay->run.sweep_missed = false;
		owner = find_database(relay->database);
		if (owner != NULL && owner->oid != being_swept)
			owner->to_sweep = true;
	}
}

/*
 * Sweeps all databases that have the extension, one after the other, when it is time.  Returns when the
 * launcher has to call this again.
 *
 * relay_since: since when a relay waits for a background worker of the server; DT_NOEND: none does.  Who has waited
 * longer goes first.  *refused is set if it is the turn of a sweep, and the server has no room.
 */
TimestampTz
sweep_databases(IdemShared *shared, TimestampTz relay_since, bool *refused)
{
	static TimestampTz next_time = 0;
	static BackgroundWorkerHandle *handle = NULL;	/* NULL: no sweep runs */
	static Oid	swept = InvalidOid;
	static TimestampTz waits_since; /* of the next sweep */
	static TimestampTz ends_at; /* when that sweep has to end */
	TimestampTz now = GetCurrentTimestamp();

	if (!any_to_sweep())
		waits_since = now;
	if (next_time != 0 && next_time <= now)
	{
		list_databases();		/* nobody tells of a RENAME that was prepared */
		for (int i = 0; i < ndatabases; i++)
			database[i].to_sweep = database[i].extension || has_relay(shared, database[i].oid);
	}
	next_time = sweep_next_time(now);	/* each time, since the setting may change, and the clock may be put back */
	hear_missed_sweeps(shared, handle != NULL ? swept : InvalidOid);

	if (handle != NULL && sweep_runs(shared, handle, swept))
	{
		if (!any_to_sweep() && relay_since == DT_NOEND)
			return next_time;
		if (now < ends_at)
			return Min(next_time, ends_at);
		TerminateBackgroundWorker(handle);
		return next_time;		/* its end wakes the launcher */
	}
	if (handle != NULL)
	{
		pfree(handle);
		waits_since = now;
	}
	handle = NULL;
	for (int i = 0; i < ndatabases && handle == NULL; i++)
	{
		if (!database[i].to_sweep || !database[i].chosen || idem_needed_alone(shared, database[i].oid))
			continue;
		if (relay_since < waits_since)
			return now + ROOM_PAUSE;
		handle = start_sweep(&database[i]);
		*refused = handle == NULL;
		if (handle == NULL)
			return now + ROOM_PAUSE;
		database[i].to_sweep = false;
		swept = database[i].oid;
		ends_at = now + longest_sweep();
	}
	return next_time;
}
