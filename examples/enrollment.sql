-- The enrollment side: database "enrollment".

-- Unless the database has idem already, in either form, this takes a superuser and the extension.
DO $$ BEGIN
	IF to_regclass('idem.outbox') IS NULL THEN CREATE EXTENSION idem; END IF;
EXCEPTION WHEN OTHERS THEN
	RAISE 'cannot use idem in this database: %', SQLERRM
		USING HINT = 'As the database''s owner, run idem-plain.sql first (docs/install.md), and then this file.';
END $$;

CREATE SCHEMA enrollment;

-- The inbox keeps one event from being applied twice.  This constraint keeps two
-- different events from giving one learner two seats: the guard nearest the
-- effect.
CREATE TABLE enrollment.seat (
	offering_id		text NOT NULL,
	principal_id	text NOT NULL,
	payment_id		uuid NOT NULL,
	call_id			text NOT NULL UNIQUE,
	UNIQUE (offering_id, principal_id)
);

-- Paid for a seat that the learner had already: to be paid back.
CREATE TABLE enrollment.refund (
	payment_id		uuid PRIMARY KEY,
	call_id			text NOT NULL UNIQUE,
	offering_id		text NOT NULL,
	principal_id	text NOT NULL
);

DO $$ BEGIN
	IF to_regrole('enrollment_service') IS NULL THEN CREATE ROLE enrollment_service LOGIN; END IF;
END $$;
SELECT idem.grant_rights('consumer', 'enrollment_service');
GRANT USAGE ON SCHEMA enrollment TO enrollment_service;
GRANT SELECT, INSERT ON enrollment.seat TO enrollment_service;
GRANT INSERT ON enrollment.refund TO enrollment_service;
