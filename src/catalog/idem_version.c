/*-------------------------------------------------------------------------
 *
 * idem_version.c
 *		The version of the extension's SQL objects in this database.
 *
 * The library may have another version: see "Versions side by side" in docs/design.md.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/namespace.h"
#include "catalog/pg_extension.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/syscache.h"

#include "common/compat.h"
#include "idem_version.h"

/* The version of the extension in this database; NULL: it is not there. */
char *
idem_installed_version(void)
{
	Relation	table = table_open(ExtensionRelationId, AccessShareLock);
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple	tuple;
	char	   *version = NULL;

	ScanKeyInit(&key, Anum_pg_extension_extname, BTEqualStrategyNumber, F_NAMEEQ, CStringGetDatum("idem"));
	scan = systable_beginscan(table, ExtensionNameIndexId, true, NULL, 1, &key);
	tuple = systable_getnext(scan);
	if (HeapTupleIsValid(tuple))
	{
		bool		isnull;

		version = TextDatumGetCString(heap_getattr(tuple, Anum_pg_extension_extversion, RelationGetDescr(table), &isnull));
	}
	systable_endscan(scan);
	table_close(table, AccessShareLock);
	return version;
}

/* 1.2.3 as a number that grows with the version. */
int64
idem_version_number(const char *version)
{
	int			part[3] = {0, 0, 0};

	(void) sscanf(version, "%d.%d.%d", &part[0], &part[1], &part[2]);
	return (part[0] * INT64CONST(1000) + part[1]) * 1000 + part[2];
}

/*
 * Refuses (55000) to work with the SQL of release 0.1.0, which alone lacks the type idem.id.  It
 * declares some of our symbols with other arguments and results: those call this before they touch any.
 */
void
idem_check_version(void)
{
	if (!SearchSysCacheExists2(TYPENAMENSP, CStringGetDatum("id"), ObjectIdGetDatum(get_namespace_oid("idem", true))) &&
		idem_installed_version() != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("this database has idem %s, which is too old for the library of idem %s", idem_installed_version(), IDEM_VERSION),
				 errhint("Run ALTER EXTENSION idem UPDATE in this database. docs/upgrading.md has the steps.")));
}

/* Symbols that only that SQL names. */
#define ONLY_IN_0_1_0(symbol) \
	Datum symbol(PG_FUNCTION_ARGS) \
	{ \
		idem_check_version(); \
		elog(ERROR, "function %u belongs to idem 0.1.0", fcinfo->flinfo->fn_oid); \
	}

PG_FUNCTION_INFO_V1(idem_hash_key_add);
ONLY_IN_0_1_0(idem_hash_key_add)
PG_FUNCTION_INFO_V1(idem_hash_key_import);
ONLY_IN_0_1_0(idem_hash_key_import)
PG_FUNCTION_INFO_V1(idem_hash_key_retire);
ONLY_IN_0_1_0(idem_hash_key_retire)
