/*-------------------------------------------------------------------------
 *
 * standalone/options.c
 *		The command line of idem-relay.
 *
 *-------------------------------------------------------------------------
 */
#include <getopt.h>

#include "standalone.h"

#define USAGE \
	"idem-relay publishes the outbox of idem's plain SQL install to Kafka.\n" \
	"\n" \
	"Usage: idem-relay [--dbname CONNINFO] {--brokers LIST | --kafka-config FILE}\n" \
	"\n" \
	"  --dbname CONNINFO    database name, connection string or URI; libpq's environment\n" \
	"                       variables and password file apply\n" \
	"  --brokers LIST       bootstrap brokers: host:port,...\n" \
	"  --kafka-config FILE  Kafka properties, for TLS and SASL; reread on SIGHUP\n" \
	"  --verbose            also log the messages of librdkafka\n" \
	"  --version            print the version\n" \
	"  --help               print this help\n" \
	"\n" \
	"Logs go to standard error. Of several instances, one publishes and the others stand by.\n" \
	"Exit status: 0 after SIGTERM or SIGINT, 1 for a setup error, 2 for a usage error.\n"

static void
refuse_usage(const char *mistake)
{
	fprintf(stderr, "idem-relay: %s\nTry \"idem-relay --help\".\n", mistake);
	exit(2);
}

/* Whether the value of a connection option looks as if it had a password, or a part of one. */
static bool
may_hide_password(const char *keyword, const char *value)
{
	if (strcasestr(value, "password=") != NULL)
		return true;
	if (strcmp(keyword, "port") == 0)
		return value[strspn(value, "0123456789, ")] != '\0';
	/* a path may have an @ anywhere, and the name of an abstract socket begins with one */
	if (strcmp(keyword, "host") == 0)
		return value[0] != '/' && strchr(value + 1, '@') != NULL;
	return false;
}

/* Refuses a connection string with a password in the wrong place: errors quote the host, port, user and database. */
static void
check_conninfo(const char *conninfo)
{
	PQconninfoOption *parsed = PQconninfoParse(conninfo, NULL);

	if (parsed == NULL)
		refuse_usage("--dbname is not a valid libpq connection string or URI");
	for (const PQconninfoOption *option = parsed; option->keyword != NULL; option++)
	{
		bool		is_set = option->val != NULL && option->val[0] != '\0';
		bool		is_secret = option->dispchar[0] == '*';

		if (is_set && !is_secret && may_hide_password(option->keyword, option->val))
			refuse_usage("--dbname is malformed: separate its options by spaces, "
						 "or percent-encode the password in a URI");
	}
	PQconninfoFree(parsed);
}

/* Messages quote no value, which may have a password. */
void
options_read(int argc, char **argv)
{
	static const struct option known[] = {
		{"dbname", required_argument, NULL, 'd'},
		{"brokers", required_argument, NULL, 'b'},
		{"kafka-config", required_argument, NULL, 'k'},
		{"verbose", no_argument, NULL, 'v'},
		{"version", no_argument, NULL, 'V'},
		{"help", no_argument, NULL, 'h'},
		{0}
	};

	options.argv = argv;
	options.dbname = getenv("PGDATABASE");	/* libpq would take a URI there for a name */
	opterr = 0;
	for (;;)
	{
		int			option = getopt_long(argc, argv, "", known, NULL);

		if (option == -1)
			break;
		switch (option)
		{
			case 'd':
				options.dbname = optarg;
				break;
			case 'b':
				options.brokers = optarg;
				break;
			case 'k':
				options.kafka_config = optarg;
				break;
			case 'v':
				options.verbose = true;
				break;
			case 'V':
				fputs("idem-relay " IDEM_VERSION "\n", stdout);
				exit(0);
			case 'h':
				fputs(USAGE, stdout);
				exit(0);
			default:
				refuse_usage(relay_format("unknown option, or one without its value, near argument %d", optind - 1));
		}
	}
	if (optind < argc)
		refuse_usage("unexpected argument; put a connection string in quotes, after --dbname");
	if (options.brokers[0] == '\0' && options.kafka_config[0] == '\0')
		refuse_usage("--brokers or --kafka-config is required");
	if (options.dbname != NULL && (strchr(options.dbname, '=') != NULL || strstr(options.dbname, "://") != NULL))
		check_conninfo(options.dbname);
}
