/*-------------------------------------------------------------------------
 *
 * server/json.c
 *		The text of a jsonb, byte for byte as jsonb::text.
 *
 * The server's own function looks at each character of a string by itself, which would be the
 * largest cost of a row.  It also has no limit: a number like 1e131071 takes a few bytes in the
 * table, and 131,072 as text.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/builtins.h"
#include "utils/fmgrprotos.h"

#include "common/compat.h"
#include "json.h"

#define EACH_BYTE(value)	(UINT64CONST(0x0101010101010101) * (value))
#define HIGH_BITS			EACH_BYTE(0x80)

/* Whether one of eight bytes is less than n, which is at most 128. */
static inline bool
has_less(uint64 word, uint64 n)
{
	return ((word - EACH_BYTE(n)) & ~word & HIGH_BITS) != 0;
}

static inline bool
has_byte(uint64 word, uint8 byte)
{
	return has_less(word ^ EACH_BYTE(byte), 1);
}

static inline bool
is_plain(char c)
{
	return (unsigned char) c >= ' ' && c != '"' && c != '\\';
}

/* How many characters at the start need no escape. */
static int
plain_length(const char *s, int len)
{
	int			i = 0;

	for (; i + 8 <= len; i += 8)
	{
		uint64		word;

		memcpy(&word, s + i, 8);
		if (has_less(word, ' ') || has_byte(word, '"') || has_byte(word, '\\'))
			break;
	}
	while (i < len && is_plain(s[i]))
		i++;
	return i;
}

static void
append_escape(StringInfo out, char c)
{
	switch (c)
	{
		case '\b':
			appendStringInfoString(out, "\\b");
			break;
		case '\f':
			appendStringInfoString(out, "\\f");
			break;
		case '\n':
			appendStringInfoString(out, "\\n");
			break;
		case '\r':
			appendStringInfoString(out, "\\r");
			break;
		case '\t':
			appendStringInfoString(out, "\\t");
			break;
		case '"':
		case '\\':
			appendStringInfoChar(out, '\\');
			appendStringInfoChar(out, c);
			break;
		default:
			appendStringInfo(out, "\\u%04x", (unsigned char) c);
	}
}

static void
append_string(StringInfo out, const char *s, int len)
{
	appendStringInfoChar(out, '"');
	while (len > 0)
	{
		int			plain = plain_length(s, len);

		appendBinaryStringInfo(out, s, plain);
		s += plain;
		len -= plain;
		if (len > 0)
		{
			append_escape(out, *s++);
			len--;
		}
	}
	appendStringInfoChar(out, '"');
}

static void
append_scalar(StringInfo out, const JsonbValue *v)
{
	switch (v->type)
	{
		case jbvNull:
			appendStringInfoString(out, "null");
			break;
		case jbvBool:
			appendStringInfoString(out, v->val.boolean ? "true" : "false");
			break;
		case jbvNumeric:
			appendStringInfoString(out, DatumGetCString(DirectFunctionCall1(numeric_out,
																			NumericGetDatum(v->val.numeric))));
			break;
		case jbvString:
			append_string(out, v->val.string.val, v->val.string.len);
			break;
		default:
			elog(ERROR, "unknown type of a jsonb value: %d", (int) v->type);
	}
}

/* Whether the text so far and a string that comes next are within the limit. */
static bool
has_room(StringInfo out, JsonbIteratorToken token, const JsonbValue *v, int limit)
{
	bool		is_string = token == WJB_KEY || ((token == WJB_VALUE || token == WJB_ELEM) && v->type == jbvString);

	return out->len <= limit - (is_string ? v->val.string.len : 0);
}

/* Appends the text of a jsonb; false: it has more bytes than the limit, and was not finished. */
bool
relay_json_text(StringInfo out, Jsonb *jb, int limit)
{
	JsonbIterator *it = JsonbIteratorInit(&jb->root);
	JsonbIteratorToken token;
	JsonbValue	v;
	bool		scalar = false; /* the jsonb is a scalar: its array is not written */
	bool		first = true;	/* no comma before the next element */

	/* many small numbers take less room as text than in the table */
	enlargeStringInfo(out, Min(VARSIZE(jb) + VARSIZE(jb) / 4, (Size) limit));
	while ((token = JsonbIteratorNext(&it, &v, false)) != WJB_DONE)
	{
		bool		ends = token == WJB_END_ARRAY || token == WJB_END_OBJECT;

		if (!has_room(out, token, &v, limit))
			return false;
		if (!first && !ends)
			appendStringInfoString(out, ", ");
		first = false;
		switch (token)
		{
			case WJB_BEGIN_ARRAY:
				scalar = v.val.array.rawScalar;
				if (!scalar)
					appendStringInfoChar(out, '[');
				first = true;
				break;
			case WJB_END_ARRAY:
				if (!scalar)
					appendStringInfoChar(out, ']');
				break;
			case WJB_BEGIN_OBJECT:
				appendStringInfoChar(out, '{');
				first = true;
				break;
			case WJB_END_OBJECT:
				appendStringInfoChar(out, '}');
				break;
			case WJB_KEY:
				append_string(out, v.val.string.val, v.val.string.len);
				appendStringInfoString(out, ": ");
				first = true;	/* its value comes next */
				break;
			default:
				append_scalar(out, &v);
		}
	}
	return out->len <= limit;
}
