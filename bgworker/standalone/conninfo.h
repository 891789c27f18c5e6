/*-------------------------------------------------------------------------
 *
 * standalone/conninfo.h
 *		The check of a connection string, which idem-audit uses too.
 *
 *-------------------------------------------------------------------------
 */
#ifndef CONNINFO_H
#define CONNINFO_H

extern const char *conninfo_mistake(const char *conninfo);

#endif							/* CONNINFO_H */
