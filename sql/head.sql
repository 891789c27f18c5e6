-- make puts this script together from sql/parts/; sql/README.md says how.
\echo Use "CREATE EXTENSION idem" or "ALTER EXTENSION idem UPDATE" to load this file. \quit

-- This script runs with the rights of a superuser, and so do some of the expressions that it
-- stores, such as CHECKs.  They must not find functions or operators of other roles.  So every
-- script of this extension begins with this statement: a name without a schema is looked up in
-- pg_catalog.  Objects of the extension are always written with their schema.
SET LOCAL search_path = pg_catalog, pg_temp;
