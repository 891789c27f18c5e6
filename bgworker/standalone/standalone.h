/*-------------------------------------------------------------------------
 *
 * standalone/standalone.h
 *		What the files of idem-relay share.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_STANDALONE_H
#define RELAY_STANDALONE_H

#include <libpq-fe.h>

#include "core/host.h"

/* standalone/process.c */
typedef struct RelayOptions
{
	char	  **argv;
	const char *dbname;
	const char *brokers;
	const char *kafka_config;
	const char *source;			/* from idem.settings */
	bool		verbose;
} RelayOptions;

extern RelayOptions options;
extern volatile sig_atomic_t process_drains;	/* if not, SIGTERM ends the process at once */
extern volatile sig_atomic_t process_reloads;

extern void process_begin(void);
extern void process_restart(void) __attribute__((noreturn));

/* standalone/log.c */
extern void put_message(FILE *to, const char *text, bool json);

/* standalone/database.c */
extern PGconn *db_open(const char *application);
extern void db_use(PGconn *connection);
extern void db_require_lock(bool held);
extern void db_queue(const char *sql, int leaf, int n, const RelayBytes *parameters);
extern PGresult *db_sync(void);
extern PGresult *db_run(const char *sql, int leaf, int n, const RelayBytes *parameters);
extern void db_keep(void);
extern void db_begin(bool one_snapshot);
extern PGresult *db_commit(void);

/* standalone/values.c */
typedef struct DbArray
{
	char	   *data;
	int			len;
	int			room;
} DbArray;

enum
{
	TYPE_INT8 = 20, TYPE_INT4 = 23, TYPE_TEXT = 25, TYPE_TID = 27, TYPE_UUID = 2950
};

extern void array_begin(DbArray *array, Oid type, int n);
extern void array_add(DbArray *array, const void *bytes, int len);
extern void array_add_int(DbArray *array, int64_t number, int len);
extern RelayBytes db_bytes(const PGresult *result, int row, int column);
extern int64_t db_decode(const char *bytes, int len);
extern int64_t db_int(const PGresult *result, int row, int column);
extern RelayBytes db_number(char *room, int64_t number);

/* Parameters.  A RelayBytes with a length is in binary format. */
#define DB_TEXT(text)		((RelayBytes) {text, -1})
#define DB_NUMBER(number)	db_number((char[24]) {0}, number)
#define DB_ARRAY(array)		((RelayBytes) {(array).data, (array).len})
#define DB_WITH(...)		(int) (sizeof((RelayBytes[]) {__VA_ARGS__}) / sizeof(RelayBytes)), (RelayBytes[]) {__VA_ARGS__}
#define DB_NONE				0, NULL

/* standalone/commits.c */
extern char *commits_seen;		/* the snapshot up to which the rules have hints */
extern int64_t commits_poll_at;

extern void commits_begin(RelayWorker *w, int32_t holder, const char *seen, int64_t oldest);
extern void commits_poll(RelayWorker *w, bool in_transaction);

/* standalone/report.c */
extern bool report_outdated;

extern void report_inherit(RelayWorker *w);
extern void report_write(RelayWorker *w, void *arg);

/* standalone/retention.c */
extern void retention_maintain(RelayWorker *w);

#endif							/* RELAY_STANDALONE_H */
