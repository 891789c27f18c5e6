/*-------------------------------------------------------------------------
 *
 * rules/rules.c
 *		The relay's rules: the start, and what to do with a row that was read.
 *
 *-------------------------------------------------------------------------
 */
#include "state.h"

#include <stddef.h>
#include <string.h>

/* longer than every limit of time in the rules */
#define CENTURY				(INT64_C(100) * 365 * 86400 * USEC_PER_SEC)

/* number of rows without a key that go to one partition before the next partition is used */
#define SPREAD_ROWS			100

/* ---- beginning ---- */

/* Resets the rules: every leaf is to be read. */
void
relay_rules_init(RelayRules *rules)
{
	for (int t = 0; t < rules->ntopics; t++)
		memset(&rules->topic[t], 0, sizeof(rules->topic[t]));
	memset((char *) rules + offsetof(RelayRules, window_rows), 0,
		   sizeof(*rules) - offsetof(RelayRules, window_rows));
	rules->window_rows = RELAY_WINDOW_ROWS;
	rules->window_bytes = RELAY_WINDOW_BYTES;
	rules->far = RELAY_FAR_ROWS;
	rules->stuck_after = 60 * USEC_PER_SEC;
	rules->batch_bytes = RELAY_BATCH_BYTES;
	rules->max_keys = RELAY_KEYS;
	rules->max_topics = RELAY_TOPICS;
	rules->max_backlogs = RELAY_BACKLOGS;
	rules->last_backlog = RELAY_FIRST_BACKLOG;
	rules->generation = 1;
	rules->stored_at = rules->resumed_at = -CENTURY;
	rules->probe_ends_at = RELAY_NEVER;
	relay_list_init(&rules->to_ask);
	rules->asked_later = NONE;
	for (int i = 0; i < RELAY_BUCKETS; i++)
		rules->partition_bucket[i] = NONE;
	relay_rules_forget(rules);
}

/* Sets the size of the window.  Rows that are in flight stay, even if they exceed it. */
void
relay_rules_set_window(RelayRules *rules, int rows, int64_t bytes)
{
	rules->window_rows = rows;
	rules->window_bytes = bytes;
}

/* Has fewer than RELAY_TOPICS topics remembered, for tests; to be called before the first row. */
void
relay_rules_limit_topics(RelayRules *rules, int topics)
{
	rules->max_topics = topics;
}

/* Starts a leaf at a seq below which no row is to be read.  Earlier hints for the leaf are lost. */
void
relay_rules_start_at(RelayRules *rules, int leaf, int64_t seq)
{
	rules->pass[RELAY_FRONT].leaf[leaf].seq = seq;
}

static void
forget_topic(RelayRules *rules, int t)
{
	RelayTopic *topic = &rules->topic[t];

	topic->state = RELAY_TOPIC_OPEN;
	topic->deferred.any = topic->deferred.backlog = false;
	topic->backlog = RELAY_FRONT;
	topic->in_flight = topic->deferring = 0;
	topic->bytes = 0;
	topic->probe_sent = topic->pausing = topic->held = topic->paused = topic->trying_keyless = false;
	topic->keys = 0;
	if (topic->partitions == 0)
		relay_topic_ask(rules, t);
}

/*
 * Forgets all rows in flight, deferred rows and held keys, because idem.outbox is another table
 * than before.  Every leaf is read again.  Reports of forgotten rows are ignored.
 */
void
relay_rules_forget(RelayRules *rules)
{
	for (int i = 0; i < RELAY_BUCKETS; i++)
		rules->bucket[i] = NONE;
	for (int i = 0; i < rules->used_entries; i++)
		rules->entry[i].state = RELAY_ENTRY_FREE;
	rules->free = NONE;
	rules->used_entries = 0;
	rules->in_flight = rules->acknowledged = rules->refused = 0;
	rules->stream_in_flight = 0;
	rules->probe_bytes = 0;
	rules->bytes = rules->backlog_bytes = 0;
	rules->backlog_rows = 0;
	relay_keys_init(rules);
	for (int t = 0; t < rules->ntopics; t++)
		forget_topic(rules, t);
	rules->counts.stopped_topics = 0;
	for (int pause = 0; pause <= RELAY_PAUSES; pause++)
		relay_list_init(&rules->stopped[pause]);
	rules->held_topics = rules->paused_topics = 0;
	for (int p = 0; p < rules->used_partitions; p++)
	{
		RelayPartition *partition = &rules->partition[p];

		partition->in_flight = 0;
		partition->bytes = 0;
		partition->listed = false;
		partition->deferred.any = partition->deferred.backlog = false;
		relay_list_init(&partition->flight);
	}
	rules->ndeferring = 0;
	rules->resume_at = RELAY_NEVER;
	rules->stored_place = rules->stuck_place = NONE;
	rules->stuck_wait = rules->stuck_after;
	rules->returned.any = rules->forgotten.any = rules->forgotten.backlog = false;
	relay_list_init(&rules->unnoted);
	rules->aside = 0;
	rules->mark_not_before = rules->note_not_before = rules->read_not_before = 0;
	rules->mark_failed = rules->read_failed = false;
	for (int i = 0; i < RELAY_LEAVES; i++)
	{
		relay_list_init(&rules->leaf[i].acknowledged);
		rules->leaf[i].chunk = RELAY_MARKS_MAX;
	}
	for (int n = 0; n < RELAY_PASSES; n++)
	{
		rules->pass[n] = (RelayPass) {.awaited = NONE};
		for (int i = 0; i < RELAY_LEAVES; i++)
			rules->pass[n].leaf[i].state = RELAY_LEAF_CLEAN;
	}
	rules->any_backlog = rules->old_committing = false;
	rules->read_upto = RELAY_SEQ_MIN;
	relay_rules_sweep(rules);
}

/* Sets all positions back to the start, and asks for the parked rows. */
void
relay_rules_sweep(RelayRules *rules)
{
	for (int n = RELAY_FIRST_BACKLOG; n < RELAY_PASSES; n++)
		relay_backlog_end(rules, n);
	rules->nold = 0;
	for (int i = 0; i < RELAY_LEAVES; i++)
	{
		rules->pass[RELAY_FRONT].leaf[i].state = RELAY_LEAF_UNREAD;
		rules->pass[RELAY_FRONT].leaf[i].seq = RELAY_SEQ_MIN;
	}
	rules->holds_wanted = true;
	rules->holds_at = RELAY_NEVER;
}

/* Stops reading until events are committed, because the extension is missing. */
void
relay_rules_no_tables(RelayRules *rules)
{
	for (int i = 0; i < RELAY_LEAVES; i++)
		rules->pass[RELAY_FRONT].leaf[i].state = RELAY_LEAF_CLEAN;
	rules->nold = 0;
	rules->holds_wanted = false;
	rules->holds_at = RELAY_NEVER;
}

/* Sets a position back, because a transaction has committed unpublished rows from this seq on. */
void
relay_rules_hint(RelayRules *rules, int leaf, int64_t seq)
{
	relay_lower(rules, RELAY_FRONT, leaf, seq);
	relay_burst_committed(rules, seq);
}

/* ---- what to do with a row ---- */

/*
 * Chooses the partition of a row without a key.  All partitions are used in turn, except those
 * that take no row now.
 */
static int32_t
spread(RelayRules *rules, int topic, int64_t now)
{
	RelayTopic *t = &rules->topic[topic];

	for (int tries = 0; tries < 16; tries++)
	{
		int			place;

		if (t->spread_left <= 0 || t->spread >= t->partitions)
		{
			t->spread_left = SPREAD_ROWS;
			if (++t->spread >= t->partitions)
				t->spread = 0;
		}
		place = relay_place(rules, topic, t->spread);
		if (!rules->partition[place].deferred.any && !rules->partition[place].deferred.backlog &&
			relay_partition_verdict(rules, place, now) == RELAY_VERDICT_PRODUCE)
			break;
		t->spread_left = 0;
	}
	t->spread_left--;
	return t->spread;
}

/* Sends a row through the probe: the one that stops its key, or the first of its topic. */
static RelayVerdict
send_probe(RelayRules *rules, const RelayRow *row, int k, int64_t now, uint64_t *ticket)
{
	RelayTopic *topic = &rules->topic[row->topic];
	int			i = relay_entry_add(rules, row, false, now);

	relay_entry_send(rules, i, RELAY_PRODUCER_PROBE, k, NONE, now);
	rules->probe_produced = true;
	if (topic->state == RELAY_TOPIC_STOPPED)
		relay_topic_probe(rules, row->topic);
	topic->probe_sent = topic->state == RELAY_TOPIC_PROBING;
	if (k != NONE && relay_key_is_row(&rules->key[k], row))
		rules->key[k].state = RELAY_KEY_PROBING;
	*ticket = relay_ticket_of(rules, i);
	return RELAY_VERDICT_PROBE;
}

/*
 * Whether the key of a row lets it be sent.  RELAY_VERDICT_PRODUCE: yes; RELAY_VERDICT_SKIP: no,
 * since the row is deferred, or waits for the probe.
 */
static RelayVerdict
key_verdict(RelayRules *rules, const RelayRow *row, int k)
{
	RelayKey   *key = &rules->key[k];

	if (relay_key_is_row(key, row))
		return RELAY_VERDICT_SKIP;
	if ((key->state != RELAY_KEY_OPEN && row->seq > key->seq) ||
		(key->deferred.any && row->seq >= key->deferred.seq))
	{
		relay_defer(rules, &key->deferred, row);
		return RELAY_VERDICT_SKIP;
	}
	return RELAY_VERDICT_PRODUCE;
}

/*
 * Whether a row has to go through the probe: Kafka may refuse it for its own fault, or its
 * record takes long to make.  In the stream, it would end the stream or delay other rows.
 */
static bool
is_suspect(const RelayRules *rules, const RelayRow *row)
{
	return row->attempts > 0 || relay_is_large(rules, row) || rules->topic[row->topic].suspects > 0;
}

/* Leaves a row to the probe if is_suspect says so; returns whether it does. */
static bool
tried(RelayRules *rules, const RelayRow *row, int64_t now)
{
	if (!is_suspect(rules, row))
		return false;
	rules->topic[row->topic].suspects -= rules->topic[row->topic].suspects > 0;
	relay_key_try(rules, row, now);
	return true;
}

/* What to do with a row that was read for the probe. */
static RelayVerdict
probe_row(RelayRules *rules, const RelayRead *read, const RelayRow *row, int64_t now, uint64_t *ticket)
{
	int			k = relay_key_find(rules, row);
	RelayUnread unread = relay_unread(rules);

	if (read->key != NONE)
	{
		if (k != read->key || !relay_key_is_row(&rules->key[k], row))
			return RELAY_VERDICT_SKIP;	/* another row has its seq now */
		rules->probe_found = true;
		if (!relay_key_may_try(rules, &unread, &rules->key[k], now))
		{
			rules->key[k].try_at = now + BACKOFF_MIN;
			return RELAY_VERDICT_SKIP;
		}
		return send_probe(rules, row, k, now, ticket);
	}
	if (row->topic != read->topic || rules->topic[row->topic].state != RELAY_TOPIC_STOPPED)
		return RELAY_VERDICT_SKIP;
	if ((k != NONE && (rules->key[k].state != RELAY_KEY_OPEN || rules->key[k].deferred.any)) ||
		(relay_backlog_has(rules, row) && !relay_backlog_passed(&unread, rules->topic[row->topic].backlog, row->seq)))
		return RELAY_VERDICT_SKIP;	/* it can't be the one that probes the topic */
	if (is_suspect(rules, row))
		return RELAY_VERDICT_SKIP;
	return send_probe(rules, row, k, now, ticket);
}

/*
 * Makes the first checks: is the row in flight already, may rows be sent at all, do earlier rows
 * come first?  RELAY_VERDICT_PRODUCE: nothing stops the row so far.
 */
static RelayVerdict
early_verdict(RelayRules *rules, const RelayRead *read, const RelayRow *row)
{
	RelayTopic *topic = &rules->topic[row->topic];
	int			k;

	if (relay_entry_find(rules, row) != NONE)
	{
		rules->read_in_vain++;
		return RELAY_VERDICT_SKIP;
	}
	if (read->probe)
		return RELAY_VERDICT_PRODUCE;
	if (rules->stream != RELAY_STREAM_OPEN || rules->holds_wanted || relay_window_full(rules) ||
		(!read->old && relay_share_used(rules, read->backlog)))
		return RELAY_VERDICT_STOP;
	if (row->key == 0 && !topic->keyless && topic->state == RELAY_TOPIC_OPEN && topic->partitions > 0)
		relay_topic_try_keyless(rules, row->topic);
	if ((rules->pass[RELAY_FRONT].lowered && rules->pass[RELAY_FRONT].lowered_to <= row->seq) ||
		(rules->pass[read->backlog].lowered && rules->pass[read->backlog].lowered_to <= row->seq))
		return RELAY_VERDICT_STOP;	/* earlier rows were resumed meanwhile, and are sent first */
	if (topic->held || !relay_topic_takes(topic, row->seq))
	{
		relay_topic_defer(rules, row);
		return RELAY_VERDICT_SKIP;
	}
	if (relay_backlog_has(rules, row) && relay_backlog_reads(rules, read, row->topic, row->seq))
		return RELAY_VERDICT_SKIP;
	/*
	 * An old row can set the backlog far back.  Then the new rows of its topic wait until all that was
	 * published since is read, and those of other topics don't.
	 */
	if (read->backlog == RELAY_FRONT && relay_burst_share_used(rules, row))
	{
		relay_backlog_take(rules, row);
		return RELAY_VERDICT_SKIP;
	}
	k = relay_key_find(rules, row);
	if (k != NONE && rules->key[k].state == RELAY_KEY_HELD && relay_key_is_row(&rules->key[k], row))
	{
		/*
		 * the row is no longer parked: all parked rows are read again, since others may have
		 * changed, too
		 */
		rules->holds_wanted = true;
		relay_defer(rules, &rules->key[k].deferred, row);
		return RELAY_VERDICT_STOP;
	}
	return RELAY_VERDICT_PRODUCE;
}

/*
 * Decides about a row that was read, before a record is made of it.  RELAY_VERDICT_PRODUCE: make
 * the record, which tells its size, and call relay_rules_row; RELAY_VERDICT_SKIP: go on with the
 * next row; RELAY_VERDICT_STOP: stop reading.  Also chooses the partition of a row without a key.
 */
RelayVerdict
relay_rules_look(RelayRules *rules, const RelayRead *read, RelayRow *row, int64_t now)
{
	RelayVerdict verdict = early_verdict(rules, read, row);
	int			place;
	int			k;

	if (verdict != RELAY_VERDICT_PRODUCE)
		return verdict;
	if (rules->topic[row->topic].partitions == 0)
	{
		if (row->topic != read->topic)
			return RELAY_VERDICT_SKIP;	/* another row has its seq now */
		/* the first row of a stopped topic: Kafka is asked about the topic before the row is sent */
		rules->probe_found = true;
		relay_topic_ask(rules, row->topic);
		relay_topic_pause_longest(rules, row->topic, now);
		return RELAY_VERDICT_SKIP;
	}
	relay_topic_refresh(rules, row->topic, now);
	if (row->key == 0)
		row->partition = spread(rules, row->topic, now);
	if (read->probe)
		return verdict;
	place = relay_place(rules, row->topic, row->partition);
	if (rules->partition[place].deferred.any)
	{
		rules->read_in_vain++;
		relay_partition_defer(rules, place, row);
		return RELAY_VERDICT_SKIP;
	}
	k = relay_key_find(rules, row);
	if (k != NONE)
		verdict = key_verdict(rules, row, k);
	if (verdict != RELAY_VERDICT_PRODUCE)
		return verdict;
	if (read->backlog == RELAY_FRONT)
		relay_burst_count(rules, row, NONE);
	return tried(rules, row, now) ? RELAY_VERDICT_SKIP : RELAY_VERDICT_PRODUCE;
}

/*
 * Decides about a row after relay_rules_look, now that the size of its record is known.  *ticket
 * is set if the row is to be sent.
 */
RelayVerdict
relay_rules_row(RelayRules *rules, const RelayRead *read, const RelayRow *row, int64_t now, uint64_t *ticket)
{
	RelayTopic *topic = &rules->topic[row->topic];
	RelayVerdict verdict;
	int			place;
	int			k;
	int			i;

	if (read->probe)
		return probe_row(rules, read, row, now, ticket);
	k = relay_key_find(rules, row);
	place = relay_place(rules, row->topic, row->partition);
	if (tried(rules, row, now))
		return RELAY_VERDICT_SKIP;
	if (topic->state == RELAY_TOPIC_PROBING)
		return send_probe(rules, row, k, now, ticket);

	verdict = relay_partition_verdict(rules, place, now);
	if (verdict == RELAY_VERDICT_STOP)
		rules->pass[read->backlog].awaited = place;
	else if (verdict == RELAY_VERDICT_SKIP)
		relay_partition_defer(rules, place, row);
	if (verdict != RELAY_VERDICT_PRODUCE)
		return verdict;
	if (row->key != 0)
	{
		k = relay_key_add(rules, row);
		if (topic->held)
		{
			relay_topic_defer(rules, row);
			relay_key_free_if_idle(rules, k);
			return RELAY_VERDICT_SKIP;
		}
	}
	if (read->backlog == RELAY_FRONT)
		relay_burst_count(rules, row, place);
	relay_linger_sends(rules, place, now);
	i = relay_entry_add(rules, row, read->backlog != RELAY_FRONT, now);
	relay_entry_send(rules, i, RELAY_PRODUCER_STREAM, k, place, now);
	*ticket = relay_ticket_of(rules, i);
	return RELAY_VERDICT_PRODUCE;
}

/*
 * Refuses a broken row: no Kafka record could be made of it.  RELAY_CLASS_ROW: the row is at
 * fault, and is parked at once, because no retry can help.  RELAY_CLASS_TRANSIENT: the server is
 * at fault, and the row is tried again.  The topic stops, because it may have many broken rows,
 * and other topics would wait for all of them.  (They don't wait for a row that was read for the
 * probe.) The read ends with this row.  Returns the ticket of the refusal; 0: the row may not be
 * sent now.
 */
uint64_t
relay_rules_broken(RelayRules *rules, const RelayRead *read, const RelayRow *row, RelayClass class,
				   int64_t now)
{
	uint64_t	ticket = 0;
	RelayVerdict verdict = early_verdict(rules, read, row);
	int			k = relay_key_find(rules, row);

	if (verdict == RELAY_VERDICT_PRODUCE && read->probe)
		verdict = probe_row(rules, read, row, now, &ticket);
	else if (verdict == RELAY_VERDICT_PRODUCE && k != NONE)
		verdict = key_verdict(rules, row, k);
	if (verdict == RELAY_VERDICT_PRODUCE && row->attempts > 0)
	{
		relay_key_try(rules, row, now);
		verdict = RELAY_VERDICT_SKIP;
	}
	if (verdict == RELAY_VERDICT_PRODUCE)
	{
		int			i = relay_entry_add(rules, row, false, now);

		relay_entry_send(rules, i, RELAY_PRODUCER_PROBE, k, NONE, now);
		ticket = relay_ticket_of(rules, i);
	}
	if (ticket != 0)
	{
		rules->entry[relay_entry_of(rules, ticket)].park = class == RELAY_CLASS_ROW;
		relay_rules_failed(rules, ticket, class, now);
		if (!read->probe || class != RELAY_CLASS_ROW)
			relay_topic_stop(rules, row->topic, class, now);
	}

	if (read->probe)
		relay_rules_probe_done(rules, read);
	else if (verdict == RELAY_VERDICT_STOP)
		relay_rules_read_done(rules, read, false, row->seq);
	else
		relay_rules_read_done(rules, read, row->seq == RELAY_SEQ_MAX, relay_seq_after(row->seq));
	return ticket;
}
