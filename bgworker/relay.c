/*-------------------------------------------------------------------------
 *
 * relay.c
 *		The worker that publishes the outbox of one database.
 *
 * README.md explains the words, and follows an event through the files.
 *
 * The worker waits for its latch and for the Kafka program's socket.  A commit of events lowers a hint in
 * shared memory and sets the latch.  A delivery report makes the socket readable.  Reading and
 * marking are short transactions, and none is open while the worker waits for Kafka.
 *
 * A row is marked after Kafka has stored it.  If the worker dies in between, the next worker
 * finds the row unmarked, and sends it again with the same event id.  So a crash loses no event,
 * and repeats no more events than the window holds.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <ctype.h>
#include <unistd.h>

#include "access/xact.h"
#include "commands/dbcommands.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "portability/instr_time.h"
#include "postmaster/bgworker.h"
#include "postmaster/interrupt.h"
#include "storage/fd.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#include "compat.h"
#include "worker.h"
#include "crashes.h"
#include "outbox/topics.h"

PG_MODULE_MAGIC;

/* how long an ending worker waits for the reports of its rows */
#define DRAIN_USEC		INT64CONST(1000000)
#define HURRY_USEC		INT64CONST(300000)

/* a worker that has nothing to do for so long gives its place to another database */
#define REST_USEC		INT64CONST(2000000)

StaticAssertDecl(REST_USEC >= SILENT_SEC * INT64CONST(1000000), "a worker that waits for an answer of Kafka does not rest");

/* settings that the worker's statements rely on */
static const char *const pinned_settings[][2] = {
	{"search_path", "pg_catalog"},
	{"application_name", "idem relay"},
	{"role", "none"},
	{"exit_on_error", "off"},
	{"default_transaction_read_only", "off"},
	{"default_transaction_isolation", "read committed"},
	{"statement_timeout", "0"},
	{"transaction_timeout", "0"},	/* PostgreSQL 17 and later */
	{"lock_timeout", "1s"},		/* then the leaf is tried again later */
	{"synchronous_commit", "off"},	/* new events need not wait for marks */
	{"deadlock_timeout", "100ms"},	/* a deadlock cancels the worker, not the application */
	{"plan_cache_mode", "force_generic_plan"},	/* no plan depends on its parameters */
	{"enable_nestloop", "on"},
	{"enable_indexscan", "on"},
	{"enable_tidscan", "on"},
	{"enable_seqscan", "off"},
	{"enable_bitmapscan", "off"},
	{"enable_sort", "off"},
	{"enable_hashjoin", "off"},
	{"enable_mergejoin", "off"},
	{"jit", "off"}
};

PGDLLEXPORT void relay_main(Datum arg);

/* ---- what the main loop does ---- */

/* Reloads the settings after SIGHUP. */
static void
reload(RelayWorker *w)
{
	if (!ConfigReloadPending)
		return;
	ConfigReloadPending = false;
	ProcessConfigFile(PGC_SIGHUP);
	relay_set_window(w);
	relay_connection_reload(w);
	relay_standby_poll(w);
}

static int64
watch_program(const RelayWorker *w)
{
	return relay_program_watch(!w->opened || w->rules.in_flight > 0 || relay_client_is_asking(), relay_now_usec());
}

/* Sleeps until a time, or until the latch is set or the Kafka program needs attention. */
static void
sleep_until(RelayWorker *w, int64 wake_at)
{
	static uint32 wait_event = 0;
	int64		watch_at = watch_program(w);
	int			events = WL_LATCH_SET | WL_EXIT_ON_PM_DEATH;
	long		timeout = -1;
	long		untold;

	if (wait_event == 0)
		wait_event = WaitEventExtensionNew("IdemRelay");
	wake_at = Min(wake_at, Min(watch_at, w->standby_at));
	if (wake_at != RELAY_NEVER)
		timeout = (long) Max((wake_at - relay_now_usec() + 999) / 1000, 0);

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
	if (WaitLatchOrSocket(MyLatch, events, relay_program.socket, timeout, wait_event) == WL_TIMEOUT && untold > 0)
		pgstat_report_stat(true);
	ResetLatch(MyLatch);
}

/* When the worker has to wake up if nothing wakes it before. */
static int64
wake_at(RelayWorker *w)
{
	int64		at;

	if (!w->looked)
		return w->rules.read_not_before;
	/* while a question is open, a changed configuration waits for the answer, which makes the socket readable */
	if (w->paused || w->brokers[0] == '\0')
		return w->stream != 0 && relay_client_is_asking() ? RELAY_NEVER : w->try_at;
	/* without a stream, the worker can only try to make it again */
	if (w->stream == 0)
		return Min(w->rules.rebuild_at, w->try_at);
	at = relay_rules_wake_at(&w->rules, relay_now_usec());
	if (w->slot->figures.state == RELAY_RUNNING || w->slot->figures.state == RELAY_RETRYING)
		at = Min(at, w->outage_at);
	return Min(at, relay_client_is_asking() ? relay_producers_silent_at(w) : Min(w->try_at, relay_rules_ask_at(&w->rules)));
}

/* Whether only a commit or a reload can bring something to do.  Then the database needs no other worker after this one. */
static bool
is_idle(RelayWorker *w)
{
	return wake_at(w) == RELAY_NEVER && w->slot->figures.state != RELAY_WAITING_FOR_BROKER;
}

/*
 * Whether nothing can be published for so long, since all events that wait were refused, for example.  The next worker can
 * try them again as well, so the launcher need not leave this one its place.
 */
static bool
is_resting(RelayWorker *w, int64 usec)
{
	return w->slot->run.looked_at != 0 && w->rules.in_flight + w->rules.acknowledged == 0 &&
		w->outage_at == RELAY_NEVER && wake_at(w) > relay_now_usec() + usec;
}

/*
 * Tells the launcher when the worker has looked for events in the whole outbox, or can't go on with that:
 * from then on it may have to give its place to another database.
 */
static void
note_look(RelayWorker *w, bool busy)
{
	RelayRead	unread;

	if (w->slot->run.looked_at == 0 && (!busy || (w->looked && !relay_rules_next_unread(&w->rules, &unread))))
		w->slot->run.looked_at = GetCurrentTimestamp();
}

/*
 * Waits for the reports of the rows in flight, for a second at most, and marks these rows.  So
 * an orderly end repeats no event.  A session that needs the database for itself waits less long.
 */
static void
drain(RelayWorker *w)
{
	int64		deadline = relay_now_usec() + (idem_needed_alone(w->shared, MyDatabaseId) ? HURRY_USEC : DRAIN_USEC);

	while (w->stream != 0 && (!w->outage || w->rules.acknowledged > 0) && relay_now_usec() < deadline &&
		   w->rules.in_flight + w->rules.acknowledged > 0)
	{
		sleep_until(w, Min(deadline, relay_now_usec() + 10000));
		relay_producers_hear(w);
		relay_write(w);
	}
}

/*
 * Ends the worker after SIGTERM, for a restart, or if the database has no extension idem.  The
 * launcher starts another one when that is needed.
 */
static void
leave_if_told(RelayWorker *w)
{
	bool		no_extension = w->looked && !OidIsValid(w->outbox);

	if (!relay_told_to_end && !w->restart && !no_extension)
		return;
	w->slot->run.no_extension = no_extension;
	w->slot->run.idle = !w->restart && is_idle(w);
	w->slot->run.in_vain = !w->restart && !w->slot->run.idle && is_resting(w, 0);
	w->slot->run.settings_at = PgReloadTime;
	w->slot->run.state = w->restart ? RELAY_NOT_RUNNING : w->slot->figures.state;
	w->restart = true;
	w->standby_at = RELAY_NEVER;
	drain(w);
	relay_commits_hand_over(w);
	proc_exit(0);
}

/* ---- start and end ---- */

/*
 * Handles SIGTERM.  It cancels the running statement, and the main loop then ends the worker.
 * The server's own handler would end the process at once, and the next worker would send the
 * rows in flight again.
 */
static void
end_in_order(SIGNAL_ARGS pg_attribute_unused())
{
	int			save_errno = errno;

	(void) postgres_signal_arg;
	if (!relay_told_to_end)
	{
		relay_told_to_end = true;
		QueryCancelPending = true;
		InterruptPending = true;
	}
	SetLatch(MyLatch);
	errno = save_errno;
}

/* Notes an orderly end, clears the worker's place in shared memory, and wakes the launcher. */
static void
on_exit_worker(int code, Datum arg)
{
	RelayWorker *w = (RelayWorker *) DatumGetPointer(arg);

	(void) code;

	relay_program_stop();
	relay_crashes_end();
	SpinLockAcquire(&w->slot->mutex);
	w->slot->run.ended = true;
	w->slot->figures.pid = 0;
	w->slot->latch = NULL;
	w->slot->figures.state = RELAY_NOT_RUNNING;
	w->slot->figures.in_flight = w->slot->figures.bytes = 0;
	SpinLockRelease(&w->slot->mutex);
	if (w->shared->launcher != NULL)
		SetLatch(w->shared->launcher);
}

/*
 * Takes the place in shared memory that the launcher has given to this worker.  The worker ends here
 * if the launcher has given it up since, or if a session needs the database for itself.
 */
static void
take_place(RelayWorker *w, const IdemRelayStart *start)
{
	bool		late;

	w->shared = *(IdemShared **) find_rendezvous_variable(IDEM_SHARED_RENDEZVOUS);
	if (w->shared == NULL)
		elog(FATAL, "idem relay: no shared memory");
	if (w->shared->layout != IDEM_SHARED_LAYOUT)
	{
		ereport(LOG,
				(errmsg("idem relay: the server has loaded another version of idem"),
				 errhint("Restart the server.")));
		proc_exit(0);
	}
	w->slot = &w->shared->relay[start->place];
	if (idem_missed_reload(w->shared))
		ProcessConfigFile(PGC_SIGHUP);
	SpinLockAcquire(&w->slot->mutex);
	late = w->slot->ticket != start->ticket;
	if (!late)
		w->slot->figures.pid = MyProcPid;
	SpinLockRelease(&w->slot->mutex);
	if (late)
		proc_exit(0);
	before_shmem_exit(on_exit_worker, PointerGetDatum(w));

	/* such a session is seen here, or the launcher tells the worker to end */
	pg_memory_barrier();
	if (idem_needed_alone(w->shared, start->database))
		proc_exit(0);
}

/* Writes the worker's latch into its place, so that commits can wake it. */
static void
attach(RelayWorker *w)
{
	TimestampTz now = GetCurrentTimestamp();

	SpinLockAcquire(&w->slot->mutex);
	w->slot->run.connected = true;
	w->slot->latch = MyLatch;
	w->slot->figures.started_at = now;
	w->slot->figures.hint[0] = '\0';	/* the last worker has written it */
	strlcpy(w->slot->figures.brokers, w->brokers, sizeof(w->slot->figures.brokers));
	SpinLockRelease(&w->slot->mutex);
}

/* Pins the settings that the worker's statements rely on. */
static void
pin_settings(void)
{
	for (int i = 0; i < (int) lengthof(pinned_settings); i++)
		if (GetConfigOption(pinned_settings[i][0], true, false) != NULL)
			SetConfigOption(pinned_settings[i][0], pinned_settings[i][1], PGC_SUSET, PGC_S_OVERRIDE);
}

/*
 * The ce_source of the events if idem.source is empty: /idem/ and the percent-encoded name of
 * the database (RFC 3986, section 2.1).
 */
static char *
default_source(const char *database)
{
	StringInfoData source;

	initStringInfo(&source);
	appendStringInfoString(&source, "/idem/");
	for (const char *c = database; *c != '\0'; c++)
	{
		if (!IS_HIGHBIT_SET(*c) && (isalnum((unsigned char) *c) || strchr("-._~", *c) != NULL))
			appendStringInfoChar(&source, *c);
		else
			appendStringInfo(&source, "%%%02X", (unsigned char) *c);
	}
	return source.data;
}

static void
connect_database(RelayWorker *w, Oid database)
{
	/* at first, for lock_timeout: a prepared ALTER DATABASE ... RENAME may have locked the database for long */
	pin_settings();
	BackgroundWorkerInitializeConnectionByOid(database, InvalidOid, 0);

	StartTransactionCommand();
	w->database = MemoryContextStrdup(TopMemoryContext, get_database_name(database));
	CommitTransactionCommand();

	w->source = MemoryContextStrdup(TopMemoryContext, GetConfigOption("idem.source", false, false));
	if (w->source[0] == '\0')
		w->source = MemoryContextStrdup(TopMemoryContext, default_source(w->database));
}

/*
 * Makes the stream once the worker has looked whether it may publish.  If that fails, the main loop
 * tries again.
 */
static void
open_kafka(RelayWorker *w)
{
	static bool opened = false;

	if (opened || !w->looked || !OidIsValid(w->outbox) || w->paused || w->brokers[0] == '\0')
		return;
	opened = true;
	ReserveExternalFD();		/* the socket */
	relay_program.path = MemoryContextStrdup(TopMemoryContext, psprintf("%s/idem-kafka", pkglib_path));
	w->stream = relay_client_open(w->config, false);
}

/*
 * Whether a commit or a signal came during this iteration of the main loop.  The latch does not
 * tell, because each wait for a lock or a buffer resets it.
 */
static bool
was_called(const RelayWorker *w)
{
	return pg_atomic_read_u32(&w->slot->woken) != 0 || relay_told_to_end || ConfigReloadPending;
}

/* Adds the name of the database to all that the worker logs. */
static void
name_database(void *arg)
{
	errcontext("relay of database \"%s\"", ((RelayWorker *) arg)->database);
}

/* Entry point of the worker. bgw_extra has an IdemRelayStart. */
void
relay_main(Datum arg)
{
	static RelayWorker worker;	/* zeroed */
	RelayWorker *w = &worker;
	IdemRelayStart start;
	ErrorContextCallback context = {.callback = name_database,.arg = w};
	MemoryContext turn;
	bool		busy;

	(void) arg;
	memcpy(&start, MyBgworkerEntry->bgw_extra, sizeof(start));
	pqsignal(SIGTERM, die);
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	BackgroundWorkerUnblockSignals();

	take_place(w, &start);
	connect_database(w, start.database);
	error_context_stack = &context;
	relay_rules_init(&w->rules);
	relay_topics_begin(&w->rules);
	relay_stopped_begin(w);
	relay_crashes_begin();
	relay_connection_begin(w);
	relay_standby_poll(w);
	relay_commits_take_over(w);
	attach(w);
	relay_set_window(w);
	HOLD_CANCEL_INTERRUPTS();	/* SIGTERM cancels what relay_attempt runs, and nothing else */
	pqsignal(SIGTERM, end_in_order);
	pgstat_report_activity(STATE_IDLE, NULL);

	/* each iteration of the loop starts with an empty memory context */
	turn = AllocSetContextCreate(TopMemoryContext, "idem relay turn", ALLOCSET_DEFAULT_SIZES);
	for (;;)
	{
		MemoryContextReset(turn);
		MemoryContextSwitchTo(turn);
		reload(w);
		relay_commits_hear(w);
		relay_producers_hear(w);
		relay_connection_maintain(w);
		QueryCancelPending = false; /* there is no query here to cancel */
		leave_if_told(w);
		CHECK_FOR_INTERRUPTS();
		relay_producers_maintain(w);
		busy = relay_produce(w);
		relay_standby_poll(w);
		open_kafka(w);
		relay_write(w);
		relay_commits_tell(w);
		relay_publish_state(w);
		note_look(w, busy);
		if (!busy && !was_called(w))
		{
			w->slot->run.resting = is_resting(w, REST_USEC);
			sleep_until(w, Min(wake_at(w), w->oldest_at));
			w->slot->run.resting = false;
		}
		else
			(void) watch_program(w);
	}
}
