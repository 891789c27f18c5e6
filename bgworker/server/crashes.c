/*-------------------------------------------------------------------------
 *
 * server/crashes.c
 *		Crashes of the worker, and the row that may cause them.
 *
 * After a crash of the worker, the postmaster restarts the whole server.  If a row causes the
 * crash, that would never end.  So a handler of the signals that a faulty program gets, such as
 * SIGSEGV, notes the crash in a file of the data directory.  The next worker has one row in
 * flight at a time, and the handler notes that row, too.  If this worker crashes as well, the
 * row is parked.
 *
 * If workers crash and no row can be the cause, the relay is paused.
 *
 * A worker that is killed, for example for want of memory, writes nothing.  The file is there
 * while a worker runs, so the next one sees that the last one had no orderly end.  It has few
 * rows in flight until it has marked some, and that is all.
 *
 * The file is not flushed, because it has to survive the worker, not the machine.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <fcntl.h>
#include <signal.h>
#include <unistd.h>

#include "common/file_perm.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "utils/timestamp.h"

#include "crashes.h"

/* most rows in flight after a worker that was killed, until some are marked */
#define ROWS_AFTER_KILL		20

/* memory for the handler: the stack may be what is broken */
#define HANDLER_STACK		65536

/* what the file holds */
typedef struct Crashes
{
	TimestampTz server_start;	/* a file of an earlier start of the server does not count */
	bool		crashed;		/* the handler has written the file, and not the start of the worker */
	int			crashes;		/* without a mark between them; at least 1 while rows go one at a time */
	int			left;			/* rows that still go one at a time */
	bool		named;			/* row is set */
	RelayRow	row;			/* the only one in flight */
} Crashes;

static Crashes run;
static RelayCrash cause = RELAY_CRASH_NONE;
static RelayRow culprit;		/* if cause is RELAY_CRASH_ROW */
static bool killed = false;		/* the last worker had no orderly end, and no row is marked since */
static bool written = false;	/* this worker has written the file */
static char name[64] = "";		/* of the file, in the data directory */

/* Writes the file anew.  A signal handler calls this, so it makes system calls only. */
static bool
write_file(void)
{
	int			fd = open(name, O_WRONLY | O_CREAT | O_TRUNC, pg_file_create_mode);
	bool		done = fd >= 0 && write(fd, &run, sizeof(run)) == sizeof(run);

	if (fd >= 0)
		close(fd);
	return done;
}

/* Reads the file of the last worker; false: there is none of this start of the server. */
static bool
read_file(void)
{
	int			fd = open(name, O_RDONLY);
	bool		found = fd >= 0 && read(fd, &run, sizeof(run)) == sizeof(run) && run.server_start == PgStartTime;

	if (fd >= 0)
		close(fd);
	if (!found)
		memset(&run, 0, sizeof(run));
	run.server_start = PgStartTime;
	return found;
}

/*
 * Handles a signal that a faulty program gets: notes the crash, and has the
 * signal end the process as it would without a handler.  The server aborts in a critical section
 * when it can't write its log, which is no fault of the worker.
 */
static void
crash(int signo)
{
	if (signo != SIGABRT || CritSectionCount == 0)
	{
		run.crashes++;
		run.crashed = true;
		(void) write_file();
	}
	raise(signo);
}

/* Installs the handler.  (The server makes an error of SIGFPE, and so the row is a broken one.) */
static void
catch_crashes(void)
{
	static char memory[HANDLER_STACK];
	static const int signals[] = {SIGSEGV, SIGABRT, SIGBUS, SIGILL};
	stack_t		stack = {.ss_sp = memory,.ss_size = sizeof(memory)};
	struct sigaction action = {.sa_handler = crash,.sa_flags = SA_ONSTACK | SA_RESETHAND};

	sigemptyset(&action.sa_mask);
	if (sigaltstack(&stack, NULL) != 0)
		elog(FATAL, "could not set a stack for signals: %m");
	for (int i = 0; i < (int) lengthof(signals); i++)
		if (sigaction(signals[i], &action, NULL) != 0)
			elog(FATAL, "could not handle signal %d: %m", signals[i]);
}

/* Looks back at the last worker when this one starts. */
void
relay_crashes_begin(void)
{
	snprintf(name, sizeof(name), "idem_relay.%u", MyDatabaseId);
	killed = read_file();
	if (run.crashed && run.crashes > 1)
		cause = run.named && run.crashes == 2 ? RELAY_CRASH_ROW : RELAY_CRASH_UNKNOWN;
	culprit = run.row;
	run.crashed = run.named = false;
	/* the row that has caused the crash may be any of those that were in flight */
	if (run.crashes > 0)
		run.left = RELAY_WINDOW_ROWS;
	catch_crashes();
}

/* The size of the window, which is smaller after a crash. rows: as it is set. */
int
relay_crashes_window(int rows)
{
	if (run.crashes > 0)
		return 1;
	return killed ? Min(rows, ROWS_AFTER_KILL) : rows;
}

/* Writes the file before the first read. */
void
relay_crashes_busy(void)
{
	if (written)
		return;
	written = true;
	if (!write_file())
		ereport(LOG,
				(errcode_for_file_access(),
				 errmsg("could not write file \"%s\": %m", name)));
}

/* Names the row that is about to be sent, if it is the only one. */
void
relay_crashes_row(const RelayRow *row)
{
	if (run.crashes == 0)
		return;
	run.row = *row;
	run.named = true;
}

/* Notes that rows were marked.  Returns whether the window has another size now. */
bool
relay_crashes_marked(int rows)
{
	bool		changed = killed || run.crashes > 0;

	if (!changed)
		return false;
	killed = run.named = false;
	run.left = Max(run.left - rows, 0);
	run.crashes = run.left > 0 ? 1 : 0;
	if (run.crashes == 0)
		written = false;		/* relay_crashes_busy writes that all is well */
	return true;
}

/* What has to be done about the crashes of earlier workers. */
RelayCrash
relay_crashes_cause(RelayRow *row)
{
	*row = culprit;
	return cause;
}

/* Notes that it is done. */
void
relay_crashes_noted(void)
{
	if (cause == RELAY_CRASH_UNKNOWN)
		run.crashes = 1;		/* once it was told to go on, the next crash may name a row */
	cause = RELAY_CRASH_NONE;
}

/* Removes the file at an orderly end of the worker. */
void
relay_crashes_end(void)
{
	unlink(name);
}
