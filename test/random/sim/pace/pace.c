/*-------------------------------------------------------------------------
 *
 * pace.c
 *		How often the relay's rules have a row read, and whether partitions of
 *		live leaders keep their pace.
 *
 * The simulator looks for what is wrong; this for what is slow.  A backlog goes to
 * brokers that need a while for each batch, so that partitions have their turns; a
 * leader may be away.  Nothing is left to chance, and time is counted, not taken.
 *
 *-------------------------------------------------------------------------
 */
#include "corners.h"
#include "load.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define ROWS			40000
#define MOST_PARTITIONS	1000
#define LEADERS			3
#define BATCH_ROWS		500
#define GAP				20000	/* between the seqs of two rows: the others were drawn for nothing */
#define LATER_ROWS		100		/* after the one of another topic that is behind the others */
#define BURST_ROWS		5000	/* of another topic, where it has many */
#define ALONE_TOPICS	30
#define PARKED			1700
#define ASKED			300		/* topics of a question */
#define START			1000000

/* what things take, in microseconds */
#define BATCH_USEC		120		/* of the broker's time */
#define STORE_USEC		2		/* a row */
#define LOOK_USEC		1		/* of the worker's: a row that is read, */
#define PASSED_ROWS		2		/* so many that are passed over take one together */
#define SEND_USEC		3		/* one that is sent, */
#define MARK_USEC		2		/* one that is marked, */
#define TURN_USEC		20		/* and a turn of its loop */
#define ANSWER_USEC		5000	/* until Kafka has answered a question */

/* what rows there are, besides the one of another topic */
typedef enum Kind
{
	PLAIN,
	BURST,						/* the last BURST_ROWS are of the other topic */
	WAITED,						/* the first and the last are of a key of the other topic, which is held for a while */
	ALONE,						/* each goes through the probe */
	ALONE_MANY,					/* the same, of ALONE_TOPICS topics; the other topic has PARKED keys that are held */
	MISSING						/* each is of a topic that does not exist, and half of these have room */
} Kind;

typedef struct Shape
{
	const char *name;
	int			partitions;
	int			keys;
	int			connect_usec;	/* until the brokers are there */
	int			first_usec;		/* what the first batch of a partition takes, on top */
	int			away_from;		/* rows stored when the last leader goes; ROWS: it stays */

	/* what is asked for */
	double		reads;			/* of a row, at most */
	double		pace;			/* of live leaders, against all being there, at least */
	int64_t		gap;			/* without a row of theirs stored, at most */
	int64_t		other;			/* until all rows of another topic are stored, at most; 0: there is none */
	Kind		kind;
} Shape;

static const Shape shapes[] = {
	{"6 partitions", 6, 10000, 0, 0, ROWS, 1.1, 0, 0, 0, PLAIN},
	{"100 partitions", 100, 10000, 0, 0, ROWS, 1.1, 0, 0, 0, PLAIN},
	{"1,000 partitions", 1000, 10000, 0, 0, ROWS, 1.1, 0, 0, 0, PLAIN},
	{"1,000 partitions, slow at first", 1000, 10000, 0, 3000, ROWS, 1.5, 0, 0, 0, PLAIN},
	{"1,000 partitions, slow to connect", 1000, 10000, 1000000, 1000, ROWS, 5, 0, 0, 0, PLAIN},
	{"300 partitions, a slow disk", 300, 10000, 0, 20000, ROWS, 1.5, 0, 0, 0, PLAIN},
	{"rows without a key", 1000, 0, 0, 0, ROWS, 1.1, 0, 0, 0, PLAIN},
	{"another topic behind them", 6, 10000, 0, 0, ROWS, 1.1, 0, 0, 80000, PLAIN},
	{"a burst of another topic behind them", 6, 10000, 0, 0, ROWS, 2, 0, 0, 150000, BURST},
	{"a key that was held, beside them", 6, 10000, 0, 0, ROWS, 2, 0, 0, 150000, WAITED},
	{"another topic among rows that go alone", 6, 10000, 0, 0, ROWS, 100, 0, 0, 80000, ALONE},
	{"another topic behind rows that go alone", 6, ROWS, 0, 0, ROWS, 100, 0, 0, 1000000, ALONE_MANY},
	{"another topic behind missing ones", 6, 10000, 0, 0, ROWS, 1000, 0, 0, 150000, MISSING},
	{"6 partitions, a leader goes", 6, 10000, 0, 0, ROWS / 4, 2, 0.2, 1100000, 0, PLAIN},
	{"6 partitions, a leader is away", 6, 10000, 0, 0, 0, 2, 0, 1100000, 0, PLAIN},
	{"300 partitions, a leader goes", 300, 10000, 0, 0, ROWS / 4, 2, 0.2, 1100000, 0, PLAIN},
	{"300 partitions, a leader is away", 300, 10000, 0, 0, 0, 2, 0, 1100000, 0, PLAIN},
};

/* rows that wait for their broker: lists through their number, -1 the end */
typedef struct Queue
{
	int			first;
	int			last;
	bool		began;			/* something was stored here */
} Queue;

typedef struct Leader
{
	int			partition;		/* whose batch it stores, or -1 */
	int			turn;
	int			first;			/* of that batch */
	int64_t		free_at;
} Leader;

typedef struct World
{
	RelayRules	rules;
	const Shape *shape;
	int64_t		now;
	bool		away;
	Queue		queue[MOST_PARTITIONS];
	Leader		leader[LEADERS];

	/* of rows, by seq */
	int			next[ROWS];		/* in a queue or batch */
	uint64_t	ticket[ROWS];
	bool		published[ROWS];
	int			sent;
	int			stored;
	int			marked;
	int64_t		reads;
	int			pauses;			/* to gather rows, while some were still to be sent */

	/* of partitions that are not led by the last one */
	int			live_left;
	int64_t		live_at;		/* when the last row of theirs was stored */
	int64_t		gap;

	int			others;			/* rows of another topic that are stored */
	int64_t		other_at;		/* when all of them were */

	/* topics by name: that of another one is 0, and of missing ones the seq of their row */
	int			number[ROWS + 1];	/* that the rules know them by */
	int			name[ROWS];		/* by number */
	int			asked[ASKED];	/* numbers of those in question */
	int			nasked;
	int64_t		answer_at;
} World;

static World world;

static int
partition_of_key(int seq)
{
	uint64_t	key = (uint64_t) seq * UINT64_C(2654435761) % (uint64_t) world.shape->keys;

	return (int) ((key * UINT64_C(0x9e3779b97f4a7c15) >> 33) % (uint64_t) world.shape->partitions);
}

/*
 * Whether a row is of another topic: one of the last, one among the first, one of a burst at the end, or the
 * first and the last.
 */
static bool
is_other(int seq)
{
	if (world.shape->kind == BURST)
		return seq >= ROWS - BURST_ROWS;
	if (world.shape->kind == WAITED)
		return seq == 0 || seq == ROWS - 1;
	return world.shape->other > 0 && seq == (world.shape->kind == ALONE ? ROWS / 8 : ROWS - LATER_ROWS);
}

/* Notes that a row is stored. */
static void
stored(int seq)
{
	int			others = world.shape->kind == BURST ? BURST_ROWS : world.shape->kind == WAITED ? 2 : 1;

	world.stored++;
	world.others += is_other(seq);
	if (is_other(seq) && world.others == others)
		world.other_at = world.now;
	else if (is_other(seq) && world.shape->kind == WAITED)
	{
		world.published[ROWS - 1] = false;	/* it is written only now */
		relay_rules_hint(&world.rules, 0, (int64_t) (ROWS - 1) * GAP);
	}
}

/* ---- topics ---- */

/* The name of a row's topic. */
static int
topic_of(int seq)
{
	if (is_other(seq))
		return 0;
	return world.shape->kind == MISSING ? seq + 1 : world.shape->kind == ALONE_MANY ? 1 + seq % ALONE_TOPICS : 1;
}

/* The number of a topic, as bgworker/core/topics.c gives it. */
static int
number_of(int name, bool backlog)
{
	int			number = world.number[name];

	if (number != RELAY_NONE)
		return number;
	number = relay_rules_new_topic(&world.rules, (uint64_t) (name + 1) * UINT64_C(0x9e3779b97f4a7c15), backlog);
	if (number == RELAY_NONE)
		return number;
	world.number[world.name[number]] = RELAY_NONE;
	world.name[number] = name;
	world.number[name] = number;
	return number;
}

/* Takes Kafka's answers, and asks the next question. */
static void
ask(void)
{
	if (world.now < world.answer_at)
		return;
	for (int i = 0; i < world.nasked; i++)
		if (world.shape->kind == MISSING && world.name[world.asked[i]] != 0)
			relay_rules_no_topic(&world.rules, world.asked[i], RELAY_CLASS_TARGET, world.now);
		else
			relay_rules_partitions(&world.rules, world.asked[i], world.shape->partitions, world.now);
	world.nasked = relay_rules_to_ask(&world.rules, world.asked, ASKED, world.now);
	world.answer_at = world.nasked > 0 ? world.now + ANSWER_USEC : 0;
}

static bool
is_live(int partition)
{
	return partition % LEADERS != LEADERS - 1;
}

/* ---- brokers ---- */

/* The leader takes its next batch, if there is one. */
static void
begin_batch(int n)
{
	Leader	   *leader = &world.leader[n];

	if (leader->partition >= 0 || (world.away && n == LEADERS - 1))
		return;
	for (int tries = 0; tries < world.shape->partitions; tries++)
	{
		Queue	   *queue;
		int			last;

		leader->turn = (leader->turn + 1) % world.shape->partitions;
		queue = &world.queue[leader->turn];
		if (leader->turn % LEADERS != n || queue->first < 0)
			continue;
		leader->partition = leader->turn;
		leader->first = last = queue->first;
		leader->free_at += BATCH_USEC + STORE_USEC + (queue->began ? 0 : world.shape->first_usec);
		for (int rows = 1; rows < BATCH_ROWS && world.next[last] >= 0; rows++)
		{
			last = world.next[last];
			leader->free_at += STORE_USEC;
		}
		queue->first = world.next[last];
		world.next[last] = -1;
		queue->began = true;
		return;
	}
}

/* Reports on a batch that is stored. */
static void
end_batch(Leader *leader)
{
	int			partition = leader->partition;

	for (int seq = leader->first; seq >= 0; seq = world.next[seq])
	{
		relay_rules_persisted(&world.rules, world.ticket[seq], partition, seq, world.now);
		stored(seq);
		if (is_live(partition))
			world.live_left--;
	}
	if (is_live(partition))
	{
		if (world.now - world.live_at > world.gap)
			world.gap = world.now - world.live_at;
		world.live_at = world.now;
	}
	leader->partition = -1;
	world.away = world.stored >= world.shape->away_from;
}

/* Has the brokers work until now; gives when the next batch will be stored. */
static int64_t
run_brokers(void)
{
	int64_t		next = RELAY_NEVER;

	if (world.now < START + world.shape->connect_usec)
		return START + world.shape->connect_usec;
	for (int n = 0; n < LEADERS; n++)
	{
		Leader	   *leader = &world.leader[n];

		while (leader->partition >= 0 && leader->free_at <= world.now)
		{
			end_batch(leader);
			begin_batch(n);
		}
		if (leader->partition < 0)
		{
			leader->free_at = world.now;
			begin_batch(n);
		}
		if (leader->partition >= 0 && leader->free_at < next)
			next = leader->free_at;
	}
	return next;
}

/* ---- the worker ---- */

static void
send_row(int seq, int partition, uint64_t ticket)
{
	Queue	   *queue = &world.queue[partition];

	world.ticket[seq] = ticket;
	world.next[seq] = -1;
	if (queue->first < 0)
		queue->first = seq;
	else
		world.next[queue->last] = seq;
	queue->last = seq;
	world.sent++;
	world.now += SEND_USEC;
}

/* A row that is tried alone is stored at once. */
static void
probe_row(int seq, uint64_t ticket)
{
	world.now += BATCH_USEC;
	relay_rules_persisted(&world.rules, ticket, 0, seq, world.now);
	world.sent++;
	stored(seq);
	world.live_left--;
}

/* A row that was read; false: stop reading. */
static bool
take_row(const RelayRead *read, int seq)
{
	RelayRow	row = {.seq = (int64_t) seq * GAP,.bytes = 1000};
	RelayVerdict verdict;
	uint64_t	ticket;

	row.topic = number_of(topic_of(seq), read->backlog);
	row.attempts = world.shape->kind == ALONE || world.shape->kind == ALONE_MANY;
	if (row.topic == RELAY_NONE)
		return relay_rules_no_room(&world.rules, read, &row, (uint64_t) (topic_of(seq) + 1) * UINT64_C(0x9e3779b97f4a7c15), world.now) != RELAY_VERDICT_STOP;
	if (relay_rules_left_to_backlog(&world.rules, read, row.topic, row.seq))
	{
		world.now += seq % PASSED_ROWS == 0;
		return true;
	}
	world.reads++;
	world.now += LOOK_USEC;
	if (world.shape->keys > 0)
	{
		row.key = (uint64_t) seq * UINT64_C(2654435761) % (uint64_t) world.shape->keys + 1;
		row.partition = partition_of_key(seq);
		if (world.shape->kind == WAITED && is_other(seq))
			row.key = ROWS + 1;
	}
	memcpy(row.event_id, &seq, sizeof(seq));
	verdict = relay_rules_look(&world.rules, read, &row, world.now);
	if (verdict == RELAY_VERDICT_PRODUCE)
		verdict = relay_rules_row(&world.rules, read, &row, world.now, &ticket);
	if (verdict == RELAY_VERDICT_PRODUCE)
		send_row(seq, row.partition, ticket);
	else if (verdict == RELAY_VERDICT_PROBE)
		probe_row(seq, ticket);
	return verdict != RELAY_VERDICT_STOP;
}

/* A turn's reading. */
static void
read_rows(void)
{
	RelayRead	read;

	relay_rules_begin(&world.rules);
	while (relay_rules_next_read(&world.rules, &read, world.now))
	{
		int64_t		seq = read.from < 0 ? 0 : (read.from + GAP - 1) / GAP;
		int			rows = 0;
		int			sent = world.sent;

		while (seq < ROWS && world.published[seq])
			seq++;
		if (read.peek)
		{
			relay_rules_peeked(&world.rules, &read, read.leaf == 0 && seq < ROWS, seq * GAP, RELAY_SEQ_MAX);
			break;
		}
		for (; seq < ROWS && rows < read.limit && world.sent - sent < RELAY_READ_ROWS; seq++, rows++)
			if (!world.published[seq] && !take_row(&read, (int) seq))
				break;
		relay_rules_read_done(&world.rules, &read, seq >= ROWS, seq * GAP);
		break;
	}
	relay_rules_end(&world.rules);
}

/* Reads a row for the probe, and sends it; false: there is none. */
static bool
read_probe(void)
{
	RelayRead	read;

	relay_rules_begin(&world.rules);
	if (!relay_rules_next_probe(&world.rules, &read, world.now))
		return false;
	take_row(&read, (int) (read.from / GAP));
	relay_rules_probe_done(&world.rules, &read);
	relay_rules_end(&world.rules);
	return true;
}

static void
mark_rows(void)
{
	static RelayMark marks[RELAY_MARKS_MAX];
	int			n = relay_rules_to_mark(&world.rules, 0, marks, world.now);

	for (int i = 0; i < n; i++)
		world.published[marks[i].seq / GAP] = true;
	world.marked += n;
	relay_rules_marked(&world.rules, 0, marks, n);
	world.now += n * MARK_USEC;
}

/* A turn of the worker's loop. */
static void
turn(void)
{
	int64_t		next = run_brokers();
	bool		busy = false;

	world.now += TURN_USEC;
	ask();
	relay_rules_tick(&world.rules, world.now);
	if (world.shape->kind == WAITED && world.stored >= ROWS / 8 && world.rules.counts.held_keys > 0)
		relay_rules_holds_changed(&world.rules);
	if (world.rules.holds_wanted)
	{
		int			parked = world.shape->kind == ALONE_MANY ? PARKED : world.shape->kind == WAITED && world.stored < ROWS / 8;

		relay_rules_holds_begin(&world.rules);
		for (int i = 1; i <= parked; i++)
			relay_rules_hold(&world.rules, &(RelayRow) {.seq = -i,.topic = number_of(0, false),.key = (uint64_t) (ROWS + i)});
		relay_rules_holds_end(&world.rules, world.now);
	}
	if (relay_rules_wants_probe(&world.rules, world.now))
		busy = read_probe();
	if (relay_rules_wants_read(&world.rules, world.now))
	{
		read_rows();
		busy = true;
	}
	if (relay_rules_mark_due(&world.rules, world.now))
	{
		mark_rows();
		busy = true;
	}
	world.pauses += world.shape->kind == PLAIN && world.sent < ROWS && relay_rules_gather_until(&world.rules) > world.now;
	if (!busy)
	{
		int64_t		wake_at = relay_rules_wake_at(&world.rules, world.now);

		if (wake_at < next)
			next = wake_at;
		if (next > world.now && next != RELAY_NEVER)
			world.now = next;
	}
}

/* Publishes the backlog; gives the time it took for the rows of live leaders. */
static int64_t
run(const Shape *shape)
{
	RelayRules *rules = &world.rules;

	memset((char *) &world + sizeof(world.rules), 0, sizeof(world) - sizeof(world.rules));
	world.shape = shape;
	world.now = world.live_at = START;
	world.away = shape->away_from == 0;
	for (int p = 0; p < MOST_PARTITIONS; p++)
		world.queue[p].first = -1;
	for (int n = 0; n < LEADERS; n++)
		world.leader[n].partition = -1;
	for (int seq = 0; seq < ROWS; seq++)
		world.live_left += shape->keys == 0 || is_live(partition_of_key(seq));
	relay_rules_init(rules);
	rules->max_keys = shape->kind == ALONE_MANY ? ROWS / 2 : RELAY_KEYS;
	relay_rules_limit_topics(rules, ROWS / 2);
	rules->max_backlogs = shape->kind == WAITED ? 1 : RELAY_BACKLOGS;
	world.published[ROWS - 1] = shape->kind == WAITED;
	for (int name = 0; name <= ROWS; name++)
		world.number[name] = RELAY_NONE;
	for (int name = 1; name <= ALONE_TOPICS && shape->kind != MISSING; name++)
		relay_rules_partitions(rules, number_of(name, false), shape->partitions, START);
	while (world.live_left > 0 && world.stored < ROWS && !(shape->kind != PLAIN && world.other_at > 0) && world.now < 600 * (int64_t) START)
		turn();
	return world.now - START;
}

/* Gives a row to the rules, as a read of new rows finds it. */
static void
look_at(int topic, uint64_t key, int64_t seq)
{
	RelayRead	read = {.upto = RELAY_SEQ_MAX,.limit = RELAY_LOOK_ROWS,.topic = RELAY_NONE,.key = RELAY_NONE};
	RelayRow	row = {.seq = seq,.bytes = 100000,.topic = topic,.key = key};

	if (!relay_rules_left_to_backlog(&world.rules, &read, topic, seq))
		relay_rules_look(&world.rules, &read, &row, START);
}

/*
 * Whether a backlog that two topics share stays where it is when a key of one of them is no longer held,
 * whose row is a billion behind.  Otherwise, the other topic would wait until all between is read again.
 */
static bool
old_key_is_read_apart(void)
{
	const int64_t far_on = 1000000000;
	RelayRules *rules = &world.rules;

	relay_rules_init(rules);
	for (int topic = 0; topic < 2; topic++)
		relay_rules_partitions(rules, relay_rules_new_topic(rules, (uint64_t) topic + 1, false), 1, START);
	relay_rules_holds_begin(rules);
	relay_rules_hold(rules, &(RelayRow) {.seq = -1,.key = 1});
	relay_rules_holds_end(rules, START);
	look_at(0, 1, 0);
	relay_rules_start_at(rules, 0, far_on);
	for (int i = 0; i < 2 * RELAY_FAR_ROWS; i++)
		look_at(i % 2, 2, far_on + i);
	if (rules->topic[0].backlog == RELAY_FRONT || rules->topic[0].backlog != rules->topic[1].backlog)
		return false;
	relay_rules_holds_begin(rules);
	relay_rules_holds_end(rules, START);	/* the parked row is gone */
	return rules->pass[rules->topic[0].backlog].leaf[0].seq == 0 && rules->pass[rules->topic[1].backlog].leaf[0].seq >= far_on;
}

int
main(void)
{
	int			failed = !old_key_is_read_apart();

	printf("%-40s %s\n", "an old key of a topic with a backlog", failed ? "is NOT read apart" : "is read apart");
	failed += check_loads(&world.rules);
	failed += check_corners(&world.rules);

	for (size_t n = 0; n < sizeof(shapes) / sizeof(shapes[0]); n++)
	{
		const Shape *shape = &shapes[n];
		Shape		healthy = *shape;
		int64_t		with_all;
		int64_t		usec;
		double		reads;
		double		pace;
		bool		ok;

		healthy.away_from = ROWS;
		with_all = run(&healthy);
		usec = run(shape);
		reads = (double) world.reads / ROWS;
		pace = (double) with_all / (double) usec;
		ok = world.pauses == 0 &&
			(world.live_left <= 0 || world.stored == ROWS || shape->kind != PLAIN) && reads <= shape->reads && pace >= shape->pace && (shape->gap == 0 || world.gap <= shape->gap) &&
			(shape->other == 0 || (world.other_at > 0 && world.other_at - START <= shape->other));
		failed += !ok;
		printf("%-40s %4.2f reads of a row, %6.0f rows/s, pace %4.2f, longest gap %4" PRId64 " ms%s\n", shape->name, reads,
			   world.stored / ((double) usec / 1e6), pace, world.gap / 1000, ok ? "" : ": NOT as it should be");
	}
	return failed > 0;
}
