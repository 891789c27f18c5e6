/*-------------------------------------------------------------------------
 *
 * core/worker.c
 *		What all files of the worker need: transactions, and the last error.
 *
 *-------------------------------------------------------------------------
 */
#include "host.h"

#define LOCKED_HINT \
	"The relay waits for a lock on a table of idem. Find the transaction that holds it in pg_locks, and let it end."

volatile sig_atomic_t relay_told_to_end = false;

/* Passes on the result of an allocation, or ends the worker if it has failed. */
void *
relay_allocated(void *memory)
{
	if (memory == NULL)
		relay_host_log(RELAY_FATAL, "out of memory", NULL, NULL);
	return memory;
}

/* Notes an error for idem.relay_status. */
void
relay_note_error(RelayWorker *w, const char *text)
{
	relay_host_clip(w->figures.last_error, text, sizeof(w->figures.last_error));
	w->figures.last_error_at = relay_timestamp();
	w->remedy = NULL;
}

/* Notes an error of the connection to Kafka or of a topic, and how to correct it. */
void
relay_note_cause(RelayWorker *w, const RelayConfig *config, const char *text)
{
	relay_note_error(w, text);
	w->remedy = relay_config_hint(config, text);
	if (w->has_worked && config == w->config)
		w->remedy = relay_hint_after_success(w->remedy);
	w->login_refused |= relay_is_refused_login(text);
}

/* Whether an error only says that SIGTERM has cancelled the statement. */
bool
relay_cancelled(const RelayDbError *error)
{
	return relay_told_to_end && strcmp(error->sqlstate, "57014") == 0;
}

/*
 * Runs one transaction.  False: it raised an error.  The error is then logged and kept in
 * w->error, and the transaction is aborted.
 */
bool
relay_attempt(RelayWorker *w, void (*work) (RelayWorker *, void *), void *arg)
{
	static RelayDbError error;

	w->error = relay_host_try(w, work, arg, &error) ? NULL : &error;
	if (w->error != NULL && !relay_cancelled(w->error))
	{
		relay_note_error(w, relay_format("%s%s%s", error.message, error.detail[0] != '\0' ? ": " : "", error.detail));
		if (strcmp(error.sqlstate, SQLSTATE_LOCKED) == 0)
			w->remedy = LOCKED_HINT;
	}
	relay_rules_end(&w->rules);
	return w->error == NULL;
}

/* Records have waited for a standby until now, which says nothing about Kafka. */
void
relay_note_standby_wait(RelayWorker *w, int64_t now)
{
	w->waited_until = now;
	relay_rules_not_stuck(&w->rules, now);
}

/* idem.paused may have changed: it is read again before a row is sent, or a Kafka client is made. */
void
relay_look_at_pause_again(RelayWorker *w)
{
	w->paused = false;
	w->looked &= w->stream != 0;
}
