/*-------------------------------------------------------------------------
 *
 * idem_writer.c
 *		Writing a row into a table of idem without a statement.
 *
 * To plan and start a statement takes longer than to write a row.  So records and events go through
 * the table's access method, as with the apply worker of logical replication: the caller fills the
 * slot, and calls ExecSimpleRelationInsert or ExecSimpleRelationUpdate.  These check constraints and
 * update indexes.  No trigger or rule runs, and no right is checked.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "nodes/makefuncs.h"
#include "utils/rel.h"

#include "common/compat.h"
#include "idem_writer.h"

/* how the stored text of an expression begins if it is a call */
#define CALL_NODE	"{FUNCEXPR "

/* Whether a table has the CHECK of this name, which is one call of a function, and no other. */
bool
idem_only_check_is(Relation table, const char *name)
{
	const TupleConstr *constraints = RelationGetDescr(table)->constr;

	return constraints != NULL && constraints->num_check == 1 && strcmp(constraints->check[0].ccname, name) == 0 &&
		strncmp(constraints->check[0].ccbin, CALL_NODE, strlen(CALL_NODE)) == 0;
}

/* The caller holds RowExclusiveLock on the table. */
void
idem_writer_begin(IdemWriter *writer, Relation table)
{
	RangeTblEntry *rte = makeNode(RangeTblEntry);
	List	   *permissions = NIL;

	rte->rtekind = RTE_RELATION;
	rte->relid = RelationGetRelid(table);
	rte->relkind = table->rd_rel->relkind;
	rte->rellockmode = RowExclusiveLock;
	writer->estate = CreateExecutorState();
	addRTEPermissionInfo(&permissions, rte);
	ExecInitRangeTable(writer->estate, list_make1(rte), permissions, bms_make_singleton(1));

	writer->target = makeNode(ResultRelInfo);
	InitResultRelInfo(writer->target, table, 1, NULL, 0);
	writer->target->ri_TrigDesc = NULL;
	ExecOpenIndices(writer->target, false);

	writer->slot = MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsVirtual);
	writer->slot->tts_tableOid = RelationGetRelid(table);
	ExecStoreAllNullTuple(writer->slot);
}

/*
 * Leaves out the only CHECK of the table, which the server would parse from its text for each row.
 * The caller does its work instead.  To the executor, the CHECK now looks compiled and empty.
 */
void
idem_writer_skip_check(IdemWriter *writer)
{
	writer->target->ri_CheckConstraintExprs = (ExprState **) MemoryContextAllocZero(writer->estate->es_query_cxt, sizeof(ExprState *));
}

void
idem_writer_end(IdemWriter *writer)
{
	ExecCloseIndices(writer->target);
	ExecDropSingleTupleTableSlot(writer->slot);
	FreeExecutorState(writer->estate);
}
