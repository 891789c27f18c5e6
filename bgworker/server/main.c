/*-------------------------------------------------------------------------
 *
 * server/main.c
 *		The start and the end of the background worker.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "commands/dbcommands.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/bgworker.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#include "common/compat.h"
#include "crashes.h"
#include "server.h"

PG_MODULE_MAGIC;

/* in place of DRAIN_USEC, when a session needs the database for itself */
#define HURRY_USEC		INT64CONST(300000)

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

/* Pins the settings that the worker's statements rely on. */
static void
pin_settings(void)
{
	for (int i = 0; i < (int) lengthof(pinned_settings); i++)
		if (GetConfigOption(pinned_settings[i][0], true, false) != NULL)
			SetConfigOption(pinned_settings[i][0], pinned_settings[i][1], PGC_SUSET, PGC_S_OVERRIDE);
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
}

/* Adds the name of the database to all that the worker logs. */
static void
name_database(void *arg)
{
	errcontext("relay of database \"%s\"", ((RelayWorker *) arg)->database);
}

/* The relation cache calls this.  A trigger of idem.topic invalidates that table, and so does idem_pause. */
static void
hear_table(Datum arg, Oid relation)
{
	(void) arg;
	if (!OidIsValid(relation) || relation == pg_atomic_read_u32(&relay_slot->topic_table))
		relay_topics_changed();
}

/* Ends the worker.  The launcher starts another one when that is needed. */
static void
leave(RelayWorker *w)
{
	IdemRelayRun *run = &relay_slot->run;

	QueryCancelPending = false; /* there is no query here to cancel */
	run->no_extension = w->looked && !OidIsValid(w->outbox);
	run->idle = !w->restart && relay_is_idle(w);
	run->in_vain = !w->restart && !run->idle && relay_is_resting(w, 0);
	run->settings_at = PgReloadTime;
	run->state = w->restart ? RELAY_NOT_RUNNING : w->figures.state;
	relay_drain(w, idem_needed_alone(relay_shared, MyDatabaseId) ? HURRY_USEC : DRAIN_USEC);
	relay_position_store_last(w);
	relay_commits_hand_over(w);
	proc_exit(0);
}

/* Entry point of the worker. bgw_extra has an IdemRelayStart. */
void
relay_main(Datum arg)
{
	static RelayWorker worker;	/* zeroed */
	static ErrorContextCallback context = {.callback = name_database,.arg = &worker};
	RelayWorker *w = &worker;
	IdemRelayStart start;

	(void) arg;
	memcpy(&start, MyBgworkerEntry->bgw_extra, sizeof(start));
	pqsignal(SIGTERM, die);
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	BackgroundWorkerUnblockSignals();

	relay_slot_take(w, &start);
	connect_database(w, start.database);
	error_context_stack = &context;
	CacheRegisterRelcacheCallback(hear_table, (Datum) 0);
	relay_crashes_begin();
	relay_init(w);
#ifdef IDEM_TEST
	if (atoi(relay_host_setting("idem.test_topics")) > 0)
		relay_rules_limit_topics(&w->rules, atoi(relay_host_setting("idem.test_topics")));
#endif
	relay_commits_take_over(w);
	relay_slot_attach(w);
	relay_set_window(w);
	HOLD_CANCEL_INTERRUPTS();	/* SIGTERM cancels what relay_attempt runs, and nothing else */
	pqsignal(SIGTERM, end_in_order);
	pgstat_report_activity(STATE_IDLE, NULL);
	relay_loop(w);
	leave(w);
}
