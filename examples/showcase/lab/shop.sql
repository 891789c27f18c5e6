-- The shop: database "shop".

CREATE EXTENSION idem;

CREATE TABLE orders (
	order_id	uuid PRIMARY KEY,
	customer	text NOT NULL,
	item		text NOT NULL,
	placed_at	timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX ON orders (customer);

CREATE ROLE shop_service LOGIN;
SELECT idem.grant_rights('application', 'shop_service');
GRANT SELECT, INSERT ON orders TO shop_service;
