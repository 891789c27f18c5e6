// Batches, and the loop of consume on a stub.  test/t/inbox/consumers.pl has consume on Kafka.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { createIdem, fromPg } from '../dist/index.js';
import { FakeKafkaJs, start } from './consumers.js';
import { logged, logger, newPool, reset, rows, stub, suite, until, value } from './support.js';

const STATE = `SELECT ARRAY(SELECT ref FROM effect ORDER BY callback::integer), ARRAY(SELECT event_id::text FROM idem.inbox ORDER BY 1),
  ARRAY(SELECT (event_id, kafka_offset, attempts, error)::text FROM idem.dead_letter ORDER BY 1)`;

const record = (offset, id, text = 'good', type = 'paid', partition = 0) => ({
  topic: 't',
  partition,
  offset,
  value: text,
  headers: { ce_id: id, ce_type: type },
});

async function effect(tx, message) {
  await tx.query('INSERT INTO effect SELECT gen_random_uuid(), count(*), $1 FROM effect', [String(message.value)]);
  if (String(message.value) === 'rollback') await tx.query('ROLLBACK');
}

suite('batches', () => {
  const pool = newPool();
  const idem = createIdem(fromPg(pool), { logger });

  it('end as handle on each message does', async () => {
    const inbox = idem.inbox('c', effect, { eventType: 'paid', ignoredTypes: ['refunded'], maxAttempts: 1 });
    const seen = new Set();
    let seed = 1;
    const draw = (limit) => (seed = (seed * 48271) % 2147483647) % limit;
    for (let round = 0; round < 20; round += 1) {
      const odd = [
        (n) => record(n, `e${draw(8)}`, 'other', 'refunded'),
        (n) => record(n, `e${draw(8)}`, 'invalid'),
        (n) => record(n, `e${draw(8)}`, 'rollback'),
        (n) => record(n, undefined),
        (n) => record(n, `e${draw(8)}`, 'untyped', ''),
      ];
      const records = Array.from({ length: draw(12) }, (_, n) =>
        draw(4) ? record(n, `e${draw(8)}`, `good ${n}`) : odd[draw(round % 2 ? odd.length : 1)](n),
      );
      const alone = [];
      await reset();
      for (const one of records) alone.push(...(await inbox.handleBatch([one])));
      const expected = await rows(STATE);
      await reset();
      assert.deepEqual([await inbox.handleBatch(records), await rows(STATE)], [alone, expected], `round ${round}`);
      alone.forEach((outcome) => seen.add(outcome));
    }
    assert.equal(seen.size, 4);
  });

  it('take one transaction', async () => {
    await idem.inbox('c', effect).handleBatch([record(0, 'a'), record(1, 'b')]);
    assert.deepEqual(await rows('SELECT count(*), count(DISTINCT xmin::text) FROM effect'), [['2', '1']]);
  });

  it('hold up only their partition in a backoff, which does not delay the end', async () => {
    const inbox = idem.inbox('c', (tx, message) =>
      String(message.value) === 'slow' ? tx.query("SELECT fail('57014')") : effect(tx, message),
    );
    const committed = [];
    const stop = new AbortController();
    const consuming = inbox.consume(
      () => stub([record(0, 'a', 'slow'), record(1, 'b'), record(5, 'c', 'good', 'paid', 1)], committed),
      { topics: ['t'], signal: stop.signal },
    );
    await until(async () => (await value('SELECT count(*) FROM effect')) === '1');
    stop.abort();
    await consuming;
    assert.deepEqual(committed, [[1, 6n]]);
  });

  it('are taken singly after a failure, with their offsets, and without the dead letter', async () => {
    const tried = [];
    const inbox = idem.inbox('c', (tx, message) => {
      tried.push(String(message.eventId));
      if (String(message.value) === 'bad') throw new SyntaxError();
      return String(message.value) === 'locked' ? tx.query("SELECT fail('55P03')") : effect(tx, message);
    });
    const client = new FakeKafkaJs();
    const stop = start(inbox, () => client, { batchSize: 4 });
    const messages = [record(0, 'a'), record(1, 'b', 'bad'), record(2, 'c'), record(3, 'd', 'locked')];
    await client.deliverRecords(0, messages);
    await until(() => tried.filter((id) => id === 'd').length >= 2);
    await stop();
    assert.deepEqual([tried.slice(0, 7).join(''), client.committed], ['ababcdd', { 0: 3 }]);
  });

  it('commit nothing after a failure, while their first message waits', async () => {
    let tries = 0;
    const inbox = idem.inbox('c', (tx) => {
      tries += 1;
      if (tries === 1) throw new Error();
      return tx.query("SELECT fail('55P03')");
    });
    const client = new FakeKafkaJs();
    const stop = start(inbox, () => client, { batchSize: 2 });
    await client.deliver(0, [0, 1]);
    await until(() => tries >= 2);
    await stop();
    assert.deepEqual(client.committed, {});
  });

  it('begin no effect after the stop', async () => {
    const begun = [];
    let letGo;
    const inbox = idem.inbox('c', (tx, message) => {
      begun.push(String(message.eventId));
      return letGo
        ? undefined
        : new Promise((resolve) => {
            letGo = resolve;
          });
    });
    const client = new FakeKafkaJs();
    const stop = start(inbox, () => client, { batchSize: 2 });
    await client.deliver(0, [0, 1]);
    await until(() => letGo);
    await stop();
    letGo();
    await until(() => logged.some((line) => line.includes('has stopped in a transaction')));
    assert.deepEqual([begun, client.committed], [['0/0'], {}]);
  });

  it('take no second connection in consume, even if strict is off', async () => {
    const committed = [];
    const consuming = createIdem(fromPg(pool), { logger, strict: false })
      .inbox('c', () => pool.query('SELECT'))
      .consume(() => stub([record(0, 'a')], committed), { topics: ['t'] });
    await assert.rejects(consuming, /second connection/);
    assert.deepEqual(committed, []);
  });
});
