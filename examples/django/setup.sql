-- Run once by a superuser, with psql.  The owner migrates; the two services only read and write rows.
CREATE ROLE courses_owner LOGIN PASSWORD 'courses';
CREATE ROLE courses_payments LOGIN PASSWORD 'courses';
CREATE ROLE courses_enrollment LOGIN PASSWORD 'courses';
CREATE DATABASE courses_payments OWNER courses_owner;
CREATE DATABASE courses_enrollment OWNER courses_owner;

\connect courses_payments
CREATE EXTENSION idem;
SELECT idem.grant_rights('application', 'courses_payments');
ALTER DEFAULT PRIVILEGES FOR ROLE courses_owner GRANT SELECT, INSERT, UPDATE ON TABLES TO courses_payments;

\connect courses_enrollment
CREATE EXTENSION idem;
SELECT idem.grant_rights('consumer', 'courses_enrollment');
ALTER DEFAULT PRIVILEGES FOR ROLE courses_owner GRANT SELECT, INSERT ON TABLES TO courses_enrollment;

-- For development and CI only: the template that "manage.py test" clones.
CREATE ROLE courses_test LOGIN CREATEDB PASSWORD 'courses';
CREATE DATABASE courses_template IS_TEMPLATE true;
\connect courses_template
CREATE EXTENSION idem;
SELECT idem.mark_for_tests();
SELECT idem.grant_rights(kind, 'courses_test') FROM unnest(ARRAY['application', 'consumer', 'operator']) AS kind;
