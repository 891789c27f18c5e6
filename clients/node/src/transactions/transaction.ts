/** One open transaction: its statements, its callbacks, and what its errors mean. */

import {
  CONTENTION,
  ENVIRONMENT,
  isStale,
  LostInCallback,
  messageOf,
  Misuse,
  restoreRoutine,
  SHUTDOWN,
  sqlstateOf,
  StaleStatement,
  TIMEOUT,
} from '../common/faults.js';
import { Unavailable } from '../common/response.js';
import { safeToLog } from '../common/safe-to-log.js';
import type { BorrowedConnection } from './borrowed-connection.js';
import type { Guard } from './guard.js';
import type { Scope } from './pool.js';
import { enclosed, only, type Sql } from './sql.js';

const ABORTED = '25P02';

/** Lets the warnings of COMMIT through. */
const SHOW_WARNINGS = "set_config('client_min_messages', 'warning', true)";
const XID = 'pg_current_xact_id_if_assigned()::text AS xid';
/** Read along with a first statement whose function does not return it. */
const IDENTITY = `${XID}, pg_backend_pid()::text AS pid,
  CASE current_setting('client_min_messages') WHEN 'error' THEN ${SHOW_WARNINGS} END`;
const VERIFY = enclosed('SELECT ', [`${XID}, ${SHOW_WARNINGS}`], '');

interface Identity {
  xid: string | null;
  pid: string | number;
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
    private readonly connection: BorrowedConnection,
    private readonly scope: Scope,
    readonly guard: Guard,
  ) {
    this.#commitsBefore = connection.commits;
  }

  /** Null until it has written something. */
  get xid(): string | null {
    return this.#xid;
  }

  readonly sql: Sql = (strings, ...values) =>
    this.#xid === null && strings[0]?.trimStart().startsWith('SELECT')
      ? this.identified(withIdentity(strings), ...values)
      : this.send(strings, ...values);

  /** For a statement that returns xid and pid.  It also checks that a callback has left the transaction open. */
  readonly identified: Sql = async <Row>(strings: TemplateStringsArray, ...values: (string | null)[]) => {
    const rows = await this.connection.inspect(() => this.send<Row & Identity>(strings, ...values));
    if (rows[0]) {
      this.#identify(rows[0]);
    }
    return rows;
  };

  /** Like identified, for one row whose column answer has the rest as JSON.  Gives the columns and the members. */
  readonly ask: Sql = async <Row>(strings: TemplateStringsArray, ...values: (string | null)[]) => {
    const row = only(await this.connection.inspect(() => this.send<{ answer: string }>(strings, ...values)));
    const answer = { ...row, ...(JSON.parse(row.answer) as Row & Identity) };
    this.#identify(answer);
    return [answer];
  };

  #identify({ xid, pid }: Identity): void {
    this.#noteXid(xid);
    this.connection.watchdog.pid = Number(pid);
  }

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
    const result = await this.callUnverified(callback, ...rest);
    await this.#verify();
    return result;
  }

  async callEach<Item>(callback: (tx: Tx, item: Item) => unknown, items: Item[]): Promise<void> {
    for (const item of items) {
      await this.callUnverified(callback, item);
    }
    await this.#verify();
  }

  /** Unless the transaction is rolled back, ask has to follow. */
  async callUnverified<Rest extends unknown[], T>(
    callback: (tx: Tx, ...rest: Rest) => T,
    ...rest: Rest
  ): Promise<Awaited<T>> {
    const result = await this.guard.run(this.scope, () => callback(this.handle, ...rest));
    requireExecuted(result);
    return result;
  }

  async #verify(): Promise<void> {
    // It fails if the callback hid an error, or lost the session.
    this.#noteXid(only(await this.send<Pick<Identity, 'xid'>>(VERIFY)).xid);
  }

  #noteXid(xid: string | null): void {
    if (this.guard.active && xid !== this.#xid) {
      throw safeToLog(new Error('a callback rolled back'));
    }
    this.#xid = xid;
    this.guard.active = false;
  }

  /** Commits, and begins another transaction without a new wait for the pool. */
  async commitAndChain(): Promise<void> {
    await this.send`COMMIT AND CHAIN`;
    this.requireCommitted();
    this.#xid = null;
  }

  requireCommitted(): void {
    if (this.connection.missedStandby) {
      throw new Unavailable('the standby may lack this commit');
    }
    if (this.connection.seesCommands && this.connection.lastCommand !== 'COMMIT') {
      throw new NotCommitted('the transaction did not commit: await every statement of a callback');
    }
  }

  /** What to throw for an error within the transaction. */
  async #explain(cause: unknown): Promise<unknown> {
    const { connection, guard } = this;
    const state = sqlstateOf(cause);
    this.committedEarly = guard.active && connection.commits > this.#commitsBefore;
    if (this.committedEarly) {
      return new Misuse('a callback ran COMMIT, so a part of its work is stored: use a savepoint', { cause });
    }
    if (guard.misuse) {
      return guard.misuse;
    }
    if (state === ABORTED) {
      return safeToLog(new Error('a callback caught a database error: use ON CONFLICT or a savepoint', { cause }));
    }
    if (state) {
      restoreRoutine(cause, connection.routines);
      // After an error of the environment, the server may be a standby.
      connection.reusable &&= !ENVIRONMENT.test(state) && !isStale(cause);
      return ofServer(cause);
    }
    if (messageOf(cause) === 'Query read timeout') {
      connection.abort(); // every further statement would wait as long
    }
    if (guard.endedBy === 'callback' || (await this.#isOpen())) {
      return cause;
    }
    const blameless = !guard.active || SHUTDOWN.test(sqlstateOf(connection.lostBy));
    return new (blameless ? Unavailable : LostInCallback)('the transaction was lost', { cause });
  }

  /** The client may not have noticed yet that its session has ended. */
  #isOpen(): Promise<boolean> {
    return this.send`SELECT 1`.then(
      () => true,
      (error: unknown) => sqlstateOf(error) === ABORTED,
    );
  }
}

export class NotCommitted extends Error {}

export function requireExecuted(result: unknown): void {
  if (typeof (result as { execute?: unknown } | null | undefined)?.execute === 'function') {
    throw new Misuse('a callback returned a query that it did not execute');
  }
}

function withIdentity(strings: readonly string[]): TemplateStringsArray {
  return enclosed(`SELECT statement.*, ${IDENTITY} FROM (`, strings, ') AS statement');
}

/** What to throw for an error that has a SQLSTATE. */
export function ofServer(error: unknown): unknown {
  const stale = isStale(error);
  const state = sqlstateOf(error);
  const mayPass = stale || [CONTENTION, ENVIRONMENT, TIMEOUT].some((states) => states.test(state));
  if (!mayPass || error instanceof Unavailable) {
    return error;
  }
  return new (stale ? StaleStatement : Unavailable)(`SQLSTATE ${state}`, { cause: error });
}
