/*-------------------------------------------------------------------------
 *
 * canonical_double.c
 *	  Numbers as RFC 8785 writes them: the nearest double, in the fewest digits.
 *
 * Section 3.2.2.3 refers to Number::toString of ECMAScript.  The C library rounds correctly when it
 * reads a double and when it prints one.  So this file only has to find out how many digits are
 * needed.  The locale does not matter: the text that the C library reads has no decimal point, and
 * the one that it prints is skipped.  docs/internals/canonical-json.md says why this is right.
 *
 *-------------------------------------------------------------------------
 */
#include "canonical.h"

#include <float.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

/* A decimal halfway between two doubles has no more significant digits. */
#define HALFWAY_DIGITS 768

/* So many digits tell any two doubles apart. */
#define DOUBLE_DIGITS 17

/*
 * The double nearest to the magnitude of a trimmed number, infinity if it is
 * out of range.  Digits that are cut off only matter for not being zero.
 */
static double
nearest_double(const CanonicalNumber *number)
{
	char		text[HALFWAY_DIGITS + 32];
	size_t		ndigits = number->ndigits;

	if (ndigits > HALFWAY_DIGITS)
		ndigits = HALFWAY_DIGITS;
	memcpy(text, number->digits, ndigits);
	if (ndigits < number->ndigits)
		text[ndigits++] = '1';
	(void) snprintf(text + ndigits, sizeof(text) - ndigits, "e%d",
					number->point - (int) ndigits);
	return strtod(text, NULL);
}

/*
 * The decimal of "ndigits" digits that is nearest to a double: the result times
 * 10^exponent.
 */
static uint64_t
nearest_decimal(double value, int ndigits, int *exponent)
{
	char		text[64];
	uint64_t	decimal = 0;
	const char *at;

	(void) snprintf(text, sizeof(text), "%.*e", ndigits - 1, value);
	for (at = text; *at != 'e'; at++)
	{
		if (*at >= '0' && *at <= '9')
			decimal = decimal * 10 + (uint64_t) (*at - '0');
	}
	*exponent = atoi(at + 1) - (ndigits - 1);
	return decimal;
}

/*
 * Is "value" the double nearest to decimal x 10^exponent?  Compared as bytes:
 * a library in the process may have set the processor to take subnormal
 * doubles for zero.
 */
static bool
reads_back(uint64_t decimal, int exponent, double value)
{
	char		text[48];
	double		nearest;

	(void) snprintf(text, sizeof(text), "%" PRIu64 "e%d", decimal, exponent);
	nearest = strtod(text, NULL);
	return memcmp(&nearest, &value, sizeof(value)) == 0;
}

/*
 * Of the shortest decimals that read back as a double, the one nearest to it:
 * the result times 10^exponent, maybe with zeros at its end.
 */
static uint64_t
shortest_decimal(double value, int *exponent)
{
	int			ndigits = value < DBL_MIN ? 1 : DBL_DIG;

	for (;; ndigits++)
	{
		uint64_t	decimal = nearest_decimal(value, ndigits, exponent);

		if (ndigits == DOUBLE_DIGITS || reads_back(decimal, *exponent, value))
			return decimal;

		/*
		 * Below a power of two doubles lie closer than above it.  So the
		 * decimal below it may be nearer, and yet only the one above be read
		 * back.
		 */
		if (reads_back(decimal + 1, *exponent, value))
			return decimal + 1;
	}
}

/*
 * A trimmed number as RFC 8785 writes it.  False, with nothing written, when it
 * is beyond the range of doubles.
 */
bool
canonical_double(CanonicalSink *sink, const CanonicalNumber *number)
{
	CanonicalNumber shortest;
	char		digits[24];
	double		value;
	uint64_t	decimal;
	int			exponent;

	/* Up to 15 digits in the range of normal doubles are the shortest already. */
	if (number->ndigits == 0 ||
		(number->ndigits <= DBL_DIG && number->point > DBL_MIN_10_EXP &&
		 number->point <= DBL_MAX_10_EXP))
	{
		canonical_number(sink, number);
		return true;
	}

	value = nearest_double(number);
	if (value > DBL_MAX)
		return false;
	decimal = shortest_decimal(value, &exponent);
	shortest.negative = number->negative;
	shortest.digits = digits;
	shortest.ndigits = (size_t) snprintf(digits, sizeof(digits), "%" PRIu64, decimal);
	shortest.point = exponent + (int) shortest.ndigits;
	canonical_number_trim(&shortest);
	canonical_number(sink, &shortest);
	return true;
}
