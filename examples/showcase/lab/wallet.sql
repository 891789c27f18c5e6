-- The wallet: database "wallet".

CREATE EXTENSION idem;

CREATE TABLE wallet (
	customer	text PRIMARY KEY,
	rupees		integer NOT NULL DEFAULT 0
);

-- A guard of its own: an order has one cashback, whoever asks, and how often.
CREATE TABLE cashback (
	order_id	uuid PRIMARY KEY,
	customer	text NOT NULL
);

CREATE ROLE wallet_service LOGIN;
SELECT idem.grant_rights('consumer', 'wallet_service');
GRANT SELECT, UPDATE ON wallet TO wallet_service;
GRANT SELECT, INSERT ON cashback TO wallet_service;
