// The README's listings, but for the consumer, which needs Kafka.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, beforeEach, describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import ts from 'typescript';
import { reset, rows } from './support.js';

const here = fileURLToPath(new URL('.', import.meta.url));
const listings = [...readFileSync(join(here, '../README.md'), 'utf8').matchAll(/^```[jt]s\n(.*?)^```$/gms)].map((match) => match[1]);
const [express, fastify, , call, adapters] = listings;
const folder = mkdtempSync(join(here, 'listings-'));
after(() => rmSync(folder, { recursive: true }));

function save(name, text) {
  const source = text.replaceAll("'pg-idem'", "'../../dist/index.js'").replace(/new pg\.Pool\((?:{(.*)})?\)/, 'new pg.Pool({ allowExitOnIdle: true, $1 })');
  writeFileSync(join(folder, name), source);
  return join(folder, name);
}

const PRISMA = `
import { PrismaPg } from '@prisma/adapter-pg';
import { PrismaClient } from '@prisma/client';
import pg from 'pg';
import { createIdem, fromPrisma, json } from 'pg-idem';
import type { ConsumeOptions, EmitOptions, IdemOptions, Logger, NewResponse, OnceOptions, Outcome, RecoveryOptions, Work } from 'pg-idem';

const pool = new pg.Pool();
const prisma = new PrismaClient({ adapter: new PrismaPg(pool), transactionOptions: { maxWait: 180000, timeout: 180000 } });
const bank = { charge: async (key: string, amount: number, signal: AbortSignal) => ({ state: 'AUTHORIZED' as const }) };
`;

const MISTAKES = `
export type Exported = [IdemOptions, Logger, OnceOptions, EmitOptions, Work<unknown>, NewResponse, ConsumeOptions, Outcome, RecoveryOptions];
// @ts-expect-error: no such model
() => idem.inbox('c', (tx) => tx.missing);
// @ts-expect-error: no such model, also in an extended client
() => createIdem(fromPrisma(prisma.$extends({}), pool)).inbox('c', (tx) => tx.payment.count().then(() => tx.missing));
// @ts-expect-error: a duration without a unit
() => idem.once('order', 1, 'k', null, () => json(201, {}), { retention: 3000 });
// @ts-expect-error: another context
() => pay.run(1, 'k', null, { amount: '5' });
// @ts-expect-error: send returns nothing
() => idem.call('sms', { namespace: null, timeout: '1s', prepare() {}, async send() {}, respond: () => json(201, {}), settle() {}, unknown() {} }).recover();
// @ts-expect-error: no context
() => pay.run(1, 'k', null);
`;

describe('the README', () => {
  beforeEach(reset);

  it('sends the same response from Express and Fastify', async (t) => {
    const { app, server } = await import(save('http.js', `${express}${fastify}export { app, server };`));
    const listener = app.listen(0, '127.0.0.1');
    await once(listener, 'listening');
    t.after(() => Promise.all([listener.close(), server.close()]));
    const urls = [`http://127.0.0.1:${listener.address().port}`, await server.listen({ port: 0, host: '127.0.0.1' })];
    const post = async (url, headers) => {
      const reply = await fetch(`${url}/orders`, { method: 'POST', body: '{}', headers: { 'content-type': 'application/json', ...headers } });
      return [reply.status, reply.headers.get('idempotent-replayed'), await reply.json()];
    };

    const first = await post(urls[0], { 'idempotency-key': 'k' });
    const [[order]] = await rows('SELECT order_id FROM orders');
    assert.deepEqual(first, [201, null, { order }]);
    for (const url of urls) {
      assert.deepEqual(await post(url, { 'idempotency-key': 'k' }), [201, 'true', { order }]);
      assert.equal((await post(url))[2].code, 'idempotency_key_missing');
    }
  });

  it('passes the test of docs/testing.md', async () => {
    const [, recipe] = /^### Node's test runner$.*?^```js\n(.*?)^```$/ms.exec(readFileSync(join(here, '../testing.md'), 'utf8'));
    save('shop.js', `${express}export { placeOrder, pool };`);
    const { stdout } = await promisify(execFile)(process.execPath, [save('recipe.js', recipe)], { env: { ...process.env, NODE_TEST_CONTEXT: undefined } });
    assert.match(stdout, /^# pass 1$/m);
  });

  it('type-checks in a strict project, and runs', async () => {
    const files = [save('call.ts', PRISMA + call + MISTAKES), save('adapters.ts', adapters)];
    const program = ts.createProgram(files, {
      strict: true, skipLibCheck: true, module: ts.ModuleKind.Node16, target: ts.ScriptTarget.ES2022, types: [],
    });
    const errors = program.getSourceFiles().filter((file) => files.includes(file.fileName))
      .flatMap((file) => [...program.getSemanticDiagnostics(file), ...program.emit(file).diagnostics]);
    assert.deepEqual(errors.map((error) => ts.flattenDiagnosticMessageText(error.messageText, '\n')), []);

    const { response } = await import(join(folder, 'call.js'));
    assert.equal(response.status, 201);
    assert.deepEqual(await rows('SELECT state, event_type FROM payment, idem.outbox'), [['AUTHORIZED', 'payment-settled']]);
    for (const idem of Object.values(await import(join(folder, 'adapters.js')))) {
      assert.equal((await idem.once('order', 1, 'k', null, () => ({ status: 204, body: '' }))).status, 204);
    }
  });
});
