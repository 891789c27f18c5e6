/*-------------------------------------------------------------------------
 *
 * idem_json_size.c
 *		How many bytes a jsonb value takes as text, without writing it.
 *
 * The number 1e131071 takes 16 bytes in a jsonb and 131,072 as text.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/fmgrprotos.h"
#include "utils/numeric.h"

#include "common/compat.h"
#include "idem_canonical.h"
#include "common/idem_errors.h"
#include "common/idem_guc.h"
#include "idem_json_size.h"
#include "common/idem_limit.h"
#include "common/idem_utf8.h"

/* the longest escape of a character: \u0001 */
#define ESCAPE_MAX		6

/* how many digits exponents may add to the text of a value that is stored */
#define ADDED_DIGITS_MAX	(16 * 1024 * 1024)

typedef struct Measure
{
	Utf8Source	source;
	bool		exact;			/* strings are looked at, and not taken for escapes alone */
	bool		unconverted;	/* strings count in the encoding of the database */
	int			element_bytes;	/* added for each name and value */
	int64		digits;			/* how much of the size so far is numbers */
} Measure;

static int64 container_size(Measure *measure, JsonbContainer *container);

static int64
string_size(Measure *measure, const char *string, uint32 len)
{
	const char *utf8;
	size_t		utf8_len = len;
	int64		size;

	if (!measure->exact)
		return 2 + (int64) len * ESCAPE_MAX;
	utf8 = measure->unconverted ? string : utf8_from_database_checked(&measure->source, string, len, &utf8_len);
	size = 2 + utf8_len;
	for (size_t i = 0; i < utf8_len; i++)
	{
		unsigned char c = utf8[i];

		if (c == '"' || c == '\\' || c == '\b' || c == '\f' || c == '\n' || c == '\r' || c == '\t')
			size += 1;
		else if (c < ' ')
			size += ESCAPE_MAX - 1;
	}
	if (utf8 != string)
		pfree(unconstify(char *, utf8));
	return size;
}

static int64
number_size(Measure *measure, Numeric number)
{
	int32		scale = DatumGetInt32(DirectFunctionCall1(numeric_scale, NumericGetDatum(number)));
	int64		size = idem_numeric_digits(number) + (scale > 0 ? scale + 1 : 0);

	measure->digits += size;
	return size;
}

/* An entry whose data begin at an offset from the base. */
static int64
entry_size(Measure *measure, JEntry entry, char *base, uint32 offset)
{
	uint32		len = JBE_HAS_OFF(entry) ? JBE_OFFLENFLD(entry) - offset : JBE_OFFLENFLD(entry);

	if (JBE_ISSTRING(entry))
		return string_size(measure, base + offset, len);
	if (JBE_ISNUMERIC(entry))
		return number_size(measure, (Numeric) (base + INTALIGN(offset)));
	if (JBE_ISCONTAINER(entry))
		return container_size(measure, (JsonbContainer *) (base + INTALIGN(offset)));
	return JBE_ISBOOL_FALSE(entry) ? 5 : 4;
}

/*
 * An array, or an object, whose names stand before its values.  Two bytes follow each
 * entry: ", " or ": ", or the brackets in the place of the last one.
 */
static int64
container_size(Measure *measure, JsonbContainer *container)
{
	uint32		n = JsonContainerSize(container) * (JsonContainerIsObject(container) ? 2 : 1);
	char	   *base = (char *) &container->children[n];
	uint32		offset = 0;
	int64		size = n == 0 ? 2 : 0;

	check_stack_depth();
	for (uint32 i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		size += entry_size(measure, container->children[i], base, offset) + 2 + measure->element_bytes;
		JBE_ADVANCE_OFFSET(offset, container->children[i]);
	}
	return size;
}

/*
 * The size of the text in UTF-8, or more than that as long as it is not over a limit.
 * Raises 22021 for a string that has no UTF-8 form.
 */
int64
idem_json_size(Jsonb *value, int64 limit)
{
	Measure		measure = {0};
	int64		size = 0;

	utf8_source_init(&measure.source);
	measure.exact = !measure.source.is_utf8;
	size = container_size(&measure, &value->root);
	if (size <= limit || measure.exact)
		return size;
	measure.exact = true;
	return container_size(&measure, &value->root);
}

/* Returns the value, or raises 54000 if its text, plus element_bytes for each name and value, is over idem.max_input_bytes. */
Jsonb *
idem_limit_jsonb(const char *argument, Jsonb *value, int element_bytes)
{
	Measure		measure = {.unconverted = true,.element_bytes = element_bytes};

	if (container_size(&measure, &value->root) > idem_max_input_bytes)
	{
		measure.exact = true;
		idem_limit_size(argument, container_size(&measure, &value->root));
	}
	return value;
}

/*
 * Like idem_limit_jsonb, for a value that is stored and later read as text.  It also raises 54000 if exponents inflate
 * that text.  Without them, no byte of a jsonb becomes more than ESCAPE_MAX.
 */
Jsonb *
idem_limit_stored_jsonb(const char *argument, Jsonb *value, int element_bytes)
{
	Measure		measure = {.unconverted = true};

	if (VARSIZE(value) > ADDED_DIGITS_MAX / IDEM_JSON_GROWTH)
		(void) container_size(&measure, &value->root);
	if (measure.digits > ADDED_DIGITS_MAX + (int64) VARSIZE(value) * ESCAPE_MAX)
		ereport(ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED), errargument(argument),
				 errmsg("argument \"%s\" is too large", argument),
				 errdetail("The exponents of its numbers add more than 16 million digits to its text."),
				 errhint("Check the range of its numbers, or pass them as strings.")));
	return idem_limit_jsonb(argument, value, element_bytes);
}
