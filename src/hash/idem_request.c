/*-------------------------------------------------------------------------
 *
 * idem_request.c
 *		idem_request_hash: the hash of a request.
 *
 * It is the hash of one JSON array, in canonical text:
 *
 *	["idem.request",1,mode,method,path,include,exclude,selected]
 *
 * So two different requests never have the same text, nor do two different selections from one
 * request.  The 1 is the version of this layout.  The lists include and exclude are sorted and have
 * no repeats; null stands for no list.  selected is the part of the body that counts.  Without a
 * body it is missing.  In mode raw it is a string: the SHA-256 of the body in hexadecimal.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "fmgr.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"

#include "canonical/canonical_text.h"
#include "common/compat.h"
#include "common/idem_args.h"
#include "idem_canonical.h"
#include "common/idem_errors.h"
#include "idem_hash.h"
#include "idem_json_size.h"
#include "common/idem_limit.h"
#include "idem_select.h"
#include "common/idem_utf8.h"

/* What jsonb can hold; more takes gigabytes of memory before it is refused. */
#define SELECT_MAX_BYTES	JENTRY_OFFLENMASK

enum
{
	ARG_METHOD,
	ARG_PATH,
	ARG_BODY,
	ARG_INCLUDE,
	ARG_EXCLUDE,
	ARG_OPTIONAL,
	ARG_MODE
};

typedef enum BodyType
{
	BODY_JSONB,
	BODY_TEXT,
	BODY_BYTEA
} BodyType;

/* A request as its function was given it. */
typedef struct Request
{
	const text *method;
	const text *path;
	const text *mode_name;
	bool		raw;			/* if not: */
	CanonicalMode mode;
	JsonPointerList *include;		/* NULL: none given */
	JsonPointerList *exclude;
	Jsonb	   *part;			/* what counts of the body, or */
	const char *utf8;			/* all of it; both NULL: no body */
	size_t		len;
} Request;

static JsonPointerList *
list_arg(FunctionCallInfo fcinfo, int argno, const char *name)
{
	return PG_ARGISNULL(argno) ? NULL : pointer_list(PG_GETARG_ARRAYTYPE_P(argno), name);
}

/* Sink: nowhere. */
static void
discard(void *ctx, const char *data, size_t len)
{
	(void) ctx;
	(void) data;
	(void) len;
	CHECK_FOR_INTERRUPTS();
}

/*
 * JSON text as jsonb.  All of it is read strictly before, the part that will not
 * be selected too: another parser may understand it in another way.  The mode
 * is not looked at, for it says something of what is hashed.
 */
static Jsonb *
strict_jsonb(const char *utf8, size_t len)
{
	CanonicalSink sink;
	size_t		mark = canonical_mark_length(utf8, len);
	char	   *json;

	if (len > SELECT_MAX_BYTES)
		ereport(ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED), errargument("body"),
				 errmsg("JSON text of %zu bytes is too long for include and exclude", len),
				 errdetail("With include or exclude, a body can have at most %d bytes.", SELECT_MAX_BYTES)));
	idem_limit_json_text("body", utf8, len);
	canonical_init(&sink, discard, NULL);
	idem_write_utf8(&sink, utf8, len, CANONICAL_EXACT);

	/* no byte order mark, the encoding of the database, and a zero byte at the end */
	utf8 += mark;
	len -= mark;
	json = pg_any_to_server(utf8, (int) len, PG_UTF8);
	if (json == utf8)
		json = pnstrdup(utf8, len);
	return DatumGetJsonbP(DirectFunctionCall1(jsonb_in, CStringGetDatum(json)));
}

/* A body given as text or bytes, as UTF-8. */
static const char *
body_utf8(FunctionCallInfo fcinfo, BodyType type, size_t *len)
{
	bytea	   *body;

	if (type == BODY_TEXT)
		return utf8_from_text(PG_GETARG_TEXT_PP(ARG_BODY), len);
	body = PG_GETARG_BYTEA_PP(ARG_BODY);
	*len = VARSIZE_ANY_EXHDR(body);
	return VARDATA_ANY(body);
}

/* Whether only a part of the body counts. */
static bool
selects(const Request *request)
{
	return request->include != NULL || (request->exclude != NULL && request->exclude->n > 0);
}

/* Reads the body, and selects from it. */
static void
request_body(FunctionCallInfo fcinfo, BodyType type, const JsonPointerList *optional,
			 Request *request)
{
	request->part = NULL;
	request->utf8 = NULL;
	if (PG_ARGISNULL(ARG_BODY))
	{
		if (request->include != NULL)
			ereport(ERROR,
					(errcode(ERRCODE_NO_SQL_JSON_ITEM), errargument("body"),
					 errmsg("include selects nothing, since there is no body"),
					 errhint("Give no include for a request without a body.")));
		return;
	}
	if (type == BODY_JSONB)
		request->part = PG_GETARG_JSONB_P(ARG_BODY);
	else
		request->utf8 = body_utf8(fcinfo, type, &request->len);
	if (!selects(request))
		return;
	if (type != BODY_JSONB)
		request->part = strict_jsonb(request->utf8, request->len);
	else
		idem_limit_jsonb("body", request->part, IDEM_ELEMENT_BYTES);
	request->part = select_part(request->part, request->include, request->exclude, optional);
}

/* Reads the arguments. */
static void
request_args(FunctionCallInfo fcinfo, BodyType type, Request *request)
{
	JsonPointerList *optional = list_arg(fcinfo, ARG_OPTIONAL, "optional");

	idem_require_arg(fcinfo, ARG_METHOD, "method");
	idem_require_arg(fcinfo, ARG_PATH, "path");
	idem_require_arg(fcinfo, ARG_MODE, "mode");
	request->method = PG_GETARG_TEXT_PP(ARG_METHOD);
	request->path = PG_GETARG_TEXT_PP(ARG_PATH);
	request->mode_name = PG_GETARG_TEXT_PP(ARG_MODE);
	request->raw = type != BODY_JSONB && idem_mode_is_raw(request->mode_name);
	if (!request->raw)
		request->mode = idem_canonical_mode(request->mode_name);
	request->include = list_arg(fcinfo, ARG_INCLUDE, "include");
	request->exclude = list_arg(fcinfo, ARG_EXCLUDE, "exclude");

	pointer_list_check_optional(request->include, optional);
	if (request->raw && selects(request))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument("mode"),
				 errmsg("nothing can be selected from a body in mode \"raw\""),
				 errhint("Leave out include and exclude, or use another mode, which needs JSON.")));
	request_body(fcinfo, type, optional, request);
}

static void
write_string(CanonicalSink *sink, const text *value)
{
	idem_write_string(sink, VARDATA_ANY(value), VARSIZE_ANY_EXHDR(value));
}

/* A pointer as UTF-8. */
typedef struct Utf8Name
{
	const char *name;
	size_t		len;
} Utf8Name;

/* qsort comparator: names in UTF-16 order */
static int
compare_names(const void *a, const void *b)
{
	const Utf8Name *first = a;
	const Utf8Name *second = b;

	return canonical_compare_names(first->name, first->len, second->name, second->len);
}

/* A list of pointers, sorted and without repeats. */
static void
write_list(CanonicalSink *sink, const JsonPointerList *list)
{
	Utf8Source	source;
	Utf8Name   *names;

	if (list == NULL)
	{
		canonical_bytes(sink, "null", 4);
		return;
	}
	utf8_source_init(&source);
	names = palloc(sizeof(Utf8Name) * Max(list->n, 1));
	for (int i = 0; i < list->n; i++)
		names[i].name = utf8_from_database_checked(&source, list->pointers[i].text,
												   list->pointers[i].len, &names[i].len);
	qsort(names, list->n, sizeof(Utf8Name), compare_names);

	canonical_char(sink, '[');
	for (int i = 0; i < list->n; i++)
	{
		if (i > 0 && compare_names(&names[i - 1], &names[i]) == 0)
			continue;
		if (i > 0)
			canonical_char(sink, ',');
		canonical_string(sink, names[i].name, names[i].len);
	}
	canonical_char(sink, ']');
	pfree(names);
}

/* A string: the SHA-256 of a body, in hexadecimal. */
static void
write_digest(CanonicalSink *sink, const char *body, size_t len)
{
	IdemHash	hash;
	uint8		digest[PG_SHA256_DIGEST_LENGTH];
	char		hex[2 * PG_SHA256_DIGEST_LENGTH];

	canonical_bytes(idem_hash_begin(&hash), body, len);
	idem_hash_finish(&hash, digest);
	(void) hex_encode((const char *) digest, sizeof(digest), hex);
	canonical_string(sink, hex, sizeof(hex));
}

/* The array that stands for a request. */
static void
write_request(CanonicalSink *sink, const Request *request)
{
	static const char begin[] = "[\"idem.request\",1,";

	canonical_bytes(sink, begin, sizeof(begin) - 1);
	write_string(sink, request->mode_name);
	canonical_char(sink, ',');
	write_string(sink, request->method);
	canonical_char(sink, ',');
	write_string(sink, request->path);
	canonical_char(sink, ',');
	write_list(sink, request->include);
	canonical_char(sink, ',');
	write_list(sink, request->exclude);
	if (request->part != NULL)
	{
		canonical_char(sink, ',');
		idem_write_jsonb(sink, request->part, request->mode);
	}
	else if (request->utf8 != NULL)
	{
		canonical_char(sink, ',');
		if (request->raw)
			write_digest(sink, request->utf8, request->len);
		else
			idem_write_utf8(sink, request->utf8, request->len, request->mode);
	}
	canonical_char(sink, ']');
}

static Datum
request_hash(FunctionCallInfo fcinfo, BodyType type)
{
	bytea	   *result = palloc(VARHDRSZ + PG_SHA256_DIGEST_LENGTH);
	Request		request;
	IdemHash	hash;

	request_args(fcinfo, type, &request);
	write_request(idem_hash_begin(&hash), &request);
	SET_VARSIZE(result, VARHDRSZ + PG_SHA256_DIGEST_LENGTH);
	idem_hash_finish(&hash, (uint8 *) VARDATA(result));
	PG_RETURN_BYTEA_P(result);
}

/*
 * idem_request_hash(method text, path text, body jsonb, include text[],
 *					 exclude text[], optional text[], mode text) -> bytea
 *
 * 32 bytes that stand for a request: SHA-256 of the canonical text of
 * ["idem.request",1,mode,method,path,include,exclude,selected].
 *
 *	method, path	as the request has them; neither is changed in any way
 *	body			NULL: no body, which is not the body null
 *	include			which parts of the body count, JSON pointers (RFC 6901) with
 *					"*", or plain names of the top level; NULL: the whole body
 *	exclude			which parts don't, applied last; NULL: none
 *	optional		pointers of include that may hit nothing; NULL: none
 *	mode			exact or jcs, as for idem_canonical
 *
 * Raises 22004 (method, path, mode or a pointer is NULL), 22023 (no such mode, a
 * malformed pointer, optional names what include does not), 22035 (an include
 * hits nothing, or nothing is left), and what idem_hash raises.
 *
 * Reads and writes no table; works in any transaction and leaves no state.
 */
PG_FUNCTION_INFO_V1(idem_request_hash);
Datum
idem_request_hash(PG_FUNCTION_ARGS)
{
	return request_hash(fcinfo, BODY_JSONB);
}

/*
 * idem_request_hash(method text, path text, body text, ...) -> bytea
 *
 * The same for a body as it was received: JSON text, which is read strictly, or
 * in mode raw any text, of which the hash has the SHA-256 as UTF-8.
 * Raises what idem_request_hash(…, jsonb, …) and idem_hash(text) raise, and 54000
 * when something is to be selected from more than 256 MB or idem.max_input_bytes.
 */
PG_FUNCTION_INFO_V1(idem_request_hash_text);
Datum
idem_request_hash_text(PG_FUNCTION_ARGS)
{
	return request_hash(fcinfo, BODY_TEXT);
}

/*
 * idem_request_hash(method text, path text, body bytea, ...) -> bytea
 *
 * The same for the bytes of a body as they were received: JSON text in UTF-8,
 * whatever the encoding of the database, or anything in mode raw.
 */
PG_FUNCTION_INFO_V1(idem_request_hash_bytea);
Datum
idem_request_hash_bytea(PG_FUNCTION_ARGS)
{
	return request_hash(fcinfo, BODY_BYTEA);
}
