/*-------------------------------------------------------------------------
 *
 * idem_guc.h
 *		Settings of the library idem.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_GUC_H
#define IDEM_GUC_H

#include "nodes/pg_list.h"

extern char *idem_databases;	/* where idem works in the background; "*": everywhere */
extern int	idem_max_workers;	/* at most so many at a time */
extern char *idem_kafka_brokers;	/* bootstrap servers */
extern char *idem_kafka_config_file;
extern char *idem_source;		/* ce_source of the events */
extern int	idem_relay_window_rows; /* events on their way, at most */
extern int	idem_relay_window_bytes;	/* kB: the same */
extern int	idem_lease;			/* ms: life of a claim */
extern int	idem_call_margin;	/* ms: lease after the call's deadline */
extern int	idem_call_grace;	/* ms: after the call's deadline, before a verdict */
extern int	idem_mismatch_status;	/* HTTP status of a reused key */
extern bool idem_allow_citus_worker;	/* calls there are meant */
extern int	idem_max_tries;		/* attempts before UNKNOWN */
extern int	idem_max_input_bytes;	/* larger JSON arguments are refused */
extern int	idem_max_response_bytes;	/* larger bodies are not kept */
extern int	idem_response_retention;	/* min: life of a response */
extern int	idem_record_retention;	/* min: life of a record */
extern int	idem_event_retention;	/* min: life of a published event */
extern int	idem_inbox_retention;	/* min: life of an applied event id */
extern char *idem_retention_at; /* HH:MM, when the daily sweep begins */

extern int64 idem_retention_usec(int minutes);
extern void idem_guc_init(void);
extern List *idem_database_list(void);
extern bool idem_database_chosen(const char *name);

#endif							/* IDEM_GUC_H */
