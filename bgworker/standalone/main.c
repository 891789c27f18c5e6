/*-------------------------------------------------------------------------
 *
 * standalone/main.c
 *		idem-relay: the relay as a program, for the plain SQL install.
 *
 * Of several instances, the one that holds a session advisory lock publishes.  It reads and marks on that same
 * connection, so one that has lost the lock can do neither.
 *
 *-------------------------------------------------------------------------
 */
#include <unistd.h>

#include "standalone.h"

/* holder is the pid of the session that has the relay's lock, and backend that of this one */
#define TAKE_LOCK		"SELECT holder, backend, outbox, seen, oldest, source FROM idem.relay_start()"

enum
{
	START_HOLDER, START_BACKEND, START_OUTBOX, START_SEEN, START_OLDEST, START_SOURCE
};

#define RELEASE_LOCK	"SELECT pg_catalog.pg_advisory_unlock_all()"

/* The idle timeouts of idem.relay_start do not end a session whose client froze in the middle of a statement. */
#define END_FROZEN \
	"SELECT pg_terminate_backend(pid) FROM pg_stat_get_activity($1) WHERE pg_get_userbyid(usesysid) = session_user" \
	" AND wait_event_type = 'Client' AND state_change < clock_timestamp() - interval '50 s'"

/* Waits for the lock, and returns the result of TAKE_LOCK. */
static PGresult *
take_lock(void)
{
	bool		logged = false;

	for (;;)
	{
		PGresult   *start;
		int64_t		holder;

		check_protocol();		/* each time, so that an update is noticed before this instance is needed */
		db_begin(false);
		db_queue(TAKE_LOCK, NO_LEAF, DB_NONE);
		db_keep();
		db_commit();
		start = db_kept();
		holder = db_int(start, 0, START_HOLDER);
		if (holder == db_int(start, 0, START_BACKEND))
			return start;

		if (!logged)
			relay_host_log(RELAY_LOG, "another instance is publishing; standing by", NULL, NULL);
		logged = true;
		sleep(1);
		db_begin(false);
		db_queue(END_FROZEN, NO_LEAF, DB_WITH(DB_NUMBER(holder)));
		db_commit();
	}
}

/* Waits until this instance may publish, and prepares the worker to go on where the last one has stopped. */
static void
take_over(RelayWorker *w, const PGconn *db)
{
	PGresult   *start = take_lock();
	int32_t		holder = (int32_t) db_int(start, 0, START_HOLDER);
	const char *seen = db_bytes(start, 0, START_SEEN).data;
	int64_t		oldest = db_int(start, 0, START_OLDEST);

	relay_host_log(RELAY_LOG,
				   relay_format("took over database \"%s\" on %s, port %s", w->database, PQhost(db), PQport(db)),
				   NULL, NULL);

	options.source = PQgetvalue(start, 0, START_SOURCE);
	w->outbox = (uint32_t) db_int(start, 0, START_OUTBOX);
	relay_init(w);
	commits_begin(w, holder, seen, oldest);
	report_inherit(w);
}

/* Leaves a last report for the next instance, and gives up the lock. */
static void
hand_over(RelayWorker *w)
{
	relay_program_stop();		/* before another instance can send */
	(void) relay_attempt(w, report_write, NULL);
	db_run(RELEASE_LOCK, NO_LEAF, DB_NONE);
}

int
main(int argc, char **argv)
{
	static RelayWorker worker;	/* zeroed, and too large for the stack */
	RelayWorker *w = &worker;
	PGconn	   *db;

	options_read(argc, argv);
	process_begin();
	if (options.check)
	{
		check_all(w);
		return 0;
	}
	db = primary_connect("idem relay");
	db_use(db);
	check_install(w);
	check_config(w);
	take_over(w, db);

	process_drain_on_signal();
	relay_loop(w);
	relay_drain(w, DRAIN_USEC);

	hand_over(w);
	PQfinish(db);
	process_restart();
}
