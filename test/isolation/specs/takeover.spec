# A claim whose lease is over: who takes it over, and what its former owner can
# still do.  A claim never waits; a completion waits for a take-over.

setup
{
	SET client_min_messages = warning;
	CREATE EXTENSION IF NOT EXISTS idem;
	-- Errors name the attempt: the first of each permutation is 1.
	ALTER SEQUENCE idem.attempt RESTART;
	CREATE TABLE payment (by text);
}

teardown
{
	DROP TABLE payment;
	DELETE FROM idem.idempotency WHERE principal_id = 'isolation';
}

session owner
step o_claim	{ SELECT outcome FROM idem_try_insert('isolation', 'k', sha256('one')); }
step o_call		{ SELECT outcome FROM idem_try_insert('isolation', 'k', sha256('one'), call_timeout => '10 s'); }
step o_over		{ UPDATE idem.idempotency SET lease_expires_at = clock_timestamp() - interval '1 s' WHERE principal_id = 'isolation'; }
step o_expire	{ UPDATE idem.idempotency SET expires_at = clock_timestamp() - interval '1 s' WHERE principal_id = 'isolation'; }
step o_begin	{ BEGIN; }
step o_rr		{ BEGIN ISOLATION LEVEL REPEATABLE READ; }
step o_short	{ SET LOCAL lock_timeout = '10 ms'; }
step o_pay		{ INSERT INTO payment VALUES ('owner'); }
step o_done		{ SELECT status FROM idem_complete('isolation', 'k', currval('idem.attempt'), 201, 'by the owner'); }
# lets others look at the table, but not lock or write its rows
step o_stop		{ LOCK TABLE idem.idempotency IN EXCLUSIVE MODE; }
step o_commit	{ COMMIT; }
step o_rollback	{ ROLLBACK; }

session first
step f_begin	{ BEGIN; }
step f_take		{ SELECT outcome, changed FROM idem_try_insert('isolation', 'k', sha256('one'), lease => '30 s'); }
step f_pay		{ INSERT INTO payment VALUES ('first'); }
step f_done		{ SELECT status FROM idem_complete('isolation', 'k', currval('idem.attempt'), 201, 'by the first'); }
step f_commit	{ COMMIT; }
step f_rollback	{ ROLLBACK; }

session second
step s_rc		{ BEGIN ISOLATION LEVEL READ COMMITTED; }
step s_rr		{ BEGIN ISOLATION LEVEL REPEATABLE READ; }
step s_ser		{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step s_look		{ SELECT state, lease_expires_at <= clock_timestamp() AS over FROM idem.idempotency WHERE principal_id = 'isolation'; }
step s_take		{ SELECT outcome, changed, convert_from(body, 'UTF8') ~ '^by' AS response FROM idem_try_insert('isolation', 'k', sha256('one'), lease => '30 s'); }
step s_other	{ SELECT outcome FROM idem_try_insert('isolation', 'k', sha256('two')); }
step s_commit	{ COMMIT; }
step s_paid		{ SELECT by FROM payment; }
step s_stored	{ SELECT state, tries, convert_from(response_body, 'UTF8') AS body FROM idem.idempotency WHERE principal_id = 'isolation'; }

# two take over at once
permutation o_claim o_over f_begin f_take s_take s_other f_commit s_take s_stored
permutation o_claim o_over f_begin f_take s_take f_rollback s_take s_stored
permutation o_claim o_over s_rr f_begin f_take s_take f_commit s_take s_commit
permutation o_claim o_over s_ser f_begin f_take s_take f_commit s_take s_commit

# two find out at once that nobody can know the outcome
permutation o_call o_over f_begin f_take s_take f_commit s_take s_stored
permutation o_call o_over f_begin f_take s_take f_rollback s_take s_stored

# two renew an expired record at once
permutation o_claim o_over o_expire f_begin f_take s_take f_commit s_take s_stored

# take-over against the owner's completion: not committed, committed in between,
# rolled back
permutation o_claim o_over o_begin o_done s_take o_commit s_take s_stored
permutation o_claim o_over o_begin o_done s_take o_rollback s_take s_stored
permutation o_claim o_over s_rc s_look o_done s_take s_commit
permutation o_claim o_over s_rr s_look o_done s_take s_commit s_take
permutation o_claim o_over s_ser s_look o_done s_take s_commit s_take

# the completion commits between the look and the lock of a take-over
permutation o_claim o_over o_begin o_stop s_take o_done o_commit s_stored

# a loser that only heard IN_PROGRESS stands in nobody's way afterwards, however
# long its transaction stays open
permutation o_claim o_over o_begin o_done s_rc s_take o_rollback f_take s_commit

# the zombie: its completion is an error, and its rows roll back with it
permutation o_claim o_over f_take o_begin o_pay o_done o_commit s_paid f_begin f_pay f_done f_commit s_paid s_stored
permutation o_claim o_over f_take f_done o_begin o_pay o_done o_commit s_paid s_stored

# its completion waits for the take-over, and fails or goes on
permutation o_claim o_over f_begin f_take o_begin o_pay o_done f_commit o_commit s_paid s_stored
permutation o_claim o_over f_begin f_take o_begin o_pay o_done f_rollback o_commit s_paid s_stored
permutation o_claim o_over f_begin f_take f_pay f_done o_begin o_pay o_done f_commit o_commit s_paid s_stored
permutation o_claim o_over o_rr o_pay f_begin f_take o_done f_commit o_commit s_paid s_stored
permutation o_claim o_over f_begin f_take o_begin o_short o_pay o_done(*) o_rollback f_commit s_paid

# a late answer waits for the record to become UNKNOWN, and is stored all the same
permutation o_call o_over f_begin f_take o_begin o_pay o_done f_commit o_commit s_paid s_stored
