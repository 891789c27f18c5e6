-- Run it once with psql, as a role with CREATEROLE and CREATEDB.  The owner migrates; the two services only read and write rows.

-- A superuser gets the extension if the server has it.  Otherwise a migration installs idem in plain SQL, and grants the rights.
SELECT current_setting('is_superuser')::boolean AND EXISTS (SELECT FROM pg_available_extensions WHERE name = 'idem') AS extension \gset

CREATE ROLE courses_owner LOGIN PASSWORD 'courses';
CREATE ROLE courses_payments LOGIN PASSWORD 'courses';
CREATE ROLE courses_enrollment LOGIN PASSWORD 'courses';
\if :extension
\else
	CREATE ROLE courses_relay LOGIN PASSWORD 'courses';
	-- Only a member of a role can create a database for it.  Having created the role is not enough.
	GRANT courses_owner TO CURRENT_USER;
\endif
CREATE DATABASE courses_payments OWNER courses_owner;
CREATE DATABASE courses_enrollment OWNER courses_owner;

\connect courses_payments
ALTER DEFAULT PRIVILEGES FOR ROLE courses_owner GRANT SELECT, INSERT, UPDATE ON TABLES TO courses_payments;
\if :extension
	CREATE EXTENSION idem;
	SELECT idem.grant_rights('application', 'courses_payments');
\endif

\connect courses_enrollment
ALTER DEFAULT PRIVILEGES FOR ROLE courses_owner GRANT SELECT, INSERT ON TABLES TO courses_enrollment;
\if :extension
	CREATE EXTENSION idem;
	SELECT idem.grant_rights('consumer', 'courses_enrollment');
\endif

-- For development and CI only: the template that "manage.py test" clones.
CREATE ROLE courses_test LOGIN CREATEDB PASSWORD 'courses';
\if :extension
	CREATE DATABASE courses_template IS_TEMPLATE true;
	\connect courses_template
	CREATE EXTENSION idem;
	SELECT idem.mark_for_tests();
	SELECT idem.grant_rights(kind, 'courses_test') FROM unnest(ARRAY['application', 'consumer', 'operator']) AS kind;
\else
	GRANT courses_test TO CURRENT_USER;
	CREATE DATABASE courses_template OWNER courses_test;
\endif
