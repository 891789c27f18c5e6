/**
 * What one Kafka client has delivered of a partition.
 *
 * A client goes on either at the committed offset or behind what it has delivered, and after a rebalance neither
 * library says which.  Both are safe as long as each delivered message is handled before any later one.  So a rebalance
 * removes no message, and a partition whose messages have been dropped is never read through the same client again.
 */

import type { Message } from './message.js';
import { Queue } from './steps.js';

const BYTES_PER_MESSAGE = 1000;
/** How long a revoked partition keeps its messages.  Much later, the inbox would not know them as duplicates. */
const KEEP_MS = 60_000;
const BLOCKED_MS = 5000; // in which no try has finished a message

export interface TopicPartition {
  topic: string;
  partition: number;
}

export interface Offset extends TopicPartition {
  /** That of the next record. */
  offset: bigint;
}

export class Partition extends Queue {
  readonly label: string;
  /** On the clock of performance.now(). */
  due = 0;
  /** When the first try of the first message began, on the same clock. */
  triedSince: number | undefined;
  wasContended = false;
  bytes = 0;
  uncommitted: Offset | undefined;
  /** Where the client reads on, if it has delivered anything since the partition was assigned. */
  position: bigint | undefined;
  /** The client has fetched something since the partition was assigned, if only the markers of transactions. */
  hasFetched = false;
  hasDropped = false;

  #revokedAt: number | undefined;
  /** So many messages are of an earlier assignment.  A commit of theirs could move the group's offset back. */
  #leftOver = 0;

  constructor(readonly id: TopicPartition) {
    super();
    this.label = labelOf(id);
  }

  get isAssigned(): boolean {
    return this.#revokedAt === undefined;
  }

  get hasWork(): boolean {
    return this.isAssigned && this.messages.length > 0;
  }

  /** It is in a backoff, or its first message takes long. */
  get isBlocked(): boolean {
    const now = performance.now();
    return this.due > now || now - (this.triedSince ?? now) > BLOCKED_MS;
  }

  add(message: Message): void {
    if (this.hasDropped) {
      return;
    }
    this.messages.push(message);
    this.bytes += sizeOf(message);
    if (this.isAssigned) {
      this.position = message.offset + 1n;
    } else {
      this.#leftOver += 1;
    }
  }

  /** The client has no further message before this offset, but perhaps the markers of transactions. */
  advance(offset: bigint): void {
    if (this.isAssigned && !this.hasDropped) {
      this.position = offset;
      this.#commitPositionIfEmpty();
    }
  }

  /** For the messages that a step has taken off the queue. */
  markDone(messages: Message[]): void {
    for (const message of messages) {
      this.triedSince = undefined;
      this.bytes -= sizeOf(message);
      if (this.#leftOver > 0) {
        this.#leftOver -= 1;
      } else if (this.isAssigned) {
        this.uncommitted = { ...this.id, offset: message.offset + 1n };
      }
    }
    this.#commitPositionIfEmpty();
  }

  assign(): void {
    this.dropIfExpired();
    this.#revokedAt = undefined;
  }

  revoke(): void {
    this.#revokedAt ??= performance.now();
    this.#leftOver = this.messages.length;
    this.uncommitted = undefined;
    this.uncounted = undefined;
    this.isDraining = false;
    this.position = undefined;
    this.hasFetched = false;
    this.due = 0;
    this.triedSince = undefined;
  }

  dropIfExpired(): void {
    if (this.#revokedAt !== undefined && performance.now() - this.#revokedAt > KEEP_MS && this.messages.length > 0) {
      this.messages.length = 0;
      this.hasDropped = true;
    }
  }

  #commitPositionIfEmpty(): void {
    if (this.messages.length === 0 && this.position !== undefined) {
      this.uncommitted = { ...this.id, offset: this.position };
    }
  }
}

export function labelOf({ topic, partition }: TopicPartition): string {
  return `${topic}/${String(partition)}`;
}

function sizeOf({ value }: Message): number {
  return BYTES_PER_MESSAGE + (value?.length ?? 0);
}
