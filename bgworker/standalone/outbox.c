/*-------------------------------------------------------------------------
 *
 * standalone/outbox.c
 *		Transactions, parked rows and pauses, over libpq.
 *
 *-------------------------------------------------------------------------
 */
#include "standalone.h"
#include "core/statements.h"

uint32_t
relay_outbox_begin(RelayWorker *w, bool sends)
{
	db_begin(sends);
	if (sends)
	{
		commits_poll(w, true);
		relay_rules_begin(&w->rules);	/* the snapshot shows the rows of these hints */
	}
	return w->outbox;
}

void
relay_outbox_end(void)
{
	db_commit();
}

bool
relay_outbox_lock(int leaf, bool wait)
{
	db_queue("SELECT idem.relay_lock($1, $2)", 0, DB_WITH(DB_NUMBER(leaf), DB_NUMBER(wait)));
	return wait || db_int(db_sync(), 0, 0);
}

bool
relay_outbox_first(const RelayRead *read, bool all, int64_t *seq, int64_t *looked_to)
{
	PGresult   *first = all ? db_run(FIRST_ROW, read->leaf, DB_NONE) :
		db_run(FIRST_ROW_NEAR, read->leaf, DB_WITH(DB_NUMBER(read->from), DB_NUMBER(read->limit)));

	if (!PQgetisnull(first, 0, 1))
		*looked_to = db_int(first, 0, 1);
	if (PQgetisnull(first, 0, 0))
		return false;
	*seq = db_int(first, 0, 0);
	return true;
}

bool
relay_parked_note(const RelayRefusal *refusal, const char *error)
{
	char		text[sizeof(RelayDbError)];
	PGresult   *noted;

	relay_host_clip(text, error, sizeof(text));
	noted = db_run(NOTE_REFUSAL, refusal->row.leaf,
				   DB_WITH(DB_NUMBER(refusal->row.seq), {(const char *) refusal->row.event_id, sizeof(refusal->row.event_id)},
						   DB_NUMBER(refusal->attempts), DB_TEXT(text), DB_NUMBER(refusal->park)));
	return strcmp(PQcmdTuples(noted), "0") != 0;
}

bool
relay_paused_look(void)
{
	return db_int(db_run("SELECT idem.relay_look()", 0, DB_NONE), 0, 0);
}

/* To a snapshot from before a TRUNCATE, the table would look empty. */
bool
relay_paused(void)
{
	db_queue("SELECT idem.relay_lock(NULL, true)", 0, DB_NONE);
	return PQntuples(db_run(FIND_PAUSE, 0, DB_NONE)) > 0;
}
