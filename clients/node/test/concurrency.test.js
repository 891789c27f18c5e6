// Partitions that do not wait for each other: the option concurrency, and locks of other transactions.

import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { it } from 'node:test';
import { createIdem, fromPg } from '../dist/index.js';
import {
  applied,
  FakeKafkaJs,
  heldEffect,
  newInbox,
  pool,
  record,
  start,
  startedBacklog,
  untilApplied,
  write,
} from './consumers.js';
import { created, logged, logger, newPool, stub, suite, until, value } from './support.js';

const smallPool = newPool({ max: 2 });
const patientPool = newPool({ options: '-c lock_timeout=1h' });

suite('concurrency', () => {
  it('applies so many partitions at once, each in order', async () => {
    const partitions = [0, 1, 2, 3];
    const committed = [];
    const client = stub(
      partitions.flatMap((partition) => [0, 1, 2].map((offset) => record(partition, offset))),
      committed,
    );
    client.assignments = [{ topic: 't', partitions }];
    const open = new Set(); // the transactions for messages and letters
    let most = 0;
    const database = fromPg(pool);
    const current = new AsyncLocalStorage();
    const transaction = (body) => current.run(body, () => database.transaction(body)).finally(() => open.delete(body));
    function query(tx, strings, values) {
      if (/idem_begin_messages|inbox_take/.test(strings.join()))
        most = Math.max(most, open.add(current.getStore()).size);
      return database.query(tx, strings, values);
    }
    const inEffects = new Set();
    const inbox = createIdem({ ...database, transaction, query }, { logger }).inbox('c', async (tx, message) => {
      inEffects.add(message.partition);
      await until(() => inEffects.size >= 3);
      await write(tx, message);
    });
    const stop = start(inbox, () => client, { concurrency: 3 });
    await until(async () => (await applied()).length === 12);
    await stop();
    const refs = await applied();
    for (const n of partitions)
      assert.deepEqual(
        refs.filter((ref) => ref.startsWith(n)),
        [`${n}/0`, `${n}/1`, `${n}/2`],
      );
    assert.deepEqual([most, Object.fromEntries(committed)], [3, { 0: 3n, 1: 3n, 2: 3n, 3: 3n }]);
  });

  it('starts no step of a partition while that of an earlier client is open', async () => {
    const held = heldEffect();
    const first = stub([record(0, 0)], []);
    const clients = [first, stub([record(0, 1), record(1, 0), record(1, 1)], [])];
    start(newInbox(held.effect), () => clients.shift(), { concurrency: 3 });
    await until(() => held.letGo);
    first.emit('error', new Error('gone'));
    await untilApplied('1/1');
    held.letGo();
    await untilApplied('0/1');
    assert.deepEqual(await applied(), ['1/0', '1/1', '0/0', '0/1']);
  });

  it('lets the other steps finish after a fault of the deployment', async () => {
    const committed = [];
    const inbox = newInbox(async (tx, message) => {
      if (message.partition === 1) await tx.query('SELECT FROM missing');
      await until(() => logged.length > 0);
      await write(tx, message);
    });
    const client = stub([record(0, 0), record(0, 1), record(1, 0)], committed);
    await assert.rejects(
      inbox.consume(() => client, { topics: ['t'], concurrency: 2 }),
      { code: '42P01' },
    );
    assert.deepEqual([await applied(), committed, inbox.status().state], [['0/0'], [[0, 1n]], 'stopped']);
  });

  it('leaves a connection of a small pool for a nested once', async () => {
    const idem = createIdem(fromPg(smallPool), { logger });
    const inbox = idem.inbox('c', async (tx, message) => {
      await idem.once('nested', 1, String(message.value), null, created);
      await write(tx, message);
    });
    start(inbox, () => stub([record(0, 0), record(1, 0)], []), { concurrency: 6 });
    await until(async () => (await applied()).length === 2);
    assert.deepEqual(logged, ['idem: the pool limits the concurrency to 1: raise its max to 7']);
  });

  it('reads ahead until each place has a partition, but not without limit', () => {
    const megabyte = Buffer.alloc(2 ** 20);
    function megabytesUntilFull(concurrency, partitionAt) {
      const backlog = startedBacklog(concurrency, 10);
      let count = 0;
      for (; count < 100 && !backlog.isFull(); count += 1)
        backlog.add({ ...record(partitionAt(count), count), value: megabyte });
      return count;
    }
    assert.equal(
      megabytesUntilFull(1, () => 0),
      1,
    );
    assert.equal(
      megabytesUntilFull(6, (count) => Math.floor(count / 10)),
      51,
    );
    assert.equal(
      megabytesUntilFull(6, () => 0),
      32,
    );
  });

  it('must be a positive integer', async () => {
    for (const concurrency of [0, 1.5, '2', null]) {
      const options = { topics: ['t'], concurrency, signal: AbortSignal.abort() };
      await assert.rejects(
        newInbox().consume(() => stub([], []), options),
        /integer above 0/,
      );
    }
  });
});

suite('a wait for another member', () => {
  for (const [name, batchSize, ordered] of [
    ['a message', 1, false],
    ['a batch', 2, false],
    ['an ordered batch', 2, true],
  ]) {
    it(`holds up only the partition of ${name}, and counts no attempt`, async (test) => {
      const frozen = await pool.connect();
      test.after(() => frozen.release(true));
      await frozen.query("BEGIN; SELECT inbox_apply('c', '0/0'::bytea)");
      const timeouts = new Set();
      const inbox = createIdem(fromPg(patientPool), { logger }).inbox(
        'c',
        async (tx, message) => {
          timeouts.add((await tx.query('SHOW lock_timeout')).rows[0].lock_timeout);
          await write(tx, message);
        },
        { maxAttempts: 1, ordered },
      );
      const client = new FakeKafkaJs();
      start(inbox, () => client, { batchSize });
      await client.deliver(0, [0, 1]);
      await client.deliver(1, [0]);
      await untilApplied('1/0');
      assert.equal(inbox.status().state, 'retrying');
      if (batchSize === 1) await until(() => logged.at(-1).includes(`(pid ${frozen.processID})`));

      await frozen.query('ROLLBACK');
      await untilApplied('0/1');
      assert.deepEqual([await applied(), [...timeouts]], [['1/0', '0/0', '0/1'], ['1h']]);
      assert.equal(await value('SELECT count(*) FROM idem.dead_letter'), '0');
      for (const line of logged)
        assert.match(line, /from t\/0\/0: waits for another transaction( \(pid \d+\))?; trying again$/);
    });
  }

  it('leaves time for the others, however long it takes', async (test) => {
    const realNow = performance.now.bind(performance);
    let skipped = 0;
    test.mock.method(performance, 'now', () => realNow() + skipped);
    let tries = 0;
    const inbox = newInbox((tx, message) => {
      if (message.partition === 2) {
        skipped += 100_000;
        return write(tx, message);
      }
      tries += 1;
      skipped += 1_000_000;
      return tx.query("SELECT fail('55P03')");
    });
    const client = stub([record(0, 0), record(1, 0), ...Array.from({ length: 20 }, (_, n) => record(2, n))], []);
    client.assignments[0].partitions.push(2);
    start(inbox, () => client);
    await untilApplied('2/19');
    assert.ok(tries < 10, `${tries} tries`);
  });

  it('is not bounded in handle', async (test) => {
    const frozen = await pool.connect();
    test.after(() => frozen.release(true));
    await frozen.query("BEGIN; SELECT inbox_apply('c', '0/0'::bytea)");
    const handling = newInbox().handleBatch([record(0, 0)]);
    await until(() => value("SELECT EXISTS (SELECT FROM pg_locks WHERE waitstart < now() - interval '400 ms')"));
    await frozen.query('COMMIT');
    assert.deepEqual([await handling, logged], [['duplicate'], []]);
  });
});
