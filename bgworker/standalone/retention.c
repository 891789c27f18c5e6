/*-------------------------------------------------------------------------
 *
 * standalone/retention.c
 *		The daily sweep, on a second connection so that publishing goes on.
 *
 *-------------------------------------------------------------------------
 */
#include "standalone.h"

#define ASK_USEC	(10 * RELAY_SECOND)

static PGconn *sweep = NULL;
static bool done = false;		/* a sweep has ended, and the database does not know yet */

static void
end_sweep(bool succeeded)
{
	if (succeeded)
		relay_host_log(RELAY_LOG, "the daily sweep has finished", NULL, NULL);
	else
		relay_host_log(RELAY_WARNING, "the daily sweep has failed", PQerrorMessage(sweep), NULL);
	/* without a connection it is tried again soon; an error would only repeat until tomorrow */
	done = PQstatus(sweep) == CONNECTION_OK;
	PQfinish(sweep);
	sweep = NULL;
}

static void
start_if_due(RelayWorker *w, void *arg)
{
	const char *command;

	(void) w;
	(void) arg;
	db_begin(false);
	db_queue("SELECT idem.relay_sweep_due($1)", 0, DB_WITH(DB_NUMBER(done)));
	command = db_bytes(db_commit(), 0, 0).data;
	done = false;
	if (command == NULL)
		return;
	sweep = db_open("idem sweep");
	if (PQstatus(sweep) == CONNECTION_OK)
		PQclear(PQexec(sweep, "SET statement_timeout = 0"));
	if (PQstatus(sweep) != CONNECTION_OK || !PQsendQuery(sweep, command))
		end_sweep(false);
}

void
retention_maintain(RelayWorker *w)
{
	static int64_t ask_at = 0;

	if (sweep == NULL && relay_now_usec() >= ask_at)
	{
		(void) relay_attempt(w, start_if_due, NULL);
		ask_at = relay_now_usec() + ASK_USEC;
	}
	else if (sweep != NULL && (!PQconsumeInput(sweep) || !PQisBusy(sweep)))
	{
		PGresult   *result = PQgetResult(sweep);

		end_sweep(PQresultStatus(result) == PGRES_TUPLES_OK);
		PQclear(result);
		if (done)
			ask_at = 0;			/* record it now, or a successor would sweep again */
	}
}
