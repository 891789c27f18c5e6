/*-------------------------------------------------------------------------
 *
 * idem_cloudevents.c
 *		Which headers an event may have besides those that the relay writes.
 *
 * The relay writes the attributes of an event as headers, as CloudEvents 1.0.2 says: in the binary
 * mode of its Kafka protocol binding (section 3.2).  The event's own headers may replace some of
 * them, and add others.  If two headers have the same name, libraries take the last one, and many
 * ignore case.  So each attribute may be there only once, and its name has only lower-case letters
 * and digits.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "mb/pg_wchar.h"
#include "miscadmin.h"

#include "common/compat.h"
#include "idem_cloudevents.h"
#include "common/idem_errors.h"
#include "common/idem_formats.h"

#define PREFIX			"ce_"
#define PREFIX_LEN		((int) strlen(PREFIX))

/* the attribute datacontenttype (section 3.2.1) */
#define CONTENT_TYPE	"content-type"

/* most bytes of a name that a message shows */
#define SHOWN_BYTES		64

static bool
text_valid(const char *s, int len)
{
	(void) s;
	return len > 0;
}

/* Attributes that only the relay writes. */
static const struct
{
	const char *name;
	const char *hint;
}			reserved[] = {
	{"ce_id", "The relay writes this header, with the id of the event. Leave it out, also when you copy the headers of another event."},
	{"ce_specversion", "The relay writes this header. Leave it out, also when you copy the headers of another event."},
	{"ce_datacontenttype", "Give the media type as the header content-type."},
	{"ce_data", "Give the data as payload or payload_bytes."},
};

/* Headers whose values have a form, and that form in words. */
static const struct
{
	const char *name;
	bool		(*valid) (const char *s, int len);
	const char *form;
}			formed[] = {
	{"ce_type", text_valid, "a text that is not empty"},
	{"ce_subject", text_valid, "a text that is not empty"},
	{"ce_source", idem_uri_reference_valid, "a URI reference, for example /shop/orders"},
	{"ce_dataschema", idem_uri_reference_valid, "a URI, for example https://example.com/order.json"},
	{"ce_time", idem_time_valid, "a time in the form of RFC 3339, for example 2026-11-30T12:00:00Z"},
	{CONTENT_TYPE, idem_media_type_valid, "the media type of the value, for example application/json, and not application/cloudevents"},
};

static bool
is_name(const JsonbValue *name, const char *wanted)
{
	return name->val.string.len == (int) strlen(wanted) &&
		pg_strncasecmp(name->val.string.val, wanted, strlen(wanted)) == 0;
}

/* Whether libraries may take a header for an attribute. */
static bool
is_attribute(const JsonbValue *name)
{
	/* most names are done with here */
	if (name->val.string.val[0] != 'c' && name->val.string.val[0] != 'C')
		return false;
	return is_name(name, CONTENT_TYPE) ||
		(name->val.string.len >= PREFIX_LEN && pg_strncasecmp(name->val.string.val, PREFIX, PREFIX_LEN) == 0);
}

/* A name as messages show it. */
static char *
shown(const JsonbValue *name)
{
	return pnstrdup(name->val.string.val,
					pg_mbcliplen(name->val.string.val, name->val.string.len, SHOWN_BYTES));
}

/* Whether an attribute may be named so, without the prefix (CloudEvents 1.0.2, section 3.1). */
static bool
name_valid(const char *s, int len)
{
	for (int i = 0; i < len; i++)
		if (!((s[i] >= 'a' && s[i] <= 'z') || (s[i] >= '0' && s[i] <= '9')))
			return false;
	return len > 0;
}

static void
check_name(int sqlstate, const JsonbValue *name)
{
	if (is_name(name, CONTENT_TYPE))
		return;
	for (int i = 0; i < (int) lengthof(reserved); i++)
		if (is_name(name, reserved[i].name))
			ereport(ERROR,
					(errcode(sqlstate), errargument("headers"),
					 errmsg("headers must not contain \"%s\"", shown(name)),
					 errhint("%s", reserved[i].hint)));
	if (strncmp(name->val.string.val, PREFIX, PREFIX_LEN) != 0 ||
		!name_valid(name->val.string.val + PREFIX_LEN, name->val.string.len - PREFIX_LEN))
		ereport(ERROR,
				(errcode(sqlstate), errargument("headers"),
				 errmsg("headers contain \"%s\", which is not the name of a CloudEvents attribute", shown(name)),
				 errhint("After ce_, use only lower-case letters and digits. Or use a name that does not begin with ce_ or CE_.")));
}

static void
check_value(int sqlstate, const JsonbValue *name, const JsonbValue *value)
{
	const char *form = NULL;

	for (int i = 0; i < (int) lengthof(formed); i++)
		if (is_name(name, formed[i].name) &&
			(value->type == jbvNull || !formed[i].valid(value->val.string.val, value->val.string.len)))
			form = formed[i].form;
	if (form == NULL && value->type == jbvNull)
		form = "a text, or leave the header out";
	if (form != NULL)
		ereport(ERROR,
				(errcode(sqlstate), errargument("headers"),
				 errmsg("the value of \"%s\" in headers is malformed", shown(name)),
				 errhint("Give %s.", form)));
}

static int
compare_names(const void *a, const void *b)
{
	const JsonbValue *left = a;
	const JsonbValue *right = b;

	if (left->val.string.len != right->val.string.len)
		return left->val.string.len < right->val.string.len ? -1 : 1;
	return pg_strncasecmp(left->val.string.val, right->val.string.val, left->val.string.len);
}

/*
 * Refuses headers that would make the record something else than the event that it
 * is, or that libraries for CloudEvents don't take: an id, malformed names and
 * values, two of one name.  The list has the form [[name, value], ...].  Headers
 * that are no attributes may have any names, any values, and any number of times.
 */
void
idem_check_attributes(int sqlstate, Jsonb *headers)
{
	int			nheaders = JB_ROOT_COUNT(headers);
	JsonbValue *names = palloc(sizeof(JsonbValue) * nheaders);
	int			n = 0;

	for (int i = 0; i < nheaders; i++)
	{
		JsonbValue *pair = getIthJsonbValueFromContainer(&headers->root, i);
		JsonbValue *name = getIthJsonbValueFromContainer(pair->val.binary.data, 0);

		CHECK_FOR_INTERRUPTS();
		if (!is_attribute(name))
			continue;
		check_name(sqlstate, name);
		check_value(sqlstate, name, getIthJsonbValueFromContainer(pair->val.binary.data, 1));
		names[n++] = *name;
	}

	qsort(names, n, sizeof(JsonbValue), compare_names);
	for (int i = 1; i < n; i++)
		if (compare_names(&names[i - 1], &names[i]) == 0)
			ereport(ERROR,
					(errcode(sqlstate), errargument("headers"),
					 errmsg("headers contain \"%s\" twice", shown(&names[i])),
					 errhint("An event has each attribute once. Give the header once.")));
	pfree(names);
}
