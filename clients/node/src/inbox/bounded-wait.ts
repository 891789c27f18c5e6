/** In consume, idem's own statements wait only briefly for another member, which may be frozen in its transaction. */

import { sqlstateOf } from '../common/faults.js';
import { Unavailable } from '../common/response.js';
import { enclosed, only, type Sql } from '../transactions/sql.js';
import type { Transactions } from '../transactions/transactions.js';

const WAIT_MS = 200;
const LOCK_TIMEOUT = '55P03';

// A select list is evaluated from left to right, so the effect has the application's timeout again.
const BOUND = `SELECT set_config('lock_timeout', '${String(WAIT_MS)}ms', true) AS bound,`;
const RESTORE = ", set_config('lock_timeout', own, true) AS restored FROM current_setting('lock_timeout') AS own";

export class LockedOut extends Unavailable {}

/** For statements that are a SELECT without FROM. */
export function bounded<Tx>(sql: Sql, finder?: Transactions<Tx>): Sql {
  return reportingLockout((strings, ...values) => sql(withTimeout(strings), ...values), sql, finder);
}

/** send runs a statement that has its bound.  With finder, one of its connections asks who holds the lock. */
export function reportingLockout<Tx>(send: Sql, sql: Sql, finder?: Transactions<Tx>): Sql {
  return async <Row>(strings: TemplateStringsArray, ...values: (string | null)[]) => {
    let blockers = '';
    let timer: NodeJS.Timeout | undefined;
    if (finder) {
      const { waiter } = only(await sql<{ waiter: string }>`SELECT pg_backend_pid()::text AS waiter`);
      timer = setTimeout(
        () =>
          void blockersOf(waiter, finder).then((pids) => {
            blockers = pids;
          }),
        WAIT_MS / 4,
      );
    }
    try {
      return await send<Row>(strings, ...values);
    } catch (cause) {
      if (sqlstateOf(cause) === LOCK_TIMEOUT) {
        throw new LockedOut(`waits for another transaction${blockers && ` (pid ${blockers})`}`, { cause });
      }
      throw cause;
    } finally {
      clearTimeout(timer);
    }
  };
}

function withTimeout([first = '', ...others]: readonly string[]): TemplateStringsArray {
  return enclosed(BOUND, [first.replace('SELECT', ''), ...others], RESTORE);
}

async function blockersOf<Tx>(waiter: string, finder: Transactions<Tx>): Promise<string> {
  try {
    return only(
      await finder.run(
        ({ sql }) => sql<{ pids: string }>`
      SELECT array_to_string(pg_blocking_pids(${waiter}::text::integer), ', ') AS pids`,
      ),
    ).pids;
  } catch {
    return ''; // the wait is logged all the same
  }
}
