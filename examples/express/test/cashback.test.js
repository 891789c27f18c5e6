// Runs against the database "shop_test" (see the README), without Kafka and with a mock of the SMS gateway.

import assert from 'node:assert/strict';
import { after, beforeEach, describe, test } from 'node:test';
import pg from 'pg';
import { createIdem, fromPg } from 'pg-idem';
import { createCashback } from '../cashback.js';
import { Orders } from '../orders.js';

const pool = new pg.Pool({ database: 'shop_test' });
const idem = createIdem(fromPg(pool), { strict: true });
const orders = new Orders(idem);
const { rows: [{ missing }] } = await pool.query("SELECT to_regclass('cashback') IS NULL AS missing");

let order;
let notified;
const { inbox, sendDueSms } = createCashback(idem, {
  async send(customer) {
    notified.push(customer);
    return 'receipt';
  },
});

function event(offset, type) {
  const headers = { ce_id: `${order}:${type}`, ce_type: type };
  return { topic: 'shop.orders', partition: 0, offset, key: order, value: JSON.stringify({ order }), headers };
}

async function entries() {
  const { rows } = await pool.query('SELECT amount_cents FROM cashback WHERE order_id = $1 ORDER BY entry_id', [order]);
  return rows.map((row) => Number(row.amount_cents));
}

after(() => pool.end());

describe('the cashback', { skip: missing && 'the database lacks cashback.sql' }, () => {
  beforeEach(async () => {
    await pool.query('SELECT idem.test_reset()');
    order = JSON.parse((await orders.place(42, 'key-1', Buffer.from('{}'))).body).order;
    notified = [];
  });

  test('an event that comes twice gives one credit and one SMS', async () => {
    for (const offset of [0, 1]) {
      await inbox.handle(event(offset, 'order-placed'));
      await sendDueSms();
    }

    assert.deepEqual(await entries(), [50]);
    assert.deepEqual(notified, ['42']);
  });

  test('an order is cancelled once, and only by its customer', async () => {
    assert.equal((await orders.cancel(43, 'key-2', order)).status, 404);
    assert.equal((await orders.cancel(42, 'key-2', 'no-order')).status, 404);
    assert.equal((await orders.cancel(42, 'key-3', order.toUpperCase())).status, 200);
    assert.equal((await orders.cancel(42, 'key-4', order)).status, 200);

    const { rows } = await pool.query("SELECT payload FROM idem.test_events() WHERE event_type = 'order-cancelled'");
    assert.deepEqual(rows, [{ payload: { order } }]);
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
