// Runs against the database "shop_test" (see the README), without Kafka and with a mock of the bank.

import assert from 'node:assert/strict';
import { hash, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { after, beforeEach, test } from 'node:test';
import express from 'express';
import pg from 'pg';
import { createIdem, fromPg } from 'pg-idem';
import { deliver } from 'pg-idem/testing';
import { createApp } from '../app.js';
import { createInbox } from '../parcels.js';
import { createPayments } from '../payments.js';

const purchase = { amount_cents: 490, currency: 'EUR', payment_method_token: 'tok_1' };

let bankSays;
let bankKeys;
const bank = express();
bank.post('/captures', (request, response) => {
  bankKeys.push(request.get('Idempotency-Key'));
  response.json({ status: bankSays, acquirer_ref: 'acq_1' });
});
bank.get('/captures/:key', (request, response) => response.json({ status: bankSays, acquirer_ref: 'acq_1' }));

const pool = new pg.Pool({ database: 'shop_test' });
const idem = createIdem(fromPg(pool));
const bankUrl = await serve(bank);
const payments = createPayments(idem, { url: bankUrl, dedupWindow: '5min' });
const shop = await serve(createApp(idem, payments, pool));

async function serve(app) {
  const server = app.listen(0, '127.0.0.1').unref();
  await once(server, 'listening');
  return `http://127.0.0.1:${server.address().port}`;
}

function post(path, key, body) {
  const headers = { Authorization: 'Bearer token-of-asha', 'Idempotency-Key': key };
  return fetch(shop + path, { method: 'POST', headers, body: JSON.stringify(body) });
}

async function column(sql) {
  const { rows } = await pool.query({ text: sql, rowMode: 'array' });
  return rows.flat();
}

beforeEach(async () => {
  await pool.query('SELECT idem.test_reset(); TRUNCATE orders, parcel, payment');
  bankSays = 'approved';
  bankKeys = [];
});

after(() => pool.end());

test('an order that is sent twice is placed once', async () => {
  const first = await post('/orders', 'key-1', { item: 'tea' });
  const second = await post('/orders', 'key-1', { item: 'tea' });

  assert.equal(first.status, 201);
  assert.equal(await second.text(), await first.text());
  assert.deepEqual(await column('SELECT details FROM orders'), [{ item: 'tea' }]);
  assert.deepEqual(await column('SELECT event_type FROM idem.test_events()'), ['order-placed']);
});

test('a payment that is sent twice is charged once', async () => {
  assert.equal((await post('/payments', 'key-1', purchase)).status, 201);
  assert.equal((await post('/payments', 'key-1', purchase)).status, 201);

  assert.equal(bankKeys.length, 1);
  assert.deepEqual(await column('SELECT event_type FROM idem.test_events()'), ['payment-authorized']);
  assert.deepEqual(await column("SELECT payload ->> 'call_id' FROM idem.test_events()"), [hash('sha256', bankKeys[0])]);
});

test('a declined payment is answered with 402', async () => {
  bankSays = 'declined';

  assert.equal((await post('/payments', 'key-1', purchase)).status, 402);
  assert.deepEqual(await column('SELECT state FROM payment'), ['DECLINED']);
});

test('an invalid payment does not reach the bank', async () => {
  assert.equal((await post('/payments', 'key-1', { ...purchase, amount_cents: -1 })).status, 400);
  assert.deepEqual(bankKeys, []);
});

test('recovery finishes a payment without a result, under the same key', async () => {
  bankSays = 'processing';
  assert.equal((await post('/payments', 'key-1', purchase)).status, 503);

  bankSays = 'approved';
  await pool.query("SELECT idem.test_end_lease(42, 'key-1')");
  await payments.recover();

  assert.deepEqual(await column('SELECT state FROM payment'), ['AUTHORIZED']);
  assert.deepEqual(bankKeys, [bankKeys[0], bankKeys[0]]);
});

test('if the bank remembers no keys, only the status query settles such a payment', async () => {
  const withoutWindow = createPayments(idem, { url: bankUrl });
  bankSays = 'processing';
  assert.equal((await withoutWindow.pay('42', 'key-1', JSON.stringify(purchase))).status, 202);
  await pool.query("SELECT idem.test_end_lease(42, 'key-1')");

  bankSays = 'unknown key';
  await withoutWindow.reconcile();
  assert.deepEqual(await column('SELECT state FROM payment'), ['UNKNOWN']);

  bankSays = 'approved';
  await withoutWindow.reconcile();
  assert.deepEqual(await column('SELECT state FROM payment'), ['AUTHORIZED']);
  assert.equal(bankKeys.length, 1);
});

test('an event that comes twice packs one parcel', async () => {
  const inbox = createInbox(idem);
  const { order } = await (await post('/orders', 'key-1', { item: 'tea' })).json();
  const [eventId] = await column('SELECT event_id FROM idem.test_events()');

  assert.equal(await deliver(inbox, { eventId }), 'applied');
  assert.equal(await deliver(inbox, { eventId }), 'duplicate');

  assert.deepEqual(await column('SELECT order_id FROM parcel'), [order]);
});

test('an event that is no JSON becomes a dead letter', async () => {
  const headers = { ce_id: randomUUID(), ce_type: 'order-placed' };
  const record = { topic: 'shop.orders', partition: 0, offset: 0, key: null, value: 'hello', headers };
  // deliver would throw the handler's error, and store no dead letter.
  await createInbox(idem).handle(record);

  assert.deepEqual(await column('SELECT state FROM idem.dead_letter'), ['dead']);
});
