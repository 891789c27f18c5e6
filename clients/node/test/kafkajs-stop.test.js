// The stop of KafkaJS's own fetch loop, on a fake group whose fetches end when the test says so.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { setImmediate as settle, setTimeout as sleep } from 'node:timers/promises';
import Runner from 'kafkajs/src/consumer/runner.js';
import { onKafkaJs } from '../dist/inbox/kafka/kafkajs.js';
import { FakeKafkaJs, newInbox, start } from './consumers.js';
import { nothing, suite, until } from './support.js';

/** A client with a fetch under way at each of two brokers. */
async function fetchingClient() {
  const consumer = new FakeKafkaJs();
  const cluster = { brokers: [1, 2], fetches: [], lateFetchers: 0, hasMember: true, isRebalancing: false };
  const silent = { namespace: () => silent, debug: nothing, info: nothing, warn: nothing };
  const runner = new Runner({
    logger: silent,
    concurrency: 1,
    autoCommit: false,
    instrumentationEmitter: {
      emit: (type, payload) => consumer.emit(consumer.events[type.replace('consumer.', '').toUpperCase()], { payload }),
    },
    consumerGroup: {
      connect: nothing,
      async joinAndSync() {
        await settle();
        cluster.isRebalancing = false;
      },
      heartbeat() {
        if (cluster.isRebalancing) throw Object.assign(new Error('rejoin'), { type: 'REBALANCE_IN_PROGRESS' });
      },
      leave() {
        cluster.hasMember = false;
      },
      fetch: () => new Promise((resolve) => cluster.fetches.push(() => resolve([]))),
      getNodeIds() {
        if (runner.running) return cluster.brokers;
        cluster.lateFetchers += 1;
        throw new Error('a fetcher that starts after the stop would block the event loop');
      },
    },
  });
  consumer.run = () => runner.start();
  consumer.disconnect = async () => {
    await runner.stop();
    consumer.emit(consumer.events.STOP, {});
  };
  const client = onKafkaJs(consumer);
  client.read(['t'], {}, {});
  await until(() => cluster.fetches.length === 2);
  return { client, cluster };
}

/** Closes the client while its fetches end one by one, and returns how many that took. */
async function close(client, cluster) {
  let isClosed = false;
  let ended = 0;
  const closing = client.close().finally(() => {
    isClosed = true;
  });
  await settle();
  await until(() => {
    if (cluster.fetches.length > 0) {
      cluster.fetches.shift()();
      ended += 1;
    }
    return isClosed;
  });
  await closing;
  return ended;
}

suite('closing KafkaJS', () => {
  it('waits for no further fetch while the brokers stay the same', async () => {
    const { client, cluster } = await fetchingClient();
    cluster.fetches.shift()();
    await settle();
    assert.deepEqual([await close(client, cluster), cluster.hasMember], [2, false]);
  });

  it('waits for no further fetch during a rebalance', async () => {
    const { client, cluster } = await fetchingClient();
    cluster.isRebalancing = true;
    cluster.fetches.shift()();
    await settle();
    assert.deepEqual([await close(client, cluster), cluster.isRebalancing, cluster.hasMember], [1, false, false]);
  });

  it('leaves no fetcher behind if a broker has just gone', async () => {
    const { client, cluster } = await fetchingClient();
    cluster.brokers = [2];
    cluster.fetches.shift()();
    await settle();
    await close(client, cluster);
    assert.deepEqual([cluster.lateFetchers, cluster.hasMember], [0, false]);
  });

  it('is awaited by consume even if it takes two idle fetches', async () => {
    const consumer = new FakeKafkaJs();
    consumer.disconnect = async () => {
      await sleep(2 * 5000); // the default of maxWaitTimeInMs
      consumer.isClosed = true;
    };
    const stop = start(newInbox(), () => consumer);
    await until(() => consumer.eachBatch);
    await stop();
    assert.equal(consumer.isClosed, true);
  });

  it('ends a second time, as after a late commit', async () => {
    const { client, cluster } = await fetchingClient();
    await close(client, cluster);
    assert.equal(await close(client, cluster), 0);
  });
});
