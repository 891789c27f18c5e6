/** The two transactions around an external call, as docs/calls.md describes them. */

import { hasGetters, jsonOf } from '../common/json.js';
import { warnOfUnknown } from '../common/options.js';
import { codeOf, type Response, responseOf, tryAgain } from '../common/response.js';
import type { Id } from '../common/values.js';
import type { Transaction } from '../transactions/transaction.js';
import type { Transactions } from '../transactions/transactions.js';
import { type Attempt, attemptOf, Attempts, type CallOptions, type MaybeResult } from './attempt.js';
import { type Body, claim, type Key, type OnceOptions, type Request, requireBody } from './record.js';
import { reconcile, recover, type RecoveryOptions } from './recovery.js';

export type RunOptions = Pick<OnceOptions, 'requestHash'>;

/** The context may be left out only if it needs no member. */
type RunArguments<Context> = object extends Context
  ? [context?: Context, options?: RunOptions]
  : [context: Context, options?: RunOptions];

/** One kind of external call. */
export interface Call<Context, Result> {
  /** Handles one request, with at most one call.  Operators can read the context. */
  run(principal: Id, key: Key, request: Body, ...rest: RunArguments<Context>): Promise<Response>;

  /** Resumes up to limit records, by default 100, whose client did not come back. */
  recover(limit?: number, options?: RecoveryOptions): Promise<void>;

  /** Settles the UNKNOWN records for which ask, the bank's status query, has a definite result. */
  reconcile(ask: (attempt: Attempt<Context>) => MaybeResult<Result>, options?: RecoveryOptions): Promise<void>;
}

export function defineCall<Tx, Context extends object, Result>(
  transactions: Transactions<Tx>, operation: string, options: CallOptions<Tx, Context, Result>,
): Call<Context, Result> {
  const attempts = new Attempts(transactions, operation, options);
  const { mode, retention } = options;
  const { policy } = transactions;
  return {
    run(principal, key, body, ...[context, how = {}]) {
      warnOfUnknown(policy, 'run', how, 'requestHash');
      const { requestHash } = how;
      return run(attempts, { operation, principal, key, body, mode, retention, requestHash }, context ?? {});
    },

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
  const terms = { namespace: options.namespace, timeout, dedupWindow, context: jsonOf('context', context) };
  if (!terms.context.startsWith('{') || 'call_key' in context) {
    throw new TypeError('context must be an object, without the member call_key');
  }
  if (terms.context === '{}' && hasGetters(context)) {
    throw new TypeError('context would be stored empty, since JSON leaves out getters: pass a plain object');
  }
  requireBody(request, transactions.policy);

  async function claimAndPrepare(tx: Transaction<Tx>): Promise<{ attempt: Attempt<Context> } | { other: Response }> {
    const row = await claim(tx.sql, request, terms);
    if (row.run !== 'true') {
      if (row.outcome === 'UNKNOWN' && row.changed === 'true') {
        await tx.call(options.unknown, row.resource);
      }
      return { other: responseOf(row) };
    }
    const attempt = attemptOf<Context>(row);
    if (row.outcome === 'STARTED') {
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
