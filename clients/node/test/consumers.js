// For the tests of consume: an inbox, its effects and a fake KafkaJS.

import { randomUUID } from 'node:crypto';
import { EventEmitter } from 'node:events';
import { afterEach } from 'node:test';
import ConsumerGroup from 'kafkajs/src/consumer/consumerGroup.js';
import { Backlog } from '../dist/inbox/backlog.js';
import { createIdem, fromPg } from '../dist/index.js';
import { FAR_END, logger, newPool, nothing, until, value } from './support.js';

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

/** A backlog whose partitions have all started at offset 0. */
export function startedBacklog(concurrency, count) {
  const backlog = new Backlog(concurrency);
  backlog.assign('member', [{ topic: 't', partitions: [...Array(count).keys()] }]);
  for (const partition of backlog.assignedPartitions()) partition.begin({ offset: 0n }, true);
  return backlog;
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

const answer = (offset) => ({ responses: [{ partitions: [{ offset: String(offset) }] }] });
const broker = {
  offsetFetch: () => answer(-1),
  listOffsets: ({ topics }) => answer(topics[0].partitions[0].timestamp === -2 ? 0 : FAR_END),
};

/** A member of a new group.  brokers.js has the real client. */
export class FakeKafkaJs extends EventEmitter {
  events = {
    CRASH: 'crash',
    GROUP_JOIN: 'join',
    HEARTBEAT: 'heartbeat',
    FETCH_START: 'fetch',
    FETCH: 'fetched',
    REBALANCING: 'rebalancing',
    STOP: 'stop',
  };
  committed = {};
  connect = nothing;
  subscribe = nothing;
  pause = nothing;
  resume = nothing;
  /** The partitions that it was told where to read. */
  started = new Set();
  group = {
    groupId: randomUUID(),
    cluster: { findLeaderForPartitions: () => ({ 1: [] }), findBroker: () => broker },
    offsetManager: { getCoordinator: () => broker },
    resolveOffset: ({ partition }) => this.started.add(partition),
    recoverFromFetch: nothing, // so each fetch gets nothing
  };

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

  join(partitions, memberId = 'member', { groupId = this.group.groupId, leaderId } = {}) {
    Object.assign(this.group, { groupId, memberId, assigned: () => [{ topic: 't', partitions }] });
    this.started.clear();
    this.emit('join', { payload: { groupId, leaderId, memberId, memberAssignment: { t: partitions } } });
    this.fetch();
  }

  fetch() {
    return ConsumerGroup.prototype.fetch.call(this.group, 1);
  }

  deliver(partition, offsets, lastOffset) {
    const messages = offsets.map((offset) => record(partition, offset));
    return this.deliverRecords(partition, messages, lastOffset);
  }

  async deliverRecords(partition, messages, lastOffset = messages.at(-1).offset) {
    await until(async () => this.eachBatch && (await this.fetch()) && this.started.has(partition));
    const batch = { topic: 't', partition, fetchedOffset: '0', messages, lastOffset: () => String(lastOffset) };
    await this.eachBatch({ batch, heartbeat: nothing, isRunning: () => true });
  }
}
