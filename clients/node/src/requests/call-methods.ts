/** The methods of an external call, and their options. */

import type { Duration } from '../common/duration.js';
import type { Response } from '../common/response.js';
import type { Id } from '../common/values.js';
import type { Ask, Attempt, MaybeResult } from './call-options.js';
import type { Body, Key, OnceOptions } from './once-options.js';

/**
 * The options of {@link Call.run}. `mode` and `retention` are the same for all requests, and so are among the
 * {@link CallOptions}.
 *
 * @interface
 *
 * @category Calls
 */
export type RunOptions = Pick<OnceOptions, 'path' | 'requestHash' | 'alsoAccept'>;

/** The arguments `context` and `options`. The context may be left out only if it needs no member. */
type ContextAnd<Context, Options> = object extends Context
  ? [context?: Context, options?: Options]
  : [context: Context, options?: Options];

/**
 * One kind of external call with all five callbacks, as {@link Idem.call} returns it. `run` makes the call within a
 * request, as for a payment. It also has all methods of a {@link ScheduledCall}.
 *
 * If the second transaction fails after the provider has answered, idem keeps the answer and repeats the transaction,
 * both in `run` and in {@link ScheduledCall.work}:
 *
 * - After an outage, a lost session or a deadlock, it tries for a minute, and in `work` until a minute after the worker
 *   is stopped.
 * - After a timeout in the database or a stale prepared statement, it tries for a minute.
 * - After a refused login, any other failure to connect, or an internal error (XX000) on a session that stays open, it
 *   tries every 5 seconds for a minute.
 * - After a {@link Misuse}, a violated constraint or another mistake in your callbacks, it does not try again.
 *
 * If it gives up, it logs the resource id with "the call had a definite result, which may be lost". Recovery later
 * sends the call again if its `dedupWindow` allows that, and otherwise makes it UNKNOWN.
 *
 * If `settle` can't connect to a second database, such as a read replica, or loses that connection, `run` and `work`
 * also try every 5 seconds for a minute. That goes for a connection to any other service too, but not for its error
 * status or its timeout.
 *
 * If the database password is rotated while an answer waits, the retries succeed only if you read the password anew for
 * each connection. idem also retries if your function that fetches the password fails, and treats most such errors as
 * an outage. `work` does end if its login is refused while it looks for the next call, but it first tries to store the
 * answers that it has. With a password that stays wrong, each waiting answer causes about a dozen logins, which can
 * make a proxy block the client for a while, even after the password is corrected.
 *
 * @typeParam Tx - The database library's transaction, which callbacks get.
 * @typeParam Context - The data that is stored with a call, for its callbacks.
 * @typeParam Result - The provider's answer, as `send` returns it.
 *
 * @category Calls
 */
export interface Call<Tx, Context, Result> extends ScheduledCall<Tx, Context, Result> {
  /**
   * Handles one request, for which it calls the provider at most once. A retry gets the stored response, or continues a
   * call that had no answer. If the database fails after the provider has answered, it tries for a minute to store the
   * result.
   *
   * @param principal - Whose key it is, such as the authenticated user or tenant.
   * @param key - The `Idempotency-Key` header. Pass it on even if it is missing.
   * @param request - The body as it was received, not parsed, or `null` if there is none.
   * @param rest - The context, and then optionally {@link RunOptions}. The context is a plain object with all that the
   *   callbacks need, by default `{}`. It is stored as JSON, so that another process can finish the call. Operators can
   *   read it, so keep secrets out of it. If the URL says what to act on, pass the option `path`.
   * @returns The response to send: that of `respond`, a 503 if there was no answer and a retry will call again, a 202
   *   if the outcome is unknown, or one of the 409s of {@link Idem.once}.
   * @throws A {@link BadRequest} if the key is missing or malformed, the body is not valid JSON, or `path` is not
   *   valid text. Send its `response`.
   * @throws An {@link Unavailable} if the database is down or busy. Send its `response`.
   * @throws A {@link Misuse} for an unknown option, an `undefined` body, or a context with a getter that JSON would
   *   leave out.
   * @throws A `TypeError` if the body is parsed already, or the context is no JSON object or has a member `call_key`.
   * @throws A `RangeError` if the context holds `NaN`, an infinity, a NUL or half of a surrogate pair.
   * @throws The error of `prepare`, unchanged. That of `respond` or `settle` is the `cause` of an `Error`, and the call
   *   is left to a retry or a worker. An error of `send` is logged, and not thrown.
   *
   * @example
   * ```ts
   * const response = await pay.run(customerId, key, rawBody, { amount: 4990 });
   * ```
   */
  run(principal: Id, key: Key, request: Body, ...rest: ContextAnd<Context, RunOptions>): Promise<Response>;
}

/**
 * One kind of external call that is made in the background, such as an SMS, as {@link Idem.call} returns it. `schedule`
 * records a call in your transaction, and `work` makes it after the commit.
 *
 * With all five callbacks, `call` returns a {@link Call}, which also has `run`.
 *
 * @typeParam Tx - The database library's transaction, which callbacks get.
 * @typeParam Context - The data that is stored with a call, for its callbacks.
 * @typeParam Result - The provider's answer, as `send` returns it.
 *
 * @category Calls
 */
export interface ScheduledCall<Tx, Context, Result> {
  /**
   * Records in your transaction that a call is due, and runs `prepare` in it. {@link ScheduledCall.work} or
   * {@link ScheduledCall.recover} makes the call after the commit, in no particular order. This is how a handler, which
   * may run several times, sends one SMS.
   *
   * By default, the key of a finished call is remembered for 400 days, or for `idem.record_retention` if that is
   * longer. After that, the same key schedules the call again, so give the call a `retention` to reuse keys sooner. A
   * key that is kept for exactly 400 days loses its context with its response, unless an operator has cancelled the
   * call. With any other retention, the context stays as long as the key.
   *
   * @param tx - The transaction that a callback got, or one of your own. The pool itself is refused.
   * @param principal - Whose key it is. Choose a name that no user can have, such as `'system:reminder'`. With several
   *   tenants, begin it with the tenant, or one tenant's call is taken for a repeat of another's, and is never made.
   *   Don't rename a principal that is in use, or its calls can be made again.
   * @param key - Identifies the call among those of the principal, such as the order's id.
   * @param rest - The context, and then optionally `{ delay }`, which says when the call is due. The context
   *   is a plain object with all that the callbacks need, by default `{}`. Operators can read it, so keep secrets out
   *   of it.
   * @returns `true`, or `false` if this principal and key have been scheduled before, in which case nothing changes.
   * @throws A {@link Misuse} if `tx` is not in a transaction, an option is unknown, or the context has a getter that
   *   JSON would leave out.
   * @throws A `TypeError` if the context is no JSON object, or has a member `call_key`.
   * @throws A `RangeError` if the context holds `NaN`, an infinity, a NUL or half of a surrogate pair, or if `delay`
   *   is neither a duration nor a valid `Date`. In an inbox's handler, that makes the message a dead letter.
   * @throws The database's error if the principal and key belong to another operation, or the error of `prepare`.
   *
   * @example A reminder
   * ```ts
   * export const reminders = idem.inbox('reminders', async (tx, message) => {
   *   const { order, customer } = JSON.parse(String(message.value));
   *   await sms.schedule(tx, 'system:reminder', order, { customer }, { delay: '1h' });
   * });
   * ```
   */
  schedule(
    tx: Tx,
    principal: Id,
    key: Id,
    ...rest: ContextAnd<
      Context,
      {
        /**
         * How long to wait before the call is due, up to 100 years, or a point in time, which the database compares
         * with its own clock. A negative duration, or a time in the past, makes it due at once.
         *
         * @defaultValue None, so that it is due at the commit.
         */
        delay?: Duration | Date;
      }
    >
  ): Promise<boolean>;

  /**
   * Removes a scheduled call in your transaction, and frees its key. The rows that `prepare` wrote stay. To move a
   * call, cancel it and schedule it again.
   *
   * @param tx - The transaction that a callback got, or one of your own. The pool itself is refused.
   * @param principal - The principal that was passed to `schedule`.
   * @param key - The key that was passed to `schedule`.
   * @returns `'cancelled'` if the call will not be sent, `'absent'` if there is none, or `'too_late'` if it may have
   *   been sent, in which case nothing changes.
   * @throws A {@link Misuse} if `tx` is not in a transaction.
   * @throws The database's error if the principal and key belong to another operation.
   *
   * @example
   * ```ts
   * const isStopped = await sms.cancel(tx, 'system:reminder', orderId) === 'cancelled';
   * ```
   */
  cancel(tx: Tx, principal: Id, key: Id): Promise<Cancellation>;

  /**
   * Makes due calls until the signal aborts: scheduled calls, and those that a request has left unfinished. Run it for
   * each kind of call, in one process or in several.
   *
   * It passes over the calls of another {@link CallOptions.namespace | namespace}, and logs that once.
   *
   * If `unknown` fails, that call stays as it was, shows as failing, and is tried again after 5 seconds. The wait
   * doubles up to ten minutes, and other calls go on meanwhile.
   *
   * The worker has no tenant until your code sets one. With row-level security or a schema for each tenant, `settle`
   * and `unknown` must set it themselves, or they may silently change no row. See `docs/tenants.md`.
   *
   * It looks for due calls twice a second, and outlasts outages of the database, also those that leave its connections
   * silent. While the database is down, it keeps the results that it has until it can store them or is stopped.
   *
   * **Stop it before any restore.** In a copy of the database, it makes no calls until an operator runs `idem_resume`.
   * But idem can't recognize every copy: see "Calls in a copy" in `docs/backups.md`.
   *
   * After about 20 seconds without an answer from the database, it asks through a second connection whether the server
   * is still working, and reconnects if not.
   *
   * It takes the oldest due call first. While call after call gets no answer, it slows down to one try in 30 seconds.
   * It then prefers the newest call of the last five minutes, so that new calls pass a backlog that always fails. A
   * call that failing ones follow, or that has been due for longer, can still wait. If only some tenants or endpoints
   * fail, set {@link CallOptions.independentFailures}.
   *
   * If `respond` or `settle` fails after `send`, a call with a `dedupWindow` is repeated after its backoff, under the
   * same call key, until that window ends. Operators see the error's class or code as its reason. The provider has
   * acted, and a fix within the window completes the call. After a timeout or a conflict in the database, the worker
   * first keeps the result and repeats the transaction for a minute. The call then shows as failing, with that first
   * error as its reason. Instead of its backoff, it waits for the end of that minute and of its lease, unless its
   * window would leave no try afterwards.
   *
   * Before it ends, it finishes the open calls, so give the process more time to stop than `timeout`. It waits for at
   * most `timeout` and a minute, also if `send` or `ask` hangs. It writes nothing for a call that is still open then,
   * which another worker takes over as after a crash.
   *
   * It does not wait for requests. Beside a web server, catch its error, close the server and leave the pool open, as
   * the README does. Otherwise the answers that {@link Call.run} has yet to store are lost.
   *
   * @param options - How many calls to make at once, a status query, and the signal that stops it.
   * @returns A promise that resolves after the signal has aborted.
   * @throws A configuration error, such as a missing table or privilege, or a programming error in
   *   {@link CallOptions.send | send}, after logging it and finishing the open calls. Other errors are logged and
   *   passed to `onError`, and the work goes on.
   * @throws A {@link Misuse} before the first call, if an option is unknown or invalid, or if idem's SQL in the
   *   database is too old for this package.
   *
   * @example Two kinds of call in one process
   * ```ts
   * const stop = new AbortController();
   * process.once('SIGTERM', () => stop.abort());
   * const workers = [pay.work({ signal: stop.signal }), sms.work({ concurrency: 8, signal: stop.signal })];
   * // If one ends, so does the other.  The promise of an inbox's consume can join the list.
   * const ends = await Promise.allSettled(workers.map((worker) => worker.finally(() => stop.abort())));
   * await pool.end();
   * if (ends.some(({ status }) => status === 'rejected')) process.exitCode = 1;
   * ```
   */
  work(options?: WorkOptions<Context, Result>): Promise<void>;

  /**
   * Makes the calls that are due, one after the other, and returns. These are scheduled calls, and those that a request
   * has left unfinished. A call that can't be repeated safely becomes UNKNOWN instead. Use it in a test or a cron job,
   * and {@link ScheduledCall.work} in a service. In a copy of the database in which `work` would wait, it makes no
   * call, and fails with SQLSTATE 55000.
   *
   * @param limit - The most calls to handle. The default is 100.
   * @param options - A time limit.
   * @throws A {@link Misuse} before the first call, if an option is unknown, or if idem's SQL in the database is too
   *   old for this package. Also at the end, if calls of another namespace are due.
   * @throws A programming error in {@link CallOptions.send | send}, as soon as that attempt has ended. Any errors of
   *   earlier calls are then logged.
   * @throws An `AggregateError` at the end, with an error for each call that could not be handled. A call that merely
   *   gets no answer is no error.
   *
   * @example
   * ```ts
   * await pay.recover(100, { budget: '50s' });
   * ```
   */
  recover(limit?: number, options?: RecoveryOptions): Promise<void>;

  /**
   * Asks the provider about each UNKNOWN call, and runs `respond` and `settle` for those with a definite answer. A call
   * is included once its `timeout` and the setting `idem.call_grace`, by default a minute, have passed.
   * {@link ScheduledCall.work} does this regularly if it has the option `ask`.
   *
   * @param ask - Looks a call up, and returns a result like that of `send`, or `null` to leave it UNKNOWN. It must
   *   never send the call again. "Not found" is rarely a definite no, since a search may lag.
   *   {@link Attempt.unknownSince} tells how long the outcome has been unknown. For a scheduled call that the provider
   *   does not find, always return `null`, since a refusal would end the call unsent.
   * @param options - A time limit. With one, the calls are taken in random order, so that each gets its turn.
   * @throws A {@link Misuse} for an unknown option, and at the end if calls of another namespace are UNKNOWN.
   * @throws An `AggregateError` at the end, with an error for each call for which `ask` or storing the result has
   *   failed.
   * @throws An {@link Unavailable} if the database is down at the start.
   *
   * @example
   * ```ts
   * await pay.reconcile(({ callKey }) => bank.find(callKey, AbortSignal.timeout(10_000)));
   * ```
   */
  reconcile(ask: (attempt: Attempt<Context>) => MaybeResult<Result>, options?: RecoveryOptions): Promise<void>;
}

/** @inline */
export type Cancellation = 'cancelled' | 'absent' | 'too_late';

/**
 * The options of {@link ScheduledCall.recover} and {@link ScheduledCall.reconcile}.
 *
 * @category Calls
 */
export interface RecoveryOptions {
  /**
   * The time after which no further call is begun. The one under way is finished, so a run can take longer.
   *
   * @defaultValue No limit.
   */
  budget?: Duration;
}

/**
 * The options of {@link ScheduledCall.work}.
 *
 * @typeParam Context - The data that is stored with a call, for its callbacks.
 * @typeParam Result - The provider's answer, as `send` returns it.
 *
 * @category Calls
 */
export interface WorkOptions<Context, Result> {
  /**
   * How many calls may be open at once. None holds a connection during `send`, so the pool can be much smaller.
   *
   * @defaultValue `1`
   */
  concurrency?: number;

  /**
   * Asks the provider what has become of an UNKNOWN call, as in {@link ScheduledCall.reconcile}. It returns a result
   * like that of `send`, or `null` if there is no definite one. It must never send the call again. Give its request a
   * timeout, since a stop waits for it.
   *
   * `work` looks for UNKNOWN calls at the start and then once a minute, and asks about each when it first sees it. It
   * asks again when a quarter of the call's time as UNKNOWN has passed since the last question, and at the latest
   * after an hour.
   *
   * @param attempt - The call's ids and context, and since when it is UNKNOWN.
   * @defaultValue None, which leaves UNKNOWN calls to `reconcile` or an operator.
   */
  ask?: Ask<Context, Result>;

  /**
   * When it aborts, `work` finishes the open calls, begins no other, and resolves.
   *
   * @defaultValue None, so that only a configuration or programming error ends it.
   */
  signal?: AbortSignal;
}
