// Values that JSON or PostgreSQL lacks.  The server's error for them would quote the data around them in its log.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { inspect } from 'node:util';
import { createIdem, fromPg, json } from '../dist/index.js';
import { pool, states } from './calls.js';
import { created, logger, payment, rows, suite, value } from './support.js';

const NUMBERS = [NaN, Infinity, -Infinity];
const TEXTS = ['secret\0', 'secret\\\0', 'secret\ud800', '\udc00secret', 'secret\udc00\ud800'];
const DOCUMENTS = [
  ...[...NUMBERS, ...TEXTS].map((bad) => ({ iban: 'secret', lines: [{ bad }] })),
  ...TEXTS.map((name) => ({ [name]: 1 })),
];

const database = fromPg(pool);
const sent = [];
const idem = createIdem(
  {
    ...database,
    query(tx, strings, values) {
      sent.push(strings.join());
      return database.query(tx, strings, values);
    },
  },
  { logger },
);
const isRefusal = (error) => error instanceof RangeError && !inspect(error).includes('secret');

async function refusedUnsent(action) {
  sent.length = 0;
  await database.transaction((tx) => assert.rejects(action(tx), isRefusal));
  assert.deepEqual(sent, []);
}

suite('NaN, a NUL or half of a surrogate pair', () => {
  it("is refused in an event's payload", async () => {
    for (const payload of DOCUMENTS) await refusedUnsent((tx) => idem.emit(tx, 't', 'k', 'e', payload));
  });

  it("is refused in an event's other texts", async () => {
    for (const text of TEXTS) {
      await refusedUnsent((tx) => idem.emit(tx, text, 'k', 'e', {}));
      await refusedUnsent((tx) => idem.emit(tx, 't', text, 'e', {}));
      await refusedUnsent((tx) => idem.emit(tx, 't', 'k', text, {}));
      for (const options of [
        { headers: { name: text } },
        { headers: { [text]: '' } },
        { onceKey: text },
        { aggregateType: text },
        { aggregateId: text },
      ]) {
        await refusedUnsent((tx) => idem.emit(tx, 't', 'k', 'e', {}, options));
      }
    }
  });

  it('is refused in a context', async () => {
    for (const context of DOCUMENTS) {
      await refusedUnsent(() => payment(idem).run('p', 'k', null, context));
      await refusedUnsent((tx) => payment(idem).schedule(tx, 'p', 'k', context));
    }
  });

  it("is refused in a principal, and in a scheduled call's key", async () => {
    for (const text of TEXTS) {
      await refusedUnsent((tx) => payment(idem).schedule(tx, text, 'k'));
      await refusedUnsent((tx) => payment(idem).schedule(tx, 'p', text));
      await assert.rejects(idem.once('order', text, 'k', null, created), isRefusal);
      await database.transaction((tx) => assert.rejects(payment(idem).cancel(tx, 'p', text), isRefusal));
    }
    assert.deepEqual(await states(), []);
  });

  it("is refused in a response's header", async () => {
    sent.length = 0;
    for (const text of TEXTS) {
      const work = () => ({ status: 201, body: '', headers: [['location', text]] });
      await assert.rejects(idem.once('order', 'p', 'k', null, work), isRefusal);
    }
    assert.doesNotMatch(sent.join(), /idem_end_request/);
    assert.deepEqual(await states(), []);
  });

  it('is refused by json if it is a number', () => {
    for (const total of NUMBERS) assert.throws(() => json(201, { iban: 'secret', total }), isRefusal);
  });

  it('makes a dead letter at the first attempt', async (t) => {
    const effect = t.mock.fn((tx) => idem.emit(tx, 't', 'k', 'e', { total: NaN }));
    await idem.inbox('c', effect).handle({ topic: 't', partition: 0, offset: 1, value: null, headers: { ce_id: 'a' } });
    assert.deepEqual([await value('SELECT state FROM idem.dead_letter'), effect.mock.callCount()], ['dead', 1]);
  });

  it("may be in a response's body and in a payload of bytes", async () => {
    const work = async (tx) => {
      await idem.emit(tx, 't', 'k', 'e', Buffer.from('a\0'));
      return json(201, TEXTS);
    };
    await idem.once('order', 'p', 'k', null, work);
    assert.deepEqual(JSON.parse((await idem.once('order', 'p', 'k', null, work)).body), TEXTS);
    assert.equal(await value("SELECT encode(payload_bytes, 'hex') FROM idem.test_events()"), '6100');
  });

  it('is not seen in texts that only resemble it', async () => {
    const payload = ['\\u0000', '\\\\u0000', '\\ud800', '\u0001', '😀', 'NaN'];
    await database.transaction((tx) => idem.emit(tx, 't', '😀', 'e', payload));
    assert.deepEqual(await rows('SELECT key, payload FROM idem.test_events()'), [['😀', payload]]);
  });
});
