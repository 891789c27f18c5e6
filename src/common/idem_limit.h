/*-------------------------------------------------------------------------
 *
 * idem_limit.h
 *		idem.max_input_bytes: the limit of arguments that take much memory.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_LIMIT_H
#define IDEM_LIMIT_H

/* Building a jsonb takes about as much memory for each name or value as for this many bytes of a string. */
#define IDEM_ELEMENT_BYTES	40

extern void idem_limit_size(const char *argument, int64 size);
extern void idem_limit_json_text(const char *argument, const char *json, size_t len);

#endif							/* IDEM_LIMIT_H */
