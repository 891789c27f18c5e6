-- Part of schema.sql: books.load checks and stores the entries in the temporary table incoming.

CREATE TYPE books.entry AS (line bigint, kind text, entry_ref text, acquirer_ref text, payment_id uuid,
	amount_cents bigint, currency text, booked_on date);

CREATE FUNCTION books.refuse(reason text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	RAISE data_exception USING MESSAGE = reason;
END $$;

-- A reference without what a spreadsheet changes: case, leading zeros, thousands separators and a fraction of zero.
CREATE FUNCTION books.unformatted(reference text) RETURNS text IMMUTABLE
RETURN ltrim(CASE WHEN reference ~ '^[0-9][0-9., '']*$' THEN regexp_replace(reference, '[.,]00?$|[^0-9]', '', 'g')
	ELSE lower(reference) END, '0');

-- A spreadsheet also keeps only 15 digits of a number, and writes zeros for the rest.
CREATE FUNCTION books.folded(reference text) RETURNS text IMMUTABLE
RETURN CASE WHEN reference ~ '^[0-9][0-9., '']*$' THEN left(books.unformatted(reference), 15) ELSE lower(reference) END;

CREATE PROCEDURE books.load(first_day date, last_day date, total numeric) LANGUAGE plpgsql AS $$
DECLARE
	today date := now() AT TIME ZONE 'UTC';
BEGIN
	LOCK books.capture IN SHARE ROW EXCLUSIVE MODE;
	ANALYZE incoming;

	PERFORM books.refuse(format('line %s: %s', line, fault))
	FROM incoming, LATERAL (SELECT CASE
		WHEN booked_on > today + 1 THEN format('%s is in the future', booked_on)
		WHEN kind <> 'capture' THEN NULL
		WHEN amount_cents < 1 THEN 'the amount of a capture must be positive; a refund needs its own kind'
		WHEN acquirer_ref !~ '^[A-Za-z0-9][ -~]*$' OR acquirer_ref ~ '^[0-9.,]+[Ee][+][0-9]+$'
			THEN format('reference %L is malformed', acquirer_ref) END) AS checked (fault)
	WHERE fault IS NOT NULL;

	PERFORM books.refuse(format('lines %s and %s disagree about %s', min(line), max(line), min(acquirer_ref)))
	FROM incoming WHERE kind = 'capture' GROUP BY lower(acquirer_ref)
	HAVING count(DISTINCT (acquirer_ref, entry_ref, payment_id, amount_cents, currency, booked_on)) > 1;

	PERFORM books.refuse(format('line %s: %s is another spelling of %s; load only original files', line, i.acquirer_ref, known.ref))
	FROM incoming AS i JOIN (
		SELECT payment_id, acquirer_ref FROM books.capture
		UNION ALL SELECT payment_id, btrim(acquirer_ref) FROM payments.payment
		UNION ALL SELECT call_key, btrim(acquirer_ref) FROM payments.payment WHERE call_key IS NOT NULL
	) AS known (payment_id, ref) ON books.folded(known.ref) = books.folded(i.acquirer_ref)
	WHERE kind = 'capture' AND known.ref <> i.acquirer_ref AND known.payment_id IS NOT DISTINCT FROM i.payment_id
		AND (books.unformatted(known.ref) = books.unformatted(i.acquirer_ref) OR i.acquirer_ref LIKE '%0'
			OR known.ref LIKE '%0' AND i.payment_id IS NOT NULL)
		AND NOT EXISTS (SELECT FROM books.capture AS c WHERE c.acquirer_ref = i.acquirer_ref);

	-- Overwriting such a capture would leave its payment "not captured".
	PERFORM books.refuse(format('line %s: %s is already loaded for another payment, %s', line, i.acquirer_ref, c.payment_id))
	FROM incoming AS i JOIN books.capture AS c USING (acquirer_ref)
	WHERE kind = 'capture' AND i.payment_id <> c.payment_id AND NOT EXISTS (SELECT FROM payments.payment AS p
		WHERE (p.payment_id, p.call_key) IN ((i.payment_id, c.payment_id), (c.payment_id, i.payment_id)));

	-- Captures are positive, so one sum over all currencies shows that any is missing.
	PERFORM books.refuse(format('the captures add up to %s, not %s: is the file complete?', coalesce(sum(amount_cents), 0), total))
	FROM (SELECT DISTINCT acquirer_ref, amount_cents FROM incoming WHERE kind = 'capture') AS captures
	HAVING coalesce(sum(amount_cents), 0) <> total;

	IF first_day IS NOT NULL THEN
		PERFORM books.refuse('--period needs --total, the sum of the captures according to the bank') WHERE total IS NULL;
		PERFORM books.refuse('a period goes from its first day to its last, which must be over')
		WHERE (first_day <= last_day AND last_day < today) IS NOT TRUE;
		PERFORM books.refuse(format('no capture is in the period: they go from %s to %s', min(booked_on), max(booked_on)))
		FROM incoming WHERE kind = 'capture' HAVING NOT bool_or(booked_on BETWEEN first_day AND last_day);
		INSERT INTO books.period VALUES (daterange(first_day, last_day, '[]')) ON CONFLICT DO NOTHING;
	END IF;

	INSERT INTO books.capture AS c
	SELECT DISTINCT acquirer_ref, payment_id, amount_cents, booked_on, currency FROM incoming WHERE kind = 'capture' ORDER BY 1
	ON CONFLICT (acquirer_ref) DO UPDATE
	SET payment_id = coalesce(excluded.payment_id, c.payment_id), amount_cents = excluded.amount_cents,
		captured_on = excluded.captured_on, currency = coalesce(excluded.currency, c.currency)
	WHERE c IS DISTINCT FROM excluded;

	INSERT INTO books.movement
	SELECT kind, entry_ref, acquirer_ref, payment_id, amount_cents, currency, booked_on, generate_series(1, count(*))
	FROM incoming WHERE kind <> 'capture' GROUP BY 1, 2, 3, 4, 5, 6, 7
	ON CONFLICT DO NOTHING;
	ANALYZE books.capture, books.movement;
END $$;
