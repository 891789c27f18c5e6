/*-------------------------------------------------------------------------
 *
 * server/commits.c
 *		Finding out which rows of the outbox are new: a transaction tells the worker when it
 *		commits.
 *
 * src/outbox/idem_note.c is the other side: it runs in the session that commits.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/transam.h"
#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#include "server.h"

StaticAssertDecl(RELAY_LEAVES == IDEM_LEAVES, "the rules must know all leaves");
StaticAssertDecl(RELAY_FAR_ROWS == IDEM_FAR_ROWS, "the server and the relay must call the same rows old");
StaticAssertDecl(RELAY_OLD_ROWS >= IDEM_OLD_ROWS, "there must be room for all old rows that are named");

/*
 * Each commit tells the worker which rows are new, and whether parked rows have changed.  In
 * case a commit does not, the worker looks again: at the first commit after a minute, it reads
 * the rows of the last two minutes again, with a backlog.  If a key is held, it also reads the
 * parked rows.
 */
#define LOOK_AGAIN_USEC		INT64CONST(60000000)

bool		relay_position_maybe_erased = false;

static int64
look_again_usec(void)
{
#ifdef IDEM_TEST
	const char *msec = GetConfigOption("idem.test_look_again", true, false);

	if (msec != NULL && atoi(msec) > 0)
		return atoi(msec) * INT64CONST(1000);
#endif
	return LOOK_AGAIN_USEC;
}

/* Looks again if a minute has passed. */
static void
look_again(RelayWorker *w)
{
	static int64 looked_at = 0;
	static int64 from[IDEM_LEAVES]; /* positions two looks ago; RELAY_SEQ_MAX: not known */
	static int64 last[IDEM_LEAVES]; /* positions one look ago */
	int64		now = relay_now_usec();

	if (looked_at != 0 && now - looked_at < look_again_usec())
		return;
	for (int leaf = 0; leaf < IDEM_LEAVES; leaf++)
	{
		const RelayPosition *position = &w->rules.pass[RELAY_FRONT].leaf[leaf];
		bool		unread = position->state == RELAY_LEAF_UNREAD && position->seq == RELAY_SEQ_MIN;

		if (looked_at == 0 || unread)
			from[leaf] = last[leaf] = RELAY_SEQ_MAX;
		relay_rules_look_again(&w->rules, leaf, from[leaf]);
		from[leaf] = last[leaf];
		last[leaf] = unread ? RELAY_SEQ_MAX : position->seq;
	}
	w->look_at_parked = w->rules.counts.held_keys > 0;
	looked_at = now;
}

/*
 * Copies the old rows from shared memory, and returns their number. take: also removes them
 * there.
 */
static int
copy_old(IdemOldRows *old, bool take)
{
	int			n;

	SpinLockAcquire(&relay_slot->old_mutex);
	n = relay_slot->nold;
	memcpy(old, relay_slot->old, n * sizeof(*old));
	if (take)
		relay_slot->nold = 0;
	SpinLockRelease(&relay_slot->old_mutex);
	return n;
}

/* Notes in shared memory that rows from a seq on may wait to be published. */
static void
relay_oldest_lower(RelayWorker *w, int64 seq)
{
	w->oldest = Min(w->oldest, seq);
	pg_atomic_write_u64(&relay_slot->oldest, idem_hint_from_seq(w->oldest));
}

/* Gives the rules the hints and the old rows of committed transactions. */
void
relay_commits_hear(RelayWorker *w)
{
	IdemOldRows old[IDEM_OLD_ROWS];
	int			nold;
	bool		woken;

	/* from here on, a commit sets the latch again */
	woken = pg_atomic_exchange_u32(&relay_slot->woken, 0) != 0;

	for (int leaf = 0; leaf < IDEM_LEAVES; leaf++)
	{
		uint64		hint;

		if (pg_atomic_read_u64(&relay_slot->hint[leaf]) == IDEM_NO_HINT)
			continue;
		hint = pg_atomic_exchange_u64(&relay_slot->hint[leaf], IDEM_NO_HINT);
		if (hint != IDEM_NO_HINT)
		{
			relay_oldest_lower(w, idem_seq_from_hint(hint));
			relay_rules_hint(&w->rules, leaf, idem_seq_from_hint(hint));
		}
	}
	nold = copy_old(old, true);
	for (int i = 0; i < nold; i++)
	{
		relay_oldest_lower(w, old[i].from);
		relay_rules_hint_old(&w->rules, &(RelayOld) {old[i].leaf, old[i].from, old[i].upto});
	}
	if (pg_atomic_exchange_u32(&relay_slot->sweep, 0) != 0)
	{
		relay_position_maybe_erased = true;
		relay_oldest_lower(w, RELAY_SEQ_MIN);
		relay_rules_sweep(&w->rules);
		relay_look_at_pause_again(w);
	}
	/* a change of a parked row may open a key, or hold one */
	if (pg_atomic_exchange_u32(&relay_slot->holds_changed, 0) != 0)
	{
		relay_position_maybe_erased = true;
		relay_rules_holds_changed(&w->rules);
		relay_stopped_look_again(w);
		relay_look_at_pause_again(w);
	}
	if (pg_atomic_exchange_u32(&relay_slot->settings_changed, 0) != 0)
		relay_rules_holds_soon(&w->rules);
	if (woken)
		look_again(w);
}

/*
 * For each backend: the transaction whose announcement counts for this snapshot, and the last
 * one that has counted.  An announcement counts once, because the leaves are then read from its
 * seq.  It can stay in shared memory for long, while its backend waits for a client that reads
 * no messages.
 */
static TransactionId *counts;
static TransactionId *counted;

/*
 * Finds for each leaf the lowest seq that the snapshot may show although its hint was not taken.
 * Its transaction either has an announcement, or has lowered the hint since.
 */
static void
pending_commits(RelayWorker *w, uint64 *lowest)
{
	Snapshot	snapshot = GetActiveSnapshot();
	IdemOldRows old[IDEM_OLD_ROWS];
	int			nold;

	if (counts == NULL)
	{
		counts = MemoryContextAllocZero(TopMemoryContext, sizeof(TransactionId) * relay_shared->nbackends);
		counted = MemoryContextAllocZero(TopMemoryContext, sizeof(TransactionId) * relay_shared->nbackends);
	}
	for (int leaf = 0; leaf < IDEM_LEAVES; leaf++)
		lowest[leaf] = IDEM_NO_HINT;
	for (int i = 0; i < relay_shared->nbackends; i++)
	{
		IdemCommitting *committing = &relay_shared->committing[i];
		uint64		leaves = pg_atomic_read_u64(&committing->leaves);
		uint64		hint;
		TransactionId xid;

		counts[i] = InvalidTransactionId;
		if (leaves == 0)
			continue;
		pg_read_barrier();
		hint = pg_atomic_read_u64(&committing->hint);
		xid = pg_atomic_read_u32(&committing->xid);
		if (committing->database != MyDatabaseId || xid == counted[i] || XidInMVCCSnapshot(xid, snapshot))
			continue;
		counts[i] = xid;
		for (int leaf = 0; leaf < IDEM_LEAVES; leaf++)
			if (leaves & (UINT64CONST(1) << leaf))
				lowest[leaf] = Min(lowest[leaf], hint);
		if (pg_atomic_read_u32(&committing->holds) != 0)
			relay_rules_holds_changed(&w->rules);
	}

	/* a transaction lowers the hints first, and then removes its announcement */
	pg_read_barrier();
	for (int leaf = 0; leaf < IDEM_LEAVES; leaf++)
		lowest[leaf] = Min(lowest[leaf], pg_atomic_read_u64(&relay_slot->hint[leaf]));
	nold = copy_old(old, false);
	for (int i = 0; i < nold; i++)
		lowest[old[i].leaf] = Min(lowest[old[i].leaf], idem_hint_from_seq(old[i].from));
}

/*
 * Tells the rules from which seq the snapshot may show rows whose hint was not taken.  The hints
 * stay in shared memory: the snapshot may not show their rows yet.
 */
void
relay_commits_pending(RelayWorker *w)
{
	uint64		lowest[IDEM_LEAVES];
	int64		now = relay_now_usec();
	bool		noted = true;

	pending_commits(w, lowest);
	for (int leaf = 0; leaf < IDEM_LEAVES; leaf++)
		if (lowest[leaf] != IDEM_NO_HINT)
			noted &= relay_rules_committing(&w->rules, leaf, idem_seq_from_hint(lowest[leaf]), now);
	for (int i = 0; i < relay_shared->nbackends && noted; i++)
		if (TransactionIdIsValid(counts[i]))
			counted[i] = counts[i];
	if (pg_atomic_read_u32(&relay_slot->sweep) != 0)
		relay_rules_sweep(&w->rules);
}

/* The lowest seq of the transactions that are committing, or whose commit was not heard yet. */
int64
relay_commits_lowest_unheard(void)
{
	uint64		lowest = IDEM_NO_HINT;

	for (int i = 0; i < relay_shared->nbackends; i++)
	{
		IdemCommitting *committing = &relay_shared->committing[i];

		if (pg_atomic_read_u64(&committing->leaves) == 0)
			continue;
		pg_read_barrier();
		if (committing->database == MyDatabaseId)
			lowest = idem_lower_of(lowest, pg_atomic_read_u64(&committing->hint));
	}

	/* a transaction lowers the hints first, and then removes its announcement */
	pg_read_barrier();
	return idem_seq_from_hint(idem_lower_of(lowest, idem_lowest_untaken(relay_slot)));
}

/*
 * Leaves positions for the next worker, at or below every row that is unread, deferred or not marked.  Hints
 * that this worker has not taken stay in shared memory.
 */
void
relay_commits_hand_over(RelayWorker *w)
{
	int64		oldest = relay_rules_oldest(&w->rules, RELAY_SEQ_MIN);

	for (int leaf = 0; leaf < IDEM_LEAVES; leaf++)
		pg_atomic_write_u64(&relay_slot->position[leaf], idem_hint_from_seq(Min(oldest, w->rules.pass[RELAY_FRONT].leaf[leaf].seq)));
	relay_slot->handed_over = w->outbox;
}

/*
 * Starts at the positions of the last worker, if it has left any; to be called before a hint is taken.
 * relay_begin forgets them if the outbox is another table by now.
 */
void
relay_commits_take_over(RelayWorker *w)
{
	w->outbox = relay_slot->handed_over;
	relay_slot->handed_over = InvalidOid;
	if (!OidIsValid(w->outbox))
		return;
	for (int leaf = 0; leaf < IDEM_LEAVES; leaf++)
		relay_rules_start_at(&w->rules, leaf, idem_seq_from_hint(pg_atomic_read_u64(&relay_slot->position[leaf])));
	relay_topics_changed();
}
