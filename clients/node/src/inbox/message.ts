/** A message, as the inbox takes it from any Kafka client. */

import { Misuse } from '../common/faults.js';
import { type Id, textOf } from '../common/values.js';

/** @inline */
type Bytes = Uint8Array | string | null | undefined;

/**
 * A record as Kafka clients give it, for {@link Inbox.handle}. Its parts must be bytes or strings, so use no
 * deserializers. In NestJS, that takes `parser: { keepBinary: true }`.
 *
 * @category Consumers
 */
export interface KafkaRecord {
  /** The topic from which the record was read. */
  topic: string;

  /** The number of its partition. */
  partition: number;

  /** Its offset in the partition. */
  offset: bigint | number | string;

  /**
   * The id by which duplicates are recognized. An integer stands for its digits.
   *
   * @defaultValue The header `ce_id`.
   */
  eventId?: Bytes | Id;

  /** The record's key, if it has one. An integer stands for its digits. */
  key?: Bytes | Id;

  /** The record's value, or `null` for a tombstone. */
  value: Bytes;

  /** The record's headers, if it has any: a `Map`, pairs, or an object whose values may be arrays. */
  headers?: Iterable<readonly [Bytes, Bytes]> | Record<string, Bytes | Bytes[]> | null;
}

/**
 * A Kafka record as an inbox's handler gets it, in the same form from every Kafka client.
 *
 * @example
 * ```ts
 * const order = JSON.parse(String(message.value));
 * const type = message.header('ce_type')?.toString();
 * ```
 *
 * @category Consumers
 */
export class Message {
  /** The topic from which the record was read. */
  readonly topic: string;

  /** The number of its partition. */
  readonly partition: number;

  /** Its offset in the partition. A second copy of an event may have another. */
  readonly offset: bigint;

  /** The id by which duplicates are recognized: the header `ce_id`, or the result of the inbox's option `eventId`. */
  readonly eventId: Buffer | null;

  /** The record's key, or `null` if it has none. */
  readonly key: Buffer | null;

  /** The record's value, or `null` for a tombstone. */
  readonly value: Buffer | null;

  /** All headers, as pairs. {@link Message.header} finds one by its name. */
  readonly headers: [name: Buffer | null, value: Buffer | null][];

  constructor(record: KafkaRecord) {
    if (typeof record.topic !== 'string' || typeof record.partition !== 'number' || !('offset' in record)) {
      throw new Misuse('a record needs its topic, partition and offset');
    }
    this.topic = record.topic;
    this.partition = record.partition;
    this.offset = BigInt(record.offset);
    this.key = bufferOfId('key', record.key);
    this.value = bufferOf(record.value);
    this.headers = pairsOf(record.headers ?? []).map(([name, value]) => [bufferOf(name), bufferOf(value)]);
    this.eventId = record.eventId === undefined ? this.header('ce_id') : bufferOfId('eventId', record.eventId);
  }

  /**
   * Finds a header.
   *
   * @param name - Its name, which is case-sensitive.
   * @returns The value of the last header with that name, or `null` if there is none.
   */
  header(name: string): Buffer | null {
    return this.headers.findLast(([other]) => other?.toString() === name)?.[1] ?? null;
  }

  /**
   * Describes the message for a log, without its key or value.
   *
   * @returns The event's id, topic, partition and offset.
   */
  toString(): string {
    const id = JSON.stringify(this.eventId?.toString('utf8', 0, 80) ?? '');
    return `event ${id} from ${this.topic}/${String(this.partition)}/${String(this.offset)}`;
  }
}

function pairsOf(headers: NonNullable<KafkaRecord['headers']>): (readonly [Bytes, Bytes])[] {
  if (Symbol.iterator in headers) {
    return [...headers];
  }
  return Object.entries(headers).flatMap(([name, values]) => [values].flat().map((value) => [name, value] as const));
}

function bufferOfId(name: string, id: Bytes | Id): Buffer | null {
  return bufferOf(typeof id === 'number' || typeof id === 'bigint' ? textOf(name, id) : id);
}

function bufferOf(part: Bytes): Buffer | null {
  if (part === undefined || part === null) {
    return null;
  }
  if (typeof part !== 'string' && !(part instanceof Uint8Array)) {
    throw new Misuse(
      "give a record's key, value and headers as bytes, without a deserializer " +
        '(in NestJS, with parser: { keepBinary: true })',
    );
  }
  return Buffer.from(part);
}
