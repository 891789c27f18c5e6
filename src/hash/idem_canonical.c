/*-------------------------------------------------------------------------
 *
 * idem_canonical.c
 *	  idem_canonical(jsonb), idem_canonical(text) and idem_canonical(bytea).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "fmgr.h"
#include "lib/stringinfo.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/builtins.h"

#include "common/compat.h"
#include "idem_canonical.h"
#include "common/idem_errors.h"
#include "common/idem_utf8.h"

static bool
mode_is(const text *name, const char *mode)
{
	size_t		len = strlen(mode);

	return VARSIZE_ANY_EXHDR(name) == len && memcmp(VARDATA_ANY(name), mode, len) == 0;
}

/* Mode raw hashes the bytes of a body and has no canonical form. */
bool
idem_mode_is_raw(const text *name)
{
	return mode_is(name, "raw");
}

/* Mode of the canonical form by its name.  Raises 22023 for another. */
CanonicalMode
idem_canonical_mode(const text *name)
{
	if (mode_is(name, "exact"))
		return CANONICAL_EXACT;
	if (mode_is(name, "jcs"))
		return CANONICAL_JCS;
	if (idem_mode_is_raw(name))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument("mode"),
				 errmsg("mode \"raw\" is only for the hash of a body that is bytea or text"),
				 errhint("Pass such a body to idem_hash, idem_request_hash or idem_request_hmac, or use another mode.")));
	ereport(ERROR,
			(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument("mode"),
			 errmsg("there is no mode \"%s\"", text_to_cstring(name)),
			 errhint("The modes are \"exact\" (numbers with every digit), \"jcs\" (numbers as RFC 8785 writes them) and, to hash a body that is not JSON, \"raw\".")));
}

/* Sink: append to a StringInfo. */
static void
append_text(void *ctx, const char *data, size_t len)
{
	CHECK_FOR_INTERRUPTS();
	appendBinaryStringInfo((StringInfo) ctx, data, (int) len);
}

static void
begin_text(CanonicalSink *sink, StringInfo result)
{
	initStringInfo(result);
	appendStringInfoSpaces(result, VARHDRSZ);
	canonical_init(sink, append_text, result);
}

/* The text that the sink got, in the encoding of the database. */
static text *
finish_text(CanonicalSink *sink, StringInfo result)
{
	canonical_flush(sink);
	if (GetDatabaseEncoding() == PG_UTF8)
	{
		SET_VARSIZE(result->data, result->len);
		return (text *) result->data;
	}
	return cstring_to_text(pg_any_to_server(result->data + VARHDRSZ,
											result->len - VARHDRSZ, PG_UTF8));
}

/*
 * idem_canonical(body jsonb, mode text DEFAULT 'exact') -> text
 *
 * The canonical text of a JSON value: RFC 8785's layout (no white space, names
 * in the order of their UTF-16 code units, shortest escapes) with exact
 * numbers.  It is in the encoding of the database.
 *
 *	body	any JSON value; NULL gives NULL
 *	mode	exact: numbers with every digit; or jcs: as RFC 8785 writes them, which
 *			rounds them to doubles
 *
 * Raises 22023 for another mode, 54000 (program_limit_exceeded) when the text
 * would not fit into 1 GB, and what idem_write_jsonb raises.
 *
 * Reads and writes no table; works in any transaction, a read-only one or one
 * on a standby too, and leaves no state behind.
 */
PG_FUNCTION_INFO_V1(idem_canonical);
Datum
idem_canonical(PG_FUNCTION_ARGS)
{
	Jsonb	   *body = PG_GETARG_JSONB_P(0);
	CanonicalMode mode = idem_canonical_mode(PG_GETARG_TEXT_PP(1));
	CanonicalSink sink;
	StringInfoData result;

	begin_text(&sink, &result);
	idem_write_jsonb(&sink, body, mode);
	PG_RETURN_TEXT_P(finish_text(&sink, &result));
}

/* The canonical text of JSON text in UTF-8. */
static text *
canonical_utf8(const char *utf8, size_t len, CanonicalMode mode)
{
	CanonicalSink sink;
	StringInfoData result;

	begin_text(&sink, &result);
	idem_write_utf8(&sink, utf8, len, mode);
	return finish_text(&sink, &result);
}

/*
 * idem_canonical(body text, mode text DEFAULT 'exact') -> text
 *
 * The same for JSON text, which is read strictly: jsonb has lost what parsers
 * read in different ways, such as repeated names.
 *
 *	body	JSON text (RFC 8259); NULL gives NULL
 *	mode	as above
 *
 * Raises 22023 for another mode, 54000 (program_limit_exceeded) when the text
 * would not fit into 1 GB, 22P05 when it has a character that the encoding of
 * the database lacks, and what idem_write_utf8 raises.
 */
PG_FUNCTION_INFO_V1(idem_canonical_text);
Datum
idem_canonical_text(PG_FUNCTION_ARGS)
{
	CanonicalMode mode = idem_canonical_mode(PG_GETARG_TEXT_PP(1));
	size_t		len;
	const char *utf8 = utf8_from_text(PG_GETARG_TEXT_PP(0), &len);

	PG_RETURN_TEXT_P(canonical_utf8(utf8, len, mode));
}

/*
 * idem_canonical(body bytea, mode text DEFAULT 'exact') -> text
 *
 * The same for the bytes of JSON text, which are UTF-8 whatever the encoding of
 * the database.
 */
PG_FUNCTION_INFO_V1(idem_canonical_bytea);
Datum
idem_canonical_bytea(PG_FUNCTION_ARGS)
{
	bytea	   *body = PG_GETARG_BYTEA_PP(0);
	CanonicalMode mode = idem_canonical_mode(PG_GETARG_TEXT_PP(1));

	PG_RETURN_TEXT_P(canonical_utf8(VARDATA_ANY(body), VARSIZE_ANY_EXHDR(body), mode));
}
