// A response has no member code.  Its doc comment and the manual's recipe for webhooks read that from the body.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { createIdem, fromPg } from '../dist/index.js';
import { asOwner, pool } from './calls.js';
import { created, logger, suite } from './support.js';

suite("a response's body", () => {
  it('has the codes by which a receiver of webhooks tells a wrong key from a late redelivery', async () => {
    const idem = createIdem(fromPg(pool), { logger });
    async function codeOf(kind) {
      const response = await idem.once('webhook', 'account', 'evt_1', kind, created, { mode: 'raw', retention: '35d' });
      return JSON.parse(String(response.body)).code;
    }

    assert.deepEqual([await codeOf('paid'), await codeOf('refunded')], [undefined, 'idempotency_key_reused']);
    await asOwner("UPDATE idem.idempotency SET response_expires_at = now() - interval '1 day'");
    assert.equal(await codeOf('paid'), 'operation_result_expired');
  });
});
