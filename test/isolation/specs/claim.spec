# Several sessions claim one key for the first time.
#
# The loser never waits: while the winner's transaction is open it hears
# IN_PROGRESS, in every isolation level.  After that a row decides.

setup
{
	SET client_min_messages = warning;
	CREATE EXTENSION IF NOT EXISTS idem;
	-- Errors name the attempt: the first of each permutation is 1.
	ALTER SEQUENCE idem.attempt RESTART;
}

teardown
{
	DELETE FROM idem.idempotency WHERE principal_id IN ('isolation', 'isolation 2', 'tenant-7', 'evil-tenant');
}

session winner
step w_begin	{ BEGIN; }
step w_rr		{ BEGIN ISOLATION LEVEL REPEATABLE READ; }
step w_ser		{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step w_save		{ SAVEPOINT s; }
step w_claim	{ SELECT outcome FROM idem_try_insert('isolation', 'k', sha256('one'), lease => '30 s'); }
# hash_bytes_extended() gives these two pairs the same number
step w_pair		{ SELECT outcome FROM idem_try_insert('tenant-7', 'order-8812', sha256('one')); }
step w_undo		{ ROLLBACK TO SAVEPOINT s; }
# currval: the attempt that this session has drawn last, rolled back or not
step w_done		{ SELECT status FROM idem_complete('isolation', 'k', currval('idem.attempt'), 201, 'done'); }
step w_commit	{ COMMIT; }
step w_rollback	{ ROLLBACK; }
step w_over		{ UPDATE idem.idempotency SET lease_expires_at = clock_timestamp() - interval '1 s' WHERE principal_id = 'isolation'; }
step w_expire	{ UPDATE idem.idempotency SET lease_expires_at = clock_timestamp() - interval '1 s', response_expires_at = clock_timestamp() - interval '1 s', expires_at = clock_timestamp() - interval '1 s' WHERE principal_id = 'isolation'; }

session loser
step l_rc		{ BEGIN ISOLATION LEVEL READ COMMITTED; }
step l_rr		{ BEGIN ISOLATION LEVEL REPEATABLE READ; }
step l_ser		{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
# takes the snapshot of REPEATABLE READ and SERIALIZABLE
step l_look		{ SELECT count(*) FROM idem.idempotency WHERE principal_id = 'isolation'; }
step l_claim	{ SELECT outcome FROM idem_try_insert('isolation', 'k', sha256('one'), lease => '30 s'); }
step l_pair		{ SELECT outcome FROM idem_try_insert('evil-tenant', 'Yj_w8W3V6F3u', sha256('one')); }
step l_other	{ SELECT outcome FROM idem_try_insert('isolation', 'k', sha256('two')); }
step l_key		{ SELECT outcome FROM idem_try_insert('isolation', 'k 2', sha256('one')); }
step l_theirs	{ SELECT outcome FROM idem_try_insert('isolation 2', 'k', sha256('one')); }
step l_hint		{
	DO $$
	DECLARE
		hint text;
	BEGIN
		PERFORM idem_try_insert('isolation', 'k', sha256('one'));
	EXCEPTION WHEN serialization_failure THEN
		GET STACKED DIAGNOSTICS hint = PG_EXCEPTION_HINT;
		RAISE EXCEPTION 'hint: %', hint;
	END
	$$;
}
step l_commit	{ COMMIT; }

session third
step t_claim	{ SELECT outcome FROM idem_try_insert('isolation', 'k', sha256('one'), lease => '30 s'); }
step t_lock		{ BEGIN; SELECT state FROM idem.idempotency WHERE principal_id = 'isolation' FOR UPDATE; }
step t_unlock	{ ROLLBACK; }
step t_records	{ SELECT state, count(*) FROM idem.idempotency WHERE principal_id = 'isolation' GROUP BY state; }

# the winner commits, gives up, or completes in the same transaction
permutation w_begin w_claim l_claim t_claim w_commit l_claim t_records
permutation w_begin w_claim l_claim t_claim w_rollback l_claim t_claim t_records
permutation w_begin w_claim w_done l_claim w_commit l_claim
permutation w_begin w_claim w_done l_claim w_rollback l_claim

# asking twice gives nothing away
permutation w_begin w_claim w_claim l_claim w_commit

# other keys, other principals and other requests meanwhile
permutation w_begin w_claim l_key l_theirs w_commit
permutation w_begin w_claim l_other w_commit l_other

# the claim is rolled back to a savepoint, and the winner's transaction goes on:
# the key is free at once, and the first attempt completes nothing
permutation w_begin w_save w_claim l_claim w_undo l_claim w_claim w_commit t_records
permutation w_begin w_save w_claim w_undo l_claim w_done w_rollback t_records
permutation w_begin w_save w_claim w_undo w_claim l_claim w_done w_commit l_claim

# loser in a transaction of each level, that has looked while the winner's was open
permutation l_rc w_begin w_claim l_claim w_commit l_claim l_commit
permutation l_rr w_begin w_claim l_claim w_commit l_claim l_commit
permutation l_ser w_begin w_claim l_claim w_commit l_claim l_commit
permutation l_rc w_begin w_claim l_claim w_rollback l_claim l_commit t_records
permutation l_rr w_begin w_claim l_claim w_rollback l_claim l_commit t_records
permutation l_ser w_begin w_claim l_claim w_rollback l_claim l_commit t_records

# loser whose snapshot is older than the winner's commit
permutation l_rc l_look w_claim l_claim l_commit
permutation l_rr l_look w_claim l_claim l_commit l_claim
permutation l_ser l_look w_claim l_claim l_commit l_claim
permutation l_rr l_look w_begin w_claim w_done w_commit l_claim l_commit l_claim
permutation l_rr l_look w_claim l_hint l_commit

# both in the same strict level
permutation w_rr w_claim l_rr l_claim w_done w_commit l_commit l_claim
permutation w_ser w_claim l_ser l_claim w_done w_commit l_commit l_claim

# a row lock of somebody else: answered without waiting, from what the row says
permutation w_claim t_lock l_claim t_unlock
permutation w_claim w_over t_lock l_claim t_unlock l_claim
permutation w_claim w_over t_lock l_rc l_claim t_unlock t_claim l_commit
permutation w_claim w_done t_lock l_claim l_other t_unlock
permutation w_claim w_done w_expire t_lock l_claim t_unlock l_claim

# nobody can choose a key that stands in the way of another
permutation w_begin w_pair l_pair w_commit
