/** Finishing the calls that were left open. */

import { type Duration, millisecondsOf } from '../common/duration.js';
import { classify, sqlstateOf } from '../common/faults.js';
import type { Sql } from '../transactions/sql.js';
import type { Transaction } from '../transactions/transaction.js';
import { type Attempt, attemptOf, type Attempts, isDefinite, type MaybeResult, ownerOf } from './attempt.js';
import type { RecordRow } from './record.js';

export interface RecoveryOptions {
  /** Once so much time has passed, no other record is begun. */
  budget?: Duration;
}

interface StaleRow extends RecordRow {
  run: 'true' | 'false';
}

/** It claims one record at a time, so that no lease runs out in a queue. */
export async function recover<Tx, Context, Result>(
  attempts: Attempts<Tx, Context, Result>, limit: number, budget: Duration | undefined,
): Promise<void> {
  const end = endOf(budget);
  const errors: unknown[] = [];
  let leftStale = 0;
  for (let count = 0; count < limit; count += 1) {
    const progress: { resourceId?: string; claimed?: true } = {};
    try {
      const outcome = await skipping(attempts, leftStale, () => attempts.begin(async (tx) => {
        const [row] = await claimStale(tx.sql, attempts.operation, 1);
        if (!row) {
          return { other: 'none left' };
        }
        progress.resourceId = row.resource;
        const attempt = await resume(attempts, tx, row);
        return attempt ? { attempt } : { other: 'unknown' };
      }));
      progress.claimed = true;
      if ('attempt' in outcome) {
        await attempts.finish(outcome.attempt, await attempts.send(outcome));
      } else if (outcome.other === 'none left') {
        break;
      }
    } catch (cause) {
      if (!progress.resourceId) {
        errors.push(cause);
        break;
      }
      errors.push(new Error(`resource ${progress.resourceId}`, { cause }));
      leftStale += progress.claimed ? 0 : 1;
    }
    if (performance.now() >= end) {
      break;
    }
  }
  if (errors.length > 0) {
    throw new AggregateError(errors, 'some records could not be recovered');
  }
}

export async function reconcile<Tx, Context, Result>(
  attempts: Attempts<Tx, Context, Result>, ask: (attempt: Attempt<Context>) => MaybeResult<Result>,
  budget: Duration | undefined,
): Promise<void> {
  const end = endOf(budget);
  const rows = await attempts.transactions.run(({ sql }) => sql<RecordRow>`
    SELECT principal_id AS principal, idempotency_key AS key, attempt::text, resource_id::text AS resource,
      context::text
    FROM idem_list_unknown(${attempts.operation}::text)`);
  const errors: unknown[] = [];
  // In their order, the same unanswered records would use up the budget each time.
  for (const attempt of (budget === undefined ? rows : shuffled(rows)).map(attemptOf<Context>)) {
    try {
      const result = await ask(attempt);
      if (isDefinite<Result>(result)) {
        await attempts.finish(attempt, { result });
      }
    } catch (cause) {   // the oldest record must not block the others for ever
      errors.push(new Error(`resource ${attempt.resourceId}`, { cause }));
      if (classify(cause) === 'transient') {
        break;          // the database is away, and each record would wait for it
      }
    }
    if (performance.now() >= end) {
      break;
    }
  }
  if (errors.length > 0) {
    throw new AggregateError(errors, 'some UNKNOWN records could not be settled');
  }
}

function endOf(budget: Duration | undefined): number {
  return budget === undefined ? Infinity : performance.now() + millisecondsOf('budget', budget);
}

function shuffled<Row>(rows: Row[]): Row[] {
  return rows.map((row) => ({ row, place: Math.random() })).sort((a, b) => a.place - b.place).map(({ row }) => row);
}

function claimStale(sql: Sql, operation: string, records: number): Promise<StaleRow[]> {
  return sql`
    SELECT run::text, principal_id AS principal, idempotency_key AS key, attempt::text, resource_id::text AS resource,
      context::text
    FROM idem_claim_stale(${operation}::text, ${String(records)}::text::integer)`;
}

/** A record whose claim was rolled back is the oldest again.  While another session locks it, it is skipped. */
function skipping<Tx, Context, Result, T>(
  { transactions, operation }: Attempts<Tx, Context, Result>, records: number, step: () => Promise<T>,
): Promise<T> {
  if (records === 0) {
    return step();
  }
  return transactions.run(async ({ sql }) => {
    await sql`SAVEPOINT skipping`;
    await claimStale(sql, operation, records);
    const outcome = await step();
    await sql`ROLLBACK TO skipping`;
    return outcome;
  });
}

/** The attempt that may repeat the call.  Without one, the record is UNKNOWN. */
async function resume<Tx, Context, Result>(
  attempts: Attempts<Tx, Context, Result>, tx: Transaction<Tx>, row: StaleRow,
): Promise<Attempt<Context> | undefined> {
  if (row.run !== 'true') {
    await attempts.callUnknown(tx, row.resource);
    return undefined;
  }
  const attempt = attemptOf<Context>(row);
  const owner = ownerOf(attempt);
  await tx.sql`SAVEPOINT mark_call`;
  try {
    await tx.sql`
      SELECT 1 FROM idem_before_call(${owner.principal}::text, ${owner.key}::text, ${owner.attempt}::text::bigint,
        ${attempts.timeout}::text::interval, ${attempts.dedupWindow}::text::interval)`;
    return attempt;
  } catch (error) {
    if (sqlstateOf(error) !== 'ID002') {
      throw error;
    }
    await tx.sql`ROLLBACK TO mark_call`;
    await attempts.markUnknown(tx, attempt, 'the call would end after dedupWindow');
    return undefined;
  }
}
