// A respond that reads through the pool, and so is the first to meet an outage.

import assert from 'node:assert/strict';
import { beforeEach, it } from 'node:test';
import { createIdem } from '../dist/index.js';
import { schedule, start, states, throwing } from './calls.js';
import { stacks } from './stacks.js';
import { created, logged, logger, newPool, payment, suite, until } from './support.js';

const METHODS = {
  run: (call) => call.run('p', 'k', '{}'),
  async recover(call) {
    await schedule('k');
    await call.recover();
  },
  async work(call, send) {
    await schedule('k');
    const stop = start(call);
    await until(() => send.mock.callCount() > 0);
    await stop();
  },
};

for (const name of ['pg', 'prisma']) {
  const pool = newPool({ idleTimeoutMillis: 0 });
  const { database, root, execute } = await stacks[name](pool);
  const idem = createIdem(database, { logger });
  const read = () => execute(root, 'SELECT 1').then(created);

  // The next connections that the pool lends lose their sockets, which gives an error without a SQLSTATE.
  let toLose = 0;
  const dead = new Set();
  pool.on('acquire', (client) => {
    if (dead.delete(client) || toLose-- > 0) client.connection.stream.destroy();
  });

  const newCall = (options) => payment({ call: (_, all) => idem.call('sms', all) }, options);

  suite(`respond on ${name}`, () => {
    beforeEach(() => {
      toLose = 0;
      dead.clear();
    });

    for (const [method, make] of Object.entries(METHODS)) {
      it(`keeps the answer during an outage in ${method}`, async (t) => {
        const send = t.mock.fn(() => {
          toLose = 4;
          return 'yes';
        });
        await make(newCall({ send, respond: read }), send);
        assert.deepEqual([await states(), send.mock.callCount()], [['COMPLETED'], 1]);
      });
    }

    /** Each of these runs before one of the first reads. */
    async function storesAfter(...faults) {
      const respond = async () => {
        await faults.shift()?.();
        return read();
      };
      assert.equal((await METHODS.run(newCall({ respond }))).status, 201);
      assert.deepEqual([await states(), faults], [['COMPLETED'], []]);
    }
    const losing = (count) => () => (toLose = count);

    it('keeps the answer if the outage is over at once', () => storesAfter(losing(1)));

    it('keeps the answer if another outage begins', () => storesAfter(losing(1), losing(2)));

    it('keeps the answer while only its own statements find the server full', () =>
      storesAfter(...Array(2).fill(() => execute(root, "SELECT fail('53300')::text"))));

    it('keeps the answer if a living connection hides dead ones', async () => {
      async function send() {
        const clients = await Promise.all(Array.from({ length: 6 }, () => pool.connect()));
        clients.slice(0, -1).forEach((client) => dead.add(client));
        clients.forEach((client) => client.release()); // the last is lent first
        return 'yes';
      }
      async function respond() {
        const living = await pool.connect();
        return read().finally(() => living.release());
      }
      await METHODS.run(newCall({ send, respond }));
      assert.deepEqual(await states(), ['COMPLETED']);
    });

    it('raises its own error without a pause', async () => {
      const error = new TypeError('broken');
      await assert.rejects(METHODS.run(newCall({ respond: throwing(error) })), ({ cause }) => cause === error);
      assert.doesNotMatch(logged.join(), /trying again/);
      assert.deepEqual(await states(), ['IN_PROGRESS']);
    });

    it("raises its own statement's error without a pause", async () => {
      await assert.rejects(METHODS.run(newCall({ respond: () => execute(root, 'TABLE absent') })), ({ cause }) =>
        /absent/.test(cause.message),
      );
      assert.doesNotMatch(logged.join(), /trying again/);
    });

    it('raises its own error after an outage', async () => {
      const error = new TypeError('broken');
      const call = newCall({ send: losing(2), respond: throwing(error) });
      await assert.rejects(METHODS.run(call), ({ cause }) => cause === error);
    });
  });
}
