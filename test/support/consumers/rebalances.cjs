// Three members of one group, and a fourth that is killed and replaced, round after round.  It prints what each round
// has caused, as JSON.  Usage: rebalances.cjs BROKER TOPIC ROUNDS
//
// The topic has six partitions.

const { randomUUID } = require('node:crypto');
const { createRequire } = require('node:module');
const { setInterval: every } = require('node:timers/promises');

const [broker, topic, rounds] = process.argv.slice(2);
const load = createRequire(`${process.env.IDEM_NODE_PACKAGE}/`);
const { createIdem, fromPg } = load('.');
const { Consumer, Producer } = load('@platformatic/kafka');

const PARTITIONS = 6;
const cluster = { bootstrapBrokers: [broker], clientId: 'test' };
const newConsumer = () => new Consumer({ ...cluster, groupId: topic, sessionTimeout: 15_000 });
const pool = new (load('pg').Pool)();
const members = new Set();

function startMember() {
  const stop = new AbortController();
  const member = { heartbeats: 0 };
  function create() {
    member.consumer = newConsumer()
      .on('consumer:group:join', () => (member.heartbeats = 0))
      .on('consumer:group:rebalance', () => (member.heartbeats = 0))
      .on('consumer:heartbeat:end', () => (member.heartbeats += 1));
    return member.consumer;
  }
  const inbox = createIdem(fromPg(pool)).inbox(topic, (tx, { value }) =>
    tx.query('INSERT INTO credit VALUES ($1, $2)', [topic, String(value)]),
  );
  const consuming = inbox.consume(create, { topics: [topic], signal: stop.signal });
  members.add(member);
  return () => {
    members.delete(member);
    stop.abort();
    return consuming;
  };
}

async function until(what, holds) {
  for await (const deadline of every(100, Date.now() + 300_000)) {
    if (await holds()) return;
    if (Date.now() > deadline) throw new Error(`it never held: ${what}`);
  }
}

/** The group's generation, once its members have all partitions, and each has had two further heartbeats. */
async function generationAtRest() {
  members.forEach((member) => (member.heartbeats = 0));
  await until('the group is at rest', () => {
    const all = [...members];
    const owned = all.flatMap(({ consumer }) => consumer?.assignments ?? []).flatMap(({ partitions }) => partitions);
    return owned.length === PARTITIONS && all.every(({ heartbeats }) => heartbeats >= 2);
  });
  return [...members][0].consumer.generationId;
}

/** Each member always has something to commit.  Resolves to the number of events. */
async function produce(signal) {
  let count = 0;
  for await (const producer of every(100, new Producer({ ...cluster, idempotent: true }))) {
    if (signal.aborted) break;
    const headers = new Map([[Buffer.from('ce_id'), Buffer.from(randomUUID())]]);
    const value = Buffer.from(String(count));
    await producer.send({ messages: [{ topic, partition: count % PARTITIONS, value, headers }] });
    count += 1;
  }
  return count;
}

/** It joins, and then falls silent, so the next rebalance lasts until its session ends.  Returns its generation. */
async function joinAndDie() {
  const victim = newConsumer();
  victim.topics.trackAll(topic);
  await victim.joinGroup({});
  victim.connections.get = () => {};
  return victim.generationId;
}

async function main() {
  const producing = new AbortController();
  const produced = produce(producing.signal);
  const rebalances = [];
  for (let n = 0; n < 3; n += 1) startMember();
  for (let round = 0; round < Number(rounds); round += 1) {
    await generationAtRest();
    const before = await joinAndDie();
    const stopReplacement = startMember();
    rebalances.push((await generationAtRest()) - before);
    await stopReplacement();
  }
  producing.abort();
  const events = await produced;
  const applied = async () => (await pool.query('SELECT FROM credit WHERE topic = $1', [topic])).rowCount;
  await until('each event is applied', async () => (await applied()) >= events);
  console.log(JSON.stringify({ rebalances, events }));
  process.exit(0); // the victims keep their sockets
}

main();
