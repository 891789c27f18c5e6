/** The messages that a Kafka client has fetched, by partition, and the offsets that may be committed. */

import { EventEmitter, once } from 'node:events';
import { type KafkaRecord, Message } from './message.js';
import { labelOf, type Offset, Partition, type TopicPartition } from './partition.js';

/** How far to read ahead.  Partitions in a backoff may gather more, so that the others go on meanwhile. */
const READY_BYTES = 2 ** 20;
const ALL_BYTES = 32 * 2 ** 20;

export type Assignment = readonly { topic: string; partitions: number[] }[];

export class Backlog {
  readonly #partitions = new Map<string, Partition>();
  readonly #events = new EventEmitter();
  /** Unless the client tells it, all that it delivers counts as assigned. */
  #assignment: Assignment | undefined;
  #memberId: unknown;

  add(record: KafkaRecord): void {
    const message = new Message(record);
    this.partitionOf(message).add(message);
    this.wake();
  }

  markDone(partition: Partition, messages: Message[]): void {
    partition.markDone(messages);
    this.wake();
  }

  partitionOf({ topic, partition }: TopicPartition): Partition {
    const id = { topic, partition };
    let found = this.#partitions.get(labelOf(id));
    if (!found) {
      found = new Partition(id);
      this.#partitions.set(labelOf(id), found);
      this.#applyAssignment(found);
    }
    return found;
  }

  assign(memberId: unknown, assignment: Assignment): void {
    if (assignment === this.#assignment) {
      return;
    }
    const wasEvicted = memberId !== this.#memberId;   // so others may have had its partitions meanwhile
    this.#assignment = assignment;
    this.#memberId = memberId;
    for (const partition of this.#partitions.values()) {
      if (wasEvicted) {
        partition.revoke();
      }
      this.#applyAssignment(partition);
    }
    this.wake();
  }

  assignedTopics(): string[] {
    return this.#assignment?.map(({ topic }) => topic) ?? [];
  }

  assignedPartitions(): Partition[] {
    return [...this.#partitions.values()].filter(({ isAssigned }) => isAssigned);
  }

  dropExpired(): void {
    this.#partitions.forEach((partition) => { partition.dropIfExpired(); });
  }

  /** Only between two clients, since only a new one is sure to start at the committed offsets. */
  clear(): void {
    this.#partitions.clear();
    this.#assignment = undefined;
  }

  /** The partition that has waited longest, of those that have messages. */
  next(): Partition | undefined {
    const waiting = [...this.#partitions.values()].filter(({ hasWork }) => hasWork);
    return waiting.sort((one, other) => one.due - other.due)[0];
  }

  isFull(): boolean {
    const all = this.assignedPartitions();
    const bytes = (partitions: Partition[]): number => partitions.reduce((sum, one) => sum + one.bytes, 0);
    const now = performance.now();
    return bytes(all) > ALL_BYTES || bytes(all.filter(({ due }) => due <= now)) > READY_BYTES;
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
    this.#events.emit('change');
  }

  /** Resolves when a message is added or done, at an assignment, at wake, or after that time. */
  async changed(milliseconds: number): Promise<void> {
    const timer = setTimeout(() => { this.wake(); }, milliseconds);
    await once(this.#events, 'change');
    clearTimeout(timer);
  }

  #applyAssignment(one: Partition): void {
    const { topic, partition } = one.id;
    if (this.#assignment?.some((part) => part.topic === topic && part.partitions.includes(partition)) ?? true) {
      one.assign();
    } else {
      one.revoke();
    }
  }
}
