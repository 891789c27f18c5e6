-- Run once by a superuser, with psql.  The owner migrates; the two services only read and write rows.
CREATE ROLE school_owner LOGIN PASSWORD 'school';
CREATE ROLE school_payments LOGIN PASSWORD 'school';
CREATE ROLE school_enrollment LOGIN PASSWORD 'school';
CREATE DATABASE school_payments OWNER school_owner;
CREATE DATABASE school_enrollment OWNER school_owner;

\connect school_payments
CREATE EXTENSION idem;
SELECT idem.grant_rights('application', 'school_payments');
ALTER DEFAULT PRIVILEGES FOR ROLE school_owner GRANT SELECT, INSERT, UPDATE ON TABLES TO school_payments;

\connect school_enrollment
CREATE EXTENSION idem;
SELECT idem.grant_rights('consumer', 'school_enrollment');
ALTER DEFAULT PRIVILEGES FOR ROLE school_owner GRANT SELECT, INSERT ON TABLES TO school_enrollment;

-- For development and CI only: the database of "mvn test", which publishes nothing.
CREATE ROLE school_test LOGIN PASSWORD 'school';
CREATE DATABASE school_test OWNER school_test;
\connect school_test
CREATE EXTENSION idem;
SELECT idem.mark_for_tests();
SELECT idem.grant_rights(kind, 'school_test') FROM unnest(ARRAY['application', 'consumer', 'operator']) AS kind;
