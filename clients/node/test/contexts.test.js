// A context reaches the callbacks whole, or is refused.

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

class Lazy {
  get customer() {
    throw new Error('the relation is not loaded');
  }
}

const newPayment = (options) => payment(createIdem(fromPg(pool), { logger }), options);

suite('a context', () => {
  for (const [name, context, getter] of [
    ['only a getter', new Money(), 'Money.cents'],
    ['an inherited getter', new Price(), 'Money.cents'],
    ['getters in an array', { order: { lines: [new Money(), new Price()] } }, 'Money.cents'],
    ['a getter in the result of toJSON', { toJSON: () => ({ total: new Money() }) }, 'Money.cents'],
    ['URLSearchParams', { form: new URLSearchParams('a=secret') }, 'URLSearchParams.size'],
    ['a getter that throws', { order: new Lazy() }, 'Lazy.customer'],
  ]) {
    it(`with ${name} is refused by run and schedule`, async (t) => {
      const send = t.mock.fn(() => 'yes');
      const call = newPayment({ send });
      const isRefusal = ({ name, message }) =>
        name === 'Misuse' && message.includes(`the getter ${getter},`) && !/secret|4990/.test(message);
      await assert.rejects(call.run('p', 'a', '{}', context), isRefusal);
      await fromPg(pool).transaction((tx) => assert.rejects(call.schedule(tx, 'p', 'b', context), isRefusal));
      assert.deepEqual([await states(), send.mock.callCount()], [[], 0]);
    });
  }

  it('may have dates, bytes, URLs, and a field that hides a getter', async (t) => {
    const send = t.mock.fn(() => 'yes');
    const context = {
      at: new Date(0),
      token: Buffer.from('a'),
      url: new URL('http://shop.test/'),
      tags: [null, Object.create(null)],
      total: Object.defineProperty(new Money(), 'cents', { value: 1, enumerable: true }),
    };
    await newPayment({ send }).run('p', 'k', '{}', context);
    assert.deepEqual(send.mock.calls[0].arguments[0].context, JSON.parse(JSON.stringify(context)));
  });

  it('keeps its value with each remedy of the refusal, and is read only once', async (t) => {
    const cents = t.mock.fn(() => 4990);
    const plain = Object.defineProperty({}, 'cents', { get: cents, enumerable: true });
    const send = t.mock.fn(() => 'yes');
    await newPayment({ send }).run('p', 'k', '{}', { plain, total: new Repaired() });
    assert.deepEqual(send.mock.calls[0].arguments[0].context, { plain: { cents: 4990 }, total: { cents: 4990 } });
    assert.deepEqual([logged, cents.mock.callCount()], [[], 1]);
  });

  it("that can't be encoded fails with the reason, before anything is stored", async () => {
    const circle = {};
    circle.self = circle;
    await assert.rejects(newPayment().run('p', 'k', '{}', circle), /circular structure/);
    await assert.rejects(newPayment().run('p', 'k', '{}', { toJSON: () => new Lazy().customer }), /is not loaded/);
    assert.deepEqual(await states(), []);
  });
});
