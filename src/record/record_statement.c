/*-------------------------------------------------------------------------
 *
 * record_statement.c
 *		Running statements on the tables of records with the rights of their owner.
 *
 * An application can claim a key without any right on the table, as an INSERT can check a foreign
 * key.  SECURITY DEFINER would do that as well, but costs time in each call, and only some calls
 * need the rights.
 *
 * Statements are constant text.  Their names and operators have a schema, so the search_path does
 * not change what they mean.  It is set to pg_catalog all the same: somebody may have added
 * triggers and constraints, and their functions run with these rights.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "catalog/pg_class.h"
#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/syscache.h"

#include "common/compat.h"
#include "record_statement.h"

/*
 * Becomes the owner of a table, whom no row security holds.  An error puts the
 * caller back by itself.
 */
void
record_rights_take(RecordRights *rights, Oid owner)
{
	GetUserIdAndSecContext(&rights->user, &rights->context);
	SetUserIdAndSecContext(owner, rights->context | SECURITY_LOCAL_USERID_CHANGE | SECURITY_NOFORCE_RLS);
}

void
record_rights_give_back(const RecordRights *rights)
{
	SetUserIdAndSecContext(rights->user, rights->context);
}

/*
 * Pins the search_path, for functions of others that run with the rights of the owner.  Gives
 * the level to end it by, with AtEOXact_GUC; an error ends it by itself.
 */
int
record_path_pin(void)
{
	int			guc_level = NewGUCNestLevel();

	(void) set_config_option("search_path", "pg_catalog, pg_temp", PGC_USERSET, PGC_S_SESSION,
							 GUC_ACTION_SAVE, true, 0, false);
	return guc_level;
}

static Oid
owner_of_records(void)
{
	Oid			owner;
	HeapTuple	tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(idem_relation(IDEM_IDEMPOTENCY)));

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "cache lookup failed for table idem.idempotency");
	owner = ((Form_pg_class) GETSTRUCT(tuple))->relowner;
	ReleaseSysCache(tuple);
	return owner;
}

/*
 * Runs a statement on a table of ours, prepared at its first use in a session.
 * Returns how many rows it gave or wrote.
 */
uint64
record_run(SPIPlanPtr *plan, const char *sql, int nargs, Oid *types, Datum *values,
		   const char *nulls, int expected)
{
	RecordRights rights;
	int			guc_level = record_path_pin();
	int			plans_level = idem_pin_plans();
	int			rc;

	record_rights_take(&rights, owner_of_records());
	idem_prepare(plan, IDEM_IDEMPOTENCY, sql, nargs, types);
	rc = SPI_execute_plan(*plan, values, nulls, false, 0);
	AtEOXact_GUC(true, plans_level);
	AtEOXact_GUC(true, guc_level);
	record_rights_give_back(&rights);
	if (rc != expected)
		elog(ERROR, "unexpected result of a statement on idem.idempotency: %s",
			 SPI_result_code_string(rc));
	return SPI_processed;
}
