/*-------------------------------------------------------------------------
 *
 * standalone/settings.c
 *		Reading the settings of topics and of the window, over libpq.
 *
 *-------------------------------------------------------------------------
 */
#include "standalone.h"
#include "core/statements.h"

void
relay_settings_read(RelayWorker *w, const int *topics, int n, RelaySettingsSink sink)
{
	static DbArray numbers;
	static DbArray names;
	PGresult   *settings = db_run("SELECT window_rows, window_bytes FROM idem.relay_window()", 0, DB_NONE);

	relay_rules_set_window(&w->rules, (int) db_int(settings, 0, 0), db_int(settings, 0, 1));

	array_begin(&numbers, TYPE_INT4, n);
	array_begin(&names, TYPE_TEXT, n);
	for (int i = 0; i < n; i++)
	{
		const char *name = w->rules.topic[topics[i]].name;

		array_add_int(&numbers, topics[i], 4);
		array_add(&names, name, (int) strlen(name));
	}
	settings = db_run(READ_SETTINGS(IS_PAUSED, PARTITIONER), 0, DB_WITH(DB_ARRAY(numbers), DB_ARRAY(names)));
	for (int i = 0; i < PQntuples(settings); i++)
		sink(w, (int) db_int(settings, i, 0), db_int(settings, i, 1), db_int(settings, i, 2), db_int(settings, i, 3), (int) db_int(settings, i, 4));
}
