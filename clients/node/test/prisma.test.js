// What counts as a second connection under Prisma, which batches queries and lets extensions move them.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { afterEach, beforeEach, it } from 'node:test';
import { createIdem, fromPrisma } from '../dist/index.js';
import { asOwner } from './calls.js';
import { stacks } from './stacks.js';
import { created, logger, newPool, rows, suite, value } from './support.js';

const pool = newPool();
const { root: prisma, write } = await stacks.prisma(pool);
const newIdem = (client) => createIdem(fromPrisma(client, pool), { logger });
const find = (client, id = randomUUID()) => client.effect.findUnique({ where: { id } });

/** Runs a request and a bystander in the same tick and in this order, as when both have awaited the same promise. */
async function together(idem, work, bystander) {
  const [waiting, shared] = [Promise.withResolvers(), Promise.withResolvers()];
  const request = idem.once('order', 1, randomUUID(), null, async (tx) => {
    waiting.resolve();
    await shared.promise;
    return created(await work(tx));
  });
  await waiting.promise;
  const other = shared.promise.then(async () => await bystander());
  shared.resolve();
  const [ofRequest, ofOther] = await Promise.allSettled([request, other]);
  return [ofRequest.value?.status ?? ofRequest.reason.name, ofOther.status];
}

suite("another request's query in the same tick", () => {
  for (const [name, client] of Object.entries({ 'a client': prisma, 'an extended client': prisma.$extends({}) })) {
    it(`is not taken for a callback's, with ${name}`, async () => {
      for (const bystander of [() => find(client), () => client.$transaction([find(client), find(client)])]) {
        assert.deepEqual(await together(newIdem(client), find, bystander), [201, 'fulfilled']);
      }
    });
  }

  it("is not refused along with a callback's", async () => {
    const outside = () => find(prisma);
    assert.deepEqual(await together(newIdem(prisma), outside, outside), ['Misuse', 'fulfilled']);
  });

  it("leaves a callback's own queries in one batch", async (t) => {
    await newIdem(prisma).once('order', 1, 'k', null, async (tx) => {
      const sent = t.mock.method(prisma._engine, 'requestBatch');
      await Promise.all([find(tx), find(tx)]);
      assert.equal(sent.mock.callCount(), 1);
      return created();
    });
  });
});

suite('the usual extension for row-level security', () => {
  beforeEach(() =>
    asOwner(`
      ALTER TABLE effect ENABLE ROW LEVEL SECURITY;
      CREATE POLICY reading ON effect FOR SELECT USING (true);
      CREATE POLICY tenant ON effect FOR INSERT WITH CHECK (ref = current_setting('app.tenant', true))`),
  );
  afterEach(() =>
    asOwner(`
      ALTER TABLE effect DISABLE ROW LEVEL SECURITY;
      DROP POLICY reading ON effect;
      DROP POLICY tenant ON effect`),
  );

  const setTenant = (client, tenant) => client.$executeRaw`SELECT set_config('app.tenant', ${tenant}, true)`;
  const $allOperations = async ({ args, query }) =>
    (await prisma.$transaction([setTenant(prisma, 'north'), query(args)]))[1];
  const order = async (tx) => created(await write(tx, 'work', 'north'));

  for (const [name, query] of Object.entries({ models: { $allModels: { $allOperations } }, all: { $allOperations } })) {
    it(`is refused with its remedy, for the queries of ${name}`, async () => {
      const extended = prisma.$extends({ query });
      await assert.rejects(newIdem(extended).once('order', 1, 'k', null, order), {
        name: 'Misuse',
        message: /row-level security.*the client without that extension, and run its set_config through tx/,
      });
      assert.deepEqual(await rows('SELECT FROM effect UNION ALL SELECT FROM idem.idempotency'), []);
      await write(extended, 'outside', 'north');
      assert.equal(await value('SELECT callback FROM effect'), 'outside');
    });
  }

  it('is replaced by set_config in the callback', async () => {
    const idem = newIdem(prisma);
    const request = (work) => idem.once('order', 1, 'k', null, (tx) => setTenant(tx, 'north').then(() => work(tx)));
    await assert.rejects(idem.once('order', 1, 'k', null, order), /row-level security policy/);
    await assert.rejects(
      request((tx) => order(tx).then(() => Promise.reject(new Error('a timeout')))),
      /a timeout/,
    );
    assert.equal((await request(order)).status, 201);
    assert.deepEqual(await rows('SELECT ref FROM effect'), [['north']]);
  });
});
