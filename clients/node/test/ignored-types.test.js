// The option ignoredTypes, and the dead letter of a type that nobody expected.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { Misuse } from '../dist/index.js';
import { applied, newInbox, start, untilApplied, write } from './consumers.js';
import { logged, rows, stub, suite, until, value } from './support.js';

const event = (offset, type, key = 'k') => ({
  topic: 't',
  partition: 0,
  offset,
  key,
  value: `${type} ${offset}`,
  headers: { ce_id: `e${offset}`, ce_type: type },
});
const letters = () =>
  rows('SELECT kafka_offset::integer, state::text, held, attempts FROM idem.dead_letter ORDER BY 1');
const requeue = () => rows("SELECT inbox_requeue('c', reason => 'deployed')");

suite('ignoredTypes', () => {
  it('keeps an unexpected type, which a newer inbox applies in order after a requeue', async () => {
    const records = [
      event(0, 'paid'),
      event(1, 'viewed'),
      event(2, 'refunded'),
      event(3, 'paid'),
      event(4, 'paid', 'other'),
    ];
    const options = { ignoredTypes: ['viewed'] };
    const committed = [];
    const stopOlder = start(newInbox({ paid: write }, options), () => stub(records, committed), { batchSize: 10 });
    await untilApplied('paid 4');
    assert.deepEqual(await letters(), [
      [2, 'dead', false, 1],
      [3, 'dead', true, 0],
    ]);
    assert.match(
      await value('SELECT error FROM idem.dead_letter WHERE NOT held'),
      /"refunded".* add an effect for it and requeue this letter, or list it in ignoredTypes and discard the letter/,
    );

    await requeue();
    await until(() => logged.some((line) => line.includes('it stays requeued')));
    await stopOlder();
    assert.deepEqual(
      [(await letters())[0], committed.at(-1)],
      [
        [2, 'requeued', false, 1],
        [0, 5n],
      ],
    );

    start(newInbox({ paid: write, refunded: write }, options), () => stub([], []));
    await untilApplied('paid 3');
    assert.deepEqual(await applied(), ['paid 0', 'paid 4', 'refunded 2', 'paid 3']);
    assert.deepEqual(
      logged.filter((line) => line.includes('viewed')),
      [],
    );
  });

  it('skips an ignored type without a word, and without storing its id', async () => {
    const inbox = newInbox(write, { eventType: 'paid', ignoredTypes: ['seen'] });
    assert.deepEqual(await inbox.handleBatch([event(0, 'seen'), event(1, 'paid')]), ['skipped', 'applied']);
    assert.deepEqual([await value('SELECT count(*) FROM idem.inbox'), await letters(), logged], ['1', [], []]);
  });

  it('lets an unexpected type be a duplicate, or be held', async () => {
    await newInbox({ refunded: write }).handle(event(0, 'refunded'));
    const inbox = newInbox({ paid: write });
    assert.deepEqual(await inbox.handleBatch([0, 1, 2].map((offset) => event(offset, 'refunded'))), [
      'duplicate',
      'dead',
      'dead',
    ]);
    assert.deepEqual(await letters(), [
      [1, 'dead', false, 1],
      [2, 'dead', true, 0],
    ]);
  });

  it('names the type escaped and shortened', async () => {
    await newInbox({ paid: write }).handle(event(0, `a\nb${'x'.repeat(5000)}`));
    const named = /the type "a\\nbx{197}" has no effect/;
    assert.match(await value('SELECT error FROM idem.dead_letter'), named);
    assert.match(logged.join('\n'), named);
  });

  it('has handleRequeued leave a letter without an effect to another inbox, even if its type is listed', async () => {
    const types = ['viewed', 'refunded', 'paid'];
    await newInbox({ other: write }).handleBatch(types.map((type, offset) => event(offset, type, type)));
    await requeue();
    await newInbox({ paid: write }, { ignoredTypes: ['viewed'] }).handleRequeued();
    assert.deepEqual(
      (await letters()).map(([, state]) => state),
      ['requeued', 'requeued', 'applied'],
    );
    assert.deepEqual(await applied(), ['paid 2']);
    await newInbox({ viewed: write }).handleRequeued();
    assert.deepEqual(await applied(), ['paid 2', 'viewed 0']);
  });

  it('is refused for an effect that takes every type, unless it is an array of types, and for a handled type', () => {
    const refuses = (effects, options, pattern) =>
      assert.throws(
        () => newInbox(effects, options),
        (error) => error instanceof Misuse && pattern.test(error.message),
      );
    refuses(write, { ignoredTypes: ['viewed'] }, /needs eventType, or an object/);
    for (const ignoredTypes of ['viewed', null, [7], [''], [['viewed']]])
      refuses({ paid: write }, { ignoredTypes }, /is an array of types/);
    refuses({ paid: write }, { ignoredTypes: ['viewed', 'paid'] }, /"paid" has an effect/);
    refuses(write, { eventType: 'paid', ignoredTypes: ['paid'] }, /"paid" has an effect/);
  });
});
