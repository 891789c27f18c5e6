// A Kafka in memory, with the topic t and the group g, under KafkaJS's own consumer and Platformatic's own stream.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { MessagesStream, Reader, Writer } from '@platformatic/kafka';
import { fetchV17 } from '@platformatic/kafka/apis';
import kafkajs from 'kafkajs';
import createConsumer from 'kafkajs/src/consumer/index.js';
import { nothing, stub, until } from './support.js';

const ofPlatformatic = (path) => import(new URL(path, import.meta.resolve('@platformatic/kafka')));
const { kCreateConnectionPool } = await ofPlatformatic('clients/base/base.js');
const { kGetFetchNode } = await ofPlatformatic('symbols.js');

const TOPIC_ID = '5f0c2a52-7d1e-4b6a-9c33-0e8a41d7b600';
const PARTITIONS = [0, 1];
const WAIT_MS = 20;
const LOG_APPEND_TIME = 0x08;
const CONTROL = 0x20;

/** The name of a transaction's marker. */
export const MARKER = '#';

/** What @platformatic/kafka throws for a fetch of a partition that has this error code. */
export function fetchError(code, index = 1) {
  const partition = (writer) =>
    writer
      .appendInt32(index)
      .appendInt16(code)
      .appendInt64(0n)
      .appendInt64(0n)
      .appendInt64(0n)
      .appendArray([], nothing)
      .appendInt32(-1)
      .appendUnsignedVarInt(1);
  const response = Writer.create()
    .appendInt32(0)
    .appendInt16(0)
    .appendInt32(0)
    .appendArray([TOPIC_ID], (writer, id) => writer.appendUUID(id).appendArray([index], partition))
    .appendTaggedFields();
  try {
    fetchV17.parseResponse(1, 1, 17, Reader.from(response));
  } catch (error) {
    return error;
  }
  return assert.fail('the response has no error');
}

export class Broker {
  /** For each partition, by offset.  A name is a record's value and its ce_id.  Compaction leaves an empty one. */
  names = [[], []];
  oldest = [0, 0];
  committed = [];
  /** The partitions of the member. */
  assigned = PARTITIONS;
  /** Each offset that partition 0 was fetched at, and each that was committed for it. */
  fetched = [];
  commits = [];
  clients = 0;
  /** The member has to join again when this has changed. */
  generation = 1;
  joinedGeneration = 0;

  send(names, partition = 0) {
    this.names[partition].push(...names.split(' '));
  }

  /** Resolves when the member has joined again. */
  async rebalance(partitions) {
    this.assigned = partitions;
    this.generation += 1;
    await until(() => this.joinedGeneration === this.generation);
  }

  /** Gives the member's partitions. */
  join() {
    this.joinedGeneration = this.generation;
    return this.assigned;
  }

  commit(partition, offset) {
    this.committed[partition] = Number(offset);
    if (partition === 0) this.commits.push(Number(offset));
  }

  offsetAt(partition, timestamp) {
    return Number(timestamp) === -2 ? this.oldest[partition] : this.names[partition].length;
  }

  /** Undefined if the offset is out of range. */
  read(partition, from) {
    if (partition === 0) this.fetched.push(Number(from));
    if (from < this.oldest[partition] || from > this.names[partition].length) return undefined;
    return this.names[partition].flatMap((name, offset) =>
      offset >= from && name ? [{ offset, name: Buffer.from(name), timestamp: 1000 + offset }] : [],
    );
  }
}

function onKafkaJs(broker) {
  const memberId = `member ${++broker.clients}`;
  const silent = { namespace: () => silent, debug: nothing, info: nothing, warn: nothing, error: nothing };
  const committedOffsets = {};
  const each = (topics, answer) =>
    topics.map(({ topic, partitions }) => ({
      topic,
      topicName: topic,
      partitions: partitions.map((asked) => ({ partition: asked.partition, ...answer(asked) })),
    }));
  const fetch = ({ partition, fetchOffset }) => {
    const records = broker.read(partition, Number(fetchOffset));
    if (!records) throw new kafkajs.KafkaJSOffsetOutOfRange(new Error('out of range'), { topic: 't', partition });
    const messages = records.map(({ offset, name, timestamp }) => ({
      offset: String(offset),
      timestamp: String(timestamp),
      value: name,
      headers: { ce_id: name },
      isControlRecord: String(name) === MARKER,
    }));
    return { highWatermark: String(broker.names[partition].length), messages };
  };
  const node = {
    isConnected: () => true,
    joinGroup: async () => ({ generationId: broker.generation, leaderId: 'leader', memberId }),
    syncGroup: async () => ({
      memberAssignment: kafkajs.AssignerProtocol.MemberAssignment.encode({
        version: 0,
        assignment: { t: broker.join() },
      }),
    }),
    async heartbeat({ groupGenerationId }) {
      if (groupGenerationId === broker.generation) return;
      throw Object.assign(new Error('rejoin'), { type: 'REBALANCE_IN_PROGRESS' });
    },
    leaveGroup: nothing,
    offsetFetch: async ({ topics }) => ({
      responses: each(topics, ({ partition }) => ({ offset: String(broker.committed[partition] ?? -1) })),
    }),
    offsetCommit: async ({ topics }) => each(topics, ({ partition, offset }) => broker.commit(partition, offset)),
    listOffsets: async ({ topics }) => ({
      responses: each(topics, ({ partition, timestamp }) => ({
        offset: String(broker.offsetAt(partition, timestamp)),
      })),
    }),
    fetch: ({ topics }) => sleep(WAIT_MS).then(() => ({ responses: each(topics, fetch) })),
  };
  const cluster = {
    connect: nothing,
    disconnect: nothing,
    addMultipleTargetTopics: nothing,
    refreshMetadata: nothing,
    refreshMetadataIfNecessary: nothing,
    getNodeIds: () => [1],
    findBroker: async () => node,
    findGroupCoordinator: async () => node,
    findLeaderForPartitions: (topic, partitions) => ({ 1: partitions }),
    findTopicPartitionMetadata: () => PARTITIONS.map((partitionId) => ({ partitionId, leader: 1 })),
    committedOffsets: () => committedOffsets,
    defaultOffset: () => -2,
    fetchTopicsOffset: async (topics) =>
      each(topics, ({ partition }) => ({ offset: String(broker.oldest[partition]) })),
  };
  return createConsumer({ cluster, groupId: 'g', logger: silent, heartbeatInterval: 1, maxWaitTimeInMs: WAIT_MS });
}

function onPlatformatic(broker) {
  const client = stub([], []);
  const partitions = PARTITIONS.map(() => ({ leaderEpoch: 0 }));
  const metadata = { id: 'cluster', brokers: new Map(), topics: new Map([['t', { id: TOPIC_ID, partitions }]]) };
  /** A method that takes a callback, or else returns a promise. */
  const method = (answer) => (options, callback) => {
    const answering = new Promise(setImmediate).then(() => answer(options));
    return callback ? answering.then((result) => callback(null, result), callback) : answering;
  };
  const byPartition = (offsetOf) => new Map([['t', PARTITIONS.map((one) => BigInt(offsetOf(one)))]]);
  const batchOf = ({ offset, name, timestamp }) => ({
    attributes: String(name) === MARKER ? CONTROL : LOG_APPEND_TIME,
    firstOffset: BigInt(offset),
    lastOffsetDelta: 0,
    firstTimestamp: 5n, // the producer's
    maxTimestamp: BigInt(timestamp),
    partitionLeaderEpoch: 0,
    records: [{ offsetDelta: 0, timestampDelta: 2n, value: name, headers: [[Buffer.from('ce_id'), name]] }],
  });
  const fetch = ({ partition, fetchOffset }) => {
    const records = broker.read(partition, fetchOffset);
    if (!records) throw fetchError(1, partition);
    return { partitionIndex: partition, errorCode: 0, records: records.map(batchOf) };
  };
  let heartbeats;
  function heartbeat() {
    if (client.generationId !== broker.generation) {
      client.generationId = broker.generation;
      client.assignments = [{ topic: 't', partitions: broker.join() }];
      client.emit('consumer:group:join');
    }
    client.emit('consumer:heartbeat:end');
  }
  return Object.assign(client, {
    groupId: 'g',
    memberId: `member ${++broker.clients}`,
    topics: { current: ['t'] },
    [kCreateConnectionPool]: () => ({ close: (callback) => callback(null) }),
    [kGetFetchNode]: () => 1,
    metadata: method(() => client.emit('client:metadata', metadata) && metadata),
    listOffsets: method(({ timestamp, partitions: { t: only } = {} }) =>
      byPartition((one) => (only?.includes(one) === false ? -1 : broker.offsetAt(one, timestamp))),
    ),
    listCommittedOffsets: method(() => byPartition((one) => broker.committed[one] ?? -1)),
    commit: method(({ offsets }) => offsets.forEach(({ partition, offset }) => broker.commit(partition, offset))),
    fetch: method(async ({ topics }) => {
      await sleep(WAIT_MS);
      if (client.stream.destroyed) return { responses: [] };
      return { responses: topics.map((one) => ({ ...one, partitions: one.partitions.map(fetch) })) };
    }),
    async consume(options) {
      heartbeat();
      heartbeats = setInterval(heartbeat, WAIT_MS).unref();
      client.stream = new MessagesStream(client, { ...options, maxBytesPerPartition: 1000 });
      return client.stream;
    },
    async close() {
      clearInterval(heartbeats);
      client.stream.destroy();
    },
  });
}

/** Functions that make a consumer of a broker. */
export const clients = { KafkaJS: onKafkaJs, Platformatic: onPlatformatic };
