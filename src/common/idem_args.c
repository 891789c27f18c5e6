/*-------------------------------------------------------------------------
 *
 * idem_args.c
 *		Arguments of the SQL functions: limits and conversions.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <ctype.h>

#include "fmgr.h"
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/timestamp.h"

#include "compat.h"
#include "idem_args.h"
#include "idem_errors.h"

/* What to pass instead of what was refused, by the name of the argument. */
static const struct
{
	const char *name;
	const char *hint;
}			hints[] = {
	{"principal_id", "Give the id of whoever the key belongs to, such as a user or a tenant."},
	{"idempotency_key", "Give one key of 1 to 255 characters. Answer a client that sent something else with idem_http_problem."},
	{"idempotency_keys", "Give a list of keys, such as ARRAY['line-1', 'line-2']."},
	{"request_hash", "Give idem_hash(body), or idem_request_hash(method, path, NULL) for a request without a body."},
	{"request_hashes", "Give a list with one hash for each key."},
	{"also_accept", "Give a list of hashes, or leave it out."},
	{"attempt", "Give the attempt that idem_try_insert returned."},
	{"timeout", "Give the longest time that the call may take, such as interval '10 s'."},
	{"status", "Give the HTTP status that the client is to get, such as 201."},
	{"body", "If the response has no body, give ''."},
	{"headers", "Leave them out for JSON, or give a list such as [[\"content-type\", \"text/csv\"]]."},
	{"verdict", "Give completed or not_applied."},
	{"evidence", "Say in JSON how you know the verdict, such as {\"phone\": \"Ms Rao, 00:05\"}."},
	{"reason", "Say why, such as 'a 500 was stored'."},
	{"operation", "Give the same operation as in the call of idem_try_insert, such as payment."},
	{"max_rows", "Give the largest number of rows, or leave max_rows out."},
	{"namespace", "Name the service and its environment, such as payments/production."},
	{"saga", "Give the id of the saga, such as the id of its order."},
	{"step", "Give the name of the step, such as charge."},
	{"code", "Give the code of a problem, such as idempotency_key_missing."},
	{"method", "Give the method of the request, such as POST."},
	{"path", "Give the path of the request, such as /payments."},
	{"mode", "Leave it out, or give exact, jcs or raw."},
	{"key_id", "Give the name of a key, such as 2026-11."},
	{"secret", "Read the secret from a file of the server, with pg_read_binary_file."},
	{"topic", "Give the name of a Kafka topic."},
	{"ordered", "Leave it out, or give true or false."},
	{"once_key", "Give a name for the event, such as order-8812:placed."},
	{"consumer", "Give the name of the consumer, such as wallet, and the same name for all events."},
	{"event_id", "Give the id of the event: the value of its header ce_id, or a name such as order-8812:placed."},
	{"event_ids", "Give the ids of the events, in the order of the events."}
};

/* what a message quotes of a text that was refused; a valid topic fits */
#define EXCERPT_BYTES	255

/* characters of a UUID */
#define UUID_TEXT_LEN	36

/* longest interval that is taken, in microseconds: ten years */
#define INTERVAL_MAX	(INT64CONST(3660) * USECS_PER_DAY)

/* What to pass for an argument, as a hint. */
const char *
idem_arg_hint(const char *name)
{
	for (int i = 0; i < (int) lengthof(hints); i++)
		if (strcmp(hints[i].name, name) == 0)
			return hints[i].hint;
	elog(ERROR, "there is no hint for the argument %s", name);
}

/* The start of a text of any length, for a message. */
char *
idem_excerpt(const char *value, int len)
{
	return pnstrdup(value, pg_mbcliplen(value, len, EXCERPT_BYTES));
}

/* Raises 22004 when an argument is NULL. */
void
idem_require_arg(FunctionCallInfo fcinfo, int argno, const char *name)
{
	if (PG_ARGISNULL(argno))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errargument(name),
				 errmsg("%s must not be null", name),
				 errhint("%s", idem_arg_hint(name))));
}

/* Whether text holds a control character: U+0000-001F, U+007F-009F. */
static bool
has_control_character(const char *s, int len)
{
	bool		utf8 = GetDatabaseEncoding() == PG_UTF8;

	for (int i = 0; i < len; i++)
	{
		unsigned char c = s[i];

		if (c < 0x20 || c == 0x7f)
			return true;
		if (utf8 && c == 0xc2 && i + 1 < len && (unsigned char) s[i + 1] < 0xa0)
			return true;
	}
	return false;
}

/* Whether a text has nothing but blanks. */
bool
idem_is_blank(const text *value)
{
	const char *s = VARDATA_ANY(value);
	int			len = VARSIZE_ANY_EXHDR(value);

	for (int i = 0; i < len; i++)
		if (!isspace((unsigned char) s[i]))
			return false;
	return true;
}

/*
 * Checks a text that becomes part of a key: 1 to 255 characters, no control
 * characters, not all blank.  Checked here, because an index would refuse some long values
 * only, and with an error that says nothing to a caller.
 */
void
idem_check_name(text *value, const char *name)
{
	int			nchars = pg_mbstrlen_with_len(VARDATA_ANY(value), VARSIZE_ANY_EXHDR(value));

	if (nchars == 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument(name),
				 errmsg("%s must not be empty", name),
				 errhint("%s", idem_arg_hint(name))));
	if (idem_is_blank(value))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument(name),
				 errmsg("%s must not be blank", name),
				 errhint("%s", idem_arg_hint(name))));
	if (nchars > IDEM_NAME_MAX_CHARS)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument(name),
				 errmsg("%s is too long", name),
				 errdetail("It has %d characters; at most %d are possible.",
						   nchars, IDEM_NAME_MAX_CHARS),
				 errhint("%s", idem_arg_hint(name))));
	if (has_control_character(VARDATA_ANY(value), VARSIZE_ANY_EXHDR(value)))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument(name),
				 errmsg("%s must not contain control characters", name),
				 errhint("%s", idem_arg_hint(name))));
}

/* What programs write where they have no value. */
static const char *const no_values[] = {
	"null", "undefined", "None", "nil", "NaN", "<nil>", "(null)", "[object Object]", "[object Promise]"
};

/* Whether a text stands for no value.  also: another such text; NULL: none. */
bool
idem_is_no_value(const text *value, const char *also)
{
	char	   *given = text_to_cstring(value);
	bool		found = also != NULL && strcmp(given, also) == 0;

	for (int i = 0; i < (int) lengthof(no_values); i++)
		found |= strcmp(given, no_values[i]) == 0;
	pfree(given);
	return found;
}

/* Raises 22023 for such a text: all who have no value would share it. */
void
idem_check_value(text *value, const char *name, const char *also)
{
	if (idem_is_no_value(value, also))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument(name),
				 errmsg("%s must not be \"%s\"", name, text_to_cstring(value)),
				 errdetail("Programs write this text for a value that is missing."),
				 errhint("%s", idem_arg_hint(name))));
}

/* A text argument that becomes part of a key: not NULL, and checked. */
text *
idem_name_arg(FunctionCallInfo fcinfo, int argno, const char *name)
{
	idem_require_arg(fcinfo, argno, name);
	idem_check_name(PG_GETARG_TEXT_PP(argno), name);
	return PG_GETARG_TEXT_PP(argno);
}

/* Whether s, of 36 bytes, is a UUID as RFC 9562 writes it: hexadecimal digits, 8-4-4-4-12. */
static bool
is_uuid(const char *s)
{
	for (int i = 0; i < UUID_TEXT_LEN; i++)
	{
		bool		hyphen = i == 8 || i == 13 || i == 18 || i == 23;

		if (hyphen ? s[i] != '-' : !isxdigit((unsigned char) s[i]))
			return false;
	}
	return true;
}

/*
 * An id as it is compared and stored; given itself unless it is a UUID.  A UUID is the same one in capitals (RFC 9562,
 * section 4), so it gets the small letters that the type uuid writes: else one who sends
 * it as text and one who sends it as uuid would have two records.
 */
text *
idem_id_read(text *given)
{
	text	   *id;

	if (VARSIZE_ANY_EXHDR(given) != UUID_TEXT_LEN || !is_uuid(VARDATA_ANY(given)))
		return given;
	id = cstring_to_text_with_len(VARDATA_ANY(given), UUID_TEXT_LEN);
	for (char *c = VARDATA(id); c < VARDATA(id) + UUID_TEXT_LEN; c++)
		*c = pg_ascii_tolower((unsigned char) *c);
	return id;
}

/*
 * An interval in microseconds, with a day of 24 hours and a month of 30 days, so
 * that a length never depends on a time zone.  Cut off beyond what is taken.
 */
int64
idem_interval_usec(const Interval *value)
{
	/* in floating point first, for the sum may overflow */
	double		approximate = (double) value->time +
		((double) value->day + (double) value->month * DAYS_PER_MONTH) * USECS_PER_DAY;

	if (approximate > INTERVAL_MAX)
		return INTERVAL_MAX + 1;
	if (approximate < -INTERVAL_MAX)
		return -INTERVAL_MAX;
	return value->time + (value->day + (int64) value->month * DAYS_PER_MONTH) * USECS_PER_DAY;
}

/*
 * An interval argument in microseconds.  False when it is NULL.  Raises 22023
 * when it is less than min or more than ten years.
 */
bool
idem_interval_arg(FunctionCallInfo fcinfo, int argno, const char *name,
				  int64 min, int64 *usec)
{
	if (PG_ARGISNULL(argno))
		return false;
	*usec = idem_interval_usec(PG_GETARG_INTERVAL_P(argno));
	if (*usec < min || *usec > INTERVAL_MAX)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument(name),
				 errmsg("%s is out of range", name),
				 errdetail("It must be %s and at most 3660 days.",
						   min > 0 ? "greater than zero" : "zero or more"),
				 errhint("Give a length of time such as interval '30 s', or leave it out for the default.")));
	return true;
}

/* A dedup_window; 0 for NULL.  One that is too long lets a call be repeated after the provider has forgotten it. */
int64
idem_window_arg(FunctionCallInfo fcinfo, int argno)
{
	int64		usec;

	if (!idem_interval_arg(fcinfo, argno, "dedup_window", 0, &usec))
		return 0;
	if (usec > 90 * USECS_PER_DAY)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument("dedup_window"),
				 errmsg("dedup_window is longer than 90 days"),
				 errhint("A number without a unit is read as seconds, not milliseconds. Give a unit, such as '24 h'. "
						 "If the provider keeps its keys for longer, give '90 days'.")));
	return usec;
}

/* Warns of an interval argument that is longer than is likely to be meant. */
void
idem_warn_long(const char *name, int64 usec, int64 limit)
{
	if (usec > limit)
		ereport(WARNING,
				(errargument(name),
				 errmsg("%s is unusually long: " INT64_FORMAT " seconds", name, usec / USECS_PER_SEC),
				 errhint("A number without a unit is read as seconds, not milliseconds. Give a unit, such as '10 s' or '24 h'.")));
}

/* An integer argument that counts rows: from 1 to max. */
int
idem_count_arg(FunctionCallInfo fcinfo, int argno, const char *name, int max)
{
	int			count;

	idem_require_arg(fcinfo, argno, name);
	count = PG_GETARG_INT32(argno);
	if (count < 1 || count > max)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument(name),
				 errmsg("%s is out of range", name),
				 errdetail("It must be from 1 to %d.", max),
				 errhint("Call the function again for more rows.")));
	return count;
}

/*
 * id_from_bytes(bytes bytea) -> idem.id
 *
 * The text that bytes are in UTF-8, for the cast.  Raises 22021 when they are none.
 */
PG_FUNCTION_INFO_V1(id_from_bytes);
Datum
id_from_bytes(PG_FUNCTION_ARGS)
{
	Datum		encoding = DirectFunctionCall1(namein, CStringGetDatum("UTF8"));

	PG_RETURN_DATUM(DirectFunctionCall2(pg_convert_from, PG_GETARG_DATUM(0), encoding));
}
