/** Tells for whom a pool's client is borrowed, which the pool's events don't. */

import { AsyncLocalStorage } from 'node:async_hooks';
import type { Pool, PoolClient } from 'pg';
import { nameOf } from '../common/faults.js';
import type { Logger } from '../common/policy.js';

/** What a transaction knows of the code that it has started. */
export interface Scope {
  /** Stands in for the connect of each observed pool. */
  readonly borrow: (pool: Pool, connect: () => Promise<PoolClient>) => Promise<PoolClient>;
}

type ConnectCallback = (error: unknown, client?: PoolClient, release?: PoolClient['release']) => void;

export const scopes = new AsyncLocalStorage<Scope | undefined>();
/** Is told when the pool gets a client back. */
export const releaseListeners = new WeakMap<PoolClient, () => void>();
const observed = new WeakSet<Pool>();

/** For what a callback may start, and whose send, respond and ask are no part of that callback. */
export function outsideCallback<T>(action: () => T): T {
  return scopes.run(undefined, action);
}

export function observe(pool: Pool, logger: Logger): void {
  if (observed.has(pool)) {
    return;
  }
  observed.add(pool);
  // Without a listener, a restart of the server ends the process.
  pool.on('error', (error) => {
    logger.warn(`idem: an idle connection was lost: ${nameOf(error)}`);
  });
  // Nor has a client one between the pool and its borrower, whose first query then rejects.
  pool.on('connect', (client) => client.on('error', () => undefined));
  pool.on('release', (_, client) => releaseListeners.get(client)?.());

  // TypeORM and pool.query pass a callback.
  const connect = pool.connect.bind(pool) as (callback?: ConnectCallback) => Promise<PoolClient>;
  pool.connect = ((callback?: ConnectCallback) => {
    const scope = scopes.getStore();
    if (!scope) {
      return connect(callback);
    }
    const borrowed = scope.borrow(pool, connect);
    if (!callback) {
      return borrowed;
    }
    return borrowed.then((client) => {
      callback(undefined, client, client.release.bind(client));
    }, callback);
  }) as Pool['connect'];
}
