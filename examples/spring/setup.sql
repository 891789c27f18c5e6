-- Run it once with psql, as a role with CREATEROLE and CREATEDB.  The owner migrates; the two services only read and write rows.

-- A superuser gets the extension if the server has it.  Otherwise a migration installs idem in plain SQL, and grants the rights.
SELECT current_setting('is_superuser')::boolean AND EXISTS (SELECT FROM pg_available_extensions WHERE name = 'idem') AS extension \gset

CREATE ROLE school_owner LOGIN PASSWORD 'school';
CREATE ROLE school_payments LOGIN PASSWORD 'school';
CREATE ROLE school_enrollment LOGIN PASSWORD 'school';
\if :extension
\else
	CREATE ROLE school_relay LOGIN PASSWORD 'school';
	-- Only a member of a role can create a database for it.  Having created the role is not enough.
	GRANT school_owner TO CURRENT_USER;
\endif
CREATE DATABASE school_payments OWNER school_owner;
CREATE DATABASE school_enrollment OWNER school_owner;

\connect school_payments
ALTER DEFAULT PRIVILEGES FOR ROLE school_owner GRANT SELECT, INSERT, UPDATE ON TABLES TO school_payments;
\if :extension
	CREATE EXTENSION idem;
	SELECT idem.grant_rights('application', 'school_payments');
\endif

\connect school_enrollment
ALTER DEFAULT PRIVILEGES FOR ROLE school_owner GRANT SELECT, INSERT ON TABLES TO school_enrollment;
\if :extension
	CREATE EXTENSION idem;
	SELECT idem.grant_rights('consumer', 'school_enrollment');
\endif

-- For development and CI only: the database of "mvn test", which publishes nothing.
CREATE ROLE school_test LOGIN PASSWORD 'school';
\if :extension
	CREATE DATABASE school_test OWNER school_test;
	\connect school_test
	CREATE EXTENSION idem;
	SELECT idem.mark_for_tests();
	SELECT idem.grant_rights(kind, 'school_test') FROM unnest(ARRAY['application', 'consumer', 'operator']) AS kind;
\else
	GRANT school_test TO CURRENT_USER;
	CREATE DATABASE school_test OWNER school_test;
\endif
