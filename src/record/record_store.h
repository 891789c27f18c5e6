/*-------------------------------------------------------------------------
 *
 * record_store.h
 *		The table of idempotency records: reading, locking and writing a row.
 *
 * Call all functions between SPI_connect and SPI_finish.  What they return is in SPI's memory
 * context.  Each function takes a new snapshot, if the isolation level allows it.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RECORD_STORE_H
#define RECORD_STORE_H

#include "common/idem_guc.h"
#include "record_row.h"

/* who and which */
typedef struct RecordKey
{
	text	   *principal_id;
	text	   *idempotency_key;
	bool		as_stored;		/* spelt as in a record of 0.1.0; no row is inserted under it */
	text	   *in_capitals;	/* how 0.1.0 may have spelt the key; NULL once the record was looked for */
} RecordKey;

/* How long a key is remembered, where that may be left to the setting. */
static inline int64
record_retention(int64 retention)
{
	return retention != RECORD_TIME_UNSET ? retention : idem_retention_usec(idem_record_retention);
}

/* a response to store; body NULL: not kept, digest given instead */
typedef struct RecordResponse
{
	int32		status;
	Jsonb	   *headers;
	bytea	   *body;
	int64		size;
	bytea	   *digest;
	const char *verdict;		/* of an operator, or NULL */
	TimestampTz completed_at;
	TimestampTz response_expires_at;
	TimestampTz expires_at;
} RecordResponse;

/* why a record becomes UNKNOWN; pointers may be NULL */
typedef struct RecordUnknown
{
	int32		tries;
	TimestampTz at;
	text	   *reason;
	text	   *external_ref;
	int32		status;			/* of the interim answer */
} RecordUnknown;

/* what a sweep came to: numbers of records */
typedef struct RecordSwept
{
	int64		deleted;
	int64		dropped;		/* their responses, that is */
	bool		more;			/* there may be more to sweep */
	TimestampTz reached;		/* if so, the sweep_at from which the next batch reads */
} RecordSwept;

/* record_read.c */
extern bool record_same_bytes(const bytea *a, const bytea *b);
extern bool record_look(RecordKey *key, RecordRow *row);
extern bool record_look_latest(RecordKey *key, RecordRow *row);
extern bool record_try_lock_row(RecordKey *key, RecordRow *row);
extern bool record_lock_row(RecordKey *key, RecordRow *row);
extern bool record_try_lock_key(const RecordKey *key);
extern void record_unlock_key(const RecordKey *key);

/* record_write.c */
extern void record_insert(const RecordKey *key, RecordRow *row, const RecordDecision *decision);
extern void record_replace(const RecordKey *key, RecordRow *row, const RecordDecision *decision);
extern void record_take_over(RecordRow *row, const RecordDecision *decision);
extern void record_renew(RecordRow *row, const RecordDecision *decision);
extern void record_yield(RecordRow *row, TimestampTz now, int64 delay);
extern text *record_with_last_failure(const RecordRow *row, text *reason);
extern void record_set_unknown(RecordRow *row, const RecordUnknown *unknown);
extern void record_complete(RecordRow *row, const RecordResponse *response);
extern void record_withdraw(RecordRow *row, const RecordDecision *decision);
extern bool record_was_cancelled(const RecordKey *key, const RecordRow *row);
extern void record_add_withdrawal(const RecordKey *key, const RecordRow *row, Jsonb *evidence,
								  TimestampTz now, text *reason);
extern void record_add_resolution(const RecordKey *key, int64 attempt, Jsonb *evidence,
								  const RecordResponse *response);

/* record_due.c */
extern int	record_lock_stale(text *operation, TimestampTz now, int max_rows, RecordKey *keys);
extern void record_refuse_copy(void);
extern RecordSwept record_sweep(TimestampTz from, TimestampTz now, int max_rows);

#endif							/* RECORD_STORE_H */
