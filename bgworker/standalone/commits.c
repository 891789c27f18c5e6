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

/* rows of the transactions that ended between snapshots $1 and $2 */
#define ENDED(select) \
	select " xid >= pg_snapshot_xmax($1) AND xid < pg_snapshot_xmax($2) UNION ALL " \
	select " xid = ANY (ARRAY(SELECT x FROM pg_snapshot_xip($1) AS x WHERE pg_visible_in_snapshot(x, $2)))"

#define CHANGES(events) \
	"SELECT what, slot, min(seq), max(seq) FROM (" \
	ENDED("SELECT what, slot, seq FROM idem.relay_note WHERE") " UNION ALL " \
	ENDED("SELECT 'row', slot, seq FROM " events " WHERE published_at IS NULL AND") \
	") AS changed GROUP BY what, slot, seq / " RANGE " ORDER BY 2, 3"

char	   *commits_seen = NULL;
int64_t		commits_poll_at = 0;

static int32_t backend;
static int64_t changed_at = 0;

/* Starts from a snapshot in which no row below oldest waits. */
void
commits_begin(RelayWorker *w, int32_t holder, const char *seen, int64_t oldest)
{
	backend = holder;
	commits_seen = relay_allocated(strdup(seen));
	w->oldest = oldest;
	for (int leaf = 0; leaf < RELAY_LEAVES; leaf++)
		relay_rules_start_at(&w->rules, leaf, oldest);
}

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

static void
hear_changes(RelayWorker *w, const PGresult *changes, int64_t last_seq)
{
	RelayOld	rows = {.leaf = RELAY_NONE};

	for (int i = 0; i < PQntuples(changes); i++)
	{
		RelayOld	next = {(int) db_int(changes, i, 1), db_int(changes, i, 2), db_int(changes, i, 3)};

		changed_at = relay_now_usec();
		report_outdated = true;
		hear_note(w, PQgetvalue(changes, i, 0));
		if (PQgetisnull(changes, i, 1))
			continue;
		if (next.upto > last_seq)
			hear_note(w, "holds");	/* a row of another server, which pauses the relay */
		if (next.leaf == rows.leaf && (next.from <= rows.upto || (uint64_t) next.from - (uint64_t) rows.upto <= GAP))
			rows.upto = Max(rows.upto, next.upto);
		else
		{
			hear_rows(w, &rows);
			rows = next;
		}
	}
	hear_rows(w, &rows);
}

/* Gives the rules all that was committed up to now, or up to the snapshot of the open transaction. */
void
commits_poll(RelayWorker *w, bool in_transaction)
{
	static int	today = RELAY_NONE;
	static char horizon[24] = "0";
	PGresult   *poll = db_run("SELECT backend, outbox, seen, slot, horizon, everywhere, last_seq FROM idem.relay_poll($1, $2, $3)", 0,
							  DB_WITH(DB_TEXT(commits_seen), DB_NUMBER(today), DB_TEXT(horizon)));
	const char *seen = PQgetvalue(poll, 0, 2);
	bool		everywhere = db_int(poll, 0, 5);
	int64_t		now;

	db_keep();
	db_require_lock(db_int(poll, 0, 0) == backend);
	if ((uint32_t) db_int(poll, 0, 1) != w->outbox)
		process_restart();		/* idem was dropped and installed again */
	if (strcmp(seen, commits_seen) != 0)
	{
		if (!in_transaction)
			db_begin(false);
		else
			db_queue("SELECT idem.relay_lock(slot, true) FROM generate_series($1::integer, $2) AS slot", 0,
					 DB_WITH(DB_NUMBER(everywhere ? 0 : today), DB_NUMBER(everywhere ? RELAY_LEAVES - 1 : today)));
		db_queue(everywhere ? CHANGES("idem.outbox") : CHANGES("ONLY idem.outbox_##"), everywhere ? 0 : today,
				 DB_WITH(DB_TEXT(commits_seen), DB_TEXT(seen)));
		hear_changes(w, in_transaction ? db_sync() : db_commit(), db_int(poll, 0, 6));
	}

	/* only now, so that a poll that failed is repeated */
	free(commits_seen);
	commits_seen = relay_allocated(strdup(seen));
	today = (int) db_int(poll, 0, 3);
	snprintf(horizon, sizeof(horizon), "%s", PQgetvalue(poll, 0, 4));
	now = relay_now_usec();
	commits_poll_at = now + Min(Max((now - changed_at) / POLL_FRACTION, POLL_MIN_USEC), POLL_MAX_USEC);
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
	static int64_t holds_at = 0;
	int64_t		now = relay_now_usec();

	if (now >= holds_at)
	{
		w->look_at_parked = w->rules.counts.held_keys > 0;
		holds_at = now + HOLDS_USEC;
	}
	/* a read polls anyway */
	if (now < commits_poll_at || (w->stream != 0 && !w->paused && relay_rules_wants_read(&w->rules, now)))
		return;
	if (!relay_attempt(w, poll_alone, NULL))
		commits_poll_at = relay_now_usec() + RELAY_SECOND;
}
