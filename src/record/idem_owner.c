/*-------------------------------------------------------------------------
 *
 * idem_owner.c
 *		Idempotency records: what the owner of a record does with it.
 *
 * Each function locks the record's row, asks record_rules.c what is allowed, and writes the row or
 * raises an error.  After its result, the caller may make a call or send a response.  So the commit
 * waits until the row is on disk.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "executor/spi.h"
#include "fmgr.h"
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "common/compat.h"
#include "hash/idem_json_size.h"
#include "common/idem_args.h"
#include "common/idem_clock.h"
#include "common/idem_errors.h"
#include "failover/idem_failover.h"
#include "common/idem_guc.h"
#include "common/idem_headers.h"
#include "idem_key.h"
#include "common/idem_limit.h"
#include "idem_owner.h"
#include "common/idem_retry.h"
#include "common/idem_shared.h"
#include "record_answer.h"
#include "record_store.h"

#define AGAIN_HINT			"Roll back, claim the key again, and do what the new claim says."

/* ---- arguments and results ---- */

static int64
attempt_arg(FunctionCallInfo fcinfo)
{
	idem_require_arg(fcinfo, 2, "attempt");
	return PG_GETARG_INT64(2);
}

static int
status_arg(FunctionCallInfo fcinfo, int argno)
{
	int			status;

	idem_require_arg(fcinfo, argno, "status");
	status = PG_GETARG_INT32(argno);
	if (status < 100 || status > 599)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument("status"),
				 errmsg("status %d is not an HTTP status", status),
				 errdetail("It must be from 100 to 599."),
				 errhint("Give the status that the client is to get, such as 201.")));
	return status;
}

/* A response to store and to send: three arguments from argno on. */
RecordAnswer
record_response_args(FunctionCallInfo fcinfo, int argno, RecordResponse *response)
{
	memset(response, 0, sizeof(*response));
	response->status = status_arg(fcinfo, argno);
	idem_require_arg(fcinfo, argno + 1, "body");
	response->body = PG_GETARG_BYTEA_PP(argno + 1);
	response->size = VARSIZE_ANY_EXHDR(response->body);
	idem_require_arg(fcinfo, argno + 2, "headers");
	response->headers = idem_header_pairs(
		idem_limit_stored_jsonb("headers", PG_GETARG_JSONB_P(argno + 2), IDEM_ELEMENT_BYTES));
	idem_check_http_headers(response->headers);
	return (RecordAnswer) {response->status, response->headers, response->body};
}

/* One row of idem.idem_http, also from memory that SPI_finish frees. */
Datum
record_http_answer(FunctionCallInfo fcinfo, const RecordAnswer *answer)
{
	return SPI_datumTransfer(record_answer_datum(fcinfo, answer), false, -1);
}

/* ---- errors ---- */

/* Raises the error that a refusal of what an attempt asks for comes to. */
static void
refuse(RecordVerdict verdict, int64 attempt)
{
	switch (verdict)
	{
		case RECORD_ABSENT:
			ereport(ERROR,
					(errcode(ERRCODE_IDEM_FENCED),
					 errmsg("there is no idempotency record"),
					 errhint("Claim the key first, with idem_try_insert, in a transaction that commits. If you did, a failover may have lost the claim, and its call may have been made.")));
			break;
		case RECORD_FENCED:
			ereport(ERROR,
					(errcode(ERRCODE_IDEM_FENCED),
					 errmsg("attempt %lld does not own the idempotency record", (long long) attempt),
					 errdetail("Its lease was over and another attempt took the record over, or its claim was rolled back."),
					 errhint(AGAIN_HINT)));
			break;
		case RECORD_CALL_MARKED_HERE:
			ereport(ERROR,
					(errcode(ERRCODE_IDEM_CALL_IN_TRANSACTION),
					 errmsg("the call was marked in this transaction, which had to commit before the call"),
					 errdetail("If the call was made, it may have taken effect. A retry would repeat it, with another resource_id."),
					 errhint("Ask the provider whether the call took effect. In the program, commit after the claim and before the call: many frameworks keep one transaction for a whole request. A test of this path has to commit too, and can call idem.test_reset() afterwards. If there is no call, leave call_timeout out.")));
			break;
		case RECORD_IS_COMPLETED:
			ereport(ERROR,
					(errcode(ERRCODE_IDEM_WRONG_STATE),
					 errmsg("attempt %lld is already completed", (long long) attempt),
					 errhint(AGAIN_HINT)));
			break;
		case RECORD_IS_UNKNOWN:
			ereport(ERROR,
					(errcode(ERRCODE_IDEM_WRONG_STATE),
					 errmsg("the outcome of attempt %lld is UNKNOWN", (long long) attempt),
					 errdetail("An operator settles it with idem_resolve, or a late answer with idem_complete."),
					 errhint(AGAIN_HINT)));
			break;
		case RECORD_IS_YIELDED:
			ereport(ERROR,
					(errcode(ERRCODE_IDEM_WRONG_STATE),
					 errmsg("attempt %lld has already called idem_yield", (long long) attempt),
					 errhint(AGAIN_HINT)));
			break;
		case RECORD_LEASE_OVER:
			ereport(ERROR,
					(errcode(ERRCODE_IDEM_WRONG_STATE),
					 errmsg("the lease of attempt %lld is over, and its work cannot be resumed", (long long) attempt),
					 errdetail("Its call cannot be repeated, or idem.max_tries attempts have ended without an answer."),
					 errhint("Do not make the call. If an earlier call had an answer, give it to idem_complete. Otherwise use idem_mark_unknown.")));
			break;
		case RECORD_PAST_DEDUP:
			ereport(ERROR,
					(errcode(ERRCODE_IDEM_WRONG_STATE),
					 errmsg("the call would end after the provider has forgotten its key"),
					 errhint("Do not make the call. If an earlier call had an answer, give it to idem_complete. Otherwise use idem_mark_unknown.")));
			break;
		case RECORD_MAY_BE_DONE:
			ereport(ERROR,
					(errcode(ERRCODE_IDEM_WRONG_STATE),
					 errmsg("attempt %lld cannot be completed with a retention of 0", (long long) attempt),
					 errdetail("Its call was marked and may have been made, or its outcome was UNKNOWN. So its key has to be remembered."),
					 errhint("Give a retention greater than zero, or leave it out.")));
			break;
		default:
			elog(ERROR, "unexpected verdict on an idempotency record: %d", (int) verdict);
	}
}

/* ---- idem_renew, idem_before_call ---- */

/*
 * Lets an attempt go on, as claim says; gives the times that its record has now.
 * The caller will work, or call, on the word of this: it is flushed to disk.
 */
static RecordDecision
renew(FunctionCallInfo fcinfo, RecordClaim *claim)
{
	RecordKey	key;
	RecordRow	row;
	RecordDecision decision;
	RecordVerdict verdict;
	IdemRetryHint hint;
	int64		attempt;

	key = record_key_args(fcinfo, false);
	attempt = attempt_arg(fcinfo);
	claim->call_margin = idem_call_margin * USECS_PER_MS;
	claim->max_tries = idem_max_tries;

	SPI_connect();
	idem_retry_hint_push(&hint);
	record_lock_row(&key, &row);
	claim->now = idem_now();	/* after a wait for the row */
	claim->record_retention = record_retention(row.retention);
	verdict = record_rules_renew(&row.facts, attempt, claim, &decision);
	if (verdict != RECORD_OK)
		refuse(verdict, attempt);
	record_renew(&row, &decision);
	idem_commit_durably();
	idem_retry_hint_pop(&hint);
	SPI_finish();
	return decision;
}

/*
 * idem_renew(principal_id, idempotency_key, attempt, lease) -> timestamptz
 *
 * Renews the lease of an attempt that works for long, and gives its end.  Marks no
 * call.  Raises ID001, ID002, 22004, 22023, 40001, 55P03.
 */
PG_FUNCTION_INFO_V1(idem_renew);
Datum
idem_renew(PG_FUNCTION_ARGS)
{
	RecordClaim claim = {.call_timeout = RECORD_TIME_UNSET};

	if (!idem_interval_arg(fcinfo, 3, "lease", 1, &claim.lease))
		claim.lease = idem_lease * USECS_PER_MS;
	PG_RETURN_TIMESTAMPTZ(renew(fcinfo, &claim).lease_expires_at);
}

/*
 * idem_before_call(principal_id, idempotency_key, attempt, timeout,
 *					dedup_window) -> timestamptz
 *
 * Marks an external call of an attempt and gives its deadline; commit before
 * calling.  Raises ID001, ID002, 22004, 22023, 40001, 55P03.
 */
PG_FUNCTION_INFO_V1(idem_before_call);
Datum
idem_before_call(PG_FUNCTION_ARGS)
{
	RecordClaim claim = {0};

	if (!idem_interval_arg(fcinfo, 3, "timeout", 1, &claim.call_timeout))
		idem_require_arg(fcinfo, 3, "timeout");
	claim.dedup_window = idem_window_arg(fcinfo, 4);
	idem_warn_long("timeout", claim.call_timeout, IDEM_LONG_CALL);
	PG_RETURN_TIMESTAMPTZ(renew(fcinfo, &claim).call_deadline);
}

/* A failover can lose the mark of idem_before_call and keep the claim, with no mark or an earlier attempt's. */
static bool
has_committed_mark(const RecordFacts *facts)
{
	return !facts->claimed_here && !facts->call_marked_here && facts->call_deadline != RECORD_TIME_UNSET &&
		facts->call_started_at >= facts->claimed_at;
}

/*
 * idem_confirm(principal_id, idempotency_key, attempt) -> void
 *
 * Between COMMIT and the call: makes sure that a failover cannot forget the attempt.  Raises ID001,
 * 57014, 22004, 22023.
 */
PG_FUNCTION_INFO_V1(idem_confirm);
Datum
idem_confirm(PG_FUNCTION_ARGS)
{
	RecordKey	key = record_key_args(fcinfo, false);
	int64		attempt = attempt_arg(fcinfo);
	RecordRow	row;
	bool		exists = record_look_latest(&key, &row);
	bool		is_owner = exists && row.facts.attempt == attempt;
	bool		is_marked = is_owner && has_committed_mark(&row.facts);

	if (!is_marked && RecoveryInProgress())
		ereport(ERROR,
				(errcode(ERRCODE_IDEM_FENCED),
				 errmsg("the call of attempt %lld is not recorded and committed on this standby", (long long) attempt),
				 errhint("idem_confirm must reach the primary. "
						 "If your framework sends a SELECT to a replica, call it in a transaction of its own.")));
	if (!is_owner)
		refuse(exists ? RECORD_FENCED : RECORD_ABSENT, attempt);
	if (!is_marked)
		ereport(ERROR,
				(errcode(ERRCODE_IDEM_FENCED),
				 errmsg("the call of attempt %lld was not recorded and committed first", (long long) attempt),
				 errhint("Pass call_timeout to the claim, or call idem_before_call. "
						 "Then commit, and call idem_confirm afterwards.")));
	idem_wait_for_standby(row.facts.call_deadline);
	PG_RETURN_VOID();
}

/* ---- idem_complete, idem_resolve ---- */

static bytea *
sha256_of(bytea *bytes)
{
	return DatumGetByteaPP(DirectFunctionCall1(sha256_bytea, PointerGetDatum(bytes)));
}

/*
 * Stores a response: for how long, and how much of it.  retention: how long the key is
 * remembered; unset: as its claim said, or as the setting says.  While a call may still be
 * on its way the key is remembered all the same, for it would start another.
 */
void
record_store_response(RecordRow *row, const RecordResponse *response, int64 retention)
{
	RecordResponse stored = *response;

	if (retention == RECORD_TIME_UNSET)
		retention = record_retention(row->retention);
	if (row->facts.call_deadline != RECORD_TIME_UNSET)
		retention = Max(retention, call_over(row) - stored.completed_at);
	stored.expires_at = stored.completed_at + retention;
	stored.response_expires_at = stored.completed_at +
		Min(retention, idem_retention_usec(idem_response_retention));
	if (stored.size > idem_max_response_bytes)
	{
		stored.digest = sha256_of(stored.body);
		stored.body = NULL;
	}
	record_complete(row, &stored);

	/* the caller will send it */
	idem_commit_durably();
}

/*
 * idem_complete(principal_id, idempotency_key, attempt, status, body bytea,
 *				 headers, retention) -> idem.idem_http
 *
 * Stores the response of an attempt and gives back what to send.  A second time is
 * an error, so that the caller's own rows roll back.  With a retention of 0 the key
 * counts as never used, unless a call was marked.  Waits for a concurrent change
 * of the record, under lock_timeout; the commit is flushed to disk whatever
 * synchronous_commit says.
 *
 * Raises ID001, ID002, ID003, 22004, 22023, 40001, 55P03.
 */
PG_FUNCTION_INFO_V1(idem_complete);
Datum
idem_complete(PG_FUNCTION_ARGS)
{
	RecordKey	key;
	RecordRow	row;
	RecordResponse response;
	RecordAnswer answer;
	RecordVerdict verdict;
	IdemRetryHint hint;
	int64		attempt;
	int64		retention;

	key = record_key_args(fcinfo, false);
	attempt = attempt_arg(fcinfo);
	answer = record_response_args(fcinfo, 3, &response);
	if (!idem_interval_arg(fcinfo, 6, "retention", 0, &retention))
		retention = RECORD_TIME_UNSET;

	SPI_connect();
	idem_retry_hint_push(&hint);
	record_lock_row(&key, &row);
	response.completed_at = idem_now(); /* after a wait for the row */
	verdict = record_rules_complete(&row.facts, attempt, retention == 0, response.completed_at);
	if (verdict != RECORD_OK)
		refuse(verdict, attempt);
	record_store_response(&row, &response, retention);
	IDEM_TEST_POINT("complete-updated");
	idem_retry_hint_pop(&hint);
	SPI_finish();

	PG_RETURN_DATUM(record_answer_datum(fcinfo, &answer));
}

/* ---- idem_mark_unknown, idem_yield ---- */

/*
 * idem_mark_unknown(principal_id, idempotency_key, attempt, reason,
 *					 external_ref, status) -> idem.idem_http
 *
 * Says that nobody can know whether the work was done, and gives the answer to
 * send.  Raises ID001, ID002, 22004, 22023, 40001, 55P03.
 */
PG_FUNCTION_INFO_V1(idem_mark_unknown);
Datum
idem_mark_unknown(PG_FUNCTION_ARGS)
{
	RecordKey	key;
	RecordRow	row;
	RecordUnknown unknown = {0};
	RecordVerdict verdict;
	RecordAnswer answer;
	IdemRetryHint hint;
	int64		attempt;
	Datum		result;

	key = record_key_args(fcinfo, false);
	attempt = attempt_arg(fcinfo);
	unknown.reason = PG_ARGISNULL(3) ? NULL : PG_GETARG_TEXT_PP(3);
	unknown.external_ref = PG_ARGISNULL(4) ? NULL : PG_GETARG_TEXT_PP(4);
	unknown.status = status_arg(fcinfo, 5);

	SPI_connect();
	idem_retry_hint_push(&hint);
	record_lock_row(&key, &row);
	unknown.at = idem_now();	/* after a wait for the row */
	verdict = record_rules_mark_unknown(&row.facts, attempt, unknown.at);
	if (verdict != RECORD_OK)
		refuse(verdict, attempt);
	unknown.tries = row.facts.tries + 1;
	if (row.facts.call_started_at < row.facts.claimed_at)	/* this attempt has made no call */
		unknown.reason = record_with_last_failure(&row, unknown.reason);
	record_set_unknown(&row, &unknown);
	idem_commit_durably();		/* the caller will send it */
	answer = record_answer(RECORD_OUTCOME_UNKNOWN, 1, &row);
	result = record_http_answer(fcinfo, &answer);
	idem_retry_hint_pop(&hint);
	SPI_finish();

	PG_RETURN_DATUM(result);
}

/*
 * idem_yield(principal_id, idempotency_key, attempt [, delay]) -> idem.idem_http
 *
 * Ends the lease of an attempt and keeps its call mark; gives a 503 to send.
 * Raises ID001, ID002, 22004, 22023, 40001, 55P03.
 */
PG_FUNCTION_INFO_V1(idem_yield);
Datum
idem_yield(PG_FUNCTION_ARGS)
{
	RecordKey	key;
	RecordRow	row;
	RecordVerdict verdict;
	RecordAnswer answer;
	IdemRetryHint hint;
	TimestampTz now;
	int64		attempt;
	int64		delay = 0;
	Datum		result;

	key = record_key_args(fcinfo, false);
	attempt = attempt_arg(fcinfo);
	if (PG_NARGS() > 3 && idem_interval_arg(fcinfo, 3, "delay", 0, &delay))
		idem_warn_long("delay", delay, IDEM_LONG_CALL);

	SPI_connect();
	idem_retry_hint_push(&hint);
	record_lock_row(&key, &row);
	now = idem_now();			/* after a wait for the row */
	verdict = record_rules_yield(&row.facts, attempt, idem_max_tries, now);
	if (verdict != RECORD_OK)
		refuse(verdict, attempt);
	record_yield(&row, now, delay);
	answer = record_yield_answer(delay);
	result = record_http_answer(fcinfo, &answer);
	idem_retry_hint_pop(&hint);
	SPI_finish();

	PG_RETURN_DATUM(result);
}

/* ---- answers in jsonb ---- */

/* JsonbToCString leaks the text of every number, which is freed before the result is copied. */
static text *
jsonb_as_utf8(Jsonb *value)
{
	MemoryContext scratch = AllocSetContextCreate(CurrentMemoryContext, "idem answer", ALLOCSET_DEFAULT_SIZES);
	StringInfo	json = makeStringInfo();
	MemoryContext caller = MemoryContextSwitchTo(scratch);
	char	   *utf8;
	text	   *result;

	JsonbToCString(json, &value->root, (int) VARSIZE(value));
	MemoryContextReset(scratch);
	utf8 = pg_server_to_any(json->data, json->len, PG_UTF8);
	MemoryContextSwitchTo(caller);
	result = cstring_to_text(utf8);
	MemoryContextDelete(scratch);
	pfree(json->data);
	return result;
}

/* Calls a function that takes a bytea body with the UTF-8 text of a jsonb body, which is measured first. */
Datum
record_with_jsonb_body(PGFunction function, FunctionCallInfo fcinfo, int argno)
{
	/* the executor keeps constant arguments for the next call, so they are changed in a copy */
	Size		size = SizeForFunctionCallInfo(PG_NARGS());
	FunctionCallInfo copy = memcpy(palloc(size), fcinfo, size);
	text	   *body;
	Datum		result;

	if (PG_ARGISNULL(argno))
		return function(fcinfo);
	body = jsonb_as_utf8(idem_limit_stored_jsonb("body", PG_GETARG_JSONB_P(argno), 0));
	copy->args[argno].value = PointerGetDatum(body);
	result = function(copy);
	pfree(body);				/* the result has its own copy */
	return result;
}

PG_FUNCTION_INFO_V1(idem_complete_jsonb);
Datum
idem_complete_jsonb(PG_FUNCTION_ARGS)
{
	return record_with_jsonb_body(idem_complete, fcinfo, 4);
}
