/*-------------------------------------------------------------------------
 *
 * core/basics.c
 *		The time, formatted messages and kinds of errors.  It calls no host, so all of a host may call it.
 *
 *-------------------------------------------------------------------------
 */
#include <stdarg.h>
#include <stdio.h>
#include <time.h>

#include "worker.h"

static int64_t
read_clock(clockid_t clock)
{
	struct timespec now;

	clock_gettime(clock, &now);
	return now.tv_sec * RELAY_SECOND + now.tv_nsec / 1000;
}

/* The time of a monotonic clock, in microseconds. */
int64_t
relay_now_usec(void)
{
	return read_clock(CLOCK_MONOTONIC);
}

/* The time of day, as a timestamptz. */
int64_t
relay_timestamp(void)
{
	return read_clock(CLOCK_REALTIME) - RELAY_EPOCH_SEC * RELAY_SECOND;
}

/* A formatted message, valid until the next call. */
const char *
relay_format(const char *format,...)
{
	static char text[RELAY_CONFIG_ERROR];
	va_list		arguments;

	va_start(arguments, format);
	vsnprintf(text, sizeof(text), format, arguments);
	va_end(arguments);
	return text;
}

/*
 * Whether one of the rows may have caused an error, for example through a trigger.  A lock, a
 * full disk or a shutdown is no row's fault.
 */
bool
relay_rows_at_fault(const char *sqlstate)
{
	/* connection, rollback, resources, prerequisite state, operator, system */
	static const char *const classes[] = {"08", "40", "53", "55", "57", "58", NULL};

	for (int i = 0; classes[i] != NULL; i++)
		if (strncmp(sqlstate, classes[i], 2) == 0)
			return false;
	/* a publication's row filter or column list forbids every update */
	return strcmp(sqlstate, "42P10") != 0;
}

/*
 * Whether the detail of an error can't quote an event.  function is the server's C function that has raised the error,
 * or NULL if that is unknown.  A trigger's RAISE may quote a row under any SQLSTATE.
 */
bool
relay_detail_is_safe(const char *sqlstate, const char *function)
{
	return !relay_rows_at_fault(sqlstate) && function != NULL && strcmp(function, "exec_stmt_raise") != 0;
}
