/*-------------------------------------------------------------------------
 *
 * outbox/topics.c
 *		The names of topics, and their settings in idem.topic.
 *
 * All that is known of a topic is in RelayRules.topic, and its number is its index there.  Its
 * settings are read after Kafka has said that it exists, and after each change: a trigger of
 * idem.topic invalidates that table in the relation cache, which calls hear_table.  Settings of
 * other topics are never read, so the table may have any number of rows.  Whether a topic is paused
 * is in idem.paused, and is read with them: idem_pause invalidates idem.topic as well.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/namespace.h"
#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "executor/spi.h"
#include "storage/lmgr.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/hsearch.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#include "compat.h"
#include "topics.h"

/* for topics given by number and name; NULL: the topic has no row, and so the defaults */
#define READ_SETTINGS(paused, partitioner) \
	"SELECT used.number, t.on_failure = 'skip', t.timestamp_type = 'send', " paused ", " partitioner \
	" FROM unnest($1, $2) AS used (number, topic) LEFT JOIN idem.topic AS t ON t.topic = used.topic"

/* idem.paused came with version 0.2.0 of the extension */
#define IS_PAUSED	"EXISTS (SELECT FROM idem.paused AS p WHERE p.topic = used.topic)"

/* a RelayPartitioner; the column came with 0.3.0 */
#define PARTITIONER "CASE t.partitioner WHEN 'crc32' THEN 1 WHEN 'fnv1a' THEN 2 ELSE 0 END"

/* finds the number of a name */
typedef struct NameEntry
{
	const char *name;			/* hash key: the string, not the pointer */
	int			number;
} NameEntry;

static RelayRules *rules;
static HTAB *names;
static MemoryContext context;	/* for the names */

static Oid	table = InvalidOid; /* idem.topic */
static uint32 changes = 1;		/* counts the invalidations */
static bool stale = true;		/* settings of some topics are to be read */

/* ---- names ---- */

static uint32
hash_name(const void *key, Size size)
{
	const char *name = *(const char *const *) key;

	(void) size;
	return hash_bytes((const unsigned char *) name, (int) strlen(name));
}

static int
match_names(const void *a, const void *b, Size size)
{
	(void) size;
	return strcmp(*(const char *const *) a, *(const char *const *) b);
}

/* The relation cache calls this when a relation was invalidated, or all were. */
static void
hear_table(Datum arg, Oid relation)
{
	(void) arg;
	if (!OidIsValid(relation) || relation == table)
		relay_topics_changed();
}

/* Makes the table of names, for the rules of this worker. */
void
relay_topics_begin(RelayRules *of)
{
	HASHCTL		ctl = {.keysize = sizeof(const char *),.entrysize = sizeof(NameEntry),.hash = hash_name,
	.match = match_names};

	rules = of;
	context = AllocSetContextCreate(TopMemoryContext, "idem relay topics", ALLOCSET_DEFAULT_SIZES);
	ctl.hcxt = context;
	names = hash_create("idem relay topics", 64, &ctl, HASH_ELEM | HASH_FUNCTION | HASH_COMPARE | HASH_CONTEXT);
	CacheRegisterRelcacheCallback(hear_table, (Datum) 0);
#ifdef IDEM_TEST
	if (atoi(GetConfigOption("idem.test_topics", false, false)) > 0)
		rules->max_topics = atoi(GetConfigOption("idem.test_topics", false, false));
#endif
}

/* A hash of a topic's name. */
uint64
relay_topics_hash(const char *name)
{
	return hash_bytes_extended((const unsigned char *) name, (int) strlen(name), 0);
}

/* The number of a topic; RELAY_NONE: it has none, since the worker has met no event of it. */
int
relay_topics_find(const char *name)
{
	NameEntry  *entry = hash_search(names, &name, HASH_FIND, NULL);

	return entry != NULL ? entry->number : RELAY_NONE;
}

/*
 * The number of a topic, which gets one if it is new; RELAY_NONE: there is no room for it now.
 * backlog: see relay_rules_new_topic.
 */
int
relay_topics_number(const char *name, bool backlog)
{
	static int	last = RELAY_NONE;	/* most rows have the topic of the row before */
	char	   *copy;
	NameEntry  *entry;
	int			number;

	if (last != RELAY_NONE && strcmp(rules->topic[last].name, name) == 0)
		return last;
	number = relay_topics_find(name);
	if (number != RELAY_NONE)
		return last = number;

	copy = MemoryContextStrdup(context, name);
	number = relay_rules_new_topic(rules, relay_topics_hash(name), backlog);
	if (number == RELAY_NONE)
	{
		pfree(copy);
		return number;
	}
	if (rules->topic[number].name != NULL)
	{
		/* the number was that of a topic that is now forgotten */
		hash_search(names, &rules->topic[number].name, HASH_REMOVE, NULL);
		pfree((char *) rules->topic[number].name);
	}
	rules->topic[number].name = copy;
	entry = hash_search(names, &copy, HASH_ENTER, NULL);
	entry->number = number;
	return last = number;
}

/* ---- settings ---- */

/* Whether the records of a topic get the time of sending as their timestamp. */
bool
relay_topics_send_time(int topic)
{
	return rules->topic[topic].send_time;
}

/* Notes that rows of a topic are about to be sent, for which its settings may have to be read. */
void
relay_topics_in_use(int topic)
{
	stale |= rules->topic[topic].settings != changes;
}

/* Notes that settings may have changed. */
void
relay_topics_changed(void)
{
	changes++;
	stale = true;
}

/* The topics in use whose settings have to be read: arrays of their numbers and names. */
static void
stale_topics(uint32 now, Datum *arrays)
{
	Datum	   *numbers = palloc(sizeof(Datum) * (rules->ntopics + 1));
	Datum	   *used = palloc(sizeof(Datum) * (rules->ntopics + 1));
	int			n = 0;

	for (int t = 0; t < rules->ntopics; t++)
	{
		/* of a topic that Kafka does not have, only the end of a pause counts */
		if ((rules->topic[t].partitions == 0 && !rules->topic[t].paused) || rules->topic[t].settings == now)
			continue;
		numbers[n] = Int32GetDatum(t);
		used[n++] = CStringGetTextDatum(rules->topic[t].name);
	}
	arrays[0] = PointerGetDatum(construct_array(numbers, n, INT4OID, sizeof(int32), true, TYPALIGN_INT));
	arrays[1] = PointerGetDatum(construct_array(used, n, TEXTOID, -1, false, TYPALIGN_INT));
}

/*
 * Takes over the settings of a topic; now: the count of invalidations when they were read.  True:
 * the worker has to restart.  The topic is paused now, and rows of it are under way; or it has another
 * partitioner, and rows that are in flight or deferred with their old partition could be overtaken.
 */
static bool
take_settings(HeapTuple row, TupleDesc tupdesc, uint32 now)
{
	bool		isnull;
	int			topic = DatumGetInt32(SPI_getbinval(row, tupdesc, 1, &isnull));
	bool		skip = DatumGetBool(SPI_getbinval(row, tupdesc, 2, &isnull)) && !isnull;
	bool		send_time = DatumGetBool(SPI_getbinval(row, tupdesc, 3, &isnull)) && !isnull;

	bool		paused = DatumGetBool(SPI_getbinval(row, tupdesc, 4, &isnull));
	int			partitioner = DatumGetInt32(SPI_getbinval(row, tupdesc, 5, &isnull));
	bool		keys_move = rules->topic[topic].settings != 0 && rules->topic[topic].partitioner != partitioner;

	rules->topic[topic].partitioner = (uint8) partitioner;
	rules->topic[topic].send_time = send_time;
	rules->topic[topic].settings = now;
	return relay_rules_topic_set(rules, topic, skip, paused) || keys_move;
}

/*
 * Reads settings that may have changed, and those of topics that were not in use before.  To be
 * called in a transaction, when the extension is there.  It waits for a lock on the table: without its
 * settings, an event could go to the wrong partition.  True: see take_settings.
 */
bool
relay_topics_refresh(IdemRelay *slot)
{
	Oid			types[2] = {INT4ARRAYOID, TEXTARRAYOID};
	Datum		arrays[2];
	uint32		now = changes;
	bool		under_way = false;
	bool		has_paused;
	const char *query;

	if (!stale)
		return false;
	table = get_relname_relid("topic", get_namespace_oid("idem", false));
	has_paused = OidIsValid(get_relname_relid("paused", get_namespace_oid("idem", false)));
	if (!OidIsValid(table))
		elog(ERROR, "table \"idem.topic\" does not exist");
	pg_atomic_write_u32(&slot->topic_table, table);

	LockRelationOid(table, AccessShareLock);
	if (get_attnum(table, "partitioner") != InvalidAttrNumber)
		query = READ_SETTINGS(IS_PAUSED, PARTITIONER);
	else
		query = has_paused ? READ_SETTINGS(IS_PAUSED, "0") : READ_SETTINGS("false", "0");
	stale_topics(now, arrays);
	if (SPI_execute_with_args(query, 2, types, arrays, NULL, true, 0) != SPI_OK_SELECT)
		elog(ERROR, "could not read the settings of topics");
	for (uint64 row = 0; row < SPI_processed; row++)
		under_way |= take_settings(SPI_tuptable->vals[row], SPI_tuptable->tupdesc, now);
	stale = changes != now;		/* after an invalidation meanwhile they are read once more */
	return under_way;
}
