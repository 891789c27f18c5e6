/*-------------------------------------------------------------------------
 *
 * server/server.h
 *		What the files of the host inside the server share.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_SERVER_H
#define RELAY_SERVER_H

#include "postgres.h"

#include "core/host.h"
#include "common/idem_shared.h"

/* server/slot.c */
extern IdemShared *relay_shared;
extern IdemRelay *relay_slot;	/* this worker's entry in it */

extern void relay_slot_take(RelayWorker *w, const IdemRelayStart *start);
extern void relay_slot_attach(RelayWorker *w);

/* server/loop.c */
extern void relay_set_window(RelayWorker *w);

/* server/commits.c */
extern bool relay_position_maybe_erased;	/* by a commit that was heard */

extern int64 relay_commits_lowest_unheard(void);
extern void relay_commits_pending(RelayWorker *w);
extern void relay_commits_hand_over(RelayWorker *w);
extern void relay_commits_take_over(RelayWorker *w);

/* server/position.c */
extern int64 relay_position_due_at(const RelayWorker *w);
extern void relay_position_store(RelayWorker *w);
extern void relay_position_store_last(RelayWorker *w);

/* server/paused.c */
extern void relay_paused_published(Oid outbox);

#endif							/* RELAY_SERVER_H */
