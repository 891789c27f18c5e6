/** What the responses and errors of HTTP clients and SDKs say, without loading any of them. */

import { IncomingMessage } from 'node:http';
import { Readable } from 'node:stream';
import { causesOf, isObject } from '../common/faults.js';

export const REFUSED = /^ECONNREFUSED$/;
export const TIMED_OUT = /TIMEOUT|TIMEDOUT/i;

/** Of a response, or of an error that has a status or a response. */
export function statusOf(holder: unknown): number | undefined {
  return [holder, isObject(holder) && holder.response]
    .filter(isObject)
    .flatMap(({ status, statusCode }) => [status, statusCode])
    .find((value): value is number => typeof value === 'number' && value >= 100 && value <= 599);
}

/** Only for a reason.  AWS throttles with a 400, so a returned error must not count as a refusal by this status. */
export function awsStatusOf({ $metadata }: Record<string, unknown>): number | undefined {
  return isObject($metadata) && typeof $metadata.httpStatusCode === 'number' ? $metadata.httpStatusCode : undefined;
}

/** An application's own result may have a status too, so each library is known by a type. */
export function isResponse(result: unknown): boolean {
  if (!isObject(result)) {
    return false;
  }
  const { headers, body } = result;
  return (
    tagOf(result) === 'Response' || // fetch, ky and undici's fetch
    result instanceof IncomingMessage || // got and node:http
    tagOf(headers) === 'AxiosHeaders' ||
    (body instanceof Readable && 'dump' in body)
  ); // undici's request
}

/** The SDKs of Resend and Supabase never throw, but return this. */
export function isReturnedError(result: unknown): result is { data: null; error: unknown } {
  return isObject(result) && result.data === null && Boolean(result.error);
}

/** How Resend and Supabase report that they got no response.  An application's own `{ data, error }` has neither. */
export function isUnanswered(result: { error: unknown; status?: unknown }): boolean {
  return result.status === 0 || memberOf(result, 'error', 'statusCode') === null;
}

/** Whether the client has followed a redirect to get this response.  None of them tells its status. */
export function isRedirected(response: unknown): boolean {
  return (
    memberOf(response, 'redirected') === true || // fetch, ky and undici's fetch
    Number(memberOf(response, 'redirectUrls', 'length')) > 0 || // got
    Number(memberOf(response, 'request', '_redirectable', '_redirectCount')) > 0 || // axios
    Number(memberOf(response, 'context', 'history', 'length')) > 1 // undici's request, which lists the first URL too
  );
}

export function isRefused(error: unknown): boolean {
  return layersOf(error).some(({ code }) => typeof code === 'string' && REFUSED.test(code));
}

export function isTimeout(error: unknown): boolean {
  return layersOf(error).some(
    ({ name, code, isAxiosError, config }) =>
      [name, code].some((word) => typeof word === 'string' && TIMED_OUT.test(word)) ||
      (isAxiosError === true && (code === 'ECONNABORTED' || (code === 'ERR_CANCELED' && hasTimedOut(config)))),
  );
}

/** Stripe has the cause in detail. */
function layersOf(error: unknown): Record<string, unknown>[] {
  return causesOf(error).flatMap((cause) => [cause, ...causesOf(cause.detail)]);
}

/** axios does not name the reason of an aborted signal as the cause. */
function hasTimedOut(config: unknown): boolean {
  return isObject(config) && config.signal instanceof AbortSignal && isTimeout(config.signal.reason);
}

function memberOf(value: unknown, ...path: string[]): unknown {
  return path.reduce((holder, name) => (isObject(holder) ? holder[name] : undefined), value);
}

function tagOf(value: unknown): unknown {
  return isObject(value) ? Reflect.get(value, Symbol.toStringTag) : undefined;
}
