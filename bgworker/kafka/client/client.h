/*-------------------------------------------------------------------------
 *
 * kafka/client/client.h
 *		The relay's side of the Kafka program: its configuration, requests to it, and its supervision.
 *
 * No function waits for the program, and no request fails: what goes wrong comes as an event from
 * relay_client_next.  Times are those of the rules.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_CLIENT_H
#define RELAY_CLIENT_H

#include "kafka/protocol/kafka.h"

/* kafka/client/config.c: the configuration of the connection */
typedef struct RelayConfig RelayConfig;

#define RELAY_CONFIG_ERROR	2048	/* room for the mistakes of a file */

extern RelayConfig *relay_config_read(const char *path, const char *database, const char *brokers, bool standalone,
									  char *error, size_t error_size);
extern void relay_config_free(RelayConfig *config);
extern bool relay_config_equal(const RelayConfig *one, const RelayConfig *other);
extern const char *relay_config_brokers(const RelayConfig *config);
extern const char *relay_config_section(const RelayConfig *config, int n);
extern bool relay_config_allows(const RelayConfig *config, const char *topic);
extern bool relay_config_logs_in_by(const RelayConfig *config, const char *mechanism);
extern bool relay_config_exposes_secret(const RelayConfig *config);
extern void relay_config_put(const RelayConfig *config, Wire *wire);

/* kafka/client/causes.c */
extern const char *relay_config_hint(const RelayConfig *config, const char *error);
extern const char relay_hint_broker_gone[];
extern const char *relay_hint_after_success(const char *hint);
extern bool relay_is_closed_at_once(const char *error);
extern bool relay_is_refused_login(const char *error);

/* kafka/client/partition.c */
typedef enum RelayPartitioner
{
	RELAY_MURMUR2, RELAY_CRC32, RELAY_FNV1A /* in the order of PARTITIONER in statements.h */
} RelayPartitioner;

extern int32_t relay_partition_of(RelayPartitioner partitioner, RelayBytes key, int32_t partitions);

/* kafka/client/requests.c */
extern int32_t relay_client_open(const RelayConfig *config, bool probe);
extern void relay_client_close(int32_t *producer);
extern void relay_client_produce(int32_t producer, const RelayRecord *record, int topic, int32_t partition,
								 uint64_t ticket, bool flush, uint64_t needs);
extern uint64_t relay_client_release(uint64_t position);
extern void relay_client_purge(int32_t producer, bool in_flight_too);
extern void relay_client_renew_token(int32_t producer);
extern void relay_client_ask(const RelayConfig *config, const char *const *names, const int *numbers, int n);
extern bool relay_client_is_asking(void);
extern bool relay_client_next(RelayKafkaEvent *event);

/* kafka/client/program.c */
typedef struct RelayProgram
{
	const char *path;			/* set by the relay, once */
	int			socket;			/* -1: no program runs */
	Wire		output;			/* while it has bytes, the relay waits for the socket to take them */
	int32_t		librdkafka;		/* version in the last program, as a number and as text */
	char		librdkafka_text[32];
} RelayProgram;

extern RelayProgram relay_program;

extern void relay_program_start(void);
extern void relay_program_stop(void);
extern void relay_program_send(void);
extern void relay_program_receive(int64_t now);
extern bool relay_program_next(RelayKafkaEvent *event, bool asked);
extern int64_t relay_program_watch(bool busy, int64_t now);

#endif							/* RELAY_CLIENT_H */
