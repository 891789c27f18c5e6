/*-------------------------------------------------------------------------
 *
 * outbox_write.c
 *		Writing the row of an event that outbox_emit has checked.
 *
 * The row goes straight into its leaf (catalog/idem_writer.c).  But a superuser can get around the
 * event trigger, and add a trigger, a rule, a column or a CHECK to the outbox.  Then an INSERT writes
 * the row, so that these take effect.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "partitioning/partbounds.h"
#include "partitioning/partdesc.h"
#include "rewrite/rewriteHandler.h"
#include "utils/rel.h"

#include "common/compat.h"
#include "catalog/idem_citus.h"
#include "catalog/idem_relation.h"
#include "catalog/idem_writer.h"
#include "idem_note.h"
#include "outbox_write.h"

/* positions of columns in the table, from 0 */
enum
{
	COL_SEQ = 0,
	COL_EVENT = 1,				/* the first of the EventColumns */
	COL_CREATED_AT = COL_EVENT + EVENT_COLUMNS,
	COL_SLOT,
	COL_ATTEMPTS = 15,
	NCOLUMNS = 18
};

/* the defaults that the install script gives: of seq, event_id, created_at, slot and attempts */
#define NDEFAULTS	5

static const Oid event_types[EVENT_COLUMNS] = {
	UUIDOID, TEXTOID, TEXTOID, TEXTOID, TEXTOID, TEXTOID, JSONBOID, BYTEAOID, JSONBOID
};

static void
insert_by_statement(const NullableDatum *event)
{
	static SPIPlanPtr plan = NULL;
	Datum		values[EVENT_COLUMNS];
	char		nulls[EVENT_COLUMNS];

	idem_prepare(&plan, IDEM_OUTBOX,
				 "INSERT INTO idem.outbox (event_id, topic, partition_key, aggregate_type, aggregate_id,"
				 " event_type, payload, payload_bytes, headers)"
				 " VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9)", EVENT_COLUMNS, unconstify(Oid *, &event_types[0]));
	for (int i = 0; i < EVENT_COLUMNS; i++)
	{
		values[i] = event[i].value;
		nulls[i] = event[i].isnull ? 'n' : ' ';
	}
	if (SPI_execute_plan(plan, values, nulls, false, 0) != SPI_OK_INSERT)
		elog(ERROR, "unexpected result of an insert into the outbox");
}

/* Whether all triggers of a table are idem's own, which a direct write need not fire. */
static bool
has_only_own_triggers(Relation table)
{
	for (int i = 0; table->trigdesc != NULL && i < table->trigdesc->numtriggers; i++)
	{
		const Trigger *trigger = &table->trigdesc->triggers[i];

		if (strcmp(trigger->tgname, "parked_deleted") != 0 && strcmp(trigger->tgname, "parked_truncated") != 0 &&
			!idem_is_citus_trigger(trigger))
			return false;
	}
	return true;
}

/* Whether the outbox, or one of its leaves, is still as the install script made it.  Indexes may differ. */
static bool
is_as_made(Relation table)
{
	TupleDesc	tupdesc = RelationGetDescr(table);

	if (tupdesc->natts != NCOLUMNS || !idem_only_check_is(table, "outbox_valid") ||
		tupdesc->constr->num_defval != NDEFAULTS || !has_only_own_triggers(table) ||
		table->rd_rules != NULL || table->rd_rel->relrowsecurity)
		return false;
	for (int i = 0; i < EVENT_COLUMNS; i++)
		if (TupleDescAttr(tupdesc, COL_EVENT + i)->atttypid != event_types[i])
			return false;
	return true;
}

/* The value of a column's default, which may have been changed.  It lasts as long as estate. */
static NullableDatum
default_of(Relation outbox, int column, EState *estate)
{
	Expr	   *expression = (Expr *) build_column_default(outbox, column + 1);
	NullableDatum result = {.isnull = true};

	if (expression != NULL)
		result.value = ExecEvalExprSwitchContext(ExecPrepareExpr(expression, estate),
												 GetPerTupleExprContext(estate), &result.isnull);
	return result;
}

/* Whether a leaf has the columns of the outbox in their order, as one that was attached by hand need not. */
static bool
has_same_columns(Relation outbox, Relation leaf)
{
	for (int i = 0; i < NCOLUMNS; i++)
		if (strcmp(NameStr(TupleDescAttr(RelationGetDescr(outbox), i)->attname),
				   NameStr(TupleDescAttr(RelationGetDescr(leaf), i)->attname)) != 0)
			return false;
	return true;
}

/* The leaf of a slot, if the bounds up to it are those that the install script made; invalid otherwise. */
static Oid
leaf_of(Relation outbox, int16 slot)
{
	PartitionDesc leaves = RelationGetPartitionDesc(outbox, true);
	PartitionBoundInfo bounds = leaves->boundinfo;

	if (bounds == NULL || slot < 0 || slot >= bounds->ndatums || DatumGetInt16(bounds->datums[slot][0]) != slot)
		return InvalidOid;
	return leaves->oids[bounds->indexes[slot]];
}

/* Opens the leaf for a new row; NULL: it takes an INSERT. */
static Relation
open_leaf(Relation outbox, int16 *slot)
{
	EState	   *estate = CreateExecutorState();
	NullableDatum chosen = default_of(outbox, COL_SLOT, estate);
	Oid			relid;
	Relation	leaf;

	FreeExecutorState(estate);
	*slot = DatumGetInt16(chosen.value);
	relid = chosen.isnull ? InvalidOid : leaf_of(outbox, *slot);
	if (!OidIsValid(relid))
		return NULL;
	leaf = table_open(relid, RowExclusiveLock);
	if (leaf->rd_rel->relkind == RELKIND_RELATION && is_as_made(leaf) && has_same_columns(outbox, leaf))
		return leaf;
	table_close(leaf, NoLock);
	return NULL;
}

static void
set_column(TupleTableSlot *row, int column, NullableDatum datum)
{
	row->tts_values[column] = datum.value;
	row->tts_isnull[column] = datum.isnull;
}

static void
insert_into_leaf(Relation outbox, Relation leaf, int16 slot, const NullableDatum *event)
{
	IdemWriter	writer;

	idem_writer_begin(&writer, leaf);
	set_column(writer.slot, COL_SEQ, default_of(outbox, COL_SEQ, writer.estate));
	for (int i = 0; i < EVENT_COLUMNS; i++)
		set_column(writer.slot, COL_EVENT + i, event[i]);
	set_column(writer.slot, COL_CREATED_AT, default_of(outbox, COL_CREATED_AT, writer.estate));
	set_column(writer.slot, COL_SLOT, (NullableDatum) {.value = Int16GetDatum(slot)});
	set_column(writer.slot, COL_ATTEMPTS, default_of(outbox, COL_ATTEMPTS, writer.estate));

	/* the CHECK would check the event again, and note it for the relay */
	idem_writer_skip_check(&writer);
	ExecSimpleRelationInsert(writer.target, writer.estate, writer.slot);
	idem_note_row(DatumGetInt64(writer.slot->tts_values[COL_SEQ]), slot);
	idem_writer_end(&writer);
	CommandCounterIncrement();
}

void
outbox_write(const NullableDatum event[EVENT_COLUMNS])
{
	Relation	outbox = table_open(idem_relation(IDEM_OUTBOX), RowExclusiveLock);
	int16		slot = 0;

	/* in a read-only transaction, the INSERT raises the server's error */
	Relation	leaf = !XactReadOnly && is_as_made(outbox) ? open_leaf(outbox, &slot) : NULL;

	if (leaf != NULL)
	{
		insert_into_leaf(outbox, leaf, slot, event);
		table_close(leaf, NoLock);
	}
	table_close(outbox, NoLock);
	if (leaf == NULL)
		insert_by_statement(event);
}
