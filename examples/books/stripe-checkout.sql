-- Part of schema.sql: the books of recipes/stripe-checkout.  They only read its tables.

DO $$ BEGIN
	IF to_regclass('payment') IS NULL OR to_regclass('refund') IS NULL THEN
		RAISE 'this database has neither payments.payment nor the tables payment and refund of the Stripe recipe'
			USING HINT = 'Create or migrate them first.  If the recipe has a schema of its own, put it in search_path.';
	END IF;
END $$;

-- The books count in the minor units of ISO 4217, from which Stripe's smallest unit differs in three currencies.
CREATE FUNCTION books.minor_units(amount bigint, currency text) RETURNS bigint IMMUTABLE
RETURN CASE WHEN upper(currency) IN ('ISK', 'UGX') THEN amount / 100 WHEN upper(currency) = 'MGA' THEN amount * 100
	ELSE amount END;

CREATE FUNCTION books.day(moment timestamptz) RETURNS date IMMUTABLE RETURN (moment AT TIME ZONE 'UTC')::date;

-- A payment has its intent before it can be charged, so the books need none of its keys.
CREATE VIEW books.payment AS
SELECT payment_id, NULL::uuid AS call_key, NULL::text AS principal_id, NULL::text AS idempotency_key,
	books.minor_units(amount, currency) AS amount_cents, upper(currency) AS currency,
	CASE WHEN state IN ('succeeded', 'refunded') THEN 'AUTHORIZED' WHEN state = 'declined' THEN 'DECLINED'
		ELSE 'PENDING' END AS state,
	created_at, intent AS acquirer_ref, intent AS reference,
	books.minor_units(disputed, currency) AS disputed, copied_at
FROM payment;

\ir comparison.sql

-- Each refund and dispute of the reports.  The line that undoes one has its id, and takes back all of it.
CREATE VIEW books.outflow AS
SELECT kind IN ('refund', 'refund_failure') AS is_refund,
	coalesce(nullif(entry_ref, ''), concat_ws('/', kind, booked_on, amount_cents)) AS stripe_id,
	min(booked_on) AS booked_on,
	coalesce(min(acquirer_ref) FILTER (WHERE NOT undoes), min(acquirer_ref)) AS intent,
	coalesce(min(currency) FILTER (WHERE NOT undoes), min(currency)) AS currency,
	max(abs(amount_cents)) AS amount_cents,
	count(*) FILTER (WHERE undoes) >= count(*) FILTER (WHERE NOT undoes) AS is_undone
FROM books.movement, LATERAL (SELECT kind IN ('refund_failure', 'dispute_reversal')) AS line (undoes)
WHERE kind IN ('refund', 'refund_failure', 'dispute', 'dispute_reversal')
GROUP BY 1, 2;

-- A line of the reports counts at once.  A missing one counts only if the periods cover the days that could have it.
CREATE VIEW books.refund_comparison AS
WITH ours AS (
	SELECT stripe_id, payment_id, reference AS intent, currency, r.state = 'failed' AS has_failed,
		CASE r.state WHEN 'failed' THEN 0 ELSE books.minor_units(r.amount, currency) END AS amount_cents,
		books.day(r.created_at) AS made_on,
		books.day(greatest(r.created_at, CASE r.state WHEN 'failed' THEN r.changed_at END)) AS changed_on
	FROM refund AS r JOIN books.payment USING (payment_id) WHERE stripe_id IS NOT NULL
), theirs AS (
	SELECT stripe_id, intent, currency, is_undone, CASE WHEN is_undone THEN 0 ELSE amount_cents END AS amount_cents
	FROM books.outflow WHERE is_refund
)
SELECT concat_ws(':', coalesce(o.intent, t.intent), stripe_id, t.amount_cents) AS difference,
	CASE WHEN t.is_undone THEN CASE WHEN o.has_failed THEN 'matched' ELSE 'refund failed' END
		WHEN o.stripe_id IS NULL THEN 'refund theirs only'
		WHEN t.stripe_id IS NOT NULL AND NOT o.has_failed THEN
			CASE WHEN (o.amount_cents, o.currency) = (t.amount_cents, t.currency) THEN 'matched'
				ELSE 'refund other amount' END
		WHEN t.stripe_id IS NULL AND o.has_failed THEN 'matched'
		WHEN (daterange(made_on, changed_on, '[]') <@ (TABLE books.covered)) IS NOT TRUE THEN 'not covered'
		WHEN o.has_failed THEN 'refund theirs only'
		ELSE 'refund ours only' END AS result,
	o.amount_cents AS ours, t.amount_cents AS theirs,
	coalesce(o.payment_id, (SELECT payment_id FROM books.payment WHERE reference = nullif(t.intent, ''))) AS payment_id,
	coalesce(o.intent, t.intent) AS acquirer_ref, o.currency AS our_currency, t.currency AS their_currency
FROM ours AS o FULL JOIN theirs AS t USING (stripe_id);

-- The recipe has only the sum of a payment's disputes, as of copied_at.  If the reports have less, a dispute may be
-- missing since the day of the payment; if they have more, a reversal may be missing since the day of the dispute.
CREATE VIEW books.dispute_comparison AS
WITH sums AS (
	SELECT payment_id, intent, disputed AS ours, coalesce(t.amount_cents, 0) AS theirs,
		p.currency AS our_currency, t.currency AS their_currency, books.day(copied_at) AS copied_on,
		CASE WHEN t.amount_cents > disputed THEN booked_on ELSE books.day(created_at) END AS since
	FROM (SELECT *, reference AS intent FROM books.payment WHERE state = 'AUTHORIZED') AS p
	FULL JOIN (
		SELECT intent, sum(amount_cents)::bigint AS amount_cents, min(currency) AS currency, min(booked_on) AS booked_on
		FROM books.outflow WHERE NOT is_refund AND NOT is_undone GROUP BY 1
	) AS t USING (intent)
)
SELECT concat_ws(':', intent, 'disputed', ours, theirs) AS difference,
	CASE WHEN ours = theirs THEN 'matched'
		WHEN ours IS NULL OR daterange(since, greatest(since, copied_on), '[]') <@ (TABLE books.covered)
			THEN 'disputes differ'
		ELSE 'not covered' END AS result,
	ours, theirs, payment_id, intent AS acquirer_ref, our_currency, their_currency
FROM sums WHERE ours <> 0 OR theirs <> 0;

-- The queue: a difference leaves it when the recipe has caught up, or somebody has decided about it.
CREATE VIEW books.difference AS
SELECT * FROM (
	TABLE books.comparison UNION ALL TABLE books.refund_comparison UNION ALL TABLE books.dispute_comparison
) AS compared
WHERE result NOT IN ('matched', 'not covered') AND difference NOT IN (SELECT difference FROM books.correction);

-- For repair.sql.  A decision must not hide what the recipe can still learn from Stripe, and then has to act on.
CREATE PROCEDURE books.note_decision(name text, decision text) LANGUAGE plpgsql AS $$
BEGIN
	PERFORM books.refuse(CASE
		WHEN state = 'PENDING' THEN format('payment %s is still open: run the recipe''s workers, '
			'which ask Stripe and settle it', p.payment_id)
		WHEN state = 'AUTHORIZED' THEN format('the recipe may be behind Stripe: call its copy_ledger for %s; '
			'if the difference stays, repeat this within an hour', reference) END)
	FROM books.difference AS d JOIN books.payment AS p
		ON p.payment_id = d.payment_id OR p.reference = nullif(d.acquirer_ref, '')
	WHERE d.difference = name AND (state = 'PENDING'
		OR state = 'AUTHORIZED' AND result ~ '^(refund|disputes) ' AND copied_at < now() - interval '1 hour');

	INSERT INTO books.correction VALUES (name, decision);
END $$;
