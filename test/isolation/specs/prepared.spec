# What is done in a prepared transaction counts as being done until that is over;
# no claim waits for it.
# ("make installcheck" leaves it out on a server with max_prepared_transactions = 0.)

setup
{
	SET client_min_messages = warning;
	CREATE EXTENSION IF NOT EXISTS idem;
}

teardown
{
	DELETE FROM idem.idempotency WHERE principal_id = 'isolation';
	DELETE FROM idem.resolution WHERE principal_id = 'isolation';
}

session winner
step w_begin	{ BEGIN; }
step w_claim	{ SELECT outcome FROM idem_try_insert('isolation', 'k', sha256('one'), 'prepared', lease => '30 s'); }
step w_over		{ UPDATE idem.idempotency SET lease_expires_at = clock_timestamp() - interval '1 s' WHERE principal_id = 'isolation'; }
step w_done		{ SELECT status FROM idem_complete('isolation', 'k', currval('idem.attempt'), 201, 'done'); }
step w_expire	{ UPDATE idem.idempotency SET lease_expires_at = clock_timestamp() - interval '1 s', expires_at = clock_timestamp() - interval '1 s', sweep_at = '-infinity' WHERE principal_id = 'isolation'; }
step w_mark		{ SELECT idem_before_call('isolation', 'k', currval('idem.attempt'), '10 s') IS NOT NULL AS may_call; }
step w_yield	{ SELECT status FROM idem_yield('isolation', 'k', currval('idem.attempt')); }
step w_unknown	{ SELECT status FROM idem_mark_unknown('isolation', 'k', currval('idem.attempt')); }
step w_resolve	{ SELECT status FROM idem_resolve('isolation', 'k', 'completed', '1', 201, 'done'); }
step w_sweep	{ SELECT records FROM idem.sweep_records(); }
step w_stale	{ SELECT outcome FROM idem_claim_stale('prepared'); }
step w_prepare	{ PREPARE TRANSACTION 'idem_isolation'; }
step w_commit	{ COMMIT PREPARED 'idem_isolation'; }
step w_rollback	{ ROLLBACK PREPARED 'idem_isolation'; }

session loser
step l_claim	{ SELECT outcome FROM idem_try_insert('isolation', 'k', sha256('one'), 'prepared', lease => '30 s'); }
step l_stale	{ SELECT outcome FROM idem_claim_stale('prepared'); }
step l_sweep	{ SELECT records FROM idem.sweep_records(); }
# another session ends the prepared transaction
step l_commit	{ COMMIT PREPARED 'idem_isolation'; }

permutation w_begin w_claim w_prepare l_claim w_commit l_claim
permutation w_begin w_claim w_prepare l_claim w_rollback l_claim
permutation w_begin w_claim w_done w_prepare l_claim l_commit l_claim
permutation w_claim w_over w_begin w_claim w_prepare l_claim w_commit l_claim
permutation w_claim w_over w_begin w_claim w_prepare l_claim w_rollback l_claim
permutation w_claim w_begin w_done w_prepare l_claim w_commit l_claim

# the owner's functions, the operator's and the sweepers'
permutation w_claim w_over w_begin w_mark w_prepare l_claim l_stale w_commit l_claim
permutation w_claim w_begin w_yield w_prepare l_claim w_commit l_claim
permutation w_claim w_over w_begin w_unknown w_prepare l_claim l_stale w_rollback l_claim
permutation w_claim w_unknown w_begin w_resolve w_prepare l_claim w_commit l_claim
permutation w_claim w_over w_begin w_stale w_prepare l_claim l_stale w_commit l_claim
permutation w_claim w_expire w_begin w_sweep w_prepare l_claim l_sweep w_commit l_claim
permutation w_claim w_expire w_begin w_claim w_prepare l_sweep w_commit l_claim
