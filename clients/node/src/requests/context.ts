/** A call's context as the JSON that is stored, from which the callbacks get it. */

import { isObject, Misuse } from '../common/faults.js';
import { jsonbOf } from '../common/json.js';

export function contextJsonOf(context: object): string {
  const json = jsonbOf('context', context, requireWhole);
  if (!json.startsWith('{') || 'call_key' in context) {
    throw new TypeError('context must be an object, without the member call_key');
  }
  return json;
}

/** JSON leaves out the getters that an instance has from its classes.  None is called, since it may throw. */
function requireWhole(value: unknown): void {
  if (!isObject(value)) {
    return;
  }
  for (const prototype of prototypesOf(value)) {
    for (const [name, member] of Object.entries(Object.getOwnPropertyDescriptors(prototype))) {
      if (name !== '__proto__' && 'get' in member && !Object.prototype.propertyIsEnumerable.call(value, name)) {
        throw new Misuse(
          `JSON leaves out the getter ${prototype.constructor?.name ?? ''}.${name}, so the callbacks would not find ` +
            'it in the context: put what they need into a plain object, or give the class a toJSON',
        );
      }
    }
  }
}

function prototypesOf(instance: object): { constructor?: { name?: string } }[] {
  const prototype = Object.getPrototypeOf(instance) as object | null;
  if (prototype === null || prototype === Object.prototype || prototype === Array.prototype) {
    return [];
  }
  return [prototype, ...prototypesOf(prototype)];
}
