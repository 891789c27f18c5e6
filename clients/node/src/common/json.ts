/** JavaScript's values as JSON. */

import { safeToLog } from './safe-to-log.js';

const INEXPRESSIBLE = 'NaN, an infinity, a Map, a Set, an ArrayBuffer or a promise';

/** JSON.stringify turns NaN into null, and a Map, a Set or a promise into {}, without a word. */
export function jsonOf(name: string, document: unknown): string {
  if (document === undefined || typeof document === 'function') {
    throw safeToLog(new TypeError(`${name} is ${typeof document}`));
  }
  return JSON.stringify(document, (_, value: unknown) => {
    if (isInexpressible(value)) {
      throw safeToLog(new TypeError(`${name} holds ${INEXPRESSIBLE}: not JSON`));
    }
    if (typeof value === 'bigint') {
      throw safeToLog(new TypeError(`${name} holds a bigint, which JSON lacks: convert it with String`));
    }
    return value;
  });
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

/** Whether it is an instance of a class that has any. */
export function hasGetters(instance: object): boolean {
  const prototype = Object.getPrototypeOf(instance) as object | null;
  if (prototype === null || prototype === Object.prototype) {
    return false;
  }
  const members = Object.entries(Object.getOwnPropertyDescriptors(prototype));
  return members.some(([name, member]) => name !== '__proto__' && 'get' in member) || hasGetters(prototype);
}

function isInexpressible(value: unknown): boolean {
  if (typeof value === 'number') {
    return !Number.isFinite(value);
  }
  return (
    value instanceof Map ||
    value instanceof Set ||
    value instanceof ArrayBuffer ||
    typeof (value as Promise<unknown> | null)?.then === 'function'
  );
}
