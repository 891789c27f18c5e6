/*-------------------------------------------------------------------------
 *
 * standalone/database.c
 *		Statements and transactions over libpq.
 *
 * Statements are prepared at their first use, and pipelined until a result is needed.  Results are in binary
 * format.  A lost connection has also lost the relay's lock, so the process starts over.
 *
 *-------------------------------------------------------------------------
 */
#include <assert.h>
#include <setjmp.h>

#include "standalone.h"
#include "core/statements.h"

#define MAX_STATEMENTS	(16 * RELAY_LEAVES)
#define MAX_QUEUED		(2 * RELAY_LEAVES)
#define MAX_PARAMETERS	8

/* For one transaction each: behind a pooler, settings of the session would reach other clients. */
#define PIN(name, value)	", pg_catalog.set_config('" name "', '" value "', true)"
#define PIN_SETTINGS \
	"SELECT NULL" PIN("search_path", "pg_catalog") PIN("idem_relay.writes", "on") PIN("row_security", "off") \
	PIN("statement_timeout", "0") PIN("lock_timeout", "1s") PIN("synchronous_commit", "off") \
	PIN("plan_cache_mode", "force_generic_plan") PIN("jit", "off") PIN("enable_seqscan", "off") PIN("enable_bitmapscan", "off") \
	PIN("enable_sort", "off") PIN("enable_hashjoin", "off") PIN("enable_mergejoin", "off")

typedef struct Statement
{
	const char *sql;
	int			leaf;
	bool		prepared;
} Statement;

static PGconn *db;
static Statement statements[MAX_STATEMENTS];
static int	nstatements = 0;
static Statement *queued[MAX_QUEUED];	/* what each queued command prepares; NULL: nothing */
static int	nqueued = 0;
static PGresult *last = NULL;

static jmp_buf attempt;
static RelayDbError *attempt_error = NULL;	/* NULL: no attempt is running */

/* Not the detail, which may quote a row. */
static void
log_notice(void *arg, const PGresult *notice)
{
	(void) arg;
	relay_host_log(RELAY_WARNING, PQresultErrorField(notice, PG_DIAG_MESSAGE_PRIMARY), NULL, PQresultErrorField(notice, PG_DIAG_MESSAGE_HINT));
}

/* Connects; the caller checks the status.  What comes before dbname is a default that the user can override. */
PGconn *
db_open(const char *application)
{
	const char *const names[] = {"fallback_application_name", "keepalives_idle", "keepalives_interval", "tcp_user_timeout",
	"connect_timeout", "target_session_attrs", "dbname", "client_encoding", NULL};
	const char *const values[] = {application, "10", "5", "30000", getenv("PGCONNECT_TIMEOUT") ? NULL : "10",
	getenv("PGTARGETSESSIONATTRS") ? NULL : "read-write", options.dbname, "UTF8", NULL};
	PGconn	   *connection = PQconnectdbParams(names, values, true);

	PQsetErrorVerbosity(connection, PQERRORS_TERSE);
	PQsetNoticeReceiver(connection, log_notice, NULL);
	return connection;
}

static void
require_connection(bool works)
{
	if (works && PQstatus(db) == CONNECTION_OK)
		return;
	relay_host_log(RELAY_WARNING, "lost the connection to the database", PQerrorMessage(db), NULL);
	process_restart();
}

void
db_use(PGconn *connection)
{
	db = connection;
	require_connection(PQenterPipelineMode(db));
}

void
db_require_lock(bool held)
{
	if (!held)
		relay_host_log(RELAY_FATAL, "the database session does not hold the relay's lock", NULL,
					   "Connect directly or through a session pooler: a transaction pooler does not work.");
}

static void __attribute__((noreturn))
raise_error(const char *sqlstate, const char *message, const char *hint)
{
	/* a prepared statement is missing, or is there already: this is another session */
	db_require_lock(strcmp(sqlstate, "26000") != 0 && strcmp(sqlstate, "42P05") != 0);
	if (hint == NULL && strcmp(sqlstate, "42501") == 0)
		hint = "The owner of idem grants the privileges with SELECT idem.grant_rights('relay', 'ROLE').";
	relay_host_log(attempt_error != NULL ? RELAY_WARNING : RELAY_FATAL, message, NULL, hint);
	if (strcmp(sqlstate, "3F000") == 0 || (strcmp(sqlstate, "42883") == 0 && strstr(message, "idem.relay_poll") != NULL))
		process_restart();		/* idem is gone, or has become the extension: the start says which */
	relay_host_clip(attempt_error->sqlstate, sqlstate, sizeof(attempt_error->sqlstate));
	relay_host_clip(attempt_error->message, message, sizeof(attempt_error->message));
	longjmp(attempt, 1);
}

void
relay_host_raise(const char *sqlstate, const char *message)
{
	raise_error(sqlstate, message, NULL);
}

/* Waits for all that is queued.  Keeps the first error, or else the last result before a COMMIT.  False: an error. */
static bool
receive(void)
{
	bool		failed = false;
	PGresult   *end;

	require_connection(PQpipelineSync(db));
	for (int i = 0; i < nqueued; i++)
	{
		PGresult   *result = PQgetResult(db);

		require_connection(result != NULL && PQgetResult(db) == NULL);
		if (queued[i] != NULL)
			queued[i]->prepared = PQresultStatus(result) == PGRES_COMMAND_OK;
		if (failed || strcmp(PQcmdStatus(result), "COMMIT") == 0)
			PQclear(result);
		else
		{
			failed = PQresultStatus(result) == PGRES_FATAL_ERROR;
			PQclear(last);
			last = result;
		}
	}
	nqueued = 0;
	end = PQgetResult(db);
	require_connection(PQresultStatus(end) == PGRES_PIPELINE_SYNC);
	PQclear(end);
	return !failed;
}

/* The result is valid until the next one arrives, unless db_keep is called. */
PGresult *
db_sync(void)
{
	if (!receive())
	{
		const char *sqlstate = PQresultErrorField(last, PG_DIAG_SQLSTATE);

		require_connection(sqlstate != NULL);
		raise_error(sqlstate, PQresultErrorField(last, PG_DIAG_MESSAGE_PRIMARY), PQresultErrorField(last, PG_DIAG_MESSAGE_HINT));
	}
	return last;
}

/* Keeps the last result until the next call. */
void
db_keep(void)
{
	static PGresult *kept = NULL;

	PQclear(kept);
	kept = last;
	last = NULL;
}

/* The entry of a statement, which gets one at its first use. */
static Statement *
find_statement(const char *sql, int leaf)
{
	for (int i = 0; i < nstatements; i++)
		if (statements[i].sql == sql && statements[i].leaf == leaf)
			return &statements[i];

	assert(nstatements < MAX_STATEMENTS);
	statements[nstatements].sql = sql;
	statements[nstatements].leaf = leaf;
	return &statements[nstatements++];
}

/* The statement counts as prepared from now on, unless receive finds that this has failed. */
static void
queue_prepare(Statement *statement, const char *name)
{
	char	   *text = strdup(statement->sql);

	/* not relay_allocated: core/worker.c calls this file */
	if (text == NULL)
	{
		relay_host_log(RELAY_FATAL, "out of memory", NULL, NULL);
		return;
	}
	relay_statement_set_leaf(text, statement->leaf);
	require_connection(PQsendPrepare(db, name, text, 0, NULL));
	free(text);
	statement->prepared = true;
	queued[nqueued++] = statement;
}

/* Queues a statement.  sql has to be a constant, since it is recognized by its address. */
void
db_queue(const char *sql, int leaf, int n, const RelayBytes *parameters)
{
	Statement  *statement = find_statement(sql, leaf);
	char		name[32];
	const char *values[MAX_PARAMETERS];
	int			lengths[MAX_PARAMETERS];
	int			binary[MAX_PARAMETERS];

	assert(n <= MAX_PARAMETERS);
	if (nqueued + 2 > MAX_QUEUED)	/* a prepare and an execute */
		db_sync();
	snprintf(name, sizeof(name), "idem_%d", (int) (statement - statements));
	if (!statement->prepared)
		queue_prepare(statement, name);
	for (int i = 0; i < n; i++)
	{
		values[i] = parameters[i].data;
		lengths[i] = parameters[i].len;
		binary[i] = parameters[i].len >= 0;
	}
	require_connection(PQsendQueryPrepared(db, name, n, values, lengths, binary, true));
	queued[nqueued++] = NULL;
}

PGresult *
db_run(const char *sql, int leaf, int n, const RelayBytes *parameters)
{
	db_queue(sql, leaf, n, parameters);
	return db_sync();
}

/* Not prepared: PostgreSQL takes a snapshot to revalidate a statement, and then refuses an isolation level. */
static void
queue_command(const char *command)
{
	if (nqueued == MAX_QUEUED)
		db_sync();
	require_connection(PQsendQueryParams(db, command, 0, NULL, NULL, NULL, NULL, true));
	queued[nqueued++] = NULL;
}

void
db_begin(bool one_snapshot)
{
	queue_command(one_snapshot ? "BEGIN ISOLATION LEVEL REPEATABLE READ" : "BEGIN ISOLATION LEVEL READ COMMITTED");
	db_queue(PIN_SETTINGS, 0, DB_NONE);
}

/* Returns the result of the last statement. */
PGresult *
db_commit(void)
{
	queue_command("COMMIT");
	return db_sync();
}

bool
relay_host_try(RelayWorker *w, void (*work) (RelayWorker *, void *), void *arg, RelayDbError *error)
{
	attempt_error = error;
	if (setjmp(attempt) == 0)
	{
		work(w, arg);
		attempt_error = NULL;
		return true;
	}
	attempt_error = NULL;
	(void) receive();			/* whatever was still queued is rolled back too */
	if (PQtransactionStatus(db) != PQTRANS_IDLE)
	{
		queue_command("ROLLBACK");
		require_connection(receive());
	}
	return false;
}

/* As bytes, since the name in a file need not be valid UTF-8. */
bool
relay_host_has_database(const char *name)
{
	return PQntuples(db_run("SELECT FROM pg_catalog.pg_database WHERE pg_catalog.namesend(datname) OPERATOR(pg_catalog.=) $1", 0,
							DB_WITH({name, (int) strlen(name)}))) > 0;
}
