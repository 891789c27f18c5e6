/**
 * The node-postgres connection under a transaction.  An ORM hides what happens on it: its statements, the server's
 * warnings, whether COMMIT committed, and silence.
 */

import type { EventEmitter } from 'node:events';
import type { Pool, PoolClient } from 'pg';
import type { Logger } from '../common/policy.js';
import type { ReplaceClient } from './database.js';
import { Watchdog } from './watchdog.js';

/** One use of a client, until its release. */
export class BorrowedConnection {
  readonly watchdog: Watchdog;
  /** Sees each statement before it is sent, and throws to refuse it. */
  admit: ((text: string) => void) | undefined;
  /** Is told when the server has left the transaction, before the next statement is sent. */
  onIdle: (() => void) | undefined;

  /** The tag of the last statement that completed.  A COMMIT that rolls back has the tag ROLLBACK. */
  lastCommand = '';
  commits = 0;
  /** Whether a wait for the standby was cancelled, which the server reports by a mere warning. */
  missedStandby = false;
  /** The first error that the client has emitted: why its session ended. */
  lostBy: unknown;
  /** For each SQLSTATE, the server's function that has raised it last. */
  readonly routines = new Map<string, string>();
  reusable = true;
  released = false;

  readonly #pooled: PoolClient;
  readonly #original: Pick<PoolClient, 'query' | 'release'>;
  readonly #guarded: object;
  #inTransaction = true;

  constructor(pool: Pool, pooled: PoolClient, logger: Logger) {
    this.#pooled = pooled;
    this.#original = { query: Reflect.get(pooled, 'query'), release: Reflect.get(pooled, 'release') };
    this.#guarded = {
      query: (...parameters: unknown[]) => this.#query(parameters),
      release: (error?: Error | boolean) => { this.release(error); },
    };
    Object.assign(pooled, this.#guarded);
    this.watchdog = new Watchdog(pool, pooled, () => {
      logger.warn('idem: the database is silent; closing the connection');
      this.abort();
    });
    this.#listen('prependListener');   // before the client, which would send its next statement
  }

  /**
   * The handle, such that it is of no use once the client is back in the pool.  Prisma, Kysely and TypeORM see to that
   * themselves, but node-postgres and Drizzle would send a late statement in another request's transaction.
   */
  confine<Tx>(handle: Tx, replaceClient: ReplaceClient): Tx {
    const client = withMembers(this.#pooled, { ...this.#guarded });
    replaceClient(handle, this.#pooled, client);
    return handle === this.#pooled ? client as Tx : handle;
  }

  release(error?: Error | boolean): void {
    if (!this.released) {
      this.released = true;
      this.watchdog.stop();
      this.#listen('off');
      Object.assign(this.#pooled, this.#original);
      this.#pooled.release(error || !this.reusable || this.#inTransaction);   // true closes the connection
    }
  }

  /** Makes the pending statement, and all later ones, fail at once. */
  abort(): void {
    if (!this.released) {
      this.reusable = false;
      this.#pooled.connection.stream.destroy();
    }
  }

  #query(parameters: unknown[]): unknown {
    const [statement] = parameters as [string | { text?: string; submit?: unknown }];
    try {
      this.admit?.(typeof statement === 'string' ? statement : statement.text ?? '');
    } catch (error) {
      const callback = parameters.at(-1);
      if (typeof callback === 'function') {
        process.nextTick(callback, error);
        return undefined;
      }
      if (typeof statement === 'object' && statement.submit) {   // a cursor or a stream, which is no promise
        throw error;
      }
      return Promise.reject(error as Error);
    }
    return Reflect.apply(this.#original.query, this.#pooled, parameters);
  }

  #listen(method: 'prependListener' | 'off'): void {
    (this.#pooled as EventEmitter)[method]('error', this.#onError);
    this.#pooled.connection[method]('errorMessage', this.#onServerError);
    this.#pooled.connection[method]('notice', this.#onNotice);
    this.#pooled.connection[method]('commandComplete', this.#onCommand);
    this.#pooled.connection[method]('readyForQuery', this.#onReady);
  }

  readonly #onError = (error: unknown): void => {
    this.lostBy ??= error;
  };

  readonly #onServerError = ({ code = '', routine = '' }: { code?: string; routine?: string }): void => {
    this.routines.set(code, routine);
  };

  readonly #onNotice = ({ routine }: { routine?: string }): void => {
    this.missedStandby ||= routine === 'SyncRepWaitForLSN';
  };

  readonly #onCommand = ({ text }: { text: string }): void => {
    this.lastCommand = text;
    this.commits += text === 'COMMIT' ? 1 : 0;
  };

  readonly #onReady = ({ status }: { status: string }): void => {
    this.#inTransaction = status !== 'I';
    this.watchdog.answered();
    if (!this.#inTransaction) {
      this.onIdle?.();
    }
  };
}

/** The target, but with these members in place of its own. */
function withMembers<Target extends object>(target: Target, members: object): Target {
  const owner = (name: string | symbol): object => Object.hasOwn(members, name) ? members : target;
  return new Proxy(target, {
    get: (_, name): unknown => Reflect.get(owner(name), name),
    set: (_, name, value) => Reflect.set(owner(name), name, value),
  });
}
