/**
 * The stream of @platformatic/kafka can't pause one partition, resets an offset that is out of range without telling
 * anybody, and does not tell the leader epoch of a transaction's marker.  So we see to these in the fetches that it
 * sends.
 */

import type { Backlog } from '../backlog.js';
import { labelOf, type Offset, type TopicPartition } from '../partition.js';
import { layersOf } from './platformatic-errors.js';

const NO_EPOCH = -1;
const PARTITION_BYTES = 2 ** 20; // as in other clients; in this one, a single partition may fill a whole fetch
const PAUSE_MS = 500;
const OFFSET_OUT_OF_RANGE = 1;
const LOG_APPEND_TIME = 0x08; // among a batch's attributes

interface Request {
  maxWaitTime?: number;
  topics: { topicId: string; partitions: { partition: number; partitionMaxBytes: number }[] }[];
}

interface Batch {
  firstOffset: bigint;
  partitionLeaderEpoch: number;
  attributes: number;
  firstTimestamp: bigint;
  maxTimestamp: bigint;
  records: { timestampDelta: bigint }[];
}

interface FetchedPartition {
  partitionIndex: number;
  errorCode: number;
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

  /**
   * Returns a fetch that leaves out the paused partitions, and takes note of what it gets.  isDrained tells whether the
   * backlog has all that the stream has fetched.
   */
  wrap(fetch: Fetch, backlog: Backlog, isDrained: () => boolean): Fetch {
    return (request, callback) => {
      if (!callback) {
        // so it is not the stream's
        return fetch(request);
      }
      const answerNothing = (): unknown => setTimeout(callback, PAUSE_MS, null, { responses: [] });
      const topics = this.#select(request, backlog);
      if (topics.length === 0) {
        return answerNothing(); // a broker would answer at once
      }
      const isStarting = backlog.assignedPartitions().some(({ hasStarted }) => !hasStarted);
      return fetch({ ...request, topics, ...(isStarting && { maxWaitTime: PAUSE_MS }) }, (error, response) => {
        const lost = error ? this.#outOfRange(error) : [];
        if (lost.length > 0) {
          markOutOfRange(backlog, isDrained() ? lost : []); // or else a later fetch finds them again
          answerNothing();
          return;
        }
        if (!error && response) {
          this.#noteResponse(response);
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
    const paused = new Set(backlog.partitionsToPause());
    const isWanted = (topicId: string, partition: number): boolean => {
      const found = backlog.partitionOf(this.#idOf(topicId, partition));
      return found !== undefined && !paused.has(found);
    };
    const wanted = request.topics.flatMap(({ topicId, partitions }) =>
      partitions
        .filter(({ partition }) => isWanted(topicId, partition))
        .map((one) => ({ ...one, partitionMaxBytes: Math.min(one.partitionMaxBytes, PARTITION_BYTES) }))
        .map((one) => ({ topicId, partitions: [one] })),
    );

    // They take turns at being first, since only the first that has records can get a batch above its limit.
    const first = this.#count % Math.max(wanted.length, 1);
    this.#count += 1;
    return [...wanted.slice(first), ...wanted.slice(0, first)];
  }

  /** The stream resets only the offsets that it finds in the error's response.  Without one, it fails. */
  #outOfRange(error: Error): TopicPartition[] {
    return layersOf(error)
      .flatMap(({ response }) => (response as Partial<Response> | undefined)?.responses ?? [])
      .flatMap(({ topicId, partitions }) =>
        partitions
          .filter(({ errorCode }) => errorCode === OFFSET_OUT_OF_RANGE)
          .map(({ partitionIndex }) => this.#idOf(topicId, partitionIndex)),
      );
  }

  #noteResponse({ responses }: Response): void {
    for (const { topicId, partitions } of responses) {
      for (const { partitionIndex, records } of partitions) {
        this.#noteEpochs(this.#idOf(topicId, partitionIndex), records ?? []);
        records?.forEach(useAppendTime);
      }
    }
  }

  #idOf(topicId: string, partition: number): TopicPartition {
    return { topic: this.topics.get(topicId) ?? '', partition };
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

function markOutOfRange(backlog: Backlog, ids: TopicPartition[]): void {
  for (const partition of ids.map((id) => backlog.partitionOf(id))) {
    if (partition?.hasStarted) {
      partition.isOutOfRange = true;
    }
  }
}

/** The stream would give the producer's timestamps, and so other fingerprints than every other client. */
function useAppendTime(batch: Batch): void {
  if (batch.attributes & LOG_APPEND_TIME) {
    batch.firstTimestamp = batch.maxTimestamp;
    for (const record of batch.records) {
      record.timestampDelta = 0n;
    }
  }
}
