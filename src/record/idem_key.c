/*-------------------------------------------------------------------------
 *
 * idem_key.c
 *		Idempotency keys: reading them, the answer to a request without one, and keys for the
 *		steps of a saga.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_collation.h"
#include "fmgr.h"
#include "utils/builtins.h"
#include "utils/formatting.h"

#include "common/compat.h"
#include "hash/idem_canonical.h"
#include "hash/idem_hash.h"
#include "common/idem_args.h"
#include "common/idem_errors.h"
#include "idem_key.h"
#include "common/idem_uuid.h"
#include "catalog/idem_version.h"
#include "record_answer.h"

#define KEY_NAME		"idempotency_key"

/* a key with its quotes, if each character is escaped */
#define QUOTED_MAX_BYTES	(2 * IDEM_NAME_MAX_CHARS + 2)

/* as a principal it may be a system's own account; as a key it is none */
#define NIL_UUID		"00000000-0000-0000-0000-000000000000"

/*
 * Takes a string of structured fields (RFC 9651, section 4.2.5) apart: from the
 * quote at start to the one at end.  NULL: it is none.
 */
static text *
unquote(const char *start, const char *end)
{
	char	   *key = palloc(end - start);
	int			len = 0;

	for (const char *p = start + 1; p < end; p++)
	{
		if (*p == '"')
			return p + 1 == end ? cstring_to_text_with_len(key, len) : NULL;
		if (*p == '\\')
		{
			p++;
			if (p == end || (*p != '"' && *p != '\\'))
				return NULL;
		}
		if (*p < 0x20 || *p > 0x7e)
			return NULL;
		key[len++] = *p;
	}
	return NULL;				/* it does not end */
}

/* An item of structured fields with parameters (RFC 9651, section 3.1.2).  The type of an unquoted value is not checked. */
#define SF_STRING		"\"(?:[ !#-[\\]-~]|\\\\[\"\\\\])*\""
#define SF_VALUE		SF_STRING "|%\"[ !#-~]*\"|[!#-+\\--:<-~]+"
#define SF_ITEM			"^(" SF_STRING ")(?:; *[a-z*][a-z0-9_.*-]*(?:=(?:" SF_VALUE "))?)+$"

/* Moves two ends together over the blanks at them, and over the parameters of a quoted key. */
static void
trim(const char **start, const char **end)
{
	while (*start < *end && (**start == ' ' || **start == '\t'))
		(*start)++;
	while (*end > *start && ((*end)[-1] == ' ' || (*end)[-1] == '\t'))
		(*end)--;
	if (*start < *end && **start == '"' && memchr(*start, ';', Min(*end - *start, QUOTED_MAX_BYTES + 1)) != NULL)
	{
		Datum		string = DirectFunctionCall3Coll(textregexreplace_noopt, C_COLLATION_OID,
													 PointerGetDatum(cstring_to_text_with_len(*start, *end - *start)),
													 CStringGetTextDatum(SF_ITEM), CStringGetTextDatum("\\1"));

		*end = *start + VARSIZE_ANY_EXHDR(DatumGetTextPP(string));
	}
}

/* Whether a key would be read as another one, or as two, without its quotes. */
static bool
needs_quotes(const text *key)
{
	const char *start = VARDATA_ANY(key);
	int			len = VARSIZE_ANY_EXHDR(key);

	return *start == '"' || *start == ' ' || start[len - 1] == ' ' || memchr(start, ',', len) != NULL;
}

/*
 * Reads an idempotency key, as a client's header has it or as it was read before: bare,
 * or as a string of structured fields.  The quotes go, unless the rest would be read as
 * another key, or as two: so what was read may be read again, and is the same.
 */
static text *
idem_key_read(text *given)
{
	const char *start = VARDATA_ANY(given);
	const char *end = start + VARSIZE_ANY_EXHDR(given);
	bool		quoted;
	text	   *key;

	trim(&start, &end);
	quoted = start < end && *start == '"';
	if (!quoted && memchr(start, ',', end - start) != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument(KEY_NAME),
				 errmsg(KEY_NAME " has a comma outside of double quotes"),
				 errdetail("If a request has the header twice, servers and proxies join both values with a comma."),
				 errhint("Give one key. If the key itself has a comma, put the key into double quotes.")));
	key = quoted ? unquote(start, end) : cstring_to_text_with_len(start, end - start);
	if (key == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument(KEY_NAME),
				 errmsg(KEY_NAME " is a malformed string"),
				 errdetail("Between double quotes, only ASCII characters are allowed, and only the escapes \\\" and \\\\. Only parameters such as ;v=1 can follow the closing quote, not a second key."),
				 errhint("%s", idem_arg_hint(KEY_NAME))));
	idem_check_name(key, KEY_NAME);
	idem_check_value(key, KEY_NAME, NIL_UUID);
	if (quoted && needs_quotes(key))
		return cstring_to_text_with_len(start, end - start);
	return idem_id_read(key);
}

/* Whether a principal or a key may be refused, or stored under another spelling than this. */
static bool
is_odd(text *given)
{
	return idem_is_blank(given) || needs_quotes(given) || idem_is_no_value(given, NIL_UUID) ||
		!record_same_bytes(given, idem_id_read(given));
}

/* The key that idem_key of 0.1.0 made of a header.  NULL: none, or today that spells another key. */
static text *
bare_key(const text *header)
{
	const char *start = VARDATA_ANY(header);
	const char *end = start + VARSIZE_ANY_EXHDR(header);
	text	   *key;
	text	   *inner = NULL;

	trim(&start, &end);
	if (start == end || *start != '"')
		return cstring_to_text_with_len(start, end - start);
	key = unquote(start, end);
	if (key != NULL && !idem_is_blank(key) && *VARDATA(key) == '"')
		inner = unquote(VARDATA(key), VARDATA(key) + VARSIZE_ANY_EXHDR(key));
	return inner != NULL && !idem_is_blank(inner) && needs_quotes(inner) ? NULL : key;
}

/* A UUID in capitals; NULL for other keys. */
static text *
in_capitals(text *key)
{
	return idem_id_read(key) == key ? NULL : cstring_to_text(asc_toupper(VARDATA_ANY(key), VARSIZE_ANY_EXHDR(key)));
}

static bool
is_stored(RecordKey *key)
{
	RecordRow	row;

	return key->idempotency_key != NULL && record_look(key, &row);
}

/*
 * The record that a principal and a key name.  claims: a record may be made for them.
 *
 * 0.1.0 stored both as they were given.  Such a record has to be found, or its request would run again: so
 * the spellings that it may have are looked up before the key is normalized or refused.
 */
RecordKey
record_key_read(text *principal, text *given, bool claims)
{
	RecordKey	stored = {.principal_id = principal,.idempotency_key = given,.as_stored = true};
	RecordKey	key = {0};

	if (is_odd(principal) || is_odd(given))
	{
		if (is_stored(&stored))
			return stored;
		stored.idempotency_key = bare_key(given);
		if (!record_same_bytes(stored.idempotency_key, given) && is_stored(&stored))
			return stored;
	}

	idem_check_name(principal, "principal_id");
	if (claims)
		idem_check_value(principal, "principal_id", NULL);
	key.principal_id = idem_id_read(principal);
	key.idempotency_key = idem_key_read(given);

	/* the caller may have passed it through idem_key, which lowers a UUID */
	key.in_capitals = in_capitals(key.idempotency_key);
	return key;
}

/* The same for the first two arguments of a function. */
RecordKey
record_key_args(FunctionCallInfo fcinfo, bool claims)
{
	idem_check_version();
	idem_require_arg(fcinfo, 0, "principal_id");
	idem_require_arg(fcinfo, 1, KEY_NAME);
	return record_key_read(PG_GETARG_TEXT_PP(0), PG_GETARG_TEXT_PP(1), claims);
}

/*
 * idem_key(header idem.id) -> text
 *
 * The key in an Idempotency-Key header, as all functions on records read it.
 * Raises 22023.
 */
PG_FUNCTION_INFO_V1(idem_key);
Datum
idem_key(PG_FUNCTION_ARGS)
{
	idem_check_version();
	PG_RETURN_TEXT_P(idem_key_read(PG_GETARG_TEXT_PP(0)));
}

/* Raises 22023 for what is no hash, such as most bodies that are given in place of theirs. */
void
record_check_hash(const bytea *hash, const char *name)
{
	int			bytes = VARSIZE_ANY_EXHDR(hash);

	if (!record_hash_fits(hash))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument(name),
				 errmsg("%s%s has %d bytes", strcmp(name, "also_accept") == 0 ? "a hash in " : "", name, bytes),
				 errdetail("A hash must have %d to %d bytes.", RECORD_HASH_MIN, RECORD_HASH_MAX),
				 errhint("Give idem_hash(body), not the body itself. If your hash has another length, give sha256(hash).")));
}

/*
 * idem_call_key(namespace text, principal_id idem.id, idempotency_key idem.id, request_hash bytea) -> uuid
 *
 * The key for a called service.  No part has a control character, so line feeds keep them apart.
 * Raises 22004, 22023.
 */
PG_FUNCTION_INFO_V1(idem_call_key);
Datum
idem_call_key(PG_FUNCTION_ARGS)
{
	/* docs/reference.md names it */
	static const pg_uuid_t call_keys = {{
			0x9d, 0x3f, 0x6c, 0x52, 0x1b, 0x7e, 0x4a, 0x08, 0x8c, 0x41, 0x5e, 0xd2, 0x70, 0xb9, 0x36, 0xaf
	}};
	char	   *service = text_to_cstring(idem_name_arg(fcinfo, 0, "namespace"));
	char	   *principal = text_to_cstring(idem_id_read(idem_name_arg(fcinfo, 1, "principal_id")));
	char		digits[RECORD_HASH_MAX * 2 + 1] = "";
	pg_uuid_t  *result = palloc(sizeof(pg_uuid_t));
	bytea	   *hash;
	char	   *key;

	idem_require_arg(fcinfo, 2, KEY_NAME);
	key = text_to_cstring(idem_key_read(PG_GETARG_TEXT_PP(2)));
	idem_require_arg(fcinfo, 3, "request_hash");
	hash = PG_GETARG_BYTEA_PP(3);
	record_check_hash(hash, "request_hash");
	hex_encode(VARDATA_ANY(hash), VARSIZE_ANY_EXHDR(hash), digits);
	idem_uuid5_make(&call_keys, cstring_to_text(psprintf("%s\n%s\n%s\n%s", service, principal, key, digits)), result);
	PG_RETURN_UUID_P(result);
}

/* A name that a saga's key is made of, of any length and with any characters. */
static text *
saga_arg(FunctionCallInfo fcinfo, int argno, const char *name)
{
	text	   *value = idem_id_read(PG_GETARG_TEXT_PP(argno));

	if (idem_is_blank(value))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument(name),
				 errmsg("%s must not be blank", name),
				 errhint("%s", idem_arg_hint(name))));
	idem_check_value(value, name, NIL_UUID);
	return value;
}

/*
 * idem_step_key(saga idem.id, step text, generation integer) -> text
 *
 * The key for a step of a saga: the hash of [saga, step, generation] in
 * hexadecimal digits.  Raises 22023.
 */
PG_FUNCTION_INFO_V1(idem_step_key);
Datum
idem_step_key(PG_FUNCTION_ARGS)
{
	text	   *saga = saga_arg(fcinfo, 0, "saga");
	text	   *step = saga_arg(fcinfo, 1, "step");
	uint8		digest[PG_SHA256_DIGEST_LENGTH];
	char		digits[PG_SHA256_DIGEST_LENGTH * 2];
	IdemHash	hash;
	CanonicalSink *sink = idem_hash_begin(&hash);
	char	   *generation = psprintf("%d", PG_GETARG_INT32(2));

	canonical_char(sink, '[');
	idem_write_string(sink, VARDATA_ANY(saga), VARSIZE_ANY_EXHDR(saga));
	canonical_char(sink, ',');
	idem_write_string(sink, VARDATA_ANY(step), VARSIZE_ANY_EXHDR(step));
	canonical_char(sink, ',');
	canonical_bytes(sink, generation, strlen(generation));
	canonical_char(sink, ']');
	idem_hash_finish(&hash, digest);
	hex_encode((char *) digest, sizeof(digest), digits);
	PG_RETURN_TEXT_P(cstring_to_text_with_len(digits, sizeof(digits)));
}

/*
 * idem_http_problem(code text) -> idem.idem_http
 *
 * The HTTP answer for a problem, a problem document (RFC 9457).  Touches no
 * table.  Raises 22004, 22023.
 */
PG_FUNCTION_INFO_V1(idem_http_problem);
Datum
idem_http_problem(PG_FUNCTION_ARGS)
{
	RecordAnswer answer;
	char	   *code;

	idem_check_version();
	idem_require_arg(fcinfo, 0, "code");
	code = text_to_cstring(PG_GETARG_TEXT_PP(0));
	if (!record_problem_answer(code, &answer))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument("code"),
				 errmsg("there is no problem with the code \"%s\"", code),
				 errhint("Use idempotency_key_missing, idempotency_key_malformed, idempotency_key_reused, operation_in_progress, operation_uncertain, operation_result_expired or operation_result_too_large.")));
	PG_RETURN_DATUM(record_answer_datum(fcinfo, &answer));
}
