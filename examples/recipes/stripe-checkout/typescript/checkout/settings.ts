/** What you choose for your shop. */

import pg from 'pg';
import { createIdem, fromPg } from 'pg-idem';

export const NAMESPACE = 'payments/live'; // give each environment and each database its own
export const TIMEOUT_MS = 10_000;

const pool = new pg.Pool({ connectionTimeoutMillis: 5000, allowExitOnIdle: true }); // or your own

export const database = fromPg(pool);
export const idem = createIdem(database);
