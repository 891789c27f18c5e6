/** JavaScript's values as JSON. */

import { safeToLog } from './safe-to-log.js';
import { unsendable } from './values.js';

const INEXPRESSIBLE = 'a Map, a Set, an ArrayBuffer or a promise';
/** JSON.stringify escapes a NUL like this, and a surrogate only if it is alone. */
const UNSENDABLE_ESCAPE = /\\u(0000|d[89a-f])/;

/**
 * JSON.stringify turns NaN into null, and a Map, a Set or a promise into {}, without a word.  visit gets each value
 * that is written, after its toJSON.
 */
export function jsonOf(name: string, document: unknown, visit?: (value: unknown) => void): string {
  if (document === undefined || typeof document === 'function') {
    throw safeToLog(new TypeError(`${name} is ${typeof document}`));
  }
  return JSON.stringify(document, (_, value: unknown) => {
    if (typeof value === 'number' && !Number.isFinite(value)) {
      throw safeToLog(new RangeError(`${name} holds NaN or an infinity: not JSON`));
    }
    if (isInexpressible(value)) {
      throw safeToLog(new TypeError(`${name} holds ${INEXPRESSIBLE}: not JSON`));
    }
    if (typeof value === 'bigint') {
      throw safeToLog(new TypeError(`${name} holds a bigint, which JSON lacks: convert it with String`));
    }
    visit?.(value);
    return value;
  });
}

/** For JSON that the server parses, unlike a response's body. */
export function jsonbOf(name: string, document: unknown, visit?: (value: unknown) => void): string {
  const json = jsonOf(name, document, visit);
  // The second test leaves out escaped backslashes, after which "u0000" is harmless.
  if (UNSENDABLE_ESCAPE.test(json) && UNSENDABLE_ESCAPE.test(json.replaceAll('\\\\', ''))) {
    throw unsendable(name);
  }
  return json;
}

export const ENCODED_TWICE =
  'a string that holds a JSON object was encoded again, as one JSON string: ' + 'pass bytes, or the object';

export function holdsJsonObject(document: unknown): boolean {
  if (typeof document !== 'string' || !document.trimStart().startsWith('{')) {
    return false;
  }
  try {
    JSON.parse(document);
    return true;
  } catch {
    return false;
  }
}

function isInexpressible(value: unknown): boolean {
  return (
    value instanceof Map ||
    value instanceof Set ||
    value instanceof ArrayBuffer ||
    typeof (value as Promise<unknown> | null)?.then === 'function'
  );
}
