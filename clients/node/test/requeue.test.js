// A requeue ends in consume: beside a busy key, other partitions and a blocked letter.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { createIdem, fromPg } from '../dist/index.js';
import { HeldKeys } from '../dist/inbox/held-keys.js';
import { applied, newInbox, pool, start, untilApplied, write } from './consumers.js';
import { logged, logger, nothing, rows, stub, suite, until, value } from './support.js';

const range = (length, first = 0) => Array.from({ length }, (_, n) => first + n);
const event = (partition, offset, key = 'busy') => ({
  topic: 't',
  partition,
  offset,
  key,
  value: `${partition}/${offset}`,
  headers: { ce_id: `${partition}/${offset}`, ce_type: 'paid' },
});
const valuesOf = (records) => records.map((one) => one.value);
const letterCount = async () => Number(await value('SELECT count(*) FROM idem.dead_letter'));
const requeue = () => rows("SELECT inbox_requeue('c', reason => 'repaired')");
const asOwner = (statement) => rows('SELECT as_owner($1)', statement);
const broken = () => {
  throw new RangeError('a bug');
};

/** The first record of each key becomes a dead letter, and the others are held. */
async function makeLetters(records) {
  const inbox = newInbox(broken);
  for (const one of records) await inbox.handle(one);
  logged.length = 0;
}

/** Consumes in order.  It shows how often each of idem's functions was called, the lines of INFO and the hook's errors. */
async function startConsumer(effects, { ownLogger, ...options } = {}) {
  const database = fromPg(pool);
  const member = { calls: {}, infos: [], errors: [], committed: [], openTransactions: 0 };
  const query = (tx, strings, values) => {
    const [name] = /inbox_\w+/.exec(strings.join()) ?? ['other'];
    member.calls[name] = (member.calls[name] ?? 0) + 1;
    return database.query(tx, strings, values);
  };
  const transaction = (body) => {
    member.openTransactions += 1;
    return database.transaction(body).finally(() => {
      member.openTransactions -= 1;
    });
  };
  const idem = createIdem(
    { ...database, query, transaction },
    {
      logger: ownLogger ?? { ...logger, info: (line) => member.infos.push(line) },
      onError: (error) => member.errors.push(error),
    },
  );
  const client = stub([], member.committed);
  member.deliver = client.deliver;
  member.state = () => {
    client.emit('consumer:heartbeat:end');
    return member.inbox.status().state;
  };
  member.inbox = idem.inbox('c', effects);
  member.stop = start(member.inbox, () => client, options);
  return member;
}

suite('the new messages of a key whose letters are being applied', () => {
  for (const options of [{ batchSize: 1 }, { batchSize: 10 }, { batchSize: 10, concurrency: 3 }]) {
    it(`wait in Kafka, make no more letters and take no time from them, with ${JSON.stringify(options)}`, async (t) => {
      const records = range(26).map((offset) => event(0, offset));
      const unsent = records.slice(10);
      await makeLetters(records.slice(0, 10));
      await requeue();
      let now = performance.now();
      t.mock.method(performance, 'now', () => (now += 0.001)); // so a rest of the letters ends only when the test says so
      // Two messages arrive during each of these letters, which takes longer than a turn.
      const member = await startConsumer(async (tx, message) => {
        await write(tx, message);
        if (message.offset > 0n && message.offset < 9n) {
          now += 1100;
          member.deliver(...unsent.splice(0, 2));
          await new Promise(setImmediate);
          await until(() => member.openTransactions === 1);
        }
      }, options);
      await until(() => member.infos.length > 0 || logged.length > 0);
      now += 1000; // that rest began before the partition was known to wait
      await untilApplied('0/9');
      now += 1100;
      await untilApplied('0/25');
      await member.stop();
      assert.deepEqual(
        [await applied(), await letterCount(), member.committed.at(-1)],
        [valuesOf(records), 10, [0, 26n]],
      );
      assert.deepEqual([member.infos.length, logged, member.errors, member.calls.inbox_fail], [1, [], [], undefined]);
      assert.ok(member.calls.inbox_is_draining > 1);
    });
  }

  /** The first letter is discarded, which releases one that the consumer has no effect for. */
  async function releaseForeignLetter() {
    await makeLetters([event(0, 0), { ...event(0, 1), headers: { ce_id: '0/1', ce_type: 'refunded' } }]);
    await rows("SELECT inbox_discard('c', '0/0', reason => 'test')");
  }

  it('are held after all if nobody takes the letter', async () => {
    await releaseForeignLetter();
    const releasedAt = (time) => asOwner(`UPDATE idem.inbox_attempt SET retry_at = ${time}`);
    const member = await startConsumer({ paid: write });
    await until(() => logged.some((line) => line.includes('it stays requeued')));
    await releasedAt("'infinity'");
    member.deliver(event(0, 2), event(0, 3, 'quiet'), event(1, 0, 'another'));
    await untilApplied('1/0');
    await until(() => member.calls.inbox_is_draining >= 2);
    assert.deepEqual(
      [member.state(), await applied(), await letterCount(), member.infos.length],
      ['retrying', ['1/0'], 2, 1],
    );

    await releasedAt("now() - interval '11 s'");
    await untilApplied('0/3');
    await until(() => member.state() === 'working');
    assert.equal(await letterCount(), 3);
  });

  /** A consumer with that logger lets a message wait, which is a line for info, and goes on to try it again. */
  async function waitWith(ownLogger) {
    await releaseForeignLetter();
    await asOwner("UPDATE idem.inbox_attempt SET retry_at = 'infinity'");
    const member = await startConsumer({ paid: write }, { ownLogger });
    member.deliver(event(0, 2));
    await until(() => member.calls.inbox_is_draining >= 2);
    await member.stop();
  }

  it('are logged with a method info, however many parameters it has', async () => {
    const ownLogger = {
      ...logger,
      infos: [],
      info(line, fields) {
        this.infos.push([line, fields]);
      },
    };
    await waitWith(ownLogger);
    assert.deepEqual(ownLogger.infos, [
      ['idem: event "0/2" from t/0/2: its partition waits while the held dead letters of a key are applied', undefined],
    ]);
  });

  const warningsOfInfo = () => logged.filter((line) => line.includes("the logger's info"));

  it('need no info', async () => {
    await waitWith(logger);
    assert.deepEqual(warningsOfInfo(), []);
  });

  for (const [kind, info] of Object.entries({ throws: broken, rejects: async () => broken() })) {
    it(`stop no consumer whose logger has an info that ${kind}`, async () => {
      await waitWith({ ...logger, info });
      assert.deepEqual(warningsOfInfo(), ["idem: the logger's info threw RangeError; it must take one string"]);
    });
  }

  it('are held in handle, without a wait', async () => {
    await releaseForeignLetter();
    const infos = [];
    const inbox = createIdem(fromPg(pool), { logger: { ...logger, info: (line) => infos.push(line) } }).inbox(
      'c',
      write,
    );
    assert.deepEqual([await inbox.handleBatch([event(0, 2)]), infos], [['dead'], []]);
  });
});

suite('requeued letters', () => {
  it('of several partitions take turns', async () => {
    await makeLetters(
      range(3).flatMap((partition) => range(3).map((offset) => event(partition, offset, `key ${partition}`))),
    );
    await requeue();
    await startConsumer(write);
    await until(async () => (await applied()).length === 9);
    assert.deepEqual(await applied(), ['0/0', '1/0', '2/0', '0/1', '1/1', '2/1', '0/2', '1/2', '2/2']);
  });

  it('reach the handler of handleRequeued with their own ids, under the default options', async () => {
    await newInbox(broken).handle({ ...event(0, 0), headers: { ce_id: 'order-7:placed' } });
    await requeue();
    await newInbox((tx, { eventId }) => write(tx, { value: eventId })).handleRequeued();
    assert.deepEqual(await applied(), ['order-7:placed']);
  });

  it('of a type without a handler are left by handleRequeued, and hold up no other', async () => {
    await newInbox(broken).handle({ ...event(0, 0, 'a'), headers: { ce_id: '0/0', ce_type: 'refunded' } });
    await newInbox(broken).handle(event(0, 1, 'b'));
    await requeue();
    await newInbox({ paid: write }).handleRequeued();
    const letters = await rows('SELECT state::text FROM idem.dead_letter ORDER BY kafka_offset');
    assert.deepEqual([await applied(), letters.flat()], [['0/1'], ['requeued', 'applied']]);
  });

  const blockers = {
    "an effect's lock timeout": ['SELECT pg_advisory_xact_lock(90)', /55P03|lock timeout/],
    'another member': ["SELECT inbox_apply('c', '0/0'::bytea)", /waits for another transaction \(pid \d+\)/],
  };
  for (const [name, [lock, reason]] of Object.entries(blockers)) {
    it(`pass one that is blocked by ${name}, which holds up only its key`, async (t) => {
      const others = range(19, 1).map((offset) => event(offset % 3, offset, `key ${offset}`));
      await makeLetters([event(0, 0), ...others, event(0, 20)]);
      await requeue();
      const blocker = await pool.connect();
      t.after(() => blocker.release(true));
      await blocker.query(`BEGIN; ${lock}`);
      const member = await startConsumer(async (tx, message) => {
        if (message.offset === 0n) await tx.query("SET LOCAL lock_timeout = '10ms'; SELECT pg_advisory_xact_lock(90)");
        await write(tx, message);
      });
      await until(() => logged.length > 0 && member.state() === 'retrying');
      const { since } = member.inbox.status();
      await until(() => logged.length > 1 && reason.test(logged.at(-1)));
      assert.deepEqual((await applied()).sort(), valuesOf(others).sort());
      assert.deepEqual([member.state(), member.inbox.status().since], ['retrying', since]);
      for (const line of logged) assert.match(line, /^idem: requeued event "0\/0" from t\/0\/0: .*; trying again$/);

      await blocker.query('ROLLBACK');
      await until(() => member.state() === 'working');
      assert.deepEqual([(await applied()).slice(19), member.errors], [['0/0', '0/20'], []]);
    });
  }
});

suite('held messages', () => {
  const heldOffsets = () => logged.flatMap((line) => /\/(\d+): held behind/.exec(line)?.[1] ?? []);
  const effect = (tx, message) => (String(message.value) === 'bad' ? broken() : write(tx, message));
  const bad = (offset, key) => ({ ...event(0, offset, key), value: 'bad' });

  it('are logged once for each topic and key, without the key', async () => {
    const member = await startConsumer(effect, { batchSize: 10 });
    member.deliver(
      bad(0, 'secret'),
      bad(1, 'other'),
      ...range(20, 2).map((offset) => event(0, offset, offset % 2 ? 'other' : 'secret')),
    );
    member.deliver(event(0, 22, 'free'));
    await untilApplied('0/22');
    assert.deepEqual(
      [await letterCount(), heldOffsets(), logged.filter((line) => line.includes('secret'))],
      [22, ['2', '3'], []],
    );
  });

  it('are logged again once a message of the key has been applied, in handle too', async () => {
    const inbox = newInbox(effect);
    for (const first of [0, 10]) {
      for (const one of [bad(first), event(0, first + 1), event(0, first + 2)]) await inbox.handle(one);
      await rows("SELECT inbox_discard('c', reason => 'test')");
      await inbox.handleRequeued();
      await inbox.handle(event(0, first + 3));
    }
    assert.deepEqual(heldOffsets(), ['1', '11']);
  });

  it('are remembered for 10,000 keys', () => {
    let lines = 0;
    const keys = new HeldKeys({
      warn: () => {
        lines += 1;
      },
      error: nothing,
    });
    for (const key of [...range(10_001), 1, 10_000]) keys.noteHeld({ topic: 't', key: Buffer.from(String(key)) });
    assert.equal(lines, 10_001);
    keys.noteHeld({ topic: 't', key: Buffer.from('0') });
    keys.noteHeld({ topic: 'u', key: Buffer.from('0') });
    assert.equal(lines, 10_003);
  });
});
