-- Adds the books to a database that has payments.payment or the tables of the Stripe recipe, or updates those of an
-- earlier release.  Does nothing the second time.

\set ON_ERROR_STOP on
-- repair.sql runs this file too, maybe as a role that can't replace the procedures.
SELECT to_regclass('books.period') IS NULL AS lacks_tables,
	to_regclass('books.capture_entry') IS NULL OR to_regproc('books.refuse_resaved_lines') IS NULL
		AND EXISTS (SELECT FROM pg_proc WHERE oid = to_regproc('books.load') AND pg_has_role(proowner, 'USAGE'))
		AS outdated \gset
\if :outdated
BEGIN;
SET LOCAL client_min_messages = warning;

\if :lacks_tables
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

-- Reversals, refunds, fees, payouts and the rest.  occurrence numbers the identical lines of a file.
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

CREATE TYPE books.entry AS (line bigint, kind text, entry_ref text, acquirer_ref text, payment_id uuid,
	amount_cents bigint, currency text, booked_on date);
\endif

-- The recipe's table can have this name too.
SELECT EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('payments.payment') AND attname = 'amount_cents')
	AS has_service \gset
\if :has_service
\ir payment-service.sql
\else
\ir stripe-checkout.sql
\endif
\ir load.sql
COMMIT;
\endif
