/*-------------------------------------------------------------------------
 *
 * corners.c
 *		Rules of the relay that no simulated episode reaches.
 *
 *-------------------------------------------------------------------------
 */
#include "corners.h"

#include <stdio.h>

#include "../../../../bgworker/rules/state.h"

#define START	1000000
#define MINUTE	60000000

/* Beyond the partitions that are kept, a new one takes the place of one without rows in flight or deferred. */
static bool
idle_partition_gives_way(RelayRules *rules)
{
	const int32_t newcomer = RELAY_PARTITIONS_KEPT;
	const int32_t first_idle = 2;

	relay_rules_init(rules);
	for (int32_t number = 0; number < newcomer; number++)
		relay_place(rules, 0, number);
	rules->partition[relay_place(rules, 0, 0)].in_flight = 1;
	rules->partition[relay_place(rules, 0, 1)].listed = true;

	relay_place(rules, 0, newcomer);
	for (int32_t number = 0; number <= newcomer; number++)
		if ((relay_place_find(rules, 0, number) == RELAY_NONE) != (number == first_idle))
			return false;
	return true;
}

/* Has the rules find the outbox's only rows, which Kafka has refused before.  Each gets a topic of its own. */
static void
find_refused_rows(RelayRules *rules, RelayRow *rows, int n)
{
	RelayRead	read;

	relay_rules_init(rules);
	for (int i = 0; i < n; i++)
	{
		rows[i] = (RelayRow) {.seq = 7 + i,.key = 1,.attempts = 1};
		rows[i].topic = relay_rules_new_topic(rules, (uint64_t) i + 1, false);
		relay_rules_partitions(rules, rows[i].topic, 1, START);
	}
	relay_rules_holds_begin(rules);
	relay_rules_holds_end(rules, START);
	relay_rules_begin(rules);
	while (relay_rules_next_read(rules, &read, START))
	{
		if (read.peek)
			relay_rules_peeked(rules, &read, read.leaf == rows[0].leaf, rows[0].seq, RELAY_SEQ_MAX);
		else
		{
			for (int i = 0; i < n; i++)
				relay_rules_look(rules, &read, &rows[i], START);
			relay_rules_read_done(rules, &read, true, rows[n - 1].seq + 1);
		}
	}
	relay_rules_end(rules);
}

/* If its leaf is locked, the row of a probe is neither read again at once, nor forgotten. */
static bool
locked_probe_comes_later(RelayRules *rules)
{
	const int64_t due = START + MINUTE;
	RelayRead	read;
	RelayRow	row;

	find_refused_rows(rules, &row, 1);
	if (!relay_rules_next_probe(rules, &read, due))
		return false;
	relay_rules_probe_later(rules, &read, due);
	if (relay_rules_next_probe(rules, &read, due))
		return false;
	return relay_rules_next_probe(rules, &read, due + MINUTE) && read.from == row.seq;
}

/* A refused topic ends the probe only with its last report, so that another topic's slow row is not sent twice. */
static bool
refusal_spares_other_rows(RelayRules *rules)
{
	const int64_t due = START + MINUTE;
	RelayRead	read;
	RelayRow	rows[2];
	uint64_t	tickets[2];

	find_refused_rows(rules, rows, 2);
	for (int i = 0; i < 2; i++)
	{
		if (!relay_rules_next_probe(rules, &read, due))
			return false;
		relay_rules_look(rules, &read, &rows[i], due);
		if (relay_rules_row(rules, &read, &rows[i], due, &tickets[i]) != RELAY_VERDICT_PROBE)
			return false;
		relay_rules_probe_done(rules, &read);
	}
	relay_rules_failed(rules, tickets[0], RELAY_CLASS_TARGET, due);
	if (relay_rules_probe_ends(rules, due + GIVE_UP))
		return false;
	relay_rules_failed(rules, tickets[1], RELAY_CLASS_TARGET, due + GIVE_UP);
	return relay_rules_probe_ends(rules, due + GIVE_UP);
}

static int
report(const char *name, bool holds)
{
	printf("%-40s %s\n", name, holds ? "holds" : "does NOT hold");
	return !holds;
}

int
check_corners(RelayRules *rules)
{
	int			failed = report("an idle partition gives way", idle_partition_gives_way(rules));

	failed += report("a refused topic spares other rows", refusal_spares_other_rows(rules));
	return failed + report("a locked probe comes later", locked_probe_comes_later(rules));
}
