/*-------------------------------------------------------------------------
 *
 * kafka/client/properties.h
 *		The syntax of idem.kafka_config_file.  Text is parsed in place, and results point into it.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_PROPERTIES_H
#define RELAY_PROPERTIES_H

#include <stdbool.h>

typedef struct PropertyReader
{
	char	   *rest;
	int			lines;			/* read so far */
} PropertyReader;

/* one of mistake, section and name is set */
typedef struct PropertyLine
{
	int			number;
	const char *mistake;		/* a constant, so it has nothing of the file */
	char	   *section;		/* all between the brackets */
	char	   *name;
	char	   *value;
} PropertyLine;

extern bool properties_next(PropertyReader *reader, PropertyLine *line);
extern bool properties_is_secret(const char *name);
extern void properties_upper(char *text);
extern void properties_lower(char *text);
extern char *properties_bare(char *section);
extern bool properties_jaas(char *value, char **user, char **password);

#endif							/* RELAY_PROPERTIES_H */
