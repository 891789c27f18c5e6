/*-------------------------------------------------------------------------
 *
 * worker.c
 *		What all files of the worker need: the time, transactions, the last error.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "portability/instr_time.h"
#include "storage/latch.h"
#include "utils/errcodes.h"
#include "utils/guc.h"
#include "utils/timestamp.h"

#include "compat.h"
#include "crashes.h"
#include "worker.h"
#include "outbox/outbox.h"
#include "outbox/topics.h"

volatile sig_atomic_t relay_told_to_end = false;

/* The time of a monotonic clock, in microseconds. */
int64
relay_now_usec(void)
{
	instr_time	now;

	INSTR_TIME_SET_CURRENT(now);
	return (int64) INSTR_TIME_GET_MICROSEC(now);
}

/* Sets the size of the window, which is small after a crash. */
void
relay_set_window(RelayWorker *w)
{
	w->rules.window_rows = relay_crashes_window(atoi(GetConfigOption("idem.relay_window_rows", false, false)));
	w->rules.window_bytes = atoi(GetConfigOption("idem.relay_window_bytes", false, false)) * INT64CONST(1024);
}

/* Notes an error for idem.relay_status. */
void
relay_note_error(RelayWorker *w, const char *text)
{
	TimestampTz now = GetCurrentTimestamp();
	int			len = pg_mbcliplen(text, strlen(text), sizeof(w->slot->figures.last_error) - 1);

	SpinLockAcquire(&w->slot->mutex);
	memcpy(w->slot->figures.last_error, text, len);
	w->slot->figures.last_error[len] = '\0';
	w->slot->figures.last_error_at = now;
	SpinLockRelease(&w->slot->mutex);
	w->remedy = NULL;
}

/* Notes an error of the connection to Kafka or of a topic, and how to correct it. */
void
relay_note_cause(RelayWorker *w, const RelayConfig *config, const char *text)
{
	relay_note_error(w, text);
	w->remedy = relay_config_hint(config, text);
}

/* Whether an error only says that SIGTERM has cancelled the statement. */
bool
relay_cancelled(const ErrorData *error)
{
	return relay_told_to_end && error->sqlerrcode == ERRCODE_QUERY_CANCELED;
}

/*
 * Whether one of the rows may have caused an error, for example through a trigger.  A lock, a
 * full disk or a shutdown is no row's fault.
 */
bool
relay_rows_at_fault(const ErrorData *error)
{
	switch (ERRCODE_TO_CATEGORY(error->sqlerrcode))
	{
		case ERRCODE_CONNECTION_EXCEPTION:
		case ERRCODE_TRANSACTION_ROLLBACK:
		case ERRCODE_INSUFFICIENT_RESOURCES:
		case ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE:
		case ERRCODE_OPERATOR_INTERVENTION:
		case ERRCODE_SYSTEM_ERROR:
			return false;
	}
	return true;
}

/*
 * Runs one transaction.  False: it raised an error.  The error is then logged and kept in
 * w->error, and the transaction is aborted.
 */
bool
relay_attempt(RelayWorker *w, void (*work) (RelayWorker *, void *), void *arg)
{
	MemoryContext context = CurrentMemoryContext;

	w->error = NULL;
	RESUME_CANCEL_INTERRUPTS();
	PG_TRY();
	{
		work(w, arg);
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		HOLD_INTERRUPTS();
		w->error = CopyErrorData();
		if (!relay_cancelled(w->error))
			EmitErrorReport();
		FlushErrorState();
		AbortCurrentTransaction();
		RESUME_INTERRUPTS();
		pgstat_report_activity(STATE_IDLE, NULL);
		if (w->error->message == NULL)
			w->error->message = "unknown error";
		if (!relay_cancelled(w->error))
			relay_note_error(w, w->error->message);
	}
	PG_END_TRY();
	HOLD_CANCEL_INTERRUPTS();	/* an error has let go of them as well */
	MemoryContextSwitchTo(context);
	relay_rules_end(&w->rules);
	/* a wait for a lock may have reset the latch before the main loop saw it */
	SetLatch(MyLatch);
	return w->error == NULL;
}

/*
 * Begins a transaction.  False: the extension is missing.  If idem.outbox is another table than
 * before, the rules forget all rows: a row in flight must not mark a row of the new table.
 */
bool
relay_begin(RelayWorker *w)
{
	Oid			found;

	relay_rules_begin(&w->rules);
	found = relay_outbox_begin(w->outbox);
	if (found != w->outbox)
	{
		relay_rules_forget(&w->rules);
		relay_topics_changed();
	}
	w->outbox = found;
	if (!OidIsValid(found))
	{
		relay_rules_no_tables(&w->rules);
		w->looked = true;
	}
	else if (relay_topics_refresh(w->slot))
		w->restart = true;		/* the next worker has no rows under the old settings */
	return OidIsValid(found);
}
