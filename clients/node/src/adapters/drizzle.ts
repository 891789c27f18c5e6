/** Drizzle is used through a Database of the application's own, so its transactions are recognized by their shape. */

import type { ReplaceClient } from '../transactions/database.js';

export const replaceDrizzleClient: ReplaceClient = (handle, pooled, guarded) => {
  const { session } = (handle ?? {}) as { session?: { client?: unknown } };
  if (session?.client === pooled) {
    session.client = guarded;
  }
};
