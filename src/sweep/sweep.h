/*-------------------------------------------------------------------------
 *
 * sweep.h
 *		Removing what has expired: what the files of sweep/ share.
 *
 * All functions run between SPI_connect and SPI_finish.  The work is done in parts, each in its own
 * transaction.  After an error, the rest of this table is left for the next sweep, and the other
 * tables are swept.
 *
 *-------------------------------------------------------------------------
 */
#ifndef SWEEP_H
#define SWEEP_H

#include "datatype/timestamp.h"
#include "fmgr.h"

#include "catalog/idem_relation.h"

/* what a sweep came to */
typedef struct Sweep
{
	int64		records;		/* deleted */
	int64		responses;		/* dropped, of records that stay */
	int64		events;
	int64		event_ids;
	int64		once_keys;
	int64		kept_leaves;	/* those of which expired rows could not be removed */
	TimestampTz reached;		/* the sweep_at from which the next batch of records reads */
} Sweep;

/* does the next part of the work on a table; false: it was the last */
typedef bool (*SweepPart) (void *arg);

/* sweep_transaction.c */
extern void sweep_commit(void);
extern void sweep_set(const char *name, const char *value);
extern ErrorData *sweep_try_parts(SweepPart part, void *arg);
extern bool sweep_parts(const char *table, SweepPart part, void *arg);

/* sweep_leaf.c */
extern void sweep_leaf(IdemRelation root, int slot, int64 *rows, int64 *kept);

/* sweep_rows.c */
extern Oid	sweep_lock_leaf(IdemRelation root, int slot, LOCKMODE mode);
extern bool sweep_leaf_rows(IdemRelation root, int slot, const char *name, TimestampTz before, int64 *deleted);
extern void sweep_once_keys(int64 *deleted);
extern void sweep_letters(void);

/* missed_events.c */
extern void sweep_missed_events(void);

/* sweep_time.c */
extern TimestampTz sweep_next_time(TimestampTz after);

/* idem_sweep.c: the background worker */
extern PGDLLEXPORT void sweep_main(Datum database_oid);

#endif							/* SWEEP_H */
