/*-------------------------------------------------------------------------
 *
 * launcher/start_worker.c
 *		Asking the server for a background worker.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/timestamp.h"

#include "common/compat.h"
#include "start_worker.h"

/* workers that have just ended still count for a moment, so the log tells only after this time that there is no room */
#define TELL_AFTER		(10 * USECS_PER_SEC)

/* Notes that the server had no room, and logs it if that lasts. */
static void
note_failure(WorkerKind *kind)
{
	TimestampTz now = GetCurrentTimestamp();

	if (kind->failing_since == 0)
		kind->failing_since = now;
	if (kind->told || now - kind->failing_since < TELL_AFTER)
		return;
	kind->told = true;
	ereport(WARNING,
			(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
			 errmsg("idem: no background worker is free, and %s", kind->waits),
			 errhint("Raise max_worker_processes, and restart the server.")));
}

/*
 * Asks for a worker in a database.  extra: what else it is told, up to BGW_EXTRALEN bytes.  handle: if it is not NULL, it
 * is set, and the launcher is woken when the worker starts and ends.  False: the server has no room for one.
 */
bool
start_worker(WorkerKind *kind, const Database *where, const void *extra, size_t size, BackgroundWorkerHandle **handle)
{
	BackgroundWorker worker;

	memset(&worker, 0, sizeof(worker));
	worker.bgw_flags = BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION;
	worker.bgw_start_time = BgWorkerStart_RecoveryFinished;
	worker.bgw_restart_time = BGW_NEVER_RESTART;
	worker.bgw_notify_pid = handle != NULL ? MyProcPid : 0;
	worker.bgw_main_arg = ObjectIdGetDatum(where->oid);
	strlcpy(worker.bgw_library_name, kind->library, sizeof(worker.bgw_library_name));
	strlcpy(worker.bgw_function_name, kind->function, sizeof(worker.bgw_function_name));
	snprintf(worker.bgw_name, sizeof(worker.bgw_name), "%s for database %s", kind->type, where->name);
	strlcpy(worker.bgw_type, kind->type, sizeof(worker.bgw_type));
	if (size > 0)
		memcpy(worker.bgw_extra, extra, size);
	if (!RegisterDynamicBackgroundWorker(&worker, handle))
	{
		note_failure(kind);
		return false;
	}
	kind->failing_since = 0;
	kind->told = false;
	return true;
}
