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
/** A system call and its error's code.  An error of TLS has no system call. */
const OF_SOCKET = /^(connect|getaddrinfo) |^(read|write) (EPIPE|ETIMEDOUT|EHOSTUNREACH)| ECONNRESET$/;
/** pg's errors for a connection that has ended, or has not come about, have nothing but their text. */
const OF_PG = /^(Connection terminated|Client has encountered a connection error|timeout (expired$|exceeded when))/;
const OF_PRISMA = /^(DatabaseNotReachable|ConnectionClosed|SocketTimeout)$/;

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
    ({ syscall, code, message, kind, errors }) =>
      OF_SOCKET.test(`${String(syscall)} ${String(code)}`) ||
      OF_PG.test(String(message)) ||
      OF_PRISMA.test(String(kind)) ||
      (Array.isArray(errors) && errors.some(isUnreachable)), // one for each address of the host
  );
}

export function isOfLogin(error: unknown): boolean {
  return causesOf(error).some((cause) => failedLogins.has(cause));
}
