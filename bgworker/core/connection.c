/*-------------------------------------------------------------------------
 *
 * core/connection.c
 *		How the worker connects to Kafka, and how it changes to a new configuration.
 *
 * When idem.kafka_brokers or idem.kafka_config_file has changed, a separate client tests whether
 * a broker answers.  If one does, the worker restarts, and connects with the new configuration.
 * Until then the old connection stays in use.
 *
 *-------------------------------------------------------------------------
 */
#include <strings.h>

#include "host.h"

/*
 * pause between two tests of a changed configuration: it doubles from TRY_MIN_USEC to
 * TRY_MAX_USEC
 */
#define TRY_MIN_USEC	INT64_C(10000000)
#define TRY_MAX_USEC	INT64_C(600000000)

/*
 * Looks for sections whose database does not exist.  False: one
 * is meant for this database, which would otherwise publish to the default brokers.
 */
static bool
check_sections(const RelayWorker *w, const RelayConfig *config, char *error, size_t error_size)
{
	const char *section;
	bool		ok = true;

	for (int n = 0; (section = relay_config_section(config, n)) != NULL; n++)
		if (!relay_host_has_database(section) && strcasecmp(section, w->database) == 0)
		{
			snprintf(error, error_size, "idem.kafka_config_file: section [%s] must be spelt [%s]", section, w->database);
			ok = false;
		}
	return ok;
}

/* Reads the configuration of the host; NULL: error says what is wrong. */
RelayConfig *
relay_connection_read(const RelayWorker *w, char *error, size_t error_size)
{
	RelayConfig *config = relay_config_read(relay_host_setting("idem.kafka_config_file"), w->database,
											relay_host_setting("idem.kafka_brokers"), relay_host_is_standalone(),
											error, error_size);

	if (config == NULL || check_sections(w, config, error, error_size))
		return config;
	relay_config_free(config);
	return NULL;
}

/* Reads the configuration; NULL: it has a mistake, which is noted and logged. */
static RelayConfig *
read_config(RelayWorker *w)
{
	char		error[RELAY_CONFIG_ERROR];
	RelayConfig *config = relay_connection_read(w, error, sizeof(error));

	w->refused_config = config == NULL;
	if (config != NULL)
		return config;
	relay_note_error(w, error);
	relay_host_log(RELAY_LOG, error, w->config != NULL ? "The relay keeps the old connection." : "Events wait in the outbox.",
				   "Correct the file, and run SELECT pg_reload_conf().");
	return NULL;
}

/* Reads the configuration when the worker starts. */
void
relay_connection_begin(RelayWorker *w)
{
	w->config = read_config(w);
	w->brokers = w->config != NULL ? relay_config_brokers(w->config) : "";
	w->try_at = w->outage_at = RELAY_NEVER;
}

/*
 * Reads the configuration after a reload.  If it has changed, it is tested.  If not, the
 * producers read their token again.
 */
void
relay_connection_reload(RelayWorker *w)
{
	RelayConfig *config = read_config(w);

	relay_config_free(w->next_config);
	w->next_config = NULL;
	w->outdated = w->trying;
	w->try_at = RELAY_NEVER;
	w->try_pause = TRY_MIN_USEC;
	if (config == NULL)
		return;
	if (w->config != NULL && relay_config_equal(config, w->config))
	{
		relay_config_free(config);
		if (w->stream != 0)
			relay_client_renew_token(w->stream);
		if (w->probe != 0)
			relay_client_renew_token(w->probe);
		/* a certificate that was gone may be back */
		w->probe_at = 0;
		relay_rules_ask_later(&w->rules, 0);
		return;
	}
	w->next_config = config;
	w->try_at = relay_now_usec();
}

/* Restarts the worker, which then connects with the changed configuration. */
static void
take_over(RelayWorker *w)
{
	relay_host_log(RELAY_LOG, "restarting, to connect to Kafka with the changed configuration", NULL, NULL);
	w->try_at = RELAY_NEVER;
	w->restart = true;
}

/*
 * Tests the changed configuration if that is due.  If the old connection does not work, the
 * worker restarts without a test.
 */
void
relay_connection_maintain(RelayWorker *w)
{
	bool		works = w->stream != 0 && !w->no_client && w->outage_at == RELAY_NEVER;

	if (relay_now_usec() < w->try_at)
		return;
	if (!works || relay_config_brokers(w->next_config)[0] == '\0')
		take_over(w);
	else if (!relay_client_is_asking())
	{
		w->try_at = relay_now_usec() + w->try_pause;
		w->try_pause = Min(w->try_pause * 2, TRY_MAX_USEC);
		w->trying = true;
		relay_client_ask(w->next_config, NULL, NULL, 0);
	}
}

/* Handles the result of the test. error: why no broker answered, or empty. */
void
relay_connection_tried(RelayWorker *w, const char *error)
{
	bool		outdated = w->outdated;

	w->trying = w->outdated = false;
	if (outdated)
		return;
	if (error[0] == '\0')
	{
		take_over(w);
		return;
	}
	w->refused_config = true;
	relay_note_cause(w, w->next_config, error);
	relay_host_log(RELAY_LOG, relay_format("could not connect to Kafka with the changed configuration: %s", error),
				   "The relay keeps the old connection.", NULL);
}
