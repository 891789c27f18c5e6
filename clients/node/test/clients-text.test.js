// What a client's JSON can't do to a request.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { messageOf, sqlstateOf } from '../dist/common/faults.js';
import { BadRequest, createIdem, fromPg } from '../dist/index.js';
import { stacks } from './stacks.js';
import { created, logger, newPool, reset, rows, suite } from './support.js';

const STORED = 'SELECT (SELECT count(*) FROM effect)::int, (SELECT count(*) FROM idem.idempotency)::int';
const pool = newPool();

function echoProblem(status, code) {
  return createIdem(fromPg(pool), { logger }).once('order', 1, 'k', null, async (tx, id) => {
    await tx.query("INSERT INTO effect VALUES ($1, 'work', 'row')", [id]);
    return { status, body: `{"type":"urn:idem:problem:x","code":"${code}"}` };
  });
}

suite('a response that looks like a problem', () => {
  for (const status of [200, 201, 207]) {
    it(`is committed with the status ${status}`, async () => {
      for (const code of ['operation_in_progress', 'operation_uncertain', '"no JSON']) {
        await reset();
        assert.equal((await echoProblem(status, code)).status, status);
        assert.deepEqual(await rows(STORED), [[1, 1]]);
      }
    });
  }

  it('is rolled back with the 202 of an uncertain outcome', async () => {
    assert.equal((await echoProblem(202, 'operation_uncertain')).status, 202);
    assert.deepEqual(await rows(STORED), [[0, 0]]);
  });
});

suite('a body with too many values', () => {
  for (const [name, open] of Object.entries(stacks)) {
    it(`is a bad request with ${name}`, async () => {
      const idem = createIdem((await open(pool)).database, { logger });
      await assert.rejects(idem.once('order', 1, 'k', `[${'0,'.repeat(2_100_000)}0]`, created), (error) => {
        assert.ok(error instanceof BadRequest, error.name);
        assert.equal(error.code, 'request_malformed');
        assert.equal(sqlstateOf(error.cause), '54000');
        assert.match(messageOf(error.cause), /names and values/);
        return true;
      });
      assert.deepEqual(await rows(STORED), [[0, 0]]);
    });
  }
});

suite("a client's body", () => {
  const refused = [
    [Buffer.from('\ufeff{}', 'utf16le'), 'text looks like UTF-16 or UTF-32, and must be UTF-8'],
    ['{"secret": ', 'text ends too early'],
    ['{"secret": 1e999999}', 'number is out of range'],
  ];

  for (const [name, open] of Object.entries(stacks)) {
    it(`is refused with its cause, but not for a byte order mark, with ${name}`, async () => {
      const idem = createIdem((await open(pool)).database, { logger });
      for (const [body, cause] of refused) {
        const { response } = await idem.once('order', 1, 'k', body, created).catch((error) => error);
        assert.equal(JSON.parse(response.body).detail, `The body of the request is not valid: JSON ${cause}.`);
      }
      assert.equal((await idem.once('order', 1, 'k', Buffer.from('\ufeff{}'), created)).status, 201);
      assert.equal((await idem.once('order', 1, 'k', '{}', assert.fail)).status, 201);
    });
  }
});
