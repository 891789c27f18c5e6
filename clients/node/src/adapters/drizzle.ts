/** Drizzle is used through a Database of the application's own, so its transactions are recognized by their shape. */

import type { ReplaceClient } from '../transactions/database.js';

/** Drizzle's entityKind, a static member of each of its classes. */
const ENTITY_KIND = Symbol.for('drizzle:entityKind');

export const replaceDrizzleClient: ReplaceClient = (handle, pooled, guarded, policy) => {
  const { session, constructor } = (handle ?? {}) as { session?: { client?: unknown }; constructor?: object };
  if (session?.client === pooled) {
    session.client = guarded;
  } else if (typeof constructor === 'function' && ENTITY_KIND in constructor) {
    policy.guardIsOff(
      'this version of Drizzle lacks session.client',
      "a statement that is sent after its transaction has ended may run in another request's",
    );
  }
};
