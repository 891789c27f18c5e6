/*-------------------------------------------------------------------------
 *
 * idem_lock.h
 *	  Locks that stand for a pair of texts.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_LOCK_H
#define IDEM_LOCK_H

#include "storage/lock.h"

/* classes of advisory locks, for two kinds of pairs; SQL's functions take locks of the classes 1 and 2 */
typedef enum IdemLockClass
{
	IDEM_LOCK_RECORD = 0x1de,	/* principal and key of a record */
	IDEM_LOCK_ORDER = 0x1df		/* topic and key of ordered events */
} IdemLockClass;

extern void idem_lock_tag(LOCKTAG *tag, IdemLockClass lock_class, const text *first, const text *second);

#endif							/* IDEM_LOCK_H */
