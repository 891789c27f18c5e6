/*-------------------------------------------------------------------------
 *
 * idem_citus.h
 *		Writes of idem in a Citus cluster.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_CITUS_H
#define IDEM_CITUS_H

#include "utils/reltrigger.h"

extern void idem_citus_before_write(void);
extern bool idem_is_citus_trigger(const Trigger *trigger);

#endif							/* IDEM_CITUS_H */
