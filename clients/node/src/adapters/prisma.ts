import type { Pool } from 'pg';
import { Misuse } from '../common/faults.js';
import type { Database } from '../transactions/database.js';

interface PrismaTransaction {
  $queryRaw(strings: TemplateStringsArray, ...values: unknown[]): PromiseLike<unknown>;
}

interface PrismaClient<Tx> {
  $transaction<T>(body: (tx: Tx) => Promise<T>): Promise<T>;
}

/** For Prisma 7, with the pool that its PrismaPg adapter was given.  Callbacks get an interactive transaction. */
export function fromPrisma<Tx extends PrismaTransaction>(prisma: PrismaClient<Tx>, pool: Pool): Database<Tx> {
  if (isPrisma8(prisma)) {
    throw new Misuse('the argument prisma of fromPrisma must be a PrismaClient of Prisma 7: '
      + 'for Prisma 8, pass createIdem the Database that the README of pg-idem lists under "Prisma 8"');
  }
  return {
    pool,
    transaction: (body) => prisma.$transaction(body),
    query: (tx, strings, values) => tx.$queryRaw(strings, ...values) as PromiseLike<unknown[]>,
  };
}

function isPrisma8(client: { $transaction?: unknown; transaction?: unknown } | undefined): boolean {
  return client?.$transaction === undefined && typeof client?.transaction === 'function';
}
