/*-------------------------------------------------------------------------
 *
 * idem_stopped.c
 *		Topics to which the relay can't send events now: reading the list that it keeps.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "fmgr.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/tuplestore.h"

#include "common/compat.h"
#include "outbox/idem_note.h"
#include "catalog/idem_relation.h"
#include "outbox/idem_shmem.h"
#include "idem_stopped.h"

/* Copies the stopped topics of this database, IDEM_STOPPED_TOPICS at most, and returns how many there are. */
static int
copy_stopped(IdemStoppedTopic *topics)
{
	IdemShared *shared = idem_shared_memory();
	int			n = 0;

	if (shared == NULL)
		return 0;
	for (int i = 0; i < shared->nstopped && n < IDEM_STOPPED_TOPICS; i++)
	{
		if (shared->stopped[i].database != MyDatabaseId)
			continue;
		SpinLockAcquire(&shared->stopped_mutex);
		topics[n] = shared->stopped[i];
		SpinLockRelease(&shared->stopped_mutex);
		if (topics[n].database == MyDatabaseId)
			n++;				/* else the worker has removed it meanwhile */
	}
	return n;
}

/* Why the first of them takes no events; NULL: there is none. */
const char *
idem_stopped_cause(void)
{
	IdemStoppedTopic *topics = palloc(IDEM_STOPPED_TOPICS * sizeof(IdemStoppedTopic));

	return copy_stopped(topics) > 0 ? topics[0].cause : NULL;
}

/*
 * relay_stopped() -> setof record
 *
 * A row for each topic that takes no events now, IDEM_STOPPED_TOPICS of them at most: its name, the
 * cause, since when, and when it is tried again.
 */
PG_FUNCTION_INFO_V1(relay_stopped);
Datum
relay_stopped(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *result = (ReturnSetInfo *) fcinfo->resultinfo;
	IdemStoppedTopic *topics = palloc(IDEM_STOPPED_TOPICS * sizeof(IdemStoppedTopic));
	int			n = copy_stopped(topics);

	InitMaterializedSRF(fcinfo, 0);
	for (int i = 0; i < n; i++)
	{
		Datum		values[4] = {
			CStringGetTextDatum(topics[i].name), CStringGetTextDatum(topics[i].cause),
			TimestampTzGetDatum(topics[i].since), TimestampTzGetDatum(topics[i].next_try)
		};
		bool		nulls[4] = {false, false, false, topics[i].next_try == 0};

		tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
	}
	return (Datum) 0;
}

/*
 * Looks again, now that the topic is locked, whether none of its events was sent.  Has the relay look
 * for its events anew when the transaction has committed.
 */
static bool
is_unsent(const char *name)
{
	IdemShared *shared = idem_shared_memory();
	bool		unsent = false;

	for (int i = 0; i < shared->nstopped; i++)
	{
		IdemStoppedTopic *topic = &shared->stopped[i];

		if (topic->database != MyDatabaseId)
			continue;
		SpinLockAcquire(&shared->stopped_mutex);
		if (topic->database == MyDatabaseId && topic->unsent && strcmp(topic->name, name) == 0)
			unsent = topic->discarded = true;
		SpinLockRelease(&shared->stopped_mutex);
	}
	return unsent;
}

/*
 * unsent_topics(topic text, keep boolean) -> text[]
 *
 * The topics to which the relay sends nothing, since Kafka does not have them; topic: only this one.
 * keep: locks each.  Should Kafka have it meanwhile, the relay waits with its events until the
 * transaction has ended.
 */
PG_FUNCTION_INFO_V1(unsent_topics);
Datum
unsent_topics(PG_FUNCTION_ARGS)
{
	char	   *wanted = PG_ARGISNULL(0) ? NULL : text_to_cstring(PG_GETARG_TEXT_PP(0));
	bool		keep = PG_GETARG_BOOL(1);
	Oid			outbox = idem_relation(IDEM_OUTBOX);
	IdemStoppedTopic *topics = palloc(IDEM_STOPPED_TOPICS * sizeof(IdemStoppedTopic));
	int			n = copy_stopped(topics);
	Datum		names[IDEM_STOPPED_TOPICS];
	int			found = 0;

	for (int i = 0; i < n; i++)
	{
		LOCKTAG		lock;

		if (!topics[i].unsent || (wanted != NULL && strcmp(wanted, topics[i].name) != 0))
			continue;
		if (keep)
		{
			idem_topic_lock(&lock, outbox, topics[i].name);
			(void) LockAcquire(&lock, ExclusiveLock, false, false);
			if (!is_unsent(topics[i].name))
				continue;
		}
		names[found++] = CStringGetTextDatum(topics[i].name);
	}
	if (keep && found > 0)
		idem_note_holds();
	PG_RETURN_ARRAYTYPE_P(construct_array(names, found, TEXTOID, -1, false, TYPALIGN_INT));
}
