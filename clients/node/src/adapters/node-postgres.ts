import type { Pool, PoolClient } from 'pg';
import type { Database } from '../transactions/database.js';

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
