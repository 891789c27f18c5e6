// The mistakes of the first hour.  Each error names the argument, and says what to pass.

import assert from 'node:assert/strict';
import { it, mock } from 'node:test';
import pg from 'pg';
import { createIdem, fromPg, fromPrisma, json, Misuse } from '../dist/index.js';
import { created, logged, logger, newPool, nothing, payment, stub, suite, value } from './support.js';

const pool = newPool();
const idem = createIdem(fromPg(pool), { logger });
const inbox = idem.inbox('c', (tx) => tx.query('SELECT'));

function notImplemented() {
  throw new Error('Not implemented');
}

/** The shape of a consumer of @confluentinc/kafka-javascript 1.11, whose own needs a native build. */
class ConfluentConsumer {
  get events() {
    return notImplemented();
  }
  on() {
    notImplemented();
  }
  async connect() {}
  async subscribe() {}
  async run() {}
  async disconnect() {}
}

suite('a mistake', () => {
  it('in the arguments of once is named', async () => {
    await assert.rejects(
      idem.once('order', 1, 'k', { parsed: true }, created),
      /^TypeError: the argument request must be .* bytes.*rawBody/,
    );
    await assert.rejects(
      idem.once('order', { id: 1 }, 'k', '{}', created),
      /^TypeError: principal must be a string.*pass its id/,
    );
    assert.equal(await value('SELECT count(*) FROM idem.idempotency'), '0');
  });

  it("in a callback's result names the callback", async () => {
    for (const result of [undefined, { id: 1 }, new Response('{}'), { status: 201, body: {} }]) {
      await assert.rejects(
        idem.once('order', 1, 'k', '{}', () => result),
        /^TypeError: work must return json\(status, document\)/,
      );
    }
    await assert.rejects(payment(idem, { respond: nothing }).run(1, 'k', '{}'), ({ cause }) =>
      /^respond must return json/.test(cause.message),
    );
  });

  it('with the types of fetch is named', async () => {
    const request = new Request('http://shop.test/orders', { method: 'POST', body: '{}' });
    for (const body of [request.clone().body, await request.arrayBuffer()]) {
      await assert.rejects(
        idem.once('order', 1, 'k', body, created),
        /^TypeError: .* not an ArrayBuffer or a stream.*new Uint8Array/,
      );
    }
    for (const response of [Response.json({}), new Response(null, { status: 204 })]) {
      await assert.rejects(
        idem.once('order', 1, 'k', '{}', () => response),
        /^TypeError: work must .* a Response of fetch/,
      );
    }
  });

  it('of returning a row gets no advice that would send its hidden fields', async () => {
    await assert.rejects(
      idem.once('order', 1, 'k', '{}', () => ({ id: 1, password: 'secret' })),
      /only the fields that the client may see/,
    );
  });

  it('of using a driver without a pg.Pool names such drivers', async () => {
    const namesDrivers = (error) => error instanceof Misuse && /postgres\.js, Bun\.SQL and PGlite/.test(error.message);
    const sql = Object.assign(() => {}, { begin: (body) => body(sql) }); // the shape of postgres.js and Bun.SQL
    const withoutPool = { transaction: sql.begin, query: nothing };
    for (const database of [sql, fromPg(sql), withoutPool]) {
      assert.throws(() => createIdem(database), namesDrivers);
    }
    await assert.rejects(createIdem({ ...withoutPool, pool }).once('order', 1, 'k', '{}', created), namesDrivers);
  });

  it("in a model's bigint is named", async () => {
    assert.throws(() => json(201, { id: 1n }), /^TypeError: the document holds a bigint.*String/);
    await assert.rejects(
      fromPg(pool).transaction((tx) => idem.emit(tx, 't', 'k', 'e', { id: 1n })),
      /^TypeError: payload holds a bigint/,
    );
  });

  it('in the database is named at once', () => {
    for (const database of [pool, undefined, { transaction: nothing }, { $transaction: nothing }]) {
      assert.throws(() => createIdem(database), /the argument database of createIdem must be fromPg\(pool\)/);
    }
    for (const database of [
      fromPg(new pg.Client()),
      fromPg('postgres://'),
      fromPrisma(pool, { $transaction: nothing }),
    ]) {
      assert.throws(() => createIdem(database), /the pool of fromPg, fromPrisma .* must be a pg.Pool/);
    }
  });

  const refusalOf = (name) => ({ name: 'Misuse', message: new RegExp(`^there is no option ${name}; there are `) });

  it('in an option of createIdem is refused', () => {
    assert.throws(() => createIdem(fromPg(pool), { logger, stict: true }), refusalOf('stict'));
  });

  it('in an option of consume is refused before a client is made', async () => {
    const create = mock.fn(() => stub([], []));
    const options = { topics: ['t'], batchsize: 5, signal: AbortSignal.abort() };
    await assert.rejects(inbox.consume(create, options), refusalOf('batchsize'));
    assert.equal(create.mock.callCount(), 0);
  });

  it('in an option of run, recover or reconcile is refused before anything is stored or sent', async () => {
    const send = mock.fn(() => 'yes');
    const pay = payment(idem, { send });
    await assert.rejects(pay.run(1, 'k', '{}', {}, { requesthash: Buffer.alloc(32) }), refusalOf('requesthash'));
    assert.equal(await value('SELECT count(*) FROM idem.idempotency'), '0');

    await fromPg(pool).transaction((tx) => pay.schedule(tx, 1, 'k'));
    await assert.rejects(pay.recover(1, { timeout: '1s' }), refusalOf('timeout'));
    await assert.rejects(pay.reconcile(send, { limit: 1 }), refusalOf('limit'));
    assert.equal(send.mock.callCount(), 0);
  });

  it("of Confluent's client is a rejection that advises handle", async () => {
    await assert.rejects(
      inbox.consume(() => new ConfluentConsumer(), { topics: ['t'] }),
      /confluentinc.*call inbox.handle.* in its eachMessage/,
    );
    assert.deepEqual(logged, []);
  });

  it('in the consumer is named', async () => {
    const rdkafka = { connect: nothing, consume: nothing, disconnect: nothing };
    for (const create of [nothing, async () => stub([], []), () => rdkafka]) {
      await assert.rejects(inbox.consume(create, { topics: ['t'] }), /needs a consumer of KafkaJS .* from create/);
    }
    await assert.rejects(inbox.consume(stub([], []), { topics: ['t'] }), /needs a function that makes a consumer/);
  });
});
