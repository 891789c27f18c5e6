// The parts of a response that no retry may get.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { createIdem, fromPg, json } from '../dist/index.js';
import { makeDue, pool } from './calls.js';
import { logger, payment, rows, suite, value } from './support.js';

const idem = createIdem(fromPg(pool), { logger });
const COOKIES = [
  ['Set-Cookie', 'session=secret'],
  ['set-cookie', 'csrf=secret;\tPath=/'],
];
const LOCATION = ['location', '/orders/7'];
const signedIn = () => ({ status: 201, body: '', headers: [COOKIES[0], LOCATION, COOKIES[1]] });

suite('a cookie', () => {
  for (const [method, request] of Object.entries({
    once: () => idem.once('order', 'p', 'k', null, signedIn),
    run: () => payment(idem, { respond: signedIn }).run('p', 'k', null),
  })) {
    it(`is only in the first response of ${method}`, async () => {
      assert.deepEqual((await request()).headers, [LOCATION, ...COOKIES]);
      assert.deepEqual(await value('SELECT response_headers FROM idem.idempotency'), [LOCATION]);
      assert.deepEqual((await request()).headers, [LOCATION, ['idempotent-replayed', 'true']]);
    });
  }

  it('is checked like any header', async () => {
    for (const cookie of ['a=secret\r\nX: y', 'a=secret\0', 'a=secret\x7f', 'a=secret\ud83d', null]) {
      const work = () => ({ status: 201, body: '', headers: [['Set-Cookie', cookie]] });
      await assert.rejects(idem.once('order', 'p', 'k', null, work), {
        name: 'RangeError',
        message: /^Set-Cookie has a(?!.*secret)/s,
      });
    }
    assert.deepEqual(await rows('TABLE idem.idempotency'), []);
  });
});

suite('a 429', () => {
  it('from respond is refused, like a 5xx', async (t) => {
    const settle = t.mock.fn();
    for (const status of [429, 503]) {
      const call = payment(idem, { respond: () => json(status, {}), settle });
      await assert.rejects(call.run('p', status, null), ({ cause }) => /replayed to every retry/.test(cause.message));
    }
    assert.deepEqual(await rows('SELECT DISTINCT state, response_status FROM idem.idempotency'), [
      ['IN_PROGRESS', null],
    ]);
    assert.equal(settle.mock.callCount(), 0);
  });

  it('that makes send throw lets the retry call again', async (t) => {
    const send = t.mock.fn(() => 'yes');
    send.mock.mockImplementationOnce(() => Promise.reject(new Error('HTTP 429')));
    const call = payment(idem, { send, dedupWindow: '1d' });
    assert.equal((await call.run('p', 'k', null)).status, 503);
    await makeDue('k');
    assert.equal((await call.run('p', 'k', null)).status, 201);
  });
});
