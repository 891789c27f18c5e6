/** Writing an event in the caller's transaction. */

import { ENCODED_TWICE, holdsJsonObject, jsonOf } from './common/json.js';
import { withTrace } from './common/tracing.js';
import { base64Of, type Id, textOf } from './common/values.js';
import { only, requireTransaction } from './transactions/sql.js';
import type { Transactions } from './transactions/transactions.js';

/** The further arguments of outbox_emit. */
export interface EmitOptions {
  headers?: Record<string, string | null | undefined>;
  onceKey?: string;
  aggregateType?: string;
  aggregateId?: Id;
  ordered?: boolean;
}

interface Event extends EmitOptions {
  topic: string;
  key: Id | null;
  eventType: string;
  payload: unknown;
}

export async function emit<Tx>(transactions: Transactions<Tx>, tx: Tx, event: Event): Promise<string> {
  const { payload, onceKey = null } = event;
  // With a onceKey, the headers are part of the content that a retry must repeat.
  const headers = onceKey === null ? withTrace(transactions.policy, event.headers) : event.headers;
  if (holdsJsonObject(payload)) {
    transactions.policy.warnOnce(ENCODED_TWICE);
  }
  const sql = transactions.sqlIn(tx);
  if (!transactions.isOpen(tx)) {
    await requireTransaction(sql, 'an event belongs in the transaction of its cause, but emit was given none');
  }
  const bytes = payload instanceof Uint8Array ? base64Of(payload) : null;
  const json = payload === null || bytes !== null ? null : jsonOf('payload', payload);
  const { id } = only(await sql<{ id: string }>`
    SELECT outbox_emit(${event.topic}::text, ${textOf('key', event.key)}::text, ${event.eventType}::text,
      ${json}::text::jsonb, ${headers ? jsonOf('headers', headers) : null}::text::jsonb, ${onceKey}::text,
      ${event.aggregateType ?? null}::text, ${textOf('aggregateId', event.aggregateId)}::text,
      decode(${bytes}, 'base64'), ${String(event.ordered ?? false)}::text::boolean)::text AS id`);
  return id;
}
