-- The application's table, and those that handwritten code has in place of idem's.
CREATE TABLE orders (order_id text PRIMARY KEY, state text NOT NULL DEFAULT 'new');

CREATE TABLE request (
	principal	text COLLATE "C",
	key			text COLLATE "C",
	hash		text NOT NULL,
	order_id	text NOT NULL DEFAULT gen_random_uuid(),
	response	text,
	expires_at	timestamptz NOT NULL DEFAULT now() + interval '72 h',
	PRIMARY KEY (principal, key)
);
CREATE INDEX ON request (expires_at);

CREATE TABLE outbox (event_id uuid PRIMARY KEY DEFAULT gen_random_uuid(), topic text, key text, payload jsonb);

CREATE TABLE job (key text COLLATE "C" PRIMARY KEY, context jsonb, due_at timestamptz DEFAULT now());
CREATE INDEX ON job (due_at);

CREATE TABLE inbox (event_id uuid PRIMARY KEY, applied_at timestamptz NOT NULL DEFAULT now());

-- A superuser would be spared the checks of privileges.
GRANT ALL ON ALL TABLES IN SCHEMA public TO shop;
SELECT idem.grant_rights('application', 'shop'), idem.grant_rights('consumer', 'shop');
