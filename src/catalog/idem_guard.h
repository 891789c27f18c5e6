/*-------------------------------------------------------------------------
 *
 * idem_guard.h
 *		Refusing ALTER TABLE and similar statements on tables of idem before they lock a table, if
 *		the user has no right to run them.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_GUARD_H
#define IDEM_GUARD_H

extern void idem_guard_init(void);

#endif							/* IDEM_GUARD_H */
