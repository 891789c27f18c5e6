# The owner's functions against claims, take-overs and each other.  A claim never
# waits; the owner waits for whoever holds the record's row.

setup
{
	SET client_min_messages = warning;
	CREATE EXTENSION IF NOT EXISTS idem;
	-- Errors name the attempt: the first of each permutation is 1.
	ALTER SEQUENCE idem.attempt RESTART;
	CREATE TABLE called (by text);
}

teardown
{
	DROP TABLE called;
	DELETE FROM idem.idempotency WHERE principal_id = 'isolation';
}

session owner
step o_claim	{ SELECT outcome, attempt FROM idem_try_insert('isolation', 'k', sha256('one')); }
step o_call		{ SELECT outcome, attempt FROM idem_try_insert('isolation', 'k', sha256('one'), call_timeout => '10 s'); }
step o_dedup	{ SELECT outcome, attempt FROM idem_try_insert('isolation', 'k', sha256('one'), call_timeout => '10 s', dedup_window => '1 h'); }
step o_over		{ UPDATE idem.idempotency SET lease_expires_at = clock_timestamp() - interval '1 s' WHERE principal_id = 'isolation'; }
step o_begin	{ BEGIN; }
step o_rr		{ BEGIN ISOLATION LEVEL REPEATABLE READ; }
step o_short	{ SET LOCAL lock_timeout = '10 ms'; }
step o_look		{ SELECT state FROM idem.idempotency WHERE principal_id = 'isolation'; }
# the call leaves only when the mark is there
step o_mark		{ INSERT INTO called SELECT 'owner' WHERE idem_before_call('isolation', 'k', 1, '10 s') IS NOT NULL; }
step o_renew	{ SELECT idem_renew('isolation', 'k', 1) IS NOT NULL AS renewed; }
step o_yield	{ SELECT status FROM idem_yield('isolation', 'k', 1); }
step o_unknown	{ SELECT status FROM idem_mark_unknown('isolation', 'k', 1, 'no answer'); }
step o_done		{ SELECT status FROM idem_complete('isolation', 'k', 1, 201, 'by the owner'); }
step o_commit	{ COMMIT; }
step o_rollback	{ ROLLBACK; }

session other
step t_begin	{ BEGIN; }
step t_rr		{ BEGIN ISOLATION LEVEL REPEATABLE READ; }
step t_ser		{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step t_look		{ SELECT state FROM idem.idempotency WHERE principal_id = 'isolation'; }
step t_claim	{ SELECT outcome, changed, status FROM idem_try_insert('isolation', 'k', sha256('one'), lease => '30 s'); }
step t_call		{ SELECT outcome, changed, status FROM idem_try_insert('isolation', 'k', sha256('one'), call_timeout => '10 s'); }
step t_hash		{ SELECT outcome FROM idem_try_insert('isolation', 'k', sha256('two')); }
step t_look_up	{ SELECT outcome FROM idem_lookup('isolation', 'k'); }
step t_done		{ SELECT status FROM idem_complete('isolation', 'k', 2, 201, 'by the other'); }
step t_commit	{ COMMIT; }
step t_rollback	{ ROLLBACK; }

session third
step r_record	{ SELECT state, attempt, tries, call_started_at IS NOT NULL AS called, lease_expires_at > clock_timestamp() AS alive, (SELECT count(*) FROM called) AS calls FROM idem.idempotency WHERE principal_id = 'isolation'; }
step r_unknown	{ SELECT status FROM idem_mark_unknown('isolation', 'k', 1, 'by a second worker'); }
step r_done		{ SELECT status FROM idem_complete('isolation', 'k', 1, 201, 'by a second worker'); }

# idem_before_call is not committed while the lease is over: no take-over, no wait
permutation o_claim o_over o_begin o_mark t_claim t_hash t_look_up o_commit t_claim r_record
permutation o_claim o_over o_begin o_mark t_claim o_rollback t_claim r_record
permutation o_claim o_over t_rr t_look o_mark t_claim t_rollback t_claim
permutation o_claim o_over t_ser t_look o_begin o_mark t_claim o_commit t_claim t_rollback t_claim

# a fenced owner does not call: it waits for the take-over, and hears of it
permutation o_claim o_over t_claim o_mark r_record
permutation o_claim o_over t_begin t_claim o_mark t_commit r_record
permutation o_claim o_over t_begin t_claim o_mark t_rollback r_record
permutation o_claim o_over t_begin t_claim t_done o_mark t_commit r_record
permutation o_claim o_over o_rr o_look t_claim o_mark o_rollback r_record
permutation o_claim o_over t_begin t_claim o_begin o_short o_mark(*) o_rollback t_commit r_record

# a lease that is over is renewed: the same, both orders
permutation o_claim o_over o_begin o_renew t_claim o_commit t_claim r_record
permutation o_claim o_over o_begin o_renew t_claim o_rollback t_claim r_record
permutation o_claim o_over t_begin t_claim o_renew t_commit r_record
permutation o_claim o_over t_begin t_claim o_renew t_rollback r_record

# the record becomes UNKNOWN: nothing is called, and a late answer still counts
permutation o_call o_over t_begin t_call o_mark t_commit r_record o_done
permutation o_call o_over t_begin t_call o_yield t_commit r_record
permutation o_call o_over t_begin t_call o_unknown t_commit r_record
permutation o_call o_over t_begin t_call o_unknown t_rollback t_claim r_record

# idem_yield is not committed: the next claim hears IN_PROGRESS, then resumes
permutation o_claim o_begin o_yield t_claim o_commit t_claim r_record
permutation o_claim o_begin o_yield t_claim o_rollback t_claim r_record
permutation o_claim o_over o_begin o_yield t_claim o_rollback r_record
permutation o_dedup o_begin o_yield t_call o_commit t_call r_record
permutation o_call o_begin o_yield t_call o_commit t_call r_record
permutation o_claim t_rr t_look o_yield t_claim t_rollback t_claim
# yielded, and taken over: the owner that goes on all the same is turned away
permutation o_claim o_yield t_begin t_claim o_mark t_commit r_record
permutation o_claim o_yield t_begin t_claim o_done t_commit r_record
permutation o_claim o_yield t_begin t_claim o_yield t_commit r_record

# idem_mark_unknown is not committed
permutation o_call o_begin o_unknown t_claim t_look_up o_commit t_claim r_record
permutation o_call o_over o_begin o_unknown t_claim o_commit t_claim r_record
permutation o_call o_over o_begin o_unknown t_claim o_rollback t_claim r_record
permutation o_call o_over t_rr t_look o_unknown t_claim t_rollback t_claim
# one attempt says both, or one thing twice: whichever comes first
permutation o_call o_begin o_unknown r_done o_commit r_record
permutation o_call o_begin o_done r_unknown o_commit r_record
permutation o_call o_begin o_done r_unknown o_rollback r_record
permutation o_call o_begin o_unknown r_unknown o_commit r_record
permutation o_call o_begin o_done r_done o_commit r_record
