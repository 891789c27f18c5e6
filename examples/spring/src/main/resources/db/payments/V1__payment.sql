CREATE TABLE payment (
	payment_id		uuid PRIMARY KEY,	-- the record's resource_id
	call_id			text NOT NULL UNIQUE,	-- consumers would take a second charge with it for a repeat
	principal_id	text NOT NULL,
	offering_id		text NOT NULL,
	amount_cents	bigint NOT NULL CHECK (amount_cents > 0),
	currency		text NOT NULL,
	state			text NOT NULL CHECK (state IN ('PENDING', 'AUTHORIZED', 'DECLINED', 'UNKNOWN')),
	acquirer_ref	text UNIQUE			-- one charge can never pay for two payments
);
