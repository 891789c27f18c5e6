// In a copy of its database, consume stays out of its group.

import assert from 'node:assert/strict';
import { it, mock } from 'node:test';
import { createIdem, fromPg } from '../dist/index.js';
import { deliver } from '../dist/testing.js';
import { asOwner } from './calls.js';
import { applied, newInbox, pool, record, start, untilApplied, write } from './consumers.js';
import { logged, logger, rows, stub, suite, until, value } from './support.js';

const warning = (reason) =>
  `idem: c reads no events: this database is a copy (${reason}), and would take them from the original's consumer ` +
  'group. If it has replaced the original, follow docs/recovery.md, or call idem_resume() if nothing was lost. ' +
  'For tests, see "Make a copy for tests" in docs/backups.md.';

function makeCopy(t, reason = 'restored copy') {
  t.after(() => asOwner("DELETE FROM idem.paused; INSERT INTO idem.paused (reason) VALUES ('tests')"));
  return asOwner(`UPDATE idem.paused SET reason = '${reason}'`);
}

/** A member whose questions are counted, and go through ask. */
function startMember(ask = (send) => send()) {
  const real = fromPg(pool);
  const member = { questions: 0, create: mock.fn(() => stub([record(0, 0)], [])) };
  function query(tx, strings, values) {
    const send = () => real.query(tx, strings, values);
    if (!strings.join().includes('inbox_copy_reason')) return send();
    member.questions += 1;
    return ask(send, tx);
  }
  member.inbox = createIdem({ ...real, query }, { logger }).inbox('c', write);
  member.stop = start(member.inbox, member.create);
  return member;
}

suite('in a copy', () => {
  it('consume makes no client and takes no letter until idem_resume, and logs each reason once', async (t) => {
    await newInbox(() => JSON.parse('')).handle(record(1, 0));
    await rows("SELECT inbox_requeue('c', reason => 'repaired')");
    logged.length = 0;
    await makeCopy(t);
    const member = startMember();
    await until(() => member.questions > 2 || member.create.mock.callCount() > 0);
    assert.deepEqual(
      [member.create.mock.callCount(), await applied(), member.inbox.status().state, logged],
      [0, [], 'waiting_in_copy', [warning('restored copy')]],
    );
    const { since } = member.inbox.status();
    await makeCopy(t, 'clone');
    await until(() => logged.length > 1);
    assert.deepEqual(member.inbox.status(), { state: 'waiting_in_copy', since });

    await asOwner('SELECT idem_resume()');
    await Promise.all(['0/0', '1/0'].map(untilApplied));
    assert.deepEqual(logged.slice(1), [warning('clone'), 'idem: c goes on: this database no longer counts as a copy']);
    assert.equal(member.inbox.status().state, 'waiting_for_kafka');
  });

  it('consume can be stopped', async (t) => {
    await makeCopy(t);
    const { inbox, create, stop } = startMember();
    await until(() => logged.length > 0 || create.mock.callCount() > 0);
    await stop();
    assert.deepEqual([create.mock.callCount(), inbox.status().state], [0, 'stopped']);
  });

  it('consume runs during the pause of a recovery', async (t) => {
    await makeCopy(t);
    await asOwner("UPDATE idem.paused SET detail = 'restored from a backup'");
    startMember();
    await untilApplied('0/0');
    assert.deepEqual(logged, []);
  });

  it('handle, handleRequeued and deliver work', async (t) => {
    await makeCopy(t);
    await newInbox(() => JSON.parse('')).handle(record(0, 0));
    await rows("SELECT inbox_requeue('c', reason => 'repaired')");
    await newInbox().handleRequeued();
    await newInbox().handle(record(0, 1));
    await deliver(newInbox(), { eventType: 'paid', payload: 1 });
    assert.deepEqual(await applied(), ['0/0', '0/1', '1']);
  });
});

suite('the question about a copy', () => {
  it('keeps consume out of its group while a standby answers', async () => {
    let isStandby = true;
    const member = startMember((send, tx) => (isStandby ? tx.query("SELECT fail('25006')") : send()));
    await until(() => member.questions > 2 || member.create.mock.callCount() > 0);
    assert.deepEqual([member.create.mock.callCount(), member.inbox.status().state], [0, 'waiting_for_database']);
    isStandby = false;
    await untilApplied('0/0');
    assert.equal(member.inbox.status().state, 'waiting_for_kafka');
  });

  it('does not keep consume from stopping if it hangs', async () => {
    const member = startMember((send, tx) => tx.query('SELECT pg_sleep(600)'));
    const sleeper = "FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(600)' AND wait_event = 'PgSleep'";
    await until(() => member.create.mock.callCount() > 0 || value(`SELECT EXISTS (SELECT ${sleeper})`));
    await member.stop();
    await rows(`SELECT pg_cancel_backend(pid) ${sleeper}`);
    await until(() => logged.length > 0 || member.questions === 0);
    assert.equal(member.create.mock.callCount(), 0);
  });

  it('stops consume with advice if the role may not ask it', async (t) => {
    const [[role]] = await rows('SELECT current_user');
    t.after(() => asOwner(`GRANT EXECUTE ON FUNCTION inbox_copy_reason TO ${role}`));
    await asOwner(`REVOKE EXECUTE ON FUNCTION inbox_copy_reason FROM ${role}`);
    const stop = new AbortController();
    const create = () => {
      stop.abort();
      return stub([], []);
    };
    await assert.rejects(newInbox().consume(create, { topics: ['t'], signal: stop.signal }), /grant_rights/);
  });
});
