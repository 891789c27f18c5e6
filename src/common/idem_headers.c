/*-------------------------------------------------------------------------
 *
 * idem_headers.c
 *		Lists of headers: [[name, value], ...].
 *
 * An array of pairs and not an object: the order and repeated names matter.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "fmgr.h"
#include "miscadmin.h"
#include "utils/fmgrprotos.h"
#include "utils/json.h"

#include "compat.h"
#include "idem_args.h"
#include "idem_errors.h"
#include "idem_headers.h"
#include "idem_limit.h"

/* what a token of HTTP may have beside letters and digits (RFC 9110, section 5.6.2) */
#define TOKEN_MARKS		"!#$%&'*+-.^_`|~"

/* Adds a pair to the text of a list.  A value that is neither a string nor null becomes one that every check refuses. */
static void
append_pair(StringInfo list, const JsonbValue *name, const JsonbValue *value)
{
	CHECK_FOR_INTERRUPTS();
	appendStringInfoString(list, list->len > 1 ? ",[" : "[");
	escape_json(list, pnstrdup(name->val.string.val, name->val.string.len));
	appendStringInfoChar(list, ',');
	if (value->type == jbvString)
		escape_json(list, pnstrdup(value->val.string.val, value->val.string.len));
	else
		appendStringInfoString(list, value->type == jbvNull ? "null" : "false");
	appendStringInfoChar(list, ']');
	idem_limit_size("headers", list->len);	/* a name is repeated for each of its values */
}

/*
 * The bytes that the names of {name: [value, ...]} take in the list of pairs, which repeats a name for each value.
 * Raises 54000 if they alone exceed idem.max_input_bytes.
 */
int64
idem_repeated_names_size(Jsonb *headers)
{
	int64		size = 0;
	JsonbIterator *members = JsonbIteratorInit(&headers->root);
	JsonbValue	name;
	JsonbValue	value;

	(void) JsonbIteratorNext(&members, &name, true);
	while (JsonbIteratorNext(&members, &name, true) == WJB_KEY)
	{
		CHECK_FOR_INTERRUPTS();
		(void) JsonbIteratorNext(&members, &value, true);
		if (value.type == jbvBinary && JsonContainerIsArray(value.val.binary.data))
			size += (int64) name.val.string.len * JsonContainerSize(value.val.binary.data);
	}
	idem_limit_size("headers", size);
	return size;
}

/* The list for headers that are given as {name: value} or {name: [value, ...]}; anything else as it is. */
Jsonb *
idem_header_pairs(Jsonb *headers)
{
	StringInfoData list;
	JsonbIterator *members;
	JsonbValue	name;
	JsonbValue	value;

	if (!JB_ROOT_IS_OBJECT(headers))
		return headers;
	(void) idem_repeated_names_size(headers);
	initStringInfo(&list);
	appendStringInfoChar(&list, '[');
	members = JsonbIteratorInit(&headers->root);
	(void) JsonbIteratorNext(&members, &name, true);
	while (JsonbIteratorNext(&members, &name, true) == WJB_KEY)
	{
		(void) JsonbIteratorNext(&members, &value, true);
		if (value.type == jbvBinary && JsonContainerIsArray(value.val.binary.data))
			for (uint32 i = 0; i < JsonContainerSize(value.val.binary.data); i++)
				append_pair(&list, &name, getIthJsonbValueFromContainer(value.val.binary.data, i));
		else
			append_pair(&list, &name, &value);
	}
	appendStringInfoChar(&list, ']');
	idem_limit_json_text("headers", list.data, list.len);
	return DatumGetJsonbP(DirectFunctionCall1(jsonb_in, CStringGetDatum(list.data)));
}

/* How many elements the list has; -1: it is no list. */
static int
count_headers(Jsonb *headers)
{
	return JB_ROOT_IS_ARRAY(headers) && !JB_ROOT_IS_SCALAR(headers) ? (int) JB_ROOT_COUNT(headers) : -1;
}

/* Reads an element of the list; false: it is not [name, value] with a string for a name. */
static bool
read_pair(Jsonb *headers, int i, JsonbValue **name, JsonbValue **value)
{
	JsonbValue *pair = getIthJsonbValueFromContainer(&headers->root, i);

	CHECK_FOR_INTERRUPTS();
	if (pair->type != jbvBinary || !JsonContainerIsArray(pair->val.binary.data) ||
		JsonContainerSize(pair->val.binary.data) != 2)
		return false;
	*name = getIthJsonbValueFromContainer(pair->val.binary.data, 0);
	*value = getIthJsonbValueFromContainer(pair->val.binary.data, 1);
	return (*name)->type == jbvString;
}

/*
 * Whether a list of headers of an event has the form [[name, value], ...], with names of
 * one character or more and values that are strings or null.
 */
bool
idem_headers_ok(Jsonb *headers)
{
	int			n = count_headers(headers);
	JsonbValue *name;
	JsonbValue *value;

	for (int i = 0; i < n; i++)
		if (!read_pair(headers, i, &name, &value) || name->val.string.len == 0 ||
			(value->type != jbvString && value->type != jbvNull))
			return false;
	return n >= 0;
}

/* Whether a string is a token of HTTP: nothing else can be the name of a header. */
static bool
is_token(const JsonbValue *string)
{
	for (int i = 0; i < string->val.string.len; i++)
	{
		char		c = string->val.string.val[i];

		if (!((c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
			  strchr(TOKEN_MARKS, c) != NULL))
			return false;
	}
	return string->val.string.len > 0;
}

/* Whether a string could end a header line early, or hide in it. */
static bool
has_control_character(const JsonbValue *string)
{
	for (int i = 0; i < string->val.string.len; i++)
	{
		unsigned char c = string->val.string.val[i];

		if ((c < 0x20 && c != '\t') || c == 0x7f)
			return true;
	}
	return false;
}

/*
 * Refuses (22023) headers that no HTTP answer can have.  They are a list [[name, value],
 * ...] of strings, names are tokens, and values have no control characters.  Values are
 * not told, since they may be confidential.
 */
void
idem_check_http_headers(Jsonb *headers)
{
	int			n = count_headers(headers);
	JsonbValue *name;
	JsonbValue *value;

	for (int i = 0; i < n; i++)
	{
		if (!read_pair(headers, i, &name, &value) || value->type != jbvString)
		{
			n = -1;
			break;
		}
		if (!is_token(name))
			ereport(ERROR,
					(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument("headers"),
					 errmsg("\"%s\" is not the name of an HTTP header",
							idem_excerpt(name->val.string.val, name->val.string.len)),
					 errdetail("A name can have only letters, digits and %s (RFC 9110, section 5.6.2).", TOKEN_MARKS),
					 errhint("Give names without blanks and colons, such as content-type.")));
		if (has_control_character(value))
			ereport(ERROR,
					(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument("headers"),
					 errmsg("the value of header \"%s\" has a control character",
							idem_excerpt(name->val.string.val, name->val.string.len)),
					 errhint("Encode it, or leave it out: a line feed would end the header.")));
	}
	if (n < 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument("headers"),
				 errmsg("headers are not a list of pairs"),
				 errhint("Give [[\"name\", \"value\"], ...], in which both are strings.")));
}
