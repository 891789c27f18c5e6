/** @platformatic/kafka under Inbox.consume. */

import type { EventEmitter } from 'node:events';
import type { Readable } from 'node:stream';
import { Misuse } from '../../common/faults.js';
import type { Policy } from '../../common/policy.js';
import type { Assignment, Backlog } from '../backlog.js';
import { type Client, knownOffset, MissingTopics, type Offsets } from '../client.js';
import type { Membership } from '../groups.js';
import type { FetchedRecord, Offset, Partition, TopicPartition } from '../partition.js';
import { type Layer, layersOf } from './platformatic-errors.js';
import { type Fetch, Fetches } from './platformatic-fetches.js';
import { Joins } from './platformatic-joins.js';
import { requireVersion } from './platformatic-version.js';

const EARLIEST = -2n;
const LATEST = -1n;
const READ_UNCOMMITTED = 0;
const WAIT_MS = 500;
const PERMANENT = /^PLT_KFK_(UNSUPPORTED_COMPRESSION|AUTHENTICATION)$|AUTHORIZATION_FAILED$/;

interface Metadata {
  id: string;
  brokers: Map<number, { host: string; port: number }>;
  topics: Map<string, { id: string; partitionsCount: number } | undefined>;
}

interface Stream extends Readable {
  /** By "topic:partition". */
  offsetsToFetch: Map<string, bigint>;
}

export interface PlatformaticConsumer extends EventEmitter {
  assignments: Assignment | null;
  groupId: string;
  memberId?: string | null;
  connections?: { close(): Promise<void> };
  consume(options: { topics: string[]; mode: string; fallbackMode: string; autocommit: boolean }): Promise<Stream>;
  fetch: Fetch;
  commit(options: { offsets: (Offset & { leaderEpoch: number })[] }): Promise<void>;
  listOffsets(options: {
    topics: string[];
    partitions: Record<string, number[]>;
    timestamp: bigint;
    isolationLevel: number;
  }): Promise<Map<string, bigint[]>>;
  listCommittedOffsets(options: { topics: Assignment }): Promise<Map<string, bigint[]>>;
  metadata(options: { topics: string[] }): Promise<Metadata>;
  clearMetadata?(): void;
  close(force: boolean): Promise<void>;
}

export function onPlatformatic(consumer: PlatformaticConsumer, policy: Policy): Client {
  requireVersion(consumer, policy);
  requireMembers(consumer, 'assignments', 'fetch');
  let closed = false;
  let stream: Stream | undefined;
  /** Resolves when the stream has none of the records that it had at the last assignment. */
  let drained: PromiseWithResolvers<undefined> | undefined;
  const isDrained = (): boolean => !stream?.readableLength;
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
    consumer.fetch = fetches.wrap(consumer.fetch.bind(consumer), backlog, () => isOpen() && isDrained());
  }

  function reportAssignment(backlog: Backlog): void {
    if (isOpen() && backlog.assign(consumer.memberId, consumer.assignments ?? []) && !isDrained()) {
      drained ??= Promise.withResolvers();
    }
  }

  function seek({ id, readAt }: Partition): void {
    if (readAt !== undefined) {
      stream?.offsetsToFetch.set(keyOf(id), readAt);
    }
  }

  /** The stream's offset of a partition that has started is never ahead of readAt by more than it has fetched. */
  function passMarkers(backlog: Backlog): void {
    for (const partition of isOpen() && !stream?.destroyed && isDrained() ? backlog.assignedPartitions() : []) {
      partition.advance(stream?.offsetsToFetch.get(keyOf(partition.id)) ?? 0n);
    }
  }

  async function fill(backlog: Backlog, records: Stream): Promise<void> {
    let paused = false;
    for await (const record of records as AsyncIterable<FetchedRecord>) {
      if (!isOpen()) {
        return;
      }
      reportAssignment(backlog);
      backlog.add(record);
      if (isDrained()) {
        drained?.resolve(undefined);
        drained = undefined;
      }
      if (backlog.isFull()) {
        paused = true;
        records.pause(); // or each answer of an idle broker would make it fetch from the others too
        while (isOpen() && !records.destroyed && backlog.isFull()) {
          await backlog.changed(WAIT_MS);
        }
      }
      if (paused && isDrained()) {
        // not earlier, since it fetches at once
        records.resume();
        paused = false;
      }
    }
  }

  async function read(topics: string[], backlog: Backlog, membership: Membership): Promise<void> {
    steerFetches(backlog);
    membership.enter({ name: consumer.groupId, cluster: await clusterOf(consumer) });
    await requireTopics(consumer, topics);
    if (!isOpen()) {
      return;
    }
    consumer.on('consumer:group:join', () => {
      consumer.clearMetadata?.(); // an assigned partition that its cache lacks would end the process
    });
    for (const event of ['consumer:group:join', 'consumer:heartbeat:end']) {
      consumer.on(event, () => {
        if (isOpen()) {
          membership.confirm();
        }
      });
    }
    stream = await consumer.consume({ topics, mode: 'committed', fallbackMode: 'earliest', autocommit: false });
    requireMembers(stream, 'offsetsToFetch');
    consumer.on('consumer:group:join', () => {
      reportAssignment(backlog);
    });
    consumer.on('consumer:heartbeat:end', () => {
      reportAssignment(backlog); // with groupProtocol 'consumer', it changes without a join
      setImmediate(passMarkers, backlog); // when no record is on its way from the stream to the backlog
    });
    // After each join, the stream takes the group's offsets, and emits this before it fetches again.
    stream.on('offsets', () => {
      reportAssignment(backlog);
      for (const partition of isOpen() ? backlog.assignedPartitions() : []) {
        seek(partition);
      }
    });
    reportAssignment(backlog);
    await fill(backlog, stream);
  }

  return {
    read: (topics, backlog, membership) => Promise.race([untilUnfit(consumer), read(topics, backlog, membership)]),

    async offsetsOf(id) {
      await drained?.promise;
      return offsetsOf(consumer, id);
    },

    seek,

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

    isPermanent: (error) => layersOf(error).some(({ code, apiId }) => PERMANENT.test(apiId ?? code ?? '')),
  };
}

/** Without them, the client can't be made to read where the database says. */
function requireMembers(owner: object, ...names: string[]): void {
  const missing = names.find((name) => Reflect.get(owner, name) === undefined);
  if (missing) {
    throw new Misuse(`consume can't use this version of @platformatic/kafka, which lacks ${missing}`);
  }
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

async function offsetsOf(consumer: PlatformaticConsumer, { topic, partition }: TopicPartition): Promise<Offsets> {
  async function offsetAt(timestamp: bigint): Promise<bigint> {
    const partitions = { [topic]: [partition] };
    const found = await consumer.listOffsets({
      topics: [topic],
      partitions,
      timestamp,
      isolationLevel: READ_UNCOMMITTED,
    });
    return knownOffset(found.get(topic)?.[partition]);
  }
  const ofGroup = await consumer.listCommittedOffsets({ topics: [{ topic, partitions: [partition] }] });
  const committed = ofGroup.get(topic)?.[partition] ?? -1n;
  return {
    group: consumer.groupId,
    committed: committed < 0n ? undefined : committed,
    oldest: await offsetAt(EARLIEST),
    end: await offsetAt(LATEST),
  };
}

function keyOf({ topic, partition }: TopicPartition): string {
  return `${topic}:${String(partition)}`;
}
