// consume on fake clients: rebalances, failures of a client, the stop and requeued letters.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { Consumer } from '@platformatic/kafka';
import kafkajs from 'kafkajs';
import BrokerPool from 'kafkajs/src/cluster/brokerPool.js';
import pg from 'pg';
import { createIdem, fromPg } from '../dist/index.js';
import { applied, FakeKafkaJs, heldEffect, newInbox, pool, record, start, untilApplied, write } from './consumers.js';
import { stacks } from './stacks.js';
import { logged, logger, rows, stub, suite, until, value } from './support.js';

suite('a rebalance', () => {
  /** A member that is in the effect of 0/0, and has 0/1 waiting. */
  async function busyMember() {
    const held = heldEffect();
    const client = new FakeKafkaJs();
    const clients = [client];
    const stop = start(newInbox(held.effect), () => clients.pop() ?? new FakeKafkaJs());
    await client.deliver(0, [0, 1]);
    await until(() => held.letGo);
    return { client, stop, letGo: held.letGo };
  }

  it('loses nothing to a fetch that is under way, if the partition is kept', async () => {
    const { client, stop, letGo } = await busyMember();
    client.join([0]);
    await client.deliver(0, [2]);
    letGo();
    await untilApplied('0/2');
    await stop();
    assert.deepEqual([await applied(), client.committed], [['0/0', '0/1', '0/2'], { 0: 3 }]);
  });

  it('leaves a revoked partition to its new owner', async () => {
    const held = heldEffect();
    const committed = [];
    const client = stub([record(0, 0), record(0, 1), record(1, 0), record(1, 1), record(1, 2)], committed);
    const stop = start(newInbox(held.effect), () => client);
    await until(() => held.letGo);
    client.assignments = [{ topic: 't', partitions: [1] }];
    client.emit('consumer:group:join');
    held.letGo();
    await untilApplied('1/2');
    await stop();
    assert.deepEqual([await applied(), Object.fromEntries(committed)], [['0/0', '1/0', '1/1', '1/2'], { 1: 3n }]);
  });

  it("drops its messages after an eviction, and does not move the group's offset back", async () => {
    const { client, stop, letGo } = await busyMember();
    client.join([0, 1], 'another');
    await client.deliver(1, [0]);
    letGo();
    await untilApplied('1/0');
    await stop();
    assert.deepEqual([await applied(), client.committed], [['0/0', '1/0'], { 1: 1 }]);
  });
});

suite('a client', () => {
  it('may skip offsets without an alarm, and commits past a last marker', async () => {
    const client = new FakeKafkaJs();
    const stop = start(newInbox(), () => client);
    await client.deliver(0, [3, 9], 10);
    await untilApplied('0/9');
    await stop();
    assert.deepEqual([client.committed, logged], [{ 0: 11 }, []]);
  });

  it('commits an offset that is reached during a commit', async () => {
    const client = new FakeKafkaJs();
    const commit = client.commitOffsets.bind(client);
    client.commitOffsets = async (offsets) => {
      client.commitOffsets = commit;
      await client.deliver(0, [], 1); // a marker
      await commit(offsets);
    };
    const stop = start(newInbox(), () => client);
    await client.deliver(0, [0]);
    await until(() => client.committed[0]);
    await stop();
    assert.deepEqual(client.committed, { 0: 2 });
  });

  it('of KafkaJS closes a broker that its pool has dropped', async () => {
    const brokerPool = new BrokerPool({ logger: { namespace: () => logger } });
    const coordinator = {
      isConnected: () => true,
      disconnect: async () => {
        coordinator.isClosed = true;
      },
    };
    brokerPool.brokers[1] = coordinator;
    const client = Object.assign(new FakeKafkaJs(), {
      connect: () => brokerPool.findBroker({ nodeId: 1 }),
      disconnect: () => brokerPool.disconnect(),
    });
    const stop = start(newInbox(), () => client);
    await until(() => client.eachBatch);
    delete brokerPool.brokers[1];
    await stop();
    assert.equal(coordinator.isClosed, true);
  });

  it('is replaced if its commits keep failing', async () => {
    const committed = [];
    const failing = Object.assign(stub([record(0, 0)], []), {
      commit: () => Promise.reject(new Error('not the coordinator')),
    });
    const clients = [failing, stub([record(0, 0)], committed)];
    start(newInbox(), () => clients.shift());
    await until(() => committed.length > 0);
    assert.deepEqual([await applied(), committed], [['0/0'], [[0, 1n]]]);
  });

  it('of KafkaJS is replaced when a commit has used up its retries, and stays disconnected', async () => {
    const first = new FakeKafkaJs();
    const clients = [first, new FakeKafkaJs()];
    const commits = [];
    first.commitOffsets = () =>
      new Promise((resolve, reject) => {
        commits.push({ resolve, reject });
      });
    start(newInbox(), () => clients.shift());
    await first.deliver(0, [0]);
    await until(() => commits.length > 0);
    commits[0].reject(new kafkajs.KafkaJSNumberOfRetriesExceeded(new Error('not the coordinator'), {}));
    await until(() => first.isClosed);

    first.isClosed = false; // by a retry of the last commit
    commits[1].resolve();
    await until(() => clients.length === 0);
    assert.equal(first.isClosed, true);
  });

  it('of Platformatic is replaced when a topic has more partitions', async () => {
    const first = stub([], []);
    const clients = [first, stub([record(1, 0)], [])];
    start(newInbox(), () => clients.shift());
    await until(() => first.listenerCount('client:metadata') > 0);
    for (const partitionsCount of [1, 2])
      first.emit('client:metadata', { topics: new Map([['t', { partitionsCount }]]) });
    await untilApplied('1/0');
    assert.deepEqual(logged, ['idem: Kafka: t has new partitions; taking a new client']);
  });

  it('of Platformatic loses its connections if it cannot leave', async () => {
    const { connections } = new Consumer({ clientId: 'c', groupId: 'g', bootstrapBrokers: ['127.0.0.1:1'] }); // it never connects
    const client = Object.assign(stub([], []), {
      connections,
      close: () => Promise.reject(new Error('not the coordinator')),
    });
    const stop = start(newInbox(), () => client);
    await until(() => client.listenerCount('error') > 0);
    await stop();
    await assert.rejects(connections.get(null), /pool is closed/);
  });
});

suite('a stop', () => {
  it('frees the pool of each library from an effect that hangs', async () => {
    await Promise.all(
      Object.entries(stacks).map(async ([name, open]) => {
        const own = new pg.Pool();
        const stack = await open(own);
        const committed = [];
        let letGo;
        let late;
        const inbox = createIdem(stack.database, { logger }).inbox(name, async (tx) => {
          await stack.write(tx, '0', 'early');
          late = new Promise((resolve) => {
            letGo = resolve;
          }).then(() => stack.write(tx, '1', 'late'));
          await late;
        });
        const stop = start(inbox, () => stub([record(0, 0)], committed));
        await until(() => letGo);
        await stop();
        const borrowed = own.totalCount - own.idleCount;
        letGo();
        await assert.rejects(late);
        await own.end();
        assert.deepEqual([borrowed, committed], [0, []], name);
      }),
    );
    await until(() => logged.length >= Object.keys(stacks).length);
    assert.deepEqual(
      [await applied(), logged.filter((line) => !line.includes('has stopped in a transaction'))],
      [[], []],
    );
  });
});

suite('consume takes the requeued letters', () => {
  const requeue = (id, topic, offset, type) =>
    rows(
      `SELECT inbox_fail('c', $2, 0, $3, 'bug', $1::bytea, value => $1::bytea,
    headers => ARRAY['ce_type', $4]::bytea[], max_attempts => 1), inbox_requeue('c', $5::text)`,
      id,
      topic,
      offset,
      type,
      id,
    );
  const states = () => value('SELECT ARRAY(SELECT state::text FROM idem.dead_letter ORDER BY kafka_offset)');

  it('of its topic and type, and others do not block them', async () => {
    await requeue('other topic', 'a', 0, 'paid');
    await requeue('other type', 't', 1, 'refunded');
    await requeue('own', 't', 2, 'paid');
    const committed = [];
    const stop = start(newInbox(write, { eventType: 'paid' }), () => stub([], committed));
    await untilApplied('own');
    await stop();
    assert.deepEqual([await applied(), await states(), committed], [['own'], ['requeued', 'requeued', 'applied'], []]);
    assert.match(logged.join('\n'), /^idem: event "other type" from t\/0\/1 has another ce_type.*$/);
  });

  it('of the topics that a pattern has been assigned', async () => {
    await requeue('other topic', 'a', 0, 'paid');
    await requeue('own', 't', 1, 'paid');
    start(newInbox(), () => new FakeKafkaJs(), { topics: [/^t/] });
    await untilApplied('own');
    assert.deepEqual(await states(), ['requeued', 'applied']);
  });
});

const REFUSED = 99; // the offset of a client that never gets to read
const clientsInGroup = {
  KafkaJS: (groupId, cluster, offset) =>
    Object.assign(new FakeKafkaJs(), {
      async run({ eachBatch }) {
        this.eachBatch = eachBatch;
        this.join([0], offset, { groupId, leaderId: cluster });
        if (offset !== REFUSED) this.deliver(0, [offset]);
      },
    }),
  Platformatic: (groupId, cluster, offset) =>
    Object.assign(stub([record(0, offset)], []), {
      groupId,
      metadata: async () => ({ id: 'copied', brokers: new Map([[1, { host: cluster, port: 9092 }]]) }),
    }),
};

for (const [name, client] of Object.entries(clientsInGroup)) {
  suite(`a group of ${name}`, () => {
    const another = () => createIdem(fromPg(pool), { logger }).inbox('another', write);

    it('refuses an inbox of another name or other types, until the first has stopped', async () => {
      const stop = start(newInbox(), () => client('g', 'east', 0));
      await untilApplied('0/0');
      for (const inbox of [another(), newInbox({ paid: write })]) {
        await assert.rejects(
          inbox.consume(() => client('g', 'east', REFUSED), { topics: ['t'] }),
          /another inbox already reads/,
        );
      }
      await stop();
      start(another(), () => client('g', 'east', 2));
      await untilApplied('0/2');
      assert.deepEqual(await applied(), ['0/0', '0/2']);
    });

    it('allows the same inbox twice, and others in another group or cluster', async () => {
      const members = [
        [newInbox(), 'g', 'east'],
        [newInbox(), 'g', 'east'],
        [another(), 'h', 'east'],
        [another(), 'g', 'west'],
      ];
      for (const [offset, [inbox, group, cluster]] of members.entries()) {
        start(inbox, () => client(group, cluster, offset));
        await untilApplied(`0/${offset}`);
      }
      assert.equal(logged.filter((line) => line.includes('unless they are on different clusters')).length, 1);
    });
  });
}
