/** What the package needs of a database library, and the adapters that come with it. */

import type { Pool, PoolClient } from 'pg';

export interface Database<Tx> {
  /** The node-postgres pool from which transaction borrows its connection. */
  readonly pool: Pool;

  /** Runs body in a new transaction, and commits.  If body rejects, it rolls back. */
  transaction<T>(body: (tx: Tx) => Promise<T>): Promise<T>;

  /** Runs a statement, which is given like a tagged template, and returns its rows as objects. */
  query(tx: Tx, strings: TemplateStringsArray, values: (string | null)[]): PromiseLike<readonly unknown[]>;
}

/** For node-postgres.  Callbacks get a client of the pool. */
export function fromPg(pool: Pool): Database<PoolClient> {
  return {
    pool,

    async transaction(body) {
      const client = await pool.connect();
      let broken = false;
      try {
        await client.query('BEGIN');
        const result = await body(client);
        await client.query('COMMIT');
        return result;
      } catch (error) {
        broken = await client.query('ROLLBACK').then(() => false, () => true);
        throw error;
      } finally {
        client.release(broken);
      }
    },

    async query(client, strings, values) {
      const text = strings.reduce((before, after, index) => `${before}$${String(index)}${after}`);
      const { rows } = await client.query<Record<string, unknown>>(text, values);
      return rows;
    },
  };
}

interface PrismaTransaction {
  $queryRaw(strings: TemplateStringsArray, ...values: unknown[]): PromiseLike<unknown>;
}

interface PrismaClient<Tx> {
  $transaction<T>(body: (tx: Tx) => Promise<T>): Promise<T>;
}

/** For Prisma, with the pool that its PrismaPg adapter was given.  Callbacks get an interactive transaction. */
export function fromPrisma<Tx extends PrismaTransaction>(prisma: PrismaClient<Tx>, pool: Pool): Database<Tx> {
  return {
    pool,
    transaction: (body) => prisma.$transaction(body),
    query: (tx, strings, values) => tx.$queryRaw(strings, ...values) as PromiseLike<unknown[]>,
  };
}
