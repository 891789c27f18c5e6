// Shares one transaction between a wrapper and the services that its handler calls. Both wrappers need this file.

import { AsyncLocalStorage } from 'node:async_hooks';
import { createHash } from 'node:crypto';
import pg from 'pg';
import { BadRequest, createIdem, fromPg, type Id, type Key, type NewResponse, Unavailable } from 'pg-idem';

export const pool = new pg.Pool({ connectionTimeoutMillis: 5000 });
export const idem = createIdem(fromPg(pool));

const transaction = new AsyncLocalStorage<pg.PoolClient>();
export const db = () => transaction.getStore() ?? pool;

export function emit(topic: string, key: Id, eventType: string, payload: unknown) {
  const tx = transaction.getStore();
  if (!tx) throw new Error('an event needs the transaction of a wrapper');
  return idem.emit(tx, topic, key, eventType, payload);
}

interface Incoming {
  principal: Id | undefined;
  key: Key;
  method: string;
  path: string;
  body: Uint8Array;
}

export async function runOnce(operation: string, request: Incoming, handle: () => Promise<NewResponse>) {
  const { principal, key, method, path, body } = request;
  if (principal === undefined) throw new Error(`${operation} needs an authenticated user`);
  const requestHash = createHash('sha256').update(`${method} ${path}\n`).update(body).digest();
  try {
    return await idem.once(operation, principal, key, null, (tx) => transaction.run(tx, handle), { requestHash });
  } catch (error) {
    if (error instanceof BadRequest || error instanceof Unavailable) return error.response; // a 400 or a 503
    throw error;
  }
}
