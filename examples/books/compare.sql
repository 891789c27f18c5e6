-- Loads the acquirer's file and compares the books:
--
--	psql -f compare.sql <settlement.csv
--
-- It takes only a clean file in the default layout, and states no period.  ./reconcile does the rest.

\set ON_ERROR_STOP on
\set QUIET on

\ir schema.sql

BEGIN;
CREATE TEMP TABLE cells (line serial, payment text, ref text, cents text, day text) ON COMMIT DROP;
\copy cells (payment, ref, cents, day) FROM pstdin (FORMAT csv, FORCE_NOT_NULL (payment, ref, cents, day))
SELECT books.refuse(format('line %s: expected payment_id,acquirer_ref,amount_cents,captured_on, with dates as YYYY-MM-DD', line))
FROM cells WHERE CASE line WHEN 1 THEN concat_ws(',', payment, ref, cents, day) !~ '^\uFEFF?payment_id,acquirer_ref,amount_cents,captured_on$'
	ELSE day !~ '^ *\d{4}-\d\d-\d\d' END \g /dev/null
CREATE TEMP TABLE incoming OF books.entry ON COMMIT DROP;
INSERT INTO incoming SELECT line, 'capture', '', btrim(ref), payment::uuid, cents::bigint, NULL, day::date FROM cells WHERE line > 1;
CALL books.load(NULL, NULL, NULL);
COMMIT;

SELECT result, count(*), sum(ours) AS ours, sum(theirs) AS theirs FROM books.comparison GROUP BY result ORDER BY result;
SELECT difference, result, ours, theirs FROM books.difference ORDER BY difference;
