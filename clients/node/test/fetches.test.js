// What consume fetches and commits: blocked partitions, transactions, leader epochs and missing topics.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { UserError } from '@platformatic/kafka';
import protocolErrors from 'kafkajs/src/protocol/error.js';
import { FakeKafkaJs, heldEffect, newInbox, record, start, startedBacklog, untilApplied, write } from './consumers.js';
import { logged, stub, suite, until } from './support.js';

const MB = 2 ** 20;
const MEGABYTE = Buffer.alloc(MB);
const MARKER = 0x30;

const large = (partition, count) =>
  Array.from({ length: count }, (_, offset) => ({ ...record(partition, offset), value: MEGABYTE }));
const batch = (offset, more) => ({
  firstOffset: BigInt(offset),
  partitionLeaderEpoch: 0,
  attributes: 0,
  records: [record(0, offset)],
  ...more,
});

/** A consumer of Platformatic whose fetches are sent by the test. */
function platformatic() {
  let answer;
  const client = stub([], []);
  const { stream } = client;
  Object.assign(client, {
    commits: [],
    commit: async ({ offsets }) => {
      client.commits.push(...offsets.map(({ offset, leaderEpoch }) => [offset, leaderEpoch]));
    },
    fetch(request, callback) {
      client.asked = request.topics.flatMap(({ partitions }) => partitions);
      callback(null, { responses: [{ topicId: 'id', partitions: [answer] }] });
    },

    async heartbeat() {
      client.emit('consumer:heartbeat:end');
      await new Promise(setImmediate);
    },

    /** Fetches as the stream does, with this answer for partition 0.  Returns the partitions that the broker was asked for. */
    async poll(records = [], partitions = [0, 1]) {
      await until(client.hasStarted);
      answer = { partitionIndex: 0, records };
      client.asked = [];
      client.emit('client:metadata', { topics: new Map([['t', { id: 'id', partitionsCount: 2 }]]) });
      const topics = partitions.map((partition) => ({
        topicId: 'id',
        partitions: [{ partition, partitionMaxBytes: 10 * MB }],
      }));
      await new Promise((resolve) => {
        client.fetch({ topics }, resolve);
      });
      for (const one of records) {
        stream.offsetsToFetch.set('t:0', one.firstOffset + 1n);
        if (one.attributes !== MARKER) one.records.forEach((each) => stream.push(each));
      }
      return client.asked;
    },
  });
  return client;
}

suite('the read-ahead', () => {
  /** Partition 0 waits for a dead service, until it is repaired. */
  function blockedInbox() {
    const service = { isDown: true };
    service.inbox = newInbox((tx, message) => {
      if (message.partition !== 0) return write(tx, message);
      if (service.isDown) throw new TypeError('fetch failed');
      return tx.query('SELECT');
    });
    return service;
  }

  function backlogOf(concurrency, megabytes) {
    const backlog = startedBacklog(concurrency, megabytes.length);
    megabytes.forEach((count, partition) => large(partition, count).forEach((one) => backlog.add(one)));
    return backlog;
  }

  it('has one limit for all partitions, even if they are blocked', () => {
    const backlog = backlogOf(1, [...Array(48).fill(1), 0]);
    backlog.assignedPartitions().forEach((partition) => {
      partition.due = Infinity;
    });
    assert.deepEqual([backlog.partitionsToPause().length, backlog.isFull()], [48, false]);
    large(48, 17).forEach((one) => backlog.add(one));
    assert.equal(backlog.isFull(), true);
  });

  it('goes on beside an effect that hangs', async (test) => {
    const held = heldEffect();
    const client = new FakeKafkaJs();
    start(
      newInbox((tx, message) => (message.partition === 0 ? held.effect(tx, { value: 'held' }) : write(tx, message))),
      () => client,
      { concurrency: 2 },
    );
    await client.deliverRecords(0, large(0, 40));
    await until(() => held.letGo);
    const now = performance.now.bind(performance);
    test.mock.method(performance, 'now', () => now() + 10_000);
    await Promise.all([client.deliver(1, [0]), untilApplied('1/0')]);
    held.letGo();
  });

  it('of KafkaJS pauses a blocked partition, and the others go on', async () => {
    const service = blockedInbox();
    const paused = new Set();
    const client = Object.assign(new FakeKafkaJs(), {
      pause: ([
        {
          partitions: [partition],
        },
      ]) => paused.add(partition),
      resume: ([
        {
          partitions: [partition],
        },
      ]) => paused.delete(partition),
    });
    const pausedAtFetch = async () => {
      await client.fetch();
      return [...paused].join();
    };
    start(service.inbox, () => client);
    await client.deliverRecords(0, large(0, 40));
    await until(async () => (await pausedAtFetch()) === '0');
    await Promise.all([client.deliver(1, [0]), untilApplied('1/0')]);
    service.isDown = false;
    await until(async () => (await pausedAtFetch()) === '');
  });

  it('of Platformatic leaves out a blocked partition, and the others go on', async () => {
    const service = blockedInbox();
    const client = platformatic();
    const asked = async () =>
      (await client.poll())
        .map(({ partition }) => partition)
        .sort()
        .join();
    start(service.inbox, () => client);
    client.deliver(...large(0, 40), record(1, 0));
    await untilApplied('1/0');
    await until(async () => (await asked()) === '1');
    await until(async () => (await client.poll([], [0])).length === 0);
    service.isDown = false;
    await until(async () => (await asked()) === '0,1');
  });

  it('of Platformatic lets no partition fill a fetch, or always come first', async () => {
    const client = platformatic();
    start(newInbox(), () => client);
    const firsts = [(await client.poll())[0], (await client.poll())[0]];
    assert.deepEqual(firsts, [
      { partition: 0, partitionMaxBytes: MB },
      { partition: 1, partitionMaxBytes: MB },
    ]);
  });
});

suite('after a transactional producer', () => {
  const marker = (offset, more) => batch(offset, { attributes: MARKER, ...more });

  it('KafkaJS commits no position while a record before it is open', async () => {
    const held = heldEffect();
    const client = new FakeKafkaJs();
    const stop = start(newInbox(held.effect), () => client);
    await client.deliver(0, [0], 5);
    await client.deliver(1, [], 3);
    await until(() => held.letGo && client.committed[1]);
    assert.deepEqual(client.committed, { 1: 4 });
    held.letGo();
    await untilApplied('0/0');
    await stop();
    assert.deepEqual([client.committed, logged], [{ 0: 6, 1: 4 }, []]);
  });

  it('Platformatic passes markers that follow no record', async () => {
    const client = platformatic();
    const stop = start(newInbox(), () => client);
    await client.poll([marker(5)]);
    await client.heartbeat();
    await stop();
    assert.deepEqual([client.commits, logged], [[[6n, 0]], []]);
  });

  it('Platformatic commits no position of an earlier assignment', async () => {
    const client = platformatic();
    const stop = start(newInbox(), () => client);
    await client.poll([marker(5)]);
    client.assignments = [{ topic: 't', partitions: [1] }];
    client.emit('consumer:group:join');
    client.assignments = [{ topic: 't', partitions: [0] }];
    await client.heartbeat();
    await stop();
    assert.deepEqual(client.commits, []);
  });

  it('Platformatic commits no position while its stream has a record before it', async () => {
    const client = platformatic();
    const held = heldEffect();
    start(
      newInbox((tx, message) => (message.partition === 0 ? held.effect : write)(tx, message)),
      () => client,
      { concurrency: 2 },
    );
    await client.poll([marker(0)]);
    client.stream.offsetsToFetch.set('t:0', 3n);
    client.stream.push(record(0, 1));
    await client.heartbeat();
    client.stream.push(record(1, 7));
    await until(() => held.letGo && client.commits.length > 0);
    assert.deepEqual(client.commits, [[8n, -1]]);
    held.letGo();
  });
});

suite('a commit of Platformatic', () => {
  it('has the leader epoch of the last record that is done', async () => {
    const client = platformatic();
    const held = heldEffect();
    const stop = start(
      newInbox((tx, message) => (message.offset === 0n ? write : held.effect)(tx, message)),
      () => client,
    );
    await client.poll([batch(0, { partitionLeaderEpoch: 3 }), batch(1, { partitionLeaderEpoch: 4 })]);
    await until(() => held.letGo && client.commits.length > 0);
    held.letGo();
    await untilApplied('0/1');
    await stop();
    assert.deepEqual(client.commits, [
      [1n, 3],
      [2n, 4],
    ]);
  });
});

suite('a missing topic', () => {
  const clients = {
    KafkaJS: (exists) =>
      Object.assign(new FakeKafkaJs(), {
        async subscribe({ topics }) {
          if (!topics.every(exists)) throw protocolErrors.createErrorFromCode(3);
        },
      }),
    Platformatic: (exists) =>
      Object.assign(stub([], []), {
        groupId: 'g',
        async metadata({ topics }) {
          if (!topics.every(exists)) throw new UserError('Unknown topic.');
          return { id: 'cluster', brokers: new Map() };
        },
        async consume() {
          this.emit('consumer:group:join');
          return this.stream;
        },
      }),
  };

  for (const [name, create] of Object.entries(clients)) {
    it(`is named once, and keeps ${name} waiting until it exists`, async () => {
      const inbox = newInbox();
      const existing = ['t'];
      let count = 0;
      start(
        inbox,
        () => {
          count += 1;
          return create((topic) => existing.includes(topic));
        },
        { topics: ['t', 'misspelt'] },
      );
      await until(() => count > 2 || inbox.status().state === 'working');
      assert.equal(inbox.status().state, 'waiting_for_kafka');
      existing.push('misspelt');
      await until(() => inbox.status().state === 'working');
      assert.deepEqual(logged, ['idem: Kafka: waiting for topics that do not exist: misspelt']);
    });
  }
});
