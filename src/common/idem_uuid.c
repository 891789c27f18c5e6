/*-------------------------------------------------------------------------
 *
 * idem_uuid.c
 *		UUIDs of time and of names (RFC 9562, versions 7 and 5).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <time.h>

#include "common/cryptohash.h"
#include "common/sha1.h"
#include "fmgr.h"
#include "utils/builtins.h"

#include "compat.h"
#include "idem_errors.h"
#include "idem_utf8.h"
#include "idem_uuid.h"

#define NS_PER_MS		INT64CONST(1000000)
#define MS_PER_DAY		INT64CONST(86400000)

/* the fraction of a millisecond fills 12 bits */
#define FRACTION_STEPS	4096

/* smallest step that always changes the fraction: one 4096th of a millisecond */
#define MIN_STEP_NS		(NS_PER_MS / FRACTION_STEPS + 1)

/* The clock in nanoseconds, made to grow with each call in this process. */
static int64
growing_clock_ns(void)
{
	static int64 previous = 0;
	struct timespec now;
	int64		ns;

	clock_gettime(CLOCK_REALTIME, &now);
	ns = (int64) now.tv_sec * 1000 * NS_PER_MS + now.tv_nsec;
	if (ns < previous + MIN_STEP_NS)
		ns = previous + MIN_STEP_NS;
	previous = ns;
	return ns;
}

/* Writes a time in milliseconds into the first 48 bits of a UUID. */
static void
set_time(pg_uuid_t *uuid, int64 ms)
{
	for (int i = 0; i < 6; i++)
		uuid->data[i] = (unsigned char) (ms >> (8 * (5 - i)));
}

/* Makes a UUID that is greater than every one made before in this process. */
void
idem_uuid7_make(pg_uuid_t *uuid)
{
	int64		ns = growing_clock_ns();
	int64		ms = ns / NS_PER_MS;
	int			fraction = (int) ((ns % NS_PER_MS) * FRACTION_STEPS / NS_PER_MS);

	set_time(uuid, ms);
	uuid->data[6] = (unsigned char) (0x70 | (fraction >> 8));
	uuid->data[7] = (unsigned char) fraction;
	if (!pg_strong_random(&uuid->data[8], 8))
		ereport(ERROR,
				(errcode(ERRCODE_INTERNAL_ERROR),
				 errmsg("could not generate random values")));
	uuid->data[8] = (unsigned char) (0x80 | (uuid->data[8] & 0x3f));
}

/* The UTC day, counted from 1970, inside a version 7 UUID; false for others. */
bool
idem_uuid7_day(const pg_uuid_t *uuid, int64 *day)
{
	int64		ms = 0;

	if ((uuid->data[6] >> 4) != 7 || (uuid->data[8] >> 6) != 2)
		return false;
	for (int i = 0; i < 6; i++)
		ms = (ms << 8) | uuid->data[i];
	*day = ms / MS_PER_DAY;
	return true;
}

/* The lower end of the version 7 UUIDs of a UTC day: none of that day is less, all of earlier days are. */
void
idem_uuid7_first(int64 day, pg_uuid_t *uuid)
{
	memset(uuid, 0, sizeof(pg_uuid_t));
	set_time(uuid, day * MS_PER_DAY);
}

/*
 * idem_uuid7() -> uuid
 *
 * A new version 7 UUID: 48 bits of Unix time in milliseconds, 12 bits of its
 * fraction (RFC 9562, section 6.2, method 3), 62 random bits.  Values of one
 * session always grow.  Touches no table.
 */
PG_FUNCTION_INFO_V1(idem_uuid7);
Datum
idem_uuid7(PG_FUNCTION_ARGS)
{
	pg_uuid_t  *uuid = palloc(sizeof(pg_uuid_t));

	(void) fcinfo;
	idem_uuid7_make(uuid);
	PG_RETURN_UUID_P(uuid);
}

/* ---- version 5 ---- */

/*
 * The UUID of a name (RFC 9562, section 5.5): 122 bits of the SHA-1 of the
 * namespace and the name, which is UTF-8 whatever the database's encoding.
 */
void
idem_uuid5_make(const pg_uuid_t *namespace, const text *name, pg_uuid_t *uuid)
{
	pg_cryptohash_ctx *ctx = pg_cryptohash_create(PG_SHA1);
	uint8		digest[SHA1_DIGEST_LENGTH];
	Utf8Source	source;
	const char *utf8;
	size_t		len;

	utf8_source_init(&source);
	utf8 = utf8_from_database_checked(&source, VARDATA_ANY(name), VARSIZE_ANY_EXHDR(name), &len);
	if (ctx == NULL || pg_cryptohash_init(ctx) < 0 ||
		pg_cryptohash_update(ctx, namespace->data, UUID_LEN) < 0 ||
		pg_cryptohash_update(ctx, (const uint8 *) utf8, len) < 0 ||
		pg_cryptohash_final(ctx, digest, sizeof(digest)) < 0)
		elog(ERROR, "could not compute SHA-1: %s", pg_cryptohash_error(ctx));
	pg_cryptohash_free(ctx);

	memcpy(uuid->data, digest, UUID_LEN);
	uuid->data[6] = (unsigned char) (0x50 | (uuid->data[6] & 0x0f));
	uuid->data[8] = (unsigned char) (0x80 | (uuid->data[8] & 0x3f));
}

/*
 * idem_event_id(namespace uuid, name text) -> uuid
 *
 * The version 5 UUID of a name.  Raises 22023 for an empty name, and 22021 when it
 * has no UTF-8 form.  Touches no table.
 */
PG_FUNCTION_INFO_V1(idem_event_id);
Datum
idem_event_id(PG_FUNCTION_ARGS)
{
	text	   *name = PG_GETARG_TEXT_PP(1);
	pg_uuid_t  *uuid = palloc(sizeof(pg_uuid_t));

	if (VARSIZE_ANY_EXHDR(name) == 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errargument("name"),
				 errmsg("name must not be empty"),
				 errhint("Give each event its own name, such as order-8812:placed.")));
	idem_uuid5_make(PG_GETARG_UUID_P(0), name, uuid);
	PG_RETURN_UUID_P(uuid);
}

/* ---- text ---- */

static int
hex_value(char c)
{
	if (c >= '0' && c <= '9')
		return c - '0';
	if (c >= 'a' && c <= 'f')
		return c - 'a' + 10;
	if (c >= 'A' && c <= 'F')
		return c - 'A' + 10;
	return -1;
}

/*
 * Reads a UUID; false when the text is none.  Takes every spelling that the type
 * uuid takes: capitals, braces around it, and a hyphen behind any four digits or none.
 */
bool
idem_uuid_parse(const text *spelling, pg_uuid_t *uuid)
{
	const char *s = VARDATA_ANY(spelling);
	const char *end = s + VARSIZE_ANY_EXHDR(spelling);

	if (end - s > 2 && s[0] == '{' && end[-1] == '}')
	{
		s++;
		end--;
	}
	for (int i = 0; i < UUID_LEN; i++)
	{
		if (end - s < 2 || hex_value(s[0]) < 0 || hex_value(s[1]) < 0)
			return false;
		uuid->data[i] = (unsigned char) (hex_value(s[0]) << 4 | hex_value(s[1]));
		s += 2;
		if (i % 2 == 1 && i < UUID_LEN - 1 && s < end && *s == '-')
			s++;
	}
	return s == end;
}
