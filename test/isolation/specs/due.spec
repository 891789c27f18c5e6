# Two workers with bookmarks, against each other, a request, a cancellation and the sweep.  Each call is claimed once,
# no worker waits, and what a worker has passed over is found when its bookmark expires.

setup
{
	SET client_min_messages = warning;
	CREATE EXTENSION IF NOT EXISTS idem;
	DELETE FROM idem.idempotency;

	CREATE TABLE bookmarks AS SELECT worker, NULL::jsonb AS bookmark FROM generate_series(1, 2) AS worker;
	-- How long a bookmark lasts depends on the machine's speed, so this sets it.
	CREATE FUNCTION claim(who integer, lasts interval DEFAULT '10 s') RETURNS text LANGUAGE SQL AS $$
		UPDATE bookmarks SET bookmark = c.bookmark
		FROM idem_claim_due('sms', (SELECT bookmark FROM bookmarks WHERE worker = who)
			|| jsonb_build_object('until', clock_timestamp() + lasts)) AS c
		WHERE worker = who
		RETURNING coalesce(c.idempotency_key || ': ' || c.outcome, 'none');
	$$;
	CREATE PROCEDURE make_due(key text, due_for interval) LANGUAGE SQL AS $$
		UPDATE idem.idempotency SET lease_expires_at = now() - due_for WHERE idempotency_key = key;
	$$;
}

teardown
{
	DELETE FROM idem.idempotency;
	DELETE FROM idem.resolution;
	DROP ROUTINE claim, make_due;
	DROP TABLE bookmarks;
}

session calls
step schedule_a	{ SELECT FROM idem_schedule('p', 'a', 'sms'); CALL make_due('a', '2 min'); }
step crashed_a	{ SELECT FROM idem_try_insert('p', 'a', sha256('one'), 'sms'); CALL make_due('a', '2 min'); }
step schedule_b	{ SELECT FROM idem_schedule('p', 'b', 'sms'); CALL make_due('b', '1 min'); }
step expire_a	{ UPDATE idem.idempotency SET expires_at = now(), sweep_at = now() WHERE idempotency_key = 'a'; }
step records	{ SELECT idempotency_key AS key, operation, state FROM idem.idempotency ORDER BY 1; }

session one
setup			{ SET idem.lease = '1h'; }
step begin1		{ BEGIN; }
step snapshot1	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM idem.idempotency LIMIT 0; }
step claim1		{ SELECT claim(1); }
# For a deleted row, the message of this error depends on the version of PostgreSQL.
step refused1	{ DO $$ BEGIN PERFORM claim(1); EXCEPTION WHEN serialization_failure THEN RAISE '%', SQLSTATE; END $$; }
step newest1	{ SELECT idempotency_key AS key FROM idem_claim_newest('sms'); }
step commit1	{ COMMIT; }
step rollback1	{ ROLLBACK; }

session two
setup			{ SET idem.lease = '1h'; }
step claim2		{ SELECT claim(2); }
step newest2	{ SELECT idempotency_key AS key FROM idem_claim_newest('sms'); }
step expired2	{ SELECT claim(2, lasts => '-1 s'); }

session other
setup			{ SET idem.lease = '1h'; SET client_min_messages = error; }
step begin		{ BEGIN; }
step late_a		{ SELECT FROM idem_schedule('p', 'a', 'sms'); CALL make_due('a', '2 min'); }
step again_a	{ SELECT count(*) FROM idem_schedule('p', 'a', 'sms'); }
step request	{ SELECT outcome FROM idem_try_insert('p', 'a', sha256('one'), 'sms', lease => '30 s'); }
step unschedule	{ SELECT idem_unschedule('p', 'a', 'sms'); }
step cancel		{ SELECT count(*) FROM idem_cancel('p', 'a', 'by hand'); }
step sweep		{ SELECT * FROM idem.sweep_records(); }
step commit		{ COMMIT; }
step rollback	{ ROLLBACK; }

# each other
permutation schedule_a schedule_b begin1 claim1 claim2 commit1 expired2
permutation schedule_a schedule_b begin1 claim1 claim2 rollback1 claim2 expired2
permutation schedule_a schedule_b begin1 newest1 newest2 claim2 commit1 expired2
permutation schedule_a schedule_b snapshot1 claim2 claim1 rollback1 claim1

# a late commit, and an open transaction that schedules a due call again
permutation begin late_a schedule_b claim2 commit claim2 expired2 claim1
permutation schedule_a schedule_b begin again_a claim1 claim2 commit expired2

# a request
permutation crashed_a schedule_b begin1 claim1 request claim2 commit1 request
permutation crashed_a schedule_b begin request claim1 claim2 commit expired2
permutation crashed_a schedule_b begin request claim1 claim2 rollback expired2

# a cancellation
permutation schedule_a schedule_b begin unschedule claim1 claim2 commit expired2 records
permutation schedule_a schedule_b begin unschedule claim1 claim2 rollback expired2 records
permutation schedule_a schedule_b begin1 claim1 unschedule claim2 commit1 records
permutation schedule_a schedule_b begin cancel claim1 claim2 commit expired2 records
permutation schedule_a schedule_b snapshot1 unschedule refused1 rollback1 claim2 records

# the sweep
permutation crashed_a schedule_b expire_a begin sweep claim1 claim2 commit expired2 records
permutation crashed_a schedule_b snapshot1 expire_a sweep claim1 rollback1 claim2 records
permutation crashed_a schedule_b begin1 claim1 sweep claim2 commit1 records
