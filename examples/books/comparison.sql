-- Part of schema.sql: what the bank has kept of each capture, and how that differs from books.payment.

-- The lines with an id that a row of books.capture is the sum of.
CREATE TABLE IF NOT EXISTS books.capture_entry (
	acquirer_ref	text REFERENCES books.capture ON DELETE CASCADE ON UPDATE CASCADE,
	entry_ref		text,
	amount_cents	bigint NOT NULL,
	captured_on		date NOT NULL,
	PRIMARY KEY (acquirer_ref, entry_ref)
);

-- Each reversal with the capture that it is subtracted from: that of its reference or, if it has none, the only one
-- of its payment.
CREATE OR REPLACE VIEW books.reversal AS
SELECT m.*, c.acquirer_ref AS capture_ref
FROM books.movement AS m LEFT JOIN books.capture AS c
	ON (c.currency = m.currency) IS NOT FALSE AND c.acquirer_ref = coalesce(nullif(m.acquirer_ref, ''),
		(SELECT min(acquirer_ref) FROM books.capture WHERE payment_id = m.payment_id HAVING count(*) = 1))
WHERE m.kind = 'reversal';

-- Each capture with its payment.  Payments share a call key if a client reuses its key after the record has expired.
CREATE OR REPLACE VIEW books.assigned AS
SELECT c.*, p.payment_id AS owner, p.amount_cents AS ours, p.currency AS our_currency,
	p.state IN ('UNKNOWN', 'PENDING') AS open, p.state = 'AUTHORIZED' AND p.reference = c.acquirer_ref AS booked,
	c.amount_cents + coalesce(r.amount_cents, 0) AS kept,
	r.capture_ref IS NOT NULL OR e.acquirer_ref IS NOT NULL OR c.amount_cents = 0 AS amended
FROM books.capture AS c
LEFT JOIN (SELECT capture_ref, sum(amount_cents)::bigint AS amount_cents FROM books.reversal GROUP BY 1) AS r
	ON r.capture_ref = c.acquirer_ref
LEFT JOIN (SELECT acquirer_ref FROM books.capture_entry GROUP BY 1 HAVING count(*) > 1) AS e ON e.acquirer_ref = c.acquirer_ref
LEFT JOIN LATERAL (
	SELECT * FROM books.payment AS p
	WHERE c.payment_id IN (p.payment_id, p.call_key) OR c.payment_id IS NULL AND p.reference = c.acquirer_ref
	ORDER BY (p.reference = c.acquirer_ref) IS TRUE DESC,
		abs(c.captured_on - (p.created_at AT TIME ZONE 'UTC')::date), p.payment_id
	LIMIT 1) AS p ON true;

-- The days from which on the periods have no gap, without the last one, whose lines may be booked on the next.
CREATE OR REPLACE VIEW books.covered AS
SELECT daterange(lower(days), upper(days) - 1) AS days
FROM unnest((SELECT range_agg(days) FROM books.period)) AS periods (days) ORDER BY periods.days DESC LIMIT 1;

CREATE OR REPLACE VIEW books.comparison AS
WITH assigned AS (TABLE books.assigned),
-- Payments without their capture.  The planner can't estimate an anti-join here, and may make it a nested loop.
uncaptured AS (
	SELECT payment_id
	FROM (SELECT payment_id, false FROM books.payment
		UNION ALL SELECT owner, true FROM assigned WHERE booked OR open AND kept <> 0)
		AS sides (payment_id, captured)
	GROUP BY payment_id HAVING NOT bool_or(captured)
),
-- A payment can be missing only if the periods have no gap from its day on, and include the day after its last call.
due AS (
	SELECT p.* FROM uncaptured JOIN books.payment AS p USING (payment_id)
	LEFT JOIN idem.idempotency AS r
		ON (r.principal_id, r.idempotency_key) = (p.principal_id, p.idempotency_key) AND r.state <> 'COMPLETED'
	WHERE p.created_at IS NOT NULL AND daterange((p.created_at AT TIME ZONE 'UTC')::date,
		(greatest(p.created_at, r.call_deadline) AT TIME ZONE 'UTC')::date, '[]') <@ (TABLE books.covered)
),
-- The latest capture without a payment, for each amount; NULL for those without a key, which may have any.
unassigned AS MATERIALIZED (
	SELECT CASE WHEN payment_id IS NOT NULL THEN amount_cents END AS amount_cents, max(captured_on) AS captured_on
	FROM (
		SELECT payment_id, unnest(ARRAY[amount_cents, kept]), captured_on FROM assigned WHERE owner IS NULL
		UNION ALL SELECT payment_id, amount_cents, booked_on FROM books.movement WHERE kind = 'pending' AND payment_id IS NULL
	) AS captures (payment_id, amount_cents, captured_on)
	GROUP BY 1
),
stray AS MATERIALIZED (SELECT * FROM books.reversal WHERE capture_ref IS NULL),
-- Captures that have shrunk, and about which somebody has decided: the same money may have gone back twice.
reconsidered AS MATERIALIZED (
	SELECT acquirer_ref FROM assigned
	WHERE (kept < amount_cents OR kept = 0) AND concat_ws(':', coalesce(owner, payment_id), acquirer_ref) IN (
		SELECT unnest(ARRAY[difference, regexp_replace(difference, ':[^:]*$', '')]) FROM books.correction)
),
compared AS (
	SELECT coalesce(owner, payment_id) AS payment_id, acquirer_ref,
		CASE WHEN booked OR open THEN ours END AS ours, CASE WHEN booked OR open THEN our_currency END AS our_currency,
		kept AS theirs, currency AS their_currency, amended,
		CASE WHEN (booked OR open) IS NOT TRUE THEN 'theirs only'
			WHEN booked AND kept = 0 THEN 'ours only'
			WHEN our_currency <> currency THEN 'other currency'
			WHEN ours <> kept OR acquirer_ref IN (TABLE reconsidered) THEN 'other amount'
			WHEN booked THEN 'matched'
			WHEN EXISTS (SELECT FROM books.movement AS m WHERE kind IN ('refund', 'other')
				AND (m.payment_id = a.payment_id OR m.acquirer_ref = a.acquirer_ref)) THEN 'unclear'
			WHEN payment_id IN (SELECT payment_id FROM stray) OR acquirer_ref IN (SELECT acquirer_ref FROM stray)
				OR -kept IN (SELECT amount_cents FROM stray WHERE payment_id IS NULL AND acquirer_ref = '') THEN 'unclear'
			ELSE 'theirs only' END AS result
	FROM assigned AS a
	-- A capture that was reversed in full is none, unless we have booked it or decided about it.
	WHERE kept <> 0 OR booked OR acquirer_ref IN (TABLE reconsidered)
	UNION ALL
	SELECT payment_id, acquirer_ref, amount_cents, currency, NULL, NULL, false, 'ours only'
	FROM due WHERE state = 'AUTHORIZED'
	UNION ALL
	SELECT payment_id, NULL, amount_cents, currency, NULL, NULL, false,
		CASE WHEN EXISTS (SELECT FROM books.movement AS m WHERE m.payment_id IN (due.payment_id, due.call_key) AND kind <> 'failed')
			OR EXISTS (SELECT FROM books.capture AS c WHERE c.payment_id IN (due.payment_id, due.call_key))
			OR EXISTS (SELECT FROM unassigned AS u WHERE (u.amount_cents IS NULL OR u.amount_cents = due.amount_cents)
				AND captured_on >= due.created_at::date - 1)
		THEN 'unclear' ELSE 'not captured' END
	FROM due WHERE state IN ('UNKNOWN', 'PENDING')
	UNION ALL
	SELECT NULL, coalesce(nullif(acquirer_ref, ''), entry_ref), NULL, NULL, sum(amount_cents)::bigint, currency, true, 'reversal only'
	FROM stray GROUP BY 2, currency
)
-- The name of a difference has the other amount, if that differs or was amended, so that another one is a new difference.
SELECT concat_ws(':', payment_id, acquirer_ref,
		CASE WHEN result = 'other currency' THEN theirs || their_currency WHEN result = 'other amount' OR amended THEN theirs::text END) AS difference,
	result, ours, theirs, payment_id, acquirer_ref, our_currency, their_currency
FROM compared;
