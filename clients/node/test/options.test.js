// Effects by type, ordered, eventId and schedule, as far as the conformance cases can't reach them.

import assert from 'node:assert/strict';
import { it, mock } from 'node:test';
import { createIdem, fromPg } from '../dist/index.js';
import { stacks } from './stacks.js';
import { logged, logger, newPool, nothing, rows, stub, suite, until, value } from './support.js';

const pool = newPool();
const idem = createIdem(fromPg(pool), { logger });
const record = (offset, body, { type = 'paid', ...more } = {}) => ({
  topic: 't',
  partition: 0,
  offset,
  key: 'k',
  value: body,
  headers: { ce_id: `e${offset}`, ce_type: type },
  ...more,
});
const applied = () => value('SELECT ARRAY(SELECT ref FROM effect ORDER BY callback::integer)');
const discard = () => rows("SELECT inbox_discard('c', reason => 'test')");

/** Stores the id of a message whose value is JSON. */
function write(tx, message) {
  JSON.parse(message.value);
  return tx.query('INSERT INTO effect SELECT gen_random_uuid(), count(*), $1 FROM effect', [String(message.eventId)]);
}

suite('effects by type', () => {
  it('refuses what would skip every event', () => {
    assert.throws(() => idem.inbox('c', write, { eventType: ['a', 'b'] }), /for several, pass an object/);
    assert.throws(() => idem.inbox('c', { a: write }, { eventType: 'a' }), /leave out eventType/);
    for (const effects of [{}, null, [write], new Map([['a', write]]), { a: undefined }, { '': write }]) {
      assert.throws(() => idem.inbox('c', effects), /one for each event type/);
    }
  });

  it('takes the members of Object for types like any other', async () => {
    const records = ['constructor', 'toString', '__proto__', ''].map((type, offset) => record(offset, '1', { type }));
    assert.deepEqual(await idem.inbox('c', { constructor: write }).handleBatch(records), [
      'applied',
      'dead',
      'dead',
      'dead',
    ]);
    assert.deepEqual(await applied(), ['e0']);
  });
});

suite('ordered', () => {
  it('holds within a batch, and gives the held messages their own ids', async () => {
    const inbox = idem.inbox('c', { paid: write }, { ignoredTypes: ['other'] });
    await inbox.handle(record(0, 'no JSON'));
    const batch = [record(1, '1'), record(2, '1', { type: 'other' }), record(3, '1', { key: null }), record(4, '1')];
    assert.deepEqual(await inbox.handleBatch(batch), ['dead', 'skipped', 'applied', 'dead']);
    assert.equal(logged.filter((line) => line.includes('held behind')).length, 1);
    await discard();
    await inbox.handleRequeued();
    assert.deepEqual(await applied(), ['e3', 'e1', 'e4']);
  });

  it('lets a masked message hold up only its partition, without counting attempts', async (t) => {
    const records = [
      record(0, 'no JSON'),
      record(1, '{"card": 4111}'),
      record(2, '1'),
      record(3, '1', { partition: 1, key: 'other' }),
    ];
    const stop = new AbortController();
    const consuming = idem
      .inbox('c', write, { mask: ['card'], maxAttempts: 1 })
      .consume(() => stub(records, []), { topics: ['t'], batchSize: 10, signal: stop.signal });
    t.after(() => {
      stop.abort();
      return consuming;
    });
    await until(async () => logged.some((line) => line.includes('the mask keeps it')) && (await applied()).length > 0);
    await discard();
    await until(async () => (await applied()).length === 3);
    assert.deepEqual(
      [await applied(), await value('SELECT count(*) FROM idem.dead_letter')],
      [['e3', 'e1', 'e2'], '1'],
    );
  });

  it('fails as a fault of the deployment if the SQL lacks its function', async () => {
    const database = fromPg(pool);
    const query = (tx, strings, values) =>
      database.query(
        tx,
        strings.map((part) => part.replace('idem_begin_messages', 'idem_absent')),
        values,
      );
    const inbox = createIdem({ ...database, query }, { logger }).inbox('c', write, { maxAttempts: 1 });
    await assert.rejects(inbox.handle(record(0, '1')), /needs an update/);
    assert.deepEqual(await rows('SELECT FROM idem.dead_letter'), []);
  });
});

suite('eventId', () => {
  it('finds an id in the body, and makes a letter of each record without one', async () => {
    const inbox = idem.inbox(
      'c',
      { paid: write },
      { eventId: (message) => JSON.parse(message.value).id, maxAttempts: 1, ignoredTypes: ['other'] },
    );
    const records = ['{"id": 7}', 'no JSON', '{"id": "7"}', '{}', '{"id": {}}'].map((body, offset) =>
      record(offset, body, { eventId: 'same', key: null }),
    );
    assert.deepEqual(await inbox.handleBatch([...records, record(9, '', { type: 'other' })]), [
      'applied',
      'dead',
      'duplicate',
      'dead',
      'dead',
      'skipped',
    ]);
    assert.deepEqual(await applied(), ['7']);
    assert.deepEqual(await rows('SELECT kafka_offset FROM idem.dead_letter ORDER BY 1'), [['1'], ['3'], ['4']]);
  });

  it('must be a synchronous function', async () => {
    assert.throws(() => idem.inbox('c', write, { eventId: 'id' }), /eventId is a function/);
    await assert.rejects(idem.inbox('c', write, { eventId: async () => 'id' }).handle(record(0, '1')), /not a promise/);
  });
});

suite('schedule', () => {
  const terms = { namespace: 'test', timeout: '10min' };

  for (const [name, open] of Object.entries(stacks)) {
    it(`works in the application's own transaction of ${name}`, async () => {
      const { database } = await open(pool);
      const [prepare, send] = [mock.fn(), mock.fn(() => 'receipt')];
      const sms = createIdem(database, { logger }).call('sms', { ...terms, prepare, send });
      const results = await database.transaction(async (tx) => [
        await sms.schedule(tx, 7, 'k', { n: 1 }),
        await sms.schedule(tx, 7, 'k', { n: 2 }),
      ]);
      await sms.recover();
      assert.deepEqual([results, prepare.mock.callCount(), send.mock.callCount()], [[true, false], 1, 1]);
      const [{ callKey, callId, context }] = send.mock.calls[0].arguments;
      assert.deepEqual([callKey, context], [prepare.mock.calls[0].arguments[1].callKey, { n: 1 }]);
      assert.equal(callId, '4e57f231f8ec5834707cc19ac80525858e6339fabb70a7fb0c0041d37e7afa16');
      const inSql = "SELECT encode(sha256(convert_to(context ->> 'call_key', 'UTF8')), 'hex') FROM idem.idempotency";
      assert.equal(callId, await value(inSql));
      assert.equal(await value('SELECT response_status FROM idem.idempotency'), 204);
    });
  }

  it("gives the record the call's retention", async () => {
    const sms = idem.call('sms', { ...terms, send: () => 'receipt', retention: '17d' });
    await fromPg(pool).transaction((tx) => sms.schedule(tx, 7, 'k'));
    await sms.recover();
    assert.equal(
      await value('SELECT round(extract(epoch FROM expires_at - now()) / 86400) FROM idem.idempotency'),
      '17',
    );
  });

  it('leaves a call without an answer to reconcile', async () => {
    const sms = idem.call('sms', { ...terms, send: nothing });
    await fromPg(pool).transaction((tx) => sms.schedule(tx, 7, 'k'));
    await sms.recover();
    assert.equal(await value('SELECT state FROM idem.idempotency'), 'UNKNOWN');
    await rows("SELECT idem.test_end_lease(7, 'k')");
    await sms.reconcile(() => 'receipt');
    assert.equal(await value('SELECT response_status FROM idem.idempotency'), 204);
  });

  it('refuses mistakes before it writes', async () => {
    const sms = idem.call('sms', { ...terms, send: nothing, settle: nothing });
    await assert.rejects(sms.run(7, 'k', null), /run needs prepare, respond, unknown/);
    await assert.rejects(sms.schedule(pool, 7, 'k'), /schedule was given none/);
    await fromPg(pool).transaction(async (tx) => {
      await assert.rejects(sms.schedule(tx, 7, 'k', { call_key: 'mine' }), /call_key/);
      await assert.rejects(sms.schedule(tx, 7, 'k', {}, { delay: 5 }), /a number and a unit/);
      await assert.rejects(sms.schedule(tx, 7, 'k', {}, { after: '5s' }), /no option after/);
      for (const delay of [5000, '5s']) await assert.rejects(sms.schedule(tx, 7, 'k', {}, delay), /are an object/);
    });
    assert.deepEqual(await rows('SELECT FROM idem.idempotency'), []);
  });
});
