/*-------------------------------------------------------------------------
 *
 * idem_prepared.h
 *		What prepared transactions have to tell the relay when they commit.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_PREPARED_H
#define IDEM_PREPARED_H

#include "common/idem_shared.h"

/* what a transaction has to tell the relay when it commits */
typedef struct IdemNotes
{
	uint64		leaves;			/* bit n: unpublished rows in leaf n */
	uint64		lowest;			/* hint of the lowest of all */
	TransactionId xid;			/* as of the moment before it commits or is prepared */
	int			nrows;
	uint64		gap;			/* rows that are no farther apart have one place */
	IdemOldRows rows[IDEM_OLD_ROWS];	/* where its rows are, which may be old in the end */
	uint64		hint[IDEM_LEAVES];	/* of the lowest that has no room there */
	bool		sweep;
	bool		holds;
	bool		settings;
} IdemNotes;

extern void idem_prepared_request(void);
extern void idem_prepared_startup(void);
extern void idem_prepared_put(const char *gid, const IdemNotes *notes);
extern bool idem_prepared_get(const char *gid, IdemNotes *notes);
extern void idem_prepared_forget(const char *gid);

#endif							/* IDEM_PREPARED_H */
