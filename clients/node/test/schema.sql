-- The tests' database, after idem is installed.  The tests log in as :role.

SELECT idem.mark_for_tests();

-- Each callback writes a row.  Nothing but idem keeps it from writing two.
CREATE TABLE effect (id uuid PRIMARY KEY, callback text NOT NULL, ref text NOT NULL CHECK (ref <> 'invalid'));

-- For the README's listings.
CREATE TABLE orders (order_id uuid);
CREATE TABLE payment (id uuid PRIMARY KEY, state text, call_key text UNIQUE);
CREATE TABLE wallet AS SELECT 42 AS customer_id, 0 AS balance;

-- For the example of Idem.call.
CREATE TABLE top_up (id uuid PRIMARY KEY, customer bigint, amount bigint, state text);

CREATE FUNCTION fail(state text) RETURNS void LANGUAGE plpgsql
AS $$ BEGIN RAISE EXCEPTION 'scripted' USING ERRCODE = state; END $$;

-- For the wrappers of existing handlers.  An item such as 'fail 40001' makes the COMMIT fail with that SQLSTATE.
CREATE TABLE purchase (
	id uuid DEFAULT gen_random_uuid(), customer text, item text, margin text DEFAULT 'hidden margin');
CREATE FUNCTION fail_purchase() RETURNS trigger LANGUAGE plpgsql
AS $$ BEGIN PERFORM fail(right(NEW.item, 5)); RETURN NULL; END $$;
CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON purchase INITIALLY DEFERRED
FOR EACH ROW WHEN (NEW.item LIKE 'fail %') EXECUTE FUNCTION fail_purchase();

-- To act out another version, a missing grant, a restore, and time that has passed.
CREATE FUNCTION as_owner(statement text) RETURNS void LANGUAGE plpgsql SECURITY DEFINER
AS $$ BEGIN EXECUTE statement; END $$;

SELECT idem.grant_rights(kind, ':role') FROM unnest(ARRAY['application', 'consumer', 'operator']) AS kind;
GRANT ALL ON effect, orders, payment, wallet, top_up, purchase TO :role;
GRANT SELECT ON ALL TABLES IN SCHEMA idem TO :role;

-- No result may depend on these.
ALTER ROLE :role SET IntervalStyle = iso_8601;
ALTER ROLE :role SET DateStyle = 'ISO, DMY';
ALTER ROLE :role SET TimeZone = 'Pacific/Chatham';
ALTER ROLE :role SET bytea_output = escape;
ALTER ROLE :role SET client_min_messages = error;
