/*-------------------------------------------------------------------------
 *
 * inbox_ordered.c
 *		Applying messages in the order of their keys.
 *
 * Nearly always no dead letter concerns the messages of a call, and only their ids have to be stored.  That case is
 * here.  All others, and arguments that are not valid, go to idem.apply_behind_letters in sql/parts/54_hold.sql.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "fmgr.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"

#include "catalog/idem_relation.h"
#include "common/compat.h"
#include "common/idem_args.h"
#include "idem_inbox.h"
#include "inbox_letters.h"

/* as in sql/parts/51_sources.sql */
#define SOURCE_HASH_BYTES	6

typedef enum Argument
{
	ARG_CONSUMER,
	ARG_EVENT_IDS,
	ARG_TOPICS,
	ARG_KEYS,
	ARG_SOURCES,
	ARGUMENTS
} Argument;

/* An argument that is an array. */
typedef struct Column
{
	Datum	   *values;
	bool	   *nulls;
	int			n;				/* NO_ARRAY: the argument is null, or was left out */
} Column;

#define NO_ARRAY			(-1)

typedef struct Messages
{
	Column		ids;
	Column		topics;
	Column		keys;
	Column		sources;
} Messages;

static bool
is_given(FunctionCallInfo fcinfo, int argument)
{
	return argument < PG_NARGS() && !PG_ARGISNULL(argument);
}

static Column
read_column(FunctionCallInfo fcinfo, Argument argument)
{
	Column		column = {.n = NO_ARRAY};

	if (is_given(fcinfo, argument))
	{
		ArrayType  *array = PG_GETARG_ARRAYTYPE_P(argument);

		deconstruct_array(array, ARR_ELEMTYPE(array), -1, false, TYPALIGN_INT,
						  &column.values, &column.nulls, &column.n);
	}
	return column;
}

static bool
have_valid_lengths(const Messages *messages)
{
	int			n = messages->ids.n;

	return n != NO_ARRAY && n <= MANY_MAX_EVENTS && messages->topics.n == n && messages->keys.n == n &&
		(messages->sources.n == n || messages->sources.n == NO_ARRAY);
}

/* What convert_from(bytes, 'UTF8') gives. */
static text *
text_of(Datum bytes)
{
	const char *given = VARDATA_ANY(DatumGetPointer(bytes));
	const char *converted = pg_any_to_server(given, (int) VARSIZE_ANY_EXHDR(DatumGetPointer(bytes)), PG_UTF8);

	return converted == given ? DatumGetTextPP(bytes) : cstring_to_text(converted);
}

/* NULL: the message has no source. */
static bytea *
source_hash_of(const Column *sources, int place)
{
	bytea	   *digest;

	if (sources->n == NO_ARRAY || sources->nulls[place] ||
		VARSIZE_ANY_EXHDR(DatumGetPointer(sources->values[place])) == 0)
		return NULL;
	digest = DatumGetByteaP(DirectFunctionCall1(sha256_bytea, sources->values[place]));
	SET_VARSIZE(digest, VARHDRSZ + SOURCE_HASH_BYTES);
	return digest;
}

/* Whether no letter matters under the id of an event, nor under its idem.id_of_source. */
static bool
id_is_free(Letters *letters, const Delivery *delivery)
{
	LetterState state = inbox_letter_of_id(letters, &delivery->event_id);
	pg_uuid_t	own_id = delivery->event_id;

	if (delivery->source_hash == NULL)
		return state == LETTER_NONE || state == LETTER_APPLIED;
	memcpy(&own_id.data[UUID_LEN - SOURCE_HASH_BYTES], VARDATA(delivery->source_hash), SOURCE_HASH_BYTES);
	return state == LETTER_NONE && inbox_letter_of_id(letters, &own_id) == LETTER_NONE;
}

/* Reads the message at a place.  False: it is not valid, or a letter concerns it. */
static bool
read_if_free(Letters *letters, const Messages *messages, int place, Delivery *delivery)
{
	if (messages->ids.nulls[place] || messages->topics.nulls[place])
		return false;
	delivery->place = place;
	if (!inbox_read_id(text_of(messages->ids.values[place]), &delivery->event_id))
		delivery->source_hash = source_hash_of(&messages->sources, place);
	return id_is_free(letters, delivery) &&
		(messages->keys.nulls[place] ||
		 inbox_key_is_free(letters, messages->topics.values[place], messages->keys.values[place]));
}

/* NULL: not all of the messages are free. */
static Delivery *
read_free_messages(text *consumer, const Messages *messages)
{
	Letters		letters = inbox_letters_open(consumer);
	Delivery   *deliveries = palloc0(sizeof(Delivery) * messages->ids.n);
	bool		are_free = true;

	for (int place = 0; are_free && place < messages->ids.n; place++)
	{
		CHECK_FOR_INTERRUPTS();
		are_free = read_if_free(&letters, messages, place, &deliveries[place]);
	}
	inbox_letters_close(&letters);
	return are_free ? deliveries : NULL;
}

static Datum
apply_behind_letters(FunctionCallInfo fcinfo)
{
	static SPIPlanPtr plan = NULL;
	Oid			types[ARGUMENTS] = {TEXTOID, BYTEAARRAYOID, TEXTARRAYOID, BYTEAARRAYOID, BYTEAARRAYOID};
	Datum		values[ARGUMENTS] = {0};
	char		nulls[ARGUMENTS];
	Datum		outcomes;
	bool		is_null;

	for (int i = 0; i < ARGUMENTS; i++)
	{
		nulls[i] = is_given(fcinfo, i) ? ' ' : 'n';
		if (is_given(fcinfo, i))
			values[i] = PG_GETARG_DATUM(i);
	}
	SPI_connect();
	idem_prepare(&plan, IDEM_DEAD_LETTER, "SELECT idem.apply_behind_letters($1, $2, $3, $4, $5)", ARGUMENTS, types);
	if (SPI_execute_plan(plan, values, nulls, false, 1) != SPI_OK_SELECT)
		elog(ERROR, "unexpected result of idem.apply_behind_letters");
	outcomes = SPI_datumTransfer(SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1, &is_null), false, -1);
	SPI_finish();
	return outcomes;
}

/*
 * inbox_apply_ordered(consumer text, event_ids bytea[], topics text[], keys bytea[] [, sources bytea[]]) -> text[]
 */
PG_FUNCTION_INFO_V1(inbox_apply_ordered);
Datum
inbox_apply_ordered(PG_FUNCTION_ARGS)
{
	text	   *consumer = idem_name_arg(fcinfo, ARG_CONSUMER, "consumer");
	Messages	messages = {
		.ids = read_column(fcinfo, ARG_EVENT_IDS),
		.topics = read_column(fcinfo, ARG_TOPICS),
		.keys = read_column(fcinfo, ARG_KEYS),
		.sources = read_column(fcinfo, ARG_SOURCES)
	};
	Delivery   *deliveries = have_valid_lengths(&messages) ? read_free_messages(consumer, &messages) : NULL;
	Datum	   *outcomes;

	if (deliveries == NULL)
		return apply_behind_letters(fcinfo);
	outcomes = palloc(sizeof(Datum) * messages.ids.n);
	inbox_store(consumer, deliveries, messages.ids.n, outcomes);
	for (int i = 0; i < messages.ids.n; i++)
		outcomes[i] = CStringGetTextDatum(DatumGetBool(outcomes[i]) ? "new" : "duplicate");
	PG_RETURN_ARRAYTYPE_P(construct_array(outcomes, messages.ids.n, TEXTOID, -1, false, TYPALIGN_INT));
}
