// An inbox's status, as the liveness probe of its doc comment reports it, and the log of slow steps.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { it } from 'node:test';
import { createIdem, fromPg } from '../dist/index.js';
import { FakeKafkaJs, heldEffect, newInbox, pool, start, untilApplied, write } from './consumers.js';
import { example } from './examples.js';
import { logged, logger, newPool, stub, suite, until } from './support.js';

const [imports, listing] = example('A liveness probe').split('\n\n');
const source = `${imports} export function serve(inbox) { ${listing.replace('8081', "0, '127.0.0.1'")} return probe; }`;
const { serve } = await import(`data:text/javascript,${encodeURIComponent(source)}`);
const singlePool = newPool({ max: 1 });

/** Waits for the state, checks the probe's answer, and returns since. */
async function reaches(inbox, state, httpStatus = 200) {
  await until(() => inbox.status().state === state);
  const probe = serve(inbox);
  await once(probe, 'listening');
  const response = await fetch(`http://127.0.0.1:${probe.address().port}`);
  const status = await response.json();
  probe.close();
  assert.deepEqual([response.status, status.state], [httpStatus, state]);
  return Date.parse(status.since);
}

const realNow = performance.now.bind(performance);
let skipped = 0;
performance.now = () => realNow() + skipped;
const skipMinute = () => {
  skipped += 60_000;
};

suite('the status', () => {
  const clients = {
    KafkaJS: [() => new FakeKafkaJs(), 'heartbeat', ['crash', { payload: { error: new Error('gone') } }]],
    Platformatic: [() => stub([], []), 'consumer:heartbeat:end', ['error', new Error('gone')]],
  };
  for (const [name, [create, heartbeat, failure]] of Object.entries(clients)) {
    it(`follows a client of ${name} from start to stop`, async () => {
      const inbox = newInbox();
      const client = create();
      await reaches(inbox, 'stopped', 503);
      const stop = start(inbox, () => client);
      assert.equal(inbox.status().state, 'waiting_for_kafka');
      await until(() => client.listenerCount(heartbeat) > 0);
      client.emit(heartbeat, {});
      await reaches(inbox, 'working');
      skipMinute();
      await reaches(inbox, 'waiting_for_kafka');
      const back = Date.now();
      client.emit(heartbeat, {});
      assert.ok((await reaches(inbox, 'working')) >= back);
      client.emit(...failure);
      await until(() => logged.length > 0);
      assert.equal(inbox.status().state, 'waiting_for_kafka');
      await stop();
      await reaches(inbox, 'stopped', 503);
      start(inbox, () => new FakeKafkaJs());
      await reaches(inbox, 'working');
    });
  }

  it('is stalled by a hung effect in one of two calls, which is logged each minute', async () => {
    const held = heldEffect();
    const inbox = newInbox(held.effect);
    const members = [new FakeKafkaJs(), new FakeKafkaJs()];
    for (const client of members) start(inbox, () => client);
    await members[1].deliver(0, [7]);
    await until(() => held.letGo);
    await reaches(inbox, 'working');
    for (const minutes of [1, 2]) {
      skipMinute();
      await reaches(inbox, 'stalled', 503);
      await until(() => logged.includes(`idem: event "0/7" from t/0/7: still in the effect after ${minutes} min`));
    }
    held.letGo();
    for (const client of members) client.emit('heartbeat', {});
    await reaches(inbox, 'working');
  });

  it('waits for the database if a step is slow outside the effect', async () => {
    const taken = await singlePool.connect();
    try {
      const inbox = createIdem(fromPg(singlePool), { logger }).inbox('c', write);
      start(inbox, () => new FakeKafkaJs());
      skipMinute();
      await reaches(inbox, 'waiting_for_database');
    } finally {
      taken.release();
    }
  });

  it('waits for the database since the start of an outage', async () => {
    const database = fromPg(pool);
    let isDown = true;
    const transaction = (body) => (isDown ? Promise.reject(new Error('refused')) : database.transaction(body));
    const inbox = createIdem({ ...database, transaction }, { logger }).inbox('c', write);
    start(inbox, () => new FakeKafkaJs());
    const since = await reaches(inbox, 'waiting_for_database');
    logged.length = 0;
    await until(() => logged.some((line) => line.includes('refused')));
    assert.equal(await reaches(inbox, 'waiting_for_database'), since);
    isDown = false;
    await reaches(inbox, 'working');
  });

  for (const sqlstate of ['55P03', 'P0001']) {
    it(`is retrying after ${sqlstate} in an effect, until the partition is revoked`, async () => {
      const effect = (tx, message) =>
        message.partition === 0 ? tx.query('SELECT fail($1)', [sqlstate]) : write(tx, message);
      const inbox = newInbox(effect, { maxAttempts: 100 });
      const client = new FakeKafkaJs();
      start(inbox, () => client);
      await client.deliver(0, [0]);
      const since = await reaches(inbox, 'retrying');
      await client.deliver(1, [0]);
      await untilApplied('1/0');
      assert.equal(await reaches(inbox, 'retrying'), since);
      client.join([1]);
      await reaches(inbox, 'working');
    });
  }
});
