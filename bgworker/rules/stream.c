/*-------------------------------------------------------------------------
 *
 * rules/stream.c
 *		The relay's rules: when the stream ends and is rebuilt.
 *
 * The stream ends when Kafka refuses one of its rows for good.  It then takes no more rows, and
 * librdkafka returns those that it has.  The rows that Kafka has stored are marked.  After the
 * last report, a new stream begins with the lowest row that is not stored.
 *
 *-------------------------------------------------------------------------
 */
#include "state.h"

/*
 * Times since the stream has failed: after PURGE_AGAIN, librdkafka also returns the rows that it
 * has sent to a broker; after GIVE_UP, the worker no longer waits for reports.  DRAIN: most time
 * that a stream waits for its reports if it has not failed, but is to be rebuilt.
 */
#define PURGE_AGAIN			(USEC_PER_SEC / 4)
#define DRAIN				(5 * USEC_PER_SEC)

/*
 * Closes the stream.  The next one is made at once if this one made progress, and else after a
 * pause, which doubles.
 */
static void
close_stream(RelayRules *rules, int64_t now)
{
	rules->rebuild_backoff = rules->made_progress ? 0 :
		rules->rebuild_backoff == 0 ? BACKOFF_MIN :
		rules->rebuild_backoff * 2 < BACKOFF_MAX ? rules->rebuild_backoff * 2 : BACKOFF_MAX;
	rules->stream = RELAY_STREAM_CLOSED;
	rules->rebuild_at = now + rules->rebuild_backoff;
}

/* Ends the stream, which has failed, or could not be made. */
void
relay_rules_stream_failed(RelayRules *rules, int64_t now)
{
	if (rules->stream == RELAY_STREAM_PURGING)
		return;
	if (rules->stream == RELAY_STREAM_CLOSED)
	{
		rules->made_progress = false;
		close_stream(rules, now);
		return;
	}
	rules->stream = RELAY_STREAM_PURGING;
	rules->purge = true;
	rules->purge_again = now + PURGE_AGAIN;
	rules->give_up_at = now + GIVE_UP;
}

/* Like relay_rules_stream_failed, for a stream that is gone: no report is worth waiting for. */
void
relay_rules_stream_lost(RelayRules *rules, int64_t now)
{
	relay_rules_stream_failed(rules, now);
	rules->give_up_at = now;
}

/*
 * Rebuilds a stream that did not fail, because a topic has another number of partitions: it takes
 * no more rows, and ends when all reports are in.
 */
void
relay_stream_renew(RelayRules *rules, int64_t now)
{
	if (rules->stream != RELAY_STREAM_OPEN)
		return;
	rules->stream = RELAY_STREAM_DRAINING;
	rules->give_up_at = now + DRAIN;
}

/* What the worker has to do with the stream now. */
RelayStreamAction
relay_rules_stream_action(RelayRules *rules, int64_t now)
{
	if (rules->stream == RELAY_STREAM_DRAINING)
	{
		rules->made_progress = true;
		if (rules->stream_in_flight == 0)
			close_stream(rules, now);
		else if (now >= rules->give_up_at)
			relay_rules_stream_failed(rules, now);
	}
	if (rules->stream == RELAY_STREAM_PURGING)
	{
		if (rules->purge)
		{
			rules->purge = false;
			return RELAY_STREAM_PURGE_QUEUE;
		}
		if (rules->stream_in_flight == 0 || now >= rules->give_up_at)
			close_stream(rules, now);
		else if (now >= rules->purge_again)
		{
			rules->purge_again = RELAY_NEVER;
			return RELAY_STREAM_PURGE_ALL;
		}
	}
	if (rules->stream == RELAY_STREAM_CLOSED && now >= rules->rebuild_at)
		return RELAY_STREAM_REBUILD;
	return RELAY_STREAM_LEAVE;
}

/* ---- the probe ---- */

/* Ends the probe at once: it has failed, or knows an old number of partitions. */
void
relay_rules_end_probe(RelayRules *rules)
{
	rules->probe_ends_at = 0;
}

/* Whether the worker has to end the probe now: it has failed, and no more reports are waited for. */
bool
relay_rules_probe_ends(const RelayRules *rules, int64_t now)
{
	return rules->probe_ends_at != RELAY_NEVER &&
		(rules->probe_ends_at <= now || rules->in_flight == rules->stream_in_flight);
}
