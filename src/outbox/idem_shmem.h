/*-------------------------------------------------------------------------
 *
 * idem_shmem.h
 *		Shared memory of the launcher and the relays, and waking these processes.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_SHMEM_H
#define IDEM_SHMEM_H

#include "common/idem_shared.h"

extern void idem_shmem_init(void);
extern IdemShared *idem_shared_memory(void);
extern IdemRelay *idem_my_relay(void);
extern IdemCommitting *idem_my_committing(void);
extern void idem_relay_wake(IdemRelay *relay);
extern void idem_launcher_wake(void);
extern uint64 idem_launcher_called(Oid database);
extern void idem_launcher_call(Oid database, IdemRelayState state);
extern void idem_launcher_call_later(Oid database, IdemRelayState state);

#endif							/* IDEM_SHMEM_H */
