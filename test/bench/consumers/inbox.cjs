// Usage: inbox.cjs handwritten|one|batch CONCURRENCY BROKERS TOPIC NAME.  Consumes with KafkaJS until it is killed.

const { createRequire } = require('node:module');

const load = createRequire(`${process.env.IDEM_NODE_PACKAGE}/`);
const { Kafka, logLevel } = load('kafkajs');
const { Pool } = load('pg');
const [way, partitionsAtOnce, brokers, topic, name] = process.argv.slice(2);
const concurrency = Number(partitionsAtOnce);

const pool = new Pool({ max: concurrency + 1 });
const kafka = new Kafka({ brokers: brokers.split(','), logLevel: logLevel.NOTHING });
const newConsumer = () => kafka.consumer({ groupId: name });
const effect = (tx, { key }) => tx.query('UPDATE wallet SET balance = balance + 1 WHERE customer = $1', [String(key)]);

async function eachMessage({ message }) {
  const client = await pool.connect();
  try {
    await client.query('BEGIN');
    const { rowCount } = await client.query(
      'INSERT INTO handwritten_inbox VALUES ($1, $2) ON CONFLICT DO NOTHING', [name, String(message.headers.ce_id)]);
    if (rowCount) await effect(client, message);
    await client.query('COMMIT');
  } catch (error) {
    await client.query('ROLLBACK');
    throw error;
  } finally {
    client.release();
  }
}

async function handwritten() {
  const consumer = newConsumer();
  await consumer.connect();
  await consumer.subscribe({ topics: [topic], fromBeginning: true });
  await consumer.run({ partitionsConsumedConcurrently: concurrency, eachMessage });
}

function consume(batchSize) {
  const { createIdem, fromPg } = load('.');
  const inbox = createIdem(fromPg(pool)).inbox(name, effect);
  return inbox.consume(newConsumer, { topics: [topic], batchSize, concurrency });
}

const ways = { handwritten, one: () => consume(1), batch: () => consume(100) };
ways[way]();
