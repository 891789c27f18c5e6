-- Adds the books to a database that has payments.payment, or updates those of 0.2.0.  Does nothing the second time.

\set ON_ERROR_STOP on
SELECT to_regclass('books.period') IS NULL AS missing \gset
\if :missing
BEGIN;
SET LOCAL client_min_messages = warning;

-- Existing payments get no time, so they are never reported as missing at the bank.
ALTER TABLE payments.payment ADD IF NOT EXISTS created_at timestamptz, ADD IF NOT EXISTS call_key uuid;
ALTER TABLE payments.payment ALTER created_at SET DEFAULT now();
CREATE INDEX ON payments.payment (call_key);
CREATE INDEX ON payments.payment (btrim(acquirer_ref));

CREATE SCHEMA IF NOT EXISTS books;

-- payment_id is what the bank was given: a payment's id or its call key.
CREATE TABLE IF NOT EXISTS books.capture (
	acquirer_ref	text PRIMARY KEY,
	payment_id		uuid,
	amount_cents	bigint NOT NULL,
	captured_on		date NOT NULL
);
ALTER TABLE books.capture ALTER payment_id DROP NOT NULL, ADD currency text;
CREATE INDEX ON books.capture (payment_id);

-- Refunds, fees, payouts and the rest.  occurrence numbers the identical lines of a file.
CREATE TABLE books.movement (
	kind			text NOT NULL,
	entry_ref		text NOT NULL,
	acquirer_ref	text NOT NULL,
	payment_id		uuid,
	amount_cents	bigint NOT NULL,
	currency		text,
	booked_on		date NOT NULL,
	occurrence		bigint NOT NULL,
	UNIQUE NULLS NOT DISTINCT (payment_id, kind, entry_ref, acquirer_ref, amount_cents, currency, booked_on, occurrence)
);
CREATE INDEX ON books.movement (acquirer_ref);

-- The days of which all captures are loaded.
CREATE TABLE books.period (days daterange PRIMARY KEY);

-- What people have decided about differences that no state of a payment can mend.
CREATE TABLE IF NOT EXISTS books.correction (
	difference		text PRIMARY KEY,
	decision		text NOT NULL
);

-- Each capture with its payment.  Payments share a call key if a client reuses its key after the record has expired.
CREATE VIEW books.assigned AS
SELECT c.*, p.payment_id AS owner, p.amount_cents AS ours, p.currency AS our_currency,
	p.state IN ('UNKNOWN', 'PENDING') AS open, p.state = 'AUTHORIZED' AND btrim(p.acquirer_ref) = c.acquirer_ref AS booked
FROM books.capture AS c LEFT JOIN LATERAL (
	SELECT * FROM payments.payment AS p
	WHERE c.payment_id IN (p.payment_id, p.call_key) OR c.payment_id IS NULL AND btrim(p.acquirer_ref) = c.acquirer_ref
	ORDER BY (btrim(p.acquirer_ref) = c.acquirer_ref) IS TRUE DESC,
		abs(c.captured_on - (p.created_at AT TIME ZONE 'UTC')::date), p.payment_id
	LIMIT 1) AS p ON true;

CREATE OR REPLACE VIEW books.comparison AS
WITH assigned AS (TABLE books.assigned),
-- Payments without their capture.  The planner can't estimate an anti-join here, and may make it a nested loop.
uncaptured AS (
	SELECT payment_id
	FROM (SELECT payment_id, false FROM payments.payment UNION ALL SELECT owner, true FROM assigned WHERE booked OR open)
		AS sides (payment_id, captured)
	GROUP BY payment_id HAVING NOT bool_or(captured)
),
-- A payment can be missing only if the periods have no gap from its day on, and include the day after its last call.
due AS (
	SELECT p.* FROM uncaptured JOIN payments.payment AS p USING (payment_id)
	LEFT JOIN idem.idempotency AS r
		ON (r.principal_id, r.idempotency_key) = (p.principal_id, p.idempotency_key) AND r.state <> 'COMPLETED'
	WHERE p.created_at IS NOT NULL AND daterange((p.created_at AT TIME ZONE 'UTC')::date,
		(greatest(p.created_at, r.call_deadline) AT TIME ZONE 'UTC')::date, '[]') <@ (
		SELECT daterange(lower(days), upper(days) - 1)
		FROM unnest((SELECT range_agg(days) FROM books.period)) AS days ORDER BY days DESC LIMIT 1)
),
-- The latest capture without a payment, for each amount; NULL for those without a key, which may have any.
unassigned AS MATERIALIZED (
	SELECT CASE WHEN payment_id IS NOT NULL THEN amount_cents END AS amount_cents, max(captured_on) AS captured_on
	FROM assigned WHERE owner IS NULL GROUP BY 1
),
compared AS (
	SELECT coalesce(owner, payment_id) AS payment_id, acquirer_ref,
		CASE WHEN booked OR open THEN ours END AS ours, CASE WHEN booked OR open THEN our_currency END AS our_currency,
		amount_cents AS theirs, currency AS their_currency,
		CASE WHEN (booked OR open) IS NOT TRUE THEN 'theirs only'
			WHEN our_currency <> currency THEN 'other currency'
			WHEN ours <> amount_cents THEN 'other amount'
			WHEN booked THEN 'matched'
			WHEN EXISTS (SELECT FROM books.movement AS m WHERE kind IN ('refund', 'other')
				AND (m.payment_id = a.payment_id OR m.acquirer_ref = a.acquirer_ref)) THEN 'unclear'
			ELSE 'theirs only' END AS result
	FROM assigned AS a
	UNION ALL
	SELECT payment_id, acquirer_ref, amount_cents, currency, NULL, NULL, 'ours only'
	FROM due WHERE state = 'AUTHORIZED'
	UNION ALL
	SELECT payment_id, NULL, amount_cents, currency, NULL, NULL,
		CASE WHEN EXISTS (SELECT FROM books.movement AS m WHERE m.payment_id IN (due.payment_id, due.call_key))
			OR EXISTS (SELECT FROM books.capture AS c WHERE c.payment_id = due.call_key)
			OR EXISTS (SELECT FROM unassigned AS u WHERE (u.amount_cents IS NULL OR u.amount_cents = due.amount_cents)
				AND captured_on >= due.created_at::date - 1)
		THEN 'unclear' ELSE 'not captured' END
	FROM due WHERE state IN ('UNKNOWN', 'PENDING')
)
-- The name of a difference has the other amount, so that another one is a new difference.
SELECT concat_ws(':', payment_id, acquirer_ref,
		CASE result WHEN 'other amount' THEN theirs::text WHEN 'other currency' THEN theirs || their_currency END) AS difference,
	result, ours, theirs, payment_id, acquirer_ref, our_currency, their_currency
FROM compared;

-- The queue: a difference leaves it when it is repaired.
CREATE OR REPLACE VIEW books.difference AS
SELECT * FROM books.comparison
WHERE result <> 'matched' AND difference NOT IN (SELECT difference FROM books.correction);

\ir load.sql
COMMIT;
\endif
