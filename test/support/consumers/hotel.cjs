// The effects of hotel.py's topic "cancel", for the topic "node".  Usage: hotel.cjs TOPIC BROKERS GROUP

const { createRequire } = require('node:module');

const load = createRequire(`${process.env.IDEM_NODE_PACKAGE}/`);
const { createIdem, fromPg } = load('.');
const [topic, brokers, groupId] = process.argv.slice(2);

const pool = new (load('pg').Pool)();
const idem = createIdem(fromPg(pool));
const send = () => Promise.reject(new Error('only hotel.py makes calls'));
const callOf = (operation) => idem.call(operation, { namespace: 'hotel', timeout: '10min', send });
const [deposit, refund] = [callOf('deposit'), callOf('refund')];

const inbox = idem.inbox(topic, async (tx, { key, value }) => {
  const stay = String(key);
  const { kind, hours } = JSON.parse(String(value));
  await tx.query('INSERT INTO history (stay, kind) VALUES ($1, $2)', [stay, kind]);
  if (kind === 'in') {
    await deposit.schedule(tx, 'deposit', stay, { stay, cents: 100 }, hours ? { delay: `${hours}h` } : {});
  } else if ((await deposit.cancel(tx, 'deposit', stay)) !== 'cancelled') {
    await refund.schedule(tx, 'refund', stay, { stay, cents: 100 });
  }
}, { maxAttempts: 1 });

const stop = new AbortController();
process.once('SIGTERM', () => stop.abort());
const kafka = new (load('kafkajs').Kafka)({ brokers: brokers.split(',') });
const consumer = () => kafka.consumer({ groupId, maxWaitTimeInMs: 500 });
inbox.consume(consumer, { topics: [topic], batchSize: 50, signal: stop.signal }).then(() => pool.end());
