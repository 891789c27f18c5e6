/** A consumer's handling of messages and requeued letters, as docs/consumers.md describes it. */

import { randomInt } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { faultOf, messageOf, Misuse, nameOf } from './faults.js';
import { type KafkaRecord, Message } from './message.js';
import { Unavailable } from './response.js';
import { only, type Sql, type Transactions } from './transaction.js';
import { base64Of } from './values.js';

const DOUBTFUL_ATTEMPTS = 20;   // about 15 minutes of backoff
const LAZY_QUERY = 'a query of Prisma or Drizzle runs only if it is awaited or returned';

export interface InboxOptions {
  /** Events of another ce_type are skipped; one without any becomes a dead letter. */
  eventType?: string;
  /** Default: 5. */
  maxAttempts?: number;
  /** The members and headers that a dead letter must not keep. */
  mask?: readonly string[];
}

export interface Inbox {
  /** Resolves when the record's offset may be committed. */
  handle(record: KafkaRecord): Promise<void>;

  /** Applies the requeued letters that are due.  Call it every second or so. */
  handleRequeued(): Promise<void>;
}

type Effect<Tx> = (tx: Tx, message: Message) => unknown;

interface Outcome {
  /** Undefined: no letter is requeued. */
  message?: Message;
  /** Undefined: the message is applied, skipped or dead. */
  retryAfterMs?: number;
}

interface LetterRow {
  topic: string;
  partition: string;
  offset: string;
  /** A JSON array of the id, the key, the value and the headers' names and values, in base64. */
  parts: string;
}

export function defineInbox<Tx>(
  transactions: Transactions<Tx>, consumer: string, effect: Effect<Tx>, options: InboxOptions,
): Inbox {
  const { eventType, maxAttempts = 5, mask = [] } = options;
  const { logger } = transactions;
  if (typeof effect !== 'function') {
    throw new Misuse('the effect must be a function');
  }
  if (typeof mask === 'string') {
    throw new Misuse("mask is an array of names, like ['card']");
  }

  async function handle(record: KafkaRecord): Promise<void> {
    const message = new Message(record);
    for (;;) {
      const { retryAfterMs } = await retry(message, () => attempt(message));
      if (retryAfterMs === undefined) {
        return;
      }
      await sleep(retryAfterMs);
    }
  }

  async function handleRequeued(): Promise<void> {
    let outcome: Outcome;
    do {
      outcome = await retry('requeued letters', () => attempt());
    } while (outcome.message);
  }

  /** Repeats a step for as long as the database is unavailable. */
  async function retry(subject: Message | string, step: () => Promise<Outcome>): Promise<Outcome> {
    for (;;) {
      try {
        return await step();
      } catch (error) {
        if (faultOf(error) !== 'transient' && faultOf(error) !== 'doubtful') {
          logger.error(`idem: ${String(subject)}: ${nameOf(error)}; giving up`);
          throw error;
        }
        // The message of Unavailable quotes no data.
        const cause = error instanceof Unavailable ? error.message : nameOf(error);
        logger.warn(`idem: ${String(subject)}: ${cause}; trying again`);
      }
      await sleep(randomInt(100, 1000));
    }
  }

  /** Tries that message, or else a requeued letter.  Throws the faults that don't count. */
  async function attempt(delivered?: Message): Promise<Outcome> {
    let message = delivered;
    try {
      return await transactions.run(async (tx) => {
        message = delivered ?? await take(tx.sql, consumer);
        if (message && isWanted(message, !delivered) && await apply(tx.sql, consumer, message)) {
          await tx.call(effect, message);
          if (tx.guard.statements === 0) {
            transactions.policy.warnOnce(`the effect of ${consumer} sent no statement: ${LAZY_QUERY}`);
          }
        }
        return { message };
      });
    } catch (error) {
      const failed = message;
      const fault = faultOf(error);
      if (failed && !delivered && fault === 'deployment') {
        logger.error(`idem: requeued ${String(failed)}: ${nameOf(error)}`);
      }
      if (!failed || fault === 'transient' || fault === 'deployment') {
        throw error;
      }
      const limits = { malformed: 1, input: maxAttempts, doubtful: Math.max(maxAttempts, DOUBTFUL_ATTEMPTS) };
      return retry(failed, () => count(failed, error, limits[fault]));
    }
  }

  function isWanted(message: Message, requeued: boolean): boolean {
    const type = message.header('ce_type')?.toString();
    if (eventType === undefined || type === eventType) {
      return true;
    }
    if (!type) {
      throw new SyntaxError('no ce_type header');
    }
    if (requeued) {   // skipping would settle it as applied
      throw new SyntaxError('the letter has another ce_type');
    }
    return false;
  }

  async function count(message: Message, error: unknown, limit: number): Promise<Outcome> {
    const headers = JSON.stringify(message.headers.flat().map(base64Of));
    const { seconds } = await transactions.run(async ({ sql }) => only(await sql<{ seconds: string | null }>`
      SELECT extract(epoch FROM retry_after)::text AS seconds FROM inbox_fail(
        ${consumer}::text, ${message.topic}::text, ${String(message.partition)}::text::integer,
        ${String(message.offset)}::text::bigint, ${reasonOf(error)}::text,
        decode(${base64Of(message.eventId)}, 'base64'), decode(${base64Of(message.key)}, 'base64'),
        decode(${base64Of(message.value)}, 'base64'),
        ARRAY(SELECT decode(jsonb_array_elements_text(${headers}::text::jsonb), 'base64')),
        ${String(limit)}::text::integer,
        ARRAY(SELECT jsonb_array_elements_text(${JSON.stringify(mask)}::text::jsonb)))`));
    logger.warn(`idem: ${String(message)}: ${nameOf(error)}; ${seconds === null ? 'dead letter' : 'trying again'}`);
    return { message, retryAfterMs: seconds === null ? undefined : 1000 * Number(seconds) };
  }

  return { handle, handleRequeued };
}

async function apply(sql: Sql, consumer: string, { eventId }: Message): Promise<boolean> {
  const { fresh } = only(await sql<{ fresh: string }>`
    SELECT inbox_apply(${consumer}::text, decode(${base64Of(eventId)}, 'base64'))::text AS fresh`);
  return fresh === 'true';
}

async function take(sql: Sql, consumer: string): Promise<Message | undefined> {
  const [row] = await sql<LetterRow>`
    SELECT topic, kafka_partition::text AS partition, kafka_offset::text AS offset,
      to_json(ARRAY(SELECT encode(unnest(ARRAY[event_id, key, value] || headers), 'base64')))::text AS parts
    FROM inbox_take(${consumer}::text)`;
  if (!row) {
    return undefined;
  }
  const [eventId, key, value, ...flat] = (JSON.parse(row.parts) as (string | null)[])
    .map((part) => part === null ? null : Buffer.from(part, 'base64'));
  const headers = flat.flatMap((name, index) => index % 2 === 0 ? [[name, flat[index + 1]] as const] : []);
  const { topic, partition, offset } = row;
  return new Message({ topic, partition: Number(partition), offset, eventId, key, value, headers });
}

/** In ASCII, which every database can store. */
function reasonOf(error: unknown): string {
  const escape = (character: string): string => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return `${nameOf(error)}: ${messageOf(error)}`.slice(0, 2000).replace(/[^ -~]/g, escape);
}
