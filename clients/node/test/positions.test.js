// consume and its positions in the database: what it does when the database or Kafka has forgotten something.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { setImmediate as settle } from 'node:timers/promises';
import { Positions } from '../dist/inbox/positions.js';
import { createIdem, fromPg } from '../dist/index.js';
import { Broker, clients, MARKER } from './brokers.js';
import { asOwner } from './calls.js';
import { applied, FakeKafkaJs, heldEffect, newInbox, pool, record, start, untilApplied, write } from './consumers.js';
import { stacks } from './stacks.js';
import { logged, logger, newPool, rows, stub, suite, until, value } from './support.js';

const EMIT = "SELECT outbox_emit('invoices', 'k', 'issued', '{}')";
/** It gives the table a new file, as a restore does. */
const CHANGE_MARK = 'CLUSTER idem.inbox_position USING inbox_position_pkey';

const position = async () =>
  (
    await rows(`SELECT next_offset::integer, last_offset::integer, convert_from(last_record, 'UTF8')
      FROM idem.inbox_position WHERE kafka_partition = 0`)
  )[0];
const untilStored = (offset) => until(async () => (await position())?.[0] === offset);
const letters = () => value('SELECT ARRAY(SELECT error FROM idem.dead_letter ORDER BY kafka_offset)');
const emitting = async (tx, message) => {
  await write(tx, message);
  if (String(message.value) === 'emits') await tx.query(EMIT);
};

/** The database loses these effects of partition 0, whose position goes back to the offset, and gets another mark. */
function failOver(offset, ...names) {
  const lost = `unnest('{${names}}'::text[])`;
  return asOwner(`${CHANGE_MARK};
    DELETE FROM effect WHERE ref IN (SELECT ${lost});
    DELETE FROM idem.inbox WHERE event_id IN (SELECT idem.valid_inbox_id(convert_to(${lost}, 'UTF8')));
    UPDATE idem.inbox_position SET next_offset = ${offset}, last_offset = NULL, last_record = NULL
    WHERE kafka_partition = 0`);
}

/** An inbox whose statements go through intercept, which gets the name of idem's function. */
function intercepted(intercept, effect = write) {
  const real = fromPg(pool);
  const query = async (tx, strings, values) =>
    intercept(/inbox_\w+|idem_begin_messages/.exec(strings.join())?.[0], tx, () => real.query(tx, strings, values));
  return createIdem({ ...real, query }, { logger }).inbox('c', effect);
}

/** Runs the body while a session holds these locks. */
async function whileLocked(statement, body) {
  const session = await pool.connect();
  try {
    await session.query('BEGIN');
    await session.query('SELECT as_owner($1)', [statement]);
    await body();
  } finally {
    session.release(true);
  }
}

for (const [name, create] of Object.entries(clients)) {
  const member = (broker, inbox = newInbox(emitting), options = {}) => start(inbox, () => create(broker), options);

  /** A broker whose records a member has applied, before it stopped. */
  async function consumed(names) {
    const broker = new Broker();
    broker.send(names);
    const stop = member(broker);
    await untilApplied(names.split(' ').at(-1));
    await stop();
    broker.commits.length = 0;
    return broker;
  }

  suite(`the positions of ${name}`, () => {
    it('are stored at a stop, and replace offsets that have expired', async () => {
      const broker = await consumed('a b');
      assert.deepEqual(await position(), [2, 1, '1001 b']);
      await asOwner('DELETE FROM idem.inbox');
      broker.committed = [];
      broker.send('c');
      const stop = member(broker);
      await untilApplied('c');
      await stop();
      assert.deepEqual([await applied(), await letters(), broker.commits, logged], [['a', 'b', 'c'], [], [3], []]);
    });

    it('have lost effects redone before newer ones, but not those that emit', async () => {
      const broker = await consumed('a b emits c');
      await failOver(1, 'b', 'emits', 'c');
      broker.send('d');
      member(broker, undefined, { batchSize: 10 });
      await untilApplied('d');
      assert.deepEqual(await applied(), ['a', 'b', 'c', 'd']);
      assert.deepEqual(await rows('SELECT left(error, 6), attempts FROM idem.dead_letter'), [['ID010:', 1]]);
      assert.equal(logged[0], "idem: t/0: starting at offset 1 instead of the group's offset 4");
    });

    it('notice a failover at the next message, which then waits for the redo', async () => {
      const broker = new Broker();
      let isIdleCheckBlind = false;
      const inbox = intercepted(
        (called, tx, send) => (isIdleCheckBlind && called === 'inbox_server' ? [{ topic: null }] : send()),
        emitting,
      );
      broker.send('a b');
      member(broker, inbox);
      await untilStored(2);
      isIdleCheckBlind = true;
      await failOver(1, 'b');
      broker.send('emits');
      await untilApplied('emits');
      const attempts = await rows('SELECT FROM idem.inbox_attempt');
      assert.deepEqual([await applied(), await letters(), attempts], [['a', 'b', 'emits'], [], []]);
    });

    it('make a dead letter of deleted records, after those that were fetched have been applied', async () => {
      const broker = new Broker();
      const held = heldEffect();
      broker.send('a b');
      member(broker, newInbox(held.effect));
      await until(() => held.letGo);
      broker.send('c d e');
      broker.oldest[0] = 4;
      broker.fetched.length = 0;
      await until(() => broker.fetched.length > 0);
      held.letGo();
      await untilApplied('e');
      assert.deepEqual([await applied(), broker.commits.filter((offset) => offset < 0)], [['a', 'b', 'e'], []]);
      assert.match((await letters()).join('\n'), /^Lost: Kafka has deleted offsets 2 to 3 .*$/);
    });

    it('notice records that Kafka has replaced, and start at the oldest', async () => {
      const broker = await consumed('a b c');
      broker.names[0] = ['a', 'd', 'e', 'f'];
      member(broker);
      await untilApplied('f');
      assert.deepEqual([await applied(), broker.commits[0]], [['a', 'b', 'c', 'd', 'e', 'f'], 0]);
      assert.match((await letters()).join('\n'), /^Lost: Kafka no longer has .* up to offset 2,.*$/);
    });

    it('do not skip the records of a new topic that has a marker at the last offset', async () => {
      const broker = await consumed('a b');
      broker.names[0] = ['c', MARKER, 'd'];
      broker.committed = [];
      member(broker);
      await untilApplied('d');
      assert.deepEqual([await applied(), (await letters()).length], [['a', 'b', 'c', 'd'], 1]);
    });

    it('go on if compaction has removed the last record, and pass a marker', async () => {
      const broker = await consumed('a b');
      broker.names[0] = ['a', '', 'c'];
      member(broker);
      await untilApplied('c');
      broker.send(MARKER);
      await untilStored(4);
      assert.deepEqual([await applied(), await position(), logged], [['a', 'b', 'c'], [4, 2, '1002 c'], []]);
    });

    it("keep a redo through a rebalance, and start a partition that comes back at the group's offset", async () => {
      const broker = await consumed('a b c');
      broker.fetched.length = 0;
      const held = heldEffect();
      let starts = 0;
      const inbox = intercepted((called, tx, send) => {
        if (called === 'inbox_start') starts += 1;
        return send();
      }, held.effect);
      await failOver(1, 'b', 'c');
      member(broker, inbox);
      await until(() => held.letGo && starts === 2);
      await until(() => broker.fetched.includes(3));
      broker.fetched.length = 0;
      broker.committed[0] = 0; // which a partition that stays does not look at
      await broker.rebalance([0]);
      const before = broker.fetched.length;
      await until(() => broker.fetched.length > before + 1);
      await broker.rebalance([1]);
      await until(() => starts === 3);
      assert.deepEqual(
        broker.fetched.filter((offset) => offset !== 3),
        [],
      );
      broker.send('d');
      broker.committed[0] = 4; // by the other member
      await asOwner('UPDATE idem.inbox_position SET next_offset = 4, redo_until = 0 WHERE kafka_partition = 0');
      broker.send('e');
      await broker.rebalance([0]);
      await until(() => starts === 4);
      held.letGo();
      await untilApplied('e');
      assert.deepEqual([await applied(), broker.clients], [['a', 'b', 'e'], 2]);
    });

    it('keep a partition unread until it can start, and hold up no other', async () => {
      const broker = await consumed('a');
      const { offsetAt } = broker;
      broker.send('b');
      broker.send('other', 1);
      broker.fetched.length = 0;
      const inbox = newInbox();
      await whileLocked('SELECT FROM idem.inbox_position WHERE kafka_partition = 0 FOR UPDATE', async () => {
        broker.offsetAt = (partition, timestamp) => {
          if (Number(timestamp) !== -1) return offsetAt.call(broker, partition, timestamp);
          broker.offsetAt = offsetAt;
          throw new Error('no leader');
        };
        member(broker, inbox);
        await untilApplied('other');
        await until(() => logged.length > 1);
        assert.deepEqual([broker.fetched, inbox.status().state], [[], 'retrying']);
      });
      await untilApplied('b');
      assert.deepEqual(logged.slice(0, 2), [
        'idem: t/0: Kafka: no leader; trying again',
        'idem: the start of t/0: waits for another transaction; trying again',
      ]);
      assert.deepEqual([inbox.status().state, broker.clients], ['working', 2]);
    });
  });
}

suite('a member', () => {
  it('that is idle notices a failover, waits in a copy, and checks what it had not committed', async (t) => {
    const broker = new Broker();
    const inbox = newInbox(emitting);
    broker.commit = () => {};
    broker.send('a emits b');
    start(inbox, () => clients.KafkaJS(broker));
    await untilApplied('b');
    await untilStored(3);
    t.after(() => asOwner("DELETE FROM idem.paused; INSERT INTO idem.paused (reason) VALUES ('tests')"));
    await asOwner("UPDATE idem.paused SET reason = 'restored copy'");
    await failOver(0, 'a', 'emits', 'b');
    await until(() => inbox.status().state === 'waiting_in_copy');
    assert.deepEqual([await applied(), broker.clients], [[], 1]);
    await asOwner('SELECT idem_resume()');
    await untilApplied('b');
    assert.deepEqual([await applied(), (await letters()).length], [['a', 'b'], 1]);
  });

  it('counts no attempt on another server', async () => {
    const broker = new Broker();
    let isBlind = false;
    const inbox = intercepted(
      (called, tx, send) => (isBlind && called === 'inbox_server' ? [{ topic: null }] : send()),
      async (tx, message) => {
        if (isBlind) return write(tx, message);
        isBlind = true;
        await asOwner(CHANGE_MARK);
        throw new SyntaxError('which would make a dead letter at once');
      },
    );
    broker.send('a');
    start(inbox, () => clients.KafkaJS(broker));
    await until(async () => (await applied()).length + (await letters()).length > 0);
    assert.deepEqual([await applied(), await letters()], [['a'], []]);
  });

  it('commits while it cannot store, and then stores how far it had come in a partition that it has lost', async () => {
    const client = new FakeKafkaJs();
    start(newInbox(), () => client);
    await client.deliver(0, [], 0);
    await untilStored(1);
    await whileLocked('SELECT FROM idem.inbox_position FOR UPDATE', async () => {
      await client.deliver(0, [1], 2);
      await until(() => client.committed[0] === 3 && logged.length > 0);
      client.join([1]);
    });
    await untilStored(3);
    assert.deepEqual([await position(), logged[0]], [[3, 1, '-1 0/1'], 'idem: c could not store its positions: 55P03']);
  });

  it('stores at once when it loses a partition', async (t) => {
    const client = new FakeKafkaJs();
    const stores = t.mock.method(Positions.prototype, 'store');
    start(newInbox(), () => client);
    await client.deliver(0, [], 0);
    await untilStored(1);
    await Promise.all(stores.mock.calls.map(({ result }) => result));
    await settle();
    stores.mock.resetCalls();
    client.join([1]);
    await settle();
    assert.equal(stores.mock.callCount(), 1);
  });

  it('stores the first 255 bytes of a long id, and counts a dead letter as done', async () => {
    const client = new FakeKafkaJs();
    const stop = start(newInbox(), () => client);
    await client.deliverRecords(0, [{ ...record(0, 0), timestamp: '7', headers: { ce_id: ['x', 'y'.repeat(300)] } }]);
    await until(() => logged.length > 0);
    await stop();
    assert.deepEqual(await position(), [1, 0, `7 ${'y'.repeat(255)}`]);
  });

  it('sends only the check for letters while it is idle, and no further statement for a message', async () => {
    const calls = [];
    const client = new FakeKafkaJs();
    start(
      intercepted((called, tx, send) => send().finally(() => called && calls.push(called))),
      () => client,
    );
    await client.deliver(0, [0]);
    await until(() => calls.includes('inbox_advance'));
    const busy = calls.splice(0).filter((called) => called !== 'inbox_server');
    await until(() => calls.length >= 2);
    assert.deepEqual(
      [busy.sort(), calls.slice(0, 2)],
      [
        ['idem_begin_messages', 'inbox_advance', 'inbox_copy_reason', 'inbox_start', 'inbox_start'],
        ['inbox_server', 'inbox_server'],
      ],
    );
  });

  it('of KafkaJS drops a batch that was fetched before its partition started again', async () => {
    const client = new FakeKafkaJs();
    start(newInbox(), () => client);
    await client.deliver(0, [0]);
    await untilApplied('0/0');
    client.join([0], 'another');
    await client.deliver(0, [0]); // its last record, which it reads again
    const batch = { topic: 't', partition: 0, fetchedOffset: '2', messages: [record(0, 2)], lastOffset: () => '2' };
    await client.eachBatch({ batch, isRunning: () => true });
    await client.deliver(0, [1, 2]);
    await untilApplied('0/2');
    assert.deepEqual(await applied(), ['0/0', '0/1', '0/2']);
  });

  it("of Platformatic drops what its stream still has from before a partition's new start", async () => {
    const held = heldEffect();
    const large = { ...record(1, 0), value: Buffer.alloc(2 ** 21) }; // so the stream keeps what follows
    const client = stub([large, record(0, 1)], []);
    start(
      newInbox((tx, message) => held.effect(tx, { value: message.eventId })),
      () => client,
    );
    await until(() => held.letGo);
    for (const partitions of [[1], [0, 1]]) {
      client.assignments = [{ topic: 't', partitions }];
      client.emit('consumer:group:join');
    }
    client.stream.offsetsToFetch.delete('t:0');
    client.deliver(record(0, 0), record(0, 1));
    await rows('SELECT pg_sleep(0.3)'); // a start that does not wait would come now
    held.letGo();
    await untilApplied('0/1');
    assert.deepEqual(await applied(), ['1/0', '0/0', '0/1']);
  });
});

suite('the refusal of a redone effect at COMMIT', () => {
  for (const [name, open] of Object.entries(stacks)) {
    const own = newPool();
    it(`makes a dead letter at once with ${name}, also after a requeue`, async () => {
      const stack = await open(own);
      const broker = new Broker();
      const inbox = createIdem(stack.database, { logger }).inbox('c', (tx) => stack.execute(tx, EMIT));
      await rows("SELECT inbox_start('c', 'g', 't', 0, 0, 0, 0)");
      await failOver(0);
      broker.send('emits');
      broker.committed[0] = 1;
      const stop = start(inbox, () => clients.KafkaJS(broker));
      await until(() => logged.length > 1);
      await stop();
      await rows("SELECT inbox_requeue('c', reason => 'no evidence')");
      await inbox.handleRequeued();
      assert.deepEqual(
        [
          logged.slice(1).map((line) => line.split('\n')[0]),
          await rows('SELECT state::text, left(error, 6) FROM idem.dead_letter'),
          await rows('SELECT FROM idem.outbox'),
        ],
        [Array(2).fill('idem: event "emits" from t/0/0: ID010; dead letter'), [['dead', 'ID010:']], []],
      );
    });
  }
});
