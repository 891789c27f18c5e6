/**
 * The statements of an inbox.  Those that can wait for another member have no FROM, so that they can be bounded.  Those
 * that begin a transaction take the mark that the server must have, if any, and throw OtherServer for another.
 */

import { messageOf, nameOf } from '../common/faults.js';
import { arrayOf, base64Of } from '../common/values.js';
import { only, type Sql } from '../transactions/sql.js';
import { Message } from './message.js';
import { OtherServer } from './server-mark.js';

/**
 * What {@link Inbox.handleBatch} has done with a record. Its offset may be committed in each case.
 *
 * - `'applied'`: the handler has run, and its transaction has committed.
 * - `'duplicate'`: the event had been applied before, or its dead letter was discarded.
 * - `'skipped'`: its type is in `ignoredTypes`.
 * - `'dead'`: it is stored as a dead letter, because it has failed, or because it waits behind one of its key.
 *
 * @category Consumers
 */
export type Outcome = 'applied' | 'duplicate' | 'skipped' | 'dead';

const OUTCOMES = { new: 'applied', duplicate: 'duplicate', hold: 'dead' } as const;

export interface Failure {
  message: Message;
  error: unknown;
  maxAttempts: number;
}

export interface CopyCheck {
  /** Why this database is a copy, whose consumers must stay out of their groups, or else null. */
  reason: string | null;
  /** The server's mark. */
  server: string;
}

interface Applying {
  ordered: boolean;
  withSources: boolean;
  inGroup: boolean;
  server: string | undefined;
}

interface MarkedRow {
  /** Null if no mark was given. */
  is_same_server: string | null;
}

interface LetterRow extends MarkedRow {
  /** Null if no letter is due. */
  topic: string | null;
  partition: string;
  offset: string;
  /** A JSON array of the id, the key, the value and the headers' names and values, in base64. */
  parts: string;
}

interface Answer {
  outcomes: (keyof typeof OUTCOMES)[];
  server?: string;
}

/**
 * Stores the ids, and tells which messages are to be applied.  With ordered, a message whose key has an open letter is
 * 'dead', and must be passed to hold.  The statement identifies its transaction, and with inGroup bounds its own wait.
 */
export async function apply(
  ask: Sql,
  consumer: string,
  messages: Message[],
  { ordered, withSources, inGroup, server }: Applying,
): Promise<Outcome[]> {
  const ids = arrayOf(messages.map(({ eventId }) => eventId));
  const topics = arrayOf(messages.map(({ topic }) => topic));
  const keys = arrayOf(messages.map(({ key }) => (ordered ? key : null)));
  const sources = withSources ? arrayOf(messages.map(sourceOf)) : null;
  const { outcomes, server: found } = only(
    await (inGroup
      ? ask<Answer>`SELECT idem_begin_messages_in_group(${consumer}, ${ids}, ${topics}, ${keys}, ${sources}) AS answer`
      : ask<Answer>`SELECT idem_begin_messages(${consumer}, ${ids}, ${topics}, ${keys}, ${sources}) AS answer`),
  );
  if (server !== undefined && found !== server) {
    throw new OtherServer();
  }
  return outcomes.map((outcome) => OUTCOMES[outcome]);
}

/** For new messages that a lost transaction may have applied.  The COMMIT raises ID010 if a repeat may do harm. */
export async function redo(sql: Sql, messages: Message[]): Promise<void> {
  const ids = arrayOf(messages.map((message) => message.header('ce_id')));
  const sources = arrayOf(messages.map((message) => message.header('ce_source')));
  await sql`
    SELECT (
      SELECT count(inbox_redo(id, source))
      FROM unnest(${ids}::text::bytea[], ${sources}::text::bytea[]) AS message (id, source)
    )::text AS redone`;
}

/** Whether the held letters of one of these keys are being applied. */
export async function isDraining(sql: Sql, consumer: string, topic: string, keys: Message['key'][]): Promise<boolean> {
  const { answer } = only(
    await sql<{ answer: string }>`
    SELECT inbox_is_draining(${consumer}::text, ${topic}::text, ${arrayOf(keys)}::text::bytea[])::text AS answer`,
  );
  return answer === 'true';
}

export async function checkCopy(sql: Sql): Promise<CopyCheck> {
  return only(await sql<CopyCheck>`SELECT inbox_copy_reason() AS reason, inbox_server() AS server`);
}

export async function hold(sql: Sql, consumer: string, message: Message, mask: readonly string[]): Promise<void> {
  await sql`
    SELECT inbox_hold(
      ${consumer}::text, ${message.topic}::text, ${String(message.partition)}::text::integer,
      ${String(message.offset)}::text::bigint, decode(${base64Of(message.eventId)}, 'base64'),
      decode(${base64Of(message.key)}, 'base64'), decode(${base64Of(message.value)}, 'base64'),
      ${arrayOf(message.headers.flat())}::text::bytea[], ${arrayOf(mask)}::text::text[])::text AS held`;
}

/** Counts an attempt.  Gives the milliseconds until the next, or undefined for a dead letter. */
export async function fail(
  sql: Sql,
  consumer: string,
  { message, error, maxAttempts }: Failure,
  mask: readonly string[],
  server: string | undefined,
): Promise<number | undefined> {
  const { seconds } = onlyOfSameServer(
    await sql<MarkedRow & { seconds: string | null }>`
    SELECT extract(epoch FROM (inbox_fail(
      ${consumer}::text, ${message.topic}::text, ${String(message.partition)}::text::integer,
      ${String(message.offset)}::text::bigint, ${reasonOf(error)}::text,
      decode(${base64Of(message.eventId)}, 'base64'), decode(${base64Of(message.key)}, 'base64'),
      decode(${base64Of(message.value)}, 'base64'),
      ${arrayOf(message.headers.flat())}::text::bytea[], ${String(maxAttempts)}::text::integer,
      ${arrayOf(mask)}::text::text[]
    )).retry_after)::text AS seconds, (inbox_server() = ${server ?? null}::text)::text AS is_same_server`,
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
  server: string | undefined,
): Promise<Message | undefined> {
  const row = onlyOfSameServer(
    await sql<LetterRow>`
    SELECT topic, kafka_partition::text AS partition, kafka_offset::text AS offset,
      to_json(ARRAY(SELECT encode(unnest(ARRAY[event_id, key, value] || headers), 'base64')))::text AS parts,
      (inbox_server() = ${server ?? null}::text)::text AS is_same_server
    FROM (SELECT) AS always LEFT JOIN inbox_take_after(${consumer}::text, ${topics && arrayOf(topics)}::text::text[],
      ${arrayOf(exceptIds)}::text::bytea[],
      ${last?.topic ?? null}::text, ${last ? String(last.partition) : null}::text::integer) ON true`,
  );
  return row.topic === null ? undefined : letterOf(row.topic, row);
}

function onlyOfSameServer<Row extends MarkedRow>(rows: Row[]): Row {
  const row = only(rows);
  if (row.is_same_server === 'false') {
    throw new OtherServer();
  }
  return row;
}

function letterOf(topic: string, row: LetterRow): Message {
  const [eventId, key, value, ...flat] = (JSON.parse(row.parts) as (string | null)[]).map((part) =>
    part === null ? null : Buffer.from(part, 'base64'),
  );
  const headers = flat.flatMap((name, index) => (index % 2 === 0 ? [[name, flat[index + 1]] as const] : []));
  const { partition, offset } = row;
  return new Message({ topic, partition: Number(partition), offset, eventId, key, value, headers });
}

/** As in inbox_fail, an id that the caller has put in place of ce_id does not belong to the source. */
function sourceOf(message: Message): Buffer | null {
  const given = message.header('ce_id');
  return given && message.eventId?.equals(given) === false ? null : message.header('ce_source');
}

/** In ASCII, which every database can store. */
function reasonOf(error: unknown): string {
  const escape = (character: string): string => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return `${nameOf(error)}: ${messageOf(error)}`.slice(0, 2000).replace(/[^ -~]/g, escape);
}
