// Runs against the database "shop_test" (see the README), without Kafka and with a mock of the SMS gateway.

import assert from 'node:assert/strict';
import { after, beforeEach, describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { createIdem, fromPg } from 'pg-idem';
import { deliver } from 'pg-idem/testing';
import { createCashback } from '../cashback.js';
import { Orders } from '../orders.js';

const pool = new pg.Pool({ database: 'shop_test' });
const idem = createIdem(fromPg(pool));
const orders = new Orders(idem);
const cancel = (customer, key, id) => orders.cancel(customer, key, `/orders/${id}/cancellation`, id);
const { rows: [{ missing }] } = await pool.query("SELECT to_regclass('cashback') IS NULL AS missing");

let order;
let placed;
let notified;
let failure;
const { inbox, sendDueSms, work } = createCashback(idem, {
  async send(customer) {
    if (failure) throw failure;
    notified.push(customer);
    return 'receipt';
  },
});

// For tests of dead letters, which need inbox.handle: deliver throws the handler's error instead of storing one.
function event(offset, type) {
  const headers = { ce_id: `${order}:${type}`, ce_type: type };
  return { topic: 'shop.orders', partition: 0, offset, key: order, value: JSON.stringify({ order }), headers };
}

async function entries() {
  const { rows } = await pool.query('SELECT amount_cents FROM cashback WHERE order_id = $1 ORDER BY entry_id', [order]);
  return rows.map((row) => Number(row.amount_cents));
}

async function smsOutcome() {
  const { rows } = await pool.query("SELECT outcome FROM idem_lookup('cashback-sms', $1::text)", [order]);
  return rows[0].outcome;
}

after(() => pool.end());

describe('the cashback', { skip: missing && 'the database lacks cashback.sql' }, () => {
  beforeEach(async () => {
    await pool.query('SELECT idem.test_reset()');
    order = JSON.parse((await orders.place(42, 'key-1', Buffer.from('{}'))).body).order;
    const { rows } = await pool.query('SELECT event_id FROM idem.test_events()');
    placed = { eventId: rows[0].event_id };
    notified = [];
    failure = undefined;
  });

  test('an event that comes twice gives one credit and one SMS', async () => {
    for (const outcome of ['applied', 'duplicate']) {
      assert.equal(await deliver(inbox, placed), outcome);
      await sendDueSms();
    }

    assert.deepEqual(await entries(), [50]);
    assert.deepEqual(notified, ['42']);
  });

  test('an event of an ignored type is skipped', async () => {
    for (const eventType of ['order-shipped', 'order-viewed', 'placed', 'test']) {
      assert.equal(await deliver(inbox, { eventType, payload: { order }, key: order }), 'skipped');
    }

    assert.deepEqual(await entries(), []);
  });

  test('an event of an unknown type becomes a dead letter, and holds the later events of its order', async () => {
    await deliver(inbox, placed);
    await inbox.handle(event(1, 'order-returned'));
    await inbox.handle(event(2, 'order-cancelled'));

    const { rows } = await pool.query('SELECT event_type, held FROM idem.open_letters ORDER BY kafka_offset');
    assert.deepEqual(rows, [
      { event_type: 'order-returned', held: false },
      { event_type: 'order-cancelled', held: true },
    ]);
    assert.deepEqual(await entries(), [50]);
  });

  test('an SMS that the gateway has refused goes out later', { timeout: 180_000 }, async (t) => {
    await deliver(inbox, placed);
    for (failure of [new TypeError('fetch failed', { cause: { code: 'ECONNREFUSED' } }), { status: 429 }]) {
      await sendDueSms();
      assert.equal(await smsOutcome(), 'IN_PROGRESS');
      await pool.query("SELECT idem.test_end_lease('cashback-sms', $1::text)", [order]);
    }

    failure = undefined;
    const stop = new AbortController();
    const working = work(stop.signal);
    while (notified.length === 0 && !t.signal.aborted) await sleep(10);
    stop.abort();
    await working;

    assert.deepEqual([notified, await smsOutcome()], [['42'], 'REPLAY']);
  });

  test('an SMS that may be out becomes UNKNOWN', async () => {
    await deliver(inbox, placed);
    failure = new TypeError('fetch failed', { cause: { code: 'ECONNRESET' } });
    await sendDueSms();

    assert.equal(await smsOutcome(), 'UNKNOWN');
  });

  test('an order is cancelled once, and only by its customer', async () => {
    assert.equal((await cancel(43, 'key-2', order)).status, 404);
    assert.equal((await cancel(42, 'key-2', 'no-order')).status, 404);
    assert.equal((await cancel(42, 'key-3', order.toUpperCase())).status, 200);
    assert.equal((await cancel(42, 'key-4', order)).status, 200);

    const { rows } = await pool.query("SELECT payload FROM idem.test_events() WHERE event_type = 'order-cancelled'");
    assert.deepEqual(rows, [{ payload: { order } }]);
  });

  test("a cancellation's key can't be reused for another order", async () => {
    assert.equal((await cancel(42, 'key-2', order)).status, 200);
    assert.equal((await cancel(42, 'key-2', 'another-order')).code, 'idempotency_key_reused');
  });

  test('a cancellation waits for a credit that has failed, and then takes it back', async () => {
    await pool.query('TRUNCATE orders');
    await inbox.handle(event(0, 'order-placed'));
    await inbox.handle(event(1, 'order-cancelled'));

    await orders.insert(pool, order, 42, Buffer.from('{}'));
    await pool.query("SELECT inbox_requeue('wallet', reason => 'order restored')");
    await inbox.handleRequeued();

    assert.deepEqual(await entries(), [50, -50]);
  });
});
