-- For cancellations and wallet.js: run it in the database "shop", after ../shop.sql.

CREATE TABLE cancellation (
	order_id		uuid PRIMARY KEY
);

-- A customer's balance is the sum of these entries.
CREATE TABLE cashback (
	entry_id		bigint PRIMARY KEY GENERATED ALWAYS AS IDENTITY,
	order_id		uuid NOT NULL,
	customer_id		bigint NOT NULL,
	amount_cents	bigint NOT NULL
);
CREATE INDEX ON cashback (order_id);

GRANT SELECT, INSERT ON cancellation, cashback TO shop_app;
