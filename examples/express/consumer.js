// Packs a parcel for each order, once, however often Kafka delivers the event.
//
// Usage: node consumer.js BROKERS.  PGHOST, PGUSER and so on name the database.

import { setTimeout as sleep } from 'node:timers/promises';
import { Kafka } from 'kafkajs';
import pg from 'pg';

const name = 'warehouse';       // of the consumer group, and in the inbox

// The timeouts notice a server that has gone silent.
const pool = new pg.Pool({ max: 1, connectionTimeoutMillis: 10000, query_timeout: 60000 });
// Without these two, a connection that is lost ends the program.
pool.on('error', (error) => console.error(error.message));
pool.on('connect', (db) => db.on('error', (error) => { db.endedBy ??= error; }));

// SQLSTATEs that are not the message's fault: see docs/consumers.md.
const transient = /^(40001|40P01|55P03|08|53|58|57P|25006)/;
const deployment = /^(42|28|3D|3F|55000|XX)/;

const header = (headers, wanted) => headers.findLast((_, i) => i % 2 && String(headers[i - 1]) === wanted);
const where = (m) => `event ${JSON.stringify(m.event_id?.toString('utf8', 0, 80))} from ${m.topic}/${m.kafka_partition}/${m.kafka_offset}`;

async function pack(db, message) {
  await db.query('INSERT INTO parcel (order_id) VALUES ($1)', [JSON.parse(message.value).order]);
}

async function isNew(db, message, requeued) {
  const type = header(message.headers, 'ce_type');
  if (!type?.length) throw new SyntaxError('no ce_type header');
  if (String(type) !== 'order-placed') {          // a topic can have events of several types
    if (requeued) throw new SyntaxError('the letter has another ce_type');
    return false;
  }
  const { rows } = await db.query('SELECT inbox_apply($1, $2::bytea) AS new', [name, message.event_id]);
  return rows[0].new;
}

// How many such failures make a dead letter; 0: this one does not count.
function maxAttempts(error, state, lost, inEffect) {
  if (lost) return inEffect && !/^57P/.test(state) ? 20 : 0;
  if (transient.test(state) || deployment.test(state) || error instanceof ReferenceError) return 0;
  if (state === '57014') return 20;     // a statement timeout may be a migration's fault
  return error instanceof SyntaxError || /^(22|ID006)/.test(state) ? 1 : 5;
}

// Tries a message from Kafka, or else a requeued letter.  Returns milliseconds until the next try; null: nothing is left.
async function attempt(delivered) {
  const db = await pool.connect();
  let m, inEffect = false;
  try {
    await db.query('BEGIN');
    m = delivered ?? (await db.query('SELECT * FROM inbox_take($1)', [name])).rows[0];
    if (m && await isNew(db, m, !delivered)) {
      inEffect = true;
      await pack(db, m);
      await db.query('SELECT');         // fails if the effect caught a database error: COMMIT would roll back silently
      inEffect = false;
    }
    await db.query('COMMIT');
    db.release();
    return m && !delivered ? 0 : null;
  } catch (error) {
    const state = error.code ?? db.endedBy?.code;
    const lost = error.message === 'Query read timeout' || await db.query('ROLLBACK').then(() => false, () => true);
    const attempts = m ? maxAttempts(error, state, lost, inEffect) : 0;
    db.release(lost || !attempts);      // true closes the connection: the server may be a standby by now
    if (!attempts) throw error;
    const { rows: [{ dead, pause }] } = await pool.query(
      "SELECT dead, 1000 * date_part('epoch', retry_after) AS pause FROM inbox_fail($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)",
      [name, m.topic, m.kafka_partition, m.kafka_offset, String(error).replaceAll('\0', ''),
        m.event_id, m.key, m.value, m.headers, attempts]);
    console.error(`${where(m)}: ${state ?? error.name}; ${dead ? 'dead letter' : 'trying again'}`);
    return delivered ? pause : 0;
  }
}

async function handle(message, heartbeat) {
  for (;;) {
    let pause;
    try {
      pause = await attempt(message);
    } catch (error) {
      console.error(`${message ? where(message) : 'requeued letters'}: ${error.code ?? error.message}`);
      const noPassword = error.message.startsWith('SASL');      // the driver's own error has no SQLSTATE
      if (deployment.test(error.code) || noPassword || error instanceof ReferenceError) process.exit(1);
      pause = 100 + 900 * Math.random();
    }
    if (pause === null) return;
    for (; pause > 0; pause -= 1000) {  // a minute without a heartbeat would cost the partition
      await sleep(Math.min(pause, 1000));
      await heartbeat?.();
    }
  }
}

const consumer = new Kafka({ brokers: process.argv[2].split(',') }).consumer({ groupId: name });
consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || process.exit(1));
await handle();                         // a refused login ends the program before it joins the group
await consumer.connect();
await consumer.subscribe({ topic: 'shop.orders', fromBeginning: true });
await consumer.run({
  // After eachMessage has returned, kafkajs commits the offset.
  autoCommitThreshold: 1,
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
