/*-------------------------------------------------------------------------
 *
 * idem_key.h
 *		Idempotency keys: reading them.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_KEY_H
#define IDEM_KEY_H

#include "fmgr.h"

#include "record_store.h"

extern void record_check_hash(const bytea *hash, const char *name);
extern RecordKey record_key_read(text *principal, text *given, bool claims);
extern RecordKey record_key_args(FunctionCallInfo fcinfo, bool claims);

#endif							/* IDEM_KEY_H */
