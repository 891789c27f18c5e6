/*
 * server.c
 *		The little of a server that the reader of keys needs: memory, text, errors and a regular expression.
 *
 * Each allocation is a malloc of its exact size, so the sanitizer sees overruns that a memory context would hide.
 */
#include "postgres.h"

#include <assert.h>
#include <regex.h>
#include <setjmp.h>

#include "fmgr.h"
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/formatting.h"

#include "common/compat.h"
#include "server.h"

int			server_encoding;

/* ---- memory ---- */

static void *allocations[1024];
static size_t nallocations;

void *
palloc(Size size)
{
	assert(nallocations < lengthof(allocations));
	return allocations[nallocations++] = malloc(size);
}

void
pfree(void *pointer)
{
	for (size_t i = 0; i < nallocations; i++)
		if (allocations[i] == pointer)
			allocations[i] = NULL;
	free(pointer);
}

char *
pnstrdup(const char *in, Size len)
{
	char	   *copy = palloc(len + 1);

	memcpy(copy, in, len);
	copy[len] = '\0';
	return copy;
}

void
server_reset(void)
{
	while (nallocations > 0)
		free(allocations[--nallocations]);
}

/* ---- text ---- */

text *
cstring_to_text_with_len(const char *s, int len)
{
	text	   *result = palloc(VARHDRSZ + len);

	SET_VARSIZE(result, VARHDRSZ + len);
	memcpy(VARDATA(result), s, len);
	return result;
}

text *
cstring_to_text(const char *s)
{
	return cstring_to_text_with_len(s, strlen(s));
}

static char *
terminated(const char *s, size_t len)
{
	char	   *result = palloc(len + 1);

	result[len] = '\0';
	return memcpy(result, s, len);
}

char *
text_to_cstring(const text *t)
{
	return terminated(VARDATA_ANY(t), VARSIZE_ANY_EXHDR(t));
}

char *
asc_toupper(const char *buff, size_t nbytes)
{
	char	   *result = terminated(buff, nbytes);

	for (char *c = result; *c != '\0'; c++)
		*c = pg_ascii_toupper(*c);
	return result;
}

struct varlena *
pg_detoast_datum_packed(struct varlena *datum)
{
	return datum;
}

int
GetDatabaseEncoding(void)
{
	return server_encoding;
}

int
pg_mbstrlen_with_len(const char *mbstr, int limit)
{
	int			characters = 0;
	int			at = 0;

	for (; at < limit; at += pg_encoding_mblen(server_encoding, mbstr + at))
		characters++;
	assert(at == limit);		/* no character was cut */
	return characters;
}

/* ---- errors ---- */

static jmp_buf on_error;
static int	sqlstate;

text *
server_try(text *(*function) (text *), text *argument)
{
	if (setjmp(on_error) == 0)
		return function(argument);
	assert(sqlstate == ERRCODE_INVALID_PARAMETER_VALUE);
	return NULL;
}

bool
errstart(int elevel, const char *domain)
{
	assert(elevel == ERROR);
	sqlstate = ERRCODE_INTERNAL_ERROR;
	return true;
}

bool
errstart_cold(int elevel, const char *domain)
{
	return errstart(elevel, domain);
}

int
errcode(int sqlerrcode)
{
	sqlstate = sqlerrcode;
	return 0;
}

int
err_generic_string(int field, const char *str)
{
	return 0;
}

/* The text is formatted, so that its arguments are read. */
#define ERROR_TEXT(name) \
	int name(const char *fmt, ...) \
	{ \
		char		message[1024]; \
		va_list		arguments; \
		va_start(arguments, fmt); \
		vsnprintf(message, sizeof(message), fmt, arguments); \
		va_end(arguments); \
		return 0; \
	}

ERROR_TEXT(errmsg)
ERROR_TEXT(errmsg_internal)
ERROR_TEXT(errdetail)
ERROR_TEXT(errhint)

void
errfinish(const char *filename, int lineno, const char *funcname)
{
	longjmp(on_error, 1);
}

/* ---- regexp_replace ---- */

/* The server's engine is in no library, so the C library's runs the pattern.  It has no (?: and no escapes in brackets. */
static void
compile(regex_t *compiled, const char *pattern)
{
	char	   *posix = palloc(3 * strlen(pattern) + 1);
	char	   *out = posix;
	bool		in_brackets = false;
	int			status;

	for (const char *p = pattern; *p != '\0'; p++)
	{
		if (*p == '\\')
		{
			out += sprintf(out, in_brackets ? "[.%c.]" : "\\%c", *++p);
			continue;
		}
		*out++ = *p;
		if (*p == '[' || *p == ']')
			in_brackets = *p == '[';
		else if (!in_brackets && strncmp(p, "(?:", 3) == 0)
			p += 2;
	}
	*out = '\0';
	status = regcomp(compiled, posix, REG_EXTENDED);
	assert(status == 0);
}

/* For one pattern, which matches all of a text or nothing, and is replaced by its first group. */
Datum
textregexreplace_noopt(PG_FUNCTION_ARGS)
{
	static regex_t compiled;
	char	   *subject = text_to_cstring(PG_GETARG_TEXT_PP(0));
	regmatch_t	match[2];

	assert(strcmp(text_to_cstring(PG_GETARG_TEXT_PP(2)), "\\1") == 0);
	if (compiled.re_nsub == 0)
		compile(&compiled, text_to_cstring(PG_GETARG_TEXT_PP(1)));
	if (regexec(&compiled, subject, lengthof(match), match, 0) != 0)
		return PG_GETARG_DATUM(0);
	assert(match[0].rm_so == 0 && subject[match[0].rm_eo] == '\0');
	PG_RETURN_TEXT_P(cstring_to_text_with_len(subject + match[1].rm_so, match[1].rm_eo - match[1].rm_so));
}

Datum
DirectFunctionCall3Coll(PGFunction func, Oid collation, Datum arg1, Datum arg2, Datum arg3)
{
	LOCAL_FCINFO(fcinfo, 3);

	InitFunctionCallInfoData(*fcinfo, NULL, 3, collation, NULL, NULL);
	fcinfo->args[0] = (NullableDatum) {.value = arg1};
	fcinfo->args[1] = (NullableDatum) {.value = arg2};
	fcinfo->args[2] = (NullableDatum) {.value = arg3};
	return func(fcinfo);
}
