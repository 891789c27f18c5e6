/*-------------------------------------------------------------------------
 *
 * core/event.c
 *		Making a Kafka record of an event.
 *
 * This code runs for every event, so it keeps the text of the last date, and writes digits itself.
 *
 *-------------------------------------------------------------------------
 */
#include <strings.h>
#include <time.h>

#include "reading.h"

/*
 * a record with an older timestamp could be deleted at once, if its topic keeps records for a
 * short time only
 */
#define OLD_USEC			(1800 * RELAY_SECOND)

/* headers that the relay makes: specversion, id, source, type, time, subject, content-type */
#define CE_HEADERS		7

/* memory that librdkafka takes for a header, besides its name and value */
#define HEADER_OVERHEAD		100

#define CONTENT_TYPE	"content-type"
#define JSON_TYPE		"application/json"

#define UUID_TEXT_LEN	36

#define YEAR_1			(-730119 * RELAY_DAY)
#define YEAR_10000		(2921940 * RELAY_DAY)

#define TIME_PATTERN	"0000-00-00T00:00:00.000000Z"

/* what the last record points to */
typedef struct Scratch
{
	char		id[UUID_TEXT_LEN];
	char		time[sizeof(TIME_PATTERN)];
	int64_t		second;			/* the one that is written in time */
	RelayHeader *headers;
	int			room;			/* headers allocated */
} Scratch;

static Scratch scratch = {.time = TIME_PATTERN, .second = INT64_MIN};

static void
add_header(RelayRecord *record, const char *name, int name_len, RelayBytes value)
{
	RelayHeader *header = &record->headers[record->nheaders++];

	header->name = bytes_of(name, name_len);
	header->value = value;
}

#define ADD_HEADER(record, name, value) add_header(record, name, sizeof(name) - 1, value)

static RelayBytes
uuid_text(const uint8_t *uuid)
{
	static const char digits[] = "0123456789abcdef";
	char	   *p = scratch.id;

	for (int i = 0; i < 16; i++)
	{
		if (i == 4 || i == 6 || i == 8 || i == 10)
			*p++ = '-';
		*p++ = digits[uuid[i] >> 4];
		*p++ = digits[uuid[i] & 0xf];
	}
	return bytes_of(scratch.id, UUID_TEXT_LEN);
}

/* Writes a number with leading zeros. */
static void
put_digits(char *to, int number, int ndigits)
{
	for (int i = ndigits - 1; i >= 0; i--)
	{
		to[i] = (char) ('0' + number % 10);
		number /= 10;
	}
}

/*
 * A time in UTC, in the format of RFC 3339.  If the format can't express its year, it is the
 * current time.
 */
static RelayBytes
rfc3339(int64_t time, int64_t now)
{
	char	   *text = scratch.time;
	int64_t		second;

	if (time < YEAR_1 || time >= YEAR_10000)
		time = now;
	second = time / RELAY_SECOND - (time % RELAY_SECOND < 0);
	if (second != scratch.second)
	{
		time_t		unix_time = second + RELAY_EPOCH_SEC;
		struct tm	tm;

		gmtime_r(&unix_time, &tm);
		put_digits(text, tm.tm_year + 1900, 4);
		put_digits(text + 5, tm.tm_mon + 1, 2);
		put_digits(text + 8, tm.tm_mday, 2);
		put_digits(text + 11, tm.tm_hour, 2);
		put_digits(text + 14, tm.tm_min, 2);
		put_digits(text + 17, tm.tm_sec, 2);
		scratch.second = second;
	}
	put_digits(text + 20, (int) (time - second * RELAY_SECOND), 6);
	return bytes_of(text, sizeof(scratch.time) - 1);
}

/*
 * Returns the header that a row's own header sets: the relay's header of that name, or a new
 * one.  The CHECK of the outbox refuses ce_id and repeated attributes, but a restored row may have
 * them.  Its last value then counts, since release 0.1.0 allowed an id of the row's own.
 */
static RelayHeader *
find_header(RelayRecord *record, int nours, RelayBytes name)
{
	RelayHeader *header;

	/* the only name that may have capitals; some libraries read it in lower case only */
	if (name.len == sizeof(CONTENT_TYPE) - 1 && strncasecmp(name.data, CONTENT_TYPE, name.len) == 0)
		name.data = CONTENT_TYPE;
	for (int i = 0; i < nours; i++)
	{
		header = &record->headers[i];
		if (header->name.len == name.len && memcmp(header->name.data, name.data, name.len) == 0)
			return header;
	}
	header = &record->headers[record->nheaders++];
	header->name = name;
	return header;
}

/*
 * Makes the headers of a record: those of CloudEvents 1.0.2 in binary mode (Kafka protocol
 * binding, section 3.2), then the row's own.  Bytes have a content type (section 3.2.1) only if
 * the row sets one, since only the application knows what they are.
 */
static void
make_headers(const RelayEvent *event, const uint8_t *id, const char *source, int64_t now, RelayRecord *record)
{
	RelayBytes	type = event->type;
	int			nours;

	if (scratch.room < CE_HEADERS + event->nheaders)
	{
		scratch.room = CE_HEADERS + event->nheaders;
		scratch.headers = relay_allocated(realloc(scratch.headers, sizeof(RelayHeader) * scratch.room));
	}
	record->nheaders = 0;
	record->headers = scratch.headers;
	ADD_HEADER(record, "ce_specversion", bytes_of("1.0", 3));
	ADD_HEADER(record, "ce_id", uuid_text(id));
	ADD_HEADER(record, "ce_source", bytes_of(source, (int) strlen(source)));
	/* CloudEvents requires a type: without one, it is the topic */
	if (type.len <= 0)
		type = bytes_of(record->topic, (int) strlen(record->topic));
	ADD_HEADER(record, "ce_type", type);
	ADD_HEADER(record, "ce_time", rfc3339(event->created_at, now));
	if (event->subject.len > 0)
		ADD_HEADER(record, "ce_subject", event->subject);
	if (event->is_json)
		ADD_HEADER(record, CONTENT_TYPE, bytes_of(JSON_TYPE, sizeof(JSON_TYPE) - 1));
	nours = record->nheaders;
	for (int i = 0; i < event->nheaders; i++)
		find_header(record, nours, event->headers[i].name)->value = event->headers[i].value;
}

/* The bytes that a record takes up in the window. */
int
relay_record_bytes(const RelayRecord *record)
{
	int64_t		bytes = RELAY_ROW_OVERHEAD + record->key.len + record->value.len;

	for (int i = 0; i < record->nheaders; i++)
		bytes += HEADER_OVERHEAD + record->headers[i].name.len + record->headers[i].value.len;
	return (int) Min(bytes, INT32_MAX);
}

/*
 * Completes a record that has its topic and key.  It is valid until the next call.
 *
 * Kafka deletes records by their timestamp, and may refuse one that is far from its own time.  So that is
 * the time of sending if created_at is old or in the future.  No later record of the topic gets an earlier
 * time than that, because stream processors would drop it as late.  Only a clock that was set back lowers it.
 */
void
relay_record_make(const RelayWorker *w, const RelayRow *row, const RelayEvent *event, int64_t now, RelayRecord *record)
{
	const RelayTopic *topic = &w->rules.topic[row->topic];
	bool		is_recent = event->created_at >= now - OLD_USEC && event->created_at <= now;
	int64_t		timestamp;

	if (topic->send_time || !is_recent)
		relay_topics_stamped(row->topic, now);
	timestamp = Min(now, Max(event->created_at, topic->stamped_at));

	record->value = event->value;
	record->created_at = event->created_at;
	record->timestamp_ms = timestamp / 1000 + RELAY_EPOCH_SEC * 1000;
	make_headers(event, row->event_id, w->source, now, record);
}
