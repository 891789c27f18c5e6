-- Orders are deliberately not unique: a constraint would hide the duplicates that idem has to prevent.
CREATE TABLE payment (payment_id uuid PRIMARY KEY, order_id text NOT NULL, state text NOT NULL, bank_ref text);
CREATE TABLE seat (order_id text NOT NULL);
-- Orders that the consumer rejected, and that an operator has approved since.
CREATE TABLE approval (order_id text PRIMARY KEY);
-- The last number of each key's sequence of events.
CREATE TABLE counter (key text PRIMARY KEY, n integer NOT NULL);
