/**
 * A consumer of KafkaJS can't be asked for its group's or its partitions' offsets, and overwrites an offset that is out
 * of range, with no event or option for that.  Its ConsumerGroup does both, so two methods of that class are wrapped,
 * without a change for other consumers.
 */

import { Misuse } from '../../common/faults.js';
import type { Assignment } from '../backlog.js';
import { knownOffset, type Offsets } from '../client.js';
import type { FetchedRecord, TopicPartition } from '../partition.js';
import { loadedPrototypes } from './kafkajs-modules.js';

const MODULE = /kafkajs[\\/]src[\\/]consumer[\\/]consumerGroup\.js$/;
const EARLIEST = -2;
const LATEST = -1;
const READ_UNCOMMITTED = 0;

export interface Batch extends TopicPartition {
  fetchedOffset: string;
  messages: Omit<FetchedRecord, 'topic' | 'partition'>[];
  /** It counts markers and aborted records too. */
  lastOffset(): string;
  isEmptyDueToFiltering(): boolean;
}

interface Answer {
  responses: { partitions: { offset: string }[] }[];
}

interface Broker {
  offsetFetch(request: object): Promise<Answer>;
  listOffsets(request: object): Promise<Answer>;
}

export interface ConsumerGroup {
  groupId: string;
  memberId: string;
  cluster: {
    findLeaderForPartitions(topic: string, partitions: number[]): Record<string, number[]>;
    findBroker(which: { nodeId: string | undefined }): Promise<Broker>;
    refreshMetadata(): Promise<void>;
  };
  offsetManager: { getCoordinator(): Promise<Broker> };
  assigned(): Assignment;
  /** The next fetch is behind that offset. */
  resolveOffset(last: TopicPartition & { offset: string }): void;
  fetch: (this: ConsumerGroup, nodeId: string) => Promise<Batch[]>;
  recoverFromOffsetOutOfRange: (this: ConsumerGroup, error: TopicPartition) => Promise<void>;
}

/** What takes the place of the two methods. */
export interface Steerer {
  fetch(group: ConsumerGroup, send: () => Promise<Batch[]>): Promise<Batch[]>;
  noteOutOfRange(id: TopicPartition): void;
}

/** By the id of the group's member. */
export const steerers = new Map<string, Steerer>();
/** A member's id may change while some of its fetches are under way. */
const steered = new WeakMap<ConsumerGroup, Steerer>();
const wrapped = new WeakSet<ConsumerGroup>();

export function wrapGroups(): void {
  const prototypes = loadedPrototypes<ConsumerGroup>(MODULE, 'fetch', 'recoverFromOffsetOutOfRange');
  if (prototypes.length === 0) {
    throw bundled();
  }
  for (const prototype of prototypes.filter((one) => !wrapped.has(one))) {
    wrapped.add(prototype);
    wrap(prototype);
  }
}

export function bundled(): Misuse {
  return new Misuse(
    "consume can't find KafkaJS's ConsumerGroup, as in a bundle, and could lose events without it: " +
      'mark kafkajs as external in the bundler, or use @platformatic/kafka',
  );
}

function wrap(prototype: ConsumerGroup): void {
  const { fetch, recoverFromOffsetOutOfRange } = prototype;

  prototype.fetch = function (nodeId) {
    const steerer = steered.get(this) ?? steerers.get(this.memberId);
    if (!steerer) {
      return fetch.call(this, nodeId);
    }
    steered.set(this, steerer);
    return steerer.fetch(this, () => fetch.call(this, nodeId));
  };

  prototype.recoverFromOffsetOutOfRange = async function (error) {
    const steerer = steered.get(this);
    if (steerer) {
      steerer.noteOutOfRange(error);
    } else {
      await recoverFromOffsetOutOfRange.call(this, error);
    }
  };
}

/** Has the next fetch of each partition begin at that offset, if there is one. */
export function readAt(group: ConsumerGroup, offsetOf: (id: TopicPartition) => bigint | undefined): void {
  for (const { topic, partitions } of group.assigned()) {
    for (const partition of partitions) {
      const offset = offsetOf({ topic, partition });
      if (offset !== undefined) {
        group.resolveOffset({ topic, partition, offset: String(offset - 1n) });
      }
    }
  }
}

export async function offsetsIn(group: ConsumerGroup, id: TopicPartition): Promise<Offsets> {
  const { groupId, offsetManager } = group;
  const coordinator = await offsetManager.getCoordinator();
  const topics = [{ topic: id.topic, partitions: [{ partition: id.partition }] }];
  const committed = BigInt(offsetOf(await coordinator.offsetFetch({ groupId, topics })) ?? -1);
  return {
    group: groupId,
    committed: committed < 0n ? undefined : committed,
    oldest: await offsetAt(group, id, EARLIEST),
    end: await offsetAt(group, id, LATEST),
  };
}

async function offsetAt({ cluster }: ConsumerGroup, id: TopicPartition, timestamp: number): Promise<bigint> {
  const { topic, partition } = id;
  try {
    const [nodeId] = Object.keys(cluster.findLeaderForPartitions(topic, [partition]));
    const leader = await cluster.findBroker({ nodeId });
    const topics = [{ topic, partitions: [{ partition, timestamp }] }];
    return knownOffset(offsetOf(await leader.listOffsets({ isolationLevel: READ_UNCOMMITTED, topics })));
  } catch (error) {
    await cluster.refreshMetadata(); // the leader may have moved, which no fetch of a paused partition would find
    throw error;
  }
}

function offsetOf({ responses }: Answer): string | undefined {
  return responses[0]?.partitions[0]?.offset;
}
