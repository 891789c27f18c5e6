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
	"  --to CONNINFO     the consumer's database; repeat it for each of its shards\n" \
	"  --topic NAME      the topic in the outbox\n" \
	"  --consumer NAME   the name of the consumer's inbox\n" \
	"  --type NAME       a type that the consumer handles; repeat it for each (default: all).\n" \
	"                    Without it, events that the consumer skips are reported as missing\n" \
	"  --since TIME      only events written since then (default: all that the outbox has):\n" \
	"                    a duration such as 1h or 2d, or a time such as '2026-11-30 14:00' or\n" \
	"                    yesterday. A time is in UTC unless it has a zone. Write a zone as\n" \
	"                    +03:00, since PostgreSQL reads UTC+3 as west of Greenwich\n" \
	"  --grace DURATION  leave out events written or last published this recently, such as 30s\n" \
	"                    or 1h (default: 5min); keep it above the consumer's usual lag\n" \
	"  --format FORMAT   table, csv or prometheus (default: table)\n" \
	"  --version         print the version\n" \
	"  -h, --help        print this help\n" \
	"\n" \
	"The time range and all notes go to standard error. In an event's type or key, a control\n" \
	"character is shown as \\xNN, and a backslash is doubled. With --format csv, the summary\n" \
	"goes to standard error too, the output is UTF-8, and each type and key starts with an\n" \
	"apostrophe, so that a spreadsheet keeps it as text.\n" \
	"\n" \
	"It only reads, and needs operator rights in each database. A consumer with its own\n" \
	"event_id can't be audited.\n" \
	"\n" \
	"Moving a tenant to another shard copies inbox ids, so the audit accepts an id that is on\n" \
	"two shards. It therefore can't detect that two shards have both applied an event, or that\n" \
	"one has lost an id which another still has.\n" \
	"\n" \
	"Unless idem.inbox_retention is set explicitly, the audit assumes that the inbox keeps ids\n" \
	"for only 8 days, since it can't tell what earlier sweeps have kept. It then reports an\n" \
	"older lost event as unknown. If your outbox keeps events for longer than 8 days, set\n" \
	"idem.inbox_retention to its default, 15d, but only once the inbox holds 15 days of ids.\n" \
	"\n" \
	"Exit status: 0 if all is accounted for, 1 if not, 2 if it could not tell.\n"

#define NAME_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-_"
#define NO_OPTION 1				/* from getopt_long */

Options		options;

/* Messages quote no value, which may have a password. */
static _Noreturn void
refuse_usage(const char *subject, const char *mistake)
{
	fprintf(stderr, "idem-audit: %s %s\nTry \"idem-audit --help\".\n", subject, mistake);
	exit(CANNOT_TELL);
}

/* What does not look like an option's name may be joined to a value, so it is named by its position. */
static _Noreturn void
refuse_option(const char *argument, int position)
{
	bool		is_long = argument[1] == '-';
	char	   *name = is_long ? format_text("%.*s", (int) strcspn(argument, "="), argument) : format_text("-%c", optopt);

	refuse_usage(name[strspn(name, NAME_CHARACTERS)] == '\0' ? name : format_text("argument %d", position),
				 is_long && optopt != 0 ? "takes no value" : "is an unknown option");
}

static _Noreturn void
print_help(void)
{
	fputs(USAGE, stdout);
	exit(0);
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
		{"help", no_argument, NULL, 'H'},
		{0}
	};
	int			option;
	bool		wants_help = false;
	bool		has_stray_argument = false;

	options.to = allocated(calloc(argc, sizeof(*options.to)));
	options.since = "-infinity";
	options.grace = "5min";
	/* With "-", the arguments stay in order.  With ":", getopt_long prints nothing, and returns that for a missing value. */
	for (int position = 1; (option = getopt_long(argc, argv, "-:h", known, NULL)) != -1; position = optind)
	{
		switch (option)
		{
			case 'f':
				set_once(&options.from, "--from");
				break;
			case 't':
				options.to[options.shard_count++] = optarg;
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
			case 'H':
				print_help();
			case 'h':
				wants_help = true;	/* not yet: psql's "-h HOST" must not end with the status of a clean audit */
				break;
			case NO_OPTION:
				has_stray_argument = true;
				break;
			case ':':
				refuse_usage(argv[position], "needs a value");
			default:
				refuse_option(argv[position], position);
		}
	}
	if (has_stray_argument || optind < argc)
		refuse_usage("an argument", "belongs to no option; put a connection string or a time in quotes");
	if (wants_help)
		print_help();
	require_conninfo("--from", options.from);
	require("--to", options.to[0]);
	for (int i = 0; i < options.shard_count; i++)
		require_conninfo("--to", options.to[i]);
	require_name("--topic", options.topic);
	require_name("--consumer", options.consumer);
}
