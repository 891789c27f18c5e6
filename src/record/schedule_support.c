/*-------------------------------------------------------------------------
 *
 * schedule_support.c
 *		Refuses idem_schedule in a select list, beside another call that may write.
 *
 * The function returns a set of one row or none.  Depending on the plan, the executor evaluates the rest of
 * the select list once for each of those rows, or also once more to find that the set has ended.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/transam.h"
#include "catalog/pg_proc.h"
#include "fmgr.h"
#include "nodes/nodeFuncs.h"
#include "nodes/pathnodes.h"
#include "nodes/supportnodes.h"
#include "utils/lsyscache.h"

#include "common/compat.h"

typedef struct SelectList
{
	Oid			schedule;		/* the function to look for */
	bool		has_schedule;
	Oid			writer;			/* one beside it that may write, or InvalidOid */
} SelectList;

/*
 * Built-in functions such as clock_timestamp() are volatile too, but they write nothing of the application's.  Nor does
 * one that is allowed in a parallel query, such as idem_uuid7().
 */
static bool
may_write(Oid function)
{
	return function >= FirstNormalObjectId && func_volatile(function) == PROVOLATILE_VOLATILE &&
		func_parallel(function) == PROPARALLEL_UNSAFE;
}

/*
 * The arguments of a set or an aggregate, and a call that takes a set's rows, run as their author expects.  Subqueries
 * are not entered.
 */
static bool
find_calls(Node *node, void *context)
{
	SelectList *list = context;

	if (node == NULL || IsA(node, Aggref) || IsA(node, WindowFunc))
		return false;
	if (IsA(node, FuncExpr))
	{
		FuncExpr   *call = (FuncExpr *) node;

		if (call->funcid == list->schedule)
			list->has_schedule = true;
		if (call->funcretset)
			return false;
		if (!OidIsValid(list->writer) && may_write(call->funcid) && !expression_returns_set(node))
			list->writer = call->funcid;
	}
	return expression_tree_walker(node, find_calls, list);
}

/*
 * schedule_support(request internal) -> internal
 *
 * The planner offers to simplify each call of idem_schedule, also one in FROM.  No request is answered, so no
 * plan changes.
 */
PG_FUNCTION_INFO_V1(schedule_support);
Datum
schedule_support(PG_FUNCTION_ARGS)
{
	SupportRequestSimplify *request = (SupportRequestSimplify *) PG_GETARG_POINTER(0);
	SelectList	list = {0};

	if (!IsA(request, SupportRequestSimplify) || request->root == NULL || request->root->parse == NULL)
		PG_RETURN_POINTER(NULL);

	list.schedule = request->fcall->funcid;
	find_calls((Node *) request->root->parse->targetList, &list);
	if (list.has_schedule && OidIsValid(list.writer))
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE),
				 errmsg("beside idem_schedule in a select list, %s can run twice, or not at all",
						get_func_name(list.writer)),
				 errdetail("idem_schedule returns a set, whose rows decide how often the rest of the list runs."),
				 errhint("Call idem_schedule in a statement of its own. If the other function writes nothing, "
						 "declare it STABLE. "
						 "See \"Where to claim, emit and schedule\" in docs/plpgsql.md.")));
	PG_RETURN_POINTER(NULL);
}
