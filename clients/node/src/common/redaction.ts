/** Telling where a fault came from, without the data that its message may quote. */

import { causesOf, Misuse, sqlstateOf } from './faults.js';
import { Unavailable } from './response.js';
import { isSafeToLog } from './safe-to-log.js';

/**
 * A SQLSTATE and a message that names a missing table, function, privilege or argument, or a refused login.
 * Applications raise some of these states too, with messages of their own.
 */
const SAFE_SERVER_MESSAGE = new RegExp(
  '^((42703|42883|42P01|3D000|3F000|28P01) |42501 permission denied for ' +
    '|28000 (role "|no pg_hba)|22004 \\w+ must not )',
);
const OWN_FUNCTION = /\b(idem|inbox|outbox)_\w+\(/;
const NOT_INSTALLED =
  'This database lacks idem, or its functions are not in the search_path, or it needs an update. ' +
  'To install idem, run as the owner: npx --no pg-idem sql | psql -v ON_ERROR_STOP=1 -d DATABASE';
const OWN_PRIVILEGE = /permission denied for (function (idem|inbox|outbox)_|schema idem\b)/;
const NOT_GRANTED =
  "This role lacks rights of idem. For requests, calls and events, also in a consumer's effect, run as idem's owner: " +
  "SELECT idem.grant_rights('application', 'ROLE'); for an inbox: SELECT idem.grant_rights('consumer', 'ROLE');";
const FRAME = /^\s+at /;

/** Lines to log after a fault: the class and the frames of the error, and of each that has led to it. */
export function redacted(error: unknown): string {
  const causes = causesOf(error);
  const members = causes.flatMap((cause) => (cause instanceof AggregateError ? cause.errors.flatMap(causesOf) : []));
  const advice = [NOT_INSTALLED, NOT_GRANTED].find((text) => error instanceof Error && error.message.endsWith(text));
  return (
    (advice && causes.length > 1 ? `${advice}\n` : '') +
      [...causes, ...members]
        .map((cause) => {
          const name = cause instanceof Error ? cause.constructor.name : 'object';
          const message = textOf(cause);
          // An ORM's own error may quote the statement, so only the driver's is shown.
          const isSafe =
            cause instanceof Misuse ||
            cause instanceof Unavailable ||
            isSafeToLog(cause) ||
            (cause === causes.at(-1) && SAFE_SERVER_MESSAGE.test(`${sqlstateOf(error)} ${message}`));
          return [isSafe ? `${name}: ${message}` : name, ...framesOf(cause)].join('\n');
        })
        .join('\ncaused by ') || `a thrown ${typeof error}`
  );
}

/** For the package's own statements, which fail like this in a database without idem, or without its rights. */
export function explainSetup(error: unknown): never {
  const advice = adviceFor(error);
  if (error instanceof Error && advice) {
    const message = `${error.message}\n${advice}`;
    error.stack = error.stack?.replace(error.message, () => message);
    error.message = message;
  }
  throw error;
}

function adviceFor(error: unknown): string | undefined {
  const text = serverMessageOf(error);
  if (sqlstateOf(error) === '42883' && OWN_FUNCTION.test(text)) {
    return NOT_INSTALLED;
  }
  return sqlstateOf(error) === '42501' && OWN_PRIVILEGE.test(text) ? NOT_GRANTED : undefined;
}

/** The message of the innermost error, which may quote data. */
export function serverMessageOf(error: unknown): string {
  return textOf(causesOf(error).at(-1));
}

/** Prisma keeps the server's message in a property of its own. */
function textOf(cause: Record<string, unknown> | undefined): string {
  return String(cause?.originalMessage ?? cause?.message);
}

/** A stack begins with the message, some of whose lines may look like frames. */
function framesOf({ stack, message }: Record<string, unknown>): string[] {
  if (typeof stack !== 'string') {
    return [];
  }
  const lines = stack.replace(String(message), '').split('\n');
  return lines.slice(lines.findLastIndex((line) => !FRAME.test(line)) + 1);
}
