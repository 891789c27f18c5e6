// deliver, with which an application's tests hand an event to an inbox.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { it } from 'node:test';
import { createIdem, Misuse } from '../dist/index.js';
import { deliver } from '../dist/testing.js';
import { stacks } from './stacks.js';
import { logged, logger, newPool, rows, suite, value } from './support.js';

const pool = newPool();
const { database, write } = await stacks.pg(pool);
const idem = createIdem(database, { logger });
const PAID = { eventType: 'paid', payload: {} };
const NOTHING = { effects: 0, ids: 0, attempts: 0, letters: 0 };

const emit = (...event) => database.transaction((tx) => idem.emit(tx, ...event));
const credit = (tx) => write(tx, 'effect', 'credit');

const stored = () =>
  value(`SELECT json_build_object(
  'effects', (SELECT count(*) FROM effect), 'ids', (SELECT count(*) FROM idem.inbox),
  'attempts', (SELECT count(*) FROM idem.inbox_attempt), 'letters', (SELECT count(*) FROM idem.dead_letter))`);

/** The message that an effect gets for the event. */
async function received(event) {
  let message;
  await deliver(
    idem.inbox('c', (tx, given) => {
      message = given;
      return credit(tx);
    }),
    event,
  );
  const headers = message.headers.map((pair) => pair.map((part) => part && String(part)));
  return { topic: message.topic, key: message.key && String(message.key), value: message.value, headers };
}

suite('deliver', () => {
  it('hands over an emitted event as the relay would', async () => {
    await emit('other', 'first', 'viewed', {});
    const eventId = await emit(
      'orders',
      8812,
      'paid',
      { price: 4.9, a: 'é' },
      { headers: { tenant: 'eu', empty: null } },
    );
    const { headers, ...parts } = await received({ eventId });
    assert.deepEqual(parts, { topic: 'orders', key: '8812', value: Buffer.from('{"a": "é", "price": 4.9}') });
    assert.deepEqual(headers.sort(), [
      ['ce_id', eventId],
      ['ce_type', 'paid'],
      ['empty', null],
      ['tenant', 'eu'],
    ]);
  });

  it("takes the type from the event's own header, or else from the topic", async () => {
    const replaced = await emit('orders', null, 'paid', {}, { headers: { ce_type: 'own' } });
    assert.deepEqual((await received({ eventId: replaced })).headers, [
      ['ce_id', replaced],
      ['ce_type', 'own'],
    ]);
    const untyped = await value("SELECT outbox_emit('orders', key => 'k', event_type => NULL, payload => '{}')");
    assert.deepEqual((await received({ eventId: untyped })).headers, [
      ['ce_id', untyped],
      ['ce_type', 'orders'],
    ]);
  });

  it('encodes a made-up payload as emit does', async () => {
    const bytes = Buffer.alloc(100, 0xff);
    const cases = [
      [{ bb: 1, a: [2] }, Buffer.from('{"a": [2], "bb": 1}')],
      ['tea', Buffer.from('"tea"')],
      [bytes, bytes],
      [null, null],
    ];
    for (const [payload, expected] of cases) {
      assert.deepEqual((await received({ eventId: await emit('t', null, 'paid', payload) })).value, expected);
      assert.deepEqual((await received({ eventType: 'paid', payload })).value, expected);
    }
  });

  it('gives a made-up event a new id, unless it has one', async () => {
    const inbox = idem.inbox('c', { paid: credit });
    assert.deepEqual([await deliver(inbox, PAID), await deliver(inbox, PAID)], ['applied', 'applied']);
    const { key, headers } = await received({ ...PAID, key: 42, eventId: 'own' });
    assert.deepEqual(
      [key, headers],
      [
        '42',
        [
          ['ce_id', 'own'],
          ['ce_type', 'paid'],
        ],
      ],
    );
    assert.equal(await deliver(inbox, { ...PAID, eventId: 'own' }), 'duplicate');
    assert.deepEqual(await stored(), { ...NOTHING, effects: 3, ids: 3 });
  });

  it("follows the inbox's options", async () => {
    const inbox = idem.inbox('c', { paid: credit }, { ignoredTypes: ['viewed'], eventId: (message) => message.key });
    assert.equal(await deliver(inbox, { ...PAID, eventType: 'viewed' }), 'skipped');
    assert.equal(await deliver(inbox, { ...PAID, key: 'k' }), 'applied');
    assert.equal(await deliver(inbox, { ...PAID, key: 'k' }), 'duplicate');
    await assert.rejects(deliver(inbox, { ...PAID, eventType: 'refunded', key: 'other' }), /"refunded" has no effect/);
  });

  it("tries once, rejects with the effect's error, and leaves nothing", async () => {
    for (const thrown of [new Error('of the input'), new SyntaxError('malformed'), new TypeError('fetch failed')]) {
      let tries = 0;
      const inbox = idem.inbox('c', async (tx) => {
        tries += 1;
        await credit(tx);
        throw thrown;
      });
      await assert.rejects(deliver(inbox, PAID), (error) => error === thrown);
      assert.deepEqual([tries, await stored(), logged], [1, NOTHING, []]);
    }
  });

  it('makes no letter for an effect that commits', async () => {
    await assert.rejects(
      deliver(
        idem.inbox('c', (tx) => tx.query('SELECT; COMMIT')),
        PAID,
      ),
      /a callback ran COMMIT/,
    );
    assert.equal((await stored()).letters, 0);
  });

  it('holds no event behind a dead letter', async () => {
    await idem
      .inbox('c', () => JSON.parse('{'))
      .handle({ topic: 'test', partition: 0, offset: 7, key: 'k', eventId: 'id', value: '{' });
    const inbox = idem.inbox('c', credit);
    await assert.rejects(deliver(inbox, { ...PAID, key: 'k' }), /would be held/);
    assert.deepEqual(await stored(), { ...NOTHING, letters: 1 });
  });

  it('names a mistake in its arguments', async () => {
    const inbox = idem.inbox('c', credit);
    const misuse = (pattern) => (error) => error instanceof Misuse && pattern.test(error.message);
    for (const eventId of [randomUUID(), 'no UUID']) {
      await assert.rejects(deliver(inbox, { eventId }), misuse(/has no event with the id/));
    }
    for (const event of [{}, { payload: {} }, { eventId: await emit('t', null, 'paid', {}), payload: {} }]) {
      await assert.rejects(deliver(inbox, event), misuse(/takes either/));
    }
    await assert.rejects(deliver(inbox, { ...PAID, id: 'x' }), misuse(/there is no option id/));
    await assert.rejects(deliver(inbox, { eventType: 'paid' }), /payload is undefined/);
    await assert.rejects(deliver({ ...inbox }, PAID), misuse(/the result of idem.inbox/));
  });

  for (const name of ['prisma', 'drizzle', 'kysely']) {
    it(`works with ${name}`, async () => {
      const stack = await stacks[name](pool);
      const inbox = createIdem(stack.database).inbox('c', (tx, message) =>
        stack.write(tx, 'effect', String(message.value)),
      );
      await deliver(inbox, { eventId: await emit('t', null, 'paid', 1) });
      await deliver(inbox, { eventType: 'paid', payload: 2 });
      assert.deepEqual(await rows('SELECT ref FROM effect ORDER BY 1'), [['1'], ['2']]);
    });
  }

  it('passes the listing of its doc comment', async () => {
    const comments = readFileSync(new URL('../dist/testing.d.ts', import.meta.url), 'utf8').replace(/^ *\* ?/gm, '');
    const [, listing] = /^```ts\n(.*?)^```$/ms.exec(comments);
    const inbox = idem.inbox('c', (tx, message) =>
      JSON.parse(message.value).customer === 42 ? credit(tx) : assert.fail('no wallet'),
    );
    await emit('t', null, 'order-placed', { customer: 42 });
    const AsyncFunction = deliver.constructor;
    await new AsyncFunction('assert', 'deliver', 'pool', 'inbox', listing.replace(/^import .*/gm, ''))(
      assert,
      deliver,
      pool,
      inbox,
    );
    assert.equal((await stored()).effects, 1);
  });
});
