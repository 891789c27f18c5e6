/**
 * The stream of @platformatic/kafka can't pause one partition, and does not tell the leader epoch of a transaction's
 * marker.  So we see to these in the fetches that it sends.
 */

import type { Backlog } from '../backlog.js';
import { labelOf, type Offset, type TopicPartition } from '../partition.js';

export const NO_EPOCH = -1;
const PARTITION_BYTES = 2 ** 20; // as in other clients; in this one, a single partition may fill a whole fetch
const PAUSE_MS = 500;

interface Request {
  topics: { topicId: string; partitions: { partition: number; partitionMaxBytes: number }[] }[];
}

interface Batch {
  firstOffset: bigint;
  partitionLeaderEpoch: number;
}

interface FetchedPartition {
  partitionIndex: number;
  records?: Batch[] | null;
}

interface Response {
  responses: { topicId: string; partitions: FetchedPartition[] }[];
}

export type Fetch = (request: Request, callback?: (error: Error | null, response?: Response) => void) => unknown;

export class Fetches {
  /** The names of topics, by their ids. */
  readonly topics = new Map<string, string>();
  /** For each partition's label, the first offset that was seen of each leader epoch. */
  readonly #epochs = new Map<string, Map<number, bigint>>();
  #count = 0;

  /** Returns a fetch that leaves out the paused partitions, and takes note of what it gets. */
  wrap(fetch: Fetch, backlog: Backlog, isOpen: () => boolean): Fetch {
    return (request, callback) => {
      if (!callback) {
        // so it is not the stream's
        return fetch(request);
      }
      const topics = this.#select(request, backlog);
      if (topics.length === 0) {
        // a broker would answer at once
        return setTimeout(callback, PAUSE_MS, null, { responses: [] });
      }
      return fetch({ ...request, topics }, (error, response) => {
        if (!error && response && isOpen()) {
          this.#noteResponse(response, backlog);
        }
        callback(error, response);
      });
    };
  }

  /** That of the record before the offset, as Kafka wants it in a commit. */
  epochBefore(next: Offset): number {
    const earlier = [...(this.#epochs.get(labelOf(next)) ?? [])].filter(([, first]) => first < next.offset);
    return Math.max(NO_EPOCH, ...earlier.map(([epoch]) => epoch));
  }

  #select(request: Request, backlog: Backlog): Request['topics'] {
    const paused = new Set(backlog.partitionsToPause().map(({ label }) => label));
    const wanted = request.topics.flatMap(({ topicId, partitions }) =>
      partitions
        .filter(({ partition }) => !paused.has(labelOf({ topic: this.topics.get(topicId) ?? '', partition })))
        .map((one) => ({ ...one, partitionMaxBytes: Math.min(one.partitionMaxBytes, PARTITION_BYTES) }))
        .map((one) => ({ topicId, partitions: [one] })),
    );

    // They take turns at being first, since only the first that has records can get a batch above its limit.
    const first = this.#count % Math.max(wanted.length, 1);
    this.#count += 1;
    return [...wanted.slice(first), ...wanted.slice(0, first)];
  }

  #noteResponse({ responses }: Response, backlog: Backlog): void {
    for (const { topicId, partitions } of responses) {
      const topic = this.topics.get(topicId);
      for (const { partitionIndex, records } of partitions) {
        if (topic !== undefined && records?.length) {
          const partition = backlog.partitionOf({ topic, partition: partitionIndex });
          partition.hasFetched = partition.isAssigned;
          this.#noteEpochs(partition.id, records);
        }
      }
    }
  }

  #noteEpochs(id: TopicPartition, batches: Batch[]): void {
    const epochs = this.#epochs.get(labelOf(id)) ?? new Map<number, bigint>();
    this.#epochs.set(labelOf(id), epochs);
    for (const { partitionLeaderEpoch, firstOffset } of batches) {
      const known = epochs.get(partitionLeaderEpoch);
      if (known === undefined || firstOffset < known) {
        epochs.set(partitionLeaderEpoch, firstOffset);
      }
    }
  }
}
