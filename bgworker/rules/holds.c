/*-------------------------------------------------------------------------
 *
 * rules/holds.c
 *		The relay's rules: which keys and topics are held, so that their rows are not sent.
 *
 * A parked row holds its key.  A pause holds a topic.  The entries of keys that stop rows have
 * limited room.  When it is used up, the topic that has most of them is held.
 *
 *-------------------------------------------------------------------------
 */
#include "state.h"

#include <string.h>

/* how often parked rows are read again while a topic is held */
#define HOLDS_AGAIN			(60 * USEC_PER_SEC)

/*
 * Whether the entry of a key can be given up: no row of it is in flight, and no refusal is to be
 * noted.
 */
static bool
is_at_rest(const RelayKey *key)
{
	return key->in_flight == 0 && key->state != RELAY_KEY_PROBING;
}

/*
 * Frees the entries of keys that have rows only in the backlog.  Their topics take over these
 * rows, and have all their rows read with the backlog.
 */
static void
give_up_backlog(RelayRules *rules)
{
	for (int k = 0; k < rules->used_keys; k++)
	{
		RelayKey   *key = &rules->key[k];

		if (key->hash == 0 || key->state != RELAY_KEY_OPEN || key->in_flight > 0)
			continue;
		relay_defer_move(&rules->topic[key->topic].deferred, &key->deferred);
		relay_key_free_if_idle(rules, k);
	}
}

/* The key of a topic that is TRYING and has the lowest row; NONE: none is TRYING. */
static int
first_trying(const RelayRules *rules, int topic)
{
	int			first = NONE;

	for (int k = rules->trying.first; k != NONE; k = rules->key[k].next_trying)
		if (rules->key[k].topic == topic && (first == NONE || rules->key[k].seq < rules->key[first].seq))
			first = k;
	return first;
}

/*
 * Frees the entries of a topic's keys, and defers their rows with the topic.  Keys with rows in
 * flight keep their entries, and so does the key first.
 */
static void
give_up_keys(RelayRules *rules, int topic, int first)
{
	RelayDeferred *deferred = &rules->topic[topic].deferred;

	for (int k = 0; k < rules->used_keys; k++)
	{
		RelayKey   *key = &rules->key[k];
		RelayRow	row = {.seq = key->seq,.leaf = key->leaf};

		if (key->hash == 0 || key->topic != topic || k == first || !is_at_rest(key))
			continue;
		if (key->state == RELAY_KEY_TRYING)
		{
			relay_key_end_trying(rules, k);
			relay_defer(rules, deferred, &row);
		}
		else if (key->state == RELAY_KEY_HELD)
			rules->counts.held_keys--;
		key->state = RELAY_KEY_OPEN;
		relay_defer_move(deferred, &key->deferred);
		relay_key_free_if_idle(rules, k);
	}
}

/*
 * Holds a topic as a whole, because it is paused, or because there is no room for its keys, until
 * the parked rows have been read again.  first: a key that keeps its entry; NONE: none does.
 */
static void
hold_topic(RelayRules *rules, int topic, int first)
{
	RelayTopic *t = &rules->topic[topic];

	if (!t->held)
	{
		rules->held_topics++;
		rules->counts.stopped_topics += relay_topic_counts_as_open(t);
	}
	t->held = true;
	t->fits = false;
	relay_topic_take_deferred(rules, topic);
	give_up_keys(rules, topic, first);
	relay_holds_after(rules, HOLDS_AGAIN);
}

/*
 * Takes over the settings of a topic from idem.topic, and whether it is paused.  A paused topic is
 * held as a whole.  When the pause ends, the parked rows are read, which ends the hold.  If a topic no
 * longer skips, its parked rows hold their keys from now on: so it is held until they are read.
 * True: the topic is paused now, and rows of it are under way.
 */
bool
relay_rules_topic_set(RelayRules *rules, int topic, bool skip, bool paused)
{
	RelayTopic *t = &rules->topic[topic];
	bool		pauses = paused && !t->paused;
	bool		other = t->skip != skip && t->parked;

	if (t->paused && !paused)
	{
		relay_rules_ask_anew(rules, topic);
		rules->holds_wanted = true;
	}
	rules->paused_topics += paused - t->paused;
	t->skip = skip;
	t->paused = paused;
	if (pauses || (other && !skip))
		hold_topic(rules, topic, NONE);
	if (other)
		relay_rules_holds_soon(rules);
	return pauses && (t->in_flight > 0 || t->keys > 0);
}

/* Ends the hold of a topic, because its keys have room again. */
static void
end_hold(RelayRules *rules, int topic, int64_t now)
{
	RelayTopic *t = &rules->topic[topic];

	t->held = false;
	rules->held_topics--;
	rules->counts.stopped_topics -= relay_topic_counts_as_open(t);
	if (t->state == RELAY_TOPIC_OPEN)
		relay_resume(rules, topic, &t->deferred);
	else if (t->state == RELAY_TOPIC_STOPPED)
		relay_topic_pause_briefly(rules, topic, now);
	else
		relay_topic_resume_probing(rules, topic);
}

/*
 * The topic with most keys that are held by a parked row, or that have a row for the probe; NONE:
 * none of these can be given up.
 */
static int
most_stopped(RelayRules *rules, bool parked)
{
	int			most = NONE;

	for (int k = 0; k < rules->used_keys; k++)
		rules->topic[rules->key[k].topic].stopped_keys = 0;
	for (int k = 0; k < rules->used_keys; k++)
	{
		const RelayKey *key = &rules->key[k];

		if (key->hash == 0 || key->state == RELAY_KEY_OPEN || !is_at_rest(key) ||
			(key->state == RELAY_KEY_HELD) != parked)
			continue;
		rules->topic[key->topic].stopped_keys++;
		if (most == NONE || rules->topic[key->topic].stopped_keys > rules->topic[most].stopped_keys)
			most = key->topic;
	}
	return most;
}

/*
 * Makes room for one more key.  If necessary, a topic is held.  If most keys have a row for the
 * probe, it is the topic with most of those: one with parked rows, which has had them for long, does
 * not pay for that.  There is such a topic, because there are more entries than the window has rows.
 *
 * Its key that is TRYING and has the lowest row keeps its entry: that row is stored or parked, and then
 * the next one is tried.
 */
static void
make_room(RelayRules *rules)
{
	bool		parked = rules->counts.held_keys > rules->counts.trying_keys;
	int			topic;

	give_up_backlog(rules);
	if (rules->nkeys < rules->max_keys)
		return;
	topic = most_stopped(rules, parked);
	if (topic == NONE)
		topic = most_stopped(rules, !parked);
	hold_topic(rules, topic, rules->topic[topic].stopped_keys > 1 ? first_trying(rules, topic) : NONE);
}

/*
 * Returns the entry of a row's key, and makes it if there is none.  If there is no room for it,
 * a topic is held, maybe the row's own.
 */
int
relay_key_add(RelayRules *rules, const RelayRow *row)
{
	int			k = relay_key_find(rules, row);

	if (k != NONE)
		return k;
	if (rules->nkeys >= rules->max_keys)
		make_room(rules);
	return relay_key_new(rules, row);
}

/*
 * Whether a row may be the one that stops its key.  If not, it is deferred: its topic is held, an
 * earlier row stops the key, or one is in the probe.
 */
static bool
may_stop_key(RelayRules *rules, int k, const RelayRow *row)
{
	RelayKey   *key = &rules->key[k];

	if (relay_key_is_row(key, row))
		return true;
	if (rules->topic[row->topic].held)
	{
		relay_topic_defer(rules, row);
		relay_key_free_if_idle(rules, k);
		return false;
	}
	if (key->state == RELAY_KEY_OPEN || (key->state != RELAY_KEY_PROBING && row->seq < key->seq))
		return true;
	relay_defer(rules, &key->deferred, row);
	return false;
}

/*
 * Makes a row wait for the probe, until a given time at least.  Later rows of its key wait for
 * it.  Returns the index of the key's entry; NONE: the row is deferred.
 */
int
relay_key_try(RelayRules *rules, const RelayRow *row, int64_t at)
{
	int			k = relay_key_add(rules, row);
	RelayKey   *key = &rules->key[k];

	if (!may_stop_key(rules, k, row))
		return NONE;
	if (key->state == RELAY_KEY_TRYING && !relay_key_is_row(key, row))
		relay_defer(rules, &key->deferred, &(RelayRow) {.seq = key->seq,.leaf = key->leaf});
	relay_key_begin_trying(rules, k);
	if (row->attempts > 0)
		relay_key_refused(rules, k);
	relay_key_stop_at(rules, k, row);
	key->try_at = at;
	return k;
}

/*
 * Notes that the parked rows were read, and ends the hold of topics whose keys had room, unless
 * they are paused.
 */
static void
are_read(RelayRules *rules, int64_t now)
{
	rules->holds_wanted = false;
	rules->holds_read_at = now;
	for (int t = 0; t < rules->ntopics && rules->held_topics > 0; t++)
		if (rules->topic[t].held && rules->topic[t].fits && !rules->topic[t].paused)
			end_hold(rules, t, now);
	rules->holds_at = RELAY_NEVER;
	if (rules->held_topics > rules->paused_topics)
		relay_holds_after(rules, HOLDS_AGAIN);
}

/* Begins a reading of all parked rows. */
void
relay_rules_holds_begin(RelayRules *rules)
{
	for (int t = 0; t < rules->ntopics && rules->held_topics > 0; t++)
		rules->topic[t].fits = true;
	for (int k = 0; k < rules->used_keys; k++)
		rules->key[k].seen = rules->key[k].overtakes = false;
}

/*
 * Takes a parked row, which holds its key.  False: no more parked rows of the topic are wanted,
 * since it skips them, or is held as a whole.
 */
bool
relay_rules_hold(RelayRules *rules, const RelayRow *row)
{
	RelayTopic *topic = &rules->topic[row->topic];
	int			k;
	RelayKey   *key;

	topic->parked = true;
	if (topic->skip || (topic->held && !topic->fits))
		return false;
	if (row->key == 0)
		return true;
	k = relay_key_add(rules, row);
	if (topic->held && !topic->fits)
	{
		relay_key_free_if_idle(rules, k);
		return false;
	}
	key = &rules->key[k];
	if (key->state == RELAY_KEY_TRYING && row->seq < key->seq)
	{
		/* the topic has skipped parked rows until now, and a later one was about to be tried */
		relay_defer(rules, &key->deferred, &(RelayRow) {.seq = key->seq,.leaf = key->leaf});
		relay_key_end_trying(rules, k);
		key->state = RELAY_KEY_OPEN;
	}
	key->overtakes |= key->state == RELAY_KEY_PROBING && row->seq < key->seq;
	if (key->state == RELAY_KEY_TRYING || key->state == RELAY_KEY_PROBING)
	{
		key->was_held = true;	/* the parked rows are read again when the key opens */
		return true;
	}
	if (key->state == RELAY_KEY_OPEN)
		rules->counts.held_keys++;
	if (key->state == RELAY_KEY_OPEN || !key->seen || row->seq < key->seq)
		relay_key_stop_at(rules, k, row);
	key->state = RELAY_KEY_HELD;
	key->seen = true;
	return true;
}

/* Ends a reading of the parked rows: opens the keys that have none. */
void
relay_rules_holds_end(RelayRules *rules, int64_t now)
{
	are_read(rules, now);
	for (int k = 0; k < rules->used_keys; k++)
		if (rules->key[k].state == RELAY_KEY_HELD && !rules->key[k].seen)
			relay_key_open(rules, k);
}

/* Has the parked rows read again before any other row, because they may have changed. */
void
relay_rules_holds_changed(RelayRules *rules)
{
	rules->holds_wanted = true;
}
