/*-------------------------------------------------------------------------
 *
 * launcher/databases.h
 *		The databases that the launcher knows.
 *
 *-------------------------------------------------------------------------
 */
#ifndef LAUNCHER_DATABASES_H
#define LAUNCHER_DATABASES_H

#include "datatype/timestamp.h"

#include "common/idem_shared.h"

/* a database of the server */
typedef struct Database
{
	Oid			oid;
	char		name[NAMEDATALEN];
	bool		there;			/* it was there at the last look */
	bool		chosen;			/* workers may run there: see idem.databases */
	bool		extension;		/* it has the extension, as far as known */
	TimestampTz waits_since;	/* for a worker; 0: it does not wait; in the future: it has time until then */
	TimestampTz start_at;		/* no worker before this time */
	int			failures;		/* starts that failed, one after the other */
	int			in_vain;		/* workers that ended and could publish nothing more, one after the other */
	IdemRelayState state;		/* of its last worker */
	bool		to_sweep;		/* the daily sweep has not come to it yet */
} Database;

extern Database *database;		/* ndatabases of them */
extern int	ndatabases;

extern Database *find_database(Oid oid);
extern void list_databases(void);

#endif							/* LAUNCHER_DATABASES_H */
