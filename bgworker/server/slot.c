/*-------------------------------------------------------------------------
 *
 * server/slot.c
 *		The worker's slot in shared memory, and its stopped topics there.
 *
 * The list of stopped topics outlasts the worker: the next one in the database goes on with its entries, so
 * the view tells since when events wait.  Each database may have IDEM_STOPPED_TOPICS entries.  There is room for
 * those of all databases that have a worker; an entry of one that has none may give way.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "storage/ipc.h"
#include "utils/guc.h"

#include "common/compat.h"
#include "crashes.h"
#include "server.h"

IdemShared *relay_shared;
IdemRelay  *relay_slot;

/* Notes an orderly end, clears the worker's place in shared memory, and wakes the launcher. */
static void
on_exit_worker(int code, Datum arg)
{
	RelayWorker *w = (RelayWorker *) DatumGetPointer(arg);

	(void) code;

	relay_program_stop();
	relay_crashes_end();
	SpinLockAcquire(&relay_slot->mutex);
	relay_slot->run.ended = true;
	relay_slot->figures = w->figures;
	relay_slot->figures.pid = 0;
	relay_slot->latch = NULL;
	relay_slot->figures.state = RELAY_NOT_RUNNING;
	relay_slot->figures.in_flight = relay_slot->figures.bytes = 0;
	SpinLockRelease(&relay_slot->mutex);
	if (relay_shared->launcher != NULL)
		SetLatch(relay_shared->launcher);
}

/*
 * Takes the place in shared memory that the launcher has given to this worker.  The worker ends here
 * if the launcher has given it up since, or if a session needs the database for itself.
 */
void
relay_slot_take(RelayWorker *w, const IdemRelayStart *start)
{
	bool		late;

	relay_shared = *(IdemShared **) find_rendezvous_variable(IDEM_SHARED_RENDEZVOUS);
	if (relay_shared == NULL)
		elog(FATAL, "idem relay: no shared memory");
	if (relay_shared->layout != IDEM_SHARED_LAYOUT)
	{
		ereport(LOG,
				(errmsg("idem relay: the server has loaded another version of idem"),
				 errhint("Restart the server.")));
		proc_exit(0);
	}
	relay_slot = &relay_shared->relay[start->place];
	if (idem_missed_reload(relay_shared))
		ProcessConfigFile(PGC_SIGHUP);
	SpinLockAcquire(&relay_slot->mutex);
	late = relay_slot->ticket != start->ticket;
	if (!late)
		relay_slot->figures.pid = MyProcPid;
	w->figures = relay_slot->figures;
	w->logged = relay_slot->run.state;
	SpinLockRelease(&relay_slot->mutex);
	if (late)
		proc_exit(0);
	before_shmem_exit(on_exit_worker, PointerGetDatum(w));

	/* such a session is seen here, or the launcher tells the worker to end */
	pg_memory_barrier();
	if (idem_needed_alone(relay_shared, start->database))
		proc_exit(0);
}

/* Takes over what the last worker in this database has left, and lets commits wake this one. */
void
relay_slot_attach(RelayWorker *w)
{
	w->oldest = idem_seq_from_hint(pg_atomic_read_u64(&relay_slot->oldest));
	relay_host_lock_stopped(true);
	for (int i = 0; i < relay_shared->nstopped && w->nstopped < IDEM_STOPPED_TOPICS; i++)
		if (relay_shared->stopped[i].database == MyDatabaseId)
			w->stopped[w->nstopped++] = &relay_shared->stopped[i];
	relay_host_lock_stopped(false);

	SpinLockAcquire(&relay_slot->mutex);
	relay_slot->run.connected = true;
	relay_slot->latch = MyLatch;
	relay_slot->figures = w->figures;
	SpinLockRelease(&relay_slot->mutex);
}

/*
 * Writes the positions into shared memory.  Committing transactions compare their rows with
 * them, to find the old ones.
 */
static void
tell_positions(RelayWorker *w)
{
	for (int leaf = 0; leaf < IDEM_LEAVES; leaf++)
	{
		uint64		hint = idem_hint_from_seq(w->rules.pass[RELAY_FRONT].leaf[leaf].seq);

		if (pg_atomic_read_u64(&relay_slot->position[leaf]) != hint)
			pg_atomic_write_u64(&relay_slot->position[leaf], hint);
	}
}

void
relay_host_show(RelayWorker *w)
{
	tell_positions(w);
	pg_atomic_write_u64(&relay_slot->oldest, idem_hint_from_seq(w->oldest));
	SpinLockAcquire(&relay_slot->mutex);
	relay_slot->figures = w->figures;
	relay_slot->run.state = w->logged;
	SpinLockRelease(&relay_slot->mutex);
	if (w->scanned && relay_slot->run.looked_at == 0)
		relay_slot->run.looked_at = GetCurrentTimestamp();
}

void
relay_host_lock_stopped(bool lock)
{
	if (lock)
		SpinLockAcquire(&relay_shared->stopped_mutex);
	else
		SpinLockRelease(&relay_shared->stopped_mutex);
}

/* Whether an entry is free, or can be taken: its database has no worker, and is not about to get one. */
static bool
can_take(const IdemShared *shared, const IdemStoppedTopic *entry)
{
	for (int p = 0; p < shared->nrelays && OidIsValid(entry->database); p++)
		if (shared->relay[p].database == entry->database && !shared->relay[p].run.ended)
			return false;
	return true;
}

/* An entry for another topic, if possible a free one; NULL: there is none. */
static IdemStoppedTopic *
choose_entry(const IdemShared *shared)
{
	IdemStoppedTopic *other = NULL;

	for (int i = 0; i < shared->nstopped; i++)
	{
		IdemStoppedTopic *entry = &shared->stopped[i];

		if (!OidIsValid(entry->database))
			return entry;
		if (other == NULL && can_take(shared, entry))
			other = entry;
	}
	return other;
}

IdemStoppedTopic *
relay_host_add_stopped(const IdemStoppedTopic *added)
{
	IdemStoppedTopic *entry = NULL;
	bool		taken = false;

	while (!taken && (entry = choose_entry(relay_shared)) != NULL)
	{
		relay_host_lock_stopped(true);
		taken = can_take(relay_shared, entry); /* another worker may have been faster */
		if (taken)
		{
			*entry = *added;
			entry->database = MyDatabaseId;
		}
		relay_host_lock_stopped(false);
	}
	return entry;
}

bool
relay_host_begin_topic(RelayWorker *w, const char *name, IdemStoppedTopic *entry)
{
	LOCKTAG		lock;
	bool		may_begin;

	StartTransactionCommand();
	IDEM_TEST_POINT("relay-begin-topic");
	idem_topic_lock(&lock, w->outbox, name);
	may_begin = LockAcquire(&lock, ShareLock, false, true) != LOCKACQUIRE_NOT_AVAIL;
	if (may_begin && entry != NULL)
	{
		relay_host_lock_stopped(true);
		entry->unsent = false;
		relay_host_lock_stopped(false);
	}
	CommitTransactionCommand();
	return may_begin;
}
