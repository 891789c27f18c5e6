/*-------------------------------------------------------------------------
 *
 * compat.h
 *		Differences between the supported major versions of the server.
 *
 * No other file looks at PG_VERSION_NUM.  The code uses the names of the newest version, and this
 * file defines them for older ones.  So when an old version is no longer supported, lines are
 * deleted only here.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_COMPAT_H
#define IDEM_COMPAT_H

#if PG_VERSION_NUM < 150000
#error "idem needs PostgreSQL 15 or later"
#endif

/* 16 keeps the permissions of a range table beside it */
#if PG_VERSION_NUM < 160000
#define addRTEPermissionInfo(permissions, rte) ((void) (permissions))
#else
#include "parser/parse_relation.h"
#endif

/* a macro of a function's name has to come behind its declaration */
#if PG_VERSION_NUM < 190000
#include "access/genam.h"
#include "access/tableam.h"
#include "executor/executor.h"
#include "utils/relcache.h"
#endif

/* 18 wants to know which relations of it are left after pruning */
#if PG_VERSION_NUM < 160000
#define ExecInitRangeTable(estate, table, permissions, unpruned) ExecInitRangeTable(estate, table)
#elif PG_VERSION_NUM < 180000
#define ExecInitRangeTable(estate, table, permissions, unpruned) ExecInitRangeTable(estate, table, permissions)
#endif

/* 18 counts the searches of an index scan, 19 has flags for it */
#if PG_VERSION_NUM < 180000
#define index_beginscan(table, index, snapshot, instrument, nkeys, norderbys, flags) \
	index_beginscan(table, index, snapshot, nkeys, norderbys)
#elif PG_VERSION_NUM < 190000
#define index_beginscan(table, index, snapshot, instrument, nkeys, norderbys, flags) \
	index_beginscan(table, index, snapshot, instrument, nkeys, norderbys)
#endif

/* 19 has flags for a table scan */
#if PG_VERSION_NUM < 190000
#define table_beginscan(table, snapshot, nkeys, keys, flags) table_beginscan(table, snapshot, nkeys, keys)
#endif

/* 18 knows deferrable primary keys */
#if PG_VERSION_NUM < 180000
#define RelationGetPrimaryKeyIndex(table, deferrable_ok) RelationGetPrimaryKeyIndex(table)
#endif

/* 16 declares the parameters of a walker; without that, C23 takes it for a function that has none */
#if PG_VERSION_NUM < 160000
#include "nodes/nodeFuncs.h"
#define expression_tree_walker(node, walker, context) \
	expression_tree_walker(node, (bool (*) ()) (void (*) (void)) (walker), context)
#endif

/* 18 tells these from the expressions of NOT NULL constraints */
#if PG_VERSION_NUM < 180000
#define ri_CheckConstraintExprs ri_ConstraintExprs
#endif

/* 18 has it before the declaration */
#if PG_VERSION_NUM < 180000
#define pg_noreturn pg_attribute_noreturn()
#endif

/* 16 moved the macros for varlena values into a header of their own */
#if PG_VERSION_NUM >= 160000
#include "varatt.h"
#endif

/* 16 asks for the owner of any object in one way */
#if PG_VERSION_NUM < 160000
#include "catalog/pg_database_d.h"
#include "utils/acl.h"
#define object_ownercheck(catalog, object, role) \
	((catalog) == DatabaseRelationId ? pg_database_ownercheck(object, role) : pg_class_ownercheck(object, role))
#endif

/* 17 has a right to VACUUM and ANALYZE */
#if PG_VERSION_NUM < 170000
#define ACL_MAINTAIN ACL_NO_RIGHTS
#endif

/* 16 has it */
#if PG_VERSION_NUM < 160000
#include "utils/palloc.h"
static inline void *
repalloc0(void *pointer, Size old_size, Size size)
{
	char	   *moved = repalloc(pointer, size);

	memset(moved + old_size, 0, size - old_size);
	return moved;
}
#endif

/* 17 numbers processes from zero, and calls it so */
#if PG_VERSION_NUM < 170000
#include "storage/backendid.h"
#define MyProcNumber (MyBackendId - 1)
#endif

/* 17 lets an extension name its wait events */
#if PG_VERSION_NUM < 170000
#include "utils/wait_event.h"
#define WaitEventExtensionNew(name) PG_WAIT_EXTENSION
#endif

/* 19 knows the user of a replication slot by its number */
#if PG_VERSION_NUM < 190000
#define SlotIsActive(slot) ((slot)->active_pid != 0)
#else
#define SlotIsActive(slot) ((slot)->active_proc != INVALID_PROC_NUMBER)
#endif

#endif							/* IDEM_COMPAT_H */
