/*-------------------------------------------------------------------------
 *
 * core/worker.h
 *		What the files of the worker share.  The worker is the relay's process, in either host.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_WORKER_H
#define RELAY_WORKER_H

#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>

#include "kafka/client/client.h"
#include "common/idem_figures.h"
#include "rules/rules.h"

#ifndef Min
#define Min(a, b)		((a) < (b) ? (a) : (b))
#define Max(a, b)		((a) > (b) ? (a) : (b))
#endif

#define RELAY_SECOND	INT64_C(1000000)
#define RELAY_DAY		(86400 * RELAY_SECOND)

/* the Unix time at which timestamps begin */
#define RELAY_EPOCH_SEC INT64_C(946684800)

/* how long an ending worker waits for the reports of its rows */
#define DRAIN_USEC		RELAY_SECOND

/* after this time, an unanswered question to Kafka about topics counts as an outage */
#define SILENT_SEC		2

#define SQLSTATE_LOCKED "55P03"

typedef struct RelayDbError
{
	char		sqlstate[6];
	char		message[1024];
	char		detail[IDEM_ERROR_LEN]; /* empty: there is none, or it could quote an event */
} RelayDbError;

/* why a worker reads many published rows before it gets to new ones */
typedef enum RelayScan
{
	RELAY_SCAN_NONE,
	RELAY_SCAN_WHOLE,			/* it has no position */
	RELAY_SCAN_FROM_POSITION	/* it has started at a position that is far behind */
} RelayScan;

typedef struct RelayWorker
{
	RelayRules	rules;
	IdemRelayFigures figures;
	IdemRelayState logged;		/* the state that this worker or the last one has logged */
	IdemStoppedTopic *stopped[IDEM_STOPPED_TOPICS];
	int			nstopped;
	int64_t		oldest;			/* no row below it waits, of the commits that were heard */
	bool		scanned;		/* it has looked for events in the whole outbox, or can't go on with that */
	RelayScan	scanning;
	bool		caught_up;		/* at some time since its start, it has had nothing to read */
	int64_t		passed_rows;	/* published or parked rows that it has read */
	RelayConfig *config;		/* how to connect to Kafka; NULL: the file has a mistake */
	RelayConfig *next_config;	/* the changed configuration, until a client has tested it */
	int64_t		try_at;			/* when to test it next */
	int64_t		try_pause;		/* pause after the next test */
	bool		trying;			/* the test is running, */
	bool		outdated;		/* and is of a configuration that has changed since */
	int32_t		stream;			/* its number; 0: no brokers are set, or it is gone */
	bool		opened;			/* a stream was made since the worker started */
	bool		no_client;		/* the last one could not be made */
	int32_t		probe;			/* 0: it was not needed yet */
	int64_t		probe_at;		/* when it may be made, after that has failed */
	char	   *database;		/* its name in idem.databases */
	const char *brokers;		/* the brokers of both producers; empty: none are set */
	char	   *source;			/* ce_source of the events */
	bool		looked;			/* it has looked for the extension, and whether it is paused */
	uint32_t	outbox;			/* its oid in the last transaction; 0: no extension */
	int64_t		asked_at;		/* when Kafka was last asked about topics */
	bool		outage;			/* no broker answers */
	int64_t		outage_at;		/* when idem.relay_status shows it; RELAY_NEVER: nothing waits */
	int64_t		explained_until;	/* up to then, the last error says why no broker answers */
	bool		has_worked;		/* Kafka has stored an event that this worker has sent */
	const char *remedy;			/* how to correct the last error; NULL: not known */
	bool		login_refused;	/* by Kafka, and no event was stored since */
	bool		poll_due;		/* the host looks for commits when a read begins, and wants to now */
	bool		deaf;			/* the host could not look for commits */
	bool		refused_config; /* the changed configuration does not work */
	bool		has_standby;	/* records wait for one */
	bool		waits_for_standby;	/* and the first has done so for a while */
	int64_t		waited_until;	/* when a record last did so; that time is not Kafka's */
	int64_t		standby_at;		/* when to poll it next; RELAY_NEVER: no record waits */
	bool		restart;		/* the worker ends, and the launcher starts another one */
	bool		paused;			/* idem.paused had a row when it was last read */
	bool		was_paused;		/* the same, but relay_look_at_pause_again does not clear it */
	int64_t		oldest_at;		/* when to tell anew which row is the oldest; RELAY_NEVER: it is told */
	bool		look_at_parked; /* read the parked rows next, unless a leaf is locked */
	RelayDbError *error;		/* error of the last transaction; NULL: it has committed */
} RelayWorker;

/* set by SIGTERM: the worker ends after its rows are marked */
extern volatile sig_atomic_t relay_told_to_end;

/* relay.c */
extern void relay_init(RelayWorker *w);
extern void relay_loop(RelayWorker *w);
extern bool relay_is_idle(RelayWorker *w);
extern bool relay_is_resting(RelayWorker *w, int64_t usec);
extern void relay_drain(RelayWorker *w, int64_t usec);

/* basics.c */
extern int64_t relay_now_usec(void);
extern int64_t relay_timestamp(void);
extern const char *relay_format(const char *format,...) __attribute__((format(printf, 1, 2)));
extern bool relay_rows_at_fault(const char *sqlstate);
extern bool relay_detail_is_safe(const char *sqlstate, const char *function);

/* worker.c */
extern void *relay_allocated(void *memory);
extern void relay_note_error(RelayWorker *w, const char *text);
extern void relay_note_cause(RelayWorker *w, const RelayConfig *config, const char *text);
extern bool relay_cancelled(const RelayDbError *error);
extern bool relay_attempt(RelayWorker *w, void (*work) (RelayWorker *, void *), void *arg);
extern void relay_note_standby_wait(RelayWorker *w, int64_t now);
extern void relay_look_at_pause_again(RelayWorker *w);

/* transaction.c */
extern bool relay_begin(RelayWorker *w, bool sends);

/* publish.c */
extern bool relay_produce(RelayWorker *w);

/* topics.c */
extern void relay_topics_begin(RelayRules *of);
extern uint64_t relay_topics_hash(const char *name);
extern int	relay_topics_find(const char *name);
extern int	relay_topics_number(const char *name, bool backlog);
extern void relay_topics_in_use(int topic);
extern void relay_topics_stamped(int topic, int64_t now);
extern void relay_topics_changed(void);
extern void relay_topics_refresh(RelayWorker *w);
extern void relay_topics_missing(int topic, bool was_missing);

/* partitions.c */
extern void relay_partitions_missing(const RelayWorker *w, int topic);
extern int32_t relay_partitions_used(RelayWorker *w, int topic, int32_t available);

/* writeback.c */
extern void relay_write(RelayWorker *w);

/* connection.c */
extern RelayConfig *relay_connection_read(const RelayWorker *w, char *error, size_t error_size);
extern void relay_connection_begin(RelayWorker *w);
extern void relay_connection_reload(RelayWorker *w);
extern void relay_connection_maintain(RelayWorker *w);
extern void relay_connection_tried(RelayWorker *w, const char *error);

/* producers.c */
extern void relay_producers_hear(RelayWorker *w);
extern void relay_producers_maintain(RelayWorker *w);
extern int64_t relay_producers_silent_at(const RelayWorker *w);
extern void relay_producers_send(RelayWorker *w, RelayProducer producer, const RelayRecord *record,
								 const RelayRow *row, uint64_t ticket, bool *stop);
extern void relay_producers_note_text(uint64_t ticket, const char *text);
extern const char *relay_producers_text(uint64_t ticket);

/* stopped.c */
extern bool relay_waits_for_kafka(const RelayWorker *w);
extern void relay_stopped_note(RelayWorker *w, int topic, const char *cause, bool missing);
extern void relay_stopped_tell(RelayWorker *w);
extern const char *relay_stopped_keeps(RelayWorker *w, int topic);
extern void relay_stopped_look_again(RelayWorker *w);

/* status.c */
extern void relay_count_marks(RelayWorker *w, int marked, int missing, int64_t marked_at);
extern const char *relay_refusal_hint(const char *error);
extern void relay_count_stored(RelayWorker *w, int64_t usec);
extern void relay_count_failure(RelayWorker *w, int topic, RelayClass class, const char *text);
extern void relay_publish_state(RelayWorker *w, bool busy);

#endif							/* RELAY_WORKER_H */
