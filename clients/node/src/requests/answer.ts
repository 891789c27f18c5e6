/** What has come of sending a call, and how to tell operators why it had no result. */

import { causesOf, isProgrammingError, nameOf } from '../common/faults.js';
import {
  awsStatusOf,
  isRedirected,
  isRefused,
  isResponse,
  isReturnedError,
  isTimeout,
  isUnanswered,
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
  /** What send has thrown, if that points to a mistake in the program, with which each call would fail. */
  mistake?: unknown;
}

export type Answer<Result> = { result: Result } | NoAnswer;

/** isExamined: whether the application looks at the result, in respond or settle. */
export function answerOfResult<Result>(result: Result | null | undefined, isExamined: boolean): Answer<Result> {
  if (result === undefined || result === null) {
    return { reason: 'send had no definite answer' };
  }
  const reason = isResponse(result) ? doubtAboutResponse(result, isExamined) : doubtAboutValue(result, isExamined);
  return reason === undefined ? { result } : { reason };
}

/** Why a client's response is no result, if it is none. */
function doubtAboutResponse(response: unknown, isExamined: boolean): string | undefined {
  const status = statusOf(response) ?? 0;
  if (!isResultStatus(status, isExamined)) {
    return `HTTP ${String(status)}`;
  }
  // After a 301 or 302, the response answers a GET and not the call.
  return isRedirected(response) ? `HTTP ${String(status)} after a redirect` : undefined;
}

/** Why any other value is no result, if it is none. */
function doubtAboutValue(value: unknown, isExamined: boolean): string | undefined {
  if (!isReturnedError(value)) {
    return undefined;
  }
  const status = statusOf(value.error) ?? statusOf(value);
  if (status !== undefined && !isResultStatus(status, isExamined)) {
    return `HTTP ${String(status)}`;
  }
  return isExamined && !isUnanswered(value) ? undefined : 'send returned an error';
}

function isResultStatus(status: number, isExamined: boolean): boolean {
  return status >= 200 && status < (isExamined ? 500 : 300) && !NO_ANSWER.includes(status);
}

export function answerOfError(error: unknown): NoAnswer {
  if (error instanceof NotSent) {
    return { reason: error.cause ? `not sent: ${reasonOf(error.cause)}` : 'not sent', unsent: error };
  }
  const reason = `send threw ${reasonOf(error)}`;
  return isProgrammingError(error) ? { reason, mistake: error } : { reason };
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
