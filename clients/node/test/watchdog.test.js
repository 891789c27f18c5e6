// The watchdog in sessions that have another role, which hides the state of the login's sessions from them.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import pg from 'pg';
import { createIdem, fromPg, Unavailable } from '../dist/index.js';
import { asOwner } from './calls.js';
import { created, logged, logger, suite, until, value } from './support.js';

const { PGUSER: role, PGPASSWORD: password } = process.env;
const login = `${role}_login`;
const WAITING = "SELECT count(*) > 0 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";

suite('with SET ROLE, the watchdog', () => {
  it('waits for a slow statement, but not for an answer that does not arrive', async (t) => {
    await asOwner(`CREATE ROLE ${login} LOGIN PASSWORD '${password}' IN ROLE ${role}`);
    const pool = new pg.Pool({ user: login, options: `-c role=${role}` });
    const holder = new pg.Client();
    let client;
    t.after(async () => {
      client?.connection.stream.destroy();
      await Promise.all([holder.end(), pool.end()]);
      await asOwner(`DROP ROLE ${login}`);
    });
    await holder.connect();
    await holder.query('SELECT pg_advisory_lock(2)');
    t.mock.timers.enable({ apis: ['setInterval'] });
    const looks = t.mock.method(pg.Client.prototype, 'end');
    const looksOfLogin = () => looks.mock.calls.filter((call) => call.this.user === login);
    const outcome = createIdem(fromPg(pool), { logger })
      .once('order', 1, 'k', '{}', (tx) => (client = tx).query('SELECT pg_advisory_xact_lock(2)').then(created))
      .catch((error) => error);
    await until(() => value(WAITING));

    t.mock.timers.tick(40_000);
    await until(() => looksOfLogin().length > 0);
    await looksOfLogin()[0].result;
    assert.deepEqual([await value(WAITING), logged], [true, []]);

    // The session stays, and counts as busy for another ten seconds.
    client.connection.stream.pause();
    await holder.query('SELECT pg_advisory_unlock(2)');
    await until(async () => {
      const before = looksOfLogin().length;
      t.mock.timers.tick(20_000);
      await until(() => logged.length > 0 || looksOfLogin().length > before);
      return logged.length > 0;
    });
    assert.match(logged.join(), /silent/);
    assert.ok((await outcome) instanceof Unavailable);
  });
});
