/*-------------------------------------------------------------------------
 *
 * sweep_test.c
 *		Functions for tests of the sweep; test builds only.
 *
 * A test makes them with CREATE FUNCTION ... AS 'idem' LANGUAGE C.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "utils/timestamp.h"

#include "common/compat.h"
#include "sweep.h"

/* test_sweep() -> void: has a worker sweep this database, and waits until it has ended. */
PG_FUNCTION_INFO_V1(test_sweep);
Datum
test_sweep(PG_FUNCTION_ARGS)
{
	BackgroundWorker worker = {
		.bgw_name = "idem sweep",
		.bgw_type = "idem sweep",
		.bgw_flags = BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION,
		.bgw_start_time = BgWorkerStart_RecoveryFinished,
		.bgw_restart_time = BGW_NEVER_RESTART,
		.bgw_library_name = "idem",
		.bgw_function_name = "sweep_main",
		.bgw_main_arg = ObjectIdGetDatum(MyDatabaseId),
		.bgw_notify_pid = MyProcPid
	};
	BackgroundWorkerHandle *handle;

	(void) fcinfo;
	if (!RegisterDynamicBackgroundWorker(&worker, &handle))
		elog(ERROR, "no worker is free");
	(void) WaitForBackgroundWorkerShutdown(handle);
	PG_RETURN_VOID();
}

/* test_sweep_next_time(timestamptz) -> timestamptz: when the next daily sweep begins. */
PG_FUNCTION_INFO_V1(test_sweep_next_time);
Datum
test_sweep_next_time(PG_FUNCTION_ARGS)
{
	PG_RETURN_TIMESTAMPTZ(sweep_next_time(PG_GETARG_TIMESTAMPTZ(0)));
}
