/**
 * Prisma gathers the queries of one tick in a loader, and sends them all in the async context of the first.  A query
 * of one request would then look like a second connection of another request's callback.
 */

import { type Scope, scopes } from '../transactions/pool.js';

interface Loader {
  readonly options: unknown;
  request(query: unknown): Promise<unknown>;
}

interface Internals {
  _requestHandler?: { dataloader?: Partial<Loader> };
}

/** Gives each scope a loader of its own.  A client shares its handler with its extensions and transactions. */
export function separateLoaders(prisma: object): void {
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
