/*-------------------------------------------------------------------------
 *
 * standalone/outbox.c
 *		Transactions, parked rows and pauses, over libpq.
 *
 *-------------------------------------------------------------------------
 */
#include "standalone.h"
#include "core/statements.h"

#define LOCK_PARENT		"LOCK TABLE ONLY idem.outbox IN ACCESS SHARE MODE"
#define LOCK_PAUSES		"SELECT idem.relay_lock(NULL, true)"
#define LOOK_FOR_PAUSE	"SELECT idem.relay_look()"

/* the open transaction is one that sends; its poll has locked today's leaf */
static bool sending;

/*
 * The outbox is always the same table: a poll that finds another one starts the process over.
 *
 * The parent is locked before any leaf, as by DDL.  An UPDATE of a leaf may need the parent too, and would deadlock
 * with DDL if it asked only then.  A poll takes this lock by itself.
 */
uint32_t
relay_outbox_begin(RelayWorker *w, bool sends)
{
	sending = sends;
	db_begin(sends);
	if (sends)
	{
		commits_poll(w);
		relay_rules_begin(&w->rules);	/* the snapshot shows the rows of these hints */
	}
	else
		db_queue(LOCK_PARENT, NO_LEAF, DB_NONE);
	return w->outbox;
}

void
relay_outbox_end(void)
{
	if (sending)
		db_commit_unawaited();
	else
		db_commit();
}

/* A lock that is waited for takes no round trip: if it fails, the next result is its error. */
bool
relay_outbox_lock(int leaf, bool wait)
{
	if (sending && leaf == commits.today)
		return true;
	db_queue(LOCK_LEAF, NO_LEAF, DB_WITH(DB_NUMBER(leaf), DB_NUMBER(wait)));
	if (wait)
		return true;
	return db_single_bool(db_sync());
}

bool
relay_outbox_first(const RelayRead *read, bool all, int64_t *seq, int64_t *looked_to)
{
	PGresult   *first;

	if (all)
		first = db_run(FIRST_ROW, read->leaf, DB_NONE);
	else
		first = db_run(FIRST_ROW_NEAR, read->leaf, DB_WITH(DB_NUMBER(read->from), DB_NUMBER(read->limit)));

	if (!PQgetisnull(first, 0, FIRST_LOOKED_TO))
		*looked_to = db_int(first, 0, FIRST_LOOKED_TO);
	if (PQgetisnull(first, 0, FIRST_SEQ))
		return false;
	*seq = db_int(first, 0, FIRST_SEQ);
	return true;
}

bool
relay_parked_note(const RelayRefusal *refusal, const char *error)
{
	const RelayRow *row = &refusal->row;
	char		text[sizeof(RelayDbError)];
	PGresult   *noted;

	relay_host_clip(text, error, sizeof(text));
	noted = db_run(NOTE_REFUSAL, row->leaf,
				   DB_WITH(DB_NUMBER(row->seq),
						   DB_BINARY(row->event_id, sizeof(row->event_id)),
						   DB_NUMBER(refusal->attempts),
						   DB_TEXT(text),
						   DB_NUMBER(refusal->park)));
	return strcmp(PQcmdTuples(noted), "0") != 0;
}

bool
relay_paused_look(void)
{
	return db_single_bool(db_run(LOOK_FOR_PAUSE, NO_LEAF, DB_NONE));
}

bool
relay_paused(void)
{
	/* to a snapshot from before a TRUNCATE, the table would look empty */
	db_queue(LOCK_PAUSES, NO_LEAF, DB_NONE);
	return PQntuples(db_run(FIND_PAUSE, NO_LEAF, DB_NONE)) > 0;
}
