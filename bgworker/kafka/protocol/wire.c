/*-------------------------------------------------------------------------
 *
 * kafka/protocol/wire.c
 *		Writing and parsing the messages of kafka/protocol/wire.h.  Both sides link this file.
 *
 *-------------------------------------------------------------------------
 */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "wire.h"

#define HEAD_BYTES		(2 * sizeof(int32_t))
#define RECEIVE_BYTES	(256 * 1024)

/* a larger buffer is freed when it is empty */
#define KEPT_BYTES		(2 * 1024 * 1024)

void
wire_free(Wire *wire)
{
	free(wire->data);
	*wire = (Wire) {0};
}

static void
rewind_if_empty(Wire *wire)
{
	if (wire_pending(wire) > 0 || wire->failed)
		return;
	wire->start = wire->end = 0;
	if (wire->room > KEPT_BYTES)
		wire_free(wire);
}

static bool
make_room(Wire *wire, size_t size)
{
	size_t		pending = wire_pending(wire);
	size_t		wanted = size + pending + pending / 2;

	if (wire->failed || size <= wire->room - wire->end)
		return !wire->failed;
	if (wanted > wire->room)
	{
		char	   *data = realloc(wire->data, wanted);

		wire->failed = data == NULL;
		if (data == NULL)
			return false;
		wire->data = data;
		wire->room = wanted;
	}
	memmove(wire->data, wire->data + wire->start, pending);
	wire->start = 0;
	wire->end = pending;
	return true;
}

/* ---- writing ---- */

void
wire_put(Wire *wire, const void *data, size_t size)
{
	if (size == 0 || !make_room(wire, size))
		return;
	memcpy(wire->data + wire->end, data, size);
	wire->end += size;
}

void
wire_put_int(Wire *wire, int32_t value)
{
	wire_put(wire, &value, sizeof(value));
}

void
wire_put_bytes(Wire *wire, RelayBytes bytes)
{
	wire_put_int(wire, bytes.data != NULL ? bytes.len : -1);
	if (bytes.data != NULL)
		wire_put(wire, bytes.data, bytes.len);
}

void
wire_put_text(Wire *wire, const char *text)
{
	wire_put(wire, text, strlen(text) + 1);
}

void
wire_begin(Wire *wire, int32_t kind)
{
	wire->message = wire_pending(wire);
	wire_put_int(wire, 0);
	wire_put_int(wire, kind);
}

void
wire_end(Wire *wire)
{
	uint32_t	size = wire_pending(wire) - wire->message - HEAD_BYTES;

	if (!wire->failed)
		memcpy(wire->data + wire->start + wire->message, &size, sizeof(size));
}

/* Sends what waits, or a part of it; the result is that of send(). */
ssize_t
wire_send(Wire *wire, int fd, int flags)
{
	ssize_t		sent;

	errno = ENOMEM;
	sent = wire->failed ? -1 : send(fd, wire->data + wire->start, wire_pending(wire), flags | MSG_NOSIGNAL);
	if (sent > 0)
	{
		wire->start += sent;
		rewind_if_empty(wire);
	}
	return sent;
}

/* ---- parsing ---- */

/* Takes what has arrived, without waiting; the result is that of recv(). */
ssize_t
wire_receive(Wire *wire, int fd)
{
	ssize_t		got;

	rewind_if_empty(wire);
	errno = ENOMEM;
	got = make_room(wire, RECEIVE_BYTES) ? recv(fd, wire->data + wire->end, RECEIVE_BYTES, MSG_DONTWAIT) : -1;
	if (got > 0)
		wire->end += got;
	return got;
}

/* False: there is no whole message yet, or it is larger than limit. */
bool
wire_next(Wire *wire, size_t limit, WireMessage *message)
{
	uint32_t	head[2];

	if (wire_pending(wire) < HEAD_BYTES)
		return false;
	memcpy(head, wire->data + wire->start, HEAD_BYTES);
	wire->failed |= head[0] > limit;
	if (wire->failed || wire_pending(wire) - HEAD_BYTES < head[0])
		return false;
	*message = (WireMessage) {(int32_t) head[1], wire->data + wire->start + HEAD_BYTES, head[0], false};
	wire->start += HEAD_BYTES + head[0];
	return true;
}

static const char *
advance(WireMessage *message, size_t size)
{
	const char *at = message->at;

	message->failed |= size > message->left;
	if (message->failed)
	{
		message->left = 0;
		return NULL;
	}
	message->at += size;
	message->left -= size;
	return at;
}

void
wire_take(WireMessage *message, void *data, size_t size)
{
	const char *at = advance(message, size);

	if (at != NULL)
		memcpy(data, at, size);
	else
		memset(data, 0, size);
}

int32_t
wire_take_int(WireMessage *message)
{
	int32_t		value;

	wire_take(message, &value, sizeof(value));
	return value;
}

RelayBytes
wire_take_bytes(WireMessage *message)
{
	int32_t		len = wire_take_int(message);
	const char *at = len < 0 ? NULL : advance(message, len);

	return (RelayBytes) {at, at != NULL ? len : 0};
}

const char *
wire_take_text(WireMessage *message)
{
	const char *at = advance(message, strnlen(message->at, message->left) + 1);

	return at != NULL ? at : "";
}
