/*-------------------------------------------------------------------------
 *
 * idem_position.h
 *		Erasing the relay's stored position.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_POSITION_H
#define IDEM_POSITION_H

extern void idem_position_erase(void);

#endif							/* IDEM_POSITION_H */
