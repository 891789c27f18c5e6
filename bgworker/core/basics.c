/*-------------------------------------------------------------------------
 *
 * core/basics.c
 *		The time and formatted messages.  It calls no host, so all of a host may call it.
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
