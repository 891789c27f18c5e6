/** The statements of an inbox.  Those that can wait for another member have no FROM, so that they can be bounded. */

import { messageOf, nameOf } from '../common/faults.js';
import { base64Of } from '../common/values.js';
import { only, type Sql } from '../transactions/sql.js';
import { Message } from './message.js';

/**
 * What {@link Inbox.handleBatch} has done with a record. Its offset may be committed in each case.
 *
 * - `'applied'`: the handler has run, and its transaction has committed.
 * - `'duplicate'`: the event had been applied before.
 * - `'skipped'`: the inbox does not want events of this type.
 * - `'dead'`: it is stored as a dead letter, because it has failed, or because it waits behind one with `ordered`.
 *
 * @category Consumers
 */
export type Outcome = 'applied' | 'duplicate' | 'skipped' | 'dead';

const ORDERED_OUTCOMES = { new: 'applied', duplicate: 'duplicate', hold: 'dead' } as const;

export interface Failure {
  message: Message;
  error: unknown;
  maxAttempts: number;
}

interface LetterRow {
  topic: string;
  partition: string;
  offset: string;
  /** A JSON array of the id, the key, the value and the headers' names and values, in base64. */
  parts: string;
}

/** Stores the ids, and tells which messages are to be applied. */
export async function apply(sql: Sql, consumer: string, messages: Message[]): Promise<Outcome[]> {
  const ids = messages.map(({ eventId }) => base64Of(eventId));
  const { fresh } = only(
    ids.length === 1
      ? await sql<{ fresh: string }>`
      SELECT json_build_array(inbox_apply(${consumer}::text, decode(${ids[0] ?? null}, 'base64')))::text AS fresh`
      : await sql<{ fresh: string }>`
      SELECT to_json(inbox_apply_many(${consumer}::text,
        ARRAY(SELECT decode(jsonb_array_elements_text(${JSON.stringify(ids)}::text::jsonb), 'base64'))
      ))::text AS fresh`,
  );
  return (JSON.parse(fresh) as boolean[]).map((isNew) => (isNew ? 'applied' : 'duplicate'));
}

/** Like apply, but a message whose key has an open letter is 'dead', and must be passed to hold. */
export async function applyOrdered(sql: Sql, consumer: string, messages: Message[]): Promise<Outcome[]> {
  const ids = JSON.stringify(messages.map(({ eventId }) => base64Of(eventId)));
  const topics = JSON.stringify(messages.map(({ topic }) => topic));
  const keys = JSON.stringify(messages.map(({ key }) => base64Of(key)));
  const row = only(
    await sql<{ answers: string }>`
    SELECT to_json(inbox_apply_ordered(${consumer}::text,
      ARRAY(SELECT decode(jsonb_array_elements_text(${ids}::text::jsonb), 'base64')),
      ARRAY(SELECT jsonb_array_elements_text(${topics}::text::jsonb)),
      ARRAY(SELECT decode(jsonb_array_elements_text(${keys}::text::jsonb), 'base64'))
    ))::text AS answers`,
  );
  const answers = JSON.parse(row.answers) as (keyof typeof ORDERED_OUTCOMES)[];
  return answers.map((answer) => ORDERED_OUTCOMES[answer]);
}

/** Whether the held letters of one of these keys are being applied. */
export async function isDraining(sql: Sql, consumer: string, topic: string, keys: Message['key'][]): Promise<boolean> {
  const { answer } = only(
    await sql<{ answer: string }>`
    SELECT inbox_is_draining(${consumer}::text, ${topic}::text,
      ARRAY(SELECT decode(jsonb_array_elements_text(${JSON.stringify(keys.map(base64Of))}::text::jsonb), 'base64'))
    )::text AS answer`,
  );
  return answer === 'true';
}

export async function hold(sql: Sql, consumer: string, message: Message, mask: readonly string[]): Promise<void> {
  const headers = JSON.stringify(message.headers.flat().map(base64Of));
  await sql`
    SELECT inbox_hold(
      ${consumer}::text, ${message.topic}::text, ${String(message.partition)}::text::integer,
      ${String(message.offset)}::text::bigint, decode(${base64Of(message.eventId)}, 'base64'),
      decode(${base64Of(message.key)}, 'base64'), decode(${base64Of(message.value)}, 'base64'),
      ARRAY(SELECT decode(jsonb_array_elements_text(${headers}::text::jsonb), 'base64')),
      ARRAY(SELECT jsonb_array_elements_text(${JSON.stringify(mask)}::text::jsonb)))::text AS held`;
}

/** Counts an attempt.  Gives the milliseconds until the next, or undefined for a dead letter. */
export async function fail(
  sql: Sql,
  consumer: string,
  { message, error, maxAttempts }: Failure,
  mask: readonly string[],
): Promise<number | undefined> {
  const headers = JSON.stringify(message.headers.flat().map(base64Of));
  const { seconds } = only(
    await sql<{ seconds: string | null }>`
    SELECT extract(epoch FROM (inbox_fail(
      ${consumer}::text, ${message.topic}::text, ${String(message.partition)}::text::integer,
      ${String(message.offset)}::text::bigint, ${reasonOf(error)}::text,
      decode(${base64Of(message.eventId)}, 'base64'), decode(${base64Of(message.key)}, 'base64'),
      decode(${base64Of(message.value)}, 'base64'),
      ARRAY(SELECT decode(jsonb_array_elements_text(${headers}::text::jsonb), 'base64')),
      ${String(maxAttempts)}::text::integer,
      ARRAY(SELECT jsonb_array_elements_text(${JSON.stringify(mask)}::text::jsonb))
    )).retry_after)::text AS seconds`,
  );
  return seconds === null ? undefined : 1000 * Number(seconds);
}

/**
 * The next requeued letter of these topics, or with null of all.  It begins with the partition after that of last, or
 * else with the first, and wraps around.
 */
export async function take(
  sql: Sql,
  consumer: string,
  topics: string[] | null,
  exceptIds: Message['eventId'][],
  last: Message | undefined,
): Promise<Message | undefined> {
  const ids = JSON.stringify(exceptIds.map(base64Of));
  const [row] = await sql<LetterRow>`
    SELECT topic, kafka_partition::text AS partition, kafka_offset::text AS offset,
      to_json(ARRAY(SELECT encode(unnest(ARRAY[event_id, key, value] || headers), 'base64')))::text AS parts
    FROM inbox_take_after(${consumer}::text,
      (SELECT ARRAY(SELECT jsonb_array_elements_text(list))
        FROM (VALUES (${topics && JSON.stringify(topics)}::text::jsonb)) AS topics (list) WHERE list IS NOT NULL),
      ARRAY(SELECT decode(jsonb_array_elements_text(${ids}::text::jsonb), 'base64')),
      ${last?.topic ?? null}::text, ${last ? String(last.partition) : null}::text::integer)`;
  return row && letterOf(row);
}

function letterOf(row: LetterRow): Message {
  const [eventId, key, value, ...flat] = (JSON.parse(row.parts) as (string | null)[]).map((part) =>
    part === null ? null : Buffer.from(part, 'base64'),
  );
  const headers = flat.flatMap((name, index) => (index % 2 === 0 ? [[name, flat[index + 1]] as const] : []));
  const { topic, partition, offset } = row;
  return new Message({ topic, partition: Number(partition), offset, eventId, key, value, headers });
}

/** In ASCII, which every database can store. */
function reasonOf(error: unknown): string {
  const escape = (character: string): string => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return `${nameOf(error)}: ${messageOf(error)}`.slice(0, 2000).replace(/[^ -~]/g, escape);
}
