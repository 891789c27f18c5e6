/** How an application describes an external call, and what its callbacks get. */

import type { Duration } from '../common/duration.js';
import type { NewResponse } from '../common/response.js';
import type { OnceOptions } from './once-options.js';

/** A call that is only scheduled can do without them. */
export const CALLBACKS_OF_RUN = ['prepare', 'respond', 'settle', 'unknown'] as const;

/** @inline */
type CallbackOfRun = (typeof CALLBACKS_OF_RUN)[number];

/**
 * One attempt to make an external call, as its callbacks get it. Only `number` and `unknownSince` differ between the
 * attempts of a call.
 *
 * @typeParam Context - The data that is stored with a call, for its callbacks.
 *
 * @category Calls
 */
export interface Attempt<Context> {
  /** The principal that was passed to `run` or `schedule`, as text. A UUID is in lower case. */
  readonly principal: string;

  /**
   * The key that was passed to `run` or `schedule`, as it is stored. It is not the key for the provider, which is
   * `callKey`.
   */
  readonly key: string;

  /** A fencing token: a later attempt has a higher number. It is not a count, and does not start at 1. */
  readonly number: number;

  /**
   * A UUID for your own row, such as the payment. Don't send it to the provider: if a failover loses the first
   * transaction, the retry gets another.
   */
  readonly resourceId: string;

  /**
   * The idempotency key to send to the provider. It is derived from `namespace` and the first request, so it stays the
   * same even if a failover loses the first transaction.
   */
  readonly callKey: string;

  /**
   * The id to put into the call's events, by which their consumers can tell a repeat from a new payment. If a failover
   * loses a call, its retry has a new `resourceId` and emits a second event, but has the same `callId`. It is the
   * SHA-256 of `callKey` in hexadecimal, so it does not reveal that key.
   */
  readonly callId: string;

  /**
   * The context of the first `run`, or of `schedule`. It has been stored as JSON, so a `Date` comes back as a string,
   * and an object's keys lose their order. An instance of a class with a getter is refused unless it has a `toJSON`,
   * since JSON would leave the getter out.
   */
  readonly context: Context;

  /**
   * When the call became UNKNOWN, by the database's clock. Only `ask` gets it, and then `respond` and `settle` if `ask`
   * has returned a result. In any other attempt, the member is absent.
   */
  readonly unknownSince?: Date;
}

/**
 * What `send` and `ask` return, or a promise of it: the provider's definite yes or no, or `null` or `undefined` if it
 * gave none. Any other value is a result, even `false`.
 *
 * @typeParam Result - The provider's answer, as `send` returns it.
 *
 * @category Calls
 */
export type MaybeResult<Result> = Result | null | undefined | PromiseLike<Result | null | undefined>;

/**
 * Asks the provider what has become of a call.
 *
 * @inline
 */
export type Ask<Context, Result> = (attempt: Attempt<Context>) => MaybeResult<Result>;

/**
 * Describes one kind of external call for {@link Idem.call}. A request runs `prepare` in a first transaction,
 * then `send` and `respond` outside any, and `settle` in a second. The rules of {@link Work} hold for the callbacks
 * that get a transaction.
 *
 * Choose a `retention` that is longer than the provider may remember a key. Otherwise its replay for an expired request
 * looks like a new payment. Without one, the key of a request is kept for 3 days, and that of a scheduled call for 400:
 * see {@link ScheduledCall.schedule}.
 *
 * @typeParam Tx - The database library's transaction, which callbacks get.
 * @typeParam Context - The data that is stored with a call, for its callbacks.
 * @typeParam Result - The provider's answer, as `send` returns it.
 *
 * @category Calls
 */
export interface CallOptions<Tx, Context, Result> extends Pick<OnceOptions, 'mode' | 'retention'> {
  /**
   * Names your service and environment, such as `'payments/live'`. It goes into each {@link Attempt.callKey}, so that
   * services which share an account at the provider don't share keys.
   *
   * With `null`, the call key is the `resourceId`, which changes if a failover loses the first transaction. That is for
   * a service that sends this id already: deploy `null` to all instances and workers first, and a namespace after that.
   * Otherwise an old instance could resume a new call under another key.
   */
  namespace: string | null;

  /**
   * The time that an attempt has for its call. It starts with the first transaction, after the wait for a connection,
   * and `send` is never started after it has passed. No other attempt starts meanwhile, and retries get a 409.
   */
  timeout: Duration;

  /**
   * How long after the first attempt a call without an answer may be repeated. It must be shorter than the time for
   * which the provider remembers idempotency keys. It is also how late a first charge can be, so give a checkout
   * minutes rather than hours. After it, the call becomes UNKNOWN. A repeat begins only if its whole `timeout` fits
   * into the window, so make the window several times as long, but at most 90 days.
   *
   * @defaultValue `'0s'`, for a provider without idempotency keys. A call that may have been sent is then never
   *   repeated.
   */
  dedupWindow?: Duration;

  /**
   * The delay before the next attempt, after one without an answer. In {@link ScheduledCall.work}, it doubles for a
   * call that keeps failing, up to 10 minutes.
   *
   * @defaultValue `'5s'`
   */
  backoff?: Duration;

  /**
   * Set it if some calls can keep failing while others succeed, as with customers' webhooks or tenants' own keys. A
   * failure of `send` that leaves its call due then does not slow {@link ScheduledCall.work}, and only that call waits
   * for its `backoff`. A call that becomes UNKNOWN still slows it, and so does an error of `respond`, of `settle` or of
   * the deferral, but only such tries then cost a pause.
   *
   * The cost is that every due call is tried during an outage of the provider, which starts its `dedupWindow`. So use
   * the option without a window, or with one that outlasts an outage, and not for a checkout. `work` logs a warning if
   * the window is shorter than an hour.
   *
   * For webhooks, use the tenant as the principal, a key that names the event and the endpoint, the call key as the
   * webhook's id, and a window of a day. That window assumes that the receiver deduplicates by the id. In `send`,
   * pass the signal to `fetch`, follow no redirect, and read no body. Throw for every status but 2xx and 410, and let
   * `respond` store a 410 as a 4xx. Give each endpoint a circuit breaker that counts missing responses and slow
   * failures, since those would fill all slots, and throw {@link NotSent} only for a call that it has held back. Put a
   * time into the context, as a number such as `Date.now() + ms`, since a `Date` would come back as a string. Choose it
   * well before the window's end. After it, have `send` give up and return a refusal, so that a dead endpoint leaves
   * nothing UNKNOWN. Store that with a status of its own, because an earlier try may have arrived.
   * Requests to a customer's URL need an egress filter. See "Send webhooks" in `docs/scheduled-calls.md`.
   *
   * @defaultValue `false`
   */
  independentFailures?: boolean;

  /**
   * Writes your own row before the call, such as a payment in the state PENDING. It runs only in the first attempt, or
   * in the transaction of `schedule`. To refuse the request, throw here: nothing is stored then, and the key stays
   * unused.
   *
   * @param tx - The first transaction.
   * @param attempt - The call's ids and context.
   */
  prepare: (tx: Tx, attempt: Attempt<Context>) => unknown;

  /**
   * Calls the provider, with `attempt.callKey` as the idempotency key. No transaction is open meanwhile. Give your
   * client `signal` or `millisecondsLeft`, since nothing else ends the wait, and turn off its own retries.
   * {@link ScheduledCall.work} logs a `send` that outlasts its timeout.
   *
   * Return a result only if the provider has clearly said yes or no, and at least `true`. Otherwise throw, or return
   * `null`. The call is then repeated within `dedupWindow`, or else becomes UNKNOWN. To keep a scheduled call due that
   * has certainly not been sent, throw {@link NotSent}.
   *
   * If you return a response of fetch, ky, axios, got or undici, or the `{ data: null, error }` of Resend or Supabase,
   * the package examines it. Without `respond` and `settle`, only a 2xx is a result. With either, other statuses are
   * left to them, but a 301, 307, 308, 401, 408, 429 or 5xx is no answer. Nor is a response for which the client has
   * followed a redirect, since that can turn a POST into a GET. Only axios's fetch adapter hides that it has.
   *
   * A value of your own is always a result, so return one to end a call that the provider has refused. When you make it
   * from a response, check the status yourself, and turn off redirects, for `fetch` with `redirect: 'manual'`.
   *
   * An error that points to a mistake in the program ends its attempt like any other, and then stops
   * {@link ScheduledCall.work} and {@link ScheduledCall.recover}. These are a `ReferenceError`, a missing module, a
   * {@link Misuse}, and the database's errors of class 42, such as a missing column. Data can cause those too, as in
   * `to_tsquery`, so catch them where they concern only some calls.
   *
   * A returned error never counts as {@link NotSent}, because idem can't tell whether the client has retried.
   *
   * `send` starts only after the SQL function `idem_confirm` has succeeded. In `work` and `recover`, a call stays due
   * if idem itself never ran `send`, as when the deadline passed first. For a call without an answer, operators see a
   * reason that has the error's code, such as `ECONNREFUSED`, or else its class. Where that does not say so, it adds
   * `connection refused`, `timeout` or the HTTP status. It never has the error's message.
   *
   * @param attempt - The call's ids and context.
   * @param signal - Aborts when `timeout` has passed.
   * @param millisecondsLeft - The time until then, for a client that takes no signal.
   * @returns The provider's definite answer, or `null` or `undefined` if there is none.
   */
  send: (attempt: Attempt<Context>, signal: AbortSignal, millisecondsLeft: number) => MaybeResult<Result>;

  /**
   * Builds the response that the client and its retries get. It runs before `settle`, so build it from the result
   * rather than from your row. It may run more than once. A scheduled call without it stores a 204.
   *
   * It may read through the pool. If it throws while the database is unavailable, the result is kept and it runs again,
   * as `settle` does. Otherwise it gets one more try at once, in case an outage has just ended.
   *
   * @param attempt - The call's ids and context.
   * @param result - What `send` or `ask` has returned.
   * @returns The response. A 429 or a 5xx is refused, since every retry would get it too.
   */
  respond: (attempt: Attempt<Context>, result: Result) => NewResponse | PromiseLike<NewResponse>;

  /**
   * Records the provider's answer in your own rows, and emits events. It commits together with the response. If the
   * database fails, that transaction is repeated, so do nothing outside it. It can't refuse the request, because the
   * provider has acted already.
   *
   * @param tx - The second transaction.
   * @param attempt - The call's ids and context.
   * @param result - What `send` or `ask` has returned.
   */
  settle: (tx: Tx, attempt: Attempt<Context>, result: Result) => unknown;

  /**
   * Updates your own row when the call becomes UNKNOWN: it may have been made, but there is no answer and it can't be
   * repeated safely. The client gets a 202 until a status query or an operator finds the outcome. Change the row only
   * if it is still pending, since a webhook may have settled it.
   *
   * @param tx - The transaction that makes the call UNKNOWN.
   * @param resourceId - The call's {@link Attempt.resourceId}.
   */
  unknown: (tx: Tx, resourceId: string) => unknown;
}

/**
 * The {@link CallOptions} of a call that is only scheduled, in which `prepare`, `respond`, `settle` and `unknown` are
 * optional.
 *
 * @typeParam Tx - The database library's transaction, which callbacks get.
 * @typeParam Context - The data that is stored with a call, for its callbacks.
 * @typeParam Result - The provider's answer, as `send` returns it.
 *
 * @interface
 *
 * @category Calls
 */
export type ScheduledCallOptions<Tx, Context, Result> = Omit<CallOptions<Tx, Context, Result>, CallbackOfRun> &
  Partial<Pick<CallOptions<Tx, Context, Result>, CallbackOfRun>>;
