// consume logs a requeued letter that nobody takes, if it is of a topic that it does not read.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { createIdem, fromPg } from '../dist/index.js';
import { applied, FakeKafkaJs, newInbox, pool, start, untilApplied, write } from './consumers.js';
import { logged, logger, rows, suite, until, value } from './support.js';

let now = 0;
performance.now = () => now;

const requeue = (id, topic, offset) => rows(`SELECT inbox_fail('c', $2, 0, $3, 'bug', $1::bytea, value => $1::bytea, max_attempts => 1),
  inbox_requeue('c', $4::text)`, id, topic, offset, id);

/** Consumes the topic t.  Returns a function that lets 30 seconds pass, and waits for the next check for letters. */
async function startConsumer() {
  const database = fromPg(pool);
  const client = new FakeKafkaJs();
  let checks = 0;
  const transaction = (body) => database.transaction(body).finally(() => { checks += 1; });
  start(createIdem({ ...database, transaction }, { logger }).inbox('c', write), () => client);
  await until(() => checks > 0);
  return async () => {
    const before = checks;
    now += 30_000;
    client.emit('heartbeat', {});
    await until(() => checks > before);
  };
}

suite('a requeued letter of another topic', () => {
  it('is logged once after a minute, and stays as it is', async () => {
    await requeue('left', 'old', 0);
    const letter = () => value("SELECT l::text FROM idem.dead_letter AS l WHERE topic = 'old'");
    const before = await letter();
    const passHalfMinute = await startConsumer();
    for (const lines of [0, 0, 1, 1]) {
      await passHalfMinute();
      assert.equal(logged.length, lines);
    }
    assert.match(logged[0], /letter of c has waited for a minute.* its topic old/);
    await requeue('own', 't', 1);
    await passHalfMinute();
    await untilApplied('own');
    assert.deepEqual([await applied(), await letter()], [['own'], before]);
  });

  it('is not logged while another consumer takes such letters', async () => {
    const passHalfMinute = await startConsumer();
    const ids = ['a', 'b', 'c', 'd'];
    for (const [offset, id] of ids.entries()) {
      await requeue(id, 'theirs', offset);
      await passHalfMinute();
      await newInbox().handleRequeued();
    }
    assert.deepEqual([await applied(), logged], [ids, []]);
  });
});
