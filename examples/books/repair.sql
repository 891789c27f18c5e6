-- Repairs a difference, and says what was done:
--
--	psql -v difference=... -v decision='...' -f repair.sql
--
-- The repair has an idempotency key of its own: the same again changes nothing, and another decision about
-- the same difference is refused.

\set ON_ERROR_STOP on
\set QUIET on
\pset tuples_only on

\ir schema.sql

BEGIN;
LOCK books.capture IN SHARE MODE;	-- no file is loaded between the check and the verdict
SELECT run, NOT run AND status <> 200 AS refused, attempt, convert_from(body, 'UTF8') AS answer
FROM idem_try_insert('books', 'repair:' || :'difference', sha256(convert_to(:'decision', 'UTF8')), 'repair') \gset
\if :run
	SELECT books.refuse('no such difference is in the queue')
	WHERE NOT EXISTS (SELECT FROM books.difference WHERE difference = :'difference') \g /dev/null
	SELECT to_regclass('books.refund_comparison') IS NOT NULL AS recipe \gset
	\if :recipe
		SELECT result FROM books.difference WHERE difference = :'difference' \gset
	\else
		SELECT payment_id, result, coalesce(p.state IN ('UNKNOWN', 'PENDING'), false) AS unknown
		FROM books.difference LEFT JOIN payments.payment AS p USING (payment_id) WHERE difference = :'difference' \gset
	\endif

	\if :recipe
		CALL books.note_decision(:'difference', :'decision');
	\elif :unknown
		SELECT books.refuse(:'result' || ': the file does not settle this payment; ask the bank, then use examples/resolve')
		WHERE :'result' NOT IN ('theirs only', 'not captured') \g /dev/null

		-- Now it is known.  Payment, record and event become what the service would have made of them.
		UPDATE payments.payment AS p
		SET state = CASE WHEN d.acquirer_ref IS NULL THEN 'DECLINED' ELSE 'AUTHORIZED' END, acquirer_ref = d.acquirer_ref
		FROM books.difference AS d WHERE difference = :'difference' AND p.payment_id = d.payment_id
		RETURNING coalesce((SELECT r.attempt FROM idem.idempotency AS r
			WHERE (r.principal_id, r.idempotency_key) = (p.principal_id, p.idempotency_key)), 0) AS checked_attempt \gset

		-- The file was compared with that attempt.  After a later one the key is NULL, which is an error.
		SELECT idem_resolve(principal_id,
			(SELECT r.idempotency_key FROM idem.idempotency AS r
				WHERE (r.principal_id, r.idempotency_key) = (p.principal_id, p.idempotency_key) AND r.attempt = :checked_attempt),
			CASE state WHEN 'AUTHORIZED' THEN 'completed' ELSE 'not_applied' END,
			jsonb_build_object('difference', :'difference', 'decision', :'decision'),
			CASE state WHEN 'AUTHORIZED' THEN 201 ELSE 402 END,
			jsonb_build_object('payment_id', payment_id, 'state', state, 'offering_id', offering_id,
				'amount_cents', amount_cents, 'currency', currency))
		FROM payments.payment AS p WHERE payment_id = :'payment_id' \g /dev/null

		SELECT outbox_emit('payments.payment-authorized', key => payment_id, event_type => 'payments.payment-authorized',
			payload => jsonb_build_object('payment_id', payment_id, 'principal_id', principal_id,
				'call_id', encode(sha256(convert_to(coalesce(call_key, payment_id)::text, 'UTF8')), 'hex'),
				'offering_id', offering_id, 'amount_cents', amount_cents, 'currency', currency),
			once_key => 'payment-authorized:' || payment_id)
		FROM payments.payment WHERE payment_id = :'payment_id' AND state = 'AUTHORIZED' \g /dev/null
	\else
		-- The payment stays as it was.  Who has to act, such as the service for refunds, hears of the decision.
		INSERT INTO books.correction VALUES (:'difference', :'decision');
		SELECT outbox_emit('payments.payment-corrected', key => coalesce(payment_id::text, acquirer_ref), event_type => 'payments.payment-corrected',
			payload => to_jsonb(d) || jsonb_build_object('decision', :'decision'))
		FROM books.comparison AS d WHERE difference = :'difference' \g /dev/null
	\endif

	SELECT convert_from(body, 'UTF8') AS answer
	FROM idem_complete('books', 'repair:' || :'difference', :attempt, 200, :'result' || ': ' || :'decision') \gset
\endif
COMMIT;
\echo :answer
\if :refused
	SELECT books.refuse('the repair was refused');
\endif
