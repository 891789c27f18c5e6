-- The least that makes an order idempotent by hand: a key, the hash of its request, and the response to replay.
CREATE TABLE request (
	principal_id	text COLLATE "C" NOT NULL,
	idempotency_key	text COLLATE "C" NOT NULL,
	request_hash	bytea NOT NULL,
	resource_id		uuid NOT NULL DEFAULT gen_random_uuid(),
	status			integer,
	body			bytea,
	expires_at		timestamptz NOT NULL DEFAULT now() + interval '72 h',
	PRIMARY KEY (principal_id, idempotency_key)
);
CREATE INDEX ON request (expires_at);
GRANT SELECT, INSERT, UPDATE ON request TO shop;
GRANT INSERT ON outbox TO shop;
