/*-------------------------------------------------------------------------
 *
 * server/parked.c
 *		Refused and parked rows in the outbox: noting them, and reading them.
 *
 * All functions are called in a transaction of the worker: see server/outbox.h.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/uuid.h"

#include "common/compat.h"
#include "common/idem_shared.h"
#include "outbox.h"

/*
 * after so many rows of a topic that are not wanted, another statement goes on with the next topic, which
 * takes as long as to read them
 */
#define PASS_ROWS	50

/* by the index of parked rows: the rows of all topics after $1 */
#define READ_PARKED \
	"SELECT seq, event_id, topic, partition_key FROM ONLY idem.outbox_##" \
	" WHERE parked_at IS NOT NULL AND published_at IS NULL AND topic > $1 ORDER BY topic"

/*
 * Notes that Kafka refused a row for its own fault, and parks it if this was the last attempt.
 * False: the row is gone, published or parked.
 */
bool
relay_parked_note(const RelayRefusal *refusal, const char *error)
{
	static SPIPlanPtr plans[IDEM_LEAVES];
	Oid			types[5] = {INT8OID, UUIDOID, INT4OID, TEXTOID, BOOLOID};
	Datum		values[5];

	values[0] = Int64GetDatum(refusal->row.seq);
	values[1] = PointerGetDatum(refusal->row.event_id);
	values[2] = Int32GetDatum(refusal->attempts);
	values[3] = CStringGetTextDatum(error);
	values[4] = BoolGetDatum(refusal->park);
	relay_outbox_run(plans, NOTE_REFUSAL, refusal->row.leaf, lengthof(types), types, values, false, NULL, SPI_OK_UPDATE);
	return SPI_processed > 0;
}

/* a reading of parked rows */
typedef struct Parked
{
	int			leaf;
	RelayParkedSink sink;
	void	   *arg;
	MemoryContext context;		/* for enough */
	char	   *enough;			/* the last topic of which no more rows are wanted; NULL: none */
	int			passed;			/* rows of it that were passed over */
} Parked;

static bool
take_parked(void *arg, const Datum *values, const bool *nulls)
{
	Parked	   *parked = arg;
	char	   *topic = TextDatumGetCString(values[2]);
	RelayRow	row = {.leaf = parked->leaf,.seq = DatumGetInt64(values[0])};

	if (parked->enough != NULL && strcmp(parked->enough, topic) == 0)
		return ++parked->passed < PASS_ROWS;
	memcpy(row.event_id, DatumGetUUIDP(values[1])->data, UUID_LEN);
	row.key = relay_outbox_key(values[3], nulls[3]);
	if (!parked->sink(parked->arg, topic, &row))
	{
		parked->enough = MemoryContextStrdup(parked->context, topic);
		parked->passed = 0;
	}
	return true;
}

/* Gives the parked rows to the sink, of each topic until it wants no more. */
void
relay_parked_read(RelayParkedSink sink, void *arg)
{
	static SPIPlanPtr plans[IDEM_LEAVES];
	Oid			type = TEXTOID;

	for (int leaf = 0; leaf < IDEM_LEAVES; leaf++)
	{
		const char *after = "";

		while (after != NULL)
		{
			Parked		parked = {leaf, sink, arg, CurrentMemoryContext, NULL, 0};
			Datum		topic = CStringGetTextDatum(after);

			relay_outbox_rows(plans, READ_PARKED, leaf, 1, &type, &topic, take_parked, &parked);
			after = parked.passed == PASS_ROWS ? parked.enough : NULL;
		}
	}
}
