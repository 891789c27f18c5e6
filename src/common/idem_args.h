/*-------------------------------------------------------------------------
 *
 * idem_args.h
 *		Arguments of the SQL functions: limits and conversions.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_ARGS_H
#define IDEM_ARGS_H

#include "datatype/timestamp.h"
#include "fmgr.h"

/* most characters of a principal, key, consumer or once_key */
#define IDEM_NAME_MAX_CHARS		255

/* beyond this, a time is probably milliseconds that were read as seconds */
#define IDEM_LONG_CALL			USECS_PER_HOUR

extern const char *idem_arg_hint(const char *name);
extern char *idem_excerpt(const char *value, int len);
extern bool idem_is_blank(const text *value);
extern void idem_check_name(text *value, const char *name);
extern void idem_check_value(text *value, const char *name, const char *also);
extern text *idem_name_arg(FunctionCallInfo fcinfo, int argno, const char *name);
extern text *idem_id_read(text *given);
extern bool idem_is_no_value(const text *value, const char *also);
extern bool idem_interval_arg(FunctionCallInfo fcinfo, int argno, const char *name,
							  int64 min, int64 *usec);
extern int64 idem_window_arg(FunctionCallInfo fcinfo, int argno);
extern void idem_warn_long(const char *name, int64 usec, int64 limit);
extern int64 idem_interval_usec(const Interval *value);
extern int	idem_count_arg(FunctionCallInfo fcinfo, int argno, const char *name, int max);
extern void idem_require_arg(FunctionCallInfo fcinfo, int argno, const char *name);

#endif							/* IDEM_ARGS_H */
