-- Leaves the row versions of so many calls of work, as if they had been made in the last hour.  That is many times as
-- fast as making them.
CREATE PROCEDURE make_past_calls(calls integer) LANGUAGE plpgsql AS $$
DECLARE
	began	CONSTANT timestamptz := now() - interval '70 min';
	model	idem.idempotency;
	due_at	timestamptz;
	version	tid;
BEGIN
	SET enable_seqscan = off;
	SET synchronous_commit = off;
	PERFORM FROM idem_schedule('past', 'model', 'sms');
	DELETE FROM idem.idempotency WHERE principal_id = 'past' RETURNING * INTO model;

	FOR n IN 1 .. calls LOOP
		-- idem_schedule claims and yields.
		due_at := began + interval '1 hour' * n / calls;
		model.idempotency_key := n;
		model.lease_expires_at := due_at + '30 s';
		INSERT INTO idem.idempotency SELECT model.* RETURNING ctid INTO version;
		UPDATE idem.idempotency SET lease_expires_at = due_at WHERE ctid = version RETURNING ctid INTO version;
		COMMIT;

		-- The worker locks the record, and then claims and marks it in one step.
		PERFORM FROM idem.idempotency WHERE ctid = version FOR NO KEY UPDATE;
		UPDATE idem.idempotency SET lease_expires_at = due_at + '31 s', yielded = false, call_xid = claim_xid,
			call_started_at = due_at, call_deadline = due_at
		WHERE ctid = version RETURNING ctid INTO version;
		COMMIT;

		-- A completed record is no more in the index of open records than a deleted one.
		DELETE FROM idem.idempotency WHERE ctid = version;
	END LOOP;
	RESET ALL;
END
$$;
