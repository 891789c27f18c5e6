// What an inbox without options does with a failed event, an unknown type, a discard and an id of two sources.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { it } from 'node:test';
import { createIdem } from '../dist/index.js';
import { applied, newInbox, pool, start, untilApplied, write } from './consumers.js';
import { listingsOf } from './manual.js';
import { stacks } from './stacks.js';
import { logged, logger, rows, stub, suite, until, value } from './support.js';

const event = (offset, name, { id = name, type = 'paid', source = '/shop', ...more } = {}) => ({
  topic: 't',
  partition: 0,
  offset,
  key: 'order',
  value: name,
  headers: { ce_id: id, ce_type: type, ce_source: source },
  ...more,
});
const broken = () => JSON.parse('');
const letters = () =>
  rows("SELECT convert_from(value, 'UTF8'), state::text, held FROM idem.dead_letter ORDER BY kafka_offset");
const requeue = () => rows("SELECT inbox_requeue('c', reason => 'repaired')");

suite('a failed event', () => {
  async function failAndRequeue(options) {
    await newInbox(broken, options).handle(event(0, 'paid'));
    await newInbox(write, options).handle(event(1, 'refunded'));
    await requeue();
    await newInbox(write, options).handleRequeued();
    return applied();
  }

  it('is not overtaken by a later one of its key', async () => {
    assert.deepEqual(await failAndRequeue({}), ['paid', 'refunded']);
  });

  it('is overtaken if ordered is off', async () => {
    assert.deepEqual(await failAndRequeue({ ordered: false }), ['refunded', 'paid']);
  });

  for (const options of [{}, { ordered: false }]) {
    it(`is settled by a corrected copy, with ${JSON.stringify(options)}`, async () => {
      await newInbox(broken, options).handle(event(0, 'wrong', { id: 'a' }));
      await newInbox(write, options).handle(event(1, 'corrected', { id: 'a' }));
      assert.deepEqual([await applied(), await letters()], [['corrected'], [['wrong', 'applied', false]]]);
    });

    it(`stays discarded after a rewind and a resend, with ${JSON.stringify(options)}`, async () => {
      await newInbox(broken, options).handle(event(0, 'a'));
      await rows("SELECT inbox_discard('c', reason => 'fraud')");
      const inbox = newInbox(write, options);
      assert.deepEqual(await inbox.handleBatch([event(0, 'a')]), ['duplicate']);
      assert.deepEqual(await inbox.handleBatch([event(1, 'a'), event(2, 'b')]), ['duplicate', 'applied']);
      assert.deepEqual([await applied(), await letters()], [['b'], [['a', 'discarded', false]]]);
    });
  }
});

suite('a type without an effect', () => {
  for (const [name, create] of Object.entries({
    'an object of effects': () => newInbox({ paid: write }),
    eventType: () => newInbox(write, { eventType: 'paid' }),
  })) {
    it(`becomes a dead letter with ${name}, which a newer inbox applies`, async () => {
      await create().handle(event(0, 'refunded', { type: 'refunded' }));
      assert.deepEqual([await applied(), await letters()], [[], [['refunded', 'dead', false]]]);
      await requeue();
      await newInbox({ paid: write, refunded: write }).handleRequeued();
      assert.deepEqual(await applied(), ['refunded']);
    });
  }

  it("stays requeued although it is listed, until the manual's discard releases its key", async () => {
    const types = ['order-viewed', 'order-viewed', 'paid'];
    const records = types.map((type, offset) => event(offset, `${type} ${offset}`, { type }));
    await newInbox({ paid: write }).handleBatch(records);
    await requeue();
    start(newInbox({ paid: write }, { ignoredTypes: ['order-viewed'] }), () => stub([], []));
    await until(() => logged.some((line) => /it stays requeued.* inbox_discard, as in "Add a type"/.test(line)));
    const states = async () => (await letters()).map(([, state]) => state);
    assert.deepEqual([await applied(), await states()], [[], ['requeued', 'dead', 'dead']]);

    const listings = listingsOf('docs/changing-consumers.md', 'Add a type', 'sql');
    await rows(listings.find((listing) => listing.includes('inbox_discard')).replace("'wallet'", "'c'"));
    await untilApplied('paid 2');
    assert.deepEqual([await applied(), await states()], [['paid 2'], ['discarded', 'discarded', 'applied']]);
  });
});

suite('an id of two sources', () => {
  const both = (id) => [event(0, 'shop', { id }), event(1, 'billing', { id, source: '/billing', key: 'invoice' })];

  it('makes the second event a dead letter, which a requeue applies once', async () => {
    const ids = [];
    const inbox = newInbox((tx, message) => {
      ids.push(String(message.eventId));
      return write(tx, message);
    });
    assert.deepEqual(await inbox.handleBatch(both('1001')), ['applied', 'dead']);
    const [[attempts, error]] = await rows('SELECT attempts, error FROM idem.dead_letter');
    assert.equal(attempts, 1);
    assert.match(error, /^ID009: .*another ce_source\. Requeue this letter if it is another event, and discard it if/);

    await requeue();
    await inbox.handleRequeued();
    assert.deepEqual(await inbox.handleBatch(both('1001')), ['duplicate', 'duplicate']);
    assert.deepEqual([await applied(), await letters()], [['shop', 'billing'], [['billing', 'applied', false]]]);
    assert.match(ids.join(' '), /^1001 [0-9a-f-]{36}$/);
  });

  it('belongs to the source of a requeued letter', async () => {
    const [first, second] = both('1001');
    await newInbox(broken).handle(first);
    await requeue();
    await newInbox().handleRequeued();
    await rows("SELECT as_owner('DELETE FROM idem.dead_letter')"); // as the sweep does
    assert.deepEqual(await newInbox().handleBatch([second]), ['dead']);
  });

  for (const [name, options, records] of [
    ['it is a UUID', {}, both(randomUUID())],
    ['eventId has found it', { eventId: (message) => message.header('ce_id') }, both('1001')],
    ['the caller has put it in place of ce_id', {}, both('1001').map((one) => ({ ...one, eventId: 'own' }))],
  ]) {
    it(`is one event if ${name}`, async () => {
      assert.deepEqual(await newInbox(write, options).handleBatch(records), ['applied', 'duplicate']);
      assert.deepEqual([await applied(), await letters()], [['shop'], []]);
    });
  }
});

suite('the arrays of a statement', () => {
  const ODD = ['NULL', '', '"', '\\', '{a,b}', ' a ', "'", 'é'];

  for (const [name, open] of Object.entries(stacks)) {
    it(`keep each text and byte apart, with ${name}`, async () => {
      const stack = await open(pool);
      const idem = createIdem(stack.database, { logger });
      const keys = [...ODD, Buffer.from([0, 255, 34, 92])];
      const places = [...keys.map((key) => ({ key })), ...ODD.filter(Boolean).map((topic) => ({ topic }))];
      const round = (from) => places.map((place, n) => event(from + n, '{}', { id: `e${from + n}`, ...place }));
      const inbox = idem.inbox('c', (tx, { eventId }) => stack.write(tx, '0', String(eventId)), { mask: ODD.slice(2) });

      await idem.inbox('c', broken).handleBatch(round(0));
      const free = [null, 'other'].map((key) => event(200, '{}', { id: `free ${key}`, key }));
      const outcomes = await inbox.handleBatch([...round(100), ...free]);
      assert.deepEqual(outcomes, [...places.map(() => 'dead'), 'applied', 'applied']);
      assert.deepEqual(
        await rows('SELECT topic, key FROM idem.dead_letter WHERE held ORDER BY kafka_offset'),
        round(100).map(({ topic, key }) => [topic, Buffer.from(key)]),
      );

      await idem.inbox('c', broken).handle(event(300, 'again', { id: 'free other', source: '/billing', key: null }));
      assert.match(await value('SELECT error FROM idem.dead_letter WHERE kafka_offset = 300'), /^ID009: /);
    });
  }
});
