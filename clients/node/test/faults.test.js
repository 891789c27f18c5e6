// What the log and the hook learn of a fault, recovery within a budget, and ordinary values.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { it } from 'node:test';
import pg from 'pg';
import NativeQuery from 'pg/lib/native/query.js';
import { createIdem, fromPg, json } from '../dist/index.js';
import { asOwner, deployments, takeAway } from './calls.js';
import { created, logged, logger, newPool, nothing, payment, reset, rows, suite, value } from './support.js';

const RECORD = { topic: 't', partition: 0, offset: 0, eventId: 'id', value: '{}' };
const pool = newPool();
const idem = createIdem(fromPg(pool), { logger });

function misspelt() {
  throw new TypeError('secret\n    at secret (secret.js:1:1)', { cause: new RangeError('secret') });
}

async function logOf(action) {
  logged.length = 0;
  await reset();
  await action();
  assert.doesNotMatch(logged.join('\n'), /secret/);
  return logged.join('\n');
}

suite('a fault', () => {
  it('has its frames in the log, and goes to the hook', async () => {
    const errors = [];
    const hooked = createIdem(fromPg(pool), { logger, onError: (error) => errors.push(error) });
    for (const action of [
      () => payment(hooked, { send: misspelt }).run(1, 'k', null),
      () => hooked.inbox('c', misspelt, { maxAttempts: 1 }).handle(RECORD),
    ]) {
      assert.match(
        await logOf(action),
        /TypeError\n +at .*misspelt .*faults.test.js:\d+[^]*\ncaused by RangeError\n +at .*misspelt/,
      );
      assert.deepEqual(
        errors.splice(0).map(({ cause }) => cause.message),
        ['secret'],
      );
    }
  });

  it('is counted although the hook fails', async () => {
    for (const onError of [misspelt, async () => misspelt()]) {
      const inbox = createIdem(fromPg(pool), { logger, onError }).inbox('c', misspelt, { maxAttempts: 1 });
      assert.match(await logOf(() => inbox.handle(RECORD)), /onError threw/);
      assert.equal(await value('SELECT attempts FROM idem.dead_letter'), 1);
      await logOf(() => payment(createIdem(fromPg(pool), { logger, onError }), { send: misspelt }).run(1, 'k', null));
      assert.equal(await value('SELECT state::text FROM idem.idempotency'), 'UNKNOWN');
    }
  });

  it('has the members of an AggregateError in the log', async () => {
    const send = () => Promise.any([Promise.resolve().then(misspelt)]);
    assert.match(
      await logOf(() => payment(idem, { send }).run(1, 'k', null)),
      /AggregateError[^]*TypeError\n +at .*misspelt/,
    );
  });

  it('has its text in the log if that quotes no data', async () => {
    const givingUp = (statement) =>
      logOf(() => assert.rejects(idem.inbox('c', (tx) => tx.query(statement)).handle(RECORD)));
    assert.match(await givingUp("SELECT 'secret' FROM nowhere"), /relation "nowhere" does not exist/);
    assert.match(await givingUp('DELETE FROM pg_authid'), /permission denied for table pg_authid/);
    assert.match(await givingUp("DO $$BEGIN RAISE insufficient_privilege USING MESSAGE = 'secret'; END$$"), /42501/);
    assert.match(
      await logOf(() => idem.inbox('c', nothing, { eventType: 'paid' }).handle(RECORD)),
      /no ce_type header/,
    );
    assert.match(
      await logOf(() => idem.inbox('c', (tx) => tx.query("SELECT 'secret'::integer")).handle(RECORD)),
      /22P02/,
    );
  });

  it('of a database without idem names the command that installs it', async () => {
    const bare = createIdem(fromPg(newPool({ options: '-c search_path=pg_catalog' })), { logger });
    const advice = /npx --no pg-idem sql/;
    await assert.rejects(bare.once('o', 1, 'k', null, nothing), { code: '42883', message: advice, stack: advice });
    assert.match(await logOf(() => assert.rejects(bare.inbox('c', nothing).handle(RECORD))), advice);
  });

  it('of a role without rights names the call that grants them', async (t) => {
    await takeAway(t, deployments['a missing grant'], 'idem_begin_request', 'idem_begin_messages');
    const actions = {
      application: () => idem.once('o', 1, 'k', null, created),
      consumer: () => idem.inbox('c', nothing).handle(RECORD),
    };
    assert.match(await logOf(() => assert.rejects(actions.consumer)), /grant_rights/);
    for (const [kind, action] of Object.entries(actions)) {
      const error = await action().then(assert.fail, (thrown) => thrown);
      assert.equal(error.code, '42501');
      const [remedy] = error.message.match(`SELECT idem.grant_rights\\('${kind}'.*?;`);
      await asOwner(remedy.replace('ROLE', process.env.PGUSER));
      await action();
    }
    assert.equal(await value("SELECT count(*)::int FROM idem.idempotency WHERE state = 'COMPLETED'"), 1);
  });

  it("of a trigger's missing function does not", async () => {
    const missing = Object.assign(new Error('function audit() does not exist'), { code: '42883', severity: 'ERROR' });
    const audited = createIdem({ ...fromPg(pool), query: () => Promise.reject(missing) }, { logger });
    await assert.rejects(audited.once('o', 1, 'k', null, nothing), { message: 'function audit() does not exist' });
  });

  it("of NestJS's own is the input's, although it has a response", async () => {
    const notFound = Object.assign(new Error(), { response: {}, getStatus: () => 404 });
    await idem.inbox('c', () => Promise.reject(notFound), { maxAttempts: 1 }).handle(RECORD);
    assert.equal(await value('SELECT attempts FROM idem.dead_letter'), 1);
  });

  it('says that pg-native is not supported', () => {
    const native = new pg.Pool({ Client: Object.assign(class extends pg.Client {}, { Query: NativeQuery }) });
    assert.throws(() => createIdem(fromPg(native)), /pg-native/);
  });
});

suite('a budget', () => {
  async function leaveOpen(terms) {
    for (const key of 'abc') await payment(idem, { ...terms, send: nothing }).run(1, key, null);
  }

  it('ends recover after a record', async () => {
    const terms = { dedupWindow: '1h', backoff: '0s' };
    await leaveOpen(terms);
    for (const [budget, completed] of [
      ['0s', 1],
      ['1h', 3],
    ]) {
      await payment(idem, terms).recover(100, { budget });
      assert.equal(await value("SELECT count(*)::integer FROM idem.idempotency WHERE state = 'COMPLETED'"), completed);
    }
  });

  it('lets reconcile reach every record', async () => {
    const asked = [];
    await leaveOpen({});
    await rows('SELECT idem.test_end_lease(principal_id, idempotency_key) FROM idem.idempotency');
    for (let run = 0; run < 60; run += 1) {
      await payment(idem).reconcile(
        ({ key }) => {
          asked.push(key);
        },
        { budget: '0s' },
      );
    }
    assert.deepEqual([asked.length, new Set(asked)], [60, new Set('abc')]);
  });
});

suite('values', () => {
  const emit = (payload) => fromPg(pool).transaction((tx) => idem.emit(tx, 't', 'k', 'e', payload));

  it('a date is a string in JSON', async () => {
    const expected = { at: '1970-01-01T00:00:00.000Z' };
    await emit({ at: new Date(0) });
    assert.deepEqual(await value('SELECT payload FROM idem.outbox'), expected);
    assert.equal(String(json(200, { at: new Date(0) }).body), JSON.stringify(expected));
  });

  it('a string that holds an object is encoded, with one warning', async () => {
    for (const payload of ['{name}', '{"a":1}', '{}']) await emit(payload);
    assert.deepEqual(await rows('SELECT payload FROM idem.outbox ORDER BY seq'), [['{name}'], ['{"a":1}'], ['{}']]);
    assert.match(logged.join('\n'), /^.*pass bytes.*$/);

    const warning = once(process, 'warning');
    assert.equal(String(json(200, '{}').body), '"{}"');
    assert.match((await warning)[0].message, /pass bytes/);
  });

  it('an integer is an id and a key', async () => {
    const keys = [];
    const inbox = idem.inbox('c', (tx, { key }) => {
      keys.push(String(key));
      return tx.query('SELECT');
    });
    const outcomes = await inbox.handleBatch([8812, '8812', 8812n].map((id) => ({ ...RECORD, eventId: id, key: id })));
    assert.deepEqual([outcomes, keys], [['applied', 'duplicate', 'duplicate'], ['8812']]);
  });
});
