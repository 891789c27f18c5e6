/*-------------------------------------------------------------------------
 *
 * outbox.c
 *		The statements for the producer's database.
 *
 *-------------------------------------------------------------------------
 */
#include "audit.h"

#define PAGE_ROWS "10000"

/* Each number needs a unit: "14:00" and "2026-11" are intervals too, and "1 dec 2026" begins with a decade. */
#define DURATION \
	"'^([0-9.]+ *(ms|s|secs?|seconds?|m|mins?|minutes?|h|hrs?|hours?|d|days?|w|weeks?|mons?|months?|y|years?) *)+( ago)?$'"

/*
 * The topic's events in a page, each with the type that the relay has sent.  The parameters are the slot, the first
 * seq, the topic, the start of the range, the start of the grace period, and the types.
 */
#define WITH_PAGE \
	"WITH page AS NOT MATERIALIZED (" \
	"  SELECT *, CASE" \
	"    WHEN type <> ALL ($6::text[]) THEN 'other_type'" \
	"    WHEN coalesce(published_at, created_at) > $5 THEN 'recent' END AS left_out" \
	"  FROM (" \
	"    SELECT seq, event_id, partition_key, created_at, published_at, parked_at, kafka_partition, kafka_offset," \
	"      coalesce(jsonb_path_query_array(headers, 'strict $[*] ? (@[0] == \"ce_type\")', silent => true) -> -1 ->> 1," \
	"        nullif(event_type, ''), topic) AS type" \
	"    FROM idem.outbox" \
	"    WHERE slot = $1 AND seq >= $2 AND seq < $2 + " PAGE_ROWS " AND topic = $3 AND created_at >= $4) AS events" \
	"  OFFSET 0) "

static Database database;
static PGresult *start;			/* the range, and the server's state before the first page */
static char *unseen_types;		/* those of --type that no page has had, as an array literal */

void
outbox_open(void)
{
	database = database_connect("--from", options.from);
	unseen_types = format_text("%s", options.types != NULL ? options.types : "{}");
	/* A standby can't tell an idle primary from WAL that does not arrive. */
	start = QUERY(&database,
				  "SELECT since, cutoff, $2::interval < '0' AS is_negative,"
				  "  pg_is_in_recovery() AND coalesce(pg_last_xact_replay_timestamp(), '-infinity') < cutoff AS is_behind,"
				  "  format('from %s to %s',"
				  "    coalesce(date_trunc('second', nullif(since, '-infinity')::timestamp)::text, 'the oldest event'),"
				  "    date_trunc('second', cutoff::timestamp)) AS range"
				  " FROM (SELECT now() - $2::interval AS cutoff, CASE WHEN $1::text ~* " DURATION
				  "    THEN now() - replace(lower($1), ' ago', '')::interval ELSE $1::timestamptz END AS since) AS ends",
				  options.since, options.grace);
	if (is_true(start, "is_negative"))
		report_failure("--grace", "it is negative", "Give a duration such as 5min, or 0.");
}

void
outbox_close(void)
{
	free(unseen_types);
	PQclear(start);
	PQfinish(database.connection);
}

bool
outbox_is_behind(void)
{
	return is_true(start, "is_behind");
}

/* In words, with times in UTC. */
const char *
outbox_range(void)
{
	return text_of(start, "range");
}

/* NULL if there are none. */
const char *
outbox_unseen_types(void)
{
	return strcmp(unseen_types, "{}") != 0 ? unseen_types : NULL;
}

/* The partitions of the range's days that have rows, the oldest first: slot, first_seq, last_seq. */
PGresult *
outbox_partitions(void)
{
	return QUERY(&database,
				 "SELECT days.slot, ends.*"
				 " FROM ("
				 "  SELECT ((current_date - age - date '1970-01-01') % 64)::smallint AS slot"
				 "  FROM generate_series(0, 63) AS age WHERE current_date - age >= $1::timestamptz::date OFFSET 0) AS days,"
				 " LATERAL ("
				 "  SELECT min(seq) AS first_seq, max(seq) AS last_seq FROM idem.outbox WHERE slot = days.slot) AS ends"
				 " WHERE first_seq IS NOT NULL"
				 " ORDER BY first_seq",
				 text_of(start, "since"));
}

/* One row: how many events are due, their ids, how many are left out (recent, other_type), and next_seq. */
PGresult *
outbox_read(Page page)
{
	char	   *first_seq = format_text("%lld", page.first_seq);
	PGresult   *result;

	result = QUERY(&database,
				   WITH_PAGE
				   "SELECT count(*) FILTER (WHERE left_out IS NULL) AS due,"
				   "  array_agg(event_id) FILTER (WHERE left_out IS NULL) AS ids,"
				   "  count(*) FILTER (WHERE left_out = 'recent') AS recent,"
				   "  count(*) FILTER (WHERE left_out = 'other_type') AS other_type,"
				   "  ARRAY(SELECT name FROM unnest($7::text[]) AS name WHERE name NOT IN (SELECT type FROM page)) AS unseen_types,"
				   "  (SELECT coalesce(min(seq), 9223372036854775807) FROM idem.outbox"
				   "    WHERE slot = $1 AND seq >= $2 + " PAGE_ROWS ") AS next_seq"
				   " FROM page",
				   page.slot, first_seq, options.topic, text_of(start, "since"), text_of(start, "cutoff"), options.types,
				   unseen_types);
	free(unseen_types);
	unseen_types = format_text("%s", text_of(result, "unseen_types"));
	free(first_seq);
	return result;
}

/*
 * The page's events that the inbox lacks, with the columns of report_events.  One that has been published since
 * outbox_read is recent now.  A standby must have replayed past the event's grace period, and be no further behind
 * than that period.
 */
PGresult *
outbox_describe(Page page, const PGresult *absent, const char *replayed_until)
{
	char	   *first_seq = format_text("%lld", page.first_seq);
	PGresult   *result;

	result = QUERY(&database,
				   WITH_PAGE
				   "SELECT CASE"
				   "    WHEN left_out IS NOT NULL THEN left_out"
				   "    WHEN state = 'requeued' THEN 'retrying'"
				   "    WHEN state NOT IN ('missing', 'unknown') THEN state"
				   "    WHEN published_at IS NULL AND parked_at IS NOT NULL THEN 'parked'"
				   "    WHEN published_at IS NULL THEN 'unpublished'"
				   "    WHEN created_at < $8 OR greatest(published_at + $9::interval, $5) > $10 THEN 'unknown'"
				   "    ELSE state END,"
				   "  event_id,"
				   "  to_char(created_at, 'YYYY-MM-DD\"T\"HH24:MI:SS\"Z\"'),"
				   "  kafka_partition, kafka_offset, type, partition_key"
				   " FROM (SELECT *, $7::jsonb ->> event_id::text AS state FROM page) AS events"
				   " WHERE state IS NOT NULL"
				   " ORDER BY seq",
				   page.slot, first_seq, options.topic, text_of(start, "since"), text_of(start, "cutoff"), options.types,
				   text_of(absent, "states"), text_of(absent, "remembers_since"), options.grace, replayed_until);
	free(first_seq);
	return result;
}
