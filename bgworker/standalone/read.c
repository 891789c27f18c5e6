/*-------------------------------------------------------------------------
 *
 * standalone/read.c
 *		Reading rows of the outbox, over libpq.
 *
 * A read fetches one batch, whose size batch.c chooses.  Of a row that is published, or whose topic another pass reads,
 * it has only seq and topic.  A value is left out if it exceeds its share of the batch, and is fetched alone if its row
 * can be sent.  So are all values of a batch that has failed: the error of an unreadable value then hits its own row only.
 *
 *-------------------------------------------------------------------------
 */
#include "core/reading.h"
#include "standalone.h"

/* comparing each row with more topics would cost as much as its value */
#define MAX_PASSED_OVER	100

/* if the unreadable value is further on, another batch fails */
#define MAX_SUSPECTS	500

/* the bytes of a binary array before its elements, and where their number is */
#define ARRAY_HEADER	20
#define ARRAY_COUNT		12

#define WAITS			"published_at IS NULL AND parked_at IS NULL"
#define VALUE			"coalesce(textsend(payload::text), payload_bytes)"
#define KEY_HASH		"hashtextextended(partition_key COLLATE \"C\", pg_backend_pid()) | 1"

/* A restore bypasses the CHECK of the outbox. */
#define ARE_PAIRS \
	"NOT headers @? 'strict $[*] ? (@.type() != \"array\" || @.size() != 2 || @[0].type() != \"string\"" \
	" || (@[1].type() != \"string\" && @[1].type() != \"null\"))'"

/* Each column that is not NULL costs about as much as finding the row. */
#define IF_WANTED(column)	", CASE WHEN wanted THEN " column " END"

/*
 * At most $3 rows from seq $1 to $2, with the values of up to $4 bytes.  Those of the topics $5 are not wanted.
 * OFFSET 0 has a value converted once.  Published rows count towards the limit, which bounds the time.
 */
#define READ_ROWS \
	"SELECT seq, CASE WHEN waits THEN topic END" IF_WANTED("event_id") ", nullif(attempts, 0)" \
	IF_WANTED("partition_key") IF_WANTED(KEY_HASH) IF_WANTED("event_type") IF_WANTED("aggregate_id") IF_WANTED("created_at") \
	IF_WANTED("payload IS NOT NULL") IF_WANTED("coalesce(length(value), stored)") ", CASE WHEN length(value) <= $4 THEN value END," \
	" CASE WHEN wanted AND " ARE_PAIRS " THEN" \
	" ARRAY(SELECT jsonb_array_elements_text(pair) FROM jsonb_array_elements(headers) AS pair) END," \
	" nullif(headers IS NOT NULL, false), nullif(payload IS NOT NULL AND payload_bytes IS NOT NULL, false)" \
	" FROM (SELECT *, CASE WHEN wanted AND stored <= $4::integer THEN " VALUE " END AS value" \
	" FROM (SELECT *, " WAITS " AS waits, " WAITS " AND topic <> ALL ($5) AS wanted," \
	" coalesce(pg_column_size(payload), length(payload_bytes)) AS stored" \
	" FROM ONLY idem.outbox_## WHERE seq BETWEEN $1 AND $2) AS o ORDER BY seq LIMIT $3 OFFSET 0) AS o"

enum
{
	COL_SEQ, COL_TOPIC, COL_EVENT_ID, COL_ATTEMPTS,
	COL_KEY, COL_KEY_HASH, COL_TYPE, COL_SUBJECT, COL_CREATED_AT,
	COL_IS_JSON, COL_BYTES, COL_VALUE,
	COL_HEADERS,
	COL_HAS_HEADERS, COL_HAS_TWO_PAYLOADS
};

/* the first $2 bytes of a value that READ_ROWS has left out */
#define READ_VALUE		"SELECT substr(" VALUE ", 1, $2) FROM ONLY idem.outbox_## WHERE seq = $1"

enum
{
	VALUE_START
};

#define DECLARE_PARKED \
	"DECLARE parked NO SCROLL CURSOR FOR SELECT topic, slot, seq, event_id, " KEY_HASH \
	" FROM idem.outbox WHERE parked_at IS NOT NULL AND published_at IS NULL"
#define FETCH_PARKED	"FETCH 1000 FROM parked"

enum
{
	PARKED_TOPIC, PARKED_SLOT, PARKED_SEQ, PARKED_EVENT_ID, PARKED_KEY_HASH
};

typedef struct Reader
{
	int64_t		suspects;		/* rows that are left of a failed batch */
	DbArray		passed_over;	/* $5 of READ_ROWS; the memory is reused */
	RelayHeader *headers;		/* of the current row; the memory is reused */
} Reader;

static Reader reader;

/* Takes an element of a binary array: its length, which is negative for NULL, and its bytes. */
static RelayBytes
next_element(const char **at)
{
	int			len = (int) db_decode(*at, sizeof(int32_t));
	const char *data = *at + sizeof(int32_t);

	if (len < 0)
	{
		*at = data;
		return bytes_of(NULL, 0);
	}
	*at = data + len;
	return bytes_of(data, len);
}

/* Names and values alternate in the array. */
static void
list_headers(RelayBytes array, RelayEvent *event)
{
	const char *at;

	if (array.len <= ARRAY_HEADER)
		return;
	at = array.data + ARRAY_HEADER;
	event->nheaders = (int) db_decode(array.data + ARRAY_COUNT, sizeof(int32_t)) / 2;
	reader.headers = relay_allocated(realloc(reader.headers, sizeof(RelayHeader) * (event->nheaders + 1)));
	event->headers = reader.headers;
	for (int i = 0; i < event->nheaders; i++)
	{
		event->headers[i].name = next_element(&at);
		event->headers[i].value = next_element(&at);
	}
}

/* Fetches the value of the current row.  One byte more than the limit shows that it is too large. */
static RelayBytes
fetch_value(const RelayReading *reading)
{
	const RelayRow *row = &reading->row;
	PGresult   *value = db_run(READ_VALUE, row->leaf, DB_WITH(DB_NUMBER(row->seq), DB_NUMBER(reading->limit + 1)));

	return db_bytes(value, 0, VALUE_START);
}

static void
send_row(RelayReading *reading, const PGresult *rows, int i)
{
	RelayEvent	event = {
		.type = db_bytes(rows, i, COL_TYPE),
		.subject = db_bytes(rows, i, COL_SUBJECT),
		.value = db_bytes(rows, i, COL_VALUE),
		.is_json = db_int(rows, i, COL_IS_JSON),
		.created_at = db_int(rows, i, COL_CREATED_AT)
	};
	bool		left_out = event.value.data == NULL && !PQgetisnull(rows, i, COL_BYTES);

	if (db_int(rows, i, COL_HAS_HEADERS) && PQgetisnull(rows, i, COL_HEADERS))
		relay_host_raise(RELAY_INVALID_VALUE, RELAY_MALFORMED_HEADERS);
	if (db_int(rows, i, COL_HAS_TWO_PAYLOADS))
		relay_host_raise(RELAY_INVALID_VALUE, RELAY_TWO_PAYLOADS);
	if (left_out)
		event.value = fetch_value(reading);
	list_headers(db_bytes(rows, i, COL_HEADERS), &event);
	relay_reading_send(reading, event.value.len <= reading->limit ? &event : NULL);
	if (left_out && relay_now_usec() - reading->now >= READ_USEC)
		reading->stopped = true;
}

/* Takes a wanted row through the further steps of core/reading.h.  Returns the bytes that it needs in a batch. */
static int64_t
read_row(RelayReading *reading, const PGresult *rows, int i)
{
	RelayRow   *row = &reading->row;

	reading->in_row = true;
	reading->record.key = db_bytes(rows, i, COL_KEY);
	memcpy(row->event_id, PQgetvalue(rows, i, COL_EVENT_ID), sizeof(row->event_id));
	row->attempts = (int32_t) db_int(rows, i, COL_ATTEMPTS);
	row->key = db_int(rows, i, COL_KEY_HASH);
	row->bytes = RELAY_ROW_OVERHEAD + db_int(rows, i, COL_BYTES) +
		reading->record.key.len + PQgetlength(rows, i, COL_HEADERS);
	if (relay_reading_look(reading))
		send_row(reading, rows, i);
	return row->bytes;
}

/* Up to so many topics whose rows this read will most likely leave to a backlog. */
static RelayBytes
list_passed_over(const RelayRules *rules, const RelayRead *read, int most)
{
	const char *names[MAX_PASSED_OVER];
	int			n = 0;

	for (int t = 0; rules->any_backlog && t < rules->ntopics && n < most; t++)
		if (rules->topic[t].deferred.backlog && rules->topic[t].backlog != read->backlog)
			names[n++] = rules->topic[t].name;
	array_begin(&reader.passed_over, TYPE_TEXT, n);
	for (int i = 0; i < n; i++)
		array_add(&reader.passed_over, names[i], (int) strlen(names[i]));
	return DB_ARRAY(reader.passed_over);
}

/* The result stays valid while values are fetched. */
static PGresult *
fetch_batch(const RelayReading *reading, int limit, int most_passed_over)
{
	const RelayRules *rules = &reading->w->rules;
	const RelayRead *read = reading->read;
	int64_t		suspects = reader.suspects;
	bool		without_values = read->probe || suspects > 0;
	int64_t		share = without_values ? 0 : batch_value_bytes(rules, limit);

	reader.suspects = Min(limit, MAX_SUSPECTS);	/* stays if the statement raises an error */
	db_queue(READ_ROWS, read->leaf,
			 DB_WITH(DB_NUMBER(reading->next), DB_NUMBER(read->upto), DB_NUMBER(limit), DB_NUMBER(share),
					 list_passed_over(rules, read, most_passed_over)));
	db_keep();
	db_sync();
	reader.suspects = suspects;
	return db_kept();
}

bool
relay_outbox_read(RelayReading *reading)
{
	const RelayRules *rules = &reading->w->rules;
	int			limit = batch_rows(rules, reading->read);
	PGresult   *rows = fetch_batch(reading, limit, MAX_PASSED_OVER);
	int64_t		bytes = 0;
	int			used = 0;

	reading->now = relay_now_usec();	/* the round trip does not count towards READ_USEC */
	while (used < PQntuples(rows) && !reading->stopped)
	{
		int64_t		seq = db_int(rows, used, COL_SEQ);
		bool		wanted = relay_reading_wants(reading, seq, db_bytes(rows, used, COL_TOPIC).data);

		if (wanted && PQgetisnull(rows, used, COL_EVENT_ID))
		{
			/* its topic is not left to a backlog after all, so the read goes on with whole rows */
			reading->next = seq;
			limit = Min(limit, batch_most_sent(rules));
			rows = fetch_batch(reading, limit, 0);
			bytes = used = 0;
			continue;
		}
		if (wanted)
			bytes += read_row(reading, rows, used);
		used++;
		if (reading->sent >= batch_most_sent(rules))
			reading->stopped = true;
	}
	reader.suspects = Max(reader.suspects - used, 0);
	if (!reading->read->probe && used > 0)
		batch_learn(reading, limit, used, bytes);
	return PQntuples(rows) < limit;
}

static void
give_parked(const PGresult *rows, int i, RelayParkedSink sink, void *arg)
{
	RelayRow	row = {
		.leaf = (int) db_int(rows, i, PARKED_SLOT),
		.seq = db_int(rows, i, PARKED_SEQ),
		.key = db_int(rows, i, PARKED_KEY_HASH)
	};

	memcpy(row.event_id, PQgetvalue(rows, i, PARKED_EVENT_ID), sizeof(row.event_id));
	/* the rows are not in order of topic, so the rest of one can't be skipped */
	(void) sink(arg, PQgetvalue(rows, i, PARKED_TOPIC), &row);
}

void
relay_parked_read(RelayParkedSink sink, void *arg)
{
	PGresult   *rows;

	db_queue(DECLARE_PARKED, NO_LEAF, DB_NONE);
	do
	{
		rows = db_run(FETCH_PARKED, NO_LEAF, DB_NONE);
		for (int i = 0; i < PQntuples(rows); i++)
			give_parked(rows, i, sink, arg);
	} while (PQntuples(rows) > 0);
}
