// The delay of a scheduled call, which often comes from a message.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { createIdem, fromPg } from '../dist/index.js';
import { newSms, pool, states } from './calls.js';
import { record } from './consumers.js';
import { logger, suite, value } from './support.js';

/** Handles a message whose effect schedules a call. */
function scheduleInEffect(delay) {
  const effect = (tx) => newSms().schedule(tx, 'p', 'k', {}, { delay });
  return createIdem(fromPg(pool), { logger }).inbox('c', effect).handle(record(0, 0));
}

suite('a delay', () => {
  for (const delay of ['-5s', '-0.5h', '1e-7s', new Date('2001-02-03'), new Date(-1)]) {
    it(`of ${JSON.stringify(delay)} is due at once`, async () => {
      await scheduleInEffect(delay);
      await newSms().recover();
      assert.deepEqual(await states(), ['COMPLETED']);
    });
  }

  for (const delay of ['NaNs', 'undefinedms', 'Infinityh', '1e300d', new Date(NaN), new Date(8e15)]) {
    it(`of ${String(delay)} makes the message a dead letter`, async () => {
      await scheduleInEffect(delay);
      assert.deepEqual([await states(), await value('SELECT state::text FROM idem.dead_letter')], [[], 'dead']);
    });
  }

  it('may be a point in time', async () => {
    const later = new Date(Date.now() + 86_400_000);
    await scheduleInEffect(later);
    await newSms().recover();
    assert.deepEqual(await value('SELECT lease_expires_at FROM idem.idempotency'), later);
  });
});
