/*-------------------------------------------------------------------------
 *
 * server/convert.c
 *		The columns of a row of the outbox, as the bytes that event.c takes.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/detoast.h"
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/jsonb.h"
#include "utils/timestamp.h"
#include "utils/uuid.h"

#include "common/compat.h"
#include "common/idem_shared.h"
#include "convert.h"
#include "json.h"
#include "rules/rules.h"

/* Text in UTF-8, whatever the database's encoding is. */
static RelayBytes
utf8_bytes(const char *s, int len)
{
	const char *utf8 = pg_server_to_any(s, len, PG_UTF8);

	return bytes_of(utf8, utf8 == s ? len : (int) strlen(utf8));
}

static RelayBytes
text_column(const Datum *values, const bool *nulls, RelayColumn column)
{
	text	   *t;

	if (nulls[column])
		return bytes_of(NULL, 0);
	t = DatumGetTextPP(values[column]);
	return utf8_bytes(VARDATA_ANY(t), VARSIZE_ANY_EXHDR(t));
}

/*
 * Makes the value of the record: the JSON as text, or the bytes as they are, or none.  False: the
 * text is over the limit.
 */
static bool
make_value(const Datum *values, const bool *nulls, int limit, RelayBytes *value)
{
	*value = bytes_of(NULL, 0);
	if (!nulls[COL_PAYLOAD] && !nulls[COL_PAYLOAD_BYTES])
		relay_host_raise(RELAY_INVALID_VALUE, RELAY_TWO_PAYLOADS);
	if (!nulls[COL_PAYLOAD])
	{
		StringInfoData json;

		initStringInfo(&json);
		if (!relay_json_text(&json, DatumGetJsonbP(values[COL_PAYLOAD]), limit))
			return false;
		*value = utf8_bytes(json.data, json.len);
	}
	else if (!nulls[COL_PAYLOAD_BYTES])
	{
		bytea	   *b = DatumGetByteaPP(values[COL_PAYLOAD_BYTES]);

		*value = bytes_of(VARDATA_ANY(b), VARSIZE_ANY_EXHDR(b));
	}
	return true;
}

/* Whether a token can be part of [[name, value or null], ...].  depth: the arrays that are open after it. */
static bool
fits_headers(JsonbIteratorToken token, const JsonbValue *v, int depth, bool is_name)
{
	if (token == WJB_BEGIN_ARRAY)
		return depth == 1 || (depth == 2 && v->val.array.nElems == 2);
	if (token == WJB_ELEM)
		return depth == 2 && (v->type == jbvString || (v->type == jbvNull && !is_name));
	return token == WJB_END_ARRAY;
}

/* Lists the row's own headers.  Raises an error if they are malformed. */
static void
own_headers(RelayEvent *event, Jsonb *headers)
{
	JsonbIterator *it = JsonbIteratorInit(&headers->root);
	JsonbIteratorToken token;
	JsonbValue	v;
	bool		is_name = true;
	int			depth = 0;

	event->headers = palloc(sizeof(RelayHeader) * JB_ROOT_COUNT(headers));
	while ((token = JsonbIteratorNext(&it, &v, false)) != WJB_DONE)
	{
		depth += (token == WJB_BEGIN_ARRAY) - (token == WJB_END_ARRAY);
		if (!fits_headers(token, &v, depth, is_name))
			relay_host_raise(RELAY_INVALID_VALUE, RELAY_MALFORMED_HEADERS);
		if (token != WJB_ELEM)
			continue;
		if (is_name)
			event->headers[event->nheaders].name = utf8_bytes(v.val.string.val, v.val.string.len);
		else
			event->headers[event->nheaders++].value = v.type == jbvNull ? bytes_of(NULL, 0) : utf8_bytes(v.val.string.val, v.val.string.len);
		is_name = !is_name;
	}
}

/* The uncompressed size of a column, without fetching its value. */
static int64
column_bytes(const Datum *values, const bool *nulls, RelayColumn column)
{
	return nulls[column] ? 0 : (int64) toast_raw_datum_size(values[column]);
}

/*
 * Estimates the size of the record of a row.  The text of a jsonb may be larger or smaller than
 * the jsonb, but a larger jsonb takes longer to convert.
 */
int
relay_convert_guess(const Datum *values, const bool *nulls)
{
	int64		bytes = RELAY_ROW_OVERHEAD;

	for (int column = COL_PARTITION_KEY; column <= COL_HEADERS; column++)
		bytes += column_bytes(values, nulls, (RelayColumn) column);
	return (int) Min(bytes, PG_INT32_MAX);
}

/* The key of the record.  Raises an error if it has no UTF-8 form. */
RelayBytes
relay_convert_key(const Datum *values, const bool *nulls)
{
	return text_column(values, nulls, COL_PARTITION_KEY);
}

/*
 * Fills an event, which then points into the row and into the current memory context.  False: the text of
 * its payload has more bytes than the limit.  Raises an error if the row is malformed, or if a
 * character has no UTF-8 form.
 */
bool
relay_convert(const Datum *values, const bool *nulls, int limit, RelayEvent *event)
{
	if (!make_value(values, nulls, limit, &event->value))
		return false;
	event->is_json = !nulls[COL_PAYLOAD];
	event->created_at = DatumGetTimestampTz(values[COL_CREATED_AT]);
	event->type = text_column(values, nulls, COL_EVENT_TYPE);
	event->subject = text_column(values, nulls, COL_AGGREGATE_ID);
	event->nheaders = 0;
	if (!nulls[COL_HEADERS])
		own_headers(event, DatumGetJsonbP(values[COL_HEADERS]));
	return true;
}
