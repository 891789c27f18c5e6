/*-------------------------------------------------------------------------
 *
 * server/process.c
 *		The server's log, errors and settings, for the relay.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <dlfcn.h>

#include "access/xact.h"
#include "catalog/pg_database.h"
#include "commands/dbcommands.h"
#include "mb/pg_wchar.h"
#include "pgstat.h"
#include "storage/fd.h"
#include "utils/guc.h"

#include "common/compat.h"
#include "server.h"

void
relay_host_log(RelayLevel level, const char *message, const char *detail, const char *hint)
{
	static const int levels[] = {
		[RELAY_DEBUG] = DEBUG1,
		[RELAY_LOG] = LOG,
		[RELAY_WARNING] = WARNING,
		[RELAY_FATAL] = FATAL
	};

	ereport(levels[level],
			(errmsg("idem relay: %s", message),
			 detail != NULL ? errdetail("%s", detail) : 0,
			 hint != NULL ? errhint("%s", hint) : 0));
}

void
relay_host_clip(char *to, const char *text, size_t size)
{
	strlcpy(to, text, (size_t) pg_mbcliplen(text, (int) strlen(text), (int) size - 1) + 1);
}

const char *
relay_host_setting(const char *name)
{
	return GetConfigOption(name, false, false);
}

bool
relay_host_is_standalone(void)
{
	return false;
}

/* It is beside this library, which dynamic_library_path may have found outside the server's own folder. */
const char *
relay_host_program(void)
{
	static const char name[] = "idem-kafka";
	Dl_info		library;
	char	   *folder;

	if (dladdr(name, &library) == 0)
		elog(ERROR, "could not find the path of the library idem_relay");
	folder = pstrdup(library.dli_fname);
	get_parent_directory(folder);
	ReserveExternalFD();		/* the socket */
	return psprintf("%s/%s", folder, name);
}

/* All workers read the same file, so only the one in the first slot logs a section without a database. */
bool
relay_host_has_database(const char *name)
{
	MemoryContext context = CurrentMemoryContext;
	bool		found;

	StartTransactionCommand();
	found = OidIsValid(get_database_oid(name, true));
	CommitTransactionCommand();
	MemoryContextSwitchTo(context); /* some versions of the server leave it at a commit */
	if (!found && relay_slot == &relay_shared->relay[0])
		ereport(LOG,
				(errmsg("idem relay: idem.kafka_config_file has a section for database \"%s\", which does not exist",
						name)));
	return found;
}

void
relay_host_raise(const char *sqlstate, const char *message)
{
	ereport(ERROR,
			(errcode(MAKE_SQLSTATE(sqlstate[0], sqlstate[1], sqlstate[2], sqlstate[3], sqlstate[4])),
			 errmsg("%s", message)));
}

bool
relay_host_try(RelayWorker *w, void (*work) (RelayWorker *, void *), void *arg, RelayDbError *error)
{
	MemoryContext context = CurrentMemoryContext;
	ErrorData  *volatile raised = NULL;

	RESUME_CANCEL_INTERRUPTS();
	PG_TRY();
	{
		work(w, arg);
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		HOLD_INTERRUPTS();
		raised = CopyErrorData();
		if (!relay_told_to_end || raised->sqlerrcode != ERRCODE_QUERY_CANCELED)
			EmitErrorReport();
		FlushErrorState();
		AbortCurrentTransaction();
		RESUME_INTERRUPTS();
		pgstat_report_activity(STATE_IDLE, NULL);
		strlcpy(error->sqlstate, unpack_sql_state(raised->sqlerrcode), sizeof(error->sqlstate));
		relay_host_clip(error->message, raised->message != NULL ? raised->message : "unknown error",
						sizeof(error->message));
		error->detail[0] = '\0';
		if (raised->detail != NULL && relay_detail_is_safe(error->sqlstate, raised->funcname))
			relay_host_clip(error->detail, raised->detail, sizeof(error->detail));
	}
	PG_END_TRY();
	HOLD_CANCEL_INTERRUPTS();	/* an error has let go of them as well */
	MemoryContextSwitchTo(context);
	/* a wait for a lock may have reset the latch before the main loop saw it */
	SetLatch(MyLatch);
	return raised == NULL;
}

#ifdef IDEM_TEST
void
relay_host_test_point(const char *name)
{
	IDEM_TEST_POINT(name);
}
#endif
