/*-------------------------------------------------------------------------
 *
 * options.c
 *		The command line of idem-audit.  The server parses the times.
 *
 *-------------------------------------------------------------------------
 */
#include <ctype.h>
#include <getopt.h>

#include "audit.h"
#include "standalone/conninfo.h"

#define USAGE \
	"idem-audit lists the events of a topic that a consumer has not applied.\n" \
	"\n" \
	"Usage: idem-audit --from CONNINFO --to CONNINFO --topic NAME --consumer NAME [OPTION]...\n" \
	"\n" \
	"  --from CONNINFO   the producer's database: a name, connection string or URI;\n" \
	"                    libpq's environment variables and password file apply\n" \
	"  --to CONNINFO     the consumer's database\n" \
	"  --topic NAME      the topic in the outbox\n" \
	"  --consumer NAME   the name of the consumer's inbox\n" \
	"  --type NAME       a type that the consumer handles; repeat it for each (default: all)\n" \
	"  --since TIME      only events written since then, like '2026-11-30 14:00' or yesterday;\n" \
	"                    in UTC unless it has a zone (default: all that the outbox has)\n" \
	"  --grace DURATION  leave out events written or published this recently (default: 5min)\n" \
	"  --format FORMAT   table, csv or prometheus (default: table)\n" \
	"  --version         print the version\n" \
	"  --help            print this help\n" \
	"\n" \
	"It only reads, and needs operator rights in both databases. A consumer with its own\n" \
	"event_id can't be audited.\n" \
	"Exit status: 0 if all is accounted for, 1 if not, 2 if it could not tell.\n"

Options		options;

/* Messages quote no value, which may have a password. */
static _Noreturn void
refuse_usage(const char *subject, const char *mistake)
{
	fprintf(stderr, "idem-audit: %s %s\nTry \"idem-audit --help\".\n", subject, mistake);
	exit(CANNOT_TELL);
}

static void
require(const char *option, const char *value)
{
	if (value == NULL || value[0] == '\0')
		refuse_usage(option, "needs a value");
}

static void
require_name(const char *option, const char *name)
{
	require(option, name);
	for (const char *at = name; *at != '\0'; at++)
		if (iscntrl((unsigned char) *at))
			refuse_usage(option, "has a control character, such as the carriage return of a Windows file");
}

static void
require_conninfo(const char *option, const char *conninfo)
{
	const char *mistake;

	require(option, conninfo);
	mistake = conninfo_mistake(conninfo);
	if (mistake != NULL)
		refuse_usage(option, mistake);
}

/* Otherwise a second topic would silently replace the first. */
static void
set_once(const char **value, const char *option)
{
	if (*value != NULL)
		refuse_usage(option, "can be given only once");
	*value = optarg;
}

static Format
format_named(const char *name)
{
	if (strcmp(name, "table") == 0)
		return FORMAT_TABLE;
	if (strcmp(name, "csv") == 0)
		return FORMAT_CSV;
	if (strcmp(name, "prometheus") == 0)
		return FORMAT_PROMETHEUS;
	refuse_usage("--format", "must be table, csv or prometheus");
}

void
options_read(int argc, char **argv)
{
	static const struct option known[] = {
		{"from", required_argument, NULL, 'f'},
		{"to", required_argument, NULL, 't'},
		{"topic", required_argument, NULL, 'o'},
		{"consumer", required_argument, NULL, 'c'},
		{"type", required_argument, NULL, 'y'},
		{"since", required_argument, NULL, 's'},
		{"grace", required_argument, NULL, 'g'},
		{"format", required_argument, NULL, 'F'},
		{"version", no_argument, NULL, 'V'},
		{"help", no_argument, NULL, 'h'},
		{0}
	};
	int			option;

	options.since = "-infinity";
	options.grace = "5min";
	opterr = 0;
	while ((option = getopt_long(argc, argv, "", known, NULL)) != -1)
	{
		switch (option)
		{
			case 'f':
				set_once(&options.from, "--from");
				break;
			case 't':
				set_once(&options.to, "--to");
				break;
			case 'o':
				set_once(&options.topic, "--topic");
				break;
			case 'c':
				set_once(&options.consumer, "--consumer");
				break;
			case 'y':
				require_name("--type", optarg);
				options.types = array_with(options.types, quoted(optarg));
				break;
			case 's':
				options.since = optarg;
				break;
			case 'g':
				options.grace = optarg;
				break;
			case 'F':
				options.format = format_named(optarg);
				break;
			case 'V':
				puts("idem-audit " IDEM_VERSION);
				exit(0);
			case 'h':
				fputs(USAGE, stdout);
				exit(0);
			default:
				refuse_usage(format_text("argument %d", optind - 1), "is an unknown option, or lacks its value");
		}
	}
	if (optind < argc)
		refuse_usage("an argument", "belongs to no option; put a connection string or a time in quotes");
	require_conninfo("--from", options.from);
	require_conninfo("--to", options.to);
	require_name("--topic", options.topic);
	require_name("--consumer", options.consumer);
}
