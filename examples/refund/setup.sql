-- Some payments with their seats, to be refunded; and the mails about it.

\set ON_ERROR_STOP on

-- Unless the database has idem already, in either form, this takes a superuser and the extension.
DO $$ BEGIN
	IF to_regclass('idem.outbox') IS NULL THEN CREATE EXTENSION idem; END IF;
EXCEPTION WHEN OTHERS THEN
	RAISE 'cannot use idem in this database: %', SQLERRM
		USING HINT = 'As the database''s owner, run idem-plain.sql first (docs/install.md), and then this file.';
END $$;

-- Who asks for a refund again, weeks later, hears what was done.  When its keys are forgotten, it would be
-- paid a second time.
SELECT to_regproc('idem.plain_version') IS NOT NULL AS plain \gset
\if :plain
	INSERT INTO idem.settings VALUES ('record_retention', '200d'), ('response_retention', '200d')
	ON CONFLICT (name) DO UPDATE SET value = excluded.value;
\else
	ALTER DATABASE :"DBNAME" SET idem.record_retention = '200d';
	ALTER DATABASE :"DBNAME" SET idem.response_retention = '200d';
\endif

CREATE SCHEMA payments;
CREATE TABLE payments.payment (
	payment_id		text PRIMARY KEY,
	state			text NOT NULL CHECK (state IN ('AUTHORIZED', 'REFUNDED'))
);
INSERT INTO payments.payment SELECT 'payment-' || n, 'AUTHORIZED' FROM generate_series(1, 6) AS n;

CREATE SCHEMA enrollment;
CREATE TABLE enrollment.seat (
	payment_id		text PRIMARY KEY,
	state			text NOT NULL CHECK (state IN ('TAKEN', 'CANCELLED'))
);
INSERT INTO enrollment.seat SELECT payment_id, 'TAKEN' FROM payments.payment;

-- mail_id is the resource_id of the idempotency record that stands for the sending.
CREATE TABLE payments.mail (
	mail_id			uuid PRIMARY KEY,
	payment_id		text NOT NULL,
	words			text NOT NULL,
	generation		integer NOT NULL,
	state			text NOT NULL CHECK (state IN ('PENDING', 'SENT', 'NOT SENT'))
);

-- Writes a mail, and schedules its sending for the program "mailer".
CREATE FUNCTION payments.write_mail(payment_id text, words text, generation integer DEFAULT 1) RETURNS void
	LANGUAGE SQL
BEGIN ATOMIC
	INSERT INTO payments.mail (mail_id, payment_id, words, generation, state)
	SELECT resource_id, $1, $2, $3, 'PENDING'
	FROM idem_schedule('refund', idem_step_key($1, 'send mail', $3), 'mail');
END;
