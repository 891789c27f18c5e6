/** The methods of what createIdem returns. */

import type { Response } from './common/response.js';
import type { Id } from './common/values.js';
import type { Effects } from './inbox/handlers.js';
import type { Inbox } from './inbox/inbox-methods.js';
import type { InboxOptions } from './inbox/inbox-options.js';
import type { EmitOptions } from './outbox.js';
import type { Call, ScheduledCall } from './requests/call-methods.js';
import type { CallOptions, ScheduledCallOptions } from './requests/call-options.js';
import type { Body, Key, OnceOptions, Work } from './requests/once-options.js';

/* eslint-disable @typescript-eslint/no-invalid-void-type -- it is about that type */
/** `Type`, or `never` if `send` returns nothing, which would mean that no call ever gets an answer. */
type UnlessVoid<Result, Type> = unknown extends Result
  ? Type
  : [Awaited<Result>, undefined] extends [void, Awaited<Result>] // TypeScript infers void, undefined or a promise of it
    ? never
    : Type;
/* eslint-enable @typescript-eslint/no-invalid-void-type */

/**
 * The object that {@link createIdem} returns, with a method for each task: `once` for requests, `emit` for events,
 * `call` for external calls and `inbox` for consumers.
 *
 * For a substitute, as in a test, name the methods that your code needs, as in `Pick<Idem<Tx>, 'once' | 'emit'>`.
 *
 * @typeParam Tx - The database library's transaction, which callbacks get.
 *
 * @category Setup
 */
export interface Idem<Tx> {
  /**
   * Handles a request once for each idempotency key, and gives each retry the stored response.
   *
   * The key, the rows and events that `work` writes, and its response commit in one transaction. If `work` throws, all
   * is rolled back and the key stays unused. Don't call `once` inside a transaction of your own.
   *
   * @param operation - The name of what the request does, such as `'order'`. Don't rename it while its keys are
   *   remembered, or their retries get a 409.
   * @param principal - Whose key it is, such as the authenticated user or tenant. Each principal has its own keys.
   * @param key - The `Idempotency-Key` header. Pass it on even if it is missing.
   * @param request - The body as it was received, not parsed, or `null` if there is none. Its hash tells a retry from
   *   another request with the same key.
   * @param work - Does the work in the transaction that it gets, and returns the response.
   * @param options - The request's `path`, which you must pass if the URL says what to act on, how the body is hashed,
   *   and how long the key is remembered.
   * @returns The response to send: that of `work`, or for a retry the stored one with `idempotent-replayed: true`. It
   *   is a 409 while the first request is still running, if the key was used for another body, path or operation, or if
   *   the response is no longer kept.
   * @throws A {@link BadRequest} if the key is missing or malformed, the body is not valid JSON, or `path` is not
   *   valid text. Send its `response`.
   * @throws An {@link Unavailable} if the database is down or busy, or the commit is in doubt. Send its `response`.
   * @throws A {@link Misuse} for an unknown option or an `undefined` body, or if `work` breaks a rule of {@link Work}.
   * @throws A `TypeError` if the body is parsed already, or if `work` returns a 5xx or no response.
   * @throws Any other error of `work` or of the database, unchanged.
   *
   * @example
   * ```ts
   * import { json } from 'pg-idem';
   *
   * const response = await idem.once('order', customerId, key, rawBody, async (tx, orderId) => {
   *   await tx.query('INSERT INTO orders (order_id) VALUES ($1)', [orderId]);
   *   const created = json(201, { order: orderId });
   *   created.headers.push(['location', `/orders/${orderId}`]);
   *   return created;
   * });
   * ```
   */
  once(
    operation: string,
    principal: Id,
    key: Key,
    request: Body,
    work: Work<Tx>,
    options?: OnceOptions,
  ): Promise<Response>;

  /**
   * Writes an event to the outbox in your transaction. If that commits, idem's relay publishes the event to Kafka at
   * least once, always with the same id.
   *
   * @param tx - The transaction that a callback got, or one of your own. The pool itself is refused.
   * @param topic - The Kafka topic. idem does not create it.
   * @param key - The record's key, such as an order's id, or `null`. Events of one topic and key keep their order.
   * @param eventType - What happened, such as `'order-placed'`. It is sent as the header `ce_type`.
   * @param payload - The record's value. Bytes are sent as they are, `null` makes a tombstone, and all else is encoded
   *   as JSON. A string becomes a JSON string, so pass text that is JSON already as bytes.
   * @param options - Further headers, and other optional parts of the event.
   * @returns The event's id, a UUID, which consumers get in the header `ce_id`.
   * @throws A {@link Misuse} if `tx` is not in a transaction, or an option is unknown.
   * @throws A `TypeError` if the payload is `undefined`, or holds a value that JSON lacks, such as a bigint or a `Map`.
   * @throws A `RangeError` if the payload holds `NaN` or an infinity, or if any text of the event has a NUL or half of
   *   a surrogate pair. A payload of bytes may hold anything.
   * @throws The database's error for an invalid topic or header, or an event of more than 16 MB.
   *
   * @example
   * ```ts
   * await idem.emit(tx, 'shop.orders', orderId, 'order-placed', { order: orderId });
   *
   * // Even if the nightly job runs twice, it writes this event once.
   * await idem.emit(tx, 'shop.invoices', customerId, 'invoice-due', { month: '2026-11' }, {
   *   onceKey: `invoice-due:2026-11:${customerId}`,
   * });
   * ```
   */
  emit(
    tx: Tx,
    topic: string,
    key: Id | null,
    eventType: string,
    payload: unknown,
    options?: EmitOptions,
  ): Promise<string>;

  /**
   * Defines one kind of call to an external service, *the provider*, such as a payment. Define it once, and use its
   * {@link Call.run | run} for each request.
   *
   * Such a call can't be rolled back, so it is made between two transactions. The first records that the call is about
   * to be made, and the second stores its result. After a crash or a lost answer, the call is repeated only within
   * `dedupWindow`. Otherwise it becomes UNKNOWN, until a status query or an operator finds out what happened. Run
   * {@link ScheduledCall.work | work} as well, which finishes the calls whose client does not retry.
   *
   * @typeParam Context - The data that is stored with a call, for its callbacks.
   * @typeParam Result - The provider's answer, as `send` returns it.
   * @param operation - The name of this kind of call, such as `'payment'`. Workers find their calls by this name.
   * @param options - The time limits and the five callbacks.
   * @returns The call. Its type is `never` if `send` returns nothing, because that means "no answer".
   * @throws A {@link Misuse} if an option is unknown, `namespace` or `send` is missing, or a duration has no unit.
   *
   * @example A top-up
   * ```ts
   * import { json } from 'pg-idem';
   *
   * // This tops up a wallet, whose balance counts the paid rows of top_up, so each new key is a new payment.
   * // To pay for an order, see "One charge for each order" in docs/calls.md.
   * const pay = idem.call<{ amount: number }, 'paid' | 'declined'>('payment', {
   *   namespace: process.env.IDEM_NAMESPACE!, timeout: '10s', dedupWindow: '5min',
   *   prepare: (tx, { resourceId, principal, context }) =>
   *     tx.query("INSERT INTO top_up VALUES ($1, $2, $3, 'pending')", [resourceId, principal, context.amount]),
   *   send: ({ callKey, context }, signal) => bank.charge(callKey, context.amount, signal),
   *   respond: ({ resourceId }, state) => json(state === 'paid' ? 201 : 402, { topUp: resourceId, state }),
   *   settle: (tx, { resourceId }, state) =>
   *     tx.query('UPDATE top_up SET state = $2 WHERE id = $1', [resourceId, state]),
   *   unknown: (tx, id) => tx.query("UPDATE top_up SET state = 'unknown' WHERE id = $1 AND state = 'pending'", [id]),
   * });
   * ```
   */
  call<Context extends object, Result>(
    operation: string,
    options: CallOptions<Tx, Context, Result>,
  ): UnlessVoid<Result, Call<Tx, Context, Result>>;

  /**
   * Defines one kind of call to an external service that is only scheduled, such as an SMS. It needs no callback but
   * `send`, and has no `run`. {@link ScheduledCall.schedule | schedule} records a call in your transaction, and
   * {@link ScheduledCall.work | work} makes it after the commit.
   *
   * @typeParam Context - The data that is stored with a call, for its callbacks.
   * @typeParam Result - The provider's answer, as `send` returns it.
   * @param operation - The name of this kind of call, such as `'sms'`. Workers find their calls by this name.
   * @param options - The time limits, `send`, and any other callbacks.
   * @returns The call. Its type is `never` if `send` returns nothing, because that means "no answer".
   * @throws A {@link Misuse} if an option is unknown, `namespace` or `send` is missing, or a duration has no unit.
   *
   * @example
   * ```ts
   * const sms = idem.call<{ customer: number }, string>('sms', {
   *   namespace: process.env.IDEM_NAMESPACE!, timeout: '10s',
   *   send: ({ callKey, context }, signal) => gateway.send(callKey, context.customer, signal),
   * });
   * ```
   */
  call<Context extends object, Result>(
    operation: string,
    options: ScheduledCallOptions<Tx, Context, Result>,
  ): UnlessVoid<Result, ScheduledCall<Tx, Context, Result>>;

  /**
   * Defines a Kafka consumer that applies each event once, however often Kafka delivers it.
   *
   * The event's id is stored in the same transaction as the rows that your handler, *the effect*, writes. An event
   * whose id is stored already is not applied again. A message that keeps failing becomes a *dead letter*: a row of
   * `idem.dead_letter`, which an operator can requeue or discard.
   *
   * @param consumer - The name under which ids and dead letters are stored, such as `'cashback'`. All instances of a
   *   service use the same name, and inboxes with different handlers need different names.
   * @param effects - An object with a handler for each event type, or one handler for all events.
   * @param options - Which events are wanted, and what happens to those that fail.
   * @returns The inbox. It reads nothing until you call its {@link Inbox.consume | consume}.
   * @throws A {@link Misuse} if an option is unknown or invalid, or if `effects` is an empty object.
   *
   * @example
   * ```ts
   * const inbox = idem.inbox('cashback', {
   *   async 'order-placed'(tx, message) {
   *     const { customer } = JSON.parse(String(message.value));
   *     await tx.query('UPDATE wallet SET balance = balance + 50 WHERE customer_id = $1', [customer]);
   *   },
   * }, { ignoredTypes: ['order-viewed'] });
   * ```
   */
  inbox(consumer: string, effects: Effects<Tx>, options?: InboxOptions): Inbox;
}
