--
-- Where a member of a consumer group starts, and what becomes of records that Kafka has lost
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
\getenv source PG_ABS_SRCDIR
\set refused :source '/sql/include/refused.sql'
\i :refused
\set SHOW_CONTEXT never
\pset format unaligned
\pset tuples_only on
SET bytea_output = escape;
TRUNCATE idem.dead_letter, idem.inbox_attempt, idem.resolution, idem.inbox;

-- The next offset, the record to recognize, and the end of the redo.
CREATE FUNCTION pg_temp.start(group_offset bigint, oldest bigint DEFAULT 0, end_offset bigint DEFAULT 100) RETURNS text
	RETURN (
		SELECT format('at %s, last %s %s, redo until %s', next_offset, last_offset, last_record, redo_until)
		FROM inbox_start('c', 'g', 't', 0, group_offset, oldest, end_offset));
CREATE FUNCTION pg_temp.advance(next_offset bigint, server text DEFAULT inbox_server()) RETURNS void
	RETURN inbox_advance('c', 'g', 't', 0, server, next_offset, next_offset - 1, 'record');
-- A member has read up to offset 9.
\set fresh 'DELETE FROM idem.inbox_position; DELETE FROM idem.dead_letter; SELECT FROM pg_temp.start(0), pg_temp.advance(10)'
\set fail_over 'UPDATE idem.inbox_position SET server = ''old'''
\set letters 'SELECT cause, kafka_offset, split_part(error, ''.'', 1) FROM idem.open_letters ORDER BY created_at'

-- The mark changes with the table's file, as in a restore.
SELECT inbox_server() AS before \gset
TRUNCATE idem.inbox_position;
SELECT inbox_server() <> :'before';

-- A new group starts at the oldest record, and one from before its first position at its offset.
SELECT pg_temp.start(NULL, oldest => 5);
DELETE FROM idem.inbox_position;
SELECT pg_temp.start(20, oldest => 5);
:letters;

-- On the same server, the group's offset rules in both directions.
:fresh;
SELECT pg_temp.start(10);
SELECT pg_temp.start(15);
SELECT pg_temp.start(3);

-- On another, a rewind still does, but the effects before a later offset are redone.
:fresh; :fail_over;
SELECT pg_temp.start(3);
:fresh; :fail_over;
SELECT pg_temp.start(10);
:fresh; :fail_over;
SELECT pg_temp.start(15);
-- The next owner goes on with the redo, whether or not the group's offset has gone back.
SELECT pg_temp.start(15);
SELECT pg_temp.advance(12);
SELECT pg_temp.start(15);
SELECT pg_temp.start(11);
-- When it is over, a rewind by hand is no redo.
SELECT pg_temp.advance(15);
SELECT pg_temp.start(11);

-- A member that has outlived its server stores no position, but tells how far it had come.
:fresh; :fail_over;
SELECT pg_temp.advance(18, 'old');
SELECT pg_temp.start(15);
-- Nobody moves a position that was not started on this server, nor one backwards.
:fresh; :fail_over;
SELECT pg_temp.advance(18);
SELECT next_offset FROM idem.inbox_position;
:fresh;
SELECT pg_temp.advance(4);
SELECT next_offset FROM idem.inbox_position;
-- Past the markers of transactions, the last record stays.
SELECT inbox_advance('c', 'g', 't', 0, inbox_server(), 12, NULL, NULL);
SELECT pg_temp.start(12);

-- What another consumer has read in this group does not count.
:fresh; :fail_over;
SELECT next_offset, redo_until FROM inbox_start('renamed', 'g', 't', 0, 15, 0, 100);
SELECT pg_temp.start(20);

-- Without the group's offset, the position counts only with a record to recognize.
:fresh;
SELECT pg_temp.start(NULL);
SELECT pg_temp.start(15);
SELECT pg_temp.start(NULL);
-- Kafka has deleted only what was read, although the last commits did not reach it.
:fresh;
SELECT pg_temp.start(NULL, oldest => 10);
SELECT pg_temp.start(7, oldest => 10);
:letters;

-- Deleted records give one letter, with or without the group's offset.
SELECT pg_temp.start(10, oldest => 14);
SELECT pg_temp.start(10, oldest => 14);
SELECT pg_temp.start(NULL, oldest => 20);
:letters;
-- It can only be discarded.
SELECT pg_temp.refused($$SELECT inbox_requeue('c')$$);
SELECT inbox_discard('c', reason => 'resent');
-- So do the deleted records of lost effects.
:fresh; :fail_over;
SELECT pg_temp.start(15, oldest => 12);
:letters;

-- A partition that is shorter than the position, or has another record there, is read again.
:fresh;
SELECT pg_temp.start(10, oldest => 2, end_offset => 6);
:letters;
:fresh;
SELECT inbox_replaced('c', 'g', 't', 0), inbox_replaced('c', 'g', 't', 0);
SELECT pg_temp.start(0);
:letters;

SELECT pg_temp.refused($$SELECT inbox_start('c', NULL, 't', 0, 0, 0, 0)$$);
SELECT pg_temp.refused($$SELECT inbox_start('c', 'g', 't', 0, -1001, 0, 0)$$);
SELECT pg_temp.refused($$SELECT inbox_start('c', 'g', 't', 0, 0, NULL, 0)$$);
SELECT pg_temp.refused($$SELECT inbox_advance('c', 'g', 't', 0, NULL, 1, NULL, NULL)$$);
SELECT pg_temp.refused($$SELECT inbox_advance('c', 'g', 't', 0, inbox_server(), 1, 1, 'record')$$);
SELECT pg_temp.refused($$SELECT inbox_advance('c', 'g', 't', 0, inbox_server(), 1, 0, NULL)$$);
TRUNCATE idem.dead_letter, idem.resolution, idem.inbox_position;
