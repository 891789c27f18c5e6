/*-------------------------------------------------------------------------
 *
 * launcher/idem_launcher.c
 *		The process that starts the workers of idem.
 *
 * A worker publishes the outbox of one database.  There are idem.max_workers places for them.  While
 * there are enough, each database that has the extension keeps its worker, also when that is idle.
 * If not, the database that has waited longest gets the next place: that of a worker that has nothing to
 * do now, or else of the one that has worked longest, after SLICE.  Commits call the launcher when their database has no
 * worker (see idem_shmem.c), so a quiet database costs nothing.
 *
 * They take turns in the same way, and with the daily sweep, if max_worker_processes leaves too few workers.
 *
 * After the start of the server, nobody knows what waits in a database.  So each gets a worker once,
 * which looks, and ends if the extension is not there.
 *
 * Once a day, another kind of worker removes what has expired: see daily_sweep.c.
 *
 * Places and calls are in shared memory.  What is known of a database is in this process alone: a new
 * launcher takes over the workers that run, and looks into all other databases again.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <signal.h>

#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/bgworker.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#include "common/compat.h"
#include "daily_sweep.h"
#include "databases.h"
#include "failover/idem_origin.h"
#include "idem_launcher.h"
#include "outbox/idem_shmem.h"
#include "start_worker.h"

/* a worker keeps its place for so long while others wait for one */
#define SLICE			(10 * USECS_PER_SEC)

/*
 * Pause between two starts of a worker in one database.  It is twice as long after each start that failed, and
 * after each worker that could publish nothing of what was left, such as events for a missing topic.
 */
#define START_PAUSE		(1 * USECS_PER_SEC)
#define MOST_DOUBLINGS	6

/* while a database waits for a place, the launcher looks so often for a worker that has nothing to do now */
#define LOOK_PAUSE		(50 * INT64CONST(1000))

/* a database that calls though no workers may run there is looked at again so often */
#define LIST_PAUSE		USECS_PER_MINUTE

/* after this time a worker that was asked for is given up */
#define BEGIN_TIMEOUT	(30 * USECS_PER_SEC)

#define NEVER			DT_NOEND

/* what the launcher knows of a place */
typedef struct Place
{
	TimestampTz asked_at;		/* when the worker was asked for; 0: the place is free */
	bool		told;			/* the worker was told to end */
} Place;

static IdemShared *shared;
static Place *place;			/* shared->nrelays of them */
static TimestampTz listed_at;	/* when the launcher last looked which databases there are */
static TimestampTz reloaded_at; /* when it last read the settings */
static TimestampTz wake_at;		/* when something is due that nobody wakes the launcher for */
static TimestampTz ended_at;	/* when a worker last ended; 0: another one was started since */
static bool crowded;			/* the server has refused a worker since the last reload: idle databases get none */

PGDLLEXPORT void launcher_main(Datum arg);

/* Makes sure that the launcher wakes up at a time. */
static void
wake_by(TimestampTz at)
{
	wake_at = Min(wake_at, at);
}

/* Looks which databases there are. */
static void
look_at_list(void)
{
	list_databases();
	listed_at = GetCurrentTimestamp();
}

/* The place that a database has; -1: none. */
static int
place_of(Oid oid)
{
	for (int p = 0; p < shared->nrelays; p++)
		if (place[p].asked_at != 0 && shared->relay[p].database == oid)
			return p;
	return -1;
}

/* Forgets the databases that are gone; one that has a worker is kept until that has ended. */
static void
forget_databases(void)
{
	int			n = 0;

	for (int i = 0; i < ndatabases; i++)
		if (database[i].there || place_of(database[i].oid) >= 0)
			database[n++] = database[i];
	ndatabases = n;

	/* a new database can have the same oid */
	for (int p = 0; p < shared->nrelays; p++)
		if (place[p].asked_at == 0 && find_database(shared->relay[p].database) == NULL)
			shared->relay[p].handed_over = InvalidOid;
}

/* Whether a database waits for a place now. */
static bool
is_waiting(const Database *one)
{
	return one->waits_since != 0 && one->waits_since <= GetCurrentTimestamp();
}

/* Has a database wait for a place from now on, unless it waits already. */
static void
begin_to_wait(Database *one)
{
	if (!is_waiting(one))
		one->waits_since = GetCurrentTimestamp();
}

/* ---- calls ---- */

/* Removes the calls for a database: a worker that starts from now on sees what they were for. */
static void
forget_calls(Oid oid)
{
	for (int i = 0; i < IDEM_CALLS; i++)
		if ((Oid) pg_atomic_read_u64(&shared->called[i]) == oid)
			pg_atomic_write_u64(&shared->called[i], 0);
	pg_memory_barrier();
}

/*
 * The database that a call is for; NULL: it is gone, or no workers may run there.  That may have
 * changed since the last look, and only CREATE DATABASE and the like tell the launcher.
 */
static Database *
find_caller(Oid oid)
{
	Database   *caller = find_database(oid);
	TimestampTz now = GetCurrentTimestamp();

	if (caller == NULL || (!caller->chosen && now - listed_at >= LIST_PAUSE))
	{
		look_at_list();
		caller = find_database(oid);
	}
	if (caller == NULL)
		forget_calls(oid);
	else if (!caller->chosen)
		wake_by(listed_at + LIST_PAUSE);
	return caller != NULL && caller->chosen ? caller : NULL;
}

/* Looks at a call: its database waits for a worker, or has one, or is only noted there. */
static void
hear_call(pg_atomic_uint64 *called)
{
	uint64		call = pg_atomic_read_u64(called);
	Oid			oid = (Oid) call;
	bool		later = (call & IDEM_CALL_LATER) != 0;
	Database   *caller = !OidIsValid(oid) ? NULL : later ? find_database(oid) : find_caller(oid);
	int			p = caller != NULL ? place_of(oid) : -1;

	/* a worker that has connected since has seen what the call was for */
	if (p >= 0 && shared->relay[p].run.connected)
		pg_atomic_write_u64(called, 0);
	else if (later && (caller == NULL || !caller->chosen))
		(void) pg_atomic_compare_exchange_u64(called, &call, 0);
	else if (!later && caller != NULL)
		begin_to_wait(caller);
}

/* Notes which databases wait for a worker, and looks at the list of databases if it has changed. */
static void
hear_calls(bool reloaded)
{
	uint32		look = pg_atomic_exchange_u32(&shared->look, 0);

	if (reloaded)
		reloaded_at = GetCurrentTimestamp();
	if (look != 0 || reloaded)
		look_at_list();
	for (int i = 0; i < ndatabases; i++)
	{
		if (reloaded && database[i].chosen && idem_state_lasts(database[i].state))
		{
			/* the reload may have mended it */
			database[i].state = RELAY_NOT_RUNNING;
			forget_calls(database[i].oid);
			idem_launcher_call(database[i].oid, RELAY_NOT_RUNNING);
		}
		if (look & IDEM_LOOK_INTO_ALL)
			begin_to_wait(&database[i]);
	}
	for (int i = 0; i < IDEM_CALLS; i++)
		hear_call(&shared->called[i]);
}

/* ---- places ---- */

/* Frees the place of a worker that has ended, and notes whether its database needs another one. */
static void
worker_ended(int p, const IdemRelayRun *run)
{
	Database   *owner = find_database(shared->relay[p].database);
	bool		woken = pg_atomic_read_u32(&shared->relay[p].woken) != 0;
	/* a worker that was ending has not heard of a reload, or a moment before the launcher */
	bool		missed = idem_state_lasts(run->state) && place[p].asked_at <= reloaded_at && run->settings_at < reloaded_at;
	TimestampTz now = GetCurrentTimestamp();

	if (owner != NULL)
	{
		owner->failures = run->connected ? 0 : Min(owner->failures + 1, MOST_DOUBLINGS);
		owner->start_at = place[p].asked_at + (START_PAUSE << owner->failures);
		owner->extension = !run->no_extension;
		owner->state = missed ? RELAY_NOT_RUNNING : run->state;
		owner->waits_since = 0;
		owner->in_vain = run->in_vain ? Min(owner->in_vain + 1, MOST_DOUBLINGS) : 0;
		/* idem.relay_status shows that it waits */
		if (woken || missed || !run->connected || !(run->idle || run->no_extension || run->in_vain))
		{
			owner->waits_since = now;
			idem_launcher_call(owner->oid, owner->state);
		}
		else
		{
			if (run->in_vain)
				owner->waits_since = now + (START_PAUSE << owner->in_vain);
			if (owner->extension && owner->state != RELAY_RUNNING)
				idem_launcher_call_later(owner->oid, owner->state);
		}
	}
	place[p] = (Place) {0};
	ended_at = now;
}

/*
 * Looks which workers have ended.  Tells those to end whose database is no longer chosen, or is needed
 * alone.
 */
static void
look_at_places(void)
{
	TimestampTz now = GetCurrentTimestamp();

	for (int p = 0; p < shared->nrelays; p++)
	{
		IdemRelay  *relay = &shared->relay[p];
		Database   *owner;
		IdemRelayRun run;
		pid_t		pid;

		if (place[p].asked_at == 0)
			continue;
		SpinLockAcquire(&relay->mutex);
		pid = relay->figures.pid;
		run = relay->run;
		if (pid == 0 && !run.ended && now - place[p].asked_at >= BEGIN_TIMEOUT)
		{
			/* the server could not start it; if it comes all the same, it sees another ticket */
			relay->ticket++;
			run.ended = true;
		}
		SpinLockRelease(&relay->mutex);

		owner = find_database(relay->database);
		if (run.ended)
			worker_ended(p, &run);
		else if (pid == 0)
			wake_by(place[p].asked_at + BEGIN_TIMEOUT);
		else if (!place[p].told && (owner == NULL || !owner->chosen || idem_needed_alone(shared, owner->oid)))
			place[p].told = kill(pid, SIGTERM) == 0;
	}
}

/* Gives a place to a database.  Its figures are those of the last worker there, if that was in the same database. */
static IdemRelayStart
give_place(int p, const Database *to)
{
	IdemRelay  *relay = &shared->relay[p];
	IdemRelayStart start = {.place = p,.database = to->oid};
	Oid			before;

	SpinLockAcquire(&relay->mutex);
	before = relay->database;
	if (before != to->oid)
	{
		memset(&relay->figures, 0, sizeof(relay->figures));
		relay->handed_over = InvalidOid;
		pg_atomic_write_u64(&relay->oldest, 0); /* nothing is known of what waits there */
	}
	relay->database = to->oid;
	relay->run = (IdemRelayRun) {.state = to->state};
	start.ticket = ++relay->ticket;
	SpinLockRelease(&relay->mutex);

	/* whoever woke the worker of the last database here may have done so just now */
	pg_memory_barrier();
	if (before != to->oid && pg_atomic_read_u32(&relay->woken) != 0 && find_database(before) != NULL)
		begin_to_wait(find_database(before));
	return start;
}

/* Has a worker started in a place.  False: the server has no room for one. */
static bool
fill_place(int p, Database *where)
{
	static WorkerKind relay = {.library = "idem_relay",.function = "relay_main",.type = "idem relay",.waits = "events wait"};
	IdemRelayStart start;

	forget_calls(where->oid);
	start = give_place(p, where);
	if (!start_worker(&relay, where, &start, sizeof(start), NULL))
		return false;
	place[p].asked_at = GetCurrentTimestamp();
	where->waits_since = 0;
	ended_at = 0;
	wake_by(place[p].asked_at + BEGIN_TIMEOUT);
	return true;
}

/* ---- who gets a place ---- */

/*
 * The database that gets the next place: the one that has waited longest, or one that had a worker
 * before; NULL: none needs one now.
 */
static Database *
next_database(void)
{
	TimestampTz now = GetCurrentTimestamp();
	Database   *next = NULL;

	for (int i = 0; i < ndatabases; i++)
	{
		Database   *one = &database[i];

		if (!one->chosen || (one->waits_since == 0 && !one->extension) || place_of(one->oid) >= 0)
			continue;
		if (one->waits_since > now)
			wake_by(one->waits_since);
		if (one->start_at > now)
			wake_by(one->start_at);
		else if (!idem_needed_alone(shared, one->oid) && (!crowded || is_waiting(one)) &&
				 (next == NULL || (is_waiting(one) && (!is_waiting(next) || one->waits_since < next->waits_since))))
			next = one;
	}
	return next;
}

/* A free place, if possible the one that the database had last; -1: there is none. */
static int
free_place(Oid oid)
{
	int			found = -1;

	for (int p = 0; p < shared->nrelays; p++)
	{
		if (place[p].asked_at != 0)
			continue;
		if (shared->relay[p].database == oid)
			return p;
		if (found < 0 || (OidIsValid(shared->relay[found].database) && !OidIsValid(shared->relay[p].database)))
			found = p;
	}
	return found;
}

/*
 * When the worker in a place has worked for long enough, if others wait.  It may first have to scan the
 * whole outbox, which takes long if that is large.  A worker that were told to end before would leave the
 * same work to the next one, and the database would never publish anything.
 */
static TimestampTz
slice_ends(int p)
{
	IdemRelayRun *run = &shared->relay[p].run;

	if (run->connected && run->looked_at == 0)
		return NEVER;
	if (run->looked_at > GetCurrentTimestamp())
		return place[p].asked_at + SLICE;	/* the clock has stepped back */
	return Max(place[p].asked_at, run->looked_at) + SLICE;
}

/* Tells one worker to end, since a database waits for its place. */
static void
make_room(void)
{
	TimestampTz now = GetCurrentTimestamp();
	int			longest = -1;
	pid_t		pid;

	/* a worker does not say that it has begun, or has nothing to do now */
	wake_by(now + LOOK_PAUSE);
	for (int p = 0; p < shared->nrelays; p++)
	{
		if (place[p].told)
			return;				/* its place is free soon */
		if (shared->relay[p].figures.pid == 0)
			continue;
		if (shared->relay[p].run.resting)
		{
			longest = p;
			break;
		}
		if (longest < 0 || slice_ends(p) < slice_ends(longest))
			longest = p;
	}
	if (longest < 0)
		return;
	/* it may end at any time, and process 0 would be the launcher's own group */
	pid = *(volatile pid_t *) &shared->relay[longest].figures.pid;
	if (pid != 0 && (shared->relay[longest].run.resting || now >= slice_ends(longest)))
		place[longest].told = kill(pid, SIGTERM) == 0;
}

/* The server has refused a worker: has another one end, unless one has just ended, which still counts for a moment. */
static void
make_room_in_server(void)
{
	TimestampTz now = GetCurrentTimestamp();

	crowded = true;
	if (now - ended_at < START_PAUSE)
		wake_by(now + LOOK_PAUSE);
	else
		make_room();
}

/* Starts the workers that are needed, as far as there are places. */
static void
start_workers(void)
{
	Database   *next;

	while ((next = next_database()) != NULL)
	{
		int			p = free_place(next->oid);

		if (p < 0)
		{
			if (is_waiting(next))
				make_room();
			return;
		}
		if (!fill_place(p, next))
		{
			begin_to_wait(next);	/* its calls are forgotten, and one may not have been heard */
			make_room_in_server();
			return;
		}
	}
}

/* Starts the daily sweep and the relays.  When it is the sweep's turn, no relay takes the worker that ends for it. */
static void
take_turns(void)
{
	Database   *next = crowded ? next_database() : NULL;
	bool		refused = false;

	wake_by(sweep_databases(shared, next != NULL ? next->waits_since : NEVER, &refused));
	if (refused)
		make_room_in_server();
	else
		start_workers();
}

/* ---- the process ---- */

/* Takes over the workers that an earlier launcher has started. */
static void
begin(void)
{
	shared = idem_shared_memory();
	if (idem_missed_reload(shared))
		ProcessConfigFile(PGC_SIGHUP);
	place = MemoryContextAllocZero(TopMemoryContext, shared->nrelays * sizeof(Place));
	for (int p = 0; p < shared->nrelays; p++)
	{
		IdemRelay  *relay = &shared->relay[p];

		SpinLockAcquire(&relay->mutex);
		if (relay->figures.pid != 0)
			place[p].asked_at = GetCurrentTimestamp();
		else
			relay->ticket++;	/* one that was asked for and has not begun comes too late */
		SpinLockRelease(&relay->mutex);
	}
	shared->launcher = MyLatch;
	hear_calls(true);
}

/* After the clock has stepped back, the times that were noted before are in the future.  No worker waits for them. */
static void
follow_clock(void)
{
	static TimestampTz last_turn = 0;
	TimestampTz now = GetCurrentTimestamp();

	if (now < last_turn)
	{
		listed_at = Min(listed_at, now);
		reloaded_at = Min(reloaded_at, now);
		ended_at = Min(ended_at, now);
		for (int i = 0; i < ndatabases; i++)
		{
			database[i].start_at = Min(database[i].start_at, now);
			database[i].waits_since = Min(database[i].waits_since, now);
		}
		for (int p = 0; p < shared->nrelays; p++)
			place[p].asked_at = Min(place[p].asked_at, now);
	}
	last_turn = now;
}

/* Sleeps until something is due, or somebody sets the latch. */
static void
sleep_until_woken(void)
{
	static uint32 wait_event = 0;
	long		timeout = Max(TimestampDifferenceMilliseconds(GetCurrentTimestamp(), wake_at), 1);

	if (wait_event == 0)
		wait_event = WaitEventExtensionNew("IdemLauncher");
	(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_EXIT_ON_PM_DEATH | WL_TIMEOUT, timeout, wait_event);
	ResetLatch(MyLatch);
}

/* Entry point of the launcher. */
void
launcher_main(Datum arg)
{
	MemoryContext turn;

	(void) arg;
	pqsignal(SIGTERM, die);
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	BackgroundWorkerUnblockSignals();
	BackgroundWorkerInitializeConnection(NULL, NULL, 0);

	/* each iteration of the loop starts with an empty memory context */
	turn = AllocSetContextCreate(TopMemoryContext, "idem launcher turn", ALLOCSET_DEFAULT_SIZES);
	MemoryContextSwitchTo(turn);
	begin();
	for (;;)
	{
		bool		reloaded = ConfigReloadPending;

		CHECK_FOR_INTERRUPTS();
		MemoryContextReset(turn);
		MemoryContextSwitchTo(turn);
		if (reloaded)
		{
			ConfigReloadPending = false;
			crowded = false;
			ProcessConfigFile(PGC_SIGHUP);
		}
		wake_at = idem_note_alive();
		follow_clock();
		hear_calls(reloaded);
		look_at_places();
		forget_databases();
		take_turns();
		sleep_until_woken();
	}
}

/* Registers the launcher; called in the postmaster, while shared_preload_libraries is processed. */
void
idem_launcher_register(void)
{
	BackgroundWorker worker;

	memset(&worker, 0, sizeof(worker));
	worker.bgw_flags = BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION;
	worker.bgw_start_time = BgWorkerStart_RecoveryFinished;
	worker.bgw_restart_time = 1;
	strlcpy(worker.bgw_library_name, "idem", sizeof(worker.bgw_library_name));
	strlcpy(worker.bgw_function_name, "launcher_main", sizeof(worker.bgw_function_name));
	strlcpy(worker.bgw_name, "idem launcher", sizeof(worker.bgw_name));
	strlcpy(worker.bgw_type, "idem launcher", sizeof(worker.bgw_type));
	RegisterBackgroundWorker(&worker);
}
