/*-------------------------------------------------------------------------
 *
 * kafka/client/config.c
 *		How to connect to Kafka: idem.kafka_config_file.
 *
 * A line of the file is name=value, with the names of librdkafka.  The line [shop] begins the
 * section of the database "shop".  A property there wins over the same one above the first
 * section, which is for all databases.  In idem-relay, an environment variable wins over both.
 *
 * The file has passwords and keys in it.  So messages about it have no values, except the paths
 * of other files.
 *
 *-------------------------------------------------------------------------
 */
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client.h"
#include "properties.h"
#include "system/system.h"

#define MAX_FILE_BYTES	(16 * 1024 * 1024)
#define MAX_PROPERTIES	256

/* the range of message.max.bytes: from librdkafka's least to more than any event has */
#define LEAST_MESSAGE_BYTES	"1000"
#define MOST_MESSAGE_BYTES	"33554432"

/* a line of the file that applies to this database, or a variable */
typedef struct Property
{
	const char *name;
	const char *value;
	int			line;
	bool		in_section;
	bool		for_library;
	const char *variable;		/* NULL: it is from the file */
} Property;

struct RelayConfig
{
	char	   *text;			/* of the file; names and values point into it */
	Property	properties[MAX_PROPERTIES];
	int			nproperties;
	PropertyVariable variables[MAX_PROPERTIES];
	int			nvariables;
	const char **sections;		/* names of databases */
	int			nsections;
	char		client_id[128];
	const char *brokers;		/* empty: none are set */
	const char *topics;			/* patterns of the topics that may be written; NULL: all */
	const char *token_file;		/* NULL: it logs in without a token */
	bool		standalone;		/* it is for idem-relay */
	bool		others_may_read;
	bool		has_secret;		/* in any section of the file */
	Wire		stamp;			/* equal in equal configurations: see add_stamp */
	char		default_brokers[];
};

/* the lines that are refused */
typedef struct Mistakes
{
	const char *variable;		/* the one that is being taken, in place of a line; NULL: none */
	int			count;
	char		numbers[RELAY_KAFKA_TEXT];
	char		reasons[RELAY_CONFIG_ERROR];
} Mistakes;

/* what idem sets where the file does not */
static const char *const defaults[][2] = {
	/* as long as for the rest of the setup: a proxy accepts a connection before it has one to the broker */
	{"api.version.request.timeout.ms", "30000"},
	{"message.max.bytes", MOST_MESSAGE_BYTES},	/* the limit of the topic counts */
	{"socket.nagle.disable", "true"},
	{"reconnect.backoff.max.ms", "1000"},
	/* some firewalls drop idle connections after four minutes, without a word */
	{"connections.max.idle.ms", "180000"}
};

/* properties that the file may set; * stands for any end of a name */
static const char *const connection[] = {
	"api.version.request.timeout.ms", "broker.address.*", "client.dns.lookup", "client.id", "compression.*",
	"connections.max.idle.ms", "debug", "enable.ssl.certificate.verification", "https.ca.*", "log.connection.close",
	"reconnect.backoff.*", "request.timeout.ms", "sasl.*", "security.protocol", "socket.*", "ssl.*", NULL
};

/* properties that would run other code */
static const char *const runs_code[] = {
	"plugin.*", "sasl.kerberos.kinit.cmd", "ssl.engine.*", "ssl.providers", NULL
};

/* properties in vendors' files that have no effect: of consumers, of schema registries, and tuning */
static const char *const ignored[] = {
	"auto.commit.*", "auto.offset.reset", "client.rack", "enable.auto.*", "fetch.*", "group.*", "heartbeat.interval.ms",
	"isolation.level", "max.poll.*", "session.timeout.ms",
	"basic.auth.*", "key.deserializer", "key.serializer", "schema.registry.*", "value.deserializer", "value.serializer",
	"api.version.fallback.ms", "api.version.request", "batch.*", "broker.version.fallback", "buffer.memory",
	"delivery.timeout.ms", "linger.ms", "max.block.ms", "max.request.size", "metadata.max.*", "queue.buffering.*",
	"retries", "retry.backoff.*", NULL
};

/* properties that the guarantees rest on, and the values of theirs that idem uses anyway */
static const char *const guarded[] = {
	"acks", "allow.auto.create.topics", "enable.gapless.guarantee", "enable.idempotence", "max.in.flight*", "message.*",
	"partitioner*", "request.required.acks", "transactional.id", NULL
};
static const char *const agreed[] = {
	"acks=all", "acks=-1", "allow.auto.create.topics=false", "enable.idempotence=true",
	"max.in.flight.requests.per.connection=5", "message.timeout.ms=0", "request.required.acks=all",
	"request.required.acks=-1", NULL
};

/* properties whose values have several lines */
static const char *const pem[] = {
	"https.ca.pem", "sasl.oauthbearer.assertion.private.key.pem", "ssl.ca.pem", "ssl.certificate.pem", "ssl.key.pem", NULL
};

/* Whether a name is in a list of patterns. */
static bool
is_listed(const char *name, const char *const *patterns)
{
	for (; *patterns != NULL; patterns++)
	{
		size_t		len = strcspn(*patterns, "*");

		if (strncmp(name, *patterns, len) == 0 && ((*patterns)[len] == '*' || name[len] == '\0'))
			return true;
	}
	return false;
}

/* Whether a message may quote a name.  Any other may be a piece of a secret. */
static bool
is_known(const char *name)
{
	const char *password = strstr(name, "password");

	return name[strspn(name, "abcdefghijklmnopqrstuvwxyz._")] == '\0' && (password == NULL || password[8] == '\0') &&
		(strcmp(name, "bootstrap.servers") == 0 || strncmp(name, "idem.", 5) == 0 ||
		 is_listed(name, connection) || is_listed(name, runs_code) || is_listed(name, guarded));
}

static void __attribute__((format(printf, 3, 4)))
refuse(Mistakes *m, int line, const char *format, ...)
{
	size_t		len = strlen(m->numbers);
	va_list		args;

	snprintf(m->numbers + len, sizeof(m->numbers) - len, "%s%d", len > 0 ? ", " : "", line);
	len = strlen(m->reasons);
	if (m->variable != NULL)
		snprintf(m->reasons + len, sizeof(m->reasons) - len, "%s%s: ", len > 0 ? "; " : "", m->variable);
	else
		snprintf(m->reasons + len, sizeof(m->reasons) - len, "%sline %d: ", len > 0 ? "; " : "", line);
	len = strlen(m->reasons);
	va_start(args, format);
	vsnprintf(m->reasons + len, sizeof(m->reasons) - len, format, args);
	va_end(args);
	m->count++;
}

/*
 * Checks the file that a property names, for example a certificate.  The message of librdkafka would
 * have neither its name nor the reason, and it would wait for whoever writes into a pipe.
 */
static void
check_location(const Property *p, Mistakes *m)
{
	size_t		len = strlen(p->name);
	const char *shown = p->variable != NULL ? p->name : p->value;
	struct stat st;

	if (len < 9 || strcmp(p->name + len - 9, ".location") != 0 || p->value[0] != '/')
		return;
	if (access(p->value, R_OK) != 0 || stat(p->value, &st) != 0)
		refuse(m, p->line, "could not read \"%s\": %s", shown, strerror(errno));
	else if (!S_ISREG(st.st_mode) && !S_ISDIR(st.st_mode))
		refuse(m, p->line, "\"%s\" is not a regular file", shown);
}

/* A broker that closes the connection at a large request does not refuse the event.  With this limit, librdkafka does. */
static void
check_message_limit(const Property *p, Mistakes *m)
{
	char	   *end;
	long		bytes = strtol(p->value, &end, 0);	/* as librdkafka reads it */

	if (*end != '\0' || bytes < strtol(LEAST_MESSAGE_BYTES, NULL, 10) || bytes > strtol(MOST_MESSAGE_BYTES, NULL, 10))
		refuse(m, p->line, "\"%s\" must be a number from " LEAST_MESSAGE_BYTES " to " MOST_MESSAGE_BYTES, p->name);
}

static void
set_property(RelayConfig *config, Property *p, Mistakes *m)
{
	if (strcmp(p->name, "idem.topics") == 0)
	{
		config->topics = p->value;
		if (strpbrk(p->value, "#\"'") != NULL)
			refuse(m, p->line, "\"%s\" takes neither quotes nor a comment", p->name);
	}
	else if (strcmp(p->name, "idem.kafka_token_file") == 0)
	{
		config->token_file = p->value;
		if (p->value[0] != '/')
			refuse(m, p->line, "\"%s\" must be the full path of a file", p->name);
	}
	else if (strcmp(p->name, "bootstrap.servers") == 0)
	{
		config->brokers = p->value;
		/* the status shows the brokers, so they must not be a connection string or two joined lines */
		if (strchr(p->value, '=') != NULL)
			refuse(m, p->line, "\"%s\" must be a list of host:port", p->name);
	}
	else if (strcmp(p->name, "message.max.bytes") == 0)
	{
		p->for_library = true;
		check_message_limit(p, m);
	}
	else if (strncmp(p->name, "idem.", 5) == 0)
		refuse(m, p->line, "there is no property \"%s\"", p->name);
	/* librdkafka puts Kerberos values into a shell command */
	else if (is_listed(p->name, runs_code) || (strncmp(p->name, "sasl.kerberos.", 14) == 0 && strpbrk(p->value, ";&|`()<>") != NULL))
		refuse(m, p->line, "\"%s\" is refused, because it can run other programs in the server", p->name);
	else if (!is_listed(p->name, connection))
		refuse(m, p->line, "\"%s\" is refused: %s can only set properties of the connection", p->name,
			   p->variable != NULL ? "variables" : "the file");
	else
	{
		p->for_library = true;
		check_location(p, m);
	}
}

/*
 * Adds a property to the stamp of a configuration.  If its value is the path of a file, for
 * example of a certificate, the stamp changes with that file.
 */
static void
add_stamp(RelayConfig *config, const Property *p)
{
	struct stat st;

	wire_put_text(&config->stamp, p->name);
	wire_put_text(&config->stamp, p->value);
	/* a new token does not change the configuration */
	if (p->value[0] == '/' && strcmp(p->name, "idem.kafka_token_file") != 0 && stat(p->value, &st) == 0)
	{
		int64_t		file[] = {(int64_t) st.st_ino, st.st_size, st.st_mtime};

		wire_put(&config->stamp, file, sizeof(file));
	}
}

static void
add_property(RelayConfig *config, const char *name, char *value, int line, Mistakes *m)
{
	bool		in_section = config->nsections > 0;
	Property   *p = config->properties;
	Property   *end = p + config->nproperties;
	char		pair[64];

	snprintf(pair, sizeof(pair), "%s=%s", name, value);
	properties_lower(pair + strcspn(pair, "="));
	if (is_listed(name, ignored) || is_listed(pair, agreed))
		return;
	/* of the values from a fixed set, librdkafka compares only this one exactly */
	if (strcmp(name, "sasl.mechanism") == 0 || strcmp(name, "sasl.mechanisms") == 0)
		properties_upper(value);
	/* a variable may repeat a line */
	while (p < end && m->variable != NULL && p->variable == NULL)
		p++;
	while (p < end && (p->in_section != in_section || strcmp(p->name, name) != 0))
		p++;
	if (!is_known(name))
		refuse(m, line, "it is not a property of the connection%s", m->variable != NULL ? "" : ", or not in lower case");
	else if (p < end && p->variable != NULL)
		refuse(m, line, "\"%s\" is already set by %s", name, p->variable);
	else if (p < end)
		refuse(m, line, "\"%s\" is already set in line %d", name, p->line);
	else if (config->nproperties == MAX_PROPERTIES)
		refuse(m, line, "there are too many properties");
	else
	{
		config->nproperties++;
		*p = (Property) {name, value, line, in_section, false, m->variable};
		add_stamp(config, p);
		set_property(config, p, m);
	}
}

/* Adds a property, or the two of a JAAS login. */
static void
take_property(RelayConfig *config, const char *name, char *value, int line, Mistakes *m)
{
	char	   *user;
	char	   *password;

	if (strcmp(name, "sasl.jaas.config") != 0)
		add_property(config, name, value, line, m);
	else if (properties_jaas(value, &user, &password))
	{
		add_property(config, "sasl.username", user, line, m);
		add_property(config, "sasl.password", password, line, m);
	}
	else
		refuse(m, line, "\"%s\" must be a PLAIN or SCRAM login; or set sasl.username and sasl.password, or idem.kafka_token_file", name);
}

/* The line of such a property is not checked: it may name a file that only another machine has. */
static bool
has_variable(const RelayConfig *config, const char *name)
{
	for (int i = 0; i < config->nvariables; i++)
		if (strcmp(config->variables[i].name, name) == 0)
			return true;
	return false;
}

/* Takes the lines that apply to a database. */
static void
take_lines(RelayConfig *config, const char *database, Mistakes *m)
{
	PropertyReader reader = {config->text, 0};
	PropertyLine line;

	while (properties_next(&reader, &line))
	{
		if (line.name != NULL && line.value[0] != '\0' && properties_is_secret(line.name))
			config->has_secret = true;
		if (line.mistake != NULL)
			refuse(m, line.number, "%s", line.mistake);
		else if (line.section != NULL)
			config->sections[config->nsections++] = strcmp(line.section, database) == 0 ? line.section : properties_bare(line.section);
		else if (config->nsections > 0 && strcmp(config->sections[config->nsections - 1], database) != 0)
			continue;
		else if (!has_variable(config, line.name))
			take_property(config, line.name, line.value, line.number, m);
	}
}

static bool
is_foreign(uid_t owner)
{
	return owner != 0 && owner != geteuid();
}

/* Why another user's file is refused.  It gives numbers, since the users of a container may have no names. */
static const char *
wrong_owner(uid_t owner)
{
	static char reason[128];

	snprintf(reason, sizeof(reason),
			 "it belongs to uid %u, but must belong to the user that runs the server (uid %u), or to root",
			 (unsigned) owner, (unsigned) geteuid());
	return reason;
}

/*
 * Reads the text of the file; returns why it can't, or NULL.  The server's rules for its private key
 * apply: only its own user may read the file, or root and the server's group.  idem-relay also takes
 * a file of root that all may read, since Kubernetes mounts it so.
 */
static const char *
read_text(RelayConfig *config, const char *path, int fd)
{
	struct stat st;
	ssize_t		size;
	size_t		sections = 1;

	if (fd < 0 && errno == EACCES)
		return stat(path, &st) == 0 && is_foreign(st.st_uid) ? wrong_owner(st.st_uid) : strerror(EACCES);
	if (fd < 0 || fstat(fd, &st) != 0)
		return strerror(errno);
	if (!S_ISREG(st.st_mode))
		return "it is not a regular file";
	if (is_foreign(st.st_uid))
		return wrong_owner(st.st_uid);
	if (config->standalone && st.st_uid == 0)
	{
		if (st.st_mode & (S_IWGRP | S_IWOTH))
			return "its group or others may write it; its mode must be 0644 or less";
	}
	else if (st.st_mode & (st.st_uid == 0 ? S_IWGRP | S_IXGRP | S_IRWXO : S_IRWXG | S_IRWXO))
		return "others may read it; its mode must be 0600, or 0640 if it belongs to root";
	config->others_may_read = (st.st_mode & S_IROTH) != 0;
	if (st.st_size > MAX_FILE_BYTES)
		return "it is larger than 16 MB";
	if ((config->text = calloc(1, st.st_size + 1)) == NULL || (size = read(fd, config->text, st.st_size + 1)) < 0)
		return strerror(errno);
	if (size != st.st_size)
		return "it changed while it was read";
	if (memchr(config->text, '\0', size) != NULL)
		return "it has zero bytes, as UTF-16 does; save it as UTF-8";
	for (ssize_t i = 0; i < size; i++)
		sections += config->text[i] == '[';
	config->sections = (const char **) calloc(sections, sizeof(char *));
	return config->sections == NULL ? strerror(errno) : NULL;
}

/* Whether a property is set, and its value begins with a text, in upper or lower case. */
static bool
is_set(const RelayConfig *config, const char *name, const char *begin)
{
	/* the last one counts; sasl.mechanism is also spelt with an s */
	for (int i = config->nproperties - 1; i >= 0; i--)
		if (strncmp(config->properties[i].name, name, strlen(name)) == 0)
			return strncasecmp(config->properties[i].value, begin, strlen(begin)) == 0;
	return false;
}

/* Returns what the login lacks, or NULL. */
static const char *
check_login(const RelayConfig *config)
{
	bool		logs_in = is_set(config, "sasl.", "") || config->token_file != NULL;
	bool		has_tls = is_set(config, "ssl.", "") || is_set(config, "enable.ssl.", "");

	/* librdkafka's default is plaintext, whatever else is set */
	if (!is_set(config, "security.protocol", "") && logs_in)
		return "set security.protocol to sasl_ssl or sasl_plaintext, or the SASL settings would be ignored";
	if (!is_set(config, "security.protocol", "") && has_tls)
		return "set security.protocol to ssl, or the TLS settings would be ignored";
	/* librdkafka's default is Kerberos */
	if (is_set(config, "security.protocol", "sasl") && !is_set(config, "sasl.mechanism", "") && !is_set(config, "sasl.kerberos.", ""))
		return "set sasl.mechanism, for example to PLAIN";
	if (relay_config_logs_in_by(config, "OAUTHBEARER") && config->token_file == NULL && !is_set(config, "sasl.oauthbearer.method", "oidc"))
		return "sasl.mechanism OAUTHBEARER needs idem.kafka_token_file";
	return NULL;
}

static bool
take_file(RelayConfig *config, const char *path, const char *database, char *error, size_t error_size)
{
	/* without O_NONBLOCK, a pipe would keep the worker waiting, and the server could not stop */
	int			fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
	const char *reason = read_text(config, path, fd);
	Mistakes	m = {0};

	if (fd >= 0)
		close(fd);
	if (reason != NULL)
	{
		snprintf(error, error_size, "could not use idem.kafka_config_file: %s", reason);
		return false;
	}
	take_lines(config, database, &m);
	/* the numbers come first, since the status has room for few reasons */
	if (m.count > 1)
		snprintf(error, error_size, "idem.kafka_config_file, lines %s; %s", m.numbers, m.reasons);
	else if (m.count == 1)
		snprintf(error, error_size, "idem.kafka_config_file, %s", m.reasons);
	return m.count == 0;
}

/* Copies the variables that set properties; returns why it can't, or NULL. */
static const char *
read_variables(RelayConfig *config)
{
	for (char **entry = environ; *entry != NULL; entry++)
	{
		if (!properties_is_variable(*entry))
			continue;
		if (config->nvariables == MAX_PROPERTIES)
			return "there are too many";
		if (!properties_variable(*entry, &config->variables[config->nvariables]))
			return "out of memory";
		config->nvariables++;
	}
	return NULL;
}

/* After the file, so that a variable also wins over another name of its property. */
static bool
take_variables(RelayConfig *config, char *error, size_t error_size)
{
	Mistakes	m = {0};

	for (const PropertyVariable *v = config->variables; v < config->variables + config->nvariables; v++)
	{
		m.variable = v->variable;
		/* no line has one, and it would end the shell command of Kerberos */
		if (strpbrk(v->value, "\r\n") != NULL && !is_listed(v->name, pem))
			refuse(&m, 0, "it has a line break, which only a key or certificate in PEM may have");
		else
			take_property(config, v->name, v->value, 0, &m);
	}
	if (m.count > 0)
		snprintf(error, error_size, "%s", m.reasons);
	return m.count == 0;
}

static bool
fill(RelayConfig *config, const char *path, const char *database, char *error, size_t error_size)
{
	const char *reason = config->standalone ? read_variables(config) : NULL;

	if (reason != NULL)
	{
		snprintf(error, error_size, "could not use the " PROPERTIES_PREFIX " variables: %s", reason);
		return false;
	}
	if (path[0] != '\0' && !take_file(config, path, database, error, error_size))
		return false;
	if (!take_variables(config, error, error_size))
		return false;
	if ((reason = check_login(config)) != NULL)
		snprintf(error, error_size, "%s: %s", config->nvariables > 0 ? "the Kafka configuration" : "idem.kafka_config_file", reason);
	return reason == NULL;
}

/*
 * Reads the configuration for a database. path: of the file, or empty; brokers: used if the file
 * names none; standalone: it is for idem-relay.  NULL: error says what is wrong.
 */
RelayConfig *
relay_config_read(const char *path, const char *database, const char *brokers, bool standalone, char *error, size_t error_size)
{
	RelayConfig *config = calloc(1, sizeof(RelayConfig) + strlen(brokers) + 1);

	snprintf(error, error_size, "could not read the configuration of Kafka: out of memory");
	if (config == NULL)
		return NULL;
	config->standalone = standalone;
	snprintf(config->client_id, sizeof(config->client_id), "idem-%s", database);
	config->brokers = memcpy(config->default_brokers, brokers, strlen(brokers) + 1);
	if (fill(config, path, database, error, error_size))
	{
		wire_put_text(&config->stamp, config->brokers);
		if (!config->stamp.failed)
			return config;
	}
	relay_config_free(config);
	return NULL;
}

void
relay_config_free(RelayConfig *config)
{
	if (config == NULL)
		return;
	wire_free(&config->stamp);
	for (int i = 0; i < config->nvariables; i++)
		free(config->variables[i].variable);
	free(config->sections);
	free(config->text);
	free(config);
}

/* Whether two configurations are the same, and also the files that they name. */
bool
relay_config_equal(const RelayConfig *one, const RelayConfig *other)
{
	return one->stamp.end == other->stamp.end && memcmp(one->stamp.data, other->stamp.data, one->stamp.end) == 0;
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

/* Whether every user of the machine can read a secret in the file. */
bool
relay_config_exposes_secret(const RelayConfig *config)
{
	return config->others_may_read && config->has_secret;
}

/* The database of the nth section of the file; NULL: it has no more. */
const char *
relay_config_section(const RelayConfig *config, int n)
{
	return n < config->nsections ? config->sections[n] : NULL;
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
put_property(Wire *wire, const char *name, const char *value, int line, const char *variable)
{
	wire_put_text(wire, name);
	wire_put_text(wire, value);
	wire_put_int(wire, line);
	wire_put_text(wire, variable != NULL ? variable : "");
}

/* Writes the properties into a request to the Kafka program.  Of two with one name, the later one counts. */
void
relay_config_put(const RelayConfig *config, Wire *wire)
{
	for (size_t i = 0; i < sizeof(defaults) / sizeof(defaults[0]); i++)
		put_property(wire, defaults[i][0], defaults[i][1], 0, NULL);
	put_property(wire, "client.id", config->client_id, 0, NULL);
	put_property(wire, "bootstrap.servers", config->brokers, 0, NULL);
	if (config->token_file != NULL && relay_config_logs_in_by(config, "OAUTHBEARER"))
		put_property(wire, "idem.kafka_token_file", config->token_file, 0, NULL);
	for (const Property *p = config->properties; p < config->properties + config->nproperties; p++)
		if (p->for_library)
			put_property(wire, p->name, p->value, p->line, p->variable);
}
