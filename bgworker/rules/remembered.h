/*-------------------------------------------------------------------------
 *
 * rules/remembered.h
 *		What the rules of the relay remember: rows in flight, keys, partitions, topics, and how far
 *		each leaf was read.
 *
 * All of it is in RelayRules, at the end of this file.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_REMEMBERED_H
#define RELAY_REMEMBERED_H

#include <stdbool.h>
#include <stdint.h>

#include "errors.h"

#define RELAY_LEAVES		64

/* the largest window: most rows that may be in flight or not yet marked */
#define RELAY_MAX_WINDOW	10000

/* most backlogs: see rules/backlog.c */
#define RELAY_BACKLOGS		8

/* most places of old rows that are remembered */
#define RELAY_OLD_ROWS		1024

#define RELAY_BUCKETS		16384
/* most keys that stop rows; RELAY_KEYS has room for the keys of all rows in flight as well */
#define RELAY_STOPPED_KEYS	32768
#define RELAY_KEYS			(RELAY_STOPPED_KEYS + RELAY_MAX_WINDOW)

/* most partitions that are remembered, more than any Kafka has */
#define RELAY_PARTITIONS	262144
/* from this number on, the entry of an idle partition is used for the next one */
#define RELAY_PARTITIONS_KEPT	16384

#define RELAY_SEQ_MIN		INT64_MIN
#define RELAY_SEQ_MAX		INT64_MAX
#define RELAY_NEVER			INT64_MAX
#define RELAY_NONE			(-1)

/* most topics that are remembered; beyond that, a new topic takes the place of a missing one */
#define RELAY_TOPICS		200000

/* size of a filter for names of forgotten topics: a million of them set a quarter of its bits */
#define RELAY_FORGOTTEN_BITS	(1 << 23)

/* number of different pauses of a stopped topic, of which each is longer than the last */
#define RELAY_PAUSES		8

/* a row of the outbox, as the rules know it */
typedef struct RelayRow
{
	int64_t		seq;
	int			leaf;
	uint32_t	block;			/* block and offset are its ctid */
	uint16_t	offset;
	uint32_t	bytes;			/* of its record and RELAY_ROW_OVERHEAD; at first an estimate */
	uint8_t		event_id[16];
	int			topic;			/* index in RelayRules.topic */
	uint64_t	key;			/* hash of topic and key; 0: the row has no key */
	int32_t		partition;		/* in Kafka; RELAY_NONE: not known yet, or the key is not UTF-8 */
	int32_t		attempts;		/* how often it was refused for its own fault */
} RelayRow;

/* deferred rows: from where to read when they are resumed */
typedef struct RelayDeferred
{
	bool		any;
	int64_t		seq;			/* the lowest of these rows */
	int64_t		upto;			/* the highest */
	int			leaf;			/* of the row with that seq */
	int64_t		rows_before;	/* RelayRules.rows_read when that row was read */
	uint64_t	leaves;			/* bit n: some of the rows are in leaf n */
	bool		backlog;		/* earlier ones were resumed, and are in the topic's backlog */
} RelayDeferred;

/* a linked list of topics, keys or entries; an entry is in one list at a time */
typedef struct RelayList
{
	int			first;
	int			last;
} RelayList;

/* the state of a row that was sent */
typedef enum RelayEntryState
{
	RELAY_ENTRY_FREE,
	RELAY_ENTRY_IN_FLIGHT,
	RELAY_ENTRY_ACKNOWLEDGED,	/* Kafka has stored it; its mark is not written yet */
	RELAY_ENTRY_REFUSED			/* Kafka refused it; that is not noted in the table yet */
} RelayEntryState;

typedef enum RelayProducer
{
	RELAY_PRODUCER_STREAM,
	RELAY_PRODUCER_PROBE
} RelayProducer;

typedef struct RelayEntry
{
	RelayRow	row;
	RelayEntryState state;
	RelayProducer producer;
	uint32_t	number;			/* of its ticket; the next row of this entry has another one */
	int			next_in_bucket; /* or in the list of free entries */
	int			next;			/* in the list of its partition, or of its state */
	int			previous;
	int			place;			/* stream: index of its partition in RelayRules.partition */
	int			key;			/* index in RelayRules.key when it was sent, or RELAY_NONE */
	bool		park;			/* REFUSED: it is to be parked */
	bool		aside;			/* ACKNOWLEDGED: its mark failed, and is tried again later */
	bool		backlog;		/* it was read with a backlog */
	int64_t		since;			/* when it came into this state */
	int32_t		partition;		/* from the report */
	int64_t		kafka_offset;
} RelayEntry;

/* whether a row of a key stops the later ones */
typedef enum RelayKeyState
{
	RELAY_KEY_OPEN,
	RELAY_KEY_TRYING,			/* a row that may be refused waits for the probe */
	RELAY_KEY_PROBING,			/* that row is in flight, or its refusal is not noted yet */
	RELAY_KEY_HELD				/* a row is parked, and its topic does not skip */
} RelayKeyState;

typedef struct RelayKey
{
	uint64_t	hash;			/* 0: the entry is free */
	bool		keyless;		/* it stands for a single row without a key */
	RelayKeyState state;
	int			next_in_bucket; /* or in the list of free keys */
	int			topic;
	int			in_flight;
	RelayDeferred deferred;

	/* the row that stops the later ones */
	int64_t		seq;
	int			leaf;
	uint8_t		event_id[16];
	int64_t		try_at;			/* TRYING: when it may be sent through the probe */
	bool		refused;		/* TRYING, PROBING: a row of the key was refused */
	int			next_trying;	/* in the list of keys that are TRYING or PROBING */
	int			previous_trying;
	bool		seen;			/* HELD: the last reading of parked rows has found one of it */
	bool		was_held;		/* TRYING, PROBING: other rows of the key may be parked */
	bool		overtakes;		/* PROBING: an earlier row is parked by now, so this one must not be tried again */
} RelayKey;

typedef enum RelayTopicState
{
	RELAY_TOPIC_OPEN,
	RELAY_TOPIC_STOPPED,		/* it pauses; then its first row goes through the probe */
	RELAY_TOPIC_PROBING			/* its next row goes through the probe, or is in flight there */
} RelayTopicState;

typedef struct RelayTopic
{
	/* set by bgworker/core/topics.c */
	const char *name;
	uint64_t	name_hash;
	bool		send_time;		/* records get the time of sending as their timestamp */
	int64_t		stamped_at;		/* when one last got it */
	uint8_t		partitioner;	/* a RelayPartitioner */
	uint32_t	settings;		/* number of changes of idem.topic when it was last read */
	bool		was_missing;	/* Kafka has denied it, and no row of it was sent since */

	bool		skip;			/* a parked row does not hold its key (on_failure in idem.topic) */
	RelayTopicState state;
	bool		keyless;		/* it has stored a row without a key */
	bool		trying_keyless;		/* PROBING: only for its first row without a key */
	int			keys;			/* number of its keys in RelayRules.key */
	int			stopped_keys;	/* keys that stopped rows when a key last had no room */
	bool		held;			/* all its rows wait: it is paused, or too many of its keys stopped rows */
	bool		paused;			/* held until an operator resumes it */
	bool		fits;			/* held: the keys of its parked rows have had room so far */
	bool		parked;			/* it had a parked row since the worker started */
	RelayDeferred deferred;
	int			backlog;		/* the pass that reads its backlog; RELAY_FRONT: it has none */
	int64_t		backlog_upto;	/* the highest seq of its rows that may be in the backlog */
	int			in_flight;
	int64_t		stored_at;		/* when Kafka last stored a row of it */
	int64_t		bytes;			/* of the rows in flight */
	int64_t		burst_bytes;	/* of its rows in the burst */
	int64_t		burst;			/* number of that burst */
	bool		probe_sent;
	int64_t		probe_turn;		/* the last turn in which a key of it had a row read for the probe */

	bool		pausing;		/* it is in RelayRules.stopped[pause] (OPEN: no row waits for it, and it is missing) */
	int			pause;			/* index of this pause in pauses: see rules/topics.c */
	int			next_pause;		/* index of its next pause */
	int			next_stopped;
	int			previous_stopped;
	int64_t		pause_until;

	int			deferring;		/* number of its partitions in RelayRules.deferring */
	int32_t		partitions;		/* how many of them are used; 0: not known */
	int32_t		last_partitions;	/* the last number that was known */
	int64_t		known_at;		/* when Kafka last said that */
	bool		asked;			/* Kafka is to be asked about it, or is being asked */
	bool		asked_too_early;	/* a pause has ended since the last question, whose answer does not count */
	int			next_asked;		/* in the list RelayRules.to_ask */
	int32_t		spread;			/* partition of the next spread_left rows without a key */
	int			spread_left;

	int			suspects;		/* number of next rows for the probe, since one was refused */
	int64_t		most_in_flight; /* most bytes in flight to one partition; 0: no limit */
	uint32_t	limited_from;	/* generation of the stream that last halved most_in_flight */
} RelayTopic;

typedef struct RelayPartition
{
	int			topic;
	int32_t		number;
	int			next_in_bucket;
	bool		listed;			/* it is in RelayRules.deferring */
	int			in_flight;
	int64_t		bytes;			/* of the rows in flight */
	RelayList	flight;			/* rows in flight, in the order of sending */
	uint32_t	confirmed;		/* generation of the stream that last stored a row here */
	int64_t		stored_at;
	RelayDeferred deferred;

	/* to check the order: the last row of the stream that is stored */
	uint32_t	last_number;	/* RelayEntry.number of that row */
	int64_t		last_offset;

	/* to check the order: the first row of the stream that was refused */
	uint32_t	refused_from;	/* generation of the stream */
	uint32_t	refused_number;	/* RelayEntry.number of that row */
} RelayPartition;

/* what is known of a leaf */
typedef enum RelayLeafState
{
	RELAY_LEAF_UNREAD,			/* it is not known whether rows from seq on are unpublished */
	RELAY_LEAF_CLEAN,			/* all its unpublished rows are in flight or deferred */
	RELAY_LEAF_DIRTY			/* its rows are to be read from seq on */
} RelayLeafState;

typedef struct RelayPosition
{
	RelayLeafState state;
	int64_t		seq;			/* CLEAN: up to where it was read */
	bool		lowered;		/* set back during the current read, to lowered_to */
	int64_t		lowered_to;
} RelayPosition;

/* a pass through the leaves: it reads the new rows, or a backlog */
typedef struct RelayPass
{
	RelayPosition leaf[RELAY_LEAVES];
	bool		used;			/* of a backlog: it has not caught up with the new rows */
	int			awaited;		/* partition for which reading waits; RELAY_NONE: it waits for none */
	bool		lowered;		/* a position was set back in this transaction, to lowered_to */
	int64_t		lowered_to;
} RelayPass;

/* RelayRules.pass: that of the new rows, that of rows whose topic may be missing, and the others */
#define RELAY_FRONT			0
#define RELAY_FIRST_BACKLOG	1
#define RELAY_PASSES		(1 + RELAY_BACKLOGS)

/* old rows that lie close together, and maybe published ones between them */
typedef struct RelayOld
{
	int			leaf;
	int64_t		from;
	int64_t		upto;
} RelayOld;

typedef struct RelayLeaf
{
	RelayList	acknowledged;	/* in the order of their reports */
	int			chunk;			/* most marks of the next transaction */
} RelayLeaf;

typedef enum RelayStreamState
{
	RELAY_STREAM_OPEN,
	RELAY_STREAM_DRAINING,		/* it takes no more rows, and waits for reports */
	RELAY_STREAM_PURGING,		/* it has failed: librdkafka returns its rows */
	RELAY_STREAM_CLOSED			/* it has ended: the next one is made at rebuild_at */
} RelayStreamState;

/* figures for idem.relay_status */
typedef struct RelayCounts
{
	int			held_keys;
	int			trying_keys;	/* keys that are TRYING or PROBING */
	int			refused_keys;	/* so many of them because a row was refused */
	int			stopped_topics;
	int64_t		parked;
	int64_t		rebuilds;
	int64_t		order_violations;
} RelayCounts;

typedef struct RelayRules
{
	/* large arrays; entries that were never used take no memory */
	RelayEntry	entry[RELAY_MAX_WINDOW];
	RelayKey	key[RELAY_KEYS];
	RelayPartition partition[RELAY_PARTITIONS];
	int			bucket[RELAY_BUCKETS];
	int			key_bucket[RELAY_BUCKETS];
	int			partition_bucket[RELAY_BUCKETS];
	int			deferring[RELAY_PARTITIONS];	/* partitions with deferred rows */

	RelayTopic	topic[RELAY_TOPICS];
	uint64_t	forgotten_names[RELAY_FORGOTTEN_BITS / 64]; /* tells which topics may have been forgotten */

	/* settings; relay_rules_init clears everything from here on */
	int			window_rows;
	int64_t		window_bytes;
	int64_t		stuck_after;	/* after this time, a partition that stores nothing is stuck */
	int64_t		batch_bytes;	/* most bytes of a batch with several rows */
	int			max_keys;		/* most entries of keys; more than the window has rows */
	int64_t		far;			/* resumed rows further behind than this go to a backlog */
	int			max_backlogs;

	RelayLeaf	leaf[RELAY_LEAVES];
	int			free;			/* first free entry; those from used_entries on were never used */
	int			used_entries;
	int			free_key;
	int			used_keys;
	int			nkeys;
	int			used_partitions;
	int			ntopics;		/* topics in the array */
	RelayList	stopped[RELAY_PAUSES + 1];	/* stopped topics, by the length of their pause; and unused ones */
	RelayList	to_ask;			/* topics about which Kafka is to be asked */
	int			asked_later;	/* one of them: those behind it may be forgotten; NONE: none is chosen */
	int64_t		ask_again_at;	/* when it may be asked about the same topics again */
	bool		unanswered;		/* the last question had no answer */
	int			asked_topics;	/* number of topics whose answer has not come yet */
	int			held_topics;
	int			paused_topics;	/* so many of them are paused */
	int			max_topics;		/* most topics that are remembered */
	RelayDeferred forgotten;	/* deferred rows of topics without an entry; resumed at forgotten_at */
	int64_t		forgotten_at;
	int64_t		room_at;		/* until then, the first backlog waits for room for a topic */

	uint32_t	number;			/* of the last ticket */
	int			in_flight;
	int			acknowledged;
	int			refused;
	int64_t		bytes;			/* of the stream's rows that are in flight, not marked or not noted */

	/* reading */
	int64_t		read_not_before;
	bool		read_failed;	/* the last read raised an error */
	bool		holds_wanted;	/* parked rows are to be read before all others */
	int64_t		holds_read_at;	/* when parked rows were last read */
	int64_t		holds_at;		/* when they are read again; RELAY_NEVER: that is not due */
	RelayPass	pass[RELAY_PASSES];
	int			last_backlog;	/* the pass of the backlog that was read last */
	int64_t		read_upto;		/* the highest seq that was read */
	int64_t		rows_read;		/* number of new rows that were read */
	RelayOld	old[RELAY_OLD_ROWS];
	int			nold;
	bool		old_committing; /* a transaction may be committing old rows */
	bool		waits_for_old;	/* reading waits until that transaction has named its old rows */
	int64_t		waits_for_old_since;	/* since when reading waits for that */
	bool		any_backlog;
	int			backlog_rows;	/* rows of all backlogs in flight, or not yet marked */
	int64_t		backlog_bytes;
	int64_t		burst;			/* number of the burst that is being read */
	int64_t		burst_bytes;	/* of the rows that were read in it */
	bool		burst_ends;		/* the next burst begins with the row burst_end */
	int64_t		burst_end;
	uint32_t	sent_before;	/* number of the last ticket when new rows were last read */
	bool		backlog_next;	/* a backlog is read next */
	int64_t		owed;			/* reading time of probe and backlogs, minus that of new rows */
	int64_t		turn_since;		/* when the last read began */
	bool		turn_of_others; /* that read was for the probe or a backlog */
	RelayDeferred returned;		/* rows that the last stream returned; read again by the next one */
	RelayList	trying;			/* keys that are TRYING or PROBING, in the order in which they became so */
	int64_t		probe_turn;		/* number of the turn in which topics have a row read for the probe */
	bool		probe_found;	/* the last read for the probe has found its row */
	bool		probe_produced; /* that row was sent */
	int			ndeferring;
	int64_t		resumed_at;		/* when rows deferred with partitions were last resumed */
	int64_t		read_in_vain;	/* rows read since then that could not be sent */
	int64_t		resume_at;		/* when the next ones are resumed; RELAY_NEVER: none can be sent */
	int64_t		no_waiting_until;	/* until then reading waits for no partition */
	int			silent_rows;	/* in flight to silent partitions, as of the last count */
	int64_t		silent_bytes;
	int64_t		count_at;		/* when the next count is due */

	/* the stream */
	RelayStreamState stream;
	uint32_t	generation;		/* counts the streams */
	int			stream_in_flight;
	int64_t		probe_bytes;	/* of the rows in flight through the probe */
	bool		purge;			/* librdkafka is to return the rows that it has not yet sent */
	int64_t		purge_again;	/* when it is to return the others as well */
	int64_t		give_up_at;		/* when the worker stops waiting for the stream's last reports */
	int64_t		rebuild_at;
	int64_t		rebuild_backoff;
	bool		made_progress;	/* a row was stored or refused: the next stream is made at once */
	bool		lingers;		/* the stream gathers rows into batches: see rules/linger.c */
	int64_t		empty_until;	/* of the token bucket that measures the load */
	int64_t		stored_at;		/* when the stream last stored a row */
	int			stored_place;	/* the partition of that row */
	int64_t		stuck_wait;		/* stuck_after, doubled after each stuck partition */
	int			stuck_place;	/* the last stuck partition */
	int64_t		stuck_check_at; /* when to look next for stuck partitions */
	int64_t		oldest_since;	/* when the oldest row in flight was sent, as of the last look */
	int			oldest_place;	/* partition of that row; NONE: the stream has none in flight */
	int64_t		probe_ends_at;	/* the probe has failed, and ends then at the latest; RELAY_NEVER: it has not */

	/* marks */
	RelayList	unnoted;		/* refused rows, not yet noted in the table */
	int64_t		acknowledged_since; /* when the first of the rows to be marked was acknowledged */
	int64_t		mark_not_before;
	int64_t		note_not_before;
	bool		mark_failed;	/* the last mark raised an error */
	int			aside;			/* rows whose mark failed; tried again at aside_until */
	int64_t		aside_until;

	RelayCounts counts;
} RelayRules;

#endif							/* RELAY_REMEMBERED_H */
