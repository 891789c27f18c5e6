/** Judges a database error by where it arose.  That comes before its SQLSTATE, which a proxy chooses freely. */

import {
  causesOf,
  INTERNAL_ERROR,
  isObject,
  LostInCallback,
  messageOf,
  Misuse,
  NoSession,
  sqlstateOf,
} from './faults.js';
import { Unavailable } from './response.js';

const REFUSAL = /^(28|3D|42)/;
/** The system calls of a socket that connects or is connected.  A file's read and write fail with other codes. */
const NO_CONNECTION = /^((connect|getaddrinfo) |(read|write) (ECONN|EPIPE|ETIMEDOUT|EHOSTUNREACH))/;
/** pg's errors for a connection that has ended, or has not come about, have nothing but their text. */
const PG_CONNECTION_LOST = /^(Connection terminated|Client has encountered a connection error|timeout expired$)/;

/** The failures to connect that are no outage.  They have to keep their classes. */
const failedLogins = new WeakSet<object>();

/** The database's error at login is an outage, unless it is a refusal.  One that is known by its text is a Misuse. */
export function ofLogin(error: unknown): unknown {
  const state = sqlstateOf(error);
  if (state && !REFUSAL.test(state) && !(error instanceof Misuse)) {
    const cause = error instanceof Unavailable ? error.cause : error;
    return new NoSession(`SQLSTATE ${state}: ${messageOf(error)}`, { cause });
  }
  if (isObject(error)) {
    failedLogins.add(error);
  }
  return error;
}

/** An error that has ended the session is an outage.  A timeout is Unavailable already, and so stays a timeout. */
export function ofLostSession(error: unknown, inCallback: boolean): unknown {
  const state = sqlstateOf(error);
  if (!state || error instanceof Unavailable || error instanceof Misuse) {
    return error;
  }
  return new (inCallback ? LostInCallback : NoSession)(`the session ended with SQLSTATE ${state}`, { cause: error });
}

/** Whether an error that is no outage is still worth waiting for, so as to store a provider's answer. */
export function maySoonBeRepaired(error: unknown): boolean {
  const mayPass = sqlstateOf(error) === INTERNAL_ERROR || isUnreachable(error);
  return isOfLogin(error) || (mayPass && !(error instanceof Misuse));
}

/** Whether a callback could not connect, as to a replica, or has lost that connection. */
function isUnreachable(error: unknown): boolean {
  return causesOf(error).some(
    ({ syscall, code, message, errors }) =>
      NO_CONNECTION.test(`${String(syscall)} ${String(code)}`) ||
      PG_CONNECTION_LOST.test(String(message)) ||
      (Array.isArray(errors) && errors.some(isUnreachable)), // one for each address of the host
  );
}

export function isOfLogin(error: unknown): boolean {
  return causesOf(error).some((cause) => failedLogins.has(cause));
}
