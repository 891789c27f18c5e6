-- The payments of examples/payments, with the time at which each was made; what the acquirer says that it
-- has captured; and what differs.  Also writes the acquirer's file of these days: settlement.csv.

\set ON_ERROR_STOP on

-- Unless the database has idem already, in either form, this takes a superuser and the extension.
DO $$ BEGIN
	IF to_regclass('idem.outbox') IS NULL THEN CREATE EXTENSION idem; END IF;
EXCEPTION WHEN OTHERS THEN
	RAISE 'cannot use idem in this database: %', SQLERRM
		USING HINT = 'As the database''s owner, run idem-plain.sql first (docs/install.md), and then this file.';
END $$;

CREATE SCHEMA payments;
CREATE TABLE payments.payment (
	payment_id		uuid PRIMARY KEY,
	principal_id	text NOT NULL,
	idempotency_key	text NOT NULL,
	offering_id		text NOT NULL,
	amount_cents	bigint NOT NULL CHECK (amount_cents > 0),
	currency		text NOT NULL CHECK (currency ~ '^[A-Z]{3}$'),
	state			text NOT NULL CHECK (state IN ('PENDING', 'AUTHORIZED', 'DECLINED', 'UNKNOWN')),
	acquirer_ref	text,
	created_at		timestamptz NOT NULL DEFAULT now()
);

\ir schema.sql

--
-- Some payments, and what the acquirer has captured of them
--

CREATE TEMP TABLE sample (principal text, cents bigint, state text, ref text, day date, captured text, captured_cents bigint);
INSERT INTO sample VALUES
	('asha', 4990, 'AUTHORIZED', 'acq-1', '2026-11-30', 'acq-1', 4990),
	('bela', 4990, 'AUTHORIZED', 'acq-2', '2026-11-30', NULL, NULL),
	('chen', 12000, 'AUTHORIZED', 'acq-3', '2026-11-30', 'acq-3', 21000),
	('dana', 4990, 'UNKNOWN', NULL, '2026-11-30', 'acq-4', 4990),
	('emil', 4990, 'UNKNOWN', NULL, '2026-11-30', NULL, NULL),
	('fay', 4990, 'AUTHORIZED', 'acq-5', '2026-12-01', 'acq-5', 4990),
	('fay', 4990, NULL, NULL, '2026-12-01', 'acq-6', 4990),
	('gita', 4990, 'AUTHORIZED', 'acq-7', '2026-12-01', NULL, NULL);

INSERT INTO payments.payment
SELECT resource_id, principal, 'key-1', 'algebra-1', cents, 'EUR', state, ref, (day + time '12:00') AT TIME ZONE 'UTC'
FROM sample, idem_try_insert(principal, 'key-1', sha256(''), 'payment') WHERE state <> '';

SELECT CASE p.state WHEN 'UNKNOWN' THEN idem_mark_unknown(principal_id, idempotency_key, attempt, 'no answer')
	ELSE idem_complete(principal_id, idempotency_key, attempt, 201, '{"state": "AUTHORIZED"}'::jsonb) END
FROM payments.payment AS p JOIN idem.idempotency USING (principal_id, idempotency_key) \g /dev/null

CREATE TEMP VIEW settlement AS
SELECT payment_id, captured AS acquirer_ref, captured_cents AS amount_cents, day AS captured_on
FROM sample JOIN payments.payment ON principal_id = principal WHERE captured <> '';
\copy (TABLE settlement) TO 'settlement.csv' (FORMAT csv, HEADER)
