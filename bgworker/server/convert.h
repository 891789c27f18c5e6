/*-------------------------------------------------------------------------
 *
 * server/convert.h
 *		The columns of a row of the outbox, as the bytes that event.c takes.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_CONVERT_H
#define RELAY_CONVERT_H

#include "core/reading.h"

/* the columns that are read, in this order */
#define RELAY_COLUMNS \
	"ctid, xmin, seq, event_id, topic, partition_key, event_type, aggregate_id," \
	" payload, payload_bytes, headers, created_at, attempts, published_at IS NULL AND parked_at IS NULL"

typedef enum RelayColumn
{
	COL_CTID,
	COL_XMIN,
	COL_SEQ,
	COL_EVENT_ID,
	COL_TOPIC,
	COL_PARTITION_KEY,
	COL_EVENT_TYPE,
	COL_AGGREGATE_ID,
	COL_PAYLOAD,
	COL_PAYLOAD_BYTES,
	COL_HEADERS,
	COL_CREATED_AT,
	COL_ATTEMPTS,
	COL_TO_BE_SENT
} RelayColumn;

extern RelayBytes relay_convert_key(const Datum *values, const bool *nulls);
extern int	relay_convert_guess(const Datum *values, const bool *nulls);
extern bool relay_convert(const Datum *values, const bool *nulls, int limit, RelayEvent *event);

#endif							/* RELAY_CONVERT_H */
