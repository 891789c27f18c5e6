/*-------------------------------------------------------------------------
 *
 * idem_citus.h
 *		Writes of idem in a Citus cluster.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_CITUS_H
#define IDEM_CITUS_H

extern void idem_citus_before_write(void);

#endif							/* IDEM_CITUS_H */
