/*-------------------------------------------------------------------------
 *
 * idem_failover.c
 *		What sessions do so that their answers survive a crash or a failover.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <sys/stat.h>

#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "commands/sequence.h"
#include "miscadmin.h"
#include "postmaster/interrupt.h"
#include "storage/latch.h"
#include "storage/lmgr.h"
#include "utils/fmgrprotos.h"
#include "utils/guc.h"
#include "utils/wait_event.h"

#include "common/compat.h"
#include "common/idem_clock.h"
#include "idem_failover.h"
#include "idem_standby.h"

/* ---- flushing the commit ---- */

static bool commits_durably = false;

/*
 * Has the commit of this transaction flushed, here and on a synchronous standby, even with synchronous_commit = off.
 * A session that has chosen "local" keeps that.  ForceSyncCommit would not wait for the standby.  It also marks the
 * commit record, and a standby then fsyncs pg_control when it replays each of them.
 */
void
idem_commit_durably(void)
{
	commits_durably = true;
}

/*
 * The setting is raised last, when no savepoint, function or SET can undo that.  A prepared transaction is always
 * flushed.
 */
static void
flush_at_commit(XactEvent event, void *arg)
{
	(void) arg;
	if (commits_durably && event == XACT_EVENT_PRE_COMMIT && synchronous_commit == SYNCHRONOUS_COMMIT_OFF)
		(void) set_config_option("synchronous_commit", "on", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL,
								 true, ERROR, false);
	commits_durably = false;
}

/* ---- waiting for the standby ---- */

/* the WAL as of this transaction's last "done before"; invalid: it gave no such answer */
static XLogRecPtr answered_at = InvalidXLogRecPtr;

/* A cancel is an error, and so is the deadline (57014).  A reload can end the wait, as it ends a COMMIT's. */
static void
wait_for(XLogRecPtr position, bool slots, TimestampTz deadline)
{
	TimestampTz begun = idem_now();

	XLogFlush(position);
	while (idem_standby_flushed(slots) < position)
	{
		if (idem_now() >= deadline)
			ereport(ERROR,
					(errcode(ERRCODE_QUERY_CANCELED),
					 errmsg("the standby did not confirm the claim before the deadline of its call"),
					 errhint("Do not make the call: a failover could forget it. See pg_stat_replication.")));
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH,
						 idem_standby_pause(idem_now() - begun), WAIT_EVENT_SYNC_REP);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
		if (ConfigReloadPending)
		{
			ConfigReloadPending = false;
			ProcessConfigFile(PGC_SIGHUP);
		}
	}
}

/* Waits until the standbys have all that this session has seen. */
void
idem_wait_for_standby(TimestampTz deadline)
{
	if (idem_standby_flushed(true) != IDEM_NO_STANDBY)
		wait_for(idem_wal_end(), true, deadline);
}

/*
 * The caller is told that something was done before.  Such a transaction may write nothing, and then its commit
 * would not wait for the standby by itself.
 */
void
idem_note_answer(void)
{
	if (idem_standby_flushed(false) != IDEM_NO_STANDBY)
		answered_at = idem_wal_end();
}

/*
 * note_answer() -> void
 *
 * The same, for functions in SQL.
 */
PG_FUNCTION_INFO_V1(note_answer);
Datum
note_answer(PG_FUNCTION_ARGS)
{
	(void) fcinfo;
	idem_note_answer();
	PG_RETURN_VOID();
}

static void
at_transaction_end(XactEvent event, void *arg)
{
	XLogRecPtr	position = answered_at;

	(void) arg;
	answered_at = InvalidXLogRecPtr;
	if (position != InvalidXLogRecPtr && (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE) &&
		synchronous_commit != SYNCHRONOUS_COMMIT_LOCAL_FLUSH)
		wait_for(position, false, DT_NOEND);
}

/* Called after the other callbacks are registered, so that the wait for the standby runs before them. */
void
idem_failover_init(void)
{
	RegisterXactCallback(flush_at_commit, NULL);
	RegisterXactCallback(at_transaction_end, NULL);
}

/* ---- attempt numbers ---- */

static int64
unix_usec(TimestampTz time)
{
	return time - time_t_to_timestamptz(0);
}

/* When this timeline began, which is when its history file was written; 0: no promotion has begun it. */
static int64
promoted_at(void)
{
	static int64 known = 0;
	char		path[MAXPGPATH];
	struct stat file;

	if (known != 0 || GetWALInsertionTimeLine() == 1)
		return known;
	TLHistoryFilePath(path, GetWALInsertionTimeLine());
	if (stat(path, &file) == 0)
		known = file.st_mtime * USECS_PER_SEC + file.st_mtim.tv_nsec / 1000;
	else
		known = unix_usec(PgStartTime);
	return known;
}

/*
 * The next attempt number.  The old primary may have issued numbers that never arrived here.  Numbers grow more
 * slowly than the clock in microseconds, so after a promotion they continue from that.
 */
int64
idem_next_attempt(Oid sequence)
{
	int64		attempt = nextval_internal(sequence, false);
	int64		lowest = promoted_at();
	Oid			user;
	int			context;

	if (attempt >= lowest)
		return attempt;

	/* only the first one sets it, or it could go back */
	LockDatabaseObject(RelationRelationId, sequence, 0, ExclusiveLock);
	if (nextval_internal(sequence, false) < lowest)
	{
		int64		now = unix_usec(GetCurrentTimestamp());

		GetUserIdAndSecContext(&user, &context);
		SetUserIdAndSecContext(BOOTSTRAP_SUPERUSERID, context | SECURITY_LOCAL_USERID_CHANGE);
		DirectFunctionCall2(setval_oid, ObjectIdGetDatum(sequence), Int64GetDatum(Max(now, lowest)));
		SetUserIdAndSecContext(user, context);
	}
	UnlockDatabaseObject(RelationRelationId, sequence, 0, ExclusiveLock);
	return nextval_internal(sequence, false);
}
