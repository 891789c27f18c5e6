/*-------------------------------------------------------------------------
 *
 * idem_writer.h
 *		Writing a row into a table of idem without a statement.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_WRITER_H
#define IDEM_WRITER_H

#include "executor/executor.h"

/* a row on its way into a table, and what its indexes and constraints need */
typedef struct IdemWriter
{
	EState	   *estate;
	ResultRelInfo *target;
	TupleTableSlot *slot;		/* the row as it is to be; all NULL at first */
} IdemWriter;

extern bool idem_only_check_is(Relation table, const char *name);
extern void idem_writer_begin(IdemWriter *writer, Relation table);
extern void idem_writer_skip_check(IdemWriter *writer);
extern void idem_writer_end(IdemWriter *writer);

#endif							/* IDEM_WRITER_H */
