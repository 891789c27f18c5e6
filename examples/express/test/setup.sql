-- Makes a database with the shop's tables a test database, which publishes nothing.

SELECT idem.mark_for_tests();
SELECT idem.grant_rights(kind, 'shop_app') FROM unnest(ARRAY['application', 'consumer', 'operator']) AS kind;
GRANT TRUNCATE ON orders, parcel, payment TO shop_app;
INSERT INTO customer VALUES (42, 'token-of-asha') ON CONFLICT DO NOTHING;
