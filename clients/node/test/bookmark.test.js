// work claims through idem_claim_calls.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { fromPg } from '../dist/index.js';
import { deployments, newSms, pool, schedule, start, takeAway, untilStates } from './calls.js';
import { newPool, suite, until } from './support.js';

/** A database that runs around in place of each statement that calls idem_claim_calls. */
function aroundClaims(around, database = fromPg(pool)) {
  return {
    ...database,
    query(tx, strings, values) {
      const statement = () => database.query(tx, strings, values);
      return /FROM idem_claim_calls/.test(strings.join()) ? around(statement, values, tx) : statement();
    },
  };
}

const bookmarkOf = (values) => values[5];

suite('the bookmark', () => {
  it('is handed back by work, whether or not a call was due', async () => {
    const given = [];
    const returned = [];
    const database = aroundClaims(async (statement, values) => {
      const rows = await statement();
      given.push(bookmarkOf(values));
      returned.push(rows[0].bookmark);
      return rows;
    });
    start(newSms({}, database));
    await until(() => given.length > 0);
    await schedule('a', 'b');
    await untilStates('COMPLETED', 'COMPLETED');
    assert.deepEqual(given, [null, ...returned.slice(0, -1)]);
  });

  it('is not used by recover', async () => {
    const given = [];
    const database = aroundClaims((statement, values) => statement().finally(() => given.push(bookmarkOf(values))));
    await schedule('a');
    await newSms({}, database).recover();
    assert.deepEqual(given, [null, null]);
  });
});

suite('work', () => {
  for (const [name, deployment] of Object.entries(deployments)) {
    it(`ends when it loses idem_claim_calls, with ${name}`, async (t) => {
      await schedule('a');
      const ended = assert.rejects(newSms().work(), { code: deployment.code });
      await untilStates('COMPLETED');
      await takeAway(t, deployment, 'idem_claim_calls');
      await ended;
    });
  }

  for (const level of ['read committed', 'repeatable read', 'serializable']) {
    it(`goes on after a conflict in its claim, at ${level}`, async () => {
      let claims = 0;
      const conflictOnce = (statement, _, tx) =>
        claims++ === 0 ? tx.query('DO $$ BEGIN RAISE serialization_failure; END $$') : statement();
      const options = `-c default_transaction_isolation=${level.replace(' ', '\\ ')}`;
      await schedule('a');
      start(newSms({}, aroundClaims(conflictOnce, fromPg(newPool({ options })))));
      await untilStates('COMPLETED');
      assert.ok(claims > 1);
    });
  }
});
