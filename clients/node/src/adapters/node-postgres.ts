import type { Pool, PoolClient } from 'pg';
import type { Database } from '../transactions/database.js';

/**
 * Adapts a pool of node-postgres for {@link createIdem}. Callbacks then get a `PoolClient` with an open transaction,
 * which they must not release.
 *
 * @param pool - The service's pool. Give it a `connectionTimeoutMillis`, or a request can wait for ever for a
 *   connection.
 * @returns The argument `database` of `createIdem`.
 *
 * @example
 * ```ts
 * import pg from 'pg';
 * import { createIdem, fromPg } from 'pg-idem';
 *
 * export const idem = createIdem(fromPg(new pg.Pool({ connectionTimeoutMillis: 5000 })));
 * ```
 *
 * @category Setup
 */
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
        broken = await client.query('ROLLBACK').then(
          () => false,
          () => true,
        );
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
