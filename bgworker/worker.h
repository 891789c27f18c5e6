/*-------------------------------------------------------------------------
 *
 * worker.h
 *		What the files of the worker share.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_WORKER_H
#define RELAY_WORKER_H

#include <signal.h>

#include "storage/latch.h"

#include "client/client.h"
#include "idem_shared.h"
#include "rules/rules.h"

/* after this time, an unanswered question to Kafka about topics counts as an outage */
#define SILENT_SEC		2

typedef struct RelayWorker
{
	RelayRules	rules;
	IdemShared *shared;
	IdemRelay  *slot;			/* this worker's entry in it */
	RelayConfig *config;		/* how to connect to Kafka; NULL: the file has a mistake */
	RelayConfig *next_config;	/* the changed configuration, until a client has tested it */
	int64		try_at;			/* when to test it next */
	int64		try_pause;		/* pause after the next test */
	bool		trying;			/* the test is running, */
	bool		outdated;		/* and is of a configuration that has changed since */
	int32		stream;			/* its number; 0: no brokers are set, or it is gone */
	bool		opened;			/* a stream was made since the worker started */
	bool		no_client;		/* the last one could not be made */
	int32		probe;			/* 0: it was not needed yet */
	int64		probe_at;		/* when it may be made, after that has failed */
	char	   *database;		/* its name in idem.databases */
	const char *brokers;		/* the brokers of both producers; empty: none are set */
	char	   *source;			/* ce_source of the events */
	bool		looked;			/* it has looked for the extension, and whether it is paused */
	Oid			outbox;			/* its oid in the last transaction; invalid: no extension */
	int64		asked_at;		/* when Kafka was last asked about topics */
	bool		outage;			/* no broker answers */
	int64		outage_at;		/* when idem.relay_status shows it; RELAY_NEVER: nothing waits */
	bool		explained;		/* the last error says why no broker answers */
	const char *remedy;			/* how to correct the last error; NULL: not known */
	bool		refused_config; /* the changed configuration does not work */
	bool		has_standby;	/* records wait for one */
	bool		waits_for_standby;	/* and the first has done so for a while */
	int64		standby_at;		/* when to poll it next; RELAY_NEVER: no record waits */
	bool		restart;		/* the worker ends, and the launcher starts another one */
	bool		paused;			/* idem.paused had a row when it was last read */
	int64		oldest_at;		/* when to tell anew which row is the oldest; RELAY_NEVER: it is told */
	bool		look_at_parked; /* read the parked rows next, unless a leaf is locked */
	ErrorData  *error;			/* error of the last transaction; NULL: it has committed */
} RelayWorker;

/* set by SIGTERM: the worker ends after its rows are marked */
extern volatile sig_atomic_t relay_told_to_end;

/* worker.c */
extern int64 relay_now_usec(void);
extern void relay_set_window(RelayWorker *w);
extern void relay_note_error(RelayWorker *w, const char *text);
extern void relay_note_cause(RelayWorker *w, const RelayConfig *config, const char *text);
extern bool relay_cancelled(const ErrorData *error);
extern bool relay_rows_at_fault(const ErrorData *error);
extern bool relay_attempt(RelayWorker *w, void (*work) (RelayWorker *, void *), void *arg);
extern bool relay_begin(RelayWorker *w);

/* publish.c */
extern bool relay_produce(RelayWorker *w);

/* commits.c */
extern void relay_commits_hear(RelayWorker *w);
extern void relay_commits_pending(RelayWorker *w);
extern void relay_commits_tell(RelayWorker *w);
extern void relay_commits_hand_over(RelayWorker *w);
extern void relay_commits_take_over(RelayWorker *w);

/* writeback.c */
extern void relay_write(RelayWorker *w);

/* connection.c */
extern void relay_connection_begin(RelayWorker *w);
extern void relay_connection_reload(RelayWorker *w);
extern void relay_connection_maintain(RelayWorker *w);
extern void relay_connection_tried(RelayWorker *w, const char *error);

/* producers.c */
extern void relay_producers_hear(RelayWorker *w);
extern void relay_producers_maintain(RelayWorker *w);
extern int64 relay_producers_silent_at(const RelayWorker *w);
extern void relay_producers_send(RelayWorker *w, RelayProducer producer, const RelayRecord *record,
								 const RelayRow *row, uint64 ticket, bool *stop);
extern void relay_producers_note_text(uint64 ticket, const char *text);
extern const char *relay_producers_text(uint64 ticket);

/* standby.c */
extern uint64 relay_standby_needs(const RelayWorker *w);
extern void relay_standby_poll(RelayWorker *w);

/* stopped.c */
extern void relay_stopped_begin(const RelayWorker *w);
extern bool relay_waits_for_kafka(const RelayWorker *w);
extern void relay_stopped_note(RelayWorker *w, int topic, const char *cause, bool missing);
extern void relay_stopped_tell(RelayWorker *w);
extern const char *relay_stopped_keeps(RelayWorker *w, int topic);
extern void relay_stopped_look_again(RelayWorker *w);

/* status.c */
extern void relay_count_marks(RelayWorker *w, int marked, int missing);
extern void relay_count_lost_program(RelayWorker *w);
extern void relay_count_stored(int64 usec);
extern void relay_count_failure(RelayWorker *w, int topic, RelayClass class, const char *text);
extern void relay_publish_state(RelayWorker *w);
extern void relay_oldest_lower(RelayWorker *w, int64 seq);

#endif							/* RELAY_WORKER_H */
