/*-------------------------------------------------------------------------
 *
 * outbox_write.h
 *		Writing the row of an event that outbox_emit has checked.
 *
 *-------------------------------------------------------------------------
 */
#ifndef OUTBOX_WRITE_H
#define OUTBOX_WRITE_H

/* the columns that outbox_emit gives, in the order of the table */
typedef enum EventColumn
{
	EVENT_ID,
	EVENT_TOPIC,
	EVENT_KEY,
	EVENT_AGGREGATE_TYPE,
	EVENT_AGGREGATE_ID,
	EVENT_TYPE,
	EVENT_PAYLOAD,
	EVENT_PAYLOAD_BYTES,
	EVENT_HEADERS,
	EVENT_COLUMNS
} EventColumn;

/* Call it between SPI_connect and SPI_finish. */
extern void outbox_write(const NullableDatum event[EVENT_COLUMNS]);

#endif							/* OUTBOX_WRITE_H */
