// Runs the listing of docs/tenants.md under row-level security, for two tenants that have the same ids.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { afterEach, beforeEach, it } from 'node:test';
import { compileFunction } from 'node:vm';
import { createIdem, fromPg, json } from '../dist/index.js';
import { listingOf } from './manual.js';
import { logged, logger, newPool, rows, suite, until, value } from './support.js';

const TENANTS = ['north', 'south'];

const pool = newPool({ options: '-c search_path=tenants,public' });
const idem = createIdem(fromPg(pool), { logger });
const asOwner = (script) => rows('SELECT as_owner($1)', script);
const both = (state) => TENANTS.map((tenant) => [tenant, state]);
const payments = () => rows('TABLE tenants.all_payments');
const points = async () => Object.fromEntries(await rows('TABLE tenants.all_wallets'));
const endLeases = () => rows('SELECT idem.test_end_lease(principal_id, idempotency_key) FROM idem.idempotency');
const listing = (heading, language) => listingOf('docs/tenants.md', heading, language);

/** The listing's inbox and call, with a provider that gives this answer. */
function shop(answer, source = listing('In TypeScript', 'js')) {
  const names = { idem, json, send: () => answer, console: logger };
  return compileFunction(`${source} return { inbox, pay };`, Object.keys(names))(...Object.values(names));
}

function orderPlaced(tenant) {
  const headers = { ce_id: randomUUID(), ce_type: 'order-placed', tenant };
  return { topic: 'shop.orders', partition: 0, offset: 0, value: '{"customer": 42}', headers };
}

async function schedulePayments() {
  const billing = idem.inbox('billing', async (tx) => {
    for (const tenant of TENANTS) await shop().pay.schedule(tx, tenant, 'invoice:7', { tenant });
  });
  await billing.handle(orderPlaced(null));
  assert.deepEqual(await payments(), both('PENDING'));
}

async function leavePaymentsOpen() {
  for (const tenant of TENANTS) await shop(null).pay.run(`${tenant}:42`, 'key', '{}', { tenant });
  assert.deepEqual(await payments(), both('PENDING'));
  await endLeases();
}

async function workUntil(state, { pay }) {
  const stop = new AbortController();
  const isDone = () => value('SELECT count(*) = 2 FROM idem.idempotency WHERE state = $1', state);
  await Promise.all([pay.work({ signal: stop.signal }), until(isDone).finally(() => stop.abort())]);
}

suite('tenants under row-level security', () => {
  // The views have their owner's rights, and so show the rows of all tenants.
  beforeEach(() =>
    asOwner(`
      CREATE SCHEMA tenants;
      SET LOCAL search_path = tenants;
      ${listing('Row-level security', 'sql')}
      ${listing('Calls', 'sql')}
      INSERT INTO wallets VALUES (42, 0, 'north'), (42, 0, 'south');
      CREATE VIEW all_payments AS SELECT tenant, state FROM payments ORDER BY 1;
      CREATE VIEW all_wallets AS SELECT tenant, points FROM wallets;
      GRANT USAGE ON SCHEMA tenants TO PUBLIC;
      GRANT ALL ON ALL TABLES IN SCHEMA tenants TO PUBLIC`),
  );
  afterEach(() => asOwner('DROP SCHEMA tenants CASCADE'));

  it('have their scheduled calls settled', async () => {
    await schedulePayments();
    await workUntil('COMPLETED', shop('PAID'));
    assert.deepEqual(await payments(), both('PAID'));
    assert.doesNotMatch(logged.join(), /not found/);
  });

  it('have their payments recovered', async () => {
    await leavePaymentsOpen();
    await workUntil('COMPLETED', shop('PAID'));
    assert.deepEqual(await payments(), both('PAID'));
  });

  it('learn of an unknown outcome', async () => {
    await leavePaymentsOpen();
    await asOwner('UPDATE idem.idempotency SET dedup_until = now()');
    await workUntil('UNKNOWN', shop('PAID'));
    assert.deepEqual(await payments(), both('UNKNOWN'));
  });

  it('keep a settled row when its call becomes UNKNOWN', async () => {
    await leavePaymentsOpen();
    await asOwner(`
      UPDATE tenants.payments SET state = 'PAID' WHERE tenant = 'north';
      UPDATE idem.idempotency SET dedup_until = now()`);
    await workUntil('UNKNOWN', shop('PAID'));
    assert.deepEqual(Object.fromEntries(await payments()), { north: 'PAID', south: 'UNKNOWN' });
    assert.doesNotMatch(logged.join(), /not found/);
  });

  it('share a batch', async () => {
    await shop().inbox.handleBatch(['north', 'south', 'north'].map(orderPlaced));
    assert.deepEqual(await points(), { north: 2, south: 1 });
    assert.ok(await value('SELECT count(DISTINCT xmin::text) = 1 FROM idem.inbox'));
  });

  it('do not get an event that has no tenant', async () => {
    assert.deepEqual(await shop().inbox.handleBatch(['north', null].map(orderPlaced)), ['applied', 'dead']);
    assert.deepEqual(await points(), { north: 1, south: 0 });
  });

  it('do not count the event of an unknown tenant as applied', async () => {
    assert.deepEqual(await shop().inbox.handleBatch(['north', 'west'].map(orderPlaced)), ['applied', 'dead']);
    assert.deepEqual(await points(), { north: 1, south: 0 });
  });

  it('get their own requeued dead letters', async () => {
    const broken = idem.inbox('loyalty', () => Promise.reject(new RangeError('a bug')));
    await broken.handleBatch(['north', 'south', 'south'].map(orderPlaced));
    await rows("SELECT inbox_requeue('loyalty', topic => 'shop.orders')");
    const { inbox } = shop();
    await until(() => inbox.handleRequeued().then(() => value('SELECT count(*) = 0 FROM idem.open_letters')));
    assert.deepEqual(await points(), { north: 1, south: 2 });
  });

  it('keep pending rows if the worker sets no tenant, which settle logs', async () => {
    const withoutTenant = listing('In TypeScript', 'js').replaceAll(/await setTenant\(.*\)/g, '');
    await schedulePayments();
    await workUntil('COMPLETED', shop('PAID', withoutTenant));
    assert.deepEqual(await payments(), both('PENDING'));
    assert.equal(logged.filter((line) => line.includes('is PAID, but its row was not found')).length, 2);
  });
});
