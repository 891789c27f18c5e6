/*-------------------------------------------------------------------------
 *
 * record_rules.h
 *		The rules of idempotency records: what may happen to a record, and when.
 *
 * The functions don't call the server, read no clock and allocate no memory.  They get a record and
 * the time, and return a decision.  record_claim.c and idem_owner.c carry it out.
 *
 * Times are microseconds since any fixed date.  A lease lasts while its end is later than now.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RECORD_RULES_H
#define RECORD_RULES_H

#include <stdbool.h>
#include <stdint.h>

/* a time or a length that is not set */
#define RECORD_TIME_UNSET	INT64_MIN

/* stored states, and what each may become */
typedef enum RecordState
{
	RECORD_NONE,				/* no row: IN_PROGRESS by a claim */
	RECORD_IN_PROGRESS,			/* COMPLETED by its owner; UNKNOWN by its owner or a claim */
	RECORD_UNKNOWN,				/* COMPLETED by the attempt that made the call, or by an operator */
	RECORD_COMPLETED			/* none again, when it expires; IN_PROGRESS or UNKNOWN if an operator withdraws the answer */
} RecordState;

/* what a rule needs to know of a record */
typedef struct RecordFacts
{
	RecordState state;
	bool		same_request;	/* as the claim's: its hash, and its operation where both name one */
	bool		claimed_here;	/* by this very transaction */
	bool		call_marked_here;	/* by this very transaction */
	int64_t		attempt;
	int32_t		tries;			/* attempts that ended without an answer or yield */
	bool		yielded;		/* the present attempt gave its lease up */
	int64_t		claimed_at;
	int64_t		lease_expires_at;
	int64_t		call_started_at;	/* or unset */
	int64_t		call_deadline;	/* or unset */
	int64_t		dedup_until;	/* or unset: the far side does not deduplicate */
	int64_t		response_expires_at;	/* or unset */
	int64_t		expires_at;		/* or unset: never */
	int64_t		unknown_at;		/* or unset */
	bool		has_response;	/* its body, or what stands for it, is still there */
	bool		has_body;		/* its body is */
	bool		settled;		/* by an operator */
} RecordFacts;

/* a claim, or its renewal, as the caller asks for it; lengths in microseconds */
typedef struct RecordClaim
{
	int64_t		now;
	int64_t		lease;
	int64_t		call_timeout;	/* or unset: no external call is marked */
	int64_t		dedup_window;	/* 0: the far side does not deduplicate */
	int64_t		call_margin;
	int64_t		record_retention;
	int32_t		max_tries;
	bool		one_transaction;	/* it names neither a lease nor a call */
} RecordClaim;

/* outcomes of a claim; the names are those of the SQL function */
typedef enum RecordOutcome
{
	RECORD_OUTCOME_STARTED,
	RECORD_OUTCOME_RESUMED,
	RECORD_OUTCOME_IN_PROGRESS,
	RECORD_OUTCOME_ALREADY_YOURS,
	RECORD_OUTCOME_MISMATCH,
	RECORD_OUTCOME_REPLAY,
	RECORD_OUTCOME_RESULT_GONE,
	RECORD_OUTCOME_UNKNOWN
} RecordOutcome;

/* what is to be written for an outcome */
typedef enum RecordAction
{
	RECORD_READ_ONLY,			/* nothing */
	RECORD_INSERT,				/* a new row */
	RECORD_REPLACE,				/* the expired row, by a new record */
	RECORD_TAKE_OVER,			/* the row gets a new owner */
	RECORD_SET_UNKNOWN			/* the row becomes UNKNOWN */
} RecordAction;

typedef struct RecordDecision
{
	RecordOutcome outcome;
	RecordAction action;
	int32_t		retry_after;	/* seconds; 0: not given */

	/* values of the row after RECORD_INSERT, _REPLACE, _TAKE_OVER, a renewal and a withdrawal */
	int32_t		tries;
	bool		yielded;		/* nobody owns the record: the next claim resumes at once */
	bool		marks_call;		/* this claim marks a call */
	int64_t		lease_expires_at;
	int64_t		call_started_at;
	int64_t		call_deadline;
	int64_t		dedup_until;
	int64_t		expires_at;
} RecordDecision;

/*
 * What the functions of a record's owner, and of an operator, come to.  Nothing is
 * done twice: what was done already is an error, which takes the business rows of
 * a transaction that is run again back with it.
 */
typedef enum RecordVerdict
{
	RECORD_OK,					/* do it */

	/* errors: the attempt is not, or no longer, the owner */
	RECORD_ABSENT,				/* no record */
	RECORD_FENCED,				/* another attempt owns the record */

	/* errors: the record's state does not allow it */
	RECORD_CALL_MARKED_HERE,	/* the call was marked in this transaction */
	RECORD_IS_UNKNOWN,
	RECORD_IS_COMPLETED,
	RECORD_IS_YIELDED,			/* the attempt gave its lease up already */
	RECORD_LEASE_OVER,			/* and it can't be resumed */
	RECORD_PAST_DEDUP,			/* the call would end after the far side forgot the key */
	RECORD_MAY_BE_DONE,			/* the key can't be given back: something may have been done */
	RECORD_NOT_UNKNOWN,			/* nothing to resolve */
	RECORD_TOO_EARLY,			/* the call may still be on its way */
	RECORD_NOT_COMPLETED,		/* nothing to withdraw */
	RECORD_IS_SETTLED			/* a verdict of an operator is final */
} RecordVerdict;

extern bool record_rules_runs(RecordOutcome outcome);
extern RecordDecision record_rules_claim(const RecordFacts *record, const RecordClaim *claim);
extern RecordDecision record_rules_claim_hidden(void);
extern bool record_rules_stale(const RecordFacts *record, int64_t now);
extern RecordVerdict record_rules_renew(const RecordFacts *record, int64_t attempt,
										const RecordClaim *claim, RecordDecision *decision);
extern RecordVerdict record_rules_complete(const RecordFacts *record, int64_t attempt,
										   bool gives_back, int64_t now);
extern RecordVerdict record_rules_mark_unknown(const RecordFacts *record, int64_t attempt, int64_t now);
extern RecordVerdict record_rules_yield(const RecordFacts *record, int64_t attempt,
										int32_t max_tries, int64_t now);
extern RecordVerdict record_rules_resolve(const RecordFacts *record, int64_t call_grace, int64_t now);
extern RecordVerdict record_rules_withdraw(const RecordFacts *record, bool nothing_done, int64_t call_grace,
										   int64_t retention, int64_t now, RecordDecision *decision);

#endif							/* RECORD_RULES_H */
