/*-------------------------------------------------------------------------
 *
 * idem_errors.h
 *		SQLSTATEs of the extension's own class, ID.
 *
 * They are for errors for which the server has no code.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_ERRORS_H
#define IDEM_ERRORS_H

#include "utils/elog.h"

/* for ereport: names the argument at fault, in the column field of the error */
#define errargument(name)				err_generic_string(PG_DIAG_COLUMN_NAME, name)

/* the attempt does not own the record (it was taken over, or there is none) */
#define ERRCODE_IDEM_FENCED				MAKE_SQLSTATE('I','D','0','0','1')

/* the record's state does not allow this */
#define ERRCODE_IDEM_WRONG_STATE		MAKE_SQLSTATE('I','D','0','0','2')

/* the external call was marked in this very transaction */
#define ERRCODE_IDEM_CALL_IN_TRANSACTION MAKE_SQLSTATE('I','D','0','0','3')

/* a once_key was used before, with other content */
#define ERRCODE_IDEM_ONCE_KEY_REUSED	MAKE_SQLSTATE('I','D','0','0','5')

/* the consumer may have applied the event, and forgotten it */
#define ERRCODE_IDEM_EVENT_TOO_OLD		MAKE_SQLSTATE('I','D','0','0','6')

/* events wait and none is published; raised by idem_health in the SQL script */
#define ERRCODE_IDEM_STALLED			MAKE_SQLSTATE('I','D','0','0','7')

#endif							/* IDEM_ERRORS_H */
