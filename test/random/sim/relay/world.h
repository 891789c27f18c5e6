/*-------------------------------------------------------------------------
 *
 * world.h
 *		The relay's simulated world: an outbox, brokers, a client library.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_WORLD_H
#define RELAY_WORLD_H

#include "../../../../bgworker/rules/rules.h"
#include "faults.h"

#define MSEC			INT64_C(1000)
#define SEC				INT64_C(1000000)

#define MAX_ROWS		400
#define MAX_WRITERS		4
#define MAX_TOPICS		3
#define ALL_TOPICS		6		/* with those that are never there */
#define ASKED			2		/* topics of one question */
#define MAX_PARTITIONS	6
#define MAX_KEYS		40
#define MAX_PREPARED	3
#define OLD_ROWS		5
#define OLD_GAP			12
#define LEAVES			3		/* that rows are written to */
#define FIRST_LEAF		62
#define BROKERS			2
#define MAX_REQUESTS	128
#define MAX_QUEUE		160
#define MAX_BATCH		40
#define KNOWN			12		/* producers that a partition remembers */
#define MAX_REPORTS		512

#define INVARIANT_LIST(I) \
	I(no_ghost, "no-ghost") \
	I(marked, "marked-is-stored") \
	I(order, "order") \
	I(window, "window") \
	I(repeats, "repeats") \
	I(parked, "parked-alone") \
	I(at_once, "parked-at-once") \
	I(known, "known-first") \
	I(paused, "paused") \
	I(new_connection, "new-connection") \
	I(own_fault, "own-fault") \
	I(not_in_vain, "not-in-vain") \
	I(settled, "parked-or-published") \
	I(all_published, "all-published") \
	I(oldest, "oldest-known") \
	I(counted, "violations-counted")

enum
{
	INVARIANT_none = HOLDS,
	INVARIANT_LIST(INVARIANT_ENUM)
};

/* an episode's habits */
typedef struct Config
{
	int			writers;
	int			topics;
	int			missing;		/* topics that are never there */
	int			partitions[MAX_TOPICS];
	int			keys;
	bool		skip[ALL_TOPICS];	/* at first: see store_skips */
	uint32_t	max_bytes[ALL_TOPICS];	/* max.message.bytes */
	bool		grow;			/* topics get more partitions */
	bool		forget;			/* topics are deleted and created again */
	int			window;
	int64_t		window_bytes;
	int			max_keys;
	uint32_t	batch_bytes;
	int			max_topics;
	int			far;			/* resumed rows that are so far back go to a backlog */
	int			backlogs;
	int			batch;			/* rows that the library puts into a batch, at most */

	/* per mille */
	int			no_key;
	int			poison;
	int			culprit;		/* topic of all rows that are refused; -1: any */
	int			big;
	int			more;			/* events of a transaction, after the first */
	int			abort;
	int			prepare;
	int			kill;
	int			trouble;		/* of brokers, topics and networks */
	int			operator;
	int			database;		/* errors of statements */
} Config;

/* ---- the outbox ---- */

typedef enum TransactionState
{
	IDLE,
	WRITING,
	ANNOUNCED,					/* about to commit */
	VISIBLE,					/* committed; hints not lowered yet */
	TOLD						/* hints lowered; announcement not taken back yet */
} TransactionState;

typedef struct Writer
{
	TransactionState state;
	int			first_row;		/* rows of the transaction: a list through next_of_transaction */
	int			to_tell;		/* the next of them of which the relay is told */
	bool		announced;
	bool		held_back;		/* slow: rarely moves */
} Writer;

typedef struct Row
{
	int64_t		seq;
	int			leaf;			/* of the rules */
	int			topic;
	int			key;			/* -1: none */
	uint32_t	bytes;
	bool		poison;			/* no broker takes it */
	bool		broken;			/* it can't be made into a record */
	int			next;			/* of its transaction */

	int64_t		visible_at;		/* stamp of the commit; 0: not committed */
	bool		published;
	int64_t		changed_at;		/* stamp of the last change of that */
	bool		parked;
	int			attempts;

	/* for the checks */
	int64_t		read_at;		/* stamp of the snapshot that last showed it to the rules */
	int64_t		sent_at;		/* the same, of the message that was stored first */
	int64_t		parked_from;	/* stamp */
	int			stored;			/* times */
	int			partition;		/* of the first time */
	int			incarnation;
	bool		deleted;
	bool		out;			/* handed to the library by this worker, not marked */
} Row;

/* ---- Kafka ---- */

typedef struct Partition
{
	int			incarnation;	/* of the topic */
	int			leader;
	int64_t		end;			/* next offset */
	struct
	{
		int			producer;	/* 0: none */
		int			epoch;
		int			next;		/* sequence number expected */
		int			recent[5];	/* sequence numbers that recent batches began with */
		int64_t		offset[5];
		int			nrecent;
	}			known[KNOWN];		/* producers that the broker remembers */
	int			next_known;
} Partition;

typedef struct Topic
{
	bool		exists;
	bool		discarded;		/* its events were, which the worker has not heard yet */
	bool		allowed;
	bool		torn;			/* created again, so that it knows no producer any more */
	bool		told;			/* this worker heard how many partitions it has since resumed_at */
	int64_t		resumed_at;		/* stamp of the snapshot that showed the end of its last pause */
	int64_t		changed_at;		/* stamp of a change of its on_failure; 0: there was none */
	int			number;			/* that the rules know it by; -1: none */
	bool		paused;			/* by an operator */
	bool		heard_paused;	/* this worker has read that */
	bool		resuming;		/* it has read that the pause is over, and the hold lasts */
	int			incarnation;
	int			partitions;
	uint32_t	max_bytes;
	Partition	partition[MAX_PARTITIONS];
} Topic;

typedef struct Message
{
	uint64_t	ticket;
	int			row;
	int			partition;
	int			sequence;		/* begins again with each epoch */
	int			number;			/* never begins again */
	int64_t		batch;			/* that it was sent in: sent again, it is the same one; 0: none */
	int64_t		read_at;		/* stamp of the snapshot that showed the row */
} Message;

typedef enum RequestState
{
	UNUSED,
	ON_ITS_WAY,
	ANSWERED
} RequestState;

typedef enum Answer
{
	STORED,
	TRANSIENT,					/* not stored, the library tries again */
	OUT_OF_ORDER,
	MISSING,
	FORBIDDEN,
	TOO_LARGE,
	INVALID,
	LOST						/* the connection broke */
} Answer;

/* a produce request, on its way there or back */
typedef struct Request
{
	RequestState state;
	int			producer;		/* number of the handle */
	int			epoch;
	int			topic;
	int			partition;
	int			broker;
	int			sequence;
	int			n;
	Message		message[MAX_BATCH];
	bool		forgotten;		/* by the library: its rows were given back */
	Answer		answer;
	int64_t		offset;
	int64_t		order;			/* of sending */
} Request;

typedef struct Report
{
	uint64_t	ticket;
	bool		stored;
	RelayClass	class;
	int32_t		partition;
	int64_t		offset;
	bool		fatal;			/* not a report */
} Report;

/* messages of a partition that the library has not sent, or sends again */
typedef struct Queue
{
	int			n;
	Message		message[MAX_QUEUE];
	int			sequence;		/* of the next new message */
	int			number;			/* of the last one */
	int			stored;			/* highest number that surely is */
	int			requests;		/* on their way */
	bool		drain;			/* sends nothing until all requests are back */
	int			leader;			/* that it was sent to last */
} Queue;

/* a handle of the client library */
typedef struct Producer
{
	bool		open;
	bool		fatal;
	bool		refused;		/* the stream did not take a row, and returns later ones */
	bool		hangs;			/* it sends no more */
	bool		topic_refused;	/* by the last report that the worker has taken */
	int			unreported;		/* rows whose reports the worker has not taken */
	bool		probe;
	int			number;
	int			epoch;
	bool		bump;			/* the epoch, when all requests are back */
	uint32_t	batch_bytes;
	int			partitions[MAX_TOPICS]; /* as far as it knows; 0: it does not */
	bool		denied[MAX_TOPICS];
	Queue		queue[MAX_TOPICS][MAX_PARTITIONS];
	int			nunknown[MAX_TOPICS];
	Message		unknown[MAX_TOPICS][MAX_QUEUE]; /* of a topic that it does not know */
	int64_t		unknown_since[MAX_TOPICS];
	int			first_report;
	int			nreports;
	Report		report[MAX_REPORTS];
} Producer;

/* what is asked of topics, and the answer: partitions, or why there are none */
typedef struct Question
{
	int			n;				/* topics; 0: nothing is asked */
	int			number[ASKED];
	int			topic[ASKED];
	int64_t		asked_at;		/* stamp */
	bool		answered;
	bool		in_vain;		/* nobody did */
	int			partitions[ASKED];
	RelayClass	class[ASKED];
} Question;

/* ---- the worker ---- */

typedef enum Phase
{
	DEAD,
	HEAR_COMMITS,
	HEAR_KAFKA,
	MAINTAIN,
	LOOK_PROBE,
	READ_PROBES,
	TAKE_SNAPSHOT,
	READ,
	MARK,
	MARKED,
	NOTE,
	SLEEP
} Phase;

/* rows that are marked together */
typedef struct Marking
{
	int			leaf;
	int			n;
	RelayMark	mark[RELAY_MARKS_MAX];
} Marking;

typedef struct Worker
{
	Phase		phase;
	bool		busy;
	int64_t		snapshot;		/* stamp */
	int64_t		starts_at;
	int64_t		wanted_at;		/* when it was last asked whether to read */
	int64_t		idle_at;		/* when it last had nothing to do, and did not sleep */
	int64_t		idle_due;		/* and for when something was due then */
	int			idle_turns;		/* how often at that time */
	Marking		marking;
} Worker;

struct World
{
	RelayRules	rules;			/* first: it clears what it used itself */

	uint64_t	seed;
	Config		config;
	Life		life;
	bool		calm;

	int64_t		now;
	int64_t		stamp;			/* counts commits and snapshots */

	int			nrows;
	Row			row[MAX_ROWS];
	int64_t		next_seq;
	Writer		writer[MAX_WRITERS];
	int			nprepared;
	int			prepared[MAX_PREPARED]; /* first rows */

	/* shared memory */
	bool		hinted[RELAY_LEAVES];
	int64_t		hint[RELAY_LEAVES];
	int64_t		position[RELAY_LEAVES];
	int64_t		oldest;			/* no row with a lower seq waits, but for those of hint and old */
	int			nold;
	RelayOld	old[OLD_ROWS];
	bool		sweep;
	bool		holds;			/* parked rows have changed */
	bool		resumed;		/* a pause of the whole relay has ended, which the worker has yet to read */
	bool		settings;		/* settings of topics have changed */
	bool		latch;

	Topic		topic[ALL_TOPICS];
	bool		broker_up[BROKERS];
	bool		replicas;		/* enough */
	Request		request[MAX_REQUESTS];
	int64_t		requests;
	int			producers;		/* made so far */
	int			expired[BROKERS];	/* the broker forbids all topics to the producers up to this number */
	Producer	stream;
	Producer	probe;
	Question	question;
	bool		lost;			/* the Kafka program is gone, which the worker has not heard yet */
	bool		pipe;			/* reports came, or answers */

	Worker		worker;

	/* for the checks */
	int64_t		history;		/* records stored */
	int64_t		ends;			/* of workers and producers */
	int64_t		repeats;
	int64_t		resets;			/* rows that are to be sent again */
};

/* world.c */
extern void world_move_clock(World *world, Random *random);

/* store.c */
extern void writer_step(World *world, int writer, Random *random);
extern void store_give_up(World *world);
extern void prepared_step(World *world, Random *random);
extern void operator_step(World *world, Random *random);
extern void server_crash(World *world);
extern int	store_next(const World *world, int leaf, int64_t from, int64_t upto);
extern int64_t store_last(const World *world, int leaf);
extern int64_t store_nth(const World *world, int leaf, int64_t from, int n);
extern void store_set_published(World *world, int row, bool published);
extern int64_t store_pending(const World *world, int leaf);
extern void store_tell(World *world, const Row *row);
extern bool store_skips(const World *world, int topic, int64_t stamp);
extern bool store_idle(const World *world);

/* library.c */
extern int	partition_of(int key, int partitions);
extern void library_open(World *world, Producer *producer, bool probe, uint32_t batch_bytes);
extern void library_close(World *world, Producer *producer);
extern void library_produce(World *world, Producer *producer, int row, int32_t partition, uint64_t ticket, Random *random);
extern void library_kill(World *world, Random *random);
extern void library_purge(World *world, Producer *producer, bool in_flight_too);
extern bool library_next(Producer *producer, Report *report);
extern void library_report(World *world, Producer *producer, Report report);
extern void library_step(World *world, Random *random);

/* brokers.c */
extern Request *oldest_request(World *world, RequestState state, int producer, Random *random);
extern void answer_question(World *world, Random *random);
extern void broker_step(World *world, Random *random);
extern void trouble_step(World *world, Random *random);

/* publish.c */
extern int	topic_of(const World *world, int number);
extern void read_probes(World *world, Random *random);
extern void read_next(World *world, Random *random);

/* worker.c */
extern void worker_step(World *world, Random *random);
extern void worker_kill(World *world);

/* marks.c */
extern int	row_of_event(const uint8_t *event_id);
extern bool mark_begin(World *world);
extern void mark_end(World *world, Random *random);
extern void note_refusal(World *world, Random *random);

/* checks.c */
extern void check_sent(World *world, int row);
extern void check_stored(World *world, const Message *message, int partition);
extern void check_marked(World *world, int row);
extern void check_refused(World *world, int row, bool park);
extern void check_oldest(World *world);
extern void check_end(World *world);
extern bool is_settled(const World *world, const Row *row);
extern bool is_any_left(const World *world, bool parked_too);

#endif							/* RELAY_WORLD_H */
