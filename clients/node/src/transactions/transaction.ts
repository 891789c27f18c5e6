/** Transactions that really commit, on top of an adapter's. */

import { Checkout } from './checkout.js';
import type { Database } from './database.js';
import {
  CONTENTION, ENVIRONMENT, isRefusedLogin, isStale, type Logger, LostInCallback, messageOf, Misuse, Policy, SHUTDOWN,
  sqlstateOf, StaleStatement, TIMEOUT,
} from '../common/faults.js';
import { Guard } from './guard.js';
import { own } from '../common/own-errors.js';
import { isNative, observe, type Scope, scopes } from './pool.js';
import { explainMissingFunction } from '../common/report.js';
import { Unavailable } from '../common/response.js';

const ABORTED = '25P02';
const SECOND_CONNECTION = "a callback took a second connection from the pool, and so works outside idem's transaction: "
  + 'pass tx to the code that it calls, or use another pool for a separate transaction';

/** Read along with the first statement, which saves a round trip.  It also lets the warnings of COMMIT through. */
const IDENTITY = `pg_current_xact_id_if_assigned()::text AS xid, pg_backend_pid()::text AS pid,
  CASE current_setting('client_min_messages') WHEN 'error' THEN set_config('client_min_messages', 'warning', true) END`;

interface Identity {
  xid: string | null;
  pid: string;
}

/** Runs a tagged template.  Every value and every result column is text, so no setting or type parser changes it. */
export type Sql = <Row>(strings: TemplateStringsArray, ...values: (string | null)[]) => Promise<Row[]>;

export function only<Row>(rows: Row[]): Row {
  const [row] = rows;
  if (row === undefined) {
    throw new Misuse("the adapter's query must return the rows");
  }
  return row;
}

export class Transactions<Tx> {
  readonly policy: Policy;
  readonly logger: Logger;
  readonly #database: Database<Tx>;
  readonly #checkouts = new Set<Checkout>();
  #open = new Set<Tx>();

  constructor(database: Database<Tx>, policy: Policy) {
    if (typeof database.transaction !== 'function' || typeof database.pool?.totalCount !== 'number') {
      throw new Misuse('createIdem needs fromPg(pool), fromPrisma(prisma, pool) or a Database of your own');
    }
    if (isNative(database.pool)) {
      throw new Misuse('pg-native is not supported: use new pg.Pool(), not new pg.native.Pool()');
    }
    this.policy = policy;
    this.logger = policy.logger;
    this.#database = database;
    observe(database.pool, policy.logger);
  }

  /** Resolves only after a COMMIT that has succeeded.  A fault that a retry may cure becomes Unavailable. */
  async run<T>(body: (tx: Transaction<Tx>) => Promise<T>): Promise<T> {
    let checkout: Checkout | undefined;
    let tx: Transaction<Tx> | undefined;
    const scope: Scope = {
      borrow: async (pool, connect) => {
        if (pool !== this.#database.pool) {
          return connect();
        }
        if (!tx) {
          const client = await connect();
          checkout = new Checkout(pool, client, this.logger);
          this.#checkouts.add(checkout);
          return client;
        }
        if (tx.running) {
          tx.guard.objectTo(SECOND_CONNECTION);
        }
        return connect();
      },
    };
    try {
      const result = await scopes.run(scope, () => this.#database.transaction(async (given) => {
        if (!checkout) {
          throw new Misuse("the transaction is nested in another, or its connection is not from the Database's pool");
        }
        const handle = checkout.confine(given);
        tx = new Transaction(handle, this.sqlIn(handle), checkout, scope, new Guard(checkout, this.policy));
        this.#open.add(handle);
        try {
          return await tx.run(body);
        } finally {
          this.#open.delete(handle);
        }
      }));
      tx?.requireCommitted();
      return result;
    } catch (error) {
      checkout?.release();   // Drizzle does not if BEGIN fails
      if (this.#database.pool.ending) {
        throw new Misuse('the pool was ended', { cause: error });
      }
      // After a failure of the body, an ORM may report that of its ROLLBACK.
      throw tx?.failure ? tx.failure.error : tx?.guard.misuse ?? ofDriver(error);
    } finally {
      if (checkout) {
        this.#checkouts.delete(checkout);
      }
    }
  }

  strictCopy(): Transactions<Tx> {
    const copy = new Transactions(this.#database, new Policy(this.logger, true, this.policy.onError));
    copy.#open = this.#open;
    return copy;
  }

  /** Makes the transactions that are under way fail. */
  abandon(): void {
    this.#checkouts.forEach((checkout) => { checkout.close(); });
  }

  sqlIn(handle: Tx): Sql {
    return async <Row>(strings: TemplateStringsArray, ...values: (string | null)[]) =>
      await this.#database.query(handle, strings, values).then(null, explainMissingFunction) as Row[];
  }

  /** Whether handle is one of the package's own transactions. */
  isOpen(handle: Tx): boolean {
    return this.#open.has(handle);
  }
}

export class Transaction<Tx> {
  running = true;
  failure: { error: unknown } | undefined;
  /** Whether a callback has committed, in a way that could not be refused. */
  committedEarly = false;

  #xid: string | null = null;
  readonly #commitsBefore: number;

  constructor(
    private readonly handle: Tx,
    private readonly send: Sql,
    private readonly checkout: Checkout,
    private readonly scope: Scope,
    readonly guard: Guard,
  ) {
    this.#commitsBefore = checkout.commits;
  }

  readonly sql: Sql = async <Row>(strings: TemplateStringsArray, ...values: (string | null)[]) => {
    if (this.#xid !== null || !strings[0]?.trimStart().startsWith('SELECT')) {
      return this.send<Row>(strings, ...values);
    }
    const rows = await this.send<Row & Identity>(identified(strings), ...values);
    if (rows[0]) {
      this.#xid = rows[0].xid;
      this.checkout.watchdog.pid = Number(rows[0].pid);
    }
    return rows;
  };

  async run<T>(body: (tx: this) => Promise<T>): Promise<T> {
    try {
      return await body(this);
    } catch (error) {
      this.running = false;
      this.failure = { error: await this.#explain(error) };
      throw this.failure.error;
    } finally {
      this.running = false;
    }
  }

  /** Runs one of the application's callbacks, which must leave the transaction open. */
  async call<Rest extends unknown[], T>(callback: (tx: Tx, ...rest: Rest) => T, ...rest: Rest): Promise<Awaited<T>> {
    const result = await this.#call(callback, ...rest);
    await this.#verify();
    return result;
  }

  async callEach<Item>(callback: (tx: Tx, item: Item) => unknown, items: Item[]): Promise<void> {
    for (const item of items) {
      await this.#call(callback, item);
    }
    await this.#verify();
  }

  async #call<Rest extends unknown[], T>(callback: (tx: Tx, ...rest: Rest) => T, ...rest: Rest): Promise<Awaited<T>> {
    const result = await this.guard.run(this.scope, () => callback(this.handle, ...rest));
    if (typeof (result as { execute?: unknown } | null | undefined)?.execute === 'function') {
      throw new Misuse('a callback returned a query that it did not execute');
    }
    return result;
  }

  async #verify(): Promise<void> {
    // It fails if the callback hid an error, or lost the session.
    const { xid } = only(await this.send<Identity>(identified(['SELECT'])));
    if (xid !== this.#xid) {
      throw own(new Error('a callback rolled back'));
    }
    this.guard.active = false;
  }

  /** Commits, and begins another transaction without a new wait for the pool. */
  async commitAndChain(): Promise<void> {
    await this.send`COMMIT AND CHAIN`;
    this.requireCommitted();
    this.#xid = null;
  }

  requireCommitted(): void {
    if (this.checkout.missedStandby) {
      throw new Unavailable('the standby may lack this commit');
    }
    if (this.checkout.lastCommand !== 'COMMIT') {
      throw new NotCommitted('the transaction did not commit: await every statement of a callback');
    }
  }

  /** What to throw for an error within the transaction. */
  async #explain(cause: unknown): Promise<unknown> {
    const { checkout, guard } = this;
    const state = sqlstateOf(cause);
    this.committedEarly = guard.active && checkout.commits > this.#commitsBefore;
    if (this.committedEarly) {
      return new Misuse('a callback ran COMMIT, so a part of its work is stored: use a savepoint', { cause });
    }
    if (guard.misuse) {
      return guard.misuse;
    }
    if (state === ABORTED) {
      return own(new Error('a callback caught a database error: use ON CONFLICT or a savepoint', { cause }));
    }
    if (state) {
      const stale = isStale(cause, checkout.routines);
      // After an error of the environment, the server may be a standby.
      checkout.reusable &&= !ENVIRONMENT.test(state) && !stale;
      return ofServer(cause, stale);
    }
    if (messageOf(cause) === 'Query read timeout') {
      checkout.close();   // every further statement would wait as long
    }
    if (guard.endedBy === 'callback' || await this.#isOpen()) {
      return cause;
    }
    const blameless = !guard.active || SHUTDOWN.test(sqlstateOf(checkout.lostBy));
    return new (blameless ? Unavailable : LostInCallback)('the transaction was lost', { cause });
  }

  /** The client may not have noticed yet that its session has ended. */
  #isOpen(): Promise<boolean> {
    return this.send`SELECT 1`.then(() => true, (error: unknown) => sqlstateOf(error) === ABORTED);
  }
}

class NotCommitted extends Error {}

function identified(strings: readonly string[]): TemplateStringsArray {
  const parts = strings.map((part, index) => [
    index === 0 ? `SELECT statement.*, ${IDENTITY} FROM (` : '',
    part,
    index === strings.length - 1 ? ') AS statement' : '',
  ].join(''));
  return Object.assign(parts, { raw: parts });
}

function ofServer(error: unknown, stale = isStale(error)): unknown {
  const state = sqlstateOf(error);
  const mayPass = stale || [CONTENTION, ENVIRONMENT, TIMEOUT].some((states) => states.test(state));
  if (!mayPass || error instanceof Unavailable) {
    return error;
  }
  return new (stale ? StaleStatement : Unavailable)(`SQLSTATE ${state}`, { cause: error });
}

/** What to throw for an error of connecting, BEGIN or COMMIT. */
function ofDriver(error: unknown): unknown {
  if (error instanceof Unavailable || error instanceof NotCommitted || error instanceof Misuse) {
    return error;
  }
  if (error instanceof TypeError || error instanceof ReferenceError || isRefusedLogin(error)) {
    return new Misuse(`no transaction could be run: ${messageOf(error)}`, { cause: error });
  }
  return sqlstateOf(error) ? ofServer(error) : new Unavailable(messageOf(error) || 'no connection', { cause: error });
}
