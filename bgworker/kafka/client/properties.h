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
#include <stddef.h>

/* Two underscores: no variable that Kubernetes makes for a Service named idem-kafka has them. */
#define PROPERTIES_PREFIX	"IDEM_KAFKA__"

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

/* an environment variable that sets a property */
typedef struct PropertyVariable
{
	char	   *variable;		/* to be freed; the others point into it */
	char	   *name;
	char	   *value;
} PropertyVariable;

extern bool properties_next(PropertyReader *reader, PropertyLine *line);
extern bool properties_is_secret(const char *name);
extern void properties_upper(char *text);
extern void properties_lower(char *text);
extern char *properties_bare(char *section);
extern bool properties_jaas(char *value, char **user, char **password);
extern size_t properties_value_length(const char *value);
extern bool properties_is_variable(const char *entry);
extern bool properties_variable(const char *entry, PropertyVariable *result);

#endif							/* RELAY_PROPERTIES_H */
