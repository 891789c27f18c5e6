/*-------------------------------------------------------------------------
 *
 * rules/errors.h
 *		What the relay does about each of Kafka's errors.
 *
 * This file includes neither the server nor librdkafka.  bgworker/README.md has the same table for
 * users, and a test compares the two.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_ERRORS_H
#define RELAY_ERRORS_H

typedef enum RelayClass
{
	RELAY_CLASS_TRANSIENT,		/* it ends by itself: the row waits, and no attempt is counted */
	RELAY_CLASS_TARGET,			/* the topic takes no rows: it stops, and is probed by one row */
	RELAY_CLASS_SIZE,			/* the batch is too large: the row's fault, if it was the only one */
	RELAY_CLASS_ROW,			/* the row's fault, if it was the only one of its batch */
	RELAY_CLASS_RETURNED		/* the row was purged, or its producer failed: another one sends it */
} RelayClass;

typedef struct RelayError
{
	const char *name;			/* as librdkafka calls it */
	RelayClass	class;
} RelayError;

extern const RelayError relay_errors[];
extern const int relay_nerrors;

extern RelayClass relay_error_class(const char *name);

#endif							/* RELAY_ERRORS_H */
