/*-------------------------------------------------------------------------
 *
 * core/transaction.c
 *		What the worker checks at the start of each transaction.
 *
 *-------------------------------------------------------------------------
 */
#include "host.h"

/*
 * Begins a transaction.  False: the extension is missing.  If idem.outbox is another table than
 * before, the rules forget all rows: a row in flight must not mark a row of the new table.
 */
bool
relay_begin(RelayWorker *w, bool sends)
{
	uint32_t	found;

	relay_rules_begin(&w->rules);
	found = relay_outbox_begin(w, sends);
	if (found != w->outbox)
	{
		relay_rules_forget(&w->rules);
		relay_topics_changed();
	}
	w->outbox = found;
	if (found == 0)
	{
		relay_rules_no_tables(&w->rules);
		w->looked = true;
	}
	else
		relay_topics_refresh(w);
	return found != 0;
}
