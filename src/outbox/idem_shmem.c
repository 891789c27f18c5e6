/*-------------------------------------------------------------------------
 *
 * idem_shmem.c
 *		Shared memory of the launcher and the relays, and waking these processes.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/transam.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/lwlock.h"
#include "storage/shmem.h"

#include "common/compat.h"
#include "common/idem_guc.h"
#include "idem_prepared.h"
#include "idem_shmem.h"

static IdemShared *shared = NULL;
static shmem_request_hook_type prev_shmem_request_hook = NULL;
static shmem_startup_hook_type prev_shmem_startup_hook = NULL;

/* Offset of the array IdemShared.committing points to. */
static Size
committing_offset(void)
{
	return MAXALIGN(add_size(offsetof(IdemShared, relay),
							 mul_size(sizeof(IdemRelay), idem_max_workers)));
}

/* Offset of the array IdemShared.stopped points to. */
static Size
stopped_offset(void)
{
	return MAXALIGN(add_size(committing_offset(), mul_size(sizeof(IdemCommitting), MaxBackends)));
}

/* Entries for stopped topics: enough for all databases that have a worker. */
static int
stopped_entries(void)
{
	return idem_max_workers * IDEM_STOPPED_TOPICS;
}

static Size
shared_size(void)
{
	return add_size(stopped_offset(), mul_size(sizeof(IdemStoppedTopic), stopped_entries()));
}

static void
shmem_request(void)
{
	if (prev_shmem_request_hook)
		prev_shmem_request_hook();
	RequestAddinShmemSpace(shared_size());
	idem_prepared_request();
}

static void
init_relay(IdemRelay *relay)
{
	for (int leaf = 0; leaf < IDEM_LEAVES; leaf++)
	{
		pg_atomic_init_u64(&relay->hint[leaf], IDEM_NO_HINT);
		pg_atomic_init_u64(&relay->position[leaf], 0);
	}
	pg_atomic_init_u64(&relay->oldest, 0);
	SpinLockInit(&relay->old_mutex);
	pg_atomic_init_u32(&relay->sweep, 0);
	pg_atomic_init_u32(&relay->holds_changed, 0);
	pg_atomic_init_u32(&relay->settings_changed, 0);
	pg_atomic_init_u32(&relay->topic_table, InvalidOid);
	pg_atomic_init_u32(&relay->woken, 0);
	SpinLockInit(&relay->mutex);
}

static void
shmem_startup(void)
{
	bool		found;

	if (prev_shmem_startup_hook)
		prev_shmem_startup_hook();

	LWLockAcquire(AddinShmemInitLock, LW_EXCLUSIVE);
	shared = ShmemInitStruct("idem", shared_size(), &found);
	if (!found)
	{
		memset(shared, 0, shared_size());
		shared->layout = IDEM_SHARED_LAYOUT;
		shared->nrelays = idem_max_workers;
		pg_atomic_init_u32(&shared->look, 0);
		for (int i = 0; i < IDEM_CALLS; i++)
			pg_atomic_init_u64(&shared->called[i], 0);
		for (int i = 0; i < shared->nrelays; i++)
			init_relay(&shared->relay[i]);
		shared->nbackends = MaxBackends;
		shared->committing = (IdemCommitting *) ((char *) shared + committing_offset());
		for (int i = 0; i < shared->nbackends; i++)
		{
			pg_atomic_init_u64(&shared->committing[i].leaves, 0);
			pg_atomic_init_u64(&shared->committing[i].hint, IDEM_NO_HINT);
			pg_atomic_init_u32(&shared->committing[i].xid, InvalidTransactionId);
			pg_atomic_init_u32(&shared->committing[i].holds, 0);
		}
		SpinLockInit(&shared->stopped_mutex);
		shared->nstopped = stopped_entries();
		shared->stopped = (IdemStoppedTopic *) ((char *) shared + stopped_offset());
	}
	idem_prepared_startup();
	LWLockRelease(AddinShmemInitLock);

	*(IdemShared **) find_rendezvous_variable(IDEM_SHARED_RENDEZVOUS) = shared;
}

/* Reserves the shared memory.  Called in the postmaster, while shared_preload_libraries is processed. */
void
idem_shmem_init(void)
{
	prev_shmem_request_hook = shmem_request_hook;
	shmem_request_hook = shmem_request;
	prev_shmem_startup_hook = shmem_startup_hook;
	shmem_startup_hook = shmem_startup;
}

/* The shared memory; NULL: the server did not preload the library. */
IdemShared *
idem_shared_memory(void)
{
	return shared;
}

/* The place that this session's database has or had last; NULL: none. */
IdemRelay *
idem_my_relay(void)
{
	if (shared == NULL || !OidIsValid(MyDatabaseId))
		return NULL;
	for (int i = 0; i < shared->nrelays; i++)
		if (shared->relay[i].database == MyDatabaseId)
			return &shared->relay[i];
	return NULL;
}

/* This backend's entry for a transaction that is about to commit, or NULL. */
IdemCommitting *
idem_my_committing(void)
{
	if (shared == NULL || MyProcNumber < 0 || MyProcNumber >= shared->nbackends)
		return NULL;
	return &shared->committing[MyProcNumber];
}

/* Wakes the launcher.  The latch of a PGPROC stays one: at worst its next owner wakes in vain. */
void
idem_launcher_wake(void)
{
	if (shared != NULL && shared->launcher != NULL)
		SetLatch(shared->launcher);
}

/* The call for a database in which the launcher has not started a worker yet, with its flags; 0: none. */
uint64
idem_launcher_called(Oid database)
{
	for (int i = 0; i < IDEM_CALLS; i++)
	{
		uint64		call = pg_atomic_read_u64(&shared->called[i]);

		if ((Oid) call == database)
			return call;
	}
	return 0;
}

/* Puts a call in the place of another one, or of none (0).  False: that is not there. */
static bool
replace_call(uint64 old, uint64 call)
{
	for (int i = 0; i < IDEM_CALLS; i++)
	{
		uint64		expected = old;

		if (pg_atomic_read_u64(&shared->called[i]) == old &&
			pg_atomic_compare_exchange_u64(&shared->called[i], &expected, call))
			return true;
	}
	return false;
}

/* Adds a call, if there is no more room in the place of one that only idem.relay_status needs.  False: there is none. */
static bool
add_call(uint64 call)
{
	if (replace_call(0, call))
		return true;
	for (int i = 0; i < IDEM_CALLS; i++)
	{
		uint64		old = pg_atomic_read_u64(&shared->called[i]);

		if ((old & IDEM_CALL_LATER) && pg_atomic_compare_exchange_u64(&shared->called[i], &old, call))
			return true;
	}
	return false;
}

/* What a call is for; state: that of the last worker there. */
static uint64
make_call(Oid database, IdemRelayState state)
{
	return database | (uint64) state << 33;
}

/*
 * Asks the launcher for a worker in a database.  The worker has the hints of its place or the stored position,
 * so a call tells nothing else, and it stays until a worker is asked for.
 */
void
idem_launcher_call(Oid database, IdemRelayState state)
{
	uint64		call = idem_launcher_called(database);

	if (call != 0 && (call & IDEM_CALL_LATER) == 0)
		return;
	if ((call != 0 && replace_call(call, call & ~IDEM_CALL_LATER)) || add_call(make_call(database, state)) ||
		(pg_atomic_fetch_or_u32(&shared->look, IDEM_LOOK_INTO_ALL) & IDEM_LOOK_INTO_ALL) == 0)
		idem_launcher_wake();
}

/* Notes for idem.relay_status in which state the last worker of a database has ended, if no other one is needed now. */
void
idem_launcher_call_later(Oid database, IdemRelayState state)
{
	(void) replace_call(0, make_call(database, state) | IDEM_CALL_LATER);
}

/*
 * Wakes the worker of this session's database, which may be asleep, or has the launcher start one.
 * relay: its place; NULL: it has none.  Neither allocates nor raises, so that it can be called
 * after a commit.
 */
void
idem_relay_wake(IdemRelay *relay)
{
	Latch	   *latch = NULL;

	if (shared == NULL || !OidIsValid(MyDatabaseId))
		return;
	if (relay != NULL)
	{
		if (pg_atomic_exchange_u32(&relay->woken, 1) == 0)
		{
			SpinLockAcquire(&relay->mutex);
			latch = relay->latch;
			SpinLockRelease(&relay->mutex);
			if (latch != NULL)
				SetLatch(latch);
			else
				idem_launcher_call(MyDatabaseId, RELAY_NOT_RUNNING);
		}
		/* the launcher gives the place to another database first, and looks then whether this one was woken */
		pg_memory_barrier();
		if (relay->database == MyDatabaseId)
			return;
	}
	idem_launcher_call(MyDatabaseId, RELAY_NOT_RUNNING);
}
