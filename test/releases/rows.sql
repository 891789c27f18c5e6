-- Fills a database of any release with rows in every state.  It gets the extension, unless it has the plain SQL install.

SELECT to_regnamespace('idem') IS NULL AS empty \gset
\if :empty
	CREATE EXTENSION idem CASCADE;
\endif
CREATE EXTENSION citext;
SELECT to_regproc('idem.grant_rights') IS NULL AS first, to_regclass('idem.dead_letter') IS NOT NULL AS has_letters \gset
\if :first
	\set grant idem_grant
	SELECT idem_hash_key_import('main', sha256('secret'));
\else
	\set grant idem.grant_rights
	SELECT idem.hash_key_import('main', sha256('secret'));
\endif
SELECT :grant('application', 'shop_app'), :grant('consumer', 'shop_consumer'), :grant('operator', 'shop_operator');

-- Finished requests, as their clients repeat them
CREATE TABLE finished (key text, principal text DEFAULT 'p', hash bytea DEFAULT sha256(''), n serial);
INSERT INTO finished (key) VALUES ('done'), ('AAAAAAAA-0000-4000-8000-00000000000A'), ('BbBbBbBb-0000-4000-8000-00000000000b'),
	('"quoted"'), (' padded '), (idem_key('"h,2"')), (idem_step_key('AAAAAAAA-0000-4000-8000-00000000000A', 'pay'));
INSERT INTO finished VALUES ('k', 'AAAAAAAA-0000-4000-8000-00000000000A', DEFAULT), ('keyed', 'p', idem_request_hmac('main', 'POST', '/', '{}'));
\if :first
	INSERT INTO finished (key) VALUES ('a,b'), ('"open'), ('null'), ('quoted'),
		('DDDDDDDD-0000-4000-8000-00000000000D'), ('dddddddd-0000-4000-8000-00000000000d');
	INSERT INTO finished VALUES ('k', 'null');
	INSERT INTO finished (key, hash) SELECT 'hash' || n, substr(sha512(''), 1, n) FROM unnest('{16,20,64}'::int[]) AS n;
\endif
SELECT idem_complete(principal, key, attempt, 201, n::text) FROM finished, idem_try_insert(principal, key, hash, 'pay');

-- Records in the other states
CREATE TABLE held AS
	SELECT key, attempt
	FROM unnest('{running,calling,stale,yielded,unknown,CCCCCCCC-0000-4000-8000-00000000000C,resolved,large,gone,expired}'::text[]) AS key,
		idem_try_insert('p', key, sha256(''), key, context => '{"order": 1}');
GRANT SELECT ON finished, held TO PUBLIC;
SELECT idem_before_call('p', key, attempt, '1 min') FROM held WHERE key ~ 'calling|unknown|CCC|resolved';
SELECT idem_yield('p', key, attempt) FROM held WHERE key = 'yielded';
SELECT idem_mark_unknown('p', key, attempt, 'timeout', 'ref') FROM held WHERE key ~ 'unknown|CCC|resolved';
UPDATE idem.idempotency SET call_started_at = '2020-01-01', call_deadline = '2020-01-01' WHERE state = 'UNKNOWN';
SELECT idem_resolve('p', 'resolved', 'completed', '{"seen": true}', 201, 'resolved');
SELECT idem_complete('p', key, attempt, 201, repeat('x', CASE key WHEN 'large' THEN 5000000 ELSE 1 END)) FROM held WHERE key ~ 'large|gone|expired';

-- Deadlines are long past or far ahead, so that no result depends on the date.  (t - t keeps a null.)
UPDATE idem.idempotency SET
	lease_expires_at = CASE WHEN idempotency_key ~ 'stale|yielded' THEN timestamptz '2020-01-01' ELSE '2080-01-01' END,
	call_deadline = call_deadline - call_deadline + CASE idempotency_key WHEN 'calling' THEN timestamptz '2080-01-01' ELSE '2020-01-01' END,
	response_expires_at = response_expires_at - response_expires_at + CASE WHEN idempotency_key ~ 'gone|expired' THEN timestamptz '2020-01-01' ELSE '2080-01-01' END,
	expires_at = expires_at - expires_at + CASE idempotency_key WHEN 'expired' THEN timestamptz '2020-01-01' ELSE '2080-01-01' END,
	sweep_at = CASE WHEN idempotency_key ~ 'gone|expired' THEN timestamptz '2020-01-01' ELSE '2080-01-01' END;

-- Events.  Those whose type starts with "waiting" have to reach Kafka.
INSERT INTO idem.topic (topic, on_failure, timestamp_type) VALUES ('t', 'skip', 'send');
SELECT outbox_emit('t', 'k', 'waiting', '{"n": 1}', once_key => 'once');
SELECT outbox_emit('t', NULL, 'waiting.bytes', NULL, payload_bytes => '\x0001');
UPDATE idem.outbox_once SET expires_at = '2080-01-01';
INSERT INTO idem.outbox (topic, partition_key, event_type, payload, created_at, slot, published_at, parked_at) VALUES
	('t', 'a', 'published', '1', '2020-01-01', 22, '2020-01-01', NULL),
	('t', 'b', 'published', '2', '2020-02-02', 54, '2020-02-02', NULL),
	('t', 'c', 'parked', '3', '2020-01-02', 23, NULL, '2020-01-02'),
	('t', 'd', 'waiting.old', '4', '2020-01-03', 24, NULL, NULL);
\if :first
	UPDATE idem.topic SET max_in_flight_per_key = 3;
	SELECT outbox_emit('t', repeat('k', 2000), 'waiting.long_key', '5');
	SELECT outbox_emit('t', 'e', 'waiting.own_id', '6', '[["ce_id", "mine"]]');
\else
	SELECT outbox_emit('paused', 'k', 'paused', '7');
	SELECT idem_pause('paused', 'maintenance');
	SELECT inbox_apply('c', 'any text');
\endif

SELECT inbox_apply('c', '0190aaaa-bbbb-4ccc-8ddd-eeeeffff0001'), inbox_apply('c', '016f5e66-e800-7000-8000-000000000001');
UPDATE idem.inbox SET applied_at = '2020-01-01';

-- Dead letters in each state that is open, and an attempt counter
\if :has_letters
	SELECT inbox_fail('c', 't', 0, 1, 'bad', value => '\x00ff', max_attempts => 1);
	SELECT inbox_requeue('c', reason => 'fixed');
	SELECT inbox_fail('c', 't', 0, n, 'bad', value => '\x00ff', max_attempts => n - 1) FROM generate_series(2, 3) AS n;
	UPDATE idem.topic SET partitioner = 'crc32';
\endif

-- A letter that is held behind a dead one, and scheduled calls: one that is long due, and one that is not
SELECT to_regproc('inbox_hold') IS NOT NULL AS has_hold \gset
\if :has_hold
	SELECT inbox_fail('ordered', 't', 0, 21, 'bad', 'first', 'k', '1', max_attempts => 1);
	SELECT inbox_hold('ordered', 't', 0, 22, 'second', 'k', '2', '{ce_type,paid}');
	SELECT idem_schedule('p', key, 'refund', '{"order": 2}', namespace => 'shop/live') FROM unnest('{due,delayed}'::text[]) AS key;
	UPDATE idem.idempotency SET lease_expires_at = due_at, sweep_at = due_at
	FROM (VALUES ('due', timestamptz '2020-01-01'), ('delayed', '2080-01-01')) AS scheduled (key, due_at)
	WHERE idempotency_key = key;
\endif

-- Calls that keep failing, that an operator has cancelled or sent again, and a letter that was applied by hand
SELECT to_regproc('idem_copy_reason') IS NOT NULL AS has_defer \gset
\if :has_defer
	SELECT idem_schedule('p', key, 'sms', '{"to": 1}') FROM unnest('{deferred,cancelled,retried}'::text[]) AS key;
	SELECT idem_cancel('p', 'cancelled', 'wrong recipient');
	CREATE TEMPORARY TABLE claimed AS SELECT idempotency_key AS key, attempt FROM idem_claim_stale('sms', 2);
	SELECT idem_defer('p', key, attempt, 'HTTP 401', '1 s', not_sent => true) FROM claimed WHERE key = 'deferred';
	SELECT idem_mark_unknown('p', key, attempt, 'HTTP 503') FROM claimed WHERE key = 'retried';
	SELECT idem_retry('p', 'retried', evidence => '{"ticket": 1}');
	UPDATE idem.idempotency SET
		lease_expires_at = CASE idempotency_key WHEN 'retried' THEN timestamptz '2020-01-01' ELSE '2080-01-01' END,
		response_expires_at = response_expires_at - response_expires_at + timestamptz '2080-01-01',
		expires_at = expires_at - expires_at + timestamptz '2080-01-01',
		sweep_at = '2080-01-01'
	WHERE operation = 'sms';
	SELECT inbox_fail('manual', 't', 0, 31, 'bad', 'by hand', max_attempts => 1);
	SELECT inbox_mark_applied('manual', 'by hand', 'applied with psql');
\endif

-- A role of the kind support, and a discarded letter that an operator has taken back
SELECT to_regproc('idem_pending_events') IS NOT NULL AS has_trace \gset
\if :has_trace
	SELECT idem.grant_rights('support', 'shop_support');
	SELECT inbox_fail('undone', 't', 0, 41, 'KeyError: price', 'taken back', max_attempts => 1);
	SELECT inbox_discard('undone', 'taken back', reason => 'by mistake');
	SELECT inbox_requeue('undone', 'taken back', evidence => '{"ticket": 2}');
\endif

-- A position that a failover has left behind its group, with a dead letter of the redo and one for deleted records;
-- an id from two sources; a discarded letter; an erased context; and a topic that has grown
SELECT to_regproc('inbox_start') IS NOT NULL AS has_position,
	to_regproc('idem.note_retentions') IS NOT NULL AS has_retentions \gset
\if :has_position
	SELECT inbox_advance('placed', 'g', 't', 0, server, 60, 59, '1577836800000 last')
	FROM inbox_start('placed', 'g', 't', 0, 50, 0, 100);
	UPDATE idem.inbox_position SET server = 'before the failover';
	SELECT FROM inbox_start('placed', 'g', 't', 0, 70, 0, 100);
	SELECT inbox_fail('placed', 't', 0, 61, 'bad', 'redone', max_attempts => 1);
	SELECT inbox_requeue('placed', reason => 'fixed');
	SELECT FROM inbox_start('placed', 'g', 't', 1, 51, 55, 100);
	UPDATE idem.inbox_position SET server = 'after the failover';

	SELECT inbox_apply_ordered('sourced', '{1001}', '{t}', '{k}', '{/a}');
	SELECT inbox_fail('sourced', 't', 0, 71, 'ID009', '1001',
		headers => '{ce_id,1001,ce_source,/b}', max_attempts => 1);
	SELECT inbox_requeue('sourced', reason => 'another event');
	SELECT inbox_fail('final', 't', 0, 81, 'bad', 'junk', max_attempts => 1);
	SELECT inbox_discard('final', 'junk', reason => 'a test');

	SELECT idem_complete('erased', 'k', attempt, 201, 'sent')
	FROM idem_try_insert('erased', 'k', sha256(''), 'mail', context => '{"call_key": "c", "to": 1}');
	SELECT idem_erase('erased', 'asked for it');
	UPDATE idem.idempotency SET response_expires_at = '2080-01-01', expires_at = '2080-01-01', sweep_at = '2080-01-01'
	WHERE principal_id = 'erased';

	SELECT idem.relay_partitions('grown', 6, 3, false);
\endif
\if :has_retentions
	SELECT idem.note_retentions();
\endif
