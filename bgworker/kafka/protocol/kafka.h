/*-------------------------------------------------------------------------
 *
 * kafka/protocol/kafka.h
 *		The messages between the relay and the Kafka program, without the types of librdkafka.
 *
 * Both are built from one source and run on one machine, so structs cross as they are.  The program
 * keeps no configuration: each request that makes a client brings it along.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_KAFKA_H
#define RELAY_KAFKA_H

#include "rules/errors.h"
#include "wire.h"

/* The program's argument, and the text of its greeting.  The number changes with this file. */
#define RELAY_KAFKA_PROTOCOL	IDEM_VERSION "/2"

#define RELAY_KAFKA_TEXT	256

/* the longest name that Kafka allows, and a zero byte */
#define RELAY_TOPIC_SIZE	250

/* most topics of one question: with more of them, librdkafka takes longer for each */
#define RELAY_ASK_TOPICS	300

/*
 * To the program.  PROPERTIES are name, value, line of the file (0: none) and variable (empty: none),
 * up to the end of the message.  A producer is known by a number that is never used again.
 */
typedef enum RelayRequest
{
	RELAY_REQUEST_OPEN,			/* producer, whether it is the probe, bytes of a batch, PROPERTIES */
	RELAY_REQUEST_CLOSE,		/* producer */
	RELAY_REQUEST_PRODUCE,		/* producer, RelayProduce, topic, key, value, names and values of headers */
	RELAY_REQUEST_PURGE,		/* producer, whether also what is in flight */
	RELAY_REQUEST_RENEW_TOKEN,	/* producer */
	RELAY_REQUEST_ASK,			/* number of topics, their names, PROPERTIES */
	RELAY_REQUEST_PING
} RelayRequest;

typedef struct RelayProduce
{
	uint64_t	ticket;			/* comes back with the report */
	int64_t		timestamp_ms;
	int32_t		topic;			/* its number */
	int32_t		partition;
	int32_t		nheaders;
	int32_t		flush;			/* not 0: send it without lingering */
} RelayProduce;

/* From the program: a RelayKafkaEvent, up to the end of its text.  Only the greeting differs. */
typedef enum RelayKafkaEventKind
{
	RELAY_KAFKA_HELLO,			/* RELAY_KAFKA_PROTOCOL, the version of librdkafka as text and number */
	RELAY_KAFKA_HEARTBEAT,		/* the reply to a ping */
	RELAY_KAFKA_OPENED,			/* the producer was made */
	RELAY_KAFKA_NOT_OPENED,		/* it was not; its records get no reports */
	RELAY_KAFKA_REPORT,			/* the delivery report of one record */
	RELAY_KAFKA_OUTAGE,			/* no broker answers */
	RELAY_KAFKA_ERROR,			/* something else went wrong; librdkafka goes on */
	RELAY_KAFKA_FATAL,			/* the producer has failed for good */
	RELAY_KAFKA_LOG,			/* a line of librdkafka's log */
	RELAY_KAFKA_ANSWER,			/* about the next topic of the question, or about the connection */
	RELAY_KAFKA_LOST			/* never sent: the program is gone, and so are its producers */
} RelayKafkaEventKind;

typedef struct RelayKafkaEvent
{
	RelayKafkaEventKind kind;
	int32_t		producer;

	/* report */
	uint64_t	ticket;
	int64_t		offset;			/* -1: not known */
	int32_t		partition;
	uint8_t		persisted;		/* the record's status in librdkafka is PERSISTED */

	/* answer */
	uint8_t		missing;		/* Kafka does not have the topic */
	uint8_t		no_client;		/* no client could be made; of a lost program: it cannot run */
	int32_t		topic;			/* its number, which the relay fills in; -1: the question had none */
	int32_t		partitions;		/* how many it has; 0: text says why */

	RelayClass	class;			/* of the error; RELAY_CLASS_RETURNED in an answer: no broker answered */
	char		text[RELAY_KAFKA_TEXT]; /* the error or the line of the log, or empty */
} RelayKafkaEvent;

#endif							/* RELAY_KAFKA_H */
