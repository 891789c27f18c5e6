/*-------------------------------------------------------------------------
 *
 * kafka/protocol/record.h
 *		A Kafka record, as core/event.c makes it and kafka/program/ produces it.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_RECORD_H
#define RELAY_RECORD_H

#include <stdint.h>

/* bytes that may be absent: data NULL is not the same as length 0 */
typedef struct RelayBytes
{
	const char *data;
	int			len;
} RelayBytes;

typedef struct RelayHeader
{
	RelayBytes	name;
	RelayBytes	value;
} RelayHeader;

typedef struct RelayRecord
{
	const char *topic;
	RelayBytes	key;
	RelayBytes	value;
	int64_t		timestamp_ms;	/* Unix time */
	int64_t		created_at;		/* when the row was written, by the clock of the server */
	int			nheaders;
	RelayHeader *headers;
} RelayRecord;

#endif							/* RELAY_RECORD_H */
