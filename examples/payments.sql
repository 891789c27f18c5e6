-- The payment side: database "payments".
--
-- It shares no transaction with the enrollment side; all that goes from here to
-- there is the event "payments.payment-authorized".

-- Unless the database has idem already, in either form, this takes a superuser and the extension.
DO $$ BEGIN
	IF to_regclass('idem.outbox') IS NULL THEN CREATE EXTENSION idem; END IF;
EXCEPTION WHEN OTHERS THEN
	RAISE 'cannot use idem in this database: %', SQLERRM
		USING HINT = 'As the database''s owner, run idem-plain.sql first (docs/install.md), and then this file.';
END $$;

CREATE SCHEMA payments;

-- payment_id is the resource_id of the idempotency record.  It stays the same
-- over all attempts, so an attempt that resumes finds the row of the one before.
CREATE TABLE payments.payment (
	payment_id		uuid PRIMARY KEY,
	principal_id	text NOT NULL,
	idempotency_key	text NOT NULL,
	offering_id		text NOT NULL,
	amount_cents	bigint NOT NULL CHECK (amount_cents > 0),
	currency		text NOT NULL CHECK (currency ~ '^[A-Z]{3}$'),
	state			text NOT NULL CHECK (state IN ('PENDING', 'AUTHORIZED', 'DECLINED', 'UNKNOWN')),
	acquirer_ref	text,
	created_at		timestamptz NOT NULL DEFAULT now(),
	-- The key that the acquirer was given.  Consumers would take a second charge with it for a repeat of the first.
	call_key		uuid UNIQUE
);

-- Finds the payment of a key.  Not unique: the key may be used anew when its
-- record has expired, and the payments stay.
CREATE INDEX ON payments.payment (principal_id, idempotency_key);

-- The service claims, completes and emits, and reads nothing of idem's tables.
DO $$ BEGIN
	IF to_regrole('payments_service') IS NULL THEN CREATE ROLE payments_service LOGIN; END IF;
END $$;
SELECT idem.grant_rights('application', 'payments_service');
GRANT USAGE ON SCHEMA payments TO payments_service;
GRANT SELECT, INSERT, UPDATE ON payments.payment TO payments_service;

-- Who settles what nobody could know: the program "resolve".
DO $$ BEGIN
	IF to_regrole('payments_operator') IS NULL THEN CREATE ROLE payments_operator LOGIN; END IF;
END $$;
SELECT idem.grant_rights('operator', 'payments_operator');
-- The signatures of outbox_emit differ between the extension and the plain SQL install.
DO $$ BEGIN
	EXECUTE (SELECT format('GRANT EXECUTE ON FUNCTION %s TO payments_operator', string_agg(oid::regprocedure::text, ', '))
		FROM pg_proc WHERE proname = 'outbox_emit');
END $$;
GRANT USAGE ON SCHEMA payments TO payments_operator;
GRANT SELECT, UPDATE ON payments.payment TO payments_operator;

-- For idem-relay, which publishes the events of the plain SQL install.
DO $$ BEGIN
	IF to_regproc('idem.plain_version') IS NOT NULL THEN
		IF to_regrole('payments_relay') IS NULL THEN CREATE ROLE payments_relay LOGIN; END IF;
		PERFORM idem.grant_rights('relay', 'payments_relay');
	END IF;
END $$;
