/** What you choose for your shop. */

import pg from 'pg';
import { createIdem, fromPg } from 'pg-idem';

export function required(name: 'IDEM_NAMESPACE' | 'STRIPE_API_KEY' | 'STRIPE_WEBHOOK_SECRET'): string {
  const value = process.env[name];
  if (!value) {
    throw new Error(`set ${name} in the environment`);
  }
  return value;
}

export const NAMESPACE = required('IDEM_NAMESPACE'); // give each environment and each database its own
export const TIMEOUT_MS = 10_000;

const pool = new pg.Pool({ connectionTimeoutMillis: 5000, allowExitOnIdle: true }); // or your own

export const database = fromPg(pool);
export const idem = createIdem(database);
