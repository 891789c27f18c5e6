/*-------------------------------------------------------------------------
 *
 * standalone/commits.c
 *		Finding out which rows are new, from the difference of two snapshots.
 *
 * sql/plain/45_commits.sql is the other side.
 *
 *-------------------------------------------------------------------------
 */
#include "standalone.h"

/* the pause between polls is a fraction of the time since the last event */
#define POLL_MIN_USEC	1000
#define POLL_MAX_USEC	250000
#define POLL_FRACTION	16

/* how often parked rows that hold keys are read again: the TRUNCATE of a leaf leaves no note */
#define HOLDS_USEC		(60 * RELAY_SECOND)

/* rows are reported as ranges of so many seqs, which are joined where they are closer than GAP */
#define RANGE			"1000"
#define GAP				50

/* $4: rows will be read.  Only then does a lock on idem.settings have a timeout. */
#define POLL \
	"SELECT backend, outbox, seen, slot, horizon, everywhere, last_seq, idem.relay_protocol()," \
	" CASE WHEN $4 THEN idem.has_standby() END, pg_catalog.current_setting('transaction_read_only')::boolean" \
	" FROM idem.relay_poll($1, $2, $3)"

enum
{
	POLL_BACKEND, POLL_OUTBOX, POLL_SEEN, POLL_SLOT, POLL_HORIZON, POLL_EVERYWHERE, POLL_LAST_SEQ, POLL_PROTOCOL,
	POLL_HAS_STANDBY, POLL_READ_ONLY
};

#define LOCK_LEAVES		"SELECT idem.relay_lock(slot, true) FROM generate_series($1::integer, $2) AS slot"

/* rows of the transactions that ended between snapshots $1 and $2 */
#define ENDED(select) \
	select " xid >= pg_snapshot_xmax($1) AND xid < pg_snapshot_xmax($2) UNION ALL " \
	select " xid = ANY (ARRAY(SELECT x FROM pg_snapshot_xip($1) AS x WHERE pg_visible_in_snapshot(x, $2)))"

/* their notes and events, by leaf and seq; a note that is not about a row has neither */
#define CHANGES(events) \
	"SELECT what, slot, min(seq), max(seq) FROM (" \
	ENDED("SELECT what, slot, seq FROM idem.relay_note WHERE") " UNION ALL " \
	ENDED("SELECT 'row', slot, seq FROM " events " WHERE published_at IS NULL AND") \
	") AS changed GROUP BY what, slot, seq / " RANGE " ORDER BY 2, 3"

#define CHANGES_EVERYWHERE	CHANGES("idem.outbox")
#define CHANGES_OF_LEAF		CHANGES("ONLY idem.outbox_##")

enum
{
	CHANGE_WHAT, CHANGE_SLOT, CHANGE_FROM, CHANGE_UPTO
};

RelayCommits commits = {.today = RELAY_NONE, .horizon = "0"};

/* Starts from a snapshot in which no row below oldest waits. */
void
commits_begin(RelayWorker *w, int32_t holder, const char *seen, int64_t oldest)
{
	commits.backend = holder;
	commits.seen = relay_allocated(strdup(seen));
	w->oldest = oldest;
	for (int leaf = 0; leaf < RELAY_LEAVES; leaf++)
		relay_rules_start_at(&w->rules, leaf, oldest);
}

/* Acts on idem.relay_note.what.  After any note but "row" and "settings", parked rows and pauses are read again. */
static void
hear_note(RelayWorker *w, const char *what)
{
	if (strcmp(what, "row") == 0)
		return;
	if (strcmp(what, "settings") == 0)
	{
		relay_topics_changed();
		relay_rules_holds_soon(&w->rules);
		return;
	}
	if (strcmp(what, "all") == 0)
	{
		w->oldest = RELAY_SEQ_MIN;
		relay_rules_sweep(&w->rules);
	}
	else if (strcmp(what, "discarded") == 0)
	{
		for (int n = 0; n < w->nstopped; n++)
			w->stopped[n]->discarded = w->stopped[n]->unsent;
		relay_stopped_look_again(w);
	}
	relay_rules_holds_changed(&w->rules);
	relay_look_at_pause_again(w);
}

/* Gives the rules a hint for a range of rows, if it has a leaf. */
static void
hear_rows(RelayWorker *w, const RelayOld *rows)
{
	int64_t		position;

	if (rows->leaf < 0 || rows->leaf >= RELAY_LEAVES)
		return;
	position = w->rules.pass[RELAY_FRONT].leaf[rows->leaf].seq;
	w->oldest = Min(w->oldest, rows->from);
	if (position > rows->from && (uint64_t) position - (uint64_t) rows->from > RELAY_FAR_ROWS)
		relay_rules_hint_old(&w->rules, rows);
	else
		relay_rules_hint(&w->rules, rows->leaf, rows->from);
}

/* Whether a range is near enough to be joined to the one before it. */
static bool
continues(const RelayOld *rows, const RelayOld *next)
{
	if (next->leaf != rows->leaf)
		return false;
	return next->from <= rows->upto || (uint64_t) next->from - (uint64_t) rows->upto <= GAP;
}

/* Takes the result of CHANGES.  last_seq is the highest seq that this server has given out. */
static void
hear_changes(RelayWorker *w, const PGresult *changes, int64_t last_seq)
{
	RelayOld	rows = {.leaf = RELAY_NONE};

	for (int i = 0; i < PQntuples(changes); i++)
	{
		RelayOld	next = {
			.leaf = (int) db_int(changes, i, CHANGE_SLOT),
			.from = db_int(changes, i, CHANGE_FROM),
			.upto = db_int(changes, i, CHANGE_UPTO)
		};

		commits.changed_at = relay_now_usec();
		commits.unreported = true;
		hear_note(w, PQgetvalue(changes, i, CHANGE_WHAT));
		if (PQgetisnull(changes, i, CHANGE_SLOT))
			continue;
		if (next.upto > last_seq)
			hear_note(w, "holds");	/* a row of another server, which pauses the relay */
		if (continues(&rows, &next))
			rows.upto = Max(rows.upto, next.upto);
		else
		{
			hear_rows(w, &rows);
			rows = next;
		}
	}
	hear_rows(w, &rows);
}

/* Returns the changes between the last snapshot and seen, in all leaves or in today's. */
static PGresult *
read_changes(const char *seen, bool everywhere, bool in_transaction)
{
	int			first_leaf = everywhere ? 0 : commits.today;
	int			last_leaf = everywhere ? RELAY_LEAVES - 1 : commits.today;

	/* the snapshot of an open transaction would show no rows of a leaf that was rewritten since */
	if (in_transaction)
		db_queue(LOCK_LEAVES, NO_LEAF, DB_WITH(DB_NUMBER(first_leaf), DB_NUMBER(last_leaf)));
	else
		db_begin(false);

	if (everywhere)
		db_queue(CHANGES_EVERYWHERE, NO_LEAF, DB_WITH(DB_TEXT(commits.seen), DB_TEXT(seen)));
	else
		db_queue(CHANGES_OF_LEAF, commits.today, DB_WITH(DB_TEXT(commits.seen), DB_TEXT(seen)));
	return in_transaction ? db_sync() : db_commit();
}

static void
remember_poll(const PGresult *poll)
{
	free(commits.seen);
	commits.seen = relay_allocated(strdup(PQgetvalue(poll, 0, POLL_SEEN)));
	commits.today = (int) db_int(poll, 0, POLL_SLOT);
	snprintf(commits.horizon, sizeof(commits.horizon), "%s", PQgetvalue(poll, 0, POLL_HORIZON));
}

static void
schedule_poll(void)
{
	int64_t		now = relay_now_usec();
	int64_t		pause = (now - commits.changed_at) / POLL_FRACTION;

	pause = Max(pause, POLL_MIN_USEC);
	pause = Min(pause, POLL_MAX_USEC);
	commits.poll_at = now + pause;
}

/* Gives the rules all that was committed up to now, or up to the snapshot of the open transaction. */
void
commits_poll(RelayWorker *w, bool in_transaction)
{
	PGresult   *poll;
	const char *seen;

	poll = db_run(POLL, NO_LEAF,
				  DB_WITH(DB_TEXT(commits.seen), DB_NUMBER(commits.today), DB_TEXT(commits.horizon), DB_NUMBER(in_transaction)));
	db_keep();
	db_require_lock(db_int(poll, 0, POLL_BACKEND) == commits.backend);
	if ((uint32_t) db_int(poll, 0, POLL_OUTBOX) != w->outbox)
		process_restart();		/* idem was dropped and installed again */
	if (db_int(poll, 0, POLL_PROTOCOL) != RELAY_PROTOCOL)
		process_restart();		/* idem was updated: the start says so, and exits */
	if (db_int(poll, 0, POLL_READ_ONLY))
		db_give_up(IS_READ_ONLY);
	if (in_transaction)
		w->has_standby = db_int(poll, 0, POLL_HAS_STANDBY);

	seen = PQgetvalue(poll, 0, POLL_SEEN);
	if (strcmp(seen, commits.seen) != 0)
	{
		bool		everywhere = db_int(poll, 0, POLL_EVERYWHERE);
		PGresult   *changes = read_changes(seen, everywhere, in_transaction);

		hear_changes(w, changes, db_int(poll, 0, POLL_LAST_SEQ));
	}

	/* only now, so that a poll that failed is repeated */
	remember_poll(poll);
	schedule_poll();
	w->deaf = false;
	commits.failing_since = 0;
}

static void
poll_alone(RelayWorker *w, void *arg)
{
	(void) arg;
	commits_poll(w, false);
}

void
relay_commits_hear(RelayWorker *w)
{
	int64_t		now = relay_now_usec();

	if (now >= commits.holds_at)
	{
		w->look_at_parked = w->rules.counts.held_keys > 0;
		commits.holds_at = now + HOLDS_USEC;
	}
	if (now < commits.poll_at)
		return;
	if (w->stream != 0 && !w->paused && relay_rules_wants_read(&w->rules, now))
		return;					/* the read polls anyway */
	if (relay_attempt(w, poll_alone, NULL))
		return;
	w->deaf = true;
	commits.poll_at = relay_now_usec() + RELAY_SECOND;
	db_note_vital(w->error, &commits.failing_since);
}
