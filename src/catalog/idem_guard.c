/*-------------------------------------------------------------------------
 *
 * idem_guard.c
 *		Refusing ALTER TABLE and similar statements on tables of idem before they lock a table, if
 *		the user has no right to run them.
 *
 * For these statements, the server locks the table first, and checks the user's rights after that.
 * Suppose that one session has written an event and not committed yet.  A user without any right
 * could then run such a statement, which waits for the lock, and all others who write events would
 * wait behind it.  So the rights are checked here, before the lock.  The error is the server's own.
 *
 * After the server has waited for a lock, it looks up the name again.  By then, a table of the
 * user's own that came first in the search_path may be gone.  So a name without a schema counts as
 * the name of idem's table as soon as the schema idem is in the search_path.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_database.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"

#include "common/compat.h"
#include "idem_guard.h"
#include "idem_member.h"

static ProcessUtility_hook_type prev_ProcessUtility_hook = NULL;

/* The table of idem that a name may mean, or the table of an index; invalid: none. */
static Oid
table_of(const RangeVar *name)
{
	Oid			schema = get_namespace_oid("idem", true);
	Oid			found;
	char		kind;

	if (!OidIsValid(schema) ||
		(name->schemaname != NULL ? strcmp(name->schemaname, "idem") != 0 : !list_member_oid(fetch_search_path(false), schema)))
		return InvalidOid;
	found = get_relname_relid(name->relname, schema);
	kind = OidIsValid(found) ? get_rel_relkind(found) : RELKIND_RELATION;
	if (kind == RELKIND_INDEX || kind == RELKIND_PARTITIONED_INDEX)
		found = IndexGetRelation(found, true);
	return OidIsValid(found) && idem_is_member(found) ? found : InvalidOid;
}

static void
require_owner(const RangeVar *name)
{
	Oid			table = table_of(name);

	if (OidIsValid(table) && !object_ownercheck(RelationRelationId, table, GetUserId()))
		aclcheck_error(ACLCHECK_NOT_OWNER, OBJECT_TABLE, name->relname);
}

/* Raises an error if the user has a right on neither the table nor one of its columns. */
static void
require_right(const RangeVar *name, AclMode right)
{
	Oid			table = table_of(name);

	if (OidIsValid(table) && pg_class_aclcheck(table, GetUserId(), right) != ACLCHECK_OK &&
		pg_attribute_aclcheck_all(table, GetUserId(), right, ACLMASK_ANY) != ACLCHECK_OK)
		aclcheck_error(ACLCHECK_NO_PRIV, OBJECT_TABLE, name->relname);
}

/* The foreign keys of a column or a constraint, in CREATE or ALTER TABLE. */
static void
check_foreign_keys(Node *element)
{
	List	   *constraints = NIL;
	ListCell   *cell;

	if (element != NULL && IsA(element, ColumnDef))
		constraints = castNode(ColumnDef, element)->constraints;
	else if (element != NULL && IsA(element, Constraint))
		constraints = list_make1(element);
	foreach(cell, constraints)
	{
		const Constraint *constraint = lfirst_node(Constraint, cell);

		if (constraint->contype == CONSTR_FOREIGN)
			require_right(constraint->pktable, ACL_REFERENCES);
	}
}

static void
check_alter_table(const AlterTableStmt *statement)
{
	ListCell   *cell;

	foreach(cell, statement->cmds)
	{
		const AlterTableCmd *command = lfirst_node(AlterTableCmd, cell);

		switch (command->subtype)
		{
			case AT_AttachPartition:
			case AT_DetachPartition:
			case AT_DetachPartitionFinalize:
				require_owner(castNode(PartitionCmd, command->def)->name);
				break;
			case AT_AddInherit:
			case AT_DropInherit:
				require_owner(castNode(RangeVar, command->def));
				break;
			case AT_AddColumn:
			case AT_AddConstraint:
				check_foreign_keys(command->def);
				break;
			default:
				break;
		}
	}
}

/* The foreign keys of a new table, and the tables that it inherits from or becomes a partition of. */
static void
check_create_table(const CreateStmt *statement)
{
	ListCell   *cell;

	foreach(cell, statement->tableElts)
		check_foreign_keys(lfirst(cell));
	foreach(cell, statement->inhRelations)
		require_owner(lfirst_node(RangeVar, cell));
}

/* VACUUM and ANALYZE look at the rights on a partition when they have locked it. */
static void
check_vacuum(const VacuumStmt *statement)
{
	ListCell   *cell;

	if (object_ownercheck(DatabaseRelationId, MyDatabaseId, GetUserId()))
		return;
	foreach(cell, statement->rels)
	{
		const RangeVar *name = lfirst_node(VacuumRelation, cell)->relation;
		Oid			table = name != NULL ? table_of(name) : InvalidOid;

		if (OidIsValid(table) && pg_class_aclcheck(table, GetUserId(), ACL_MAINTAIN) != ACLCHECK_OK)
			require_owner(name);
	}
}

/* The table of COMMENT or SECURITY LABEL, or of what is commented on. */
static void
check_described(ObjectType type, Node *object)
{
	List	   *names;

	switch (type)
	{
		case OBJECT_TABLE:
		case OBJECT_INDEX:
		case OBJECT_VIEW:
			names = castNode(List, object);
			break;
		case OBJECT_COLUMN:
		case OBJECT_POLICY:
		case OBJECT_RULE:
		case OBJECT_TABCONSTRAINT:
		case OBJECT_TRIGGER:
			/* behind the name of the table is that of the object */
			names = list_truncate(list_copy(castNode(List, object)), list_length(castNode(List, object)) - 1);
			break;
		default:
			return;
	}
	if (names != NIL)
		require_owner(makeRangeVarFromNameList(names));
}

/* Looks at statements that lock a table before the server looks at the rights. */
static void
check_statement(Node *statement)
{
	ListCell   *cell;

	switch (nodeTag(statement))
	{
		case T_CreateTrigStmt:
			require_right(castNode(CreateTrigStmt, statement)->relation, ACL_TRIGGER);
			break;
		case T_RuleStmt:
			require_owner(castNode(RuleStmt, statement)->relation);
			break;
		case T_AlterTableStmt:
			check_alter_table(castNode(AlterTableStmt, statement));
			break;
		case T_CreateStmt:
		case T_CreateForeignTableStmt:	/* begins with a CreateStmt */
			check_create_table((CreateStmt *) statement);
			break;
		case T_AlterObjectDependsStmt:
			if (castNode(AlterObjectDependsStmt, statement)->relation != NULL)
				require_owner(castNode(AlterObjectDependsStmt, statement)->relation);
			break;
		case T_VacuumStmt:
			check_vacuum(castNode(VacuumStmt, statement));
			break;
		case T_CommentStmt:
			check_described(castNode(CommentStmt, statement)->objtype, castNode(CommentStmt, statement)->object);
			break;
		case T_SecLabelStmt:
			check_described(castNode(SecLabelStmt, statement)->objtype, castNode(SecLabelStmt, statement)->object);
			break;
		case T_CreateStatsStmt:
			foreach(cell, castNode(CreateStatsStmt, statement)->relations)
				if (IsA(lfirst(cell), RangeVar))
					require_owner(lfirst(cell));
			break;
		default:
			break;
	}
}

static void
utility_hook(PlannedStmt *pstmt, const char *queryString, bool readOnlyTree,
			 ProcessUtilityContext context, ParamListInfo params,
			 QueryEnvironment *queryEnv, DestReceiver *dest, QueryCompletion *qc)
{
	check_statement(pstmt->utilityStmt);
	if (prev_ProcessUtility_hook)
		prev_ProcessUtility_hook(pstmt, queryString, readOnlyTree, context, params, queryEnv, dest, qc);
	else
		standard_ProcessUtility(pstmt, queryString, readOnlyTree, context, params, queryEnv, dest, qc);
}

/* Registers the hook; called once per process. */
void
idem_guard_init(void)
{
	prev_ProcessUtility_hook = ProcessUtility_hook;
	ProcessUtility_hook = utility_hook;
}
