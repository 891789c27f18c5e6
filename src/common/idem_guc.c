/*-------------------------------------------------------------------------
 *
 * idem_guc.c
 *		Settings of the library idem, and what their values may be.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <ctype.h>

#include "miscadmin.h"
#include "tcop/pquery.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/rls.h"
#include "utils/timestamp.h"
#include "utils/varlena.h"

#include "compat.h"
#include "idem_formats.h"
#include "idem_guc.h"
#include "idem_shared.h"

#define MINUTES_PER_DAY		(24 * 60)
#define MINUTES_PER_YEAR	(366 * MINUTES_PER_DAY)
#define MS_PER_DAY			(24 * 60 * 60 * 1000)

/*
 * What a ring of 64 leaves can keep: after 64 days a leaf is written anew, and it has to be
 * emptied before that.
 */
#define MAX_RING_RETENTION	(60 * MINUTES_PER_DAY)

/* the retention of rows that never expire */
#define NEVER				(-1)

char	   *idem_databases = NULL;
int			idem_max_workers = 4;
char	   *idem_kafka_brokers = NULL;
char	   *idem_kafka_config_file = NULL;
char	   *idem_source = NULL;
int			idem_relay_window_rows = 5000;
int			idem_relay_window_bytes = 16 * 1024;
int			idem_lease = 30 * 1000;
int			idem_call_margin = 5 * 1000;
int			idem_call_grace = 60 * 1000;
int			idem_mismatch_status = 409;
bool		idem_allow_citus_worker = false;
int			idem_max_tries = 10;
int			idem_max_input_bytes = 256 * 1024 * 1024;
int			idem_max_response_bytes = 1024 * 1024;
int			idem_response_retention = 72 * 60;
int			idem_record_retention = 72 * 60;
int			idem_event_retention = 3 * MINUTES_PER_DAY;
int			idem_inbox_retention = 15 * MINUTES_PER_DAY;
char	   *idem_retention_at = NULL;

/* read by name, in idem_standby.h */
static bool wait_for_standby = true;
static char *standby_slots = NULL;

/* Splits a list of database names; NIL and *ok = false when it is malformed. */
static List *
split_databases(const char *value, bool *ok)
{
	List	   *names = NIL;

	*ok = SplitIdentifierString(pstrdup(value), ',', &names);
	return *ok ? names : NIL;
}

/* The names in idem.databases, as a list of C strings; "*" stands for all databases. */
List *
idem_database_list(void)
{
	bool		ok;

	return idem_databases ? split_databases(idem_databases, &ok) : NIL;
}

/* Whether idem works in the background of a database. */
bool
idem_database_chosen(const char *name)
{
	ListCell   *cell;

	foreach(cell, idem_database_list())
		if (strcmp(lfirst(cell), "*") == 0 || strcmp(lfirst(cell), name) == 0)
			return true;
	return false;
}

/*
 * Whether a value comes from ALTER DATABASE, ALTER ROLE or ALTER SYSTEM, or the postmaster reads it from a file.
 * Warnings are given then, and not in each session that inherits the value.
 */
static bool
being_configured(GucSource source)
{
	return source == PGC_S_TEST || !IsUnderPostmaster ||
		(ActivePortal != NULL && ActivePortal->commandTag == CMDTAG_ALTER_SYSTEM);
}

static void
warn_short(int value, const char *unit, const char *example, GucSource source)
{
	if (value > 0 && being_configured(source))
		ereport(WARNING,
				(errcode(ERRCODE_WARNING),
				 errmsg("a setting of idem is only %d %s", value, unit),
				 errhint("A number without a unit means %s. If you meant more, write a unit, such as '%d%s'.", unit, value, example)));
}

static bool
check_milliseconds(int *newval, void **extra, GucSource source)
{
	(void) extra;
	if (*newval < 1000)
		warn_short(*newval, "milliseconds", "s", source);
	return true;
}

static bool
check_databases(char **newval, void **extra, GucSource source)
{
	bool		ok;
	ListCell   *cell;

	(void) extra;

	foreach(cell, split_databases(*newval, &ok))
	{
		const char *name = lfirst(cell);

		if (strpbrk(name, "*%") != NULL && strcmp(name, "*") != 0 && being_configured(source))
			ereport(WARNING,
					(errcode(ERRCODE_WARNING),
					 errmsg("idem reads \"%s\" as a name, not as a pattern", name),
					 errhint("List the full names, separated by commas.")));
	}
	if (!ok)
	{
		GUC_check_errdetail("The list of names has a syntax error.");
		GUC_check_errhint("Separate names by commas, and put those with capitals or special characters into double quotes.");
		return false;
	}
	return true;
}

/* Whether a stretch of text is a TCP port. */
static bool
port_valid(const char *start, const char *end)
{
	long		port = 0;

	if (start == end || end - start > 5)
		return false;
	for (const char *p = start; p < end; p++)
	{
		if (!isdigit((unsigned char) *p))
			return false;
		port = port * 10 + (*p - '0');
	}
	return port > 0 && port <= PG_UINT16_MAX;
}

/* Whether a stretch of text is host:port (or [IPv6 address]:port, or a host). */
static bool
broker_valid(const char *start, const char *end)
{
	const char *colon = NULL;
	const char *p;

	for (p = start; p < end; p++)
	{
		if (*p == ':')
			colon = p;
		else if (!isalnum((unsigned char) *p) && strchr(".-_[]", *p) == NULL)
			return false;
	}
	if (colon == start || start == end)
		return false;
	if (colon == NULL || colon[-1] != ']')
	{
		/* a host name or an IPv4 address: no more than one colon */
		if (colon != NULL && memchr(start, ':', colon - start) != NULL)
			return false;
	}
	return colon == NULL || port_valid(colon + 1, end);
}

static bool
check_kafka_brokers(char **newval, void **extra, GucSource source)
{
	const char *start = *newval;

	(void) extra;
	(void) source;

	if (*start == '\0')
		return true;
	if (strlen(start) >= IDEM_BROKERS_LEN)
	{
		GUC_check_errdetail("The list is longer than %d characters.", IDEM_BROKERS_LEN - 1);
		return false;
	}
	for (;;)
	{
		const char *end = start + strcspn(start, ",");
		const char *first = start;
		const char *last = end;

		while (first < last && isspace((unsigned char) *first))
			first++;
		while (last > first && isspace((unsigned char) last[-1]))
			last--;
		if (!broker_valid(first, last))
		{
			GUC_check_errdetail("\"%.*s\" is not a broker.", (int) (end - start), start);
			GUC_check_errhint("Give host:port, several separated by commas, for example kafka1:9092,kafka2:9092.");
			return false;
		}
		if (*end == '\0')
			return true;
		start = end + 1;
	}
}

/*
 * A process that is being started does not hear of a reload, and has the settings from before.  So the postmaster
 * notes when it reads them, and the process looks whether that was later.  The server calls this for each setting of
 * the configuration files, whether or not its value has changed.
 */
static void
note_reload(const char *newval, void *extra)
{
	IdemShared *shared = *(IdemShared **) find_rendezvous_variable(IDEM_SHARED_RENDEZVOUS);

	(void) newval;
	(void) extra;
	if (!IsUnderPostmaster && shared != NULL)
		shared->reloaded_at = GetCurrentTimestamp();
}

static bool
check_source(char **newval, void **extra, GucSource source)
{
	(void) extra;
	(void) source;
	if (**newval == '\0' || idem_uri_reference_valid(*newval, (int) strlen(*newval)))
		return true;
	GUC_check_errdetail("It is not a URI reference (RFC 3986).");
	GUC_check_errhint("Write characters that are not allowed in a URI as %%XX, for example /my%%20shop/orders.");
	return false;
}

/* The settings of the launcher. */
static void
define_launcher_settings(void)
{
	DefineCustomStringVariable("idem.databases",
							   "Databases in which idem works in the background.",
							   "A list of names separated by commas. *: all that have the extension, except templates.",
							   &idem_databases,
							   "*",
							   PGC_SIGHUP,
							   GUC_LIST_INPUT,
							   check_databases, note_reload, NULL);

	/*
	 * The shared memory has room for so many.  Where the library is not preloaded there is none, but
	 * the name must still be known, so that a leftover line in postgresql.conf is no error.
	 */
	DefineCustomIntVariable("idem.max_workers",
							"Largest number of databases whose events are published at the same time.",
							"Each of them takes one of max_worker_processes, and the launcher takes one more.",
							&idem_max_workers,
							4, 1, 1000,
							process_shared_preload_libraries_in_progress ? PGC_POSTMASTER : PGC_SIGHUP,
							0, NULL, NULL, NULL);
}

/* The settings of the relay. */
static void
define_relay_settings(void)
{
	DefineCustomStringVariable("idem.kafka_brokers",
							   "Kafka brokers that the relay connects to first.",
							   "A list of host:port separated by commas. If it is empty, and no file names any brokers, events wait.",
							   &idem_kafka_brokers,
							   "",
							   PGC_SIGHUP,
							   GUC_LIST_INPUT,
							   check_kafka_brokers, note_reload, NULL);
	DefineCustomStringVariable("idem.kafka_config_file",
							   "File that says how the relay connects to Kafka.",
							   "Each line is a property of librdkafka, name=value. [shop] begins the section for the database shop.",
							   &idem_kafka_config_file,
							   "",
							   PGC_SIGHUP,
							   GUC_SUPERUSER_ONLY,
							   NULL, note_reload, NULL);
	DefineCustomIntVariable("idem.relay_window_rows",
							"Largest number of events that are sent to Kafka and not marked as published yet.",
							"After a crash, at most so many events are sent again.",
							&idem_relay_window_rows,
							5000, 1, 10000,
							PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("idem.relay_window_bytes",
							"Largest number of bytes of events that are sent to Kafka and not marked as published yet.",
							"A larger event is sent by itself.",
							&idem_relay_window_bytes,
							16 * 1024, 64, 1024 * 1024,
							PGC_SIGHUP, GUC_UNIT_KB, NULL, NULL, NULL);
	DefineCustomBoolVariable("idem.wait_for_standby",
							 "Whether events, replays and idem_confirm wait until the standby has their WAL.",
							 "Without synchronous_standby_names and idem.standby_slots there is nothing to wait for.",
							 &wait_for_standby,
							 true,
							 PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomStringVariable("idem.standby_slots",
							   "Physical replication slots of asynchronous standbys that events and idem_confirm wait for.",
							   "A list of names separated by commas. All of them are waited for.",
							   &standby_slots,
							   "",
							   PGC_SIGHUP,
							   GUC_LIST_INPUT,
							   check_databases, note_reload, NULL);
	DefineCustomStringVariable("idem.source",
							   "The ce_source of published events.",
							   "A URI reference (CloudEvents 1.0). Empty: /idem/ and the name of the database.",
							   &idem_source,
							   "",
							   PGC_SIGHUP,
							   0,
							   check_source, note_reload, NULL);
}

static bool
check_mismatch_status(int *newval, void **extra, GucSource source)
{
	(void) extra;
	(void) source;
	if (*newval == 409 || *newval == 422)
		return true;
	GUC_check_errdetail("It must be 409 or 422.");
	return false;
}

/* A retention setting in microseconds.  NEVER is 1,000 years, an expiry that every client can represent. */
int64
idem_retention_usec(int minutes)
{
	return (minutes == NEVER ? 1000 * MINUTES_PER_YEAR : minutes) * USECS_PER_MINUTE;
}

static bool
check_retention(int *newval, void **extra, GucSource source)
{
	(void) extra;
	/* whole hours were probably written with their unit */
	if (*newval < MINUTES_PER_DAY && *newval % MINS_PER_HOUR != 0)
		warn_short(*newval, "minutes", "d", source);
	if (*newval != 0)
		return true;
	GUC_check_errhint("Give a time of a minute or more, such as '8d', or -1 for rows that never expire.");
	return false;
}

/*
 * Whether somebody gives a new value, by SET or ALTER.  One that is already stored is not refused, since the default
 * would take its place.  That includes one which pg_restore or pg_upgrade stores again, but not a role's in a script of
 * pg_dumpall, which can't be told from a new one.
 */
static bool
is_new_value(GucSource source)
{
	if (IsBinaryUpgrade || !row_security)	/* pg_dump's scripts begin by turning that off */
		return false;
	return source == PGC_S_SESSION || source == PGC_S_TEST ||
		(ActivePortal != NULL && ActivePortal->commandTag == CMDTAG_ALTER_SYSTEM);
}

/* A key or id that expires early lets work run twice, so here even whole hours are suspect, and less is refused. */
static bool
check_dedup_retention(int *newval, void **extra, GucSource source)
{
	if (*newval >= 0 && *newval < MINS_PER_HOUR && is_new_value(source))
	{
		GUC_check_errdetail("Keys and ids must be kept for an hour or more. A number without a unit means minutes.");
		GUC_check_errhint("Write a unit, such as '30d', or -1 for rows that never expire.");
		return false;
	}
	if (*newval < MINUTES_PER_DAY && *newval % MINS_PER_HOUR == 0)
		warn_short(*newval, "minutes", "d", source);
	return check_retention(newval, extra, source);
}

static bool
check_retention_at(char **newval, void **extra, GucSource source)
{
	const char *at = *newval;

	(void) extra;
	(void) source;
	if (strlen(at) == 5 && strspn(at, "0123456789") == 2 && at[2] == ':' && strspn(at + 3, "0123456789") == 2 &&
		strncmp(at, "24", 2) < 0 && at[3] < '6')
		return true;
	GUC_check_errdetail("It must be a time of day from 00:00 to 23:59.");
	GUC_check_errhint("Write two digits for the hour and two for the minute, for example 03:00.");
	return false;
}

/* The settings of idempotency records. */
static void
define_record_settings(void)
{
	DefineCustomIntVariable("idem.lease",
							"How long no other attempt can take over the record of a claim.",
							"Used when the claim gives no lease.",
							&idem_lease,
							30 * 1000, 1, MS_PER_DAY,
							PGC_USERSET, GUC_UNIT_MS, check_milliseconds, NULL, NULL);
	DefineCustomIntVariable("idem.call_margin",
							"Shortest time from the deadline of a marked call to the end of the lease.",
							NULL,
							&idem_call_margin,
							5 * 1000, 0, MS_PER_DAY,
							PGC_SUSET, GUC_UNIT_MS, check_milliseconds, NULL, NULL);
	DefineCustomIntVariable("idem.call_grace",
							"How long an operator has to wait after the deadline of a call before settling its record.",
							NULL,
							&idem_call_grace,
							60 * 1000, 0, MS_PER_DAY,
							PGC_SUSET, GUC_UNIT_MS, check_milliseconds, NULL, NULL);
	DefineCustomIntVariable("idem.mismatch_status",
							"HTTP status of the answer to a key that was used with another request.",
							"409 or 422.",
							&idem_mismatch_status,
							409, 409, 422,
							PGC_SUSET, 0, check_mismatch_status, NULL, NULL);
	DefineCustomBoolVariable("idem.allow_citus_worker",
							 "Whether idem may be called on a Citus worker node.",
							 NULL,
							 &idem_allow_citus_worker,
							 false,
							 PGC_SUSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("idem.max_tries",
							"How many attempts of a record may end without an answer before it becomes UNKNOWN.",
							NULL,
							&idem_max_tries,
							10, 1, 1000000,
							PGC_SUSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("idem.max_input_bytes",
							"Largest expanded size of a jsonb answer, headers, a context, or a body hashed with include or exclude.",
							"A call can take about four times as much memory.",
							&idem_max_input_bytes,
							256 * 1024 * 1024, 64 * 1024, PG_INT32_MAX,
							PGC_SUSET, GUC_UNIT_BYTE, NULL, NULL, NULL);
	DefineCustomIntVariable("idem.max_response_bytes",
							"Largest response body that is kept.",
							"If the body is larger, the record is completed, but only the size and the SHA-256 of the body are kept.",
							&idem_max_response_bytes,
							1024 * 1024, 0, 256 * 1024 * 1024,
							PGC_SUSET, GUC_UNIT_BYTE, NULL, NULL, NULL);
	DefineCustomIntVariable("idem.response_retention",
							"How long a response is kept after the completion.",
							NULL,
							&idem_response_retention,
							72 * 60, NEVER, 10 * MINUTES_PER_YEAR,
							PGC_SUSET, GUC_UNIT_MIN, check_retention, NULL, NULL);
	DefineCustomIntVariable("idem.record_retention",
							"How long a key is remembered after the completion.",
							"If it is longer than idem.response_retention, a repeated request gets a 409 in the time between them.",
							&idem_record_retention,
							72 * 60, NEVER, 10 * MINUTES_PER_YEAR,
							PGC_SUSET, GUC_UNIT_MIN, check_dedup_retention, NULL, NULL);
}

/* The settings of the sweep that only it reads. */
static void
define_sweep_settings(void)
{
	DefineCustomIntVariable("idem.event_retention",
							"How long an event is kept after it was published.",
							"It may stay some days longer, since all events of a day are removed together.",
							&idem_event_retention,
							3 * MINUTES_PER_DAY, NEVER, MAX_RING_RETENTION,
							PGC_SUSET, GUC_UNIT_MIN, check_retention, NULL, NULL);
	DefineCustomIntVariable("idem.inbox_retention",
							"How long the id of an event is kept after a consumer has applied it.",
							"It must be longer than the time for which Kafka keeps the events.",
							&idem_inbox_retention,
							15 * MINUTES_PER_DAY, NEVER, MAX_RING_RETENTION,
							PGC_SUSET, GUC_UNIT_MIN, check_dedup_retention, NULL, NULL);
	DefineCustomStringVariable("idem.retention_at",
							   "Time of day at which the daily sweep begins.",
							   "HH:MM in the time zone of log_timezone.",
							   &idem_retention_at,
							   "03:00",
							   PGC_SIGHUP, 0, check_retention_at, NULL, NULL);
}

/* idem.setting(name text) -> text: the setting idem.NAME, as SHOW has it. */
PG_FUNCTION_INFO_V1(idem_setting);
Datum
idem_setting(PG_FUNCTION_ARGS)
{
	PG_RETURN_TEXT_P(cstring_to_text(GetConfigOptionByName(psprintf("idem.%s", text_to_cstring(PG_GETARG_TEXT_PP(0))), NULL, false)));
}

/* Defines all settings; called once per process. */
void
idem_guc_init(void)
{
	static char *library_version;

	DefineCustomStringVariable("idem.library_version",
							   "Shows the version of the library of idem that is loaded.",
							   NULL,
							   &library_version,
							   IDEM_VERSION,
							   PGC_INTERNAL,
							   GUC_NOT_IN_SAMPLE | GUC_DISALLOW_IN_FILE,
							   NULL, NULL, NULL);
	define_launcher_settings();
	define_relay_settings();
	define_record_settings();
	define_sweep_settings();
#ifndef IDEM_TEST
	MarkGUCPrefixReserved("idem");
#endif
}
