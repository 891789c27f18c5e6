// Usage: operations.cjs pg|prisma|drizzle|kysely  operations.py with the TypeScript package.

const assert = require('node:assert/strict');
const { hash, randomUUID } = require('node:crypto');
const { createRequire } = require('node:module');
const { createInterface } = require('node:readline');
const statements = require('./statements.json');

const load = createRequire(`${process.env.IDEM_NODE_PACKAGE}/`);
const { createIdem, json } = load('.');
const { Pool } = createRequire(`${process.env.IDEM_NODE_PACKAGE}/test/`)('pg'); // the copy that the stacks use
const { stacks } = load('./test/stacks.js');

const given = { document: {}, body: '' };

function templateOf(name) {
  const parts = statements[name].split('?');
  return Object.assign(parts, { raw: parts });
}

function byHand({ transaction }, run) {
  async function claim(tx, key) {
    const digest = hash('sha256', given.body);
    const row = await run(tx, 'claim', key, digest);
    if (row) {
      await run(tx, 'order', row.order_id);
    } else {
      assert.equal((await run(tx, 'read', key)).hash, digest);
    }
    return row?.order_id;
  }

  async function finish(tx, key, orderId) {
    await run(tx, 'event', orderId, JSON.stringify(given.document));
    await run(tx, 'store', JSON.stringify({ order: orderId }), key);
  }

  const withOrder = (name) => (key) =>
    transaction(async (tx) => {
      await run(tx, 'order', key);
      await run(tx, name, key, JSON.stringify(given.document));
    });

  return {
    once: (key) =>
      transaction(async (tx) => {
        const orderId = await claim(tx, key);
        if (orderId) await finish(tx, key, orderId);
      }),
    async call(key) {
      const orderId = await transaction((tx) => claim(tx, key));
      await transaction(async (tx) => {
        await run(tx, 'paid', orderId);
        await finish(tx, key, orderId);
      });
    },
    emit: withOrder('event'),
    schedule: withOrder('job'),
    message: (key) =>
      transaction(async (tx) => {
        if (await run(tx, 'remember', key)) await run(tx, 'order', key);
      }),
  };
}

function throughIdem(database, run) {
  const idem = createIdem(database);
  const terms = { namespace: 'bench', timeout: '5min', send: () => true };
  const reminder = idem.call('reminder', terms);
  const payment = idem.call('payment', {
    ...terms,
    dedupWindow: '1h',
    prepare: (tx, { resourceId }) => run(tx, 'order', resourceId),
    respond: ({ resourceId }) => json(201, { order: resourceId }),
    async settle(tx, { resourceId }) {
      await run(tx, 'paid', resourceId);
      await idem.emit(tx, 'shop.orders', resourceId, 'order-paid', given.document);
    },
    unknown: () => assert.fail('a call has become UNKNOWN'),
  });
  const inbox = idem.inbox('shop', (tx, { key }) => run(tx, 'order', String(key)));

  async function place(tx, orderId) {
    await run(tx, 'order', orderId);
    await idem.emit(tx, 'shop.orders', orderId, 'order-placed', given.document);
    return json(201, { order: orderId });
  }

  return {
    once: async (key) => assert.equal((await idem.once('order', 42, key, given.body, place)).status, 201),
    call: async (key) => assert.equal((await payment.run(42, key, given.body, { cents: 490 })).status, 201),
    emit: (key) => database.transaction((tx) => place(tx, key)),
    schedule: (key) =>
      database.transaction(async (tx) => {
        await run(tx, 'order', key);
        assert.ok(await reminder.schedule(tx, 42, key, given.document));
      }),
    message: (key) =>
      inbox.handle({ topic: 'shop.orders', partition: 0, offset: 0, eventId: key, key, value: given.body }),
  };
}

async function main() {
  const pool = new Pool({ max: 1, idleTimeoutMillis: 0 });
  const { database } = await stacks[process.argv[2]](pool);
  const run = async (tx, name, ...values) => (await database.query(tx, templateOf(name), values))[0];
  const mark = () => database.transaction((tx) => run(tx, 'mark'));
  const ways = { idem: throughIdem(database, run), hand: byHand(database, run) };

  for await (const line of createInterface({ input: process.stdin })) {
    const [, name, operation, times, body] = /^(\w+) (\w+) (\d+) (.*)/.exec(line);
    Object.assign(given, { body, document: JSON.parse(body) });
    const way = ways[name];
    const perform = operation === 'replay' ? () => way.once(`replay-${body.length}`) : way[operation];
    const keys = Array.from({ length: Number(times) }, () => randomUUID());
    await mark();
    const start = performance.now();
    for (const key of keys) await perform(key);
    const seconds = (performance.now() - start) / 1000;
    await mark();
    console.log(seconds);
  }
  await pool.end();
}

main();
