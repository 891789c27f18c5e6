// The private parts of libraries that the guards rest on: that each still works, and what happens without it.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { it } from 'node:test';
import { Consumer } from '@platformatic/kafka';
import kafkajs from 'kafkajs';
import pg from 'pg';
import { createIdem, fromPg, Unavailable } from '../dist/index.js';
import { fetchError } from './brokers.js';
import { stacks } from './stacks.js';
import { created, logged, logger, newPool, payment, stub, suite, until, value } from './support.js';

const RECORD = { topic: 't', partition: 0, offset: 0, eventId: 'id', value: '{}' };
const INSERT = "INSERT INTO effect VALUES (gen_random_uuid(), 'work', '')";
const write = (tx) => tx.query(INSERT);
const effects = () => value('SELECT count(*)::integer FROM effect');

/** Runs two requests, a replay, a rollback, a call and a message, and gives the guards that were logged as off. */
async function offWhileWorking(database, insert = write) {
  const idem = createIdem(database, { logger });
  const work = async (tx) => created(await insert(tx, 'work', ''));
  for (const key of ['a', 'b', 'a']) assert.equal((await idem.once('order', 1, key, '{}', work)).status, 201);
  await assert.rejects(
    idem.once('order', 1, 'c', '{}', (tx) => work(tx).then(() => assert.fail('sold out'))),
    /sold out/,
  );
  assert.equal((await payment(idem, { settle: work }).run(1, 'd', '{}')).status, 201);
  await idem.inbox('c', work).handle(RECORD);
  assert.equal(await effects(), 4);
  return guardsOff();
}

function guardsOff() {
  return logged.flatMap((line) => /^idem: a guard is off, since (.*?): /.exec(line)?.[1] ?? []);
}

/** The target as a library would offer it that has renamed a member. */
function without(member, target) {
  return new Proxy(target, {
    get(_, name) {
      const found = name === member ? undefined : target[name];
      return typeof found === 'function' && name !== 'constructor' ? found.bind(target) : found;
    },
  });
}

function poolOfClientsWithout(member) {
  return newPool({
    Client: function Client(options) {
      return without(member, new pg.Client(options));
    },
  });
}

function renameEvent(connection, event) {
  const emit = connection.emit.bind(connection);
  connection.listeners(event).forEach((listener) => connection.off(event, listener).on('renamed', listener));
  connection.emit = (name, ...rest) => emit(name === event ? 'renamed' : name, ...rest);
}

suite('the private parts', () => {
  for (const [name, open] of Object.entries(stacks)) {
    it(`are all there with ${name}`, async () => {
      const stack = await open(newPool());
      await assert.rejects(createIdem(stack.database, { logger }).once('order', 1, 'k', '{', created), {
        name: 'BadRequest',
      });
      assert.deepEqual(await offWhileWorking(stack.database, stack.write), []);
    });
  }

  it('stop a statement that is queued behind the end of the transaction', async () => {
    const work = (tx) => Promise.all([tx.query('SELECT; ROLLBACK'), write(tx)]).then(created);
    await assert.rejects(createIdem(fromPg(newPool()), { logger }).once('order', 1, 'k', '{}', work));
    assert.equal(await effects(), 0);
  });

  it("tell a stale statement from Prisma's error, which has no routine", async () => {
    const { database, execute } = await stacks.prisma(newPool());
    await assert.rejects(
      createIdem(database, { logger }).once('order', 1, 'k', '{}', (tx) => execute(tx, 'EXECUTE lost')),
      Unavailable,
    );
  });

  it("close a connection after pg's query_timeout", async (t) => {
    const holder = new pg.Client();
    await holder.connect();
    t.after(() => holder.end());
    await holder.query('SELECT pg_advisory_lock(1)');
    const idem = createIdem(fromPg(newPool()), { logger });
    const work = (tx) => tx.query({ text: 'SELECT pg_advisory_xact_lock(1)', query_timeout: 1 });
    let failure;
    idem.once('order', 1, 'timeout', '{}', work).catch((error) => {
      failure = error;
    });
    await until(() => failure);
    await holder.query('SELECT pg_advisory_unlock(1)');
    assert.ok(failure instanceof Unavailable);
  });
});

suite('a guard is off, with one warning,', () => {
  for (const event of ['commandComplete', 'readyForQuery', 'errorMessage']) {
    it(`without the event ${event}`, async () => {
      const pool = newPool().on('connect', ({ connection }) => renameEvent(connection, event));
      assert.deepEqual(await offWhileWorking(fromPg(pool)), [
        `this version of pg lacks the event ${event} of client.connection`,
      ]);
    });
  }

  for (const member of ['processID', 'readyForQuery']) {
    it(`without client.${member}`, async () => {
      assert.deepEqual(await offWhileWorking(fromPg(poolOfClientsWithout(member))), [
        `this version of pg lacks client.${member}`,
      ]);
    });
  }

  it('without client.connection', async () => {
    const database = fromPg(poolOfClientsWithout('connection'));
    assert.deepEqual(
      (await offWhileWorking(database)).map((cause) => /client.connection/.test(cause)),
      [true, true, true, true],
    );
    const work = (tx) => tx.query({ text: 'SELECT pg_sleep(0.1)', query_timeout: 1 }); // the package closes the connection
    await assert.rejects(createIdem(database, { logger }).once('order', 1, 'k', '{}', work), Unavailable);
  });

  it('without pool.options', async () => {
    assert.deepEqual(await offWhileWorking(fromPg(without('options', newPool()))), [
      'this version of pg lacks pool.options',
    ]);
  });

  it('with the option pipeline', async () => {
    assert.deepEqual(await offWhileWorking(fromPg(newPool({ pipeline: true }))), ['the pool has the option pipeline']);
  });

  /** An adapter that sees a client's member as it was before the package replaced it. */
  function bypassing(member) {
    const pool = newPool();
    const connect = pool.connect.bind(pool);
    const originals = new WeakMap();
    pool.connect = async () => {
      const client = await connect();
      originals.set(client, { query: client.query.bind(client), release: client.release });
      return client;
    };
    const wrap = (client) => ({
      query: client.query,
      release: client.release,
      [member]: originals.get(client)[member],
    });
    return { ...fromPg({ connect: () => pool.connect().then(wrap) }), pool };
  }

  for (const member of ['query', 'release']) {
    it(`if the library bypasses client.${member}`, async () => {
      assert.deepEqual(await offWhileWorking(bypassing(member)), [`the database library bypasses client.${member}`]);
    });
  }

  it("without Drizzle's session.client", async () => {
    const { database, write: insert } = await stacks.drizzle(newPool());
    const transaction = (body) =>
      database.transaction((tx) => body(Object.assign(tx, { session: without('client', tx.session) })));
    assert.deepEqual(await offWhileWorking({ ...database, transaction }, insert), [
      'this version of Drizzle lacks session.client',
    ]);
  });

  it("without the SQLSTATE in a library's errors", async () => {
    const database = fromPg(newPool());
    const idem = createIdem(
      { ...database, query: (...rest) => database.query(...rest).catch(() => assert.fail('opaque')) },
      { logger },
    );
    for (const key of ['a', 'b']) await assert.rejects(idem.once('order', 1, key, '{', created));
    assert.equal((await idem.once('order', 1, 'a', '{}', created)).status, 201);
    assert.deepEqual(guardsOff(), ["the database library's errors hide their SQLSTATE"]);
  });
});

suite('the Kafka clients', () => {
  const newInbox = () => createIdem(fromPg(newPool()), { logger }).inbox('c', write);

  async function consumeUntil(holds, create) {
    const stop = new AbortController();
    const consuming = newInbox().consume(create, { topics: ['t'], signal: stop.signal });
    await Promise.race([consuming, until(() => stop.signal.aborted || holds())]).finally(() => stop.abort());
    await consuming;
  }

  const failingWith = (error) => Object.assign(stub([], []), { consume: () => Promise.reject(error) });

  it("have Platformatic's assignments and events", async () => {
    const consumer = new Consumer({ clientId: 'c', groupId: 'g', bootstrapBrokers: ['127.0.0.1:1'] }); // it never connects
    assert.notEqual(consumer.assignments, undefined);
    await consumer.close();
    const declared = readFileSync(
      new URL('clients/consumer/consumer.d.ts', import.meta.resolve('@platformatic/kafka')),
      'utf8',
    );
    assert.match(declared, /'consumer:group:join':/);
    assert.match(declared, /'consumer:heartbeat:error':/);
    assert.match(declared, /'consumer:heartbeat:end':/);
    assert.equal(typeof consumer.clearMetadata, 'function');
  });

  for (const [part, remove] of Object.entries({
    assignments: (client) => delete client.assignments,
    fetch: (client) => delete client.fetch,
    offsetsToFetch: (client) => delete client.stream.offsetsToFetch,
  })) {
    it(`are refused without Platformatic's ${part}`, async () => {
      const client = stub([RECORD], []);
      remove(client);
      await assert.rejects(
        consumeUntil(
          () => logged.length > 0,
          () => client,
        ),
        { name: 'Misuse', message: `consume can't use this version of @platformatic/kafka, which lacks ${part}` },
      );
    });
  }

  it("are refused without KafkaJS's ConsumerGroup, as in a bundle", async (t) => {
    const { cache, resolve } = createRequire(import.meta.url);
    const path = resolve('kafkajs/src/consumer/consumerGroup.js');
    const module = cache[path];
    t.after(() => (cache[path] = module));
    Reflect.deleteProperty(cache, path);
    await assert.rejects(
      consumeUntil(
        () => logged.length > 0,
        () => new kafkajs.Kafka({ brokers: [], logLevel: kafkajs.logLevel.NOTHING }).consumer({ groupId: 'g' }),
      ),
      { name: 'Misuse', message: /mark kafkajs as external/ },
    );
  });

  it("give up at Platformatic's error of a missing right", async () => {
    await assert.rejects(
      consumeUntil(
        () => logged.length > 0,
        () => failingWith(fetchError(29)),
      ),
      /^Error: Kafka: /,
    );
  });

  it("give up at KafkaJS's errors that a new client would meet too", async () => {
    const { createErrorFromCode } = (await import('kafkajs/src/protocol/error.js')).default;
    const kafka = new kafkajs.Kafka({ brokers: [], logLevel: kafkajs.logLevel.NOTHING });
    for (const error of [
      createErrorFromCode(29),
      new kafkajs.KafkaJSSASLAuthenticationError('no'),
      new kafkajs.KafkaJSNotImplemented('no'),
    ]) {
      const create = () => ({ ...kafka.consumer({ groupId: 'g' }), connect: () => Promise.reject(error) });
      await assert.rejects(
        consumeUntil(() => logged.length > 0, create),
        /^Error: Kafka: /,
      );
    }
  });
});
