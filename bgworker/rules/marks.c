/*-------------------------------------------------------------------------
 *
 * rules/marks.c
 *		The relay's rules: when rows that Kafka has stored are marked.
 *
 * One transaction marks some hundred rows of one leaf, in the order in which Kafka stored them.
 * So after a crash, an earlier row of a key is not left unmarked while a later one is marked,
 * unless its mark had failed.
 *
 * A mark that fails is tried again.  Its row stays acknowledged, and is not sent again.  If one
 * of the rows may be at fault, for example because a trigger raises an error for it, half of
 * them are tried, then half of those, until that row is found.  It is set aside for a while, and
 * the others are marked.  The server logs each error, so the first row that fails again renews
 * the pause of all that are set aside, and goes behind them.
 *
 *-------------------------------------------------------------------------
 */
#include "state.h"

#include <string.h>

/* how long a row is set aside if it could not be marked alone */
#define ASIDE_PAUSE			(10 * USEC_PER_SEC)

/* When the next marks are due, if any row is acknowledged. */
static int64_t
mark_at(const RelayRules *rules)
{
	int			n = rules->acknowledged - rules->aside;
	int64_t		at = RELAY_NEVER;

	if (n > 0)
		at = n >= RELAY_MARK_ROWS || rules->in_flight == 0 ? 0 : rules->acknowledged_since + RELAY_MARK_USEC;
	if (rules->aside > 0 && rules->aside_until < at)
		at = rules->aside_until;
	return at > rules->mark_not_before ? at : rules->mark_not_before;
}

/* When the next marks are due; RELAY_NEVER: no row is acknowledged. */
int64_t
relay_mark_at(const RelayRules *rules)
{
	return rules->acknowledged > 0 ? mark_at(rules) : RELAY_NEVER;
}

bool
relay_rules_mark_due(const RelayRules *rules, int64_t now)
{
	return relay_mark_at(rules) <= now;
}

/*
 * The leaf whose rows have waited longest for their marks; leaves in done are left out (bit n:
 * leaf n).  RELAY_NONE: there is none.
 */
int
relay_rules_next_marks(const RelayRules *rules, uint64_t done)
{
	int64_t		since = RELAY_NEVER;
	int			oldest = NONE;

	for (int leaf = 0; leaf < RELAY_LEAVES; leaf++)
	{
		int			first = rules->leaf[leaf].acknowledged.first;

		if (first == NONE || done & (UINT64_C(1) << leaf) || rules->entry[first].since >= since)
			continue;
		since = rules->entry[first].since;
		oldest = leaf;
	}
	return oldest;
}

/*
 * Finds the acknowledged rows of a leaf that the next transaction is to mark, and returns how
 * many; marks has room for RELAY_MARKS_MAX.
 */
int
relay_rules_to_mark(RelayRules *rules, int leaf, RelayMark *marks, int64_t now)
{
	const RelayLeaf *l = &rules->leaf[leaf];
	int			n = 0;

	for (int i = l->acknowledged.first; i != NONE && n < l->chunk; i = rules->entry[i].next)
	{
		const RelayEntry *entry = &rules->entry[i];
		RelayMark  *mark = &marks[n];

		if (entry->aside && now < rules->aside_until)
			continue;
		*mark = (RelayMark) {.ticket = relay_ticket_of(rules, i),.seq = entry->row.seq,
			.block = entry->row.block,.offset = entry->row.offset,
			.partition = entry->partition,.kafka_offset = entry->kafka_offset};
		memcpy(mark->event_id, entry->row.event_id, sizeof(mark->event_id));
		n++;
	}
	return n;
}

/* Frees the entries of rows whose marks are committed. */
void
relay_rules_marked(RelayRules *rules, int leaf, const RelayMark *marks, int n)
{
	RelayLeaf  *l = &rules->leaf[leaf];

	for (int j = 0; j < n; j++)
	{
		int			i = relay_entry_of(rules, marks[j].ticket);

		if (i == NONE)
			continue;			/* relay_rules_forget has freed it */
		if (rules->entry[i].aside)
			rules->aside--;
		relay_list_remove(rules, &l->acknowledged, i);
		relay_entry_free(rules, i);
		rules->acknowledged--;
	}
	l->chunk = l->chunk * 2 < RELAY_MARKS_MAX ? l->chunk * 2 : RELAY_MARKS_MAX;
	rules->mark_failed = rules->aside > 0;
}

/*
 * Postpones marks that raised an error. rows_at_fault: one of the rows may have caused it, and
 * not the server's state.
 */
void
relay_rules_mark_failed(RelayRules *rules, int leaf, const RelayMark *marks, int n,
						bool rows_at_fault, int64_t now)
{
	RelayLeaf  *l = &rules->leaf[leaf];
	int			i = relay_entry_of(rules, marks[0].ticket);

	rules->mark_failed = true;
	if (!rows_at_fault || i == NONE)
		rules->mark_not_before = now + DATABASE_PAUSE;
	else if (n > 1)
		l->chunk = n / 2;
	else if (rules->entry[i].aside)
	{
		rules->aside_until = now + ASIDE_PAUSE;
		relay_list_remove(rules, &l->acknowledged, i);
		relay_list_append(rules, &l->acknowledged, i);
	}
	else
	{
		if (rules->aside == 0)
			rules->aside_until = now + ASIDE_PAUSE;
		rules->entry[i].aside = true;
		rules->aside++;
		l->chunk = 1;			/* the next row may well fail too */
	}
	/* the leaf may be locked for long: next time the others come first */
	if (l->acknowledged.first != NONE)
		rules->entry[l->acknowledged.first].since = now;
}
