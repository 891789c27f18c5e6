/*-------------------------------------------------------------------------
 *
 * idem_member.h
 *		Whether a relation belongs to the extension.
 *
 * The owner of the database can drop the extension, and create tables of the same names.  The
 * functions and the worker run with the rights of a superuser, so they must not use such tables.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_MEMBER_H
#define IDEM_MEMBER_H

#include "catalog/dependency.h"
#include "catalog/pg_class.h"
#include "commands/extension.h"

/*
 * Whether a relation belongs to the extension idem.  Ask with a lock on the relation: the
 * answer then holds, for all relations of the extension, for as long as the lock does.
 * DROP EXTENSION waits for it.
 */
static inline bool
idem_is_member(Oid relation)
{
	Oid			extension = getExtensionOfObject(RelationRelationId, relation);

	return OidIsValid(extension) && extension == get_extension_oid("idem", true);
}

#endif							/* IDEM_MEMBER_H */
