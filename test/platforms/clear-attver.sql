-- Removes the option pg_attver, which recent minor releases of PostgreSQL put on the columns of every table.  It is
-- for a test's cluster that goes through pg_upgrade to a release that is earlier than those, and refuses the option.
UPDATE pg_attribute
SET attoptions = (SELECT array_agg(o) FROM unnest(attoptions) AS o WHERE NOT starts_with(o, 'pg_attver='))
WHERE attoptions IS NOT NULL;
