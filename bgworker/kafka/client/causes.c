/*-------------------------------------------------------------------------
 *
 * kafka/client/causes.c
 *		What to do when there is no connection to Kafka, or a topic takes nothing.
 *
 * librdkafka says what happened, but not always what to do.
 *
 *-------------------------------------------------------------------------
 */
#include <stdio.h>
#include <string.h>

#include "client.h"

/* older versions can't log in to newer brokers by SCRAM */
#define SCRAM_VERSION	0x020601ff

#define OR_WRONG_PORT \
	" Or the port is not a broker's: it may be that of a KRaft controller or of PostgreSQL."
#define IS_CONTROLLER \
	"This port is probably that of a KRaft controller: use one from the broker's advertised.listeners."

#define WANTS_TLS \
	"This port wants TLS: set security.protocol in idem.kafka_config_file to ssl, or to sasl_ssl with a login." \
	" Or the broker is down behind a proxy or a published port." \
	OR_WRONG_PORT
#define WANTS_LOGIN \
	"This port wants a login: set security.protocol in idem.kafka_config_file to sasl_ssl or sasl_plaintext, and sasl.mechanism, sasl.username and sasl.password."
#define NO_TLS \
	"This port does not speak TLS: use another port of Kafka, or set security.protocol to plaintext or sasl_plaintext." \
	OR_WRONG_PORT

#define MISSPELT \
	"If its name is misspelt, write the events again to the right topic, and delete these with idem_discard."

#define SILENT \
	"The broker does not answer, or a firewall drops what is sent to it or comes from it." OR_WRONG_PORT

/* a part of a message, and the hint for it; the first part that fits counts */
static const char *const causes[][2] = {
	{"Kafka program could not be started", "Install idem again: idem-kafka belongs beside its libraries, and the server's user must be able to run it."},
	{"Kafka program is of another version", "Restart the server, to finish the upgrade of idem."},
	{"the Kafka program ", "The relay starts another one, and no event is lost. If it happens again, see the server log, and try a newer librdkafka."},
	{"idem.kafka_config_file, line", NULL}, /* the view has a hint for the file */
	{"closed the connection while event", "The request may be too large for the broker. Set message.max.bytes in idem.kafka_config_file below the broker's limit, for Azure Event Hubs to 1046000, and reload: a larger event is then parked."},
	{"metadata requests are not supported", IS_CONTROLLER},
	{"connecting to a SSL listener", WANTS_TLS},
	{"might require SASL", WANTS_LOGIN},
	{"connecting to a PLAINTEXT broker listener", NO_TLS},
	{"wrong version number", NO_TLS},
	{"packet length too long", NO_TLS},
	{"unexpected eof while reading", NO_TLS},
	{"certificate verify failed", "The broker's certificate has expired, is for another host name, or was signed by an authority that ssl.ca.location does not name."},
	{"SSL authentication might be required", "Kafka wants a certificate of the client, from an authority that it knows: set ssl.certificate.location and ssl.key.location."},
	{"alert certificate required", "Kafka wants a certificate of the client, from an authority that it knows: set ssl.certificate.location and ssl.key.location."},
	{"alert bad certificate", "Kafka wants a certificate of the client, from an authority that it knows: set ssl.certificate.location and ssl.key.location."},
	{"idem.kafka_token_file", "Check whether the program that writes the token runs, and whether the server's user can read the file."},
	{"invalid_token", "Kafka refuses the token. It may have expired: check whether the program that writes idem.kafka_token_file runs. Or it is for another cluster, or from an unknown issuer."},
	{"mechanism handshake failed", "Kafka does not offer this way to log in: set sasl.mechanism to one of those that last_error names."},
	{"uthentication failed", "Kafka refuses the login: check sasl.username, sasl.password and sasl.mechanism."},
	{"authentication error", "Kafka refuses the login: check sasl.username, sasl.password and sasl.mechanism."},
	{"Failed to resolve", "The server that runs PostgreSQL cannot find this host name."},
	{"SSL handshake failed", NO_TLS},
	{"request(s) timed out", NULL}, /* also when a partition has too few replicas in sync */
	{"Timed out", SILENT},
	{"no answer from", SILENT},
	{"in state APIVERSION_QUERY", WANTS_TLS},
	{"Connection refused", "Nothing listens at this address: check whether Kafka runs, and at which port."},
	{"\" does not exist", "Create the topic in Kafka. Its events are published within a minute after that. " MISSPELT},
	{"belongs to Kafka itself", "Write the events to another topic, and delete these with idem_discard."},
	{"luster authorization failed", "Give the relay's user the right IdempotentWrite on the cluster; with Amazon MSK, kafka-cluster:WriteDataIdempotently."},
	{"opic authorization failed", "Give the relay's user the rights Write and Describe on the topic."},
	{"not among those of idem.topics", "Add the topic to idem.topics in idem.kafka_config_file, and run SELECT pg_reload_conf(). " MISSPELT}
};

/* Whether librdkafka can't log in to newer brokers by the mechanism that is set. */
static bool
lacks_scram(const RelayConfig *config)
{
	return relay_program.librdkafka < SCRAM_VERSION && relay_config_logs_in_by(config, "SCRAM");
}

/*
 * Whether Kafka closed a connection right after it was made, as it does where it wants a login,
 * or gets a request that is too large.  Not all versions of librdkafka say so.  With TLS, a client
 * that is still writing the request learns of it from a failed send.
 */
bool
relay_is_closed_at_once(const char *error)
{
	const char *state = strstr(error, "(after ");
	bool		closed = strstr(error, "Disconnected") != NULL || strstr(error, "Send failed") != NULL;
	int			ms;

	return closed && state != NULL && strstr(state, "in state UP") != NULL &&
		sscanf(state, "(after %dms", &ms) == 1 && ms < 2000;
}

/* Returns the hint for an error; NULL: none is known. */
const char *
relay_config_hint(const RelayConfig *config, const char *error)
{
	if (strstr(error, "uthentication failed") != NULL && lacks_scram(config))
		return "librdkafka before 2.6.1 cannot log in by SCRAM to Kafka 3.7.2, 3.8.1, 4.0 and later, whatever the password: use a newer librdkafka, or PLAIN with TLS.";
	for (size_t i = 0; i < sizeof(causes) / sizeof(causes[0]); i++)
		if (strstr(error, causes[i][0]) != NULL)
			return causes[i][1];
	return relay_is_closed_at_once(error) ? WANTS_LOGIN : NULL;
}

const char	relay_hint_broker_gone[] =
	"The broker closes the connection, although these settings have worked: check whether it is down or restarting,"
	" also behind a proxy, or whether its listener has been changed.";

/*
 * Corrects a hint for settings with which Kafka has stored events.  A broker that dies closes its connections as one
 * does that wants another protocol.  All brokers of a cluster are taken to want the same.
 */
const char *
relay_hint_after_success(const char *hint)
{
	bool		blames_protocol = hint != NULL && (strcmp(hint, WANTS_TLS) == 0 || strcmp(hint, NO_TLS) == 0 ||
												   strcmp(hint, WANTS_LOGIN) == 0);

	return blames_protocol ? relay_hint_broker_gone : hint;
}

/* Whether other credentials may cure an error: a password, a token or a certificate. */
bool
relay_is_refused_login(const char *error)
{
	return strstr(error, "uthentication") != NULL || strstr(error, "certificate") != NULL;
}
