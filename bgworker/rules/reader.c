/*-------------------------------------------------------------------------
 *
 * rules/reader.c
 *		The relay's rules: what to read next.
 *
 *-------------------------------------------------------------------------
 */
#include "state.h"

/* Begins a transaction of the worker; to be called before its snapshot is taken. */
void
relay_rules_begin(RelayRules *rules)
{
	for (int n = 0; n < RELAY_PASSES; n++)
		rules->pass[n].lowered = false;
	rules->old_committing = rules->waits_for_old = false;
}

/* Ends a transaction, whether it has committed or not. */
void
relay_rules_end(RelayRules *rules)
{
	rules->waits_for_old = false;
}

/*
 * Sets the position of a leaf to the lowest seq of a transaction whose hint was not taken.  The
 * snapshot may show its rows, and a later row of the same key must not overtake them.  False:
 * the transaction has old rows, and reading waits until it has named them.  This function has to
 * be called again then.
 */
bool
relay_rules_committing(RelayRules *rules, int leaf, int64_t seq, int64_t now)
{
	RelayPosition *position = &rules->pass[RELAY_FRONT].leaf[leaf];

	if (position->state != RELAY_LEAF_CLEAN && position->seq <= seq)
		return true;			/* the leaf is read from there anyway */
	if (relay_old_awaited(rules, leaf, seq, now))
		return false;
	if (position->state == RELAY_LEAF_CLEAN)
		position->state = RELAY_LEAF_DIRTY;
	position->seq = seq;
	return true;
}

/* the limit of RelayRules.owed, above and below zero */
#define OWED_MAX			(USEC_PER_SEC / 50)

/* Notes that a read begins, and adds the time of the last one to RelayRules.owed. */
void
relay_turn_begin(RelayRules *rules, bool of_others, int64_t now)
{
	int64_t		took = now - rules->turn_since;

	rules->owed += rules->turn_of_others ? took : -took;
	if (rules->owed > OWED_MAX)
		rules->owed = OWED_MAX;
	if (rules->owed < -OWED_MAX)
		rules->owed = -OWED_MAX;
	rules->turn_since = now;
	rules->turn_of_others = of_others;
}

/*
 * Whether a pass can read now: there are rows, they have not used up their share of the window,
 * and they wait for no partition.
 */
static bool
can_read(const RelayRules *rules, int pass, int64_t now)
{
	int			leaf;

	relay_lowest(&rules->pass[pass], &leaf);
	return leaf != NONE && !relay_share_used(rules, pass != RELAY_FRONT) && relay_reading_stops_until(rules, pass, now) <= now;
}

/* Whether the probe and the backlogs have to wait, because the new rows were read for less time. */
bool
relay_new_rows_first(const RelayRules *rules, int64_t now)
{
	return rules->owed > 0 && rules->stream == RELAY_STREAM_OPEN && rules->read_not_before <= now &&
		!relay_window_full(rules) && can_read(rules, RELAY_FRONT, now);
}

/* Returns a leaf that is UNREAD; NONE: there is none. */
static int
unread_leaf(const RelayPass *pass)
{
	for (int i = 0; i < RELAY_LEAVES; i++)
		if (pass->leaf[i].state == RELAY_LEAF_UNREAD)
			return i;
	return NONE;
}

/*
 * Chooses the next read of a pass.  False: there is none up to read->upto now.
 *
 * First comes a peek at each UNREAD leaf.  Then the leaf with the lowest position is read, up to
 * the position of the next leaf.  So rows of several leaves are sent in order of seq.
 */
static bool
choose(RelayRules *rules, int n, RelayRead *read, int64_t now)
{
	RelayPass  *pass = &rules->pass[n];

	if (!can_read(rules, n, now) || relay_lowest(pass, &read->leaf) > read->upto)
		return false;
	read->backlog = n;
	read->peek = unread_leaf(pass) != NONE;
	if (read->peek)
		read->leaf = unread_leaf(pass);
	read->from = pass->leaf[read->leaf].seq;
	for (int i = 0; i < RELAY_LEAVES; i++)
	{
		const RelayPosition *other = &pass->leaf[i];

		if (i != read->leaf && other->state != RELAY_LEAF_CLEAN && other->seq <= read->upto)
			read->upto = other->seq > read->from ? other->seq - 1 : read->from;
	}
	relay_rules_read_begins(rules, read);
	pass->awaited = NONE;
	relay_turn_begin(rules, n != RELAY_FRONT, now);
	return true;
}

/*
 * Chooses the next read of a backlog; they have turns.  It ends below new_from, the lowest position
 * of the new rows, because a row from there on may have to be sent first.
 */
static bool
choose_backlog(RelayRules *rules, int64_t new_from, RelayRead *read, int64_t now)
{
	for (int i = 0; rules->any_backlog && new_from > RELAY_SEQ_MIN && i < RELAY_BACKLOGS; i++)
	{
		int			n = RELAY_FIRST_BACKLOG + (rules->last_backlog - RELAY_FIRST_BACKLOG + 1 + i) % RELAY_BACKLOGS;
		RelayRead	next = {.upto = new_from - (new_from < RELAY_SEQ_MAX),.limit = RELAY_BACKLOG_ROWS,.topic = NONE,.key = NONE};

		if (!choose(rules, n, &next, now))
			continue;
		rules->last_backlog = n;
		*read = next;
		return true;
	}
	return false;
}

/*
 * Chooses the next read of a transaction; false: there is none. now: the time that
 * relay_rules_wants_read was given.  After old rows, or a peek at few rows, the same
 * transaction can read on.
 *
 * Old rows come first, then new rows up to the next old one.  Backlogs are read alternately
 * with new rows, unless these were read for less time.
 */
bool
relay_rules_next_read(RelayRules *rules, RelayRead *read, int64_t now)
{
	int			leaf;
	int64_t		new_from = relay_lowest(&rules->pass[RELAY_FRONT], &leaf);

	*read = (RelayRead) {.upto = RELAY_SEQ_MAX,.limit = RELAY_LOOK_ROWS,.topic = NONE,.key = NONE};
	if (!rules->old_committing)
		rules->waits_for_old_since = RELAY_NEVER;
	if (rules->waits_for_old || relay_old_waits(rules, now))
		return false;
	if (relay_old_read(rules, new_from, read))
		return true;
	if ((rules->backlog_next && !relay_new_rows_first(rules, now)) || !can_read(rules, RELAY_FRONT, now))
		if (choose_backlog(rules, new_from, read, now))
			return true;
	rules->sent_before = rules->number;
	return choose(rules, RELAY_FRONT, read, now);
}

/* Moves the position of a leaf to where a read has ended. */
static void
move_on(RelayRules *rules, const RelayRead *read, RelayLeafState state, int64_t seq)
{
	RelayPosition *position = &rules->pass[read->backlog].leaf[read->leaf];

	position->state = state;
	position->seq = seq;
	if (position->lowered)
		relay_lower(rules, read->backlog, read->leaf, position->lowered_to);
	if (read->backlog != RELAY_FRONT)
		relay_backlog_check(rules, read->backlog);
	else
		relay_burst_check(rules);
}

/*
 * Takes the result of a peek: whether the leaf has an unpublished row, and the seq of the first.
 * looked_to: if it was not found, the last seq that was looked at; RELAY_SEQ_MAX: the leaf has no more rows.
 */
void
relay_rules_peeked(RelayRules *rules, const RelayRead *read, bool found, int64_t seq, int64_t looked_to)
{
	rules->read_failed = false;
	if (found)
		move_on(rules, read, RELAY_LEAF_DIRTY, seq);
	else if (looked_to < RELAY_SEQ_MAX)
		move_on(rules, read, RELAY_LEAF_UNREAD, looked_to + 1);
	else
		move_on(rules, read, RELAY_LEAF_CLEAN, read->from);
}

/*
 * Takes the result of a read. complete: all rows up to read->upto were handled; if not, next is
 * the first seq that was not.
 */
void
relay_rules_read_done(RelayRules *rules, const RelayRead *read, bool complete, int64_t next)
{
	rules->read_failed = false;
	if (read->old)
	{
		relay_old_read_done(rules, read, complete, next);
		return;
	}
	/*
	 * a backlog is next after new rows were sent, or when Kafka will soon have nothing to
	 * store
	 */
	rules->backlog_next = !read->backlog && (rules->number != rules->sent_before || rules->in_flight < rules->window_rows / 4);
	if (!complete)
		move_on(rules, read, RELAY_LEAF_DIRTY, next);
	else if (read->upto < RELAY_SEQ_MAX)
		/*
		 * peek at its next row: otherwise two leaves would be read alternately, one seq at a
		 * time
		 */
		move_on(rules, read, RELAY_LEAF_UNREAD, read->upto + 1);
	else
		move_on(rules, read, RELAY_LEAF_CLEAN, next);
}

/* Pauses reading, because a read raised an error. */
void
relay_rules_read_failed(RelayRules *rules, int64_t now)
{
	rules->read_failed = true;
	rules->backlog_next = false;	/* new rows are next: the leaf of the backlog may be unreadable */
	rules->read_not_before = now + DATABASE_PAUSE;
}

/*
 * Begins a read.  Its position includes all hints so far, so they must not set it back afterwards.  The worker
 * calls this for a read from relay_rules_next_unread; other reads have begun when it gets them.
 */
void
relay_rules_read_begins(RelayRules *rules, const RelayRead *read)
{
	rules->pass[read->backlog].leaf[read->leaf].lowered = false;
}
