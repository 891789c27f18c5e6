-- Events are deliberately not unique: a constraint would hide the duplicates that idem has to prevent.
CREATE TABLE effect (
	position	bigint GENERATED ALWAYS AS IDENTITY,
	client		text NOT NULL,
	number		integer NOT NULL,
	member		text NOT NULL DEFAULT current_setting('application_name'),
	transaction	xid8 NOT NULL DEFAULT pg_current_xact_id(),
	applied_at	timestamptz NOT NULL DEFAULT clock_timestamp()
);
-- The dead letters whose cause an operator has fixed.
CREATE TABLE repair (client text, event_id uuid, PRIMARY KEY (client, event_id));
-- How long an effect takes.
CREATE TABLE pace AS SELECT 0::float AS seconds;

-- Which event a dead letter has.  NULL for one that stands for deleted records.
CREATE VIEW letter AS
	SELECT *, (convert_from(value, 'UTF8')::jsonb ->> 'number')::integer AS number FROM idem.dead_letter;

-- The effect of every member.  A flaky event fails its first attempt, and a poison one fails until it is repaired.
CREATE PROCEDURE apply_event(inbox text, payload text) LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
	number integer := payload::jsonb ->> 'number';
	kind text := payload::jsonb ->> 'kind';
	id uuid := idem.inbox_id(payload::jsonb ->> 'id');
	delay float := (SELECT seconds FROM pace);
BEGIN
	INSERT INTO effect (client, number) VALUES (inbox, number);
	IF (payload::jsonb ->> 'emits')::boolean THEN
		PERFORM outbox_emit('receipts', inbox, 'applied', payload::jsonb);
	END IF;
	IF kind = 'poison' AND NOT EXISTS (SELECT FROM repair WHERE (client, event_id) = (inbox, id)) THEN
		RAISE data_exception;
	ELSIF kind = 'flaky' AND NOT EXISTS (SELECT FROM idem.inbox_attempt WHERE (consumer, event_id) = (inbox, id)) THEN
		RAISE 'the first attempt fails';
	END IF;
	CALL pause(delay);
END $$;

CREATE ROLE service LOGIN;
SELECT idem.grant_rights('consumer', 'service');
