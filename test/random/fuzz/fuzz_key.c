/*
 * fuzz_key.c
 *		Any text as an Idempotency-Key header, against "Keys and ids" of docs/reference.md.
 *
 * The name of a key is what the client meant: the key without quotes and escapes.
 */
/* NOLINTNEXTLINE(bugprone-suspicious-include): the reader is static */
#include "../../../src/record/idem_key.c"

#include <assert.h>
#include <ctype.h>

#include "mb/pg_wchar.h"

#include "server.h"

#define LONGEST_NAME	255

int			LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* No record is stored. */
bool
record_look(RecordKey *key, RecordRow *row)
{
	return false;
}

bool
record_same_bytes(const bytea *a, const bytea *b)
{
	return a != NULL && b != NULL && strcmp(text_to_cstring(a), text_to_cstring(b)) == 0;
}

static text *
key_of_claim(text *header)
{
	return record_key_read(cstring_to_text("principal"), header, true).idempotency_key;
}

/* NULL: refused. */
static char *
read_with(text *(*reader) (text *), const char *header)
{
	text	   *key = server_try(reader, cstring_to_text(header));

	if (key == NULL)
		return NULL;
	assert(memchr(VARDATA_ANY(key), '\0', VARSIZE_ANY_EXHDR(key)) == NULL);
	return text_to_cstring(key);
}

static bool
reads_as(const char *header, const char *expected)
{
	char	   *key = read_with(idem_key_read, header);

	return key == NULL || expected == NULL ? key == expected : strcmp(key, expected) == 0;
}

static char *
joined(const char *a, const char *b, const char *c)
{
	char	   *result = palloc(strlen(a) + strlen(b) + strlen(c) + 1);

	sprintf(result, "%s%s%s", a, b, c);
	return result;
}

static char *
quoted(const char *name)
{
	char	   *escaped = palloc(2 * strlen(name) + 1);
	char	   *out = escaped;

	for (; *name != '\0'; name++)
	{
		if (*name == '"' || *name == '\\')
			*out++ = '\\';
		*out++ = *name;
	}
	*out = '\0';
	return joined("\"", escaped, "\"");
}

static char *
name_of(const char *key)
{
	char	   *name = joined(key, "", "");
	char	   *out = name;

	if (*key != '"')
		return name;
	for (key++; *key != '"'; key++)
	{
		key += *key == '\\';
		assert(*key != '\0');
		*out++ = *key;
	}
	assert(key[1] == '\0');
	*out = '\0';
	return name;
}

static bool
is_printable_ascii(const char *s)
{
	while (*s >= ' ' && *s <= '~')
		s++;
	return *s == '\0';
}

static bool
is_uuid_text(const char *s)
{
	const char *form = "xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx";

	for (; *form != '\0'; form++, s++)
		if (*form == 'x' ? !isxdigit((unsigned char) *s) : *s != '-')
			return false;
	return *s == '\0';
}

/* The name as it is stored: a UUID has small letters. */
static char *
folded(const char *name)
{
	char	   *result = joined(name, "", "");

	if (is_uuid_text(name))
		for (char *c = result; *c != '\0'; c++)
			*c = tolower((unsigned char) *c);
	return result;
}

static bool
is_allowed(const char *name)
{
	static const char *const missing_values[] = {
		"null", "undefined", "None", "nil", "NaN", "<nil>", "(null)", "[object Object]", "[object Promise]",
		"00000000-0000-0000-0000-000000000000"
	};
	bool		utf8 = server_encoding == PG_UTF8;
	int			characters = 0;

	for (size_t i = 0; i < lengthof(missing_values); i++)
		if (strcmp(name, missing_values[i]) == 0)
			return false;
	for (const unsigned char *c = (const unsigned char *) name; *c != '\0'; c++)
	{
		if (*c < ' ' || *c == 0x7f || (utf8 && c[0] == 0xc2 && c[1] <= 0x9f))
			return false;
		characters += !utf8 || (*c & 0xc0) != 0x80;
	}
	return characters <= LONGEST_NAME && name[strspn(name, " ")] != '\0';
}

static char *
trimmed(const char *header)
{
	char	   *result = joined(header + strspn(header, " \t"), "", "");

	for (size_t n = strlen(result); n > 0 && strchr(" \t", result[n - 1]) != NULL; n--)
		result[n - 1] = '\0';
	return result;
}

/* A header without quotes is its own key, or is refused for a documented reason. */
static void
check_bare(const char *header)
{
	assert(reads_as(header, is_allowed(header) && strchr(header, ',') == NULL ? folded(header) : NULL));
}

/* An accepted header with quotes spells the name of its key, and only parameters follow. */
static void
check_quoted(const char *header, const char *name)
{
	char	   *spelling = quoted(name);
	size_t		len = strlen(spelling);

	assert(is_printable_ascii(header));
	assert((is_uuid_text(name) ? strncasecmp : strncmp) (header, spelling, len) == 0);
	assert(header[len] == '\0' || header[len] == ';');
}

/* Quotes carry each allowed name of ASCII characters, and no other. */
static void
check_as_name(const char *name)
{
	char	   *key = read_with(idem_key_read, quoted(name));

	assert((key != NULL) == (is_printable_ascii(name) && is_allowed(name)));
	assert(key == NULL || strcmp(name_of(key), folded(name)) == 0);
}

static void
check_as_header(const char *header)
{
	char	   *key = read_with(idem_key_read, header);
	char	   *core = trimmed(header);
	char	   *name;

	assert(reads_as(header, read_with(key_of_claim, header)));
	assert(reads_as(joined(" \t", header, "\t "), key));
	if (*core != '"')
		check_bare(core);
	if (key == NULL)
		return;

	name = name_of(key);
	assert(is_allowed(name));
	assert(reads_as(key, key));
	assert(reads_as(joined(header, ", ", header), NULL));
	if (*core == '"')
		check_quoted(core, name);
	if (is_printable_ascii(name))
	{
		assert(reads_as(quoted(name), key));
		assert(reads_as(joined(quoted(name), ";v=1", "; w=\"a, \\\"b\";x"), key));
	}
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const int encodings[] = {PG_UTF8, PG_LATIN1};

	for (size_t i = 0; i < lengthof(encodings); i++)
	{
		char	   *input;

		/* a server lets in no other text, and none with a zero byte */
		if (pg_encoding_verifymbstr(encodings[i], (const char *) data, size) != (int) size)
			continue;
		server_encoding = encodings[i];
		input = text_to_cstring(cstring_to_text_with_len((const char *) data, size));
		check_as_header(input);
		check_as_name(input);
		server_reset();
	}
	return 0;
}
