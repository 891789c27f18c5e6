// The option path of once and run.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { BadRequest, createIdem } from '../dist/index.js';
import { stacks } from './stacks.js';
import { created, logger, newPool, payment, suite, value } from './support.js';

const isStoredHash = (expression, ...values) =>
  value(`SELECT request_hash = ${expression} FROM idem.idempotency`, ...values);
const isReplay = ({ headers }) => headers.some(([name]) => name === 'idempotent-replayed');

for (const [name, open] of Object.entries(stacks)) {
  const idem = createIdem((await open(newPool())).database, { logger });
  const methods = {
    once: (body, options) => idem.once('cancellation', 1, 'k', body, created, options),
    run: (body, { mode, ...options } = {}) => payment(idem, { mode }).run(1, 'k', body, {}, options),
  };

  for (const [method, request] of Object.entries(methods)) {
    suite(`the path of ${method} on ${name}`, () => {
      for (const [body, mode] of [[null], ['{"a": 1}'], ['{"a": 1.0}', 'jcs'], ['a=1', 'raw'], ['', 'raw']]) {
        it(`tells URLs apart, with the body ${JSON.stringify(body)}`, async () => {
          const path = '/orders/7/cancellation?notify=ü';
          assert.equal((await request(body, { path, mode })).status, 201);
          assert.ok(isReplay(await request(body, { path, mode })));
          for (const other of ['/orders/8/cancellation?notify=ü', '/orders/7/cancellation', undefined]) {
            assert.equal((await request(body, { path: other, mode })).code, 'idempotency_key_reused');
          }
          const hash = "idem_request_hash('POST', $1, $2::bytea, mode => $3)";
          assert.ok(await isStoredHash(hash, path, body ? Buffer.from(body) : null, mode ?? 'exact'));
        });
      }

      for (const [body, hash] of [
        [null, "sha256('')"],
        ['{}', "idem_hash('{}'::bytea)"],
      ]) {
        it(`can be added to an endpoint that has stored ${hash}`, async () => {
          await request(body);
          assert.ok(await isStoredHash(hash));
          assert.ok(isReplay(await request(body, { path: '/orders/7', alsoAccept: [await value(`SELECT ${hash}`)] })));
        });
      }

      it('is refused if it is invalid, and so is an invalid body beside it', async () => {
        const isMalformed = (error) => error instanceof BadRequest && error.code === 'request_malformed';
        for (const path of ['/orders/\0', '/orders/\ud800']) await assert.rejects(request(null, { path }), isMalformed);
        await assert.rejects(request('{', { path: '/orders/7' }), isMalformed);
        await assert.rejects(request(null, { path: new URL('http://shop.test/') }), /path must be a string/);
        await assert.rejects(request(null, { path: '/', requestHash: Buffer.alloc(16) }), /either a path or/);
        assert.equal(await value('SELECT count(*) FROM idem.idempotency'), '0');
      });
    });
  }
}
