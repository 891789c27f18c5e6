/*-------------------------------------------------------------------------
 *
 * launcher/databases.c
 *		The databases that the launcher knows.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/heapam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/pg_database.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include "common/compat.h"
#include "databases.h"
#include "common/idem_guc.h"
#include "outbox/idem_shmem.h"

Database   *database;
int			ndatabases = 0;
static int	room = 0;

/* The entry of a database; NULL: there is none. */
Database *
find_database(Oid oid)
{
	for (int i = 0; i < ndatabases; i++)
		if (database[i].oid == oid)
			return &database[i];
	return NULL;
}

/* Takes a database into the list.  Once it is chosen, it waits for a worker that looks into it. */
static void
list_database(const FormData_pg_database *form, bool chosen)
{
	Database   *entry = find_database(form->oid);

	if (entry == NULL)
	{
		if (ndatabases == room)
		{
			room = room * 2 + 16;
			database = database == NULL ? MemoryContextAlloc(TopMemoryContext, room * sizeof(Database)) :
				repalloc(database, room * sizeof(Database));
		}
		entry = &database[ndatabases++];
		*entry = (Database) {.oid = form->oid};
	}
	if (chosen && !entry->chosen)
	{
		entry->waits_since = GetCurrentTimestamp();
		idem_launcher_call(form->oid, RELAY_NOT_RUNNING);	/* idem.relay_status shows that it waits */
	}
	entry->chosen = chosen;
	entry->there = true;
	strlcpy(entry->name, NameStr(form->datname), sizeof(entry->name));
}

/* Whether a name is among those of idem.databases, and removes it there. */
static bool
take_name(List **names, const char *name)
{
	ListCell   *cell;

	foreach(cell, *names)
		if (strcmp(lfirst(cell), name) == 0)
		{
			*names = foreach_delete_current(*names, cell);
			return true;
		}
	return false;
}

/* Logs the names of idem.databases that fit no database, once for each value of the setting. */
static void
log_names(List *names)
{
	static char *logged = NULL;
	ListCell   *cell;

	if (logged != NULL && strcmp(logged, idem_databases) == 0)
		return;
	if (logged != NULL)
		pfree(logged);
	logged = MemoryContextStrdup(TopMemoryContext, idem_databases);
	foreach(cell, names)
		ereport(WARNING,
				(errmsg("idem: database \"%s\" of idem.databases does not exist", (char *) lfirst(cell)),
				 errhint("List full names, or \"*\" for all databases; patterns are not supported. A database that is not listed publishes nothing.")));
}

/*
 * Lists the databases, and chooses those of idem.databases.  "*" are all that one can connect to but
 * templates: a worker there would make CREATE DATABASE fail.
 */
void
list_databases(void)
{
	List	   *names = idem_database_list();
	bool		all = take_name(&names, "*");
	Relation	catalog;
	TableScanDesc scan;
	HeapTuple	tuple;

	for (int i = 0; i < ndatabases; i++)
		database[i].there = false;
	StartTransactionCommand();
	(void) GetTransactionSnapshot();
	catalog = table_open(DatabaseRelationId, AccessShareLock);
	scan = table_beginscan_catalog(catalog, 0, NULL);
	while ((tuple = heap_getnext(scan, ForwardScanDirection)) != NULL)
	{
		Form_pg_database form = (Form_pg_database) GETSTRUCT(tuple);
		bool		named = take_name(&names, NameStr(form->datname));

		/* a limit below -1 marks what an interrupted DROP DATABASE has left */
		list_database(form, form->datallowconn && form->datconnlimit >= -1 && (named || (all && !form->datistemplate)));
	}
	table_endscan(scan);
	table_close(catalog, AccessShareLock);
	log_names(names);
	CommitTransactionCommand();
}
