// Usage: boss.cjs CONCURRENCY PORT QUEUE...  Makes the same calls from pg-boss's queues, until it is killed.
// With a CONCURRENCY of 0, it only creates the queues.

const { createRequire } = require('node:module');

const { PgBoss } = createRequire(`${process.env.IDEM_NODE_PACKAGE}/`)('pg-boss');
const [callsAtOnce, port, ...queues] = process.argv.slice(2);
const concurrency = Number(callsAtOnce);

async function sendEach(jobs) {
  for (const { name, id } of jobs) {
    const { status } = await fetch(`http://127.0.0.1:${port}/${name}/${id}/${id}/${process.pid}`, { method: 'POST' });
    if (status !== 200) throw new Error(`HTTP ${status}`);
  }
}

// The loops share one iterator, so each job goes to one of them.
const sendBatch = (jobs) => Promise.all(new Array(concurrency).fill(jobs.values()).map(sendEach));

async function main() {
  const boss = new PgBoss({ database: process.env.PGDATABASE, max: 10 }).on('error', console.error);
  await boss.start();
  if (!concurrency) {
    for (const queue of queues) await boss.createQueue(queue);
    await boss.stop();
    return;
  }
  // By default, a worker fetches at most twice a second.  So it needs large batches.
  const options = { batchSize: 10 * concurrency, pollingIntervalSeconds: 0.5 };
  for (const queue of queues) await boss.work(queue, options, sendBatch);
}

main();
