/** What the package needs of a database library. */

import type { Pool, PoolClient } from 'pg';
import { Misuse } from '../common/faults.js';
import type { Policy } from '../common/policy.js';
import { isNative } from './driver.js';

export interface Database<Tx> {
  /** The node-postgres pool from which transaction borrows its connection. */
  readonly pool: Pool;

  /** Runs body in a new transaction, and commits.  If body rejects, it rolls back. */
  transaction<T>(body: (tx: Tx) => Promise<T>): Promise<T>;

  /** Runs a statement, which is given like a tagged template, and returns its rows as objects. */
  query(tx: Tx, strings: TemplateStringsArray, values: (string | null)[]): PromiseLike<readonly unknown[]>;
}

/**
 * For a library whose transaction goes on using its client after the release.  Makes handle send its statements to
 * guarded, which refuses them from then on, in place of pooled.
 */
export type ReplaceClient = (handle: unknown, pooled: PoolClient, guarded: PoolClient, policy: Policy) => void;

export function requireDatabase(database: Partial<Database<unknown>> | undefined): void {
  if (typeof database?.transaction !== 'function' || database.pool === undefined) {
    throw new Misuse('the argument database of createIdem must be fromPg(pool), fromPrisma(prisma, pool) '
      + "or your own { pool, transaction, query }, not a pool or an ORM's client");
  }
  if (typeof database.pool?.totalCount !== 'number') {
    throw new Misuse('the pool of fromPg, fromPrisma or your own Database must be a pg.Pool, not a client or a URL');
  }
  if (isNative(database.pool)) {
    throw new Misuse('pg-native is not supported: use new pg.Pool(), not new pg.native.Pool()');
  }
}
