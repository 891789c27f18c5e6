/*-------------------------------------------------------------------------
 *
 * idem_lock.c
 *	  Locks that stand for a pair of texts.
 *
 * A lock has room for 64 bits.  They are the beginning of a SHA-256, so that nobody can find a text
 * whose lock is that of another one, and make others wait by it.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/cryptohash.h"
#include "common/sha2.h"
#include "miscadmin.h"

#include "compat.h"
#include "idem_lock.h"

/* Makes the tag of the lock for two texts. */
void
idem_lock_tag(LOCKTAG *tag, IdemLockClass lock_class, const text *first, const text *second)
{
	pg_cryptohash_ctx *state = pg_cryptohash_create(PG_SHA256);
	uint32		length = VARSIZE_ANY_EXHDR(first);	/* it tells where the second text begins */
	uint8		digest[PG_SHA256_DIGEST_LENGTH];
	uint32		half[2];

	if (pg_cryptohash_init(state) < 0 ||
		pg_cryptohash_update(state, (const uint8 *) &length, sizeof(length)) < 0 ||
		pg_cryptohash_update(state, (const uint8 *) VARDATA_ANY(first), length) < 0 ||
		pg_cryptohash_update(state, (const uint8 *) VARDATA_ANY(second), VARSIZE_ANY_EXHDR(second)) < 0 ||
		pg_cryptohash_final(state, digest, sizeof(digest)) < 0)
		elog(ERROR, "could not compute SHA-256: %s", pg_cryptohash_error(state));
	pg_cryptohash_free(state);
	memcpy(half, digest, sizeof(half));
	SET_LOCKTAG_ADVISORY(*tag, MyDatabaseId, half[0], half[1], lock_class);
}
