// The loops refuse a database whose SQL is older than the package needs.

import assert from 'node:assert/strict';
import { it, mock } from 'node:test';
import { createIdem, fromPg, Misuse } from '../dist/index.js';
import { asOwner, newSms, pool, schedule, start as startWork, states, untilStates } from './calls.js';
import { applied, newInbox, record, start as startConsume, untilApplied, write } from './consumers.js';
import { stacks } from './stacks.js';
import { created, logged, logger, newPool, nothing, rows, stub, suite, value } from './support.js';

const REFUSAL =
  'this database has idem 0.16.0, but the package needs 0.17.0 or later: ' +
  "update idem's SQL first, as in docs/upgrading.md";
const isRefusal = (error) => error instanceof Misuse && error.message === REFUSAL;
const attempts = () => value('SELECT sum(attempt)::integer FROM idem.idempotency');
const letters = () => rows('SELECT state::text, attempts FROM idem.dead_letter');

/** Makes the database report this version, until the test ends or the result is called. */
async function installed(t, version) {
  const definition = await value("SELECT pg_get_functiondef(oid) FROM pg_proc WHERE proname = 'plain_version'");
  const restore = () => asOwner(definition);
  t.after(restore);
  await asOwner(definition.replace(/'\d+\.\d+\.\d+'/, `'${version}'`));
  return restore;
}

async function requeueLetter() {
  await newInbox(() => JSON.parse('')).handle(record(1, 0));
  await rows("SELECT inbox_requeue('c', reason => 'repaired')");
  logged.length = 0;
}

suite('SQL that is too old', () => {
  it('stops work before it claims a call or asks about one', async (t) => {
    const stop = new AbortController();
    const [send, ask] = [mock.fn(() => stop.abort()), mock.fn()];
    await schedule('a');
    await newSms({ send: nothing }).recover();
    await rows("SELECT idem.test_end_lease('p', 'a')");
    await schedule('b');
    const before = await attempts();
    await installed(t, '0.16.0');
    await assert.rejects(newSms({ send }).work({ ask, concurrency: 4, signal: stop.signal }), isRefusal);
    assert.deepEqual(
      [send.mock.callCount(), ask.mock.callCount(), await states(), await attempts()],
      [0, 0, ['UNKNOWN', 'IN_PROGRESS'], before],
    );
    assert.ok(logged.some((line) => line.includes('giving up') && line.includes(REFUSAL)));
  });

  for (const [name, open] of Object.entries(stacks)) {
    it(`stops recover before it claims a call, with ${name}`, async (t) => {
      const send = mock.fn(() => 'sent');
      await schedule('a', 'b');
      const before = await attempts();
      await installed(t, '0.16.0');
      await assert.rejects(newSms({ send }, (await open(pool)).database).recover(), isRefusal);
      assert.deepEqual([send.mock.callCount(), await attempts()], [0, before]);
    });
  }

  for (const options of [{ batchSize: 1 }, { batchSize: 10, concurrency: 3 }]) {
    it(`stops consume before it applies a record or a letter, with ${JSON.stringify(options)}`, async (t) => {
      await requeueLetter();
      await installed(t, '0.16.0');
      const stop = new AbortController();
      const effect = mock.fn(() => stop.abort());
      const committed = [];
      const create = () => stub([record(0, 0), record(0, 1)], committed);
      await assert.rejects(
        newInbox(effect).consume(create, { topics: ['t'], ...options, signal: stop.signal }),
        isRefusal,
      );
      assert.deepEqual(
        [effect.mock.callCount(), committed, await letters(), await rows('SELECT FROM idem.inbox')],
        [0, [], [['requeued', 1]], []],
      );
    });
  }

  it('stops handleRequeued before it takes a letter, until the SQL is updated', async (t) => {
    const inbox = newInbox();
    await requeueLetter();
    const update = await installed(t, '0.16.0');
    await assert.rejects(inbox.handleRequeued(), isRefusal);
    assert.deepEqual([await applied(), await letters()], [[], [['requeued', 1]]]);
    await update();
    await inbox.handleRequeued();
    assert.deepEqual(await applied(), ['1/0']);
  });

  it('stops neither a request nor handle', async (t) => {
    await installed(t, '0.16.0');
    const idem = createIdem(fromPg(pool), { logger });
    assert.equal((await idem.once('order', 1, 'k', null, created)).status, 201);
    await newInbox().handle(record(0, 0));
    assert.deepEqual(await applied(), ['0/0']);
  });
});

for (const version of ['0.17.0', '0.100.0', '1.0.0']) {
  suite(`the SQL of ${version}`, () => {
    it('serves recover and work', async (t) => {
      await installed(t, version);
      await schedule('a');
      await newSms().recover();
      assert.deepEqual(await states(), ['COMPLETED']);
      await schedule('b');
      startWork(newSms());
      await untilStates('COMPLETED', 'COMPLETED');
    });

    it('serves handleRequeued and consume', async (t) => {
      await installed(t, version);
      await requeueLetter();
      await newInbox().handleRequeued();
      assert.deepEqual(await applied(), ['1/0']);
      startConsume(newInbox(), () => stub([record(0, 0)], []));
      await untilApplied('0/0');
    });
  });
}

suite('the version', () => {
  /** A database that counts how often the version is read, and fails the first reads with these SQLSTATEs. */
  function counting(...failures) {
    const real = fromPg(pool);
    const database = {
      ...real,
      reads: 0,
      query(tx, strings, values) {
        const state = strings.join().includes('pg_extension') && failures[database.reads++];
        return state ? tx.query('SELECT fail($1)', [state]) : real.query(tx, strings, values);
      },
    };
    return database;
  }

  it('is read by work until it has an answer, and then not again', async () => {
    const database = counting('40001');
    await schedule('a', 'b');
    startWork(newSms({}, database));
    await untilStates('COMPLETED', 'COMPLETED');
    assert.equal(database.reads, 2);
  });

  it('is read by consume until it has an answer, and a timeout in that costs no message an attempt', async () => {
    const database = counting('57014', '57014', '57014');
    const onError = mock.fn();
    startConsume(createIdem(database, { logger, onError }).inbox('c', write), () =>
      stub([record(0, 0), record(0, 1)], []),
    );
    await untilApplied('0/1');
    assert.deepEqual([database.reads, onError.mock.callCount()], [4, 0]);
  });

  it('is no obstacle to the advice for a database whose functions are not found', async () => {
    const bare = fromPg(newPool({ options: '-c search_path=pg_catalog' }));
    const advice = /npx --no pg-idem sql/;
    await assert.rejects(newSms({}, bare).work(), advice);
    await assert.rejects(createIdem(bare, { logger }).inbox('c', write).handleRequeued(), advice);
  });
});
