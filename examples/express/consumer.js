// Packs a parcel for each order, once, however often Kafka delivers the event.
//
// Usage: node consumer.js BROKERS.  PGHOST, PGUSER and so on name the database.

import { setTimeout as sleep } from 'node:timers/promises';
import { Kafka } from 'kafkajs';
import pg from 'pg';

const name = 'warehouse';       // of the consumer group, and in the inbox

const pool = new pg.Pool({ max: 1 });
// Without these two, a connection that is lost ends the program.
pool.on('error', (error) => console.error(error.message));
pool.on('connect', (db) => db.on('error', () => {}));

// SQLSTATEs that are not the message's fault: see docs/consumers.md.
const transient = /^(40001|40P01|55P03|08|53|58|57P|25006)/;
const deployment = /^(42|28|3D|3F|55000|XX)/;

const header = (headers, wanted) => headers.findLast((_, i) => i % 2 && String(headers[i - 1]) === wanted);
const where = (m) => `event ${JSON.stringify(m.event_id?.toString('utf8', 0, 80))} from ${m.topic}/${m.kafka_partition}/${m.kafka_offset}`;

async function apply(db, message, requeued) {
  const type = header(message.headers, 'ce_type');
  if (!type?.length) throw new SyntaxError('no ce_type header');
  if (String(type) !== 'order-placed') {          // a topic can have events of several types
    if (requeued) throw new SyntaxError('the letter has another ce_type');
    return;
  }
  const { rows } = await db.query('SELECT inbox_apply($1, $2::bytea) AS new', [name, message.event_id]);
  if (rows[0].new) await db.query('INSERT INTO parcel (order_id) VALUES ($1)', [JSON.parse(message.value).order]);
}

// Tries a message from Kafka, or else a requeued letter.  Returns milliseconds until the next try; null: nothing is left.
async function attempt(db, delivered) {
  await db.query('BEGIN');
  const m = delivered ?? (await db.query('SELECT * FROM inbox_take($1)', [name])).rows[0];
  try {
    if (m) await apply(db, m, !delivered);
    await db.query('COMMIT');
    return m && !delivered ? 0 : null;
  } catch (error) {
    if (!m || transient.test(error.code) || deployment.test(error.code) || error instanceof ReferenceError) throw error;
    await db.query('ROLLBACK');         // throws if the connection is lost
    const malformed = error instanceof SyntaxError || /^(22|ID006)/.test(error.code);
    const { rows: [{ dead, pause }] } = await db.query(
      "SELECT dead, 1000 * date_part('epoch', retry_after) AS pause FROM inbox_fail($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)",
      [name, m.topic, m.kafka_partition, m.kafka_offset, String(error).replaceAll('\0', ''),
        m.event_id, m.key, m.value, m.headers, malformed ? 1 : 5]);
    console.error(`${where(m)}: ${error.code ?? error.name}; ${dead ? 'dead letter' : 'trying again'}`);
    return delivered ? pause : 0;
  }
}

async function handle(message, heartbeat) {
  for (;;) {
    let db, pause;
    try {
      db = await pool.connect();
      pause = await attempt(db, message);
      db.release();
    } catch (error) {
      db?.release(error);               // closes the connection, which rolls back
      console.error(`${message ? where(message) : 'requeued letters'}: ${error.code ?? error.message}`);
      if (deployment.test(error.code) || error instanceof ReferenceError) process.exit(1);
      pause = 100 + 900 * Math.random();
    }
    if (pause === null) return;
    await sleep(pause);
    await heartbeat?.();
  }
}

const consumer = new Kafka({ brokers: process.argv[2].split(',') }).consumer({ groupId: name });
consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || process.exit(1));
await consumer.connect();
await consumer.subscribe({ topic: 'shop.orders', fromBeginning: true });
await consumer.run({
  // After this has returned, kafkajs commits the offset.
  eachMessage: ({ topic, partition, message: { offset, key, value, headers: named }, heartbeat }) => {
    const headers = Object.entries(named ?? {}).flatMap(([label, values]) =>
      [values].flat().filter((one) => one === null || Buffer.isBuffer(one)).flatMap((one) => [Buffer.from(label), one]));
    return handle({ topic, kafka_partition: partition, kafka_offset: offset, event_id: header(headers, 'ce_id'), key, value, headers }, heartbeat);
  },
});

// Leaves the group, so that the next consumer need not wait.
for (const signal of ['SIGINT', 'SIGTERM']) {
  process.once(signal, () => Promise.race([consumer.disconnect(), sleep(10000)]).then(() => process.exit()));
}

for (;;) {
  await handle();                       // requeued letters
  await sleep(1000);
}
