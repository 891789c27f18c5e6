/*-------------------------------------------------------------------------
 *
 * kafka/protocol/wire.h
 *		Messages on the socket between the relay and the Kafka program.
 *
 * A message is the size of its body, its kind, and the body.  Failures are sticky, so a caller
 * writes or reads a whole message and then checks once.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_WIRE_H
#define RELAY_WIRE_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

#include "record.h"

/* bytes that wait to be sent or parsed; zeroed, it is empty */
typedef struct Wire
{
	char	   *data;
	size_t		start;
	size_t		end;
	size_t		room;
	size_t		message;		/* where the one that is being written begins, from start */
	bool		failed;			/* out of memory, or a message was too large */
} Wire;

/* the unread rest of a message; it lasts until the next wire_receive */
typedef struct WireMessage
{
	int32_t		kind;
	const char *at;
	size_t		left;
	bool		failed;			/* it ended too early: what was taken is zero or empty */
} WireMessage;

extern void wire_begin(Wire *wire, int32_t kind);
extern void wire_put(Wire *wire, const void *data, size_t size);
extern void wire_put_int(Wire *wire, int32_t value);
extern void wire_put_bytes(Wire *wire, RelayBytes bytes);
extern void wire_put_text(Wire *wire, const char *text);
extern void wire_end(Wire *wire);
extern ssize_t wire_send(Wire *wire, int fd, int flags);

extern ssize_t wire_receive(Wire *wire, int fd);
extern bool wire_next(Wire *wire, size_t limit, WireMessage *message);
extern void wire_take(WireMessage *message, void *data, size_t size);
extern int32_t wire_take_int(WireMessage *message);
extern RelayBytes wire_take_bytes(WireMessage *message);
extern const char *wire_take_text(WireMessage *message);
extern void wire_free(Wire *wire);

static inline size_t
wire_pending(const Wire *wire)
{
	return wire->end - wire->start;
}

#endif							/* RELAY_WIRE_H */
