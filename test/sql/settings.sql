--
-- Settings: defaults, and what is refused
--
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS idem;
RESET client_min_messages;
LOAD 'idem';

-- defaults, and who may set them when
SELECT name, setting, unit, context, vartype, short_desc <> '' AS described FROM pg_settings WHERE name LIKE 'idem.%' AND context <> 'internal' ORDER BY name COLLATE "C";
SHOW idem.databases;
SHOW idem.kafka_brokers;
SHOW idem.lease;
SHOW idem.call_margin;
SHOW idem.call_grace;
SHOW idem.mismatch_status;
SHOW idem.max_tries;
SHOW idem.max_response_bytes;
SHOW idem.response_retention;
SHOW idem.record_retention;
SHOW idem.event_retention;
SHOW idem.inbox_retention;

-- values with units
SET idem.lease = '2 min';
SHOW idem.lease;
SET idem.lease = '1500 ms';
SHOW idem.lease;
SET idem.response_retention = '90 d';
SHOW idem.response_retention;
SET idem.max_response_bytes = '64 kB';
SHOW idem.max_response_bytes;
RESET idem.lease;
RESET idem.response_retention;
RESET idem.max_response_bytes;

-- refused, in words of the server's that differ from one version to the next
\set VERBOSITY sqlstate
SET idem.lease = 0;
SET idem.lease = '-1 s';
SET idem.lease = 'long';
SET idem.lease = '5 apples';
SET idem.call_margin = '-1 s';
SET idem.call_grace = '-1 s';
SET idem.mismatch_status = 400;
SET idem.max_tries = 0;
SET idem.max_response_bytes = -1;
SET idem.response_retention = 0;
SET idem.record_retention = '-1 d';
SET idem.event_retention = 0;
SET idem.event_retention = '61 d';
SET idem.inbox_retention = 0;
SET idem.inbox_retention = '61 d';
\set VERBOSITY default
SET idem.mismatch_status = 410;
-- less than an hour for keys or ids is usually a missing unit
SET idem.record_retention = 30;
SET idem.inbox_retention = '59 min';
-- a retention begins at the end of the lease, so it can be shorter: nothing is forgotten while somebody works on it
SET idem.lease = '2 h';
SET idem.record_retention = '1 h';
SELECT outcome FROM idem_try_insert('settings', 'lease', sha256('1'));
SELECT lease_expires_at - claimed_at AS lease, expires_at - lease_expires_at AS remembered FROM idem.idempotency WHERE principal_id = 'settings';
DELETE FROM idem.idempotency WHERE principal_id = 'settings';
RESET idem.record_retention;
RESET idem.lease;
-- what the relay reads is not for a session to change
SET idem.kafka_brokers = '127.0.0.1:9092';
\echo :LAST_ERROR_SQLSTATE

-- a setting that is none
SET idem.leese = '30 s';
\echo :LAST_ERROR_SQLSTATE
SHOW idem.leese;

-- what decides about other people's keys is for superusers
CREATE ROLE regress_idem_user;
SET ROLE regress_idem_user;
SET idem.lease = '1 min';
SET idem.call_margin = 0;
SET idem.call_grace = 0;
SET idem.mismatch_status = 422;
SET idem.max_tries = 1000;
SET idem.max_response_bytes = 0;
SET idem.response_retention = '1 min';
SET idem.record_retention = '1 min';
\echo :LAST_ERROR_SQLSTATE
RESET ROLE;
RESET idem.lease;
DROP ROLE regress_idem_user;
