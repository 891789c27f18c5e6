/*-------------------------------------------------------------------------
 *
 * load.h
 *		When the relay's rules let rows gather.
 *
 *-------------------------------------------------------------------------
 */
#ifndef PACE_LOAD_H
#define PACE_LOAD_H

#include "../../../../bgworker/rules/rules.h"

/* Prints a line for each load, and returns how many are not as they should be. */
extern int	check_loads(RelayRules *rules);

#endif							/* PACE_LOAD_H */
