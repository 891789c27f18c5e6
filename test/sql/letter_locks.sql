--
-- A message that fails or is held locks only the inbox leaf of its id, also once the session's plans are generic.
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
\pset format unaligned
\pset tuples_only on
SET plan_cache_mode = force_generic_plan;

CREATE TEMP VIEW locked AS
	SELECT count(DISTINCT relation) AS leaves FROM pg_locks JOIN pg_inherits ON inhrelid = relation
	WHERE pid = pg_backend_pid() AND inhparent = 'idem.inbox'::regclass;

BEGIN;
SELECT dead FROM inbox_fail('locks', 't', 0, 0, 'bug', 'first', 'key', max_attempts => 1);
TABLE locked;
COMMIT;

BEGIN;
SELECT inbox_apply_ordered('locks', '{second}', '{t}', '{key}');
SELECT inbox_hold('locks', 't', 0, 1, 'second', 'key', 'value');
TABLE locked;
COMMIT;

DELETE FROM idem.dead_letter WHERE consumer = 'locks';
