/** Finishing the calls that were left open. */

import { type Duration, millisecondsOf } from '../common/duration.js';
import { classify } from '../common/faults.js';
import { safeToLog } from '../common/safe-to-log.js';
import type { Sql } from '../transactions/sql.js';
import { attemptOf, type Attempts } from './attempt.js';
import type { Ask } from './call-options.js';
import { adviceForCopy, copyReason, hasCurrentSql } from './copy.js';
import type { RecordRow } from './record.js';
import { claimNext, makeCall, type Progress } from './stale.js';

/** It claims one record at a time, so that no lease runs out in a queue. */
export async function recover<Tx, Context, Result>(
  attempts: Attempts<Tx, Context, Result>, limit: number, budget: Duration | undefined,
): Promise<void> {
  const end = endOf(budget);
  const errors: unknown[] = [];
  let leftStale = 0;
  let isCurrent: boolean | undefined;

  /** recover runs on older SQL too.  It also makes calls in a copy, and only logs that. */
  async function lookOnce(sql: Sql): Promise<boolean> {
    if (isCurrent === undefined) {
      isCurrent = await hasCurrentSql(sql);
      const reason = isCurrent && await copyReason(sql);
      if (reason) {
        attempts.transactions.policy.warnOnce(`${attempts.operation} is recovered, although ${adviceForCopy(reason)}`);
      }
    }
    return true;
  }

  for (let count = 0; count < limit; count += 1) {
    const progress: Progress<Context> = {};
    const note = (cause: unknown): void => {
      errors.push(progress.resourceId ? errorOfResource(progress.resourceId, cause) : cause);
    };
    try {
      await claimNext(attempts, progress, leftStale, lookOnce);
    } catch (cause) {
      note(cause);
      if (!isCurrent) {
        delete progress.call;   // older SQL can't take its mark back
      }
      const mayBeCommitted = progress.call !== undefined && classify(cause) === 'transient';
      leftStale += progress.isCommitted || mayBeCommitted ? 0 : 1;
    }
    if (!progress.resourceId) {
      break;
    }
    if (progress.call) {
      await makeCall(attempts, progress.call, isCurrent === true).catch(note);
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
  attempts: Attempts<Tx, Context, Result>, ask: Ask<Context, Result>, budget: Duration | undefined,
  ending?: AbortSignal,
): Promise<void> {
  const end = endOf(budget);
  const rows = await attempts.transactions.run(({ sql }) => sql<RecordRow>`
    SELECT principal_id AS principal, idempotency_key AS key, attempt::text, resource_id::text AS resource,
      context::text
    FROM idem_list_unknown(${attempts.operation}::text)`);
  const errors: unknown[] = [];
  // In their order, the same unanswered records would use up the budget each time.
  for (const attempt of (budget === undefined ? rows : shuffled(rows)).map(attemptOf<Context>)) {
    if (ending?.aborted) {
      break;
    }
    try {
      const answer = attempts.answerOf(attempt, await ask(attempt));
      if ('result' in answer) {
        await attempts.finish(attempt, answer);
      }
    } catch (cause) {   // the oldest record must not block the others for ever
      errors.push(errorOfResource(attempt.resourceId, cause));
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

function errorOfResource(resourceId: string, cause: unknown): Error {
  return safeToLog(new Error(`resource ${resourceId}`, { cause }));
}

function endOf(budget: Duration | undefined): number {
  return budget === undefined ? Infinity : performance.now() + millisecondsOf('budget', budget);
}

function shuffled<Row>(rows: Row[]): Row[] {
  return rows.map((row) => ({ row, place: Math.random() })).sort((a, b) => a.place - b.place).map(({ row }) => row);
}
