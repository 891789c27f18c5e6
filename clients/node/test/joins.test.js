// Commits while a consumer of Platformatic joins its group.  node_rebalances.pl has that on a real broker.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { Consumer, consumerGroupChannel } from '@platformatic/kafka';
import { Joins } from '../dist/inbox/kafka/platformatic-joins.js';
import { mockClock } from './calls.js';
import { newInbox, record, start, untilApplied } from './consumers.js';
import { stub, suite, until } from './support.js';

/** Begins a join as the client does, and returns the function that ends it. */
function beginJoin(client) {
  let end;
  const join = (callback) => (end = callback);
  consumerGroupChannel.traceCallback(join, 0, { client, operation: 'joinGroup' }, null, () => {});
  return end;
}

/** A member that has applied a message during a join, and has since passed over two commits. */
async function joiningMember(t) {
  const committed = [];
  const client = stub([record(0, 0)], committed);
  const looks = t.mock.method(Joins.prototype, 'isUnderWay');
  let endJoin;
  client.on('newListener', () => (endJoin ??= beginJoin(client))); // as soon as consume has taken the client
  const stop = start(newInbox(), () => client);
  await untilApplied('0/0');
  looks.mock.resetCalls();
  await until(() => looks.mock.callCount() >= 2 || committed.length > 0);
  assert.deepEqual(committed, []);
  return { committed, endJoin, stop };
}

suite('the commit that waits for a join', () => {
  for (const [name, goOn] of Object.entries({
    'when that ends': ({ endJoin }) => endJoin(null),
    'when that fails': ({ endJoin }) => endJoin(new Error('not the coordinator')),
    'when that takes two minutes': (_, t) => mockClock(t)(120_000),
    'when the consumer stops': ({ stop }) => stop(),
  })) {
    it(`is sent ${name}`, async (t) => {
      const member = await joiningMember(t);
      t.mock.method(performance, 'now', Number.bind(null, performance.now())); // the limit must not pass by itself
      await goOn(member, t);
      await until(() => member.committed.length > 0);
      assert.deepEqual(member.committed, [[0, 1n]]);
    });
  }

  it("knows a real client's join from another's", async (t) => {
    const create = () => new Consumer({ clientId: 'c', groupId: 'g', bootstrapBrokers: ['127.0.0.1:1'], retries: 0 });
    const consumers = [create(), create()];
    const joins = consumers.map((consumer) => new Joins(consumer));
    t.after(() => joins.forEach((one) => one.close()));
    const underWay = () => joins.map((one) => one.isUnderWay());
    const joining = consumers[0].joinGroup({});
    assert.deepEqual(underWay(), [true, false]);
    await assert.rejects(joining);
    assert.deepEqual(underWay(), [false, false]);
  });
});
