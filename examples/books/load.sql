-- Part of schema.sql: books.load checks and stores the entries in the temporary table incoming.

CREATE OR REPLACE FUNCTION books.refuse(reason text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	RAISE data_exception USING MESSAGE = reason;
END $$;

-- A reference without what a spreadsheet changes: case, leading zeros, thousands separators and a fraction of zero.
CREATE OR REPLACE FUNCTION books.unformatted(reference text) RETURNS text IMMUTABLE
RETURN ltrim(CASE WHEN reference ~ '^[0-9][0-9., '']*$' THEN regexp_replace(reference, '[.,]00?$|[^0-9]', '', 'g')
	ELSE lower(reference) END, '0');

-- A spreadsheet also keeps only 15 digits of a number, and writes zeros for the rest.
CREATE OR REPLACE FUNCTION books.folded(reference text) RETURNS text IMMUTABLE
RETURN CASE WHEN reference ~ '^[0-9][0-9., '']*$' THEN left(books.unformatted(reference), 15) ELSE lower(reference) END;

-- What spreadsheets make of a reference, apart from its format.  Some cut a number off after 15 digits, and others round it.
CREATE OR REPLACE FUNCTION books.resaved(reference text) RETURNS text[] IMMUTABLE
RETURN (SELECT CASE WHEN plain ~ '^[0-9]{16,}$'
		THEN ARRAY[plain, trunc(plain::numeric, 15 - length(plain))::text, round(plain::numeric, 15 - length(plain))::text]
		ELSE ARRAY[plain] END
	FROM books.unformatted(reference) AS plain);

-- Two lines of one payment have one of these in common, also after a spreadsheet.
CREATE OR REPLACE FUNCTION books.payment_names(payment_id uuid, reference text) RETURNS text[] IMMUTABLE
RETURN CASE WHEN payment_id IS NOT NULL THEN ARRAY[payment_id::text] ELSE books.resaved(nullif(reference, '')) END;

-- A line would count twice if its ids differ from a stored line's only because either file has been through a spreadsheet.
-- A file that has both lines shows that they are two.  The planner expects few new lines, and would compare all pairs in a nested loop.
CREATE OR REPLACE PROCEDURE books.refuse_resaved_lines() LANGUAGE plpgsql SET enable_nestloop = off SET jit = off AS $$
BEGIN
	PERFORM books.refuse(format('line %s: %s is a rounded number; load only original files', line, id))
	FROM incoming, LATERAL (VALUES (acquirer_ref), (entry_ref)) AS ids (id) WHERE id ~ '^([0-9.,]+[Ee][+]|[0-9][.,][0-9]+[Ee])[0-9]+$';

	CREATE TEMP TABLE stored ON COMMIT DROP AS
	SELECT * FROM (
		SELECT kind, entry_ref, acquirer_ref, payment_id, amount_cents, booked_on FROM books.movement
		UNION ALL
		SELECT 'capture', coalesce(e.entry_ref, ''), acquirer_ref, c.payment_id,
			coalesce(e.amount_cents, c.amount_cents), coalesce(e.captured_on, c.captured_on)
		FROM books.capture AS c LEFT JOIN books.capture_entry AS e USING (acquirer_ref)
	) AS all_days WHERE booked_on IN (SELECT booked_on FROM incoming);
	ANALYZE stored;

	PERFORM books.refuse(format('line %s: %s is another spelling of %s; load only original files', i.line,
		concat_ws('/', i.acquirer_ref, nullif(i.entry_ref, '')), concat_ws('/', s.acquirer_ref, nullif(s.entry_ref, ''))))
	FROM (SELECT *, unnest(books.payment_names(payment_id, acquirer_ref)) AS payment FROM incoming) AS i
		JOIN (SELECT *, unnest(books.payment_names(payment_id, acquirer_ref)) AS payment FROM stored) AS s USING (payment, kind, amount_cents, booked_on)
	WHERE (i.acquirer_ref, i.entry_ref) <> (s.acquirer_ref, s.entry_ref)
		AND (books.unformatted(i.acquirer_ref) = ANY (books.resaved(s.acquirer_ref)) AND books.unformatted(i.entry_ref) = ANY (books.resaved(s.entry_ref))
			OR books.unformatted(s.acquirer_ref) = ANY (books.resaved(i.acquirer_ref)) AND books.unformatted(s.entry_ref) = ANY (books.resaved(i.entry_ref)))
		AND NOT EXISTS (SELECT FROM incoming AS o WHERE (o.kind, o.acquirer_ref, o.entry_ref) = (s.kind, s.acquirer_ref, s.entry_ref))
		AND NOT EXISTS (SELECT FROM stored AS o
			WHERE (o.kind, o.acquirer_ref, o.entry_ref, o.amount_cents) = (i.kind, i.acquirer_ref, i.entry_ref, i.amount_cents));
END $$;

CREATE OR REPLACE PROCEDURE books.load(first_day date, last_day date, total numeric) LANGUAGE plpgsql AS $$
DECLARE
	today date := now() AT TIME ZONE 'UTC';
BEGIN
	LOCK books.capture IN SHARE ROW EXCLUSIVE MODE;
	ANALYZE incoming;

	PERFORM books.refuse(format('line %s: %s', line, fault))
	FROM incoming, LATERAL (SELECT CASE
		WHEN booked_on > today + 1 THEN format('%s is in the future', booked_on)
		WHEN kind = 'reversal' AND amount_cents > 0 THEN 'the amount of a reversal must be negative, or a debit'
		WHEN kind <> 'capture' THEN NULL
		WHEN amount_cents < 1 THEN 'the amount of a capture must be positive; a refund needs its own kind'
		WHEN acquirer_ref !~ '^[A-Za-z0-9][ -~]*$' OR acquirer_ref ~ '^([0-9.,]+[Ee][+]|[0-9][.,][0-9]+[Ee])[0-9]+$'
			THEN format('reference %L is malformed', acquirer_ref) END) AS checked (fault)
	WHERE fault IS NOT NULL;

	PERFORM books.refuse(format('lines %s and %s disagree about %s', min(line), max(line), min(acquirer_ref)))
	FROM incoming WHERE kind = 'capture' OR kind = 'reversal' AND entry_ref <> '' GROUP BY kind, lower(acquirer_ref)
	HAVING count(DISTINCT (acquirer_ref, payment_id, currency, entry_ref = '')) > 1 AND kind = 'capture'
		OR count(DISTINCT (entry_ref, amount_cents, booked_on)) > count(DISTINCT entry_ref);

	PERFORM books.refuse(format('line %s: %s is another spelling of %s; load only original files', line, i.acquirer_ref, known.ref))
	FROM incoming AS i JOIN (
		SELECT payment_id, acquirer_ref FROM books.capture
		UNION ALL SELECT payment_id, reference FROM books.payment
		UNION ALL SELECT call_key, reference FROM books.payment WHERE call_key IS NOT NULL
	) AS known (payment_id, ref) ON books.folded(known.ref) = books.folded(i.acquirer_ref)
	WHERE kind = 'capture' AND known.ref <> i.acquirer_ref AND known.payment_id IS NOT DISTINCT FROM i.payment_id
		AND (books.unformatted(known.ref) = books.unformatted(i.acquirer_ref) OR i.acquirer_ref LIKE '%0'
			OR known.ref LIKE '%0' AND i.payment_id IS NOT NULL)
		AND NOT EXISTS (SELECT FROM books.capture AS c WHERE c.acquirer_ref = i.acquirer_ref);

	CALL books.refuse_resaved_lines();

	-- Overwriting such a capture would leave its payment "not captured".
	PERFORM books.refuse(format('line %s: %s is already loaded for another payment, %s', line, i.acquirer_ref, c.payment_id))
	FROM incoming AS i JOIN books.capture AS c USING (acquirer_ref)
	WHERE kind = 'capture' AND i.payment_id <> c.payment_id AND NOT EXISTS (SELECT FROM books.payment AS p
		WHERE (p.payment_id, p.call_key) IN ((i.payment_id, c.payment_id), (c.payment_id, i.payment_id)));

	PERFORM books.refuse(format('line %s: %s is already loaded in another currency, %s', line, acquirer_ref, c.currency))
	FROM incoming AS i JOIN books.capture AS c USING (acquirer_ref) JOIN books.capture_entry AS e USING (acquirer_ref)
	WHERE kind = 'capture' AND i.entry_ref NOT IN ('', e.entry_ref) AND i.currency <> c.currency;

	-- Captures are positive, so one sum over all currencies shows that any is missing.
	PERFORM books.refuse(format('the captures add up to %s, not %s: is the file complete?', coalesce(sum(amount_cents), 0), total))
	FROM (SELECT DISTINCT acquirer_ref, entry_ref, amount_cents FROM incoming WHERE kind = 'capture') AS captures
	HAVING coalesce(sum(amount_cents), 0) <> total;

	IF first_day IS NOT NULL THEN
		PERFORM books.refuse('--period needs --total, the sum of the captures according to the bank') WHERE total IS NULL;
		PERFORM books.refuse('a period goes from its first day to its last, which must be over')
		WHERE (first_day <= last_day AND last_day < today) IS NOT TRUE;
		PERFORM books.refuse(format('no capture is in the period: they go from %s to %s', min(booked_on), max(booked_on)))
		FROM incoming WHERE kind = 'capture' HAVING NOT bool_or(booked_on BETWEEN first_day AND last_day);
		INSERT INTO books.period VALUES (daterange(first_day, last_day, '[]')) ON CONFLICT DO NOTHING;
	END IF;

	CALL books.store_captures();
	CALL books.store_movements();
	ANALYZE books.capture, books.capture_entry, books.movement;
END $$;

-- A line replaces the stored one of the same id, and adds to those of other ids.  Where either has no id, it replaces all.
CREATE OR REPLACE PROCEDURE books.store_captures() LANGUAGE plpgsql AS $$
BEGIN
	CREATE TEMP TABLE lines ON COMMIT DROP AS
	SELECT DISTINCT acquirer_ref, entry_ref, payment_id, amount_cents, booked_on, currency FROM incoming WHERE kind = 'capture';

	-- A stored line that has failed since becomes one of nothing.
	INSERT INTO lines
	SELECT DISTINCT acquirer_ref, i.entry_ref, c.payment_id, 0, c.captured_on, c.currency
	FROM incoming AS i JOIN books.capture AS c USING (acquirer_ref) LEFT JOIN books.capture_entry AS e USING (acquirer_ref)
	WHERE kind = 'failed' AND i.entry_ref = coalesce(e.entry_ref, '')
		AND NOT EXISTS (SELECT FROM lines AS l WHERE l.acquirer_ref = i.acquirer_ref AND l.entry_ref IN ('', i.entry_ref));
	ANALYZE lines;

	DELETE FROM books.capture_entry AS e USING lines AS l WHERE l.acquirer_ref = e.acquirer_ref AND l.entry_ref IN ('', e.entry_ref);

	WITH with_id AS (
		INSERT INTO books.capture_entry SELECT acquirer_ref, entry_ref, amount_cents, booked_on FROM lines WHERE entry_ref <> ''
	), earlier AS (
		SELECT acquirer_ref, sum(amount_cents) AS amount_cents, max(captured_on) AS captured_on FROM books.capture_entry
		WHERE acquirer_ref IN (SELECT acquirer_ref FROM lines) GROUP BY 1
	)
	INSERT INTO books.capture AS c
	SELECT acquirer_ref, min(payment_id::text)::uuid, sum(l.amount_cents) + coalesce(e.amount_cents, 0),
		greatest(max(booked_on), e.captured_on), min(currency)
	FROM lines AS l LEFT JOIN earlier AS e USING (acquirer_ref)
	GROUP BY acquirer_ref, e.amount_cents, e.captured_on ORDER BY 1
	ON CONFLICT (acquirer_ref) DO UPDATE
	SET payment_id = coalesce(excluded.payment_id, c.payment_id), amount_cents = excluded.amount_cents,
		captured_on = excluded.captured_on, currency = coalesce(excluded.currency, c.currency)
	WHERE c IS DISTINCT FROM excluded;
END $$;

CREATE OR REPLACE PROCEDURE books.store_movements() LANGUAGE plpgsql AS $$
BEGIN
	-- A reversal counts once, also if another export has other columns, or an earlier layout took it for another kind.
	-- One without an id is known by its reference, amount and day.
	WITH replaced AS (
		DELETE FROM books.movement AS m USING incoming AS i
		WHERE i.kind = 'reversal' AND m.entry_ref = i.entry_ref
			AND coalesce(nullif(m.entry_ref, ''), m.acquirer_ref) = coalesce(nullif(i.entry_ref, ''), i.acquirer_ref)
			AND CASE WHEN '' IN (m.acquirer_ref, i.acquirer_ref) THEN (m.payment_id = i.payment_id) IS NOT FALSE
				ELSE m.acquirer_ref = i.acquirer_ref END
			AND (m.kind = 'reversal' AND i.entry_ref <> '' OR (m.amount_cents, m.booked_on) = (i.amount_cents, i.booked_on))
		RETURNING m.*
	)
	UPDATE incoming AS i SET acquirer_ref = r.acquirer_ref, payment_id = r.payment_id
	FROM replaced AS r
	WHERE (i.kind, i.entry_ref, i.acquirer_ref) = (r.kind, r.entry_ref, '') AND i.entry_ref <> '' AND i.payment_id IS NULL;

	INSERT INTO books.movement
	SELECT kind, entry_ref, acquirer_ref, payment_id, amount_cents, currency, booked_on,
		generate_series(1, CASE WHEN kind = 'reversal' AND entry_ref <> '' THEN 1 ELSE count(*) END)
	FROM incoming WHERE kind <> 'capture' GROUP BY 1, 2, 3, 4, 5, 6, 7
	ON CONFLICT DO NOTHING;

	DELETE FROM books.movement AS m USING incoming AS i
	WHERE m.kind = 'pending' AND i.kind IN ('capture', 'failed') AND (m.acquirer_ref, m.entry_ref) = (i.acquirer_ref, i.entry_ref);
END $$;
