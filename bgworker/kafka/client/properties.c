/*-------------------------------------------------------------------------
 *
 * kafka/client/properties.c
 *		The syntax of idem.kafka_config_file: Java's properties, with sections.
 *
 * In librdkafka's files a backslash is an ordinary character, and passwords have them.  So it continues
 * no credential, and is an escape only in the two properties where Java's tools write one.
 *
 *-------------------------------------------------------------------------
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "properties.h"

#define BLANKS	" \t\f\v"

static char *
skip_blanks(char *text)
{
	return text + strspn(text, BLANKS);
}

static char *
trim(char *text)
{
	char	   *end = text + strlen(text);

	while (end > text && strchr(BLANKS, end[-1]) != NULL)
		*--end = '\0';
	return skip_blanks(text);
}

static char *
take_line(PropertyReader *reader)
{
	char	   *text = reader->rest;
	char	   *end = text + strcspn(text, "\r\n");

	reader->rest = end;
	if (*reader->rest == '\r')
		reader->rest++;
	if (*reader->rest == '\n')
		reader->rest++;
	reader->lines++;
	*end = '\0';
	/* a byte order mark; files that were joined have several */
	return trim(strncmp(text, "\xEF\xBB\xBF", 3) == 0 ? text + 3 : text);
}

/*
 * Appends the lines that continue a value.  False: a stray backslash would swallow a section, or
 * put a secret into a value that is shown.
 */
static bool
join_lines(PropertyReader *reader, char *value)
{
	size_t		len = strlen(value);

	while (len > 0 && value[len - 1] == '\\')
	{
		const char *next = take_line(reader);

		value += len - 1;
		len = strlen(next);
		if (next[0] == '[' && next[len - 1] == ']')
			return false;
		if (strncmp(next, "sasl.", 5) == 0 || strncmp(next, "ssl.", 4) == 0)
			return false;
		memmove(value, next, len + 1);
	}
	return true;
}

/* Writes a code point below 0x10000 in UTF-8, and returns where it ends. */
static char *
put_utf8(char *to, long code)
{
	if (code < 0x80)
		*to++ = (char) code;
	else if (code < 0x800)
	{
		*to++ = (char) (0xC0 | code >> 6);
		*to++ = (char) (0x80 | (code & 0x3F));
	}
	else
	{
		*to++ = (char) (0xE0 | code >> 12);
		*to++ = (char) (0x80 | (code >> 6 & 0x3F));
		*to++ = (char) (0x80 | (code & 0x3F));
	}
	return to;
}

/* Replaces Java's escapes.  False: one is malformed, or stands for a control character or a surrogate. */
static bool
unescape(char *text)
{
	char	   *to = text;

	for (; *text != '\0'; text++)
	{
		char		hex[5] = "";
		long		code;
		bool		escaped = *text == '\\';

		if (escaped)
			text++;
		if (!escaped || strchr("tnrfu", *text) == NULL)
		{
			*to++ = *text;
			continue;
		}
		if (*text != 'u' || strspn(text + 1, "0123456789abcdefABCDEF") < 4)
			return false;
		memcpy(hex, text + 1, 4);
		code = strtol(hex, NULL, 16);
		text += 4;
		if (code < ' ' || (code >= 0xD800 && code <= 0xDFFF))
			return false;
		to = put_utf8(to, code);
	}
	*to = '\0';
	return true;
}

static bool
is_credential(const char *name)
{
	return strstr(name, "username") != NULL || strstr(name, "password") != NULL || strstr(name, "secret") != NULL;
}

/* Also for properties that idem ignores, such as the login of a schema registry. */
bool
properties_is_secret(const char *name)
{
	static const char *const parts[] = {
		"password", "passphrase", "secret", "key.pem", "jaas.config", "oauthbearer.config", "user.info"
	};

	for (size_t i = 0; i < sizeof(parts) / sizeof(parts[0]); i++)
		if (strstr(name, parts[i]) != NULL)
			return true;
	return false;
}

/* Returns what is wrong with a property, or NULL. */
static const char *
take_property(PropertyReader *reader, char *name, PropertyLine *line)
{
	char	   *end = name + strcspn(name, "=:" BLANKS);
	char	   *value = skip_blanks(end);

	if (end == name || *end == '\0')
		return "it must have the form name=value";
	if (*value == '=' || *value == ':')
		value++;
	*end = '\0';
	if (!is_credential(name) && !join_lines(reader, value))
		return "it ends with a backslash, but a property or section follows";
	if ((strcmp(name, "bootstrap.servers") == 0 || strcmp(name, "sasl.jaas.config") == 0) && !unescape(value))
		return "it has an unsupported escape sequence";
	line->name = name;
	line->value = trim(value);
	return NULL;
}

/* Reads the next line that is not empty or a comment; false: there is none. */
bool
properties_next(PropertyReader *reader, PropertyLine *line)
{
	while (*reader->rest != '\0')
	{
		char	   *text = take_line(reader);
		size_t		len = strlen(text);

		if (len == 0 || *text == '#' || *text == '!')
			continue;
		*line = (PropertyLine) {.number = reader->lines};
		if (*text != '[')
			line->mistake = take_property(reader, text, line);
		else if (len < 3 || text[len - 1] != ']')
			line->mistake = "a section begins with the name of a database in brackets, for example [shop]";
		else
		{
			text[len - 1] = '\0';
			line->section = text + 1;
		}
		return true;
	}
	return false;
}

/* Not toupper and tolower: in the server, they follow the database's locale. */
void
properties_upper(char *text)
{
	for (; *text != '\0'; text++)
		if (*text >= 'a' && *text <= 'z')
			*text += 'A' - 'a';
}

void
properties_lower(char *text)
{
	for (; *text != '\0'; text++)
		if (*text >= 'A' && *text <= 'Z')
			*text += 'a' - 'A';
}

/* The name of a section without blanks and quotes around it. */
char *
properties_bare(char *section)
{
	char	   *name = trim(section);
	size_t		len = strlen(name);

	if (len < 2 || (*name != '"' && *name != '\'') || name[len - 1] != *name)
		return name;
	name[len - 1] = '\0';
	return name + 1;
}

/* Takes the value of a JAAS option, in quotes or not; NULL: it is malformed. */
static char *
take_option(char **rest)
{
	char	   *value = skip_blanks(*rest);
	char		quote = *value;
	char	   *end = value + strcspn(value, ";" BLANKS);

	if (quote == '"' || quote == '\'')
		for (end = ++value; *end != quote; end++)
		{
			if (*end == '\\')
				end++;
			if (*end == '\0')
				return NULL;
		}
	*rest = end + (*end != '\0');
	*end = '\0';
	return unescape(value) ? value : NULL;
}

/* Parses sasl.jaas.config; false: it is not one PLAIN or SCRAM login with just a user and a password. */
bool
properties_jaas(char *value, char **user, char **password)
{
	const char *module = take_option(&value);

	*user = NULL;
	*password = NULL;
	if (module == NULL)
		return false;
	if (strstr(module, ".PlainLoginModule") == NULL && strstr(module, ".ScramLoginModule") == NULL)
		return false;
	/* the second word is a flag such as "required" */
	if (take_option(&value) == NULL)
		return false;
	for (;;)
	{
		char	  **option = NULL;

		value += strspn(value, ";" BLANKS);
		if (*value == '\0')
			break;
		if (strncmp(value, "username", 8) == 0)
			option = user;
		else if (strncmp(value, "password", 8) == 0)
			option = password;
		if (option == NULL || *option != NULL)
			return false;
		value = skip_blanks(value + 8);
		if (*value != '=')
			return false;
		value++;
		*option = take_option(&value);
		if (*option == NULL)
			return false;
	}
	return *user != NULL && *password != NULL;
}

/* The length of a variable's value, without the line end that echo leaves in a Secret.  0: it counts as unset. */
size_t
properties_value_length(const char *value)
{
	size_t		len = strlen(value);

	while (len > 0 && (value[len - 1] == '\n' || value[len - 1] == '\r'))
		len--;
	return len;
}

/* Whether an entry of the environment sets a property. */
bool
properties_is_variable(const char *entry)
{
	const char *equals = strchr(entry, '=');

	return strncmp(entry, PROPERTIES_PREFIX, strlen(PROPERTIES_PREFIX)) == 0 &&
		equals != NULL && properties_value_length(equals + 1) > 0;
}

/* Copies and splits such an entry: IDEM_KAFKA__SASL_PASSWORD sets sasl.password.  False: out of memory. */
bool
properties_variable(const char *entry, PropertyVariable *result)
{
	size_t		size = strlen(entry) + 1;
	size_t		equals = strcspn(entry, "=");
	char	   *text = malloc(2 * size);

	if (text == NULL)
		return false;
	memcpy(text, entry, size);
	text[equals] = '\0';
	*result = (PropertyVariable) {.variable = text, .value = text + equals + 1, .name = text + size};
	result->value[properties_value_length(result->value)] = '\0';

	snprintf(result->name, size, "%.*s", (int) (equals - strlen(PROPERTIES_PREFIX)), entry + strlen(PROPERTIES_PREFIX));
	properties_lower(result->name);
	/* the only property with underscores in its name */
	if (strcmp(result->name, "idem_kafka_token_file") == 0)
		result->name[strlen("idem")] = '.';
	else
		for (char *c = strchr(result->name, '_'); c != NULL; c = strchr(c, '_'))
			*c = '.';
	return true;
}
