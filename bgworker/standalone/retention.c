/*-------------------------------------------------------------------------
 *
 * standalone/retention.c
 *		The daily sweep, on a second connection so that publishing goes on.
 *
 *-------------------------------------------------------------------------
 */
#include "standalone.h"

#define ASK_USEC	(10 * RELAY_SECOND)

/* $1: a sweep has ended.  Returns the command of a sweep that is due, or NULL. */
#define SWEEP_DUE	"SELECT idem.relay_sweep_due($1)"

typedef struct Sweep
{
	PGconn	   *connection;		/* NULL: no sweep is running */
	bool		done;			/* one has ended, and the database does not know yet */
	int64_t		ask_at;			/* when to ask next whether one is due */
} Sweep;

static Sweep sweep;

static bool
is_connected(void)
{
	return PQstatus(sweep.connection) == CONNECTION_OK;
}

static void
end_sweep(bool succeeded)
{
	if (succeeded)
		relay_host_log(RELAY_LOG, "the daily sweep has finished", NULL, NULL);
	else
		relay_host_log(RELAY_WARNING, "the daily sweep has failed", PQerrorMessage(sweep.connection), NULL);
	/* without a connection it is tried again soon; an error would only repeat until tomorrow */
	sweep.done = is_connected();
	PQfinish(sweep.connection);
	sweep.connection = NULL;
}

static void
start_if_due(RelayWorker *w, void *arg)
{
	const char *command;

	(void) w;
	(void) arg;
	db_begin(false);
	db_queue(SWEEP_DUE, NO_LEAF, DB_WITH(DB_NUMBER(sweep.done)));
	command = db_single_text(db_commit());
	sweep.done = false;
	if (command == NULL)
		return;

	sweep.connection = db_open("idem sweep");
	if (is_connected())
		PQclear(PQexec(sweep.connection, "SET statement_timeout = 0"));
	if (!is_connected() || !PQsendQuery(sweep.connection, command))
		end_sweep(false);
}

/* Ends the running sweep if it has a result, or has lost its connection.  Does not wait. */
static void
end_if_over(void)
{
	PGresult   *result;

	if (PQconsumeInput(sweep.connection) && PQisBusy(sweep.connection))
		return;
	result = PQgetResult(sweep.connection);
	end_sweep(PQresultStatus(result) == PGRES_TUPLES_OK);
	PQclear(result);
	if (sweep.done)
		sweep.ask_at = 0;		/* record it now, or a successor would sweep again */
}

/* To be called in each iteration of the loop, outside of a transaction. */
void
retention_maintain(RelayWorker *w)
{
	if (sweep.connection != NULL)
		end_if_over();
	else if (relay_now_usec() >= sweep.ask_at)
	{
		(void) relay_attempt(w, start_if_due, NULL);
		sweep.ask_at = relay_now_usec() + ASK_USEC;
	}
}
