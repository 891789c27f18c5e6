/*-------------------------------------------------------------------------
 *
 * standalone/test_points.c
 *		The points of src/common/idem_test.c, in the test build of idem-relay.
 *
 * A second connection reads idem.test_points from the server, and waits for the locks.
 *
 *-------------------------------------------------------------------------
 */
#include <unistd.h>

#include "standalone.h"

/* The first value of a query with one parameter, valid until the next call; empty after an error. */
static const char *
ask(const char *sql, const char *parameter)
{
	static PGconn *server = NULL;
	static PGresult *result = NULL;

	if (server == NULL)
		server = db_open("idem test points");
	PQclear(result);
	result = PQexecParams(server, sql, 1, NULL, &parameter, NULL, NULL, false);
	return PQntuples(result) > 0 ? PQgetvalue(result, 0, 0) : "";
}

void
relay_host_test_point(const char *name)
{
	static char points[1024];
	char		wanted[300];
	const char *action;

	if (getenv("IDEM_TEST_POINTS") == NULL)
		return;
	/* not for each row: relay-read comes before them */
	if (strncmp(name, "relay-send-", strlen("relay-send-")) != 0)
		snprintf(points, sizeof(points), "%s", ask("SELECT current_setting($1, true)", "idem.test_points"));
	snprintf(wanted, sizeof(wanted), "%s=", name);
	if ((action = strstr(points, wanted)) == NULL)
		return;
	action += strlen(wanted);
	snprintf(wanted, sizeof(wanted), "test point %s: %.*s", name, (int) strcspn(action, " ,"), action);
	relay_host_log(RELAY_LOG, wanted, NULL, NULL);
	if (strncmp(action, "error", 5) == 0)
		relay_host_raise("XX000", wanted);
	else if (strncmp(action, "wait", 4) == 0)
		(void) ask("SELECT pg_advisory_xact_lock_shared(7357, hashtext($1))", name);
	else if (strncmp(action, "exit", 4) == 0)
		exit(1);
	else
		raise(strncmp(action, "kill", 4) == 0 ? SIGKILL : SIGABRT);
}
