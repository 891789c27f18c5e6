/*-------------------------------------------------------------------------
 *
 * idem_inbox.h
 *		Storing the ids of events, for the functions that apply them.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_INBOX_H
#define IDEM_INBOX_H

#include "utils/uuid.h"

/* most events of one call */
#define MANY_MAX_EVENTS			10000

/* One event of a call. */
typedef struct Delivery
{
	pg_uuid_t	event_id;
	bytea	   *source_hash;	/* NULL: its source does not count */
	bool		is_discarded;
	int			place;			/* in the caller's list */
} Delivery;

extern bool inbox_read_id(text *event_id, pg_uuid_t *uuid);
extern void inbox_store(text *consumer, Delivery *deliveries, int n, Datum *is_new);

#endif							/* IDEM_INBOX_H */
