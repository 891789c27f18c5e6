// Work that would escape its transaction.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { promisify } from 'node:util';
import pg from 'pg';
import { createIdem, fromPg } from '../dist/index.js';
import { stacks } from './stacks.js';
import { created, logged, logger, newPool, nothing, payment, rows, suite, value } from './support.js';

const record = { topic: 't', partition: 0, offset: 1, value: null, headers: { ce_id: 'id' } };
const counts = () =>
  rows(`SELECT count(*)::int, (SELECT count(*)::int FROM idem.idempotency),
  (SELECT count(*)::int FROM idem.inbox), (SELECT count(*)::int FROM idem.inbox_attempt) FROM effect`);
const NONE = [[0, 0, 0, 0]];

for (const [name, open] of Object.entries(stacks)) {
  suite(name, async () => {
    const single = newPool({ max: 1 });
    const stack = await open(single);
    const idem = createIdem(stack.database, { logger });
    const roomy = await open(newPool());
    const service = async ({ write, root }) => created(await write(root, 'service', ''));

    it('refuses a second connection, without waiting for one', async () => {
      for (const callback of [() => service(stack), () => service(stack).catch(created)]) {
        await assert.rejects(idem.once('order', 1, 'k', null, callback), /second connection/);
        await assert.rejects(idem.inbox('c', callback).handle(record), /second connection/);
      }
      assert.deepEqual(await counts(), NONE);
    });

    it('allows it silently if strict is off', async () => {
      const lenient = createIdem(roomy.database, { logger, strict: false });
      for (const key of ['a', 'b']) await lenient.once('order', 1, key, null, () => service(roomy));
      assert.equal(await value('SELECT count(*) FROM effect'), '2');
      assert.deepEqual(logged, []);
    });

    it('allows another pool, a nested call, and the pool in send and respond', async () => {
      const other = createIdem(roomy.database, { logger });
      await other.once('order', 1, 'a', null, () => service(stack));
      await other.once('order', 1, 'b', null, () => other.once('order', 1, 'c', null, created));
      assert.equal(
        (await payment(idem, { send: () => service(stack), respond: () => service(stack) }).run(1, 'd', null)).status,
        201,
      );
      assert.deepEqual([await value('SELECT count(*) FROM effect'), logged], ['3', []]);
    });

    it('allows the pool in send, respond and ask of a nested call, but not after it', async () => {
      const other = createIdem(roomy.database, { logger });
      const write = () => service(roomy);
      const call = payment(other, { send: write, respond: write });
      const nested = (key, action) => other.once('order', 1, key, null, () => action().then(created));

      await nested('run', () => call.run(1, 'a', null));
      await rows("SELECT idem_schedule('p', 'b', 'payment')");
      await nested('recover', () => call.recover());
      await payment(other, { send: nothing }).run('p', 'c', null);
      await rows("SELECT idem.test_end_lease('p', 'c')");
      await nested('reconcile', () => call.reconcile(write));
      assert.deepEqual(await rows('SELECT state, count(*)::int FROM idem.idempotency GROUP BY 1'), [['COMPLETED', 6]]);

      const writesAfterwards = () => call.run(1, 'a', null).then(write);
      await assert.rejects(nested('afterwards', writesAfterwards), /second connection/);
      assert.equal(await value('SELECT count(*) FROM effect'), '6');
    });

    it('runs no statement of a finished callback in the next transaction', async () => {
      let kept;
      await idem.once('order', 1, 'a', null, (tx) => created((kept = tx)));
      await idem.once('order', 1, 'b', null, () =>
        assert.rejects(async () => stack.write(kept, 'work', 'late')).then(created),
      );
      assert.deepEqual(await counts(), [[0, 2, 0, 0]]);
    });

    it('keeps the connection after a refusal', async () => {
      const backends = new Set();
      const note = (client) => backends.add(client.processID);
      single.on('acquire', note);
      for (const key of ['a', 'b']) {
        await assert.rejects(
          idem.once('order', 1, key, null, () => {
            throw new Error('sold out');
          }),
          /sold out/,
        );
      }
      single.off('acquire', note);
      assert.equal(backends.size, 1);
    });

    it('refuses a COMMIT before it happens, even if the callback goes on', async () => {
      await assert.rejects(
        idem.once('order', 1, 'k', null, async (tx) => {
          await stack.write(tx, 'work', '');
          return stack.execute(tx, ' commit').catch(created);
        }),
        /a callback ran COMMIT/,
      );
      assert.deepEqual(await counts(), NONE);
    });

    it('passes on the error of a callback that has rolled back first', async () => {
      await assert.rejects(
        idem.once('order', 1, 'k', null, async (tx) => {
          await stack.execute(tx, 'ROLLBACK');
          throw new Error('sold out');
        }),
        /^Error: sold out/,
      );
    });

    it('allows savepoints', async () => {
      await idem.once('order', 1, 'k', null, async (tx) => {
        await stack.execute(tx, 'SAVEPOINT a');
        await assert.rejects(async () => stack.write(tx, 'work', 'invalid'));
        await stack.execute(tx, 'ROLLBACK TO SAVEPOINT a');
        return created(await stack.write(tx, 'work', ''));
      });
      assert.deepEqual(await counts(), [[1, 1, 0, 0]]);
    });

    it('warns once of an effect that sends no statement', async () => {
      await idem.inbox('busy', (tx) => stack.write(tx, 'effect', '')).handle(record);
      for (const id of ['a', 'b']) await idem.inbox('idle', nothing).handle({ ...record, eventId: id });
      assert.match(logged.join('\n'), /^idem: the effect of idle sent no statement.*$/);
    });
  });
}

suite('any adapter', () => {
  const pool = newPool({ max: 1 });
  const idem = createIdem(fromPg(pool), { logger });
  const lenient = createIdem(fromPg(pool), { logger, strict: false });
  const write = (tx) => tx.query("INSERT INTO effect VALUES (gen_random_uuid(), 'effect', '')");

  it('fails an effect whose statements go on after it has returned', async () => {
    const refusals = [];
    const effect = (tx) => {
      write(tx)
        .then(() => write(tx))
        .catch((error) => refusals.push(error));
    };
    await assert.rejects(idem.inbox('c', effect).handle(record), /after its callback had returned/);
    assert.deepEqual([await counts(), refusals.length], [NONE, 1]);
  });

  it('stores no response for a loop that nothing awaits, even if strict is off', async () => {
    const work = (tx) => {
      (async () => {
        for (let line = 0; line < 10; line += 1) await write(tx);
      })().catch(nothing);
      return created();
    };
    for (const one of [idem, lenient]) {
      await assert.rejects(one.once('order', 1, 'k', null, work), /after its callback had returned/);
    }
    assert.deepEqual(await counts(), NONE);
  });

  it('logs a statement that comes after the commit, in each style', async () => {
    let kept;
    await idem.once('order', 1, 'k', null, (tx) => created((kept = tx)));
    await assert.rejects(write(kept), /after its transaction had ended/);
    assert.match((await new Promise((resolve) => kept.query('SELECT', resolve))).message, /had ended/);
    assert.throws(() => kept.query(new pg.Query('SELECT')), /had ended/);
    assert.equal(logged.filter((line) => /forEach/.test(line)).length, 3);
  });

  it('takes the late statement of a failed callback for no misuse', async () => {
    const work = (tx) => Promise.all([write(tx).then(() => write(tx)), Promise.reject(new Error('sold out'))]);
    await assert.rejects(idem.once('order', 1, 'k', null, work), /sold out/);
    assert.deepEqual([await counts(), logged], [NONE, []]);
  });

  it('does not repeat work whose COMMIT it could not refuse', async () => {
    for (const [key, text] of Object.entries({ a: 'SELECT; COMMIT', b: 'SELECT; COMMIT; BEGIN' })) {
      const work = (tx) =>
        write(tx)
          .then(() => tx.query(text))
          .then(() => write(tx))
          .then(created);
      await assert.rejects(idem.once('order', 1, key, null, work), /a part of its work is stored/);
      await rows('SELECT idem.test_end_lease(1, $1::text)', key);
      assert.equal((await idem.once('order', 1, key, null, work)).status, 202);
    }
    assert.equal(await value('SELECT count(*) FROM effect'), '2');
  });

  it('counts an effect that has replaced the transaction', async () => {
    const effect = (tx) => tx.query('SELECT; ROLLBACK; BEGIN').then(() => write(tx));
    await idem.inbox('c', effect, { maxAttempts: 1 }).handle(record);
    assert.deepEqual([await counts(), await value('SELECT state FROM idem.dead_letter')], [NONE, 'dead']);
  });

  it('lets Kysely set a connection up once', async () => {
    const { Kysely, PostgresDialect } = await import('kysely');
    let setUps = 0;
    const db = new Kysely({
      dialect: new PostgresDialect({
        pool,
        onCreateConnection: () => {
          setUps += 1;
        },
      }),
    });
    const onKysely = createIdem({
      ...(await stacks.kysely(pool)).database,
      transaction: (body) => db.transaction().execute(body),
    });
    await db.selectFrom('effect').execute();
    for (const key of ['a', 'b']) await onKysely.once('order', 1, key, null, created);
    assert.equal(setUps, 1);
  });

  it('refuses an undefined body, even if strict is off', async () => {
    await assert.rejects(idem.once('order', 1, 'k', undefined, created), /body is undefined.*rawBody/);
    await assert.rejects(payment(idem).run(1, 'k', undefined), /body is undefined/);
    await idem.once('order', 1, 'hashed', undefined, created, { requestHash: Buffer.alloc(16) });
    await idem.once('order', 1, 'none', null, created);
    await assert.rejects(lenient.once('order', 1, 'k', undefined, created), /body is undefined/);
    assert.deepEqual(await counts(), [[0, 2, 0, 0]]);
  });
});

suite('a socket that a running callback has opened', () => {
  it('does not pass for that callback in other code that awaits its answer', async () => {
    const [pool, another] = [newPool(), newPool({ max: 1 })];
    const [opened, finished] = [Promise.withResolvers(), Promise.withResolvers()];
    const request = createIdem(fromPg(pool), { logger }).once('order', 1, 'k', null, async () => {
      opened.resolve(await another.query('SELECT 1'));
      return created(await finished.promise);
    });
    await opened.promise;
    await promisify((callback) => another.query('SELECT 1', callback))();
    await pool.query('SELECT 1').finally(finished.resolve);
    assert.equal((await request).status, 201);
  });
});
