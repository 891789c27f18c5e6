/*-------------------------------------------------------------------------
 *
 * sweep_time.c
 *		When the next daily sweep begins.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "pgtime.h"
#include "utils/datetime.h"
#include "utils/timestamp.h"

#include "common/compat.h"
#include "common/idem_guc.h"
#include "sweep.h"

/*
 * The first time after another one at which the clock shows idem.retention_at, in the time zone
 * of the server's log.  Where the clock is put forward over it, it is an hour later on that day.
 */
TimestampTz
sweep_next_time(TimestampTz after)
{
	struct pg_tm tm;
	fsec_t		fsec;
	int			tz;
	TimestampTz next;

	if (timestamp2tm(after, &tz, &tm, &fsec, NULL, log_timezone) != 0)
		elog(ERROR, "timestamp out of range");
	(void) sscanf(idem_retention_at, "%d:%d", &tm.tm_hour, &tm.tm_min);
	tm.tm_sec = 0;
	for (;;)
	{
		tz = DetermineTimeZoneOffset(&tm, log_timezone);
		if (tm2timestamp(&tm, 0, &tz, &next) != 0)
			elog(ERROR, "timestamp out of range");
		if (next > after)
			return next;
		j2date(date2j(tm.tm_year, tm.tm_mon, tm.tm_mday) + 1, &tm.tm_year, &tm.tm_mon, &tm.tm_mday);
	}
}
