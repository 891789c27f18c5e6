# Sweepers that finish what crashed attempts left, against clients, owners and each
# other: each record is claimed by one, and nobody waits.

setup
{
	SET client_min_messages = warning;
	CREATE EXTENSION IF NOT EXISTS idem;
	-- Errors name the attempt: those of the first claims are 1, 2 and 3.
	ALTER SEQUENCE idem.attempt RESTART;
	DELETE FROM idem.idempotency;
}

teardown { DELETE FROM idem.idempotency; }

session owner
step o_claim	{ SELECT ord, outcome, attempt FROM idem_try_insert_many('isolation', ARRAY['a', 'b', 'c'], array_fill(sha256('one'), ARRAY[3]), 'pay'); }
step o_call		{ SELECT outcome, attempt FROM idem_try_insert('isolation', 'a', sha256('one'), 'pay', call_timeout => '10 s'); }
# a is over the longest
step o_over		{ UPDATE idem.idempotency SET lease_expires_at = clock_timestamp() - CASE idempotency_key WHEN 'a' THEN interval '3 s' WHEN 'b' THEN interval '2 s' ELSE interval '1 s' END WHERE principal_id = 'isolation'; }
step o_begin	{ BEGIN; }
step o_done		{ SELECT status FROM idem_complete('isolation', 'a', 1, 201, 'by the owner'); }
step o_mark		{ SELECT idem_before_call('isolation', 'a', 1, '10 s') IS NOT NULL AS may_call; }
step o_commit	{ COMMIT; }
step o_rollback	{ ROLLBACK; }

session first
step f_begin	{ BEGIN; }
step f_stale	{ SELECT idempotency_key AS key, outcome, changed, attempt FROM idem_claim_stale('pay', 2); }
step f_commit	{ COMMIT; }
step f_rollback	{ ROLLBACK; }

session second
step s_begin	{ BEGIN; }
step s_rr		{ BEGIN ISOLATION LEVEL REPEATABLE READ; }
step s_look		{ SELECT count(*) FROM idem.idempotency; }
step s_stale	{ SELECT idempotency_key AS key, outcome, changed, attempt FROM idem_claim_stale('pay', 10); }
step s_claim	{ SELECT outcome, changed, attempt FROM idem_try_insert('isolation', 'a', sha256('one'), 'pay', lease => '30 s'); }
step s_other	{ SELECT outcome FROM idem_try_insert('isolation', 'a', sha256('two'), 'pay'); }
step s_commit	{ COMMIT; }
step s_rollback	{ ROLLBACK; }

session third
step t_records	{ SELECT idempotency_key AS key, state, attempt, tries FROM idem.idempotency ORDER BY 1; }

# two sweepers: the second takes what the first has left
permutation o_claim o_over f_begin f_stale s_stale f_commit s_stale t_records
permutation o_claim o_over f_begin f_stale s_stale f_rollback s_stale t_records
permutation o_call o_over f_begin f_stale s_stale f_commit s_stale t_records
permutation o_claim o_over s_rr s_look f_stale s_stale s_rollback s_stale

# a sweeper against a client's claim, both orders
permutation o_claim o_over f_begin f_stale s_claim s_other f_commit s_claim t_records
permutation o_claim o_over f_begin f_stale s_claim f_rollback s_claim t_records
permutation o_claim o_over s_begin s_claim f_stale s_commit t_records
permutation o_claim o_over s_begin s_claim f_stale s_rollback f_stale t_records
permutation o_call o_over f_begin f_stale s_claim f_commit s_claim t_records

# a claim that is not committed yet is nothing to a sweeper
permutation o_begin o_claim f_stale o_commit f_stale

# against the owner: its late completion, or its renewal, is not committed; it comes
# after the sweeper
permutation o_claim o_over o_begin o_done s_stale o_commit f_stale t_records
permutation o_claim o_over o_begin o_done s_stale o_rollback s_stale t_records
permutation o_claim o_over o_begin o_mark s_stale o_commit s_stale t_records
permutation o_claim o_over f_begin f_stale o_done f_commit t_records
permutation o_claim o_over f_begin f_stale o_done f_rollback t_records
permutation o_claim o_over f_begin f_stale o_mark f_commit t_records
