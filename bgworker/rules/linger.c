/*-------------------------------------------------------------------------
 *
 * rules/linger.c
 *		The relay's rules: whether rows are sent at once, or gathered.
 *
 * To send at once is fastest while there is little to send.  Under load it is slow: each read
 * makes a request for each of its partitions, and a small request costs the broker as much as a
 * large one.  Besides, librdkafka's thread spins while a partition has five records in flight and
 * others wait.
 *
 * The load is measured by a token bucket.  Each request and each row takes some time from it, and
 * it refills as time passes.  When it runs low, the stream lingers (linger.ms), so that the rows
 * of a read share their batches.  When it is empty, the worker also pauses between reads.
 *
 *-------------------------------------------------------------------------
 */
#include "state.h"

/* what a request and a row take from the bucket: it refills by 400 requests or 4,000 rows a second */
#define REQUEST_USEC		2500
#define ROW_USEC			250

/* what the bucket holds, for a burst of light traffic */
#define BUCKET_USEC			100000

/* the longest pause between two reads */
#define GATHER_USEC			15000

/* Whether the read that began at this time has sent a row to a partition before. */
static bool
shares_request(const RelayRules *rules, int place, int64_t read_at)
{
	const RelayPartition *partition = &rules->partition[place];

	return partition->in_flight > 0 && rules->entry[partition->flight.last].since == read_at;
}

/*
 * Counts a row that is about to be sent to a partition, and decides whether it lingers.  The stream's
 * first row there does not, since others wait for it.
 */
void
relay_linger_sends(RelayRules *rules, int place, int64_t now)
{
	if (rules->empty_until < now - BUCKET_USEC)
		rules->empty_until = now - BUCKET_USEC;
	rules->empty_until += ROW_USEC + (shares_request(rules, place, now) ? 0 : REQUEST_USEC);
	if (rules->empty_until > now + GATHER_USEC)
		rules->empty_until = now + GATHER_USEC;
	rules->lingers = rules->empty_until > now - BUCKET_USEC / 2 && relay_confirmed(rules, place, now);
}

/*
 * Until when the worker may let new rows gather; that time has passed unless there is load.  It
 * must not while known rows wait to be read or probed, so a drain is never paced.
 */
int64_t
relay_rules_gather_until(const RelayRules *rules)
{
	bool		drains = relay_unread(rules).any || rules->any_backlog || rules->ndeferring > 0 ||
		rules->in_flight > rules->stream_in_flight;

	return drains ? 0 : rules->empty_until;
}
