/*-------------------------------------------------------------------------
 *
 * idem_owner.h
 *		Storing a response, which owners and operators both do.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_OWNER_H
#define IDEM_OWNER_H

#include "fmgr.h"

#include "common/idem_guc.h"
#include "record_answer.h"
#include "record_store.h"

#define USECS_PER_MS		INT64CONST(1000)

/* When the call of a record that has one can no longer be on its way. */
static inline TimestampTz
call_over(const RecordRow *row)
{
	return row->facts.call_deadline + idem_call_grace * USECS_PER_MS;
}

extern RecordAnswer record_response_args(FunctionCallInfo fcinfo, int argno, RecordResponse *response);
extern Datum record_http_answer(FunctionCallInfo fcinfo, const RecordAnswer *answer);
extern void record_store_response(RecordRow *row, const RecordResponse *response, int64 retention);
extern Datum record_with_jsonb_body(PGFunction function, FunctionCallInfo fcinfo, int argno);

#endif							/* IDEM_OWNER_H */
