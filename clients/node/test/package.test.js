// What only JavaScript can get wrong.  The conformance suite has the rest.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createRequire } from 'node:module';
import { it } from 'node:test';
import pg from 'pg';
import { millisecondsOf } from '../dist/common/duration.js';
import { createIdem, fromPg, json, Unavailable } from '../dist/index.js';
import { stacks } from './stacks.js';
import { created, logged, logger, newPool, nothing, payment, reset, rows, suite, until, value } from './support.js';

const id = '5f0c2a52-7d1e-4b6a-9c33-0e8a41d7b600';
const record = { topic: 't', partition: 0, offset: 2n ** 60n + 1n, value: 'secret', headers: { ce_id: id } };
const stored = () =>
  rows('SELECT (SELECT count(*) FROM idem.idempotency), (SELECT count(*) FROM idem.outbox), count(*) FROM effect');
const WAITING = 'FROM pg_locks JOIN pg_database ON oid = database WHERE NOT granted AND datname = current_database()';
const NONE = [['0', '0', '0']];

for (const [name, open] of Object.entries(stacks)) {
  suite(name, async () => {
    const pool = newPool({ max: 2 });
    const stack = await open(pool);
    const idem = createIdem(stack.database, { logger });

    it("emits only in a transaction, which may be the caller's", async () => {
      await assert.rejects(idem.emit(stack.root, 't', 'k', 'lost', {}), /emit was given none/);
      const eventId = await stack.database.transaction((tx) =>
        idem.emit(tx, 't', 7, 'kept', [], { headers: { a: 'b' } }),
      );
      assert.deepEqual(await rows('SELECT event_id, partition_key, event_type, payload, headers FROM idem.outbox'), [
        [eventId, '7', 'kept', [], [['a', 'b']]],
      ]);
    });

    it('blames the client for any body that is no JSON', async () => {
      for (const body of [
        '{',
        '{"a": 1, "a": 2}',
        '1e999999999999999999999',
        '"\\ud800"',
        Buffer.from([0xff]),
        '\0',
        '['.repeat(100_000),
      ]) {
        await assert.rejects(
          idem.once('order', 1, 'k', body, created),
          { code: 'request_malformed' },
          String(body).slice(0, 20),
        );
      }
      for (const key of ['k'.repeat(256), '\ud800', ['a', 'b'], '']) {
        await assert.rejects(idem.once('order', 1, key, '{}', created), { name: 'BadRequest' });
      }
    });

    it('reports no COMMIT that rolled back', async () => {
      // As a statement that was not awaited, this one fails between the package's last statement and COMMIT.
      const late = createIdem({
        ...stack.database,
        transaction: (body) =>
          stack.database.transaction(async (tx) => {
            const result = await body(tx);
            await assert.rejects(stack.execute(tx, 'SELECT 1 / 0'));
            return result;
          }),
      });
      await assert.rejects(
        late.once('order', 1, 'k', '{}', created),
        name === 'kysely' ? /was aborted/ : /did not commit/,
      );
      assert.deepEqual(await stored(), NONE);
    });

    it('lets no statement of a failed callback run after the rollback', async () => {
      let kept;
      await assert.rejects(
        idem.once('order', 1, 'k', '{}', (tx) => {
          kept = tx;
          throw new Error('one branch of Promise.all has failed');
        }),
        /one branch/,
      );
      await assert.rejects(async () => stack.write(kept, 'work', 'late'));
      assert.deepEqual(await stored(), NONE);
    });

    it('stops a callback that runs a transaction of its own', async () => {
      const helper = async (tx) => {
        await stack.execute(tx, 'BEGIN');
        await stack.write(tx, 'effect', 'part');
        await stack.execute(tx, 'COMMIT');
      };
      await assert.rejects(idem.inbox('c', helper).handle(record), /a callback ran BEGIN/);
      assert.deepEqual([await stored(), await value('SELECT count(*) FROM idem.inbox')], [NONE, '0']);
      await assert.rejects(
        idem.once('order', 1, 'k', '{}', (tx) => stack.execute(tx, 'COMMIT').then(created)),
        /a callback ran COMMIT/,
      );
    });

    it('loses no place in the pool when BEGIN fails', async () => {
      pool.once('acquire', (client) => client.connection.stream.destroy());
      await assert.rejects(idem.once('order', 1, 'k', '{}', created), Unavailable);
      assert.equal(pool.totalCount, pool.idleCount);
    });

    it('refuses a transaction that is not from its pool', async () => {
      const misled = createIdem({ ...stack.database, pool: newPool() });
      await assert.rejects(misled.once('order', 1, 'k', '{}', created), /not from the Database's pool/);
      assert.deepEqual(await stored(), NONE);
    });

    it('confirms a claim without queueing for the pool again', async () => {
      let borrowed = 0;
      const count = () => {
        borrowed += 1;
      };
      pool.on('acquire', count);
      const response = await payment(idem, {
        send: () => borrowed,
        respond: (attempt, result) => json(201, result),
      }).run(1, 'k', '{}');
      pool.off('acquire', count);
      assert.equal(String(response.body), '1');
    });
  });
}

suite('one library', () => {
  it('takes the end of a Prisma transaction for a passing fault', async () => {
    const pool = newPool();
    const { database, root, write } = await stacks.prisma(pool);
    const hasty = createIdem({ ...database, transaction: (body) => root.$transaction(body, { timeout: 1000 }) });
    await assert.rejects(
      hasty.once('order', 1, 'k', '{}', async (tx) => {
        await until(() => pool.totalCount === pool.idleCount);
        return created(await write(tx, 'work', 'late'));
      }),
      Unavailable,
    );
    assert.deepEqual(await stored(), NONE);
  });

  it('refuses a query of Kysely that was not executed', async () => {
    const idem = createIdem((await stacks.kysely(newPool())).database, { logger });
    await assert.rejects(idem.inbox('c', (tx) => tx.deleteFrom('effect')).handle(record), /did not execute/);
  });
});

suite('any adapter', () => {
  const pool = newPool({ max: 1 });
  const idem = createIdem(fromPg(pool), { logger });

  it('loads with require too', () => {
    assert.equal(createRequire(import.meta.url)('..').Unavailable, Unavailable);
  });

  it('goes on to the next record when settling one times out', async (t) => {
    const pay = (options) => payment(idem, { send: () => null, ...options });
    for (const key of ['slow', 'other']) {
      await pay().run(1, key, '{}');
      await rows('SELECT idem.test_end_lease(1, $1::text)', key);
    }
    let now = 0;
    t.mock.method(performance, 'now', () => (now += 61_000));
    const settle = (tx, { key }) => key === 'slow' && tx.query("SELECT fail('57014')");
    await assert.rejects(
      pay({ settle }).reconcile(() => 'yes'),
      AggregateError,
    );
    assert.deepEqual(await rows("SELECT idempotency_key FROM idem.idempotency WHERE state = 'COMPLETED'"), [['other']]);
  });

  it('gives up when the pool was ended', async () => {
    const ended = new pg.Pool();
    const inbox = createIdem(fromPg(ended), { logger }).inbox('c', nothing);
    await ended.end();
    await assert.rejects(inbox.handle(record), /the pool was ended/);
  });

  it('returns no connection inside a transaction', async () => {
    const careless = createIdem({
      ...fromPg(pool),
      transaction: (body) =>
        new Promise((resolve) => {
          pool.connect((error, client, release) =>
            resolve(
              client
                .query('BEGIN')
                .then(() => body(client))
                .finally(release),
            ),
          );
        }),
    });
    await assert.rejects(
      careless.once('order', 1, 'k', '{}', () => {
        throw new Error('refused');
      }),
      /refused/,
    );
    assert.deepEqual((await pool.query('SELECT FROM idem.idempotency')).rows, []);
  });

  it('ignores the type parsers of the pool', async () => {
    const raw = createIdem(fromPg(newPool({ types: { getTypeParser: () => (text) => text } })));
    const first = await raw.once('order', 1, 'k', '{}', () => ({
      status: 200,
      body: Buffer.alloc(200, 255),
      headers: [['a', 'b']],
    }));
    const again = await raw.once('order', 1, 'k', '{}', assert.fail);
    assert.deepEqual([again.status, again.body, again.headers[0]], [200, Buffer.alloc(200, 255), ['a', 'b']]);
    assert.deepEqual(first.body, again.body);
  });

  it('refuses values that would change on their way', async () => {
    const emitting = (payload) => async (tx) => created(await idem.emit(tx, 't', 'k', 'e', payload));
    const attempts = [
      [2 ** 53, '{}', created],
      [{}, '{}', created],
      [1, { parsed: true }, created],
      [1, '{}', nothing],
      [1, '{}', () => ({ status: 201, body: {} })],
      [1, '{}', () => json(201, { id: Promise.resolve() })],
      ...[undefined, { items: new Set() }, 1n, new ArrayBuffer(1), nothing].map((payload) => [
        1,
        '{}',
        emitting(payload),
      ]),
    ];
    for (const [principal, body, work] of attempts) {
      await assert.rejects(idem.once('order', principal, 'k', body, work), TypeError);
    }
    await assert.rejects(idem.once('order', 1, 'k', '{}', emitting({ amount: NaN })), RangeError);
    await assert.rejects(payment(idem).run(1, 'k', '{}', { call_key: 'mine' }), TypeError);
    assert.throws(() => payment(idem, { settle: undefined }), /needs the function settle/);
    assert.throws(() => payment(idem, { namespace: undefined }), /needs a namespace/);
    assert.throws(() => payment(idem, { timeout: 3000 }), /timeout needs a number and a unit/);
    assert.throws(() => idem.inbox('c', nothing, { mask: 'card' }), /an array/);
    assert.throws(() => payment(idem, { dedupeWindow: '24h' }), /no option dedupeWindow/);
    await assert.rejects(idem.once('order', 1, 'k', '{}', created, { retension: '35d' }), /no option retension/);
    assert.throws(() => createIdem(pool), /fromPg/);
    assert.throws(() => createIdem(fromPg(new pg.Client())), /fromPg/);
    await assert.rejects(idem.inbox('c', nothing).handle({ ...record, topic: undefined }), /needs its topic/);
    await assert.rejects(idem.inbox('c', nothing).handle({ ...record, value: {} }), /without a deserializer/);
    assert.deepEqual(await stored(), NONE);
  });

  it('reads a duration as PostgreSQL does, or refuses it', async () => {
    const pieces = ['0', '1', '25', '.', '5', ' ', '-', 'e3', 'ms', 's', 'm', 'min', 'h', 'd', '\n'];
    let seed = 1;
    const draw = (limit) => (seed = (seed * 48271) % 2147483647) % limit;
    const accepted = new Map();
    for (let count = 0; count < 20_000; count += 1) {
      const text = Array.from({ length: 1 + draw(4) }, () => pieces[draw(pieces.length)]).join('');
      try {
        accepted.set(text, millisecondsOf('timeout', text));
      } catch (error) {
        assert.match(error.message, /needs a number and a unit/);
      }
    }
    assert.ok(accepted.size > 100);
    const read = await rows(
      'SELECT t, round(1000 * extract(epoch FROM t::interval) + 1e-9)::float8 FROM unnest($1::text[]) AS t',
      [...accepted.keys()],
    );
    assert.deepEqual(new Map(read), accepted);
  });

  it('aborts send at the deadline', async () => {
    let reason;
    for (let seconds = 0.25; !reason; seconds *= 2) {
      // on a busy machine, the deadline passes before the call
      const send = async (attempt, signal) => {
        await until(() => signal.aborted);
        throw (reason = signal.reason);
      };
      assert.equal((await payment(idem, { timeout: `${seconds}s`, send }).run(1, `k${seconds}`, '{}')).status, 202);
    }
    assert.equal(reason.name, 'TimeoutError');
  });

  it('takes false for a definite no, and gives back the context', async () => {
    const respond = (attempt, approved) => json(approved ? 201 : 402, attempt.context);
    const response = await payment(idem, { send: () => false, respond }).run(1, 'k', '{}', { amount: 5 });
    assert.deepEqual([response.status, String(response.body)], [402, '{"amount":5}']);
  });

  it('takes no 5xx of fetch for a result', async () => {
    assert.equal(
      (await payment(idem, { send: () => new Response('', { status: 502 }) }).run(1, 'k', '{}')).status,
      202,
    );
  });

  it('lets no error of settle pass for a refusal', async () => {
    const refusal = Object.assign(new Error('secret'), { status: 422 });
    const failed = await payment(idem, { settle: () => Promise.reject(refusal) })
      .run(1, 'k', '{}')
      .catch((error) => error);
    assert.deepEqual([failed.status, failed.cause], [undefined, refusal]);
    assert.match(
      logged.join(),
      new RegExp(`${await value('SELECT resource_id FROM idem.idempotency')}: Error; .* may be lost$`),
    );
  });

  it('takes the headers of each Kafka client, and keeps a letter whole', async () => {
    const bytes = (text) => Buffer.from(text, 'latin1');
    const headers = [
      [bytes('a'), bytes('\xff')],
      [bytes('a'), null],
      [bytes('ce_id'), bytes(id)],
    ];
    const seen = [];
    const inbox = idem.inbox('c', (tx, message) => {
      if (seen.push(message) <= 3) throw new SyntaxError('\0\ud800');
    });
    for (const given of [headers, new Map(headers), { a: [bytes('\xff'), null], ce_id: id }]) {
      await inbox.handle({ ...record, headers: given });
    }
    await rows("SELECT inbox_requeue('c')");
    await inbox.handleRequeued();
    assert.deepEqual(
      seen.map((message) => ({ ...message })),
      Array(4).fill({ ...record, eventId: bytes(id), key: null, value: bytes('secret'), headers }),
    );
    assert.doesNotMatch(logged.join(), /secret/);
  });

  it('counts an error of the effect by its kind', async () => {
    const errors = {
      dead: [new SyntaxError(), new RangeError()],
      applied: [
        new TypeError('fetch failed'),
        new DOMException('', 'TimeoutError'),
        Object.assign(new Error(), { response: {} }),
        Object.assign(new Error('socket hang up'), { code: 'ECONNRESET' }),
      ],
    };
    for (const [fate, list] of Object.entries(errors)) {
      for (const error of list) {
        await reset();
        const left = [error];
        const effect = () => left.length && Promise.reject(left.pop());
        await idem.inbox('c', effect, { maxAttempts: fate === 'dead' ? 5 : 1 }).handle(record);
        assert.equal(await value("SELECT coalesce(min(state), 'applied') FROM idem.dead_letter"), fate, String(error));
      }
    }
    await reset();
    await assert.rejects(
      idem
        .inbox('c', () => {
          throw new ReferenceError();
        })
        .handle(record),
      ReferenceError,
    );
    assert.equal(await value('SELECT count(*) FROM idem.inbox_attempt'), '0');
  });

  it('waits for a long statement, but not for a silent server', async (t) => {
    t.mock.timers.enable({ apis: ['setInterval'] });
    const looks = t.mock.method(pg.Client.prototype, 'end');
    const holder = new pg.Client();
    await holder.connect();
    await holder.query('SELECT pg_advisory_lock(1)');
    let client;
    const outcome = idem
      .once('order', 1, 'k', '{}', (tx) => (client = tx).query('SELECT pg_advisory_xact_lock(1)'))
      .catch((error) => error);
    await until(async () => (await holder.query(`SELECT ${WAITING}`)).rowCount);

    t.mock.timers.tick(40_000);
    await until(() => looks.mock.callCount() > 0);
    await looks.mock.calls[0].result;
    assert.equal(await value(`SELECT count(*) ${WAITING}`), '1');
    assert.deepEqual(logged, []);

    client.connection.stream.pause();
    await holder.query('SELECT pg_terminate_backend($1, 180000)', [client.processID]);
    t.mock.timers.tick(20_000);
    await once(pool, 'remove');
    assert.ok((await outcome) instanceof Unavailable);
    assert.match(logged.join(), /silent/);
    await holder.end();
  });
});
