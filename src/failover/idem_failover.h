/*-------------------------------------------------------------------------
 *
 * idem_failover.h
 *		What sessions do so that their answers survive a crash or a failover.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_FAILOVER_H
#define IDEM_FAILOVER_H

#include "datatype/timestamp.h"

extern void idem_failover_init(void);
extern void idem_commit_durably(void);
extern void idem_note_answer(void);
extern void idem_wait_for_standby(TimestampTz deadline);
extern int64 idem_next_attempt(Oid sequence);

#endif							/* IDEM_FAILOVER_H */
