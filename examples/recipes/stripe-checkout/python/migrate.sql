-- Brings the tables of the recipe of idem 0.15.0 to those of schema.sql.  migrate.py runs it in one transaction.

DO $$ BEGIN
    IF EXISTS (SELECT FROM idem.idempotency WHERE operation = 'payment' AND state <> 'COMPLETED') THEN
        RAISE 'a call of a payment is still open'
            USING ERRCODE = 'object_not_in_prerequisite_state',
                HINT = 'Run the old payment worker with its ask for a few minutes, and then try again.';
    END IF;
END $$;

ALTER TABLE orders ALTER amount SET NOT NULL, ALTER currency SET NOT NULL, ADD subscription text, ADD period date,
    ADD UNIQUE (order_id, amount, currency);

ALTER TABLE payment ADD amount bigint, ADD currency text, ADD stripe_customer text, ADD payment_method text,
    ADD off_session boolean NOT NULL DEFAULT false, ADD reason text, ADD stripe_code text,
    ADD refunded bigint NOT NULL DEFAULT 0, ADD disputed bigint NOT NULL DEFAULT 0,
    ADD copied_at timestamptz NOT NULL DEFAULT 'epoch';
UPDATE payment SET amount = orders.amount, currency = orders.currency,
    refunded = CASE payment.state WHEN 'refunded' THEN orders.amount ELSE 0 END
FROM orders WHERE orders.order_id = payment.order_id;
ALTER TABLE payment ALTER amount SET NOT NULL, ALTER currency SET NOT NULL,
    ADD live_amount bigint GENERATED ALWAYS AS (CASE WHEN state <> 'declined' THEN amount END) STORED;
ALTER TABLE payment ADD CONSTRAINT order_keeps_its_price FOREIGN KEY (order_id, live_amount, currency)
    REFERENCES orders (order_id, amount, currency);
CREATE INDEX ON payment (order_id);

CREATE TABLE refund (
    payment_id     uuid REFERENCES payment,
    key            text,
    amount         bigint NOT NULL CHECK (amount > 0),
    state          text NOT NULL CHECK (state IN ('due', 'made', 'failed', 'unknown')),
    stripe_id      text UNIQUE,
    stripe_code    text,
    paid_otherwise bigint CHECK (paid_otherwise >= 0),
    created_at     timestamptz NOT NULL DEFAULT now(),
    changed_at     timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (payment_id, key)
);
CREATE INDEX ON refund (payment_id) WHERE state IN ('failed', 'unknown') AND paid_otherwise IS NULL;

CREATE VIEW refundable AS
SELECT order_id, payment_id, intent, disputed, amount - (
    SELECT coalesce(sum(amount) FILTER (WHERE state IN ('due', 'made')), 0) + coalesce(sum(paid_otherwise), 0)
    FROM refund WHERE payment_id = payment.payment_id)::bigint AS rest
FROM payment WHERE state IN ('succeeded', 'refunded');

CREATE VIEW refund_for_a_person AS
SELECT order_id, intent, key, least(amount, rest) AS owed, disputed, state, stripe_code
FROM refund JOIN refundable USING (payment_id)
WHERE state IN ('failed', 'unknown') AND paid_otherwise IS NULL AND rest > 0;

CREATE TABLE stripe_events (read_until timestamptz NOT NULL);
INSERT INTO stripe_events VALUES (now());

GRANT SELECT, INSERT, UPDATE ON refund TO shop_app;
GRANT SELECT, UPDATE ON stripe_events TO shop_app;
GRANT SELECT ON refundable, refund_for_a_person TO shop_app;

-- Each refund that has not gone through waits for a person, who may have paid it outside Stripe already.  Its row also
-- keeps a repeated cancel_order from sending it again.
INSERT INTO refund (payment_id, key, amount, state)
SELECT payment_id, 'order-cancelled', amount, CASE state WHEN 'refund_failed' THEN 'failed' ELSE 'unknown' END
FROM payment WHERE refund_id IS NOT NULL AND state <> 'refunded';
UPDATE payment SET state = 'succeeded' WHERE state IN ('refund_failed', 'refund_unknown');
ALTER TABLE payment DROP refund_id;

-- The new worker could not read the context of their calls.
SELECT idem_mark_unknown(principal_id, idempotency_key, attempt, 'the Stripe recipe was migrated')
FROM idem.idempotency WHERE principal_id = 'system:refund' AND operation = 'refund' AND state = 'IN_PROGRESS';
SELECT idem_resolve(principal_id, idempotency_key, 'completed', '"see the view refund_for_a_person"', 200, '{}')
FROM idem.idempotency WHERE principal_id = 'system:refund' AND operation = 'refund' AND state = 'UNKNOWN';
