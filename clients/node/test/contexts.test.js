// What is logged of a context whose getters JSON leaves out.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { createIdem, fromPg } from '../dist/index.js';
import { pool, states } from './calls.js';
import { logged, logger, payment, suite } from './support.js';

class Money {
  #cents = 4990;

  get cents() {
    return this.#cents;
  }
}

class Price extends Money {
  currency = 'secret';
}

class Repaired extends Money {
  toJSON() {
    return { cents: this.cents };
  }
}

const newPayment = (options) => payment(createIdem(fromPg(pool), { logger }), options);
const getters = () => logged.map((line) => /leaves out the getter (\S+),/.exec(line)[1]);

suite('a context', () => {
  for (const [name, context, expected] of [
    ['an inherited getter', new Price(), ['Money.cents']],
    ['getters in an array', { order: { lines: [new Money(), new Price()] } }, ['Money.cents']],
    ['a getter in the result of toJSON', { toJSON: () => ({ total: new Money() }) }, ['Money.cents']],
    ['URLSearchParams', { form: new URLSearchParams('a=secret') }, ['URLSearchParams.size']],
    ['plain values', { at: new Date(), token: Buffer.from('a'), tags: [null, Object.create(null)] }, []],
  ]) {
    it(`with ${name} is taken by run and schedule, and its getters are logged once`, async () => {
      const call = newPayment();
      for (const key of ['a', 'b']) await call.run('p', key, '{}', context);
      assert.deepEqual(getters(), expected);
      await fromPg(pool).transaction((tx) => newPayment().schedule(tx, 'p', 'c', context));
      assert.deepEqual(getters(), [...expected, ...expected]);
      assert.deepEqual(await states(), ['COMPLETED', 'COMPLETED', 'IN_PROGRESS']);
      assert.doesNotMatch(logged.join(), /secret|4990/);
    });
  }

  it('keeps its value with each remedy of the log, and is read only once', async (t) => {
    const cents = t.mock.fn(() => 4990);
    const plain = Object.defineProperty({}, 'cents', { get: cents, enumerable: true });
    const send = t.mock.fn(() => 'yes');
    await newPayment({ send }).run('p', 'k', '{}', { plain, total: new Repaired() });
    assert.deepEqual(send.mock.calls[0].arguments[0].context, { plain: { cents: 4990 }, total: { cents: 4990 } });
    assert.deepEqual([logged, cents.mock.callCount()], [[], 1]);
  });

  it('that would be stored empty is refused', async () => {
    await assert.rejects(newPayment().run('p', 'k', '{}', new Money()), /would be stored empty/);
    assert.deepEqual([logged, await states()], [[], []]);
  });
});
