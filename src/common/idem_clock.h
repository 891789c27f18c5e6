/*-------------------------------------------------------------------------
 *
 * idem_clock.h
 *		The clock of idem, and the days that decide in which leaf a row is.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_CLOCK_H
#define IDEM_CLOCK_H

#include "utils/timestamp.h"

#ifdef IDEM_TEST
extern int	idem_test_clock;	/* ms that tests put the clock forward */
#endif

/* The real time, not that of the transaction's start. */
static inline TimestampTz
idem_now(void)
{
#ifdef IDEM_TEST
	return GetCurrentTimestamp() + idem_test_clock * INT64CONST(1000);
#else
	return GetCurrentTimestamp();
#endif
}

/* The UTC day of a time, counted from 1970.  Leaves go by it. */
static inline int64
idem_day(TimestampTz time)
{
	return time / USECS_PER_DAY + POSTGRES_EPOCH_JDATE - UNIX_EPOCH_JDATE;
}

/*
 * Whether the inbox may have forgotten ids of that day.  It keeps those of yesterday, of today, and
 * of a clock that is ahead, so that a usual event costs no look for what was forgotten.
 */
static inline bool
idem_day_forgotten(int64 day)
{
	return day < idem_day(idem_now()) - 1;
}

#endif							/* IDEM_CLOCK_H */
