// Usage: inbox.cjs handwritten|one|batch SECONDS.  Prints messages a second.

const { randomUUID } = require('node:crypto');
const { createRequire } = require('node:module');

const load = createRequire(`${process.env.IDEM_NODE_PACKAGE}/`);
const { createIdem, fromPg } = load('.');
const BATCH = 100;

const pool = new (load('pg').Pool)();
const effect = (tx, { key }) => tx.query('UPDATE wallet SET balance = balance + 1 WHERE customer = $1', [String(key)]);
// Only then, since the package's AsyncLocalStorage slows down every promise.
const inbox = process.argv[2] === 'handwritten' ? undefined : createIdem(fromPg(pool), { strict: true }).inbox('wallet', effect);

const ways = {
  async handwritten(records) {
    for (const record of records) {
      const client = await pool.connect();
      await client.query('BEGIN');
      const { rowCount } = await client.query('INSERT INTO handwritten_inbox VALUES ($1, $2) ON CONFLICT DO NOTHING', ['wallet', record.eventId]);
      if (rowCount) await effect(client, record);
      await client.query('COMMIT');
      client.release();
    }
  },
  async one(records) {
    for (const record of records) await inbox.handle(record);
  },
  batch: (records) => inbox.handleBatch(records),
};

async function rate(seconds) {
  const start = performance.now();
  let count = 0;
  for (; performance.now() < start + 1000 * seconds; count += BATCH) {
    await ways[process.argv[2]](Array.from({ length: BATCH }, (_, n) =>
      ({ topic: 't', partition: 0, offset: count + n, eventId: randomUUID(), key: String((count + n) % 1000), value: '{}' })));
  }
  return 1000 * count / (performance.now() - start);
}

rate(2).then(() => rate(Number(process.argv[3]))).then(console.log).then(() => pool.end());
