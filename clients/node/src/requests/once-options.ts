/** What an application passes to once. */

import type { Duration } from '../common/duration.js';
import type { NewResponse } from '../common/response.js';
import type { Id } from '../common/values.js';

/**
 * A request's `Idempotency-Key` header, as web frameworks give it. A valid key has 1 to 255 characters, and no control
 * characters. A missing or invalid one, or an array of several, causes a {@link BadRequest}.
 *
 * @category Requests
 */
export type Key = Id | string[] | null | undefined;

/**
 * A request's body as it was received, or `null` if it has none. An empty body counts as none. Without a
 * `requestHash`, `undefined` is a {@link Misuse}, since it usually means that the framework has not kept the bytes.
 *
 * In Express, keep them with `express.json({ verify })`, as the README shows. TypeScript then needs `declare module
 * 'http' { interface IncomingMessage { rawBody?: Buffer } }`. Of a fetch `Request`, pass
 * `new Uint8Array(await request.arrayBuffer())`.
 *
 * @category Requests
 */
export type Body = Uint8Array | string | null | undefined;

/**
 * The callback of {@link Idem.once}, which does a request's work and returns its response. These rules hold for it, and
 * for every other callback that gets a transaction:
 *
 * - Write only through `tx`, so pass it on to the code that you call.
 * - Await every statement, and flush an ORM that defers writes.
 * - Leave COMMIT and ROLLBACK to the package.
 * - Don't catch a database error and carry on, except with a savepoint. PostgreSQL has aborted the transaction.
 * - Do nothing that a rollback can't undo. For that, there is {@link Idem.call}.
 *
 * @typeParam Tx - The database library's transaction, which callbacks get.
 * @param tx - The open transaction.
 * @param resourceId - A new UUID, for the row that the request creates.
 * @returns The response, which is stored and replayed even if it is a 4xx. A 429, and the `operation_in_progress` or
 *   `operation_uncertain` of a nested call, are sent but rolled back, so that the retry runs again.
 *
 * @category Requests
 */
export type Work<Tx> = (tx: Tx, resourceId: string) => NewResponse | PromiseLike<NewResponse>;

/**
 * The options of {@link Idem.once}.
 *
 * @category Requests
 */
export interface OnceOptions {
  /**
   * The request's path with its query string, such as Express's `request.originalUrl`. Pass it whenever the URL says
   * what to act on. It is hashed with the body, if there is one, so a key that is reused for another URL gets a 409.
   *
   * The hash is then that of the SQL function `idem_request_hash` for a POST, whatever the request's method. Adding the
   * option to a running endpoint changes the hash, so retries of earlier requests need `alsoAccept`.
   *
   * @defaultValue None, so that only the body is hashed.
   *
   * @example
   * ```ts
   * await idem.once('cancellation', customerId, key, null, cancelOrder, { path: `/orders/${orderId}/cancellation` });
   * ```
   */
  path?: string;

  /**
   * How the body is hashed, and so which bodies count as the same request.
   *
   * - `'exact'` takes JSON, ignores white space and the order of members, and keeps every digit of a number.
   * - `'jcs'` takes JSON, and follows RFC 8785, for a hash that other programs compute too.
   * - `'raw'` takes any bytes, such as a form or a file, and compares them as they are.
   *
   * @defaultValue `'exact'`
   */
  mode?: 'exact' | 'jcs' | 'raw';

  /**
   * A hash of your own, of 16 to 64 bytes, such as a keyed one from the SQL function `idem_request_hmac`. It takes the
   * place of the body and of `path`, so pass `null` or `undefined` for the body. Giving it with either is a
   * `TypeError`, and the database refuses another length.
   *
   * @defaultValue The hash of the body and of `path`.
   */
  requestHash?: Uint8Array;

  /**
   * Further hashes that count as the same request, each of 16 to 64 bytes, for the time in which you change the hash or
   * its secret. A retry is recognized if the first request's hash is among them. They are not stored, and work with a
   * body as well as with `requestHash`. Anything but an array of byte arrays is a {@link Misuse}, and the database
   * refuses another length.
   *
   * To rotate a secret, first let all instances accept the new hash. Then swap the two, as in the example. Remove the
   * option when the retention of the old keys has passed. The package does not see the body then, so answer your own
   * query's error for invalid JSON with a 400.
   *
   * @defaultValue None.
   *
   * @example
   * ```ts
   * const { rows: [hashes] } = await pool.query(
   *   `SELECT idem_request_hmac('2027-01', 'POST', '/cards', $1::bytea) AS new,
   *           idem_request_hmac('2026-11', 'POST', '/cards', $1::bytea) AS old`, [rawBody]);
   * await idem.once('card', customerId, key, null, addCard, { requestHash: hashes.new, alsoAccept: [hashes.old] });
   * ```
   */
  alsoAccept?: readonly Uint8Array[];

  /**
   * How long the key is remembered after its response is stored. After that, a retry counts as a new request. The
   * response itself is kept for at most `idem.response_retention`, 3 days by default, after which a retry gets the 409
   * `operation_result_expired`.
   *
   * @defaultValue The setting `idem.record_retention`, which is 3 days unless it was changed. For a call that is
   *   scheduled, it is at least 400 days.
   */
  retention?: Duration;
}
