/*-------------------------------------------------------------------------
 *
 * standalone/report.c
 *		The relay's status, as a row of idem.relay_report.
 *
 * A new state is written at once, other changes once a second, and nothing while the relay is idle.
 *
 *-------------------------------------------------------------------------
 */
#include <time.h>

#include "standalone.h"

bool		report_outdated = false;

static IdemStoppedTopic stopped[IDEM_STOPPED_TOPICS];

IdemStoppedTopic *
relay_host_add_stopped(const IdemStoppedTopic *added)
{
	for (IdemStoppedTopic *entry = stopped; entry < stopped + IDEM_STOPPED_TOPICS; entry++)
		if (entry->database == 0)
		{
			*entry = *added;
			entry->database = 1;
			return entry;
		}
	return NULL;
}

/* Topics stay stopped since the time that the last relay has reported, or a restart would reset their alerts. */
void
report_inherit(RelayWorker *w)
{
	PGresult   *topics = db_run("SELECT topic, cause, since FROM idem.relay_stopped()", 0, DB_NONE);

	for (int i = 0; i < Min(PQntuples(topics), IDEM_STOPPED_TOPICS); i++)
	{
		IdemStoppedTopic entry = {.partition = RELAY_NONE,.noted_at = relay_now_usec(),.since = db_int(topics, i, 2)};

		relay_host_clip(entry.name, PQgetvalue(topics, i, 0), sizeof(entry.name));
		relay_host_clip(entry.cause, PQgetvalue(topics, i, 1), sizeof(entry.cause));
		w->stopped[w->nstopped++] = relay_host_add_stopped(&entry);
	}
}

/* No other process sees the entries. */
void
relay_host_lock_stopped(bool lock)
{
	(void) lock;
}

bool
relay_host_begin_topic(RelayWorker *w, const char *name, IdemStoppedTopic *entry)
{
	(void) w;
	db_begin(false);
	RELAY_TEST_POINT("relay-begin-topic");
	db_queue("SELECT idem.relay_begin_topic($1)", 0, DB_WITH(DB_TEXT(name)));
	if (!db_int(db_commit(), 0, 0))
		return false;
	if (entry != NULL)
		entry->unsent = false;
	return true;
}

/* These write a member and a comma, or nothing for an empty value. */
static void
put_text(FILE *json, const char *name, const char *text)
{
	if (text == NULL || text[0] == '\0')
		return;
	fprintf(json, "\"%s\":\"", name);
	put_message(json, text, true);
	fputs("\",", json);
}

static void
put_time(FILE *json, const char *name, int64_t timestamp)
{
	time_t		seconds = timestamp / RELAY_SECOND + RELAY_EPOCH_SEC;
	struct tm	tm;
	char		text[32];

	if (timestamp > 0 && strftime(text, sizeof(text), "%FT%T", gmtime_r(&seconds, &tm)) > 0)
		fprintf(json, "\"%s\":\"%s.%06dZ\",", name, text, (int) (timestamp % RELAY_SECOND));
}

#define PUT_COUNT(name)		fprintf(json, "\"" #name "\":%" PRId64 ",", figures->name)

typedef struct List
{
	FILE	   *json;
	int			n;
} List;

static void
put_figure(void *arg, const char *name, const char *label, double value)
{
	List	   *list = arg;

	fprintf(list->json, "%s[\"%s\",%s,%.17g]", list->n++ > 0 ? "," : "", name, label != NULL ? relay_format("\"%s\"", label) : "null", value);
}

static void
put_report(FILE *json, const RelayWorker *w)
{
	const IdemRelayFigures *figures = &w->figures;
	const char *hint;

	fputc('{', json);
	put_text(json, "state", idem_state_name(figures->state, &hint));
	if (hint == NULL && figures->held_keys > 0)
		hint = IDEM_HELD_KEYS_HINT;
	put_text(json, "hint", figures->hint[0] != '\0' ? figures->hint : hint);
	put_text(json, "brokers", figures->brokers);
	put_text(json, "librdkafka", figures->librdkafka);
	put_text(json, "last_error", figures->last_error);
	put_time(json, "started_at", figures->started_at);
	put_time(json, "last_published_at", figures->last_published_at);
	put_time(json, "last_error_at", figures->last_error_at);
	PUT_COUNT(in_flight);
	PUT_COUNT(published);
	PUT_COUNT(unmarked);
	PUT_COUNT(window_rows);
	PUT_COUNT(trying_keys);
	PUT_COUNT(held_keys);
	PUT_COUNT(stopped_topics);
	PUT_COUNT(parked);
	PUT_COUNT(rebuilds);
	PUT_COUNT(order_violations);
	fprintf(json, "\"failed\":%" PRId64 ",\"figures\":[", idem_all_failures(figures));
	idem_list_figures(figures, put_figure, &(List) {json, 0});
	fputs("],\"stopped\":[", json);
	for (int n = 0; n < w->nstopped; n++)
	{
		fputs(n > 0 ? ",{" : "{", json);
		put_text(json, "topic", w->stopped[n]->name);
		put_text(json, "cause", w->stopped[n]->cause);
		put_time(json, "since", w->stopped[n]->since);
		put_time(json, "next_try", w->stopped[n]->next_try);
		fprintf(json, "\"unsent\":%s}", w->stopped[n]->unsent ? "true" : "false");
	}
	fputs("]}", json);
}

/* Writes the report if it has changed, or if report_outdated is set. */
void
report_write(RelayWorker *w, void *arg)
{
	static char *report = NULL;
	static int64_t oldest;
	char	   *last = report;
	size_t		size;
	FILE	   *json = relay_allocated(open_memstream(&report, &size));

	(void) arg;
	put_report(json, w);
	relay_allocated(fclose(json) == 0 ? report : NULL);
	report_outdated |= last == NULL || strcmp(last, report) != 0 || oldest != w->oldest;
	free(last);
	if (!report_outdated)
		return;
	db_begin(false);
	db_queue("SELECT idem.relay_tell($1, $2, $3)", 0, DB_WITH(DB_TEXT(report), DB_TEXT(commits_seen), DB_NUMBER(w->oldest)));
	db_require_lock(db_int(db_commit(), 0, 0));
	oldest = w->oldest;
	report_outdated = false;
}

void
relay_host_show(RelayWorker *w)
{
	static int64_t not_before = 0;
	static IdemRelayState shown = RELAY_NOT_RUNNING;

	if (relay_now_usec() < not_before && w->figures.state == shown)
		return;
	(void) relay_attempt(w, report_write, NULL);
	shown = w->figures.state;
	not_before = relay_now_usec() + RELAY_SECOND;
#ifdef IDEM_TEST
	/* tests that run against both hosts expect figures as fresh as those in shared memory */
	if (getenv("IDEM_TEST_POINTS") != NULL)
		not_before = 0;
#endif
}
