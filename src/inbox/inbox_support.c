/*-------------------------------------------------------------------------
 *
 * inbox_support.c
 *		Refuses inbox_apply as a bare condition of a statement.
 *
 * The function is true only once for an event, but the executor evaluates a condition for each row
 * that it looks at, and again for a row that another transaction has changed.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "fmgr.h"
#include "nodes/nodeFuncs.h"
#include "nodes/pathnodes.h"
#include "nodes/supportnodes.h"
#include "optimizer/optimizer.h"
#include "parser/parsetree.h"

/* True for a query without FROM, and for functions in FROM that return no set, such as jsonb_to_record. */
static bool
has_one_row(const RangeTblEntry *source)
{
	ListCell   *cell;

	if (source->rtekind != RTE_FUNCTION)
		return source->rtekind == RTE_RESULT;
	foreach(cell, source->functions)
	{
		if (expression_returns_set(lfirst_node(RangeTblFunction, cell)->funcexpr))
			return false;
	}
	return true;
}

/*
 * True for a query whose only source has one row or provides the ids, unless it rechecks rows, or sorts them and
 * keeps only the first.
 */
static bool
runs_once_for_each_id(PlannerInfo *root, List *arguments)
{
	CmdType		command = root->parse->commandType;
	bool		rechecks_rows = (command != CMD_SELECT && command != CMD_INSERT) || root->rowMarks != NIL;
	bool		drops_rows = root->parse->sortClause != NIL && root->parse->limitCount != NULL;
	int			source;

	if (rechecks_rows || drops_rows || !bms_get_singleton_member(root->all_baserels, &source))
		return false;
	return has_one_row(planner_rt_fetch(source, root)) || contain_var_clause((Node *) arguments);
}

/*
 * inbox_apply_support(request internal) -> internal
 *
 * The planner asks for a selectivity only where the call is a condition on rows, so not for
 * (SELECT inbox_apply(...)).  No request is answered, so no plan changes.  The error has class 42, with which a
 * consumer stops, and makes no dead letter of a sound message.
 */
PG_FUNCTION_INFO_V1(inbox_apply_support);
Datum
inbox_apply_support(PG_FUNCTION_ARGS)
{
	SupportRequestSelectivity *request = (SupportRequestSelectivity *) PG_GETARG_POINTER(0);

	if (IsA(request, SupportRequestSelectivity) && !runs_once_for_each_id(request->root, request->args))
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE),
				 errmsg("inbox_apply as a bare condition can store an event's id and skip its effect"),
				 errdetail("It is true only once, but a condition is evaluated for each row, "
						   "and again after a concurrent update."),
				 errhint("Use IF inbox_apply(...) in PL/pgSQL, "
						 "one (SELECT inbox_apply(...)) that names no column and guards the whole statement, "
						 "or unnest(inbox_apply_many(...), ...) in a MATERIALIZED WITH query for a batch. "
						 "See \"Where to call inbox_apply\" in docs/other-languages.md.")));
	PG_RETURN_POINTER(NULL);
}
