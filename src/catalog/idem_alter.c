/*-------------------------------------------------------------------------
 *
 * idem_alter.c
 *		What a statement has changed in the definition of a table.
 *
 * The event trigger idem_refuse_change calls this function, for tables of idem only.  Only C code
 * can see the parts of an ALTER TABLE.  The trigger itself is written in PL/pgSQL, so that other
 * tables can be altered even if this library is missing.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/objectaddress.h"
#include "catalog/pg_class.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "tcop/deparse_utility.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

#include "common/compat.h"

/*
 * Refuses a new owner who is not a superuser.  Functions of idem write to the table with the rights of a
 * superuser, and an owner could have them run functions of his own: an index that is built concurrently
 * is refused only when it is there.
 */
static void
check_owner(const AlterTableCmd *command)
{
	if (command->subtype == AT_ChangeOwner && !superuser_arg(get_rolespec_oid(command->newowner, false)))
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("the owner of a table of idem must be a superuser"),
				 errdetail("Functions of idem write to these tables with the rights of a superuser."),
				 errhint("To give a role access, use idem.grant_rights.")));
}

static void
refuse_setting(Oid table, const char *setting, const char *harm, const char *hint)
{
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("%s is not allowed on idem.%s", setting, get_rel_name(table)),
			 errdetail("%s", harm),
			 errhint("%s", hint)));
}

/* Refuses settings with which rows would be lost, could not be written, or would never expire. */
static void
check_harmless(Oid table, const CollectedATSubcmd *part)
{
	const AlterTableCmd *command = castNode(AlterTableCmd, part->parsetree);

	if (command->subtype == AT_SetUnLogged)
		refuse_setting(table, "SET UNLOGGED", "A crash or a failover would lose its contents.",
					   "Leave the schema idem out. To speed up a server for tests, set fsync = off.");
	if (command->subtype == AT_SetStorage && pg_strcasecmp(strVal(command->def), "plain") == 0)
		refuse_setting(table, "SET STORAGE PLAIN", "A row that is larger than a page could not be stored.",
					   "Use MAIN, EXTERNAL or EXTENDED.");
	if (command->subtype == AT_ReplicaIdentity)
	{
		char		identity = castNode(ReplicaIdentityStmt, command->def)->identity_type;

		/* inbox_forgotten has no primary key */
		if (identity == REPLICA_IDENTITY_NOTHING ||
			(identity == REPLICA_IDENTITY_DEFAULT && strcmp(get_rel_name(table), "inbox_forgotten") == 0))
			refuse_setting(table, "removing the replica identity", "In a publication, its rows could not be updated or deleted.",
						   "Keep the replica identity, or use FULL.");
	}
}

/*
 * Whether a part of ALTER TABLE leaves the definition as it is: it sets how the table is stored,
 * who owns it, or which of its triggers fire.
 */
static bool
is_setting(const CollectedATSubcmd *part)
{
	const AlterTableCmd *command = castNode(AlterTableCmd, part->parsetree);

	check_owner(command);
	switch (command->subtype)
	{
		case AT_ChangeOwner:
		case AT_SetRelOptions:
		case AT_ResetRelOptions:
		case AT_ReplaceRelOptions:
		case AT_SetOptions:
		case AT_ResetOptions:
		case AT_SetStatistics:
		case AT_SetStorage:
		case AT_SetCompression:
		case AT_SetTableSpace:
		case AT_SetLogged:
		case AT_ClusterOn:
		case AT_DropCluster:
		case AT_ReplicaIdentity:
		case AT_EnableTrig:
		case AT_EnableAlwaysTrig:
		case AT_EnableReplicaTrig:
		case AT_DisableTrig:
		case AT_EnableTrigAll:
		case AT_DisableTrigAll:
		case AT_EnableTrigUser:
		case AT_DisableTrigUser:
			return true;
		default:
			return false;
	}
}

/* What a part of ALTER TABLE has changed: as the statement names it, or else as the server does. */
static char *
part_changed(const CollectedATSubcmd *part)
{
	const AlterTableCmd *command = castNode(AlterTableCmd, part->parsetree);

	/* before 17 the server does not say which */
	if (command->def != NULL && IsA(command->def, PartitionCmd))
		return psprintf("partition \"%s\"", castNode(PartitionCmd, command->def)->name->relname);
	if (command->name != NULL)
		return psprintf("\"%s\"", command->name);
	if (OidIsValid(part->address.classId))
		return getObjectDescription(&part->address, false);
	return pstrdup("row security or inheritance");
}

/*
 * definition_change(command pg_ddl_command) -> text
 *
 * What a command has changed in the definition of a table, in words; NULL: nothing, only
 * settings.  Can be called in an event trigger alone, since only it has such a command.
 */
PG_FUNCTION_INFO_V1(definition_change);
Datum
definition_change(PG_FUNCTION_ARGS)
{
	const CollectedCommand *command = (const CollectedCommand *) PG_GETARG_POINTER(0);
	ListCell   *cell;

	/* idem_resume restarts a sequence, also one that was made unlogged under an earlier version */
	if (command->type == SCT_Simple && !IsA(command->parsetree, AlterSeqStmt))
		PG_RETURN_TEXT_P(cstring_to_text(getObjectDescription(&command->d.simple.address, false)));
	if (command->type == SCT_AlterTable)
		foreach(cell, command->d.alterTable.subcmds)
		{
			check_harmless(command->d.alterTable.objectId, lfirst(cell));
			if (!is_setting(lfirst(cell)))
				PG_RETURN_TEXT_P(cstring_to_text(part_changed(lfirst(cell))));
		}
	PG_RETURN_NULL();
}
