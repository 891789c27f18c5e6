import type { Pool } from 'pg';
import { Misuse } from '../common/faults.js';
import type { Database } from '../transactions/database.js';
import { type Scope, scopes } from '../transactions/pool.js';

/** What the package needs of an interactive transaction. */
interface PrismaTransaction {
  $queryRaw(strings: TemplateStringsArray, ...values: unknown[]): PromiseLike<unknown>;
}

/** What the package needs of a `PrismaClient`. */
interface PrismaClient<Tx> {
  $transaction<T>(body: (tx: Tx) => Promise<T>): Promise<T>;
}

interface Loader {
  readonly options: unknown;
  request(query: unknown): Promise<unknown>;
}

interface Internals {
  _requestHandler?: { dataloader?: Partial<Loader> };
}

/**
 * Adapts a client of Prisma 7 for {@link createIdem}. Callbacks then get an interactive transaction.
 *
 * By default, Prisma waits 2 seconds for a connection, and ends a transaction after 5 seconds. A request gets
 * {@link Unavailable} in both cases. The client's `transactionOptions` changes these limits.
 *
 * Prisma's usual extension for row-level security moves each query into a transaction of its own, which a retry would
 * repeat, so such a query fails with a {@link Misuse}. Pass the client without that extension here, and begin each
 * callback with `` await tx.$executeRaw`SELECT set_config('app.tenant', ${tenant}, true)` ``.
 *
 * @typeParam Tx - The client's interactive transaction, which is inferred.
 * @param prisma - The `PrismaClient`, which may have extensions.
 * @param pool - The pool that the client's `PrismaPg` adapter was given.
 * @returns The argument `database` of `createIdem`.
 * @throws A {@link Misuse} for a client of Prisma 8, which needs the example under "Prisma 8" in the README.
 *
 * @example
 * ```ts
 * import { PrismaPg } from '@prisma/adapter-pg';
 * import { PrismaClient } from '@prisma/client';
 * import pg from 'pg';
 * import { createIdem, fromPrisma } from 'pg-idem';
 *
 * const pool = new pg.Pool();
 * const prisma = new PrismaClient({ adapter: new PrismaPg(pool) });
 * export const idem = createIdem(fromPrisma(prisma, pool));
 * ```
 *
 * @category Setup
 */
export function fromPrisma<Tx extends PrismaTransaction>(prisma: PrismaClient<Tx>, pool: Pool): Database<Tx> {
  if (isPrisma8(prisma)) {
    throw new Misuse(
      'the argument prisma of fromPrisma must be a PrismaClient of Prisma 7: ' +
        'for Prisma 8, pass createIdem the Database that the README of pg-idem lists under "Prisma 8"',
    );
  }
  separateLoaders(prisma);
  return {
    pool,
    transaction: (body) => prisma.$transaction(body),
    query: (tx, strings, values) => tx.$queryRaw(strings, ...values) as PromiseLike<unknown[]>,
  };
}

function isPrisma8(client: { $transaction?: unknown; transaction?: unknown } | undefined): boolean {
  return client?.$transaction === undefined && typeof client?.transaction === 'function';
}

/**
 * Prisma gathers the queries of one tick in a loader, and sends them all in the async context of the first.  A query
 * of one request would then look like a second connection of another's callback, so each scope gets its own loader.
 * A client shares the handler with its extensions and transactions.
 */
function separateLoaders(prisma: object): void {
  const handler = (prisma as Internals | undefined)?._requestHandler;
  const shared = handler?.dataloader;
  if (!handler || !isOfPrisma(shared)) {
    return;
  }
  const PrismaLoader = shared.constructor as new (options: unknown) => Loader;
  const loaders = new WeakMap<Scope, Loader>();

  function loaderOf(scope: Scope, options: unknown): Loader {
    const loader = loaders.get(scope) ?? new PrismaLoader(options);
    loaders.set(scope, loader);
    return loader;
  }

  handler.dataloader = {
    request(query) {
      const scope = scopes.getStore();
      return (scope ? loaderOf(scope, shared.options) : shared).request(query);
    },
  };
}

/** Our replacement has no options, so a client that is adapted twice keeps it. */
function isOfPrisma(loader: Partial<Loader> | undefined): loader is Loader {
  return typeof loader?.request === 'function' && loader.options !== undefined;
}
