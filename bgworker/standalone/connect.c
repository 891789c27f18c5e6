/*-------------------------------------------------------------------------
 *
 * standalone/connect.c
 *		Opening connections to the database.
 *
 * libpq reads its password, service and certificate files anew for each one.
 *
 *-------------------------------------------------------------------------
 */
#include <unistd.h>

#include "standalone.h"

/* the pause between two tries is a fraction of the time since the first */
#define PAUSE_MAX_SEC	5
#define PAUSE_FRACTION	8

#define MAX_SETTINGS	12
#define DEFAULT_PORT	"5432"

/* the arguments of PQconnectdbParams */
typedef struct Settings
{
	const char *names[MAX_SETTINGS + 1];
	const char *values[MAX_SETTINGS + 1];
	int			n;
} Settings;

static int64_t refused_since = RELAY_NEVER;

static void
add(Settings *settings, const char *name, const char *value)
{
	settings->names[settings->n] = name;
	settings->values[settings->n] = value;
	settings->n++;
}

/* A default of ours must not hide the user's environment variable. */
static const char *
unless_set(const char *variable, const char *value)
{
	return getenv(variable) == NULL ? value : NULL;
}

/* What comes before dbname is a default that the user can override. */
static Settings
settings_for(const char *application)
{
	Settings	settings = {0};

	add(&settings, "fallback_application_name", application);
	add(&settings, "keepalives_idle", "10");
	add(&settings, "keepalives_interval", "5");
	add(&settings, "tcp_user_timeout", "30000");
	add(&settings, "connect_timeout", unless_set("PGCONNECT_TIMEOUT", "10"));
	add(&settings, "target_session_attrs", unless_set("PGTARGETSESSIONATTRS", "read-write"));
	add(&settings, "dbname", options.dbname);
	add(&settings, "client_encoding", "UTF8");
	return settings;
}

/* Not the detail, which may quote a row.  warned, if it is given, is set by each notice. */
void
connect_log_notice(void *warned, const PGresult *notice)
{
	const char *message = PQresultErrorField(notice, PG_DIAG_MESSAGE_PRIMARY);
	const char *hint = PQresultErrorField(notice, PG_DIAG_MESSAGE_HINT);

	if (warned != NULL)
		*(bool *) warned = true;
	relay_host_log(RELAY_WARNING, message, NULL, hint);
}

static PGconn *
quietened(PGconn *connection)
{
	PQsetErrorVerbosity(connection, PQERRORS_TERSE);
	PQsetNoticeReceiver(connection, connect_log_notice, NULL);
	return connection;
}

/* Waits up to connect_timeout for each host.  The caller checks the status. */
PGconn *
connect_now(const char *application)
{
	Settings	settings = settings_for(application);

	return quietened(PQconnectdbParams(settings.names, settings.values, true));
}

/* Begins a connection for PQconnectPoll.  It goes to the address of another one, so no name lookup can block. */
PGconn *
connect_beside(const PGconn *other, const char *application)
{
	Settings	settings = settings_for(application);

	add(&settings, "host", PQhost(other));
	add(&settings, "hostaddr", PQhostaddr(other));
	/* libpq would ignore an empty value, and keep the list that dbname has */
	add(&settings, "port", PQport(other)[0] != '\0' ? PQport(other) : DEFAULT_PORT);
	return quietened(PQconnectStartParams(settings.names, settings.values, true));
}

/* Whether a password is that of the environment or the command line, which can't change. */
static bool
is_fixed(const char *password)
{
	const char *variable = getenv("PGPASSWORD");
	PQconninfoOption *given = options.dbname != NULL ? PQconninfoParse(options.dbname, NULL) : NULL;
	bool		fixed = variable != NULL && strcmp(variable, password) == 0;

	for (const PQconninfoOption *option = given; option != NULL && option->keyword != NULL; option++)
		if (strcmp(option->keyword, "password") == 0 && option->val != NULL)
			fixed = true;
	PQconninfoFree(given);
	return fixed;
}

/*
 * Takes note of how a login has ended.  After a minute in which a fixed password was refused, the process exits, so
 * that its supervisor can give it the new one.  libpq has no SQLSTATE for an error of connecting.
 */
void
connect_note_login(const PGconn *connection)
{
	bool		refused = strstr(PQerrorMessage(connection), "authentication failed") != NULL;

	if (PQstatus(connection) == CONNECTION_OK || !refused || !is_fixed(PQpass(connection)))
	{
		refused_since = RELAY_NEVER;
		return;
	}
	refused_since = Min(refused_since, relay_now_usec());
	if (relay_now_usec() - refused_since >= process_minute())
		relay_host_log(RELAY_FATAL, "the database keeps refusing the password", PQerrorMessage(connection),
					   "Start idem-relay with the new password, or keep it in a password file or a service file.");
}

/* Tries until a connection works. */
PGconn *
connect_patiently(void)
{
	int64_t		begun = relay_now_usec();

	for (;;)
	{
		PGconn	   *connection = connect_now("idem relay");
		int64_t		pause = (relay_now_usec() - begun) / RELAY_SECOND / PAUSE_FRACTION;

		connect_note_login(connection);
		if (PQstatus(connection) == CONNECTION_OK)
			return connection;
		relay_host_log(RELAY_WARNING, "could not connect to the database; trying again", PQerrorMessage(connection), NULL);
		PQfinish(connection);
		sleep((unsigned) Min(Max(pause, 1), PAUSE_MAX_SEC));
	}
}
