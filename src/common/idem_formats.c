/*-------------------------------------------------------------------------
 *
 * idem_formats.c
 *		Whether a text has the form that a standard prescribes: a URI reference,
 *		a time, a media type.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "idem_formats.h"

#define DIGITS			"0123456789"
#define LETTERS			"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
#define HEX_DIGITS		DIGITS "abcdefABCDEF"

/* How many characters at the beginning of a text are in a set. */
static int
span(const char *s, int len, const char *set)
{
	int			n = 0;

	while (n < len && s[n] != '\0' && strchr(set, s[n]) != NULL)
		n++;
	return n;
}

/* How long the part of a URI is that has these characters, or others as %XX. */
static int
uri_span(const char *s, int len, const char *set)
{
	int			n = 0;

	for (;;)
	{
		n += span(s + n, len - n, set);
		if (len - n < 3 || s[n] != '%' || span(s + n + 1, 2, HEX_DIGITS) != 2)
			return n;
		n += 3;
	}
}

#define URI_CHARS		LETTERS DIGITS "-._~!$&'()*+,;="

/*
 * How long the authority of a URI is (RFC 3986, section 3.2); -1: malformed.  It is
 * empty only before a path.
 */
static int
authority_span(const char *s, int len)
{
	int			n = uri_span(s, len, URI_CHARS ":@");

	if (n < len && s[n] == '[' && (n == 0 || s[n - 1] == '@'))
	{
		n++;
		n += span(s + n, len - n, HEX_DIGITS ":.");
		if (n == len || s[n] != ']')
			return -1;
		n++;
		n += span(s + n, len - n, ":" DIGITS);
		if (n < len && span(s + n, 1, "/?#") == 0)
			return -1;
	}
	return n > 0 || span(s, len, "/") > 0 ? n : -1;
}

/* Whether a text is a URI reference (RFC 3986, section 4.1) that names something. */
bool
idem_uri_reference_valid(const char *s, int len)
{
	int			n = span(s, len, LETTERS DIGITS "+-.");
	int			authority;

	if (n < len && s[n] == ':' && span(s, 1, LETTERS) == 1)
		n++;					/* behind the scheme */
	else
	{
		/* a colon in the first segment would make a scheme of what is before it */
		n = uri_span(s, len, URI_CHARS "@");
		if (n < len && s[n] == ':')
			return false;
		n = 0;
	}
	if (len - n >= 2 && s[n] == '/' && s[n + 1] == '/')
	{
		authority = authority_span(s + n + 2, len - n - 2);
		if (authority < 0)
			return false;
		n += 2 + authority;
	}
	else if (n == len)
		return false;
	n += uri_span(s + n, len - n, URI_CHARS ":@/");
	if (n < len && s[n] == '?')
	{
		n++;
		n += uri_span(s + n, len - n, URI_CHARS ":@/?");
	}
	if (n < len && s[n] == '#')
	{
		n++;
		n += uri_span(s + n, len - n, URI_CHARS ":@/?");
	}
	return n == len;
}

/* Whether a text has the form of a time in RFC 3339, section 5.6. */
bool
idem_time_valid(const char *s, int len)
{
	static const char form[] = "0000-00-00T00:00:00";
	int			n;

	for (n = 0; form[n] != '\0'; n++)
		if (n == len || (form[n] == '0' ? span(s + n, 1, DIGITS) != 1 : s[n] != form[n]))
			return false;
	if (n < len && s[n] == '.')
	{
		int			fraction = span(s + n + 1, len - n - 1, DIGITS);

		if (fraction == 0)
			return false;
		n += 1 + fraction;
	}
	if (len - n == 1)
		return s[n] == 'Z';
	return len - n == 6 && (s[n] == '+' || s[n] == '-') && s[n + 3] == ':' &&
		span(s + n + 1, 2, DIGITS) == 2 && span(s + n + 4, 2, DIGITS) == 2;
}

/*
 * Whether a text begins with a media type (RFC 2045, section 5.1).  Those of
 * CloudEvents itself would say that the value is a whole event, with another id.
 */
bool
idem_media_type_valid(const char *s, int len)
{
	static const char token[] = LETTERS DIGITS "!#$%&'*+-.^_`{|}~";
	static const char whole_event[] = "application/cloudevents";
	int			type = span(s, len, token);
	int			n = type + 1;

	if (type == 0 || type == len || s[type] != '/')
		return false;
	n += span(s + n, len - n, token);
	return n > type + 1 && (n == len || s[n] == ';' || s[n] == ' ') &&
		(n < (int) strlen(whole_event) || pg_strncasecmp(s, whole_event, strlen(whole_event)) != 0);
}
