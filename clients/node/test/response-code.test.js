// The member code tells idem's own responses from the application's.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { BadRequest, createIdem, fromPg, json, Unavailable } from '../dist/index.js';
import { asOwner, pool } from './calls.js';
import { created, logger, nothing, payment, suite } from './support.js';

const idem = createIdem(fromPg(pool), { logger });

suite("a response's code", () => {
  it('lets a receiver of webhooks tell a wrong key from a late redelivery', async () => {
    async function codeOf(kind) {
      const response = await idem.once('webhook', 'account', 'evt_1', kind, created, { mode: 'raw', retention: '35d' });
      return response.code;
    }

    assert.deepEqual([await codeOf('paid'), await codeOf('refunded')], [undefined, 'idempotency_key_reused']);
    await asOwner("UPDATE idem.idempotency SET response_expires_at = now() - interval '1 day'");
    assert.equal(await codeOf('paid'), 'operation_result_expired');
  });

  it('tells what has become of a call without an answer', async () => {
    const unknown = await payment(idem, { send: nothing }).run(1, 'a', null);
    const open = await payment(idem, { send: nothing, dedupWindow: '1d' }).run(1, 'b', null);
    assert.deepEqual([unknown.code, open.code], ['operation_uncertain', 'operation_in_progress']);
  });

  it('is in the responses of errors', () => {
    assert.equal(new BadRequest('request_malformed').response.code, 'request_malformed');
    assert.equal(new Unavailable().response.code, 'try_again');
  });

  it("is absent from the application's own responses and their replays", async () => {
    const own = [
      json(402, { code: 'declined' }),
      json(200, { type: 'urn:idem:problem:try_again', code: 'try_again' }),
      { status: 400, body: '{"type":"urn:idem:problem:cut off' },
    ];
    for (const [index, response] of own.entries()) {
      const send = () => idem.once('order', 1, `key ${index}`, null, () => response);
      for (const { status, ...others } of [await send(), await send()]) {
        assert.deepEqual([status, Object.keys(others)], [response.status, ['headers', 'body']]);
      }
    }
  });
});
