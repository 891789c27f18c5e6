/**
 * For an application's tests: {@link deliver} hands an event to an inbox, without Kafka or the relay.
 *
 * @module pg-idem/testing
 */

import { randomUUID } from 'node:crypto';
import { Misuse } from './common/faults.js';
import { requireKnown } from './common/options.js';
import { type Id, textOf } from './common/values.js';
import type { Inbox } from './inbox/inbox-methods.js';
import { testAccess } from './inbox/inbox.js';
import { Message } from './inbox/message.js';
import type { Outcome } from './inbox/statements.js';
import { encodePayload } from './outbox.js';
import { only, type Sql } from './transactions/sql.js';

const MADE_UP_TOPIC = 'test';

/**
 * An event that the test has emitted, for {@link deliver}.
 *
 * @category Tests
 */
export interface EmittedEvent {
  /** Its id, as `emit` returns it and `idem.test_events()` lists it. */
  eventId: string;
}

/**
 * An event that {@link deliver} makes up, such as one of another service. Its topic is `test`.
 *
 * @category Tests
 */
export interface MadeUpEvent {
  /** What happened, such as `'order-placed'`. It becomes the header `ce_type`. */
  eventType: string;

  /** The record's value, which is encoded as by `emit`: bytes stay bytes, `null` is a tombstone, and all else JSON. */
  payload: unknown;

  /**
   * The record's key.
   *
   * @defaultValue None.
   */
  key?: Id | null;

  /**
   * The header `ce_id`. Pass the same one twice to test a duplicate.
   *
   * @defaultValue A new UUID.
   */
  eventId?: string;
}

interface EventRow {
  id: string;
  topic: string;
  key: string | null;
  type: string;
  json: string | null;
  /** In base64. */
  bytes: string | null;
  /** A JSON array of pairs. */
  headers: string | null;
}

/**
 * Hands one event to an inbox in a test, and tries it once. Where `handle` would retry a failing handler and then store
 * a dead letter, this rejects with the handler's error, and leaves neither a counted attempt nor a dead letter.
 *
 * An emitted event is read from `idem.test_events()`, so the inbox's database must be marked with
 * `idem.mark_for_tests()`, and the event must have committed. Its message has the topic, key, payload and headers that
 * it was emitted with, and `ce_id` and `ce_type`. The relay's other headers, such as `ce_time`, are left out.
 *
 * ```ts
 * import assert from 'node:assert/strict';
 * import { deliver } from 'pg-idem/testing';
 *
 * const { rows: [event] } = await pool.query('SELECT event_id FROM idem.test_events()');
 * assert.equal(await deliver(inbox, { eventId: event.event_id }), 'applied');
 * assert.equal(await deliver(inbox, { eventId: event.event_id }), 'duplicate');
 *
 * await assert.rejects(deliver(inbox, { eventType: 'order-placed', payload: { customer: 7 } }), /no wallet/);
 * ```
 *
 * @param inbox - The result of `idem.inbox`.
 * @param event - The id of an emitted event, or the type and payload of one to make up.
 * @returns `'applied'`, `'duplicate'` or `'skipped'`, after the commit.
 * @throws The error of the handler, or any other that has made the attempt fail.
 * @throws A {@link Misuse} if no event with that id was emitted, or an argument is invalid.
 * @throws An `Error` if the event would be held behind a dead letter of its key.
 *
 * @category Tests
 */
export async function deliver(inbox: Inbox, event: EmittedEvent | MadeUpEvent): Promise<Outcome> {
  const access = testAccess.get(inbox);
  if (!access) {
    throw new Misuse('the argument inbox of deliver must be the result of idem.inbox, not a copy or a substitute');
  }
  const row = await access.read((sql) => ('eventType' in event ? makeUp(sql, event) : readEmitted(sql, event)));
  return access.attemptOnce(messageOf(row));
}

async function readEmitted(sql: Sql, event: EmittedEvent): Promise<EventRow> {
  if (typeof event.eventId !== 'string' || Object.keys(event).length > 1) {
    throw new Misuse('deliver takes either { eventId } or { eventType, payload }, which may have key and eventId too');
  }
  // As in the relay, an event without a type has its topic for one.
  const [row] = await sql<EventRow>`
    SELECT event_id::text AS id, topic, key, coalesce(nullif(event_type, ''), topic) AS type, payload::text AS json,
      encode(payload_bytes, 'base64') AS bytes, headers::text AS headers
    FROM idem.test_events() WHERE event_id::text = lower(${event.eventId}::text)`;
  if (!row) {
    throw new Misuse(
      `idem.test_events() has no event with the id ${JSON.stringify(event.eventId)}: ` +
        "emit and commit it in the inbox's database, or pass eventType and payload",
    );
  }
  return row;
}

async function makeUp(sql: Sql, event: MadeUpEvent): Promise<EventRow> {
  requireKnown(event, 'eventType', 'payload', 'key', 'eventId');
  const { eventType, payload, key, eventId = randomUUID() } = event;
  const { json, bytes } = encodePayload(payload);
  // A consumer gets the text of the jsonb, whose spacing and order of members are PostgreSQL's.
  const { text } = only(await sql<{ text: string | null }>`SELECT ${json}::text::jsonb::text AS text`);
  return {
    id: eventId,
    topic: MADE_UP_TOPIC,
    key: textOf('key', key),
    type: eventType,
    json: text,
    bytes,
    headers: null,
  };
}

function messageOf({ id, topic, key, type, json, bytes, headers }: EventRow): Message {
  const own = JSON.parse(headers ?? '[]') as [name: string, value: string | null][];
  const added: typeof own = [['ce_id', id]];
  if (!own.some(([name]) => name === 'ce_type')) {
    added.push(['ce_type', type]);
  }
  const value = bytes === null ? json : Buffer.from(bytes, 'base64');
  return new Message({ topic, partition: 0, offset: 0, key, value, headers: [...added, ...own] });
}
