/*-------------------------------------------------------------------------
 *
 * server/crashes.h
 *		Crashes of the worker, and the row that may cause them.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_CRASHES_H
#define RELAY_CRASHES_H

#include "rules/rules.h"

/* what has to be done about the crashes of earlier workers */
typedef enum RelayCrash
{
	RELAY_CRASH_NONE,			/* nothing */
	RELAY_CRASH_ROW,			/* park the row that has caused them */
	RELAY_CRASH_UNKNOWN			/* pause, because the cause is not known */
} RelayCrash;

extern void relay_crashes_begin(void);
extern int	relay_crashes_window(int rows);
extern void relay_crashes_busy(void);
extern void relay_crashes_row(const RelayRow *row);
extern bool relay_crashes_marked(int rows);
extern RelayCrash relay_crashes_cause(RelayRow *row);
extern void relay_crashes_noted(void);
extern void relay_crashes_end(void);

#endif							/* RELAY_CRASHES_H */
