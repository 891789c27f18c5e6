/** JavaScript's values as the text that statements take. */

import { safeToLog } from './safe-to-log.js';

/**
 * An identifier, such as a user's id or an event's key. A number must be a safe integer. It stands for its digits, so
 * `42` and `'42'` are the same.
 *
 * @category Setup
 */
export type Id = string | number | bigint;

/** An id as idem's functions read it. */
export function textOf(name: string, id: Id | null | undefined): string | null {
  if (id === undefined || id === null) {
    return null;
  }
  if (typeof id === 'string' || typeof id === 'bigint' || Number.isSafeInteger(id)) {
    return String(id);
  }
  throw safeToLog(new TypeError(`${name} must be a string, a safe integer or a bigint: of an object, pass its id`));
}

/** PostgreSQL's text has no NUL, and the driver would replace half of a surrogate pair without a word. */
export function isSendable(text: string): boolean {
  return !text.includes('\0') && text.isWellFormed();
}

/** The server's error for such a text could put the data around it into the server's log. */
export function unsendable(name: string): Error {
  return safeToLog(new RangeError(`${name} holds a NUL or half of a surrogate pair, which PostgreSQL can't store`));
}

/** Leaves all other checks to the server. */
export function sendable(name: string, text: string | null | undefined): string | null {
  if (typeof text === 'string' && !isSendable(text)) {
    throw unsendable(name);
  }
  return text ?? null;
}

export function sendableTextOf(name: string, id: Id | null | undefined): string | null {
  return sendable(name, textOf(name, id));
}

export function base64Of(bytes: Uint8Array | string | null | undefined): string | null {
  return bytes === undefined || bytes === null ? null : Buffer.from(bytes).toString('base64');
}

/** An array's literal, which the server reads faster than JSON. */
export function arrayOf(elements: readonly (Buffer | string | null)[]): string {
  return `{${elements.map(elementOf).join(',')}}`;
}

function elementOf(element: Buffer | string | null): string {
  if (element === null) {
    return 'NULL';
  }
  const text = typeof element === 'string' ? element : `\\x${element.toString('hex')}`;
  return `"${text.replace(/["\\]/g, '\\$&')}"`;
}
