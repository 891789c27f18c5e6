/*-------------------------------------------------------------------------
 *
 * launcher/daily_sweep.h
 *		Removing what has expired, once a day, in all databases.
 *
 *-------------------------------------------------------------------------
 */
#ifndef LAUNCHER_DAILY_SWEEP_H
#define LAUNCHER_DAILY_SWEEP_H

#include "datatype/timestamp.h"

#include "common/idem_shared.h"

extern TimestampTz sweep_databases(IdemShared *shared, TimestampTz relay_since, bool *refused);

#endif							/* LAUNCHER_DAILY_SWEEP_H */
