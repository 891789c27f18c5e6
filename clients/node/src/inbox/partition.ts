/**
 * One partition, from its assignment to a Kafka client until its revocation.  If it comes back, it is a new Partition,
 * so no message outlives the start under which it was read.
 *
 * It takes no record before it has started.  From then on a client must deliver all records from readAt on, without a
 * gap, and may repeat any.
 */

import { type KafkaRecord, Message } from './message.js';
import { Queue } from './steps.js';

const BYTES_PER_MESSAGE = 1000;
const BLOCKED_MS = 5000; // in which no try has finished a message
const FINGERPRINT_ID_BYTES = 255;

export interface TopicPartition {
  topic: string;
  partition: number;
}

export interface Offset extends TopicPartition {
  /** That of the next record. */
  offset: bigint;
}

export interface FetchedRecord extends KafkaRecord {
  /** In milliseconds. */
  timestamp?: bigint | string;
}

/** How far a group has read a partition, as the database stores it. */
export interface Position extends Offset {
  group: string;
  /** The mark of the server on which the partition has started. */
  server: string;
  /** The last record before the offset, by which the partition is recognized. */
  last: { offset: bigint; fingerprint: Buffer } | undefined;
}

export interface Start extends Position {
  redoUntil: bigint;
}

export class Partition extends Queue {
  readonly label: string;
  /** On the clock of performance.now(). */
  due = 0;
  /** When the first try of the first message began, on the same clock. */
  triedSince: number | undefined;
  wasContended = false;
  bytes = 0;
  hasHadMessages = false;
  /** Where the client reads on, once the partition has started. */
  readAt: bigint | undefined;
  /** What Kafka has yet to be told. */
  uncommitted: Offset | undefined;
  /** How far it is done, if it has moved since its start. */
  position: Position | undefined;
  /** Kafka has no record at readAt, and will have none. */
  isOutOfRange = false;
  /** Kafka has another record at the offset of the last one that was done. */
  isReplaced = false;
  isAssigned = true;

  #start: Start | undefined;
  /** Without the group's offset, only the last record shows that the topic is the same. */
  #mustFindLast = false;
  /** All before it is done. */
  #doneUntil = 0n;
  #lastDone: Position['last'];
  /** One for each of the messages. */
  readonly #timestamps: FetchedRecord['timestamp'][] = [];

  constructor(readonly id: TopicPartition) {
    super();
    this.label = labelOf(id);
  }

  get hasStarted(): boolean {
    return this.#start !== undefined;
  }

  get isReadable(): boolean {
    return this.hasStarted && !this.isOutOfRange && !this.isReplaced;
  }

  get hasWork(): boolean {
    return this.messages.length > 0;
  }

  /** It is in a backoff, or its first message takes long. */
  get isBlocked(): boolean {
    const now = performance.now();
    return this.due > now || now - (this.triedSince ?? now) > BLOCKED_MS;
  }

  begin(start: Start, hasGroupOffset: boolean): void {
    this.#start = start;
    this.#mustFindLast = !hasGroupOffset && start.last !== undefined;
    this.#doneUntil = start.offset;
    this.readAt = start.last?.offset ?? start.offset;
    this.server = start.server;
    this.redoUntil = start.redoUntil;
  }

  add(record: FetchedRecord): void {
    const start = this.#start;
    const message = new Message(record);
    if (!start || !this.#passes(message.offset + 1n)) {
      return;
    }
    if (message.offset === start.last?.offset) {
      this.isReplaced = !fingerprintOf(message, record.timestamp).equals(start.last.fingerprint);
      this.#mustFindLast = false;
    } else if (this.#mustFindLast) {
      this.isReplaced = true;
    } else if (message.offset >= start.offset) {
      this.messages.push(message);
      this.#timestamps.push(record.timestamp);
      this.bytes += sizeOf(message);
      this.hasHadMessages = true;
    }
  }

  /** The client has no further message before this offset, but perhaps the markers of transactions. */
  advance(offset: bigint): void {
    if (!this.#passes(offset)) {
      return;
    }
    if (this.#mustFindLast) {
      this.isReplaced = true;
    } else if (!this.hasWork) {
      this.#moveTo(offset);
    }
  }

  /** For the messages that a step has taken off the queue. */
  markDone(messages: Message[]): void {
    const last = messages.at(-1);
    if (!last || !this.isAssigned) {
      return;
    }
    const timestamp = this.#timestamps.splice(0, messages.length).at(-1);
    this.#lastDone = { offset: last.offset, fingerprint: fingerprintOf(last, timestamp) };
    this.triedSince = undefined;
    this.bytes -= messages.reduce((sum, message) => sum + sizeOf(message), 0);
    this.#moveTo((this.hasWork ? undefined : this.readAt) ?? last.offset + 1n);
  }

  revoke(): void {
    this.isAssigned = false;
    this.messages.length = 0;
    this.#timestamps.length = 0;
  }

  /** Moves readAt, and tells whether that was forward. */
  #passes(offset: bigint): boolean {
    if (this.readAt === undefined || offset <= this.readAt || this.isReplaced) {
      return false;
    }
    this.readAt = offset;
    return true;
  }

  #moveTo(offset: bigint): void {
    if (this.#start && offset > this.#doneUntil) {
      const { group, server } = this.#start;
      this.#doneUntil = offset;
      this.uncommitted = { ...this.id, offset };
      this.position = { ...this.id, offset, group, server, last: this.#lastDone };
    }
  }
}

export function labelOf({ topic, partition }: TopicPartition): string {
  return `${topic}/${String(partition)}`;
}

/** As inbox_advance defines it, so that a member in another language recognizes the record too. */
function fingerprintOf(message: Message, timestamp: FetchedRecord['timestamp'] = '-1'): Buffer {
  const id = message.header('ce_id')?.subarray(0, FINGERPRINT_ID_BYTES) ?? Buffer.alloc(0);
  return Buffer.concat([Buffer.from(`${String(timestamp)} `), id]);
}

function sizeOf({ value }: Message): number {
  return BYTES_PER_MESSAGE + (value?.length ?? 0);
}
