/*-------------------------------------------------------------------------
 *
 * idem_shared.h
 *		What sessions, the launcher and the workers tell each other in shared memory.
 *
 * All of it is hints and figures, which may be lost at any time.  Only the tables are reliable.  The
 * first worker of a database reads from the stored position, so it finds all that was noted here before a crash.
 *
 * The library idem_relay does not link to the library idem.  It finds this struct through a
 * rendezvous variable.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_SHARED_H
#define IDEM_SHARED_H

#include "common/hashfn.h"
#include "datatype/timestamp.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "port/atomics.h"
#include "storage/latch.h"
#include "storage/lock.h"
#include "storage/spin.h"
#include "utils/timestamp.h"

#include "idem_figures.h"

/* leaves of the outbox ring */
#define IDEM_LEAVES				64

/* leaf of the inbox for ids without a time, beside as many of a ring */
#define IDEM_TIMELESS_LEAF		64

/* databases for which the launcher can be called at a time; beyond that it looks into all of them */
#define IDEM_CALLS				1024

/*
 * A call has the oid of the database, a flag, and above it the state in which the last worker there has ended.
 * The flag: that worker could do no more, so no other one is needed now.
 */
#define IDEM_CALL_LATER			(UINT64CONST(1) << 32)
#define IDEM_CALL_STATE(call)	((IdemRelayState) ((call) >> 33))

/* what the launcher has to look at */
#define IDEM_LOOK_LIST			1	/* which databases there are */
#define IDEM_LOOK_INTO_ALL		2	/* what waits in each of them */

/*
 * A row so far behind the relay's position is old: the relay is told where it is, since a hint
 * would have it pass over all that was published since.  There is room for IDEM_OLD_ROWS such
 * places.  One has all rows of a transaction that are no farther apart than IDEM_OLD_GAP: to read
 * the published ones between them takes as long as another read.
 */
#define IDEM_FAR_ROWS			10000
#define IDEM_OLD_ROWS			1000
#define IDEM_OLD_GAP			50

/* hint of a leaf in which nothing was noted */
#define IDEM_NO_HINT			PG_UINT64_MAX

/* rows of a transaction that lie close together in a leaf */
typedef struct IdemOldRows
{
	int64		from;
	int64		upto;
	int			leaf;
} IdemOldRows;

/* what the launcher has to know of a worker, also when that has ended */
typedef struct IdemRelayRun
{
	bool		connected;		/* it has reached its database */
	TimestampTz looked_at;		/* when it had looked for events in the whole outbox; 0: not yet */
	bool		resting;		/* nothing can be published now, nor in the next seconds */
	bool		idle;			/* it has ended, and nothing was left to publish */
	bool		in_vain;		/* it has ended, and could publish nothing of what was left */
	bool		no_extension;	/* the database has no extension idem */
	bool		sweep_missed;	/* the database has missed its daily sweep; the launcher clears this */
	bool		ended;
	TimestampTz settings_at;	/* at its end: when it had last read the settings */
	IdemRelayState state;		/* at its end; until then, what the last worker in the database has logged; or NOT_RUNNING */
} IdemRelayRun;

/*
 * The place of one worker.  The launcher gives it to a database, and to another one when that
 * needs a worker more.
 */
typedef struct IdemRelay
{
	/*
	 * Lowest unpublished seq, but for old rows, that was committed to each leaf
	 * since the worker last looked, as an unsigned number with the order of the
	 * signed one (see idem_hint_from_seq).  Lowered by committing backends, taken
	 * by the worker before its snapshot; atomic, no lock.
	 */
	pg_atomic_uint64 hint[IDEM_LEAVES];

	/* how far each leaf was read, in the same form; written by the worker */
	pg_atomic_uint64 position[IDEM_LEAVES];

	/*
	 * The outbox in which the next worker may start at these positions; invalid: at the stored position.  Set
	 * by a worker that ends in order, cleared by the next one, or by the launcher while none runs.
	 */
	Oid			handed_over;

	/*
	 * No row with a lower seq waits to be published, but for the rows of hint and old; in the same
	 * form, IDEM_NO_HINT: none waits.  Written by the worker, and kept when that ends
	 */
	pg_atomic_uint64 oldest;

	/* old rows that were committed since the worker last looked */
	slock_t		old_mutex;
	int			nold;
	IdemOldRows old[IDEM_OLD_ROWS];

	/* set by backends, cleared by the worker: read the whole outbox */
	pg_atomic_uint32 sweep;

	/*
	 * set by backends, cleared by the worker: idem.paused or parked rows have changed, or rows were
	 * written whose seq the transaction has not drawn
	 */
	pg_atomic_uint32 holds_changed;

	/* likewise: idem.topic has changed */
	pg_atomic_uint32 settings_changed;

	/* oid of idem.topic, 0 until the worker has read it; written by the worker */
	pg_atomic_uint32 topic_table;

	/* set with the latch; who finds it set need not set the latch again */
	pg_atomic_uint32 woken;

	/* protects all that follows */
	slock_t		mutex;
	Oid			database;		/* written by the launcher; InvalidOid: nobody had the place yet */
	uint32		ticket;			/* of the worker that the launcher asked for last: one with another comes too late */
	IdemRelayRun run;			/* written by the worker, cleared by the launcher */
	Latch	   *latch;			/* of the worker's PGPROC; NULL: no worker */
	IdemRelayFigures figures;
} IdemRelay;

/*
 * A transaction that wrote events and is about to commit; one for each backend,
 * written by it alone.  Set before the commit and cleared after the hints are
 * lowered: a snapshot that sees the transaction finds one of the two, and a
 * later event of the same key can't overtake.
 */
typedef struct IdemCommitting
{
	pg_atomic_uint64 leaves;	/* bit n: events in leaf n; 0: nothing is being committed */
	pg_atomic_uint64 hint;		/* lowest unpublished seq; written before leaves */
	pg_atomic_uint32 xid;		/* likewise */
	pg_atomic_uint32 holds;		/* likewise: whether it will set IdemRelay.holds_changed */
	Oid			database;		/* likewise */
	Oid			alone;			/* database in which no worker may be now, for DROP DATABASE and the like */
} IdemCommitting;

typedef struct IdemShared
{
	int			layout;			/* first in every version */
	TimestampTz reloaded_at;	/* when the postmaster last read the settings; written by it alone */
	int			nrelays;		/* idem.max_workers, as of the start */
	int			nbackends;		/* entries of committing; set at start */
	IdemCommitting *committing; /* in shared memory, at one address in all processes */

	/* the launcher: its latch, and what it is told */
	Latch	   *launcher;		/* of its PGPROC; NULL until it first ran */
	pg_atomic_uint32 look;		/* IDEM_LOOK_...: what to look at */
	pg_atomic_uint64 called[IDEM_CALLS];	/* databases that wait for a worker, and flags; 0: a free entry */

	/* stopped topics of all databases: see bgworker/server/slot.c */
	slock_t		stopped_mutex;
	int			nstopped;		/* entries of stopped, free ones included */
	IdemStoppedTopic *stopped;	/* in shared memory, as committing */

	IdemRelay	relay[FLEXIBLE_ARRAY_MEMBER];
} IdemShared;

/* what a worker is told when it starts, in bgw_extra */
typedef struct IdemRelayStart
{
	int			place;			/* index of its IdemRelay */
	uint32		ticket;
	Oid			database;
} IdemRelayStart;

/* Whether this process has missed a reload, since it was being started.  It must hear of the next ones already. */
static inline bool
idem_missed_reload(const IdemShared *shared)
{
	return PgReloadTime < shared->reloaded_at;
}

/*
 * Whether the next worker will find a database in the same state as the last one, unless somebody has mended
 * the cause.  Of pauses, idem.paused tells.
 */
static inline bool
idem_state_lasts(IdemRelayState state)
{
	return state != RELAY_NOT_RUNNING && state != RELAY_RUNNING && state != RELAY_PAUSED;
}

/* Whether a session needs a database without a worker. */
static inline bool
idem_needed_alone(const IdemShared *shared, Oid database)
{
	for (int i = 0; i < shared->nbackends; i++)
		if (((volatile IdemCommitting *) shared->committing)[i].alone == database)
			return true;
	return false;
}

/*
 * The server keeps the library that it was started with, but a relay that starts later
 * may be of a newer one.  Count up whenever something here changes.
 */
#define IDEM_SHARED_LAYOUT		0x1de000f

/* rendezvous variable that holds the IdemShared pointer */
#define IDEM_SHARED_RENDEZVOUS	"idem_shared"

/* order-preserving map from seq to the unsigned hint */
static inline uint64
idem_hint_from_seq(int64 seq)
{
	return (uint64) seq ^ (UINT64CONST(1) << 63);
}

static inline int64
idem_seq_from_hint(uint64 hint)
{
	return (int64) (hint ^ (UINT64CONST(1) << 63));
}

/* Min would read a value in shared memory twice. */
static inline uint64
idem_lower_of(uint64 a, uint64 b)
{
	return Min(a, b);
}

/* The lowest of the hints and old rows that the worker has not taken, in the form of a hint. */
static inline uint64
idem_lowest_untaken(IdemRelay *relay)
{
	uint64		lowest = IDEM_NO_HINT;

	if (pg_atomic_read_u32(&relay->sweep) != 0)
		return idem_hint_from_seq(PG_INT64_MIN);
	for (int leaf = 0; leaf < IDEM_LEAVES; leaf++)
		lowest = idem_lower_of(lowest, pg_atomic_read_u64(&relay->hint[leaf]));
	SpinLockAcquire(&relay->old_mutex);
	for (int i = 0; i < relay->nold; i++)
		lowest = Min(lowest, idem_hint_from_seq(relay->old[i].from));
	SpinLockRelease(&relay->old_mutex);
	return lowest;
}

/*
 * The lock of a topic.  A session has it while it deletes waiting events of the topic, and the worker for a
 * moment before it sends the first one.
 */
static inline void
idem_topic_lock(LOCKTAG *lock, Oid outbox, const char *topic)
{
	SET_LOCKTAG_OBJECT(*lock, MyDatabaseId, outbox, hash_bytes((const unsigned char *) topic, (int) strlen(topic)), 0);
}

/*
 * Named points where a test makes a function or the worker stop or die.  Only
 * test builds have them.
 */
#ifdef IDEM_TEST
#define IDEM_TEST_RENDEZVOUS	"idem_test_point"
typedef void (*IdemTestPoint) (const char *name);

static inline void
IDEM_TEST_POINT(const char *name)
{
	IdemTestPoint *point = (IdemTestPoint *) find_rendezvous_variable(IDEM_TEST_RENDEZVOUS);

	if (*point)
		(*point) (name);
}
#else
#define IDEM_TEST_POINT(name)	((void) 0)
#endif

#endif							/* IDEM_SHARED_H */
