/** Writing an event in the caller's transaction. */

import { ENCODED_TWICE, holdsJsonObject, jsonbOf } from './common/json.js';
import { withTrace } from './common/tracing.js';
import { base64Of, type Id, sendable, sendableTextOf } from './common/values.js';
import { only, requireTransaction } from './transactions/sql.js';
import type { Transactions } from './transactions/transactions.js';

/**
 * The options of {@link Idem.emit}.
 *
 * @category Events
 */
export interface EmitOptions {
  /**
   * Further headers of the Kafka record. `null` makes a header without a value, and `undefined` leaves it out.
   * `ce_type`, `ce_source`, `ce_subject`, `ce_time` and `content-type` replace what the relay would write, and `ce_id`
   * and `ce_specversion` are refused.
   *
   * The current trace is added unless you pass `traceparent` or `tracestate` yourself. An event with a `onceKey` gets
   * none, because a repeat from another trace would be refused for its different headers. The trace is also lost if the
   * propagator lacks W3C Trace Context, which the default one has, or if recovery takes over a call that a request
   * began. If the tracer fails, the package logs one warning and goes on. Baggage is not passed on, and the trace's two
   * headers count toward the event's limits.
   *
   * @defaultValue None, apart from those of the current OpenTelemetry trace, if the event has no `onceKey`.
   */
  headers?: Record<string, string | null | undefined>;

  /**
   * A name of up to 255 characters under which the event is written only once, such as `'invoice-due:2026-11:42'`. It
   * is for code that may run twice, like a nightly job. Inside `once` or an inbox's handler, you don't need it.
   *
   * For 90 days, another `emit` with this name and the same content writes nothing, and returns the first event's id.
   * With other content, it fails with the SQLSTATE ID005.
   *
   * @defaultValue None, so that each call writes an event.
   */
  onceKey?: string;

  /**
   * The kind of thing that the event is about, such as `'order'`. It is stored with the event in the outbox.
   *
   * @defaultValue None.
   */
  aggregateType?: string;

  /**
   * The id of the thing that the event is about, which is sent as the header `ce_subject`. If the event's key is not
   * the `resourceId` of the request that caused it, pass that id here, so that an operator can find the request's
   * events.
   *
   * @defaultValue None.
   */
  aggregateId?: Id;

  /**
   * Whether events of this topic and key are published in the order in which their transactions commit, even if those
   * overlap. For that, `emit` waits for other open transactions with an ordered event of the same topic and key.
   * Without it, events of overlapping transactions may be published in either order.
   *
   * @defaultValue `false`
   */
  ordered?: boolean;
}

interface Event extends EmitOptions {
  topic: string;
  key: Id | null;
  eventType: string;
  payload: unknown;
}

export async function emit<Tx>(transactions: Transactions<Tx>, tx: Tx, event: Event): Promise<string> {
  const topic = sendable('topic', event.topic);
  const key = sendableTextOf('key', event.key);
  const eventType = sendable('eventType', event.eventType);
  const onceKey = sendable('onceKey', event.onceKey);
  const aggregateType = sendable('aggregateType', event.aggregateType);
  const aggregateId = sendableTextOf('aggregateId', event.aggregateId);
  const { json, bytes } = encodePayload(event.payload);
  // With a onceKey, the headers are part of the content that a retry must repeat.
  const headers = onceKey === null ? withTrace(transactions.policy, event.headers) : event.headers;
  const headersJson = headers ? jsonbOf('headers', headers) : null;
  if (holdsJsonObject(event.payload)) {
    transactions.policy.warnOnce(ENCODED_TWICE);
  }
  const sql = transactions.sqlIn(tx);
  if (!transactions.isOpen(tx)) {
    await requireTransaction(sql, 'an event belongs in the transaction of its cause, but emit was given none');
  }
  const { id } = only(
    await sql<{ id: string }>`
    SELECT idem_write_event(${topic}, ${key}, ${eventType}, ${json}, ${headersJson}, ${onceKey},
      ${aggregateType}, ${aggregateId}, decode(${bytes}, 'base64'), ${String(event.ordered ?? false)}) AS id`,
  );
  return id;
}

/** As JSON text or as base64.  A tombstone has neither. */
export function encodePayload(payload: unknown): { json: string | null; bytes: string | null } {
  const bytes = payload instanceof Uint8Array ? base64Of(payload) : null;
  const json = payload === null || bytes !== null ? null : jsonbOf('payload', payload);
  return { json, bytes };
}
