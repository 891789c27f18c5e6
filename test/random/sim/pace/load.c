/*-------------------------------------------------------------------------
 *
 * load.c
 *		When the relay's rules let rows gather.
 *
 * Rows commit at a steady rate, and go to the partitions by turns.  Kafka has stored the rows of a
 * read when the next one begins.  Soon after each load, a lone row has to be sent at once.
 *
 *-------------------------------------------------------------------------
 */
#include "load.h"

#include <inttypes.h>
#include <stdio.h>

#define SECOND		INT64_C(1000000)
#define SECONDS		10

typedef struct Load
{
	int			rate;			/* rows a second */
	int			partitions;
	int64_t		wait;			/* of a row, from its commit to its read, at most */
	int			reads;			/* a second, at most */
	bool		lingers;
} Load;

static const Load loads[] = {
	{300, 1, 0, 300, false},
	{300, 100, 0, 300, false},
	{1000, 1, 4000, 320, true},
	{2000, 6, 15000, 80, true},
	{2000, 100, 15000, 80, true},
	{20000, 1, 15000, 80, true},
};

static int64_t
commit_of(const Load *load, int64_t seq)
{
	return SECOND + seq * SECOND / load->rate;
}

/* Sends the rows from seq on that have committed by now, and marks them.  Returns the next seq. */
static int64_t
publish(RelayRules *rules, const Load *load, int64_t seq, int64_t now)
{
	static uint64_t tickets[RELAY_WINDOW_ROWS];
	static RelayMark marks[RELAY_MARKS_MAX];
	RelayRead	read = {.upto = RELAY_SEQ_MAX,.limit = RELAY_LOOK_ROWS,.topic = RELAY_NONE,.key = RELAY_NONE};
	int64_t		first = seq;

	for (; commit_of(load, seq) <= now; seq++)
	{
		RelayRow	row = {.seq = seq,.bytes = 1000,.key = (uint64_t) seq + 1,.partition = (int32_t) (seq % load->partitions)};

		if (relay_rules_row(rules, &read, &row, now, &tickets[seq - first]) != RELAY_VERDICT_PRODUCE)
			break;
	}
	for (int64_t stored = first; stored < seq; stored++)
		relay_rules_persisted(rules, tickets[stored - first], (int32_t) (stored % load->partitions), stored, now);
	relay_rules_marked(rules, 0, marks, relay_rules_to_mark(rules, 0, marks, now));
	return seq;
}

/* Whether a lone row neither lingers nor begins a pause. */
static bool
sends_at_once(RelayRules *rules, int64_t seq, int64_t now)
{
	RelayRead	read = {.upto = RELAY_SEQ_MAX,.limit = RELAY_LOOK_ROWS,.topic = RELAY_NONE,.key = RELAY_NONE};
	RelayRow	row = {.seq = seq,.bytes = 1000,.key = 1};
	uint64_t	ticket;

	return relay_rules_row(rules, &read, &row, now, &ticket) == RELAY_VERDICT_PRODUCE &&
		!rules->lingers && relay_rules_gather_until(rules) <= now;
}

static bool
check_load(RelayRules *rules, const Load *load)
{
	int64_t		now = SECOND;
	int64_t		wait = 0;
	int			reads = 0;
	int64_t		seq = 0;
	bool		lingers;
	bool		ok;

	relay_rules_init(rules);
	relay_rules_no_tables(rules);	/* so no leaf is unread */
	relay_rules_partitions(rules, relay_rules_new_topic(rules, 1, false), load->partitions, now);
	for (; seq < (int64_t) load->rate * SECONDS; reads++)
	{
		if (now < relay_rules_gather_until(rules))
			now = relay_rules_gather_until(rules);
		if (now < commit_of(load, seq))
			now = commit_of(load, seq);
		if (wait < now - commit_of(load, seq))
			wait = now - commit_of(load, seq);
		seq = publish(rules, load, seq, now);
	}
	lingers = rules->lingers;
	ok = wait <= load->wait && reads <= load->reads * SECONDS && lingers == load->lingers &&
		sends_at_once(rules, seq, now + SECOND / 5);
	printf("%5d rows/s to %3d partitions: %4d reads/s, longest wait %5" PRId64 " us%s%s\n", load->rate, load->partitions,
		   reads / SECONDS, wait, lingers ? ", lingers" : "", ok ? "" : ": NOT as it should be");
	return ok;
}

int
check_loads(RelayRules *rules)
{
	int			failed = 0;

	for (size_t n = 0; n < sizeof(loads) / sizeof(loads[0]); n++)
		failed += !check_load(rules, &loads[n]);
	return failed;
}
