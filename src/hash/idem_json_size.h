/*-------------------------------------------------------------------------
 *
 * idem_json_size.h
 *		How many bytes a jsonb value takes as text, without writing it.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_JSON_SIZE_H
#define IDEM_JSON_SIZE_H

#include "utils/jsonb.h"

/* no text is so many times as long as the jsonb */
#define IDEM_JSON_GROWTH	10000

extern int64 idem_json_size(Jsonb *value, int64 limit);
extern Jsonb *idem_limit_jsonb(const char *argument, Jsonb *value, int element_bytes);
extern Jsonb *idem_limit_stored_jsonb(const char *argument, Jsonb *value, int element_bytes);

#endif							/* IDEM_JSON_SIZE_H */
