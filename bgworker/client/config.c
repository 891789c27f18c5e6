/*-------------------------------------------------------------------------
 *
 * client/config.c
 *		How to connect to Kafka: idem.kafka_config_file.
 *
 * A line of the file is name=value, with the names of librdkafka.  The line [shop] begins the
 * section of the database "shop".  A property there wins over the same one above the first
 * section, which is for all databases.
 *
 * The file has passwords and keys in it.  So messages about it have no values, except the paths
 * of other files.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <ctype.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/string.h"
#include "lib/stringinfo.h"
#include "nodes/pg_list.h"
#include "storage/fd.h"
#include "utils/memutils.h"

#include "client.h"

struct RelayConfig
{
	MemoryContext context;
	List	   *properties;		/* those of the file that are for librdkafka */
	const char *client_id;
	const char *brokers;		/* empty: none are set */
	const char *topics;			/* patterns of the topics that may be written; NULL: all */
	const char *token_file;		/* NULL: it logs in without a token */
	StringInfoData stamp;		/* equal in equal configurations: see add_stamp */
	List	   *sections;		/* names of databases */
};

/* a line of the file */
typedef struct Property
{
	const char *name;
	const char *value;
	const char *section;		/* name of a database; NULL: it is for all */
	int			line;
} Property;

/* what idem sets where the file does not */
static const char *const defaults[][2] = {
	{"socket.timeout.ms", "10000"},
	{"socket.nagle.disable", "true"},
	{"reconnect.backoff.max.ms", "1000"},
	/* some firewalls drop idle connections after four minutes, without a word */
	{"connections.max.idle.ms", "180000"}
};

/* properties that the file may set; * stands for any end of a name */
static const char *const connection[] = {
	"broker.address.*", "client.dns.lookup", "compression.*", "connections.max.idle.ms",
	"debug", "enable.ssl.certificate.verification", "log.connection.close", "reconnect.backoff.*", "sasl.*",
	"security.protocol", "socket.*", "ssl.*"
};

/* of these, the properties that would run other code in the server */
static const char *const runs_code[] = {
	"sasl.kerberos.kinit.cmd", "ssl.engine.*", "ssl.providers"
};

/* ---- the file ---- */

/* Whether a name is in a list of patterns. */
static bool
is_listed(const char *name, const char *const *patterns, int n)
{
	for (int i = 0; i < n; i++)
	{
		size_t		len = strcspn(patterns[i], "*");

		if (strncmp(name, patterns[i], len) == 0 && (patterns[i][len] == '*' || name[len] == '\0'))
			return true;
	}
	return false;
}

/*
 * Opens a file; NULL: *reason says why not.  To open a pipe would keep the worker waiting until somebody
 * writes into it, and the server could not stop.
 */
static FILE *
relay_open_file(const char *path, const char **reason)
{
	struct stat st;
	FILE	   *file;

	*reason = "it is not a regular file";
	if (stat(path, &st) == 0 && !S_ISREG(st.st_mode))
		return NULL;
	file = AllocateFile(path, "r");
	*reason = file == NULL ? strerror(errno) : NULL;
	return file;
}

/*
 * Opens the configuration; NULL: *reason says why not.  The server's rules for its private key apply: only
 * its own user may read the file, or root and the server's group.
 */
static FILE *
open_file(const char *path, const char **reason)
{
	FILE	   *file = relay_open_file(path, reason);
	struct stat st;

	if (file == NULL)
		return NULL;
	if (fstat(fileno(file), &st) != 0)
		*reason = strerror(errno);
	else if (st.st_uid != 0 && st.st_uid != geteuid())
		*reason = "it must belong to the user that runs the server, or to root";
	else if (st.st_mode & (st.st_uid == 0 ? S_IWGRP | S_IXGRP | S_IRWXO : S_IRWXG | S_IRWXO))
		*reason = "others may read it; its mode must be 0600, or 0640 if it belongs to root";
	if (*reason == NULL)
		return file;
	FreeFile(file);
	return NULL;
}

static char *
trim(char *text)
{
	char	   *end = text + strlen(text);

	while (end > text && isspace((unsigned char) end[-1]))
		*--end = '\0';
	while (isspace((unsigned char) *text))
		text++;
	return text;
}

/*
 * Parses a line.  *section is the current section, and changes if the line begins one.  Returns
 * what is wrong with the line, or NULL.  *name is NULL if the line has no property.
 */
static const char *
parse_line(char *line, int number, const char **section, char **name, char **value)
{
	char	   *equals;
	size_t		len;

	*name = NULL;
	if (number == 1 && strncmp(line, "\xEF\xBB\xBF", 3) == 0)
		return "it begins with a byte order mark; save the file as UTF-8 without one";
	len = strlen(line);
	if (len > 0 && line[len - 1] == '\r')
		return "it ends with a carriage return; save the file with Unix line endings";
	line = trim(line);
	if (*line == '\0' || *line == '#')
		return NULL;
	len = strlen(line);
	if (*line == '[')
	{
		if (len < 3 || line[len - 1] != ']')
			return "a section begins with the name of a database in brackets, for example [shop]";
		line[len - 1] = '\0';
		*section = line + 1;
		return NULL;
	}
	equals = strchr(line, '=');
	if (equals == NULL || equals == line)
		return "it must have the form name=value";
	*equals = '\0';
	*name = trim(line);
	*value = trim(equals + 1);
	return NULL;
}

/* Returns the line that has this property of a section already; 0: none. */
static int
line_of(const List *properties, const char *name, const char *section)
{
	ListCell   *cell;

	foreach(cell, properties)
	{
		const Property *p = lfirst(cell);

		if (strcmp(p->name, name) == 0 &&
			(section == NULL ? p->section == NULL : p->section != NULL && strcmp(p->section, section) == 0))
			return p->line;
	}
	return 0;
}

/* Reads all properties of a file; false: error says why not. */
static bool
read_file(const char *path, List **properties, List **sections, char *error, size_t error_size)
{
	const char *reason;
	FILE	   *file = open_file(path, &reason);
	const char *section = NULL;
	char	   *line;
	int			number = 0;

	if (file == NULL)
	{
		snprintf(error, error_size, "could not use idem.kafka_config_file: %s", reason);
		return false;
	}
	reason = NULL;
	while (reason == NULL && (line = pg_get_line(file, NULL)) != NULL)
	{
		const char *before = section;
		char	   *name;
		char	   *value;

		number++;
		line[strcspn(line, "\n")] = '\0';
		reason = parse_line(line, number, &section, &name, &value);
		if (section != before)
			*sections = lappend(*sections, unconstify(char *, section));
		if (reason != NULL || name == NULL)
			continue;
		if (line_of(*properties, name, section) > 0)
			reason = psprintf("\"%s\" is already set in line %d", name, line_of(*properties, name, section));
		else
		{
			Property   *p = palloc(sizeof(Property));

			*p = (Property) {name, value, section, number};
			*properties = lappend(*properties, p);
		}
	}
	if (reason == NULL && ferror(file))
	{
		number++;
		reason = strerror(errno);
	}
	FreeFile(file);
	if (reason != NULL)
		snprintf(error, error_size, "idem.kafka_config_file, line %d: %s", number, reason);
	return reason == NULL;
}

/* ---- the configuration of a client ---- */

/*
 * Checks the file that a property names, for example a certificate.  Returns what is wrong with
 * it, or NULL.  The message of librdkafka would have neither its name nor the reason, and it would
 * wait for whoever writes into a pipe.
 */
static const char *
check_location(const Property *p)
{
	size_t		len = strlen(p->name);
	struct stat st;

	if (len < 9 || strcmp(p->name + len - 9, ".location") != 0 || p->value[0] != '/')
		return NULL;
	if (access(p->value, R_OK) != 0 || stat(p->value, &st) != 0)
		return psprintf("could not read \"%s\": %s", p->value, strerror(errno));
	return S_ISREG(st.st_mode) || S_ISDIR(st.st_mode) ? NULL : psprintf("\"%s\" is not a regular file", p->value);
}

/* Sets a property; returns what is wrong with it, or NULL. */
static const char *
set_property(RelayConfig *config, const Property *p)
{
	if (strcmp(p->name, "idem.topics") == 0)
	{
		config->topics = p->value;
		return NULL;
	}
	if (strcmp(p->name, "idem.kafka_token_file") == 0)
	{
		config->token_file = p->value;
		return p->value[0] == '/' ? NULL : psprintf("\"%s\" must be the full path of a file", p->name);
	}
	if (strcmp(p->name, "bootstrap.servers") == 0)
	{
		config->brokers = p->value;
		return NULL;
	}
	if (strncmp(p->name, "idem.", 5) == 0)
		return psprintf("there is no property \"%s\"", p->name);
	if (is_listed(p->name, runs_code, lengthof(runs_code)) || strncmp(p->name, "plugin.", 7) == 0)
		return psprintf("\"%s\" is refused, because it can run other programs in the server", p->name);
	if (!is_listed(p->name, connection, lengthof(connection)))
		return psprintf("\"%s\" is refused: the file can only set properties of the connection", p->name);
	config->properties = lappend(config->properties, unconstify(Property *, p));
	return check_location(p);
}

/*
 * Adds a property to the stamp of a configuration.  If its value is the path of a file, for
 * example of a certificate, the stamp changes with that file.
 */
static void
add_stamp(RelayConfig *config, const Property *p)
{
	struct stat st;

	appendStringInfo(&config->stamp, "%s=%s\n", p->name, p->value);
	/* a new token does not change the configuration */
	if (p->value[0] == '/' && strcmp(p->name, "idem.kafka_token_file") != 0 && stat(p->value, &st) == 0)
		appendStringInfo(&config->stamp, INT64_FORMAT " " INT64_FORMAT " " INT64_FORMAT "\n",
						 (int64) st.st_ino, (int64) st.st_size, (int64) st.st_mtime);
}

/* Sets the properties of one section, or those for all (NULL). */
static bool
set_section(RelayConfig *config, const List *properties, const char *section, char *error, size_t error_size)
{
	ListCell   *cell;

	foreach(cell, properties)
	{
		const Property *p = lfirst(cell);
		const char *reason;

		if (section == NULL ? p->section != NULL : p->section == NULL || strcmp(p->section, section) != 0)
			continue;
		add_stamp(config, p);
		reason = set_property(config, p);
		if (reason != NULL)
		{
			snprintf(error, error_size, "idem.kafka_config_file, line %d: %s", p->line, reason);
			return false;
		}
	}
	return true;
}

/* Whether the value of a property begins with a text, in upper or lower case. */
static bool
is_set(const RelayConfig *config, const char *name, const char *begin)
{
	const char *value = "";
	ListCell   *cell;

	/* the last one counts; sasl.mechanism is also spelt with an s */
	foreach(cell, config->properties)
		if (strncmp(((Property *) lfirst(cell))->name, name, strlen(name)) == 0)
			value = ((Property *) lfirst(cell))->value;
	return pg_strncasecmp(value, begin, strlen(begin)) == 0;
}

/* Whether there is a token where the login needs one. */
static bool
check_token(const RelayConfig *config, char *error, size_t error_size)
{
	if (!relay_config_logs_in_by(config, "OAUTHBEARER") || config->token_file != NULL ||
		is_set(config, "sasl.oauthbearer.method", "oidc"))
		return true;
	snprintf(error, error_size, "idem.kafka_config_file: sasl.mechanism OAUTHBEARER needs idem.kafka_token_file");
	return false;
}

static bool
fill(RelayConfig *config, const char *path, const char *database, char *error, size_t error_size)
{
	List	   *properties = NIL;

	return path[0] == '\0' ||
		(read_file(path, &properties, &config->sections, error, error_size) &&
		 set_section(config, properties, NULL, error, error_size) &&
		 set_section(config, properties, database, error, error_size) &&
		 check_token(config, error, error_size));
}

/*
 * Reads the configuration for a database. path: of the file, or empty; brokers: used if the file
 * names none.  NULL: error says what is wrong.
 */
RelayConfig *
relay_config_read(const char *path, const char *database, const char *brokers, char *error, size_t error_size)
{
	MemoryContext context = AllocSetContextCreate(TopMemoryContext, "idem Kafka configuration", ALLOCSET_SMALL_SIZES);
	MemoryContext before = MemoryContextSwitchTo(context);
	RelayConfig *config = palloc0(sizeof(RelayConfig));
	bool		ok;

	config->context = context;
	config->client_id = psprintf("idem-%s", database);
	config->brokers = pstrdup(brokers);
	initStringInfo(&config->stamp);
	ok = fill(config, path, database, error, error_size);
	appendStringInfoString(&config->stamp, config->brokers);
	MemoryContextSwitchTo(before);
	if (ok)
		return config;
	relay_config_free(config);
	return NULL;
}

void
relay_config_free(RelayConfig *config)
{
	if (config == NULL)
		return;
	MemoryContextDelete(config->context);
}

/* Whether two configurations are the same, and also the files that they name. */
bool
relay_config_equal(const RelayConfig *one, const RelayConfig *other)
{
	return strcmp(one->stamp.data, other->stamp.data) == 0;
}

/* The brokers of bootstrap.servers or idem.kafka_brokers; empty: none are set. */
const char *
relay_config_brokers(const RelayConfig *config)
{
	return config->brokers;
}

/* Whether the name of the SASL mechanism begins with a text. */
bool
relay_config_logs_in_by(const RelayConfig *config, const char *mechanism)
{
	return is_set(config, "sasl.mechanism", mechanism);
}

/* The database of the nth section of the file; NULL: it has no more. */
const char *
relay_config_section(const RelayConfig *config, int n)
{
	return n < list_length(config->sections) ? list_nth(config->sections, n) : NULL;
}

/* Whether the file lets this database write to a topic (idem.topics). */
bool
relay_config_allows(const RelayConfig *config, const char *topic)
{
	const char *pattern = config->topics;

	while (pattern != NULL)
	{
		size_t		len;

		pattern += strspn(pattern, ", \t");
		len = strcspn(pattern, ", \t");
		if (len > 0 && pattern[len - 1] == '*' ? strncmp(topic, pattern, len - 1) == 0 :
			strlen(topic) == len && strncmp(topic, pattern, len) == 0)
			return true;
		pattern += len;
		if (*pattern == '\0')
			return false;
	}
	return true;
}

static void
put_property(Wire *wire, const char *name, const char *value, int line)
{
	wire_put_text(wire, name);
	wire_put_text(wire, value);
	wire_put_int(wire, line);
}

/* Writes the properties into a request to the Kafka program.  Of two with one name, the later one counts. */
void
relay_config_put(const RelayConfig *config, Wire *wire)
{
	ListCell   *cell;

	for (int i = 0; i < (int) lengthof(defaults); i++)
		put_property(wire, defaults[i][0], defaults[i][1], 0);
	put_property(wire, "client.id", config->client_id, 0);
	put_property(wire, "bootstrap.servers", config->brokers, 0);
	if (config->token_file != NULL && relay_config_logs_in_by(config, "OAUTHBEARER"))
		put_property(wire, "idem.kafka_token_file", config->token_file, 0);
	foreach(cell, config->properties)
	{
		const Property *p = lfirst(cell);

		put_property(wire, p->name, p->value, p->line);
	}
}
