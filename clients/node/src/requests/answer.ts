/** What has come of sending a call, and how to tell operators why it had no result. */

import { causesOf, nameOf } from '../common/faults.js';
import {
  awsStatusOf,
  isRefused,
  isResponse,
  isReturnedError,
  isTimeout,
  REFUSED,
  statusOf,
  TIMED_OUT,
} from './http.js';
import { NotSent } from './not-sent.js';

/** The provider has not looked at the request, so these say nothing about it.  A 302 or 303 may follow a success. */
const NO_ANSWER = [301, 307, 308, 401, 408, 429];

export interface NoAnswer {
  reason: string;
  /** If the provider has certainly not acted: what send has thrown, or that idem never ran it. */
  unsent?: NotSent | 'never run';
}

/** status is that of a returned refusal or redirect that counts as the result. */
export type Answer<Result> = { result: Result; status?: number } | NoAnswer;

/** isExamined: whether the application looks at the result, in respond or settle. */
export function answerOfResult<Result>(result: Result | null | undefined, isExamined: boolean): Answer<Result> {
  if (result === undefined || result === null) {
    return { reason: 'send had no definite answer' };
  }
  if (result instanceof globalThis.Response && result.status >= 500) {
    return { reason: `HTTP ${String(result.status)}` };
  }
  if (isExamined || !(isResponse(result) || isReturnedError(result))) {
    return { result };
  }
  const status = (isReturnedError(result) ? statusOf(result.error) : undefined) ?? statusOf(result) ?? 0;
  if (NO_ANSWER.includes(status) || status >= 500) {
    return { reason: `HTTP ${String(status)}` };
  }
  if (status < 400 && !isResponse(result)) {
    return { reason: 'send returned an error' };
  }
  return status < 300 ? { result } : { result, status };
}

export function answerOfError(error: unknown): NoAnswer {
  if (error instanceof NotSent) {
    return { reason: error.cause ? `not sent: ${reasonOf(error.cause)}` : 'not sent', unsent: error };
  }
  return { reason: `send threw ${reasonOf(error)}` };
}

/** The name and the kind of failure, but never the message, which may quote the request. */
function reasonOf(error: unknown): string {
  const name = nameOf(error);
  const status = causesOf(error)
    .map((cause) => statusOf(cause) ?? awsStatusOf(cause))
    .find(Boolean);
  if (status) {
    return `${isResponse(error) ? '' : `${name}: `}HTTP ${String(status)}`;
  }
  if (isRefused(error)) {
    return REFUSED.test(name) ? name : `${name}: connection refused`;
  }
  return isTimeout(error) && !TIMED_OUT.test(name) ? `${name}: timeout` : name;
}
