/*-------------------------------------------------------------------------
 *
 * idem_canonical.h
 *	  Canonical text of the server's values, for the other files of src/.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_IDEM_CANONICAL_H
#define IDEM_IDEM_CANONICAL_H

#include "utils/jsonb.h"
#include "utils/numeric.h"

#include "canonical/canonical.h"

extern CanonicalMode idem_canonical_mode(const text *name);
extern bool idem_mode_is_raw(const text *name);
extern void idem_write_jsonb(CanonicalSink *sink, const Jsonb *value,
							 CanonicalMode mode);
extern void idem_write_utf8(CanonicalSink *sink, const char *utf8, size_t len,
							CanonicalMode mode);
extern int	idem_numeric_digits(Numeric numeric);
extern void idem_write_string(CanonicalSink *sink, const char *str, int len);

#endif							/* IDEM_IDEM_CANONICAL_H */
