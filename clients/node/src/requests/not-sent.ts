import type { Duration } from '../common/duration.js';

/** @inline */
interface NotSentOptions {
  /**
   * The client's error or response. Operators see its code or class and its HTTP status, but never its message.
   *
   * @defaultValue None.
   */
  cause?: unknown;

  /**
   * The time until the next try, as from a `Retry-After` header. It is kept between a second and 365 days.
   *
   * @defaultValue The call's `backoff`.
   */
  delay?: Duration | undefined;
}

/**
 * Throw it in `send` if the provider has certainly not acted. The call then stays due and is tried again, instead of
 * becoming UNKNOWN. A call with a `dedupWindow` is tried again only until that window ends, and then becomes UNKNOWN
 * even if no attempt was sent.
 *
 * That is certain after a refused connection, a 401 or a 429, if the client neither retries nor follows redirects. It
 * is not after a reset, a read timeout or a 5xx, where `NotSent` could make the call happen twice. Throw it also for a
 * 403 that concerns your account rather than this call. Only
 * {@link ScheduledCall.work} and {@link ScheduledCall.recover} treat it specially. In {@link Call.run}, it is an error
 * like any other.
 *
 * The example is for Node's `fetch`, which has the code of a refused connection in its error's `cause`. Other clients
 * report that in other ways, so try yours against a closed port.
 *
 * @example An SMS
 * ```ts
 * import { NotSent } from 'pg-idem';
 *
 * export const sms = idem.call<{ customer: number }, string>('sms', {
 *   namespace: process.env.IDEM_NAMESPACE!, timeout: '10s',
 *   async send({ context }, signal) {
 *     const response = await fetch(GATEWAY_URL, {
 *       method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(context),
 *       redirect: 'manual', signal,
 *     }).catch((error) => {
 *       throw error.cause?.code === 'ECONNREFUSED' ? new NotSent({ cause: error }) : error;
 *     });
 *     if (response.status === 401 || response.status === 429) throw new NotSent({ cause: response, delay: '30s' });
 *     if (!response.ok) throw new Error('the gateway gave no receipt', { cause: response });
 *     return response.text();
 *   },
 * });
 * ```
 *
 * @category Calls
 */
export class NotSent extends Error {
  /** The name of the class. */
  override readonly name = 'NotSent';

  /** The time until the next try, or `undefined` for the call's `backoff`. */
  readonly delay: Duration | undefined;

  /**
   * Makes the error with a standard message.
   *
   * @param options - The client's error, and the time until the next try.
   */
  constructor(options?: NotSentOptions);

  /**
   * Makes the error with a message of your own.
   *
   * @param message - The error's message, which is neither logged nor stored.
   * @param options - The client's error, and the time until the next try.
   */
  constructor(message: string | undefined, options?: NotSentOptions);
  // It checks nothing, because any other exception would make the call UNKNOWN.
  constructor(first?: string | NotSentOptions, second?: NotSentOptions) {
    const options = typeof first === 'object' ? first : second;
    super(typeof first === 'string' ? first : 'the call was not sent', options);
    this.delay = options?.delay;
  }
}
