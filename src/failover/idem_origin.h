/*-------------------------------------------------------------------------
 *
 * idem_origin.h
 *		What the files of the server tell of its origin.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_ORIGIN_H
#define IDEM_ORIGIN_H

#include "datatype/timestamp.h"

extern void idem_note_start(void);
extern TimestampTz idem_note_alive(void);

#endif							/* IDEM_ORIGIN_H */
