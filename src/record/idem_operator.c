/*-------------------------------------------------------------------------
 *
 * idem_operator.c
 *		Idempotency records: how an operator settles or withdraws one.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/spi.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "common/compat.h"
#include "common/idem_args.h"
#include "common/idem_clock.h"
#include "common/idem_errors.h"
#include "common/idem_guc.h"
#include "failover/idem_failover.h"
#include "idem_key.h"
#include "idem_owner.h"
#include "common/idem_retry.h"

/* Raises the error for a verdict that refuses an operator's request. */
static void
refuse_operator(RecordVerdict verdict, const RecordRow *row)
{
	switch (verdict)
	{
		case RECORD_ABSENT:
			ereport(ERROR,
					(errcode(ERRCODE_IDEM_FENCED),
					 errmsg("there is no idempotency record"),
					 errhint("Look for the principal and the key in idem.idempotency. An expired record counts as none.")));
			break;
		case RECORD_IS_COMPLETED:
			ereport(ERROR,
					(errcode(ERRCODE_IDEM_WRONG_STATE),
					 errmsg("the idempotency record is completed"),
					 errhint("Roll back. idem_lookup returns the answer. If an operator has settled the record, idem.resolution has the verdict.")));
			break;
		case RECORD_NOT_UNKNOWN:
			ereport(ERROR,
					(errcode(ERRCODE_IDEM_WRONG_STATE),
					 errmsg("the idempotency record is in progress"),
					 errhint("Only UNKNOWN records can be settled. The client's next try does the work, or makes the record UNKNOWN if its call cannot be repeated.")));
			break;
		case RECORD_NOT_COMPLETED:
			ereport(ERROR,
					(errcode(ERRCODE_IDEM_WRONG_STATE),
					 errmsg("the idempotency record has no answer to withdraw"),
					 errhint("If the record is UNKNOWN, settle it with idem_resolve, and write the service's rows and event in the same transaction. If it is in progress, the client's next try does the work.")));
			break;
		case RECORD_IS_SETTLED:
			ereport(ERROR,
					(errcode(ERRCODE_IDEM_WRONG_STATE),
					 errmsg("the answer was given by an operator, and is final"),
					 errhint("The table idem.resolution has the verdict.")));
			break;
		case RECORD_TOO_EARLY:
			ereport(ERROR,
					(errcode(ERRCODE_IDEM_WRONG_STATE),
					 errmsg("the call of this record may still be on its way"),
					 errdetail("An operator can change the record only when idem.call_grace has passed since the deadline of the call."),
					 errhint("Try again after %s.", timestamptz_to_str(call_over(row)))));
			break;
		default:
			elog(ERROR, "unexpected verdict on an idempotency record: %d", (int) verdict);
	}
}

/* Reads the verdict of an operator. */
static const char *
verdict_arg(FunctionCallInfo fcinfo)
{
	char	   *verdict;

	idem_require_arg(fcinfo, 2, "verdict");
	verdict = text_to_cstring(PG_GETARG_TEXT_PP(2));
	if (strcmp(verdict, "completed") != 0 && strcmp(verdict, "not_applied") != 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument("verdict"),
				 errmsg("there is no verdict \"%s\"", verdict),
				 errhint("%s", idem_arg_hint("verdict"))));
	return verdict;
}

/*
 * idem_resolve(principal_id, idempotency_key, verdict, evidence, status, body
 *				bytea, headers) -> idem.idem_http
 *
 * An operator settles an UNKNOWN record: COMPLETED with the response given, and a
 * row in idem.resolution.  A second time is an error, whoever it is.  Raises ID001,
 * ID002, 22004, 22023, 40001, 55P03.
 */
PG_FUNCTION_INFO_V1(idem_resolve);
Datum
idem_resolve(PG_FUNCTION_ARGS)
{
	RecordKey	key;
	RecordRow	row;
	RecordResponse response;
	RecordAnswer answer;
	RecordVerdict verdict;
	IdemRetryHint hint;
	const char *operator_verdict;

	key = record_key_args(fcinfo, false);
	operator_verdict = verdict_arg(fcinfo);
	idem_require_arg(fcinfo, 3, "evidence");
	answer = record_response_args(fcinfo, 4, &response);
	response.verdict = operator_verdict;

	SPI_connect();
	idem_retry_hint_push(&hint);
	record_lock_row(&key, &row);
	response.completed_at = idem_now(); /* after a wait for the row */
	verdict = record_rules_resolve(&row.facts, idem_call_grace * USECS_PER_MS, response.completed_at);
	if (verdict != RECORD_OK)
		refuse_operator(verdict, &row);
	record_store_response(&row, &response, RECORD_TIME_UNSET);
	record_add_resolution(&key, row.facts.attempt, PG_GETARG_JSONB_P(3), &response);
	idem_retry_hint_pop(&hint);
	SPI_finish();

	PG_RETURN_DATUM(record_answer_datum(fcinfo, &answer));
}

/* Whether the sweep or idem_erase has taken something from the context: see idem.erased_context. */
static bool
has_lost_context(const RecordRow *row)
{
	static const char member[] = "idem_erased";

	return row->context != NULL && JB_ROOT_IS_OBJECT(row->context) &&
		getKeyJsonValueFromContainer(&row->context->root, member, (int) strlen(member), NULL) != NULL;
}

/*
 * idem_withdraw(principal_id, idempotency_key, reason, evidence) -> text, the state
 *
 * An operator takes back an answer that was stored by mistake: the next claim runs the work again.
 * If its call can't be repeated, and there is no evidence that it did nothing, the record becomes
 * UNKNOWN.  Raises ID001, ID002, 22004, 22023, 40001, 55P03.
 */
PG_FUNCTION_INFO_V1(idem_withdraw);
Datum
idem_withdraw(PG_FUNCTION_ARGS)
{
	RecordKey	key;
	RecordRow	row;
	RecordUnknown unknown = {.status = 202};
	RecordDecision decision;
	RecordVerdict verdict;
	IdemRetryHint hint;
	Jsonb	   *evidence = PG_ARGISNULL(3) ? NULL : PG_GETARG_JSONB_P(3);

	key = record_key_args(fcinfo, false);
	idem_require_arg(fcinfo, 2, "reason");
	unknown.reason = PG_GETARG_TEXT_PP(2);

	SPI_connect();
	idem_retry_hint_push(&hint);
	record_lock_row(&key, &row);
	unknown.at = idem_now();	/* after a wait for the row */
	verdict = record_rules_withdraw(&row.facts, evidence != NULL, idem_call_grace * USECS_PER_MS,
									record_retention(row.retention), unknown.at, &decision);
	if (verdict != RECORD_OK)
		refuse_operator(verdict, &row);
	if (has_lost_context(&row))
		ereport(ERROR,
				(errcode(ERRCODE_IDEM_WRONG_STATE),
				 errmsg("the context of this record is erased, so its work cannot run again"),
				 errhint("If the work is still wanted, have the service do it under a new key.")));
	if (record_was_cancelled(&key, &row))
	{
		/* the call waits again as it did before */
		decision.lease_expires_at = row.facts.lease_expires_at;
		decision.expires_at = RECORD_TIME_UNSET;
	}
	record_add_withdrawal(&key, &row, evidence, unknown.at, unknown.reason);
	record_withdraw(&row, &decision);
	if (decision.action == RECORD_SET_UNKNOWN)
	{
		CommandCounterIncrement();	/* the row is written once more */
		record_set_unknown(&row, &unknown);
	}
	idem_commit_durably();		/* the client may be told to try again */
	idem_retry_hint_pop(&hint);
	SPI_finish();

	PG_RETURN_TEXT_P(cstring_to_text(decision.action == RECORD_SET_UNKNOWN ? "UNKNOWN" : "IN_PROGRESS"));
}

PG_FUNCTION_INFO_V1(idem_resolve_jsonb);
Datum
idem_resolve_jsonb(PG_FUNCTION_ARGS)
{
	return record_with_jsonb_body(idem_resolve, fcinfo, 5);
}
