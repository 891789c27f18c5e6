/*-------------------------------------------------------------------------
 *
 * text.c
 *		Keeps users' text from meaning anything to SQL, Prometheus, a terminal or a spreadsheet.
 *
 *-------------------------------------------------------------------------
 */
#include <stdarg.h>

#include "audit.h"

void *
allocated(void *memory)
{
	if (memory == NULL)
	{
		fputs("idem-audit: out of memory\n", stderr);
		exit(CANNOT_TELL);
	}
	return memory;
}

/* The caller frees the result. */
char *
format_text(const char *format,...)
{
	va_list		arguments;
	char	   *text;
	int			length;

	va_start(arguments, format);
	length = vasprintf(&text, format, arguments);
	va_end(arguments);
	return allocated(length < 0 ? NULL : text);
}

/* One line as an element of an array literal, or as the value of a label.  The caller frees the result. */
char *
quoted(const char *text)
{
	char	   *result = allocated(malloc(2 * strlen(text) + 3));
	char	   *end = result;

	*end++ = '"';
	for (; *text != '\0'; text++)
	{
		if (*text == '"' || *text == '\\')
			*end++ = '\\';
		*end++ = *text;
	}
	*end++ = '"';
	*end = '\0';
	return result;
}

/* Adds an element to an array literal, which may be NULL.  Frees both, and the caller frees the result. */
char *
array_with(char *array, char *element)
{
	char	   *result = array == NULL ? format_text("{%s}", element) : format_text("{%s,%s", element, array + 1);

	free(array);
	free(element);
	return result;
}

/* The bytes of a character in UTF-8 that controls a terminal, ends a line or reorders text; 0 for any other. */
static int
control_length(const unsigned char *at)
{
	if (at[0] < 0x20 || at[0] == 0x7f)
		return 1;
	if (at[0] == 0xc2 && at[1] >= 0x80 && at[1] <= 0x9f)
		return 2;				/* U+0080 to U+009F */
	if (at[0] == 0xe2 && at[1] == 0x80 && at[2] >= 0xa8 && at[2] <= 0xae)
		return 3;				/* U+2028 to U+202E */
	if (at[0] == 0xe2 && at[1] == 0x81 && at[2] >= 0xa6 && at[2] <= 0xa9)
		return 3;				/* U+2066 to U+2069 */
	return 0;
}

/* With the escapes of SQL's E'...', so that the text can be looked up. */
void
print_visibly(const char *text, bool doubles_quotes)
{
	int			to_escape = 0;

	for (const unsigned char *at = (const unsigned char *) text; *at != '\0'; at++)
	{
		if (to_escape == 0)
			to_escape = control_length(at);
		if (to_escape > 0)
		{
			printf("\\x%02x", *at);
			to_escape--;
			continue;
		}
		if (*at == '\\' || (*at == '"' && doubles_quotes))
			putchar(*at);
		putchar(*at);
	}
}

/* The apostrophe keeps a spreadsheet from taking the cell for a formula, a number or a date. */
void
print_csv_text(const char *text)
{
	if (text[0] == '\0')
		return;
	fputs("\"'", stdout);
	print_visibly(text, true);
	putchar('"');
}
