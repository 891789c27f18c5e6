-- The shop of fastapi, express and spring: database "shop".

CREATE EXTENSION idem;

CREATE TABLE orders (
	order_id		uuid PRIMARY KEY,
	customer_id		bigint NOT NULL,
	details			jsonb NOT NULL
);

-- In place of your own accounts.
CREATE TABLE customer (
	customer_id		bigint PRIMARY KEY,
	token			text NOT NULL UNIQUE
);
INSERT INTO customer VALUES (42, 'token-of-asha');

-- An order may take several parcels, so no constraint can keep one from being packed twice.
-- The inbox does.
CREATE TABLE parcel (
	parcel_id		bigint PRIMARY KEY GENERATED ALWAYS AS IDENTITY,
	order_id		uuid NOT NULL
);

-- For the service and its consumer.  Where they are two programs, give each a role of its own.
CREATE ROLE shop_app LOGIN PASSWORD 'shop';
-- A session whose client has vanished would hold its locks, and so block the retry.
ALTER ROLE shop_app SET idle_in_transaction_session_timeout = '1 min';
SELECT idem.grant_rights('application', 'shop_app');
SELECT idem.grant_rights('consumer', 'shop_app');
GRANT SELECT ON customer TO shop_app;
GRANT SELECT, INSERT ON orders, parcel TO shop_app;
