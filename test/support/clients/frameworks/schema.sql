-- The tables of shop_rails.rb and shop_pdo.php.
CREATE TABLE orders (id uuid PRIMARY KEY, details jsonb NOT NULL);
CREATE TABLE payments (id uuid PRIMARY KEY, state text NOT NULL);
CREATE TABLE wallets (id bigint PRIMARY KEY, balance bigint NOT NULL);
