/** What the package needs of a database library. */

import type { Pool, PoolClient } from 'pg';
import type { Policy } from '../common/policy.js';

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
