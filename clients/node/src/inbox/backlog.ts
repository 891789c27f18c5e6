/** The messages that a Kafka client has fetched, by partition, and the offsets that may be committed. */

import { EventEmitter, once } from 'node:events';
import { type KafkaRecord, Message } from './message.js';
import { Queue } from './steps.js';

/** How far to read ahead.  Partitions in a backoff may gather more, so that the others go on meanwhile. */
const READY_BYTES = 2 ** 20;
const ALL_BYTES = 32 * 2 ** 20;
const BYTES_PER_MESSAGE = 1000;

export interface Offset {
  topic: string;
  partition: number;
  /** That of the next record. */
  offset: bigint;
}

export class Partition extends Queue {
  /** On the clock of performance.now(). */
  due = 0;
  bytes = 0;
  uncommitted: Offset | undefined;
}

export class Backlog {
  readonly #partitions = new Map<string, Partition>();
  readonly #events = new EventEmitter();

  add(record: KafkaRecord): void {
    const message = new Message(record);
    const name = `${message.topic}/${String(message.partition)}`;
    const partition = this.#partitions.get(name) ?? new Partition();
    this.#partitions.set(name, partition);
    partition.messages.push(message);
    partition.bytes += sizeOf(message);
    this.#events.emit('change');
  }

  markDone(partition: Partition, message: Message): void {
    partition.bytes -= sizeOf(message);
    partition.uncommitted = { topic: message.topic, partition: message.partition, offset: message.offset + 1n };
    this.#events.emit('change');
  }

  /** Only if the client starts again at the committed offsets. */
  clear(): void {
    this.#partitions.clear();
  }

  /** The partition that has waited longest, of those that have messages. */
  next(): Partition | undefined {
    const waiting = [...this.#partitions.values()].filter(({ messages }) => messages.length > 0);
    return waiting.sort((one, other) => one.due - other.due)[0];
  }

  isFull(): boolean {
    const all = [...this.#partitions.values()];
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

  /** Resolves when a message is added or done, or after that time. */
  async changed(milliseconds: number): Promise<void> {
    const timer = setTimeout(() => this.#events.emit('change'), milliseconds);
    await once(this.#events, 'change');
    clearTimeout(timer);
  }
}

function sizeOf({ value }: Message): number {
  return BYTES_PER_MESSAGE + (value?.length ?? 0);
}
