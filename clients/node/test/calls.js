// For the tests of scheduled calls: an SMS, its records, and work in the background.

import { afterEach } from 'node:test';
import { createIdem, fromPg } from '../dist/index.js';
import { logger, newPool, rows, until, value } from './support.js';

export const pool = newPool();
export const hooked = [];
const running = [];
afterEach(async () => {
  await Promise.allSettled(running.splice(0).map((stop) => stop()));
  hooked.length = 0;
});

export function newSms(options, database = fromPg(pool)) {
  const idem = createIdem(database, { logger, onError: (error) => hooked.push(error) });
  return idem.call('sms', { namespace: 'test', timeout: '10min', backoff: '1h', send: () => 'sent', ...options });
}

/** They are due in this order. */
export async function schedule(...keys) {
  for (const key of keys) await rows("SELECT idem_schedule('p', $1::text, 'sms')", key);
}

export const makeDue = (key) => rows("SELECT idem.test_end_lease('p', $1::text)", key);
export const asOwner = (statement) => rows('SELECT as_owner($1)', statement);
export const states = () => value('SELECT ARRAY(SELECT state::text FROM idem.idempotency ORDER BY idempotency_key)');
export const untilStates = (...wanted) => until(async () => String(await states()) === String(wanted));
export const recordOf = (key) =>
  value(
    `
  SELECT json_build_object('state', state, 'reason', unknown_reason, 'isMarked', call_started_at IS NOT NULL)
  FROM idem.idempotency WHERE idempotency_key = $1`,
    key,
  );

/** From a call's first failure to its next try. */
export const minutesToWait = (key) =>
  value(
    `
  SELECT round(extract(epoch FROM lease_expires_at - unknown_at) / 60)::integer FROM idem.idempotency WHERE idempotency_key = $1`,
    key,
  );

export const throwing = (error) => () => {
  throw error;
};

/** Returns the function that stops it. */
export function start(call, options) {
  const controller = new AbortController();
  const working = call.work({ ...options, signal: controller.signal });
  const stop = () => {
    controller.abort();
    return working;
  };
  running.push(stop);
  return stop;
}

/** A send whose calls stay open until they are let go. */
export function heldSend() {
  const held = { keys: [] };
  const answer = new Promise((resolve) => {
    held.letGo = () => resolve('sent');
  });
  held.send = ({ key }) => {
    held.keys.push(key);
    return answer;
  };
  running.push(held.letGo);
  return held;
}

/** Moves the clock of the package. */
export function mockClock(t) {
  const now = performance.now.bind(performance);
  let ahead = 0;
  t.mock.method(performance, 'now', () => now() + ahead);
  return (milliseconds) => {
    ahead += milliseconds;
  };
}

/** A database that runs around in place of the first statement that matches. */
export function intercepting(pattern, around) {
  const database = fromPg(pool);
  let isDone = false;
  return {
    ...database,
    query(tx, strings, values) {
      const statement = () => database.query(tx, strings, values);
      if (isDone || !pattern.test(strings.join())) return statement();
      isDone = true;
      return around(statement, tx);
    },
  };
}

const role = process.env.PGUSER;
/** How to take a function away, how to bring it back, and the SQLSTATE in between. */
export const deployments = {
  'a missing function': {
    remove: 'ALTER FUNCTION %s SET SCHEMA idem',
    restore: 'ALTER FUNCTION idem.%s SET SCHEMA public',
    code: '42883',
  },
  'a missing grant': {
    remove: `REVOKE ALL ON FUNCTION %s FROM ${role}`,
    restore: `GRANT ALL ON FUNCTION %s TO ${role}`,
    code: '42501',
  },
};

/** Until the test ends. */
export async function takeAway(t, { remove, restore }, ...functions) {
  const signatures = await rows('SELECT oid::regprocedure::text FROM pg_proc WHERE proname = ANY ($1)', functions);
  const forEach = (statement) => asOwner(signatures.map(([signature]) => statement.replace('%s', signature)).join(';'));
  await forEach(remove);
  t.after(() => forEach(restore));
}
