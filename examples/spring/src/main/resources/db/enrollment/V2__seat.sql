CREATE TABLE seat (
	payment_id		uuid PRIMARY KEY,
	call_id			text NOT NULL UNIQUE,
	principal_id	text NOT NULL,
	offering_id		text NOT NULL,
	UNIQUE (offering_id, principal_id)
);

CREATE TABLE refund (
	payment_id		uuid PRIMARY KEY,
	call_id			text NOT NULL UNIQUE,
	principal_id	text NOT NULL,
	offering_id		text NOT NULL
);
