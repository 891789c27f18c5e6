/*-------------------------------------------------------------------------
 *
 * standalone/retention.c
 *		The daily sweep, on a second connection that publishing never waits for.
 *
 *-------------------------------------------------------------------------
 */
#include <poll.h>

#include "standalone.h"

/* $1: a sweep has ended.  Returns the command of a sweep that is due, or NULL. */
#define SWEEP_DUE	"SELECT idem.relay_sweep_due($1)"
#define PREPARE		ON_PRIMARY "SELECT " LIFT_TIMEOUTS("false") "; " NAME_BACKEND

typedef enum Phase
{
	SWEEP_NONE, SWEEP_CONNECTING, SWEEP_PREPARING, SWEEP_RUNNING
} Phase;

typedef struct Sweep
{
	Phase		phase;
	PGconn	   *connection;
	short		awaits;			/* the socket's event for which PQconnectPoll waits */
	char	   *command;
	char		backend[BACKEND_SIZE];	/* its result of NAME_BACKEND */
	int64_t		give_up_at;		/* unless its backend is seen at work */

	bool		done;			/* one has ended, and the database does not know yet */
	int64_t		ask_at;			/* when to ask next whether one is due, or at work */
	char		failure[512];	/* of the last one; empty: it has succeeded */
} Sweep;

static Sweep sweep;

/* The hint for idem.relay_status while sweeps fail, or NULL. */
const char *
retention_failure(void)
{
	return sweep.failure[0] != '\0' ? sweep.failure : NULL;
}

/* error is NULL after success. */
static void
end_sweep(RelayWorker *w, const char *error)
{
	sweep.failure[0] = '\0';
	if (error == NULL)
		relay_host_log(RELAY_LOG, "the daily sweep has finished", NULL, NULL);
	else
	{
		relay_host_log(RELAY_WARNING, "the daily sweep has failed", error, NULL);
		relay_host_clip(sweep.failure, relay_format("The daily sweep has failed: %s", error), sizeof(sweep.failure));
		relay_note_error(w, sweep.failure);
	}
	PQfinish(sweep.connection);
	sweep.connection = NULL;
	sweep.phase = SWEEP_NONE;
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

	free(sweep.command);
	sweep.command = relay_allocated(strdup(command));
	sweep.connection = connect_beside(db_connection(), "idem sweep");
	sweep.phase = SWEEP_CONNECTING;
	sweep.awaits = POLLOUT;
	sweep.give_up_at = relay_now_usec() + process_minute();
}

static void
look_at_backend(RelayWorker *w, void *arg)
{
	(void) w;
	(void) arg;
	db_begin(false);
	db_queue(FIND_BUSY_BACKEND, NO_LEAF, DB_WITH(DB_TEXT(sweep.backend)));
	if (PQntuples(db_commit()) > 0)
		sweep.give_up_at = relay_now_usec() + process_minute();
}

/* The functions that advance a phase don't wait.  False: the sweep has failed. */
static bool
advance_connecting(void)
{
	PostgresPollingStatusType status;

	if (PQstatus(sweep.connection) == CONNECTION_BAD)
		return false;
	if (!silence_await_socket(sweep.connection, sweep.awaits, 0))
		return true;
	status = PQconnectPoll(sweep.connection);
	if (status == PGRES_POLLING_READING || status == PGRES_POLLING_WRITING)
	{
		sweep.awaits = status == PGRES_POLLING_READING ? POLLIN : POLLOUT;
		return true;
	}
	connect_note_login(sweep.connection);
	sweep.phase = SWEEP_PREPARING;
	return status == PGRES_POLLING_OK && PQsendQuery(sweep.connection, PREPARE);
}

static bool
advance_preparing(void)
{
	if (!PQconsumeInput(sweep.connection))
		return false;
	while (!PQisBusy(sweep.connection))
	{
		PGresult   *result = PQgetResult(sweep.connection);
		ExecStatusType status = PQresultStatus(result);

		if (result == NULL)
		{
			sweep.phase = SWEEP_RUNNING;
			return PQsendQuery(sweep.connection, sweep.command);
		}
		if (PQntuples(result) > 0)
			snprintf(sweep.backend, sizeof(sweep.backend), "%s", PQgetvalue(result, 0, 0));
		PQclear(result);
		if (status == PGRES_FATAL_ERROR)
			return false;
	}
	return true;
}

static bool
advance_running(RelayWorker *w)
{
	PGresult   *result;
	bool		succeeded;

	if (!PQconsumeInput(sweep.connection))
		return false;
	if (PQisBusy(sweep.connection))
		return true;
	result = PQgetResult(sweep.connection);
	succeeded = PQresultStatus(result) == PGRES_TUPLES_OK;
	PQclear(result);

	/* without a connection it is tried again soon; an error would only repeat until tomorrow */
	sweep.done = PQstatus(sweep.connection) == CONNECTION_OK;
	if (sweep.done)
		sweep.ask_at = 0;		/* record it now, or a successor would sweep again */
	if (succeeded)
		end_sweep(w, NULL);
	return succeeded;
}

static bool
advance(RelayWorker *w)
{
	switch (sweep.phase)
	{
		case SWEEP_CONNECTING:
			return advance_connecting();
		case SWEEP_PREPARING:
			return advance_preparing();
		case SWEEP_RUNNING:
			return advance_running(w);
		default:
			return true;
	}
}

/* To be called in each iteration of the loop, outside of a transaction. */
void
retention_maintain(RelayWorker *w)
{
	if (!advance(w))
		end_sweep(w, PQerrorMessage(sweep.connection));
	if (relay_now_usec() < sweep.ask_at)
		return;

	if (sweep.phase == SWEEP_RUNNING)
		(void) relay_attempt(w, look_at_backend, NULL);
	if (sweep.phase == SWEEP_NONE)
		(void) relay_attempt(w, start_if_due, NULL);
	else if (relay_now_usec() >= sweep.give_up_at)
		end_sweep(w, "its connection has been silent for a minute (a pooler needs room for one more session)");
	sweep.ask_at = relay_now_usec() + process_minute() / 6;
}
