/*-------------------------------------------------------------------------
 *
 * standalone/read.c
 *		Reading rows of the outbox, over libpq.
 *
 * A read fetches one batch, whose size follows how many rows the last one could use.  A value that exceeds
 * its share of BATCH_BYTES is left out, and fetched alone if its row can be sent.  So are all values of a batch that
 * has failed: the error of an unreadable value then hits its own row only.
 *
 *-------------------------------------------------------------------------
 */
#include "core/reading.h"
#include "standalone.h"

#define BATCH_BYTES		4000000
#define BATCH_MIN_ROWS	16

/* the bytes of a binary array before its elements, and where their number is */
#define ARRAY_HEADER	20
#define ARRAY_COUNT		12

#define VALUE			"coalesce(textsend(payload::text), payload_bytes)"
#define KEY_HASH		"hashtextextended(partition_key COLLATE \"C\", pg_backend_pid()) | 1"

/* A restore bypasses the CHECK of the outbox. */
#define ARE_PAIRS \
	"NOT headers @? 'strict $[*] ? (@.type() != \"array\" || @.size() != 2 || @[0].type() != \"string\")'"

/* OFFSET 0 has a value converted once.  Published rows count towards the limit, which bounds the time. */
#define READ_ROWS \
	"SELECT seq, CASE WHEN waits THEN topic END, ctid, event_id, attempts, partition_key, " KEY_HASH ", event_type, aggregate_id," \
	" created_at, payload IS NOT NULL, coalesce(length(value), stored), CASE WHEN length(value) <= $4 THEN value END," \
	" CASE WHEN waits AND " ARE_PAIRS " THEN" \
	" ARRAY(SELECT jsonb_array_elements_text(pair) FROM jsonb_array_elements(headers) AS pair) END, headers IS NOT NULL" \
	" FROM (SELECT *, CASE WHEN waits AND stored <= $4::integer THEN " VALUE " END AS value" \
	" FROM (SELECT ctid, *, published_at IS NULL AND parked_at IS NULL AS waits," \
	" coalesce(pg_column_size(payload), length(payload_bytes)) AS stored" \
	" FROM ONLY idem.outbox_## WHERE seq BETWEEN $1 AND $2) AS o ORDER BY seq LIMIT $3 OFFSET 0) AS o"

enum
{
	COL_SEQ, COL_TOPIC, COL_CTID, COL_EVENT_ID, COL_ATTEMPTS, COL_KEY, COL_KEY_HASH, COL_TYPE, COL_SUBJECT,
	COL_CREATED_AT, COL_IS_JSON, COL_BYTES, COL_VALUE, COL_HEADERS, COL_HAS_HEADERS
};

#define READ_VALUE		"SELECT substr(" VALUE ", 1, $2) FROM ONLY idem.outbox_## WHERE seq = $1"

#define READ_PARKED \
	"DECLARE parked NO SCROLL CURSOR FOR SELECT topic, slot, seq, event_id, " KEY_HASH \
	" FROM idem.outbox WHERE parked_at IS NOT NULL AND published_at IS NULL"

static RelayBytes
next_element(const char **at)
{
	int			len = (int) db_decode(*at, 4);
	RelayBytes	element = bytes_of(len < 0 ? NULL : *at + 4, Max(len, 0));

	*at += 4 + element.len;
	return element;
}

/* Names and values alternate in the array. */
static void
list_headers(RelayBytes array, RelayEvent *event)
{
	static RelayHeader *headers = NULL;
	const char *at;

	if (array.len <= ARRAY_HEADER)
		return;
	at = array.data + ARRAY_HEADER;
	event->nheaders = (int) db_decode(array.data + ARRAY_COUNT, 4) / 2;
	event->headers = headers = relay_allocated(realloc(headers, sizeof(RelayHeader) * (event->nheaders + 1)));
	for (int i = 0; i < event->nheaders; i++)
	{
		headers[i].name = next_element(&at);
		headers[i].value = next_element(&at);
	}
}

static void
send_row(RelayReading *reading, const PGresult *rows, int i)
{
	RelayEvent	event = {.type = db_bytes(rows, i, COL_TYPE),.subject = db_bytes(rows, i, COL_SUBJECT),.value = db_bytes(rows, i, COL_VALUE),
	.is_json = db_int(rows, i, COL_IS_JSON),.created_at = db_int(rows, i, COL_CREATED_AT)};

	if (db_int(rows, i, COL_HAS_HEADERS) && PQgetisnull(rows, i, COL_HEADERS))
		relay_host_raise("22023", "headers of an event are not [[name, value], ...]");
	if (event.value.data == NULL && !PQgetisnull(rows, i, COL_BYTES))
	{
		PGresult   *value = db_run(READ_VALUE, reading->row.leaf, DB_WITH(DB_NUMBER(reading->row.seq), DB_NUMBER(reading->limit + 1)));

		event.value = db_bytes(value, 0, 0);
	}
	list_headers(db_bytes(rows, i, COL_HEADERS), &event);
	relay_reading_send(reading, event.value.len <= reading->limit ? &event : NULL);
}

/* Returns the bytes that the row needs in a batch. */
static int64_t
read_row(RelayReading *reading, const PGresult *rows, int i)
{
	RelayRow   *row = &reading->row;
	int64_t		ctid;

	if (!relay_reading_wants(reading, db_int(rows, i, COL_SEQ), db_bytes(rows, i, COL_TOPIC).data))
		return 0;
	reading->in_row = true;
	reading->record.key = db_bytes(rows, i, COL_KEY);
	ctid = db_int(rows, i, COL_CTID);
	row->block = (uint32_t) (ctid >> 16);
	row->offset = (uint16_t) ctid;
	memcpy(row->event_id, PQgetvalue(rows, i, COL_EVENT_ID), sizeof(row->event_id));
	row->attempts = (int32_t) db_int(rows, i, COL_ATTEMPTS);
	row->key = db_int(rows, i, COL_KEY_HASH);
	row->bytes = RELAY_ROW_OVERHEAD + db_int(rows, i, COL_BYTES) + reading->record.key.len + PQgetlength(rows, i, COL_HEADERS);
	if (relay_reading_look(reading))
		send_row(reading, rows, i);
	return row->bytes;
}

bool
relay_outbox_read(RelayReading *reading)
{
	static int64_t batch = RELAY_READ_ROWS;
	static int64_t suspects = 0;	/* rows that are left of a failed batch */
	const RelayRead *read = reading->read;
	int64_t		limit = Min(batch, read->limit);
	int64_t		suspects_before = suspects;
	int64_t		share = read->probe || suspects > 0 ? 0 : BATCH_BYTES / limit;
	PGresult   *rows;
	int64_t		bytes = 1;
	int64_t		used = 0;

	suspects = limit;			/* stays if the statement raises an error */
	rows = db_run(READ_ROWS, read->leaf, DB_WITH(DB_NUMBER(read->from), DB_NUMBER(read->upto), DB_NUMBER(limit), DB_NUMBER(share)));
	suspects = suspects_before;
	db_keep();
	reading->now = relay_now_usec();	/* the round trip does not count towards READ_USEC */
	for (; used < PQntuples(rows) && !reading->stopped; used++)
		bytes += read_row(reading, rows, (int) used);
	suspects = Max(suspects - used, 0);
	if (!read->probe && (reading->stopped || used == limit))
	{
		batch = Min(2 * used, reading->sent > 0 ? RELAY_READ_ROWS : RELAY_BACKLOG_ROWS);
		batch = Max(Min(batch, used * BATCH_BYTES / 2 / bytes), BATCH_MIN_ROWS);
	}
	return PQntuples(rows) < limit;
}

void
relay_parked_read(RelayParkedSink sink, void *arg)
{
	PGresult   *rows;

	db_queue(READ_PARKED, 0, DB_NONE);
	while (PQntuples(rows = db_run("FETCH 1000 FROM parked", 0, DB_NONE)) > 0)
		for (int i = 0; i < PQntuples(rows); i++)
		{
			RelayRow	row = {.leaf = (int) db_int(rows, i, 1),.seq = db_int(rows, i, 2),.key = db_int(rows, i, 4)};

			memcpy(row.event_id, PQgetvalue(rows, i, 3), sizeof(row.event_id));
			(void) sink(arg, PQgetvalue(rows, i, 0), &row);
		}
}
