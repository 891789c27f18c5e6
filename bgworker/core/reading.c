/*-------------------------------------------------------------------------
 *
 * core/reading.c
 *		Asking the rules about each row of a read, and sending it.
 *
 *-------------------------------------------------------------------------
 */
#include "reading.h"

/* The producers take no more.  Only a row that has skipped the CHECK of the outbox can be that large. */
#define MAX_RECORD_BYTES	(2 * IDEM_EVENT_MAX_BYTES)

static void
end_row(RelayReading *reading, bool handled)
{
	reading->in_row = false;
	reading->stopped = !handled;
	if (!handled)
		reading->next = reading->row.seq;
}

/* Begins a row; topic is NULL if it is published or parked.  False: it is skipped. */
bool
relay_reading_wants(RelayReading *reading, int64_t seq, const char *topic)
{
	int			number;

	reading->next = relay_seq_after(seq);
	if (topic == NULL)
	{
		reading->w->passed_rows++;
		return false;
	}
	number = relay_topics_number(topic, reading->read->backlog);
	if (number != RELAY_NONE && relay_rules_left_to_backlog(&reading->w->rules, reading->read, number, seq))
		return false;
	if (!reading->any)
		RELAY_TEST_POINT("relay-read");
	reading->any = true;
	reading->row = (RelayRow) {
		.seq = seq,
		.leaf = reading->read->leaf,
		.topic = number,
		.partition = RELAY_NONE
	};
	reading->record.topic = topic;
	return true;
}

/* Chooses the partition of the row by its key, and asks the rules whether the row may be sent. */
bool
relay_reading_look(RelayReading *reading)
{
	RelayRules *rules = &reading->w->rules;
	RelayRow   *row = &reading->row;
	RelayVerdict verdict;

	if (row->topic == RELAY_NONE)
	{
		uint64_t	name_hash = relay_topics_hash(reading->record.topic);

		verdict = relay_rules_no_room(rules, reading->read, row, name_hash, reading->now);
	}
	else
	{
		const RelayTopic *topic = &rules->topic[row->topic];

		if (topic->partitions > 0 && reading->record.key.data != NULL)
			row->partition = relay_partition_of(topic->partitioner, reading->record.key, topic->partitions);
		verdict = relay_rules_look(rules, reading->read, row, reading->now);
	}
	if (verdict != RELAY_VERDICT_PRODUCE)
		end_row(reading, verdict == RELAY_VERDICT_SKIP);
	return verdict == RELAY_VERDICT_PRODUCE;
}

/* The stream sends no record that is larger than a batch: the rules leave such a row to the probe. */
static void
too_large(RelayReading *reading)
{
	if (reading->read->probe)
		relay_host_raise("54000", "payload of an event is too large to be sent");
	reading->row.bytes = RELAY_BATCH_BYTES;
	if (relay_reading_look(reading))
		end_row(reading, false);
}

/*
 * Sends the row if the rules still allow it, now that the size of its record is known.  event is NULL if
 * its JSON is over reading->limit.
 */
void
relay_reading_send(RelayReading *reading, const RelayEvent *event)
{
	RelayWorker *w = reading->w;
	RelayVerdict verdict;
	uint64_t	ticket;
	bool		stop;

	RELAY_TEST_POINT(relay_format("relay-send-%s", reading->record.topic));
	if (event == NULL)
	{
		too_large(reading);
		return;
	}
	relay_record_make(w, &reading->row, event, reading->timestamp, &reading->record);
	reading->row.bytes = relay_record_bytes(&reading->record);
	if (reading->row.bytes > MAX_RECORD_BYTES)
		relay_host_raise("54000", "event is too large to be sent");
	verdict = relay_rules_row(&w->rules, reading->read, &reading->row, reading->now, &ticket);
	stop = verdict == RELAY_VERDICT_STOP;
	if (verdict == RELAY_VERDICT_PRODUCE || verdict == RELAY_VERDICT_PROBE)
		relay_producers_send(w, verdict == RELAY_VERDICT_PROBE ? RELAY_PRODUCER_PROBE : RELAY_PRODUCER_STREAM,
							 &reading->record, &reading->row, ticket, &stop);
	if (verdict == RELAY_VERDICT_PRODUCE)
		reading->sent++;
	end_row(reading, !stop);
}
