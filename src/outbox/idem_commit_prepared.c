/*-------------------------------------------------------------------------
 *
 * idem_commit_prepared.c
 *		Finding out what a prepared transaction has to tell the relay when it commits.
 *
 * The rows of a prepared transaction become visible at COMMIT PREPARED, maybe of another session.
 * That session looks for the notes of the transaction: see idem_prepared.c.
 *
 * The apply worker of logical replication commits prepared transactions without a statement, and no
 * callback is told.  It hears of the commit by an invalidation message.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/twophase.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "replication/logicalworker.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/timestamp.h"

#include "common/compat.h"
#include "idem_commit_prepared.h"
#include "catalog/idem_relation.h"
#include "idem_shmem.h"

/* how many milliseconds the notes of a prepared transaction are waited for, if it has any */
#define NOTES_TRIES		10

/* ---- COMMIT PREPARED ---- */

/*
 * The id of the prepared transaction of a name, if this user may commit it.  Any role can try to
 * commit what is not there, as often as it likes.
 */
static TransactionId
committable(const char *gid)
{
	Oid			types[3] = {TEXTOID, OIDOID, OIDOID};
	Datum		values[3] = {CStringGetTextDatum(gid), ObjectIdGetDatum(GetUserId()), ObjectIdGetDatum(MyDatabaseId)};
	TransactionId xid = InvalidTransactionId;
	bool		isnull;

	if (max_prepared_xacts == 0)
		return xid;
	SPI_connect();
	if (SPI_execute_with_args("SELECT p.transaction FROM pg_catalog.pg_prepared_xact() AS p"
							  " WHERE p.gid OPERATOR(pg_catalog.=) $1 AND p.dbid OPERATOR(pg_catalog.=) $3 AND (p.ownerid OPERATOR(pg_catalog.=) $2 OR"
							  " (SELECT r.rolsuper FROM pg_catalog.pg_roles AS r WHERE r.oid OPERATOR(pg_catalog.=) $2))",
							  3, types, values, NULL, false, 1) != SPI_OK_SELECT)
		elog(ERROR, "could not look for a prepared transaction");
	if (SPI_processed > 0)
		xid = DatumGetTransactionId(SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1, &isnull));
	SPI_finish();
	return xid;
}

/*
 * Gives the notes of a prepared transaction that is about to commit.  False: they are not known, and it
 * may have written to any leaf; notes->xid is its id then, or invalid if the statement will fail.
 */
bool
idem_find_prepared(const char *gid, IdemNotes *notes)
{
	if (idem_prepared_get(gid, notes))
		return true;
	notes->xid = idem_shared_memory() == NULL ? InvalidTransactionId : committable(gid);
	if (!TransactionIdIsValid(notes->xid))
		return false;
	/* it is there to be seen a moment before its notes are */
	for (int tries = 0; tries < NOTES_TRIES; tries++)
	{
		if (idem_prepared_get(gid, notes))
			return true;
		CHECK_FOR_INTERRUPTS();
		pg_usleep(1000);
	}
	return false;
}

/* ---- the apply worker ---- */

/*
 * The apply worker is about to prepare a transaction with events.  Invalidation messages stay with
 * a prepared transaction, and reach all processes when it commits: see hear_table.  So the table
 * that no statement of a user depends on is invalidated.
 */
void
idem_before_prepare(void)
{
	Oid			table = idem_relation_by_name(IDEM_TOPIC);

	if (OidIsValid(table))
		CacheInvalidateRelcacheByRelid(table);
}

/*
 * A relation was invalidated, or all were.  If an apply worker hears that it is
 * idem.topic, it may have committed a prepared transaction.  Must not allocate or
 * raise, and there may be no transaction.
 *
 * All are invalidated when a process has missed messages, which any role can bring about.  So a
 * sweep for that reason waits until a minute after the last one.
 */
static void
hear_table(Datum arg, Oid relation)
{
	static TimestampTz swept_at = 0;
	static bool owed = false;
	IdemRelay  *relay;
	TimestampTz now;
	Oid			table;
	bool		told;

	(void) arg;
	if (!IsLogicalWorker() || max_prepared_xacts == 0 || idem_shared_memory() == NULL)
		return;
	relay = idem_my_relay();
	/* not known yet: the relay is about to read, maybe with a snapshot it has */
	table = relay != NULL ? pg_atomic_read_u32(&relay->topic_table) : InvalidOid;
	told = OidIsValid(relation) && (relation == table || !OidIsValid(table));
	owed |= !OidIsValid(relation);
	if (!told && !owed)
		return;
	now = GetCurrentTimestamp();
	if (!told && now - swept_at < USECS_PER_MINUTE)
		return;
	owed = false;
	swept_at = now;
	if (relay != NULL)
		pg_atomic_write_u32(&relay->sweep, 1);
	pg_write_barrier();
	idem_relay_wake(relay);
}

/* Registers the callback; called once per process. */
void
idem_commit_prepared_init(void)
{
	CacheRegisterRelcacheCallback(hear_table, (Datum) 0);
}
