--
-- What a payment service and its tests need: call keys, delays, UNKNOWN records, erasing, the mark for tests
--
SET client_min_messages = warning;
SELECT current_database() AS home \gset
CREATE DATABASE idem_service_regression TEMPLATE template0;
\c idem_service_regression
CREATE EXTENSION idem;
CREATE ROLE regress_idem_service;
SELECT idem.grant_rights('application', 'regress_idem_service') \g /dev/null
\pset format unaligned
\pset tuples_only on
\set VERBOSITY terse
CREATE FUNCTION faults(VARIADIC calls text[]) RETURNS TABLE (state text, argument text) LANGUAGE plpgsql AS $$
DECLARE
	call text;
BEGIN
	FOREACH call IN ARRAY calls LOOP
		BEGIN
			EXECUTE 'SELECT ' || call;
			RAISE 'not refused';
		EXCEPTION WHEN OTHERS THEN
			GET STACKED DIAGNOSTICS state = RETURNED_SQLSTATE, argument = COLUMN_NAME;
		END;
		RETURN NEXT;
	END LOOP;
END $$;

-- the mark: for superusers and empty databases
SET ROLE regress_idem_service;
SELECT state FROM faults('idem.mark_for_tests()', 'idem.test_reset()', 'idem.test_events()', 'idem.test_end_lease(1, 1)');
RESET ROLE;
SELECT state FROM faults($$inbox_apply('c', 'e'), idem.mark_for_tests()$$);
SELECT idem.mark_for_tests(), idem.mark_for_tests();
SELECT state, reason, hint FROM idem.relay_status;
SELECT idem_resume();
\c template1
BEGIN;
CREATE EXTENSION idem;
SELECT idem.mark_for_tests();
ROLLBACK;
\c idem_service_regression
SET ROLE regress_idem_service;
SELECT count(*) FROM idem_list_unknown('pay');

-- Call keys never change between versions: Python's uuid5 gives this one.
SELECT idem_call_key('pay/live', 42, '"k"', sha256(''));
SELECT idem_call_key('n', u, u, sha256('')) = idem_call_key('n', upper(u::text), upper(u::text), sha256('')) FROM gen_random_uuid() AS u;
SELECT count(DISTINCT idem_call_key(n, p, k, sha256(n::bytea || h))) FROM unnest('{a,aa}'::text[]) AS n, unnest('{a,aa}'::text[]) AS p, unnest('{a,aa}'::text[]) AS k, unnest('{1,2}'::bytea[]) AS h;

-- the argument at fault
SELECT * FROM faults($$idem_try_insert(1, 'a,b', sha256(''))$$, $$idem_try_insert(1, NULL, sha256(''))$$, $$idem_try_insert('', 'k', sha256(''))$$,
	$$idem_try_insert(1, 'k', '')$$, $$idem_hash('{')$$, $$idem_hash(repeat('[', 1001))$$, $$idem_request_hash('POST', '/', '{}', include => '{a}')$$,
	$$idem_hash('{}', 'x')$$, $$outbox_emit('a b', 'k', 'e', '{}')$$, $$idem_complete(1, 'k', 1, 99, '')$$, $$idem_complete(1, 'k', 1, 200, '', '{"a": 1}')$$,
	$$idem_yield(1, 'k', 1, '-1 s')$$, $$idem_call_key('n', 1, NULL, sha256(''))$$, $$idem_call_key('', 1, 1, sha256(''))$$, $$idem.test_end_lease(1, 'none')$$);

-- milliseconds for seconds
SELECT attempt FROM idem_try_insert(1, 'ms', sha256(''), call_timeout => '10000', dedup_window => '90 days') \gset
SELECT idem_before_call(1, 'ms', :attempt, '3601', '24 h') > now(), idem_before_call(1, 'ms', :attempt, '1 h', '90 d') > now();
SELECT * FROM faults($$idem_try_insert(1, 'window', sha256(''), call_timeout => '10 s', dedup_window => '86400000')$$,
	$$idem_try_insert_many(1, '{window}', ARRAY[sha256('')], call_timeout => '10 s', dedup_window => '2160 h 1 s')$$,
	$$idem_before_call(1, 'ms', 1, '10 s', '91 d')$$);

-- a yield with a delay
\set claim 'idem_try_insert(1, ''k"é'', sha256(''''), ''pay'', context => ''{"call_key": "c", "name": "Asha"}'')'
SELECT attempt FROM :claim \gset
SELECT status, headers -> 1 FROM idem_yield(1, 'k"é', :attempt, '1 h');
SELECT outcome, retry_after > 1800, (SELECT count(*) FROM idem_claim_stale('pay')) FROM :claim;
SELECT idem.test_end_lease(1, 'k"é');
SELECT attempt FROM idem_claim_stale('pay') \gset

-- a call that can't be repeated is not made after a yield either; the bank is asked once the call can't arrive any more
SELECT idem_before_call(1, 'k"é', :attempt, '1 h') > now();
SELECT status FROM idem_yield(1, 'k"é', :attempt, '1 h');
SELECT state FROM faults(format($$idem_before_call(1, 'k"é', %s, '1 s')$$, :attempt));
SELECT status, convert_from(body, 'UTF8')::jsonb ->> 'idempotency_key' FROM idem_mark_unknown(1, 'k"é', :attempt, 'Asha', 'ref');
SELECT status, convert_from(body, 'UTF8')::jsonb ->> 'idempotency_key', (SELECT count(*) FROM idem_list_unknown('pay')) FROM :claim;
SELECT idem.test_end_lease(1, 'k"é');
SELECT context, c.headers FROM idem_list_unknown('pay'), idem_complete(principal_id, idempotency_key, attempt, 201, 'Asha', '{"a": "1", "b": ["2", "3"]}') AS c;

-- events, with headers as an object
SELECT count(outbox_emit('t', n, 'e', '{}', '{"traceparent": "00-1", "none": null}')) FROM generate_series(1, 2) AS n;
SELECT topic, key, headers FROM idem.test_events();
RESET ROLE;
SELECT inbox_apply_many('c', ARRAY[u]), inbox_apply_many('c', ARRAY[u::text::bytea, '7']), inbox_apply_many('c', ARRAY[7]), inbox_apply_many('c', '{7,8}') FROM gen_random_uuid() AS u;

-- erasing leaves other principals and open records alone
SELECT r.status FROM generate_series(1, 2) AS p, idem_try_insert(p, 'settled', sha256(''), context => '"Asha"') AS c, idem_mark_unknown(p, 'settled', attempt) AS u,
	idem_resolve(p, 'settled', 'completed', '"Asha"', u.status, 'Asha') AS r;
SELECT outcome FROM idem_try_insert(1, 'open', sha256(''), context => '"Asha"');
SELECT idem_erase(2, dry_run => true), idem_erase(1, 'asked');
SELECT principal_id, idempotency_key, context, response_body, response_headers, unknown_reason, external_ref FROM idem.idempotency ORDER BY 1, 2;
SELECT principal_id, verdict, evidence, reason FROM idem.resolution WHERE principal_id IS NOT NULL ORDER BY resolution_id;
SELECT outcome, run FROM :claim;

SET ROLE regress_idem_service;
SELECT idem.test_reset();
SELECT outcome, (SELECT count(*) FROM idem.test_events()) FROM :claim;

-- the call mark of an earlier attempt confirms nothing
SELECT outcome FROM idem_try_insert(1, 'resumed', sha256(''), 'resumed', call_timeout => '1 min', dedup_window => '1 d');
SELECT idem.test_end_lease(1, 'resumed');
SELECT attempt FROM idem_claim_stale('resumed') \gset
SELECT state FROM faults(format($$idem_confirm(1, 'resumed', %s)$$, :attempt));
SELECT idem_before_call(1, 'resumed', :attempt, '1 min') > now();
SELECT 'confirmed' FROM idem_confirm(1, 'resumed', :attempt);
\c :home
DROP DATABASE idem_service_regression;
DROP ROLE regress_idem_service;
