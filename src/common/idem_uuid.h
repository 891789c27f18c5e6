/*-------------------------------------------------------------------------
 *
 * idem_uuid.h
 *		UUIDs of time and of names.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_UUID_H
#define IDEM_UUID_H

#include "utils/uuid.h"

extern void idem_uuid7_make(pg_uuid_t *uuid);
extern bool idem_uuid7_day(const pg_uuid_t *uuid, int64 *day);
extern void idem_uuid7_first(int64 day, pg_uuid_t *uuid);
extern void idem_uuid5_make(const pg_uuid_t *namespace, const text *name, pg_uuid_t *uuid);
extern bool idem_uuid_parse(const text *spelling, pg_uuid_t *uuid);

#endif							/* IDEM_UUID_H */
