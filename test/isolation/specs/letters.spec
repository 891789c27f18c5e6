# Two instances of a consumer and an operator work on one message: there is one
# letter, and at most one effect.

setup
{
	SET client_min_messages = warning;
	CREATE EXTENSION IF NOT EXISTS idem;
	CREATE TABLE effect (by text);
}

teardown
{
	DROP TABLE effect;
	DELETE FROM idem.inbox WHERE consumer = 'letters';
	DELETE FROM idem.dead_letter;
	DELETE FROM idem.inbox_attempt;
	DELETE FROM idem.resolution WHERE evidence ? 'letters';
}

session first
step f_begin	{ BEGIN; }
step f_fail		{ SELECT dead FROM inbox_fail('letters', 't', 0, 1, 'e', 'id', max_attempts => 2); }
step f_reject	{ SELECT dead FROM inbox_fail('letters', 't', 0, 1, 'e', 'id', max_attempts => 1); }
step f_take		{ INSERT INTO effect SELECT 'first' FROM inbox_take('letters') WHERE inbox_apply('letters', event_id); }
step f_three	{ SELECT dead FROM unnest(ARRAY['k', 'k', 'other']::bytea[]) WITH ORDINALITY AS m (key, n), inbox_fail('letters', 't', 0, n, 'e', n::text::bytea, key, max_attempts => 1); }
step f_next		{ SELECT kafka_offset, inbox_apply('letters', event_id) FROM inbox_take('letters'); }
step f_give_up	{ SELECT dead FROM inbox_fail('letters', 't', 0, 1, 'e', '1', max_attempts => 1); }
step f_other	{ SELECT inbox_apply('letters', 'other'); }
step f_discard	{ SELECT inbox_discard('letters', reason => 'test'); }
step f_commit	{ COMMIT; }
step f_rollback	{ ROLLBACK; }

session second
step s_rr		{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM effect; }
step s_fail		{ SELECT dead FROM inbox_fail('letters', 't', 0, 1, 'e', 'id', max_attempts => 2); }
step s_resent	{ SELECT dead FROM inbox_fail('letters', 't', 0, 2, 'e', 'id', max_attempts => 2); }
step s_reject	{ SELECT dead FROM inbox_fail('letters', 't', 0, 1, 'e', 'id', max_attempts => 1); }
step s_take		{ INSERT INTO effect SELECT 'second' FROM inbox_take('letters') WHERE inbox_apply('letters', event_id); }
step s_deliver	{ INSERT INTO effect SELECT 'second' WHERE inbox_apply('letters', 'id'); }
step s_next		{ SELECT kafka_offset, inbox_apply('letters', event_id) FROM inbox_take('letters'); }
step s_commit	{ COMMIT; }

session operator
step o_begin	{ BEGIN; }
step requeue	{ SELECT inbox_requeue('letters'); }
step discard	{ SELECT inbox_discard('letters', 'id', reason => 'test'); }
step forget		{ DELETE FROM idem.inbox WHERE consumer = 'letters'; DELETE FROM effect; }
step o_commit	{ COMMIT; }
step look		{ SELECT state, attempts, kafka_offset, ARRAY(TABLE effect) AS effects FROM idem.dead_letter; }

# both fail
permutation f_begin f_fail s_fail f_commit look
permutation f_begin f_reject s_fail f_commit look
permutation f_begin f_reject s_reject f_rollback look
permutation s_rr f_reject s_reject s_commit look

# both take
permutation f_reject requeue f_begin f_take s_take f_commit s_take look
permutation f_reject requeue f_begin f_take s_take f_rollback s_take look
permutation f_reject requeue s_rr f_take s_take s_commit look

# one takes, and Kafka delivers to the other
permutation f_reject requeue f_begin f_take s_deliver f_commit look
permutation f_reject requeue s_rr s_deliver f_take s_commit look
permutation f_reject requeue f_begin f_take s_reject f_commit look
permutation f_reject requeue f_begin f_take s_reject f_rollback look

# one takes, and the operator discards
permutation f_reject requeue f_begin f_take discard f_commit look
permutation f_reject requeue f_begin f_take discard f_rollback look
permutation f_reject requeue o_begin discard f_take o_commit look
permutation f_reject requeue s_rr discard s_take s_commit look

# a requeue that has waited leaves a letter alone that was settled meanwhile
permutation f_reject f_begin f_discard requeue f_commit s_take look

# a discard without an id that has waited takes no letter that was requeued meanwhile
permutation f_reject o_begin requeue f_discard o_commit s_take look

# A replay or a resend leaves a settled letter alone.  An event whose id was deleted to apply it again starts over.
permutation f_reject discard s_fail look s_resent s_resent look
permutation f_reject requeue f_take s_resent look forget s_fail s_fail look

# What another transaction has applied since this one began may fail here, and an applied letter stays so.
permutation f_begin f_other s_deliver f_reject f_commit look
permutation s_reject requeue f_begin f_other s_take f_reject f_commit look

# Letters 1 and 2 have the same key: 2 waits until 1 is applied or dead.
permutation f_three requeue f_begin f_next s_next s_next f_commit s_next
permutation f_three requeue f_begin f_next s_next f_rollback s_next s_next
permutation f_three requeue f_begin f_next s_next f_rollback f_give_up s_next
