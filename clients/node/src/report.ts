/** Telling where a fault came from, without the data that its message may quote. */

import { causesOf, Misuse, sqlstateOf } from './faults.js';
import { isOwn } from './own-errors.js';
import { Unavailable } from './response.js';

/** Their messages name a missing table, function, privilege or argument, or a refused login. */
const NAMING_STATE = /^(42501|42703|42883|42P01|3D000|3F000|28000|28P01|22004)$/;
const NOT_INSTALLED = 'This database lacks idem, or has an older version, or its functions are not in the search_path. '
  + 'To install it, run as the owner of the database: npx --no pg-idem sql | psql -v ON_ERROR_STOP=1';
const FRAME = /^\s+at /;

/** Lines to log after a fault: the class and the frames of the error, and of each of its causes. */
export function originOf(error: unknown): string {
  const causes = causesOf(error);
  const isNaming = NAMING_STATE.test(sqlstateOf(error));
  const advice = error instanceof Error && error.message.endsWith(NOT_INSTALLED) && causes.length > 1
    ? `${NOT_INSTALLED}\n` : '';
  return advice + causes.map((cause) => {
    // An ORM's own error may quote the statement, so only the driver's is shown.
    const isSafe = cause instanceof Misuse || cause instanceof Unavailable || isOwn(cause)
      || (isNaming && cause === causes.at(-1));
    const name = cause instanceof Error ? cause.constructor.name : 'object';
    const message = cause.originalMessage ?? cause.message;
    return [isSafe ? `${name}: ${String(message)}` : name, ...framesOf(cause)].join('\n');
  }).join('\ncaused by ') || `a thrown ${typeof error}`;
}

/** For the package's own statements, in which a missing function is one of idem's. */
export function explainMissingFunction(error: unknown): never {
  if (error instanceof Error && sqlstateOf(error) === '42883') {
    const message = `${error.message}\n${NOT_INSTALLED}`;
    error.stack = error.stack?.replace(error.message, () => message);
    error.message = message;
  }
  throw error;
}

/** A stack begins with the message, some of whose lines may look like frames. */
function framesOf({ stack, message }: Record<string, unknown>): string[] {
  if (typeof stack !== 'string') {
    return [];
  }
  const lines = stack.replace(String(message), '').split('\n');
  return lines.slice(lines.findLastIndex((line) => !FRAME.test(line)) + 1);
}
