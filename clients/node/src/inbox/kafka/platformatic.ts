/** @platformatic/kafka under Inbox.consume. */

import type { EventEmitter } from 'node:events';
import type { Readable } from 'node:stream';
import type { Policy } from '../../common/policy.js';
import type { Assignment, Backlog } from '../backlog.js';
import { type Client, MissingTopics } from '../client.js';
import type { Membership } from '../groups.js';
import type { KafkaRecord } from '../message.js';
import type { Offset, TopicPartition } from '../partition.js';
import { logOutOfRange } from './out-of-range.js';
import { type Fetch, Fetches, NO_EPOCH } from './platformatic-fetches.js';
import { Joins } from './platformatic-joins.js';
import { requireVersion } from './platformatic-version.js';

const EARLIEST = -2n;
const LATEST = -1n;
const OFFSET_OUT_OF_RANGE = 1;
const LACKS = 'this version of @platformatic/kafka lacks';
const WAIT_MS = 500;
const PERMANENT = /^PLT_KFK_(UNSUPPORTED_COMPRESSION|AUTHENTICATION)$|AUTHORIZATION_FAILED$/;

interface Metadata {
  id: string;
  brokers: Map<number, { host: string; port: number }>;
  topics: Map<string, { id: string; partitionsCount: number } | undefined>;
}

interface Stream extends Readable {
  /** By "topic:partition". */
  offsetsToFetch?: Map<string, bigint>;
}

export interface PlatformaticConsumer extends EventEmitter {
  assignments?: Assignment | null;
  groupId?: string;
  memberId?: string | null;
  connections?: { close(): Promise<void> };
  consume(options: { topics: string[]; mode: string; fallbackMode: string; autocommit: boolean }): Promise<Stream>;
  fetch?: Fetch;
  commit(options: { offsets: (Offset & { leaderEpoch: number })[] }): Promise<void>;
  listOffsets(options: { topics: string[]; timestamp: bigint }): Promise<Map<string, bigint[]>>;
  listCommittedOffsets(options: { topics: Assignment }): Promise<Map<string, bigint[]>>;
  metadata(options: { topics: string[] }): Promise<Metadata>;
  clearMetadata?(): void;
  close(force: boolean): Promise<void>;
}

/** The client wraps its errors in layers. */
interface Layer {
  code?: string;
  apiId?: string;
  errors?: Layer[];
  cause?: Layer;
  response?: { responses?: { topicId: string; partitions: { partitionIndex: number; errorCode: number }[] }[] };
}

export function onPlatformatic(consumer: PlatformaticConsumer, policy: Policy): Client {
  requireVersion(consumer, policy);
  let closed = false;
  const isOpen = (): boolean => !closed;
  const fetches = new Fetches();
  const joins = new Joins(consumer);

  function commit(offsets: Offset[]): Promise<void> {
    return consumer.commit({ offsets: offsets.map((one) => ({ ...one, leaderEpoch: fetches.epochBefore(one) })) });
  }

  function steerFetches(backlog: Backlog): void {
    consumer.on('client:metadata', ({ topics }: Metadata) => {
      for (const [name, topic] of topics) {
        if (topic) {
          fetches.topics.set(topic.id, name);
        }
      }
    });
    if (consumer.fetch) {
      consumer.fetch = fetches.wrap(consumer.fetch.bind(consumer), backlog, isOpen);
    }
  }

  function reportAssignment(backlog: Backlog): void {
    if (consumer.assignments === undefined) {
      policy.guardIsOff(`${LACKS} consumer.assignments`, "a commit may move another member's offset back");
    } else if (isOpen()) {
      backlog.assign(consumer.memberId, consumer.assignments ?? []);
    }
  }

  async function fill(backlog: Backlog, stream: Stream): Promise<void> {
    let paused = false;
    consumer.on('consumer:heartbeat:end', () => {
      reportAssignment(backlog); // with groupProtocol 'consumer', it changes without a join
      if (isOpen() && !paused && !stream.destroyed && stream.readableLength === 0) {
        passMarkers(backlog, stream);
      }
    });
    for await (const record of stream as AsyncIterable<KafkaRecord>) {
      if (backlog.isFull()) {
        paused = true;
        stream.pause(); // or each answer of an idle broker would make it fetch from the others too
        while (isOpen() && !stream.destroyed && backlog.isFull()) {
          await backlog.changed(WAIT_MS);
        }
      }
      if (paused && stream.readableLength === 0) {
        // not earlier, since it fetches at once
        stream.resume();
        paused = false;
      }
      if (!isOpen()) {
        return;
      }
      reportAssignment(backlog);
      backlog.add(record);
    }
  }

  /** What the backlog has of these partitions may be the last copy, and so is handled first. */
  async function drainAndReset(backlog: Backlog, partitions: TopicPartition[]): Promise<void> {
    for (const id of partitions) {
      while (isOpen() && backlog.partitionOf(id).hasWork) {
        await backlog.changed(WAIT_MS);
      }
      if (isOpen() && backlog.partitionOf(id).isAssigned) {
        await backlog.commit(commit);
        await resetIfOutOfRange(consumer, id, policy);
      }
    }
  }

  async function read(topics: string[], backlog: Backlog, membership: Membership): Promise<void> {
    preventSilentResets(consumer);
    steerFetches(backlog);
    if (consumer.groupId !== undefined) {
      membership.enter({ name: consumer.groupId, cluster: await clusterOf(consumer) });
      await requireTopics(consumer, topics);
    }
    if (!isOpen()) {
      return;
    }
    consumer.on('consumer:group:join', () => {
      consumer.clearMetadata?.(); // an assigned partition that its cache lacks would end the process
      reportAssignment(backlog);
    });
    for (const event of ['consumer:group:join', 'consumer:heartbeat:end']) {
      consumer.on(event, () => {
        if (isOpen()) {
          membership.confirm();
        }
      });
    }
    const stream = await consumer.consume({ topics, mode: 'committed', fallbackMode: 'earliest', autocommit: false });
    try {
      await fill(backlog, stream);
    } catch (error) {
      await drainAndReset(backlog, await partitionsOutOfRange(consumer, topics, error as Layer, policy));
      throw error;
    }
  }

  return {
    read: (topics, backlog, membership) => Promise.race([untilUnfit(consumer), read(topics, backlog, membership)]),

    commit,

    isJoining: () => joins.isUnderWay(),

    async close() {
      closed = true;
      joins.close();
      try {
        await consumer.close(true);
      } catch (error) {
        await consumer.connections?.close(); // it could not leave, and its sockets would keep the process alive
        throw error;
      }
    },

    isPermanent: (error) => layersOf(error as Layer).some(({ code, apiId }) => PERMANENT.test(apiId ?? code ?? '')),
  };
}

/** Clusters that were made from one container image can have the same id. */
async function clusterOf(consumer: PlatformaticConsumer): Promise<string> {
  const { id, brokers } = await consumer.metadata({ topics: [] });
  const addresses = [...brokers.values()].map(({ host, port }) => `${host}:${String(port)}`);
  return [id, ...addresses.sort()].join(' ');
}

/** Asking creates a topic only if reading it would too, which takes the client's option autocreateTopics. */
async function requireTopics(consumer: PlatformaticConsumer, topics: string[]): Promise<void> {
  const found = await Promise.all(topics.map((topic) => exists(consumer, topic)));
  const missing = topics.filter((_, index) => !found[index]);
  if (missing.length > 0) {
    throw new MissingTopics(missing);
  }
}

async function exists(consumer: PlatformaticConsumer, topic: string): Promise<boolean> {
  try {
    await consumer.metadata({ topics: [topic] });
    return true;
  } catch (error) {
    if ((error as Layer).code === 'PLT_KFK_USER') {
      // the client puts this in place of the broker's error
      return false;
    }
    throw error;
  }
}

/** Rejects when the client needs to be replaced although its stream goes on. */
function untilUnfit(consumer: PlatformaticConsumer): Promise<never> {
  return new Promise((_, reject) => {
    consumer.on('error', reject); // after which it sends no more heartbeats
    // It would repeat a failed heartbeat for ever and log nothing, even if the group is forbidden to it.
    consumer.on('consumer:heartbeat:error', ({ error }: { error: Error }) => {
      reject(error);
    });

    // It renews its metadata every few seconds, but does not rejoin for added partitions.
    const counts = new Map<string, number | undefined>();
    consumer.on('client:metadata', ({ topics }: Metadata) => {
      for (const [name, topic] of topics) {
        if (topic && topic.partitionsCount > (counts.get(name) ?? Infinity)) {
          reject(new Error(`${name} has new partitions; taking a new client`));
        }
        counts.set(name, counts.get(name) ?? topic?.partitionsCount);
      }
    });
  });
}

/**
 * After an offset that is out of range, the stream goes on at the oldest record, and tells nobody.  It needs the
 * error's own response for that.  So it gets the error in a further layer, and fails instead.
 */
function preventSilentResets(consumer: PlatformaticConsumer): void {
  const fetch = consumer.fetch?.bind(consumer);
  if (fetch) {
    consumer.fetch = (options, callback) =>
      fetch(
        options,
        callback &&
          ((error, response) => {
            const isLost = error && isOutOfRange(error as Layer);
            callback(isLost ? new Error('a fetch has failed', { cause: error }) : error, response);
          }),
      );
  }
}

/** Only when the backlog has every record that the stream has fetched. */
function passMarkers(backlog: Backlog, { offsetsToFetch }: Stream): void {
  for (const partition of backlog.assignedPartitions()) {
    const next = offsetsToFetch?.get(`${partition.id.topic}:${String(partition.id.partition)}`);
    if (next === undefined) {
      continue;
    }
    // Until a partition has been fetched, the stream's offset may be older than the group's.
    const hasMoved = partition.position === undefined ? partition.hasFetched : next > partition.position;
    if (hasMoved) {
      partition.advance(next);
    }
  }
}

/** Those of which a fetch has failed for that reason. */
async function partitionsOutOfRange(
  consumer: PlatformaticConsumer,
  topics: string[],
  error: Layer,
  policy: Policy,
): Promise<TopicPartition[]> {
  const lost = layersOf(error)
    .flatMap(({ response }) => response?.responses ?? [])
    .flatMap(({ topicId, partitions }) =>
      partitions
        .filter(({ errorCode }) => errorCode === OFFSET_OUT_OF_RANGE)
        .map(({ partitionIndex }) => ({ topicId, partition: partitionIndex })),
    );
  if (lost.length === 0) {
    if (isOutOfRange(error)) {
      policy.guardIsOff(`${LACKS} error.response`, 'an offset that Kafka no longer has must be reset by hand');
    }
    return [];
  }
  const metadata = await consumer.metadata({ topics });
  return topics.flatMap((topic) =>
    lost
      .filter(({ topicId }) => topicId === metadata.topics.get(topic)?.id)
      .map(({ partition }) => ({ topic, partition })),
  );
}

/** If Kafka no longer has the committed offset, the next client goes on at the oldest that it has. */
async function resetIfOutOfRange(
  consumer: PlatformaticConsumer,
  { topic, partition }: TopicPartition,
  policy: Policy,
): Promise<void> {
  const pick = (offsets: Map<string, bigint[]>): bigint => offsets.get(topic)?.[partition] ?? -1n;
  const offset = pick(await consumer.listCommittedOffsets({ topics: [{ topic, partitions: [partition] }] }));
  const oldest = pick(await consumer.listOffsets({ topics: [topic], timestamp: EARLIEST }));
  const end = pick(await consumer.listOffsets({ topics: [topic], timestamp: LATEST }));
  if (offset >= 0n && (offset < oldest || offset > end)) {
    logOutOfRange(policy.logger, { topic, partition, offset }, oldest);
    await consumer.commit({ offsets: [{ topic, partition, offset: oldest, leaderEpoch: NO_EPOCH }] });
  }
}

function isOutOfRange(error: Layer): boolean {
  return layersOf(error).some(({ apiId }) => apiId === 'OFFSET_OUT_OF_RANGE');
}

function layersOf(error: Layer): Layer[] {
  return [error, ...(error.errors ?? (error.cause ? [error.cause] : [])).flatMap(layersOf)];
}
