/** JavaScript's values as JSON. */

import { safeToLog } from './safe-to-log.js';

const INEXPRESSIBLE = 'NaN, an infinity, a Map, a Set, an ArrayBuffer or a promise';

/**
 * JSON.stringify turns NaN into null, and a Map, a Set or a promise into {}, without a word.  visit gets each value
 * that is written, after its toJSON.
 */
export function jsonOf(name: string, document: unknown, visit?: (value: unknown) => void): string {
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
    visit?.(value);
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

/** The getters that an instance has from its classes, as "Money.cents".  JSON leaves them out. */
export function gettersOf(instance: object): string[] {
  const prototype = Object.getPrototypeOf(instance) as { constructor?: { name?: string } } | null;
  if (prototype === null || prototype === Object.prototype || prototype === Array.prototype) {
    return [];
  }
  const getters = Object.entries(Object.getOwnPropertyDescriptors(prototype))
    .filter(([name, member]) => name !== '__proto__' && 'get' in member)
    .map(([name]) => `${prototype.constructor?.name ?? ''}.${name}`);
  return [...getters, ...gettersOf(prototype)];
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
