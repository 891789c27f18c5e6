/*-------------------------------------------------------------------------
 *
 * rules/state.h
 *		What the files of rules/ share, and no other file needs.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_STATE_H
#define RELAY_STATE_H

#include "rules.h"

#define NONE				RELAY_NONE
#define USEC_PER_SEC		INT64_C(1000000)

/* the pause between attempts doubles from BACKOFF_MIN to BACKOFF_MAX */
#define BACKOFF_MIN			USEC_PER_SEC
#define BACKOFF_MAX			(60 * USEC_PER_SEC)

/* how long the reports of a producer that has failed are waited for */
#define GIVE_UP				(2 * USEC_PER_SEC)

/* pause after an error of the database */
#define DATABASE_PAUSE		USEC_PER_SEC

/* rules/inflight.c: rows in flight, and the window */
extern void relay_list_init(RelayList *list);
extern void relay_list_append(RelayRules *rules, RelayList *list, int i);
extern void relay_list_remove(RelayRules *rules, RelayList *list, int i);
extern int	relay_entry_find(const RelayRules *rules, const RelayRow *row);
extern int	relay_entry_add(RelayRules *rules, const RelayRow *row, bool backlog, int64_t now);
extern void relay_entry_free(RelayRules *rules, int i);
extern uint64_t relay_ticket_of(const RelayRules *rules, int i);
extern int	relay_entry_of(const RelayRules *rules, uint64_t ticket);
extern void relay_entry_send(RelayRules *rules, int i, RelayProducer producer, int key, int place, int64_t now);
extern void relay_entry_end_flight(RelayRules *rules, int i);
extern bool relay_window_full(const RelayRules *rules);
extern bool relay_share_used(const RelayRules *rules, bool backlog);
extern bool relay_room_for_probe(const RelayRules *rules);

/* the lowest seq that is still to be read, of new rows and of each backlog */
typedef struct RelayUnread
{
	bool		any;
	int64_t		seq;			/* of new and old rows */
	bool		any_of[RELAY_PASSES];	/* by the pass of the backlog */
	int64_t		seq_of[RELAY_PASSES];
} RelayUnread;

/* rules/positions.c: deferred rows, and from where the leaves are read */
extern void relay_defer(const RelayRules *rules, RelayDeferred *deferred, const RelayRow *row);
extern void relay_defer_move(RelayDeferred *to, RelayDeferred *from);
extern void relay_resume(RelayRules *rules, int topic, RelayDeferred *deferred);
extern void relay_resume_partition(RelayRules *rules, int topic, RelayDeferred *deferred);
extern void relay_resume_backlog(RelayRules *rules, int topic, RelayDeferred *deferred);
extern void relay_resume_returned(RelayRules *rules);
extern void relay_lower(RelayRules *rules, int pass, int leaf, int64_t seq);
extern bool relay_is_far(const RelayRules *rules, int leaf, int64_t seq);
extern RelayUnread relay_unread(const RelayRules *rules);
extern bool relay_passed(const RelayUnread *unread, int64_t seq);
extern int	relay_backlog_of(RelayRules *rules, int topic, int64_t from, int64_t upto);
extern bool relay_backlog_passed(const RelayUnread *unread, int backlog, int64_t seq);
extern bool relay_old_passed(const RelayRules *rules, int64_t seq);
extern int64_t relay_lowest(const RelayPass *pass, int *leaf);

/* rules/reader.c */
extern void relay_turn_begin(RelayRules *rules, bool of_others, int64_t now);
extern bool relay_new_rows_first(const RelayRules *rules, int64_t now);

/* rules/old.c */
extern bool relay_old_awaited(RelayRules *rules, int leaf, int64_t seq, int64_t now);
extern bool relay_old_read(RelayRules *rules, int64_t new_from, RelayRead *read);
extern bool relay_old_waits(const RelayRules *rules, int64_t now);
extern void relay_old_read_done(RelayRules *rules, const RelayRead *read, bool complete, int64_t next);

/* rules/backlog.c */
extern bool relay_backlog_has(RelayRules *rules, const RelayRow *row);
extern bool relay_backlog_reads(RelayRules *rules, const RelayRead *read, int topic, int64_t seq);
extern void relay_backlog_end(RelayRules *rules, int backlog);
extern void relay_burst_committed(RelayRules *rules, int64_t seq);
extern void relay_burst_count(RelayRules *rules, const RelayRow *row, int place);
extern bool relay_burst_share_used(const RelayRules *rules, const RelayRow *row);
extern void relay_backlog_take(RelayRules *rules, const RelayRow *row);
extern void relay_backlog_check(RelayRules *rules, int backlog);
extern void relay_burst_check(RelayRules *rules);

/* rules/partitions.c */
extern int	relay_place_find(const RelayRules *rules, int topic, int32_t number);
extern int	relay_place(RelayRules *rules, int topic, int32_t number);
extern bool relay_confirmed(const RelayRules *rules, int place, int64_t now);
extern RelayVerdict relay_partition_verdict(const RelayRules *rules, int place, int64_t now);
extern void relay_batches_smaller(RelayRules *rules, int topic);
extern void relay_batches_larger(RelayRules *rules, int topic);
extern bool relay_is_large(const RelayRules *rules, const RelayRow *row);
extern int64_t relay_reading_stops_until(const RelayRules *rules, int pass, int64_t now);
extern void relay_partition_defer(RelayRules *rules, int place, const RelayRow *row);
extern bool relay_deferred_before(const RelayRules *rules, const RelayUnread *unread, int topic, int64_t seq);
extern void relay_partitions_tick(RelayRules *rules, int64_t now);

/* rules/topics.c */
extern void relay_topic_take_deferred(RelayRules *rules, int topic);
extern void relay_topic_stop(RelayRules *rules, int topic, RelayClass reason, int64_t now);
extern void relay_topic_open(RelayRules *rules, int topic);
extern bool relay_topic_counts_as_open(const RelayTopic *topic);
extern void relay_topic_try_keyless(RelayRules *rules, int topic);
extern void relay_topic_probe(RelayRules *rules, int topic);
extern void relay_topic_resume_probing(RelayRules *rules, int topic);
extern void relay_topic_pause(RelayRules *rules, int topic, int64_t now);
extern bool relay_topic_at_longest_pause(const RelayRules *rules, int topic);
extern void relay_topic_pause_briefly(RelayRules *rules, int topic, int64_t now);
extern void relay_topic_pause_longest(RelayRules *rules, int topic, int64_t now);
extern int	relay_topic_due(const RelayRules *rules, int64_t now);
extern int64_t relay_topics_at(const RelayRules *rules);
extern bool relay_topic_takes(const RelayTopic *topic, int64_t seq);
extern void relay_topic_defer(RelayRules *rules, const RelayRow *row);
extern void relay_holds_after(RelayRules *rules, int64_t pause);
extern void relay_topics_tick(RelayRules *rules, int64_t now);

/* rules/metadata.c: how many partitions topics have */
extern void relay_topic_ask(RelayRules *rules, int topic);
extern void relay_topic_not_asked(RelayRules *rules, int topic);
extern void relay_topic_answered(RelayRules *rules, int topic);
extern void relay_topic_refresh(RelayRules *rules, int topic, int64_t now);

/* rules/stream.c */
extern void relay_stream_renew(RelayRules *rules, int64_t now);

/* rules/linger.c: whether the stream lingers */
extern void relay_linger_sends(RelayRules *rules, int place, int64_t now);

/* rules/keys.c */
extern void relay_defer_returned(RelayRules *rules, const RelayRow *row);
extern void relay_keys_init(RelayRules *rules);
extern int	relay_key_find(const RelayRules *rules, const RelayRow *row);
extern int	relay_key_new(RelayRules *rules, const RelayRow *row);
extern void relay_key_begin_trying(RelayRules *rules, int k);
extern void relay_key_refused(RelayRules *rules, int k);
extern void relay_key_end_trying(RelayRules *rules, int k);
extern void relay_key_stop_at(RelayRules *rules, int k, const RelayRow *row);
extern void relay_key_free_if_idle(RelayRules *rules, int k);
extern void relay_key_open(RelayRules *rules, int k);
extern void relay_key_try_again(RelayRules *rules, int k, int64_t at);
extern void relay_key_hold(RelayRules *rules, int k);
extern bool relay_key_is_row(const RelayKey *key, const RelayRow *row);
extern void relay_key_end_flight(RelayRules *rules, int k);

/* rules/holds.c: room for keys */
extern int	relay_key_add(RelayRules *rules, const RelayRow *row);
extern int	relay_key_try(RelayRules *rules, const RelayRow *row, int64_t at);

/* rules/probe.c: when the row that stops a key may be sent */
extern bool relay_key_may_try(const RelayRules *rules, const RelayUnread *unread, const RelayKey *key, int64_t now);

/* rules/marks.c: when marks are due */
extern int64_t relay_mark_at(const RelayRules *rules);

#endif							/* RELAY_STATE_H */
