/*-------------------------------------------------------------------------
 *
 * core/reading.h
 *		How a host hands over the rows of a read.
 *
 * A record is made only if its row can be sent: that takes most of the time, and a row may be read
 * several times before it is sent.  So a row goes through up to three steps:
 *
 *	relay_reading_wants		has seq and topic
 *	relay_reading_look		has reading->row and the key, which the host fills in
 *	relay_reading_send		has the event
 *
 * The host stops when reading->stopped is set, and may set it to keep a read short.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_READING_H
#define RELAY_READING_H

#include "host.h"

/* after this time, a read ends, or a look at several leaves */
#define READ_USEC	10000

/* A restore skips the CHECK of the outbox, so a host trusts no row's shape.  These errors park the row. */
#define RELAY_INVALID_VALUE		"22023"
#define RELAY_MALFORMED_HEADERS	"headers of an event are not [[name, value], ...]"
#define RELAY_TWO_PAYLOADS		"event has both payload and payload_bytes"

/* the content of a row; text is UTF-8 */
typedef struct RelayEvent
{
	RelayBytes	type;
	RelayBytes	subject;
	RelayBytes	value;
	bool		is_json;
	int64_t		created_at;
	int			nheaders;
	RelayHeader *headers;
} RelayEvent;

typedef struct RelayReading
{
	RelayWorker *w;
	const RelayRead *read;
	int64_t		now;
	int64_t		timestamp;
	int			limit;			/* most bytes of a JSON value */
	int64_t		next;			/* the first seq that was not handled */
	int			sent;			/* by all reads of the transaction */
	bool		any;			/* some row was wanted */
	bool		stopped;
	bool		in_row;			/* set by the host: until the row is handled, an error is its fault */
	RelayRow	row;
	RelayRecord record;
} RelayReading;

static inline RelayBytes
bytes_of(const char *data, int len)
{
	return (RelayBytes) {data, len};
}

/* reading.c */
extern bool relay_reading_wants(RelayReading *reading, int64_t seq, const char *topic);
extern bool relay_reading_look(RelayReading *reading);
extern void relay_reading_send(RelayReading *reading, const RelayEvent *event);

/* event.c */
extern void relay_record_make(const RelayWorker *w, const RelayRow *row, const RelayEvent *event, int64_t now,
							  RelayRecord *record);
extern int	relay_record_bytes(const RelayRecord *record);

#endif							/* RELAY_READING_H */
