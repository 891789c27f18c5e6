/** The messages that a Kafka client has fetched, by partition, and the offsets that may be committed. */

import { type FetchedRecord, labelOf, type Offset, Partition, type TopicPartition } from './partition.js';

/** How far to read ahead for each step that may run at once. */
const READY_BYTES = 2 ** 20;
/**
 * A client delivers one partition's whole fetch before the next one's.  So partitions may gather more while others are
 * short of messages, or while they are in a backoff.  This is about what a fetch of 1 MB of small records takes.
 */
const FETCH_BYTES = 16 * 2 ** 20;
const MAX_BYTES = 256 * 2 ** 20;
/** Beyond the budget, for what partitions had been sent by the time that they were found to be blocked. */
const RESERVE_BYTES = 2 * FETCH_BYTES;

export type Assignment = readonly { topic: string; partitions: number[] }[];

export class Backlog {
  readonly #partitions = new Map<string, Partition>();
  readonly #waiters = new Set<() => void>();
  #assignment: Assignment = [];
  #memberId: unknown;

  constructor(readonly concurrency: number) {}

  add(record: FetchedRecord): void {
    this.partitionOf(record)?.add(record);
    this.wake();
  }

  /** Undefined unless it is assigned. */
  partitionOf(id: TopicPartition): Partition | undefined {
    return this.#partitions.get(labelOf(id));
  }

  /** A partition that stays goes on as it was.  Tells whether the assignment is a new one. */
  assign(memberId: unknown, assignment: Assignment): boolean {
    if (assignment === this.#assignment) {
      return false;
    }
    const wasEvicted = memberId !== this.#memberId; // so others may have had its partitions meanwhile
    const ids = assignment.flatMap(({ topic, partitions }) => partitions.map((partition) => ({ topic, partition })));
    const kept = new Set(wasEvicted ? [] : ids.map(labelOf));
    this.#assignment = assignment;
    this.#memberId = memberId;
    for (const partition of this.assignedPartitions().filter(({ label }) => !kept.has(label))) {
      partition.revoke();
      this.#partitions.delete(partition.label);
    }
    for (const id of ids.filter((one) => !this.partitionOf(one))) {
      this.#partitions.set(labelOf(id), new Partition(id));
    }
    this.wake();
    return true;
  }

  assignedTopics(): string[] {
    return this.#assignment.map(({ topic }) => topic);
  }

  assignedPartitions(): Partition[] {
    return [...this.#partitions.values()];
  }

  /** Between two clients. */
  clear(): void {
    this.assign(undefined, []);
  }

  /** The partition that has waited longest, of those that have messages and whose label is not busy. */
  next(busy: ReadonlyMap<string, unknown>): Partition | undefined {
    const waiting = [...this.#partitions.values()].filter(({ hasWork, label }) => hasWork && !busy.has(label));
    return waiting.sort((one, other) => one.due - other.due)[0];
  }

  isFull(): boolean {
    const all = this.#withMessages();
    const now = performance.now();
    const budget = this.#budget(all.length);
    const moving = all.filter(({ isBlocked }) => !isBlocked);
    const ready = all.filter(({ due }) => due <= now).reduce((sum, { bytes }) => sum + Math.min(bytes, READY_BYTES), 0);
    return ready >= this.concurrency * READY_BYTES || bytesOf(moving) > budget || bytesOf(all) > budget + RESERVE_BYTES;
  }

  /**
   * The partitions that a client must leave out of its next fetch: they wait for a start, or are blocked and have their
   * share of the budget.  Others may exceed theirs, since a fetch without them could wait for seconds while they run
   * dry.
   */
  partitionsToPause(): Partition[] {
    const { length } = this.#withMessages();
    const share = this.#budget(length) / (length + 1); // one is for those that have had no message yet
    const mustPause = ({ isReadable, isBlocked, bytes }: Partition): boolean =>
      !isReadable || (isBlocked && bytes >= share);
    return this.assignedPartitions().filter(mustPause);
  }

  async commit(send: (offsets: Offset[]) => Promise<void>): Promise<void> {
    const partitions = [...this.#partitions.values()];
    const offsets = partitions.flatMap(({ uncommitted }) => uncommitted ?? []);
    if (offsets.length > 0) {
      await send(offsets);
    }
    for (const partition of partitions.filter(({ uncommitted }) => uncommitted && offsets.includes(uncommitted))) {
      partition.uncommitted = undefined;
    }
  }

  wake(): void {
    this.#waiters.forEach((check) => {
      check();
    });
  }

  /** Resolves after that time, or if isEnough holds when a message is added or done, at an assignment or at wake. */
  changed(milliseconds: number, isEnough = () => true): Promise<void> {
    return new Promise((resolve) => {
      const end = (): void => {
        this.#waiters.delete(check);
        clearTimeout(timer);
        resolve();
      };
      const check = (): void => {
        if (isEnough()) {
          end();
        }
      };
      const timer = setTimeout(end, milliseconds);
      this.#waiters.add(check);
    });
  }

  #withMessages(): Partition[] {
    return this.assignedPartitions().filter(({ hasHadMessages }) => hasHadMessages);
  }

  #budget(partitions: number): number {
    const fetches = Math.min(this.concurrency, partitions) + 1;
    return Math.min(fetches * FETCH_BYTES, MAX_BYTES);
  }
}

function bytesOf(partitions: Partition[]): number {
  return partitions.reduce((sum, { bytes }) => sum + bytes, 0);
}
