/** Telling where a fault came from, without the data that its message may quote. */

import { causesOf, Misuse, sqlstateOf } from './faults.js';
import { isOwn } from './own-errors.js';
import { Unavailable } from './response.js';

/** Their messages name a missing table, function, privilege or argument, or a refused login. */
const NAMING_STATE = /^(42501|42703|42883|42P01|3D000|3F000|28000|28P01|22004)$/;
const FRAME = /^\s+at /;

/** Lines to log after a fault: the class and the frames of the error, and of each of its causes. */
export function originOf(error: unknown): string {
  const causes = causesOf(error);
  const isNaming = NAMING_STATE.test(sqlstateOf(error));
  return causes.map((cause) => {
    // An ORM's own error may quote the statement, so only the driver's is shown.
    const isSafe = cause instanceof Misuse || cause instanceof Unavailable || isOwn(cause)
      || (isNaming && cause === causes.at(-1));
    const name = cause instanceof Error ? cause.constructor.name : 'object';
    const message = cause.originalMessage ?? cause.message;
    return [isSafe ? `${name}: ${String(message)}` : name, ...framesOf(cause)].join('\n');
  }).join('\ncaused by ') || `a thrown ${typeof error}`;
}

/** A stack begins with the message, some of whose lines may look like frames. */
function framesOf({ stack, message }: Record<string, unknown>): string[] {
  if (typeof stack !== 'string') {
    return [];
  }
  const lines = stack.replace(String(message), '').split('\n');
  return lines.slice(lines.findLastIndex((line) => !FRAME.test(line)) + 1);
}
