/*-------------------------------------------------------------------------
 *
 * launcher/idem_databases.c
 *		Ending the workers of a database for statements that need it for themselves.
 *
 * DROP DATABASE, RENAME, SET TABLESPACE and CREATE DATABASE ... TEMPLATE fail while anybody else is
 * connected to the database.  They must not fail because of a worker of idem.  So when such a
 * statement begins, the launcher ends the worker, and starts no other one until the transaction is
 * over.  The server itself waits some seconds for other sessions to leave.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_database.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "tcop/utility.h"
#include "utils/acl.h"

#include "common/compat.h"
#include "idem_databases.h"
#include "outbox/idem_shmem.h"

static ProcessUtility_hook_type prev_ProcessUtility_hook = NULL;

/* this transaction has made, altered, renamed or dropped a database */
static bool changed = false;

/* The value of an option that is a name; NULL: the statement does not have it. */
static const char *
option(List *options, const char *name)
{
	ListCell   *cell;

	foreach(cell, options)
	{
		DefElem    *element = lfirst_node(DefElem, cell);

		if (strcmp(element->defname, name) == 0 && element->arg != NULL)
			return defGetString(element);
	}
	return NULL;
}

/* The database that a statement needs for itself; NULL: none. */
static const char *
needed_alone(Node *statement)
{
	switch (nodeTag(statement))
	{
		case T_DropdbStmt:
			return castNode(DropdbStmt, statement)->dbname;
		case T_RenameStmt:
			return castNode(RenameStmt, statement)->renameType == OBJECT_DATABASE ? castNode(RenameStmt, statement)->subname : NULL;
		case T_AlterDatabaseStmt:
			return option(castNode(AlterDatabaseStmt, statement)->options, "tablespace") != NULL ?
				castNode(AlterDatabaseStmt, statement)->dbname : NULL;
		case T_CreatedbStmt:
			return option(castNode(CreatedbStmt, statement)->options, "template");
		default:
			return NULL;
	}
}

/*
 * Frees a database from workers until the transaction ends, if the user owns it.  Who does not
 * own it can run none of these statements on it, and so must not stop its events.
 */
static void
free_database(const char *name)
{
	IdemCommitting *mine = idem_my_committing();
	Oid			database = get_database_oid(name, true);

	if (mine == NULL || !OidIsValid(database) || !object_ownercheck(DatabaseRelationId, database, GetUserId()))
		return;
	mine->alone = database;
	/* a worker that starts now sees this, or the launcher sees the worker */
	pg_memory_barrier();
	idem_launcher_wake();
}

static void
utility_hook(PlannedStmt *pstmt, const char *queryString, bool readOnlyTree,
			 ProcessUtilityContext context, ParamListInfo params,
			 QueryEnvironment *queryEnv, DestReceiver *dest, QueryCompletion *qc)
{
	const char *name = needed_alone(pstmt->utilityStmt);

	changed |= name != NULL || IsA(pstmt->utilityStmt, CreatedbStmt) || IsA(pstmt->utilityStmt, AlterDatabaseStmt);
	if (name != NULL)
		free_database(name);
	if (prev_ProcessUtility_hook)
		prev_ProcessUtility_hook(pstmt, queryString, readOnlyTree, context, params, queryEnv, dest, qc);
	else
		standard_ProcessUtility(pstmt, queryString, readOnlyTree, context, params, queryEnv, dest, qc);
}

/*
 * The transaction is over: the launcher looks which databases there are now.  One that is prepared no longer
 * belongs to this session.  Its lock keeps workers away from the database until it ends.
 */
static void
xact_callback(XactEvent event, void *arg)
{
	IdemShared *shared = idem_shared_memory();
	IdemCommitting *mine;

	(void) arg;
	if (!changed || (event != XACT_EVENT_COMMIT && event != XACT_EVENT_ABORT && event != XACT_EVENT_PREPARE))
		return;
	changed = false;
	mine = idem_my_committing();
	/* who may not do it can try as often as they like */
	if (mine == NULL || (event == XACT_EVENT_ABORT && !OidIsValid(mine->alone)))
		return;
	mine->alone = InvalidOid;
	pg_atomic_fetch_or_u32(&shared->look, IDEM_LOOK_LIST);
	idem_launcher_wake();
}

/* Registers the hook; called once per process. */
void
idem_databases_init(void)
{
	RegisterXactCallback(xact_callback, NULL);
	prev_ProcessUtility_hook = ProcessUtility_hook;
	ProcessUtility_hook = utility_hook;
}
