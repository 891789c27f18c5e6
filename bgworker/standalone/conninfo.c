/*-------------------------------------------------------------------------
 *
 * standalone/conninfo.c
 *		Finds a password in the wrong place of a connection string: errors quote the host, port, user and database.
 *
 *-------------------------------------------------------------------------
 */
#include <stdbool.h>
#include <string.h>

#include <libpq-fe.h>

#include "conninfo.h"

/* Whether the value of a connection option looks as if it had a password, or a part of one. */
static bool
may_hide_password(const char *keyword, const char *value)
{
	if (strcasestr(value, "password=") != NULL)
		return true;
	if (strcmp(keyword, "port") == 0)
		return value[strspn(value, "0123456789, ")] != '\0';
	/* a path may have an @ anywhere, and the name of an abstract socket begins with one */
	if (strcmp(keyword, "host") == 0)
		return value[0] != '/' && strchr(value + 1, '@') != NULL;
	return false;
}

/* What is wrong with a database name, connection string or URI, as the rest of a sentence; or NULL. */
const char *
conninfo_mistake(const char *conninfo)
{
	PQconninfoOption *parsed;
	const char *mistake = NULL;

	if (strchr(conninfo, '=') == NULL && strstr(conninfo, "://") == NULL)
		return NULL;
	parsed = PQconninfoParse(conninfo, NULL);
	if (parsed == NULL)
		return "is not a valid libpq connection string or URI";
	for (const PQconninfoOption *option = parsed; option->keyword != NULL; option++)
	{
		bool		is_set = option->val != NULL && option->val[0] != '\0';
		bool		is_secret = option->dispchar[0] == '*';

		if (is_set && !is_secret && may_hide_password(option->keyword, option->val))
			mistake = "is malformed: separate its options by spaces, or percent-encode the password in a URI";
	}
	PQconninfoFree(parsed);
	return mistake;
}
