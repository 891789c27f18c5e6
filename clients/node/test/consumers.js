// For the tests of consume: an inbox, its effects and a fake KafkaJS.

import { EventEmitter } from 'node:events';
import { afterEach } from 'node:test';
import 'kafkajs'; // the package looks for its OffsetManager
import { createIdem, fromPg } from '../dist/index.js';
import { logger, newPool, nothing, until, value } from './support.js';

export const record = (partition, offset) => ({
  topic: 't',
  partition,
  offset,
  value: `${partition}/${offset}`,
  headers: { ce_id: `${partition}/${offset}` },
});
export const write = (tx, message) =>
  tx.query('INSERT INTO effect SELECT gen_random_uuid(), count(*), $1 FROM effect', [String(message.value)]);
export const applied = () => value('SELECT ARRAY(SELECT ref FROM effect ORDER BY callback::integer)');
export const untilApplied = (ref) => until(async () => (await applied()).includes(ref));

export const pool = newPool();
export const newInbox = (effect = write, options = {}) =>
  createIdem(fromPg(pool), { logger }).inbox('c', effect, options);
const running = [];
afterEach(() => Promise.all(running.splice(0).map((stop) => stop())));

/** Returns the function that stops it. */
export function start(inbox, create, options = {}) {
  const controller = new AbortController();
  const consuming = inbox.consume(create, { topics: ['t'], ...options, signal: controller.signal });
  const stop = () => {
    controller.abort();
    return consuming;
  };
  running.push(stop);
  return stop;
}

/** An effect that waits at its first message, until it is let go. */
export function heldEffect() {
  const held = {
    async effect(tx, message) {
      if (!held.letGo)
        await new Promise((resolve) => {
          held.letGo = resolve;
        });
      await write(tx, message);
    },
  };
  return held;
}

export class FakeKafkaJs extends EventEmitter {
  events = {
    CRASH: 'crash',
    GROUP_JOIN: 'join',
    HEARTBEAT: 'heartbeat',
    FETCH_START: 'fetch',
    FETCH: 'fetched',
    END_BATCH_PROCESS: 'end',
    REBALANCING: 'rebalancing',
    STOP: 'stop',
  };
  committed = {};
  connect = nothing;
  subscribe = nothing;

  async run({ eachBatch }) {
    this.eachBatch = eachBatch;
    this.join([0, 1]);
  }

  async commitOffsets(offsets) {
    for (const { partition, offset } of offsets) this.committed[partition] = Number(offset);
  }

  async disconnect() {
    this.isClosed = true;
  }

  join(partitions, memberId = 'member') {
    this.emit('join', { payload: { memberId, memberAssignment: { t: partitions } } });
  }

  async deliver(partition, offsets, lastOffset = offsets.at(-1)) {
    await until(() => this.eachBatch);
    const batch = { topic: 't', partition, messages: offsets.map((offset) => record(partition, offset)) };
    await this.eachBatch({ batch, heartbeat: nothing, isRunning: () => true });
    this.emit('end', { payload: { topic: 't', partition, lastOffset } });
  }
}
