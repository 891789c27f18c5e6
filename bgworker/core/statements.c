/*-------------------------------------------------------------------------
 *
 * core/statements.c
 *		Putting the number of a leaf into a statement.
 *
 *-------------------------------------------------------------------------
 */
#include <string.h>

#include "statements.h"

#define LEAF_PREFIX			"outbox_"
#define LEAF_PLACEHOLDER	LEAF_PREFIX "##"

/* Replaces each placeholder in the caller's copy of a statement.  A leaf has two digits, so the length stays. */
void
relay_statement_set_leaf(char *sql, int leaf)
{
	for (char *name = strstr(sql, LEAF_PLACEHOLDER); name != NULL; name = strstr(name, LEAF_PLACEHOLDER))
	{
		char	   *digits = name + strlen(LEAF_PREFIX);

		digits[0] = (char) ('0' + leaf / 10);
		digits[1] = (char) ('0' + leaf % 10);
	}
}
