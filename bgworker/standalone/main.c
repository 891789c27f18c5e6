/*-------------------------------------------------------------------------
 *
 * standalone/main.c
 *		idem-relay: the relay as a program, for the plain SQL install.
 *
 * Of several instances, the one that holds a session advisory lock publishes.  It reads and marks on that same
 * connection, so one that has lost the lock can do neither.
 *
 *-------------------------------------------------------------------------
 */
#include <getopt.h>
#include <unistd.h>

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

#define FIND_INSTALL \
	"SELECT current_database(), EXISTS (SELECT FROM pg_extension WHERE extname = 'idem')," \
	" to_regnamespace('idem') IS NOT NULL"

enum
{
	INSTALL_DATABASE, INSTALL_HAS_EXTENSION, INSTALL_HAS_SCHEMA
};

/* release 0.3.0 has no protocol */
#define READ_VERSION	"SELECT idem.plain_version(), to_regprocedure('idem.relay_accepts(integer)') IS NOT NULL"

enum
{
	VERSION_TEXT, VERSION_HAS_PROTOCOL
};

#define OFFER_PROTOCOL	"SELECT idem.relay_accepts($1)"

enum
{
	OFFER_ACCEPTED
};

/* holder is the pid of the session that has the relay's lock, and backend that of this one */
#define TAKE_LOCK		"SELECT holder, backend, outbox, seen, oldest, source FROM idem.relay_start()"

enum
{
	START_HOLDER, START_BACKEND, START_OUTBOX, START_SEEN, START_OLDEST, START_SOURCE
};

#define RELEASE_LOCK	"SELECT pg_catalog.pg_advisory_unlock_all()"

/* The idle timeouts of idem.relay_start do not end a session whose client froze in the middle of a statement. */
#define END_FROZEN \
	"SELECT pg_terminate_backend(pid) FROM pg_stat_get_activity($1) WHERE pg_get_userbyid(usesysid) = session_user" \
	" AND wait_event_type = 'Client' AND state_change < clock_timestamp() - interval '50 s'"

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
static void
read_options(int argc, char **argv)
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

/* Tries once a second, and logs each error once. */
static PGconn *
connect_database(void)
{
	char		logged[1024] = "";
	PGconn	   *db = db_open("idem relay");

	while (PQstatus(db) != CONNECTION_OK)
	{
		const char *error = PQerrorMessage(db);

		if (strncmp(logged, error, sizeof(logged) - 1) != 0)
			relay_host_log(RELAY_WARNING, "could not connect to the database; trying again", error, NULL);
		snprintf(logged, sizeof(logged), "%s", error);
		PQfinish(db);
		sleep(1);
		db = db_open("idem relay");
	}
	db_use(db);
	return db;
}

/* Sets w->database, and ends the process unless that has the plain SQL install of this version. */
static void
check_install(RelayWorker *w)
{
	PGresult   *found;

	db_begin(false);
	found = db_run(FIND_INSTALL, NO_LEAF, DB_NONE);
	w->database = relay_allocated(strdup(PQgetvalue(found, 0, INSTALL_DATABASE)));
	if (db_int(found, 0, INSTALL_HAS_EXTENSION))
		relay_host_log(RELAY_FATAL, relay_format("database \"%s\" has the extension idem", w->database), NULL,
					   "Its background worker publishes the outbox. idem-relay is for the plain SQL install.");
	if (!db_int(found, 0, INSTALL_HAS_SCHEMA))
		relay_host_log(RELAY_FATAL, relay_format("idem is not installed in database \"%s\"", w->database), NULL,
					   "Check --dbname, or run idem-plain.sql there.");
	db_commit();
}

/* Exits if the SQL has another protocol.  The database then shows the mismatch in its status. */
static void
check_protocol(void)
{
	PGresult   *found;
	char		version[32];
	bool		accepted = false;

	db_begin(false);
	found = db_run(READ_VERSION, NO_LEAF, DB_NONE);
	relay_host_clip(version, PQgetvalue(found, 0, VERSION_TEXT), sizeof(version));
	if (db_int(found, 0, VERSION_HAS_PROTOCOL))
		accepted = db_int(db_run(OFFER_PROTOCOL, NO_LEAF, DB_WITH(DB_NUMBER(RELAY_PROTOCOL))), 0, OFFER_ACCEPTED);
	db_commit();
	if (!accepted)
		relay_host_log(RELAY_FATAL,
					   relay_format("the database has idem %s, and this program is of " IDEM_VERSION, version),
					   "Their protocols differ.", "Use idem-plain.sql and idem-relay of the same release.");
}

/* Early, so that an instance that stands by does not fail only when it is needed. */
static void
check_config(const RelayWorker *w)
{
	char		error[RELAY_CONFIG_ERROR] = "the --kafka-config file has no bootstrap.servers for this database";
	RelayConfig *config = relay_config_read(options.kafka_config, w->database, options.brokers, error, sizeof(error));

	if (config == NULL || relay_config_brokers(config)[0] == '\0')
		relay_host_log(RELAY_FATAL, error, NULL, NULL);
	relay_config_free(config);
}

/* Waits for the lock, and returns the result of TAKE_LOCK. */
static PGresult *
take_lock(void)
{
	bool		logged = false;

	for (;;)
	{
		PGresult   *start;
		int64_t		holder;

		check_protocol();		/* each time, so that an update is noticed before this instance is needed */
		db_begin(false);
		db_queue(TAKE_LOCK, NO_LEAF, DB_NONE);
		start = db_commit();
		holder = db_int(start, 0, START_HOLDER);
		if (holder == db_int(start, 0, START_BACKEND))
			return start;

		if (!logged)
			relay_host_log(RELAY_LOG, "another instance is publishing; standing by", NULL, NULL);
		logged = true;
		sleep(1);
		db_begin(false);
		db_queue(END_FROZEN, NO_LEAF, DB_WITH(DB_NUMBER(holder)));
		db_commit();
	}
}

/* Waits until this instance may publish, and prepares the worker to go on where the last one has stopped. */
static void
take_over(RelayWorker *w, const PGconn *db)
{
	PGresult   *start = take_lock();
	int32_t		holder = (int32_t) db_int(start, 0, START_HOLDER);
	const char *seen = db_bytes(start, 0, START_SEEN).data;
	int64_t		oldest = db_int(start, 0, START_OLDEST);

	db_keep();
	relay_host_log(RELAY_LOG,
				   relay_format("took over database \"%s\" on %s, port %s", w->database, PQhost(db), PQport(db)),
				   NULL, NULL);

	options.source = PQgetvalue(start, 0, START_SOURCE);
	w->outbox = (uint32_t) db_int(start, 0, START_OUTBOX);
	relay_init(w);
	commits_begin(w, holder, seen, oldest);
	report_inherit(w);
}

/* Leaves a last report for the next instance, and gives up the lock. */
static void
hand_over(RelayWorker *w)
{
	relay_program_stop();		/* before another instance can send */
	(void) relay_attempt(w, report_write, NULL);
	db_run(RELEASE_LOCK, NO_LEAF, DB_NONE);
}

int
main(int argc, char **argv)
{
	static RelayWorker worker;	/* zeroed, and too large for the stack */
	RelayWorker *w = &worker;
	PGconn	   *db;

	read_options(argc, argv);
	process_begin();
	db = connect_database();
	check_install(w);
	check_config(w);
	take_over(w, db);

	process_drain_on_signal();
	relay_loop(w);
	relay_drain(w, DRAIN_USEC);

	hand_over(w);
	PQfinish(db);
	process_restart();
}
