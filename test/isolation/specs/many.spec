# Several keys in one transaction, in opposite orders: no deadlock, and nobody waits.

setup
{
	SET client_min_messages = warning;
	CREATE EXTENSION IF NOT EXISTS idem;
}

teardown { DELETE FROM idem.idempotency WHERE principal_id = 'isolation'; }

session first
step f_begin	{ BEGIN; }
step f_rr		{ BEGIN ISOLATION LEVEL REPEATABLE READ; }
step f_a		{ SELECT outcome FROM idem_try_insert('isolation', 'a', sha256('one'), lease => '30 s'); }
step f_b		{ SELECT outcome FROM idem_try_insert('isolation', 'b', sha256('one'), lease => '30 s'); }
step f_abc		{ SELECT ord, idempotency_key AS key, outcome FROM idem_try_insert_many('isolation', ARRAY['a', 'b', 'c'], array_fill(sha256('one'), ARRAY[3]), lease => '30 s'); }
step f_over		{ UPDATE idem.idempotency SET lease_expires_at = clock_timestamp() - interval '1 s' WHERE principal_id = 'isolation'; }
step f_expire	{ UPDATE idem.idempotency SET lease_expires_at = clock_timestamp() - interval '1 s', expires_at = clock_timestamp() - interval '1 s' WHERE principal_id = 'isolation'; }
step f_undo		{ SAVEPOINT s; }
step f_back		{ ROLLBACK TO SAVEPOINT s; }
step f_commit	{ COMMIT; }
step f_rollback	{ ROLLBACK; }

session second
step s_begin	{ BEGIN; }
step s_rr		{ BEGIN ISOLATION LEVEL REPEATABLE READ; }
step s_ser		{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step s_look		{ SELECT count(*) FROM idem.idempotency WHERE principal_id = 'isolation'; }
step s_a		{ SELECT outcome FROM idem_try_insert('isolation', 'a', sha256('one'), lease => '30 s'); }
step s_b		{ SELECT outcome FROM idem_try_insert('isolation', 'b', sha256('one'), lease => '30 s'); }
step s_dcba		{ SELECT ord, idempotency_key AS key, outcome FROM idem_try_insert_many('isolation', ARRAY['d', 'c', 'b', 'a'], array_fill(sha256('one'), ARRAY[4]), lease => '30 s'); }
step s_commit	{ COMMIT; }
step s_rollback	{ ROLLBACK; }
step s_records	{ SELECT idempotency_key AS key, tries FROM idem.idempotency WHERE principal_id = 'isolation' ORDER BY 1; }

# one by one
permutation f_begin s_begin f_a s_b f_b s_a f_commit s_commit s_records
permutation f_begin s_begin f_a s_b f_b s_a f_rollback s_a s_commit s_records
permutation f_a f_b f_over f_begin s_begin f_a s_b f_b s_a f_commit s_commit s_records

# in one call: new, taken over, renewed
permutation f_begin s_begin f_abc s_dcba f_commit s_dcba s_commit s_records
permutation f_begin s_begin f_abc s_dcba f_rollback s_dcba s_commit s_records
permutation f_abc f_over f_begin f_abc s_dcba f_commit s_dcba s_records
permutation f_abc f_expire f_begin f_abc s_dcba f_rollback s_dcba s_records
permutation f_begin f_undo f_abc s_dcba f_back s_dcba f_abc f_commit s_records
permutation s_begin f_begin f_a s_dcba f_abc s_commit f_abc f_commit s_records

# strict levels
permutation f_rr f_abc s_rr s_dcba f_commit s_commit s_dcba s_records
permutation s_ser s_look f_abc s_dcba s_rollback s_dcba
