/*-------------------------------------------------------------------------
 *
 * corners.h
 *		Rules of the relay that no simulated episode reaches.
 *
 *-------------------------------------------------------------------------
 */
#ifndef PACE_CORNERS_H
#define PACE_CORNERS_H

#include "../../../../bgworker/rules/rules.h"

/* Prints a line for each case, and returns how many are not as they should be. */
extern int	check_corners(RelayRules *rules);

#endif							/* PACE_CORNERS_H */
