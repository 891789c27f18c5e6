/** What the package needs of a database library. */

import type { Pool, PoolClient } from 'pg';
import { Misuse } from '../common/faults.js';
import type { Policy } from '../common/policy.js';
import { isNative } from './driver.js';

/**
 * Connects idem to a database library. {@link fromPg} and {@link fromPrisma} make one. Write your own for any other
 * library that borrows its connections from a `pg.Pool`, as in the examples. The README has one for Prisma 8.
 *
 * TypeORM makes the pool itself, so initialize its `DataSource` first. An injected repository works outside the
 * transaction, so write through `tx.withRepository(repository)`. In NestJS, inject the application's `DataSource`, and
 * call `createIdem` in a provider's constructor.
 *
 * @typeParam Tx - The database library's transaction, which callbacks get.
 *
 * @example Drizzle
 * ```ts
 * import { sql } from 'drizzle-orm';
 * import { drizzle } from 'drizzle-orm/node-postgres';
 * import pg from 'pg';
 * import { createIdem } from 'pg-idem';
 *
 * const pool = new pg.Pool();
 * const db = drizzle(pool);
 * export const idem = createIdem<Parameters<Parameters<typeof db.transaction>[0]>[0]>({
 *   pool,
 *   transaction: (body) => db.transaction(body),
 *   query: async (tx, strings, values) => (await tx.execute(sql(strings, ...values))).rows,
 * });
 * ```
 *
 * @example Kysely
 * ```ts
 * import { Kysely, PostgresDialect, sql, type Transaction } from 'kysely';
 * import pg from 'pg';
 * import { createIdem } from 'pg-idem';
 *
 * interface Tables { orders: { order_id: string } }
 *
 * const pool = new pg.Pool();
 * const db = new Kysely<Tables>({ dialect: new PostgresDialect({ pool }) });
 * export const idem = createIdem<Transaction<Tables>>({
 *   pool,
 *   transaction: (body) => db.transaction().execute(body),
 *   query: async (tx, strings, values) => (await sql(strings, ...values).execute(tx)).rows,
 * });
 * ```
 *
 * @example TypeORM
 * ```ts
 * import { createIdem } from 'pg-idem';
 * import { DataSource, type EntityManager } from 'typeorm';
 * import type { PostgresDriver } from 'typeorm/driver/postgres/PostgresDriver.js';
 * import { entities } from './entities.js';
 *
 * export const dataSource = await new DataSource({ type: 'postgres', entities }).initialize();
 * export const idem = createIdem<EntityManager>({
 *   pool: (dataSource.driver as PostgresDriver).master,
 *   transaction: (body) => dataSource.transaction(body),
 *   query: (tx, strings, values) => tx.query(strings.reduce((before, after, n) => `${before}$${n}${after}`), values),
 * });
 * ```
 *
 * @category Setup
 */
export interface Database<Tx> {
  /** The node-postgres pool from which `transaction` borrows its connection. */
  readonly pool: Pool;

  /**
   * Runs `body` in a new transaction, and commits. If `body` rejects, it rolls back and rejects too.
   *
   * @typeParam T - The result of `body`.
   * @param body - What to do in the transaction.
   * @returns The result of `body`, after the commit.
   */
  transaction<T>(body: (tx: Tx) => Promise<T>): Promise<T>;

  /**
   * Runs one of idem's statements in a transaction. The statement is given like a tagged template.
   *
   * @param tx - The transaction that `body` got, or the one that the application passed to `emit`, `schedule` or
   *   `cancel`.
   * @param strings - The parts of the statement's text, between which the parameters belong.
   * @param values - The parameters. Bind them, and never paste them into the text.
   * @returns The rows, as objects with a property for each column.
   */
  query(tx: Tx, strings: TemplateStringsArray, values: (string | null)[]): PromiseLike<readonly unknown[]>;
}

/**
 * For a library whose transaction goes on using its client after the release.  Makes handle send its statements to
 * guarded, which refuses them from then on, in place of pooled.
 */
export type ReplaceClient = (handle: unknown, pooled: PoolClient, guarded: PoolClient, policy: Policy) => void;

export const OTHER_DRIVERS =
  'postgres.js, Bun.SQL and PGlite borrow no connection from a pg.Pool, and so are not ' +
  'supported: see "Runtimes and drivers" in the README of pg-idem';

export function requireDatabase(database: Partial<Database<unknown>> | undefined): void {
  if (typeof database?.transaction !== 'function' || database.pool === undefined) {
    throw new Misuse(
      'the argument database of createIdem must be fromPg(pool), fromPrisma(prisma, pool) ' +
        `or your own { pool, transaction, query }, not a pool or an ORM's client. ${OTHER_DRIVERS}`,
    );
  }
  if (typeof database.pool?.totalCount !== 'number') {
    throw new Misuse(
      'the pool of fromPg, fromPrisma or your own Database must be a pg.Pool, not a client or a URL. ' + OTHER_DRIVERS,
    );
  }
  if (isNative(database.pool)) {
    throw new Misuse('pg-native is not supported: use new pg.Pool(), not new pg.native.Pool()');
  }
}
