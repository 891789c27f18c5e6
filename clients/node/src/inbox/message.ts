/** A message, as the inbox takes it from any Kafka client. */

import { Misuse } from '../common/faults.js';
import { type Id, textOf } from '../common/values.js';

type Bytes = Uint8Array | string | null | undefined;

/** A record as Kafka's clients give it, without deserializers. */
export interface KafkaRecord {
  topic: string;
  partition: number;
  offset: bigint | number | string;
  /** Default: the header ce_id.  An integer stands for its digits, as a key too. */
  eventId?: Bytes | Id;
  key?: Bytes | Id;
  value: Bytes;
  /** A Map, pairs, or an object whose values may be arrays. */
  headers?: Iterable<readonly [Bytes, Bytes]> | Record<string, Bytes | Bytes[]> | null;
}

export class Message {
  readonly topic: string;
  readonly partition: number;
  readonly offset: bigint;
  readonly eventId: Buffer | null;
  readonly key: Buffer | null;
  readonly value: Buffer | null;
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

  /** The last header of that name. */
  header(name: string): Buffer | null {
    return this.headers.findLast(([other]) => other?.toString() === name)?.[1] ?? null;
  }

  /** Safe to log: it has no payload. */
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
    throw new Misuse("give a record's key, value and headers as bytes, without a deserializer "
      + '(in NestJS, with parser: { keepBinary: true })');
  }
  return Buffer.from(part);
}
