-- Part of schema.sql: the books of payments.payment, the table of examples/payments.

\if :lacks_tables
-- Existing payments get no time, so they are never reported as missing at the bank.
ALTER TABLE payments.payment ADD IF NOT EXISTS created_at timestamptz, ADD IF NOT EXISTS call_key uuid;
ALTER TABLE payments.payment ALTER created_at SET DEFAULT now();
CREATE INDEX ON payments.payment (call_key);
CREATE INDEX ON payments.payment (btrim(acquirer_ref));
\endif

CREATE VIEW books.payment AS
SELECT payment_id, call_key, principal_id, idempotency_key, amount_cents, currency, state, created_at,
	acquirer_ref, btrim(acquirer_ref) AS reference
FROM payments.payment;

\ir comparison.sql

-- The queue: a difference leaves it when it is repaired.
CREATE OR REPLACE VIEW books.difference AS
SELECT * FROM books.comparison
WHERE result <> 'matched' AND difference NOT IN (SELECT difference FROM books.correction);
