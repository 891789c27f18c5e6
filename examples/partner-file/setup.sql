-- What the university is charged for: a row for each student, offering and term.

\set ON_ERROR_STOP on

-- Unless the database has idem already, in either form, this takes a superuser and the extension.
DO $$ BEGIN
	IF to_regclass('idem.outbox') IS NULL THEN CREATE EXTENSION idem; END IF;
EXCEPTION WHEN OTHERS THEN
	RAISE 'cannot use idem in this database: %', SQLERRM
		USING HINT = 'As the database''s owner, run idem-plain.sql first (docs/install.md), and then this file.';
END $$;

-- The university may send a line again until the term is over.  So long its key and its answer are kept.
SELECT to_regproc('idem.plain_version') IS NOT NULL AS plain \gset
\if :plain
	INSERT INTO idem.settings VALUES ('record_retention', '200d'), ('response_retention', '200d')
	ON CONFLICT (name) DO UPDATE SET value = excluded.value;
\else
	ALTER DATABASE :"DBNAME" SET idem.record_retention = '200d';
	ALTER DATABASE :"DBNAME" SET idem.response_retention = '200d';
\endif

CREATE SCHEMA IF NOT EXISTS partner;

-- charge_id is the resource_id of the idempotency record.  The last line is for the time after these 200
-- days: then a line that comes once more is an error, and no second charge.
CREATE TABLE IF NOT EXISTS partner.charge (
	charge_id		uuid PRIMARY KEY,
	student_id		text NOT NULL,
	offering_id		text NOT NULL,
	term			text NOT NULL,
	amount_cents	bigint NOT NULL CHECK (amount_cents > 0),
	UNIQUE (student_id, offering_id, term)
);

-- One spelling for each key, also when two runs race.  The program looks keys up by the same expression.
CREATE UNIQUE INDEX IF NOT EXISTS one_spelling ON partner.charge
	(regexp_replace(lower(student_id || ':' || offering_id || ':' || term COLLATE "C"), '\m0+', '', 'g'));
