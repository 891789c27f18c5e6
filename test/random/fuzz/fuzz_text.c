/*-------------------------------------------------------------------------
 *
 * fuzz_text.c
 *	  The reader of JSON text under a fuzzer: what must hold of any text.
 *
 * libFuzzer calls LLVMFuzzerTestOneInput with texts; test/random/fuzz/run builds and
 * runs it.  The reader is the very source of the extension.
 *
 *-------------------------------------------------------------------------
 */
#include <stdint.h>
#include <string.h>

#include "canonical_text.h"
#include "form.h"
#include "reader.h"

static bool
same_answer(const Answer *a, const Answer *b)
{
	if (a->accepted != b->accepted)
		return false;
	if (!a->accepted)
		return a->fault == b->fault && a->at == b->at &&
			a->fault_len == b->fault_len;
	return a->len == b->len && memcmp(a->text, b->text, a->len) == 0;
}

/*
 * A number of mode jcs reads back as the double nearest to what was written,
 * and no decimal with fewer digits does.  Which of the shortest ones it has to
 * be is for test/random/hash, which compares with whole printers.
 */
static void
check_double(const Answer *exact, const Answer *jcs)
{
	double		value = strtod(jcs->text, NULL);
	char		shorter[64];
	const char *digit;
	int			ndigits = 0;
	int			nzeros = 0;

	EXPECT(jcs->len < sizeof(shorter));
	EXPECT(value == strtod(exact->text, NULL) && value - value == 0);

	/* significant digits: without the zeros at either end */
	for (digit = jcs->text; *digit && *digit != 'e'; digit++)
	{
		if (*digit >= '1' && *digit <= '9')
		{
			ndigits += nzeros + 1;
			nzeros = 0;
		}
		else if (*digit == '0' && ndigits > 0)
			nzeros++;
	}
	EXPECT(ndigits <= 17 && (ndigits > 0 || strcmp(jcs->text, "0") == 0));
	if (ndigits > 1)
	{
		snprintf(shorter, sizeof(shorter), "%.*e", ndigits - 2, value);
		EXPECT(strtod(shorter, NULL) != value);
	}
}

/* Some number that follows from the text, so that a finding is found again. */
static unsigned long
draw(const uint8_t *data, size_t len)
{
	unsigned long hash = 5381;
	size_t		i;

	for (i = 0; i < len; i++)
		hash = hash * 33 ^ data[i];
	return hash;
}

/* Mode jcs refuses what mode exact does, and numbers beyond doubles. */
static void
check_modes(const Answer *exact, const Answer *jcs)
{
	if (jcs->accepted)
		EXPECT(exact->accepted);
	else if (jcs->fault == CANONICAL_TEXT_JCS)
		EXPECT(jcs->fault_len > 0);
	else
		EXPECT(same_answer(exact, jcs));
}

/* How large buffers and windows are does not matter, nor where they end. */
static void
check_limits(const char *text, size_t len, const Answer *exact, unsigned long lot)
{
	Answer		other = read_text(text, len, CANONICAL_EXACT,
								  CANONICAL_BUFFER_SIZE - lot % 64, -1);

	EXPECT(same_answer(exact, &other));
	free(other.text);
	other = small_read_text(text, len, CANONICAL_EXACT, lot % 64, -1);
	EXPECT(same_answer(exact, &other));
	free(other.text);
	if (other.ticks > 0)
		small_jump_out(text, len, (long) (lot % (unsigned long) other.ticks));
}

/* What was accepted became canonical text, which is its own. */
static void
check_canonical(const Answer *answer, CanonicalMode mode)
{
	Answer		other;

	check_form(answer->text, answer->len);
	other = read_text(answer->text, answer->len, mode, 0, -1);
	EXPECT(same_answer(answer, &other));
	free(other.text);
}

/* A byte order mark changes nothing in a text that is accepted. */
static void
check_mark(const char *text, size_t len, const Answer *exact)
{
	size_t		mark = canonical_mark_length(text, len);
	Answer		other;

	if (mark == 0)
		return;
	other = read_text(text + mark, len - mark, CANONICAL_EXACT, 0, -1);
	if (exact->accepted || (other.accepted && canonical_mark_length(text + mark, len - mark) == 0))
		EXPECT(same_answer(exact, &other));
	free(other.text);
}

/* One allocation fails: it says so. */
static void
check_without_memory(const char *text, size_t len,
					 Answer (*read) (const char *, size_t, int, size_t, long),
					 unsigned long lot)
{
	Answer		whole = read(text, len, CANONICAL_EXACT, 0, -1);
	Answer		failing;

	if (whole.allocations > 0)
	{
		failing = read(text, len, CANONICAL_EXACT, 0,
					   (long) (lot % (unsigned long) whole.allocations));
		EXPECT(!failing.accepted && failing.fault == CANONICAL_TEXT_NO_MEMORY);
	}
	free(whole.text);
}

int			LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
	const char *text = (const char *) data;
	unsigned long lot = draw(data, len);
	Answer		exact = read_text(text, len, CANONICAL_EXACT, 0, -1);
	Answer		jcs = read_text(text, len, CANONICAL_JCS, 0, -1);

	check_modes(&exact, &jcs);
	check_limits(text, len, &exact, lot);
	check_mark(text, len, &exact);
	if (exact.accepted)
		check_canonical(&exact, CANONICAL_EXACT);
	if (jcs.accepted)
		check_canonical(&jcs, CANONICAL_JCS);
	if (jcs.accepted && strchr("-0123456789", jcs.text[0]))
		check_double(&exact, &jcs);
	check_without_memory(text, len, read_text, lot);
	check_without_memory(text, len, small_read_text, lot);
	if (exact.ticks > 0)
		jump_out(text, len, (long) (lot % (unsigned long) exact.ticks));

	free(exact.text);
	free(jcs.text);
	return 0;
}
