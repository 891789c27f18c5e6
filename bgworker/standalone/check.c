/*-------------------------------------------------------------------------
 *
 * standalone/check.c
 *		What idem-relay checks before it publishes.
 *
 *-------------------------------------------------------------------------
 */
#include "standalone.h"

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

/* Sets w->database, and ends the process unless that has the plain SQL install of this version. */
void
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
void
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

/* Ends the process unless the configuration can be used. */
static RelayConfig *
require_config(const RelayWorker *w)
{
	char		error[RELAY_CONFIG_ERROR];
	RelayConfig *config = relay_connection_read(w, error, sizeof(error));

	if (config == NULL)
		relay_host_log(RELAY_FATAL, error, NULL, NULL);
	if (relay_config_brokers(config)[0] == '\0')
		relay_host_log(RELAY_FATAL, "the --kafka-config file has no bootstrap.servers for this database", NULL, NULL);
	if (relay_config_exposes_secret(config))
		relay_host_log(RELAY_WARNING, "others can read a secret in the --kafka-config file", NULL,
					   "Give it mode 0640 and the group of idem-relay; on Kubernetes, set defaultMode and fsGroup.");
	return config;
}

/* Early, so that an instance that stands by does not fail only when it is needed. */
void
check_config(const RelayWorker *w)
{
	relay_config_free(require_config(w));
}
