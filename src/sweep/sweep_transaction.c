/*-------------------------------------------------------------------------
 *
 * sweep_transaction.c
 *		The transactions of a sweep: one for each part, and what an error in it does.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "commands/trigger.h"
#include "executor/spi.h"
#include "nodes/parsenodes.h"
#include "tcop/pquery.h"
#include "utils/guc.h"
#include "utils/resowner.h"
#include "utils/snapmgr.h"

#include "common/compat.h"
#include "sweep.h"

/* A setting until the end of this transaction. */
void
sweep_set(const char *name, const char *value)
{
	(void) set_config_option(name, value, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0, false);
}

/*
 * Commits.  Statements of a procedure need a snapshot below them, which its portal has.  The worker
 * has no portal, and so begin_part takes one.
 */
void
sweep_commit(void)
{
	if (ActivePortal == NULL && ActiveSnapshotSet())
		PopActiveSnapshot();
	SPI_commit();
}

/* Makes a transaction that has just begun ready for a part of the sweep. */
static void
begin_part(void)
{
	/* where another session was faster, its row is skipped */
	sweep_set("transaction_isolation", "read committed");
	/* triggers that somebody has added run with the rights of the owner */
	sweep_set("search_path", "pg_catalog, pg_temp");
	/* what a crash undoes is done again: so nobody waits for a standby while a leaf is locked */
	sweep_set("synchronous_commit", "off");

	/* waits for who drops the extension; that it is gone ends the sweep */
	(void) idem_relation(IDEM_INBOX_FORGOTTEN);

	/* a foreign key writes to other tables: give way before the server takes the wait for a deadlock */
	sweep_set("lock_timeout", "500ms");
	/* and tells of a row that has to stay now, not when the transaction commits */
	AfterTriggerSetState(makeNode(ConstraintsSetStmt));
	if (ActivePortal == NULL)
		PushActiveSnapshot(GetTransactionSnapshot());
}

/* Runs a part in a subtransaction, as PL/pgSQL does a block with EXCEPTION; gives its error, or NULL. */
static ErrorData *
try_part(SweepPart part, void *arg, bool *more)
{
	MemoryContext context = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;
	ErrorData  *volatile error = NULL;

	BeginInternalSubTransaction(NULL);
	MemoryContextSwitchTo(context);
	PG_TRY();
	{
		*more = part(arg);
		ReleaseCurrentSubTransaction();
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();
		RollbackAndReleaseCurrentSubTransaction();
	}
	PG_END_TRY();
	MemoryContextSwitchTo(context);
	CurrentResourceOwner = owner;

	if (error != NULL && error->sqlerrcode == ERRCODE_QUERY_CANCELED)
		ReThrowError(error);
	return error;
}

/* Runs parts, each in a transaction of its own, until the last one or the first error.  Returns that, or NULL. */
ErrorData *
sweep_try_parts(SweepPart part, void *arg)
{
	ErrorData  *error;
	bool		more = false;

	do
	{
		begin_part();
		error = try_part(part, arg, &more);
		sweep_commit();
	} while (error == NULL && more);
	return error;
}

/*
 * Does the work on a table, each part in a transaction of its own.  An error undoes its part and ends
 * the work on this table, with a warning; false then.
 *
 * Commits before it says a word: a client may be slow to hear it, and nobody else should wait for that.
 */
bool
sweep_parts(const char *table, SweepPart part, void *arg)
{
	ErrorData  *error = sweep_try_parts(part, arg);

	if (error != NULL)
		ereport(WARNING,
				(errcode(error->sqlerrcode),
				 errmsg("\"idem.%s\" keeps expired rows until the next sweep: %s", table, error->message)));
	return error == NULL;
}
