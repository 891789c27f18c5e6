import type { Pool } from 'pg';
import type { Database } from '../transactions/database.js';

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
