/*-------------------------------------------------------------------------
 *
 * idem_origin.c
 *		What the files of the server tell of its origin, for the rules in sql/parts/66_*.sql.
 *
 * A base backup comes with a label or a signal file, which its recovery removes.  A disk snapshot looks like a crash,
 * and only the time since the launcher last ran makes it suspect.  So the postmaster looks before the recovery, and
 * notes the time of such a start in the data directory.  Each database compares that with what it has seen before.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <sys/stat.h>
#include <unistd.h>

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "common/controldata_utils.h"
#include "fmgr.h"
#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "common/compat.h"
#include "idem_origin.h"

/* Each holds a time in seconds since 1970, in TIME_DIGITS digits. */
#define ALIVE_FILE		"idem_alive"
#define RESTORE_FILE	"idem_restore"
#define OUTAGE_FILE		"idem_outage"
#define TIME_DIGITS		12

#define ALIVE_SECONDS	(5 * SECS_PER_MINUTE)

/* This outlasts the repair of a host by its provider. */
#define OUTAGE_SECONDS	(35 * SECS_PER_MINUTE)

/* The whole of a small file; NULL: it does not exist. */
static StringInfo
read_small_file(const char *name)
{
	FILE	   *file = AllocateFile(name, PG_BINARY_R);
	StringInfo	content;
	char		block[1024];
	size_t		length;

	if (file == NULL && errno == ENOENT)
		return NULL;
	if (file == NULL)
		ereport(ERROR, (errcode_for_file_access(), errmsg("could not open file \"%s\": %m", name)));
	content = makeStringInfo();
	while ((length = fread(block, 1, sizeof(block), file)) > 0)
		appendBinaryStringInfo(content, block, (int) length);
	if (ferror(file))
		ereport(ERROR, (errcode_for_file_access(), errmsg("could not read file \"%s\": %m", name)));
	FreeFile(file);
	return content;
}

/* The time in one of our files; 0: it has none. */
static pg_time_t
read_time(const char *name)
{
	StringInfo	content = read_small_file(name);

	return content == NULL ? 0 : strtoll(content->data, NULL, 10);
}

/* Writes in place, so that it needs no free space, and so that neither a crash nor a backup finds the file empty. */
static void
write_time(const char *name, pg_time_t time, int elevel)
{
	char	   *digits = psprintf("%0*lld", TIME_DIGITS, (long long) time);
	int			file = OpenTransientFile(name, O_WRONLY | O_CREAT | PG_BINARY);

	if (file < 0 || write(file, digits, TIME_DIGITS) != TIME_DIGITS || pg_fsync(file) != 0)
		ereport(elevel, (errcode_for_file_access(), errmsg("could not write file \"%s\": %m", name)));
	if (file >= 0)
		CloseTransientFile(file);
}

static pg_time_t
present_time(void)
{
	return timestamptz_to_time_t(GetCurrentTimestamp());
}

/* The new time is later than the file's last one, whatever the clock says. */
static void
write_start(const char *name)
{
	write_time(name, Max(present_time(), read_time(name) + 1), FATAL);
	fsync_fname(".", true);
}

static bool
exists(const char *name)
{
	return access(name, F_OK) == 0;
}

static bool
has_crashed_long_ago(void)
{
	pg_time_t	alive = read_time(ALIVE_FILE);
	bool		is_intact;

	return alive != 0 && present_time() - alive > OUTAGE_SECONDS &&
		get_controlfile(DataDir, &is_intact)->state != DB_SHUTDOWNED;
}

/* Called while the library is preloaded.  A standby is no copy, and neither is a server that was shut down. */
void
idem_note_start(void)
{
	if (!IsPostmasterEnvironment || IsUnderPostmaster || exists(STANDBY_SIGNAL_FILE))
		return;
	if (exists(BACKUP_LABEL_FILE) || exists(RECOVERY_SIGNAL_FILE))
		write_start(RESTORE_FILE);
	else if (has_crashed_long_ago())
		write_start(OUTAGE_FILE);
}

/* Leaves a sign of life, unless the last one is recent.  Returns when the launcher has to call this again. */
TimestampTz
idem_note_alive(void)
{
	static pg_time_t noted = 0;
	pg_time_t	now = present_time();

	if (now < noted || now >= noted + ALIVE_SECONDS)
	{
		write_time(ALIVE_FILE, now, WARNING);
		noted = now;
	}
	return time_t_to_timestamptz(noted + ALIVE_SECONDS);
}

static Datum
time_result(FunctionCallInfo fcinfo, const char *name)
{
	pg_time_t	time = read_time(name);

	if (time == 0)
		PG_RETURN_NULL();
	PG_RETURN_TIMESTAMPTZ(time_t_to_timestamptz(time));
}

/* idem.last_restore() -> timestamptz */
PG_FUNCTION_INFO_V1(last_restore);
Datum
last_restore(PG_FUNCTION_ARGS)
{
	return time_result(fcinfo, RESTORE_FILE);
}

/* idem.last_outage() -> timestamptz */
PG_FUNCTION_INFO_V1(last_outage);
Datum
last_outage(PG_FUNCTION_ARGS)
{
	return time_result(fcinfo, OUTAGE_FILE);
}

/* idem.timeline_history() -> bytea.  Unlike pg_read_binary_file, it also works if idem's owner is no superuser. */
PG_FUNCTION_INFO_V1(timeline_history);
Datum
timeline_history(PG_FUNCTION_ARGS)
{
	char		name[MAXPGPATH];
	StringInfo	history;

	if (RecoveryInProgress())
		PG_RETURN_NULL();
	TLHistoryFilePath(name, GetWALInsertionTimeLine());
	history = read_small_file(name);
	if (history == NULL)
		PG_RETURN_NULL();
	PG_RETURN_BYTEA_P(cstring_to_text_with_len(history->data, history->len));
}

/* idem.database_made_at() -> timestamptz */
PG_FUNCTION_INFO_V1(database_made_at);
Datum
database_made_at(PG_FUNCTION_ARGS)
{
	char	   *name = psprintf("%s/PG_VERSION", DatabasePath);
	struct stat file;

	(void) fcinfo;
	if (stat(name, &file) < 0)
		ereport(ERROR, (errcode_for_file_access(), errmsg("could not stat file \"%s\": %m", name)));
	PG_RETURN_TIMESTAMPTZ(time_t_to_timestamptz(file.st_mtim.tv_sec) + file.st_mtim.tv_nsec / 1000);
}
