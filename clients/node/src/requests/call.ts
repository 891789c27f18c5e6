/** The two transactions around an external call, as docs/calls.md describes them. */

import type { Duration } from '../common/duration.js';
import { Misuse } from '../common/faults.js';
import { requireKnown, warnOfUnknown } from '../common/options.js';
import { codeOf, type Response, responseOf, tryAgain } from '../common/response.js';
import type { Id } from '../common/values.js';
import type { Transaction } from '../transactions/transaction.js';
import type { Transactions } from '../transactions/transactions.js';
import {
  type Attempt, attemptOf, Attempts, CALLBACKS_OF_RUN, contextJsonOf, type MaybeResult, type ScheduledCallOptions,
} from './attempt.js';
import { type Body, claim, type Key, type OnceOptions, type Request, requireBody } from './record.js';
import { reconcile, recover, type RecoveryOptions } from './recovery.js';
import { cancel, type Cancellation, schedule } from './schedule.js';
import { work, type WorkOptions } from './work.js';

export type RunOptions = Pick<OnceOptions, 'requestHash' | 'alsoAccept'>;

/** The context may be left out only if it needs no member. */
type ContextAnd<Context, Options> = object extends Context
  ? [context?: Context, options?: Options]
  : [context: Context, options?: Options];

/** One kind of external call. */
export interface Call<Context, Result> {
  /** Handles one request, with at most one call.  Operators can read the context. */
  run(principal: Id, key: Key, request: Body, ...rest: ContextAnd<Context, RunOptions>): Promise<Response>;

  /** Resumes up to limit records, by default 100, whose client did not come back. */
  recover(limit?: number, options?: RecoveryOptions): Promise<void>;

  /** Settles the UNKNOWN records for which ask, the bank's status query, has a definite result. */
  reconcile(ask: (attempt: Attempt<Context>) => MaybeResult<Result>, options?: RecoveryOptions): Promise<void>;
}

/** A call that recovery makes, after a transaction has asked for it. */
export interface ScheduledCall<Tx, Context, Result> extends Omit<Call<Context, Result>, 'run'> {
  /**
   * Records the call in tx, and runs prepare.  work or recover makes it when the delay is over.  Resolves to false, and
   * changes nothing, if the key has been used for this operation before.
   */
  schedule(tx: Tx, principal: Id, key: Id, ...rest: ContextAnd<Context, { delay?: Duration }>): Promise<boolean>;
}

/** What IdemClient.call returns.  It may gain members, unlike ScheduledCall, which an application may implement. */
export interface CallClient<Tx, Context, Result> extends ScheduledCall<Tx, Context, Result> {
  /**
   * Removes a scheduled call in tx, and frees its key.  The rows of prepare stay.  Resolves to 'cancelled', to 'absent'
   * if there is none, or to 'too_late' if it may have been sent.
   */
  cancel(tx: Tx, principal: Id, key: Id): Promise<Cancellation>;

  /**
   * Makes due calls until the signal aborts, and rejects after a fault of the deployment.  In both cases, it first
   * finishes the calls that are open.
   */
  work(options?: WorkOptions<Context, Result>): Promise<void>;
}

export function defineCall<Tx, Context extends object, Result>(
  transactions: Transactions<Tx>, operation: string, options: ScheduledCallOptions<Tx, Context, Result>,
): Call<Context, Result> & CallClient<Tx, Context, Result> {
  const attempts = new Attempts(transactions, operation, options);
  const { mode, retention } = options;
  const { policy } = transactions;
  return {
    run(principal, key, body, ...[context, how = {}]) {
      warnOfUnknown(policy, 'run', how, 'requestHash', 'alsoAccept');
      const { requestHash, alsoAccept } = how;
      const request = { operation, principal, key, body, mode, retention, requestHash, alsoAccept };
      return run(attempts, request, context ?? {});
    },

    async schedule(tx, principal, key, ...[context, how = {}]) {
      if (typeof how !== 'object') {
        throw new Misuse("the options of schedule are an object, like { delay: '5min' }");
      }
      requireKnown(how, 'delay');
      return schedule(attempts, tx, { principal, key, context: context ?? {}, delay: how.delay });
    },

    cancel: (tx, principal, key) => cancel(attempts, tx, principal, key),

    work: (how = {}) => work(attempts, how),

    recover(limit = 100, how = {}) {
      warnOfUnknown(policy, 'recover', how, 'budget');
      return recover(attempts, limit, how.budget);
    },

    reconcile(ask, how = {}) {
      warnOfUnknown(policy, 'reconcile', how, 'budget');
      return reconcile(attempts, ask, how.budget);
    },
  };
}

async function run<Tx, Context, Result>(
  attempts: Attempts<Tx, Context, Result>, request: Request, context: object,
): Promise<Response> {
  const { options, timeout, dedupWindow, transactions } = attempts;
  const missing = CALLBACKS_OF_RUN.filter((name) => !options[name]);
  if (missing.length > 0) {
    throw new Misuse(`run needs ${missing.join(', ')}: only a scheduled call can do without`);
  }
  const terms = { namespace: options.namespace, timeout, dedupWindow, context: contextJsonOf(context) };
  requireBody(request, transactions.policy);

  async function claimAndPrepare(tx: Transaction<Tx>): Promise<{ attempt: Attempt<Context> } | { other: Response }> {
    const row = await claim(tx.sql, request, terms);
    if (row.run !== 'true') {
      if (row.outcome === 'UNKNOWN' && row.changed === 'true') {
        await attempts.callUnknown(tx, row.resource);
      }
      return { other: responseOf(row) };
    }
    const attempt = attemptOf<Context>(row);
    if (row.outcome === 'STARTED' && options.prepare) {
      await tx.call(options.prepare, attempt);
    }
    return { attempt };
  }

  const first = await attempts.begin(claimAndPrepare);
  if ('other' in first) {
    return first.other;
  }
  const answer = await attempts.send(first);
  const stored = await attempts.finish(first.attempt, answer);
  if (stored) {
    return stored;
  }

  // Another attempt took over, the claim was lost, or a COMMIT that seemed lost was not.  The answer still holds.
  const again = await attempts.retrying(first.attempt, answer, () => transactions.run(claimAndPrepare));
  const response = 'other' in again ? again.other : await attempts.finish(again.attempt, answer) ?? tryAgain();
  const code = codeOf(response);
  if ('result' in answer && code !== undefined) {   // it is neither stored nor a replay
    attempts.logLoss(first.attempt, code);
  }
  return response;
}
