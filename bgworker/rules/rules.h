/*-------------------------------------------------------------------------
 *
 * rules/rules.h
 *		The rules of the relay: which rows are read, sent, deferred, held, parked and
 *		marked, and when.
 *
 * The rules call neither the server nor librdkafka, and read no clock.  All that they remember
 * is in RelayRules (see rules/remembered.h).  The worker gives them rows, reports, errors and the
 * time, and they return what to do.
 *
 * The worker sends each row that has neither published_at nor parked_at.  Each leaf has a
 * position, the seq from which it is read next.  Reading moves the position forward.  A commit
 * of a lower seq sets it back.
 *
 * A row that can't be sent now is deferred with what stops it: its key, its partition, its
 * topic, or a stream that is being rebuilt.  Each of these remembers the lowest seq of its
 * deferred rows, and their leaves.  When it no longer stops the rows, they are resumed: the
 * leaves are read again from that seq.  Rows that are far behind go to a backlog, which has
 * its own positions, so that new rows don't wait for them.
 *
 * There are two producers.  The stream carries most rows.  It ends when Kafka refuses a row for
 * good, so that no later row of the same key overtakes that one.  The probe carries rows that
 * Kafka may refuse.  A refusal does not end the probe.
 *
 * Times are microseconds of a monotonic clock.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_RULES_H
#define RELAY_RULES_H

#include "remembered.h"

/*
 * The window: the most rows, and the most bytes, that may be in flight or not yet marked.  A
 * crash repeats no more events than that.  These are the defaults.
 */
#define RELAY_WINDOW_ROWS	5000
#define RELAY_WINDOW_BYTES	(16 * 1024 * 1024)

/* memory that librdkafka takes for a record, besides its key, value and headers */
#define RELAY_ROW_OVERHEAD	512

/*
 * Limits of one read, so that other rows don't wait for long.  It reads at most RELAY_LOOK_ROWS
 * rows, published ones included, or RELAY_BACKLOG_ROWS of the backlog, which may be on disk.  In
 * the server, it sends at most RELAY_READ_ROWS of them.
 */
#define RELAY_LOOK_ROWS		10000
#define RELAY_BACKLOG_ROWS	2000
#define RELAY_READ_ROWS		1500

/*
 * A row is far behind if its seq is more than this below the position of its leaf.  The worker
 * reads this number of published rows in some milliseconds.
 */
#define RELAY_FAR_ROWS		10000

/*
 * marks are written when RELAY_MARK_ROWS are due, when nothing is in flight, or after
 * RELAY_MARK_USEC
 */
#define RELAY_MARK_ROWS		500
#define RELAY_MARK_USEC		1000

/* most marks of one transaction */
#define RELAY_MARKS_MAX		2500

/* a row is parked when Kafka has refused it for its own fault this number of times */
#define RELAY_ATTEMPTS		5

/* most bytes of a batch with several rows */
#define RELAY_BATCH_BYTES	1000000

/* a mark to be written: which row was sent, and where Kafka stored it */
typedef struct RelayMark
{
	uint64_t	ticket;
	int64_t		seq;
	int64_t		kafka_offset;
	uint8_t		event_id[16];
	uint32_t	block;			/* block and offset are its ctid */
	uint16_t	offset;
	int32_t		partition;
} RelayMark;

/* a read: the next rows of a leaf, at most limit, with from <= seq <= upto, in order of seq */
typedef struct RelayRead
{
	int			leaf;
	int64_t		from;
	int64_t		upto;
	int			limit;
	bool		peek;			/* only find the first unpublished one */
	bool		old;			/* of old rows */
	int			backlog;		/* the pass of the backlog that is read; RELAY_FRONT: it is none */
	bool		probe;			/* of one row for the probe */
	int			topic;			/* probe: the stopped topic whose first row it is, or RELAY_NONE */
	int			key;			/* probe: the key that the row stops, or RELAY_NONE */
} RelayRead;

/* Returns seq + 1, but for the highest seq. */
static inline int64_t
relay_seq_after(int64_t seq)
{
	return seq < RELAY_SEQ_MAX ? seq + 1 : seq;
}

/* what to do with a row that was read */
typedef enum RelayVerdict
{
	RELAY_VERDICT_PRODUCE,		/* send it through the stream */
	RELAY_VERDICT_PROBE,		/* send it through the probe */
	RELAY_VERDICT_SKIP,			/* go on with the next row: this one is not sent now */
	RELAY_VERDICT_STOP			/* stop reading */
} RelayVerdict;

/* a refusal, to be noted in the table */
typedef struct RelayRefusal
{
	RelayRow	row;
	uint64_t	ticket;
	int32_t		attempts;
	bool		park;
} RelayRefusal;

/* what to do with the stream */
typedef enum RelayStreamAction
{
	RELAY_STREAM_LEAVE,
	RELAY_STREAM_PURGE_QUEUE,	/* have librdkafka return the rows that it has not yet sent */
	RELAY_STREAM_PURGE_ALL,		/* have it return the others as well */
	RELAY_STREAM_REBUILD
} RelayStreamAction;

/* rules/rules.c: the start, and what to do with a row */
extern void relay_rules_init(RelayRules *rules);
extern void relay_rules_set_window(RelayRules *rules, int rows, int64_t bytes);
extern void relay_rules_limit_topics(RelayRules *rules, int topics);
extern void relay_rules_start_at(RelayRules *rules, int leaf, int64_t seq);
extern void relay_rules_forget(RelayRules *rules);
extern void relay_rules_sweep(RelayRules *rules);
extern void relay_rules_no_tables(RelayRules *rules);
extern void relay_rules_hint(RelayRules *rules, int leaf, int64_t seq);
extern RelayVerdict relay_rules_look(RelayRules *rules, const RelayRead *read, RelayRow *row,
									 int64_t now);
extern RelayVerdict relay_rules_row(RelayRules *rules, const RelayRead *read, const RelayRow *row,
									int64_t now, uint64_t *ticket);
extern uint64_t relay_rules_broken(RelayRules *rules, const RelayRead *read, const RelayRow *row, RelayClass class,
								   int64_t now);

/* rules/reader.c: what to read next */
extern void relay_rules_begin(RelayRules *rules);
extern void relay_rules_end(RelayRules *rules);
extern bool relay_rules_committing(RelayRules *rules, int leaf, int64_t seq, int64_t now);
extern bool relay_rules_next_read(RelayRules *rules, RelayRead *read, int64_t now);
extern void relay_rules_read_begins(RelayRules *rules, const RelayRead *read);
extern void relay_rules_peeked(RelayRules *rules, const RelayRead *read, bool found, int64_t seq,
							   int64_t looked_to);
extern void relay_rules_read_done(RelayRules *rules, const RelayRead *read, bool complete, int64_t next);
extern void relay_rules_read_failed(RelayRules *rules, int64_t now);

/* rules/old.c */
extern void relay_rules_hint_old(RelayRules *rules, const RelayOld *old);

/* rules/oldest.c */
extern bool relay_rules_next_unread(const RelayRules *rules, RelayRead *read);
extern int64_t relay_rules_oldest(const RelayRules *rules, int64_t known);

/* rules/stopped.c: for the figures, and for operators */
extern bool relay_rules_stops(const RelayRules *rules, int topic, int32_t number, int64_t noted_at, bool read_all,
							  int64_t *until);
extern bool relay_rules_unsent(const RelayRules *rules, int topic);

/* rules/backlog.c: rows that are far behind, and large bursts */
extern bool relay_rules_left_to_backlog(RelayRules *rules, const RelayRead *read, int topic, int64_t seq);
extern void relay_rules_look_again(RelayRules *rules, int leaf, int64_t seq);

/* rules/probe.c: rows for the probe, and refusals */
extern bool relay_rules_next_probe(RelayRules *rules, RelayRead *read, int64_t now);
extern void relay_rules_probe_done(RelayRules *rules, const RelayRead *read);
extern void relay_rules_probe_later(RelayRules *rules, const RelayRead *read, int64_t now);
extern bool relay_rules_nth_refusal(const RelayRules *rules, int n, RelayRefusal *refusal, int64_t now);
extern void relay_rules_noted(RelayRules *rules, const RelayRefusal *refusal, bool found, int64_t now);
extern void relay_rules_note_failed(RelayRules *rules, int64_t now);

/* rules/holds.c: parked rows */
extern void relay_rules_holds_changed(RelayRules *rules);
extern void relay_rules_holds_begin(RelayRules *rules);
extern bool relay_rules_hold(RelayRules *rules, const RelayRow *row);
extern void relay_rules_holds_end(RelayRules *rules, int64_t now);

/* rules/reports.c: delivery reports, and new producers */
extern void relay_rules_queue_full(RelayRules *rules, uint64_t ticket, int64_t now);
extern void relay_rules_persisted(RelayRules *rules, uint64_t ticket, int32_t partition,
								  int64_t kafka_offset, int64_t now);
extern void relay_rules_failed(RelayRules *rules, uint64_t ticket, RelayClass class, int64_t now);
extern void relay_rules_stream_built(RelayRules *rules, int64_t now);
extern void relay_rules_probe_built(RelayRules *rules, int64_t now);

/* rules/metadata.c: how many partitions topics have */
extern void relay_rules_ask_anew(RelayRules *rules, int topic);
extern int64_t relay_rules_ask_at(const RelayRules *rules);
extern int	relay_rules_to_ask(RelayRules *rules, int *topics, int room, int64_t now);
extern void relay_rules_no_answer(RelayRules *rules, int topic);
extern void relay_rules_ask_later(RelayRules *rules, int64_t at);

/* rules/topics.c */
extern int	relay_rules_new_topic(RelayRules *rules, uint64_t name_hash, bool backlog);
extern RelayVerdict relay_rules_no_room(RelayRules *rules, const RelayRead *read, const RelayRow *row,
										uint64_t name_hash, int64_t now);
extern void relay_rules_holds_soon(RelayRules *rules);
extern void relay_rules_discarded(RelayRules *rules, int topic, int64_t now);
extern bool relay_rules_topic_set(RelayRules *rules, int topic, bool skip, bool paused);
extern void relay_rules_partitions(RelayRules *rules, int topic, int32_t count, int64_t now);
extern void relay_rules_no_topic(RelayRules *rules, int topic, RelayClass class, int64_t now);

/* rules/stream.c: the end of the producers */
extern void relay_rules_stream_failed(RelayRules *rules, int64_t now);
extern void relay_rules_stream_lost(RelayRules *rules, int64_t now);
extern void relay_rules_end_probe(RelayRules *rules);
extern bool relay_rules_probe_ends(const RelayRules *rules, int64_t now);
extern RelayStreamAction relay_rules_stream_action(RelayRules *rules, int64_t now);

/* rules/marks.c */
extern bool relay_rules_mark_due(const RelayRules *rules, int64_t now);
extern int	relay_rules_next_marks(const RelayRules *rules, uint64_t done);
extern int	relay_rules_to_mark(RelayRules *rules, int leaf, RelayMark *marks, int64_t now);
extern void relay_rules_marked(RelayRules *rules, int leaf, const RelayMark *marks, int n);
extern void relay_rules_mark_failed(RelayRules *rules, int leaf, const RelayMark *marks, int n,
									bool rows_at_fault, int64_t now);

/* rules/linger.c: pacing */
extern int64_t relay_rules_gather_until(const RelayRules *rules);

/* rules/timers.c: what is due */
extern bool relay_rules_wants_probe(const RelayRules *rules, int64_t now);
extern bool relay_rules_wants_read(const RelayRules *rules, int64_t now);
extern int64_t relay_rules_wake_at(const RelayRules *rules, int64_t now);
extern bool relay_rules_retrying(const RelayRules *rules);
extern void relay_rules_tick(RelayRules *rules, int64_t now);
extern void relay_rules_not_stuck(RelayRules *rules, int64_t now);

#endif							/* RELAY_RULES_H */
