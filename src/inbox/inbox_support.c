/*-------------------------------------------------------------------------
 *
 * inbox_support.c
 *		A warning for inbox_apply as a bare condition of a statement.
 *
 * The function is true only once for an event, but the executor evaluates a condition for each row
 * that it looks at, and again for a row that another transaction has changed.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "fmgr.h"
#include "nodes/pathnodes.h"
#include "nodes/supportnodes.h"
#include "optimizer/optimizer.h"
#include "parser/parsetree.h"

/*
 * True for a query without FROM, and for one whose only scan provides the ids, unless it rechecks rows, or sorts
 * them and keeps only the first.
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
	return planner_rt_fetch(source, root)->rtekind == RTE_RESULT || contain_var_clause((Node *) arguments);
}

/*
 * inbox_apply_support(request internal) -> internal
 *
 * The planner asks for a selectivity only where the call is a condition on rows, so not for
 * (SELECT inbox_apply(...)).  No request is answered, so no plan changes.
 */
PG_FUNCTION_INFO_V1(inbox_apply_support);
Datum
inbox_apply_support(PG_FUNCTION_ARGS)
{
	static bool has_warned = false;
	SupportRequestSelectivity *request = (SupportRequestSelectivity *) PG_GETARG_POINTER(0);

	if (!has_warned && IsA(request, SupportRequestSelectivity) && !runs_once_for_each_id(request->root, request->args))
	{
		has_warned = true;
		ereport(WARNING,
				(errmsg("inbox_apply as a bare condition can store an event's id and skip its effect"),
				 errdetail("It is true only once, but a condition is evaluated for each row, "
						   "and again after a concurrent update. This warning comes once for each connection."),
				 errhint("Use IF inbox_apply(...) in PL/pgSQL, "
						 "one (SELECT inbox_apply(...)) that names no column and guards the whole statement, "
						 "or unnest(inbox_apply_many(...), ...) in a MATERIALIZED WITH query for a batch. "
						 "See \"Where to call inbox_apply\" in docs/other-languages.md.")));
	}
	PG_RETURN_POINTER(NULL);
}
