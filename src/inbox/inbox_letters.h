/*-------------------------------------------------------------------------
 *
 * inbox_letters.h
 *		Looking for the dead letters that concern a message.
 *
 *-------------------------------------------------------------------------
 */
#ifndef INBOX_LETTERS_H
#define INBOX_LETTERS_H

#include "executor/tuptable.h"
#include "utils/relcache.h"
#include "utils/uuid.h"

typedef enum LetterState
{
	LETTER_NONE,
	LETTER_APPLIED,
	LETTER_DISCARDED,			/* and not masked, as in idem.is_discarded */
	LETTER_OTHER
} LetterState;

/* The dead letters of a consumer, as one snapshot shows them. */
typedef struct Letters
{
	text	   *consumer;
	Relation	table;
	TupleTableSlot *slot;
} Letters;

extern Letters inbox_letters_open(text *consumer);
extern LetterState inbox_letter_of_id(Letters *letters, const pg_uuid_t *event_id);
extern bool inbox_key_is_free(Letters *letters, Datum topic, Datum key);
extern void inbox_letters_close(Letters *letters);

#endif							/* INBOX_LETTERS_H */
