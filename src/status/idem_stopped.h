/*-------------------------------------------------------------------------
 *
 * idem_stopped.h
 *		Topics to which the relay can't send events now.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_STOPPED_H
#define IDEM_STOPPED_H

extern const char *idem_stopped_cause(void);

#endif							/* IDEM_STOPPED_H */
