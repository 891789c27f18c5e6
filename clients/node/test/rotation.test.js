// The option alsoAccept, with the rotation of a secret that docs/hashing.md describes under "Keyed hashes".

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { BadRequest, createIdem, json } from '../dist/index.js';
import { stacks } from './stacks.js';
import { logged, logger, newPool, payment, rows, suite, value } from './support.js';

const BODY = '{"number": "4111111111111111"}';
const REPLAYED = [201, 'true'];
const REUSED = [409, 'idempotency_key_reused'];

await rows("SELECT idem.hash_key_add('old'), idem.hash_key_add('new')");
const hmac = (secret, body) => value("SELECT idem_request_hmac($1, 'POST', '/cards', $2::text)", secret, body);

/** The options of a program in each step of the rotation. */
async function stepsOf(body) {
  const [older, newer] = [await hmac('old', body), await hmac('new', body)];
  return [
    { requestHash: older },
    { requestHash: older, alsoAccept: [newer] },
    { requestHash: newer, alsoAccept: [older] },
    { requestHash: newer, alsoAccept: [] },
  ];
}

const steps = await stepsOf(BODY);
const stepsOfAnother = await stepsOf('{"number": "5555555555554444"}');
const summaryOf = ({ status, headers, body }) => [
  status,
  new Map(headers).get('idempotent-replayed') ?? JSON.parse(body).code,
];
const written = () => value('SELECT ARRAY(SELECT ref FROM effect ORDER BY ref)');

for (const [name, open] of Object.entries(stacks)) {
  const { database, write } = await open(newPool());
  const idem = createIdem(database, { logger });
  const once = (key, options, body) =>
    idem.once('card', 1, key, body, (tx) => write(tx, 'work', key).then(() => json(201, {})), options).then(summaryOf);

  suite(`alsoAccept on ${name}`, () => {
    it('replays a retry across each step, in both directions', async () => {
      const pairs = ['01', '10', '12', '21', '23', '32'];
      for (const pair of pairs) {
        assert.deepEqual(await once(pair, steps[pair[0]]), [201, undefined]);
        assert.deepEqual(await once(pair, steps[pair[1]]), REPLAYED, pair);
      }
      assert.deepEqual(await written(), pairs);
    });

    it('is needed for that, and lets no other body through', async () => {
      await once('k', steps[0]);
      assert.deepEqual([await once('k', steps[3]), await once('k', stepsOfAnother[2])], [REUSED, REUSED]);
      assert.deepEqual(await written(), ['k']);
    });

    it('works with a body, and with several hashes', async () => {
      await once('k', steps[0]);
      const alsoAccept = [new Uint8Array(64), new Uint8Array(steps[0].requestHash)];
      assert.deepEqual([await once('k', {}, BODY), await once('k', { alsoAccept }, BODY)], [REUSED, REPLAYED]);
      assert.deepEqual(await written(), ['k']);
    });

    it("resumes a call with the first attempt's call key", async () => {
      const callKeys = [];
      const pay = payment(idem, {
        dedupWindow: '1h',
        prepare: (tx) => write(tx, 'prepare', 'k'),
        send: ({ callKey }) => (callKeys.push(callKey) > 1 ? 'yes' : null),
      });
      const run = (options) => pay.run(1, 'k', undefined, {}, options).then(summaryOf);
      assert.equal((await run(steps[1]))[0], 503);
      await rows("SELECT idem.test_end_lease(1, 'k')");
      assert.deepEqual(
        [await run(steps[3]), await run(steps[2]), await run(steps[2])],
        [REUSED, [201, undefined], REPLAYED],
      );
      const first = await value("SELECT idem_call_key('test', '1', 'k', $1)", steps[1].requestHash);
      assert.deepEqual([callKeys, await written()], [[first, first], ['k']]);
      assert.deepEqual(
        logged.filter((line) => line.includes('no option')),
        [],
      );
    });

    it('blames the program for what is no list of hashes', async () => {
      const hash = Buffer.alloc(32);
      const pay = payment(idem);
      for (const claim of [(options) => once('k', options, BODY), (options) => pay.run(1, 'k', BODY, {}, options)]) {
        for (const alsoAccept of [hash, hash.toString('hex'), [hash.toString('hex')], [null], null]) {
          await assert.rejects(claim({ alsoAccept }), /^Misuse: alsoAccept is an array of hashes/);
        }
        for (const bytes of [0, 15, 65]) {
          await assert.rejects(
            claim({ alsoAccept: [hash, Buffer.alloc(bytes)] }),
            (error) =>
              !(error instanceof BadRequest) &&
              `${error.message} ${error.cause}`.includes(`also_accept has ${bytes} bytes`),
          );
        }
      }
      assert.equal(await value('SELECT count(*) FROM idem.idempotency'), '0');
    });
  });
}
